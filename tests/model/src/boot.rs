//! Starts of a node, and what others remember of them (R16 to R20). Stands between the links and `proto::Node`, as it does in
//! the program: a node does not know of it.
use crate::proto::{Cfg, Key, Nid, Rules, Set};
use std::rc::Rc;

/// Who must have taken note of a start before the node takes part.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Admit {
    Off,
    /// Mistake: a majority of the replicas, with the node itself.
    Majority,
    /// n - q + 1 of the other replicas: at least one of any quorum that the node can have been in.
    Most,
}

/// The switches of R16 to R20.
#[derive(Clone, Copy, Debug)]
pub struct LifeRules {
    pub starts: bool,        // R16: a start has a name; messages of other starts than the one on record do not count
    pub past: bool,          // R16: a later start must have the one on record in its past; off = a greater number is enough
    pub marks: bool,         // R17: the past must be as long as what was heard of it
    pub marks_durable: bool, // R17: what was heard is kept (with what is written anyway)
    pub admit: Admit,        // R18
    pub agree: bool,         // R19: answers say which starts their sender knows
    pub hearsay: bool,       // mistake: what others say of a start takes the place of what is remembered
    pub words_end: bool,     // R19: the word of a member that is out of reach ends, and what it has answered does not count any more
    pub runs: bool,          // R20: no later start is noted while the one on record answers
}
impl LifeRules {
    pub const GOOD: LifeRules = LifeRules { starts: true, past: true, marks: true, marks_durable: true, admit: Admit::Most, agree: true, hearsay: false, words_end: true, runs: true };
}

/// What a node remembers of another: its start, how many starts it had before, how far it has got.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Mem {
    pub claim: u32,
    pub name: u32, // 0 = nothing
    pub gen: u32,
    pub seq: u32,
}
/// What is durable, in one piece with the state that `seq` counts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kept {
    pub claim: u32, // rule 13: a node that lost its state, or was taken out, begins empty under another one
    pub name: u32,
    pub past: Rc<Vec<(u32, u32)>>, // earlier starts, oldest first, each with the sequence that it ended at
    pub seq: u32,
    pub known: Vec<Mem>,
}
#[derive(Clone, Debug)]
pub struct Life {
    pub kept: Kept,
    pub heard: Vec<Mem>, // ahead of `kept.known` until the next batch
    pub noted: Set,      // who has taken note of this start
    pub abreast: Set,    // who of them has said since that its configuration is not newer
    pub is_in: bool,     // it had nothing to forget, or most others of every set are in `abreast`: no more notes are needed
    pub out: bool,
    pub beyond: Vec<Vec<(u32, u32)>>, // by hearsay, for each who says so until it has another start itself: a node has a start with so many before it, under this claim
    pub ideal: Vec<Mem>, // what `kept.known` would be with all rules: decides which faults are within what is promised
}
/// What travels with a message.
#[derive(Clone, Debug)]
pub struct Stamp {
    pub claim: u32,
    pub name: u32,
    pub past: Rc<Vec<(u32, u32)>>,
    pub seq: u32,
    pub rec: Rc<Vec<Mem>>,
}
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    Same,
    Later,
    Refused,
    Overtaken, // others have noted a later start: it does not count, until it is known which one is right
}

impl Mem {
    fn order(&self) -> (u32, u32) { (self.claim, self.gen) }
}
impl Life {
    pub fn new(name: u32, pool: usize) -> Life {
        let known = vec![Mem::default(); pool];
        Life { kept: Kept { claim: 1, name, past: Rc::new(vec![]), seq: 1, known: known.clone() }, heard: known.clone(), noted: 0, abreast: 0, is_in: true, out: false, beyond: vec![vec![(0, 0); pool]; pool], ideal: known }
    }
    pub fn stamp(&self) -> Stamp {
        Stamp { claim: self.kept.claim, name: self.kept.name, past: self.kept.past.clone(), seq: self.kept.seq, rec: Rc::new(self.heard.clone()) }
    }
    /// Something was made durable: what was heard rides along.
    pub fn wrote(&mut self, r: &LifeRules) {
        self.kept.seq += 1;
        self.ideal.clone_from(&self.heard);
        if r.marks_durable {
            self.kept.known.clone_from(&self.heard);
        }
    }
    /// The process ended and another one has begun on what was durable. `anew` = nothing shows that this is the newest state.
    pub fn restart(&mut self, anew: Option<u32>) {
        self.heard.clone_from(&self.kept.known);
        if let Some(name) = anew {
            let mut past = (*self.kept.past).clone();
            past.push((self.kept.name, self.kept.seq));
            self.kept.past = Rc::new(past);
            self.kept.name = name;
            self.kept.seq += 1;
            self.noted = 0;
            self.abreast = 0;
            self.is_in = false;
        }
    }
    fn beyond(&self, node: usize) -> (u32, u32) { self.beyond[node].iter().copied().max().unwrap_or_default() }
    pub fn judge(&self, from: Nid, s: &Stamp, r: &LifeRules) -> Verdict {
        let m = self.heard[from as usize];
        let gen = s.past.len() as u32;
        if !r.starts {
            return Verdict::Same;
        }
        if m.name == 0 {
            return Verdict::Later;
        }
        if s.claim != m.claim {
            return if s.claim > m.claim { Verdict::Later } else { Verdict::Refused };
        }
        if s.name == m.name {
            return if self.beyond(from as usize) > m.order() { Verdict::Overtaken } else { Verdict::Same };
        }
        if !r.past {
            return if gen > m.gen && (!r.marks || s.seq >= m.seq) { Verdict::Later } else { Verdict::Refused };
        }
        match s.past.iter().find(|x| x.0 == m.name) {
            Some((_, end)) if !r.marks || *end >= m.seq => Verdict::Later,
            _ => Verdict::Refused,
        }
    }
    /// Takes note of a start, durably.
    pub fn note(&mut self, from: Nid, s: &Stamp, r: &LifeRules) {
        self.heard[from as usize] = Mem { claim: s.claim, name: s.name, gen: s.past.len() as u32, seq: s.seq };
        let m = self.heard[from as usize];
        for said in &mut self.beyond { said[from as usize] = (0, 0); }
        self.kept.known[from as usize] = m;
        self.wrote(r);
    }
    /// Hears a mark, and which starts of others the sender knows; with a beat also how far they have got. True = somebody has a later start than was known here.
    pub fn hear(&mut self, me: Nid, from: Nid, s: &Stamp, beat: bool, r: &LifeRules) -> bool {
        let m = &mut self.heard[from as usize];
        if m.name == s.name {
            m.seq = m.seq.max(s.seq);
        }
        let mut news = false;
        if r.agree {
            for (j, x) in s.rec.iter().enumerate() {
                let beyond = self.beyond(j);
                let h = &mut self.heard[j];
                if j == me as usize || x.name == 0 {
                    continue;
                }
                if x.name == h.name {
                    if beat {
                        h.seq = h.seq.max(x.seq);
                    }
                } else if h.name == 0 || r.hearsay && x.order() > h.order() {
                    *h = *x;
                    news = true;
                } else if x.order() > h.order() {
                    // it does not take the place of what is remembered: whoever said so may know less
                    news |= x.order() > beyond;
                    let said = &mut self.beyond[j][from as usize];
                    *said = x.order().max(*said);
                }
            }
        }
        news
    }
    /// Ends the words of all but these members. True = there were some.
    pub fn end_words(&mut self, reached: Set) -> bool {
        let words = self.beyond.iter_mut().flat_map(|said| said.iter_mut().enumerate());
        let mut ended = false;
        for (_, word) in words.filter(|(by, word)| reached >> by & 1 == 0 && **word != (0, 0)) {
            *word = (0, 0);
            ended = true;
        }
        ended
    }
    pub fn admitted(&self, id: Nid, k: Key, cfg: Cfg, r: &Rules, given_up: Set) -> bool {
        if self.is_in {
            return true;
        }
        self.most(self.noted | given_up, id, k, cfg, r)
    }
    /// Are these n - q + 1 of the others, in each set?
    pub fn most(&self, those: Set, id: Nid, k: Key, cfg: Cfg, r: &Rules) -> bool {
        let of = |m: Set| {
            let set = r.rmask(k, m);
            let others = set & !(1 << id);
            let (n, q) = (set.count_ones(), set.count_ones() / 2 + 1);
            let noted = (others & those).count_ones();
            match r.life.admit {
                Admit::Off => true,
                Admit::Majority => noted + u32::from(others != set) >= q,
                Admit::Most => noted >= (n - q + 1).min(others.count_ones()),
            }
        };
        match cfg {
            Cfg::Stable(m) => of(m),
            Cfg::Joint(a, b) | Cfg::Forced(a, b, _) => of(a) && of(b),
        }
    }
}
