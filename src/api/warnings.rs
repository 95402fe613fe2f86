//! The conditions that an operator should correct, as the status lists them.

use crate::{backend::Backend, status::MemberStatus};
use nomad_actors::conflicts::COUNTED_MAX;
use nomad_core::{group::view::View, network::status::NetworkStatus, world::Geometry};

impl Backend {
    pub(crate) fn warnings(
        &self,
        view: &View,
        members: &[MemberStatus],
        network: &NetworkStatus,
    ) -> Vec<String> {
        let trackers = &self.config.trackers;
        let without_copy = self.publisher.stats.read().without_copy;
        let factor = view.settings().replication_factor;
        let small = view.group().map(|own| own.count()).filter(|count| *count < factor).map(|count| {
        format!(
            "the group has fewer members ({count}) than replicationFactor ({factor}), so its \
             objects have too few replicas; add nodes"
        )
    });
        let now = self.service.system.clock.wall();
        let unreachable = network.unreachable.keys().map(|group| {
            let advice =
                network.loss_advice(group, now).map(|it| format!("; {it}")).unwrap_or_default();
            format!("the group {group} does not answer; bring it back{advice}")
        });
        let awaited = network.awaited_groups().find(|group| view.is_member_of(group));
        let awaited = awaited.and_then(|_| view.absent_members()).map(|advice| {
        format!("the recovery of the directory or of a lost group's objects waits for all members. {advice}")
    });
        let lost = match self.storage_stats.conflicts.waiting() as usize {
            0 => None,
            1 => Some("1 value waits".to_owned()),
            count => Some(format!(
                "{}{count} values wait",
                if count < COUNTED_MAX { "" } else { "at least " }
            )),
        };
        let lost = lost.map(|it| {
            format!("{it} in the lost-and-found; see `nomad lost list`, and take or drop each")
        });
        let zones = view.critical_zones().filter(|zones| !zones.is_empty()).map(|zones| {
        format!(
            "the group would not survive the loss of the zone {}; spread its members over at least \
             three zones",
            zones.join(" or ")
        )
    });
        let uncopied = (without_copy > 0).then(|| {
        let objects = if without_copy == 1 { "object" } else { "objects" };
        format!(
            "the group has {without_copy} {objects} without a copy elsewhere, because the holders \
             are full; give the nodes of other groups more disk space, or raise their overlay.maxBytes"
        )
    });
        let plane = ((trackers.osmand || trackers.owntracks) && view.world.geometry == Geometry::Plane).then(|| {
        "the world is a plane, so the reports of phones are discarded; set node.world.kind: earth, and start the network anew with `nomad reset`".to_owned()
    });
        let blocked = view.needs_recovery().then(|| {
        "some objects have lost the majority of their replicas; bring the dead members back or, if they are lost for good, run `nomad recover`".to_owned()
    });
        let all = small.into_iter().chain(zones).chain(unreachable).chain(uncopied).chain(plane);
        all.chain(blocked).chain(awaited).chain(lost).chain(replaced_members(members)).collect()
    }
}

/// Describes the dead members whose name a live member has: that node has lost its data directory.
fn replaced_members(members: &[MemberStatus]) -> impl Iterator<Item = String> {
    members.iter().filter(|member| member.state == "dead").filter_map(|dead| {
        let (name, id) = (dead.name.as_ref()?, &dead.node_id);
        members.iter().any(|member| member.state == "alive" && member.name == dead.name).then(|| {
            format!(
                "{name} has joined as a new member, and its dead predecessor still counts as a replica; run `nomad remove {id}`"
            )
        })
    })
}
