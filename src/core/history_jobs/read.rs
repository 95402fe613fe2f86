//! The jobs that read a subject's history (history rules 3 and 6).

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use super::{Job, JobError, Progress, Subject};
use crate::{
    history::{
        Hour, Sample, SampleFields, Segment, StoredSample, TEXT_BYTES_MAX, TimeRange,
        segment::HOUR_MS,
    },
    model::{object::ObjectId, time::UnixMs},
    register::RegisterOutcome,
    trigger::{TriggerError, TriggerStep},
};

/// Maximum number of samples on a page.
pub const PAGE_LEN_MAX: usize = 10_000;
/// The length of a range without a start.
const RANGE_DEFAULT_MS: u64 = 24 * HOUR_MS;
/// How far the search for the position at a time looks back, and the segments of its first step.
const LOOKBACK_MS: u64 = 48 * HOUR_MS;
const LOOKBACK_FIRST_HOURS: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TrackQuery {
    /// The first samples of a range, which includes its ends. The default is the day before `to`.
    Range { from: Option<UnixMs>, to: Option<UnixMs>, limit: usize },
    /// The last sample at or before a time.
    At(UnixMs),
}

impl TrackQuery {
    /// Reads the fields of a request.
    pub fn new(
        from: Option<UnixMs>,
        to: Option<UnixMs>,
        limit: Option<usize>,
        at: Option<UnixMs>,
    ) -> Result<Self, TriggerError> {
        match at {
            None => Ok(Self::Range { from, to, limit: limit.unwrap_or(PAGE_LEN_MAX) }),
            Some(at) if from.or(to).is_none() && limit.is_none() => Ok(Self::At(at)),
            Some(_) => Err(TriggerError::invalid(
                "at",
                "asks for one position; leave out from, to and limit",
            )),
        }
    }

    /// Describes each time that an erasure would refuse (history rule 5).
    fn warnings(self) -> Vec<String> {
        let checks = match self {
            Self::Range { from, to, .. } => {
                vec![TimeRange::check_unit("from", from), TimeRange::check_unit("to", to)]
            }
            Self::At(at) => vec![TimeRange::check_unit("at", Some(at))],
        };
        checks.into_iter().filter_map(Result::err).map(|error| error.to_string()).collect()
    }
}

/// A part of an object's history.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TrackPage {
    /// In order of time. A page may be empty although another follows.
    pub samples: Vec<Sample>,
    /// The fields of each sample, in the same order.
    pub fields: Vec<SampleFields>,
    /// The start of the next page; `None` on the last page.
    pub next: Option<UnixMs>,
    /// The number of the object's positions, of any time, that could not be recorded.
    pub dropped: u64,
    /// The times of the request that are probably not in milliseconds, and the fields that could not be recorded.
    pub warnings: Vec<String>,
    /// The starts of the hours that a partial read has left out, in order. They may have samples.
    pub missing_hours: Vec<UnixMs>,
}

impl TrackPage {
    fn push(&mut self, sample: StoredSample, unrecorded: &mut BTreeMap<Arc<str>, u64>) {
        let StoredSample { time, spot, mut fields, generation: _ } = sample;
        fields.remove_unrecordable(|name| *unrecorded.entry(name).or_default() += 1);
        self.samples.push(Sample { time, spot });
        self.fields.push(fields);
    }
}

#[derive(Debug)]
enum Phase {
    Start,
    /// Only a planted bug has read segments before.
    Pending {
        segments: Option<Vec<RegisterOutcome>>,
    },
    Segments,
}

#[derive(Debug)]
pub struct Read {
    subject: Subject,
    query: TrackQuery,
    allows_partial: bool,
    range: TimeRange,
    /// The segments that are still to be examined, in that order.
    hours: VecDeque<Hour>,
    phase: Phase,
    pending: Option<BTreeMap<Hour, Segment>>,
    page: TrackPage,
    /// For each field, the number of the page's samples whose value could not be recorded.
    unrecorded: BTreeMap<Arc<str>, u64>,
}

impl Read {
    pub fn new(subject: Subject, query: TrackQuery) -> Result<Self, TriggerError> {
        let before =
            |time: UnixMs, span_ms| UnixMs(time.min(subject.now).0.saturating_sub(span_ms));
        let asked = match query {
            TrackQuery::Range { limit, .. } if !(1..=PAGE_LEN_MAX).contains(&limit) => {
                return Err(TriggerError::invalid(
                    "limit",
                    format!("is {limit}; give 1 to {PAGE_LEN_MAX}"),
                ));
            }
            TrackQuery::Range { from, to, .. } => {
                TimeRange::check(from, to)?;
                let to = to.unwrap_or(subject.latest());
                TimeRange { from: from.unwrap_or(before(to, RANGE_DEFAULT_MS)), to }
            }
            TrackQuery::At(to) => TimeRange { from: before(to, LOOKBACK_MS), to },
        };
        let range = asked
            .within(TimeRange { from: subject.spec.horizon(subject.now), to: subject.latest() });
        let mut all = range.into_iter().flat_map(Hour::all_of);
        let hours = match query {
            TrackQuery::Range { .. } => all.by_ref().take(subject.step_hours()).collect(),
            TrackQuery::At(_) => all.by_ref().rev().collect(),
        };
        let page = TrackPage {
            next: all.next().map(|hour| hour.range().from),
            warnings: query.warnings(),
            ..TrackPage::default()
        };
        Ok(Self {
            subject,
            query,
            allows_partial: false,
            range: range.unwrap_or(asked),
            hours,
            phase: Phase::Start,
            pending: None,
            page,
            unrecorded: BTreeMap::new(),
        })
    }

    /// Sets whether the read leaves out an hour whose segment cannot be read, instead of failing.
    #[must_use]
    pub fn allow_partial(self, allows_partial: bool) -> Self {
        Self { allows_partial, ..self }
    }

    fn read_pending(&mut self, segments: Option<Vec<RegisterOutcome>>) -> Progress<TrackPage> {
        self.phase = Phase::Pending { segments };
        Progress::Run(vec![self.subject.request(TriggerStep::Read)])
    }

    fn read_segments(&mut self, is_first: bool) -> Progress<TrackPage> {
        if self.hours.is_empty() {
            self.page.missing_hours.sort_unstable();
            self.page.warnings.extend(self.unrecorded.iter().map(|(name, count)| {
                format!(
                    "the field {name} could not be recorded for {count} of these positions; send a number, true, false or a \
                     text on one line. A position's texts and its detail may have {TEXT_BYTES_MAX} bytes together"
                )
            }));
            return Progress::Done(std::mem::take(&mut self.page));
        }
        let count = match self.query {
            TrackQuery::At(_) if is_first => LOOKBACK_FIRST_HOURS,
            _ => self.subject.step_hours(),
        };
        self.phase = Phase::Segments;
        Progress::Run(
            self.hours.iter().take(count).map(|hour| self.subject.read_request(*hour)).collect(),
        )
    }

    fn on_segments(
        &mut self,
        outcomes: Vec<RegisterOutcome>,
    ) -> Result<Progress<TrackPage>, JobError> {
        let Some(pending) = &self.pending else { return Ok(self.read_pending(Some(outcomes))) };
        for outcome in outcomes {
            let Some(hour) = self.hours.pop_front() else { break };
            let stored = match outcome.read() {
                Ok(stored) => stored,
                // The hour's pending samples are left out too, since the segment may have a marker that erases them.
                Err(_) if self.allows_partial => {
                    self.page.missing_hours.push(hour.range().from);
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            let mut samples = self.subject.merged(hour, stored.as_ref(), pending)?.samples;
            samples.retain(|sample| self.range.contains(sample.time));
            match self.query {
                TrackQuery::Range { limit, .. } => {
                    let mut samples = samples.into_iter();
                    let room = limit - self.page.samples.len();
                    samples
                        .by_ref()
                        .take(room)
                        .for_each(|sample| self.page.push(sample, &mut self.unrecorded));
                    if let Some(beyond) = samples.next() {
                        self.page.next = Some(beyond.time);
                        self.hours.clear();
                    }
                }
                TrackQuery::At(_) => {
                    if let Some(last) = samples.pop() {
                        self.page.push(last, &mut self.unrecorded);
                        self.hours.clear();
                    }
                }
            }
        }
        Ok(self.read_segments(false))
    }
}

impl Job for Read {
    type Output = TrackPage;

    fn advance(&mut self, outcomes: Vec<RegisterOutcome>) -> Result<Progress<TrackPage>, JobError> {
        match &mut self.phase {
            Phase::Start if self.subject.faults.reads_segments_first => {
                Ok(self.read_segments(true))
            }
            Phase::Start => Ok(self.read_pending(None)),
            Phase::Pending { segments } => {
                let pending = self.subject.pending(outcomes)?;
                self.page.dropped = pending.dropped;
                self.pending = Some(pending.into_segments());
                match segments.take() {
                    Some(segments) => self.on_segments(segments),
                    None => Ok(self.read_segments(true)),
                }
            }
            Phase::Segments => self.on_segments(outcomes),
        }
    }

    fn tolerates_failure(&self) -> bool {
        self.allows_partial && matches!(self.phase, Phase::Segments)
    }
}

/// Reads a subject's pending list, as the segments into which a restore merges it.
#[derive(Debug)]
pub struct ReadPending(pub Subject);

impl Job for ReadPending {
    type Output = BTreeMap<ObjectId, Segment>;

    fn advance(
        &mut self,
        outcomes: Vec<RegisterOutcome>,
    ) -> Result<Progress<Self::Output>, JobError> {
        let Self(subject) = self;
        if outcomes.is_empty() {
            return Ok(Progress::Run(vec![subject.request(TriggerStep::Read)]));
        }
        let segments = subject.pending(outcomes)?.into_segments().into_iter();
        Ok(Progress::Done(
            segments.map(|(hour, segment)| (subject.segment_id(hour), segment)).collect(),
        ))
    }
}
