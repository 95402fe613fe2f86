//! State that is used again (rules 16 to 20): disks that are put back from an older copy, and copies that run beside their original
//! or in its place. Between the links and the registers stands what a node knows of starts, as in the program.
//!
//! Only such faults are put in that the rules promise to find: enough of the others have heard of a later state. They draw from
//! numbers of their own.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    group::{
        starts::{
            ChangesOf, Introduction, KnownStart, Marks, OwnStarts, StartVerdict, Starts,
            notes_needed,
        },
        table::Configuration,
    },
    model::node_id::NodeId,
    register::{RegisterEvent, replicas},
};
use rand::{Rng, SeedableRng, rngs::SmallRng};

use super::{
    MS, Mistakes, SimEvent, World,
    clients::safe_objects,
    machine::{Disk, Machine},
};

/// Mistakes between the links and the registers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StartMistakes {
    /// Rule 16: whoever has the key is the member.
    pub starts_are_not_compared: bool,
    /// Rule 16: a later start is one with a greater number and greater marks.
    pub numbers_without_past: bool,
    /// Rule 17: how far a start got is not looked at.
    pub marks_are_not_compared: bool,
    /// Rule 17: the marks of others are forgotten in a restart.
    pub marks_are_not_kept: bool,
    /// Rule 19: nobody says which starts of others it has on record.
    pub starts_are_not_said: bool,
    /// Rule 19: what others say takes the place of what a node remembers.
    pub hearsay_replaces_memory: bool,
    /// Rule 20: a later start is noted while the one on record runs.
    pub noted_while_it_runs: bool,
}

impl StartMistakes {
    pub const NONE: Self = Self {
        starts_are_not_compared: false,
        numbers_without_past: false,
        marks_are_not_compared: false,
        marks_are_not_kept: false,
        starts_are_not_said: false,
        hearsay_replaces_memory: false,
        noted_while_it_runs: false,
    };
}

/// What a machine keeps of starts on its disk.
#[derive(Clone)]
pub struct StartRecords {
    pub own: OwnStarts,
    /// The number of the last durable batch.
    pub kept: u64,
    pub known: BTreeMap<NodeId, KnownStart>,
    /// The same without mistakes: it decides which faults are put in.
    ideal: BTreeMap<NodeId, KnownStart>,
}

/// What a message says of its sender.
#[derive(Clone)]
pub struct Stamp {
    pub node: NodeId,
    said: Introduction,
    known: Vec<KnownStart>,
}

/// What a run knows of starts.
pub struct DiskCopies {
    rng: SmallRng,
    /// Nobody says by itself how far it is.
    pub is_silent: bool,
    /// Earlier states of the machines' disks.
    copies: Vec<Vec<Disk>>,
    /// The machine that the last one is a copy of.
    pub twin_of: Option<usize>,
    /// A machine with a state that may be an old one, until it takes part or is refused. There is one at a time.
    unsure: Option<usize>,
    /// A machine that stands still: what happens to it waits.
    pub frozen: Option<usize>,
    next_name: u64,
    pub rolled_back: u64,
    pub twins: u64,
    pub replaced: u64,
    pub refused: u64,
}

impl DiskCopies {
    pub fn new(seed: u64, machines: usize) -> Self {
        Self {
            rng: SmallRng::seed_from_u64(seed.wrapping_mul(31) ^ 0x57a7),
            is_silent: false,
            copies: vec![Vec::new(); machines],
            twin_of: None,
            unsure: None,
            frozen: None,
            next_name: 0,
            rolled_back: 0,
            twins: 0,
            replaced: 0,
            refused: 0,
        }
    }

    fn name(&mut self) -> u64 {
        self.next_name += 1;
        self.next_name
    }
}

impl StartRecords {
    /// A batch is durable, with what was heard meanwhile.
    pub fn wrote(&mut self, heard: Option<&Starts>, mistakes: StartMistakes) {
        self.kept += 1;
        let Some(heard) = heard else { return };
        for known in heard.changes(0, ChangesOf::All).known {
            self.ideal.insert(known.node, known);
            let is_new = self.known.get(&known.node).is_none_or(|old| old.start != known.start);
            if is_new || !mistakes.marks_are_not_kept {
                self.known.insert(known.node, known);
            }
        }
    }
}

fn marks(kept: u64) -> Marks {
    Marks { kept, logged: 0 }
}

impl World {
    /// A run with copies of disks. Fast writes that only a copy has are lost by intent, so there are none.
    pub fn with_copies(seed: u64, mistakes: Mistakes) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut plan = super::Plan::draw(&mut rng, mistakes);
        plan.has_copies = Some(seed);
        plan.wipe = 0;
        // What one node alone keeps, nobody else can know of.
        plan.factor = 0;
        plan.replication_factor = plan.replication_factor.max(2);
        Self::with(rng, plan, mistakes)
    }

    /// Decides under which start a machine's process runs.
    pub fn begin_start(&mut self, n: usize) -> Option<Starts> {
        let lives = self.lives.as_mut()?;
        let Machine { id, claim, disk, has_witness, .. } = &mut self.machines[n];
        let records = disk.starts.take().filter(|records| records.own.claim == *claim);
        let mut records = records.unwrap_or_else(|| StartRecords {
            own: OwnStarts::first(*claim, 0, Marks::default()),
            kept: 0,
            known: BTreeMap::new(),
            ideal: BTreeMap::new(),
        });
        if records.own.start == 0 {
            records.own.start = lives.name();
        } else if !*has_witness || lives.rng.random_bool(0.4) {
            records.own = records.own.anew(lives.name(), marks(records.kept));
        }
        *has_witness = true;
        let starts = Starts::new(*id, records.own.clone(), records.known.values().copied());
        disk.starts = Some(records);
        let life = self.machines[n].life;
        let soon = lives.rng.random_range(0..30 * MS);
        self.at(soon, n, Some(life), SimEvent::Beat);
        Some(starts)
    }

    /// Says to the registers who has taken note of their node's start.
    pub fn say_who_noted(&mut self, n: usize) {
        if let Some(nodes) = self.starts(n).and_then(Starts::noted).cloned() {
            self.step(n, RegisterEvent::Noted { nodes });
        }
    }

    /// The machine, or the copy of it that runs too.
    pub fn one_of(&mut self, n: usize) -> usize {
        let last = self.machines.len() - 1;
        let twin = self.lives.as_mut().filter(|lives| lives.twin_of == Some(n));
        if twin.is_some_and(|lives| lives.rng.random_bool(0.5)) { last } else { n }
    }

    fn starts(&self, n: usize) -> Option<&Starts> {
        self.machines.get(n)?.process.as_ref()?.starts.as_ref()
    }

    /// What leaves a machine says this of it. How far others are is said in a beat alone.
    pub fn stamp(&self, n: usize, is_beat: bool) -> Option<Box<Stamp>> {
        let starts = self.starts(n)?;
        let kept = self.machines[n].disk.starts.as_ref()?.kept;
        let mut known = starts.changes(0, ChangesOf::All).known;
        if self.mistakes.starts.starts_are_not_said {
            known.clear();
        } else if !is_beat {
            known.iter_mut().for_each(|known| known.marks = Marks::default());
        }
        Some(Box::new(Stamp {
            node: self.machines[n].id,
            said: starts.introduce(marks(kept)),
            known,
        }))
    }

    /// Tells whether two machines have a link now.
    fn is_linked(&self, a: usize, b: usize) -> bool {
        let is_up = |n: usize| self.machines[n].process.is_some() && !self.is_frozen(n);
        is_up(a) && is_up(b) && !self.cut.contains(&(a.min(b), a.max(b)))
    }

    /// Tells whether a machine is the one of two that the super-peer does not know, or not any more: it takes no word of it.
    pub fn is_second(&self, n: usize) -> bool {
        let has_two = self.lives.as_ref().is_some_and(|lives| lives.twin_of.is_some());
        has_two && n + 1 == self.machines.len()
    }

    pub fn is_frozen(&self, n: usize) -> bool {
        self.lives.as_ref().is_some_and(|lives| lives.frozen == Some(n))
    }

    /// Looks at the other end of a link: true = what it says counts.
    pub fn counts(&mut self, to: usize, from: NodeId, stamp: &Stamp) -> bool {
        let mistakes = self.mistakes.starts;
        let Some(starts) = self.starts(to) else { return false };
        let on_record = starts.on_record(from);
        let mut said = stamp.said.clone();
        if mistakes.marks_are_not_compared {
            said.past.iter_mut().for_each(|ended| ended.marks = marks(u64::MAX));
        }
        let is_it = |starts: &Starts, start: u64| starts.own().start == start;
        let runs = |start: u64| {
            let of_it = |n: &usize| {
                self.machines[*n].id == from && self.starts(*n).is_some_and(|s| is_it(s, start))
            };
            (0..self.machines.len()).find(of_it)
        };
        let speaker = runs(said.start);
        let verdict = match on_record {
            // To note each of two that run in its turn would be another mistake: whatever is counted then begins anew with every
            // message, and sends more of them, without an end.
            Some(known) if mistakes.starts_are_not_compared && known.claim == said.claim => {
                StartVerdict::Same
            }
            Some(known) if mistakes.numbers_without_past && known.start != said.start => {
                let is_greater = said.count > known.count && said.marks.reach(known.marks);
                match is_greater || said.claim > known.claim {
                    true => StartVerdict::Later(Some(known)),
                    false => starts.judge(from, &said, None),
                }
            }
            _ => starts.judge(from, &said, None),
        };
        let is_copy = |known: &KnownStart| {
            runs(known.start).is_some_and(|n| self.is_linked(to, n))
                && !mistakes.noted_while_it_runs
                && !mistakes.starts_are_not_compared
        };
        match verdict {
            StartVerdict::Same => {}
            StartVerdict::Overtaken => return false,
            // Nobody is asked to take note of a process that has ended.
            StartVerdict::Later(_) if speaker.is_none() => return false,
            StartVerdict::Later(Some(known)) if is_copy(&known) => {
                self.refuse(speaker);
                return false;
            }
            StartVerdict::Refused(..) => {
                self.refuse(speaker);
                return false;
            }
            StartVerdict::Later(_) => self.note(to, from, &said),
        }
        self.hear(to, from, stamp);
        true
    }

    fn note(&mut self, n: usize, from: NodeId, said: &Introduction) {
        self.print_trace(n, || format!("notes start {} of {from}", said.start));
        let mistakes = self.mistakes.starts;
        let machine = &mut self.machines[n];
        let Some(starts) = machine.process.as_mut().and_then(|process| process.starts.as_mut())
        else {
            return;
        };
        let is_other = starts.note(from, said);
        if let Some(records) = &mut machine.disk.starts {
            records.wrote(Some(starts), mistakes);
        }
        if is_other {
            self.step(n, RegisterEvent::Overtaken { node: from });
        }
    }

    fn hear(&mut self, n: usize, from: NodeId, stamp: &Stamp) {
        let mistakes = self.mistakes.starts;
        let process = self.machines[n].process.as_mut();
        let Some(starts) = process.and_then(|process| process.starts.as_mut()) else { return };
        let Introduction { claim, start, marks, .. } = stamp.said;
        starts.hear(from, claim, start, marks);
        let overtaken = starts.hear_of(from, &stamp.known);
        for known in stamp.known.iter().filter(|known| overtaken.contains(&known.node)) {
            if mistakes.hearsay_replaces_memory {
                let KnownStart { node, claim, start, count, marks } = *known;
                let said = Introduction { claim, start, count, past: Vec::new(), marks };
                starts.note(node, &said);
            }
        }
        for node in overtaken {
            self.step(n, RegisterEvent::Overtaken { node });
        }
    }

    /// A process has been told that it is not the one that others have gone on with.
    fn refuse(&mut self, speaker: Option<usize>) {
        if let Some(n) = speaker {
            self.put_out(n);
        }
    }

    pub fn put_out(&mut self, n: usize) {
        let Some(lives) = &mut self.lives else { return };
        lives.refused += 1;
        let twin_of = lives.twin_of;
        self.print_trace(n, || "is superseded".into());
        let last = self.machines.len() - 1;
        match twin_of {
            Some(_) if n == last => self.remove_twin(),
            Some(of) if of == n => {
                self.swap_with_twin();
                self.remove_twin();
                if let Some(lives) = &mut self.lives {
                    lives.unsure = Some(n);
                }
            }
            _ => {
                if let Some(lives) = &mut self.lives {
                    lives.copies[n].clear();
                    lives.unsure = lives.unsure.filter(|unsure| *unsure != n);
                }
                self.wipe(n);
            }
        }
    }

    fn remove_twin(&mut self) {
        let last = self.machines.len() - 1;
        self.crash(last);
        self.machines.pop();
        self.slow_until.pop();
        self.cut.retain(|(_, b)| *b != last);
        if let Some(lives) = &mut self.lives {
            (lives.twin_of, lives.frozen) = (None, None);
        }
        self.thaw();
    }

    /// A copy takes the place of its original.
    fn swap_with_twin(&mut self) {
        let last = self.machines.len() - 1;
        let Some(of) = self.lives.as_ref().and_then(|lives| lives.twin_of) else { return };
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
        if let Some(lives) = &mut self.lives {
            lives.frozen = lives.frozen.map(other);
        }
        // The super-peer took no word of it so far. A member says it until the table shows it.
        let status = self.machines[of].process.as_ref().map(|process| process.registers.status());
        if let Some(status) = status.filter(|status| status.takes_part)
            && let (Some(epoch), Some(0)) = (status.epoch, status.rescan_left)
        {
            let claim = self.machines[of].claim;
            self.at(0, of, None, SimEvent::Acknowledge { claim, epoch });
        }
    }

    /// Machines say over their links how far they are, and those that have no link yet make one.
    pub fn beat(&mut self, n: usize) {
        let Some(lives) = &mut self.lives else { return };
        let pause = lives.rng.random_range(50 * MS..300 * MS);
        let life = self.machines[n].life;
        self.at(pause, n, Some(life), SimEvent::Beat);
        if self.lives.as_ref().is_some_and(|lives| lives.is_silent) {
            return;
        }
        self.end_words(n);
        for other in 0..self.machines.len() {
            let is_heard = self.is_healed
                || self.lives.as_mut().is_some_and(|lives| lives.rng.random_bool(0.7));
            if is_heard && self.machines.get(n).is_some_and(|machine| machine.life == life) {
                self.meet(n, other);
            }
        }
    }

    /// Ends the words of those that a machine has no link to.
    fn end_words(&mut self, n: usize) {
        let linked = (0..self.machines.len()).filter(|m| *m != n && self.is_linked(n, *m));
        let linked: BTreeSet<_> = linked.map(|m| self.machines[m].id).collect();
        let members = self.table.configuration().members.clone();
        let process = self.machines[n].process.as_mut();
        let Some(starts) = process.and_then(|process| process.starts.as_mut()) else { return };
        for node in starts.end_words(&members, |node| linked.contains(&node)) {
            self.step(n, RegisterEvent::Overtaken { node });
        }
    }

    pub fn meet(&mut self, a: usize, b: usize) {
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
            if self.counts(listener, node, &stamp) {
                self.noted(speaker, by, &stamp.said);
            }
        }
    }

    fn noted(&mut self, n: usize, by: NodeId, said: &Introduction) {
        let machine = &mut self.machines[n];
        let process = machine.process.as_mut();
        let Some(starts) = process.and_then(|process| process.starts.as_mut()) else { return };
        if !starts.noted_by(by, said.claim, said.start) {
            return;
        }
        if let Some(records) = &mut machine.disk.starts {
            records.own = starts.own().clone();
        }
        self.say_who_noted(n);
    }

    /// Those that are gone for good count as having taken note.
    pub fn give_up_lost(&mut self) {
        let lost = self.machines.iter().filter(|machine| machine.is_lost);
        let lost: Vec<_> = lost.map(|machine| machine.id).collect();
        for n in 0..self.machines.len() {
            for node in &lost {
                let own = self.starts(n).map(|starts| starts.introduce(Marks::default()));
                if let Some(own) = own.filter(|_| *node != self.machines[n].id) {
                    self.noted(n, *node, &own);
                }
            }
        }
    }

    /// Would whoever is asked find out that a disk is an old one? At least one of any that are enough knows better.
    fn is_known_better(&self, n: usize, disk: &Disk) -> bool {
        let (Some(records), Some(state)) = (&disk.starts, &disk.state) else { return false };
        let this = self.machines[n].id;
        let knows = |machine: &Machine| {
            let known = machine.disk.starts.as_ref()?.ideal.get(&this)?;
            let is_it = known.start == records.own.start;
            Some(match is_it {
                true => known.marks.kept > records.kept,
                false => !records.own.past.iter().any(|ended| ended.start == known.start),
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
                !others.is_empty() && asked < notes_needed(set.len(), others.len())
            })
        };
        let is_found = |now: &Configuration| {
            let old = now.old.as_ref();
            is_enough(&now.members, now.replication_factor)
                && old.is_none_or(|old| is_enough(&old.members, old.replication_factor))
        };
        self.table.chain.iter().filter(|now| now.epoch >= state.configuration.epoch).all(is_found)
    }

    /// Whether somebody has taken note of a copy of this machine. It is refused when they meet, and what it knows goes with its disk.
    fn will_be_refused(&self, machine: &Machine) -> bool {
        let Some(StartRecords { own, .. }) = &machine.disk.starts else { return false };
        let is_own = |start| own.start == start || own.past.iter().any(|it| it.start == start);
        let records = self.machines.iter().filter_map(|other| other.disk.starts.as_ref());
        let mut known = records.filter_map(|records| records.ideal.get(&machine.id));
        known.any(|known| known.claim == own.claim && !is_own(known.start))
    }

    /// Whether nothing else of this kind is under way.
    fn is_quiet(&self) -> bool {
        let is_whole = !self.machines.iter().any(|machine| machine.is_lost);
        let is_in = |n: usize| {
            let process = self.machines[n].process.as_ref();
            process.is_some_and(|process| process.registers.status().takes_part)
        };
        let is_sure = self
            .lives
            .as_ref()
            .is_some_and(|lives| lives.twin_of.is_none() && lives.unsure.is_none_or(is_in));
        let now = self.table.configuration();
        is_whole && is_sure && !now.is_joint() && now.members.len() > 1
    }

    /// One of the faults of this kind, now and then.
    pub fn use_again(&mut self) {
        let Some(lives) = &mut self.lives else { return };
        let (kind, n) =
            (lives.rng.random_range(0..100), lives.rng.random_range(0..self.machines.len()));
        let is_usual = Some(n) != lives.twin_of && !self.machines[n].is_lost;
        match kind {
            0..15 if is_usual && n < lives.copies.len() => {
                let copies = &mut lives.copies[n];
                copies.push(self.machines[n].disk.clone());
                if copies.len() > 4 {
                    copies.remove(lives.rng.random_range(0..4));
                }
            }
            15..19 if is_usual && self.is_quiet() => self.roll_back(n),
            19..23 if is_usual && self.is_quiet() => self.copy(n),
            23..40 => self.go_on_with_twin(),
            _ => {}
        }
    }

    fn draw_copy(&mut self, n: usize) -> Option<Disk> {
        let lives = self.lives.as_mut()?;
        let copies = &lives.copies[n];
        if copies.is_empty() {
            return None;
        }
        let disk = copies[lives.rng.random_range(0..copies.len())].clone();
        self.is_known_better(n, &disk).then_some(disk)
    }

    /// The disk of a machine is put back from an older copy.
    fn roll_back(&mut self, n: usize) {
        let Some(disk) = self.draw_copy(n) else { return };
        self.crash(n);
        self.put_back(n, disk);
        let machine = &mut self.machines[n];
        // It may be started some times before it meets anybody.
        if let (Some(lives), Some(records)) = (&mut self.lives, &mut machine.disk.starts) {
            lives.rolled_back += 1;
            lives.unsure = Some(n);
            let most = if lives.rng.random_bool(0.3) { 60 } else { 3 };
            for _ in 0..lives.rng.random_range(0..most) {
                records.own = records.own.clone().anew(lives.name(), marks(records.kept));
                records.kept += 1;
            }
        }
        self.start(n);
    }

    pub fn put_back(&mut self, n: usize, disk: Disk) {
        self.print_trace(n, || "has its disk put back".into());
        let machine = &mut self.machines[n];
        machine.disk = disk;
        machine.has_witness = false;
    }

    /// A copy of a disk is started, while the original runs or stands still.
    fn copy(&mut self, n: usize) {
        let is_old = self.lives.as_mut().is_some_and(|lives| lives.rng.random_bool(0.4));
        let old = if is_old { self.draw_copy(n) } else { None };
        let disk = old.unwrap_or_else(|| self.machines[n].disk.clone());
        let stands_still = self.lives.as_mut().is_some_and(|lives| lives.rng.random_bool(0.6));
        self.start_copy(n, disk, stands_still);
    }

    /// Starts a second machine with this disk.
    pub fn start_copy(&mut self, n: usize, disk: Disk, stands_still: bool) {
        let (Some(lives), Some(_)) = (&mut self.lives, &disk.starts) else { return };
        lives.twins += 1;
        lives.twin_of = Some(n);
        lives.frozen = stands_still.then_some(n);
        let count = lives.twins;
        self.print_trace(n, || format!("is copied; it stands still: {stands_still}"));
        let original = &self.machines[n];
        let mut twin = Machine::new(original.id, 0);
        twin.claim = original.claim;
        twin.wall_offset_ms = original.wall_offset_ms;
        twin.monotonic_offset = original.monotonic_offset;
        twin.life = original.life + 1_000_000 * count;
        twin.disk = disk;
        self.machines.push(twin);
        self.slow_until.push(0);
        self.start(self.machines.len() - 1);
    }

    /// A copy that has come in takes the place; its original wakes some time later.
    fn go_on_with_twin(&mut self) {
        let Some(lives) = &mut self.lives else { return };
        let last = self.machines.len() - 1;
        match (lives.twin_of, lives.frozen) {
            (Some(of), Some(frozen)) if frozen == of => {
                let copy = self.machines[last].process.as_ref();
                if copy.is_some_and(|copy| copy.registers.status().takes_part) {
                    self.print_trace(of, || "is replaced by its copy".into());
                    if let Some(lives) = &mut self.lives {
                        lives.replaced += 1;
                    }
                    self.swap_with_twin();
                }
            }
            (Some(_), Some(_)) if lives.rng.random_bool(0.3) => {
                lives.frozen = None;
                self.print_trace(last, || "wakes".into());
                self.thaw();
            }
            _ => {}
        }
    }

    /// A machine keeps something, and with it what it has heard.
    pub fn write_batch(&mut self, n: usize) {
        let mistakes = self.mistakes.starts;
        let Machine { process, disk, .. } = &mut self.machines[n];
        let heard = process.as_ref().and_then(|process| process.starts.as_ref());
        if let Some(records) = &mut disk.starts {
            records.wrote(heard, mistakes);
        }
    }

    /// Ends what is under way of this kind, so that the run can end.
    pub fn settle_twin(&mut self) {
        let Some((of, frozen)) = self.lives.as_ref().and_then(|l| Some((l.twin_of?, l.frozen)))
        else {
            return;
        };
        let last = self.machines.len() - 1;
        let copy = self.machines[last].process.as_ref();
        let is_in = copy.is_some_and(|copy| copy.registers.status().takes_part);
        if frozen == Some(of) && is_in {
            self.swap_with_twin();
        }
        self.put_out(last);
    }
}
