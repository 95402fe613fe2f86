//! The group table: who is in a group, in which configuration, with which settings. Pure: the log decides the order of
//! commands, every member applies the same ones to the same state.
//!
//! Configurations follow rules 3, 9, 14 and 15 of the replication protocol: stable, joint, stable, one change at a time, the
//! last thousand kept.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use crate::{
    group::{Member, ReplicationFactorError, SettingChange, Settings},
    home::HomeEpoch,
    model::node_id::NodeId,
    world::{Position, World},
};

/// How many configurations are kept for members that are behind (rule 15).
pub const CHAIN_MAX: usize = 1_000;

/// A member of the table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MemberEntry {
    /// What it is and where it can be reached.
    pub member: Member,
    /// The member's claim: the number under which it asked this group, and only this one, for a place.
    pub incarnation: u64,
    /// Whether it was started as a super-peer.
    pub permanent: bool,
}

/// A group, and the claim under which a node is its member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupIncarnation {
    /// The group.
    pub group: String,
    /// The claim.
    pub incarnation: u64,
}

/// Who keeps the objects: one configuration of the group, numbered by its epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "EncodedConfiguration", into = "EncodedConfiguration")]
pub struct Configuration {
    /// Its number.
    pub epoch: u64,
    /// The members, or in a joint configuration the new ones.
    pub members: BTreeSet<NodeId>,
    /// How many of them keep each object.
    pub replication_factor: u32,
    /// In a joint configuration, what it comes from.
    pub old: Option<OldConfiguration>,
    /// `None` = the group is alone: it knows of no other one, and objects are born in it without asking anybody. Else it is open, and
    /// its registers may have forgotten what they had, promised or refused up to this number (home rule 9).
    pub federated: Option<HomeEpoch>,
}

/// A configuration as it is written: that of a group that is alone as it was before groups knew of each other.
#[derive(Serialize, Deserialize)]
struct EncodedConfiguration {
    epoch: u64,
    members: BTreeSet<NodeId>,
    replication_factor: u32,
    rest: EncodedKind,
}

/// The order is that of the encoding: an option of what a joint configuration comes from came first.
#[derive(Serialize, Deserialize)]
enum EncodedKind {
    Stable,
    Joint(OldConfiguration),
    Federated(HomeEpoch, Option<OldConfiguration>),
}

impl From<Configuration> for EncodedConfiguration {
    fn from(configuration: Configuration) -> Self {
        let Configuration { epoch, members, replication_factor, old, federated } = configuration;
        let rest = match (federated, old) {
            (None, None) => EncodedKind::Stable,
            (None, Some(old)) => EncodedKind::Joint(old),
            (Some(floor), old) => EncodedKind::Federated(floor, old),
        };
        Self { epoch, members, replication_factor, rest }
    }
}

impl From<EncodedConfiguration> for Configuration {
    fn from(written: EncodedConfiguration) -> Self {
        let EncodedConfiguration { epoch, members, replication_factor, rest } = written;
        let (federated, old) = match rest {
            EncodedKind::Stable => (None, None),
            EncodedKind::Joint(old) => (None, Some(old)),
            EncodedKind::Federated(floor, old) => (Some(floor), old),
        };
        Self { epoch, members, replication_factor, old, federated }
    }
}

/// The configuration that a joint one comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldConfiguration {
    /// Its members, the lost ones included.
    pub members: BTreeSet<NodeId>,
    /// Its replication factor.
    pub replication_factor: u32,
    /// Which of them are lost (rule 14). A majority is still one of all: what has it left needs no force.
    pub lost: BTreeSet<NodeId>,
}

/// The table of one group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GroupTable {
    /// The group's name, unique to its founding.
    pub name: String,
    /// Every node that the present configuration names, old members of a joint one included.
    pub entries: BTreeMap<NodeId, MemberEntry>,
    /// The last configurations, oldest first; never empty.
    pub chain: VecDeque<Configuration>,
    /// Who has finished the rescan of the present joint configuration; empty in a stable one.
    pub acknowledged: BTreeSet<NodeId>,
    /// What clients may change for the whole group.
    pub settings: Settings,
    /// The most members that the group may have.
    pub capacity: u32,
    /// Who led the group when the last entry was written.
    pub super_peer: NodeId,
    /// The group's site: where its super-peer stands, or stood. Its cell is what is nearer to it than to the others.
    pub site: Position,
    /// How many changes were forced (rule 14).
    pub forced: u64,
    /// Set once the group is no more; names the group that its members were sent to.
    pub dissolved: Option<Dissolved>,
    /// The members that nobody reaches while a change is under way, each with the number of its mark. Nobody lets them take part (rule
    /// 14). Stands last: what an earlier version has kept ends before it.
    pub unreachable: BTreeMap<NodeId, u64>,
    /// Whether the holders of its objects know of all that it has. Until then it may be the home of any object. As `unreachable`, it is not in
    /// what an earlier version has kept.
    pub is_published: bool,
    /// The world that its members stand in; `None` in what an earlier version has kept.
    pub world: Option<World>,
    /// Set while the group ends (home rule 19): the group where its objects go. It, too, is not in what an earlier version has kept.
    pub draining_into: Option<String>,
}

/// The end of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dissolved {
    /// The group that the members are to join, if one was named.
    pub into: Option<String>,
}

/// An entry of the group's log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum TableCommand {
    /// Adds and removes members as one change. Removals name the claim that ends, so that a late one removes no newcomer.
    Change {
        /// Who comes.
        add: Vec<MemberEntry>,
        /// Who goes, and under which claim it had come.
        remove: Vec<(NodeId, u64)>,
    },
    /// A member has finished the rescan that this joint epoch needs.
    Acknowledge {
        /// The member.
        node: NodeId,
        /// The joint epoch.
        epoch: u64,
    },
    /// Goes on from a joint epoch that cannot end by itself (rule 14): these nodes are lost. Another joint epoch follows
    /// without them. Counted if objects may have lost their majority.
    Force {
        /// The joint epoch.
        epoch: u64,
        /// Who is lost, of the old members and of the new ones.
        lost: BTreeSet<NodeId>,
        /// Who leads, and stays.
        by: NodeId,
    },
    /// Changes a setting for the whole group.
    Set(SettingChange),
    /// A member has other addresses or another position.
    UpdateMember {
        /// What it is now.
        member: Member,
        /// Under which claim it is here.
        incarnation: u64,
    },
    /// A new super-peer has taken over.
    SetSuperPeer {
        /// The super-peer.
        node: NodeId,
    },
    /// Ends the group.
    Dissolve {
        /// The group that the members are to join, if one is named.
        into: Option<String>,
    },
    /// While a change is under way: these members are silent, and all others are not (rule 14).
    MarkUnreachable {
        /// The joint epoch.
        epoch: u64,
        /// Who is silent.
        unreachable: BTreeSet<NodeId>,
        /// The number of the marks that are new. It is greater than any before.
        number: u64,
    },
    /// There are other groups: objects are born, and go, as the home rules say. Also raises the number up to which registers may be
    /// forgotten (home rule 9).
    Federate {
        /// That number.
        floor: HomeEpoch,
    },
    /// The holders of the group's objects know of all of them.
    Published,
    /// The group stands here from now on.
    SetSite {
        /// Its site.
        site: Position,
    },
    /// The group ends: it becomes no object's home any more, and gives away those that it has (home rule 19). One that is alone is
    /// dissolved at once.
    Drain {
        /// The group where they go.
        into: String,
    },
}

/// What an entry did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Applied {
    /// The table is as the entry wanted it.
    Done,
    /// It was so already.
    Unchanged,
    /// The entry was refused and changed nothing.
    Refused(TableRefusal),
}

/// Why an entry changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum TableRefusal {
    /// The group is no more.
    #[error("the group was dissolved")]
    Dissolved,
    /// A change is under way; the next one waits for its end.
    #[error("the group is between two configurations (joint epoch {epoch}) and waits for {}", format_nodes(.waits_for))]
    Joint {
        /// The joint epoch.
        epoch: u64,
        /// Whose rescan it still wants.
        waits_for: BTreeSet<NodeId>,
    },
    /// There is no room for all who come.
    #[error("the group is full: it has {members} members and takes {capacity}")]
    Full {
        /// How many there would be without those who come.
        members: u32,
        /// The most that there may be.
        capacity: u32,
    },
    /// No member would be left, or the super-peer itself would be removed while it leads.
    #[error("the super-peer stays: another one leads first, or the group is dissolved")]
    SuperPeer,
    /// Two members would share their tag, which tells apart who wrote a version.
    #[error("{node} has the same number as another member; start it with a new data directory")]
    SameTag {
        /// Who came later.
        node: NodeId,
    },
    /// The entry is about a node that is no member under that claim.
    #[error("{node} is not a member under that claim")]
    NotAMember {
        /// The node.
        node: NodeId,
    },
    /// The entry is about an epoch that is over.
    #[error("the epoch {given} is over; the group is in {epoch}")]
    StaleEpoch {
        /// The entry's epoch.
        given: u64,
        /// The present one.
        epoch: u64,
    },
    /// The replication factor is out of range.
    #[error(transparent)]
    ReplicationFactor(ReplicationFactorError),
}

/// Names nodes in a text for people.
fn format_nodes(nodes: &BTreeSet<NodeId>) -> String {
    let format_nodes: Vec<_> = nodes.iter().map(NodeId::to_string).collect();
    if format_nodes.is_empty() { "nobody".to_owned() } else { format_nodes.join(", ") }
}

impl Configuration {
    /// Returns that of a group before its first one.
    pub fn empty() -> &'static Self {
        static EMPTY: Configuration = Configuration {
            epoch: 0,
            members: BTreeSet::new(),
            replication_factor: 0,
            old: None,
            federated: None,
        };
        &EMPTY
    }

    /// Tells whether a change is under way.
    pub fn is_joint(&self) -> bool {
        self.old.is_some()
    }

    /// Tells whether the group knows of others.
    pub fn is_federated(&self) -> bool {
        self.federated.is_some()
    }

    /// Returns the number up to which registers may have been forgotten (home rule 9).
    pub fn home_floor(&self) -> HomeEpoch {
        self.federated.unwrap_or(HomeEpoch::NONE)
    }

    /// Returns every node that takes part in it, old members included.
    pub fn participants(&self) -> BTreeSet<NodeId> {
        let old = self.old.iter().flat_map(|old| old.members.difference(&old.lost));
        self.members.iter().chain(old).copied().collect()
    }

    /// Tells whether a joint configuration may end: the old members that have not finished the rescan are at most half of
    /// an old replica set (rule 9), whichever object it is the set of. Where objects may have lost their majority, nobody
    /// is missing (rule 14).
    fn can_leave_joint(&self, acknowledged: &BTreeSet<NodeId>) -> bool {
        let Some(old) = &self.old else { return false };
        let missing = self.pending_rescans(acknowledged).len() + old.lost.len();
        missing <= replica_count(&old.members, old.replication_factor) / 2
            || (self.is_forced() && self.pending_rescans(acknowledged).is_empty())
    }

    /// Tells whether this is a joint configuration in which objects may have lost the majority of their old replicas.
    pub fn is_forced(&self) -> bool {
        self.old
            .as_ref()
            .is_some_and(|old| loses_majority(&old.members, old.replication_factor, &old.lost))
    }

    /// Returns those whose rescan a joint configuration still wants: the old members, and where objects may have lost
    /// their majority the new ones too, since one of them may have the last copy.
    fn pending_rescans(&self, acknowledged: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let wanted = self.participants().into_iter().filter(|node| self.needs_rescan_by(node));
        wanted.filter(|node| !acknowledged.contains(node)).collect()
    }

    /// Tells whether this configuration wants the rescan of a node.
    pub fn needs_rescan_by(&self, node: &NodeId) -> bool {
        let Some(old) = &self.old else { return false };
        let is_old = old.members.contains(node) && !old.lost.contains(node);
        is_old || (self.is_forced() && self.members.contains(node))
    }

    /// Tells whether this joint configuration cannot end by itself if those nodes never come back: objects may be short of
    /// a majority of their old replicas, or of their new ones, and so cannot be rescanned.
    pub fn needs_force(&self, gone: &BTreeSet<NodeId>) -> bool {
        let Some(old) = &self.old else { return false };
        let is_new = self.participants().iter().any(|node| gone.contains(node));
        let lost = &old.lost | gone;
        is_new
            && (loses_majority(&old.members, old.replication_factor, &lost)
                || loses_majority(&self.members, self.replication_factor, &lost))
    }

    /// Makes the joint configuration that follows this stable one.
    fn joint(&self, members: BTreeSet<NodeId>, replication_factor: u32) -> Self {
        let old = OldConfiguration {
            members: self.members.clone(),
            replication_factor: self.replication_factor,
            lost: BTreeSet::new(),
        };
        Self {
            epoch: self.epoch + 1,
            members,
            replication_factor,
            old: Some(old),
            federated: self.federated,
        }
    }
}

/// Returns how many of these members keep each object.
fn replica_count(members: &BTreeSet<NodeId>, replication_factor: u32) -> usize {
    members.len().min(replication_factor as usize)
}

/// Tells whether there may be an object that has too few replicas left for a majority of them.
fn loses_majority(
    members: &BTreeSet<NodeId>,
    replication_factor: u32,
    lost: &BTreeSet<NodeId>,
) -> bool {
    let lost = members.intersection(lost).count();
    lost > replica_count(members, replication_factor).saturating_sub(1) / 2
}

impl GroupTable {
    /// Returns those whose rescan the change under way still wants; empty without a change.
    pub fn pending_rescans(&self) -> BTreeSet<NodeId> {
        self.configuration().pending_rescans(&self.acknowledged)
    }

    /// Returns the changes that were forced after this epoch (rule 14), oldest first: the epoch that followed, who was lost, and
    /// whether objects may have lost their majority.
    pub fn forces_since(&self, epoch: u64) -> Vec<(u64, BTreeSet<NodeId>, bool)> {
        let newest = self.chain.iter().rev();
        let pairs = newest.clone().zip(newest.skip(1)).take_while(|(now, _)| now.epoch > epoch);
        // Only a force leads from one joint configuration to another.
        let forced = pairs.filter(|(now, before)| now.is_joint() && before.is_joint());
        let summarize = |(now, before): (&Configuration, &Configuration)| {
            let lost = &before.participants() - &now.participants();
            (now.epoch, lost, now.is_forced())
        };
        let mut forces: Vec<_> = forced.map(summarize).collect();
        forces.reverse();
        forces
    }

    /// Returns who was lost in the change under way: it goes on without them (rule 14).
    pub fn lost(&self) -> BTreeSet<NodeId> {
        let change = self.chain.iter().rev().take_while(|configuration| configuration.is_joint());
        let before = change.last().map(Configuration::participants).unwrap_or_default();
        &before - &self.configuration().participants()
    }

    /// Returns why there can be no other change now: one is under way.
    pub fn change_in_progress(&self) -> Option<TableRefusal> {
        let epoch = self.configuration().is_joint().then(|| self.epoch())?;
        Some(TableRefusal::Joint { epoch, waits_for: self.pending_rescans() })
    }

    /// Returns the claim under which a node is a member; `None` = it is none.
    pub fn incarnation_of(&self, node: &NodeId) -> Option<GroupIncarnation> {
        let entry = self.entries.get(node)?;
        Some(GroupIncarnation { group: self.name.clone(), incarnation: entry.incarnation })
    }

    /// Makes the table of a group that one node founds.
    pub fn found(name: String, founder: MemberEntry, settings: Settings, capacity: u32) -> Self {
        let node = founder.member.node;
        let first = Configuration {
            epoch: 1,
            members: BTreeSet::from([node]),
            replication_factor: settings.replication_factor,
            old: None,
            federated: None,
        };
        Self {
            name,
            site: founder.member.position,
            entries: BTreeMap::from([(node, founder)]),
            chain: VecDeque::from([first]),
            acknowledged: BTreeSet::new(),
            settings,
            capacity,
            super_peer: node,
            forced: 0,
            dissolved: None,
            unreachable: BTreeMap::new(),
            is_published: false,
            world: None,
            draining_into: None,
        }
    }

    /// Makes the table of a group that one node founds beside others: it is open from the first object on, and has none yet.
    pub fn found_federated(
        name: String,
        founder: MemberEntry,
        settings: Settings,
        capacity: u32,
    ) -> Self {
        let mut table = Self::found(name, founder, settings, capacity);
        table.chain.iter_mut().for_each(|first| first.federated = Some(HomeEpoch::NONE));
        table.is_published = true;
        table
    }

    /// Says which world the group is in.
    #[must_use]
    pub fn with_world(mut self, world: World) -> Self {
        self.world = Some(world);
        self
    }

    /// Returns the present configuration. The chain is never empty; an empty one reads as a table of nobody.
    pub fn configuration(&self) -> &Configuration {
        self.chain.back().unwrap_or(Configuration::empty())
    }

    /// Returns the present epoch.
    pub fn epoch(&self) -> u64 {
        self.configuration().epoch
    }

    /// Returns how many members the group has, or in a joint configuration will have.
    pub fn count(&self) -> u32 {
        self.configuration().members.len() as u32
    }

    /// Returns the member of this name: its id, or one of its addresses.
    pub fn find_member(&self, name: &str) -> Option<&MemberEntry> {
        let is_match = |entry: &&MemberEntry| {
            let Member { peer, storage, .. } = &entry.member;
            name == peer || name == storage
        };
        let by_id = name.parse::<NodeId>().ok().and_then(|node| self.entries.get(&node));
        by_id.or_else(|| self.entries.values().find(is_match))
    }

    /// Applies an entry of the log. Nothing changes when it is refused.
    pub fn apply(&mut self, command: &TableCommand) -> Applied {
        if self.dissolved.is_some() {
            return Applied::Refused(TableRefusal::Dissolved);
        }
        let done = match command {
            TableCommand::Change { add, remove } => self.change(add, remove),
            TableCommand::Acknowledge { node, epoch } => self.acknowledge(*node, *epoch),
            TableCommand::Force { epoch, lost, by } => self.force(*epoch, lost, *by),
            TableCommand::Set(change) => self.set(*change),
            TableCommand::UpdateMember { member, incarnation } => {
                self.update_member(member, *incarnation)
            }
            TableCommand::SetSuperPeer { node } => self.set_super_peer(*node),
            TableCommand::Dissolve { into } => {
                self.dissolved = Some(Dissolved { into: into.clone() });
                Ok(true)
            }
            TableCommand::MarkUnreachable { epoch, unreachable, number } => {
                self.mark_unreachable(*epoch, unreachable, *number)
            }
            TableCommand::Federate { floor } => self.federate(*floor),
            TableCommand::Drain { into } => self.drain(into),
            // One that is alone has nothing to do with holders.
            TableCommand::Published => {
                let is_federated = self.configuration().is_federated();
                Ok(is_federated && !std::mem::replace(&mut self.is_published, is_federated))
            }
            TableCommand::SetSite { site } => Ok(std::mem::replace(&mut self.site, *site) != *site),
        };
        match done {
            Ok(true) => Applied::Done,
            Ok(false) => Applied::Unchanged,
            Err(refused) => Applied::Refused(refused),
        }
    }

    fn stable(&self) -> Result<&Configuration, TableRefusal> {
        self.change_in_progress().map_or_else(|| Ok(self.configuration()), Err)
    }

    fn change(
        &mut self,
        add: &[MemberEntry],
        remove: &[(NodeId, u64)],
    ) -> Result<bool, TableRefusal> {
        let last = self.stable()?;
        let mut members = last.members.clone();
        let mut entries = self.entries.clone();
        for (node, incarnation) in remove {
            // A removal of another claim is late: whoever sits there now came after it.
            if entries.get(node).is_some_and(|entry| entry.incarnation == *incarnation) {
                members.remove(node);
            }
        }
        if !members.contains(&self.super_peer) {
            return Err(TableRefusal::SuperPeer);
        }
        for entry in add {
            let node = entry.member.node;
            if entries.get(&node).is_some_and(|held| held.incarnation != entry.incarnation) {
                // It sits here under an older claim, which has to end first: what it promised under that one is gone.
                return Err(TableRefusal::NotAMember { node });
            }
            if entries.keys().any(|other| *other != node && other.tag() == node.tag()) {
                return Err(TableRefusal::SameTag { node });
            }
            if !members.contains(&node) {
                if members.len() as u32 >= self.capacity {
                    let members = members.len() as u32;
                    return Err(TableRefusal::Full { members, capacity: self.capacity });
                }
                members.insert(node);
                entries.insert(node, entry.clone());
            }
        }
        if members == last.members {
            return Ok(false);
        }
        let next = last.joint(members, last.replication_factor);
        self.entries = entries;
        self.push(next);
        Ok(true)
    }

    /// A change like any other: no round that began before it ends after it (rule 3).
    fn federate(&mut self, floor: HomeEpoch) -> Result<bool, TableRefusal> {
        let last = self.stable()?;
        if last.federated >= Some(floor) {
            return Ok(false);
        }
        let joint = last.joint(last.members.clone(), last.replication_factor);
        self.push(Configuration { federated: Some(floor), ..joint });
        Ok(true)
    }

    /// Once there is no way back: registers that are vacant count as having refused every number.
    fn drain(&mut self, into: &str) -> Result<bool, TableRefusal> {
        let is_new = self.draining_into.as_deref() != Some(into);
        if !self.stable()?.is_federated() || !is_new {
            return Ok(false);
        }
        self.federate(HomeEpoch::LAST)?;
        self.draining_into = Some(into.to_owned());
        Ok(true)
    }

    fn acknowledge(&mut self, node: NodeId, epoch: u64) -> Result<bool, TableRefusal> {
        let last = self.configuration();
        if last.epoch != epoch || !last.is_joint() {
            return Err(TableRefusal::StaleEpoch { given: epoch, epoch: last.epoch });
        }
        if !last.participants().contains(&node) {
            return Err(TableRefusal::NotAMember { node });
        }
        let is_new = self.acknowledged.insert(node);
        if self.configuration().can_leave_joint(&self.acknowledged) {
            self.leave_joint();
        }
        Ok(is_new)
    }

    fn force(
        &mut self,
        epoch: u64,
        gone: &BTreeSet<NodeId>,
        by: NodeId,
    ) -> Result<bool, TableRefusal> {
        let last = self.configuration();
        let Some(old) = last.old.as_ref().filter(|_| last.epoch == epoch) else {
            return Err(TableRefusal::StaleEpoch { given: epoch, epoch: last.epoch });
        };
        if last.participants().is_disjoint(gone) {
            return Ok(false);
        }
        let lost = old.members.iter().filter(|node| old.lost.contains(node) || gone.contains(node));
        let old = OldConfiguration { lost: lost.copied().collect(), ..old.clone() };
        let mut members = &last.members - gone;
        if members.is_empty() {
            // Nobody is left to go on to: the change is taken back.
            members = &old.members - &old.lost;
        }
        if !members.contains(&by) {
            return Err(TableRefusal::SuperPeer);
        }
        let next = Configuration { epoch: last.epoch + 1, members, old: Some(old), ..last.clone() };
        let participants = next.participants();
        self.entries.retain(|node, _| participants.contains(node));
        self.forced += u64::from(next.is_forced());
        self.push(next);
        self.set_super_peer(by)?;
        Ok(true)
    }

    fn leave_joint(&mut self) {
        let next =
            Configuration { epoch: self.epoch() + 1, old: None, ..self.configuration().clone() };
        self.entries.retain(|node, _| next.members.contains(node));
        self.push(next);
    }

    fn mark_unreachable(
        &mut self,
        epoch: u64,
        unreachable: &BTreeSet<NodeId>,
        number: u64,
    ) -> Result<bool, TableRefusal> {
        let last = self.configuration();
        if last.epoch != epoch || !last.is_joint() {
            return Err(TableRefusal::StaleEpoch { given: epoch, epoch: last.epoch });
        }
        let participants = last.participants();
        let marked = unreachable.iter().filter(|node| participants.contains(node));
        let marked = marked
            .map(|node| (*node, self.unreachable.get(node).copied().unwrap_or(number)))
            .collect();
        let before = std::mem::replace(&mut self.unreachable, marked);
        Ok(before != self.unreachable)
    }

    fn push(&mut self, next: Configuration) {
        self.acknowledged.clear();
        let participants = next.participants();
        self.unreachable.retain(|node, _| next.is_joint() && participants.contains(node));
        self.chain.push_back(next);
        while self.chain.len() > CHAIN_MAX {
            self.chain.pop_front();
        }
    }

    fn set(&mut self, change: SettingChange) -> Result<bool, TableRefusal> {
        let mut settings = self.settings;
        settings.set(change).map_err(TableRefusal::ReplicationFactor)?;
        if settings == self.settings {
            return Ok(false);
        }
        if settings.replication_factor != self.settings.replication_factor {
            // Other replica sets: a change like any other, with a rescan.
            let last = self.stable()?;
            let next = last.joint(last.members.clone(), settings.replication_factor);
            self.push(next);
        }
        self.settings = settings;
        Ok(true)
    }

    fn update_member(&mut self, member: &Member, incarnation: u64) -> Result<bool, TableRefusal> {
        let node = member.node;
        let entry = self.entries.get_mut(&node).filter(|entry| entry.incarnation == incarnation);
        let entry = entry.ok_or(TableRefusal::NotAMember { node })?;
        if entry.member == *member {
            return Ok(false);
        }
        entry.member = member.clone();
        Ok(true)
    }

    fn set_super_peer(&mut self, node: NodeId) -> Result<bool, TableRefusal> {
        // One that is on its way out may win an election, but its name must not stay when its seat is gone.
        let stays = self.configuration().members.contains(&node);
        if !stays || !self.entries.contains_key(&node) {
            return Err(TableRefusal::NotAMember { node });
        }
        Ok(std::mem::replace(&mut self.super_peer, node) != node)
    }
}

#[cfg(test)]
mod tests;
