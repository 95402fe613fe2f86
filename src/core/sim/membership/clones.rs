//! State that is used again (rules 16 to 20), for the voters of the groups' logs: disks that are put back from an older copy, and
//! copies that run beside their original or in its place. Wall clocks leap too. Links compare starts, as in the program, and a log
//! is held back until enough of the other voters have taken note.
//!
//! Only such faults are put in that the rules promise to find: enough of the other voters have heard of a later state. They draw from
//! numbers of their own.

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
use rand::{Rng, SeedableRng, rngs::SmallRng};

use super::{
    Node, S, Sim,
    raft::{Disk, Raft},
};

/// How far a wall clock leaps at most.
const CLOCK_JUMP_MS: i64 = 3_600_000;

/// Mistakes between the links and the logs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct VoterBugs {
    /// Rule 16: whoever has the key is the member.
    pub boots_are_not_compared: bool,
    /// Rule 18: a log is opened whoever has taken note.
    pub acks_are_skipped: bool,
    /// Rule 19: what a member has said of others counts, however long it is out of reach.
    pub reports_never_expire: bool,
}

/// What a message says of its sender.
#[derive(Debug, Clone)]
pub struct BootStamp {
    node: NodeId,
    introduction: BootIntroduction,
    known: Vec<BootRecord>,
}

/// What a node keeps of starts on its disk.
#[derive(Debug, Clone)]
pub struct BootRecords {
    own: BootHistory,
    /// The number of the last durable write of the log, and what was there then.
    log_seq: u64,
    last: Option<LogEnd>,
    known: BTreeMap<NodeId, BootRecord>,
    /// Whether the disk is known to be as the last process left it.
    has_marker: bool,
}

/// Where a log ends: its term, the vote in it, the last entry and the last one that is committed.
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

/// What a run knows of starts.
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
    /// Decides under which start a node's process runs.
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

    /// What leaves a node says this of it.
    pub fn stamp(&self, n: usize) -> Option<Box<BootStamp>> {
        let (boots, persisted) = (self.boots(n)?, self.nodes[n].boots.as_ref()?);
        let (introduction, known) = (
            boots.introduce(durable_seq(persisted.log_seq)),
            boots.changes(0, ChangeFilter::All).known,
        );
        Some(Box::new(BootStamp { node: self.nodes[n].id, introduction, known }))
    }

    /// What a log has written is durable, and with it what was heard of the starts of others.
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

    /// A node has another claim, which is durable.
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
            // Where a copy goes to another group, nobody there can know of its original.
            self.fence(n);
        }
    }

    /// Says who has a seat in the group of a node now.
    pub fn update_members(&mut self, n: usize, table: &GroupTable) {
        let process = self.nodes[n].process.as_mut();
        if let Some(boots) = process.and_then(|process| process.boots.as_mut()) {
            boots.set_members(
                &table.entries.iter().map(|(node, entry)| (*node, entry.incarnation)).collect(),
            );
        }
    }

    /// Tells whether a node takes part in the log that it has kept.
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

    /// Looks at the other end of a link: true = what it says counts.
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

    /// A node says over its links how far it is, and makes those that it has not.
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

    /// Ends the words of those that a node cannot talk to.
    fn expire_reports(&mut self, n: usize) {
        if self.clones.as_ref().is_none_or(|clones| clones.bugs.reports_never_expire) {
            return;
        }
        let reached = (0..self.nodes.len()).filter(|m| *m != n && self.can_talk(n, *m));
        let reached: BTreeSet<_> = reached.map(|m| self.nodes[m].id).collect();
        let raft = self.nodes[n].process.as_ref().and_then(|process| process.raft.as_ref());
        let voters = raft.and_then(|raft| raft.disk.effective().0.into_iter().next());
        let voters = voters.unwrap_or_default();
        self.update_boots(n, |boots| {
            boots.expire_reports(&voters, |node| reached.contains(&node));
        });
    }

    fn handshake(&mut self, a: usize, b: usize) {
        for (speaker, listener) in [(a, b), (b, a)] {
            // One of them may have been told to go.
            let stamp = self.stamp(speaker).filter(|_| self.can_talk(a, b));
            let Some(stamp) = stamp else { return };
            if self.accepts_sender(listener, speaker, &stamp) {
                let by = self.nodes[listener].id;
                self.on_acknowledged(speaker, by, &stamp.introduction);
            }
        }
    }

    /// Another node has taken note. A log that was held back may be opened now.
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
        // It applies its log from the beginning.
        self.nodes[n].log_number += 1;
        if let Some(process) = &mut self.nodes[n].process {
            process.raft = Some(Raft::open(id, disk, now, jitter));
        }
        self.after_raft(n);
    }

    /// Whether another node runs on a copy of this one's disk.
    fn is_cloned(&self, n: usize) -> bool {
        self.nodes.iter().filter(|node| node.id == self.nodes[n].id).count() > 1
    }

    /// A node has been told that it is not the one that others have gone on with. It comes back as another one.
    fn fence(&mut self, n: usize) {
        self.print_trace(n, "is superseded");
        if let Some(clones) = &mut self.clones {
            clones.refused += 1;
        }
        self.wipe(n);
    }

    /// Starts the nodes that were told to go.
    pub fn restart_fenced(&mut self) {
        for n in 0..self.nodes.len() {
            if self.clones.is_some() && self.nodes[n].process.is_none() {
                self.start(n);
            }
        }
    }

    /// Forgets what there was of a disk that is lost.
    pub fn forget_backups(&mut self, n: usize) {
        self.nodes[n].boots = None;
        if let Some(clones) = &mut self.clones {
            clones.backups.remove(&n);
        }
    }

    /// One of the faults of this kind, now and then.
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

    /// Whether nothing else of this kind is under way: no disk has two nodes, and no log is held back.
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

    /// The disk of a node is put back from an older copy.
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
        self.print_trace(n, "has its disk put back");
        let node = &mut self.nodes[n];
        node.log_number += 1;
        node.disk = Some(backup.disk);
        node.boots = Some(BootRecords { has_marker: false, ..backup.boots });
        if let Some(clones) = &mut self.clones {
            clones.rolled_back += 1;
        }
        self.start(n);
    }

    /// Would whoever is asked find out that a state is an old one? At least one of any that are enough knows better.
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

    /// A copy of a disk is started on another machine, while the original runs or stands still.
    fn start_clone(&mut self, n: usize) {
        if self.nodes[n].process.is_none() || self.nodes[n].up_since == self.now {
            return;
        }
        let Some(Backup { hard_state, disk, boots }) = self.snapshot_disk(n) else { return };
        // Who votes alone has nobody to ask.
        let is_sole_voter = disk.effective().0.iter().any(|voters| voters.len() < 2);
        let Some(clones) = self.clones.as_mut().filter(|_| !is_sole_voter) else { return };
        clones.cloned += 1;
        let address = format!("copy{}:0", clones.cloned);
        let still_us = clones.rng.random_bool(0.6).then(|| clones.rng.random_range(S..20 * S));
        self.print_trace(n, "is copied");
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
