//! The job that passes one subject's timeline through an analysis, part by part (history rule 15).

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use super::{
    Candidate, Item, Search, SubjectItems,
    hours::{TrackHour, TrackHours, Unread},
    timeline::{Scales, Timeline},
};
use crate::{
    history::{FieldColumns, Fix, Hour, Segment, TimeRange, segment::HOUR_MS},
    history_jobs::{Job, JobError, Progress, Subject},
    model::{position::Position, time::UnixMs},
    register::RegisterOutcome,
    trigger::TriggerStep,
    world::{Bounds, StepBudget},
};

/// Several subjects are analysed at a time, so a step has a fraction of the segments of a read.
const STEP_DIVISOR: usize = 4;
/// The [steps](StepBudget) after which the job yields: a few milliseconds.
const SLICE_STEPS: usize = 200_000;
/// Each new attempt to settle an analysis begins this many times as long before the range.
const LEAD_FACTOR: u64 = 4;

/// Rectangles that cover the positions which an analysis [selects](Analysis::selects), and those which are [near](Analysis::is_near).
#[derive(Debug, Clone)]
pub struct Areas {
    pub(super) selected: Vec<Bounds>,
    pub(super) near: Vec<Bounds>,
}

/// A function of a timeline, with bounded state. It counts the steps of its geometric tests.
pub trait Analysis {
    type Item: Item;
    type State: Default;
    /// Whether its timeline must have the samples' fields.
    const HAS_FIELDS: bool = false;

    fn scales(&self) -> Scales;

    /// Returns how long before and after the range it needs the waypoints.
    fn lead_ms(&self) -> u64 {
        0
    }

    /// Returns where it looks for items; `None` = everywhere.
    fn areas(&self) -> Option<Areas> {
        None
    }

    /// Returns whether a sample at this position can begin an item.
    fn selects(&self, _at: Position, _steps: &mut StepBudget) -> bool {
        true
    }

    /// Returns whether a sample at this position may continue an item.
    fn is_near(&self, _at: Position) -> bool {
        true
    }

    /// Returns whether only a sample that it selects can change the result.
    fn is_idle(&self, _state: &Self::State) -> bool {
        false
    }

    /// Returns whether the state is independent of the waypoints before the first that it has taken.
    fn is_settled(&self, _state: &Self::State) -> bool {
        true
    }

    /// Takes a waypoint. Unless the analysis is idle, it has taken the one before, or none at all.
    fn add(
        &self,
        state: &mut Self::State,
        timeline: &Timeline,
        index: usize,
        items: &mut SubjectItems<Self::Item>,
        steps: &mut StepBudget,
    );

    /// Follows the last waypoint that it takes from a timeline.
    fn end_pass(&self, _state: &mut Self::State, _timeline: &Timeline) {}

    fn finish(&self, state: Self::State, items: &mut SubjectItems<Self::Item>);
}

/// Why the job cannot continue at once.
enum Wait {
    Yield,
    Read(Unread),
}

impl From<Unread> for Wait {
    fn from(unread: Unread) -> Self {
        Self::Read(unread)
    }
}

/// What the last requests were for.
enum Reading {
    List,
    Hours(Unread),
}

/// A part of the timeline with its context, and the waypoints that are yet to be passed.
struct Pass {
    timeline: Timeline,
    indexes: Range<usize>,
    /// The time at which the next pass begins; `None` at the end of the track.
    next: Option<UnixMs>,
}

/// How far the job has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// It is not yet known whether an item is open when the range begins.
    Beginning,
    /// The timeline must be passed from this time on.
    Opening(UnixMs),
    /// No earlier sample is to be examined.
    At(UnixMs),
    Finished,
}

pub struct Analyse<'a, A: Analysis> {
    subject: Subject,
    analysis: &'a A,
    search: &'a Search,
    scales: Scales,
    /// The search's, with the analysis's lead.
    range: TimeRange,
    /// `None` until an hour needs the list.
    pending: Option<BTreeMap<Hour, Segment>>,
    hours: TrackHours,
    reading: Reading,
    stage: Stage,
    pass: Option<Pass>,
    /// The times of the first and of the last waypoint that the state has taken.
    taken: Option<TimeRange>,
    /// Those of the present call of [`Job::advance`].
    steps: StepBudget,
    state: A::State,
    items: SubjectItems<A::Item>,
}

impl<'a, A: Analysis> Analyse<'a, A> {
    pub fn new(
        subject: Subject,
        candidate: &Candidate,
        search: &'a Search,
        analysis: &'a A,
    ) -> Self {
        let mut job = Self {
            items: search.items_of(&subject.id),
            subject,
            analysis,
            search,
            scales: Scales { spike_speed: search.spike_speed, ..analysis.scales() },
            range: search.range.widened(analysis.lead_ms()),
            pending: None,
            hours: TrackHours::default(),
            reading: Reading::Hours(Unread::default()),
            stage: Stage::Beginning,
            pass: None,
            taken: None,
            steps: StepBudget::unlimited(),
            state: A::State::default(),
        };
        job.plan(candidate);
        job
    }

    /// Returns the retained part of the search's context.
    fn context(&self) -> Option<TimeRange> {
        let from = self.subject.spec.horizon(self.subject.now);
        self.search.context.within(TimeRange { from, to: UnixMs(u64::MAX) })
    }

    /// Lists the hours that the candidate has, and those about which the index was not asked.
    fn plan(&mut self, candidate: &Candidate) {
        let indexed = self.search.indexed();
        let indexed = Hour::of(indexed.from)..=Hour::of(indexed.to);
        let hours = self.context().into_iter().flat_map(Hour::all_of).filter_map(|hour| {
            let is_unknown = !indexed.contains(&hour);
            let offset = hour.0.saturating_sub(indexed.start().0) as usize;
            let is_selected = is_unknown || candidate.selected.contains(offset);
            let exists = is_unknown || candidate.stored.contains(offset);
            let is_listed = is_unknown || candidate.listed.contains(offset);
            exists.then_some(TrackHour { hour, is_selected, is_listed, fixes: None, fields: None })
        });
        let step_len = self.subject.step_hours().div_ceil(STEP_DIVISOR);
        self.hours = TrackHours { all: hours.collect(), step_len };
    }

    fn on_segments(
        &mut self,
        read: Unread,
        outcomes: Vec<RegisterOutcome>,
    ) -> Result<(), JobError> {
        let context = self.context();
        let no_samples = BTreeMap::new();
        let pending = self.pending.as_ref().unwrap_or(&no_samples);
        let counts = |fix: &Fix| {
            fix.accuracy <= self.search.max_accuracy
                && context.is_some_and(|it| it.contains(fix.time))
        };
        for (index, outcome) in read.0.into_iter().zip(outcomes) {
            let Some(entry) = self.hours.all.get_mut(index) else { continue };
            let mut fields = A::HAS_FIELDS.then(FieldColumns::default);
            let mut fixes = self.subject.fixes(
                entry.hour,
                outcome.read()?.as_ref(),
                pending,
                fields.as_mut(),
            )?;
            entry.fields = fields.filter(|_| !fixes.is_empty()).map(Arc::new);
            fixes.retain(counts);
            entry.fixes = Some(fixes);
        }
        Ok(())
    }

    /// Returns the time of the range's next sample that the analysis selects.
    fn next_selected(&mut self, mut next: UnixMs) -> Result<Option<UnixMs>, Wait> {
        loop {
            let mut hours = self.hours.since(next).filter(|(_, it)| it.is_selected);
            let rest = TimeRange { from: next, ..self.range };
            let found = hours.next().and_then(|(index, it)| {
                Some((index, it.fixes.is_some(), it.hour.range().within(rest)?))
            });
            drop(hours);
            let Some((index, is_read, range)) = found else { return Ok(None) };
            if !is_read {
                return Err(self.hours.read_ahead(index, self.range.to).into());
            }
            for fix in self.hours.fixes(range) {
                self.stage = Stage::At(fix.time);
                if self.steps.spent() >= SLICE_STEPS {
                    return Err(Wait::Yield);
                }
                if self.analysis.selects(fix.at, &mut self.steps) {
                    self.stage = Stage::Opening(fix.time);
                    return Ok(Some(fix.time));
                }
            }
            next = UnixMs(range.to.0 + 1);
            self.stage = Stage::At(next);
            self.hours.release_before(next);
        }
    }

    /// Returns the time from which the timeline must be passed next.
    fn next_start(&mut self) -> Result<Option<UnixMs>, Wait> {
        let TimeRange { from, to } = self.range;
        let analysis = self.analysis;
        let is_near = |fix: &Fix| analysis.is_near(fix.at);
        let is_idle = analysis.is_idle(&self.state);
        if self.stage == Stage::Beginning {
            let may_be_open = !is_idle || self.hours.before(from).begins_near(is_near)?;
            self.stage = if may_be_open { Stage::Opening(from) } else { Stage::At(from) };
        }
        let next = match self.stage {
            Stage::Opening(start) => return Ok(Some(start)),
            Stage::At(next) if !is_idle => return Ok(Some(next)),
            Stage::At(next) => next,
            Stage::Beginning | Stage::Finished => return Ok(None),
        };
        match self.next_selected(next)? {
            // A silent stop may begin in the range at the place of a later fix.
            None if self.scales.stop_radius > 0.0 => {
                Ok(self.hours.after(to).begins_near(is_near)?.then_some(to))
            }
            start => Ok(start),
        }
    }

    /// Returns the end of a pass: as late as the hours that are read allow.
    fn end_of_pass(&self, start: UnixMs) -> Result<UnixMs, Unread> {
        let end = self.range.to;
        let Some((index, unread)) = self.hours.since(start).find(|(_, it)| it.fixes.is_none())
        else {
            return Ok(end);
        };
        let is_beyond = unread.hour.range().from > end;
        match self.hours.determined_before(unread.hour, &self.scales).filter(|it| *it >= start) {
            _ if is_beyond && !self.analysis.is_idle(&self.state) => Ok(end),
            Some(determined) => Ok(determined.min(end)),
            None if is_beyond => Ok(end),
            None => Err(self.hours.read_ahead(index, end)),
        }
    }

    /// Builds the timeline from the last waypoint before `start` to the first after the end of the pass.
    fn begin_pass(&self, start: UnixMs) -> Result<Pass, Unread> {
        let before = self.hours.before(start).context(&self.scales);
        let end = match self.end_of_pass(start) {
            Ok(end) => end,
            unread => Unread::join(before, unread)?.1,
        };
        let timeline = self.hours.timeline(TimeRange { from: start, to: end }, self.scales)?;
        let count_up_to = |time| timeline.points.partition_point(|it| it.time <= time);
        let first = timeline.points.partition_point(|it| it.time < start).saturating_sub(1);
        let first = first.max(self.taken.map_or(0, |it| count_up_to(it.to)));
        let last = count_up_to(end);
        // If only outliers follow in the context, the track may still continue.
        let next = timeline.points.get(last).map(|it| it.time);
        let next = next.or_else(|| self.hours.continues_after(end).then_some(UnixMs(end.0 + 1)));
        Ok(Pass { indexes: first..last + 1, next, timeline })
    }

    /// Begins again before the first waypoint that the state has taken. Returns `false` if no earlier one can begin an item.
    fn begin_earlier(&mut self) -> bool {
        let Some(TimeRange { from: first, .. }) = self.taken else { return false };
        let mut earlier = self.hours.all.iter().take_while(|it| it.hour.range().from < first);
        if !earlier.any(|it| it.is_selected) {
            return false;
        }
        let lead_ms = (LEAD_FACTOR * self.range.from.0.saturating_sub(first.0)).max(HOUR_MS);
        self.stage = Stage::Opening(self.range.widened(lead_ms).from);
        self.taken = None;
        self.state = A::State::default();
        true
    }

    fn continue_pass(&mut self) -> Result<(), Wait> {
        let Some(mut pass) = self.pass.take() else { return Ok(()) };
        while let Some(index) = pass.indexes.clone().next()
            && let Some(time) = pass.timeline.points.get(index).map(|it| it.time)
        {
            if self.steps.spent() >= SLICE_STEPS {
                self.pass = Some(pass);
                return Err(Wait::Yield);
            }
            if time >= self.range.from
                && !self.analysis.is_settled(&self.state)
                && self.begin_earlier()
            {
                return Ok(());
            }
            let Self { state, items, steps, .. } = self;
            self.analysis.add(state, &pass.timeline, index, items, steps);
            self.taken = Some(TimeRange { from: self.taken.map_or(time, |it| it.from), to: time });
            pass.indexes.start += 1;
        }
        self.analysis.end_pass(&mut self.state, &pass.timeline);
        self.stage = Stage::Finished;
        if let Some(next) = pass.next.filter(|it| *it <= self.range.to) {
            self.stage = Stage::At(next);
            self.hours.release_before(next);
        }
        Ok(())
    }

    fn run(&mut self) -> Result<(), Wait> {
        loop {
            self.continue_pass()?;
            let Some(start) = self.next_start()? else { return Ok(()) };
            self.stage = Stage::Opening(start);
            self.pass = Some(self.begin_pass(start)?);
        }
    }
}

impl<A: Analysis> Job for Analyse<'_, A> {
    type Output = SubjectItems<A::Item>;

    fn advance(
        &mut self,
        outcomes: Vec<RegisterOutcome>,
    ) -> Result<Progress<Self::Output>, JobError> {
        match std::mem::replace(&mut self.reading, Reading::Hours(Unread::default())) {
            Reading::List => self.pending = Some(self.subject.pending(outcomes)?.into_segments()),
            Reading::Hours(read) => self.on_segments(read, outcomes)?,
        }
        self.steps = StepBudget::unlimited();
        match self.run() {
            Ok(()) => {
                self.analysis.finish(std::mem::take(&mut self.state), &mut self.items);
                Ok(Progress::Done(self.items.take()))
            }
            Err(Wait::Yield) => Ok(Progress::YIELD),
            Err(Wait::Read(unread)) => {
                let hours = || unread.0.iter().filter_map(|index| self.hours.all.get(*index));
                // History rule 3.
                if self.pending.is_none() && hours().any(|it| it.is_listed) {
                    self.reading = Reading::List;
                    return Ok(Progress::Run(vec![self.subject.request(TriggerStep::Read)]));
                }
                let requests = hours().map(|it| self.subject.read_request(it.hour)).collect();
                self.reading = Reading::Hours(unread);
                Ok(Progress::Run(requests))
            }
        }
    }
}
