//! The definition of a history rule.

use std::{collections::BTreeSet, ops::RangeInclusive};

use serde::{Deserialize, Serialize};

use super::{
    Hour,
    fields::{check_names, is_plain_name},
    segment::{HOUR_MS, HOUR_SUFFIX_BYTES},
    segment_format::size_bytes_max,
};
use crate::model::{
    object::ObjectId,
    time::{UnixMs, UnixSecs},
    trigger_error::TriggerError,
};

const RETENTION_MIN_MS: u64 = 60_000;
pub(crate) const RETENTION_MAX_MS: u64 = 3_660 * 24 * HOUR_MS;
pub(super) const INTERVALS_MS: RangeInclusive<u64> = 100..=HOUR_MS;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistorySpec {
    /// The prefix of the objects whose positions are recorded.
    pub subjects: String,
    pub retention_ms: u64,
    /// The length of the thinning's intervals.
    pub min_interval_ms: u64,
    /// The prefix of the segments.
    pub into: String,
    /// The longest retention that the rule has had. Segments from then may still exist.
    pub longest_retention_ms: u64,
    /// The fields of a report's patch that its sample retains. The rule's encoding has them apart.
    #[serde(skip)]
    pub fields: BTreeSet<String>,
    /// Whether fields may be texts, paths and a device's state (history rule 18). Only tagged options have this.
    #[serde(skip)]
    pub has_texts: bool,
}

impl HistorySpec {
    pub fn new(subjects: impl Into<String>, retention_ms: u64) -> Self {
        Self {
            subjects: subjects.into(),
            retention_ms,
            min_interval_ms: 1_000,
            into: "history:".into(),
            longest_retention_ms: retention_ms,
            fields: BTreeSet::new(),
            has_texts: false,
        }
    }

    pub fn check(&self) -> Result<(), TriggerError> {
        let invalid = |field, reason: String| Err(TriggerError::invalid(field, reason));
        let Self { subjects, retention_ms, min_interval_ms, into, .. } = self;
        for (field, prefix) in [("subjects", subjects), ("into", into)] {
            if prefix.is_empty() {
                return invalid(field, "is missing; give the start of the objects' ids".into());
            }
            if let Err(error) = ObjectId::parse(prefix) {
                return invalid(field, format!("cannot start an id: {error}"));
            }
        }
        if subjects.len() > self.subject_bytes_max() {
            return invalid(
                "into",
                "leaves no room for a subject in a segment's id; shorten it".into(),
            );
        }
        if !(RETENTION_MIN_MS..=RETENTION_MAX_MS).contains(retention_ms) {
            return invalid("retention", format!("is {retention_ms} ms; give 1m to 3660d"));
        }
        if !INTERVALS_MS.contains(min_interval_ms) {
            return invalid("minInterval", format!("is {min_interval_ms} ms; give 100ms to 1h"));
        }
        check_names(&self.fields)?;
        match self.fields.iter().find(|name| !self.has_texts && !is_plain_name(name)) {
            Some(name) => Err(TriggerError::before_upgrade(&format!("the field {name}"))),
            None => Ok(()),
        }
    }

    /// Checks that every segment fits an object.
    pub fn check_size(&self, object_bytes_max: u64) -> Result<(), TriggerError> {
        let size_bytes = size_bytes_max(self.min_interval_ms, self.fields.len());
        if size_bytes <= object_bytes_max {
            return Ok(());
        }
        let reason = format!(
            "is {} ms, so an hour may take {size_bytes} bytes, but node.storage.maxObjectBytes allows \
             {object_bytes_max}; raise one of them",
            self.min_interval_ms
        );
        Err(TriggerError::invalid("minInterval", reason))
    }

    /// Returns the length of the longest id that has segments.
    pub fn subject_bytes_max(&self) -> usize {
        ObjectId::BYTES_MAX.saturating_sub(self.into.len() + HOUR_SUFFIX_BYTES)
    }

    /// Returns the earliest time that is retained.
    pub fn horizon(&self, now: UnixMs) -> UnixMs {
        UnixMs(now.0.saturating_sub(self.retention_ms))
    }

    /// Returns when a segment of this hour expires, unless a longer retention has applied to it.
    pub fn expiry_of(&self, hour: Hour) -> UnixSecs {
        UnixMs(hour.range().to.0.saturating_add(self.retention_ms + 1_000)).secs()
    }

    /// Returns the start of the thinning's interval that has this time.
    pub fn interval_of(&self, time: UnixMs) -> UnixMs {
        UnixMs(time.0 - time.0 % HOUR_MS % self.min_interval_ms)
    }

    /// Returns the subject and the hour of one of this rule's segments.
    pub fn parse_segment_id(&self, id: &ObjectId) -> Option<(ObjectId, Hour)> {
        let (subject, hour) = Hour::split(id.as_str().strip_prefix(&self.into)?)?;
        Some((ObjectId::parse(subject).ok().filter(|_| subject.starts_with(&self.subjects))?, hour))
    }
}
