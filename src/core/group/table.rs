//! The group table: members, configurations and settings. A deterministic state machine: every
//! member applies the same commands in Raft log order.
//!
//! Configurations follow rules 3, 9, 14 and 15 of the replication protocol: stable and joint
//! configurations alternate, one change at a time, and the last thousand are retained.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

pub use self::split_prevention::Recovery;
use self::split_prevention::SplitPrevention;
use crate::{
    group::{
        Member, ReplicationFactorError, SettingChange, Settings,
        layout::{Layout, Zones},
        profile::MemberProfile,
    },
    model::{HomeEpoch, TableVersion, node_id::NodeId, wire::CommonVersion},
    world::{Position, World},
};

/// Configurations retained for lagging members (rule 15).
pub const CHAIN_MAX: usize = 1_000;

/// A member's entry in the group table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MemberEntry {
    pub member: Member,
    /// The incarnation with which it joined; never used for another group.
    pub incarnation: u64,
    /// Whether it was started as a super-peer.
    pub permanent: bool,
}

/// A group and the incarnation in which a node is its member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupIncarnation {
    pub group: String,
    pub incarnation: u64,
}

/// One epoch's replica configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "EncodedConfiguration", into = "EncodedConfiguration")]
pub struct Configuration {
    pub epoch: u64,
    /// The members; in a joint configuration, the new ones.
    pub members: BTreeSet<NodeId>,
    /// Number of replicas of each object.
    pub replication_factor: u32,
    /// The zones of `members`.
    pub zones: Zones,
    /// The previous configuration, if this one is joint.
    pub old: Option<OldConfiguration>,
    /// `None` for a standalone group, which knows no other group and creates objects without
    /// coordination. For a federated group, the home floor: registers may have forgotten what they
    /// stored, promised or refused up to this home epoch (home rule 9).
    pub federated: Option<HomeEpoch>,
    /// The oldest network table on which a federated group acts (network rules 4, 6 and 8); `None`
    /// until it has joined a network.
    pub table_floor: Option<TableVersion>,
}

/// Serialized form of a configuration. A standalone one has the same bytes as in versions without
/// federation.
#[derive(Serialize, Deserialize)]
struct EncodedConfiguration {
    epoch: u64,
    members: BTreeSet<NodeId>,
    replication_factor: u32,
    rest: EncodedKind,
}

/// Variant order is part of the format: the first two encode like `Option<OldConfiguration>`.
#[derive(Serialize, Deserialize)]
enum EncodedKind {
    Stable,
    Joint(OldConfiguration),
    Federated(HomeEpoch, Option<OldConfiguration>),
    Listed(HomeEpoch, Option<OldConfiguration>, TableVersion),
    /// With the new and the old zones.
    Zoned(Option<HomeEpoch>, Option<OldConfiguration>, Option<TableVersion>, [Zones; 2]),
}

impl From<Configuration> for EncodedConfiguration {
    fn from(configuration: Configuration) -> Self {
        let Configuration {
            epoch,
            members,
            replication_factor,
            zones,
            old,
            federated,
            table_floor,
        } = configuration;
        let zones = [zones, old.as_ref().map(|old| old.zones.clone()).unwrap_or_default()];
        let rest = match (federated, old) {
            (_, old) if zones.iter().any(|zones| !zones.is_empty()) => {
                EncodedKind::Zoned(federated, old, table_floor, zones)
            }
            (None, None) => EncodedKind::Stable,
            (None, Some(old)) => EncodedKind::Joint(old),
            (Some(floor), old) => match table_floor {
                None => EncodedKind::Federated(floor, old),
                Some(table_floor) => EncodedKind::Listed(floor, old, table_floor),
            },
        };
        Self { epoch, members, replication_factor, rest }
    }
}

impl From<EncodedConfiguration> for Configuration {
    fn from(written: EncodedConfiguration) -> Self {
        let EncodedConfiguration { epoch, members, replication_factor, rest } = written;
        let mut zones = Zones::new();
        let (federated, old, table_floor) = match rest {
            EncodedKind::Stable => (None, None, None),
            EncodedKind::Joint(old) => (None, Some(old), None),
            EncodedKind::Federated(floor, old) => (Some(floor), old, None),
            EncodedKind::Listed(floor, old, table_floor) => (Some(floor), old, Some(table_floor)),
            EncodedKind::Zoned(federated, old, table_floor, [new_zones, old_zones]) => {
                zones = new_zones;
                (
                    federated,
                    old.map(|old| OldConfiguration { zones: old_zones, ..old }),
                    table_floor,
                )
            }
        };
        Self { epoch, members, replication_factor, zones, old, federated, table_floor }
    }
}

/// The old half of a joint configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldConfiguration {
    /// Includes the lost members.
    pub members: BTreeSet<NodeId>,
    pub replication_factor: u32,
    /// Members forced out as lost (rule 14). Majorities still count all members, so an object that
    /// retains one needs no forcing.
    pub lost: BTreeSet<NodeId>,
    /// They are encoded with those of the new members.
    #[serde(skip)]
    pub zones: Zones,
}

impl OldConfiguration {
    pub fn layout(&self) -> Layout<'_> {
        let Self { members, replication_factor, zones, .. } = self;
        Layout { members, replication_factor: *replication_factor, zones }
    }
}

/// The replicated state of one group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GroupTable {
    /// Unique per founding; never reused.
    pub name: String,
    /// Every participant of the current configuration, including the old members of a joint one.
    pub entries: BTreeMap<NodeId, MemberEntry>,
    /// Recent configurations, oldest first; never empty.
    pub chain: VecDeque<Configuration>,
    /// Members that have finished the current joint configuration's rescan; empty when stable.
    pub acknowledged: BTreeSet<NodeId>,
    /// Group-wide settings.
    pub settings: Settings,
    /// Maximum number of members.
    pub capacity: u32,
    /// The leader as of the last entry.
    pub super_peer: NodeId,
    /// Position of the current or an earlier super-peer. The group's cell is the area nearer to
    /// this site than to any other.
    pub site: Position,
    /// Number of forced changes (rule 14).
    pub forced: u64,
    /// Set once the group is dissolved.
    pub dissolved: Option<Dissolved>,
    /// Members marked unreachable during a change, each with its mark's number. They get no lease
    /// (rule 14).
    ///
    /// This and the following fields must stay last: tables written by earlier versions end before
    /// them.
    pub unreachable: BTreeMap<NodeId, u64>,
    /// Whether all the group's objects are published to their holders. Until then it may be the
    /// home of any object.
    pub is_published: bool,
    /// The width and height of a plane from (0, 0), in tables of release d81b4b0.
    pub(super) plane_size: Option<(f64, f64)>,
    /// The successor group that receives the objects while this one drains (home rule 19).
    pub draining_into: Option<String>,
    pub(super) tail: Tail,
}

/// The last fields of a table. While the wire version is the oldest, they encode like the world alone.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "EncodedTail", into = "EncodedTail")]
pub(super) struct Tail {
    world: Option<World>,
    wire_version: CommonVersion,
    /// Those of the participants that are not empty.
    profiles: BTreeMap<NodeId, MemberProfile>,
    split_prevention: SplitPrevention,
}

/// Variant order is part of the format: the first two encode like `Option<World>`.
#[derive(Serialize, Deserialize)]
enum EncodedTail {
    Empty,
    World(World),
    Versioned(Option<World>, CommonVersion, BTreeMap<NodeId, MemberProfile>),
    WithSplitPrevention(
        Option<World>,
        CommonVersion,
        BTreeMap<NodeId, MemberProfile>,
        SplitPrevention,
    ),
}

impl From<Tail> for EncodedTail {
    fn from(Tail { world, wire_version, profiles, split_prevention }: Tail) -> Self {
        match wire_version {
            _ if split_prevention != SplitPrevention::default() => {
                Self::WithSplitPrevention(world, wire_version, profiles, split_prevention)
            }
            CommonVersion::OLDEST => world.map_or(Self::Empty, Self::World),
            _ => Self::Versioned(world, wire_version, profiles),
        }
    }
}

impl From<EncodedTail> for Tail {
    fn from(tail: EncodedTail) -> Self {
        match tail {
            EncodedTail::Empty => Self::default(),
            EncodedTail::World(world) => Self { world: Some(world), ..Self::default() },
            EncodedTail::Versioned(world, wire_version, profiles) => {
                Self { world, wire_version, profiles, ..Self::default() }
            }
            EncodedTail::WithSplitPrevention(world, wire_version, profiles, split_prevention) => {
                Self { world, wire_version, profiles, split_prevention }
            }
        }
    }
}

/// Record of a group's dissolution.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dissolved {
    /// The group that the members should join, if any.
    pub into: Option<String>,
}

/// A command in the group's Raft log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum TableCommand {
    /// Adds and removes members in one change.
    Change {
        add: Vec<MemberEntry>,
        /// Nodes with the incarnation to remove, so that a late removal cannot hit a rejoined node.
        remove: Vec<(NodeId, u64)>,
    },
    /// Records that a member has finished the rescan of this joint epoch.
    Acknowledge {
        node: NodeId,
        /// The joint epoch.
        epoch: u64,
    },
    /// Forces a stalled joint epoch (rule 14): another joint epoch follows without the lost nodes.
    /// Counted in `forced` if objects may have lost their majority.
    Force {
        /// The joint epoch.
        epoch: u64,
        /// The lost nodes, among both old and new members.
        lost: BTreeSet<NodeId>,
        /// The leader, which must remain a member. Logs of release af6396f name none.
        by: NodeId,
    },
    /// Changes a setting for the whole group.
    Set(SettingChange),
    /// Updates a member's addresses or position.
    UpdateMember {
        member: Member,
        /// Must match the member's entry.
        incarnation: u64,
    },
    /// Records a new super-peer.
    SetSuperPeer { node: NodeId },
    /// Dissolves the group.
    Dissolve {
        /// The group that the members should join, if any.
        into: Option<String>,
    },
    /// Replaces the set of unreachable members during a change (rule 14).
    MarkUnreachable {
        /// The joint epoch.
        epoch: u64,
        unreachable: BTreeSet<NodeId>,
        /// Number for newly added marks; greater than any earlier one.
        number: u64,
    },
    /// Federates the group, so that objects are created and transferred under the home rules, or
    /// raises its home floor (home rule 9).
    Federate { floor: HomeEpoch },
    /// Records that all the group's objects are published to their holders.
    Published,
    /// Sets the group's site.
    SetSite { site: Position },
    /// Drains a federated group: it becomes the home of no more objects and transfers those it has
    /// (home rule 19). A standalone group is dissolved directly instead.
    Drain {
        /// The successor group.
        into: String,
    },
    /// Raises a federated group's table floor, or moves it to another network.
    RaiseTableFloor { floor: TableVersion },
    /// Records that all members of this stable epoch speak a wire version (network rule 14).
    RaiseWireVersion { epoch: u64, version: CommonVersion },
    /// Like `Change`, with the profiles of the added members.
    ChangeWithProfiles { add: Vec<(MemberEntry, MemberProfile)>, remove: Vec<(NodeId, u64)> },
    /// Replaces a member's profile. A new zone starts a change (rule 27).
    SetProfile { node: NodeId, incarnation: u64, profile: MemberProfile },
    /// Records whether a member forbids a split (rule 31).
    ForbidSplit { node: NodeId, incarnation: u64, is_forbidden: bool },
    /// Forces all members but the survivors out, at an operator's command (rule 32).
    Recover {
        survivors: BTreeSet<NodeId>,
        /// The survivor that has written the command.
        by: NodeId,
        /// The last epoch that this survivor knew to be committed.
        epoch: u64,
    },
    /// Lets a draining group become a home again, above this home floor (home rule 19).
    CancelDrain { floor: HomeEpoch },
}

/// Result of applying a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Applied {
    /// The table changed.
    Done,
    /// The table was already in the requested state.
    Unchanged,
    /// The command was refused and changed nothing.
    Refused(TableRefusal),
}

/// Reason for refusing a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum TableRefusal {
    #[error("the group was dissolved")]
    Dissolved,
    /// Another change is in progress and must finish first.
    #[error("the group is between two configurations (joint epoch {epoch}) and waits for {}", format_nodes(.waits_for))]
    Joint {
        /// The joint epoch.
        epoch: u64,
        /// Members whose rescan is pending.
        waits_for: BTreeSet<NodeId>,
    },
    /// The additions would exceed the capacity.
    #[error("the group is full: it has {members} members and a capacity of {capacity}")]
    Full {
        /// Member count without the refused additions.
        members: u32,
        capacity: u32,
    },
    /// The change would leave no member or remove the current super-peer.
    #[error("cannot remove the super-peer: transfer leadership first, or dissolve the group")]
    SuperPeer,
    /// Two members would share a tag, which identifies the writer of a version.
    #[error("{node} has the same tag as another member; start it with a new data directory")]
    SameTag { node: NodeId },
    /// The node is not a member in the given incarnation.
    #[error("{node} is not a member in that incarnation")]
    NotAMember { node: NodeId },
    /// The command refers to an earlier epoch.
    #[error("the epoch {given} is stale; the group is in epoch {epoch}")]
    StaleEpoch {
        /// The command's epoch.
        given: u64,
        /// The current epoch.
        epoch: u64,
    },
    #[error(transparent)]
    ReplicationFactor(ReplicationFactorError),
}

/// Formats nodes for an error message.
fn format_nodes(nodes: &BTreeSet<NodeId>) -> String {
    let names: Vec<_> = nodes.iter().map(NodeId::to_string).collect();
    if names.is_empty() { "nobody".to_owned() } else { names.join(", ") }
}

impl Configuration {
    /// Returns a configuration of a standalone group that is not changing.
    pub const fn stable(epoch: u64, members: BTreeSet<NodeId>, replication_factor: u32) -> Self {
        let zones = Zones::new();
        Self {
            epoch,
            members,
            replication_factor,
            zones,
            old: None,
            federated: None,
            table_floor: None,
        }
    }

    /// Returns the layout; in a joint configuration, the new one.
    pub fn layout(&self) -> Layout<'_> {
        let Self { members, replication_factor, zones, .. } = self;
        Layout { members, replication_factor: *replication_factor, zones }
    }

    /// Returns the new layout and, in a joint configuration, the old one.
    pub fn layouts(&self) -> impl Iterator<Item = Layout<'_>> {
        [self.layout()].into_iter().chain(self.old.as_ref().map(OldConfiguration::layout))
    }

    /// Returns the empty configuration of epoch 0.
    pub fn empty() -> &'static Self {
        static EMPTY: Configuration = Configuration::stable(0, BTreeSet::new(), 0);
        &EMPTY
    }

    /// Returns whether a configuration change is in progress.
    pub fn is_joint(&self) -> bool {
        self.old.is_some()
    }

    /// Returns whether this is a joint configuration in which the replica set of some object may change. One that only
    /// raises a floor changes none.
    pub fn moves_replicas(&self) -> bool {
        self.old.as_ref().is_some_and(|old| old.layout() != self.layout() || !old.lost.is_empty())
    }

    /// Returns whether the group knows of other groups.
    pub fn is_federated(&self) -> bool {
        self.federated.is_some()
    }

    /// Returns the home epoch up to which registers may have been forgotten (home rule 9). A draining group
    /// has none: it forgets no refusal, because its drain may be cancelled.
    pub fn home_floor(&self) -> HomeEpoch {
        self.federated.filter(|_| !self.is_draining()).unwrap_or(HomeEpoch::NONE)
    }

    /// Returns whether vacant registers refuse to become homes (home rule 19).
    pub fn is_draining(&self) -> bool {
        self.federated == Some(HomeEpoch::LAST)
    }

    /// Returns the new members and the old ones that are not lost.
    pub fn participants(&self) -> BTreeSet<NodeId> {
        let old = self.old.iter().flat_map(|old| old.members.difference(&old.lost));
        self.members.iter().chain(old).copied().collect()
    }

    /// Returns whether the joint configuration may end: for any object, at most half of its old
    /// replica set has not finished the rescan (rule 9). If objects may have lost their majority,
    /// every survivor must have finished (rule 14).
    fn can_leave_joint(&self, acknowledged: &BTreeSet<NodeId>) -> bool {
        let Some(old) = &self.old else { return false };
        let pending = self.pending_rescans(acknowledged);
        if old.is_released_force() || self.is_forced() {
            return pending.is_empty();
        }
        let is_missing = |node: &NodeId| pending.contains(node) || old.lost.contains(node);
        old.layout().most_replicas_among(is_missing) <= old.layout().replica_count() / 2
    }

    /// Returns whether this is a joint configuration in which objects may have lost the majority of
    /// their old replicas.
    pub fn is_forced(&self) -> bool {
        self.old.as_ref().is_some_and(|old| loses_majority(old.layout(), &old.lost))
    }

    /// Returns the members whose rescan is pending: the old ones and, if objects may have lost
    /// their majority, also the new ones, which may have the last copy.
    fn pending_rescans(&self, acknowledged: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let wanted = self.participants().into_iter().filter(|node| self.needs_rescan_by(node));
        wanted.filter(|node| !acknowledged.contains(node)).collect()
    }

    /// Returns whether this configuration requires a rescan by `node`.
    pub fn needs_rescan_by(&self, node: &NodeId) -> bool {
        let Some(old) = &self.old else { return false };
        let is_old = old.members.contains(node) && !old.lost.contains(node);
        is_old || (self.is_forced() && self.members.contains(node))
    }

    /// Returns whether this joint configuration cannot finish if the `gone` nodes never return,
    /// because objects may lack a majority of their old or new replicas for the rescan.
    pub fn needs_force(&self, gone: &BTreeSet<NodeId>) -> bool {
        let Some(old) = &self.old else { return false };
        let is_new = self.participants().iter().any(|node| gone.contains(node));
        let lost = &old.lost | gone;
        is_new && (loses_majority(old.layout(), &lost) || loses_majority(self.layout(), &lost))
    }

    /// Returns the `silent` nodes that this joint configuration adds, if objects lack a majority with
    /// them and have all their majorities without them (rule 14).
    pub fn joiners_to_abandon(&self, silent: &BTreeSet<NodeId>) -> Option<BTreeSet<NodeId>> {
        let old = self.old.as_ref()?;
        let joiners = &(&self.members - &old.members) & silent;
        let (lost, members) = (&old.lost | silent, &(&self.members - &joiners));
        let is_remedy = loses_majority(self.layout(), &lost)
            && !loses_majority(Layout { members, ..self.layout() }, &lost)
            && !loses_majority(old.layout(), &lost);
        is_remedy.then_some(joiners)
    }

    /// Builds the joint configuration that follows this stable one.
    fn joint(&self, members: BTreeSet<NodeId>, replication_factor: u32) -> Self {
        let old = OldConfiguration {
            members: self.members.clone(),
            replication_factor: self.replication_factor,
            lost: BTreeSet::new(),
            zones: self.zones.clone(),
        };
        Self {
            epoch: self.epoch + 1,
            members,
            replication_factor,
            zones: self.zones.clone(),
            old: Some(old),
            federated: self.federated,
            table_floor: self.table_floor,
        }
    }
}

fn loses_majority(layout: Layout<'_>, lost: &BTreeSet<NodeId>) -> bool {
    layout.loses_majority(|node| lost.contains(node))
}

impl GroupTable {
    /// Returns the members whose rescan is pending; empty if no change is in progress.
    pub fn pending_rescans(&self) -> BTreeSet<NodeId> {
        self.configuration().pending_rescans(&self.acknowledged)
    }

    /// Returns the forced changes after `epoch` (rule 14), oldest first: the resulting epoch, the
    /// lost members, and whether objects may have lost their majority.
    pub fn forces_since(&self, epoch: u64) -> Vec<(u64, BTreeSet<NodeId>, bool)> {
        let newest = self.chain.iter().rev();
        let pairs = newest.clone().zip(newest.skip(1)).take_while(|(now, _)| now.epoch > epoch);
        // Only a forced change leads from one joint configuration to another.
        let forced = pairs.filter(|(now, before)| now.is_joint() && before.is_joint());
        let summarize = |(now, before): (&Configuration, &Configuration)| {
            let lost = &before.participants() - &now.participants();
            (now.epoch, lost, now.is_forced())
        };
        let mut forces: Vec<_> = forced.map(summarize).collect();
        forces.reverse();
        forces
    }

    /// Returns the members forced out of the change in progress (rule 14).
    pub fn lost(&self) -> BTreeSet<NodeId> {
        let change = self.chain.iter().rev().take_while(|configuration| configuration.is_joint());
        let before = change.last().map(Configuration::participants).unwrap_or_default();
        &before - &self.configuration().participants()
    }

    /// Returns the refusal for a new change if one is already in progress.
    pub fn change_in_progress(&self) -> Option<TableRefusal> {
        let epoch = self.configuration().is_joint().then(|| self.epoch())?;
        Some(TableRefusal::Joint { epoch, waits_for: self.pending_rescans() })
    }

    /// Returns the node's group and incarnation, or `None` if it is not a member.
    pub fn incarnation_of(&self, node: &NodeId) -> Option<GroupIncarnation> {
        let entry = self.entries.get(node)?;
        Some(GroupIncarnation { group: self.name.clone(), incarnation: entry.incarnation })
    }

    /// Creates the table of a new standalone group with one member.
    pub fn found(name: String, founder: MemberEntry, settings: Settings, capacity: u32) -> Self {
        let node = founder.member.node;
        let first = Configuration::stable(1, BTreeSet::from([node]), settings.replication_factor);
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
            plane_size: None,
            tail: Tail::default(),
            draining_into: None,
        }
    }

    /// Creates the table of a new group among existing ones: federated from the outset and, having
    /// no objects, already published.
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

    #[must_use]
    pub fn with_world(mut self, world: World) -> Self {
        self.tail.world = Some(world);
        self
    }

    #[must_use]
    pub fn with_wire_version(mut self, version: CommonVersion) -> Self {
        self.tail.wire_version = version;
        self
    }

    /// Returns the wire version that all members speak.
    pub fn wire_version(&self) -> CommonVersion {
        self.tail.wire_version
    }

    /// Returns the members' world; `None` in tables of release af6396f.
    pub fn world(&self) -> Option<World> {
        self.tail.world.or(self.plane_size.map(|(width, height)| World::plane(width, height)))
    }

    /// Returns the current configuration. The chain is never empty; the fallback is the empty
    /// configuration.
    pub fn configuration(&self) -> &Configuration {
        self.chain.back().unwrap_or(Configuration::empty())
    }

    pub fn epoch(&self) -> u64 {
        self.configuration().epoch
    }

    /// Returns the last retained epoch in which replicas moved between members, or 0.
    pub fn layout_epoch(&self) -> u64 {
        let moves = |it: &&Configuration| it.layouts().any(|layout| layout != it.layout());
        self.chain.iter().rev().find(moves).map_or(0, |configuration| configuration.epoch)
    }

    /// Returns the first stable epoch of the federated group since which only floors have risen; the current epoch if
    /// there is none.
    pub fn federated_layout_epoch(&self) -> u64 {
        let is_same = |it: &&Configuration| it.is_federated() && !it.moves_replicas();
        let stable = self.chain.iter().rev().take_while(is_same).filter(|it| !it.is_joint());
        stable.last().map_or(self.epoch(), |first| first.epoch)
    }

    /// Returns whether a member was started as a super-peer.
    pub fn is_permanent(&self) -> bool {
        self.entries.values().any(|entry| entry.permanent)
    }

    /// Returns the number of members; in a joint configuration, of the new members.
    pub fn count(&self) -> u32 {
        self.configuration().members.len() as u32
    }

    /// Finds a member by id, peer address or storage address.
    pub fn find_member(&self, name: &str) -> Option<&MemberEntry> {
        let is_match = |entry: &&MemberEntry| {
            let Member { peer, storage, .. } = &entry.member;
            name == peer || name == storage
        };
        let by_id = name.parse::<NodeId>().ok().and_then(|node| self.entries.get(&node));
        by_id.or_else(|| self.entries.values().find(is_match))
    }

    /// Applies a committed command. A refused command changes nothing.
    pub fn apply(&mut self, command: &TableCommand) -> Applied {
        if self.dissolved.is_some() {
            return Applied::Refused(TableRefusal::Dissolved);
        }
        let done = match command {
            TableCommand::Change { add, remove } => {
                self.change(add.iter().map(|entry| (entry, None)), remove)
            }
            TableCommand::ChangeWithProfiles { add, remove } => {
                self.change(add.iter().map(|(entry, profile)| (entry, Some(profile))), remove)
            }
            TableCommand::SetProfile { node, incarnation, profile } => {
                self.set_profile(*node, *incarnation, profile)
            }
            TableCommand::ForbidSplit { node, incarnation, is_forbidden } => {
                self.forbid_split(*node, *incarnation, *is_forbidden)
            }
            TableCommand::Recover { survivors, by, epoch } => self.recover(survivors, *by, *epoch),
            TableCommand::Acknowledge { node, epoch } => self.acknowledge(*node, *epoch),
            TableCommand::Force { epoch, by, .. } if *by == super::released::no_node() => {
                self.force_unacknowledged(*epoch)
            }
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
            TableCommand::CancelDrain { floor } => self.cancel_drain(*floor),
            TableCommand::RaiseTableFloor { floor } => self.raise_table_floor(*floor),
            TableCommand::RaiseWireVersion { epoch, version } => {
                self.raise_wire_version(*epoch, *version)
            }
            // A standalone group publishes nothing to holders.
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

    fn change<'a>(
        &mut self,
        add: impl Iterator<Item = (&'a MemberEntry, Option<&'a MemberProfile>)>,
        remove: &[(NodeId, u64)],
    ) -> Result<bool, TableRefusal> {
        let last = self.stable()?;
        let mut members = last.members.clone();
        let (mut entries, mut profiles) = (self.entries.clone(), self.tail.profiles.clone());
        for (node, incarnation) in remove {
            // Ignore a late removal of another incarnation: the node has rejoined since.
            if entries.get(node).is_some_and(|entry| entry.incarnation == *incarnation) {
                members.remove(node);
            }
        }
        if !members.contains(&self.super_peer) {
            return Err(TableRefusal::SuperPeer);
        }
        for (entry, profile) in add {
            let node = entry.member.node;
            if entries.get(&node).is_some_and(|held| held.incarnation != entry.incarnation) {
                // The older incarnation must be removed first: its promises are gone.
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
                profiles.extend(profile.filter(|it| !it.is_empty()).map(|it| (node, it.clone())));
            }
        }
        if members == last.members {
            return Ok(false);
        }
        let next = last.joint(members, last.replication_factor);
        (self.entries, self.tail.profiles) = (entries, profiles);
        self.push(next);
        Ok(true)
    }

    /// Goes through a joint configuration like any change, so that no round spans it (rule 3).
    fn federate(&mut self, floor: HomeEpoch) -> Result<bool, TableRefusal> {
        let last = self.stable()?;
        if last.federated >= Some(floor) {
            return Ok(false);
        }
        let joint = last.joint(last.members.clone(), last.replication_factor);
        self.push(Configuration { federated: Some(floor), ..joint });
        Ok(true)
    }

    /// Goes through a joint configuration, so that no round under the old floor succeeds after it.
    fn raise_table_floor(&mut self, floor: TableVersion) -> Result<bool, TableRefusal> {
        let last = self.stable()?;
        if !last.is_federated() || last.table_floor.is_some_and(|own| own.includes(floor)) {
            return Ok(false);
        }
        let joint = last.joint(last.members.clone(), last.replication_factor);
        self.push(Configuration { table_floor: Some(floor), ..joint });
        Ok(true)
    }

    fn raise_wire_version(
        &mut self,
        given: u64,
        version: CommonVersion,
    ) -> Result<bool, TableRefusal> {
        let epoch = self.stable()?.epoch;
        if given != epoch {
            return Err(TableRefusal::StaleEpoch { given, epoch });
        }
        let is_higher = version > self.tail.wire_version;
        self.tail.wire_version = version.max(self.tail.wire_version);
        Ok(is_higher)
    }

    fn drain(&mut self, into: &str) -> Result<bool, TableRefusal> {
        let is_new = self.draining_into.as_deref() != Some(into);
        if !self.stable()?.is_federated() || !is_new {
            return Ok(false);
        }
        self.federate(HomeEpoch::LAST)?;
        self.draining_into = Some(into.to_owned());
        Ok(true)
    }

    fn cancel_drain(&mut self, floor: HomeEpoch) -> Result<bool, TableRefusal> {
        let last = self.stable()?;
        if !last.is_draining() {
            return Ok(false);
        }
        let floor = self.chain.iter().map(Configuration::home_floor).fold(floor, Ord::max);
        let joint = last.joint(last.members.clone(), last.replication_factor);
        self.push(Configuration { federated: Some(floor), ..joint });
        self.draining_into = None;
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
            // All new members are lost: revert to the surviving old ones.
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

    pub(super) fn leave_joint(&mut self) {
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

    /// Appends a configuration, with the zones of its members' profiles.
    pub(super) fn push(&mut self, mut next: Configuration) {
        self.acknowledged.clear();
        let participants = next.participants();
        self.tail.profiles.retain(|node, _| participants.contains(node));
        self.tail.split_prevention.forbidden_by.retain(|node| participants.contains(node));
        next.zones = self.zones_of(&next.members);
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
            // The replica sets change, which needs a joint configuration and a rescan.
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
        // A departing member may win an election, but must not remain the recorded super-peer after
        // its entry is removed.
        let stays = self.configuration().members.contains(&node);
        if !stays || !self.entries.contains_key(&node) {
            return Err(TableRefusal::NotAMember { node });
        }
        Ok(std::mem::replace(&mut self.super_peer, node) != node)
    }
}

mod profiles;
mod split_prevention;
#[cfg(test)]
mod tests;
