//! Runs with a history rule: devices that report, and the real jobs that flush, read and erase.
//!
//! Each read is compared with the reports and erasures that were acknowledged before it began.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use rand::{RngExt as _, seq::IteratorRandom};

use super::{Purpose, START_MS, SimEvent, World};
use crate::{
    fixtures::id,
    history::{HistorySpec, Pending, Sample, TimeRange},
    history_jobs::{
        HistoryFaults, Job, JobError, PAGE_LEN_MAX, Progress, Read, Request, Subject, TrackPage,
        TrackQuery, Update,
    },
    model::{
        change::{Change, Condition},
        moves::{Move, Report},
        object::{ObjectId, Version},
        position::{Position, Spot},
        time::UnixMs,
    },
    register::{RegisterOp, RegisterOutcome},
    sim::kernel::{MS, S},
    trigger::{DispatcherEvent, Rule, RuleSet},
};

const SUBJECTS: [&str; 2] = ["s1", "s2"];
const FAULTY_US: u64 = 6 * S;
/// Reports have times within this many seconds before the start, which span two segments.
const PAST_SECS: u64 = 4_500;

/// A report or an erasure.
struct Call<T> {
    subject: ObjectId,
    content: T,
    started_at: u64,
    acknowledged_at: Option<u64>,
    /// Whether it is known to have changed nothing.
    is_refused: bool,
}

enum Work {
    /// With the node and its generation.
    Flush(Update, usize, u64),
    /// With the index of the erasure.
    Erase(Update, usize),
    Read(Read),
}

struct Running {
    subject: ObjectId,
    started_at: u64,
    work: Work,
    outcomes: Vec<Option<RegisterOutcome>>,
}

#[derive(Default)]
pub struct Recorder {
    faults: HistoryFaults,
    reports: Vec<Call<Vec<Sample>>>,
    erasures: Vec<Call<TimeRange>>,
    jobs: BTreeMap<u64, Running>,
    checked_reads: usize,
}

pub fn rule() -> Arc<Rule> {
    let spec = HistorySpec::new("s", 86_400_000);
    Arc::new(
        RuleSet::default()
            .put_history("h", spec, Version { time: 2, node: 1 })
            .unwrap()
            .marked_ready(),
    )
}

impl<T> Call<T> {
    fn new(subject: &ObjectId, content: T, started_at: u64) -> Self {
        Self {
            subject: subject.clone(),
            content,
            started_at,
            acknowledged_at: None,
            is_refused: false,
        }
    }

    fn precedes(&self, time: u64) -> bool {
        self.acknowledged_at.is_some_and(|at| at < time)
    }
}

impl World {
    pub(super) fn run_history(&mut self, faults: HistoryFaults) {
        self.recorder.faults = faults;
        let mut fault_at = self.rng.random_range(0..FAULTY_US / 4);
        while self.now < FAULTY_US {
            let subject = id(SUBJECTS[self.rng.random_range(0..SUBJECTS.len())]);
            match self.rng.random_range(0..20) {
                0 => {
                    let object = self.homes.keys().choose(&mut self.rng).unwrap().clone();
                    self.begin_transfer(&object);
                }
                1 => self.at_home(
                    &subject,
                    RegisterOp::Change(Change::Delete { condition: Condition::Any }),
                    Purpose::Nobody,
                ),
                2..4 => self.purge(&subject),
                4..6 => self.erase(&subject),
                6..10 => self.read_track(&subject),
                _ => self.report(&subject),
            }
            if self.now >= fault_at {
                self.inject_fault();
                fault_at = self.now + self.rng.random_range(0..2 * self.plan.fault_interval_us);
            }
            self.resume_transfers();
            let pause_us = self.rng.random_range(0..150 * MS);
            self.run(pause_us);
        }
        self.check_history_at_rest();
    }

    /// Checks the tracks, and then that every list is flushed without further requests.
    fn check_history_at_rest(&mut self) {
        self.is_faulty = false;
        for _ in 0..40 {
            self.resume_transfers();
            self.run(500 * MS);
        }
        for rest_us in [400 * S, 5 * S] {
            self.recorder.checked_reads = 0;
            SUBJECTS.into_iter().for_each(|subject| self.read_track(&id(subject)));
            self.run(rest_us);
            assert_eq!(self.recorder.checked_reads, SUBJECTS.len(), "a read has failed at rest");
        }
        for (n, node) in self.nodes.iter().enumerate() {
            for (id, register) in &node.registers {
                let replica = register.clone().into_subject();
                assert!(
                    replica.is_none_or(|it| !it.tracking.has_backlog()),
                    "{id} is not flushed at node {n}"
                );
            }
        }
    }

    fn subject(&self, id: &ObjectId) -> Subject {
        let mut subject = Subject::new(id, Some(&rule()), self.wall()).unwrap();
        subject.faults = self.recorder.faults;
        subject
    }

    /// Sends a device's buffer of late reports, or its present position. No report is made within an erased range.
    fn report(&mut self, subject: &ObjectId) {
        let mut times = BTreeSet::from([self.wall()]);
        if self.rng.random_bool(0.5) {
            let count = self.rng.random_range(1..30);
            times = (0..count)
                .map(|_| UnixMs(START_MS - self.rng.random_range(0..PAST_SECS * 1_000)))
                .collect();
        }
        times.retain(|time| !self.recorder.erasures.iter().any(|it| it.content.contains(*time)));
        let spot = Spot::of(Position { x: self.recorder.reports.len() as f64, y: 0.5 });
        let samples =
            Vec::from_iter(times.into_iter().map(|time| Sample { time, spot: spot.clone() }));
        let moves = Vec::from_iter(samples.iter().map(|Sample { time, spot }| Move {
            report: Some(Report { spot: spot.clone(), recorded_at: Some(*time) }),
            creates: true,
            ..Move::default()
        }));
        if !moves.is_empty() {
            let purpose = Purpose::Report(self.recorder.reports.len());
            self.recorder.reports.push(Call::new(subject, samples, self.now));
            self.at_home(subject, RegisterOp::Change(Change::Moves(moves.into())), purpose);
        }
    }

    pub(super) fn on_reported(&mut self, index: usize, ended: &RegisterOutcome) {
        let report = &mut self.recorder.reports[index];
        match ended {
            RegisterOutcome::Moved(_) => report.acknowledged_at = Some(self.now),
            ended => report.is_refused = *ended != RegisterOutcome::Unknown,
        }
    }

    /// Erases whole intervals of the thinning.
    fn erase(&mut self, subject: &ObjectId) {
        let from = START_MS - 1_000 * self.rng.random_range(200..PAST_SECS);
        let range = TimeRange { from: UnixMs(from), to: UnixMs(from + 199_999) };
        let job = Update::erase(self.subject(subject), Some(range.from), Some(range.to)).unwrap();
        self.recorder.erasures.push(Call::new(subject, range, self.now));

        self.start_job(subject, Work::Erase(job, self.recorder.erasures.len() - 1));
    }

    fn read_track(&mut self, subject: &ObjectId) {
        let query = TrackQuery::Range {
            from: Some(UnixMs(START_MS - PAST_SECS * 1_000)),
            to: None,
            limit: PAGE_LEN_MAX,
        };
        self.start_job(subject, Work::Read(Read::new(self.subject(subject), query).unwrap()));
    }

    pub(super) fn flush(&mut self, n: usize, subject: &ObjectId, chosen: Option<Pending>) {
        self.count(if chosen.is_some() {
            "flushes of a chosen list"
        } else {
            "flushes by a timer"
        });
        let job = Update::flush(self.subject(subject)).with_chosen(chosen);
        self.start_job(subject, Work::Flush(job, n, self.nodes[n].generation));
    }

    fn start_job(&mut self, subject: &ObjectId, work: Work) {
        self.advance_job(Running {
            subject: subject.clone(),
            started_at: self.now,
            work,
            outcomes: Vec::new(),
        });
    }

    fn advance_job(&mut self, mut job: Running) {
        let outcomes = job.outcomes.drain(..).flatten().collect();
        let requests = match &mut job.work {
            Work::Flush(_, n, generation)
                if self.nodes[*n].generation != *generation || self.nodes[*n].process.is_none() =>
            {
                return self.count("abandoned flushes");
            }
            Work::Flush(update, n, _) => match update.advance(outcomes) {
                Ok(Progress::Run(requests)) => requests,
                ended => return self.on_flushed(*n, job.subject, ended.err()),
            },
            Work::Erase(update, index) => match update.advance(outcomes) {
                Ok(Progress::Run(requests)) => requests,
                Ok(Progress::Done(_)) => {
                    self.recorder.erasures[*index].acknowledged_at = Some(self.now);
                    return self.count("erasures");
                }
                Err(_) => return self.recorder.erasures[*index].is_refused = !update.has_written(),
            },
            Work::Read(read) => match read.advance(outcomes) {
                Ok(Progress::Run(requests)) => requests,
                Ok(Progress::Done(page)) => return self.check_track(&job, &page),
                Err(_) => return,
            },
        };
        let number = self.queue.number();
        job.outcomes = vec![None; requests.len()];
        self.recorder.jobs.insert(number, job);
        let within_us = if self.is_faulty && self.rng.random_bool(0.15) { S } else { 5 * MS };
        for (index, request) in requests.into_iter().enumerate() {
            let at = self.now + self.rng.random_range(0..within_us);
            self.queue.push(
                at,
                (0, None, SimEvent::JobRequest { job: number, index, request: Box::new(request) }),
            );
        }
    }

    fn on_flushed(&mut self, n: usize, id: ObjectId, error: Option<JobError>) {
        self.count(if error.is_some() { "failed flushes" } else { "flushes" });
        let error = error.map(|error| error.to_string());
        self.post(2 * MS, n, SimEvent::Dispatcher(DispatcherEvent::Flushed { id, error }));
    }

    pub(super) fn on_job_request(
        &mut self,
        job: u64,
        index: usize,
        Request { id, operation }: Request,
    ) {
        let any_group = self.rng.random_range(0..self.groups.len());
        let home = *self.homes.entry(id.clone()).or_insert(any_group);
        match self.running_member(home) {
            Some(n) => {
                self.begin(n, &id, operation.to_register_op().unwrap(), Purpose::Job { job, index })
            }
            None => self.on_job_outcome(job, index, RegisterOutcome::NotReady),
        }
    }

    pub(super) fn on_job_outcome(&mut self, job: u64, index: usize, ended: RegisterOutcome) {
        let outcomes = &mut self.recorder.jobs.get_mut(&job).unwrap().outcomes;
        outcomes[index] = Some(ended);
        if outcomes.iter().all(Option::is_some) {
            let job = self.recorder.jobs.remove(&job).unwrap();
            self.advance_job(job);
        }
    }

    fn check_track(&mut self, Running { subject, started_at, .. }: &Running, page: &TrackPage) {
        let Recorder { reports, erasures, .. } = &self.recorder;
        let erasures =
            Vec::from_iter(erasures.iter().filter(|it| it.subject == *subject && !it.is_refused));
        let erasures_of = |time| erasures.iter().filter(move |it| it.content.contains(time));
        assert!(
            page.next.is_none() && page.samples.is_sorted_by(|a, b| a.time.secs() < b.time.secs()),
            "{subject} is not thinned"
        );
        for sample in &page.samples {
            let report = &reports[sample.spot.at.x as usize];
            assert!(
                report.subject == *subject && !report.is_refused && report.content.contains(sample),
                "{subject} was never at {sample:?}"
            );
            let is_erased = erasures_of(sample.time)
                .any(|it| it.precedes(*started_at) && report.precedes(it.started_at));
            assert!(!is_erased, "{subject} has the erased {sample:?}");
        }
        let found = BTreeMap::from_iter(page.samples.iter().map(|it| (it.time.secs(), it.time)));
        let earlier =
            reports.iter().filter(|it| it.subject == *subject && it.precedes(*started_at));
        for sample in earlier.flat_map(|report| &report.content) {
            let is_covered =
                found.get(&sample.time.secs()).is_some_and(|first| *first <= sample.time);
            assert!(
                is_covered || erasures_of(sample.time).next().is_some(),
                "{subject} lacks the acknowledged {sample:?}"
            );
        }
        self.recorder.checked_reads += 1;
        self.count("checked reads");
    }
}
