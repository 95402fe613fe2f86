//! Rollback and clone detection: finds state that is reused after the group has moved past it.
//! Rules 16 to 20 of the replication protocol give the reasoning.
//!
//! A *boot* has a random id that is durable before any message is sent under it. A starting process
//! begins a new boot unless the boot marker proves that nothing was lost
//! ([`BootHistory::classify`]). *Durable sequence numbers* count its durable write batches. Every
//! node records the boot and sequence numbers of the others. The module is pure; links, store and
//! actors share the node's one [`BootRegistry`].
//!
//! # Links
//!
//! A link sends [`BootRegistry::introduce`] in its handshake and passes the peer's introduction to
//! [`BootRegistry::verify`]:
//!
//! - `Same`: accept the link.
//! - `Later`: if a boot is on record, first ask whether it still runs (the peer checks
//!   [`BootRegistry::is_own`]); if so, refuse with [`BootRejection::OriginalRunning`]. Otherwise
//!   call [`BootRegistry::acknowledge`].
//! - `Refused`: notify the peer, which calls [`BootRegistry::refused_by`] and is fenced from then
//!   on.
//! - `Overtaken`: no link for now.
//!
//! The acknowledgement is sent once [`BootRegistry::is_persisted`] holds; the peer passes it to
//! [`BootRegistry::acknowledged_by`]. Each batch of frames is preceded by the sender's sequence
//! numbers, for [`BootRegistry::observe`], and by the boot [`BootRegistry::changes`] since the last
//! batch, for [`BootRegistry::observe_reports`]. Heartbeats also include changed sequence numbers
//! of other nodes.
//!
//! # Store
//!
//! The store piggybacks all [`BootRegistry::changes`] since [`BootRegistry::written`] on its next
//! batch, or writes them at once if a link is waiting, then calls [`BootRegistry::on_written`].
//!
//! # Registers and Raft log
//!
//! The registers learn which nodes have a new boot (the results of `acknowledge` and
//! `observe_reports`) before any later message on that link. They also learn the
//! [`BootRegistry::acknowledgers`] of this node's boot; [`acks_needed`] gives the required number.
//! The same applies to the Raft log, with voters instead of replicas.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use serde::{Deserialize, Serialize};

use crate::model::node_id::NodeId;

mod history;

pub use history::{BootHistory, BootKind, BootMarker, EndedBoot, HISTORY_MAX};

/// Maximum number of non-members (joining or departed nodes) on record.
const NON_MEMBERS_MAX: usize = 2_000;

/// Sequence numbers of the last durable batches of a node's store and Raft log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DurableSeq {
    #[serde(rename = "kept")]
    pub store: u64,
    #[serde(rename = "logged")]
    pub log: u64,
}

impl DurableSeq {
    /// Returns whether both sequence numbers are at least those of `other`.
    pub fn covers(self, other: Self) -> bool {
        self.store >= other.store && self.log >= other.log
    }

    fn merged(self, other: Self) -> Self {
        Self { store: self.store.max(other.store), log: self.log.max(other.log) }
    }
}

/// A node's description of its boot, sent in the link handshake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootIntroduction {
    pub incarnation: u64,
    /// The boot id.
    pub boot: u64,
    /// Number of earlier boots in this incarnation.
    pub count: u64,
    /// The most recent earlier boots, oldest first; at most [`HISTORY_MAX`].
    pub history: Vec<EndedBoot>,
    /// Must be read after the peer's hello has arrived; see [`BootRegistry::verify`].
    pub durable_seq: DurableSeq,
}

impl BootIntroduction {
    /// Returns whether this node wins against a clone with the same key; only one may continue.
    ///
    /// A running boot wins over its descendant. If both descend from a third, the one that
    /// has progressed further wins.
    pub fn supersedes(&self, other: &Self) -> bool {
        let begun_from = |it: &Self, boot| it.history.iter().any(|ended| ended.boot == boot);
        let rank = |it: &Self| (it.incarnation, it.durable_seq.store, it.durable_seq.log, it.boot);
        match (begun_from(other, self.boot), begun_from(self, other.boot)) {
            (true, false) => true,
            (false, true) => false,
            _ => rank(self) >= rank(other),
        }
    }

    /// Converts the introduction into a record of `node`.
    pub fn to_record(&self, node: NodeId) -> BootRecord {
        let &Self { incarnation, boot, count, durable_seq, .. } = self;
        BootRecord { node, incarnation, boot, count, durable_seq }
    }
}

/// The known boot of a node, as persisted and as reported to peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootRecord {
    pub node: NodeId,
    /// Records of earlier incarnations do not apply to a later one, which begins empty (rule 13).
    pub incarnation: u64,
    pub boot: u64,
    /// Number of earlier boots in this incarnation.
    pub count: u64,
    /// Highest sequence numbers reported by any node.
    pub durable_seq: DurableSeq,
}

impl BootRecord {
    /// Orders records of one node. A higher rank does not prove that a boot is legitimate.
    fn rank(&self) -> (u64, u64) {
        (self.incarnation, self.count)
    }
}

/// Reason for refusing a boot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BootRejection {
    /// The recorded boot is not in the node's history.
    #[error("its state predates another boot of this node, or is a copy")]
    Unknown,
    /// The node's state is behind the sequence numbers that it reported earlier.
    #[error("its state is older than what it has acknowledged")]
    RolledBack,
    /// The recorded boot is still running.
    #[error("it is a copy of a node that is still running")]
    OriginalRunning,
}

/// Evidence that this node's boot is superseded and must be fenced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Superseded {
    pub by: NodeId,
    /// The refusing node's record of this node.
    pub known: BootRecord,
    pub why: BootRejection,
}

/// Result of verifying a peer's introduction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BootVerdict {
    /// The boot matches the record.
    Same,
    /// The boot succeeds the recorded one, or there is no record. It may be acknowledged once the
    /// recorded boot no longer responds.
    Later(Option<BootRecord>),
    /// The boot does not continue the state that other nodes rely on.
    Refused(BootRecord, BootRejection),
    /// The boot matches the record, but another node reports a later one. Its messages are ignored
    /// until that is resolved.
    Overtaken,
}

/// Registry changes since a revision.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BootChanges {
    /// Added or changed records.
    pub known: Vec<BootRecord>,
    /// Nodes whose records were removed.
    pub forgotten: Vec<NodeId>,
    pub revision: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeFilter {
    /// Boot changes only; sent ahead of each batch of frames.
    Boots,
    /// Sequence number changes too; persisted, and sent with heartbeats.
    All,
}

#[derive(Debug, Clone)]
struct PeerBootState {
    known: BootRecord,
    /// Ranks above that of `known`, by reporter. A report is a reason to wait but never replaces
    /// the record, since the reporter may know less.
    reports: BTreeMap<NodeId, (u64, u64)>,
    /// Revision of the last boot change; `changed` is that of any change.
    boot_changed: u64,
    changed: u64,
    /// The node's incarnation in the group table, if it is a member.
    member_incarnation: Option<u64>,
    /// Whether the node has reported its boot records over the current link.
    has_reported: bool,
}

impl PeerBootState {
    fn highest(&self) -> (u64, u64) {
        self.reports.values().copied().max().unwrap_or_default().max(self.known.rank())
    }

    /// Returns whether another node reports a later boot.
    fn is_overtaken(&self) -> bool {
        self.highest() > self.known.rank()
    }
}

/// This node's boot history and its records of other nodes' boots.
#[derive(Debug, Clone)]
pub struct BootRegistry {
    node: NodeId,
    own: BootHistory,
    superseded: Option<Superseded>,
    known: BTreeMap<NodeId, PeerBootState>,
    /// Removed records not yet deleted on disk, with the revision of their removal.
    forgotten: BTreeMap<NodeId, u64>,
    revision: u64,
    /// Revision of the last boot change.
    boots_revision: u64,
    written: u64,
}

impl BootRegistry {
    /// Restores the registry from the persisted history and peer records.
    pub fn new(
        node: NodeId,
        own: BootHistory,
        known: impl IntoIterator<Item = BootRecord>,
    ) -> Self {
        let peer = |known: BootRecord| PeerBootState {
            known,
            reports: BTreeMap::new(),
            boot_changed: 1,
            changed: 1,
            member_incarnation: None,
            has_reported: false,
        };
        let others = known.into_iter().filter(|known| known.node != node);
        Self {
            node,
            own,
            superseded: None,
            known: others.map(|known| (known.node, peer(known))).collect(),
            forgotten: BTreeMap::new(),
            revision: 1,
            boots_revision: 1,
            written: 1,
        }
    }

    pub fn own(&self) -> &BootHistory {
        &self.own
    }

    /// Switches to a new incarnation, which must already be durable.
    ///
    /// Links of the old incarnation are closed, and peers must acknowledge the boot again. Records
    /// of the previous group's members are retained, so that one that is rolled back and contacts
    /// this node is still detected.
    pub fn set_incarnation(&mut self, incarnation: u64) {
        self.own = self.own.with_incarnation(incarnation);
        self.known.values_mut().for_each(|peer| peer.member_incarnation = None);
    }

    /// Builds this node's introduction with the current durable sequence numbers.
    pub fn introduce(&self, durable_seq: DurableSeq) -> BootIntroduction {
        self.own.introduce(durable_seq)
    }

    /// Returns whether this boot is running here. Peers ask when they have it on record and meet a
    /// different one.
    pub fn is_own(&self, incarnation: u64, boot: u64) -> bool {
        self.superseded.is_none() && (incarnation, boot) == (self.own.incarnation, self.own.boot)
    }

    pub fn record(&self, node: NodeId) -> Option<BootRecord> {
        self.known.get(&node).map(|peer| peer.known)
    }

    /// Verifies a peer's introduction.
    ///
    /// `record_at_hello` is the peer's record at the time this side sent its hello. The peer read
    /// its sequence numbers after that, so they are lower only if it was rolled back while running.
    pub fn verify(
        &self,
        node: NodeId,
        reported: &BootIntroduction,
        record_at_hello: Option<BootRecord>,
    ) -> BootVerdict {
        let Some(peer) = self.known.get(&node) else { return BootVerdict::Later(None) };
        let known = peer.known;
        if reported.incarnation > known.incarnation {
            return BootVerdict::Later(Some(known));
        }
        let refused = |why| BootVerdict::Refused(known, why);
        if reported.incarnation < known.incarnation {
            return refused(BootRejection::Unknown);
        }
        if reported.boot == known.boot {
            let record_at_hello = record_at_hello
                .filter(|record_at_hello| record_at_hello.incarnation == reported.incarnation);
            return match record_at_hello {
                Some(record_at_hello)
                    if !reported.durable_seq.covers(record_at_hello.durable_seq) =>
                {
                    refused(BootRejection::RolledBack)
                }
                _ if peer.is_overtaken() => BootVerdict::Overtaken,
                _ => BootVerdict::Same,
            };
        }
        match reported.history.iter().rev().find(|ended| ended.boot == known.boot) {
            Some(ended) if ended.durable_seq.covers(known.durable_seq) => {
                BootVerdict::Later(Some(known))
            }
            Some(_) => refused(BootRejection::RolledBack),
            None => refused(BootRejection::Unknown),
        }
    }

    /// Records a boot that [`verify`](Self::verify) classified as `Later`. Returns `true` if it
    /// replaces another boot, whose responses must then be discarded.
    pub fn acknowledge(&mut self, node: NodeId, reported: &BootIntroduction) -> bool {
        self.remember(reported.to_record(node))
    }

    fn remember(&mut self, known: BootRecord) -> bool {
        self.revision += 1;
        self.boots_revision = self.revision;
        let (node, revision) = (known.node, self.revision);
        self.forgotten.remove(&node);
        // The node repeats any of its reports that still hold.
        self.forget_reports_by(node);
        let before = self.known.remove(&node);
        let peer = PeerBootState {
            known,
            member_incarnation: before.as_ref().and_then(|before| before.member_incarnation),
            has_reported: false,
            boot_changed: revision,
            changed: revision,
            reports: before.as_ref().map(|before| before.reports.clone()).unwrap_or_default(),
        };
        self.known.insert(node, peer);
        if before.is_none() {
            self.evict_non_member(node);
        }
        before.is_some()
    }

    /// Records a peer's sequence numbers, received over a link opened under `boot`. Returns `false`
    /// if that boot is not current; everything else on the link must then be ignored.
    pub fn observe(
        &mut self,
        node: NodeId,
        incarnation: u64,
        boot: u64,
        durable_seq: DurableSeq,
    ) -> bool {
        let Some(peer) = self.known.get_mut(&node) else { return false };
        if (incarnation, boot) != (peer.known.incarnation, peer.known.boot) || peer.is_overtaken() {
            return false;
        }
        let known = &mut peer.known;
        if !known.durable_seq.covers(durable_seq) {
            known.durable_seq = known.durable_seq.merged(durable_seq);
            self.revision += 1;
            peer.changed = self.revision;
        }
        true
    }

    /// Records a member's reports about other nodes' boots.
    ///
    /// Returns the nodes newly known to have a later boot: their counted responses may be stale,
    /// and their links must be ignored. A report lasts until the reporter's boot ends or
    /// [`expire_reports`](Self::expire_reports) drops it.
    pub fn observe_reports(&mut self, by: NodeId, others: &[BootRecord]) -> BTreeSet<NodeId> {
        let mut overtaken = BTreeSet::new();
        let this = self.node;
        if let Some(reporter) = self.known.get_mut(&by) {
            // On a new link a node reports all its records, which include at least this node.
            reporter.has_reported |= !others.is_empty();
        }
        for reported in others.iter().filter(|reported| reported.node != this) {
            let Some(peer) = self.known.get_mut(&reported.node) else {
                self.remember(*reported);
                continue;
            };
            let known = &mut peer.known;
            if (reported.incarnation, reported.boot) == (known.incarnation, known.boot) {
                if !known.durable_seq.covers(reported.durable_seq) {
                    known.durable_seq = known.durable_seq.merged(reported.durable_seq);
                    self.revision += 1;
                    peer.changed = self.revision;
                }
            } else if reported.rank() > peer.highest() {
                peer.reports.insert(by, reported.rank());
                overtaken.insert(reported.node);
            } else if reported.rank() > peer.known.rank() {
                peer.reports.insert(by, reported.rank());
            }
        }
        overtaken
    }

    /// Drops reports by unreachable members about any node for which a majority of the voters,
    /// counting that node, is known to have no later boot on record: no later boot can have been
    /// admitted.
    ///
    /// Returns those reporters, whose earlier responses must be discarded. They repeat their
    /// reports on the next link.
    pub fn expire_reports(
        &mut self,
        voters: &BTreeSet<NodeId>,
        is_reached: impl Fn(NodeId) -> bool,
    ) -> BTreeSet<NodeId> {
        for (node, peer) in &mut self.known {
            peer.has_reported &= is_reached(*node);
        }
        let mut ended = BTreeSet::new();
        if !self.known.values().any(PeerBootState::is_overtaken) {
            return ended;
        }
        let reporters = self.known.iter().filter(|(_, peer)| peer.has_reported);
        let reporters: BTreeSet<_> = reporters.map(|(node, _)| *node).chain([self.node]).collect();
        for (node, peer) in self.known.iter_mut().filter(|(_, peer)| peer.is_overtaken()) {
            let rank = peer.known.rank();
            peer.reports.retain(|_, reported| *reported > rank);
            let knows_none = |voter: &&NodeId| {
                *voter == node || (reporters.contains(voter) && !peer.reports.contains_key(voter))
            };
            if voters.iter().filter(knows_none).count() * 2 > voters.len() {
                ended.extend(peer.reports.keys().filter(|by| !reporters.contains(by)));
                peer.reports.retain(|by, _| reporters.contains(by));
            }
        }
        ended
    }

    /// Sets the current members and their incarnations.
    ///
    /// A removed member's reports are dropped. Its record is retained like that of any non-member,
    /// because an older copy of it may still consider itself a voter.
    pub fn set_members(&mut self, members: &BTreeMap<NodeId, u64>) {
        let is_gone = |(node, peer): (&NodeId, &PeerBootState)| {
            let is_removed = peer
                .member_incarnation
                .is_some_and(|incarnation| incarnation >= peer.known.incarnation);
            (is_removed && !members.contains_key(node)).then_some(*node)
        };
        for node in self.known.iter().filter_map(is_gone).collect::<Vec<_>>() {
            self.forget_reports_by(node);
        }
        for (node, peer) in &mut self.known {
            peer.member_incarnation = members.get(node).copied();
        }
    }

    fn forget_reports_by(&mut self, node: NodeId) {
        for peer in self.known.values_mut() {
            peer.reports.remove(&node);
        }
    }

    fn forget(&mut self, node: NodeId) {
        self.forget_reports_by(node);
        self.revision += 1;
        self.known.remove(&node);
        self.forgotten.insert(node, self.revision);
        // If writes fail for long, some removed records stay on disk and are reloaded on restart.
        if self.forgotten.len() > NON_MEMBERS_MAX {
            self.forgotten.pop_first();
        }
    }

    /// Evicts the least recently changed non-member once there are too many.
    fn evict_non_member(&mut self, newcomer: NodeId) {
        let non_members = self.known.iter().filter(|(_, peer)| peer.member_incarnation.is_none());
        if non_members.clone().count() > NON_MEMBERS_MAX {
            let others = non_members.filter(|(node, _)| **node != newcomer);
            if let Some(node) = others.min_by_key(|(_, peer)| peer.changed).map(|(node, _)| *node) {
                self.forget(node);
            }
        }
    }

    /// Returns the revision of the last matching change. Cheap: links call it for every batch.
    pub fn revision(&self, of: ChangeFilter) -> u64 {
        match of {
            ChangeFilter::Boots => self.boots_revision,
            ChangeFilter::All => self.revision,
        }
    }

    /// Returns whether the recorded boot of `node` is durable on this node.
    pub fn is_persisted(&self, node: NodeId) -> bool {
        self.known.get(&node).is_some_and(|peer| peer.boot_changed <= self.written)
    }

    /// Returns the last durable revision.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Returns the changes after revision `since`; 0 returns everything.
    pub fn changes(&self, since: u64, of: ChangeFilter) -> BootChanges {
        let is_new = |peer: &&PeerBootState| match of {
            ChangeFilter::Boots => peer.boot_changed > since,
            ChangeFilter::All => peer.changed > since,
        };
        let forgotten = self.forgotten.iter().filter(|(_, revision)| **revision > since);
        BootChanges {
            known: self.known.values().filter(is_new).map(|peer| peer.known).collect(),
            forgotten: forgotten.map(|(node, _)| *node).collect(),
            revision: self.revision,
        }
    }

    /// Marks all changes up to `revision` as durable.
    pub fn on_written(&mut self, revision: u64) {
        self.written = self.written.max(revision);
        self.forgotten.retain(|_, forgotten| *forgotten > revision);
    }

    /// Records that `node` has durably acknowledged this boot. A node whose acknowledgement is
    /// waived counts too (rule 18).
    ///
    /// Returns `true` if the history changed. It is persisted lazily, so that a process that
    /// continues this boot need not ask again.
    pub fn acknowledged_by(&mut self, node: NodeId, incarnation: u64, boot: u64) -> bool {
        (incarnation, boot) == (self.own.incarnation, self.own.boot)
            && self.own.acknowledgers.insert(node)
    }

    /// Returns the nodes that have acknowledged this boot, or `None` for an incarnation's first
    /// boot, which needs no acknowledgements.
    pub fn acknowledgers(&self) -> Option<&BTreeSet<NodeId>> {
        (self.own.count > 0).then_some(&self.own.acknowledgers)
    }

    /// Handles a member's refusal of this node. `durable_seq` is the local durable state.
    ///
    /// Returns `false` if the reason does not apply to the local state, for example because a later
    /// boot was acknowledged meanwhile. Otherwise the node is fenced: it must not promise, accept,
    /// vote, lead or acknowledge boots.
    pub fn refused_by(
        &mut self,
        by: NodeId,
        known: BootRecord,
        why: BootRejection,
        durable_seq: DurableSeq,
    ) -> bool {
        let own = &self.own;
        let has = |end: Option<DurableSeq>| end.is_some_and(|end| end.covers(known.durable_seq));
        let holds = match known.incarnation.cmp(&own.incarnation) {
            Ordering::Greater => true,
            Ordering::Equal if known.boot == own.boot => !has(Some(durable_seq)),
            Ordering::Equal => {
                why == BootRejection::OriginalRunning || !has(own.final_seq(known.boot))
            }
            Ordering::Less => why == BootRejection::OriginalRunning,
        };
        if known.node != self.node || !holds {
            return false;
        }
        self.superseded.get_or_insert(Superseded { by, known, why });
        true
    }

    /// Returns the refusal that fenced this node, if any.
    pub fn superseded(&self) -> Option<Superseded> {
        self.superseded
    }
}

/// Returns how many other nodes must acknowledge a boot before the node joins majority decisions
/// among `replicas` nodes, `others` of which are not the node itself. That many intersect every
/// majority that the node may have been part of.
pub fn acks_needed(replicas: usize, others: usize) -> usize {
    let quorum = replicas / 2 + 1;
    (replicas + 1 - quorum).min(others)
}

#[cfg(test)]
mod tests;
