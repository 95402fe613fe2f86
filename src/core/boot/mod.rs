//! What a node knows of the starts of its own and of the other members, so that state which is used again after others have
//! gone on from it is found out: rules 16 to 20 of the replication protocol, which has the reasons.
//!
//! A *start* has a random name that is durable before anything leaves under it. A node that begins makes a new one, unless a
//! witness proves that nothing was lost ([`BootHistory::classify`]). Its *marks* count its durable batches. Everybody remembers the
//! start and the marks of the others. Pure; the node has one [`Starts`], which links, store and actors share.
//!
//! **A link** says [`Starts::introduce`] in its handshake, and asks [`Starts::verify`] about what the other side says:
//!
//! - `Same`: the link may stand.
//! - `Later`, with nothing or a start on record: if there is one, first ask whether that one still runs ([`Starts::is_own`]
//!   answers it there); if it does, refuse with [`BootRejection::OriginalRunning`]. Else [`Starts::acknowledge`].
//! - `Refused`: tell the other side, which gives it to [`Starts::refused_by`]. From then on it takes no part.
//! - `Overtaken`: no link now.
//!
//! It says that it has taken note once [`Starts::is_persisted`]; the other side hands that to [`Starts::acknowledged_by`]. Each batch of
//! frames carries its sender's marks, for [`Starts::observe`], and the [`Starts::changes`] of starts since the last batch, for
//! [`Starts::observe_reports`]; both come before the frames. A beat carries the changed marks of others too.
//!
//! **The store** adds all [`Starts::changes`] since [`Starts::written`] to a batch that it writes anyway, or at once if a link
//! waits for it, and then says [`Starts::on_written`].
//!
//! **The registers** are told which nodes have another start now (what `acknowledge` and `observe_reports` return), before anything else that
//! comes over that link, and who has taken note of this one ([`Starts::acknowledgers`]). [`acks_needed`] says how many that must be.
//! The same holds for the log, with the voters in place of the replicas.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use serde::{Deserialize, Serialize};

use crate::model::node_id::NodeId;

mod history;

pub use history::{BootHistory, BootKind, BootMarker, EndedBoot, HISTORY_MAX};

/// The most nodes without a seat that are remembered: they are on their way in, or have left.
const NON_MEMBERS_MAX: usize = 2_000;

/// How far a node's state has got: the number of the last durable batch of its store, and of its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DurableSeq {
    /// Of the store.
    #[serde(rename = "kept")]
    pub store: u64,
    /// Of the log.
    #[serde(rename = "logged")]
    pub log: u64,
}

impl DurableSeq {
    /// Tells whether a state of these marks has all that one of the other marks has.
    pub fn covers(self, other: Self) -> bool {
        self.store >= other.store && self.log >= other.log
    }

    fn merged(self, other: Self) -> Self {
        Self { store: self.store.max(other.store), log: self.log.max(other.log) }
    }
}

/// What a node says of itself when a link is made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootIntroduction {
    /// Its claim.
    pub incarnation: u64,
    /// The name of its start.
    pub boot: u64,
    /// How many starts it had before under this claim.
    pub count: u64,
    /// The last of them, oldest first, at most [`HISTORY_MAX`].
    pub history: Vec<EndedBoot>,
    /// How far it is. Read after the other side's hello has come: see [`Starts::verify`].
    pub durable_seq: DurableSeq,
}

impl BootIntroduction {
    /// Of two nodes that hold one key, one is a copy of the other, and only one may go on. Tells whether this one does: the one that
    /// the other has begun from, as it still runs; where both have begun from a third one, the one that has got further.
    pub fn supersedes(&self, other: &Self) -> bool {
        let begun_from = |it: &Self, boot| it.history.iter().any(|ended| ended.boot == boot);
        let rank = |it: &Self| (it.incarnation, it.durable_seq.store, it.durable_seq.log, it.boot);
        match (begun_from(other, self.boot), begun_from(self, other.boot)) {
            (true, false) => true,
            (false, true) => false,
            _ => rank(self) >= rank(other),
        }
    }

    /// What is remembered of the node that says this.
    pub fn to_record(&self, node: NodeId) -> BootRecord {
        let &Self { incarnation, boot, count, durable_seq, .. } = self;
        BootRecord { node, incarnation, boot, count, durable_seq }
    }
}

/// What is remembered of a node. So it lies on disk, and so it is passed on to others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootRecord {
    /// The node.
    pub node: NodeId,
    /// Its claim. What is known of an earlier claim does not count for a later one: the node began empty (rule 13).
    pub incarnation: u64,
    /// Its start.
    pub boot: u64,
    /// How many it had before under this claim.
    pub count: u64,
    /// How far it has got, as far as anybody has said.
    pub durable_seq: DurableSeq,
}

impl BootRecord {
    /// Orders what is said of one node. More starts are no proof that it is the right one.
    fn rank(&self) -> (u64, u64) {
        (self.incarnation, self.count)
    }
}

/// What is wrong with a start that is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BootRejection {
    /// The start on record is not in its past.
    #[error("its state is from before another start of this node, or a copy")]
    Unknown,
    /// Its state ends before what it has said itself.
    #[error("its state is older than what it has acknowledged")]
    RolledBack,
    /// The start on record still runs.
    #[error("the node that it is a copy of still runs")]
    OriginalRunning,
}

/// A start that takes no part any more, and how that is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Superseded {
    /// The node that has refused it.
    pub by: NodeId,
    /// What that node has on record of this one.
    pub known: BootRecord,
    /// Why it was refused.
    pub why: BootRejection,
}

/// What a node is to do with another one that introduces itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BootVerdict {
    /// It is the start on record.
    Same,
    /// It follows the one on record, or there is none. It may be noted once the one on record does not answer any more.
    Later(Option<BootRecord>),
    /// It is not the node that others have gone on with.
    Refused(BootRecord, BootRejection),
    /// It is the start on record, and somebody else knows a later one. Nothing of it counts until it is known which is right.
    Overtaken,
}

/// What has changed since a revision.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BootChanges {
    /// What is known now of nodes that are new or have changed.
    pub known: Vec<BootRecord>,
    /// Nodes that are not remembered any more.
    pub forgotten: Vec<NodeId>,
    /// The revision that this leads to.
    pub revision: u64,
}

/// Which changes are meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeFilter {
    /// Another start alone: what goes before the frames of a batch.
    Boots,
    /// Marks too: what is written, and what a beat carries.
    All,
}

#[derive(Debug, Clone)]
struct PeerBootState {
    known: BootRecord,
    /// What each of the others has said that is above the order of `known` at that time. It is a reason to wait, and never takes
    /// the place of what is remembered: they may know less.
    reports: BTreeMap<NodeId, (u64, u64)>,
    /// When the start last changed, and when anything did.
    boot_changed: u64,
    changed: u64,
    /// The claim under which it has a seat in the group.
    member_incarnation: Option<u64>,
    /// Whether it has said, over the link that stands, which starts it has on record.
    has_reported: bool,
}

impl PeerBootState {
    fn highest(&self) -> (u64, u64) {
        self.reports.values().copied().max().unwrap_or_default().max(self.known.rank())
    }

    /// Tells whether somebody else knows a later start.
    fn is_overtaken(&self) -> bool {
        self.highest() > self.known.rank()
    }
}

/// The starts of a node and of those that it knows.
#[derive(Debug, Clone)]
pub struct BootRegistry {
    node: NodeId,
    own: BootHistory,
    superseded: Option<Superseded>,
    known: BTreeMap<NodeId, PeerBootState>,
    /// Not yet deleted on disk, with the revision in which they were forgotten.
    forgotten: BTreeMap<NodeId, u64>,
    revision: u64,
    /// That of the last change of a start.
    boots_revision: u64,
    written: u64,
}

impl BootRegistry {
    /// Takes what is on disk: the node's own record, and what it remembers of others.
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

    /// The node's own record.
    pub fn own(&self) -> &BootHistory {
        &self.own
    }

    /// Goes on under another claim. The new record is durable before this is called. Links that were made under the old claim
    /// are closed: the others have to take note anew. The members of the last group stay on record: one of them that is put back may
    /// ask this node, and must not find that it has forgotten.
    pub fn set_incarnation(&mut self, incarnation: u64) {
        self.own = self.own.with_incarnation(incarnation);
        self.known.values_mut().for_each(|peer| peer.member_incarnation = None);
    }

    /// What this node says of itself, with the marks that are durable now.
    pub fn introduce(&self, durable_seq: DurableSeq) -> BootIntroduction {
        self.own.introduce(durable_seq)
    }

    /// Tells whether this is the start that runs here: the answer to whoever has it on record and meets another one.
    pub fn is_own(&self, incarnation: u64, boot: u64) -> bool {
        self.superseded.is_none() && (incarnation, boot) == (self.own.incarnation, self.own.boot)
    }

    /// What is remembered of a node.
    pub fn record(&self, node: NodeId) -> Option<BootRecord> {
        self.known.get(&node).map(|peer| peer.known)
    }

    /// Looks at what another node says of itself. `record_at_hello`: what was on record of it when this side's hello left. The other
    /// side has read its marks after that, so they cannot be lower, unless it was put back while it ran.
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

    /// Takes note of a start that [`verify`](Self::judge) has called later. Returns true if it takes the place of another one:
    /// then answers of the node may have been counted that do not count any more.
    pub fn acknowledge(&mut self, node: NodeId, reported: &BootIntroduction) -> bool {
        self.remember(reported.to_record(node))
    }

    fn remember(&mut self, known: BootRecord) -> bool {
        self.revision += 1;
        self.boots_revision = self.revision;
        let (node, revision) = (known.node, self.revision);
        self.forgotten.remove(&node);
        // What it said before, it says again if it still holds.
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

    /// Hears how far a node has got, over a link that was made under this start. False: it is not the one that counts (any
    /// more), and nothing else that comes over that link does.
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

    /// Hears what another member knows of others. Returns those that have a later start than was known here: answers of theirs
    /// that were counted may be of an older one, and what comes over their links does not count any more. The word of a member
    /// ends with its start, or with [`expire_reports`](Self::end_words).
    pub fn observe_reports(&mut self, by: NodeId, others: &[BootRecord]) -> BTreeSet<NodeId> {
        let mut overtaken = BTreeSet::new();
        let this = self.node;
        if let Some(reporter) = self.known.get_mut(&by) {
            // Over a new link it says all that it knows, and that is this node at least.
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

    /// Ends the words of members that are out of reach, about each node of which a majority of the voters, the node itself with them, is
    /// known to have no later start on record: so none has come in. Returns these members: what they have answered before that does
    /// not count any more. Over the next link they say it all again.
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

    /// Says who has a seat in the group now, and under which claim. What a member has said of others ends with its seat. How far it had
    /// got is remembered, as of any stranger: an older copy of it may still take itself for a voter.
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
        // If the disk takes nothing for long, some records stay there. They are read again at the next start.
        if self.forgotten.len() > NON_MEMBERS_MAX {
            self.forgotten.pop_first();
        }
    }

    /// Makes room for a newcomer: of those without a seat, the one that has been silent for the longest time goes.
    fn evict_non_member(&mut self, newcomer: NodeId) {
        let non_members = self.known.iter().filter(|(_, peer)| peer.member_incarnation.is_none());
        if non_members.clone().count() > NON_MEMBERS_MAX {
            let others = non_members.filter(|(node, _)| **node != newcomer);
            if let Some(node) = others.min_by_key(|(_, peer)| peer.changed).map(|(node, _)| *node) {
                self.forget(node);
            }
        }
    }

    /// The number of the last change of what is known of others. Cheap: a link asks it for every batch.
    pub fn revision(&self, of: ChangeFilter) -> u64 {
        match of {
            ChangeFilter::Boots => self.boots_revision,
            ChangeFilter::All => self.revision,
        }
    }

    /// Tells whether the start on record of a node is on disk here.
    pub fn is_persisted(&self, node: NodeId) -> bool {
        self.known.get(&node).is_some_and(|peer| peer.boot_changed <= self.written)
    }

    /// The revision that is on disk.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// What has changed after a revision. 0 = all.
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

    /// All changes up to this revision are on disk.
    pub fn on_written(&mut self, revision: u64) {
        self.written = self.written.max(revision);
        self.forgotten.retain(|_, forgotten| *forgotten > revision);
    }

    /// Another node says that it has durably taken note of this start, or nobody has reached it for `group.quorumLossGrace`,
    /// which counts as if it had. True: the own record has changed. It is written some time, so that the next process that goes on
    /// under this start need not ask again.
    pub fn acknowledged_by(&mut self, node: NodeId, incarnation: u64, boot: u64) -> bool {
        (incarnation, boot) == (self.own.incarnation, self.own.boot)
            && self.own.acknowledgers.insert(node)
    }

    /// Who has taken note of this start. `None` = nobody has to: it is the first one under its claim.
    pub fn acknowledgers(&self) -> Option<&BTreeSet<NodeId>> {
        (self.own.count > 0).then_some(&self.own.acknowledgers)
    }

    /// A member of the group has refused this node. Returns false if its reason does not hold for the state that is here, as
    /// after a start that was noted meanwhile; else this node takes no part any more: no promise, acceptance, vote, lead or note
    /// of others. `durable_seq`: those that are durable here.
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

    /// Set once this node has been told that it is not the one that the others have gone on with.
    pub fn superseded(&self) -> Option<Superseded> {
        self.superseded
    }
}

/// Returns how many others must have taken note of a node's start before it takes part in what `replicas` nodes decide by
/// majority, `others` of whom are not the node itself: as many as are sure to have one of every majority that it can have
/// been in.
pub fn acks_needed(replicas: usize, others: usize) -> usize {
    let quorum = replicas / 2 + 1;
    (replicas + 1 - quorum).min(others)
}

#[cfg(test)]
mod tests;
