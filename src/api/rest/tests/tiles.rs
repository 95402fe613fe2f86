//! What a tile selects. `tests/it/spatial/gdal.rs` decodes tiles, and `tests/browser` draws them.

use futures::future::join_all;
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

async fn is_thinned(client: &Client, query: &str) -> bool {
    let tile = client.get(&format!("/nomad/v1/tiles/0/0/0.mvt?{query}")).await;
    assert_eq!(tile.status, 200, "{:?}", tile.body);
    tile.header("nomad-thinned").parse().unwrap()
}

#[tokio::test]
async fn tile_is_thinned_only_beyond_2000_shapes() {
    let client = Client::on_earth().await;
    let put = async |number: usize| {
        let headers = [("nomad-mode", "safe"), ("content-type", "application/geo+json")];
        let line = r#"{"type": "LineString", "coordinates": [[0, 0], [1, 1]]}"#;
        assert_eq!(
            client.send(&format!("PUT /nomad/v1/objects/{number}"), &headers, line).await.status,
            201
        );
    };
    for first in (0..2_000).step_by(50) {
        join_all((first..first + 50).map(&put)).await;
    }
    assert!(!is_thinned(&client, "").await);
    put(2_000).await;
    assert!(is_thinned(&client, "").await);
    client.node.stop().await;
}

#[tokio::test]
async fn tile_with_fields_is_thinned_only_beyond_16_mib_of_values() {
    let mut config = nomad_config::Config::default();
    config.node.storage.max_object_bytes = 1 << 20;
    let client = Client::with(config).await;
    for count in 1..=17 {
        let headers = [("nomad-mode", "safe"), ("nomad-position", "1,1")];
        let put = client
            .send(&format!("PUT /nomad/v1/objects/{count}"), &headers, vec![0; 1 << 20])
            .await;
        assert_eq!(put.status, 201);
        assert_eq!(is_thinned(&client, "fields=a").await, count > 16, "{count} MiB");
    }
    assert!(!is_thinned(&client, "").await);
    client.node.stop().await;
}

#[tokio::test]
async fn tile_takes_at_most_32_fields() {
    let client = Client::start().await;
    let names = Vec::from_iter((0..32).map(|number| format!("f{number}"))).join(",");
    let path = format!("/nomad/v1/tiles/0/0/0.mvt?fields={names}");
    assert_eq!(client.get(&path).await.status, 200);
    client.get(&format!("{path},more")).await.assert_problem(400, "fields", "at most 32");
    client.node.stop().await;
}
