//! The last report of each device that a node has not stored as it was sent. In memory, and for display only.

use std::cmp::Reverse;

use hashlink::LruCache;
use serde::{Deserialize, Serialize};

use crate::model::{time::UnixMs, truncate::truncate};

/// The number of devices that a node remembers: those with the latest problems.
const DEVICES_MAX: usize = 10_000;
/// The number of problems in a response.
pub const PROBLEMS_MAX: usize = 200;
const ID_CHARS_MAX: usize = 100;
const DETAIL_CHARS_MAX: usize = 300;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportProblem {
    /// The id of the device's object, which a refused request has only claimed. Empty if the request names no device.
    pub id: String,
    pub time: UnixMs,
    /// The HTTP status: 200 unless the report was refused.
    pub status: u16,
    pub detail: String,
}

#[derive(Debug)]
pub struct ReportProblems(LruCache<String, ReportProblem>);

/// The latest problems of some nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProblemPage {
    /// One for each device, the latest first.
    pub items: Vec<ReportProblem>,
    /// Whether further devices have earlier problems.
    pub has_more: bool,
    /// The groups and members that have not responded.
    pub missing: Vec<String>,
}

impl Default for ReportProblems {
    fn default() -> Self {
        Self(LruCache::new(DEVICES_MAX))
    }
}

impl ReportProblems {
    pub fn record(&mut self, problem: ReportProblem) {
        let id = truncate(&problem.id, ID_CHARS_MAX).into_owned();
        let detail = truncate(&problem.detail, DETAIL_CHARS_MAX).into_owned();
        self.0.insert(id.clone(), ReportProblem { id, detail, ..problem });
    }

    /// Returns the latest problems of the devices whose ids have a prefix.
    pub fn page(&self, prefix: &str) -> ProblemPage {
        let mut latest =
            self.0.iter().rev().map(|(_, problem)| problem).filter(|it| it.id.starts_with(prefix));
        let items = latest.by_ref().take(PROBLEMS_MAX).cloned().collect();
        ProblemPage { items, has_more: latest.next().is_some(), missing: Vec::new() }
    }
}

impl ProblemPage {
    pub fn lacking(name: String) -> Self {
        Self { missing: vec![name], ..Self::default() }
    }

    pub fn merge(&mut self, mut other: Self) {
        self.items.append(&mut other.items);
        self.items.sort_by(|a, b| a.id.cmp(&b.id).then(b.time.cmp(&a.time)));
        self.items.dedup_by(|earlier, latest| earlier.id == latest.id);
        self.items.sort_by_key(|problem| Reverse(problem.time));
        self.has_more |= other.has_more || self.items.len() > PROBLEMS_MAX;
        self.items.truncate(PROBLEMS_MAX);
        self.missing.append(&mut other.missing);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_of_two_nodes_have_the_latest_problem_of_each_device_within_the_limits() {
        let mut nodes = [ReportProblems::default(), ReportProblems::default()];
        let mut record = |node: usize, device: usize, time: usize| {
            let (id, time) = (format!("d{device}"), UnixMs(time as u64));
            nodes[node].record(ReportProblem { id, time, status: 200, detail: "x".repeat(999) });
        };
        (0..=DEVICES_MAX).for_each(|device| record(0, device, device));
        record(1, DEVICES_MAX - 1, 2 * DEVICES_MAX);
        assert_eq!(nodes[0].page("d0"), ProblemPage::default());
        assert!(!nodes[0].page("d777").has_more);
        let mut page = nodes[0].page("");
        page.merge(nodes[1].page(""));
        let ids = Vec::from_iter(page.items.iter().take(3).map(|it| &it.id));
        assert_eq!(ids, ["d9999", "d10000", "d9998"]);
        assert!(
            page.has_more && page.items.len() == PROBLEMS_MAX && page.items[0].detail.len() < 400
        );
    }
}
