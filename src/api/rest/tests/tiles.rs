//! What a tile selects. `tests/it/gdal.rs` decodes tiles, and `tests/browser` draws them.

use serde_json::json;

use super::Client;

#[tokio::test]
async fn tile_selects_by_place_prefix_condition_and_age() {
    let client = Client::on_earth().await;
    for (id, at) in [("van:old", "10,50"), ("van:west", "-70,40"), ("bus:new", "11,51")] {
        client.node.clock.advance_ms(60_000);
        let headers = [("nomad-position", at), ("nomad-mode", "safe")];
        client
            .send(&format!("PUT /nomad/v1/objects/{id}"), &headers, json!({"at": at}).to_string())
            .await;
    }
    for (target, expected) in [
        ("0/0/0.mvt", "bus:new van:old van:west"),
        ("1/1/0.mvt", "bus:new van:old"),
        ("1/1/1.mvt", ""),
        ("1/1/0.mvt?prefix=van:&fields=at", "van:old 10,50"),
        ("0/0/0.mvt?where=at='-70,40'", "van:west"),
        ("0/0/0.mvt?maxAge=90s", "bus:new van:west"),
    ] {
        let tile = client.get(&format!("/nomad/v1/tiles/{target}")).await;
        assert_eq!((tile.status, tile.header("nomad-thinned")), (200, "false"), "{target}");
        let text = String::from_utf8_lossy(&tile.body);
        let found =
            ["bus:new", "van:old", "van:west", "10,50"].into_iter().filter(|it| text.contains(it));
        assert_eq!(Vec::from_iter(found).join(" "), expected, "{target}");
    }
    client.node.stop().await;
}

#[tokio::test]
async fn tile_json_passes_its_parameters_on_and_checks_them() {
    let client = Client::on_earth().await;
    let headers = [("host", "localhost:81"), ("x-forwarded-proto", "https")];
    let description =
        client.send("GET /nomad/v1/tiles.json?prefix=van:", &headers, "").await.json();
    assert_eq!(
        description["tiles"][0],
        "https://localhost:81/nomad/v1/tiles/{z}/{x}/{y}.mvt?prefix=van:"
    );
    for (target, field, text) in [
        (".json?where=a==1", "where", "column 2"),
        (".json?fields=id", "fields", "other than id"),
        ("/0/0/0.mvt?maxAge=5", "maxAge", "unit"),
        ("/1/2/0.mvt", "tile", "1/2/0"),
    ] {
        client.get(&format!("/nomad/v1/tiles{target}")).await.assert_problem(400, field, text);
    }
    client.node.stop().await;
}
