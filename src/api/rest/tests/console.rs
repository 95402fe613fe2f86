//! How the console is served. `tests/browser` tests what it does.

use std::io::read_to_string;

use flate2::read::GzDecoder;
use serde_json::json;

use super::Client;
use nomad_config::Config;

#[tokio::test]
async fn page_allows_only_its_own_scripts_and_the_configured_tiles() {
    let mut config = Config::default();
    config.console.tile_url = "https://tiles.example:8443/a/{z}/{x}/{y}.png".into();
    config.console.tile_credit = "\"><b>{nonce}".into();
    let client = Client::with(config).await;
    let page = client.get("/nomad/world").await;
    assert_eq!((page.status, page.header("content-type")), (200, "text/html; charset=utf-8"));
    let policy = page.header("content-security-policy");
    assert!(policy.contains("default-src 'none'; connect-src 'self';"), "{policy}");
    assert!(policy.contains(" https://tiles.example:8443; script-src 'nonce-"), "{policy}");
    assert_ne!(client.get("/nomad/world").await.header("content-security-policy"), policy);
    assert!(!String::from_utf8_lossy(&page.body).contains("<b>"));
    client.node.stop().await;
}

#[tokio::test]
async fn module_is_compressed_and_revalidated() {
    let client = Client::start().await;
    let call = "GET /nomad/console/main.js";
    let plain = client.send(call, &[], "").await;
    let packed = client.send(call, &[("accept-encoding", "br, gzip")], "").await;
    assert_eq!(packed.header("content-encoding"), "gzip");
    assert_eq!(read_to_string(GzDecoder::new(&*packed.body)).unwrap(), plain.body);
    assert_eq!(client.send(call, &[("if-none-match", plain.header("etag"))], "").await.status, 304);
    client.get("/nomad/console/other.js").await.assert_problem(404, "", "other.js");
    client.node.stop().await;
}

#[tokio::test]
async fn list_of_nodes_counts_requests_and_latencies() {
    let client = Client::start().await;
    client.put_at(&[("a", "1,1"), ("b", "2,2")]).await;
    let list = client.get("/nomad/v1/nodes").await.json();
    let node = &list["items"][0];
    assert_eq!(
        [&node["requests"], &node["ready"], &list["missing"]],
        [&json!(2), &json!(true), &json!([])]
    );
    let counts = node["latencyCounts"].as_array().unwrap();
    assert_eq!(counts.iter().map(|count| count.as_u64().unwrap()).sum::<u64>(), 2);
    assert_eq!(counts.len(), list["latencyBoundsUs"].as_array().unwrap().len() + 1);
    client.node.stop().await;
}
