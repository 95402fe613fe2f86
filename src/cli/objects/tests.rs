//! Tests of the object commands against a mock server that records requests.

use std::{cell::RefCell, convert::Infallible, sync::Arc};

use bytes::Bytes;
use clap::FromArgMatches as _;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::{net::TcpListener, sync::Mutex, task::JoinHandle};

use super::{
    delete::delete,
    get::get,
    move_to::move_to,
    put::{put, update},
    *,
};
use crate::{
    client::ApiClient,
    commands::{Cli, Command},
    help,
};

/// Method and path, headers as `name: value`, and body.
type RecordedRequest = (String, Vec<String>, Vec<u8>);

/// A node that returns the same response to every request.
struct MockNode {
    client: ApiClient,
    requests: Arc<Mutex<Vec<RecordedRequest>>>,
    server: JoinHandle<()>,
}

impl Drop for MockNode {
    fn drop(&mut self) {
        self.server.abort();
    }
}

impl MockNode {
    async fn responding(status: u16, headers: &[(&str, &str)], body: &str) -> Self {
        let mut response = Response::new(Bytes::from(body.to_owned()));
        *response.status_mut() = StatusCode::from_u16(status).unwrap();
        for (name, value) in headers {
            let name: HeaderName = name.parse().unwrap();
            response.headers_mut().insert(name, value.parse().unwrap());
        }
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let base = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let remembered = Arc::clone(&requests);
        let server = tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let (response, requests) = (response.clone(), Arc::clone(&remembered));
                let service = service_fn(move |request| {
                    let (response, requests) = (response.clone(), Arc::clone(&requests));
                    async move {
                        requests.lock().await.push(read(request).await);
                        Ok::<_, Infallible>(response.map(Full::new))
                    }
                });
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        let client =
            ApiClient::new(base, Default::default(), std::time::Duration::from_secs(30)).unwrap();
        Self { client, requests, server }
    }

    /// Runs a command line and returns its output and the requests it sent.
    async fn run(&self, line: &[&str]) -> (Result<String, CliError>, Vec<RecordedRequest>) {
        let matches = help::command().get_matches_from([&["nomad"], line].concat());
        let written = RefCell::new(Vec::new());
        let write = |bytes: &[u8]| {
            written.borrow_mut().extend_from_slice(bytes);
            Ok(())
        };
        let done = match Cli::from_arg_matches(&matches).unwrap().command {
            Command::Put(args) => put(&self.client, &args).await,
            Command::Update(args) => update(&self.client, &args).await,
            Command::Move(args) => move_to(&self.client, &args).await,
            Command::Get(args) => get(&self.client, &args, write).await.map(|()| written.take()),
            Command::Delete(args) => {
                delete(&self.client, &args, write).await.map(|()| written.take())
            }
            other => panic!("{other:?}"),
        };
        let printed = done.map(|bytes| String::from_utf8(bytes).unwrap());
        (printed, std::mem::take(&mut *self.requests.lock().await))
    }
}

async fn read(request: Request<Incoming>) -> RecordedRequest {
    let line = format!("{} {}", request.method(), request.uri());
    let shown =
        |(name, value): (&HeaderName, &HeaderValue)| format!("{name}: {}", value.to_str().unwrap());
    let headers = request.headers().iter().map(shown).collect();
    let body = request.into_body().collect().await.unwrap().to_bytes().to_vec();
    (line, headers, body)
}

fn has_header(request: &RecordedRequest, header: &str) -> bool {
    request.1.iter().any(|own| own == header)
}

#[tokio::test]
async fn put_sends_all_flags_as_headers() {
    let headers = [("etag", "\"v-1\""), ("nomad-durability", "quorum")];
    let node = MockNode::responding(201, &headers, "").await;
    let line = "put a/b {} --ttl 1h --content-type application/json --mode safe";
    let (printed, requests) = node.run(&line.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(printed.unwrap(), "created a/b, version v-1, durable: quorum\n");
    let [requests] = &requests[..] else { panic!("{requests:?}") };
    assert_eq!((&*requests.0, &*requests.2), ("PUT /nomad/v1/objects/a%2Fb", &b"{}"[..]));
    for header in [
        "if-none-match: *",
        "nomad-ttl: 3600",
        "content-type: application/json",
        "nomad-mode: safe",
    ] {
        assert!(has_header(requests, header), "{header} in {requests:?}");
    }
    let (printed, requests) =
        node.run(&["put", "a", "-1", "--expires", "99", "--output", "json"]).await;
    let document: Value = serde_json::from_str(&printed.unwrap()).unwrap();
    assert_eq!((&document["id"], &document["version"]), (&json!("a"), &json!("v-1")));
    assert!(
        has_header(&requests[0], "nomad-expires: 99") && requests[0].2 == b"-1",
        "{requests:?}"
    );
}

#[tokio::test]
async fn move_sends_position_patch_and_expiry_in_one_request() {
    let node = MockNode::responding(204, &[("nomad-durability", "quorum")], "").await;
    let patch = r#"{"odometer":123456789012345678901234567890,"stop":null}"#;
    for (flag, value, header) in
        [("--ttl", "10m", "nomad-ttl: 600"), ("--expires", "0", "nomad-expires: 0")]
    {
        let (printed, requests) =
            node.run(&["move", "bus", "1,2", "--patch", patch, flag, value]).await;
        assert!(printed.unwrap().starts_with("moved bus to "));
        let [request] = &requests[..] else { panic!("{requests:?}") };
        assert_eq!(request.0, "PUT /nomad/v1/objects/bus/position");
        assert!(has_header(request, header), "{header} in {request:?}");
        let body = format!(r#"{{"x":1.0,"y":2.0,"z":null,"detail":null,"patch":{patch}}}"#);
        assert_eq!(String::from_utf8_lossy(&request.2), body);
    }
}

#[tokio::test]
async fn late_move_is_shown_as_ignored() {
    let node = MockNode::responding(204, &[("nomad-ignored", "true")], "").await;
    let line = ["move", "bus", "1,2", "--recorded-at", "1000", "--patch", "{}"];
    let (printed, requests) = node.run(&line).await;
    assert_eq!(printed.unwrap(), "ignored: bus has a newer position\n");
    assert_eq!(serde_json::from_slice::<Value>(&requests[0].2).unwrap()["recordedAt"], "1000");
    let (printed, _) = node.run(&[&line[..], &["--output", "json"]].concat()).await;
    assert_eq!(serde_json::from_str::<Value>(&printed.unwrap()).unwrap()["result"], "ignored");
}

#[test]
fn move_refuses_a_malformed_patch_and_two_expiries() {
    for (flags, advice) in
        [("--patch {speed:31}", "write JSON"), ("--ttl 1m --expires 0", "cannot be used with")]
    {
        let line = "nomad move bus 1,2".split(' ').chain(flags.split(' '));
        let error = help::command().try_get_matches_from(line).unwrap_err().to_string();
        assert!(error.contains(advice), "{error}");
    }
}

#[tokio::test]
async fn failed_precondition_suggests_alternative_command() {
    let problem = r#"{"detail":"it holds not","code":"FAILED_PRECONDITION","requestId":"4bf9"}"#;
    let node = MockNode::responding(412, &[], problem).await;
    let cases: [(&[&str], &str); 4] = [
        (&["put", "a", "x"], "nomad update replaces it"),
        (&["update", "a", "x"], "nomad put creates it"),
        (&["update", "a", "x", "--if-version", "\"v-1\""], "(FAILED_PRECONDITION, request 4bf9)"),
        (&["delete", "a", "--if-version", "v-1"], "(FAILED_PRECONDITION, request 4bf9)"),
    ];
    for (line, end) in cases {
        let (printed, requests) = node.run(line).await;
        let error = printed.unwrap_err().to_string();
        assert!(error.starts_with(&format!("cannot {} \"a\": it holds not", line[0])), "{error}");
        assert!(error.ends_with(end), "{error}");
        let condition = match line {
            ["put", ..] => "if-none-match: *",
            [_, _, "x"] => "if-match: *",
            _ => "if-match: \"v-1\"",
        };
        assert!(has_header(&requests[0], condition), "{requests:?}");
    }
}

#[tokio::test]
async fn multiple_objects_are_read_and_deleted_in_order() {
    let listing = r#"{"items":[{"id":"a"},{"id":"b"}],"next":null}"#;
    let node = MockNode::responding(200, &[], listing).await;
    let (printed, requests) = node.run(&["get", "x", "y"]).await;
    assert_eq!(printed.unwrap(), listing.repeat(2));
    assert_eq!(requests.len(), 2);
    let (printed, requests) = node.run(&["delete", "--prefix", "&", "--yes"]).await;
    assert_eq!(printed.unwrap(), "deleted a\ndeleted b\n");
    assert_eq!(requests[0].0, "GET /nomad/v1/objects?prefix=%26&scope=network");
    let mut deleted: Vec<_> = requests[1..].iter().map(|(line, ..)| line.as_str()).collect();
    deleted.sort_unstable();
    assert_eq!(deleted, ["DELETE /nomad/v1/objects/a", "DELETE /nomad/v1/objects/b"]);
    let (refused, requests) = node.run(&["delete", "x", "y", "--if-version", "v-1"]).await;
    assert!(
        matches!(refused, Err(CliError::VersionWithMultipleIds)) && requests.is_empty(),
        "{refused:?}"
    );
}

#[tokio::test]
async fn delete_by_prefix_deletes_nothing_if_listing_fails() {
    let node = MockNode::responding(503, &[], r#"{"detail":"group-b does not answer"}"#).await;
    let (refused, requests) = node.run(&["delete", "--prefix", "p", "--group", "g", "--yes"]).await;
    let error = refused.unwrap_err();
    assert!(error.to_string().contains("group-b") && error.exit_code() == 4.into(), "{error}");
    let lines: Vec<_> = requests.iter().map(|(line, ..)| line.as_str()).collect();
    assert_eq!(lines, ["GET /nomad/v1/objects?prefix=p&group=g"]);
}

#[tokio::test]
async fn http_status_maps_to_exit_code() {
    for (status, code) in
        [(400, 1), (404, 3), (409, 3), (412, 3), (429, 4), (500, 1), (503, 4), (504, 4)]
    {
        let node = MockNode::responding(status, &[], "").await;
        let (refused, _) = node.run(&["get", "a"]).await;
        assert_eq!(refused.unwrap_err().exit_code(), code.into(), "{status}");
    }
    let node = MockNode::responding(404, &[], "").await;
    let (refused, requests) = node.run(&["get", "a", "b"]).await;
    assert_eq!(refused.unwrap_err().to_string(), "2 of 2 objects are not there");
    assert_eq!(requests.len(), 2);
}

#[tokio::test]
async fn get_prints_raw_bytes_or_json() {
    let node = MockNode::responding(200, &[], r#"{"id":"a","creationTime":7}"#).await;
    let (printed, requests) = node.run(&["get", "a", "--mode", "parallel"]).await;
    assert_eq!(printed.unwrap(), r#"{"id":"a","creationTime":7}"#);
    assert!(has_header(&requests[0], "nomad-mode: parallel"), "{requests:?}");
    let (printed, requests) = node.run(&["get", "a", "--output", "json"]).await;
    let document: Value = serde_json::from_str(&printed.unwrap()).unwrap();
    // The node may omit empty fields, but the CLI prints them.
    let whole = json!({"id": "a", "creationTime": 7, "lastModified": 0, "ttl": 0, "value": ""});
    assert_eq!(document, whole);
    assert_eq!(requests[0].0, "GET /nomad/storage/get/a");
    for (line, paths) in [
        (
            &["get", "a", "--output", "json", "--mode", "safe"][..],
            &["/nomad/group-storage/safe-get/a"][..],
        ),
        // Under /nomad/storage/get/ this would be the health of the node.
        (
            &["get", "health", "--output", "json"],
            &["/nomad/v1/status", "/nomad/group-storage/fast-get/health"],
        ),
    ] {
        let (_, requests) = node.run(line).await;
        let requests: Vec<_> =
            requests.iter().map(|(line, ..)| line.trim_start_matches("GET ")).collect();
        assert_eq!(requests, paths, "{line:?}");
    }
}

#[tokio::test]
async fn unreachable_or_foreign_server_is_named_in_error() {
    let node = MockNode::responding(200, &[], "<html>").await;
    let (printed, _) = node.run(&["get", "a", "--output", "json"]).await;
    let error = printed.unwrap_err().to_string();
    assert!(error.contains("/nomad/storage/get/a is not that of a nomad node"), "{error}");
    // A port that was just released has no listener.
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().port();
    let base = format!("http://127.0.0.1:{port}").parse().unwrap();
    let nobody =
        ApiClient::new(base, Default::default(), std::time::Duration::from_secs(30)).unwrap();
    let error = nobody.send(CliRequest::get("/", "look")).await.unwrap_err().to_string();
    assert!(error.contains(&format!("127.0.0.1:{port}")) && error.contains("refused"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn request_times_out_without_response() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let base = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
    let silent =
        ApiClient::new(base, Default::default(), std::time::Duration::from_secs(10)).unwrap();
    let error = silent.send(CliRequest::get("/", "look")).await.unwrap_err().to_string();
    assert!(error.contains("within 10s"), "{error}");
}
