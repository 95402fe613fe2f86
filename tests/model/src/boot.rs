//! Rollback and clone detection (rules 16 to 20): a node's boots and its records of other nodes'
//! boots. As in the product, this layer sits between the links and `proto::Node`, which is unaware
//! of it.
use crate::proto::{Cfg, Key, Nid, Rules, Set};
use std::rc::Rc;

/// The acknowledgements that a boot needs before the node takes part.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Admit {
    Off,
    /// Planted bug: a majority of the replicas, counting the node itself.
    Majority,
    /// n - q + 1 of the other replicas, which intersects every quorum that the node can have been
    /// in.
    Most,
}

/// Flags for rules 16 to 20.
#[derive(Clone, Copy, Debug)]
pub struct BootRules {
    pub boot_ids: bool,        // rule 16: a boot has a name; messages from a boot other than the recorded one are ignored
    pub history: bool,          // rule 16: a later boot must have the recorded one in its history; off = a greater number is enough
    pub seq_check: bool,         // rule 17: the history must reach the observed sequence number
    pub seq_durable: bool, // rule 17: observed sequence numbers are persisted with the next batch
    pub admit: Admit,        // rule 18
    pub agree: bool,         // rule 19: responses list the boots that their sender knows
    pub hearsay: bool,       // planted bug: other nodes' reports of a boot replace the local record
    pub reports_expire: bool,     // rule 19: an unreachable member's reports expire, and its responses no longer count
    pub runs: bool,          // rule 20: no later boot is acknowledged while the recorded one responds
}
impl BootRules {
    pub const GOOD: BootRules = BootRules { boot_ids: true, history: true, seq_check: true, seq_durable: true, admit: Admit::Most, agree: true, hearsay: false, reports_expire: true, runs: true };
}

/// A node's record of another's boot: its name, number of predecessors and sequence number.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BootRecord {
    pub incarnation: u32,
    pub name: u32, // 0 = nothing
    pub generation: u32,
    pub seq: u32,
}
/// The durable boot state, persisted atomically with the state that `seq` counts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Persisted {
    pub incarnation: u32, // rule 13: a node that lost its state or was removed starts empty under a new incarnation
    pub name: u32,
    pub history: Rc<Vec<(u32, u32)>>, // earlier boots, oldest first, each with its final sequence number
    pub seq: u32,
    pub known: Vec<BootRecord>,
}
#[derive(Clone, Debug)]
pub struct BootState {
    pub persisted: Persisted,
    pub observed: Vec<BootRecord>, // ahead of `persisted.known` until the next batch
    pub acked: Set,      // the nodes that have acknowledged this boot
    pub up_to_date: Set,    // those of them that have since reported no newer configuration
    pub is_eligible: bool,     // a first boot, or n - q + 1 others of every set are in `up_to_date`: no more acknowledgements are needed
    pub out: bool,
    pub reported: Vec<Vec<(u32, u32)>>, // by node and reporter: the (incarnation, generation) of a later boot; cleared when the reporter has a new boot itself
    pub ideal: Vec<BootRecord>, // `persisted.known` as it would be with all rules on; decides which faults the guarantees cover
}
/// The boot metadata of a message.
#[derive(Clone, Debug)]
pub struct Stamp {
    pub incarnation: u32,
    pub name: u32,
    pub history: Rc<Vec<(u32, u32)>>,
    pub seq: u32,
    pub rec: Rc<Vec<BootRecord>>,
}
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    Same,
    Later,
    Refused,
    Overtaken, // others have acknowledged a later boot: ignored until it is known which one is right
}

impl BootRecord {
    fn order(&self) -> (u32, u32) { (self.incarnation, self.generation) }
}
impl BootState {
    pub fn new(name: u32, pool: usize) -> BootState {
        let known = vec![BootRecord::default(); pool];
        BootState { persisted: Persisted { incarnation: 1, name, history: Rc::new(vec![]), seq: 1, known: known.clone() }, observed: known.clone(), acked: 0, up_to_date: 0, is_eligible: true, out: false, reported: vec![vec![(0, 0); pool]; pool], ideal: known }
    }
    pub fn stamp(&self) -> Stamp {
        Stamp { incarnation: self.persisted.incarnation, name: self.persisted.name, history: self.persisted.history.clone(), seq: self.persisted.seq, rec: Rc::new(self.observed.clone()) }
    }
    /// Records a durable batch, which also persists the observed sequence numbers.
    pub fn wrote(&mut self, r: &BootRules) {
        self.persisted.seq += 1;
        self.ideal.clone_from(&self.observed);
        if r.seq_durable {
            self.persisted.known.clone_from(&self.observed);
        }
    }
    /// Restarts the process from the durable state. `anew` names a new boot, for when nothing
    /// proves that this state is the newest.
    pub fn restart(&mut self, anew: Option<u32>) {
        self.observed.clone_from(&self.persisted.known);
        if let Some(name) = anew {
            let mut history = (*self.persisted.history).clone();
            history.push((self.persisted.name, self.persisted.seq));
            self.persisted.history = Rc::new(history);
            self.persisted.name = name;
            self.persisted.seq += 1;
            self.acked = 0;
            self.up_to_date = 0;
            self.is_eligible = false;
        }
    }
    fn reported(&self, node: usize) -> (u32, u32) { self.reported[node].iter().copied().max().unwrap_or_default() }
    pub fn verify(&self, from: Nid, s: &Stamp, r: &BootRules) -> Verdict {
        let m = self.observed[from as usize];
        let generation = s.history.len() as u32;
        if !r.boot_ids {
            return Verdict::Same;
        }
        if m.name == 0 {
            return Verdict::Later;
        }
        if s.incarnation != m.incarnation {
            return if s.incarnation > m.incarnation { Verdict::Later } else { Verdict::Refused };
        }
        if s.name == m.name {
            return if self.reported(from as usize) > m.order() { Verdict::Overtaken } else { Verdict::Same };
        }
        if !r.history {
            return if generation > m.generation && (!r.seq_check || s.seq >= m.seq) { Verdict::Later } else { Verdict::Refused };
        }
        match s.history.iter().find(|x| x.0 == m.name) {
            Some((_, end)) if !r.seq_check || *end >= m.seq => Verdict::Later,
            _ => Verdict::Refused,
        }
    }
    /// Durably acknowledges a boot.
    pub fn acknowledge(&mut self, from: Nid, s: &Stamp, r: &BootRules) {
        self.observed[from as usize] = BootRecord { incarnation: s.incarnation, name: s.name, generation: s.history.len() as u32, seq: s.seq };
        let m = self.observed[from as usize];
        for by_reporter in &mut self.reported { by_reporter[from as usize] = (0, 0); }
        self.persisted.known[from as usize] = m;
        self.wrote(r);
    }
    /// Records the sender's sequence number and the boots that it knows; from a heartbeat, also
    /// their sequence numbers. Returns whether some node has a later boot than was known.
    pub fn observe(&mut self, me: Nid, from: Nid, s: &Stamp, heartbeat: bool, r: &BootRules) -> bool {
        let m = &mut self.observed[from as usize];
        if m.name == s.name {
            m.seq = m.seq.max(s.seq);
        }
        let mut changed = false;
        if r.agree {
            for (j, x) in s.rec.iter().enumerate() {
                let reported = self.reported(j);
                let h = &mut self.observed[j];
                if j == me as usize || x.name == 0 {
                    continue;
                }
                if x.name == h.name {
                    if heartbeat {
                        h.seq = h.seq.max(x.seq);
                    }
                } else if h.name == 0 || r.hearsay && x.order() > h.order() {
                    *h = *x;
                    changed = true;
                } else if x.order() > h.order() {
                    // a report never replaces the local record: the reporter may know less
                    changed |= x.order() > reported;
                    let by_reporter = &mut self.reported[j][from as usize];
                    *by_reporter = x.order().max(*by_reporter);
                }
            }
        }
        changed
    }
    /// Expires the reports of members outside `reached`. Returns whether there were any.
    pub fn expire_reports(&mut self, reached: Set) -> bool {
        let reports = self.reported.iter_mut().flat_map(|by_reporter| by_reporter.iter_mut().enumerate());
        let mut ended = false;
        for (_, report) in reports.filter(|(by, report)| reached >> by & 1 == 0 && **report != (0, 0)) {
            *report = (0, 0);
            ended = true;
        }
        ended
    }
    pub fn admitted(&self, id: Nid, k: Key, cfg: Cfg, r: &Rules, given_up: Set) -> bool {
        if self.is_eligible {
            return true;
        }
        self.most(self.acked | given_up, id, k, cfg, r)
    }
    /// Whether `those` include n - q + 1 of the other replicas in each set.
    pub fn most(&self, those: Set, id: Nid, k: Key, cfg: Cfg, r: &Rules) -> bool {
        let of = |m: Set| {
            let set = r.rmask(k, m);
            let others = set & !(1 << id);
            let (n, q) = (set.count_ones(), set.count_ones() / 2 + 1);
            let acked = (others & those).count_ones();
            match r.boot.admit {
                Admit::Off => true,
                Admit::Majority => acked + u32::from(others != set) >= q,
                Admit::Most => acked >= (n - q + 1).min(others.count_ones()),
            }
        };
        match cfg {
            Cfg::Stable(m) => of(m),
            Cfg::Joint(a, b) | Cfg::Forced(a, b, _) => of(a) && of(b),
        }
    }
}
