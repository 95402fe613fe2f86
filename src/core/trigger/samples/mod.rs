//! The data of [history](crate::history), which rounds and the dispatcher share with its jobs.
//!
//! | module | job |
//! |---|---|
//! | `spec` | a rule's definition |
//! | `sample` | recorded positions, ranges of time, and thinning |
//! | `pending` | the positions that wait in a subject's register |
//! | `segment` | the positions of one subject and hour, and their object |
//! | `prefixes` | where segments lie among the ids |
//! | `schedule` | when a replica flushes |

mod pending;
mod prefixes;
mod sample;
mod schedule;
pub(crate) mod segment;
pub(crate) mod spec;

pub use self::{
    pending::{FLUSH_LEN, PENDING_MAX, Pending},
    prefixes::SegmentPrefixes,
    sample::{Sample, TimeRange},
    schedule::{Backlog, FlushSchedule, WaitingList},
    segment::{Hour, SEGMENT_MEDIA_TYPE, Segment},
    spec::HistorySpec,
};
