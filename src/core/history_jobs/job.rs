//! Jobs: sequences of rounds at the homes of a subject and of its segments.

use std::collections::BTreeMap;

use thiserror::Error;

use super::HistoryFaults;
use crate::{
    history::{FieldColumns, Fix, HistorySpec, Hour, Pending, Segment, TimeRange},
    home::group_message::ObjectOp,
    model::{
        moves::AHEAD_MS_MAX,
        object::{Object, ObjectId, Version},
        time::UnixMs,
    },
    register::{RegisterOutcome, error::ReplicationError},
    trigger::{Catalog, Rule, TriggerError, TriggerStep},
};

/// Maximum number of segments in one step of a job.
const STEP_HOURS_MAX: u64 = 48;

/// An operation to run at an object's home.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    pub id: ObjectId,
    pub operation: ObjectOp,
}

#[derive(Debug)]
pub enum Progress<T> {
    /// Run these concurrently.
    Run(Vec<Request>),
    Done(T),
}

impl<T> Progress<T> {
    /// The job has computed for long enough. Let other tasks run, and continue if the deadline has not passed.
    pub const YIELD: Self = Self::Run(Vec::new());
}

#[derive(Debug, Clone, PartialEq, Error)]
pub enum JobError {
    #[error(transparent)]
    Replication(#[from] ReplicationError),
    #[error(transparent)]
    Refused(#[from] TriggerError),
}

/// A job may be abandoned after any step.
pub trait Job {
    type Output;

    /// Takes the outcomes of the last requests in their order, or none at the start.
    fn advance(
        &mut self,
        outcomes: Vec<RegisterOutcome>,
    ) -> Result<Progress<Self::Output>, JobError>;

    /// Returns whether the job continues if its last requests fail. They must then not use all of its time.
    fn tolerates_failure(&self) -> bool {
        false
    }
}

/// The subject of a job, with its rule.
#[derive(Debug, Clone)]
pub struct Subject {
    pub(super) id: ObjectId,
    /// See [`Rule::created`].
    pub(super) rule: Version,
    pub(super) spec: HistorySpec,
    /// The start of the job.
    pub(super) now: UnixMs,
    pub(crate) faults: HistoryFaults,
}

impl Subject {
    /// Fails unless the rule records this object.
    pub fn new(id: &ObjectId, rule: Option<&Rule>, now: UnixMs) -> Result<Self, TriggerError> {
        let found = rule.and_then(|rule| Some((rule.created, rule.spec.history.clone()?)));
        let (rule, spec) = found.ok_or_else(|| TriggerError::Unrecorded { id: id.clone() })?;
        if id.as_str().len() > spec.subject_bytes_max() {
            let reason = format!(
                "has {} bytes, so its positions are skipped; history needs an id of at most {}",
                id.as_str().len(),
                spec.subject_bytes_max()
            );
            return Err(TriggerError::invalid("id", reason));
        }
        Ok(Self { id: id.clone(), rule, spec, now, faults: HistoryFaults::default() })
    }

    /// Returns the subject and the hour of a segment, if the segment's rule records that subject.
    pub(super) fn of_segment(
        catalog: &Catalog,
        id: &ObjectId,
        now: UnixMs,
    ) -> Option<(Self, Hour)> {
        catalog.histories().iter().find_map(|rule| {
            let (subject, hour) = rule.spec.history.as_ref()?.parse_segment_id(id)?;
            catalog.history_of(&subject).filter(|recording| recording.created == rule.created)?;
            Some((Self::new(&subject, Some(rule), now).ok()?, hour))
        })
    }

    /// Returns a time after all samples. Both a device's clock and another node's may be ahead.
    pub(super) fn latest(&self) -> UnixMs {
        UnixMs(self.now.0 + 2 * AHEAD_MS_MAX)
    }

    /// Returns the times before the retention.
    pub(super) fn hidden(&self) -> Option<TimeRange> {
        let to = UnixMs(self.spec.horizon(self.now).0.checked_sub(1)?);
        Some(TimeRange { from: UnixMs(0), to })
    }

    /// Returns the number of segments in one step. Larger segments get fewer, which bounds the memory.
    pub(super) fn step_hours(&self) -> usize {
        (STEP_HOURS_MAX * self.spec.min_interval_ms / 1_000).min(STEP_HOURS_MAX) as usize
    }

    pub(super) fn segment_id(&self, hour: Hour) -> ObjectId {
        ObjectId::parse(&format!("{}{}/{hour}", self.spec.into, self.id))
            .unwrap_or_else(|_| unreachable!("the prefix and the subject's length are checked"))
    }

    pub(super) fn request(&self, step: TriggerStep) -> Request {
        Request { id: self.id.clone(), operation: ObjectOp::Trigger(step) }
    }

    pub(super) fn read_request(&self, hour: Hour) -> Request {
        Request { id: self.segment_id(hour), operation: ObjectOp::Read }
    }

    /// Returns the list that a [`request`](Self::request) has found.
    pub(super) fn pending(&self, mut outcomes: Vec<RegisterOutcome>) -> Result<Pending, JobError> {
        match outcomes.pop().unwrap_or(RegisterOutcome::NotReady) {
            RegisterOutcome::Tracked(tracking) => {
                Ok(tracking.pending(self.rule).cloned().unwrap_or_default())
            }
            other => Err(other.into_error().into()),
        }
    }

    /// Like [`merged`](Self::merged), for only the fixes.
    pub(super) fn fixes(
        &self,
        hour: Hour,
        stored: Option<&Object>,
        added: &BTreeMap<Hour, Segment>,
        mut columns: Option<&mut FieldColumns>,
    ) -> Result<Vec<Fix>, JobError> {
        let is_thinned = |fixes: &Vec<Fix>| {
            let starts = fixes.iter().map(|fix| self.spec.interval_of(fix.time));
            starts.is_sorted_by(|earlier, later| earlier < later)
        };
        let whole = stored.filter(|_| !added.contains_key(&hour));
        match whole
            .and_then(|object| Segment::decode_fixes(&object.value, hour, columns.as_deref_mut()))
            .filter(is_thinned)
        {
            Some(fixes) => Ok(fixes),
            None => Ok(self.merged(hour, stored, added)?.fixes(columns)),
        }
    }

    /// Returns the union of a stored segment and the samples that `added` has for its hour.
    pub(super) fn merged(
        &self,
        hour: Hour,
        stored: Option<&Object>,
        added: &BTreeMap<Hour, Segment>,
    ) -> Result<Segment, JobError> {
        let decode = |object: &Object| {
            Segment::decode(&object.value, hour)
                .ok_or_else(|| TriggerError::NoSegment { id: object.id.clone() })
        };
        let mut segment = stored.map(decode).transpose()?.unwrap_or_default();
        segment.merge(added.get(&hour).cloned().unwrap_or_default(), &self.spec);
        Ok(segment)
    }
}
