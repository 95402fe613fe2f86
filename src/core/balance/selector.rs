//! Selects an object's home from the cells of the pinned groups and the plan for the others (balance rules
//! 1 and 2), and tells where each group can get objects.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    BalanceMode, Share,
    plan::{Plan, PlannedGroup, id_hash},
};
use crate::{
    model::{GroupName, object::ObjectId},
    network::table::NetworkTable,
    world::{Cells, Extent, Position, Site, World},
};

/// The rule by which one version of the network table gives each object a group.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct HomeSelector {
    /// The cells of the hosts' own sites. Without a plan, they decide alone.
    cells: Arc<Cells>,
    /// The pinned hosts; empty without a plan.
    pinned: BTreeSet<GroupName>,
    plan: Plan,
    is_paused: bool,
}

impl From<Cells> for HomeSelector {
    fn from(cells: Cells) -> Self {
        Self { cells: Arc::new(cells), ..Self::default() }
    }
}

impl HomeSelector {
    /// Builds the selector for the groups of one world. It reuses the cells of the `last` one if it can.
    pub fn new(table: &NetworkTable, world: World, last: &Self) -> Self {
        let hosts = table.live_groups().filter(|(group, _)| table.can_host(group));
        let hosts = hosts.filter_map(|(group, entry)| {
            Some((group, entry.info.as_ref().filter(|info| info.world == world)?, entry.assignment))
        });
        let (mut sites, mut pinned, mut groups) = (Vec::new(), BTreeSet::new(), Vec::new());
        for (group, info, assignment) in hosts {
            sites.push(Site { group: group.to_string(), at: info.site });
            if info.profile.is_pinned {
                pinned.insert(Arc::clone(group));
            } else if let Some(it) = assignment {
                groups.push(PlannedGroup::new(
                    Arc::clone(group),
                    it.site.unwrap_or(info.site),
                    it.share,
                ));
            }
        }
        let is_same =
            last.cells.world() == world && last.cells.all().iter().map(|it| &it.site).eq(&sites);
        let cells =
            if is_same { Arc::clone(&last.cells) } else { Arc::new(Cells::new(world, sites)) };
        let settings = table.header.balance;
        let spreads_all = settings.mode == BalanceMode::All;
        if groups.is_empty() {
            return Self {
                cells,
                plan: Plan { spreads_all, ..Plan::default() },
                ..Self::default()
            };
        }
        let plan = Plan { geometry: world.geometry, spreads_all, groups };
        Self { cells, pinned, plan, is_paused: settings.is_paused }
    }

    /// Returns the cells of the groups' own sites, by which nodes migrate.
    pub fn cells(&self) -> &Arc<Cells> {
        &self.cells
    }

    /// Returns whether a plan moves objects without a position too.
    pub fn spreads_all(&self) -> bool {
        self.plan.spreads_all
    }

    pub fn has_plan(&self) -> bool {
        !self.plan.groups.is_empty()
    }

    /// Returns whether a group must make no transfers now.
    pub fn is_paused(&self, group: &str) -> bool {
        self.is_paused && self.plan.index_of(group).is_some()
    }

    /// Returns the group to which an object of the group `own` should go, if it should not stay.
    pub fn better_home(
        &self,
        own: &str,
        id: &ObjectId,
        at: Option<Position>,
        margin: f64,
    ) -> Option<GroupName> {
        // A group that awaits its first assignment retains what it has, except for pinned groups.
        let is_awaiting = self.plan.index_of(own).is_none() && !self.pinned.contains(own);
        let is_allowed = |home: &GroupName| !is_awaiting || self.plan.index_of(home).is_none();
        self.select(own, id, at, margin).filter(is_allowed)
    }

    /// Returns the group that should create an object for the group `own`, if that is another one.
    pub fn host(&self, own: &str, id: &ObjectId, at: Option<Position>) -> Option<GroupName> {
        // A group that is no host has no cell. Any other can stand for it, since no margin applies.
        let is_host = self.cells.get(own).is_some() || !self.has_plan();
        let nearest = at.filter(|_| !is_host).and_then(|at| self.cells.owner(at));
        match nearest {
            Some(site) => {
                self.select(&site.group, id, at, 0.0).or_else(|| Some(site.group.as_str().into()))
            }
            None => self.select(own, id, at, 0.0),
        }
    }

    fn select(
        &self,
        own: &str,
        id: &ObjectId,
        at: Option<Position>,
        margin: f64,
    ) -> Option<GroupName> {
        self.cells.get(own)?;
        let has_plan = self.has_plan();
        if !has_plan || !self.pinned.is_empty() {
            match at
                .and_then(|at| self.cells.better_owner(own, at, margin))
                .map(|it| it.group.as_str())
            {
                Some(nearer) if !has_plan || self.pinned.contains(nearer) => {
                    return Some(nearer.into());
                }
                None if !has_plan || self.pinned.contains(own) => return None,
                _ => {}
            }
        }
        let (hash, home) = (id_hash(id), self.plan.index_of(own));
        let target = self.plan.target(hash, at, home);
        let index = self
            .plan
            .with_margin((hash, at), (home, target), margin)
            .filter(|it| Some(*it) != home)?;
        Some(Arc::clone(&self.plan.groups.get(index)?.name))
    }

    /// Returns the cells that users are shown: those of the planned and the pinned sites.
    pub fn planned_cells(&self) -> Arc<Cells> {
        if !self.has_plan() {
            return Arc::clone(&self.cells);
        }
        let pinned =
            self.pinned.iter().filter_map(|group| Some(self.cells.get(group)?.site.clone()));
        let planned =
            self.plan.groups.iter().map(|it| Site { group: it.name.to_string(), at: it.site });
        Arc::new(Cells::new(self.cells.world(), pinned.chain(planned)))
    }

    /// Returns whether any object can be outside the group of its cell because of a share.
    pub fn has_spills(&self) -> bool {
        self.plan.groups.iter().any(|group| group.share < Share::FULL)
    }

    /// Returns the area in which each group can get new objects. That of a planned group reaches as far as
    /// no group with a full share is nearer.
    pub fn extents(&self) -> BTreeMap<String, Extent> {
        let mut extents = self.cells.extents();
        if !self.has_plan() {
            return extents;
        }
        let unpinned = extents.extract_if(.., |group, _| !self.pinned.contains(group.as_str()));
        let unpinned = unpinned.fold(Extent::default(), |all, (_, extent)| all.union(&extent));
        let full = self.plan.groups.iter().filter(|group| group.share >= Share::FULL);
        let full: Vec<_> = full.map(|group| group.site).collect();
        for group in &self.plan.groups {
            let extent = Cells::extent_among(self.cells.world(), group.site, &full);
            extents.insert(group.name.to_string(), extent.intersection(&unpinned));
        }
        extents
    }
}
