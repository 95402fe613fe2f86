//! Emits the advert, the links to maintain and reports, each only when it changes.

use std::collections::BTreeMap;

use super::{
    MemberLiveness, Membership, MembershipEffect, MembershipReport, MembershipStage,
    timer::ActiveTime,
};
use crate::{
    group::{
        advert::{GroupAdvert, Seeker, Whereabouts},
        profile::GroupProfile,
        table::GroupTable,
        view::Liveness,
    },
    model::node_id::NodeId,
};

/// Minimum interval between checks for liveness changes.
const LIVENESS_US: u64 = 500_000;

/// The values last emitted.
#[derive(Debug, Default)]
pub(super) struct Announced {
    advert: Option<GroupAdvert>,
    seq: u64,
    seeker: Option<Seeker>,
    whereabouts: Option<Whereabouts>,
    links: BTreeMap<NodeId, String>,
    /// The group, and the epoch up to which its forced changes were reported.
    forced: Option<(String, u64)>,
    liveness: BTreeMap<NodeId, Liveness>,
    liveness_at: ActiveTime,
}

impl Membership {
    /// Emits everything that changed in this step.
    pub(super) fn announce(&mut self) {
        self.announce_advert();
        self.announce_seeker();
        self.announce_links();
        self.announce_forced();
        self.announce_liveness();
    }

    fn announce_advert(&mut self) {
        let is_advertising = self.leads()
            && self.state().leads()
            && self.lead.as_ref().is_some_and(|lead| lead.successor().is_none());
        let table = self.table().filter(|table| is_advertising && table.dissolved.is_none());
        let advert = table.map(|table| GroupAdvert {
            seq: self.announced.seq,
            profile: self.advertised_profile(table),
            ..self.advert(table)
        });
        let is_close = |(new, old): (&GroupAdvert, &GroupAdvert)| old.is_close_to(new);
        if advert == self.announced.advert
            || advert.as_ref().zip(self.announced.advert.as_ref()).is_some_and(is_close)
        {
            return;
        }
        self.announced.seq += 1;
        let advert = advert.map(|advert| GroupAdvert { seq: self.announced.seq, ..advert });
        self.announced.advert = advert.clone();
        self.output.emit(MembershipEffect::Announce(advert));
    }

    /// Only a label is needed before there is a network table.
    pub(super) fn advertised_profile(&self, table: &GroupTable) -> GroupProfile {
        match self.known_groups.network() {
            Some(_) => table.profile(),
            None => {
                GroupProfile { label: table.label().map(Into::into), ..GroupProfile::default() }
            }
        }
    }

    fn announce_seeker(&mut self) {
        let is_discovering = matches!(self.stage, MembershipStage::Discovering(_));
        let seeker = is_discovering.then(|| self.seeker());
        if seeker != self.announced.seeker {
            self.announced.seeker.clone_from(&seeker);
            self.output.emit(MembershipEffect::Seek(seeker));
        }
        // A node that has only asked to join is no evidence that the group is alive.
        let belongs = self.binding.has_log() && !matches!(self.stage, MembershipStage::Stopped);
        let group = self.binding.group().cloned().filter(|_| belongs);
        let (node, peer) = (self.node(), self.this.member().peer.clone());
        let label = self.table().map_or(self.label(), |table| table.label()).map(Into::into);
        let whereabouts = group.map(|group| Whereabouts { node, peer, group, label });
        if whereabouts != self.announced.whereabouts {
            self.announced.whereabouts = whereabouts.clone();
            self.output.emit(MembershipEffect::AnnounceWhereabouts(whereabouts));
        }
    }

    fn announce_links(&mut self) {
        if self.links_unchanged() {
            return;
        }
        let this = self.node();
        let mut links = BTreeMap::new();
        if let (MembershipStage::Member(_), Some(table)) = (&self.stage, self.table()) {
            for node in table.entries.keys().filter(|node| **node != this) {
                // An entry with this node's own address belongs to a lost member.
                if let Some(address) =
                    self.address_of(*node).filter(|at| *at != self.this.member().peer)
                {
                    links.insert(*node, address);
                }
            }
        }
        if links != self.announced.links {
            self.announced.links = links.clone();
            self.output.emit(MembershipEffect::MaintainLinks(links));
        }
    }

    /// Fast path for the common case that the links are unchanged.
    fn links_unchanged(&self) -> bool {
        let (MembershipStage::Member(member_state), Some(table)) = (&self.stage, self.table())
        else {
            return self.announced.links.is_empty();
        };
        member_state.has_no_address_overrides()
            && table.entries.len() == self.announced.links.len() + 1
            && self.announced.links.iter().all(|(node, address)| {
                table.entries.get(node).is_some_and(|entry| entry.member.peer == *address)
            })
    }

    /// Reports new forced changes.
    fn announce_forced(&mut self) {
        let is_member = self.is_member();
        let Some(table) = self.table().filter(|_| is_member) else {
            self.announced.forced = None;
            return;
        };
        let reported = self.announced.forced.as_ref().filter(|(group, _)| *group == table.name);
        let reported = reported.map(|(_, epoch)| *epoch);
        if reported == Some(table.epoch()) {
            return;
        }
        let forces = reported.map(|epoch| table.forces_since(epoch)).unwrap_or_default();
        self.announced.forced = Some((table.name.clone(), table.epoch()));
        for (epoch, lost, loses_majorities) in forces {
            self.output.report(MembershipReport::Forced { epoch, lost, loses_majorities });
        }
    }

    fn announce_liveness(&mut self) {
        if !self.is_member() {
            self.announced.liveness.clear();
            return;
        }
        if self.clock.now() < self.announced.liveness_at {
            return;
        }
        self.announced.liveness_at = self.clock.now().plus(LIVENESS_US);
        // Links to a new member take a moment, so it counts as alive until the next check.
        let initial =
            |(node, seen): (NodeId, MemberLiveness)| match self.announced.liveness.get(&node) {
                Some(_) => (node, seen.liveness),
                None => (node, Liveness::Alive),
            };
        let now: BTreeMap<_, _> = self.observations().into_iter().map(initial).collect();
        if now == self.announced.liveness {
            return;
        }
        let before = std::mem::replace(&mut self.announced.liveness, now.clone());
        for (node, liveness) in now {
            if before.get(&node).is_some_and(|before| *before != liveness) {
                self.output.report(MembershipReport::Liveness { node, liveness });
            }
        }
    }
}
