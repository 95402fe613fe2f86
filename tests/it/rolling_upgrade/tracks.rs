//! The history of the fleet's moves.

use std::cell::Cell;

use serde_json::{Value, json};

use super::{
    fleet::{Fleet, MOVE_INTERVAL_MS, VANS, van_id},
    requests::{create_rule, delete_rule, result_of},
};
use crate::support::{cluster::Cluster, http::Http};

const HISTORY: &str = "/nomad/v1/history";
const ERASED_VAN: usize = 0;

pub struct Tracks {
    /// The number of positions that are erased from the start of the track of [`ERASED_VAN`].
    erased: Cell<i64>,
}

impl Tracks {
    pub async fn create(http: &Http) -> Self {
        let interval = format!("{MOVE_INTERVAL_MS}ms");
        let rule = json!({ "subjects": "van:", "retention": "1d", "minInterval": interval });
        create_rule(http, &format!("{HISTORY}/rules/vans"), &rule).await;
        Self { erased: Cell::new(0) }
    }

    /// Creates and deletes a rule and erases a position through `http`, and compares the tracks.
    pub async fn assert_works(&self, cluster: &Cluster, http: &Http, fleet: &Fleet) {
        let path = format!("{HISTORY}/rules/bikes");
        create_rule(http, &path, &json!({ "subjects": "bike:", "retention": "1d" })).await;
        delete_rule(http, &path).await;

        let erased = fleet.move_count(ERASED_VAN).min(self.erased.get() + 1);
        let path = range_path(&van_id(ERASED_VAN), fleet.time_ms(0), fleet.time_ms(erased));
        let erasure = result_of(|| http.call("DELETE", &path)).await.ok();
        assert_eq!(erasure["complete"], true, "{erasure}");
        self.erased.set(erased);
        self.assert_complete(cluster, fleet).await;
    }

    /// Asserts that each node returns every acknowledged move exactly once, unless it is erased.
    pub async fn assert_complete(&self, cluster: &Cluster, fleet: &Fleet) {
        for node in cluster.running() {
            let http = cluster.node(node).http();
            for van in 0..VANS {
                let first = if van == ERASED_VAN { self.erased.get() + 1 } else { 1 };
                let last = fleet.move_count(van);
                let expected: Vec<_> = (first..=last).map(|number| fleet.report(number)).collect();
                let found =
                    read_track(&http, &van_id(van), fleet.time_ms(0), fleet.time_ms(last)).await;
                assert_eq!(found, expected, "the track of van {van} at node {node}");
            }
        }
    }
}

fn range_path(id: &str, from_ms: i64, to_ms: i64) -> String {
    format!("{HISTORY}?id={id}&from={from_ms}&to={to_ms}")
}

/// The positions of all pages, in the form of [`Fleet::report`].
pub async fn read_track(http: &Http, id: &str, mut from_ms: i64, to_ms: i64) -> Vec<Value> {
    let mut track = Vec::new();
    loop {
        let path = range_path(id, from_ms, to_ms);
        let page = result_of(|| http.call("GET", &path)).await.ok();
        assert_eq!(page["dropped"], 0, "{path}");
        let items = page["items"].as_array().unwrap().iter();
        track.extend(
            items.map(|it| json!({ "x": it["x"], "y": it["y"], "recordedAt": it["time"] })),
        );
        let Some(next_ms) = page["next"].as_i64() else { return track };
        from_ms = next_ms;
    }
}
