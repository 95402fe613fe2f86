//! What a node reports about the events that it delivers.

use serde::{Deserialize, Serialize};

use crate::{history::Backlog, model::time::UnixMs, trigger::EventId};

/// Maximum number of stuck subjects that a report names.
const NAMED_SUBJECTS_MAX: usize = 20;

/// The events of one trigger that a node is responsible for, or the [`Backlog`] of a history rule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueStatus {
    pub waiting: u64,
    /// When the oldest was written.
    pub oldest: Option<UnixMs>,
    /// Events that the webhook has accepted, and requests to it that have failed.
    pub posted: u64,
    pub failures: u64,
    pub problems: WebhookProblems,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "EncodedProblems", into = "EncodedProblems")]
pub struct WebhookProblems {
    /// The reason, if the last request has failed.
    pub error: Option<String>,
    /// The number of subjects whose oldest event the receiver has refused.
    pub stuck_count: u64,
    /// Those that have waited longest.
    pub stuck: Vec<StuckSubject>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StuckSubject {
    pub stored_at: UnixMs,
    pub event: EventId,
    /// That of the last response.
    pub status: u16,
    pub attempts: u32,
}

// The first two variants have the bytes of an `Option`.
#[derive(Serialize, Deserialize)]
enum EncodedProblems {
    None,
    Error(String),
    Stuck { error: Option<String>, stuck_count: u64, stuck: Vec<StuckSubject> },
}

impl From<Backlog> for QueueStatus {
    fn from(Backlog { waiting, oldest, flushes, failures, error }: Backlog) -> Self {
        let problems = WebhookProblems { error, ..WebhookProblems::default() };
        Self { waiting, oldest, posted: flushes, failures, problems }
    }
}

impl From<QueueStatus> for Backlog {
    fn from(QueueStatus { waiting, oldest, posted, failures, problems }: QueueStatus) -> Self {
        Self { waiting, oldest, flushes: posted, failures, error: problems.error }
    }
}

impl From<WebhookProblems> for EncodedProblems {
    fn from(WebhookProblems { error, stuck_count, stuck }: WebhookProblems) -> Self {
        match stuck_count {
            0 => error.map_or(Self::None, Self::Error),
            _ => Self::Stuck { error, stuck_count, stuck },
        }
    }
}

impl From<EncodedProblems> for WebhookProblems {
    fn from(encoded: EncodedProblems) -> Self {
        match encoded {
            EncodedProblems::None => Self::default(),
            EncodedProblems::Error(error) => Self { error: Some(error), ..Self::default() },
            EncodedProblems::Stuck { error, stuck_count, stuck } => {
                Self { error, stuck_count, stuck }
            }
        }
    }
}

impl WebhookProblems {
    /// Adds those of another node.
    pub fn add(&mut self, mut other: Self) {
        self.error = self.error.take().or(other.error);
        self.stuck_count = self.stuck_count.saturating_add(other.stuck_count);
        self.stuck.append(&mut other.stuck);
        self.stuck.sort_unstable();
        self.stuck.truncate(NAMED_SUBJECTS_MAX);
    }
}
