//! The job that passes one subject's track through an analysis (history rule 15).

use std::collections::{BTreeMap, VecDeque};

use super::{
    Candidate, Item, Search, SubjectItems,
    cleaning::{Cleaner, Waypoint},
};
use crate::{
    history::{Fix, Hour, Segment, TimeRange},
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

/// A function of a clean track, with bounded state. It counts the steps of its geometric tests.
pub trait Analysis {
    type Item: Item;
    type State: Default;

    /// Returns rectangles that cover the positions which it [selects](Self::selects); `None` = everywhere.
    fn areas(&self) -> Option<Vec<Bounds>> {
        None
    }

    /// Returns whether a sample at this position can begin an item.
    fn selects(&self, _at: Position, _steps: &mut StepBudget) -> bool {
        true
    }

    /// Returns whether only a sample that it selects can change the result.
    fn is_idle(&self, _state: &Self::State) -> bool {
        false
    }

    fn add(
        &self,
        state: &mut Self::State,
        sample: &Waypoint,
        items: &mut SubjectItems<Self::Item>,
        steps: &mut StepBudget,
    );

    fn finish(&self, state: Self::State, items: &mut SubjectItems<Self::Item>);
}

/// An hour that may have samples.
#[derive(Debug)]
struct TrackHour {
    hour: Hour,
    /// Whether it has a selected sample, or may have one if it is unread.
    is_selected: bool,
    fixes: Option<Vec<Fix>>,
    /// While the fixes are searched for a selected one: the number of those that are not.
    tested: Option<usize>,
}

pub struct Analyse<'a, A: Analysis> {
    subject: Subject,
    analysis: &'a A,
    range: TimeRange,
    /// Set until the hours are listed.
    candidate: Option<Candidate>,
    pending: BTreeMap<Hour, Segment>,
    /// Those that are still to be passed or skipped, in order.
    hours: VecDeque<TrackHour>,
    /// The indexes of those that are being read.
    reading: Vec<usize>,
    cleaner: Cleaner,
    /// Whether a clean sample has been passed.
    has_started: bool,
    /// Those of the present call of [`Job::advance`].
    steps: StepBudget,
    state: A::State,
    items: SubjectItems<A::Item>,
}

impl<'a, A: Analysis> Analyse<'a, A> {
    pub fn new(subject: Subject, candidate: Candidate, search: &Search, analysis: &'a A) -> Self {
        Self {
            items: search.items_of(&subject.id),
            subject,
            analysis,
            range: search.range,
            candidate: Some(candidate),
            pending: BTreeMap::new(),
            hours: VecDeque::new(),
            reading: Vec::new(),
            cleaner: Cleaner::new(search.cleaning),
            has_started: false,
            steps: StepBudget::unlimited(),
            state: A::State::default(),
        }
    }

    /// Lists the retained hours that the candidate or the pending list has.
    fn plan(&mut self, candidate: &Candidate) {
        let first = Hour::of(self.range.from);
        let retained =
            TimeRange { from: self.subject.spec.horizon(self.subject.now), ..self.range };
        let Some(range) = self.range.within(retained) else { return };
        self.range = range;
        let hours = Hour::all_of(range).filter_map(|hour| {
            let offset = (hour.0 - first.0) as usize;
            let is_pending = self.pending.contains_key(&hour);
            let is_selected = candidate.selected.contains(offset) || is_pending;
            let exists = candidate.stored.contains(offset) || is_pending;
            exists.then_some(TrackHour { hour, is_selected, fixes: None, tested: None })
        });
        self.hours = hours.collect();
    }

    fn on_segments(&mut self, outcomes: Vec<RegisterOutcome>) -> Result<(), JobError> {
        for (index, outcome) in std::mem::take(&mut self.reading).into_iter().zip(outcomes) {
            let Some(entry) = self.hours.get_mut(index) else { continue };
            let mut fixes =
                self.subject.fixes(entry.hour, outcome.read()?.as_ref(), &self.pending)?;
            fixes.retain(|fix| self.range.contains(fix.time));
            (entry.fixes, entry.tested) = (Some(fixes), Some(0));
        }
        Ok(())
    }

    /// Finds out which of the hours that were read have a selected sample. Returns `false` if the slice ends first.
    fn select_hours(&mut self) -> bool {
        for entry in &mut self.hours {
            let (Some(fixes), Some(tested)) = (&entry.fixes, &mut entry.tested) else { continue };
            while let Some(fix) = fixes.get(*tested)
                && !self.analysis.selects(fix.at, &mut self.steps)
            {
                *tested += 1;
                if self.steps.spent() >= SLICE_STEPS {
                    return false;
                }
            }
            let was_selected = std::mem::replace(&mut entry.is_selected, *tested < fixes.len());
            entry.tested = None;
            // The hours that were selected in vain would fill the memory. Those that are needed are read again.
            entry.fixes.take_if(|fixes| was_selected && !entry.is_selected && !fixes.is_empty());
        }
        true
    }

    /// Reads the first unread hours that `is_wanted` accepts, by index.
    fn read(
        &mut self,
        is_wanted: impl Fn(&VecDeque<TrackHour>, usize) -> bool,
    ) -> Progress<SubjectItems<A::Item>> {
        let unread = self
            .hours
            .iter()
            .enumerate()
            .filter(|(index, it)| it.fixes.is_none() && is_wanted(&self.hours, *index));
        let step = unread.take(self.subject.step_hours().div_ceil(STEP_DIVISOR));
        let requests;
        (self.reading, requests) =
            step.map(|(index, it)| (index, self.subject.read_request(it.hour))).unzip();
        Progress::Run(requests)
    }

    /// Returns `false` if the slice ends first.
    fn pass_samples_before(&mut self, horizon: UnixMs) -> bool {
        self.cleaner.decide(horizon, |sample| {
            self.has_started = true;
            self.analysis.add(&mut self.state, sample, &mut self.items, &mut self.steps);
            self.steps.spent() < SLICE_STEPS
        })
    }

    /// Returns whether the result depends on the first hour, given the first that is selected.
    fn needs(&mut self, hour: Hour, selected: Option<Hour>) -> bool {
        !self.analysis.is_idle(&self.state)
            || self
                .cleaner
                .undecided()
                .any(|sample| self.analysis.selects(sample.at, &mut self.steps))
            || selected.is_some_and(|selected| !self.has_started || selected.0 <= hour.0 + 1)
    }
}

/// Returns whether an hour directly precedes one that is known to have a selected sample.
fn precedes_selected(hours: &VecDeque<TrackHour>, index: usize) -> bool {
    let pair = hours.get(index).zip(hours.get(index + 1));
    pair.is_some_and(|(own, next)| {
        next.is_selected && next.fixes.is_some() && next.hour.0 == own.hour.0 + 1
    })
}

impl<A: Analysis> Job for Analyse<'_, A> {
    type Output = SubjectItems<A::Item>;

    fn advance(
        &mut self,
        outcomes: Vec<RegisterOutcome>,
    ) -> Result<Progress<Self::Output>, JobError> {
        if self.candidate.as_ref().is_some_and(|it| it.has_list) && outcomes.is_empty() {
            return Ok(Progress::Run(vec![self.subject.request(TriggerStep::Read)]));
        }
        match self.candidate.take() {
            Some(candidate) => {
                if candidate.has_list {
                    self.pending = self.subject.pending(outcomes)?.into_segments();
                }
                self.plan(&candidate);
            }
            None => self.on_segments(outcomes)?,
        }
        self.steps = StepBudget::unlimited();
        if !self.select_hours() {
            return Ok(Progress::YIELD);
        }
        while let Some(hour) = self.hours.front().map(|it| it.hour) {
            if !self.pass_samples_before(hour.range().from) {
                return Ok(Progress::YIELD);
            }
            let selected = self.hours.iter().find(|it| it.is_selected);
            if selected.is_some_and(|it| it.fixes.is_none()) {
                return Ok(
                    self.read(|hours, index| hours.get(index).is_some_and(|it| it.is_selected))
                );
            }
            let selected = selected.map(|it| it.hour);
            if self.needs(hour, selected) {
                let Some(fixes) = self.hours.front().and_then(|it| it.fixes.as_ref()) else {
                    return Ok(
                        self.read(|hours, index| index == 0 || precedes_selected(hours, index))
                    );
                };
                self.cleaner.add(fixes);
            }
            self.hours.pop_front();
        }
        if !self.pass_samples_before(UnixMs(u64::MAX)) {
            return Ok(Progress::YIELD);
        }
        self.analysis.finish(std::mem::take(&mut self.state), &mut self.items);
        Ok(Progress::Done(self.items.take()))
    }
}
