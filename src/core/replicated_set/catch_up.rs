//! Decides when a node may rely on its copy.
//!
//! A node that restarts waits briefly for a majority of its group, of which one has each entry that the group has
//! confirmed. A node that joins waits without limit for a peer that has joined before. So it has every entry that
//! all nodes had before it came.

use std::collections::{BTreeMap, BTreeSet};

use super::{MembershipId, Peer, Roster, SetOptions, SetPhase, pick};
use crate::{
    model::{backoff, time::MonotonicUs},
    state_machine::Now,
};

const RETRY_FIRST_US: u64 = 10_000;
const RETRY_MAX_US: u64 = 500_000;

pub(super) struct CatchUp {
    pub phase: SetPhase,
    pub joined: Option<MembershipId>,
    options: SetOptions,
    /// The peers that have responded, each with whether it had joined.
    compared: BTreeMap<Peer, bool>,
    in_flight: BTreeSet<Peer>,
    attempts: u32,
    retry_at: Option<MonotonicUs>,
    /// The end of [`SetPhase::Starting`].
    deadline: Option<MonotonicUs>,
}

impl CatchUp {
    pub fn new(joined: Option<MembershipId>, options: SetOptions) -> Self {
        let is_new = options.has_joins && joined.is_none();
        Self {
            phase: if is_new { SetPhase::Joining } else { SetPhase::Starting },
            joined,
            options,
            compared: BTreeMap::new(),
            in_flight: BTreeSet::new(),
            attempts: 0,
            retry_at: None,
            deadline: None,
        }
    }

    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.retry_at.into_iter().chain(self.deadline).min()
    }

    /// The exchanges in flight no longer count.
    pub fn on_membership(&mut self, now: Now, membership: Option<&MembershipId>) {
        *self = Self { phase: self.phase, ..Self::new(self.joined.take(), self.options) };
        if self.options.has_joins && membership.is_some_and(|it| self.joined.as_ref() != Some(it)) {
            self.phase = SetPhase::Joining;
        } else if self.phase == SetPhase::Starting && membership.is_some() {
            self.deadline = Some(now.monotonic.plus_us(self.options.majority_wait_us));
        }
    }

    /// `has_joined` is `None` if the exchange has failed.
    pub fn on_compared(&mut self, now: Now, peer: Peer, has_joined: Option<bool>) {
        self.in_flight.remove(&peer);
        self.compared.extend(has_joined.map(|has_joined| (peer, has_joined)));
        if self.phase != SetPhase::Current && self.retry_at.is_none() {
            let delay_us = backoff::exponential(RETRY_FIRST_US, self.attempts / 4, RETRY_MAX_US);
            self.retry_at = Some(now.monotonic.plus_us(delay_us));
            self.attempts = self.attempts.saturating_add(1);
        }
    }

    /// Returns whether this node has every entry that all members of its group have.
    pub fn speaks_for_group(&self, roster: &Roster) -> bool {
        self.phase != SetPhase::Joining || roster.members().all(|it| self.compared.contains_key(it))
    }

    /// Ends the phase if it can. Otherwise returns the peers to ask now.
    pub fn advance(&mut self, now: Now, roster: &Roster) -> Vec<Peer> {
        if self.phase == SetPhase::Starting && self.deadline.is_none() {
            self.deadline = self.options.group_wait_us.map(|wait| now.monotonic.plus_us(wait));
        }
        self.retry_at.take_if(|at| *at <= now.monotonic);
        if self.is_over(now, roster) {
            if self.phase == SetPhase::Joining {
                self.joined.clone_from(&roster.membership);
            }
            (self.phase, self.retry_at, self.deadline) = (SetPhase::Current, None, None);
        }
        if self.phase == SetPhase::Current || self.retry_at.is_some() {
            return Vec::new();
        }
        // A peer that was joining too is asked again, since it may have joined meanwhile.
        let is_due = |peer: &&Peer| {
            !self.in_flight.contains(*peer)
                && (self.phase == SetPhase::Joining || !self.compared.contains_key(*peer))
        };
        let mut due: Vec<_> = roster.members().filter(is_due).cloned().collect();
        // A group's copy counts only once the other groups can know of this one.
        let needs_group = roster.is_complete
            && self.in_flight.iter().all(Peer::is_member)
            && (roster.members().next().is_none()
                || self.phase == SetPhase::Joining && self.attempts > 0);
        if needs_group {
            let reachable = roster.groups().filter(|it| roster.is_reachable(it));
            let new = reachable.clone().filter(|it| !self.compared.contains_key(*it));
            due.extend(pick(new, now.entropy).or_else(|| pick(reachable, now.entropy)));
        }
        self.in_flight.extend(due.iter().cloned());
        due
    }

    fn is_over(&self, now: Now, roster: &Roster) -> bool {
        let is_compared = |peer: &Peer| self.compared.contains_key(peer);
        match self.phase {
            SetPhase::Current => true,
            SetPhase::Starting if self.deadline.is_some_and(|at| at <= now.monotonic) => true,
            _ if roster.membership.is_none() => false,
            // If all are joining, the network is new.
            SetPhase::Joining => {
                self.compared.values().any(|has_joined| *has_joined)
                    || roster.is_complete && roster.peers.keys().all(is_compared)
            }
            SetPhase::Starting => match roster.members().count() {
                0 => {
                    !self.compared.is_empty() || roster.groups().all(|it| !roster.is_reachable(it))
                }
                others => {
                    roster.members().filter(|it| is_compared(it)).count() >= others.div_ceil(2)
                }
            },
        }
    }
}
