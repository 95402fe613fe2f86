//! The world map for REST and gRPC: the groups' cells and the positions of their members.

use std::collections::BTreeMap;

use serde::Serialize;
use utoipa::ToSchema;

use crate::{backend::Call, status::PositionStatus};
use nomad_core::{
    group::{advert::GroupAdvert, view::View},
    home::{GroupName, remote_groups::MemberPosition},
    model::node_id::NodeId,
    world::{Cell, Cells, Site},
};
use nomad_service::{KnownGroup, KnownWorld};

/// Maximum number of other groups, nearest first, that are queried for their members' positions.
const QUERIED_GROUPS_MAX: usize = 64;

/// The world as this node knows it.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = World)]
pub struct WorldStatus {
    /// The world's dimensions.
    pub world: WorldSides,
    /// The id of this node.
    pub node_id: String,
    /// The group of this node; null while it has none.
    pub group: Option<String>,
    /// The cells, sorted by group name.
    pub cells: Vec<CellStatus>,
    /// Groups that had objects and are no longer advertised. Each is listed for
    /// `group.removeAfter`.
    pub lost: Vec<LostGroupStatus>,
}

/// A group that is no longer advertised.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LostGroupStatus {
    /// The group's name.
    pub group: String,
    /// Its last known site.
    pub site: PositionStatus,
    /// Time since its last advertisement, in milliseconds.
    pub silent_ms: u64,
}

/// The dimensions of the world, whose origin is (0, 0).
#[derive(Debug, Serialize, ToSchema)]
pub struct WorldSides {
    /// Extent along x.
    pub width: f64,
    /// Extent along y.
    pub height: f64,
}

/// A group's Voronoi cell: all points nearer to its site than to any other.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Cell)]
pub struct CellStatus {
    /// The group's name.
    pub group: String,
    /// The id of its super-peer; null during an election.
    pub super_peer: Option<String>,
    /// Number of members.
    pub members: u32,
    /// Maximum number of members.
    pub capacity: u32,
    /// The group's site.
    pub site: PositionStatus,
    /// The vertices of the cell, anticlockwise; empty if another group has the same site and sorts
    /// first by name.
    pub corners: Vec<PositionStatus>,
    /// The groups whose cells share an edge with this one.
    pub neighbours: Vec<String>,
    /// Its members; null if none of them responds. Only the 64 nearest groups are queried.
    pub nodes: Option<Vec<PlacedNode>>,
}

/// A node and its position.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlacedNode {
    /// The node's id.
    pub node_id: String,
    /// Its display name; null if unset or unknown to this node.
    pub name: Option<String>,
    /// `peer` or `super-peer`.
    pub role: &'static str,
    /// `alive`, `suspect`, `dead` or `leaving`.
    pub state: &'static str,
    /// Its position.
    pub position: PositionStatus,
    /// The group whose cell contains the position, if not its own; otherwise null.
    pub cell: Option<String>,
}

/// A group's super-peer and size.
#[derive(Default)]
struct GroupInfo {
    super_peer: Option<NodeId>,
    members: u32,
    capacity: u32,
}

impl GroupInfo {
    fn all(view: &View, known: &KnownWorld) -> BTreeMap<String, Self> {
        let advertised = known.groups.values().map(|known| {
            let GroupAdvert { group, super_peer, members, capacity, .. } = &known.advert;
            let (members, capacity) = (*members, *capacity);
            (group.clone(), Self { super_peer: Some(*super_peer), members, capacity })
        });
        let own = view.group().map(|table| {
            let (super_peer, members) = (view.super_peer, table.count());
            (table.name.clone(), Self { super_peer, members, capacity: table.capacity })
        });
        advertised.chain(own).collect()
    }
}

/// Builds the world map, querying the nearest groups for their members.
pub async fn world_status(call: &mut Call) -> WorldStatus {
    let backend = call.backend();
    let view = backend.service.view.load_full();
    let world = backend.service.map.known();
    let cells = &*world.cells;
    let mut infos = GroupInfo::all(&view, &world);
    let mut names = (backend.network.state)().names;
    names.extend(backend.config.node.name.clone().map(|name| (view.this.node, name)));
    let own = view.group().map(|table| table.name.clone());
    let sites = cells.all().iter().map(|cell| &cell.site);
    let mut sites: Vec<_> = sites.filter(|site| Some(&site.group) != own.as_ref()).collect();
    let distance_squared = |site: &Site| site.at.distance_squared(view.this.position);
    sites.sort_by(|a, b| distance_squared(a).total_cmp(&distance_squared(b)));
    let others = sites.into_iter().take(QUERIED_GROUPS_MAX).map(|site| site.group.as_str().into());
    let others: Vec<GroupName> = others.collect();
    let mut positions = call.member_positions(&others).await;
    if let Some(own) = &own {
        positions.insert(own.as_str().into(), view.member_positions());
    }
    let shown = |cell: &Cell| {
        let group = cell.site.group.as_str();
        let GroupInfo { super_peer, members, capacity } = infos.remove(group).unwrap_or_default();
        let to_node = |member: &MemberPosition| PlacedNode::of(member, group, cells, &names);
        CellStatus {
            group: group.to_owned(),
            super_peer: super_peer.map(|node| node.to_string()),
            members,
            capacity,
            site: PositionStatus::of(cell.site.at),
            corners: cell.corners.iter().copied().map(PositionStatus::of).collect(),
            neighbours: cell.neighbours.clone(),
            nodes: positions.get(group).map(|positions| positions.iter().map(to_node).collect()),
        }
    };
    let now = backend.service.system.clock.monotonic();
    let lost = |(group, known): (&GroupName, &KnownGroup)| LostGroupStatus {
        group: group.as_ref().to_owned(),
        site: PositionStatus::of(known.advert.site),
        silent_ms: now.since(known.received_at) / 1_000,
    };
    WorldStatus {
        world: WorldSides { width: view.world.width, height: view.world.height },
        node_id: view.this.node.to_string(),
        group: own,
        cells: cells.all().iter().map(shown).collect(),
        lost: world.groups.iter().filter(|(_, known)| !known.is_advertised).map(lost).collect(),
    }
}

impl PlacedNode {
    fn of(
        member: &MemberPosition,
        group: &str,
        cells: &Cells,
        names: &BTreeMap<NodeId, String>,
    ) -> Self {
        // If groups share a site, neither counts as nearer.
        let cell = cells.better_owner(group, member.position, 0.0).map(|site| site.group.clone());
        Self {
            node_id: member.node.to_string(),
            name: names.get(&member.node).cloned(),
            role: if member.leads { "super-peer" } else { "peer" },
            state: if member.is_leaving { "leaving" } else { member.liveness.as_str() },
            position: PositionStatus::of(member.position),
            cell,
        }
    }
}
