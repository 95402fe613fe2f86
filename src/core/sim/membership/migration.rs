//! Nodes that move between the cells of two groups while some of them crash.

use rand::RngExt as _;

use super::{S, Sim, config};
use crate::{
    group::advert::GroupAdvert,
    membership::{AdminCommand, MembershipEvent, MembershipFaults},
    position::{PositionEvent, PositionOptions, PositionUpdater},
    state_machine::{Now, StateMachine as _},
    world::Position,
};

/// The permanent super-peers, one on each side.
const LEADERS: [usize; 2] = [0, 3];
const NODES: usize = 7;
const POSITION_OPTIONS: PositionOptions = PositionOptions { interval_us: S, margin: 0.1 };
/// Time allowed for every node to reach the group of its cell.
const CONVERGENCE_US: u64 = 300 * S;

impl Sim {
    fn all_adverts(&self) -> Vec<GroupAdvert> {
        let processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        processes.filter_map(|process| process.advert.clone()).collect()
    }

    /// Runs for `us` microseconds, delivering all adverts to every node each second. Any node may
    /// leave its group.
    fn run_with_adverts(&mut self, us: u64) {
        let end = self.now + us;
        while self.now < end {
            self.run_until(self.now + S);
            let adverts = self.all_adverts();
            for n in 0..self.nodes.len() {
                self.nodes[n].leave_requested = true;
                if self.nodes[n].process.is_some() {
                    self.step(n, MembershipEvent::AdvertsReceived(adverts.clone()));
                    self.step_position_updater(n);
                }
            }
        }
    }

    /// Steps a node's position updater, which is restarted now and then.
    fn step_position_updater(&mut self, n: usize) {
        let (now, is_restarted) = (Now::at(self.clock(n)), self.rng.random_bool(0.05));
        let Some(process) = &mut self.nodes[n].process else { return };
        let updater = process.position_updater.take().filter(|_| !is_restarted);
        let updater = updater.unwrap_or_else(|| PositionUpdater::new(POSITION_OPTIONS));
        let changed = PositionEvent::SurroundingsChanged(process.membership.surroundings());
        for update in process.position_updater.insert(updater).step(now, changed, &()) {
            self.step(n, MembershipEvent::Position(update));
        }
    }

    /// Describes a node that belongs in the other group, if that has a free slot.
    fn misplaced(&self) -> Option<String> {
        let adverts = self.all_adverts();
        (0..self.nodes.len()).filter(|n| !LEADERS.contains(n)).find_map(|n| {
            let here = self.nodes[n].process.as_ref()?.membership.this().position;
            let Some(group) = self.group_of(n) else { return Some(format!("n{n} has no group")) };
            let own = adverts.iter().find(|advert| advert.group == group)?;
            let distance = |advert: &GroupAdvert| advert.site.distance_squared(here).sqrt();
            let mut nearer =
                adverts.iter().filter(|advert| distance(advert) < 0.89 * distance(own));
            let nearer = nearer.find(|advert| advert.free_slots() > 0)?;
            Some(format!("n{n} at {here:?} is in {group}, not in {}", nearer.group))
        })
    }
}

/// Moves nodes between two permanent super-peers' cells, with crashes and restarts. Describes a
/// node that is still in the wrong group `limit_us` after the moves stop.
fn run_migrations(seed: u64, migration: bool, limit_us: u64) -> Option<String> {
    let mut settings = config(MembershipFaults::default());
    settings.settings.migration = migration;
    settings.voronoi_grouping = true;
    settings.migration_cooldown_us = 3 * S;
    settings.capacity = 4 + seed as u32 % 4;
    let mut sim = Sim::new(seed, NODES, settings);
    for leader in LEADERS {
        sim.nodes[leader].permanent = true;
        sim.start(leader);
    }
    sim.run_with_adverts(5 * S);
    for n in (0..NODES).filter(|n| !LEADERS.contains(n)) {
        sim.start(n);
    }
    sim.run_with_adverts(10 * S);
    for _ in 0..12 {
        let n = sim.rng.random_range(0..NODES);
        let (x, y) = (sim.rng.random_range(0.0..3.0), sim.rng.random_range(0.0..1.0));
        let node = sim.nodes[n].id;
        if !LEADERS.contains(&n) {
            sim.admin(n, AdminCommand::SetPosition { node, position: Position { x, y } });
        }
        if sim.rng.random_bool(0.2) && sim.nodes[n].process.is_some() {
            sim.crash(n);
            sim.run_with_adverts(2 * S);
            sim.start(n);
        }
        let us = sim.rng.random_range(S / 2..6 * S);
        sim.run_with_adverts(us);
    }
    sim.heal();
    let end = sim.now + limit_us;
    loop {
        let problem = sim.divergence().or_else(|| sim.misplaced())?;
        if sim.now > end {
            return Some(problem);
        }
        sim.run_with_adverts(S);
    }
}

/// Every moving node ends up in the group of its cell despite crashes, and no group's history
/// forks. The runs without migration show that the check can fail.
#[test]
fn moving_nodes_migrate_to_group_of_their_cell() {
    for seed in 0..150 {
        let misplaced = run_migrations(seed, true, CONVERGENCE_US);
        assert_eq!(misplaced, None, "NOMAD_SEED={seed}");
    }
    assert!((0..20).any(|seed| run_migrations(seed, false, 30 * S).is_some()));
}
