//! The serialized forms of a table's parts. While the wire version is the oldest, they have the bytes
//! that release 28ebe2e5 reads and signs.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{
    NetworkId, TableVersion,
    table::{
        EntryState, GroupEntry, GroupInfo, Handover, ListedProfile, MemberAddresses, OwnedSlots,
        TableHeader,
    },
};
use crate::{
    model::{GroupName, node_id::NodeId, time::UnixMs, wire::CommonVersion},
    network::assignment::{Assignment, BalanceSettings},
    world::{Position, World},
};

/// A flag, and a field that was added later. Variant order is part of the format: the first two encode like
/// the `bool`.
#[derive(Serialize, Deserialize)]
enum FlagWith<T> {
    False,
    True,
    Extended(bool, T),
}

impl<T: Default + PartialEq> FlagWith<T> {
    fn new(flag: bool, added: T) -> Self {
        match (flag, added == T::default()) {
            (false, true) => Self::False,
            (true, true) => Self::True,
            (_, false) => Self::Extended(flag, added),
        }
    }

    fn into_parts(self) -> (bool, T) {
        match self {
            Self::False => (false, T::default()),
            Self::True => (true, T::default()),
            Self::Extended(flag, added) => (flag, added),
        }
    }
}

/// Whether a network is yielding, and the header's later fields. The first three variants encode like [`FlagWith`].
#[derive(Serialize, Deserialize)]
enum HeaderFlags {
    False,
    True,
    Versioned(bool, CommonVersion, BalanceSettings),
    WithWatermark(bool, CommonVersion, BalanceSettings, UnixMs),
}

#[derive(Serialize, Deserialize)]
pub(super) struct EncodedHeader {
    version: TableVersion,
    root: GroupName,
    rebuild: Option<TableVersion>,
    weight: u64,
    flags: HeaderFlags,
    absorbed: BTreeSet<NetworkId>,
}

impl From<TableHeader> for EncodedHeader {
    fn from(header: TableHeader) -> Self {
        let TableHeader {
            version,
            root,
            rebuild,
            weight,
            is_yielding,
            absorbed,
            wire_version,
            balance,
            liveness_watermark,
        } = header;
        let flags = match liveness_watermark {
            Some(at) => HeaderFlags::WithWatermark(is_yielding, wire_version, balance, at),
            None if (wire_version, balance) != Default::default() => {
                HeaderFlags::Versioned(is_yielding, wire_version, balance)
            }
            None if is_yielding => HeaderFlags::True,
            None => HeaderFlags::False,
        };
        Self { version, root, rebuild, weight, flags, absorbed }
    }
}

impl From<EncodedHeader> for TableHeader {
    fn from(header: EncodedHeader) -> Self {
        let EncodedHeader { version, root, rebuild, weight, flags, absorbed } = header;
        let (is_yielding, (wire_version, balance), liveness_watermark) = match flags {
            HeaderFlags::False => (false, Default::default(), None),
            HeaderFlags::True => (true, Default::default(), None),
            HeaderFlags::Versioned(flag, wire, balance) => (flag, (wire, balance), None),
            HeaderFlags::WithWatermark(flag, wire, balance, at) => {
                (flag, (wire, balance), Some(at))
            }
        };
        Self {
            version,
            root,
            rebuild,
            weight,
            is_yielding,
            absorbed,
            wire_version,
            balance,
            liveness_watermark,
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct EncodedEntry {
    state: EntryState,
    info: Option<GroupInfo>,
    slots: Vec<OwnedSlots>,
    handover: Option<Handover>,
    must_report: bool,
    must_adopt: FlagWith<Option<Assignment>>,
    epoch: u64,
    changed_at: u64,
}

impl From<GroupEntry> for EncodedEntry {
    fn from(entry: GroupEntry) -> Self {
        let must_adopt = FlagWith::new(entry.must_adopt, entry.assignment);
        let GroupEntry { state, info, slots, handover, must_report, epoch, changed_at, .. } = entry;
        Self { state, info, slots, handover, must_report, must_adopt, epoch, changed_at }
    }
}

impl From<EncodedEntry> for GroupEntry {
    fn from(entry: EncodedEntry) -> Self {
        let (must_adopt, assignment) = entry.must_adopt.into_parts();
        let EncodedEntry { state, info, slots, handover, must_report, epoch, changed_at, .. } =
            entry;
        Self {
            state,
            info,
            slots,
            handover,
            must_report,
            must_adopt,
            epoch,
            changed_at,
            assignment,
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct EncodedInfo {
    site: Position,
    world: World,
    contacts: Vec<MemberAddresses>,
    members: Vec<NodeId>,
    member_count: u32,
    replication_factor: u32,
    is_permanent: bool,
    is_draining: FlagWith<ListedProfile>,
    forced: u64,
}

impl From<GroupInfo> for EncodedInfo {
    fn from(info: GroupInfo) -> Self {
        Self {
            site: info.site,
            world: info.world,
            contacts: info.contacts,
            members: info.members,
            member_count: info.member_count,
            replication_factor: info.replication_factor,
            is_permanent: info.is_permanent,
            is_draining: FlagWith::new(info.is_draining, info.profile),
            forced: info.forced,
        }
    }
}

impl From<EncodedInfo> for GroupInfo {
    fn from(info: EncodedInfo) -> Self {
        let (is_draining, profile) = info.is_draining.into_parts();
        Self {
            site: info.site,
            world: info.world,
            contacts: info.contacts,
            members: info.members,
            member_count: info.member_count,
            replication_factor: info.replication_factor,
            is_permanent: info.is_permanent,
            is_draining,
            forced: info.forced,
            profile,
        }
    }
}
