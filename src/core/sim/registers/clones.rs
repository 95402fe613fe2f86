//! Rollback and clone faults (rules 16 to 20): disks restored from an older copy, and clones that
//! run beside their original or instead of it. As in a real node, a boot registry sits between the
//! links and the registers.
//!
//! Only faults that the rules promise to detect are injected: enough other members must have
//! observed a later state. These faults use their own random number generator.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    boot::{
        BootHistory, BootIntroduction, BootRecord, BootRegistry, BootVerdict, ChangeFilter,
        DurableSeq, acks_needed,
    },
    group::table::Configuration,
    model::node_id::NodeId,
    register::{RegisterEvent, replicas},
};
use rand::{RngExt as _, SeedableRng, rngs::SmallRng};

use super::{
    MS, PlantedBugs, SimEvent, World,
    clients::safe_objects,
    host::{Disk, Machine},
};

/// Planted bugs in the layer between the links and the registers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BootBugs {
    /// Rule 16: any process with the key counts as the member.
    pub boots_are_not_compared: bool,
    /// Rule 16: a boot counts as later if its boot count and durable sequence numbers are higher.
    pub counts_without_history: bool,
    /// Rule 17: durable sequence numbers are not compared.
    pub durable_seq_is_not_compared: bool,
    /// Rule 17: a restart forgets other members' durable sequence numbers.
    pub durable_seq_is_volatile: bool,
    /// Rule 19: members do not share their boot records.
    pub boots_are_not_shared: bool,
    /// Rule 19: peers' reports overwrite a node's own records.
    pub gossip_overwrites_records: bool,
    /// Rule 20: a later boot is acknowledged while the recorded one still runs.
    pub acked_while_original_runs: bool,
}

/// The boot records on a machine's disk.
#[derive(Clone)]
pub struct BootRecords {
    pub own: BootHistory,
    /// The number of the last durable batch.
    pub store_seq: u64,
    pub known: BTreeMap<NodeId, BootRecord>,
    /// `known` as it would be without planted bugs. It decides which faults are injected.
    ideal: BTreeMap<NodeId, BootRecord>,
}

/// The sender's boot information, attached to each message.
#[derive(Clone)]
pub struct Stamp {
    pub node: NodeId,
    introduction: BootIntroduction,
    known: Vec<BootRecord>,
}

/// State of the rollback and clone faults in a run.
pub struct DiskClones {
    rng: SmallRng,
    /// Disables heartbeats.
    pub is_silent: bool,
    /// Earlier states of the machines' disks.
    copies: Vec<Vec<Disk>>,
    /// The original of the last machine, if that is a clone.
    pub clone_of: Option<usize>,
    /// A machine whose state may be stale, until it becomes eligible or is refused. There is at
    /// most one.
    unsure: Option<usize>,
    /// A frozen machine, whose events are held back.
    pub frozen: Option<usize>,
    next_boot_id: u64,
    pub rolled_back: u64,
    pub clones_started: u64,
    pub replaced: u64,
    pub refused: u64,
}

impl DiskClones {
    pub fn new(seed: u64, machines: usize) -> Self {
        Self {
            rng: SmallRng::seed_from_u64(seed.wrapping_mul(31) ^ 0x57a7),
            is_silent: false,
            copies: vec![Vec::new(); machines],
            clone_of: None,
            unsure: None,
            frozen: None,
            next_boot_id: 0,
            rolled_back: 0,
            clones_started: 0,
            replaced: 0,
            refused: 0,
        }
    }

    fn new_boot_id(&mut self) -> u64 {
        self.next_boot_id += 1;
        self.next_boot_id
    }
}

impl BootRecords {
    /// Records a durable batch, which includes the registry's latest observations.
    pub fn on_batch_persisted(&mut self, registry: Option<&BootRegistry>, bugs: BootBugs) {
        self.store_seq += 1;
        let Some(registry) = registry else { return };
        for known in registry.changes(0, ChangeFilter::All).known {
            self.ideal.insert(known.node, known);
            let is_new = self.known.get(&known.node).is_none_or(|old| old.boot != known.boot);
            if is_new || !bugs.durable_seq_is_volatile {
                self.known.insert(known.node, known);
            }
        }
    }
}

impl Machine {
    fn has_acknowledged_clone_of(&self, original: &Self) -> bool {
        let Some(BootRecords { own, .. }) = &original.disk.boots else { return false };
        let is_own = |boot| own.boot == boot || own.history.iter().any(|it| it.boot == boot);
        let known = self.disk.boots.as_ref().and_then(|records| records.ideal.get(&original.id));
        known.is_some_and(|known| known.incarnation == own.incarnation && !is_own(known.boot))
    }
}

fn durable_seq(store_seq: u64) -> DurableSeq {
    DurableSeq { store: store_seq, log: 0 }
}

impl World {
    /// Creates a run with disk copies. It has no fast writes, because those that only a copy holds
    /// are lost by design.
    pub fn with_clones(seed: u64, bugs: PlantedBugs) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut plan = super::Plan::draw(&mut rng, seed, bugs);
        plan.clone_seed = Some(seed);
        plan.wipe = 0;
        // No other node can detect the rollback of a sole replica.
        plan.factor = 0;
        plan.replication_factor = plan.replication_factor.max(2);
        Self::with_plan(rng, plan, bugs)
    }

    /// Chooses the boot under which a machine's process runs.
    pub fn begin_boot(&mut self, n: usize) -> Option<BootRegistry> {
        let clones = self.clones.as_mut()?;
        let Machine { id, incarnation, disk, has_boot_marker, .. } = &mut self.machines[n];
        let records = disk.boots.take().filter(|records| records.own.incarnation == *incarnation);
        let mut records = records.unwrap_or_else(|| BootRecords {
            own: BootHistory::first(*incarnation, 0, DurableSeq::default()),
            store_seq: 0,
            known: BTreeMap::new(),
            ideal: BTreeMap::new(),
        });
        if records.own.boot == 0 {
            records.own.boot = clones.new_boot_id();
        } else if !*has_boot_marker || clones.rng.random_bool(0.4) {
            records.own =
                records.own.next_boot(clones.new_boot_id(), durable_seq(records.store_seq));
        }
        *has_boot_marker = true;
        let boots = BootRegistry::new(*id, records.own.clone(), records.known.values().copied());
        disk.boots = Some(records);
        let generation = self.machines[n].generation;
        let soon = clones.rng.random_range(0..30 * MS);
        self.schedule(soon, n, Some(generation), SimEvent::Heartbeat);
        Some(boots)
    }

    /// Reports the acknowledgements of a node's boot to its registers.
    pub fn report_boot_acks(&mut self, n: usize) {
        if let Some(nodes) = self.boots(n).and_then(BootRegistry::acknowledgers).cloned() {
            self.step(n, RegisterEvent::BootAcknowledged { nodes });
        }
    }

    /// Returns the machine or, at random, its running clone.
    pub fn original_or_clone(&mut self, n: usize) -> usize {
        let last = self.machines.len() - 1;
        let clone = self.clones.as_mut().filter(|clones| clones.clone_of == Some(n));
        if clone.is_some_and(|clones| clones.rng.random_bool(0.5)) { last } else { n }
    }

    fn boots(&self, n: usize) -> Option<&BootRegistry> {
        self.machines.get(n)?.process.as_ref()?.boots.as_ref()
    }

    /// Returns the stamp for an outgoing message. Only heartbeats include other members' durable
    /// sequence numbers.
    pub fn stamp(&self, n: usize, is_heartbeat: bool) -> Option<Box<Stamp>> {
        let boots = self.boots(n)?;
        let store_seq = self.machines[n].disk.boots.as_ref()?.store_seq;
        let mut known = boots.changes(0, ChangeFilter::All).known;
        if self.bugs.boots.boots_are_not_shared {
            known.clear();
        } else if !is_heartbeat {
            known.iter_mut().for_each(|known| known.durable_seq = DurableSeq::default());
        }
        Some(Box::new(Stamp {
            node: self.machines[n].id,
            introduction: boots.introduce(durable_seq(store_seq)),
            known,
        }))
    }

    /// Returns whether two machines currently have a link.
    fn is_linked(&self, a: usize, b: usize) -> bool {
        let is_up = |n: usize| self.machines[n].process.is_some() && !self.is_frozen(n);
        is_up(a) && is_up(b) && !self.cut.contains(&(a.min(b), a.max(b)))
    }

    /// Returns whether a machine is the one of a cloned pair that the super-peer does not
    /// recognize, and therefore ignores.
    pub fn is_unrecognized_clone(&self, n: usize) -> bool {
        let has_two = self.clones.as_ref().is_some_and(|clones| clones.clone_of.is_some());
        has_two && n + 1 == self.machines.len()
    }

    pub fn is_frozen(&self, n: usize) -> bool {
        self.clones.as_ref().is_some_and(|clones| clones.frozen == Some(n))
    }

    /// Verifies the sender's boot. Returns whether its message counts.
    pub fn check_stamp(&mut self, to: usize, from: NodeId, stamp: &Stamp) -> bool {
        let bugs = self.bugs.boots;
        let Some(boots) = self.boots(to) else { return false };
        let on_record = boots.record(from);
        let mut introduction = stamp.introduction.clone();
        if bugs.durable_seq_is_not_compared {
            introduction
                .history
                .iter_mut()
                .for_each(|ended| ended.durable_seq = durable_seq(u64::MAX));
        }
        let is_it = |boots: &BootRegistry, boot: u64| boots.own().boot == boot;
        let runs = |boot: u64| {
            let of_it = |n: &usize| {
                self.machines[*n].id == from && self.boots(*n).is_some_and(|s| is_it(s, boot))
            };
            (0..self.machines.len()).find(of_it)
        };
        let speaker = runs(introduction.boot);
        let verdict = match on_record {
            // Acknowledging two running boots in turn would be a different bug: every message would
            // restart all rounds and cause more messages, without end.
            Some(known)
                if bugs.boots_are_not_compared && known.incarnation == introduction.incarnation =>
            {
                BootVerdict::Same
            }
            Some(known) if bugs.counts_without_history && known.boot != introduction.boot => {
                let is_greater = introduction.count > known.count
                    && introduction.durable_seq.covers(known.durable_seq);
                match is_greater || introduction.incarnation > known.incarnation {
                    true => BootVerdict::Later(Some(known)),
                    false => boots.verify(from, &introduction, None),
                }
            }
            _ => boots.verify(from, &introduction, None),
        };
        let is_copy = |known: &BootRecord| {
            runs(known.boot).is_some_and(|n| self.is_linked(to, n))
                && !bugs.acked_while_original_runs
                && !bugs.boots_are_not_compared
        };
        match verdict {
            BootVerdict::Same => {}
            BootVerdict::Overtaken => return false,
            // A process that has ended requests no acknowledgement.
            BootVerdict::Later(_) if speaker.is_none() => return false,
            BootVerdict::Later(Some(known)) if is_copy(&known) => {
                self.refuse(speaker);
                return false;
            }
            BootVerdict::Refused(..) => {
                self.refuse(speaker);
                return false;
            }
            BootVerdict::Later(_) => self.acknowledge_boot(to, from, &introduction),
        }
        self.receive_stamp(to, from, stamp);
        true
    }

    fn acknowledge_boot(&mut self, n: usize, from: NodeId, introduction: &BootIntroduction) {
        self.print_trace(n, || format!("acknowledges boot {} of {from}", introduction.boot));
        let bugs = self.bugs.boots;
        let machine = &mut self.machines[n];
        let Some(boots) = machine.process.as_mut().and_then(|process| process.boots.as_mut())
        else {
            return;
        };
        let is_other = boots.acknowledge(from, introduction);
        if let Some(records) = &mut machine.disk.boots {
            records.on_batch_persisted(Some(boots), bugs);
        }
        if is_other {
            self.step(n, RegisterEvent::ResponsesInvalidated { node: from });
        }
    }

    fn receive_stamp(&mut self, n: usize, from: NodeId, stamp: &Stamp) {
        let bugs = self.bugs.boots;
        let process = self.machines[n].process.as_mut();
        let Some(boots) = process.and_then(|process| process.boots.as_mut()) else { return };
        let BootIntroduction { incarnation, boot, durable_seq, .. } = stamp.introduction;
        boots.observe(from, incarnation, boot, durable_seq);
        let overtaken = boots.observe_reports(from, &stamp.known);
        for known in stamp.known.iter().filter(|known| overtaken.contains(&known.node)) {
            if bugs.gossip_overwrites_records {
                let BootRecord { node, incarnation, boot, count, durable_seq } = *known;
                let introduction =
                    BootIntroduction { incarnation, boot, count, history: Vec::new(), durable_seq };
                boots.acknowledge(node, &introduction);
            }
        }
        for node in overtaken {
            self.step(n, RegisterEvent::ResponsesInvalidated { node });
        }
    }

    /// Fences a process whose boot was refused.
    fn refuse(&mut self, speaker: Option<usize>) {
        if let Some(n) = speaker {
            self.fence(n);
        }
    }

    pub fn fence(&mut self, n: usize) {
        let Some(clones) = &mut self.clones else { return };
        clones.refused += 1;
        let clone_of = clones.clone_of;
        self.print_trace(n, || "is superseded".into());
        let last = self.machines.len() - 1;
        match clone_of {
            Some(_) if n == last => self.remove_clone(),
            Some(of) if of == n => {
                self.swap_with_clone();
                self.remove_clone();
                if let Some(clones) = &mut self.clones {
                    clones.unsure = Some(n);
                }
            }
            _ => {
                if let Some(clones) = &mut self.clones {
                    clones.copies[n].clear();
                    clones.unsure = clones.unsure.filter(|unsure| *unsure != n);
                }
                self.wipe(n);
            }
        }
    }

    fn remove_clone(&mut self) {
        let last = self.machines.len() - 1;
        self.crash(last);
        self.machines.pop();
        self.slow_until.pop();
        self.cut.retain(|(_, b)| *b != last);
        if let Some(clones) = &mut self.clones {
            (clones.clone_of, clones.frozen) = (None, None);
        }
        self.thaw();
    }

    /// Swaps the clone with its original.
    fn swap_with_clone(&mut self) {
        let last = self.machines.len() - 1;
        let Some(of) = self.clones.as_ref().and_then(|clones| clones.clone_of) else { return };
        let other = |n: usize| match n {
            n if n == of => last,
            n if n == last => of,
            n => n,
        };
        self.machines.swap(of, last);
        self.slow_until.swap(of, last);
        let ends = self.cut.iter().map(|(a, b)| (other(*a), other(*b)));
        self.cut = ends.map(|(a, b)| (a.min(b), a.max(b))).collect();
        self.rename_machines(other);
        if let Some(clones) = &mut self.clones {
            clones.frozen = clones.frozen.map(other);
        }
        // The super-peer has ignored this machine so far. A member repeats its rescan report until
        // the table shows it.
        let status = self.machines[of].process.as_ref().map(|process| process.registers.status());
        if let Some(status) = status.filter(|status| status.is_eligible)
            && let (Some(epoch), Some(0)) = (status.epoch, status.rescan_left)
        {
            let incarnation = self.machines[of].incarnation;
            self.schedule(0, of, None, SimEvent::Acknowledge { incarnation, epoch });
        }
    }

    /// Exchanges durable sequence numbers with the other machines, establishing links where needed.
    pub fn heartbeat(&mut self, n: usize) {
        let Some(clones) = &mut self.clones else { return };
        let delay_us = clones.rng.random_range(50 * MS..300 * MS);
        let generation = self.machines[n].generation;
        self.schedule(delay_us, n, Some(generation), SimEvent::Heartbeat);
        if self.clones.as_ref().is_some_and(|clones| clones.is_silent) {
            return;
        }
        self.expire_boot_reports(n);
        for other in 0..self.machines.len() {
            let is_delivered = self.is_healed
                || self.clones.as_mut().is_some_and(|clones| clones.rng.random_bool(0.7));
            if is_delivered
                && self.machines.get(n).is_some_and(|machine| machine.generation == generation)
            {
                self.handshake(n, other);
            }
        }
    }

    /// Expires the boot reports of members to which this machine has no link.
    fn expire_boot_reports(&mut self, n: usize) {
        let linked = (0..self.machines.len()).filter(|m| *m != n && self.is_linked(n, *m));
        let linked: BTreeSet<_> = linked.map(|m| self.machines[m].id).collect();
        let members = self.table.configuration().members.clone();
        let process = self.machines[n].process.as_mut();
        let Some(boots) = process.and_then(|process| process.boots.as_mut()) else { return };
        for node in boots.expire_reports(&members, |node| linked.contains(&node)) {
            self.step(n, RegisterEvent::ResponsesInvalidated { node });
        }
    }

    pub fn handshake(&mut self, a: usize, b: usize) {
        let count = self.machines.len();
        if a >= count || b >= count || self.machines[a].id == self.machines[b].id {
            return;
        }
        for (speaker, listener) in [(a, b), (b, a)] {
            if self.machines.len() != count || !self.is_linked(a, b) {
                return;
            }
            let Some(stamp) = self.stamp(speaker, true) else { return };
            let (node, by) = (self.machines[speaker].id, self.machines[listener].id);
            if self.check_stamp(listener, node, &stamp) {
                self.on_boot_acknowledged(speaker, by, &stamp.introduction);
            }
        }
    }

    fn on_boot_acknowledged(&mut self, n: usize, by: NodeId, introduction: &BootIntroduction) {
        let machine = &mut self.machines[n];
        let process = machine.process.as_mut();
        let Some(boots) = process.and_then(|process| process.boots.as_mut()) else { return };
        if !boots.acknowledged_by(by, introduction.incarnation, introduction.boot) {
            return;
        }
        if let Some(records) = &mut machine.disk.boots {
            records.own = boots.own().clone();
        }
        self.report_boot_acks(n);
    }

    /// Counts permanently lost members as having acknowledged every boot.
    pub fn give_up_lost(&mut self) {
        let lost = self.machines.iter().filter(|machine| machine.is_lost);
        let lost: Vec<_> = lost.map(|machine| machine.id).collect();
        for n in 0..self.machines.len() {
            for node in &lost {
                let own = self.boots(n).map(|boots| boots.introduce(DurableSeq::default()));
                if let Some(own) = own.filter(|_| *node != self.machines[n].id) {
                    self.on_boot_acknowledged(n, *node, &own);
                }
            }
        }
    }

    /// Returns whether a rollback to `disk` is always detected: every sufficient set of
    /// acknowledgers includes a member that knows a later state.
    fn is_rollback_detectable(&self, n: usize, disk: &Disk) -> bool {
        let (Some(records), Some(state)) = (&disk.boots, &disk.state) else { return false };
        let this = self.machines[n].id;
        let knows = |machine: &Machine| {
            let known = machine.disk.boots.as_ref()?.ideal.get(&this)?;
            let is_it = known.boot == records.own.boot;
            Some(match is_it {
                true => known.durable_seq.store > records.store_seq,
                false => !records.own.history.iter().any(|ended| ended.boot == known.boot),
            })
        };
        let others = self.machines.iter().filter(|machine| machine.id != this && !machine.is_lost);
        let others = others.filter(|other| !self.will_be_refused(other));
        let those: BTreeSet<_> =
            others.filter(|other| knows(other) == Some(true)).map(|other| other.id).collect();
        let is_enough = |members: &BTreeSet<NodeId>, factor: u32| {
            safe_objects().iter().all(|id| {
                let set = replicas(id, members, factor);
                let others: Vec<_> = set.iter().filter(|node| **node != this).collect();
                let asked = others.iter().filter(|node| !those.contains(**node)).count();
                !others.is_empty() && asked < acks_needed(set.len(), others.len())
            })
        };
        let is_found = |now: &Configuration| {
            let old = now.old.as_ref();
            is_enough(&now.members, now.replication_factor)
                && old.is_none_or(|old| is_enough(&old.members, old.replication_factor))
        };
        self.table.chain.iter().filter(|now| now.epoch >= state.configuration.epoch).all(is_found)
    }

    /// Returns whether some member has acknowledged a clone of this machine. The machine is then
    /// refused when they meet, and its records are wiped with its disk.
    fn will_be_refused(&self, machine: &Machine) -> bool {
        self.machines.iter().any(|other| other.has_acknowledged_clone_of(machine))
    }

    /// Returns whether all other members have acknowledged a clone of this machine, so that none takes its messages.
    pub fn is_refused_by_all(&self, n: usize) -> bool {
        let machine = &self.machines[n];
        let members = &self.table.configuration().members;
        let is_other = |other: &&Machine| other.id != machine.id && members.contains(&other.id);
        self.will_be_refused(machine)
            && self.machines.iter().filter(is_other).all(|it| it.has_acknowledged_clone_of(machine))
    }

    /// Returns whether no other rollback, clone, disk loss or membership change is in progress.
    fn is_quiet(&self) -> bool {
        let is_whole = !self.machines.iter().any(|machine| machine.is_lost);
        let is_in = |n: usize| {
            let process = self.machines[n].process.as_ref();
            process.is_some_and(|process| process.registers.status().is_eligible)
        };
        let is_sure = self
            .clones
            .as_ref()
            .is_some_and(|clones| clones.clone_of.is_none() && clones.unsure.is_none_or(is_in));
        let now = self.table.configuration();
        is_whole && is_sure && !now.is_joint() && now.members.len() > 1
    }

    /// Occasionally injects a rollback or clone fault.
    pub fn inject_clone_fault(&mut self) {
        let Some(clones) = &mut self.clones else { return };
        let (kind, n) =
            (clones.rng.random_range(0..100), clones.rng.random_range(0..self.machines.len()));
        let is_usual = Some(n) != clones.clone_of && !self.machines[n].is_lost;
        match kind {
            0..15 if is_usual && n < clones.copies.len() => {
                let copies = &mut clones.copies[n];
                copies.push(self.machines[n].disk.clone());
                if copies.len() > 4 {
                    copies.remove(clones.rng.random_range(0..4));
                }
            }
            15..19 if is_usual && self.is_quiet() => self.roll_back(n),
            19..23 if is_usual && self.is_quiet() => self.copy(n),
            23..40 => self.advance_clone(),
            _ => {}
        }
    }

    fn draw_copy(&mut self, n: usize) -> Option<Disk> {
        let clones = self.clones.as_mut()?;
        let copies = &clones.copies[n];
        if copies.is_empty() {
            return None;
        }
        let disk = copies[clones.rng.random_range(0..copies.len())].clone();
        self.is_rollback_detectable(n, &disk).then_some(disk)
    }

    /// Restores a machine's disk from an older copy.
    fn roll_back(&mut self, n: usize) {
        let Some(disk) = self.draw_copy(n) else { return };
        self.crash(n);
        self.restore_disk(n, disk);
        let machine = &mut self.machines[n];
        // It may boot several times before it meets another member.
        if let (Some(clones), Some(records)) = (&mut self.clones, &mut machine.disk.boots) {
            clones.rolled_back += 1;
            clones.unsure = Some(n);
            let boots_max = if clones.rng.random_bool(0.3) { 60 } else { 3 };
            for _ in 0..clones.rng.random_range(0..boots_max) {
                records.own = records
                    .own
                    .clone()
                    .next_boot(clones.new_boot_id(), durable_seq(records.store_seq));
                records.store_seq += 1;
            }
        }
        self.start(n);
    }

    pub fn restore_disk(&mut self, n: usize, disk: Disk) {
        self.print_trace(n, || "has its disk restored".into());
        let machine = &mut self.machines[n];
        machine.disk = disk;
        machine.has_boot_marker = false;
    }

    /// Starts a clone while the original runs or is frozen.
    fn copy(&mut self, n: usize) {
        let is_old = self.clones.as_mut().is_some_and(|clones| clones.rng.random_bool(0.4));
        let old = if is_old { self.draw_copy(n) } else { None };
        let disk = old.unwrap_or_else(|| self.machines[n].disk.clone());
        let freezes_original =
            self.clones.as_mut().is_some_and(|clones| clones.rng.random_bool(0.6));
        self.start_clone(n, disk, freezes_original);
    }

    /// Starts a second machine with this disk.
    pub fn start_clone(&mut self, n: usize, disk: Disk, freezes_original: bool) {
        let (Some(clones), Some(_)) = (&mut self.clones, &disk.boots) else { return };
        clones.clones_started += 1;
        clones.clone_of = Some(n);
        clones.frozen = freezes_original.then_some(n);
        let count = clones.clones_started;
        self.print_trace(n, || format!("is cloned; frozen: {freezes_original}"));
        let original = &self.machines[n];
        let mut clone = Machine::new(original.id, 0);
        clone.incarnation = original.incarnation;
        clone.wall_offset_ms = original.wall_offset_ms;
        clone.monotonic_offset = original.monotonic_offset;
        clone.generation = original.generation + 1_000_000 * count;
        clone.disk = disk;
        self.machines.push(clone);
        self.slow_until.push(0);
        self.start(self.machines.len() - 1);
    }

    /// Lets an eligible clone replace its original, which resumes some time later.
    fn advance_clone(&mut self) {
        let Some(clones) = &mut self.clones else { return };
        let last = self.machines.len() - 1;
        match (clones.clone_of, clones.frozen) {
            (Some(of), Some(frozen)) if frozen == of => {
                let copy = self.machines[last].process.as_ref();
                if copy.is_some_and(|copy| copy.registers.status().is_eligible) {
                    self.print_trace(of, || "is replaced by its clone".into());
                    if let Some(clones) = &mut self.clones {
                        clones.replaced += 1;
                    }
                    self.swap_with_clone();
                }
            }
            (Some(_), Some(_)) if clones.rng.random_bool(0.3) => {
                clones.frozen = None;
                self.print_trace(last, || "wakes".into());
                self.thaw();
            }
            _ => {}
        }
    }

    /// Persists a batch on a machine, together with its boot observations.
    pub fn write_batch(&mut self, n: usize) {
        let bugs = self.bugs.boots;
        let Machine { process, disk, .. } = &mut self.machines[n];
        let registry = process.as_ref().and_then(|process| process.boots.as_ref());
        if let Some(records) = &mut disk.boots {
            records.on_batch_persisted(registry, bugs);
        }
    }

    /// Resolves any remaining clone, so that the run can end.
    pub fn resolve_clone(&mut self) {
        let Some((of, frozen)) = self.clones.as_ref().and_then(|l| Some((l.clone_of?, l.frozen)))
        else {
            return;
        };
        let last = self.machines.len() - 1;
        let copy = self.machines[last].process.as_ref();
        let is_in = copy.is_some_and(|copy| copy.registers.status().is_eligible);
        if frozen == Some(of) && is_in {
            self.swap_with_clone();
        }
        self.fence(last);
    }
}
