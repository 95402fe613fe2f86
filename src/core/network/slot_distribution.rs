//! Distribution of the slots and of the root role among the groups (network rules 4 and 11).

use std::collections::BTreeSet;

use super::{
    TableVersion,
    command::TableDraft,
    slot::SlotRange,
    table::{EntryState, GroupEntry, GroupInfo, Handover, OwnedSlots},
};
use crate::model::GroupName;

/// Maximum number of slots in one handover, and so fenced at a time in one group.
const HANDOVER_SLOTS_MAX: u32 = 4_096;

impl TableDraft<'_> {
    /// Returns the groups that may own slots: those that stay, and of these only the full-sized
    /// ones if there are any.
    fn eligible(&self) -> BTreeSet<GroupName> {
        let live = self.groups.iter().filter(|(_, entry)| entry.is_live());
        let staying: Vec<(_, &GroupInfo)> = live
            .filter_map(|(group, entry)| Some((group, entry.info.as_ref()?)))
            .filter(|(_, info)| !info.is_draining)
            .collect();
        let has_full_sized = staying.iter().any(|(_, info)| info.is_full_sized());
        let eligible = staying.iter().filter(|(_, info)| info.is_full_sized() || !has_full_sized);
        eligible.map(|(group, _)| (*group).clone()).collect()
    }

    /// Returns the eligible groups that have imported, with their slot counts, smallest first.
    fn receivers(&self, eligible: &BTreeSet<GroupName>) -> Vec<(u32, GroupName)> {
        let active = self.groups.iter().filter(|(group, entry)| {
            entry.state == EntryState::Active && eligible.contains(*group)
        });
        let mut receivers: Vec<_> =
            active.map(|(group, entry)| (entry.slot_count(), group.clone())).collect();
        receivers.sort_unstable();
        receivers
    }

    /// Returns the group that gets a lost group's slots.
    pub(super) fn next_owner(&self) -> GroupName {
        let smallest = self.receivers(&self.eligible()).into_iter().next();
        smallest.map_or_else(|| self.header.root.clone(), |(_, group)| group)
    }

    /// Starts handovers from groups that must give up their slots, and from those that have over
    /// half as many more as another. A group takes part in one handover at a time. That tolerance
    /// keeps the number of handovers per new group constant.
    pub(super) fn distribute_slots(&mut self) {
        let eligible = self.eligible();
        let mut receivers = self.receivers(&eligible);
        let root = self.groups.get(&self.header.root);
        if root.is_some_and(|root| root.is_draining() && root.slots.is_empty())
            && let Some((_, largest)) = receivers.last()
        {
            self.header.root = largest.clone();
        }
        let handovers = self
            .groups
            .iter()
            .filter_map(|(source, entry)| Some((source, entry.handover.as_ref()?)));
        let busy: BTreeSet<_> =
            handovers.flat_map(|(source, it)| [source.clone(), it.target.clone()]).collect();
        receivers.retain(|(_, group)| !busy.contains(group));
        let mut sources: Vec<_> = (self.groups.iter())
            .filter(|(group, entry)| !entry.slots.is_empty() && !busy.contains(*group))
            .map(|(group, entry)| (!eligible.contains(group), entry.slot_count(), group.clone()))
            .collect();
        sources.sort_unstable_by(|a, b| b.cmp(a));
        let generation = self.header.version;
        for ((must_give_up, count, source), (smaller, target)) in sources.into_iter().zip(receivers)
        {
            let wanted = match must_give_up {
                true => count,
                false if 2 * count > 3 * smaller + 2 => (count - smaller) / 2,
                false => return,
            };
            let Some(entry) = self.groups.get_mut(&source) else { return };
            entry.handover = plan_handover(entry, wanted, target, generation);
        }
    }

    /// Gives the slots of a fenced handover to its target.
    pub(super) fn finish_handover(&mut self, source: &GroupName, generation: TableVersion) {
        let Some(entry) = self.groups.get_mut(source) else { return };
        let is_due = |it: &mut Handover| it.generation == generation && it.fenced_at.is_some();
        let Some(Handover { range, target, .. }) = entry.handover.take_if(is_due) else { return };
        // A handover takes the end of one range.
        for slots in entry.slots.iter_mut().filter(|slots| slots.range.end == range.end) {
            slots.range.end = range.start;
        }
        entry.slots.retain(|slots| slots.range.count() > 0);
        if let Some(entry) = self.groups.get_mut(&target) {
            entry.slots.push(OwnedSlots { range, generation, is_rebuilding: false });
        }
        // The target has just responded, so it is a safe choice for the root.
        let eligible = self.eligible();
        if !eligible.contains(&self.header.root) && eligible.contains(&target) {
            self.header.root = target;
        }
    }
}

/// Plans the handover of up to `wanted` slots from the end of the source's largest range.
fn plan_handover(
    source: &GroupEntry,
    wanted: u32,
    target: GroupName,
    generation: TableVersion,
) -> Option<Handover> {
    let served = source.slots.iter().filter(|slots| !slots.is_rebuilding);
    let largest = served.map(|slots| slots.range).max_by_key(|range| range.count())?;
    let count = wanted.min(largest.count()).min(HANDOVER_SLOTS_MAX) as u16;
    let range = SlotRange { start: largest.end - count, end: largest.end };
    Some(Handover { range, target, generation, fenced_at: None })
}
