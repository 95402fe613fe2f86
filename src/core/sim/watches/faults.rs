//! The workload and the faults of a run, and its end at rest.

use bytes::Bytes;
use rand::RngExt as _;

use super::{MS, S, SimEvent, World, requests::Purpose};
use crate::{
    feed::WATCH_VALUE_BYTES_MAX,
    fixtures,
    home::OwnershipChange,
    live::{KnownObject, LiveEnv, LiveEvent},
    model::{
        change::{Change, Condition, Content},
        object::{Object, ObjectId},
        position::Spot,
        time::Expiry,
    },
    register::{RegisterOp, Value},
};

const FAULTY_US: u64 = 8 * S;
/// The time for delayed messages, timeouts and transfers to end, and for the watches to converge.
const REST_US: u64 = 14 * S;

/// A node without local replicas, so that each first move needs a lookup.
struct NoReplicas;

impl LiveEnv for NoReplicas {
    fn replica(&self, _: &ObjectId) -> Option<KnownObject> {
        None
    }
}

impl World {
    pub(super) fn run_with_faults(&mut self) {
        for _ in 0..4 {
            let delay_us = self.rng.random_range(0..FAULTY_US * 2 / 3);
            self.add_client(delay_us);
        }
        let mut fault_at = self.rng.random_range(0..FAULTY_US / 2);
        while self.now < FAULTY_US {
            self.change_something();
            if self.now >= fault_at {
                self.inject_fault();
                fault_at = self.now + self.rng.random_range(0..2 * self.plan.fault_interval_us);
            }
            if self.rng.random_bool(0.03) {
                self.disturb_client();
            }
            self.resume_transfers();
            let pause_us = [5 * MS, 50 * MS, 200 * MS][self.rng.random_range(0..3)];
            let pause_us = self.rng.random_range(0..pause_us);
            self.run(pause_us);
        }
    }

    pub(super) fn come_to_rest(&mut self) {
        self.is_faulty = false;
        for _ in 0..REST_US / (250 * MS) {
            self.resume_transfers();
            self.run(250 * MS);
        }
        assert!(self.transferring.is_empty(), "transfers have not ended");
        // The reads would report what the member has written to only one other replica.
        if self.faulty_member.is_some() {
            self.check_clients(&self.chosen_objects());
        }
        // A safe read may complete a minority's proposal, which the watches must then show.
        self.read_all();
        self.run(2 * S);
        self.check_clients(&self.chosen_objects());
    }

    fn chosen_objects(&self) -> Vec<Object> {
        self.ids.iter().filter_map(|id| self.chosen_value(id).live(self.wall()).cloned()).collect()
    }

    /// Runs a round for every object at its home.
    fn read_all(&mut self) {
        for id in self.ids.clone() {
            let n = self.some_member(self.homes[&id]);
            self.execute(n, n, &id, RegisterOp::Read, Purpose::Client);
        }
        self.run(2 * S);
    }

    /// Returns the value of the highest ballot that a majority of the home has accepted.
    fn chosen_value(&self, id: &ObjectId) -> Value {
        self.values
            .get(&(id.clone(), self.homes[id]))
            .map(|(_, value)| value.clone())
            .unwrap_or_default()
    }

    fn some_running(&mut self) -> Option<usize> {
        let n = self.rng.random_range(0..self.nodes.len());
        self.nodes[n].process.is_some().then_some(n)
    }

    pub(super) fn change_something(&mut self) {
        let (Some(n), id, at) = (self.some_running(), self.some_id(), self.point()) else { return };
        let spot = Some(Spot::of(at));
        let operation = match self.rng.random_range(0..20) {
            0..6 => {
                let expires_at = self.rng.random_bool(0.1).then(|| Expiry::after(self.wall(), 2));
                // Some are too large for a report.
                let number = self.queue.number();
                let padding =
                    " ".repeat(if number.is_multiple_of(7) { WATCH_VALUE_BYTES_MAX } else { 0 });
                let value =
                    Bytes::from(format!(r#"{{"n":{number},"kind":{}}}{padding}"#, number % 3));
                let spot = spot.filter(|_| self.rng.random_bool(0.7));
                let content = Content { expires_at, spot, ..Content::of(value) };
                RegisterOp::Change(Change::Write { content, condition: Condition::Any })
            }
            6..8 => RegisterOp::Change(Change::Delete { condition: Condition::Any }),
            8 => [RegisterOp::Repair, RegisterOp::Expire][self.rng.random_range(0..2)].clone(),
            9..11 if self.faulty_member.is_none() => return self.transfer(&id),
            // A member that cannot persist its live moves still reports them.
            11..17 if self.plan.has_live_moves && self.faulty_member != Some(n) => {
                return self.move_live(n, &id, &Spot::of(at));
            }
            _ => {
                let spot = spot.filter(|_| self.rng.random_bool(0.9));
                RegisterOp::Change(fixtures::move_to(spot))
            }
        };
        self.trace(n, || format!("changes {id}: {operation:?}"));
        self.execute_at_home(n, &id, operation, Purpose::Client);
    }

    fn move_live(&mut self, n: usize, id: &ObjectId, spot: &Spot) {
        let (value, home) = (self.chosen_value(id), self.homes[id]);
        let found = value.object().map(|object| {
            let at = object.position.as_ref().and_then(|it| it.spot.as_ref()).map(|spot| spot.at);
            let home = (home != self.nodes[n].group).then(|| self.groups[home].name.clone());
            let version = value.latest_version().unwrap();
            KnownObject { home, at, persisted: at, version, is_from_device: false }
        });
        let now = self.time();
        let live = &mut self.process(n).live;
        let order = &mut crate::order::WriteOrder::default();
        let taken = live.take(now, (id, spot), None, order, &NoReplicas);
        if let Ok(version) =
            taken.or_else(|_| live.take(now, (id, spot), found, order, &NoReplicas))
        {
            self.trace(n, || format!("moves {id} live to {spot} as {version:?}"));
            self.positions.insert((id.clone(), version), Some(spot.clone()));
            self.live.insert((id.clone(), version));
            self.step_live(n, LiveEvent::Tick);
        }
    }

    fn transfer(&mut self, id: &ObjectId) {
        let (from, to) = (self.homes[id], self.rng.random_range(0..self.groups.len()));
        // A register takes only so many arrivals until their receipts are released.
        let has_receipts = self.counts.get("transfers").is_some_and(|count| *count >= 6);
        let exists = self.chosen_value(id) != Value::Absent;
        if from != to && exists && !has_receipts && self.transferring.insert(id.clone()) {
            let epoch = self.home_epoch();
            let step = OwnershipChange::Seal {
                to: self.groups[to].name.clone(),
                next: epoch,
                at: self.wall(),
            };
            self.continue_transfer(id, Purpose::Transfer { from, to, epoch, step });
        }
    }

    fn inject_fault(&mut self) {
        let Some(n) = self.some_running() else { return };
        let duration_us = self.rng.random_range(100 * MS..4 * S);
        if self.rng.random_bool(0.5) {
            self.crash(n);
            let may_remove = self.groups[self.nodes[n].group].members.len() == 3;
            let is_for_good = may_remove && self.rng.random_bool(0.2);
            return self.schedule(
                duration_us,
                n,
                None,
                if is_for_good { SimEvent::Remove } else { SimEvent::Restart },
            );
        }
        self.trace(n, || format!("is cut off for {duration_us}"));
        for other in (0..self.nodes.len()).filter(|other| *other != n) {
            if self.rng.random_bool(0.8) {
                self.cuts.insert((n.min(other), n.max(other)));
            }
        }
        self.count("partitions");
        self.update_links();
        self.schedule(duration_us, n, None, SimEvent::Heal);
    }

    /// Removes a dead member from the list that its group's feeds report.
    pub(super) fn remove(&mut self, n: usize) {
        let group = &mut self.groups[self.nodes[n].group];
        if group.members.len() < 3 {
            return self.start(n);
        }
        group.members.retain(|member| *member != n);
        group.epoch += 1;
        self.nodes[n].is_removed = true;
        for member in group.members.clone() {
            if self.nodes[member].process.is_some() {
                self.report_group(member);
            }
        }
        self.count("removals");
    }
}
