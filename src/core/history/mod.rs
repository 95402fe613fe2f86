//! The history of positions: its rules, samples and segments. [`history_jobs`](crate::history_jobs) reads and writes them.
//!
//! | module | job |
//! |---|---|
//! | `spec` | a rule's definition |
//! | `sample` | recorded positions, ranges of time, and thinning |
//! | `fields` | the values beside a position |
//! | `field_columns` | what those have been during a range of time |
//! | `fix` | the part of a sample that searches use |
//! | `codec` | the compact encoding of samples |
//! | `pending` | the positions that wait in a subject's register |
//! | `markers` | the erased ranges of a segment |
//! | `segment`, `segment_format` | the positions of one subject and hour, and their bytes |
//! | `prefixes` | where segments lie among the ids |
//! | `schedule` | when a replica flushes |
//!
#![doc = include_str!("history.md")]

mod codec;
mod field_columns;
mod fields;
mod fix;
pub(crate) mod markers;
mod pending;
mod prefixes;
mod sample;
mod schedule;
pub(crate) mod segment;
mod segment_format;
pub(crate) mod spec;

pub use self::{
    field_columns::{FieldColumns, FieldSummaries, FieldSummary},
    fields::{FIELDS_MAX, FieldValue, SampleFields, TEXT_BYTES_MAX},
    fix::{Fix, Motion},
    pending::{PENDING_MAX, Pending},
    prefixes::SegmentPrefixes,
    sample::{Sample, StoredSample, TimeRange},
    schedule::{Backlog, DueFlush, FlushSchedule, WaitingList},
    segment::{Hour, SEGMENT_MEDIA_TYPE, Segment},
    segment_format::SampleFormat,
    spec::HistorySpec,
};
