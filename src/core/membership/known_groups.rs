//! What this node knows of the network's groups: their adverts, the network table, and which of them have ended.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use super::{MembershipReport, output::Output};
use crate::{
    group::{advert::GroupAdvert, table::GroupTable},
    model::{FloorChange, node_id::NodeId},
    network::table::NetworkTable,
    world::World,
};

/// Number of dissolved groups remembered, to inform members that missed the dissolution.
const ENDED_MAX: usize = 8;

/// A group that was dissolved.
#[derive(Debug)]
pub(super) struct EndedGroup {
    pub name: String,
    pub into: Option<String>,
    pub may_have_forced: bool,
}

#[derive(Debug, Default)]
pub(super) struct KnownGroups {
    adverts: Vec<GroupAdvert>,
    /// Super-peer and sequence number of the last adverts of a group that this node abandoned for lack of a majority.
    given_up: Vec<(NodeId, u64)>,
    /// The advertised groups with a different world.
    other_worlds: BTreeMap<String, World>,
    ended: VecDeque<EndedGroup>,
    /// This node's copy of the network table.
    network: Option<Arc<NetworkTable>>,
    /// The table floor that the network protocol has asked of a group.
    wanted_floor: Option<(String, FloorChange)>,
    /// The draining group that the network no longer needs.
    released: Option<String>,
}

impl KnownGroups {
    pub fn adverts(&self) -> &[GroupAdvert] {
        &self.adverts
    }

    /// Replaces the adverts, and reports each new group whose world is not `own`.
    pub fn set_adverts(&mut self, adverts: &[GroupAdvert], own: World, output: &mut Output) {
        let others = adverts.iter().filter(|advert| advert.world != own);
        let others: BTreeMap<_, _> =
            others.map(|advert| (advert.group.clone(), advert.world)).collect();
        for (group, theirs) in
            others.iter().filter(|(group, _)| !self.other_worlds.contains_key(*group))
        {
            output.report(MembershipReport::NeighborWorldMismatch {
                group: group.clone(),
                theirs: *theirs,
                own,
            });
        }
        self.other_worlds = others;
        self.adverts = adverts.to_vec();
    }

    /// Returns the adverts of the groups that have not ended, and that this node has not abandoned.
    pub fn live_adverts(&self) -> impl Iterator<Item = &GroupAdvert> {
        self.adverts.iter().filter(|advert| {
            !self.has_ended(&advert.group)
                && !self.given_up.contains(&(advert.super_peer, advert.seq))
        })
    }

    /// Remembers the current adverts of the group that this node abandons, so that they do not
    /// count as another group. Only a newer advert shows that it is alive.
    pub fn record_given_up(&mut self, group: &str) {
        let adverts = self.adverts.iter().filter(|advert| advert.group == group);
        self.given_up = adverts.map(|advert| (advert.super_peer, advert.seq)).collect();
    }

    /// Remembers a group's dissolution, to inform members that missed it.
    pub fn record_end(&mut self, group: EndedGroup, output: &mut Output) {
        if self.dissolved(&group.name).is_some() {
            return;
        }
        output.report(MembershipReport::Dissolved {
            group: group.name.clone(),
            into: group.into.clone(),
        });
        if self.ended.len() == ENDED_MAX {
            self.ended.pop_front();
        }
        self.ended.push_back(group);
        debug_assert!(self.ended.len() <= ENDED_MAX);
    }

    /// Returns the dissolution of a group that this node has belonged to.
    pub fn dissolved(&self, group: &str) -> Option<&EndedGroup> {
        self.ended.iter().find(|ended| ended.name == group)
    }

    /// Returns whether the network table says that a group has ended or is lost.
    pub fn is_gone(&self, group: &str) -> bool {
        self.network().is_some_and(|network| network.is_gone(group))
    }

    pub fn has_ended(&self, group: &str) -> bool {
        self.is_gone(group) || self.dissolved(group).is_some()
    }

    /// Returns the ended groups that a search may still find.
    pub fn ended_groups(&self) -> impl Iterator<Item = &String> {
        let advertised = self.adverts.iter().map(|advert| &advert.group);
        self.ended
            .iter()
            .map(|ended| &ended.name)
            .chain(advertised.filter(|group| self.is_gone(group)))
    }

    pub fn network(&self) -> Option<&NetworkTable> {
        self.network.as_deref()
    }

    pub fn set_network(&mut self, table: Option<Arc<NetworkTable>>) {
        self.network = table;
    }

    /// Chooses a successor from the network table, for a node that has no adverts yet after its start.
    pub fn listed_successor(&self, own: &str) -> Option<String> {
        let staying = self.network()?.live_groups().filter(|(_, entry)| !entry.is_draining());
        staying
            .map(|(group, _)| group.to_string())
            .find(|group| group != own && !self.has_ended(group))
    }

    /// Returns whether objects of a lost group may still have only the copies at this network's nodes.
    pub fn is_adopting(&self) -> bool {
        self.network().is_some_and(NetworkTable::is_adopting)
    }

    pub fn set_wanted_floor(&mut self, wanted: Option<(String, FloorChange)>) {
        self.wanted_floor = wanted;
    }

    /// Returns the raise that the network wants of a group's table floor. Forgets one that is done, or is for another group.
    pub fn wanted_floor(&mut self, table: &GroupTable) -> Option<FloorChange> {
        let floor = table.configuration().table_floor;
        self.wanted_floor.take_if(|(group, change)| *group != table.name || !change.raises(floor));
        self.wanted_floor.clone().map(|(_, change)| change)
    }

    pub fn on_released(&mut self, group: String) {
        self.released = Some(group);
    }

    pub fn is_released(&self, group: &str) -> bool {
        self.released.as_deref() == Some(group)
    }
}
