//! The jobs that read and write the [history](crate::history) by rounds.
//!
//! | module | job |
//! |---|---|
//! | `job` | sequences of rounds |
//! | `read` | the jobs that read |
//! | `search` | trips and visits |
//! | `update` | the job that flushes, erases, replaces, restores, extends or purges |

mod job;
mod read;
pub mod search;
#[cfg(test)]
mod tests;
mod update;

pub use self::{
    job::{Job, JobError, Progress, Request, Subject},
    read::{PAGE_LEN_MAX, Read, ReadPending, TrackPage, TrackQuery},
    update::{Update, Updated},
};

/// Planted bugs that the simulation must catch. Only tests can set them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HistoryFaults {
    /// History rule 2: positions leave the register while their segment is still being written.
    pub removes_first: bool,
    /// History rule 2: a segment is written without a condition.
    pub overwrites_segment: bool,
    /// History rule 3: a read takes the segments before the pending list.
    pub reads_segments_first: bool,
    /// History rule 5: an erasure leaves no marker.
    pub omits_marker: bool,
}
