//! Searches for the visits of parked vans, each of whose positions must be tested against thousands of fences.

use std::{f64::consts::TAU, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use futures::future::join_all;
use rustix::process::Resource;
use serde_json::{Value, json};

use super::costly_shapes::await_idle;
use crate::support::{
    assert_mentions,
    cli::limit_process,
    http::{Http, HttpResponse},
    node::Node,
    unix_now, within,
};

const FENCES: usize = 3_000;
const FENCE_CORNERS: u32 = 60;
/// A track lies within one hour, so that a search must be able to stop within a segment.
const POSITIONS: i64 = 10_000;
const INTERVAL_MS: i64 = 100;
const HOUR_MS: i64 = 3_600_000;

/// The caps of the node.
const CPU_SECONDS_MAX: u64 = 120;
const MEMORY_BYTES_MAX: u64 = 2 << 30;
/// The time in which a node must respond, or be idle again. A whole search takes several times as long.
const STALL_TIMEOUT: Duration = Duration::from_secs(8);

struct Van {
    id: &'static str,
    /// Both coordinates.
    at: f64,
}

const INSIDE: Van = Van { id: "van:inside", at: 5.0 };
/// In the bounding box of every fence, but in no fence.
const BESIDE: Van = Van { id: "van:beside", at: 1.5 };

impl Van {
    async fn record_track(&self, http: &Http) {
        let start = (unix_now() * 1_000 / HOUR_MS - 2) * HOUR_MS;
        // As with a real receiver, no two positions are equal.
        let position = |number: i64| {
            let x = self.at + number as f64 / 1e7;
            json!({ "time": start + number * INTERVAL_MS, "x": x, "y": self.at })
        };
        let track = json!({ "items": Value::from_iter((0..POSITIONS).map(position)) });
        let range = format!("from={start}&to={}", start + POSITIONS * INTERVAL_MS);
        http.put(&format!("/nomad/v1/history?id={}&{range}", self.id), &track).await.ok();
    }

    async fn search(&self, http: &Http, timeout_ms: u32) -> HttpResponse {
        let path = format!("/nomad/v1/history/visits?id={}&fences=zone:", self.id);
        http.call("GET", &path).header("nomad-timeout", timeout_ms.to_string()).send().await
    }
}

/// Stores discs around 5, 5.
async fn put_fences(http: &Http) {
    let corner = |number| {
        let (sin, cos) =
            (TAU * f64::from(number % FENCE_CORNERS) / f64::from(FENCE_CORNERS)).sin_cos();
        [cos, sin].map(|it| (500.0 + 400.0 * it).round() / 100.0)
    };
    let ring = Vec::from_iter((0..=FENCE_CORNERS).map(corner));
    let value = STANDARD.encode(json!({ "type": "Polygon", "coordinates": [ring] }).to_string());
    let put = |number| json!({ "put": { "id": format!("zone:{number}"), "value": value } });
    for puts in Vec::from_iter((0..FENCES).map(put)).chunks(1_000) {
        let batch = http.call("POST", "/nomad/v1/batch").header("nomad-mode", "safe");
        let page = batch.json(&json!({ "operations": puts })).send().await.ok();
        for result in page["results"].as_array().unwrap() {
            assert_eq!(result["code"], json!(null), "{result}");
        }
    }
}

/// Starts a node under the caps, with the fences and these vans' tracks.
async fn start(vans: &[Van]) -> Node {
    // Two searches can then occupy all workers, on any machine.
    let builder = Node::builder().env("TOKIO_WORKER_THREADS", 2);
    let node = builder.env("LIMITS_REQUESTTIMEOUT", "10m").started().await;
    limit_process(node.pid(), Resource::Cpu, CPU_SECONDS_MAX);
    limit_process(node.pid(), Resource::Data, MEMORY_BYTES_MAX);
    let http = node.http();
    let rule = json!({
        "subjects": "van:",
        "retention": "1d",
        "minInterval": format!("{INTERVAL_MS}ms"),
    });
    http.put("/nomad/v1/history/rules/fleet", &rule).await.expect(201);
    put_fences(&http).await;
    for van in vans {
        van.record_track(&http).await;
    }
    node
}

/// Sends probes and reads until it is dropped.
async fn probe(http: &Http) {
    loop {
        for path in ["/healthz", "/readyz", "/nomad/v1/objects/zone:0"] {
            within(&format!("{path} during the searches"), STALL_TIMEOUT, http.get(path))
                .await
                .page(200);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// A search may finish, run out of time, or be refused at a limit.
fn assert_has_ended_properly(response: HttpResponse) {
    match response.status {
        503 | 504 => {}
        400 => assert_mentions(&response.text(), "limit"),
        _ => drop(response.ok()),
    }
}

#[tokio::test]
async fn probes_and_reads_go_on_during_searches_which_stop_at_their_timeout() {
    let vans = [INSIDE, BESIDE];
    let node = start(&vans).await;
    let http = node.http();
    let searches = join_all(vans.iter().map(|van| van.search(&http, 2_000)));
    tokio::select! {
        () = probe(&http) => {}
        responses = searches => responses.into_iter().for_each(assert_has_ended_properly),
    }
    await_idle(&node, "the node is idle after the searches' timeout", STALL_TIMEOUT).await;
    node.assert_serves().await;
}
