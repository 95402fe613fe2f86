//! Tests of bodies that start with a byte order mark, as files from Windows tools do.

use super::Client;

const MARK: &str = "\u{feff}";
const JSON: (&str, &str) = ("content-type", "application/json");
const NDJSON: (&str, &str) = ("content-type", "application/x-ndjson");

#[tokio::test]
async fn json_bodies_may_start_with_byte_order_mark() {
    let client = Client::start().await;
    for (call, content_type, body, status) in [
        ("POST /nomad/storage/put", JSON, r#"{"id":"a"}"#, 200),
        ("PUT /nomad/v1/objects/a/position", JSON, r#"{"x":1,"y":1}"#, 204),
        ("POST /nomad/v1/positions", JSON, r#"[{"id":"a","x":1,"y":2}]"#, 200),
        ("POST /nomad/v1/positions", NDJSON, r#"{"id":"a","x":1,"y":3}"#, 200),
        ("POST /nomad/v1/batch", JSON, r#"{"operations":[{"put":{"id":"b"}}]}"#, 200),
        ("POST /nomad/v1/batch", NDJSON, r#"{"put":{"id":"c"}}"#, 200),
        ("POST /nomad/v1/within", JSON, r#"{"polygon":[[0,0],[9,0],[0,9]]}"#, 200),
    ] {
        let response = client.send(call, &[content_type], format!("{MARK}{body}\r\n")).await;
        assert_eq!(response.status, status, "{call} {body}: {:?}", response.body);
    }
    assert_eq!(client.get("/nomad/v1/objects/a").await.header("nomad-position"), "1,3");
    for id in ["b", "c"] {
        assert_eq!(client.get(&format!("/nomad/v1/objects/{id}")).await.status, 200, "{id}");
    }
    client.node.stop().await;
}

/// Each of several concatenated files brings its own mark.
#[tokio::test]
async fn ndjson_lines_may_each_start_with_byte_order_mark() {
    let client = Client::start().await;
    for (call, lines) in [
        ("POST /nomad/v1/batch", [r#"{"put":{"id":"a"}}"#, r#"{"put":{"id":"b"}}"#]),
        ("POST /nomad/v1/positions", [r#"{"id":"a","x":1,"y":1}"#, r#"{"id":"b","x":2,"y":2}"#]),
    ] {
        let body = lines.map(|line| format!("{MARK}{line}\r\n")).concat();
        let response = client.send(call, &[NDJSON], body).await;
        assert_eq!(response.status, 200, "{call}: {:?}", response.body);
    }
    assert_eq!(client.get("/nomad/v1/objects/b").await.header("nomad-position"), "2,2");
    client.node.stop().await;
}

#[tokio::test]
async fn raw_value_retains_byte_order_mark() {
    let client = Client::start().await;
    let value = format!("{MARK}{{}}");
    assert_eq!(client.send("PUT /nomad/v1/objects/a", &[JSON], value.clone()).await.status, 201);
    assert_eq!(client.get("/nomad/v1/objects/a").await.body, value);
    client.node.stop().await;
}

#[tokio::test]
async fn utf16_body_is_refused_by_name() {
    let client = Client::start().await;
    let text = format!(r#"{MARK}{{"operations":[{{"get":{{"id":"a"}}}}]}}"#);
    let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
    for body in [little, big] {
        let (status, _, detail) =
            client.send("POST /nomad/v1/batch", &[JSON], body).await.problem();
        assert!(status == 400 && detail.contains("UTF-16"), "{status} {detail}");
    }
    client.node.stop().await;
}
