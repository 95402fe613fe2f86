//! The network table: which groups exist, and which of them owns each directory slot (network
//! rules 1 and 2).
//!
//! Invariants: every slot has exactly one owner, which is live; the root is live; a group that has
//! ended or is lost stays so.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::OnceLock,
};

use serde::{Deserialize, Serialize};

use super::{
    NetworkId, TableVersion,
    encoding::{EncodedEntry, EncodedHeader, EncodedInfo},
    slot::SlotRange,
};
use crate::{
    group::layout::Zones,
    model::{GroupName, node_id::NodeId, time::UnixMs, wire::CommonVersion},
    network::assignment::{Assignment, BalanceSettings},
    world::{Geometry, Position, World},
};

/// Maximum number of entries, including those of ended and lost groups.
pub const ENTRIES_MAX: usize = 65_536;
/// Maximum number of members that an entry names.
pub const CONTACTS_MAX: usize = 3;
/// A group of this size is large: its entry does not follow every change of its members.
const LARGE_GROUP: u32 = 8;

/// The state that all groups of a network agree on. Only the root group changes it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NetworkTable {
    pub header: TableHeader,
    groups: BTreeMap<GroupName, GroupEntry>,
    #[serde(skip)]
    index: CachedIndex,
}

/// The part of a table that does not describe a single group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "EncodedHeader", into = "EncodedHeader")]
pub struct TableHeader {
    pub version: TableVersion,
    /// The group that commits changes.
    pub root: GroupName,
    /// The generation of the rebuild in progress (network rule 5).
    pub rebuild: Option<TableVersion>,
    /// The highest number of objects counted on meeting another network (network rule 9).
    pub weight: u64,
    /// Whether this network has decided to join another one. Its weight is then final.
    pub is_yielding: bool,
    /// The networks that have joined this one.
    pub absorbed: BTreeSet<NetworkId>,
    /// The wire version that all members of all live groups speak (network rule 14).
    pub wire_version: CommonVersion,
    /// The default while the wire version is the oldest.
    pub balance: BalanceSettings,
    /// A time at or after which every live group has responded to the root (network rule 15). `None` until the wire
    /// version allows it.
    pub liveness_watermark: Option<UnixMs>,
}

/// A group's entry in the table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "EncodedEntry", into = "EncodedEntry")]
pub struct GroupEntry {
    pub state: EntryState,
    /// What the group has reported about itself; `None` if it has not, or has ended.
    pub info: Option<GroupInfo>,
    pub slots: Vec<OwnedSlots>,
    /// The handover of some of those slots that is in progress.
    pub handover: Option<Handover>,
    /// Whether the rebuild in progress waits for this group's report.
    pub must_report: bool,
    /// Whether its members may still have copies of lost groups' objects that no group has adopted.
    pub must_adopt: bool,
    /// The group's membership epoch when `info` last changed.
    pub epoch: u64,
    /// The number of the version that last changed this entry.
    pub changed_at: u64,
    /// Its part of the balancer's plan.
    pub assignment: Option<Assignment>,
}

/// A group's state in the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryState {
    /// It may have objects that the directory does not know yet.
    Importing {
        /// The version that asked for the import.
        since: TableVersion,
    },
    Active,
    /// It has transferred all its objects and slots, and will never respond again.
    Ended,
    /// An operator has declared that it will never return.
    Lost {
        at: UnixMs,
    },
}

/// A group's description of itself.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "EncodedInfo", into = "EncodedInfo")]
pub struct GroupInfo {
    pub site: Position,
    pub world: World,
    /// Some members, at most [`CONTACTS_MAX`].
    pub contacts: Vec<MemberAddresses>,
    /// All participants of its configuration. A large group lists them only during an adoption.
    pub members: Vec<NodeId>,
    pub member_count: u32,
    pub replication_factor: u32,
    /// Whether one of its members was started as a super-peer.
    pub is_permanent: bool,
    /// Whether it is transferring its objects in order to end.
    pub is_draining: bool,
    /// Number of its forced membership changes, each of which may have lost writes (rule 14).
    pub forced: u64,
    /// The default while the table's wire version is the oldest.
    pub profile: ListedProfile,
}

/// What follows from the members' profiles for other groups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedProfile {
    pub label: Option<String>,
    /// Whether balancing leaves the group alone.
    pub is_pinned: bool,
    /// Empty for a large group.
    pub zones: Zones,
}

/// A member's listeners, each as `host:port`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberAddresses {
    pub node: NodeId,
    pub peer: String,
    pub rest: String,
    pub storage: String,
}

/// Slots that a group owns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnedSlots {
    pub range: SlotRange,
    /// The version that assigned them. Directory entries of earlier generations are void.
    pub generation: TableVersion,
    /// Whether the owner still waits for the groups' reports, and so does not serve them.
    pub is_rebuilding: bool,
}

/// A transfer of slots to another group (network rule 4).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    pub range: SlotRange,
    pub target: GroupName,
    /// The generation that the slots will have at the target.
    pub generation: TableVersion,
    /// The version from which the source no longer serves them. Until then it copies ahead.
    pub fenced_at: Option<TableVersion>,
}

/// The owner of a slot.
#[derive(Debug, Clone, Copy)]
pub struct SlotOwner<'a> {
    pub group: &'a GroupName,
    pub slots: &'a OwnedSlots,
    /// The handover that includes the slot.
    pub handover: Option<&'a Handover>,
}

/// Lookup structures derived from the entries. They take no part in comparisons.
#[derive(Debug, Clone, Default)]
struct CachedIndex(OnceLock<Index>);

#[derive(Debug, Clone, Default)]
struct Index {
    /// The owner of each range, by its first slot.
    owners: BTreeMap<u16, GroupName>,
    importing: Vec<GroupName>,
    last_import: TableVersion,
    has_full_sized_group: bool,
    is_adopting: bool,
}

impl PartialEq for CachedIndex {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl GroupInfo {
    /// Returns whether the group has a member for each replica.
    pub fn is_full_sized(&self) -> bool {
        self.member_count >= self.replication_factor
    }

    /// Returns what a table is to say about the group (home rule 13).
    pub fn to_listed(&self, table: &NetworkTable) -> Self {
        let mut listed = self.clone();
        if self.member_count >= LARGE_GROUP {
            listed.profile.zones.clear();
            listed.members.retain(|_| table.is_adopting());
        }
        listed
    }

    /// Returns whether this description can stand for `new`, whose group has `members`. That of a large
    /// group does while its size is near and its contacts are valid. Otherwise every join and death
    /// anywhere would be a new table for every node.
    pub fn is_close_to(&self, new: &Self, members: &[NodeId]) -> bool {
        let (tolerance, member_count) =
            (self.member_count.min(new.member_count) / LARGE_GROUP, self.member_count);
        let is_valid = |listed: &MemberAddresses| {
            members.contains(&listed.node)
                && new.contacts.iter().all(|it| it.node != listed.node || it == listed)
        };
        self == new
            || (tolerance > 0
                && member_count.abs_diff(new.member_count) <= tolerance
                && self.is_full_sized()
                && new.is_full_sized()
                && self.contacts.iter().all(is_valid)
                && *self == Self { member_count, contacts: self.contacts.clone(), ..new.clone() })
    }
}

impl GroupEntry {
    /// Returns whether the entry is later than a description of this epoch. After a recovery, the lost members may have
    /// had later epochs than the group has (rule 32).
    pub fn is_later_than(&self, info: &GroupInfo, epoch: u64) -> bool {
        let forced = self.info.as_ref().map_or(0, |listed| listed.forced);
        (forced, self.epoch) > (info.forced, epoch)
    }

    pub(super) fn new(state: EntryState, info: Option<GroupInfo>) -> Self {
        let (slots, handover) = (Vec::new(), None);
        Self {
            state,
            info,
            slots,
            handover,
            must_report: false,
            must_adopt: false,
            epoch: 0,
            changed_at: 0,
            assignment: None,
        }
    }

    /// Returns whether the group has neither ended nor been declared lost.
    pub fn is_live(&self) -> bool {
        matches!(self.state, EntryState::Importing { .. } | EntryState::Active)
    }

    pub fn is_lost(&self) -> bool {
        matches!(self.state, EntryState::Lost { .. })
    }

    pub fn is_draining(&self) -> bool {
        self.info.as_ref().is_some_and(|info| info.is_draining)
    }

    /// Returns whether the group may not end yet: it has slots, or its members may have the last copies of a lost group's objects.
    pub fn is_needed(&self) -> bool {
        !self.slots.is_empty() || self.must_report || self.must_adopt
    }

    pub fn slot_count(&self) -> u32 {
        self.slots.iter().map(|slots| slots.range.count()).sum()
    }

    /// Returns the state's name in the API.
    pub fn state_name(&self) -> &'static str {
        match self.state {
            EntryState::Ended => "ended",
            EntryState::Lost { .. } => "lost",
            _ if self.is_draining() => "draining",
            EntryState::Importing { .. } => "importing",
            EntryState::Active => "active",
        }
    }
}

impl SlotOwner<'_> {
    /// Returns whether the owner serves lookups and claims for the slot.
    pub fn is_serving(&self) -> bool {
        !self.slots.is_rebuilding && self.handover.is_none_or(|it| it.fenced_at.is_none())
    }
}

impl NetworkTable {
    /// Creates the first table of a network. The founder is the root and owns all slots.
    pub fn found(network: NetworkId, founder: GroupName, info: GroupInfo) -> Self {
        let version = TableVersion { network, term: 0, number: 1 };
        let slots = OwnedSlots { range: SlotRange::ALL, generation: version, is_rebuilding: false };
        let entry = GroupEntry {
            slots: vec![slots],
            changed_at: version.number,
            ..GroupEntry::new(
                EntryState::Importing { since: version },
                Some(GroupInfo { profile: ListedProfile::default(), ..info }),
            )
        };
        let header = TableHeader {
            version,
            root: founder.clone(),
            rebuild: None,
            weight: 0,
            is_yielding: false,
            absorbed: BTreeSet::new(),
            wire_version: CommonVersion::OLDEST,
            balance: BalanceSettings::default(),
            liveness_watermark: None,
        };
        Self::from_parts(header, BTreeMap::from([(founder, entry)]))
    }

    pub(crate) fn from_parts(header: TableHeader, groups: BTreeMap<GroupName, GroupEntry>) -> Self {
        Self { header, groups, index: CachedIndex::default() }
    }

    pub fn version(&self) -> TableVersion {
        self.header.version
    }

    pub fn network(&self) -> NetworkId {
        self.header.version.network
    }

    pub fn root(&self) -> &GroupName {
        &self.header.root
    }

    /// Returns the kind of world of all its groups (network rule 12).
    pub fn geometry(&self) -> Option<Geometry> {
        self.live_groups().find_map(|(_, entry)| Some(entry.info.as_ref()?.world.geometry))
    }

    /// Returns all entries, including those of ended and lost groups.
    pub fn groups(&self) -> &BTreeMap<GroupName, GroupEntry> {
        &self.groups
    }

    pub fn entry(&self, group: &str) -> Option<&GroupEntry> {
        self.groups.get(group)
    }

    /// Returns the groups that have neither ended nor been declared lost, sorted by name.
    pub fn live_groups(&self) -> impl Iterator<Item = (&GroupName, &GroupEntry)> {
        self.groups.iter().filter(|(_, entry)| entry.is_live())
    }

    pub fn is_live(&self, group: &str) -> bool {
        self.entry(group).is_some_and(GroupEntry::is_live)
    }

    /// Returns when a group was declared lost, if it was.
    pub fn lost_at(&self, group: &str) -> Option<UnixMs> {
        match self.entry(group)?.state {
            EntryState::Lost { at } => Some(at),
            _ => None,
        }
    }

    /// Returns the time up to which published copies and recorded deletes have aged by `now` (home rule 16).
    pub fn aging_time(&self, now: UnixMs) -> UnixMs {
        self.header.liveness_watermark.map_or(now, |watermark| watermark.min(now))
    }

    pub fn has_ended(&self, group: &str) -> bool {
        self.entry(group).is_some_and(|entry| entry.state == EntryState::Ended)
    }

    /// Returns whether a group has ended or was declared lost.
    pub fn is_gone(&self, group: &str) -> bool {
        self.entry(group).is_some_and(|entry| !entry.is_live())
    }

    /// Returns the groups that may have objects which the directory does not know yet.
    pub fn importing(&self) -> &[GroupName] {
        &self.index().importing
    }

    /// Returns the oldest version that lists all those groups.
    pub fn last_import(&self) -> TableVersion {
        self.index().last_import
    }

    /// Returns whether a group may receive new objects. A provisional group with fewer members than
    /// replicas may not while a full-sized group exists (network rule 11).
    pub fn can_host(&self, group: &str) -> bool {
        let entry = self.entry(group).filter(|entry| entry.is_live());
        entry.and_then(|entry| entry.info.as_ref()).is_some_and(|info| {
            let is_safe = info.is_full_sized() || info.is_permanent;
            !info.is_draining && (is_safe || !self.index().has_full_sized_group)
        })
    }

    /// Returns the groups for whose reports the rebuild in progress waits.
    pub fn unreported(&self) -> impl Iterator<Item = &GroupName> {
        self.live_groups().filter(|(_, entry)| entry.must_report).map(|(group, _)| group)
    }

    /// Returns whether some objects of lost groups may be in no group yet (network rule 13).
    pub fn is_adopting(&self) -> bool {
        self.index().is_adopting
    }

    /// Returns the members of all live groups; `None` while a large group has not listed its own.
    pub fn members(&self) -> Option<impl Iterator<Item = NodeId>> {
        let lists = || self.live_groups().filter_map(|(_, it)| Some(&it.info.as_ref()?.members));
        lists().all(|members| !members.is_empty()).then(|| lists().flatten().copied())
    }

    pub fn lost_count(&self) -> u32 {
        self.groups.values().filter(|entry| entry.is_lost()).count() as u32
    }

    /// Returns whether this is the table of `network`, or of one that it has joined.
    pub fn continues(&self, network: NetworkId) -> bool {
        self.network() == network || self.header.absorbed.contains(&network)
    }

    /// Returns the handovers of slots to a group.
    pub fn incoming<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a Handover> {
        let handovers = self.groups.values().filter_map(|entry| entry.handover.as_ref());
        handovers.filter(move |handover| *handover.target == *group)
    }

    /// Returns a slot's owner; `None` only if the table is malformed.
    pub fn owner(&self, slot: u16) -> Option<SlotOwner<'_>> {
        let (_, group) = self.index().owners.range(..=slot).next_back()?;
        let entry = self.groups.get(group)?;
        let slots = entry.slots.iter().find(|slots| slots.range.contains(slot))?;
        let handover = entry.handover.as_ref().filter(|handover| handover.range.contains(slot));
        Some(SlotOwner { group, slots, handover })
    }

    fn index(&self) -> &Index {
        self.index.0.get_or_init(|| {
            let mut index = Index::default();
            for (group, entry) in self.live_groups() {
                let starts = entry.slots.iter().map(|slots| (slots.range.start, group.clone()));
                index.owners.extend(starts);
                if let EntryState::Importing { since } = entry.state {
                    index.importing.push(group.clone());
                    index.last_import = index.last_import.max(since);
                }
                index.is_adopting |= entry.must_adopt;
                let info = entry.info.as_ref().filter(|info| !info.is_draining);
                index.has_full_sized_group |= info.is_some_and(GroupInfo::is_full_sized);
            }
            index
        })
    }
}
