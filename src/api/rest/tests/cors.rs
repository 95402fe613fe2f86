//! Tests of the response headers that a page of another origin may read.

use std::collections::BTreeSet;

use super::Client;
use nomad_config::Config;

const GAME: &str = "https://game.example";

#[tokio::test]
async fn every_nomad_response_header_is_exposed() {
    let mut config = Config::default();
    config.rest.cors.origins = vec![GAME.to_owned()];
    let client = Client::with(config).await;
    let origin = ("origin", GAME);
    let attributes = [
        origin,
        ("nomad-position", "1,1"),
        ("nomad-position-detail", "bm9ydGg="),
        ("nomad-expires", "4000000000"),
    ];
    let mut seen = BTreeSet::new();
    for (call, headers) in [
        ("PUT /nomad/v1/objects/a", &attributes[..]),
        ("GET /nomad/v1/objects/a", &[origin]),
        ("GET /nomad/v1/objects/absent", &[origin]),
        ("GET /nomad/v1/nearby?x=1&y=1&radius=1", &[origin]),
        ("GET /nomad/v1/within?bbox=0,0,2,2", &[origin]),
        // An area outside the world.
        ("GET /nomad/v1/within?bbox=20,20,30,30", &[origin]),
    ] {
        let response = client.send(call, headers, "").await;
        let exposed = response.header("access-control-expose-headers").to_ascii_lowercase();
        let names = response.headers.keys().map(|name| name.as_str());
        for name in names.filter(|name| name.starts_with("nomad-")) {
            assert!(exposed.split(',').any(|listed| listed.trim() == name), "{call}: {name}");
            seen.insert(name.to_owned());
        }
    }
    assert!(seen.contains("nomad-complete") && seen.contains("nomad-position"), "{seen:?}");
    client.node.stop().await;
}
