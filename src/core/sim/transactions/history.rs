//! The clients' requests and responses, and the check that they are strictly serializable: a search
//! for one serial order that respects real time, after Wing and Gong, with memoization.
//!
//! Many concurrent writes would make the search exponential, so each is confined to the round that
//! commits it: until a majority has accepted the committed intent, or its only round succeeds.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use super::model::{Data, Effect, version_of};
use crate::{
    model::{
        change::WriteRefusal,
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs},
    },
    register::{Ballot, Register, RegisterOutcome},
    transaction::{Committed, Operation, OperationOutput, Priority, StepOutcome},
};

/// Maximum number of states that the search visits.
const STATES_MAX: usize = 1_000_000;

/// A point in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    pub order: u64,
    /// No clock shows a later time.
    pub latest_wall: UnixMs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestKind {
    /// Only one that writes has an idempotency key.
    Transaction { key: Option<u64> },
    /// A safe read or write.
    Single,
    /// The merge of a fast write with this version.
    Fast(Version),
}

#[derive(Debug)]
pub struct Request {
    pub kind: RequestKind,
    pub operations: Vec<(ObjectId, Operation)>,
    start: u64,
    pub deadline: MonotonicUs,
    /// When a single operation first met an intent.
    pub first_wait: Option<(Priority, MonotonicUs)>,
    /// `None` while there is no response.
    pub end: Option<Moment>,
    pub response: Response,
    /// The start and the end of each round that has committed it, if it writes.
    commits: Vec<(u64, Moment)>,
    /// The start of the last round that would execute the whole request.
    round_start: u64,
    /// The number of such rounds whose outcome is unknown.
    rounds_in_doubt: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    Done(Committed),
    /// Only a transaction reports the `current` version.
    Refused {
        index: usize,
        refusal: WriteRefusal,
        current: Option<Option<Version>>,
    },
    /// Nothing was done.
    Failed,
    Unknown,
}

#[derive(Debug, Default)]
pub struct History {
    pub requests: Vec<Request>,
    /// The request of each commit and when it was first sent, by the primary's lock number.
    commits_sent: BTreeMap<Version, (usize, u64)>,
    /// The replicas that have accepted a committed intent under a ballot.
    acceptors: BTreeMap<(Version, Ballot), BTreeSet<usize>>,
    /// The lock numbers of the intents whose commit point is recorded.
    committed: BTreeSet<Version>,
}

/// What must, or may, appear in the serial order.
#[derive(Debug)]
struct Entry<'a> {
    index: usize,
    start: u64,
    /// `None` = it may take effect at any later time, or never.
    end: Option<Moment>,
    request: &'a Request,
}

impl Request {
    pub fn new(
        kind: RequestKind,
        operations: Vec<(ObjectId, Operation)>,
        start: u64,
        deadline: MonotonicUs,
    ) -> Self {
        Self {
            kind,
            operations,
            start,
            deadline,
            first_wait: None,
            end: None,
            response: Response::Unknown,
            commits: Vec::new(),
            round_start: start,
            rounds_in_doubt: 0,
        }
    }

    pub fn on_round_begun(&mut self, at: u64) {
        if !self.is_fast() {
            self.round_start = at;
        }
        self.rounds_in_doubt += 1;
    }

    pub fn on_round_ended(&mut self, outcome: &RegisterOutcome, at: Moment) {
        let is_done = match outcome {
            RegisterOutcome::Written { .. }
            | RegisterOutcome::Incremented { .. }
            | RegisterOutcome::Moved(_)
            | RegisterOutcome::Done => true,
            RegisterOutcome::Step(step) => matches!(**step, StepOutcome::Executed(_)),
            _ => false,
        };
        self.commits.extend((is_done && self.writes()).then_some((self.round_start, at)));
        self.rounds_in_doubt -= u32::from(*outcome != RegisterOutcome::Unknown && !self.is_fast());
    }

    /// Returns whether it is a merge. That may be evaluated again after it has taken effect, so no
    /// failure shows that it has not.
    pub fn is_fast(&self) -> bool {
        matches!(self.kind, RequestKind::Fast(_))
    }

    pub fn done(&self) -> Option<&Committed> {
        match &self.response {
            Response::Done(done) => Some(done),
            _ => None,
        }
    }

    fn writes(&self) -> bool {
        self.operations.iter().any(|(_, operation)| operation.change().is_some())
    }

    fn key(&self) -> Option<u64> {
        match self.kind {
            RequestKind::Transaction { key } => key,
            _ => None,
        }
    }

    fn is_refused(&self) -> bool {
        matches!(self.response, Response::Refused { .. })
    }

    /// Returns whether its response allows that this very request has taken effect.
    fn may_have_effect(&self) -> bool {
        self.response == Response::Unknown || self.done().is_some_and(|done| !done.is_replayed)
    }
}

impl History {
    pub fn on_commit_sent(&mut self, request: usize, lock: Version, at: u64) {
        self.commits_sent.entry(lock).or_insert((request, at));
    }

    /// Records a commit point, once a majority has accepted a committed intent.
    pub fn on_accepted(&mut self, register: &Register, (n, majority): (usize, usize), at: Moment) {
        let Some(intent) = register.lineage.intent().filter(|it| it.committed.is_some()) else {
            return;
        };
        let acceptors = self.acceptors.entry((intent.lock, register.accepted)).or_default();
        acceptors.insert(n);
        let (request, start) = self.commits_sent[&intent.transaction.lock];
        let request = &mut self.requests[request];
        if acceptors.len() >= majority && request.writes() && self.committed.insert(intent.lock) {
            request.commits.push((start, at));
        }
    }

    pub fn check(&self) {
        let mut by_key = BTreeMap::<_, Vec<_>>::new();
        let mut entries = Vec::new();
        for (index, request) in self.requests.iter().enumerate() {
            assert!(
                request.commits.is_empty() || request.may_have_effect(),
                "request {index} has committed, but is reported as not done"
            );
            let entry = Entry { index, start: request.start, end: request.end, request };
            match request.is_refused() {
                true => entries.push(entry),
                false => by_key.entry(request.key().ok_or(index)).or_default().push(entry),
            }
        }
        entries.extend(by_key.into_values().filter_map(effect_of));
        entries.sort_by_key(|entry| (entry.end.is_none(), entry.end));
        assert!(entries.len() <= 128, "the history is too long to check");
        let mut search = Search { entries: &entries, seen: HashSet::new(), furthest: 0 };
        if !search.extend(0, Data::default()) {
            let Entry { index, request, .. } = entries[search.furthest];
            panic!("no serial order fits request {index}: {request:?}");
        }
    }
}

/// Returns the one effect of a request and its repeats; `None` if they cannot have had any.
fn effect_of(repeats: Vec<Entry<'_>>) -> Option<Entry<'_>> {
    let Entry { index, request: first, .. } = repeats[0];
    let mut successes: Vec<_> = repeats.iter().filter(|it| it.request.done().is_some()).collect();
    successes.sort_by_key(|it| !it.request.may_have_effect());
    let commits: Vec<_> = repeats.iter().flat_map(|it| &it.request.commits).collect();
    let originals = successes.iter().filter(|it| it.request.may_have_effect()).count();
    assert!(commits.len() <= 1 && originals <= 1, "request {index} has committed twice");

    let recorded = |it: &&Entry<'_>| recorded_form(&it.request.done().unwrap().outputs);
    let outputs: Vec<_> = successes.iter().map(recorded).collect();
    assert!(outputs.iter().all(|it| *it == outputs[0]), "a replay of request {index} differs");

    let start = repeats.iter().filter(|it| it.request.may_have_effect()).map(|it| it.start).min();
    let end = successes.iter().filter_map(|it| it.end).chain(commits.iter().map(|it| it.1)).min();
    assert!(start.is_some() || end.is_none(), "request {index} is replayed, but was not done");
    let is_in_doubt = first.writes() && repeats.iter().any(|it| it.request.rounds_in_doubt > 0);
    let Entry { index, request, .. } = **successes.first().unwrap_or(&&repeats[0]);
    let entry = Entry { index, start: commits.first().map(|it| it.0).or(start)?, end, request };
    (end.is_some() || is_in_doubt).then_some(entry)
}

/// Returns outputs as a replay has them.
fn recorded_form(outputs: &[OperationOutput]) -> Vec<OperationOutput> {
    let recorded = |output: &OperationOutput| match output {
        OperationOutput::Read(_) => OperationOutput::Checked(version_of(output)),
        other => other.clone(),
    };
    outputs.iter().map(recorded).collect()
}

struct Search<'a> {
    /// In the order of their ends.
    entries: &'a [Entry<'a>],
    seen: HashSet<(u128, Data)>,
    /// The first entry that no serial order has included yet.
    furthest: usize,
}

impl Search<'_> {
    /// Returns whether an order of the entries in `ordered` that results in `data` can be completed.
    fn extend(&mut self, ordered: u128, data: Data) -> bool {
        let (entries, first) = (self.entries, ordered.trailing_ones() as usize);
        let Some(horizon) = entries.get(first).and_then(|entry| entry.end) else { return true };
        self.furthest = self.furthest.max(first);
        if !self.seen.insert((ordered, data)) {
            return false;
        }
        assert!(self.seen.len() < STATES_MAX, "the search for a serial order takes too long");
        let is_ordered = |at: usize| ordered & 1 << at != 0;
        // A repeat of a transaction that has committed is replayed, not refused.
        let follows_own_commit = |request: &Request| {
            let is_commit = |it: &Request| it.key() == request.key() && !it.is_refused();
            request.key().is_some()
                && entries
                    .iter()
                    .enumerate()
                    .any(|(at, it)| is_ordered(at) && is_commit(it.request))
        };
        let mut choices = Vec::new();
        for (at, Entry { start, end, request, .. }) in entries.iter().enumerate().skip(first) {
            if is_ordered(at) || *start > horizon.order || follows_own_commit(request) {
                continue;
            }
            let results =
                Effect { request, latest_wall: end.map(|it| it.latest_wall) }.results(data);
            // No order is lost by taking a read as soon as it fits.
            if (request.is_refused() || !request.writes()) && results.contains(&data) {
                return self.extend(ordered | 1 << at, data);
            }
            choices.extend(results.into_iter().map(|data| (ordered | 1 << at, data)));
        }
        choices.into_iter().any(|(ordered, data)| self.extend(ordered, data))
    }
}
