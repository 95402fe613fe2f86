//! The workload: client requests and the nodes' own cleanup operations.

use crate::{
    model::{
        change::{Change, Condition, Content},
        hlc::Skew,
        object::{Object, ObjectId, Version},
        time::Expiry,
    },
    register::{RegisterOp, Tombstone, Value, replicas},
};
use bytes::Bytes;
use rand::RngExt as _;

use super::{MS, S, World, below, host::PendingRequest, object};
use crate::sim::linearizability::{Action, Condition as ModelCondition, Token};

/// Numbers of objects for safe operations, without and with expiry.
pub const SAFE: usize = 3;
pub const EXPIRING: usize = 1;
/// Numbers of objects for fast writes only, and for both modes.
pub const FAST: usize = 2;
pub const MIXED: usize = 1;

pub fn safe_objects() -> Vec<ObjectId> {
    let safe = (0..SAFE).map(|n| object('s', n));
    safe.chain((0..EXPIRING).map(|n| object('m', n))).collect()
}

pub fn fast_objects() -> Vec<ObjectId> {
    let fast = (0..FAST).map(|n| object('f', n));
    fast.chain((0..MIXED).map(|n| object('x', n))).collect()
}

pub fn can_expire(id: &ObjectId) -> bool {
    id.as_str().starts_with('m')
}

pub fn is_mixed(id: &ObjectId) -> bool {
    id.as_str().starts_with('x')
}

fn content(token: Token, expires_at: Option<Expiry>) -> Content {
    let value = Bytes::copy_from_slice(&token.to_le_bytes());
    Content { expires_at, ..Content::of(value) }
}

impl World {
    pub fn random_running_node(&mut self) -> Option<usize> {
        let random_running_node: Vec<_> =
            (0..self.machines.len()).filter(|n| self.machines[*n].process.is_some()).collect();
        let random_running_node: Vec<_> =
            random_running_node.into_iter().filter(|n| !self.is_frozen(*n)).collect();
        (!random_running_node.is_empty())
            .then(|| random_running_node[self.rng.random_range(0..random_running_node.len())])
    }

    fn draw_wait(&mut self) -> u64 {
        [20 * MS, 200 * MS, 2 * S, 5 * S][self.rng.random_range(0..4)]
    }

    /// Sends a safe operation, sometimes several at once.
    pub fn client(&mut self) {
        let Some(n) = self.random_running_node() else { return };
        let objects = safe_objects();
        let is_hot = self.rng.random_bool(self.plan.hot);
        let index = if is_hot { 0 } else { self.rng.random_range(0..objects.len()) };
        let id = objects[index].clone();
        let count = if self.rng.random_bool(0.15) { self.rng.random_range(2..5) } else { 1 };
        for _ in 0..count {
            let done = self.oracle.histories.get(&id).map_or(0, |held| held.operations.len());
            if done < self.plan.operations_max {
                let action = self.draw_action(&id);
                self.client_operation(n, &id, action);
            }
        }
    }

    fn draw_action(&mut self, id: &ObjectId) -> Action {
        let token = self.oracle.token();
        let condition = match self.rng.random_range(0..13) {
            0 | 1 => ModelCondition::Absent,
            2 | 3 => ModelCondition::Any,
            4 => ModelCondition::Present,
            5 | 6 => match self.draw_known(id) {
                Some(known) => ModelCondition::Is(known),
                None => ModelCondition::Absent,
            },
            7..10 => {
                let condition = match self.draw_known(id) {
                    Some(known) if self.rng.random_bool(0.3) => ModelCondition::Is(known),
                    _ => ModelCondition::Any,
                };
                return Action::Delete { condition };
            }
            _ => return Action::Read,
        };
        Action::Write { token, condition }
    }

    /// Picks one of the last writes that clients have observed.
    fn draw_known(&mut self, id: &ObjectId) -> Option<Token> {
        let observed = self.oracle.observed.get(id)?;
        let back = self.rng.random_range(0..observed.len().min(4));
        Some(observed[observed.len() - 1 - back].1)
    }

    /// Sends one operation and records it.
    pub fn client_operation(&mut self, n: usize, id: &ObjectId, action: Action) {
        let wait = if self.is_healed { 100 * S } else { self.draw_wait() };
        let wall_s = self.wall_ms(n) / 1_000;
        let index = self.oracle.on_invoked(id, n, action, self.now, self.wall_bounds());
        let ttl_s =
            (can_expire(id) && self.rng.random_bool(0.7)).then(|| self.rng.random_range(1..4));
        let expires_at = ttl_s.map(|ttl_s| Expiry::with_tail(wall_s + ttl_s, 0));
        if let (Action::Write { token, .. }, Some(ttl_s)) = (action, ttl_s) {
            // The expiry that the client intends, regardless of this machine's clock (rule 22).
            let now_s = if self.has_wrong_clock(n) { self.wall_bounds().1 } else { wall_s };
            self.oracle.histories.get_mut(id).unwrap().expiries.insert(token, now_s + ttl_s);
        }
        let condition = |condition_spec: ModelCondition| match condition_spec {
            ModelCondition::Any => Condition::Any,
            ModelCondition::Absent => Condition::Absent,
            ModelCondition::Present => Condition::Present,
            ModelCondition::Is(token) => Condition::Version(self.version_of(id, token)),
        };
        let operation = match action {
            Action::Read => RegisterOp::Read,
            Action::Write { token, condition: condition_spec } => {
                let content = content(token, expires_at);
                RegisterOp::Change(Change::Write { content, condition: condition(condition_spec) })
            }
            Action::Delete { condition: condition_spec } => {
                RegisterOp::Change(Change::Delete { condition: condition(condition_spec) })
            }
            Action::Expire => RegisterOp::Expire,
        };
        let operation = self.with_create_epoch(id, operation);
        let op = self.begin(n, id, operation, wait, PendingRequest::Client(id.clone(), index));
        if let Some(op) = op
            && !self.is_healed
            && self.rng.random_bool(0.02)
        {
            self.abandon(n, op);
        }
    }

    /// Records that a promise may end an object early. If its sender is the sole replica, any round replaces the object with a
    /// tombstone by that one clock (rule 21), and the tombstone outlasts the clock's correction.
    pub fn on_promised(&mut self, n: usize, id: &ObjectId) {
        let wall = self.wall_bounds();
        if !self.has_wrong_clock(n) || !can_expire(id) || wall.1 != self.wall_ms(n) / 1_000 {
            return;
        }
        let Some(history) = self.oracle.histories.get(id) else { return };
        let is_recorded = history.operations.iter().any(|it| {
            it.action == Action::Expire && it.client == n && it.ended.is_none() && it.wall == wall
        });
        if !is_recorded {
            self.oracle.on_invoked(id, n, Action::Expire, self.now, wall);
        }
    }

    pub fn abandon(&mut self, n: usize, op: u64) {
        let Some(process) = &mut self.machines[n].process else { return };
        if process.ops.remove(&op).is_some() {
            self.step(n, crate::register::RegisterEvent::Abandon { op });
        }
    }

    fn version_of(&self, id: &ObjectId, token: Token) -> Version {
        let observed = self.oracle.observed.get(id).unwrap();
        observed.iter().find(|(_, of)| *of == token).map(|(version, _)| *version).unwrap()
    }

    /// Puts a fast write into a random machine's outbox.
    pub fn write_fast(&mut self) {
        let Some(n) = self.random_running_node() else { return };
        let objects = fast_objects();
        let id = objects[self.rng.random_range(0..objects.len())].clone();
        let wall = self.clocks(n).wall;
        let token = self.oracle.token();
        let is_delete = self.rng.random_bool(0.45);
        let is_right = !self.has_wrong_clock(n);
        let can_expire = self.rng.random_bool(0.2) && is_right;
        let seen = self.seen(n, &id);
        let machine = &mut self.machines[n];
        let held = machine.outbox.get(&id).and_then(Value::version);
        machine.fast_clock.observe(machine.watermark.max(held.unwrap_or_default()));
        if is_right {
            machine.fast_clock.correct_drift(wall, Skew::default());
        }
        let version = machine.fast_version(wall, held.max(seen));
        let expires_at = can_expire.then(|| Expiry::with_tail(wall.secs().0 + 1, 0));
        let value = if is_delete {
            Value::Tombstone(Tombstone { version })
        } else {
            let Content { value, .. } = content(token, None);
            let object =
                Object { expires_at, ..Object::plain(id.clone(), value, version, wall.secs()) };
            Value::Live(object.with_checksum())
        };
        self.print_trace(n, || format!("writes {id} fast, {value:?}"));
        self.oracle.written_fast(&id, &value);
        // The outbox sends only the newest write of an object.
        if let Some(older) = self.machines[n].outbox.insert(id.clone(), value) {
            self.oracle.lost(vec![(id, older)]);
        }
    }

    /// Returns the version that a client sees before it writes: the local one, or else that of the
    /// first running replica.
    fn seen(&self, n: usize, id: &ObjectId) -> Option<Version> {
        let now = self.table.configuration();
        let others = replicas(id, &now.members, now.replication_factor);
        let others = others.into_iter().filter_map(|node| self.index_of(node));
        let is_up = |m: &usize| *m == n || self.machines[*m].process.is_some();
        let held = |m: usize| self.machines[m].disk.registers.get(id)?.value.version();
        std::iter::once(n).chain(others).filter(is_up).find_map(held)
    }

    /// Starts a merge for each entry in a machine's outbox.
    pub fn drain(&mut self, n: usize) {
        let entries: Vec<_> =
            self.machines[n].outbox.iter().map(|(id, v)| (id.clone(), v.clone())).collect();
        for (id, value) in entries {
            let version = value.version().unwrap();
            let wait = if self.is_healed { 5 * S } else { self.draw_wait() };
            let purpose = PendingRequest::Merge(id.clone(), version);
            self.begin(n, &id, RegisterOp::Merge(value), wait, purpose);
        }
    }

    /// Raises a machine's watermark as far as its outbox allows.
    pub fn raise_watermark(&mut self, n: usize) {
        let wall = self.clocks(n).wall;
        let machine = &mut self.machines[n];
        let oldest = machine.outbox.values().filter_map(Value::version).min();
        let clock = machine.fast_clock.tick(wall);
        let watermark = oldest.map_or(clock, |oldest| clock.min(below(oldest)));
        machine.watermark = machine.watermark.max(watermark);
    }

    /// Cleans up one object: an expired one, a tombstone, or an empty register left by rounds.
    pub fn sweep(&mut self, n: usize) {
        let mut objects = fast_objects();
        if !self.bugs.needs_fast_writes() {
            objects.extend(safe_objects());
        }
        let id = objects[self.rng.random_range(0..objects.len())].clone();
        let is_safe = self.oracle.histories.contains_key(&id) && !is_mixed(&id);
        let wait = if self.is_healed { 5 * S } else { self.draw_wait() };
        let held = self.machines[n].disk.registers.get(&id);
        match held.map(|held| held.value.clone()) {
            Some(Value::Live(object)) if object.expires_at.is_some() && is_safe => {
                self.client_operation(n, &id, Action::Expire);
            }
            Some(Value::Live(object)) if object.expires_at.is_some() => {
                self.begin(n, &id, RegisterOp::Expire, wait, PendingRequest::Other);
            }
            Some(Value::Live(_) | Value::Unrecoverable(_) | Value::Damaged(_)) | None => {
                self.begin(n, &id, RegisterOp::Repair, wait, PendingRequest::Other);
            }
            Some(Value::Tombstone(tombstone)) => self.purge(n, &id, tombstone.version, wait),
            Some(Value::Absent) => self.purge(n, &id, Version::default(), wait),
        }
    }

    fn purge(&mut self, n: usize, id: &ObjectId, version: Version, wait: u64) {
        let is_safe = id.as_str().starts_with(['s', 'm']);
        let is_passed = self.machines.iter().all(|machine| machine.watermark >= version);
        if is_safe || is_passed || self.bugs.no_watermark {
            let purpose = PendingRequest::Purge(id.clone(), version);
            self.begin(n, id, RegisterOp::PurgeTombstone(version), wait, purpose);
        }
    }

    /// Sends a safe operation on an object that also gets fast writes.
    pub fn client_operation_on_mixed(&mut self) {
        let Some(n) = self.random_running_node() else { return };
        let id = object('x', 0);
        let token = self.oracle.token();
        let operation = match self.rng.random_range(0..3) {
            0 => RegisterOp::Change(Change::Delete { condition: Condition::Any }),
            1 => {
                let content = content(token, None);
                RegisterOp::Change(Change::Write { content, condition: Condition::Any })
            }
            _ => RegisterOp::Read,
        };
        let wait = self.draw_wait();
        self.begin(n, &id, operation, wait, PendingRequest::Other);
    }
}
