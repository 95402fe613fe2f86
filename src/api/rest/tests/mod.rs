//! Tests of the REST edge over real actors and an in-memory store.

mod batch;
mod byte_order_mark;
mod compression;
mod console;
mod cors;
mod earth;
mod edits;
mod expiry;
mod filters;
mod fingerprint;
mod groups;
mod if_none_match;
mod large_pages;
mod live;
mod move_expiry;
mod move_patch;
mod near;
mod network;
mod node;
mod objects;
mod ogc;
mod position_time;
mod read_only;
mod salvage;
mod shapes;
mod slashed_ids;
mod spatial;
mod spatial_results;
mod tiles;
mod trackers;
mod unknown_fields;
mod upsert;
mod value_conditions;
mod world;

use bytes::Bytes;
use http::{HeaderMap, Method, Request};
use http_body_util::{BodyExt as _, Full};
use serde_json::Value;

use super::{RestEdge, edge, route::Endpoint, routes::API};
use crate::{server::listener::Edge as _, test_backend::TestNode};
use nomad_config::Config;

/// A fully buffered response.
struct TestResponse {
    status: u16,
    headers: HeaderMap,
    body: Bytes,
}

impl TestResponse {
    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// Returns the ids of a page's items.
    #[track_caller]
    fn ids(&self) -> Vec<String> {
        assert_eq!(self.status, 200, "{:?}", self.body);
        let items = self.json()["items"].as_array().cloned().unwrap();
        items.iter().map(|item| item["id"].as_str().unwrap().to_owned()).collect()
    }

    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    /// Asserts that this is a well-formed problem document, and returns its status, field and
    /// detail.
    #[track_caller]
    fn problem(&self) -> (u16, String, String) {
        assert_eq!(self.header("content-type"), "application/problem+json", "{:?}", self.body);
        let problem = self.json();
        assert_eq!(problem["status"], self.status);
        assert_eq!(problem["requestId"], self.header("nomad-request-id"));
        let text = |name: &str| problem[name].as_str().unwrap_or_default().to_owned();
        (self.status, text("field"), text("detail"))
    }

    /// Asserts that this is such a problem, whose detail contains `text`.
    #[track_caller]
    fn assert_problem(&self, status: u16, field: &str, text: &str) {
        let problem = self.problem();
        assert!(
            (problem.0, &*problem.1) == (status, field) && problem.2.contains(text),
            "{text}: {problem:?}"
        );
    }
}

/// Returns the Unix milliseconds of a version.
fn time_of(version: &str) -> u64 {
    nomad_core::model::hlc::to_wall(version.parse().unwrap()).0
}

struct Client {
    node: TestNode,
    edge: RestEdge,
}

impl Client {
    async fn start() -> Self {
        Self::with(Config::default()).await
    }

    async fn with(config: Config) -> Self {
        Self::of(TestNode::start_with(config).await)
    }

    async fn on_earth() -> Self {
        Self::of(TestNode::on_earth().await)
    }

    /// Creates objects whose values are their ids.
    async fn put_at(&self, objects: &[(&str, &str)]) {
        for (id, at) in objects {
            let call = format!("PUT /nomad/v1/objects/{id}");
            let put = self.send(&call, &[("nomad-position", at)], id.to_string()).await;
            assert!(put.status < 300, "{id}: {:?}", put.body);
        }
    }

    fn of(node: TestNode) -> Self {
        Self { edge: edge(node.backend.clone()), node }
    }

    async fn send(
        &self,
        call: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> TestResponse {
        let (method, path) = call.split_once(' ').unwrap();
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(body.into())).unwrap();
        let response = self.edge.handle_request(request).await;
        let (head, body) = response.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        assert_eq!(head.headers["nomad-request-id"].len(), 32, "{call}");
        TestResponse { status: head.status.as_u16(), headers: head.headers, body }
    }

    async fn get(&self, path: &str) -> TestResponse {
        self.send(&format!("GET {path}"), &[], "").await
    }

    async fn post(&self, path: &str, body: &Value) -> TestResponse {
        self.send(&format!("POST {path}"), &[], body.to_string()).await
    }
}

#[tokio::test]
async fn documented_calls_are_routed_and_other_methods_405() {
    let client = Client::start().await;
    for route in API {
        let (_, path) = route.endpoints[0].call.split_once(' ').unwrap();
        let path = path.replace("{id}", "some%2Fid").replace("{name}", "some");
        for &Endpoint { method, call, .. } in route.endpoints {
            let response = client.send(&format!("{method} {path}"), &[], "").await;
            let detail = response.json()["detail"].to_string();
            let routed = response.status != 405 && !detail.contains("there is no path");
            assert!(routed, "{call}: {} {detail}", response.status);
            assert!(route.allow.split(", ").any(|allowed| allowed == method), "{call}");
        }
        let refused = client.send(&format!("TRACE {path}"), &[], "").await;
        let (status, _, detail) = refused.problem();
        assert!(status == 405 && detail.contains("TRACE"), "{path}: {status} {detail}");
        assert_eq!(refused.header("allow"), route.allow);
        let allows = |method: &str| route.endpoint(&Method::from_bytes(method.as_bytes()).unwrap());
        for method in route.allow.split(", ") {
            assert!(allows(method).is_some(), "{method} {path}");
        }
    }
    client.node.stop().await;
}

#[tokio::test]
async fn unknown_path_is_404_and_names_path() {
    let client = Client::start().await;
    let traced = [("traceparent", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")];
    for path in ["/nomad", "/nomad/storage", "/nomad/storage/get", "/nomad/v1/x/y", "/x", "//"] {
        let response = client.send(&format!("GET {path}"), &traced, "").await;
        let (status, _, detail) = response.problem();
        assert!(status == 404 && detail.contains(path), "{path}: {status} {detail}");
        assert_eq!(response.header("nomad-request-id"), "4bf92f3577b34da6a3ce929d0e0e4736");
    }
    client.node.stop().await;
}

#[tokio::test]
async fn health_and_debug_paths_are_exempt_from_admission() {
    let client = Client::start().await;
    for path in [
        "/healthz",
        "/readyz",
        "/metrics",
        "/nomad/storage/get/health",
        "/nomad/v1/status",
        "/nomad/debug/actors",
        "/nomad/debug/trace",
    ] {
        assert!(client.edge.is_exempt(path), "{path}");
    }
    for path in ["/nomad/storage/get/a", "/nomad/v1/objects/healthz", "/", "/nomad/v1/statuses"] {
        assert!(!client.edge.is_exempt(path), "{path}");
    }
    client.node.stop().await;
}

#[test]
fn head_falls_back_to_get_route() {
    let route = API.iter().find(|route| route.match_path("/healthz").is_some()).unwrap();
    let call = |method: &Method| route.endpoint(method).map(|endpoint| endpoint.call);
    assert_eq!(call(&Method::HEAD), Some("GET /healthz"));
    assert_eq!(call(&Method::from_bytes(b"GE").unwrap()), None);
}

#[tokio::test]
async fn foreign_origin_or_host_is_forbidden() {
    let client = Client::start().await;
    let (foreign, host) = (("origin", "http://evil.example"), ("host", "127.0.0.1:8080"));
    let object = r#"{"id":"a"}"#;
    for call in ["POST /nomad/storage/put", "PUT /nomad/v1/objects/a", "DELETE /nomad/v1/objects/a"]
    {
        client.send(call, &[host, foreign], object).await.assert_problem(
            403,
            "Origin",
            "http://evil.example",
        );
    }
    let renamed = client.send("GET /metrics", &[("host", "evil.example:8080")], "").await;
    renamed.assert_problem(403, "Host", "evil.example:8080");
    let own = [host, ("origin", "http://127.0.0.1:8080")];
    assert_eq!(client.send("POST /nomad/storage/put", &own, object).await.status, 200);
    client.node.stop().await;
}

/// warp would panic on such a request, so the edge responds itself.
#[tokio::test]
async fn connect_request_without_path_is_405() {
    let client = Client::start().await;
    let request = Request::connect("a:80").body(()).unwrap();
    assert!(request.uri().path_and_query().is_none());
    let response = client.edge.refuse_without_path(&request);
    assert_eq!(response.status(), 405);
    assert!(response.headers().contains_key("allow"));
    client.node.stop().await;
}
