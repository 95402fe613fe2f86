//! A subject that falls silent during each step of the upgrade, and then reports from the other cell.

use std::cell::Cell;

use serde_json::{Value, json};

use super::{
    GROUPS,
    model::CELL_X,
    requests::{create_rule, result_of},
};
use crate::{
    network::homes::RETRY_TIMEOUT,
    support::{cluster::Cluster, http::Http, objects::resource_path, unix_now},
};

const TRIGGER: &str = "/nomad/v1/triggers/offline";
/// The shortest that a trigger accepts. `spatial.persistEvery` must be at most half of it.
pub const SILENT_MS: u64 = 2_000;

pub struct Beacon {
    /// Reports are recorded a millisecond apart from this time, so that a resend ends no silence.
    start_ms: i64,
    /// The number of acknowledged reports.
    reports: Cell<usize>,
}

impl Beacon {
    pub async fn create(http: &Http) -> Self {
        create_rule(http, TRIGGER, &json!({ "subjects": "beacon:", "silentMs": SILENT_MS })).await;
        let beacon = Self { start_ms: unix_now() * 1_000, reports: Cell::new(0) };
        beacon.report(http).await;
        beacon
    }

    /// Asserts that each silence so far has had exactly one pair of events, and ends the present one.
    pub async fn assert_works(&self, cluster: &Cluster, http: &Http) {
        let count = 2 * self.reports.get();
        let event = |sequence: usize| {
            let kind = if sequence % 2 == 1 { "silent" } else { "resumed" };
            json!([sequence, kind])
        };
        let expected: Vec<_> = (1..=count).map(event).collect();
        let is_silent = async || (events(http).await == expected[..count - 1]).then_some(());
        cluster.eventually("the beacon is silent", RETRY_TIMEOUT, is_silent).await;
        self.report(http).await;
        // The next silence may have begun already.
        let has_resumed = async || events(http).await.starts_with(&expected).then_some(());
        cluster.eventually("the beacon has resumed", RETRY_TIMEOUT, has_resumed).await;
    }

    async fn report(&self, http: &Http) {
        let number = self.reports.get();
        let path = format!("{}/position?upsert=true", resource_path("beacon:0"));
        let time_ms = self.start_ms + number as i64;
        let report = json!({ "x": CELL_X[number % GROUPS], "y": 5, "recordedAt": time_ms });
        let response = result_of(|| http.call("PUT", &path).json(&report)).await;
        assert!(response.status < 300, "{}", response.text());
        self.reports.set(number + 1);
    }
}

/// The sequence number and kind of each event, in order. None is acknowledged, so all of them must
/// survive the whole upgrade.
async fn events(http: &Http) -> Vec<Value> {
    let page = result_of(|| http.call("GET", &format!("{TRIGGER}/events?leaseMs=0"))).await.ok();
    let events = page["events"].as_array().unwrap().iter();
    let mut events: Vec<_> = events.map(|it| json!([it["sequence"], it["kind"]])).collect();
    events.sort_by_key(|event| event[0].as_u64());
    events
}
