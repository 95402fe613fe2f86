//! A set that every node of the network has in full, on disk: the rules of triggers, and the revocations.
//!
//! Copies merge in any order, so the set needs no agreement, and changes while groups are down.
//!
//! - A new entry goes to all members and to one member of each other group, which passes it on.
//! - Anti-entropy repairs what that misses: each node compares its copy with a random member's, each super-peer with a
//!   random group's, and both with a peer that is new or back. A node with an empty copy does so only when its
//!   peers change.
//! - After a start or a join, a node catches up before it relies on its copy: see [`SetPhase`].

mod catch_up;
mod event;
mod roster;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use self::catch_up::CatchUp;
pub use self::{
    event::{
        Difference, Receipt, SetContent, SetEffect, SetEvent, SetOptions, SetPhase, SetStatus,
    },
    roster::{MembershipId, Peer, Roster, RosterDigest},
};
use crate::{
    model::time::MonotonicUs,
    state_machine::{NoResponse, Now, StateMachine, Ticket},
};

/// The interval of anti-entropy, and of writes after one has failed.
const INTERVAL_US: u64 = 2_000_000;

/// The requests to one peer, of which one is in flight.
struct Exchange<C: SetContent> {
    peer: Peer,
    purpose: Purpose,
    /// `None` until the first response, which alone can add some.
    requests: Option<Vec<C::Request>>,
    /// Merged at the end, so that a long set is written once.
    received: Vec<C::Entry>,
    has_joined: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Call(Ticket),
    CatchUp,
    AntiEntropy,
}

/// A synchronisation or a peer's request, which waits for the disk and for exchanges.
struct Call<C: SetContent> {
    /// `None` for a synchronisation.
    request: Option<C::Request>,
    /// The revision that must be on disk; `None` if writing it has failed.
    revision: Option<u64>,
    pending: BTreeSet<Peer>,
    /// Without this node.
    receipt: Receipt,
}

pub struct ReplicatedSet<C: SetContent> {
    content: Arc<C>,
    roster: Roster,
    catch_up: CatchUp,
    /// Counts the changes of what belongs on disk.
    revision: u64,
    stored_revision: u64,
    /// The revision of the write in flight.
    writing: Option<u64>,
    write_at: MonotonicUs,
    published: Option<(u64, SetStatus)>,
    exchanges: BTreeMap<Ticket, Exchange<C>>,
    last_exchange: Ticket,
    calls: BTreeMap<Ticket, Call<C>>,
    compare_at: Option<MonotonicUs>,
    out: Vec<SetEffect<C>>,
}

impl<C: SetContent> StateMachine for ReplicatedSet<C> {
    type Event = SetEvent<C>;
    type Effect = SetEffect<C>;
    type Env<'a> = ();

    fn step(&mut self, now: Now, event: SetEvent<C>, (): &()) -> Vec<SetEffect<C>> {
        let joined = self.catch_up.joined.clone();
        match event {
            SetEvent::Roster(roster) => self.on_roster(now, roster),
            SetEvent::Synchronize { caller, entries } => self.synchronize(caller, entries),
            SetEvent::Request { caller, is_member, request } => {
                self.on_request(caller, is_member, request)
            }
            SetEvent::Response { exchange, response } => self.on_response(now, exchange, response),
            SetEvent::Stored(result) => self.on_stored(now, result),
            SetEvent::Tick => {}
        }
        for peer in self.catch_up.advance(now, &self.roster) {
            self.begin(peer, Purpose::CatchUp, Vec::new());
        }
        self.revision += u64::from(joined != self.catch_up.joined);
        self.run_anti_entropy(now);
        self.end_calls();
        self.publish_and_store(now);
        std::mem::take(&mut self.out)
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        let write = self.needs_write().then_some(self.write_at);
        [self.compare_at, self.catch_up.next_due(), write].into_iter().flatten().min()
    }
}

impl<C: SetContent> ReplicatedSet<C> {
    /// Starts from a copy that may not be on disk yet. The first event must be the roster.
    pub fn new(content: Arc<C>, joined: Option<MembershipId>, options: SetOptions) -> Self {
        Self {
            revision: u64::from(!content.is_empty()),
            content,
            roster: Roster::default(),
            catch_up: CatchUp::new(joined, options),
            stored_revision: 0,
            writing: None,
            write_at: MonotonicUs(0),
            published: None,
            exchanges: BTreeMap::new(),
            last_exchange: Ticket::default(),
            calls: BTreeMap::new(),
            compare_at: None,
            out: Vec::new(),
        }
    }

    /// Returns whether the copy has changed.
    fn merge(&mut self, mut entries: Vec<C::Entry>) -> bool {
        entries.retain(|entry| !self.content.includes(entry));
        let is_changed = !entries.is_empty() && Arc::make_mut(&mut self.content).add(entries);
        self.revision += u64::from(is_changed);
        is_changed
    }

    fn on_roster(&mut self, now: Now, roster: Roster) {
        let before = std::mem::replace(&mut self.roster, roster);
        if before.membership != self.roster.membership {
            self.catch_up.on_membership(now, self.roster.membership.as_ref());
            for exchange in self.exchanges.values_mut().filter(|it| it.purpose == Purpose::CatchUp)
            {
                exchange.purpose = Purpose::AntiEntropy;
            }
        }
        let roster = &self.roster;
        let is_due = |peer: &&Peer| {
            roster.is_reachable(peer)
                && !before.is_reachable(peer)
                && (peer.is_member() || roster.leads_group)
        };
        let mut due: Vec<_> = roster.peers.keys().filter(is_due).cloned().collect();
        if self.content.is_empty() {
            // Peers that have entries compare by themselves, so one is enough.
            due = pick(due.iter(), now.entropy).into_iter().collect();
        }
        due.into_iter().for_each(|peer| self.begin(peer, Purpose::AntiEntropy, Vec::new()));
    }

    fn synchronize(&mut self, caller: Ticket, entries: Vec<C::Entry>) {
        self.merge(entries.clone());
        let is_asked = |peer: &&Peer| peer.is_member() || self.roster.is_reachable(peer);
        let peers = self.roster.peers.keys().filter(is_asked).cloned().collect();
        self.begin_call(caller, None, peers, entries);
    }

    fn on_request(&mut self, caller: Ticket, is_member: bool, mut request: C::Request) {
        let entries = C::take_entries(&mut request);
        if entries.is_empty() {
            // Another group takes the response for that of this whole group.
            let may_respond = is_member || self.catch_up.speaks_for_group(&self.roster);
            let response = may_respond.then(|| self.respond(&request));
            return self.out.push(SetEffect::Respond { caller, response });
        }
        let is_forwarded = self.merge(entries) && !is_member;
        let peers = if is_forwarded { self.reachable_members() } else { BTreeSet::new() };
        self.begin_call(caller, Some(request), peers, Vec::new());
    }

    fn respond(&self, request: &C::Request) -> C::Response {
        self.content.respond(request, self.catch_up.phase != SetPhase::Joining)
    }

    fn reachable_members(&self) -> BTreeSet<Peer> {
        self.roster.members().filter(|it| self.roster.is_reachable(it)).cloned().collect()
    }

    fn begin_call(
        &mut self,
        caller: Ticket,
        request: Option<C::Request>,
        pending: BTreeSet<Peer>,
        entries: Vec<C::Entry>,
    ) {
        for peer in &pending {
            self.begin(peer.clone(), Purpose::Call(caller), entries.clone());
        }
        let receipt = Receipt { nodes: 0, members: self.roster.members().count() as u32 + 1 };
        self.calls
            .insert(caller, Call { request, revision: Some(self.revision), pending, receipt });
        self.write_at = MonotonicUs(0);
    }

    fn begin(&mut self, peer: Peer, purpose: Purpose, entries: Vec<C::Entry>) {
        let (exchange, request) = (self.last_exchange.issue(), self.content.request(entries));
        self.out.push(SetEffect::Send { exchange, peer: peer.clone(), request });
        let begun =
            Exchange { peer, purpose, requests: None, received: Vec::new(), has_joined: false };
        self.exchanges.insert(exchange, begun);
    }

    fn on_response(&mut self, now: Now, ticket: Ticket, response: Result<C::Response, NoResponse>) {
        let Some(mut exchange) = self.exchanges.remove(&ticket) else { return };
        let is_done = response.is_ok();
        if let Ok(response) = response {
            let Difference { entries, requests, has_joined } = self.content.read(response);
            exchange.received.extend(entries);
            // A later response may come after the peer has got entries that this exchange has missed.
            exchange.has_joined |= has_joined && exchange.requests.is_none();
            if let Some(request) = exchange.requests.get_or_insert(requests).pop() {
                let peer = exchange.peer.clone();
                self.out.push(SetEffect::Send { exchange: ticket, peer, request });
                self.exchanges.insert(ticket, exchange);
                return;
            }
        }
        let Exchange { peer, purpose, received, has_joined, .. } = exchange;
        if self.merge(received) && !peer.is_member() {
            for member in self.reachable_members() {
                self.begin(member, Purpose::AntiEntropy, Vec::new());
            }
        }
        match purpose {
            Purpose::Call(caller) => {
                if let Some(call) = self.calls.get_mut(&caller) {
                    call.receipt.nodes += u32::from(is_done && peer.is_member());
                    call.pending.remove(&peer);
                }
            }
            Purpose::CatchUp => self.catch_up.on_compared(now, peer, is_done.then_some(has_joined)),
            Purpose::AntiEntropy => {}
        }
    }

    fn on_stored(&mut self, now: Now, result: Result<(), NoResponse>) {
        let Some(revision) = self.writing.take() else { return };
        if result.is_ok() {
            self.stored_revision = revision;
            return;
        }
        self.write_at = now.monotonic.plus_us(INTERVAL_US);
        for call in self.calls.values_mut() {
            call.revision.take_if(|needed| *needed > self.stored_revision);
        }
    }

    fn run_anti_entropy(&mut self, now: Now) {
        if self.compare_at.take_if(|at| *at <= now.monotonic).is_some() {
            let groups = self.roster.groups().filter(|_| self.roster.leads_group);
            let groups = groups.filter(|it| self.roster.is_reachable(it));
            let peers =
                [pick(self.reachable_members().iter(), now.entropy), pick(groups, now.entropy)];
            for peer in peers.into_iter().flatten() {
                if self.exchanges.values().all(|it| it.peer != peer) {
                    self.begin(peer, Purpose::AntiEntropy, Vec::new());
                }
            }
        }
        if !self.content.is_empty() && !self.roster.peers.is_empty() {
            self.compare_at.get_or_insert(now.monotonic.plus_us(INTERVAL_US));
        }
    }

    /// Ends the calls that wait for no write. Unreachable members are awaited only if the majority needs them.
    fn end_calls(&mut self) {
        let (roster, stored) = (&self.roster, self.stored_revision);
        let is_over = |_: &Ticket, call: &mut Call<C>| {
            let is_confirmed = call.request.is_some() || call.total().is_majority();
            call.revision.is_none_or(|needed| needed <= stored)
                && call.pending.iter().all(|peer| is_confirmed && !roster.is_reachable(peer))
        };
        for (caller, call) in Vec::from_iter(self.calls.extract_if(.., is_over)) {
            let effect = match &call.request {
                Some(request) => SetEffect::Respond {
                    caller,
                    response: call.revision.map(|_| self.respond(request)),
                },
                None => SetEffect::Synchronized { caller, receipt: call.total() },
            };
            self.out.push(effect);
        }
    }

    fn needs_write(&self) -> bool {
        self.writing.is_none() && self.stored_revision < self.revision
    }

    /// Both come first, so that whoever gets a response finds its entries in force.
    fn publish_and_store(&mut self, now: Now) {
        if self.needs_write() && self.write_at <= now.monotonic {
            self.writing = Some(self.revision);
            self.out.insert(0, SetEffect::Store);
        }
        let status = SetStatus {
            phase: self.catch_up.phase,
            joined: self.catch_up.joined.clone(),
            is_dirty: self.stored_revision < self.revision,
        };
        let published = Some((self.revision, status.clone()));
        if self.published != published {
            self.published = published;
            self.out.insert(0, SetEffect::Publish(Arc::clone(&self.content), status));
        }
    }
}

impl<C: SetContent> Call<C> {
    fn total(&self) -> Receipt {
        Receipt { nodes: self.receipt.nodes + u32::from(self.revision.is_some()), ..self.receipt }
    }
}

fn pick<'a>(mut peers: impl Iterator<Item = &'a Peer> + Clone, entropy: u64) -> Option<Peer> {
    let index = (entropy as usize).checked_rem(peers.clone().count())?;
    peers.nth(index).cloned()
}
