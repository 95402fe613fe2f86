//! Metrics of the node's group and the overlay, read from the published view on each scrape.

use std::fmt;

use prometheus_client::metrics::MetricType;

use crate::{
    backend::Network,
    metrics::{MetricSource, Scrape},
};
use nomad_actors::{group_view::GroupView, handles::boot_registry::SharedBootRegistry};
use nomad_core::group::view::{Liveness, RoleState, View};

/// All role states. The gauge of the current one is 1.
const STATES: [RoleState; 8] = [
    RoleState::Discovering,
    RoleState::Joining,
    RoleState::Peer,
    RoleState::ProvisionalSuperPeer,
    RoleState::PermanentSuperPeer,
    RoleState::Electing,
    RoleState::Leaving,
    RoleState::Dissolved,
];

pub struct GroupCollector {
    pub view: GroupView,
    pub network: Network,
}

impl MetricSource for SharedBootRegistry {
    fn encode(&self, scrape: &mut Scrape<'_>) -> fmt::Result {
        let is_superseded = self.superseded().borrow().is_some();
        let waits = !is_superseded && self.ineligibility_reason().is_some();
        let gauges = [
            (
                "superseded",
                "1 once this node is superseded: others continued from its state",
                u64::from(is_superseded),
            ),
            (
                "waits_for_notes",
                "1 while the node waits for its boot to be acknowledged",
                waits.into(),
            ),
        ];
        scrape.gauges(gauges)
    }
}

impl MetricSource for GroupCollector {
    fn encode(&self, scrape: &mut Scrape<'_>) -> fmt::Result {
        let (view, counts) = (self.view.load_full(), self.view.counts());
        let state = (self.network.state)();
        let known = self.network.other_groups(&view);
        let count = |liveness| count_members(&view, liveness);
        let gauges = [
            ("group_members", "Members of the group", view.members().count() as u64),
            ("group_suspect_members", "Members suspected to have failed", count(Liveness::Suspect)),
            ("group_dead_members", "Members that no node can reach", count(Liveness::Dead)),
            ("group_epoch", "Epoch of the group's configuration", view.epoch()),
            (
                "group_change_waits_for",
                "Members whose rescan the current membership change still waits for",
                view.group().map_or(0, |table| table.pending_rescans().len() as u64),
            ),
            (
                "group_forced_changes",
                "Membership changes forced although objects may have lost their majority",
                view.group().map_or(0, |table| table.forced),
            ),
            ("group_term", "Raft term of the group's super-peer", view.term),
            ("group_voters", "Members that vote on the group table", view.voters.len() as u64),
            (
                "group_majority",
                "1 while a majority of the voters is reachable",
                u64::from(view.group().is_some() && view.has_majority),
            ),
            (
                "group_tolerates",
                "Member failures that the group currently tolerates",
                view.tolerates().into(),
            ),
            (
                "group_super_peer",
                "1 while this node leads its group",
                u64::from(view.state.leads()),
            ),
            ("ready", "1 while the node is ready", u64::from(view.unready_reason().is_none())),
            ("links", "Established links to other members", state.links),
            (
                "overlay_peers",
                "Nodes connected in the overlay",
                state.overlay.connected.len() as u64,
            ),
            ("known_groups", "Other groups advertised recently", known),
        ];
        scrape.gauges(gauges)?;
        let counters = [
            ("group_joins", "Members that joined the group", counts.joins),
            ("group_removals", "Members that left or were removed", counts.removals),
            ("group_leader_changes", "Changes of the group's super-peer", counts.leader_changes),
            ("migrations", "Migrations of this node to the group of its cell", counts.migrations),
            (
                "links_changed",
                "Link messages dropped for a checksum failure",
                state.checksum_failures,
            ),
            ("link_messages", "Messages sent to other members", state.sent.messages),
            ("link_bytes", "Body bytes of the messages sent to other members", state.sent.bytes),
            ("link_frames", "Batches of messages sent to other members", state.sent.batches),
            (
                "overlay_refused",
                "Nodes refused for a different network name or protocol version",
                state.overlay.refused,
            ),
            (
                "offers_refused",
                "Group advertisements dropped for a bad signature",
                state.overlay.refused_adverts,
            ),
            (
                "group_intrusions",
                "Messages from non-members that were rejected; a few are normal during a join",
                state.non_member_messages,
            ),
        ];
        scrape.counters(counters)?;
        let help = "1 for the node's current role state";
        let roles =
            STATES.map(|state| ([("state", state.as_str())], u64::from(view.state == state)));
        scrape.family(("role", help, MetricType::Gauge), roles)
    }
}

fn count_members(view: &View, liveness: Liveness) -> u64 {
    view.members().filter(|member| view.observation(&member.node).liveness == liveness).count()
        as u64
}
