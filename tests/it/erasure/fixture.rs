//! Small networks with a history rule, and vans whose positions are marks.

use std::ops::Range;

use serde_json::{Value, json};

use super::marks::{Marks, marked_coordinate};
use crate::{
    network::fixture::Network,
    support::{
        RESPONSE_TIMEOUT, cli::nomad, cluster::Cluster, eventually, http::Http, node::Node,
        unix_now,
    },
};

pub const RETENTION: &str = "3d";
/// Hides the marked positions, which are two days old.
pub const SHORT_RETENTION: &str = "1d";
/// The number of positions at which a list is flushed into a segment.
const FLUSHED: i64 = 32;
const WAITING: i64 = 10;
/// The number of positions that [`Van::drive`] records.
pub const TRACK_LEN: usize = (FLUSHED + WAITING + 1) as usize;

/// Starts groups of one that record `van:`. Each node holds the copies of the others' objects.
pub async fn recording_network(cluster: Cluster, groups: usize) -> Network {
    let network = Network::start_in(cluster, &vec![1; groups], 1).await;
    for group in 0..groups {
        let http = network.http(group);
        let knows_all =
            async || (http.metric("nomad_overlay_nodes").await == groups as u64).then_some(());
        eventually("the node knows all holders", RESPONSE_TIMEOUT, knows_all).await;
    }
    set_retention(&network.cluster, RETENTION).await;
    network
}

/// Puts the history rule, and waits until each node has it.
pub async fn set_retention(cluster: &Cluster, retention: &str) {
    const RULE: &str = "/nomad/v1/history/rules/fleet";
    let rule = json!({ "subjects": "van:", "retention": retention });
    let stored = cluster.node(0).http().put(RULE, &rule).await;
    assert!(stored.status < 300, "{}", stored.text());
    let retention = &stored.json()["retention"];
    assert!(!retention.is_null(), "{}", stored.text());
    for number in cluster.running() {
        let http = cluster.node(number).http();
        let has_rule = async || {
            let rule = http.get(RULE).await.json();
            (rule["ready"] == true && rule["retention"] == *retention).then_some(())
        };
        eventually("the node has the rule", RESPONSE_TIMEOUT, has_rule).await;
    }
}

#[derive(Clone, Copy)]
pub struct Van {
    pub id: &'static str,
    /// A field of its value. The names of two vans have no six letters in common.
    pub driver: &'static str,
}

pub const ERASED: Van = Van { id: "van:erased", driver: "Xiomara Quzbeck" };
pub const SECOND: Van = Van { id: "van:second", driver: "Ludwika Fjortham" };
pub const KEPT: Van = Van { id: "van:kept", driver: "Wojciech Vangyul" };

impl Van {
    /// Records marked positions in a segment, and then does [`drive_briefly`](Self::drive_briefly).
    pub async fn drive(self, http: &Http) -> Marks {
        let flushed = self.report_marks(http, 0..FLUSHED).await;
        let pending = format!("/nomad/v1/backup/pending/{}", self.id);
        let is_flushed =
            async || (http.get(&pending).await.ok()["items"] == json!([])).then_some(());
        eventually("the list is flushed", RESPONSE_TIMEOUT, is_flushed).await;
        flushed + self.drive_briefly(http).await
    }

    /// Records marked positions that wait for their flush. Then parks at an unmarked position,
    /// since an erasure leaves the present one.
    pub async fn drive_briefly(self, http: &Http) -> Marks {
        let waiting = self.report_marks(http, FLUSHED..FLUSHED + WAITING).await;
        self.report(http, [(1.0, unix_now() * 1_000)]).await;
        waiting
    }

    async fn report_marks(self, http: &Http, numbers: Range<i64>) -> Marks {
        let hour_ms = (unix_now() / 3_600 - 48) * 3_600_000;
        let x = |number| marked_coordinate(self.id, number);
        self.report(http, numbers.clone().map(|it| (x(it), hour_ms + 10_000 * it))).await;
        Marks::of_coordinates(numbers.map(x))
    }

    /// Sends each `x` with its time. A report with a patch is published at once.
    async fn report(self, http: &Http, track: impl IntoIterator<Item = (f64, i64)>) {
        let report = |(x, time_ms): (f64, i64)| {
            let patch = json!({ "driver": self.driver, "reportedAt": time_ms });
            json!({ "id": self.id, "x": x, "y": 5, "recordedAt": time_ms, "patch": patch })
        };
        let reports: Value = track.into_iter().map(report).collect();
        let call = http.call("POST", "/nomad/v1/positions?upsert=true");
        let response = call.header("nomad-mode", "safe").json(&reports).send().await.ok();
        let results = response["results"].as_array().unwrap();
        assert!(results.iter().all(|it| it["status"].as_u64() < Some(300)), "{response}");
    }

    pub fn name(self) -> Marks {
        Marks::of_name(self.driver)
    }

    pub async fn erase_history(self, node: &Node) {
        nomad(["history", "erase", self.id, "--all"]).on(node).ok().await;
    }

    /// The number of positions that a read of its history returns.
    pub async fn track_len(self, node: &Node) -> usize {
        let command = ["history", "show", self.id, "--from", RETENTION, "--output", "json"];
        nomad(command).on(node).ok().await.text().lines().count()
    }
}
