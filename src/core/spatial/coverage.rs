//! Decides which other groups a complete answer needs (network rules 7 and 13).

use super::{SpatialSearch, Target};
use crate::{
    model::GroupName,
    network::table::NetworkTable,
    world::{Area, Extent, World},
};

/// Why there may be objects that no listed group has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CoverageGap {
    /// The node's table does not list its own group, and so may lack others.
    NotJoined,
    /// The objects of a lost group are still being adopted.
    Adopting,
}

/// The other groups of a query, with the areas in which they may have objects. The default is that of a standalone group.
#[derive(Debug, Default)]
pub struct Coverage {
    pub extents: Vec<(GroupName, Extent)>,
    pub gap: Option<CoverageGap>,
}

impl Coverage {
    /// Takes the groups from a table that was current after the query began. Each may have objects anywhere.
    pub fn confirmed(table: &NetworkTable, own: &str) -> Self {
        let others = table.live_groups().filter(|(group, _)| ***group != *own);
        Self {
            extents: others.map(|(group, _)| (group.clone(), Extent::everywhere())).collect(),
            gap: table.is_adopting().then_some(CoverageGap::Adopting),
        }
    }

    /// Takes the groups that the node has derived from its own copy of the table.
    pub fn known(
        table: Option<&NetworkTable>,
        own: &str,
        extents: Vec<(GroupName, Extent)>,
    ) -> Self {
        let gap = match table.filter(|table| table.is_live(own)) {
            Some(table) => table.is_adopting().then_some(CoverageGap::Adopting),
            None => Some(CoverageGap::NotJoined),
        };
        Self { extents, gap }
    }

    /// Returns whether no group may be skipped for its extent. An extent lags behind the writes, and covers only the world, beyond
    /// which a shape may reach.
    pub fn needs_all_groups(search: &SpatialSearch, world: World, is_safe: bool) -> bool {
        let leaves_world = |area: &Area| {
            ![area.bounds().min, area.bounds().max].iter().all(|at| world.bounds().contains(*at))
        };
        is_safe
            || search.target == Target::Shapes
                && search.query.area.as_ref().is_some_and(leaves_world)
    }
}
