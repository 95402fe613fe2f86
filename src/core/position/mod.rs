//! The position updater: decides when a node should migrate to the group of its cell, and when a
//! group's site should follow its super-peer.
//!
//! Two rules prevent oscillation at a border. Another group's site must be nearer by a margin, and it
//! must be so at two consecutive checks. Membership executes the updates, and applies a cooldown
//! between migrations.
//!
//! All input comes from membership as [`Surroundings`], so a restart loses nothing: it delays an update
//! by at most one check interval, or by [`SITE_DELAY_US`] for the site.

#[cfg(test)]
mod tests;

use crate::{
    model::{node_id::NodeId, time::MonotonicUs},
    state_machine::{Now, StateMachine},
    world::{Geometry, Position},
};

/// The distance from its group's site beyond which a super-peer is displaced, as a fraction of the
/// distance to the nearest other site.
const SITE_MARGIN: f64 = 0.1;
/// How long a super-peer must be displaced before the site follows.
pub const SITE_DELAY_US: u64 = 60_000_000;
/// The interval at which a site update is repeated until the group table shows it.
const SITE_RETRY_US: u64 = 1_000_000;

#[derive(Debug, Clone, Copy)]
pub struct PositionOptions {
    /// `schedule.updatePosition`.
    pub interval_us: u64,
    /// `spatial.margin`.
    pub margin: f64,
}

/// A member's position, its group, and the groups around it.
#[derive(Debug, Clone, PartialEq)]
pub struct Surroundings {
    pub geometry: Geometry,
    pub position: Position,
    pub group: String,
    pub site: Position,
    /// Whether migration is enabled, and this node is not the permanent super-peer of its group.
    pub may_migrate: bool,
    /// Whether this node is the super-peer and is not about to migrate.
    pub owns_site: bool,
    pub others: Vec<OtherGroup>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct OtherGroup {
    pub name: String,
    pub super_peer: NodeId,
    pub site: Position,
    pub is_full: bool,
    /// Whether its world and its label are the same. A node migrates to no other group.
    pub is_eligible: bool,
}

#[derive(Debug, Clone)]
pub enum PositionEvent {
    /// `None` while the node is not a member of a group.
    SurroundingsChanged(Option<Surroundings>),
    Tick,
}

/// A decision for membership to execute.
#[derive(Debug, Clone, PartialEq)]
pub struct PositionUpdate {
    /// The node's group when the decision was made. It is void in any other group.
    pub group: String,
    pub decision: PositionDecision,
}

#[derive(Debug, Clone, PartialEq)]
pub enum PositionDecision {
    /// The node is in its own group's cell, or may not migrate.
    Stay,
    /// The node is in another group's cell. It migrates only once a second check has confirmed that.
    ForeignCell { of: OtherGroup, is_confirmed: bool },
    /// The group's site should follow its super-peer to this position.
    SetSite(Position),
}

/// The state machine of the `position_updater` actor.
#[derive(Debug)]
pub struct PositionUpdater {
    options: PositionOptions,
    surroundings: Option<Surroundings>,
    /// When the cell is checked next; `None` while the node may not migrate.
    check_at: Option<MonotonicUs>,
    /// The other group in whose cell the last check found the node.
    foreign_cell: Option<String>,
    /// When the site follows; `None` unless the super-peer is displaced.
    site_at: Option<MonotonicUs>,
}

impl PositionUpdater {
    pub fn new(options: PositionOptions) -> Self {
        Self { options, surroundings: None, check_at: None, foreign_cell: None, site_at: None }
    }

    fn check_cell(&mut self, now: MonotonicUs, around: &Surroundings) -> Option<PositionDecision> {
        if !around.may_migrate {
            self.foreign_cell = None;
            return self.check_at.take().map(|_| PositionDecision::Stay);
        }
        if self.check_at.is_some_and(|at| now < at) {
            return None;
        }
        self.check_at = Some(now.plus_us(self.options.interval_us));
        let previous = self.foreign_cell.take();
        let Some(nearer) = around.nearer_group(self.options.margin) else {
            return Some(PositionDecision::Stay);
        };
        self.foreign_cell = Some(nearer.name.clone());
        let is_confirmed = previous == self.foreign_cell;
        Some(PositionDecision::ForeignCell { of: nearer.clone(), is_confirmed })
    }

    /// Moves the site once the super-peer has been displaced for [`SITE_DELAY_US`], so that an election
    /// alone moves no cell.
    fn check_site(&mut self, now: MonotonicUs, around: &Surroundings) -> Option<PositionDecision> {
        if !around.owns_site || !around.is_displaced() {
            self.site_at = None;
            return None;
        }
        if now < *self.site_at.get_or_insert(now.plus_us(SITE_DELAY_US)) {
            return None;
        }
        self.site_at = Some(now.plus_us(SITE_RETRY_US));
        Some(PositionDecision::SetSite(around.position))
    }
}

impl StateMachine for PositionUpdater {
    type Event = PositionEvent;
    type Effect = PositionUpdate;
    type Env<'a> = ();

    fn step(&mut self, now: Now, event: PositionEvent, (): &()) -> Vec<PositionUpdate> {
        let mut current = self.surroundings.take();
        if let PositionEvent::SurroundingsChanged(next) = event {
            if next.as_ref().map(|next| &next.group) != current.as_ref().map(|old| &old.group) {
                *self = Self::new(self.options);
            }
            current = next;
        }
        let Some(around) = current else { return Vec::new() };
        let decisions =
            [self.check_cell(now.monotonic, &around), self.check_site(now.monotonic, &around)];
        let update = |decision| PositionUpdate { group: around.group.clone(), decision };
        let updates = decisions.into_iter().flatten().map(update).collect();
        self.surroundings = Some(around);
        updates
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        self.check_at.into_iter().chain(self.site_at).min()
    }
}

impl Surroundings {
    /// Returns the nearest group whose site is nearer to the node than its own by `margin`.
    fn nearer_group(&self, margin: f64) -> Option<&OtherGroup> {
        let distance =
            |other: &OtherGroup| self.geometry.distance_squared(self.position, other.site);
        let nearer = self.others.iter().filter(|other| {
            other.is_eligible
                && self.geometry.is_nearer_by_margin(self.position, (other.site, self.site), margin)
        });
        nearer.min_by(|a, b| distance(a).total_cmp(&distance(b)).then_with(|| a.name.cmp(&b.name)))
    }

    fn is_displaced(&self) -> bool {
        let distance = |to| self.geometry.distance_squared(self.site, to);
        let distances = self.others.iter().map(|other| distance(other.site));
        let nearest = distances.min_by(f64::total_cmp).unwrap_or(0.0);
        distance(self.position) > SITE_MARGIN.powi(2) * nearest
    }
}
