//! The job that merges samples and markers into segments: a flush, an erasure, a replacement, an addition, a restore, an extension or a purge (history rules 2, 5, 6, 9, 11 and 12).

use std::collections::{BTreeMap, VecDeque};

use super::{Job, JobError, Progress, Request, Subject};
use crate::{
    history::{
        Hour, Pending, Segment, StoredSample, TimeRange,
        markers::{MARKERS_MAX, Marker},
        segment::HOUR_MS,
        spec::RETENTION_MAX_MS,
    },
    home::group_message::ObjectOp,
    model::{
        change::{Change, Condition, SegmentMerge},
        object::{Object, ObjectId, Version},
        time::{Expiry, UnixMs, UnixSecs},
    },
    register::{RegisterOutcome, error::ReplicationError},
    trigger::{Catalog, TriggerError, TriggerStep},
};

/// Maximum number of segments that one erasure or addition examines: 32 days.
const ERASED_HOURS_MAX: usize = 768;
/// Maximum number of steps in which a job finds that another has written a segment first.
const CONFLICTS_MAX: u32 = 16;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Updated {
    /// The number of samples that an erasure has removed.
    pub erased: u64,
    /// The time from which an erasure must be continued.
    pub next: Option<UnixMs>,
}

#[derive(Debug)]
enum Phase {
    Start,
    /// Like `Start`, with a chosen list.
    Chosen(Pending),
    Pending,
    Merging(Vec<Hour>),
    Reading(Vec<Hour>),
    Writing(Vec<SegmentWrite>),
    Removing,
}

#[derive(Debug)]
struct SegmentWrite {
    hour: Hour,
    erased: u64,
}

#[derive(Debug)]
pub struct Update {
    subject: Subject,
    erasure: Option<TimeRange>,
    /// The samples to merge: the pending list, a saved segment, or a client's samples.
    added: BTreeMap<Hour, Segment>,
    /// The samples that take the place of the erased ones.
    replacement: BTreeMap<Hour, Vec<StoredSample>>,
    ignores_pending: bool,
    deletes_segments: bool,
    /// Whether the erasure covers only the hours that the pending list has.
    follows_pending: bool,
    /// The segments into which a round is still to merge their samples.
    merges: VecDeque<Hour>,
    /// The segments that are still to be read.
    hours: VecDeque<Hour>,
    /// The pending samples whose segments are stored.
    stored: Vec<Version>,
    conflicts: u32,
    /// The first failure of a segment. The other segments of its step are still completed.
    failure: Option<JobError>,
    has_written: bool,
    phase: Phase,
    result: Updated,
}

impl Update {
    pub fn flush(subject: Subject) -> Self {
        Self {
            subject,
            erasure: None,
            added: BTreeMap::new(),
            replacement: BTreeMap::new(),
            ignores_pending: false,
            deletes_segments: false,
            follows_pending: false,
            merges: VecDeque::new(),
            hours: VecDeque::new(),
            stored: Vec::new(),
            conflicts: 0,
            failure: None,
            has_written: false,
            phase: Phase::Start,
            result: Updated::default(),
        }
    }

    /// Lets a flush store a list that was chosen a moment ago, instead of learning the list by a round.
    #[must_use]
    pub fn with_chosen(self, list: Option<Pending>) -> Self {
        debug_assert!(self.erasure.is_none() && !self.ignores_pending);
        Self { phase: list.map_or(Phase::Start, Phase::Chosen), ..self }
    }

    /// The default range has all that is stored.
    pub fn erase(
        subject: Subject,
        from: Option<UnixMs>,
        to: Option<UnixMs>,
    ) -> Result<Self, TriggerError> {
        TimeRange::check(from, to)?;
        TimeRange::check_unit("from", from)?;
        TimeRange::check_unit("to", to)?;
        let oldest =
            Hour::of(UnixMs(subject.now.0.saturating_sub(subject.spec.longest_retention_ms)))
                .range()
                .from;
        let asked = TimeRange { from: from.unwrap_or(oldest), to: to.unwrap_or(subject.latest()) };
        let earliest = UnixMs(subject.now.0.saturating_sub(RETENTION_MAX_MS)).min(oldest);
        let range = asked.within(TimeRange { from: earliest, to: subject.latest() });
        let mut all = range.into_iter().flat_map(Hour::all_of);
        let hours = all.by_ref().take(ERASED_HOURS_MAX).collect();
        let result = Updated { erased: 0, next: all.next().map(|hour| hour.range().from) };
        Ok(Self { erasure: Some(asked), hours, result, ..Self::flush(subject) })
    }

    /// Returns the job that replaces all samples of a range. It skips those beyond the retention, and the fields that the rule lacks.
    pub fn replace(
        subject: Subject,
        range: TimeRange,
        samples: Vec<StoredSample>,
    ) -> Result<Self, TriggerError> {
        let TimeRange { from, to } = range;
        if let Some(outside) =
            samples.iter().find(|it| !range.contains(it.time) || it.time > subject.latest())
        {
            let reason = format!(
                "has the time {}, which is in the future, or not between from and to",
                outside.time
            );
            return Err(TriggerError::invalid("items", reason));
        }
        let horizon = subject.spec.horizon(subject.now);
        let mut job = Self::erase(subject, Some(from), Some(to))?;
        if let Some(next) = job.result.next {
            let reason = format!(
                "is {to}, but a replacement covers at most 32 days; give a time before {next}"
            );
            return Err(TriggerError::invalid("to", reason));
        }
        for mut sample in samples.into_iter().filter(|sample| sample.time >= horizon) {
            sample.retain_fields(&job.subject.spec);
            job.replacement.entry(Hour::of(sample.time)).or_default().push(sample);
        }
        Ok(job)
    }

    /// Returns the job that merges samples into their segments, as a restore does. It skips those beyond the retention, and the fields that the rule lacks.
    pub fn add(subject: Subject, samples: Vec<StoredSample>) -> Result<Self, TriggerError> {
        if let Some(future) = samples.iter().find(|it| it.time > subject.latest()) {
            let reason = format!("has the time {}, which is in the future", future.time);
            return Err(TriggerError::invalid("items", reason));
        }
        let horizon = subject.spec.horizon(subject.now);
        let mut added = BTreeMap::<Hour, Segment>::new();
        for mut sample in samples.into_iter().filter(|sample| sample.time >= horizon) {
            sample.retain_fields(&subject.spec);
            added.entry(Hour::of(sample.time)).or_default().samples.push(sample);
        }
        if added.len() > ERASED_HOURS_MAX {
            let reason = format!(
                "has positions in {} hours, but the limit is {ERASED_HOURS_MAX}; send them in several requests",
                added.len()
            );
            return Err(TriggerError::invalid("items", reason));
        }
        let hours = added.keys().copied().collect();
        Ok(Self { added, hours, ignores_pending: true, ..Self::flush(subject) })
    }

    pub fn restore(subject: Subject, hour: Hour, saved: Segment) -> Self {
        Self {
            added: [(hour, saved)].into(),
            ignores_pending: true,
            hours: [hour].into(),
            ..Self::flush(subject)
        }
    }

    /// Returns the job that extends an object, if it is a segment that would expire before its rule's retention ends.
    pub fn extension(
        catalog: &Catalog,
        id: &ObjectId,
        expires_at: UnixSecs,
        now: UnixMs,
    ) -> Option<Self> {
        let (subject, hour) = Subject::of_segment(catalog, id, now)
            .filter(|(subject, hour)| expires_at < subject.spec.expiry_of(*hour))?;
        Some(Self { ignores_pending: true, hours: [hour].into(), ..Self::flush(subject) })
    }

    /// Returns the job that removes the samples before the retention from an object, if it is a segment that may have some.
    pub fn purge(catalog: &Catalog, id: &ObjectId, now: UnixMs) -> Option<Self> {
        let (subject, hour) = Subject::of_segment(catalog, id, now)?;
        let hidden = hour.range().within(subject.hidden()?)?;
        // No flush creates a segment whose retention is over, so such a segment needs no marker.
        let is_over = Expiry::from(subject.spec.expiry_of(hour)).is_over(now);
        Some(Self {
            erasure: Some(hidden),
            ignores_pending: is_over,
            deletes_segments: is_over,
            hours: [hour].into(),
            ..Self::flush(subject)
        })
    }

    /// Returns the job that removes the samples before the retention from an object's pending list, if a rule records the object.
    pub fn purge_pending(catalog: &Catalog, id: &ObjectId, now: UnixMs) -> Option<Self> {
        let subject = Subject::new(id, catalog.history_of(id).map(|rule| &**rule), now).ok()?;
        Some(Self {
            erasure: Some(subject.hidden()?),
            follows_pending: true,
            ..Self::flush(subject)
        })
    }

    /// Returns the job that erases all samples of an object, if it is a segment of a rule that records its subject.
    pub fn clear(catalog: &Catalog, id: &ObjectId, now: UnixMs) -> Option<Self> {
        let (subject, hour) = Subject::of_segment(catalog, id, now)?;
        Some(Self {
            erasure: Some(hour.range()),
            ignores_pending: true,
            hours: [hour].into(),
            ..Self::flush(subject)
        })
    }

    /// Returns whether a job that has failed may have changed a segment.
    pub fn has_written(&self) -> bool {
        self.has_written
    }

    /// Begins the next step after the last one's segments are complete.
    fn proceed(&mut self) -> Result<Progress<Updated>, JobError> {
        if !self.merges.is_empty() && self.failure.is_none() {
            return Ok(Progress::Run(self.start_merges()));
        }
        if !self.hours.is_empty() && self.failure.is_none() {
            let count = self.hours.len().min(self.subject.step_hours());
            let hours = Vec::from_iter(self.hours.drain(..count));
            let requests = hours.iter().map(|hour| self.subject.read_request(*hour)).collect();
            self.phase = Phase::Reading(hours);
            return Ok(Progress::Run(requests));
        }
        if !self.stored.is_empty() {
            self.phase = Phase::Removing;
            return Ok(Progress::Run(vec![self.removal()]));
        }
        self.failure.take().map_or(Ok(Progress::Done(self.result)), Err)
    }

    fn on_pending(&mut self, list: Pending) {
        self.added = list.into_segments();
        if let Some(erasure) = self.erasure {
            let is_erased = |hour: &Hour| self.follows_pending && hour.range().from <= erasure.to;
            self.hours.extend(self.added.keys().copied().filter(is_erased));
            return;
        }
        let Subject { spec, now, .. } = &self.subject;
        // No flush creates a segment whose retention is over.
        let is_mergeable = |hour: &Hour| !Expiry::from(spec.expiry_of(*hour)).is_over(*now);
        (self.merges, self.hours) = self.added.keys().copied().partition(is_mergeable);
    }

    fn start_merges(&mut self) -> Vec<Request> {
        let count = self.merges.len().min(self.subject.step_hours());
        let hours = Vec::from_iter(self.merges.drain(..count));
        let mut requests = Vec::from_iter(hours.iter().map(|hour| self.merge_request(*hour)));
        if self.subject.faults.removes_first {
            hours.iter().for_each(|hour| self.on_stored(*hour));
            requests.push(self.removal());
        }
        self.has_written = true;
        self.phase = Phase::Merging(hours);
        requests
    }

    fn merge_request(&self, hour: Hour) -> Request {
        let spec = &self.subject.spec;
        let mut segment = Segment::default();
        segment.merge(self.added.get(&hour).cloned().unwrap_or_default(), spec);
        let merge = SegmentMerge {
            samples: segment.encode(),
            min_interval_ms: spec.min_interval_ms,
            expires_at: spec.expiry_of(hour).into(),
        };
        Request {
            id: self.subject.segment_id(hour),
            operation: ObjectOp::Change(Change::MergeSegment(Box::new(merge))),
        }
    }

    fn on_merged(&mut self, hours: Vec<Hour>, outcomes: Vec<RegisterOutcome>) {
        for (hour, outcome) in hours.into_iter().zip(outcomes) {
            match outcome.written() {
                Ok(Ok(_)) => self.on_stored(hour),
                // A read finds the cause.
                Ok(Err(_)) => self.hours.push_back(hour),
                Err(error) => self.fail(error),
            }
        }
    }

    fn removal(&mut self) -> Request {
        let keys = std::mem::take(&mut self.stored);
        self.subject.request(TriggerStep::Flushed { rule: self.subject.rule, keys })
    }

    fn on_stored(&mut self, hour: Hour) {
        if let Some(added) = self.added.get(&hour).filter(|_| !self.ignores_pending) {
            self.stored.extend(added.samples.iter().map(StoredSample::key));
        }
    }

    fn fail(&mut self, error: impl Into<JobError>) {
        self.failure.get_or_insert(error.into());
    }

    fn on_read(
        &mut self,
        hours: Vec<Hour>,
        outcomes: Vec<RegisterOutcome>,
    ) -> Result<Progress<Updated>, JobError> {
        let mut writes = Vec::new();
        let mut requests = Vec::new();
        for (hour, outcome) in hours.into_iter().zip(outcomes) {
            let is_absent = matches!(outcome, RegisterOutcome::Read(None));
            match outcome
                .read()
                .map_err(JobError::from)
                .and_then(|found| self.plan(hour, found.as_ref()))
            {
                Ok(Some((write, request))) => {
                    writes.push(write);
                    requests.push(request);
                }
                Ok(None) => {
                    // No segment is created for samples whose retention is over.
                    let dropped =
                        self.added.get(&hour).filter(|_| is_absent && self.follows_pending);
                    self.result.erased += dropped.map_or(0, |it| it.samples.len() as u64);
                    self.on_stored(hour);
                }
                Err(error) => self.fail(error),
            }
        }
        if writes.is_empty() {
            return self.proceed();
        }
        if self.subject.faults.removes_first {
            writes.iter().for_each(|write| self.on_stored(write.hour));
            requests.push(self.removal());
        }
        self.has_written = true;
        self.phase = Phase::Writing(writes);
        Ok(Progress::Run(requests))
    }

    /// Returns the write that a segment needs, if any.
    fn plan(
        &self,
        hour: Hour,
        found: Option<&Object>,
    ) -> Result<Option<(SegmentWrite, Request)>, JobError> {
        let Subject { spec, now, faults, .. } = &self.subject;
        let expiry = Expiry::from(spec.expiry_of(hour));
        let is_recent =
            (Hour::of(UnixMs(now.0.saturating_sub(HOUR_MS)))..=Hour::of(*now)).contains(&hour);
        let has_content = self.added.contains_key(&hour)
            || self.replacement.contains_key(&hour)
            || self.erasure.is_some() && is_recent;
        if found.is_none() && (!has_content || expiry.is_over(*now)) {
            return Ok(None);
        }
        let mut segment = self.subject.merged(hour, found, &self.added)?;
        let erased = self.add_marker(hour, &mut segment);
        if let Some(samples) = self.replacement.get(&hour) {
            let generation = segment.generation().saturating_add(1);
            let samples =
                samples.iter().map(|it| StoredSample { generation, ..it.clone() }).collect();
            segment.merge(Segment { erased: Vec::new(), samples }, spec);
        }
        let write = |change| {
            let operation = ObjectOp::Change(change);
            (
                SegmentWrite { hour, erased },
                Request { id: self.subject.segment_id(hour), operation },
            )
        };
        if let Some(object) = found.filter(|_| self.deletes_segments) {
            return Ok(Some(write(Change::Delete {
                condition: Condition::Version(object.version),
            })));
        }
        if segment.erased.len() > MARKERS_MAX {
            let reason = format!(
                "would leave over {MARKERS_MAX} separate erased ranges in the hour {hour}; erase a range that joins some"
            );
            return Err(TriggerError::invalid("from", reason).into());
        }
        let value = match found {
            // An extension must not thin what a former rule has stored.
            Some(object) if self.added.is_empty() && self.erasure.is_none() => object.value.clone(),
            _ => segment.encode(),
        };
        let condition = match found {
            _ if faults.overwrites_segment => Condition::Any,
            Some(object) => Condition::Version(object.version),
            None => Condition::Absent,
        };
        let content = Segment::content(value, found, expiry);
        if found.is_some_and(|object| {
            object.value == content.value && object.expires_at == content.expires_at
        }) {
            return Ok(None);
        }
        Ok(Some(write(Change::Write { content, condition })))
    }

    /// Applies the erasure to a segment. Returns the number of samples that it removes.
    fn add_marker(&self, hour: Hour, segment: &mut Segment) -> u64 {
        let Subject { spec, now, faults, .. } = &self.subject;
        let len = segment.samples.len();
        // The marker must not discard the reports that are yet to be made.
        let last = segment.samples.last().map_or(*now, |sample| sample.time.max(*now));
        let past = TimeRange { to: last.min(hour.range().to), ..hour.range() };
        if let Some(range) = self.erasure.and_then(|range| range.within(past)) {
            let marker = Marker { range, generation: segment.generation() };
            segment.merge(Segment { erased: vec![marker], samples: Vec::new() }, spec);
        }
        if faults.omits_marker {
            segment.erased.clear();
        }
        (len - segment.samples.len()) as u64
    }

    fn on_written(&mut self, writes: Vec<SegmentWrite>, outcomes: Vec<RegisterOutcome>) {
        let len = self.hours.len();
        for (SegmentWrite { hour, erased }, outcome) in writes.into_iter().zip(outcomes) {
            match outcome.written() {
                Ok(Ok(_)) => {
                    self.result.erased += erased;
                    self.on_stored(hour);
                }
                Ok(Err(_)) if self.conflicts < CONFLICTS_MAX => self.hours.push_front(hour),
                Ok(Err(_)) => self.fail(ReplicationError::NoAgreement),
                Err(error) => self.fail(error),
            }
        }
        self.conflicts += u32::from(self.hours.len() > len);
    }
}

impl Job for Update {
    type Output = Updated;

    fn advance(&mut self, outcomes: Vec<RegisterOutcome>) -> Result<Progress<Updated>, JobError> {
        match std::mem::replace(&mut self.phase, Phase::Pending) {
            Phase::Start if self.ignores_pending => {}
            Phase::Start => {
                return Ok(Progress::Run(vec![self.subject.request(TriggerStep::Read)]));
            }
            Phase::Chosen(list) => self.on_pending(list),
            Phase::Pending => self.on_pending(self.subject.pending(outcomes)?),
            Phase::Merging(hours) => self.on_merged(hours, outcomes),
            Phase::Reading(hours) => return self.on_read(hours, outcomes),
            Phase::Writing(writes) => self.on_written(writes, outcomes),
            Phase::Removing => drop(self.subject.pending(outcomes)?),
        }
        self.proceed()
    }
}
