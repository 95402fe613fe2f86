//! The figures of the node's group and of the network around it, read from the published view when they are asked for.

use std::{fmt, sync::Arc};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};

use crate::backend::Network;
use nomad_actors::{shared::group_view::GroupView, starts::SharedBootRegistry};
use nomad_core::group::view::{Liveness, RoleState, View};

/// All states of a role; the figure of the present one is 1.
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

/// Reads them.
pub struct GroupCollector {
    /// The node and its group.
    pub view: GroupView,
    /// What lies around.
    pub network: Network,
}

impl fmt::Debug for GroupCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("GroupFigures")
    }
}

/// Reads whether the node's state is in the way of its part in the group.
#[derive(Debug)]
pub struct BootCollector(pub Arc<SharedBootRegistry>);

impl Collector for BootCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let is_superseded = self.0.superseded().borrow().is_some();
        let waits = !is_superseded && self.0.ineligibility_reason().is_some();
        let gauges = [
            ("superseded", "1 once others have gone on from this node's state", is_superseded),
            ("waits_for_notes", "1 while others have to take note of the node's restart", waits),
        ];
        for (name, help, value) in gauges {
            let metric = ConstGauge::<f64>::new(f64::from(u8::from(value)));
            metric.encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        Ok(())
    }
}

impl Collector for GroupCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let (view, counts) = (self.view.load_full(), self.view.counts());
        let state = (self.network.state)();
        let known = self.network.other_groups(&view);
        let count = |liveness| count_members(&view, liveness);
        let gauges = [
            ("group_members", "Members of the group", view.members().count() as u64),
            ("group_suspect_members", "Members that look gone", count(Liveness::Suspect)),
            ("group_dead_members", "Members that nobody reaches", count(Liveness::Dead)),
            ("group_epoch", "The number of the group's configuration", view.epoch()),
            (
                "group_change_waits_for",
                "Members whose rescan the change of the members under way still wants",
                view.group().map_or(0, |table| table.pending_rescans().len() as u64),
            ),
            (
                "group_forced_changes",
                "Changes in this group that went on by force although objects may have lost their majority",
                view.group().map_or(0, |table| table.forced),
            ),
            ("group_term", "The term of the group's super-peer", view.term),
            ("group_voters", "Members that vote on the group table", view.voters.len() as u64),
            (
                "group_majority",
                "1 while most of the voters are there",
                u64::from(view.group().is_some() && view.has_majority),
            ),
            (
                "group_tolerates",
                "Members that the group can lose now, whichever they are, and go on",
                view.tolerates().into(),
            ),
            (
                "group_super_peer",
                "1 while this node leads its group",
                u64::from(view.state.leads()),
            ),
            ("ready", "1 while the node is ready", u64::from(view.unready_reason().is_none())),
            ("links", "Links to other members that stand", state.links),
            (
                "overlay_peers",
                "Nodes connected in the overlay",
                state.overlay.connected.len() as u64,
            ),
            ("known_groups", "Other groups heard of lately", known),
        ];
        for (name, help, value) in gauges {
            let metric = ConstGauge::<f64>::new(value as f64);
            metric.encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        let counters = [
            ("group_joins", "Members that came into the group", counts.joins),
            ("group_removals", "Members that went", counts.removals),
            (
                "group_leader_changes",
                "Times the group got another super-peer",
                counts.leader_changes,
            ),
            (
                "migrations",
                "Times this node moved to the group of the cell that it stood in",
                counts.migrations,
            ),
            (
                "links_changed",
                "Messages of other nodes dropped because they had changed on their way",
                state.checksum_failures,
            ),
            ("link_messages", "Messages sent to other members", state.sent.messages),
            ("link_bytes", "Bytes of their bodies", state.sent.bytes),
            ("link_frames", "How often some of them were sent at once", state.sent.batches),
            (
                "overlay_refused",
                "Nodes refused: of another network or protocol version",
                state.overlay.refused,
            ),
            (
                "offers_refused",
                "Offers of groups dropped because those who may make them have not signed them",
                state.overlay.refused_adverts,
            ),
            (
                "group_intrusions",
                "Messages refused because only members may send them; a few may come with a new member",
                state.non_member_messages,
            ),
        ];
        for (name, help, value) in counters {
            let metric = ConstCounter::new(value);
            metric.encode(encoder.encode_descriptor(name, help, None, MetricType::Counter)?)?;
        }
        let help = "1 for the state of the node's role";
        let mut role = encoder.encode_descriptor("role", help, None, MetricType::Gauge)?;
        for state in STATES {
            let labels = [("state", state.as_str())];
            let value = f64::from(u8::from(view.state == state));
            ConstGauge::<f64>::new(value).encode(role.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

fn count_members(view: &View, liveness: Liveness) -> u64 {
    view.members().filter(|member| view.observation(&member.node).liveness == liveness).count()
        as u64
}
