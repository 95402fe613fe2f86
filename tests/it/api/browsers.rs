//! Browser support: CORS for the origins in `rest.cors.origins`, and HTTP/2 on the REST listener.

use crate::support::{http::Http, node::Node};

const PATH: &str = "/nomad/v1/objects/score";
const GAME: &str = "https://game.example";

#[tokio::test]
async fn cors_allows_only_listed_origins() {
    let node = Node::builder().env("REST_CORS_ORIGINS", GAME).start();
    let http = node.http();
    let preflight = |origin| {
        let call = http.call("OPTIONS", PATH).header("Origin", origin);
        let call = call.header("Access-Control-Request-Method", "PUT");
        call.header("Access-Control-Request-Headers", "if-match,nomad-mode").send()
    };
    let allowed = preflight(GAME).await.expect(204);
    assert_eq!(allowed.header("access-control-allow-origin"), GAME);
    let methods = allowed.header("access-control-allow-methods");
    assert!(methods.contains("PUT") && methods.contains("PATCH"), "{methods}");
    assert_eq!(allowed.header("access-control-allow-headers"), "if-match,nomad-mode");
    let denied = preflight("https://evil.example").await;
    denied.problem(405, "METHOD_NOT_ALLOWED");
    assert!(!denied.headers.contains_key("access-control-allow-origin"));

    let put = |origin| http.call("PUT", PATH).header("Origin", origin).body("7").send();
    put("https://evil.example").await.problem(403, "PERMISSION_DENIED");
    let done = put(GAME).await.expect(201);
    assert_eq!(done.header("access-control-allow-origin"), GAME);
    assert!(done.header("access-control-expose-headers").contains("ETag"));
    assert_eq!(done.header("vary"), "Origin");
}

#[tokio::test]
async fn rest_listener_supports_http2_prior_knowledge() {
    let node = Node::start();
    let http = Http::with_http2(&node.rest);
    http.call("PUT", PATH).body("x".repeat(200_000)).send().await.expect(201);
    let got = http.get(PATH).await.expect(200);
    assert_eq!(got.body.len(), 200_000);
    http.call("PUT", PATH).header("Origin", GAME).send().await.problem(403, "PERMISSION_DENIED");
    let large = http.call("GET", PATH).header("X-Large", "x".repeat(20_000)).send().await;
    large.problem(431, "HEADERS_TOO_LARGE");
    node.assert_serves().await;
}
