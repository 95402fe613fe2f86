//! Changes of the network table, which the root applies (network rules 1, 4, 5, 8 and 9).
//!
//! Commands are idempotent, and each names the generation that it refers to, so a late duplicate
//! changes nothing.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    NetworkFaults, TableVersion,
    status::NetworkError,
    table::{
        CONTACTS_MAX, ENTRIES_MAX, EntryState, GroupEntry, GroupInfo, NetworkTable, TableHeader,
    },
};
use crate::{
    group::advert::is_group_name,
    model::{GROUPS_MAX, GroupName, time::UnixMs, wire::CommonVersion},
    network::assignment::{Assignment, BalanceMode},
    world::Geometry,
};

/// Maximum length of a listener's address.
const ADDRESS_BYTES_MAX: usize = 262;

/// A group's request to change the table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum NetworkCommand {
    /// Updates the sender's entry. Lists the sender as importing, in a network of the oldest wire version.
    Describe {
        info: GroupInfo,
        /// The sender's membership epoch, which orders its descriptions.
        epoch: u64,
        /// Groups that the sender knew before there was a table (network rule 10).
        former: Vec<(GroupName, FormerState)>,
    },
    /// The directory has all objects of the sender.
    Imported {
        since: TableVersion,
    },
    /// The directory has the sender's objects of the slots that are being rebuilt.
    Reported {
        generation: TableVersion,
    },
    /// The sender has copied ahead, and may stop serving the slots of its handover.
    Fence {
        generation: TableVersion,
    },
    /// The target of the sender's handover has all entries.
    HandedOver {
        generation: TableVersion,
    },
    /// The sender has no objects left.
    End,
    DeclareLost {
        groups: Vec<GroupName>,
        at: UnixMs,
    },
    /// The sender has promised this term, but no table of it has arrived. Changes nothing by
    /// itself: it makes the root start a takeover.
    Renew {
        term: u64,
    },
    /// Records the number of objects in the network.
    Weigh {
        objects: u64,
    },
    /// Fixes the weight, because a network with this one is to be joined.
    Yield {
        to: Rank,
    },
    /// Lists all groups of a network that has yielded.
    Absorb(Box<NetworkTable>),
    /// All objects of which the sender's members have copies from the `lost` lost groups are adopted.
    Adopted {
        lost: u32,
    },
    /// All members of these groups speak this wire version (network rule 14).
    RaiseWireVersion {
        version: CommonVersion,
        groups: Vec<GroupName>,
    },
    Enlist(crate::model::wire::Retired),
    /// From the root's balancer: a new plan, with all balanced groups.
    Assign(Vec<(GroupName, Assignment)>),
    /// From an operator: changes the given settings.
    SetBalance {
        mode: Option<BalanceMode>,
        is_paused: Option<bool>,
    },
    /// Lists the sender, unless its wire version is below the network's.
    EnlistAt {
        info: GroupInfo,
        epoch: u64,
        former: Vec<(GroupName, FormerState)>,
        /// Whether the sender has no objects, and so nothing to import (network rule 9).
        is_empty: bool,
        version: CommonVersion,
    },
    /// From the root: every live group has responded at this time or later (network rule 15).
    RaiseLivenessWatermark {
        to: UnixMs,
    },
}

impl NetworkCommand {
    /// Returns the wire version that the sender is known to speak, if the command can list it.
    pub fn sender_version(&self) -> Option<CommonVersion> {
        match self {
            Self::Describe { .. } => Some(CommonVersion::OLDEST),
            Self::EnlistAt { version, .. } => Some(*version),
            _ => None,
        }
    }
}

/// Orders networks that meet: weight, then id. The lower one joins the higher one.
pub type Rank = (u64, super::NetworkId);

/// What is known of a group from the data of a release without a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FormerState {
    /// It may have objects.
    Named,
    Ended,
    Lost {
        at: UnixMs,
    },
}

impl TableHeader {
    pub fn rank(&self) -> Rank {
        (self.weight, self.version.network)
    }
}

/// The next version of a table, while commands are applied to it.
pub struct TableDraft<'a> {
    before: &'a NetworkTable,
    pub(super) header: TableHeader,
    pub(super) groups: BTreeMap<GroupName, GroupEntry>,
    faults: NetworkFaults,
}

impl<'a> TableDraft<'a> {
    pub fn new(before: &'a NetworkTable, faults: NetworkFaults) -> Self {
        let header = TableHeader { version: before.version().next(), ..before.header.clone() };
        Self { before, header, groups: before.groups().clone(), faults }
    }

    /// Returns the new table; `None` if nothing has changed.
    pub fn finish(mut self) -> Option<NetworkTable> {
        self.finish_rebuild();
        self.distribute_slots();
        let (before, number) = (self.before, self.header.version.number);
        let mut is_changed = self.header.version.term != before.version().term
            || TableHeader { version: before.version(), ..self.header.clone() } != before.header;
        for (group, entry) in &mut self.groups {
            if before.entry(group) != Some(entry) {
                entry.changed_at = number;
                is_changed = true;
            }
        }
        is_changed.then(|| NetworkTable::from_parts(self.header, self.groups))
    }

    /// Applies a command of the group `from`. A refused command changes nothing.
    pub fn apply(
        &mut self,
        from: &GroupName,
        command: &NetworkCommand,
    ) -> Result<(), NetworkError> {
        let version = self.header.version;
        match command {
            _ if command.sender_version().is_some_and(|it| it < self.header.wire_version)
                && !self.groups.contains_key(from) =>
            {
                return Err(NetworkError::Busy);
            }
            NetworkCommand::Describe { info, epoch, former } => {
                return self.describe(from, (info, *epoch), former);
            }
            NetworkCommand::Enlist(retired) => match *retired {},
            NetworkCommand::EnlistAt { info, epoch, former, is_empty, .. } => {
                let is_active = *is_empty && !self.groups.contains_key(from);
                self.describe(from, (info, *epoch), former)?;
                if let Some(entry) = self.groups.get_mut(from).filter(|_| is_active) {
                    entry.state = EntryState::Active;
                }
            }
            NetworkCommand::RaiseWireVersion { version, groups } => {
                if self.groups.iter().all(|(group, it)| !it.is_live() || groups.contains(group)) {
                    self.header.wire_version = self.header.wire_version.max(*version);
                }
            }
            NetworkCommand::RaiseLivenessWatermark { to } => {
                let is_adopting = self.groups.values().any(|entry| entry.must_adopt);
                if *from == self.header.root && !is_adopting {
                    self.header.liveness_watermark = self.header.liveness_watermark.max(Some(*to));
                }
            }
            NetworkCommand::Assign(assignments) => return self.assign(from, assignments),
            NetworkCommand::SetBalance { mode, is_paused } => {
                let settings = &mut self.header.balance;
                settings.mode = mode.unwrap_or(settings.mode);
                settings.is_paused = is_paused.unwrap_or(settings.is_paused);
                if settings.mode == BalanceMode::Off {
                    self.groups.values_mut().for_each(|entry| entry.assignment = None);
                }
            }
            NetworkCommand::End => return self.end(from),
            NetworkCommand::DeclareLost { groups, at } => return self.declare_lost(groups, *at),
            NetworkCommand::Absorb(other) => return self.absorb(other),
            NetworkCommand::HandedOver { generation } => self.finish_handover(from, *generation),
            NetworkCommand::Imported { since } => {
                let importing = EntryState::Importing { since: *since };
                if let Some(entry) = self.groups.get_mut(from).filter(|it| it.state == importing) {
                    entry.state = EntryState::Active;
                }
            }
            NetworkCommand::Reported { generation } => {
                let is_current = self.header.rebuild == Some(*generation);
                if let Some(entry) = self.groups.get_mut(from).filter(|_| is_current) {
                    entry.must_report = false;
                }
            }
            NetworkCommand::Adopted { lost } => {
                let is_current =
                    self.groups.values().filter(|it| it.is_lost()).count() == *lost as usize;
                if let Some(entry) = self.groups.get_mut(from).filter(|_| is_current) {
                    entry.must_adopt = false;
                }
            }
            NetworkCommand::Fence { generation } => {
                let handover = self.groups.get_mut(from).and_then(|it| it.handover.as_mut());
                if let Some(handover) = handover.filter(|it| it.generation == *generation) {
                    handover.fenced_at.get_or_insert(version);
                }
            }
            NetworkCommand::Weigh { objects } if !self.header.is_yielding => {
                self.header.weight = self.header.weight.max(*objects);
            }
            NetworkCommand::Yield { to } => self.header.is_yielding |= *to > self.header.rank(),
            NetworkCommand::Weigh { .. } | NetworkCommand::Renew { .. } => {}
        }
        Ok(())
    }

    /// Makes `root` the root of a new term (network rule 8). All slots are rebuilt, because the
    /// former root may have committed handovers that this table lacks.
    pub fn take_over(
        &mut self,
        (root, info, epoch): (&GroupName, &GroupInfo, u64),
        term: u64,
        (lost, at): (&[GroupName], UnixMs),
    ) -> Result<(), NetworkError> {
        self.header.version.term = term;
        self.header.root = root.clone();
        self.describe(root, (info, epoch), &[])?;
        self.declare_lost(lost, at)?;
        if !self.faults.takeover_without_promises {
            self.rebuild(|_| true);
        }
        Ok(())
    }

    fn describe(
        &mut self,
        from: &GroupName,
        (info, epoch): (&GroupInfo, u64),
        former: &[(GroupName, FormerState)],
    ) -> Result<(), NetworkError> {
        if !is_valid_info(info) || former.iter().any(|(group, _)| !is_group_name(group)) {
            return Err(NetworkError::Malformed);
        }
        self.check_geometry(Some(info.world.geometry))?;
        let is_named = |(_, state): &&(_, FormerState)| *state == FormerState::Named;
        let named = former.iter().filter(is_named).map(|(group, _)| group);
        self.check_capacity(named.chain([from]), former.len())?;
        let importing = EntryState::Importing { since: self.header.version };
        let entry = self.groups.entry(from.clone()).or_insert(GroupEntry::new(importing, None));
        if !entry.is_live() || entry.is_later_than(info, epoch) {
            return Ok(());
        }
        let before = entry.info.replace(info.clone());
        if before.as_ref() != Some(info) {
            entry.epoch = epoch;
        }
        if before.is_some_and(|before| before.forced < info.forced) {
            // A forced change may have lost entries.
            self.cancel_handovers_to(from);
            self.rebuild(|owner| owner == from);
        }
        for (group, state) in former.iter().filter(|(group, _)| group != from) {
            let is_unknown = self.groups.get(group).map(|it| it.is_live() && it.info.is_none());
            match (*state, is_unknown) {
                (FormerState::Lost { at }, Some(true)) => self.lose(group, at),
                (FormerState::Ended, Some(true) | None) => self.insert(group, EntryState::Ended),
                (FormerState::Lost { at }, None) => self.insert(group, EntryState::Lost { at }),
                (FormerState::Named, None) => self.insert(group, importing),
                (FormerState::Named, Some(_)) | (_, Some(false)) => {}
            }
        }
        Ok(())
    }

    /// Replaces the plan, unless an operator has stopped the balancer since it was made.
    fn assign(
        &mut self,
        from: &GroupName,
        assignments: &[(GroupName, Assignment)],
    ) -> Result<(), NetworkError> {
        let settings = self.header.balance;
        if *from != self.header.root || settings.mode == BalanceMode::Off || settings.is_paused {
            return Err(NetworkError::Busy);
        }
        let assignments: BTreeMap<_, _> = assignments.iter().cloned().collect();
        for (group, entry) in &mut self.groups {
            let world =
                entry.info.as_ref().filter(|_| entry.is_live()).map(|info| info.world.bounds());
            let fits = |it: &Assignment| {
                world.is_some_and(|world| it.site.is_none_or(|at| world.contains(at)))
            };
            entry.assignment = assignments.get(group).copied().filter(fits);
        }
        Ok(())
    }

    fn insert(&mut self, group: &GroupName, state: EntryState) {
        self.groups.insert(group.clone(), GroupEntry::new(state, None));
    }

    /// Checks that a group's kind of world is the network's (network rule 12).
    fn check_geometry(&self, given: Option<Geometry>) -> Result<(), NetworkError> {
        match self.before.geometry().filter(|own| given.is_some_and(|given| given != *own)) {
            Some(network) => Err(NetworkError::OtherGeometry { network }),
            None => Ok(()),
        }
    }

    /// Checks that the table can list `live` groups, and `others` more entries.
    fn check_capacity<'g>(
        &self,
        live: impl Iterator<Item = &'g GroupName>,
        others: usize,
    ) -> Result<(), NetworkError> {
        let new = live.filter(|group| !self.groups.contains_key(*group)).count();
        let count = self.groups.values().filter(|entry| entry.is_live()).count();
        if count + new > GROUPS_MAX {
            return Err(NetworkError::Full { groups: GROUPS_MAX as u32 });
        }
        if new + others > 0 && self.groups.len() + new + others > ENTRIES_MAX {
            return Err(NetworkError::Full { groups: ENTRIES_MAX as u32 });
        }
        Ok(())
    }

    fn end(&mut self, from: &GroupName) -> Result<(), NetworkError> {
        let Some(entry) = self.groups.get(from) else {
            // A description that is still on its way must not list it.
            self.check_capacity([].into_iter(), 1)?;
            self.insert(from, EntryState::Ended);
            return Ok(());
        };
        if !entry.is_live() {
            return Ok(());
        }
        if entry.is_needed() || self.header.root == *from {
            return Err(NetworkError::Busy);
        }
        // Its former members must know whether it has forced a change (rule 28).
        let info = entry.info.clone().filter(|info| info.forced > 0);
        self.cancel_handovers_to(from);
        self.groups.insert(from.clone(), GroupEntry::new(EntryState::Ended, info));
        Ok(())
    }

    fn declare_lost(&mut self, groups: &[GroupName], at: UnixMs) -> Result<(), NetworkError> {
        if let Some(group) = groups.iter().find(|group| !self.groups.contains_key(*group)) {
            return Err(NetworkError::NoSuchGroup { group: group.clone() });
        }
        if groups.contains(&self.header.root) {
            return Err(NetworkError::Reachable { group: self.header.root.clone() });
        }
        groups.iter().for_each(|group| self.lose(group, at));
        Ok(())
    }

    /// Marks a group as lost, and rebuilds what the directory loses with it (network rule 5).
    fn lose(&mut self, group: &GroupName, at: UnixMs) {
        let Some(entry) = self.groups.get_mut(group).filter(|entry| entry.is_live()) else {
            return;
        };
        let was_importing = entry.state != EntryState::Active;
        (entry.state, entry.handover, entry.must_report) = (EntryState::Lost { at }, None, false);
        entry.assignment = None;
        let mut slots = std::mem::take(&mut entry.slots);
        slots.iter_mut().for_each(|slots| slots.is_rebuilding = true);
        self.cancel_handovers_to(group);
        self.groups.values_mut().for_each(|entry| entry.must_adopt = entry.is_live());
        let owner = self.next_owner();
        if let Some(entry) = self.groups.get_mut(&owner) {
            entry.slots.append(&mut slots);
        }
        // The directory may not name an importing group's objects, so its copies must be reported
        // for all slots. A rebuild in progress restarts for the same reason.
        self.rebuild(|_| was_importing);
    }

    /// Starts a rebuild of all slots of the `selected` owners, and of those being rebuilt already.
    fn rebuild(&mut self, selected: impl Fn(&GroupName) -> bool) {
        let (generation, mut has_slots) = (self.header.version, false);
        for (group, entry) in &mut self.groups {
            let is_selected = selected(group);
            for slots in entry.slots.iter_mut().filter(|it| is_selected || it.is_rebuilding) {
                (slots.generation, slots.is_rebuilding, has_slots) = (generation, true, true);
            }
            entry.handover.take_if(|_| is_selected);
        }
        if has_slots {
            self.header.rebuild = Some(generation);
            self.groups.values_mut().for_each(|entry| entry.must_report = entry.is_live());
        }
    }

    fn finish_rebuild(&mut self) {
        let missing = self.groups.values().filter(|entry| entry.must_report).count();
        let tolerated = usize::from(self.faults.rebuild_skips_a_group);
        if self.header.rebuild.take_if(|_| missing <= tolerated).is_some() {
            for entry in self.groups.values_mut() {
                entry.must_report = false;
                entry.slots.iter_mut().for_each(|slots| slots.is_rebuilding = false);
            }
        }
    }

    fn cancel_handovers_to(&mut self, target: &GroupName) {
        for entry in self.groups.values_mut() {
            entry.handover.take_if(|handover| handover.target == *target);
        }
    }

    /// Lists another network's groups as importing, all in one version, so that each of them asks
    /// the others for its former network's objects.
    fn absorb(&mut self, other: &NetworkTable) -> Result<(), NetworkError> {
        // A network may have absorbed another one after it was absorbed itself.
        let is_known =
            |network| self.before.continues(network) || self.header.absorbed.contains(&network);
        if other.header.absorbed.iter().copied().chain([other.network()]).all(is_known) {
            return Ok(());
        }
        let is_lower = other.header.is_yielding && other.header.rank() < self.header.rank();
        let is_valid = |(group, entry): (&GroupName, &GroupEntry)| {
            is_group_name(group) && entry.info.as_ref().is_none_or(is_valid_info)
        };
        if !is_lower || !other.groups().iter().all(is_valid) {
            return Err(NetworkError::Malformed);
        }
        if other.header.wire_version < self.header.wire_version {
            // Some of its nodes could not read this table.
            return Err(NetworkError::Busy);
        }
        self.check_geometry(other.geometry())?;
        self.check_capacity(other.live_groups().map(|(group, _)| group), other.groups().len())?;
        let importing = EntryState::Importing { since: self.header.version };
        for (group, theirs) in other.groups() {
            let state = if theirs.is_live() { importing } else { theirs.state };
            let info = theirs.info.clone();
            let new = GroupEntry::new(state, info);
            let entry = self.groups.entry(group.clone()).or_insert(new);
            if entry.is_live() && theirs.is_live() {
                entry.state = importing;
            } else if entry.is_live() && entry.info.is_none() {
                match state {
                    EntryState::Lost { at } => self.lose(group, at),
                    _ => self.insert(group, state),
                }
            }
        }
        let watermarks = [self.header.liveness_watermark, other.header.liveness_watermark];
        self.header.liveness_watermark = watermarks.into_iter().flatten().min();
        self.header.absorbed.insert(other.network());
        self.header.absorbed.extend(&other.header.absorbed);
        Ok(())
    }
}

/// Twice the limit of `node.maxPeers`, for a joint configuration.
const MEMBERS_MAX: usize = 2_048;

fn is_valid_info(info: &GroupInfo) -> bool {
    let mut addresses = info.contacts.iter().flat_map(|it| [&it.peer, &it.rest, &it.storage]);
    info.contacts.len() <= CONTACTS_MAX
        && info.members.len() <= MEMBERS_MAX
        && addresses.all(|address| address.len() <= ADDRESS_BYTES_MAX)
        && [info.site.x, info.site.y].into_iter().all(f64::is_finite)
        && info.world.is_valid()
        && info.profile.zones.len() <= MEMBERS_MAX
        && (info.profile.zones.values().map(|zone| &**zone).chain(info.profile.label.as_deref()))
            .all(is_group_name)
}
