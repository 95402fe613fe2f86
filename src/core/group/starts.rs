//! What a node knows of the starts of its own and of the other members, so that state which is used again after others have
//! gone on from it is found out: rules 16 to 20 of the replication protocol, which has the reasons.
//!
//! A *start* has a random name that is durable before anything leaves under it. A node that begins makes a new one, unless a
//! witness proves that nothing was lost ([`OwnStarts::begin`]). Its *marks* count its durable batches. Everybody remembers the
//! start and the marks of the others. Pure; the node has one [`Starts`], which links, store and actors share.
//!
//! **A link** says [`Starts::introduce`] in its handshake, and asks [`Starts::judge`] about what the other side says:
//!
//! - `Same`: the link may stand.
//! - `Later`, with nothing or a start on record: if there is one, first ask whether that one still runs ([`Starts::is_own`]
//!   answers it there); if it does, refuse with [`StartFlaw::Runs`]. Else [`Starts::note`].
//! - `Refused`: tell the other side, which gives it to [`Starts::refused_by`]. From then on it takes no part.
//! - `Overtaken`: no link now.
//!
//! It says that it has taken note once [`Starts::is_kept`]; the other side hands that to [`Starts::noted_by`]. Each batch of
//! frames carries its sender's marks, for [`Starts::hear`], and the [`Starts::changes`] of starts since the last batch, for
//! [`Starts::hear_of`]; both come before the frames. A beat carries the changed marks of others too.
//!
//! **The store** adds all [`Starts::changes`] since [`Starts::written`] to a batch that it writes anyway, or at once if a link
//! waits for it, and then says [`Starts::on_written`].
//!
//! **The registers** are told which nodes have another start now (what `note` and `hear_of` return), before anything else that
//! comes over that link, and who has taken note of this one ([`Starts::noted`]). [`notes_needed`] says how many that must be.
//! The same holds for the log, with the voters in place of the replicas.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use serde::{Deserialize, Serialize};

use crate::model::node_id::NodeId;

mod own;

pub use own::{Beginning, EndedStart, OwnStarts, PAST_MAX, Witness};

/// The most nodes without a seat that are remembered: they are on their way in, or have left.
const STRANGERS_MAX: usize = 2_000;

/// How far a node's state has got: the number of the last durable batch of its store, and of its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Marks {
    /// Of the store.
    pub kept: u64,
    /// Of the log.
    pub logged: u64,
}

impl Marks {
    /// Tells whether a state of these marks has all that one of the other marks has.
    pub fn reach(self, other: Self) -> bool {
        self.kept >= other.kept && self.logged >= other.logged
    }

    fn or(self, other: Self) -> Self {
        Self { kept: self.kept.max(other.kept), logged: self.logged.max(other.logged) }
    }
}

/// What a node says of itself when a link is made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Introduction {
    /// Its claim.
    pub claim: u64,
    /// The name of its start.
    pub start: u64,
    /// How many starts it had before under this claim.
    pub count: u64,
    /// The last of them, oldest first, at most [`PAST_MAX`].
    pub past: Vec<EndedStart>,
    /// How far it is. Read after the other side's hello has come: see [`Starts::judge`].
    pub marks: Marks,
}

impl Introduction {
    /// Of two nodes that hold one key, one is a copy of the other, and only one may go on. Tells whether this one does: the one that
    /// the other has begun from, as it still runs; where both have begun from a third one, the one that has got further.
    pub fn outlasts(&self, other: &Self) -> bool {
        let begun_from = |it: &Self, start| it.past.iter().any(|ended| ended.start == start);
        let rank = |it: &Self| (it.claim, it.marks.kept, it.marks.logged, it.start);
        match (begun_from(other, self.start), begun_from(self, other.start)) {
            (true, false) => true,
            (false, true) => false,
            _ => rank(self) >= rank(other),
        }
    }

    /// What is remembered of the node that says this.
    pub fn known_of(&self, node: NodeId) -> KnownStart {
        let &Self { claim, start, count, marks, .. } = self;
        KnownStart { node, claim, start, count, marks }
    }
}

/// What is remembered of a node. So it lies on disk, and so it is passed on to others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownStart {
    /// The node.
    pub node: NodeId,
    /// Its claim. What is known of an earlier claim does not count for a later one: the node began empty (rule 13).
    pub claim: u64,
    /// Its start.
    pub start: u64,
    /// How many it had before under this claim.
    pub count: u64,
    /// How far it has got, as far as anybody has said.
    pub marks: Marks,
}

impl KnownStart {
    /// Orders what is said of one node. More starts are no proof that it is the right one.
    fn order(&self) -> (u64, u64) {
        (self.claim, self.count)
    }
}

/// What is wrong with a start that is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StartFlaw {
    /// The start on record is not in its past.
    #[error("its state is from before another start of this node, or a copy")]
    Unknown,
    /// Its state ends before what it has said itself.
    #[error("its state is older than what it has acknowledged")]
    Older,
    /// The start on record still runs.
    #[error("the node that it is a copy of still runs")]
    Runs,
}

/// A start that takes no part any more, and how that is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Superseded {
    /// The node that has refused it.
    pub by: NodeId,
    /// What that node has on record of this one.
    pub known: KnownStart,
    /// Why it was refused.
    pub why: StartFlaw,
}

/// What a node is to do with another one that introduces itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartVerdict {
    /// It is the start on record.
    Same,
    /// It follows the one on record, or there is none. It may be noted once the one on record does not answer any more.
    Later(Option<KnownStart>),
    /// It is not the node that others have gone on with.
    Refused(KnownStart, StartFlaw),
    /// It is the start on record, and somebody else knows a later one. Nothing of it counts until it is known which is right.
    Overtaken,
}

/// What has changed since a revision.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StartChanges {
    /// What is known now of nodes that are new or have changed.
    pub known: Vec<KnownStart>,
    /// Nodes that are not remembered any more.
    pub forgotten: Vec<NodeId>,
    /// The revision that this leads to.
    pub revision: u64,
}

/// Which changes are meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangesOf {
    /// Another start alone: what goes before the frames of a batch.
    Starts,
    /// Marks too: what is written, and what a beat carries.
    All,
}

#[derive(Debug, Clone)]
struct Memory {
    known: KnownStart,
    /// What each of the others has said that is above the order of `known` at that time. It is a reason to wait, and never takes
    /// the place of what is remembered: they may know less.
    said: BTreeMap<NodeId, (u64, u64)>,
    /// When the start last changed, and when anything did.
    start_changed: u64,
    changed: u64,
    /// The claim under which it has a seat in the group.
    seat: Option<u64>,
    /// Whether it has said, over the link that stands, which starts it has on record.
    has_spoken: bool,
}

impl Memory {
    fn highest(&self) -> (u64, u64) {
        self.said.values().copied().max().unwrap_or_default().max(self.known.order())
    }

    /// Tells whether somebody else knows a later start.
    fn is_overtaken(&self) -> bool {
        self.highest() > self.known.order()
    }
}

/// The starts of a node and of those that it knows.
#[derive(Debug, Clone)]
pub struct Starts {
    node: NodeId,
    own: OwnStarts,
    superseded: Option<Superseded>,
    known: BTreeMap<NodeId, Memory>,
    /// Not yet deleted on disk, with the revision in which they were forgotten.
    forgotten: BTreeMap<NodeId, u64>,
    revision: u64,
    /// That of the last change of a start.
    starts_revision: u64,
    written: u64,
}

impl Starts {
    /// Takes what is on disk: the node's own record, and what it remembers of others.
    pub fn new(node: NodeId, own: OwnStarts, known: impl IntoIterator<Item = KnownStart>) -> Self {
        let memory = |known: KnownStart| Memory {
            known,
            said: BTreeMap::new(),
            start_changed: 1,
            changed: 1,
            seat: None,
            has_spoken: false,
        };
        let others = known.into_iter().filter(|known| known.node != node);
        Self {
            node,
            own,
            superseded: None,
            known: others.map(|known| (known.node, memory(known))).collect(),
            forgotten: BTreeMap::new(),
            revision: 1,
            starts_revision: 1,
            written: 1,
        }
    }

    /// The node's own record.
    pub fn own(&self) -> &OwnStarts {
        &self.own
    }

    /// Goes on under another claim. The new record is durable before this is called. Links that were made under the old claim
    /// are closed: the others have to take note anew. The members of the last group stay on record: one of them that is put back may
    /// ask this node, and must not find that it has forgotten.
    pub fn move_to(&mut self, claim: u64) {
        self.own = self.own.under(claim);
        self.known.values_mut().for_each(|memory| memory.seat = None);
    }

    /// What this node says of itself, with the marks that are durable now.
    pub fn introduce(&self, marks: Marks) -> Introduction {
        self.own.introduce(marks)
    }

    /// Tells whether this is the start that runs here: the answer to whoever has it on record and meets another one.
    pub fn is_own(&self, claim: u64, start: u64) -> bool {
        self.superseded.is_none() && (claim, start) == (self.own.claim, self.own.start)
    }

    /// What is remembered of a node.
    pub fn on_record(&self, node: NodeId) -> Option<KnownStart> {
        self.known.get(&node).map(|memory| memory.known)
    }

    /// Looks at what another node says of itself. `then`: what was on record of it when this side's hello left. The other
    /// side has read its marks after that, so they cannot be lower, unless it was put back while it ran.
    pub fn judge(
        &self,
        node: NodeId,
        said: &Introduction,
        then: Option<KnownStart>,
    ) -> StartVerdict {
        let Some(memory) = self.known.get(&node) else { return StartVerdict::Later(None) };
        let known = memory.known;
        if said.claim > known.claim {
            return StartVerdict::Later(Some(known));
        }
        let refused = |why| StartVerdict::Refused(known, why);
        if said.claim < known.claim {
            return refused(StartFlaw::Unknown);
        }
        if said.start == known.start {
            let then = then.filter(|then| then.claim == said.claim);
            return match then {
                Some(then) if !said.marks.reach(then.marks) => refused(StartFlaw::Older),
                _ if memory.is_overtaken() => StartVerdict::Overtaken,
                _ => StartVerdict::Same,
            };
        }
        match said.past.iter().rev().find(|ended| ended.start == known.start) {
            Some(ended) if ended.marks.reach(known.marks) => StartVerdict::Later(Some(known)),
            Some(_) => refused(StartFlaw::Older),
            None => refused(StartFlaw::Unknown),
        }
    }

    /// Takes note of a start that [`judge`](Self::judge) has called later. Returns true if it takes the place of another one:
    /// then answers of the node may have been counted that do not count any more.
    pub fn note(&mut self, node: NodeId, said: &Introduction) -> bool {
        self.remember(said.known_of(node))
    }

    fn remember(&mut self, known: KnownStart) -> bool {
        self.revision += 1;
        self.starts_revision = self.revision;
        let (node, revision) = (known.node, self.revision);
        self.forgotten.remove(&node);
        // What it said before, it says again if it still holds.
        self.forget_what_was_said_by(node);
        let before = self.known.remove(&node);
        let memory = Memory {
            known,
            seat: before.as_ref().and_then(|before| before.seat),
            has_spoken: false,
            start_changed: revision,
            changed: revision,
            said: before.as_ref().map(|before| before.said.clone()).unwrap_or_default(),
        };
        self.known.insert(node, memory);
        if before.is_none() {
            self.forget_a_stranger(node);
        }
        before.is_some()
    }

    /// Hears how far a node has got, over a link that was made under this start. False: it is not the one that counts (any
    /// more), and nothing else that comes over that link does.
    pub fn hear(&mut self, node: NodeId, claim: u64, start: u64, marks: Marks) -> bool {
        let Some(memory) = self.known.get_mut(&node) else { return false };
        if (claim, start) != (memory.known.claim, memory.known.start) || memory.is_overtaken() {
            return false;
        }
        let known = &mut memory.known;
        if !known.marks.reach(marks) {
            known.marks = known.marks.or(marks);
            self.revision += 1;
            memory.changed = self.revision;
        }
        true
    }

    /// Hears what another member knows of others. Returns those that have a later start than was known here: answers of theirs
    /// that were counted may be of an older one, and what comes over their links does not count any more. The word of a member
    /// ends with its start, or with [`end_words`](Self::end_words).
    pub fn hear_of(&mut self, by: NodeId, others: &[KnownStart]) -> BTreeSet<NodeId> {
        let mut overtaken = BTreeSet::new();
        let this = self.node;
        if let Some(speaker) = self.known.get_mut(&by) {
            // Over a new link it says all that it knows, and that is this node at least.
            speaker.has_spoken |= !others.is_empty();
        }
        for said in others.iter().filter(|said| said.node != this) {
            let Some(memory) = self.known.get_mut(&said.node) else {
                self.remember(*said);
                continue;
            };
            let known = &mut memory.known;
            if (said.claim, said.start) == (known.claim, known.start) {
                if !known.marks.reach(said.marks) {
                    known.marks = known.marks.or(said.marks);
                    self.revision += 1;
                    memory.changed = self.revision;
                }
            } else if said.order() > memory.highest() {
                memory.said.insert(by, said.order());
                overtaken.insert(said.node);
            } else if said.order() > memory.known.order() {
                memory.said.insert(by, said.order());
            }
        }
        overtaken
    }

    /// Ends the words of members that are out of reach, about each node of which a majority of the voters, the node itself with them, is
    /// known to have no later start on record: so none has come in. Returns these members: what they have answered before that does
    /// not count any more. Over the next link they say it all again.
    pub fn end_words(
        &mut self,
        voters: &BTreeSet<NodeId>,
        is_reached: impl Fn(NodeId) -> bool,
    ) -> BTreeSet<NodeId> {
        for (node, memory) in &mut self.known {
            memory.has_spoken &= is_reached(*node);
        }
        let mut ended = BTreeSet::new();
        if !self.known.values().any(Memory::is_overtaken) {
            return ended;
        }
        let heard = self.known.iter().filter(|(_, memory)| memory.has_spoken);
        let heard: BTreeSet<_> = heard.map(|(node, _)| *node).chain([self.node]).collect();
        for (node, memory) in self.known.iter_mut().filter(|(_, memory)| memory.is_overtaken()) {
            let order = memory.known.order();
            memory.said.retain(|_, said| *said > order);
            let knows_none = |voter: &&NodeId| {
                *voter == node || (heard.contains(voter) && !memory.said.contains_key(voter))
            };
            if voters.iter().filter(knows_none).count() * 2 > voters.len() {
                ended.extend(memory.said.keys().filter(|by| !heard.contains(by)));
                memory.said.retain(|by, _| heard.contains(by));
            }
        }
        ended
    }

    /// Says who has a seat in the group now, and under which claim. What a member has said of others ends with its seat. How far it had
    /// got is remembered, as of any stranger: an older copy of it may still take itself for a voter.
    pub fn seat(&mut self, seats: &BTreeMap<NodeId, u64>) {
        let is_gone = |(node, memory): (&NodeId, &Memory)| {
            let is_lost = memory.seat.is_some_and(|claim| claim >= memory.known.claim);
            (is_lost && !seats.contains_key(node)).then_some(*node)
        };
        for node in self.known.iter().filter_map(is_gone).collect::<Vec<_>>() {
            self.forget_what_was_said_by(node);
        }
        for (node, memory) in &mut self.known {
            memory.seat = seats.get(node).copied();
        }
    }

    fn forget_what_was_said_by(&mut self, node: NodeId) {
        for memory in self.known.values_mut() {
            memory.said.remove(&node);
        }
    }

    fn forget(&mut self, node: NodeId) {
        self.forget_what_was_said_by(node);
        self.revision += 1;
        self.known.remove(&node);
        self.forgotten.insert(node, self.revision);
        // If the disk takes nothing for long, some records stay there. They are read again at the next start.
        if self.forgotten.len() > STRANGERS_MAX {
            self.forgotten.pop_first();
        }
    }

    /// Makes room for a newcomer: of those without a seat, the one that has been silent for the longest time goes.
    fn forget_a_stranger(&mut self, newcomer: NodeId) {
        let strangers = self.known.iter().filter(|(_, memory)| memory.seat.is_none());
        if strangers.clone().count() > STRANGERS_MAX {
            let others = strangers.filter(|(node, _)| **node != newcomer);
            if let Some(node) =
                others.min_by_key(|(_, memory)| memory.changed).map(|(node, _)| *node)
            {
                self.forget(node);
            }
        }
    }

    /// The number of the last change of what is known of others. Cheap: a link asks it for every batch.
    pub fn revision(&self, of: ChangesOf) -> u64 {
        match of {
            ChangesOf::Starts => self.starts_revision,
            ChangesOf::All => self.revision,
        }
    }

    /// Tells whether the start on record of a node is on disk here.
    pub fn is_kept(&self, node: NodeId) -> bool {
        self.known.get(&node).is_some_and(|memory| memory.start_changed <= self.written)
    }

    /// The revision that is on disk.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// What has changed after a revision. 0 = all.
    pub fn changes(&self, since: u64, of: ChangesOf) -> StartChanges {
        let is_new = |memory: &&Memory| match of {
            ChangesOf::Starts => memory.start_changed > since,
            ChangesOf::All => memory.changed > since,
        };
        let forgotten = self.forgotten.iter().filter(|(_, revision)| **revision > since);
        StartChanges {
            known: self.known.values().filter(is_new).map(|memory| memory.known).collect(),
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
    pub fn noted_by(&mut self, node: NodeId, claim: u64, start: u64) -> bool {
        (claim, start) == (self.own.claim, self.own.start) && self.own.noted.insert(node)
    }

    /// Who has taken note of this start. `None` = nobody has to: it is the first one under its claim.
    pub fn noted(&self) -> Option<&BTreeSet<NodeId>> {
        (self.own.count > 0).then_some(&self.own.noted)
    }

    /// A member of the group has refused this node. Returns false if its reason does not hold for the state that is here, as
    /// after a start that was noted meanwhile; else this node takes no part any more: no promise, acceptance, vote, lead or note
    /// of others. `marks`: those that are durable here.
    pub fn refused_by(
        &mut self,
        by: NodeId,
        known: KnownStart,
        why: StartFlaw,
        marks: Marks,
    ) -> bool {
        let own = &self.own;
        let has = |end: Option<Marks>| end.is_some_and(|end| end.reach(known.marks));
        let holds = match known.claim.cmp(&own.claim) {
            Ordering::Greater => true,
            Ordering::Equal if known.start == own.start => !has(Some(marks)),
            Ordering::Equal => why == StartFlaw::Runs || !has(own.ended(known.start)),
            Ordering::Less => why == StartFlaw::Runs,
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
pub fn notes_needed(replicas: usize, others: usize) -> usize {
    let quorum = replicas / 2 + 1;
    (replicas + 1 - quorum).min(others)
}

#[cfg(test)]
mod tests;
