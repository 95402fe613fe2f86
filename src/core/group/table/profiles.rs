//! The members' profiles in the group table, and what follows from them for the group.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use super::{GroupTable, TableRefusal};
use crate::{
    group::{
        layout::Zones,
        profile::{ADVERTISED_ZONES_MAX, GroupProfile, MemberProfile},
    },
    model::node_id::NodeId,
    world::World,
};

impl GroupTable {
    /// Sets the founder's profile in a new table, whose wire version must be the newest.
    #[must_use]
    pub fn with_founder_profile(mut self, profile: &MemberProfile) -> Self {
        self.store_profile(self.super_peer, profile);
        let zones = self.zones_of(&self.configuration().members);
        self.chain.iter_mut().for_each(|first| first.zones = zones.clone());
        self
    }

    /// Returns a member's profile.
    pub fn profile_of(&self, node: &NodeId) -> &MemberProfile {
        static EMPTY: MemberProfile =
            MemberProfile { name: None, zone: None, label: None, pinned: None };
        self.tail.profiles.get(node).unwrap_or(&EMPTY)
    }

    /// Returns the group's label: the one that most members have. So a running group is labelled by
    /// restarting its members with it.
    pub fn label(&self) -> Option<&str> {
        let mut counts = BTreeMap::<_, u32>::new();
        for label in self.tail.profiles.values().filter_map(|profile| profile.label.as_deref()) {
            *counts.entry(label).or_default() += 1;
        }
        counts.into_iter().min_by_key(|(_, count)| Reverse(*count)).map(|(label, _)| label)
    }

    /// Returns whether balancing must leave the group alone. One member that asks for that is enough.
    pub fn is_pinned(&self) -> bool {
        let configured = self.tail.profiles.values().filter_map(|profile| profile.pinned).max();
        configured.unwrap_or_else(|| self.world().is_none_or(|world| self.has_chosen_site(world)))
    }

    /// A node's random position follows from its id, so every member can tell it from a chosen one. A site outlasts
    /// the node that has given it, so it is also taken as random if all present members have random positions.
    fn has_chosen_site(&self, world: World) -> bool {
        let random = |node: &NodeId| world.random_position(node.tag());
        self.site != world.centre()
            && self.entries.keys().all(|node| self.site != random(node))
            && self.entries.iter().any(|(node, entry)| entry.member.position != random(node))
    }

    /// Returns whether the members are spares: the group is provisional, and has never had a member for
    /// each replica.
    pub fn is_spare(&self) -> bool {
        let is_undersized =
            |it: &super::Configuration| it.members.len() < it.replication_factor as usize;
        !self.is_permanent() && self.chain.iter().all(is_undersized)
    }

    /// Returns the profile for the group's advert.
    pub fn profile(&self) -> GroupProfile {
        let mut zones = Vec::from_iter(self.configuration().layout().members_by_zone());
        zones.sort_by_key(|(_, members)| Reverse(members.len()));
        let zones = zones.into_iter().take(ADVERTISED_ZONES_MAX);
        GroupProfile {
            label: self.label().map(str::to_owned),
            zones: zones.map(|(zone, members)| (zone.clone(), members.len() as u32)).collect(),
        }
    }

    pub(super) fn zones_of(&self, members: &BTreeSet<NodeId>) -> Zones {
        let zone = |node: &NodeId| Some((*node, self.profile_of(node).zone.clone()?));
        members.iter().filter_map(zone).collect()
    }

    pub(super) fn set_profile(
        &mut self,
        node: NodeId,
        incarnation: u64,
        profile: &MemberProfile,
    ) -> Result<bool, TableRefusal> {
        if self.entries.get(&node).is_none_or(|entry| entry.incarnation != incarnation) {
            return Err(TableRefusal::NotAMember { node });
        }
        let held = self.profile_of(&node);
        if held == profile {
            return Ok(false);
        }
        // Replica sets change with a zone, which needs a joint configuration and a rescan.
        let last = (held.zone != profile.zone).then(|| self.stable()).transpose()?;
        let next = last.map(|last| last.joint(last.members.clone(), last.replication_factor));
        self.store_profile(node, profile);
        next.into_iter().for_each(|next| self.push(next));
        Ok(true)
    }

    fn store_profile(&mut self, node: NodeId, profile: &MemberProfile) {
        self.tail.profiles.insert(node, profile.clone());
        self.tail.profiles.retain(|_, profile| !profile.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use crate::{
        group::view::{Founder, View},
        world::Position,
    };

    #[test]
    fn only_a_chosen_site_pins_a_group() {
        let mut founder = Founder::example(7);
        let world = founder.world;
        let [own, former] = [founder.this.node.tag(), 1].map(|seed| world.random_position(seed));
        let chosen = Position { x: 1.0, y: 2.0 };
        for (site, position, is_pinned) in [
            (world.centre(), chosen, false),
            (own, own, false),
            (own, chosen, false),
            (former, own, false),
            (chosen, chosen, true),
            (chosen, world.centre(), true),
        ] {
            founder.this.position = position;
            let mut table = View::founded("g".into(), &founder).table.unwrap();
            Arc::make_mut(&mut table).site = site;
            assert_eq!(table.is_pinned(), is_pinned, "{site:?}, {position:?}");
        }
    }
}
