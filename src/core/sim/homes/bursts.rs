//! Concurrent transfers from one member, which share batches, and the faults that cut them (home rule 22).

use rand::RngExt as _;

use super::{
    MS, PlantedBugs, World, WorldEvent, clients::PendingRequest, events::SimEvent, objects,
};
use crate::{
    home::group_message::ObjectOp,
    sim::linearizability::{Action, Condition},
};

const BURSTS: usize = 6;
/// The first request of a kind leaves by itself, so two objects alone would form no batch.
const TRANSFERS_PER_OBJECT: usize = 3;
/// Most transfers take less time.
const CUT_WITHIN: u64 = 400 * MS;

impl World {
    /// Creates a random world with bursts of transfers, and with wrong hints.
    pub fn with_bursts(seed: u64, bugs: PlantedBugs) -> Self {
        let mut world = Self::new(seed, bugs);
        world.plan.has_wrong_hints = true;
        for id in objects() {
            let token = world.oracle.token();
            world.submit(0, &id, Action::Write { token, condition: Condition::Any });
        }
        for _ in 0..BURSTS {
            let at = world.now + world.rng.random_range(0..world.length());
            world.schedule(at, SimEvent::World(WorldEvent::Burst));
        }
        world
    }

    pub fn burst(&mut self, member: usize) {
        let (Some(group), Some(to)) = (self.draw_group(), self.draw_group()) else { return };
        if !self.groups[group].is_federated || !self.groups[to].is_federated {
            return;
        }
        let serving_member = self.serving_member.replace(member);
        for id in objects().iter().cycle().take(2 * TRANSFERS_PER_OBJECT) {
            let home = (0..self.groups.len()).find(|n| {
                let home = &self.groups[*n];
                home.is_federated && home.is_up(self.now) && self.is_home(*n, id)
            });
            let operation = ObjectOp::Transfer { to: self.groups[to].name.clone() };
            self.begin(home.unwrap_or(group), id.clone(), operation, PendingRequest::Transfer);
        }
        self.serving_member = serving_member;
        self.cut_burst();
    }

    pub fn cut_burst(&mut self) {
        let cut = match self.rng.random_range(0..4) {
            0 => WorldEvent::Partition,
            1 => WorldEvent::Pause,
            _ => WorldEvent::Crash,
        };
        for event in [cut, WorldEvent::Client, WorldEvent::Client] {
            let at = self.now + self.rng.random_range(0..CUT_WITHIN);
            self.schedule(at, SimEvent::World(event));
        }
    }
}
