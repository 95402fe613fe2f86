//! The world map for REST and gRPC: the groups' cells and the positions of their members.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::{
    backend::Call,
    balance::{LoadStatus, PlanStatus, label_of},
    groups::NetworkGroup,
    status::PositionStatus,
};
use nomad_core::{
    group::{profile::MemberProfile, view::MemberPosition},
    model::node_id::NodeId,
    world::{Cells, World},
};
use nomad_service::GroupReports;

/// The world as this node knows it.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, schema(as = World))]
pub struct WorldStatus {
    /// The world's kind and dimensions.
    pub world: WorldSides,
    /// The id of this node.
    pub node_id: String,
    /// The group of this node; null while it has none.
    pub group: Option<String>,
    /// The live groups and their cells, sorted by name.
    pub cells: Vec<CellStatus>,
    /// The groups that do not respond, until they are back or are declared lost.
    pub lost: Vec<LostGroupStatus>,
    /// The node's own group, then the network's others by name, except those that have ended.
    pub groups: Vec<NetworkGroup>,
}

/// A group that does not respond.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct LostGroupStatus {
    /// The group's name.
    pub group: String,
    /// Its last known site.
    pub site: PositionStatus,
    /// Time since it first failed to respond, in milliseconds.
    pub silent_ms: u64,
}

/// The kind and the dimensions of the world.
#[derive(Debug, Clone, Copy, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct WorldSides {
    /// `plane`, or `earth`: x is the longitude and y the latitude, and distances are in metres.
    pub kind: &'static str,
    /// The lowest x; -180 on Earth.
    pub min_x: f64,
    /// The lowest y; -90 on Earth.
    pub min_y: f64,
    /// Extent along x.
    pub width: f64,
    /// Extent along y.
    pub height: f64,
}

impl WorldSides {
    pub fn of(World { geometry, min, width, height }: World) -> Self {
        Self { kind: geometry.as_str(), min_x: min.x, min_y: min.y, width, height }
    }
}

/// A group's Voronoi cell: all points nearer to its site than to any other.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, schema(as = Cell))]
pub struct CellStatus {
    /// The group's name.
    pub group: String,
    /// Its label, `node.group.name`.
    pub label: Option<String>,
    /// The id of its super-peer; null during an election, or if it is unknown.
    pub super_peer: Option<String>,
    /// Number of members.
    pub members: u32,
    /// Maximum number of members; 0 if unknown.
    pub capacity: u32,
    /// The site of the cell: the planned one, or else the group's own.
    pub site: PositionStatus,
    pub plan: Option<PlanStatus>,
    pub load: Option<LoadStatus>,
    /// The vertices of the cell, anticlockwise; empty if the group receives no new objects, or if
    /// another has the same site and sorts first by name.
    pub corners: Vec<PositionStatus>,
    /// The groups whose cells share an edge with this one.
    pub neighbours: Vec<String>,
    /// Its members; null if none of them responds. Only the 128 nearest groups are queried.
    pub nodes: Option<Vec<PlacedNode>>,
}

/// A node and its position.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct PlacedNode {
    /// The node's id.
    pub node_id: String,
    /// Its display name; null if unset or unknown to this node.
    pub name: Option<String>,
    /// Its zone, `node.zone`.
    pub zone: Option<String>,
    /// `peer` or `super-peer`.
    pub role: &'static str,
    /// `alive`, `suspect`, `dead` or `leaving`.
    pub state: &'static str,
    /// Its position.
    pub position: PositionStatus,
    /// The group whose cell contains the position, if not its own; otherwise null.
    pub cell: Option<String>,
}

/// Builds the world map, querying the nearest groups for their members.
pub async fn world_status(call: &mut Call) -> WorldStatus {
    let known = call.admin().group_reports().await;
    let (GroupReports { network, reports, .. }, loads) =
        (&known, LoadStatus::of_reports(call, &known));
    let backend = call.backend();
    let (view, world) = (backend.service.view.load_full(), backend.service.map.known());
    let mut names = (backend.network.state)().names;
    names.extend(backend.config.node.name.clone().map(|name| (view.this.node, name)));
    let groups = NetworkGroup::all(&view, network);
    let site = |group: &str| -> Option<PositionStatus> {
        let own =
            view.group().filter(|own| own.name == group).map(|own| PositionStatus::of(own.site));
        PlanStatus::of(group, network).map(|plan| plan.site).or(own)
    };
    let shown = |group: &NetworkGroup| {
        let name = group.name.as_str();
        let (cell, report) = (world.cells.get(name), reports.get(name));
        let advert = world.groups.get(name).and_then(|known| Some(&known.advert.as_ref()?.advert));
        let super_peer = report.map_or(advert.map(|it| it.super_peer), |it| it.super_peer());
        let corners = cell.iter().flat_map(|cell| &cell.corners);
        let nodes = report.map(|report| {
            let members = report.members.iter();
            members
                .map(|it| {
                    let profile = report.details.profiles.get(&it.status.node);
                    PlacedNode::of(&it.status, profile, name, world.selector.cells(), &names)
                })
                .collect()
        });
        Some(CellStatus {
            group: name.to_owned(),
            super_peer: super_peer.map(|node| node.to_string()),
            members: report.map_or(group.member_count, |report| report.member_count()),
            capacity: report.map(|it| it.capacity).or(advert.map(|it| it.capacity)).unwrap_or(0),
            site: site(name)?,
            label: label_of(name, &known),
            plan: PlanStatus::of(name, network),
            load: loads.get(name).copied(),
            corners: corners.copied().map(PositionStatus::of).collect(),
            neighbours: cell.map(|cell| cell.neighbours.clone()).unwrap_or_default(),
            nodes,
        })
    };
    let live = groups.iter().filter(|group| group.reachable || group.unreachable_since.is_some());
    let mut cells: Vec<_> = live.filter_map(shown).collect();
    cells.sort_unstable_by(|a, b| a.group.cmp(&b.group));
    let now = backend.service.system.clock.wall();
    let silent = |group: &NetworkGroup| {
        Some(LostGroupStatus {
            silent_ms: now.0.saturating_sub(group.unreachable_since?),
            group: group.name.clone(),
            site: site(&group.name)?,
        })
    };
    WorldStatus {
        world: WorldSides::of(view.world),
        node_id: view.this.node.to_string(),
        group: view.group().map(|own| own.name.clone()),
        cells,
        lost: groups.iter().filter_map(silent).collect(),
        groups,
    }
}

impl PlacedNode {
    fn of(
        member: &MemberPosition,
        profile: Option<&MemberProfile>,
        group: &str,
        cells: &Cells,
        names: &BTreeMap<NodeId, String>,
    ) -> Self {
        // If groups share a site, neither counts as nearer.
        let cell = cells.better_owner(group, member.position, 0.0).map(|site| site.group.clone());
        Self {
            node_id: member.node.to_string(),
            name: names.get(&member.node).or(profile.and_then(|it| it.name.as_ref())).cloned(),
            zone: profile.and_then(|it| it.zone.as_deref().map(str::to_owned)),
            role: if member.leads { "super-peer" } else { "peer" },
            state: if member.is_leaving { "leaving" } else { member.liveness.as_str() },
            position: PositionStatus::of(member.position),
            cell,
        }
    }
}
