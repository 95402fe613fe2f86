//! Monitors a cluster and checks that each group has a single history.
//!
//! A task polls each node's status. It records the members of each group and epoch, each node's
//! epochs in order, and the nodes that reported leading. `assert_consistent` fails if an epoch ever
//! had two member lists, or if a node's epoch in a group decreased.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::future::join_all;
use tokio::task::JoinHandle;

use super::{
    cluster::{View, short, status},
    http::Http,
};

const POLL_INTERVAL: Duration = Duration::from_millis(150);

#[derive(Default)]
struct Observations {
    /// Each node's generation and client. Responses from an earlier generation are ignored.
    watched: BTreeMap<String, (u64, Http)>,
    generations: u64,
    members: BTreeMap<(String, u64), BTreeSet<String>>,
    /// The last epoch that each node showed for a group since its last start.
    epochs: BTreeMap<(String, String), u64>,
    leaders: BTreeMap<String, BTreeSet<String>>,
    violations: Vec<String>,
    polls: u64,
}

/// Watches a cluster until it is dropped.
pub struct History {
    observations: Arc<Mutex<Observations>>,
    task: JoinHandle<()>,
}

impl History {
    /// Starts the polling task, with no nodes yet.
    pub fn start() -> Self {
        let observations = Arc::new(Mutex::new(Observations::default()));
        let task = tokio::spawn(watch(Arc::clone(&observations)));
        Self { observations, task }
    }

    /// Watches this node from now on.
    pub fn watch(&self, id: &str, http: Http) {
        let mut observations = self.observations.lock().unwrap();
        observations.generations += 1;
        let start = observations.generations;
        observations.watched.insert(id.to_owned(), (start, http));
        observations.epochs.retain(|(node, _), _| node != id);
    }

    /// Records a status, as if a poll had returned it.
    pub fn record(&self, view: &View) {
        self.observations.lock().unwrap().record_one(view);
    }

    /// Stops watching this node, because the test stops it.
    pub fn forget(&self, id: &str) {
        self.observations.lock().unwrap().watched.remove(id);
    }

    /// Asserts that no two records contradict each other, and returns a summary.
    #[track_caller]
    pub fn assert_consistent(&self) -> String {
        let observations = self.observations.lock().unwrap();
        assert!(
            observations.violations.is_empty(),
            "not one history:\n{}",
            observations.violations.join("\n")
        );
        let groups: BTreeSet<_> = observations.members.keys().map(|(group, _)| group).collect();
        format!(
            "{} views, {} groups, {} epochs, leaders {:?}",
            observations.polls,
            groups.len(),
            observations.members.len(),
            observations.leaders
        )
    }
}

impl Drop for History {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn watch(observations: Arc<Mutex<Observations>>) {
    loop {
        let watched = observations.lock().unwrap().watched.clone();
        let views = join_all(watched.values().map(|(_, http)| status(http))).await;
        let generations = watched.into_values().map(|(start, _)| start);
        observations.lock().unwrap().record(generations.zip(views));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl Observations {
    fn record(&mut self, views: impl Iterator<Item = (u64, Option<View>)>) {
        for (start, view) in views {
            let Some(view) = view else { continue };
            let current = self.watched.get(&view.id).is_some_and(|(now, _)| *now == start);
            if current && !view.group.is_empty() && view.epoch > 0 {
                self.polls += 1;
                self.record_one(&view);
            }
        }
    }

    fn record_one(&mut self, view: &View) {
        let (group, epoch) = (view.group.clone(), view.epoch);
        let seen = self.members.entry((group.clone(), epoch)).or_insert_with(|| view.ids());
        if *seen != view.ids() {
            self.violations
                .push(format!("epoch {epoch} had other members {seen:?}: {}", view.summary()));
        }
        let last = self.epochs.entry((view.id.clone(), group.clone())).or_default();
        if *last > epoch {
            self.violations
                .push(format!("epoch {last} was seen before {epoch}: {}", view.summary()));
        }
        *last = epoch;
        if view.leads() {
            self.leaders.entry(group).or_default().insert(short(&view.id).to_owned());
        }
    }
}
