//! What a node answers about the ledger: to other members, and to its own clients.

use super::{LedgerEffect, LedgerLocation, LedgerSync, Now};
use crate::{
    ledger::{ENTRIES_MAX, LedgerNotification, LedgerPage, LedgerRequest, LedgerResponse},
    model::{node_id::NodeId, object::ObjectId},
};

/// The longest cursor that another node may name: that of the longest id.
const AFTER_BYTES_MAX: usize = ObjectId::BYTES_MAX;

/// What to do when a caller says that a member holds an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReferralVerdict {
    /// The ledger has it already.
    Known,
    /// It is not so.
    Untrue,
    /// The member itself knows.
    AskMember,
    /// It is this node, which is still reading its store.
    NotYet,
}

impl LedgerSync {
    /// Answers another member, at once. A [`LedgerRequest::Refer`] whose answer only the named member knows is not answered here:
    /// see [`refer`](Self::refer).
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
                // What the asker has taken of this node's notices is then all there is.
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
                // The others take the word of the super-peer alone.
                let leads =
                    self.scope.as_ref().and_then(|scope| scope.super_peer) == Some(self.this);
                match leads {
                    true => self.forget_if_gone(now, *member),
                    false => LedgerResponse::WrongScope,
                }
            }
        }
    }

    /// Says where the ledger of the group is to be had for a client of this node.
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

    /// Returns a part of the ledger.
    pub fn page(&self, now: Now, after: Option<&str>, limit: usize) -> LedgerPage {
        self.ledger.page(after, limit.clamp(1, ENTRIES_MAX), now.wall.secs())
    }

    /// Decides what to do when a caller says that a member holds an object. The ledger believes only the member itself.
    pub fn refer(&self, member: NodeId, id: &ObjectId) -> ReferralVerdict {
        match (self.ledger.held(member, id), member == self.this) {
            (Some(_), _) => ReferralVerdict::Known,
            (None, true) if !self.scan.is_complete() => ReferralVerdict::NotYet,
            (None, true) => ReferralVerdict::Untrue,
            (None, false) => ReferralVerdict::AskMember,
        }
    }

    /// Forgets what a member holds, if the member does not answer, and tells the other ledgers of the group. A member that was
    /// removed has left the ledger already.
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
