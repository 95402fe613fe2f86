//! Rollback and clone faults for Raft voters (rules 16 to 20).
//!
//! Disks are restored from backups, clones run beside or instead of their original, and wall clocks
//! jump. As in production, links verify boots, and a log is held back until enough other voters
//! acknowledge the boot.
//!
//! Only faults that the rules promise to detect are injected: enough other voters must know a later
//! state. These faults use their own random generator.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    boot::{
        BootHistory, BootIntroduction, BootRecord, BootRegistry, BootVerdict, ChangeFilter,
        DurableSeq, acks_needed,
    },
    group::table::GroupTable,
    membership::MembershipHardState,
    model::node_id::NodeId,
};
use rand::{RngExt as _, SeedableRng, rngs::SmallRng};

use super::{
    Node, S, Sim,
    raft::{Disk, Raft},
};

/// Maximum wall-clock jump.
const CLOCK_JUMP_MS: i64 = 3_600_000;

/// Planted bugs in boot verification.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct VoterBugs {
    /// Rule 16: any node with the key is accepted as the member.
    pub boots_are_not_compared: bool,
    /// Rule 18: a log is opened without acknowledgements.
    pub acks_are_skipped: bool,
    /// Rule 19: a member's boot reports never expire, however long it is unreachable.
    pub reports_never_expire: bool,
}

/// The sender's boot information, attached to each message.
#[derive(Debug, Clone)]
pub struct BootStamp {
    node: NodeId,
    introduction: BootIntroduction,
    known: Vec<BootRecord>,
}

/// A node's persisted boot state.
#[derive(Debug, Clone)]
pub struct BootRecords {
    own: BootHistory,
    /// Sequence number of the last durable log write; `last` is the log's end at that write.
    log_seq: u64,
    last: Option<LogEnd>,
    known: BTreeMap<NodeId, BootRecord>,
    /// Whether a boot marker proves that the disk is as the last process left it.
    has_marker: bool,
}

/// A log's term, vote, last entry and commit index.
type LogEnd = (u64, Option<NodeId>, (u64, usize), usize);

fn log_end(disk: &Disk) -> LogEnd {
    (disk.term, disk.voted, disk.last(), disk.commit)
}

fn durable_seq(log_seq: u64) -> DurableSeq {
    DurableSeq { store: 0, log: log_seq }
}

/// An earlier state of a node's disk.
#[derive(Clone)]
struct Backup {
    hard_state: MembershipHardState,
    disk: Disk,
    boots: BootRecords,
}

/// Per-run state of the rollback and clone faults.
pub struct VoterClones {
    rng: SmallRng,
    bugs: VoterBugs,
    backups: BTreeMap<usize, Vec<Backup>>,
    next_boot: u64,
    pub rolled_back: u64,
    pub cloned: u64,
    pub refused: u64,
}

impl VoterClones {
    pub fn new(seed: u64, bugs: VoterBugs) -> Self {
        Self {
            rng: SmallRng::seed_from_u64(seed.wrapping_mul(31) ^ 0x57a7),
            bugs,
            backups: BTreeMap::new(),
            next_boot: 0,
            rolled_back: 0,
            cloned: 0,
            refused: 0,
        }
    }

    fn new_boot(&mut self) -> u64 {
        self.next_boot += 1;
        self.next_boot
    }
}

impl Sim {
    /// Chooses the boot of a starting process.
    pub fn begin_boot(&mut self, n: usize) -> Option<BootRegistry> {
        let clones = self.clones.as_mut()?;
        let Node { id, hard_state, boots, .. } = &mut self.nodes[n];
        let mut records = boots.take().unwrap_or_else(|| BootRecords {
            own: BootHistory::first(
                hard_state.incarnation,
                clones.new_boot(),
                DurableSeq::default(),
            ),
            log_seq: 0,
            last: None,
            known: BTreeMap::new(),
            has_marker: true,
        });
        if !records.has_marker || clones.rng.random_bool(0.4) {
            records.own = records.own.next_boot(clones.new_boot(), durable_seq(records.log_seq));
        }
        records.has_marker = true;
        let known = records.known.values().copied();
        let began = BootRegistry::new(*id, records.own.clone(), known);
        *boots = Some(records);
        Some(began)
    }

    fn boots(&self, n: usize) -> Option<&BootRegistry> {
        self.nodes[n].process.as_ref()?.boots.as_ref()
    }

    /// Returns the stamp for a message from node `n`.
    pub fn stamp(&self, n: usize) -> Option<Box<BootStamp>> {
        let (boots, persisted) = (self.boots(n)?, self.nodes[n].boots.as_ref()?);
        let (introduction, known) = (
            boots.introduce(durable_seq(persisted.log_seq)),
            boots.changes(0, ChangeFilter::All).known,
        );
        Some(Box::new(BootStamp { node: self.nodes[n].id, introduction, known }))
    }

    /// Persists the log's sequence number together with the records of other nodes' boots.
    pub fn persist_boots(&mut self, n: usize) {
        let Node { process: Some(process), boots: Some(persisted), .. } = &mut self.nodes[n] else {
            return;
        };
        let end = process.raft.as_ref().map(|raft| log_end(&raft.disk));
        if end.is_some() && end != persisted.last {
            (persisted.log_seq, persisted.last) = (persisted.log_seq + 1, end);
        }
        if let Some(boots) = &process.boots {
            let known = boots.changes(0, ChangeFilter::All).known;
            persisted.known = known.into_iter().map(|known| (known.node, known)).collect();
        }
    }

    /// Applies a newly persisted incarnation to the boot registry.
    pub fn update_incarnation(&mut self, n: usize) {
        let incarnation = self.nodes[n].hard_state.incarnation;
        let Node { process: Some(process), boots: Some(persisted), .. } = &mut self.nodes[n] else {
            return;
        };
        let Some(boots) =
            process.boots.as_mut().filter(|boots| boots.own().incarnation != incarnation)
        else {
            return;
        };
        boots.set_incarnation(incarnation);
        persisted.own = boots.own().clone();
        if self.is_cloned(n) {
            // A clone that switches groups is undetectable, since no member there knows the
            // original.
            self.fence(n);
        }
    }

    /// Updates the members in node `n`'s boot registry.
    pub fn update_members(&mut self, n: usize, table: &GroupTable) {
        let process = self.nodes[n].process.as_mut();
        if let Some(boots) = process.and_then(|process| process.boots.as_mut()) {
            boots.set_members(
                &table.entries.iter().map(|(node, entry)| (*node, entry.incarnation)).collect(),
            );
        }
    }

    /// Returns whether node `n` has enough acknowledgements to open its log.
    pub fn is_eligible(&self, n: usize, boots: Option<&BootRegistry>, disk: &Disk) -> bool {
        let asks = self.clones.as_ref().is_some_and(|clones| !clones.bugs.acks_are_skipped);
        let Some(acknowledgers) = boots.filter(|_| asks).and_then(BootRegistry::acknowledgers)
        else {
            return true;
        };
        disk.effective().0.iter().all(|voters| {
            let others = voters.iter().filter(|node| **node != self.nodes[n].id);
            let count = others.clone().filter(|node| acknowledgers.contains(node)).count();
            count >= acks_needed(voters.len(), others.count())
        })
    }

    /// Verifies a sender's boot and returns whether to accept its message.
    pub fn accepts_sender(&mut self, n: usize, from: usize, stamp: &BootStamp) -> bool {
        if self.clones.as_ref().is_none_or(|clones| clones.bugs.boots_are_not_compared) {
            return true;
        }
        let BootStamp { node, introduction, known } = stamp;
        let Some(boots) = self.boots(n).filter(|_| *node != self.nodes[n].id) else {
            return false;
        };
        let runs = |m: usize, of: (u64, u64)| {
            self.nodes[m].id == *node && self.boots(m).is_some_and(|boots| boots.is_own(of.0, of.1))
        };
        let speaks = runs(from, (introduction.incarnation, introduction.boot));
        match boots.verify(*node, introduction, None) {
            BootVerdict::Same => {}
            BootVerdict::Later(on_record) if speaks => {
                let is_reachable = |known: BootRecord| {
                    let is_match = |m: &usize| runs(*m, (known.incarnation, known.boot));
                    (0..self.nodes.len()).filter(is_match).any(|m| self.can_talk(n, m))
                };
                if on_record.is_some_and(is_reachable) {
                    self.fence(from);
                    return false;
                }
                self.update_boots(n, |boots| {
                    boots.acknowledge(*node, introduction);
                });
                self.persist_boots(n);
            }
            BootVerdict::Refused(..) if speaks => {
                self.fence(from);
                return false;
            }
            _ => return false,
        }
        self.update_boots(n, |boots| {
            boots.observe(
                *node,
                introduction.incarnation,
                introduction.boot,
                introduction.durable_seq,
            );
            boots.observe_reports(*node, known);
        });
        true
    }

    fn update_boots(&mut self, n: usize, update: impl FnOnce(&mut BootRegistry)) {
        let process = self.nodes[n].process.as_mut();
        if let Some(boots) = process.and_then(|process| process.boots.as_mut()) {
            update(boots);
        }
    }

    /// Sends node `n`'s sequence numbers over its links, and opens missing links.
    pub fn heartbeat(&mut self, n: usize) {
        if self.clones.is_none() {
            return;
        }
        self.persist_boots(n);
        self.expire_reports(n);
        for other in 0..self.nodes.len() {
            let is_delivered =
                self.clones.as_mut().is_some_and(|clones| clones.rng.random_bool(0.7));
            if is_delivered && self.nodes[n].id != self.nodes[other].id {
                self.handshake(n, other);
            }
        }
    }

    /// Expires the boot reports of nodes that `n` cannot reach.
    fn expire_reports(&mut self, n: usize) {
        if self.clones.as_ref().is_none_or(|clones| clones.bugs.reports_never_expire) {
            return;
        }
        let reached = (0..self.nodes.len()).filter(|m| *m != n && self.can_talk(n, *m));
        let reached: BTreeSet<_> = reached.map(|m| self.nodes[m].id).collect();
        let raft = self.nodes[n].process.as_ref().and_then(|process| process.raft.as_ref());
        let voters = raft.and_then(|raft| raft.disk.effective().0.first().cloned());
        let voters = voters.unwrap_or_default();
        self.update_boots(n, |boots| {
            boots.expire_reports(&voters, |node| reached.contains(&node));
        });
    }

    fn handshake(&mut self, a: usize, b: usize) {
        for (speaker, listener) in [(a, b), (b, a)] {
            // One of the two may have been fenced.
            let stamp = self.stamp(speaker).filter(|_| self.can_talk(a, b));
            let Some(stamp) = stamp else { return };
            if self.accepts_sender(listener, speaker, &stamp) {
                let by = self.nodes[listener].id;
                self.on_acknowledged(speaker, by, &stamp.introduction);
            }
        }
    }

    /// Records an acknowledgement, and opens a held-back log once there are enough.
    fn on_acknowledged(&mut self, n: usize, by: NodeId, introduction: &BootIntroduction) {
        let Node { id, process: Some(process), boots: Some(persisted), disk, .. } =
            &mut self.nodes[n]
        else {
            return;
        };
        let Some(boots) = &mut process.boots else { return };
        if !boots.acknowledged_by(by, introduction.incarnation, introduction.boot) {
            return;
        }
        persisted.own = boots.own().clone();
        let (id, disk) = (*id, disk.clone().filter(|_| process.raft.is_none()));
        let disk = disk.filter(|disk| self.is_eligible(n, self.boots(n), disk));
        let Some(disk) = disk else { return };
        let (now, jitter) = (self.now, self.rng.random_range(0..S));
        self.print_trace(n, "opens its log");
        // The node replays its log from the beginning.
        self.nodes[n].log_number += 1;
        if let Some(process) = &mut self.nodes[n].process {
            process.raft = Some(Raft::open(id, disk, now, jitter));
        }
        self.after_raft(n);
    }

    /// Returns whether another node runs on a copy of this node's disk.
    fn is_cloned(&self, n: usize) -> bool {
        self.nodes.iter().filter(|node| node.id == self.nodes[n].id).count() > 1
    }

    /// Fences a superseded node. It returns with a new identity.
    fn fence(&mut self, n: usize) {
        self.print_trace(n, "is superseded");
        if let Some(clones) = &mut self.clones {
            clones.refused += 1;
        }
        self.wipe(n);
    }

    /// Restarts the fenced nodes.
    pub fn restart_fenced(&mut self) {
        for n in 0..self.nodes.len() {
            if self.clones.is_some() && self.nodes[n].process.is_none() {
                self.start(n);
            }
        }
    }

    /// Drops the boot state and backups of a wiped disk.
    pub fn forget_backups(&mut self, n: usize) {
        self.nodes[n].boots = None;
        if let Some(clones) = &mut self.clones {
            clones.backups.remove(&n);
        }
    }

    /// Randomly takes a backup, rolls back, clones a node, or shifts a wall clock.
    pub fn inject_state_reuse(&mut self) {
        let count = self.nodes.len();
        let Some(clones) = &mut self.clones else { return };
        let (kind, n) = (clones.rng.random_range(0..100), clones.rng.random_range(0..count));
        let jump_ms = clones.rng.random_range(-CLOCK_JUMP_MS..CLOCK_JUMP_MS);
        match kind {
            0..40 => self.back_up(n),
            40..60 if self.is_quiet() => self.roll_back(n),
            60..68 if self.is_quiet() => self.start_clone(n),
            68..75 => self.nodes[n].wall_offset_ms = jump_ms,
            _ => {}
        }
    }

    /// Returns whether no such fault is in progress: no clone exists and no log is held back.
    fn is_quiet(&self) -> bool {
        let is_sure = |n: usize| {
            let Node { process, disk, .. } = &self.nodes[n];
            let is_held = process.as_ref().is_some_and(|it| it.raft.is_none()) && disk.is_some();
            !is_held && !self.is_cloned(n)
        };
        (0..self.nodes.len()).all(is_sure)
    }

    fn snapshot_disk(&mut self, n: usize) -> Option<Backup> {
        self.save_disk(n);
        let Node { hard_state, disk, boots, .. } = &self.nodes[n];
        Some(Backup { hard_state: hard_state.clone(), disk: disk.clone()?, boots: boots.clone()? })
    }

    fn back_up(&mut self, n: usize) {
        let Some(backup) = self.snapshot_disk(n) else { return };
        let Some(clones) = &mut self.clones else { return };
        let backups = clones.backups.entry(n).or_default();
        backups.push(backup);
        if backups.len() > 4 {
            backups.remove(clones.rng.random_range(0..4));
        }
    }

    /// Restores a node's disk from a backup.
    fn roll_back(&mut self, n: usize) {
        let Some(clones) = &mut self.clones else { return };
        let Some(backups) = clones.backups.get(&n).filter(|backups| !backups.is_empty()) else {
            return;
        };
        let backup = backups[clones.rng.random_range(0..backups.len())].clone();
        if backup.hard_state != self.nodes[n].hard_state || !self.is_rollback_detectable(n, &backup)
        {
            return;
        }
        self.crash(n);
        self.print_trace(n, "is rolled back");
        let node = &mut self.nodes[n];
        node.log_number += 1;
        node.disk = Some(backup.disk);
        node.boots = Some(BootRecords { has_marker: false, ..backup.boots });
        if let Some(clones) = &mut self.clones {
            clones.rolled_back += 1;
        }
        self.start(n);
    }

    /// Returns whether every sufficient set of acknowledgers includes a voter that knows a later
    /// state than the backup.
    fn is_rollback_detectable(&self, n: usize, Backup { disk, boots, .. }: &Backup) -> bool {
        let (this, own) = (self.nodes[n].id, &boots.own);
        let knows = |node: &&Node| {
            let known = node.boots.as_ref().and_then(|persisted| persisted.known.get(&this));
            known.is_some_and(|known| match known.boot == own.boot {
                true => known.durable_seq.log > boots.log_seq,
                false => !own.history.iter().any(|ended| ended.boot == known.boot),
            })
        };
        let those: BTreeSet<_> = self.nodes.iter().filter(knows).map(|node| node.id).collect();
        disk.effective().0.iter().all(|voters| {
            let others = voters.iter().filter(|node| **node != this);
            let asked = others.clone().filter(|node| !those.contains(node)).count();
            let count = others.count();
            count > 0 && asked < acks_needed(voters.len(), count)
        })
    }

    /// Starts a copy of a disk on another machine while the original runs or is paused.
    pub fn start_clone(&mut self, n: usize) {
        if self.nodes[n].process.is_none() || self.nodes[n].up_since == self.now {
            return;
        }
        let Some(Backup { hard_state, disk, boots }) = self.snapshot_disk(n) else { return };
        // A sole voter has no peer that could detect the clone.
        let is_sole_voter = disk.effective().0.iter().any(|voters| voters.len() < 2);
        let Some(clones) = self.clones.as_mut().filter(|_| !is_sole_voter) else { return };
        clones.cloned += 1;
        let address = format!("copy{}:0", clones.cloned);
        let still_us = clones.rng.random_bool(0.6).then(|| clones.rng.random_range(S..20 * S));
        self.print_trace(n, "is cloned");
        let original = &self.nodes[n];
        let copy = Node {
            permanent: original.permanent,
            clock_offset: original.clock_offset,
            wall_offset_ms: original.wall_offset_ms,
            disk: Some(disk),
            boots: Some(BootRecords { has_marker: false, ..boots }),
            ..Node::new(original.id, address, hard_state)
        };
        if let Some(still_us) = still_us {
            self.pause_for(n, still_us);
        }
        self.nodes.push(copy);
        self.start(self.nodes.len() - 1);
    }
}
