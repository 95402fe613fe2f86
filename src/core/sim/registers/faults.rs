//! The seeded schedule of faults and requests.

use rand::RngExt as _;

use super::{CLOCK_SPREAD_MS, MS, S, SimEvent, World};
use crate::{
    model::{
        hlc::{self, Skew},
        object::{ObjectId, Version},
    },
    register::Value,
    sim::kernel::split,
};

impl World {
    /// Injects faults and sends requests for the planned number of steps.
    pub fn inject_faults(&mut self) {
        // In most runs, other members join at once.
        let count = self.machines.len();
        let first =
            if self.rng.random_bool(0.8) { self.rng.random_range(2..=count.min(5)) } else { 1 };
        let others: Vec<_> = (1..first).collect();
        self.change_members(&others, &[]);
        let warmup_us = self.rng.random_range(0..400 * MS);
        self.run_until(self.now + warmup_us);
        let mut is_busy = true;
        let mut left = 0;
        for _ in 0..self.plan.steps {
            if left == 0 {
                is_busy = !is_busy;
                left = self.rng.random_range(5..40);
            }
            left -= 1;
            let delay_us = self.rng.random_range(0..=self.plan.step_delay_us);
            self.run_until(self.now + delay_us);
            self.fill_disks();
            self.inject_clone_fault();
            self.damage_disks();
            self.inject_transfer();
            self.inject_one(is_busy);
        }
    }

    fn inject_one(&mut self, is_busy: bool) {
        let plan = &self.plan;
        let (fast, drain, sweep) =
            if self.bugs.needs_fast_writes() { (30, 2, 100) } else { (8, 8, 12) };
        let fast = if plan.clone_seed.is_some() || self.transfers.is_some() { 0 } else { fast };
        let kinds = [
            if is_busy { 60 } else { 15 },
            plan.crash,
            plan.cut,
            plan.change,
            plan.clock,
            plan.wipe,
            // Fast writes, outbox drains, watermarks, cleanups, safe operations on mixed objects,
            // slow machines.
            fast,
            drain,
            4,
            sweep,
            2,
            2,
        ];
        let mut drawn = self.rng.random_range(0..kinds.iter().sum::<u32>());
        let kind = kinds.iter().position(|share| {
            let is_it = drawn < *share;
            drawn = drawn.wrapping_sub(*share);
            is_it
        });
        let n = self.rng.random_range(0..self.machines.len());
        self.move_one();
        match kind {
            Some(0) => self.client(),
            Some(1) => self.crash_and_return(n),
            Some(2) => self.cut_links(),
            Some(3) if self.rng.random_bool(0.1) => self.force(),
            Some(3) => self.change_group(),
            Some(4) => self.jump_clock(n),
            Some(5) if self.may_lose(n) => self.wipe(n),
            Some(6) => self.write_fast(),
            Some(7) => self.drain(n),
            Some(8) => {
                for n in 0..self.machines.len() {
                    self.raise_watermark(n);
                }
            }
            Some(9) => self.sweep(n),
            Some(10) => self.client_operation_on_mixed(),
            Some(11) => {
                self.slow_until[n] = self.now + self.rng.random_range(0..2 * S);
            }
            _ => {}
        }
    }

    fn crash_and_return(&mut self, n: usize) {
        if self.machines[n].process.is_none() || self.is_frozen(n) {
            return;
        }
        self.crash(n);
        let away = [10 * MS, 300 * MS, 2 * S][self.rng.random_range(0..3)];
        let away = self.rng.random_range(0..away);
        self.schedule(away, n, None, SimEvent::Start);
    }

    fn cut_links(&mut self) {
        let count = self.machines.len();
        self.cut.clear();
        match self.rng.random_range(0..4) {
            0 => self.cut = split(&mut self.rng, count),
            1 => {
                let n = self.rng.random_range(0..count);
                self.cut.extend((0..count).filter(|m| *m != n).map(|m| (n.min(m), n.max(m))));
            }
            2 => {
                for a in 0..count {
                    for b in a + 1..count {
                        if self.rng.random_bool(0.25) {
                            self.cut.insert((a, b));
                        }
                    }
                }
            }
            _ => {}
        }
    }

    /// Steps a machine's wall clock, or corrects it. Only one clock is wrong at a time: a minority
    /// of every replica set.
    fn jump_clock(&mut self, n: usize) {
        if (0..self.machines.len()).any(|m| m != n && self.has_wrong_clock(m)) {
            return;
        }
        self.record_clocks();
        if self.has_wrong_clock(n) {
            self.correct_clock(n);
        } else {
            let jump_ms = [5_000, 60_000, 3_600_000][self.rng.random_range(0..3)];
            let by = if self.rng.random() { jump_ms } else { -jump_ms };
            self.machines[n].wall_offset_ms += by;
            self.print_trace(n, || format!("has its clock set by {by} ms"));
        }
        self.record_clocks();
    }

    fn record_clocks(&mut self) {
        let walls = self.wall_bounds();
        for machine in &self.machines {
            let ops = machine.process.iter().flat_map(|process| process.ops.values());
            self.oracle.observe_clocks(ops, walls);
        }
    }

    pub fn correct_clock(&mut self, n: usize) {
        self.machines[n].wall_offset_ms = self.rng.random_range(0..CLOCK_SPREAD_MS as i64);
        self.print_trace(n, || "has its clock set right".into());
        let wall = self.clocks(n).wall;
        self.machines[n].fast_clock.correct_drift(wall, Skew::default());
    }

    /// Gives a fast write that was rejected as a future version a new version above `here`, as the
    /// outbox does once the clock is right.
    pub fn reversion(&mut self, n: usize, id: &ObjectId, old: Version, here: Option<Version>) {
        let (wall, skew) = (self.clocks(n).wall, Skew::default());
        let is_right = !self.has_wrong_clock(n) && hlc::to_wall(old) > skew.after(wall, 5);
        let machine = &mut self.machines[n];
        let is_it = |value: &&Value| is_right && value.version() == Some(old);
        let Some(value) = machine.outbox.get(id).filter(is_it).cloned() else { return };
        let value = value.with_version(machine.fast_version(wall, here));
        self.print_trace(n, || format!("renews {id}, {value:?}"));
        self.oracle.renewed(id, old, &value);
        self.machines[n].outbox.insert(id.clone(), value);
    }
}
