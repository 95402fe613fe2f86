//! The world as REST and gRPC show it: the groups' cells, and who stands in them.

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

/// The most other groups that are asked where their members stand: the nearest.
const QUERIED_GROUPS_MAX: usize = 64;

/// The world as this node knows it.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = World)]
pub struct WorldStatus {
    /// Its sides.
    pub world: WorldSides,
    /// The id of this node.
    pub node_id: String,
    /// The group of this node; null while it has none.
    pub group: Option<String>,
    /// The cells, by the names of their groups.
    pub cells: Vec<CellStatus>,
    /// Groups that had objects and are not heard of any more, for `group.removeAfter`.
    pub lost: Vec<LostGroupStatus>,
}

/// A group that is not heard of any more.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LostGroupStatus {
    /// The group.
    pub group: String,
    /// Where it stood.
    pub site: PositionStatus,
    /// For how long nothing was heard of it.
    pub silent_ms: u64,
}

/// The sides of the world. It begins at (0, 0).
#[derive(Debug, Serialize, ToSchema)]
pub struct WorldSides {
    /// In x.
    pub width: f64,
    /// In y.
    pub height: f64,
}

/// What belongs to one group: all that is nearer to its site than to the others.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Cell)]
pub struct CellStatus {
    /// The group.
    pub group: String,
    /// The id of its super-peer; null during an election.
    pub super_peer: Option<String>,
    /// How many members it has.
    pub members: u32,
    /// How many it may have.
    pub capacity: u32,
    /// Where it stands.
    pub site: PositionStatus,
    /// The corners of the cell, anticlockwise; none if another group stands in the same place and comes first by name.
    pub corners: Vec<PositionStatus>,
    /// The groups whose cells have a side in common with this one.
    pub neighbours: Vec<String>,
    /// Its members; null if none of them answers. Only the 64 nearest groups are asked.
    pub nodes: Option<Vec<PlacedNode>>,
}

/// A node and its place.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlacedNode {
    /// Its id.
    pub node_id: String,
    /// What people call it, as far as this node knows; null = nothing.
    pub name: Option<String>,
    /// `peer` or `super-peer`.
    pub role: &'static str,
    /// `alive`, `suspect`, `dead` or `leaving`.
    pub state: &'static str,
    /// Where it stands.
    pub position: PositionStatus,
    /// The group in whose cell that is, if it is another one; else null.
    pub cell: Option<String>,
}

/// What is known of a group beside its cell.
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

/// Looks at the world.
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
        // Groups may stand in one place: then none is nearer than the other.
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
