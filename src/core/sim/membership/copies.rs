//! State that is used again (rules 16 to 20), for the voters of the groups' logs: disks that are put back from an older copy, and
//! copies that run beside their original or in its place. Wall clocks leap too. Links compare starts, as in the program, and a log
//! is held back until enough of the other voters have taken note.
//!
//! Only such faults are put in that the rules promise to find: enough of the other voters have heard of a later state. They draw from
//! numbers of their own.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    group::{
        membership::Durable,
        starts::{
            ChangesOf, Introduction, KnownStart, Marks, OwnStarts, StartVerdict, Starts,
            notes_needed,
        },
        table::GroupTable,
    },
    model::node_id::NodeId,
};
use rand::{Rng, SeedableRng, rngs::SmallRng};

use super::{
    Node, S, Sim,
    raft::{Disk, Raft},
};

/// How far a wall clock leaps at most.
const LEAP_MS: i64 = 3_600_000;

/// Mistakes between the links and the logs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct VoterMistakes {
    /// Rule 16: whoever has the key is the member.
    pub starts_are_not_compared: bool,
    /// Rule 18: a log is opened whoever has taken note.
    pub nobody_is_asked: bool,
    /// Rule 19: what a member has said of others counts, however long it is out of reach.
    pub words_have_no_end: bool,
}

/// What a message says of its sender.
#[derive(Debug, Clone)]
pub struct Stamp {
    node: NodeId,
    said: Introduction,
    known: Vec<KnownStart>,
}

/// What a node keeps of starts on its disk.
#[derive(Debug, Clone)]
pub struct StartRecords {
    own: OwnStarts,
    /// The number of the last durable write of the log, and what was there then.
    logged: u64,
    last: Option<LogEnd>,
    known: BTreeMap<NodeId, KnownStart>,
    /// Whether the disk is known to be as the last process left it.
    has_witness: bool,
}

/// Where a log ends: its term, the vote in it, the last entry and the last one that is committed.
type LogEnd = (u64, Option<NodeId>, (u64, usize), usize);

fn end_of(disk: &Disk) -> LogEnd {
    (disk.term, disk.voted, disk.last(), disk.commit)
}

fn marks(logged: u64) -> Marks {
    Marks { kept: 0, logged }
}

/// An earlier state of a node's disk.
#[derive(Clone)]
struct Backup {
    durable: Durable,
    disk: Disk,
    starts: StartRecords,
}

/// What a run knows of starts.
pub struct VoterCopies {
    rng: SmallRng,
    mistakes: VoterMistakes,
    backups: BTreeMap<usize, Vec<Backup>>,
    next_name: u64,
    pub rolled_back: u64,
    pub copied: u64,
    pub refused: u64,
}

impl VoterCopies {
    pub fn new(seed: u64, mistakes: VoterMistakes) -> Self {
        Self {
            rng: SmallRng::seed_from_u64(seed.wrapping_mul(31) ^ 0x57a7),
            mistakes,
            backups: BTreeMap::new(),
            next_name: 0,
            rolled_back: 0,
            copied: 0,
            refused: 0,
        }
    }

    fn name(&mut self) -> u64 {
        self.next_name += 1;
        self.next_name
    }
}

impl Sim {
    /// Decides under which start a node's process runs.
    pub fn begin_start(&mut self, n: usize) -> Option<Starts> {
        let copies = self.copies.as_mut()?;
        let Node { id, durable, starts, .. } = &mut self.nodes[n];
        let mut records = starts.take().unwrap_or_else(|| StartRecords {
            own: OwnStarts::first(durable.claim, copies.name(), Marks::default()),
            logged: 0,
            last: None,
            known: BTreeMap::new(),
            has_witness: true,
        });
        if !records.has_witness || copies.rng.random_bool(0.4) {
            records.own = records.own.anew(copies.name(), marks(records.logged));
        }
        records.has_witness = true;
        let known = records.known.values().copied();
        let began = Starts::new(*id, records.own.clone(), known);
        *starts = Some(records);
        Some(began)
    }

    fn starts(&self, n: usize) -> Option<&Starts> {
        self.nodes[n].process.as_ref()?.starts.as_ref()
    }

    /// What leaves a node says this of it.
    pub fn stamp(&self, n: usize) -> Option<Box<Stamp>> {
        let (starts, kept) = (self.starts(n)?, self.nodes[n].starts.as_ref()?);
        let (said, known) =
            (starts.introduce(marks(kept.logged)), starts.changes(0, ChangesOf::All).known);
        Some(Box::new(Stamp { node: self.nodes[n].id, said, known }))
    }

    /// What a log has written is durable, and with it what was heard of the starts of others.
    pub fn keep_starts(&mut self, n: usize) {
        let Node { process: Some(process), starts: Some(kept), .. } = &mut self.nodes[n] else {
            return;
        };
        let end = process.raft.as_ref().map(|raft| end_of(&raft.disk));
        if end.is_some() && end != kept.last {
            (kept.logged, kept.last) = (kept.logged + 1, end);
        }
        if let Some(starts) = &process.starts {
            let known = starts.changes(0, ChangesOf::All).known;
            kept.known = known.into_iter().map(|known| (known.node, known)).collect();
        }
    }

    /// A node has another claim, which is durable.
    pub fn move_starts(&mut self, n: usize) {
        let claim = self.nodes[n].durable.claim;
        let Node { process: Some(process), starts: Some(kept), .. } = &mut self.nodes[n] else {
            return;
        };
        let Some(starts) = process.starts.as_mut().filter(|starts| starts.own().claim != claim)
        else {
            return;
        };
        starts.move_to(claim);
        kept.own = starts.own().clone();
        if self.is_double(n) {
            // Where a copy goes to another group, nobody there can know of its original.
            self.put_out(n);
        }
    }

    /// Says who has a seat in the group of a node now.
    pub fn seat_starts(&mut self, n: usize, table: &GroupTable) {
        let process = self.nodes[n].process.as_mut();
        if let Some(starts) = process.and_then(|process| process.starts.as_mut()) {
            starts.seat(&table.seats.iter().map(|(node, seat)| (*node, seat.claim)).collect());
        }
    }

    /// Tells whether a node takes part in the log that it has kept.
    pub fn is_admitted(&self, n: usize, starts: Option<&Starts>, disk: &Disk) -> bool {
        let asks = self.copies.as_ref().is_some_and(|copies| !copies.mistakes.nobody_is_asked);
        let Some(noted) = starts.filter(|_| asks).and_then(Starts::noted) else { return true };
        disk.effective().0.iter().all(|voters| {
            let others = voters.iter().filter(|node| **node != self.nodes[n].id);
            let count = others.clone().filter(|node| noted.contains(node)).count();
            count >= notes_needed(voters.len(), others.count())
        })
    }

    /// Looks at the other end of a link: true = what it says counts.
    pub fn counts(&mut self, n: usize, from: usize, stamp: &Stamp) -> bool {
        if self.copies.as_ref().is_none_or(|copies| copies.mistakes.starts_are_not_compared) {
            return true;
        }
        let Stamp { node, said, known } = stamp;
        let Some(starts) = self.starts(n).filter(|_| *node != self.nodes[n].id) else {
            return false;
        };
        let runs = |m: usize, of: (u64, u64)| {
            self.nodes[m].id == *node
                && self.starts(m).is_some_and(|starts| starts.is_own(of.0, of.1))
        };
        let speaks = runs(from, (said.claim, said.start));
        match starts.judge(*node, said, None) {
            StartVerdict::Same => {}
            StartVerdict::Later(on_record) if speaks => {
                let answers = |known: KnownStart| {
                    let is_it = |m: &usize| runs(*m, (known.claim, known.start));
                    (0..self.nodes.len()).filter(is_it).any(|m| self.can_talk(n, m))
                };
                if on_record.is_some_and(answers) {
                    self.put_out(from);
                    return false;
                }
                self.hear_start(n, |starts| {
                    starts.note(*node, said);
                });
                self.keep_starts(n);
            }
            StartVerdict::Refused(..) if speaks => {
                self.put_out(from);
                return false;
            }
            _ => return false,
        }
        self.hear_start(n, |starts| {
            starts.hear(*node, said.claim, said.start, said.marks);
            starts.hear_of(*node, known);
        });
        true
    }

    fn hear_start(&mut self, n: usize, hear: impl FnOnce(&mut Starts)) {
        let process = self.nodes[n].process.as_mut();
        if let Some(starts) = process.and_then(|process| process.starts.as_mut()) {
            hear(starts);
        }
    }

    /// A node says over its links how far it is, and makes those that it has not.
    pub fn beat(&mut self, n: usize) {
        if self.copies.is_none() {
            return;
        }
        self.keep_starts(n);
        self.end_words(n);
        for other in 0..self.nodes.len() {
            let is_heard = self.copies.as_mut().is_some_and(|copies| copies.rng.random_bool(0.7));
            if is_heard && self.nodes[n].id != self.nodes[other].id {
                self.meet(n, other);
            }
        }
    }

    /// Ends the words of those that a node cannot talk to.
    fn end_words(&mut self, n: usize) {
        if self.copies.as_ref().is_none_or(|copies| copies.mistakes.words_have_no_end) {
            return;
        }
        let reached = (0..self.nodes.len()).filter(|m| *m != n && self.can_talk(n, *m));
        let reached: BTreeSet<_> = reached.map(|m| self.nodes[m].id).collect();
        let raft = self.nodes[n].process.as_ref().and_then(|process| process.raft.as_ref());
        let voters = raft.and_then(|raft| raft.disk.effective().0.into_iter().next());
        let voters = voters.unwrap_or_default();
        self.hear_start(n, |starts| {
            starts.end_words(&voters, |node| reached.contains(&node));
        });
    }

    fn meet(&mut self, a: usize, b: usize) {
        for (speaker, listener) in [(a, b), (b, a)] {
            // One of them may have been told to go.
            let stamp = self.stamp(speaker).filter(|_| self.can_talk(a, b));
            let Some(stamp) = stamp else { return };
            if self.counts(listener, speaker, &stamp) {
                let by = self.nodes[listener].id;
                self.noted(speaker, by, &stamp.said);
            }
        }
    }

    /// Another node has taken note. A log that was held back may be opened now.
    fn noted(&mut self, n: usize, by: NodeId, said: &Introduction) {
        let Node { id, process: Some(process), starts: Some(kept), disk, .. } = &mut self.nodes[n]
        else {
            return;
        };
        let Some(starts) = &mut process.starts else { return };
        if !starts.noted_by(by, said.claim, said.start) {
            return;
        }
        kept.own = starts.own().clone();
        let (id, disk) = (*id, disk.clone().filter(|_| process.raft.is_none()));
        let disk = disk.filter(|disk| self.is_admitted(n, self.starts(n), disk));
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
    fn is_double(&self, n: usize) -> bool {
        self.nodes.iter().filter(|node| node.id == self.nodes[n].id).count() > 1
    }

    /// A node has been told that it is not the one that others have gone on with. It comes back as another one.
    fn put_out(&mut self, n: usize) {
        self.print_trace(n, "is superseded");
        if let Some(copies) = &mut self.copies {
            copies.refused += 1;
        }
        self.wipe(n);
    }

    /// Starts the nodes that were told to go.
    pub fn start_superseded(&mut self) {
        for n in 0..self.nodes.len() {
            if self.copies.is_some() && self.nodes[n].process.is_none() {
                self.start(n);
            }
        }
    }

    /// Forgets what there was of a disk that is lost.
    pub fn forget_copies(&mut self, n: usize) {
        self.nodes[n].starts = None;
        if let Some(copies) = &mut self.copies {
            copies.backups.remove(&n);
        }
    }

    /// One of the faults of this kind, now and then.
    pub fn use_again(&mut self) {
        let count = self.nodes.len();
        let Some(copies) = &mut self.copies else { return };
        let (kind, n) = (copies.rng.random_range(0..100), copies.rng.random_range(0..count));
        let leap_ms = copies.rng.random_range(-LEAP_MS..LEAP_MS);
        match kind {
            0..40 => self.back_up(n),
            40..60 if self.is_quiet() => self.roll_back(n),
            60..68 if self.is_quiet() => self.copy(n),
            68..75 => self.nodes[n].wall_offset_ms = leap_ms,
            _ => {}
        }
    }

    /// Whether nothing else of this kind is under way: no disk has two nodes, and no log is held back.
    fn is_quiet(&self) -> bool {
        let is_sure = |n: usize| {
            let Node { process, disk, .. } = &self.nodes[n];
            let is_held = process.as_ref().is_some_and(|it| it.raft.is_none()) && disk.is_some();
            !is_held && !self.is_double(n)
        };
        (0..self.nodes.len()).all(is_sure)
    }

    fn state_of(&mut self, n: usize) -> Option<Backup> {
        self.save_disk(n);
        let Node { durable, disk, starts, .. } = &self.nodes[n];
        Some(Backup { durable: durable.clone(), disk: disk.clone()?, starts: starts.clone()? })
    }

    fn back_up(&mut self, n: usize) {
        let Some(backup) = self.state_of(n) else { return };
        let Some(copies) = &mut self.copies else { return };
        let backups = copies.backups.entry(n).or_default();
        backups.push(backup);
        if backups.len() > 4 {
            backups.remove(copies.rng.random_range(0..4));
        }
    }

    /// The disk of a node is put back from an older copy.
    fn roll_back(&mut self, n: usize) {
        let Some(copies) = &mut self.copies else { return };
        let Some(backups) = copies.backups.get(&n).filter(|backups| !backups.is_empty()) else {
            return;
        };
        let backup = backups[copies.rng.random_range(0..backups.len())].clone();
        if backup.durable != self.nodes[n].durable || !self.is_known_better(n, &backup) {
            return;
        }
        self.crash(n);
        self.print_trace(n, "has its disk put back");
        let node = &mut self.nodes[n];
        node.log_number += 1;
        node.disk = Some(backup.disk);
        node.starts = Some(StartRecords { has_witness: false, ..backup.starts });
        if let Some(copies) = &mut self.copies {
            copies.rolled_back += 1;
        }
        self.start(n);
    }

    /// Would whoever is asked find out that a state is an old one? At least one of any that are enough knows better.
    fn is_known_better(&self, n: usize, Backup { disk, starts, .. }: &Backup) -> bool {
        let (this, own) = (self.nodes[n].id, &starts.own);
        let knows = |node: &&Node| {
            let known = node.starts.as_ref().and_then(|kept| kept.known.get(&this));
            known.is_some_and(|known| match known.start == own.start {
                true => known.marks.logged > starts.logged,
                false => !own.past.iter().any(|ended| ended.start == known.start),
            })
        };
        let those: BTreeSet<_> = self.nodes.iter().filter(knows).map(|node| node.id).collect();
        disk.effective().0.iter().all(|voters| {
            let others = voters.iter().filter(|node| **node != this);
            let asked = others.clone().filter(|node| !those.contains(node)).count();
            let count = others.count();
            count > 0 && asked < notes_needed(voters.len(), count)
        })
    }

    /// A copy of a disk is started on another machine, while the original runs or stands still.
    fn copy(&mut self, n: usize) {
        if self.nodes[n].process.is_none() || self.nodes[n].up_since == self.now {
            return;
        }
        let Some(Backup { durable, disk, starts }) = self.state_of(n) else { return };
        // Who votes alone has nobody to ask.
        let is_alone = disk.effective().0.iter().any(|voters| voters.len() < 2);
        let Some(copies) = self.copies.as_mut().filter(|_| !is_alone) else { return };
        copies.copied += 1;
        let address = format!("copy{}:0", copies.copied);
        let still_us = copies.rng.random_bool(0.6).then(|| copies.rng.random_range(S..20 * S));
        self.print_trace(n, "is copied");
        let original = &self.nodes[n];
        let copy = Node {
            permanent: original.permanent,
            clock_offset: original.clock_offset,
            wall_offset_ms: original.wall_offset_ms,
            disk: Some(disk),
            starts: Some(StartRecords { has_witness: false, ..starts }),
            ..Node::new(original.id, address, durable)
        };
        if let Some(still_us) = still_us {
            self.stop_for(n, still_us);
        }
        self.nodes.push(copy);
        self.start(self.nodes.len() - 1);
    }
}
