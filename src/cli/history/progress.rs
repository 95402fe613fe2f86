//! Follows a step that all nodes take, for `nomad history purge` and `nomad forget`.

use std::time::Duration;

use serde::Deserialize;
use tokio::time::{Instant, sleep};

use crate::{
    bench::clock::now,
    output::{
        format::{one_line, pluralize},
        progress::Waiting,
    },
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Number of nodes that a message names.
const NAMED_MAX: usize = 5;

#[derive(Deserialize)]
pub(super) struct StepReport {
    pub complete: bool,
    #[serde(default)]
    pub next: Option<String>,
    step: String,
    running: Vec<String>,
    missing: Vec<String>,
    failures: Vec<String>,
}

pub(super) struct StepProgress {
    waiting: Waiting,
    /// How long a node may be silent.
    patience: Duration,
    last_heard: Instant,
}

impl StepProgress {
    pub fn new(patience: Duration) -> Self {
        Self { waiting: Waiting::new(), patience, last_heard: now() }
    }

    /// Shows a report that is not complete, and waits until the next request is due. The error says why to give up.
    pub async fn wait(&mut self, report: &StepReport) -> Result<(), String> {
        let StepReport { step, running, missing, failures, .. } = report;
        if !failures.is_empty() {
            return Err(list(failures));
        }
        if missing.is_empty() {
            self.last_heard = now();
            if running.is_empty() {
                self.waiting.show(step.clone());
                return Ok(());
            }
            self.waiting.show(format!("{step} at {}", pluralize(running.len() as u64, "node")));
        } else if now() < self.last_heard + self.patience {
            self.waiting.show(format!("not reached: {}", list(missing)));
        } else {
            return Err(format!("not reached: {}; start or remove what is down", list(missing)));
        }
        sleep(POLL_INTERVAL).await;
        Ok(())
    }
}

fn list(items: &[String]) -> String {
    let (named, others) = items.split_at(items.len().min(NAMED_MAX));
    let more = (!others.is_empty()).then(|| format!(" and {} more", others.len()));
    one_line(&(named.join(", ") + &more.unwrap_or_default()))
}
