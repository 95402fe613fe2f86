//! A node's change feed: the values that its rounds have chosen, and the live moves that it has
//! taken. Other nodes, and this one, subscribe to it on behalf of their clients' watches.
//!
//! Changes are numbered and held in one bounded buffer. A subscriber polls with its own cursor, so it
//! has no queue here, and a lost response loses nothing. The rules are in [`watch`](crate::watch).
//!
//! Invariant: within one incarnation, a subscriber gets every change in its scopes, or a gap.

mod change;
mod in_doubt;
mod message;
#[deny(missing_docs, reason = "part of the library API")]
mod object;
mod scope;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use self::{change::BufferEntry, in_doubt::InDoubt};
pub use self::{
    message::{
        FeedBatch, FeedCursor, FeedItem, FeedRequest, FeedResponse, MemberLinks, REQUEST_SCOPES_MAX,
    },
    object::{WATCH_VALUE_BYTES_MAX, WatchedObject},
    scope::{Rectangle, Scope, ScopeId, ScopeIndex, ScopeMatch, ScopeRange},
};
use crate::{
    home::{GroupName, remote_groups::Contact},
    live::LiveMove,
    model::{
        object::ObjectId,
        time::{MonotonicUs, UnixMs},
    },
    register::{OpId, PriorState, RegisterChange, Value},
    state_machine::{Now, StateMachine},
};

const BUFFER_BYTES_MAX: usize = 32 << 20;
const BATCH_BYTES_MAX: usize = 1 << 20;
const SESSIONS_MAX: usize = 4_096;
/// Maximum number of scopes of all sessions together.
const SCOPES_MAX: usize = 2_000_000;
/// Maximum number of ids in a history.
const HISTORY_MAX: usize = 1_000;
/// How long a poll waits for a change.
const POLL_WAIT_US: u64 = 1_000_000;
const SESSION_TIMEOUT_US: u64 = 10_000_000;
/// How long changes are recorded after the last request, for clients that resume.
const RECORDING_US: u64 = 60_000_000;

#[derive(Debug, Clone, Copy)]
pub struct FeedOptions {
    /// The minimum interval between two rounds of responses to polls.
    pub batch_interval_us: u64,
    /// Maximum number of changes in the buffer.
    pub buffer_len: usize,
    /// How long after its last persisted live move an object may still be moving.
    pub moving_ms: u64,
    /// Planted bug: changes leave the buffer without a gap.
    #[cfg(test)]
    pub evicts_silently: bool,
}

impl FeedOptions {
    /// Derives the options from `spatial.tick` and `spatial.persistEvery`.
    pub fn new(tick_us: u64, persist_us: u64) -> Self {
        Self {
            batch_interval_us: tick_us / 5,
            buffer_len: 65_536,
            moving_ms: 2 * persist_us / 1_000 + 5_000,
            #[cfg(test)]
            evicts_silently: false,
        }
    }
}

/// The node's group, as subscribers need to know it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedGroup {
    pub name: GroupName,
    pub epoch: u64,
    pub members: Vec<Contact>,
    pub links: MemberLinks,
}

#[derive(Debug)]
pub enum FeedEvent {
    Changed(Box<RegisterChange>),
    Moved(Vec<LiveMove>),
    /// Completion of [`FeedEffect::Resolve`]: the chosen value, if the round succeeded.
    Resolved {
        id: ObjectId,
        value: Option<Value>,
    },
    Request {
        op: OpId,
        request: FeedRequest,
    },
    Group(Option<FeedGroup>),
    /// Changes were not reported, or reported live moves may never be persisted.
    ChangesLost,
    Tick,
}

#[derive(Debug, PartialEq)]
pub enum FeedEffect {
    Respond {
        op: OpId,
        response: FeedResponse,
    },
    /// Run a round that changes nothing. Its ballot stops this node's earlier proposals. Completes
    /// with [`FeedEvent::Resolved`].
    Resolve {
        id: ObjectId,
    },
}

#[derive(Debug, Default)]
struct Session {
    scopes: ScopeIndex,
    used_at: MonotonicUs,
    poll: Option<Poll>,
}

/// A poll that waits for its response.
#[derive(Debug)]
struct Poll {
    op: OpId,
    /// The first change that has not been examined.
    seq: u64,
    epoch: u64,
    until: MonotonicUs,
}

#[derive(Debug)]
pub struct Feed {
    options: FeedOptions,
    group: Option<FeedGroup>,
    incarnation: u64,
    buffer: VecDeque<BufferEntry>,
    /// The number of the buffer's first change.
    first: u64,
    buffer_bytes: usize,
    sessions: BTreeMap<u64, Session>,
    /// Changes are recorded until then; `None` if they are not.
    records_until: Option<MonotonicUs>,
    served_at: MonotonicUs,
    serve_at: Option<MonotonicUs>,
    in_doubt: InDoubt,
    out: Vec<FeedEffect>,
}

impl StateMachine for Feed {
    type Event = FeedEvent;
    type Effect = FeedEffect;
    type Env<'a> = ();

    fn step(&mut self, now: Now, event: FeedEvent, (): &()) -> Vec<FeedEffect> {
        let (head, time) = (self.head(), now.monotonic);
        if !self.is_recording() {
            self.in_doubt.forget_old(time);
        }
        match event {
            FeedEvent::Changed(change) => self.on_changed(now, *change),
            FeedEvent::Moved(moves) => {
                moves.into_iter().for_each(|it| self.push(BufferEntry::live(it)))
            }
            FeedEvent::Resolved { id, value } => {
                self.in_doubt.on_round_ended(time, id.clone(), value.is_some());
                if let Some(value) = value {
                    self.push_chosen(now, id, value, None);
                }
            }
            FeedEvent::Request { op, request } => {
                if let Some(response) = self.on_request(time, op, request) {
                    self.out.push(FeedEffect::Respond { op, response });
                }
            }
            FeedEvent::Group(group) => self.on_group(now, group),
            FeedEvent::ChangesLost => self.restart(now),
            FeedEvent::Tick => {}
        }
        if self.head() != head {
            self.serve_soon();
        }
        self.on_due(now);
        std::mem::take(&mut self.out)
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        let resolves = self.in_doubt.next_due().filter(|_| self.is_recording());
        [self.serve_at, self.records_until, resolves].into_iter().flatten().min()
    }
}

impl Feed {
    /// Creates a feed. `incarnation` must be random.
    pub fn new(options: FeedOptions, incarnation: u64) -> Self {
        Self {
            options,
            group: None,
            incarnation,
            buffer: VecDeque::new(),
            first: 0,
            buffer_bytes: 0,
            sessions: BTreeMap::new(),
            records_until: None,
            served_at: MonotonicUs(0),
            serve_at: None,
            in_doubt: InDoubt::default(),
            out: Vec::new(),
        }
    }

    /// Returns whether the feed needs chosen values and live moves. It always needs the rounds with
    /// an unknown outcome.
    pub fn is_recording(&self) -> bool {
        self.records_until.is_some()
    }

    fn head(&self) -> u64 {
        self.first + self.buffer.len() as u64
    }

    fn on_changed(&mut self, now: Now, change: RegisterChange) {
        let RegisterChange { id, chosen, prior, .. } = change;
        match chosen {
            Some(value) => self.push_chosen(now, id, value, prior),
            None if self.in_doubt.add(now.monotonic, id) => {}
            None => {
                self.in_doubt.clear();
                self.restart(now);
            }
        }
    }

    fn push_chosen(&mut self, now: Now, id: ObjectId, value: Value, prior: Option<PriorState>) {
        let moving_since = UnixMs(now.wall.0.saturating_sub(self.options.moving_ms));
        if let Some(entry) = BufferEntry::chosen(id, value, prior, moving_since) {
            self.push(entry);
        }
    }

    fn push(&mut self, entry: BufferEntry) {
        if !self.is_recording() {
            return;
        }
        self.buffer_bytes += entry.size_bytes();
        while self.buffer.len() >= self.options.buffer_len || self.buffer_bytes > BUFFER_BYTES_MAX {
            let Some(oldest) = self.buffer.pop_front() else { break };
            self.buffer_bytes -= oldest.size_bytes();
            self.first += 1;
        }
        self.buffer.push_back(entry);
    }

    fn on_group(&mut self, now: Now, group: Option<FeedGroup>) {
        if self.group.as_ref().map(|it| &it.name) != group.as_ref().map(|it| &it.name) {
            self.in_doubt.clear();
            self.restart(now);
        }
        self.group = group;
        self.serve_soon();
    }

    /// Starts a new incarnation, which makes all subscribers resynchronise.
    fn restart(&mut self, now: Now) {
        for poll in std::mem::take(&mut self.sessions).into_values().filter_map(|it| it.poll) {
            self.out
                .push(FeedEffect::Respond { op: poll.op, response: FeedResponse::UnknownSession });
        }
        self.incarnation = now.entropy;
        (self.buffer, self.first, self.buffer_bytes) = Default::default();
        (self.records_until, self.serve_at) = (None, None);
    }

    /// Returns the response, unless the request waits.
    fn on_request(
        &mut self,
        now: MonotonicUs,
        op: OpId,
        request: FeedRequest,
    ) -> Option<FeedResponse> {
        let Some(FeedGroup { epoch, members, links, .. }) = &self.group else {
            return Some(FeedResponse::Refused);
        };
        Some(match request {
            FeedRequest::Members => {
                FeedResponse::Members { epoch: *epoch, members: members.clone() }
            }
            FeedRequest::Links => FeedResponse::Links(links.clone()),
            FeedRequest::Subscribe { session, is_new, added, removed } => {
                self.subscribe(now, session, is_new, (added, removed))
            }
            FeedRequest::Poll { session, seq, epoch } => {
                let head = self.head();
                let Some(session) = self.sessions.get_mut(&session) else {
                    return Some(FeedResponse::UnknownSession);
                };
                session.used_at = now;
                let poll = Poll { op, seq: seq.min(head), epoch, until: now.plus_us(POLL_WAIT_US) };
                if let Some(Poll { op, .. }) = session.poll.replace(poll) {
                    self.out.push(FeedEffect::Respond { op, response: FeedResponse::Refused });
                }
                self.records_until = Some(now.plus_us(RECORDING_US));
                self.serve_soon();
                return None;
            }
            FeedRequest::History { since, scopes } => {
                FeedResponse::History(self.history(since, scopes))
            }
        })
    }

    fn subscribe(
        &mut self,
        now: MonotonicUs,
        key: u64,
        is_new: bool,
        (added, removed): (Vec<(ScopeId, Scope)>, Vec<ScopeId>),
    ) -> FeedResponse {
        self.drop_idle_sessions(now);
        let scopes: usize = self.sessions.values().map(|session| session.scopes.len()).sum();
        if (is_new && self.sessions.len() >= SESSIONS_MAX)
            || added.len() > REQUEST_SCOPES_MAX.min(SCOPES_MAX.saturating_sub(scopes))
            || !added.iter().all(|(_, scope)| scope.is_valid())
        {
            return FeedResponse::Refused;
        }
        if !is_new && !self.sessions.contains_key(&key) {
            return FeedResponse::UnknownSession;
        }
        let session = self.sessions.entry(key).or_default();
        session.used_at = now;
        removed.into_iter().for_each(|id| drop(session.scopes.remove(id)));
        added.into_iter().for_each(|(id, scope)| session.scopes.insert(id, scope));
        self.records_until = Some(now.plus_us(RECORDING_US));
        FeedResponse::Subscribed {
            head: FeedCursor { incarnation: self.incarnation, seq: self.head() },
        }
    }

    fn drop_idle_sessions(&mut self, now: MonotonicUs) {
        self.sessions
            .retain(|_, it| it.poll.is_some() || now.since(it.used_at) < SESSION_TIMEOUT_US);
    }

    fn history(&self, since: FeedCursor, scopes: Vec<Scope>) -> Option<Vec<ObjectId>> {
        let is_known = since.incarnation == self.incarnation
            && (self.first..=self.head()).contains(&since.seq)
            && self.in_doubt.is_empty();
        if !is_known || scopes.len() > REQUEST_SCOPES_MAX || !scopes.iter().all(Scope::is_valid) {
            return None;
        }
        let mut index = ScopeIndex::default();
        scopes.into_iter().zip(0..).for_each(|(scope, id)| index.insert(id, scope));
        let entries = self.buffer.range((since.seq - self.first) as usize..);
        let ids: BTreeSet<_> =
            entries.filter(|entry| entry.concerns(&index).is_some()).map(BufferEntry::id).collect();
        (ids.len() <= HISTORY_MAX).then(|| ids.into_iter().cloned().collect())
    }

    fn serve_soon(&mut self) {
        let soon = self.served_at.plus_us(self.options.batch_interval_us);
        if !self.sessions.is_empty() {
            self.serve_at = Some(self.serve_at.map_or(soon, |at| at.min(soon)));
        }
    }

    fn on_due(&mut self, now: Now) {
        let time = now.monotonic;
        if self.records_until.is_some_and(|until| until <= time) {
            self.restart(now);
        }
        if self.serve_at.is_some_and(|at| at <= time) {
            self.serve_polls(time);
        }
        while self.is_recording()
            && let Some(id) = self.in_doubt.next(time)
        {
            self.out.push(FeedEffect::Resolve { id });
        }
    }

    /// Responds to the polls that have changes or have waited long enough.
    fn serve_polls(&mut self, now: MonotonicUs) {
        self.drop_idle_sessions(now);
        let (epoch, head) = (self.group.as_ref().map_or(0, |group| group.epoch), self.head());
        #[cfg(test)]
        let reports_gaps = !self.options.evicts_silently;
        #[cfg(not(test))]
        let reports_gaps = true;
        for Session { scopes, poll: waiting, .. } in self.sessions.values_mut() {
            let Some(poll) = waiting else { continue };
            // Examining the buffer is the work that the interval limits.
            if poll.seq < head {
                self.served_at = now;
            }
            let has_gap = poll.seq < self.first && reports_gaps;
            poll.seq = poll.seq.max(self.first);
            let (mut items, mut bytes) = (Vec::new(), 0);
            for entry in self.buffer.range((poll.seq - self.first) as usize..) {
                poll.seq += 1;
                let Some(with_value) = entry.concerns(scopes) else { continue };
                let item = entry.item(with_value);
                bytes += item.size_bytes();
                items.push(item);
                if bytes >= BATCH_BYTES_MAX {
                    break;
                }
            }
            if !items.is_empty() || has_gap || poll.epoch != epoch || poll.until <= now {
                let is_in_doubt = self.in_doubt.is_stuck(now);
                let batch = FeedBatch { items, next: poll.seq, has_gap, epoch, is_in_doubt };
                let response = FeedResponse::Changes(batch);
                self.out.push(FeedEffect::Respond { op: poll.op, response });
                *waiting = None;
            }
        }
        let polls = self.sessions.values().filter_map(|session| session.poll.as_ref());
        self.serve_at = polls.map(|poll| poll.until).min();
    }
}
