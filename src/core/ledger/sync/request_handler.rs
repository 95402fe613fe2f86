//! Handles ledger requests from other members and from this node's clients.

use super::{LedgerEffect, LedgerLocation, LedgerSync, Now};
use crate::{
    ledger::{ENTRIES_MAX, LedgerNotification, LedgerPage, LedgerRequest, LedgerResponse},
    model::{node_id::NodeId, object::ObjectId},
};

/// Maximum cursor length accepted from a peer: that of the longest id.
const AFTER_BYTES_MAX: usize = ObjectId::BYTES_MAX;

/// Verdict on a client's referral, which asserts that a member holds an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReferralVerdict {
    /// The ledger already has the entry.
    Known,
    /// The referral is false.
    Untrue,
    /// Only the member itself can confirm it.
    AskMember,
    /// The member is this node, which is still scanning its store.
    NotYet,
}

impl LedgerSync {
    /// Handles another member's request synchronously. A [`LedgerRequest::Refer`] that only the
    /// referred member can confirm must be resolved by the caller: see [`refer`](Self::refer).
    pub fn handle_request(
        &mut self,
        now: Now,
        from: NodeId,
        request: &LedgerRequest,
    ) -> LedgerResponse {
        let is_ours = |scope: &super::LedgerScope| {
            scope.group == request.group() && scope.members.contains(&from)
        };
        if !self.scope.as_ref().is_some_and(is_ours) {
            return LedgerResponse::WrongScope;
        }
        match request {
            LedgerRequest::Root { .. }
            | LedgerRequest::Buckets { .. }
            | LedgerRequest::Inventory { .. }
                if !self.scan.is_complete() =>
            {
                LedgerResponse::NotYet
            }
            LedgerRequest::Root { .. } => {
                // Flush first, so that the digest matches the notifications sent so far.
                self.flush();
                let digest = self.ledger.digest(&self.this);
                let root = digest.map(|digest| digest.root()).unwrap_or_default();
                LedgerResponse::Root { generation: self.generation, seq: self.seq, root }
            }
            LedgerRequest::Buckets { .. } => {
                self.flush();
                let digest = self.ledger.digest(&self.this);
                let buckets = digest.map(|digest| digest.buckets().to_vec()).unwrap_or_default();
                LedgerResponse::Buckets { generation: self.generation, seq: self.seq, buckets }
            }
            LedgerRequest::Inventory { buckets, after, .. } => LedgerResponse::Inventory(
                self.ledger.inventory(self.this, buckets, after.as_ref(), ENTRIES_MAX),
            ),
            LedgerRequest::Holds { id, .. } => match self.ledger.held(self.this, id) {
                None if !self.scan.is_complete() => LedgerResponse::NotYet,
                held => LedgerResponse::Holds(held),
            },
            LedgerRequest::Pages { .. }
            | LedgerRequest::Refer { .. }
            | LedgerRequest::Forget { .. }
                if !self.has_full_ledger() =>
            {
                LedgerResponse::WrongScope
            }
            LedgerRequest::Pages { after, limit, .. } => {
                if after.as_ref().is_some_and(|after| after.len() > AFTER_BYTES_MAX) {
                    return LedgerResponse::WrongScope;
                }
                LedgerResponse::Page(self.page(now, after.as_deref(), *limit as usize))
            }
            LedgerRequest::Refer { id, member, .. } => match self.refer(*member, id) {
                ReferralVerdict::Known => LedgerResponse::Done(false),
                ReferralVerdict::NotYet => LedgerResponse::NotYet,
                ReferralVerdict::Untrue | ReferralVerdict::AskMember => LedgerResponse::NotHeld,
            },
            LedgerRequest::Forget { member, .. } => {
                // The other ledgers accept this only from the super-peer.
                let leads =
                    self.scope.as_ref().and_then(|scope| scope.super_peer) == Some(self.this);
                match leads {
                    true => self.forget_if_gone(now, *member),
                    false => LedgerResponse::WrongScope,
                }
            }
        }
    }

    /// Returns the node that serves the full ledger to this node's clients.
    pub fn locate(&self) -> LedgerLocation {
        let Some(scope) = &self.scope else { return LedgerLocation::Nowhere };
        let other = scope.super_peer.filter(|node| *node != self.this);
        match (self.has_full_ledger(), other) {
            (true, None) => LedgerLocation::Here,
            (true, Some(_)) if self.is_complete() => LedgerLocation::Here,
            (_, Some(node)) => LedgerLocation::At(node),
            (false, None) => {
                let alive = scope.full_ledger_nodes.iter().find(|node| scope.alive.contains(node));
                alive.map_or(LedgerLocation::Nowhere, |node| LedgerLocation::At(*node))
            }
        }
    }

    /// Returns a page of the ledger.
    pub fn page(&self, now: Now, after: Option<&str>, limit: usize) -> LedgerPage {
        self.ledger.page(after, limit.clamp(1, ENTRIES_MAX), now.wall.secs())
    }

    /// Checks a client's referral. The ledger trusts only the member itself.
    pub fn refer(&self, member: NodeId, id: &ObjectId) -> ReferralVerdict {
        match (self.ledger.held(member, id), member == self.this) {
            (Some(_), _) => ReferralVerdict::Known,
            (None, true) if !self.scan.is_complete() => ReferralVerdict::NotYet,
            (None, true) => ReferralVerdict::Untrue,
            (None, false) => ReferralVerdict::AskMember,
        }
    }

    /// Drops the entries of an unreachable member and notifies the group's other ledgers. A removed
    /// member has already left the ledger.
    pub fn forget_if_gone(&mut self, now: Now, member: NodeId) -> LedgerResponse {
        let Some(scope) = self.scope.clone() else { return LedgerResponse::WrongScope };
        if member == self.this || scope.alive.contains(&member) {
            return LedgerResponse::Alive;
        }
        let there_was = self.forget(now, member);
        let notification = LedgerNotification::Forget { group: scope.group, member };
        let others = scope.full_ledger_nodes.iter().filter(|node| **node != self.this);
        self.out.extend(
            others.map(|to| LedgerEffect::Tell { to: *to, notification: notification.clone() }),
        );
        LedgerResponse::Done(there_was)
    }
}
