//! The replicated register as a pure state machine: no IO, clock or randomness.
//!
//! The durable fields of `Node` are persisted before any output of a step is sent.

pub type Nid = u8;
pub type Key = u8;
pub type Set = u16; // bitmask of nodes

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Ballot {
    pub era: u16, // epoch prefix (0 when Rules.era is off)
    pub ctr: u16,
    pub node: Nid,
}
pub const ZERO: Ballot = Ballot { era: 0, ctr: 0, node: 0 };

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Val {
    Damaged, // reported by an acceptor whose accepted value is corrupt; never written. Sorts lowest, so that at equal ballots a readable value wins
    Lost,    // written by a round that finds the newest value unrecoverable
    Absent,
    Live(u32),
    Tomb(u32),
}
impl Val {
    pub fn cur(self) -> Option<u32> {
        if let Val::Live(v) = self {
            Some(v)
        } else {
            None
        }
    }
    pub fn ver(self) -> u32 {
        match self {
            Val::Absent | Val::Lost | Val::Damaged => 0,
            Val::Live(v) | Val::Tomb(v) => v,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Op {
    Create(u32),
    Put(u32),
    Update(u32),
    Delete(u32),
    Cas(u32, u32),
    Read,
    Scan,  // rescan identity
    Scrub, // identity that waits for all of R(K)
    Lww(u32, bool),
    Expire,   // turns an expired object into a tombstone
    End(u32), // checker only: the object has expired
}
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Ret {
    Ok(Option<u32>), // previous live version
    Refused(Option<u32>),
    Value(Option<u32>),
    Unknown,
}

/// The change function. None = refuse / identity.
pub fn apply(op: Op, s: Val) -> (Option<Val>, Ret) {
    let c = s.cur();
    if s == Val::Lost && !matches!(op, Op::Put(_) | Op::Lww(..)) {
        // the previous value is unrecoverable, so the result is unknown
        return if let Op::Delete(v) = op { (Some(Val::Tomb(v)), Ret::Unknown) } else { (None, Ret::Unknown) };
    }
    match op {
        Op::Create(v) => {
            if c.is_some() {
                (None, Ret::Refused(c))
            } else {
                (Some(Val::Live(v)), Ret::Ok(c))
            }
        }
        Op::Put(v) => (Some(Val::Live(v)), Ret::Ok(c)),
        Op::Update(v) => {
            if c.is_some() {
                (Some(Val::Live(v)), Ret::Ok(c))
            } else {
                (None, Ret::Refused(c))
            }
        }
        Op::Delete(v) => {
            if c.is_some() {
                (Some(Val::Tomb(v)), Ret::Ok(c))
            } else {
                (None, Ret::Refused(c))
            }
        }
        Op::Cas(e, v) => {
            if c == Some(e) {
                (Some(Val::Live(v)), Ret::Ok(c))
            } else {
                (None, Ret::Refused(c))
            }
        }
        Op::Read | Op::Scan | Op::Scrub | Op::Expire => (None, Ret::Value(c)),
        Op::End(e) => {
            if c == Some(e) {
                (Some(Val::Tomb(e)), Ret::Ok(c))
            } else {
                (None, Ret::Refused(c))
            }
        }
        Op::Lww(v, del) => {
            if v > s.ver() {
                (Some(if del { Val::Tomb(v) } else { Val::Live(v) }), Ret::Ok(None))
            } else {
                (None, Ret::Ok(None))
            }
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Cfg {
    Stable(Set),
    Joint(Set, Set),
    /// A joint configuration that continues without lost members: (old, new, lost). `old` still
    /// includes them, `new` does not.
    Forced(Set, Set, Set),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JointQ {
    Both,
    NewOnly,
    OldOnly,
}
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bulk {
    Off,
    AsStated, // (epoch,0,P), acceptor uses the normal rule
    IfEmpty,  // (epoch,0,P), acceptor accepts only a key it has never seen
    Low,      // below every regular ballot, acceptor accepts only unseen key with no floor
    LowNoFloor, // as Low, but ignores the floor
    Pull, // (epoch,0,P) after listing, in this epoch, the keys held by a majority of R(K)
    PullMin, // mutation of Pull: one reply is enough
}
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DropRule {
    Off,
    Safe,          // all of R(K) acked, exact ballot, floor := max(floor, promised)
    NoFloor,       // drop without raising the floor
    FloorAcc,      // floor := max(floor, accepted) - forgets the promise
    Majority,      // only a majority acked
}
/// Rule 25: a rescan copies a decided value of an earlier epoch under its own ballot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Copying {
    Off,
    Decided,
    Undecided,     // planted bug: the value is sent before an old majority has reported its ballot
    Overwrites,    // planted bug: the copy replaces a value with a higher ballot
    LowersPromise, // planted bug: the copy resets the promise to its ballot
    OldMajority,   // planted bug: the rescan of the key ends with an old majority
}
/// Rule 26: a replica sends its promise with its proposal, and each receiver completes phase 1.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Combine {
    Off,
    Safe,
    AcceptsFirst, // planted bug: the proposer accepts before another replica has completed phase 1
    NoPromise,    // planted bug: the proposer does not promise its own ballot
    AnyBase,      // planted bug: a replica accepts although it has a newer value than the base
    AnySize,      // planted bug: it is used where two replicas are no quorum
    IgnoresPurge, // planted bug: a retry ignores floors and epochs although a purge is possible
}
/// An acceptor's response when its value is corrupt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Damage {
    Reported,   // reports the corruption, with an upper bound of the accepted ballot
    Absent, // planted bug: reports that it has accepted nothing
    Counts, // planted bug: as Reported, but counted like any other response
    AnyEpoch, // planted bug: as Reported, but the new replicas also vouch for a value of an earlier epoch
}
/// The clocks that decide whether an object has expired.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Expire {
    Quorum, // rule 21: every replica of a quorum, each by its own clock, in phase 1
    One,    // planted bug: the proposer's clock
    Accept, // planted bug: the acceptors refuse in phase 2
}
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    pub rf: usize,
    pub rank: fn(Key, Nid) -> u64,
    pub era: bool,
    pub joint: JointQ,
    pub rescan: bool,
    pub rescan_promised: bool,
    pub relaxed_ack: bool, // floor(n/2) missing instead of floor((n-1)/2)
    pub ack_before_scan: bool,
    pub piggy: bool,
    pub piggy_cross: bool,
    pub piggy_nopromise: bool, // mutation: acceptor does not promise n+1
    pub piggy_unconfirmed: bool, // mutation: the own record is used although no quorum has acknowledged it
    pub copying: Copying,
    pub combine: Combine,
    pub confirm: bool, // refused op confirmed
    pub bulk: Bulk,
    pub drop: DropRule,
    pub in_order: bool,
    pub purge: bool,
    pub late_purge: bool, // rule 3: odd nodes delete only before they install the next configuration
    pub zones: u8,        // rule 27: a node's zone is its id modulo this; 0 = no zones
    pub reeval: bool, // mutation: re-evaluate f after phase 2 started
    pub floor_in_retry: bool,
    pub single_tried: bool, // mutation: remember only the last tried ballot
    pub tried_shortcut: bool, // mutation: unanimous refusal returns at once although an own ballot may be pending
    pub floor_volatile: bool, // mutation: the floor is lost on restart
    pub dead_clears: bool, // mutation: forget the tried ballots once a phase 1 saw only lower ones
    pub dead_any_epoch: bool, // mutation: conclude 'dead' across epochs
    pub durable_ctr: bool,
    pub durable: bool,
    pub durable_epoch: bool,
    pub epoch_check: bool,
    pub fast_read: bool,
    pub read_any: bool, // mutation: return the highest of any quorum
    pub silent: bool,
    pub boot: crate::boot::BootRules,
    pub damage: Damage,
    pub expire: Expire,
    pub skew: u32, // rule 23: a version further ahead of the clock is ignored; 0 = no bound
    pub own_clock: bool, // rule 22: only a clock that agrees with the others may set an expiry
    pub force_sees_all: bool, // false = mutation: a forced key needs only a majority of the new set, not all remaining replicas
    pub force_all_ack: bool,  // false = mutation: after a force, as many members may miss the rescan as in a normal change
    pub force_reduced: bool,  // mutation: the old majority is counted among the remaining replicas, even where it was not lost
    pub force_new_ack: bool,  // false = mutation: after a force, only the old members have to acknowledge
    pub fence: bool, // false = mutation: members that are declared lost continue among themselves
    pub lease_to_marked: bool, // mutation: a member marked unreachable gets a lease before the mark is cleared
    pub mark_at_once: bool,    // mutation: a new super-peer marks members unreachable while the previous one may still grant leases
}
pub fn hash_rank(k: Key, n: Nid) -> u64 {
    let mut x = (k as u64 + 1).wrapping_mul(0x9E3779B97F4A7C15) ^ (n as u64 + 7).wrapping_mul(0xC2B2AE3D27D4EB4F);
    x ^= x >> 29;
    x = x.wrapping_mul(0xBF58476D1CE4E5B9);
    x ^= x >> 32;
    x
}
pub fn id_rank(_k: Key, n: Nid) -> u64 {
    n as u64
}
impl Rules {
    pub fn good(rf: usize) -> Rules {
        Rules {
            rf,
            rank: hash_rank,
            era: true,
            joint: JointQ::Both,
            rescan: true,
            rescan_promised: false,
            relaxed_ack: true,
            ack_before_scan: false,
            piggy: true,
            piggy_cross: false,
            piggy_nopromise: false,
            piggy_unconfirmed: false,
            copying: Copying::Decided,
            combine: Combine::Safe,
            confirm: true,
            bulk: Bulk::Off,
            drop: DropRule::Safe,
            in_order: true,
            purge: true,
            late_purge: true,
            zones: 0,
            reeval: false,
            floor_in_retry: true,
            single_tried: false,
            tried_shortcut: false,
            floor_volatile: false,
            dead_clears: false,
            dead_any_epoch: false,
            durable_ctr: true,
            durable: true,
            durable_epoch: true,
            epoch_check: true,
            fast_read: true,
            read_any: false,
            silent: false,
            boot: crate::boot::BootRules::GOOD,
            damage: Damage::Reported,
            expire: Expire::Quorum,
            skew: 0,
            own_clock: true,
            force_sees_all: true,
            force_all_ack: true,
            force_reduced: false,
            force_new_ack: true,
            fence: true,
            lease_to_marked: false,
            mark_at_once: false,
        }
    }
    /// Returns the replicas of a key, best rank first.
    pub fn rset(&self, k: Key, m: Set) -> Vec<Nid> {
        let mut v: Vec<Nid> = (0..16).filter(|i| m >> i & 1 == 1).collect();
        v.sort_by_key(|n| (self.rank)(k, *n));
        if self.zones > 0 {
            let ranked = v.clone();
            v.sort_by_key(|n| ranked.iter().take_while(|x| *x != n).filter(|x| *x % self.zones == n % self.zones).count());
        }
        v.truncate(self.rf);
        v
    }
    pub fn rmask(&self, k: Key, m: Set) -> Set {
        self.rset(k, m).iter().fold(0, |a, n| a | 1 << n)
    }
    pub fn targets(&self, k: Key, c: Cfg) -> Set {
        match c {
            Cfg::Stable(m) => self.rmask(k, m),
            Cfg::Joint(a, b) => match self.joint {
                JointQ::Both => self.rmask(k, a) | self.rmask(k, b),
                JointQ::NewOnly => self.rmask(k, b),
                JointQ::OldOnly => self.rmask(k, a),
            },
            Cfg::Forced(a, b, lost) => self.rmask(k, a) & !lost | self.rmask(k, b),
        }
    }
    /// Whether the key has lost the majority of its old replicas.
    pub fn is_forced(&self, k: Key, c: Cfg) -> bool {
        match c {
            Cfg::Forced(a, _, lost) => {
                let r = self.rmask(k, a);
                (r & !lost).count_ones() <= r.count_ones() / 2
            }
            _ => false,
        }
    }
    /// Whether the responses of `s` reveal every chosen value. For a forced key, a chosen value may
    /// survive on a single node.
    pub fn sees(&self, k: Key, c: Cfg, s: Set) -> bool {
        if self.is_forced(k, c) && self.force_sees_all {
            self.targets(k, c) & !s == 0
        } else {
            self.quorum(k, c, s)
        }
    }
    /// Whether a value could have been chosen without the nodes in `s`, and so be newer than
    /// theirs. `is_recent`: their value is of this epoch, so anything newer was chosen under this
    /// configuration.
    pub fn decided_without(&self, k: Key, c: Cfg, s: Set, is_recent: bool) -> bool {
        let is_recent = is_recent || self.damage == Damage::AnyEpoch;
        let maj = |m: Set| {
            let r = self.rmask(k, m);
            (r & !s).count_ones() > r.count_ones() / 2
        };
        match c {
            Cfg::Stable(m) => maj(m),
            // nothing is decided without a majority of the old set
            Cfg::Joint(a, b) => maj(a) && (!is_recent || maj(b)),
            Cfg::Forced(..) if self.is_forced(k, c) => self.targets(k, c) & !s != 0,
            Cfg::Forced(a, b, _) => maj(a) && (!is_recent || maj(b)),
        }
    }
    pub fn quorum(&self, k: Key, c: Cfg, s: Set) -> bool {
        let maj = |m: Set| {
            let r = self.rmask(k, m);
            (r & s).count_ones() > r.count_ones() / 2
        };
        match c {
            Cfg::Stable(m) => maj(m),
            Cfg::Joint(a, b) => match self.joint {
                JointQ::Both => maj(a) && maj(b),
                JointQ::NewOnly => maj(b),
                JointQ::OldOnly => maj(a),
            },
            Cfg::Forced(..) if self.is_forced(k, c) => match c {
                Cfg::Forced(_, b, _) => maj(b),
                _ => false,
            },
            Cfg::Forced(a, b, lost) if self.force_reduced => {
                let left = self.rmask(k, a) & !lost;
                (left & s).count_ones() > left.count_ones() / 2 && maj(b)
            }
            Cfg::Forced(a, b, lost) => (self.rmask(k, a) & !lost & s).count_ones() > self.rmask(k, a).count_ones() / 2 && maj(b),
        }
    }
    /// Whether the joint configuration may end, given the members that acknowledged the rescan.
    pub fn acked_enough(&self, keys: u8, a: Set, acks: Set) -> bool {
        if !self.rescan {
            return true;
        }
        (0..keys).all(|k| {
            let r = self.rmask(k, a);
            let n = r.count_ones();
            let miss = (r & !acks).count_ones();
            miss <= if self.relaxed_ack { n / 2 } else { (n - 1) / 2 }
        })
    }
    /// Like `acked_enough`, for a forced configuration: if a key has lost its old majority, every
    /// remaining member must acknowledge.
    pub fn forced_enough(&self, keys: u8, (a, b, lost): (Set, Set, Set), acks: Set) -> bool {
        let any = (0..keys).any(|k| self.is_forced(k, Cfg::Forced(a, b, lost)));
        if any && !self.force_all_ack {
            // tolerate the usual share of missing members, counted among those remaining
            return (0..keys).all(|k| {
                let left = self.rmask(k, a) & !lost;
                (left & !acks).count_ones() <= left.count_ones() / 2
            });
        }
        if !any {
            return self.acked_enough(keys, a, acks);
        }
        (a | if self.force_new_ack { b } else { 0 }) & !lost & !acks == 0
    }
    /// Whether the change needs a force to complete if `gone` never return.
    pub fn needs_force(&self, c: Cfg, gone: Set) -> bool {
        let (a, b, lost) = match c {
            Cfg::Stable(_) => return false,
            Cfg::Joint(a, b) => (a, b, 0),
            Cfg::Forced(a, b, lost) => (a, b, lost),
        };
        let too_many = |m: Set, gone: Set| (m & gone).count_ones() as usize > ((m.count_ones() as usize).min(self.rf) - 1) / 2;
        gone & (a | b) & !lost != 0 && (too_many(a, gone | lost) || too_many(b, gone))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Body {
    Prepare { b: Ballot },
    Promise { b: Ballot, acc: Ballot, val: Val, floor: Ballot, now: u32 },
    Accept { b: Ballot, v: Val, bulk: bool },
    Accepted { b: Ballot },
    PrepareAccept { b: Ballot, base: Ballot, v: Val },
    Conflict { b: Ballot, promised: Ballot },
    Stale,
    ReadQ { rid: Ballot },
    ReadR { rid: Ballot, acc: Ballot, val: Val },
    Drop { b: Ballot },
    Bulk { b: Ballot, v: Option<Val> },
    Has { b: Ballot },
    ListQ,
    ListR { keys: u16 },
}
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Msg {
    pub from: Nid,
    pub to: Nid,
    pub epoch: u16,
    pub key: Key,
    pub body: Body,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Ent {
    pub promised: Ballot,
    pub acc: Ballot,
    pub val: Val,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Phase {
    Parked,
    P1(Vec<(Nid, Ballot, Val, Ballot, u32)>),
    P2 { v: Val, ret: Ret, effect: bool, acks: Set },
    Rd(Vec<(Nid, Ballot, Val)>),
    Copy { v: Val, has: Set, is_sent: bool },
}
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Round {
    pub opid: u32, // 0 = internal
    pub op: Op,
    pub b: Ballot,
    pub tried: Vec<(Ballot, u16, Ret)>, // every ballot under which my value may have been accepted: ballot, epoch, result
    pub ep: u16,                                // epoch of the running phase 2
    pub phase: Phase,
    pub unprepared: bool, // rule 26: no replica has yet confirmed phase 1 of the running phase 2
    pub unpurged: bool,   // rule 26: no tombstone can have been purged since the first proposal
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Out {
    Send(Msg),
    Done { opid: u32, key: Key, op: Op, ret: Ret },
    ScanAck { epoch: u16 },
    Bulk, // statistics only
    DropReady { key: Key, b: Ballot, val: Val },
    Ended { key: Key, ver: u32 }, // a round has found an object expired and deletes it
    GivenUp { key: Key, acc: Ballot }, // a round has found the newest value unrecoverable
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Node {
    pub id: Nid,
    // Durable state.
    pub epoch: u16,
    pub ents: Vec<(Key, Ent)>, // sorted
    pub floor: Ballot,
    pub ctr: u16,
    // Volatile state.
    pub agrees: bool, // rule 22: the clock agrees with the others; set by the driver
    pub clock: u32, // the wall clock; set by the driver
    pub seen: u16,
    pub rounds: Vec<(Key, Round)>,            // at most one per key
    pub cache: Vec<(Key, u16, Ballot, Val)>, // key, epoch, next ballot, state
    pub pull: Option<(u16, Set, u16)>,       // epoch, members that listed their keys, keys listed
    pub scan: Option<Vec<Key>>,              // keys still to rescan in this Joint epoch
    // Only for the "not durable" mutations.
    pub undo: Vec<(Key, Option<Ent>)>,
    pub epoch0: u16,
}

/// Returns the acceptors whose phase 1 response is readable, or corrupt but no newer than a
/// readable one.
fn seen(ps: &[(Nid, Ballot, Val, Ballot, u32)]) -> Set {
    let newest = ps.iter().filter(|p| p.2 != Val::Damaged).map(|p| p.1).max();
    ps.iter().filter(|p| p.2 != Val::Damaged || Some(p.1) <= newest).fold(0, |a, p| a | 1 << p.0)
}
fn reported_state(acc: Ballot, val: Val, r: &Rules) -> (Ballot, Val) {
    if val == Val::Damaged && r.damage == Damage::Absent { (ZERO, Val::Absent) } else { (acc, val) }
}

pub struct Env<'a> {
    pub r: &'a Rules,
    pub hist: &'a [Cfg], // hist[e-1] = config of epoch e
    pub due: &'a [u32],  // by version: when an object expires; 0 or none = never
}
impl Env<'_> {
    pub fn due(&self, v: Val) -> u32 {
        v.cur().and_then(|v| self.due.get(v as usize)).copied().unwrap_or(0)
    }
}

impl Node {
    pub fn new(id: Nid, epoch: u16) -> Node {
        Node {
            id,
            epoch,
            ents: vec![],
            floor: ZERO,
            ctr: 0,
            clock: 0,
            agrees: false,
            seen: 0,
            rounds: vec![],
            cache: vec![],
            scan: None,
            pull: None,
            undo: vec![],
            epoch0: epoch,
        }
    }
    pub fn ent(&self, k: Key) -> Option<&Ent> {
        self.ents.iter().find(|e| e.0 == k).map(|e| &e.1)
    }
    fn put(&mut self, k: Key, e: Ent, r: &Rules) {
        let old = self.ent(k).copied();
        if !r.durable && old != Some(e) {
            self.undo.push((k, old));
            if self.undo.len() > 2 {
                self.undo.remove(0);
            }
        }
        match self.ents.binary_search_by_key(&k, |x| x.0) {
            Ok(i) => self.ents[i].1 = e,
            Err(i) => self.ents.insert(i, (k, e)),
        }
    }
    pub fn promised(&self, k: Key) -> Ballot {
        self.ent(k).map(|e| e.promised).unwrap_or(self.floor)
    }
    pub fn round(&self, k: Key) -> Option<&Round> {
        self.rounds.iter().find(|x| x.0 == k).map(|x| &x.1)
    }
    fn take_round(&mut self, k: Key) -> Option<Round> {
        let i = self.rounds.iter().position(|x| x.0 == k)?;
        Some(self.rounds.remove(i).1)
    }
    fn set_round(&mut self, k: Key, r: Round) {
        match self.rounds.binary_search_by_key(&k, |x| x.0) {
            Ok(i) => self.rounds[i].1 = r,
            Err(i) => self.rounds.insert(i, (k, r)),
        }
    }
    fn cfg(&self, env: &Env) -> Cfg {
        env.hist[self.epoch as usize - 1]
    }
    fn bcast(&self, k: Key, body: Body, env: &Env, out: &mut Vec<Out>) {
        let t = env.r.targets(k, self.cfg(env));
        for n in 0..16 {
            if t >> n & 1 == 1 {
                out.push(Out::Send(Msg { from: self.id, to: n, epoch: self.epoch, key: k, body }));
            }
        }
    }
    fn new_ballot(&mut self, k: Key, env: &Env) -> Ballot {
        let local = self.promised(k);
        let mut c = self.ctr.max(self.seen);
        if env.r.durable_ctr && (!env.r.era || local.era == self.epoch) {
            c = c.max(local.ctr);
        }
        c += 1;
        self.ctr = c;
        Ballot { era: if env.r.era { self.epoch } else { 0 }, ctr: c, node: self.id }
    }

    /// In a stable configuration, deletes the keys of which this node is no replica.
    fn purge(&mut self, env: &Env) {
        if let (Cfg::Stable(m), true) = (self.cfg(env), env.r.purge) {
            let id = self.id;
            self.ents.retain(|x| env.r.rmask(x.0, m) >> id & 1 == 1);
            self.undo.clear();
        }
    }
    /// Installs the configurations up to epoch `e`, in order.
    pub fn install_config(&mut self, e: u16, env: &Env, out: &mut Vec<Out>) {
        if e <= self.epoch {
            return;
        }
        while self.epoch < e {
            if self.epoch > 0 {
                self.purge(env);
            }
            self.epoch = if env.r.in_order { self.epoch + 1 } else { e };
            let cfg = self.cfg(env);
            for (k, r) in &mut self.rounds {
                let is_replica = env.r.targets(*k, cfg) >> self.id & 1 == 1 && !env.r.is_forced(*k, cfg);
                r.unpurged &= is_replica || env.r.combine == Combine::IgnoresPurge;
            }
            if !env.r.late_purge || self.id % 2 == 0 {
                self.purge(env);
            }
        }
        if !env.r.piggy_cross {
            self.cache.clear();
        }
        // abandon every running round; client rounds start again in the new epoch
        let rounds = std::mem::take(&mut self.rounds);
        self.rescan_init(env);
        for (k, mut r) in rounds {
            if matches!(r.op, Op::Scan | Op::Scrub) {
                continue;
            }
            Self::park(&mut r, env.r.single_tried);
            self.set_round(k, r);
            self.retry(k, env, out);
        }
        self.kick(env, out);
        self.pull_start(env, out);
    }
    pub fn pull_start(&mut self, env: &Env, out: &mut Vec<Out>) {
        if let (Cfg::Stable(m), Bulk::Pull | Bulk::PullMin) = (self.cfg(env), env.r.bulk) {
            if self.pull.map(|p| p.0) != Some(self.epoch) {
                self.pull = Some((self.epoch, 0, 0));
            }
            for n in 0..16 {
                if (m & !self.pull.unwrap().1) >> n & 1 == 1 {
                    out.push(Out::Send(Msg { from: self.id, to: n, epoch: self.epoch, key: 0, body: Body::ListQ }));
                }
            }
        }
    }
    fn rescan_init(&mut self, env: &Env) {
        self.scan = match self.cfg(env) {
            Cfg::Joint(a, b) | Cfg::Forced(a, b, _) => Some(
                self.ents
                    .iter()
                    .filter(|x| x.1.acc > ZERO || env.r.rescan_promised)
                    .map(|x| x.0)
                    .filter(|k| env.r.rmask(*k, a) != env.r.rmask(*k, b))
                    .collect(),
            ),
            _ => None,
        };
    }
    fn park(r: &mut Round, single_tried: bool) {
        if let Phase::P2 { ret, effect: true, .. } = r.phase {
            if !matches!(r.op, Op::Lww(..)) {
                if single_tried {
                    r.tried.clear();
                }
                r.tried.push((r.b, r.ep, ret));
            }
        }
        r.phase = Phase::Parked;
        r.unprepared = false;
    }
    /// Starts rescan rounds for idle keys, and acknowledges the rescan when none is left.
    pub fn kick(&mut self, env: &Env, out: &mut Vec<Out>) {
        let todo = match &self.scan {
            Some(t) => t.clone(),
            None => return,
        };
        if todo.is_empty() || env.r.ack_before_scan {
            out.push(Out::ScanAck { epoch: self.epoch });
            if todo.is_empty() {
                return;
            }
        }
        for k in todo {
            if self.round(k).is_none() {
                self.start(0, k, Op::Scan, env, out);
            }
        }
    }
    /// Crashes and restarts from the durable state.
    pub fn crash(&mut self, env: &Env, lose: usize) {
        if !env.r.durable {
            for _ in 0..lose {
                if let Some((k, old)) = self.undo.pop() {
                    match old {
                        Some(e) => {
                            if let Ok(i) = self.ents.binary_search_by_key(&k, |x| x.0) {
                                self.ents[i].1 = e
                            }
                        }
                        None => self.ents.retain(|x| x.0 != k),
                    }
                }
            }
        }
        self.undo.clear();
        if env.r.floor_volatile {
            self.floor = ZERO;
        }
        if !env.r.durable_epoch {
            self.epoch = self.epoch0;
        }
        if !env.r.durable_ctr {
            self.ctr = 0;
        }
        self.seen = 0;
        self.rounds.clear();
        self.cache.clear();
        self.pull = None;
        self.rescan_init(env);
    }
    /// Corrupts the accepted value of a key. With `top`, its ballot and promise are unreadable too,
    /// and both count as the highest possible.
    pub fn damage(&mut self, k: Key, top: Option<Ballot>) {
        for e in self.ents.iter_mut().filter(|e| e.0 == k) {
            e.1.val = Val::Damaged;
            if let Some(top) = top {
                (e.1.promised, e.1.acc) = (top, top);
            }
        }
    }
    /// Loses all state and returns under the same identity.
    pub fn amnesia(&mut self) {
        *self = Node { epoch0: self.epoch0, ..Node::new(self.id, self.epoch0) };
    }

    /// Starts a round. The caller guarantees that none runs for this key at this node.
    pub fn start(&mut self, opid: u32, k: Key, op: Op, env: &Env, out: &mut Vec<Out>) {
        debug_assert!(self.round(k).is_none());
        let mut r = Round { opid, op, b: ZERO, tried: vec![], ep: 0, phase: Phase::Parked, unprepared: false, unpurged: false };
        if op == Op::Read && env.r.fast_read {
            r.b = self.new_ballot(k, env); // used as a unique read id only
            r.phase = Phase::Rd(vec![]);
            self.bcast(k, Body::ReadQ { rid: r.b }, env, out);
            self.set_round(k, r);
            return;
        }
        let own = self.ent(k).copied().filter(|e| e.acc > ZERO && !matches!(e.val, Val::Damaged | Val::Lost));
        let may_copy = op == Op::Scan && env.r.copying != Copying::Off && env.r.era && !env.r.is_forced(k, self.cfg(env));
        if let Some(e) = own.filter(|_| may_copy) {
            r.b = e.acc;
            r.phase = Phase::Copy { v: e.val, has: 0, is_sent: false };
            self.bcast(k, Body::Bulk { b: e.acc, v: None }, env, out);
            return self.set_round(k, r);
        }
        if let Some(e) = own.filter(|e| env.r.piggy_unconfirmed && (e.acc.era, e.acc.node) == (self.epoch, self.id)) {
            let next = Ballot { ctr: e.acc.ctr + 1, ..e.acc };
            // the ballot must be unused, or the bug would be that of rule 1
            if e.promised == next && self.ctr < next.ctr && self.cache.iter().all(|c| c.0 != k) {
                self.cache.push((k, self.epoch, next, e.val));
            }
        }
        if env.r.piggy && !matches!(op, Op::Scan | Op::Expire) && !(env.r.skew != 0 && matches!(op, Op::Lww(..)) && !self.agrees) {
            if let Some(i) = self.cache.iter().position(|c| c.0 == k) {
                let (_, e, b, s) = self.cache.remove(i);
                let may_be_over = env.due(s) != 0 && self.clock >= env.due(s);
                if (e == self.epoch || env.r.piggy_cross) && !may_be_over {
                    self.ctr = self.ctr.max(b.ctr);
                    r.b = b;
                    let (nv, ret) = apply(op, s);
                    // a refusal too must write the cached state back
                    self.phase2(k, r, nv.unwrap_or(s), ret, nv.is_some(), false, env, out);
                    return;
                }
            }
        }
        if env.r.bulk != Bulk::Off {
            if let Cfg::Stable(m) = self.cfg(env) {
                let (nv, ret) = apply(op, Val::Absent);
                let pulled = match (env.r.bulk, self.pull) {
                    (Bulk::Pull, Some((e, s, known))) => e == self.epoch && known >> k & 1 == 0 && env.r.quorum(k, self.cfg(env), s),
                    (Bulk::PullMin, Some((e, s, known))) => e == self.epoch && known >> k & 1 == 0 && s != 0,
                    (Bulk::Pull | Bulk::PullMin, None) => false,
                    _ => true,
                };
                if pulled && self.ent(k).is_none() && nv.is_some() && env.r.rset(k, m)[0] == self.id {
                    let b = match env.r.bulk {
                        Bulk::Low | Bulk::LowNoFloor => Ballot { era: 0, ctr: self.epoch, node: self.id },
                        _ => Ballot { era: self.epoch, ctr: 0, node: self.id },
                    };
                    if self.try_accept(k, b, nv.unwrap(), true, env.r) {
                        out.push(Out::Bulk);
                        r.b = b;
                        self.phase2(k, r, nv.unwrap(), ret, true, true, env, out);
                        return;
                    }
                }
            }
        }
        let is_combined = self.combine(k, &mut r, env, out);
        self.set_round(k, r);
        if !is_combined {
            self.retry(k, env, out);
        }
    }
    /// Starts both phases at once, if rule 26 allows it.
    fn combine(&mut self, k: Key, r: &mut Round, env: &Env, out: &mut Vec<Out>) -> bool {
        let (how, t) = (env.r.combine, env.r.targets(k, self.cfg(env)));
        let (base, val) = self.ent(k).map_or((ZERO, Val::Absent), |e| (e.acc, e.val));
        let is_small = matches!(self.cfg(env), Cfg::Stable(_)) && t.count_ones() <= 3 || how == Combine::AnySize;
        let needs_clocks = env.due(val) != 0 && self.clock >= env.due(val) || env.r.skew != 0 && matches!(r.op, Op::Lww(..)) && !self.agrees;
        if how == Combine::Off || !is_small || t >> self.id & 1 == 0 || t.count_ones() < 2 || needs_clocks || matches!(val, Val::Damaged | Val::Lost) {
            return false;
        }
        let (Some(v), ret) = apply(r.op, val) else { return false };
        let b = self.new_ballot(k, env);
        if b <= self.promised(k) {
            return false;
        }
        match how {
            Combine::NoPromise => {}
            Combine::AcceptsFirst => drop(self.try_accept(k, b, v, false, env.r)),
            _ => self.put(k, Ent { promised: b, acc: base, val }, env.r),
        }
        (r.b, r.ep, r.unprepared, r.unpurged) = (b, self.epoch, true, true);
        r.phase = Phase::P2 { v, ret, effect: true, acks: 0 };
        for to in (0..16).filter(|n| t >> n & 1 == 1 && *n != self.id) {
            out.push(Out::Send(Msg { from: self.id, to, epoch: self.epoch, key: k, body: Body::PrepareAccept { b, base, v } }));
        }
        true
    }
    /// Continues a combined round as an ordinary phase 2, once a replica has completed its phase 1.
    fn on_prepared(&mut self, k: Key, b: Ballot, env: &Env, out: &mut Vec<Out>) {
        let Some((_, r)) = self.rounds.iter_mut().find(|x| x.0 == k && x.1.b == b && x.1.unprepared) else { return };
        let Phase::P2 { v, .. } = r.phase else { return };
        r.unprepared = false;
        self.bcast(k, Body::Accept { b, v, bulk: false }, env, out);
    }
    /// Restarts the round with a new ballot, after a timeout or conflict.
    pub fn retry(&mut self, k: Key, env: &Env, out: &mut Vec<Out>) {
        let mut r = match self.take_round(k) {
            Some(r) => r,
            None => return,
        };
        Self::park(&mut r, env.r.single_tried);
        if r.op == Op::Scrub && !matches!(self.cfg(env), Cfg::Stable(_)) {
            return;
        }
        r.b = self.new_ballot(k, env);
        r.phase = Phase::P1(vec![]);
        let b = r.b;
        self.set_round(k, r);
        self.bcast(k, Body::Prepare { b }, env, out);
    }
    pub fn abort_scrub(&mut self, k: Key) {
        if self.round(k).map(|r| r.op) == Some(Op::Scrub) {
            self.take_round(k);
        }
    }
    fn phase2(&mut self, k: Key, mut r: Round, v: Val, ret: Ret, effect: bool, bulk: bool, env: &Env, out: &mut Vec<Out>) {
        let acks = if bulk { 1 << self.id } else { 0 };
        let b = r.b;
        r.phase = Phase::P2 { v, ret, effect, acks };
        r.ep = self.epoch;
        self.set_round(k, r);
        self.bcast(k, Body::Accept { b, v, bulk }, env, out);
        if bulk {
            self.check_p2(k, env, out);
        }
    }
    fn done(&mut self, k: Key, r: Round, ret: Ret, env: &Env, out: &mut Vec<Out>) {
        if r.op == Op::Scan {
            if let Some(s) = &mut self.scan {
                s.retain(|x| *x != k);
            }
        } else {
            out.push(Out::Done { opid: r.opid, key: k, op: r.op, ret });
        }
        self.kick(env, out);
    }
    fn phase1_done(&mut self, k: Key, env: &Env, out: &mut Vec<Out>) {
        let mut r = self.take_round(k).unwrap();
        let ps = match &r.phase {
            Phase::P1(p) => p.clone(),
            _ => unreachable!(),
        };
        let (mut mb, mut mv) = ps.iter().filter(|p| p.2 != Val::Damaged).map(|p| (p.1, p.2)).max().unwrap_or((ZERO, Val::Absent));
        if matches!(env.r.damage, Damage::Reported | Damage::AnyEpoch) && env.r.decided_without(k, self.cfg(env), seen(&ps), mb.era == self.epoch) {
            // all replicas have responded
            (mb, mv) = (ps.iter().map(|p| p.1).max().unwrap(), Val::Lost);
            out.push(Out::GivenUp { key: k, acc: mb });
            if r.op != Op::Scan {
                return self.done(k, r, Ret::Unknown, env, out);
            }
        }
        let same = ps.iter().all(|p| p.1 == mb);
        let floor = if env.r.floor_in_retry { ps.iter().map(|p| p.3).max().unwrap() } else { ZERO };
        if !r.tried.is_empty() && !env.r.reeval {
            let me = self.epoch;
            if let Some((_, _, ret)) = r.tried.iter().find(|t| t.0 == mb).copied() {
                // my own earlier attempt is the highest: finish it under the new ballot
                return self.phase2(k, r, mv, ret, true, false, env, out);
            } else if r.tried.iter().all(|t| (t.1 == me || env.r.dead_any_epoch) && mb.max(floor) < t.0 || r.unpurged && (mb < t.0)) {
                // not chosen so far; others may still pick it up until a higher ballot is chosen,
                // so `tried` is retained and a refusal below must write back
                if env.r.dead_clears {
                    r.tried.clear();
                }
            } else {
                return self.done(k, r, Ret::Unknown, env, out);
            }
        }
        if let Op::Lww(v, _) = r.op {
            if env.r.skew != 0 && ps.iter().any(|p| v >> 4 > p.4.max(mv.ver() >> 4) + env.r.skew) {
                r.phase = Phase::Parked;
                return self.set_round(k, r);
            }
        }
        let due = env.due(mv);
        let over = due != 0
            && !matches!(r.op, Op::Scan | Op::Scrub)
            && match env.r.expire {
                Expire::Quorum => ps.iter().all(|p| p.4 >= due),
                Expire::One | Expire::Accept => self.clock >= due,
            };
        let base = if over { Val::Tomb(mv.ver()) } else { mv };
        let (nv, ret) = apply(r.op, base);
        if over {
            out.push(Out::Ended { key: k, ver: mv.ver() });
        }
        match nv {
            Some(v) => self.phase2(k, r, v, ret, true, false, env, out),
            None if over => self.phase2(k, r, base, ret, true, false, env, out),
            None => {
                let client = !matches!(r.op, Op::Scan | Op::Scrub | Op::Expire);
                if (same && r.op != Op::Scrub && (r.tried.is_empty() || env.r.reeval || env.r.tried_shortcut)) || (client && !env.r.confirm) {
                    self.done(k, r, ret, env, out)
                } else {
                    self.phase2(k, r, mv, ret, false, false, env, out)
                }
            }
        }
    }
    fn check_p2(&mut self, k: Key, env: &Env, out: &mut Vec<Out>) {
        let cfg = self.cfg(env);
        let (acks, op, b, v, ret) = match self.round(k) {
            Some(Round { phase: Phase::P2 { acks, v, ret, .. }, op, b, .. }) => (*acks, *op, *b, *v, *ret),
            _ => return,
        };
        if !env.r.quorum(k, cfg, acks) {
            return;
        }
        if op == Op::Scrub {
            let t = env.r.targets(k, cfg);
            if acks & t != t && env.r.drop != DropRule::Majority {
                return;
            }
            if matches!(cfg, Cfg::Stable(_)) && !matches!(v, Val::Live(_)) && env.r.drop != DropRule::Off {
                out.push(Out::DropReady { key: k, b, val: v });
            }
        }
        if env.r.piggy && b.ctr > 0 && (!env.r.era || b.era != 0) {
            self.cache.retain(|c| c.0 != k);
            let e = self.epoch;
            self.cache.push((k, e, Ballot { ctr: b.ctr + 1, ..b }, v));
            self.cache.sort_by_key(|c| c.0);
        }
        let r = self.take_round(k).unwrap();
        self.done(k, r, ret, env, out);
    }
    pub fn send_drop(&self, k: Key, b: Ballot, env: &Env, out: &mut Vec<Out>) {
        if matches!(self.cfg(env), Cfg::Stable(_)) {
            self.bcast(k, Body::Drop { b }, env, out);
        }
    }
    fn check_read(&mut self, k: Key, env: &Env, out: &mut Vec<Out>) {
        let cfg = self.cfg(env);
        let rs = match self.round(k) {
            Some(Round { phase: Phase::Rd(rs), .. }) => rs.clone(),
            _ => return,
        };
        let all = rs.iter().fold(0, |a, x| a | 1u16 << x.0);
        for (_, b, v) in &rs {
            let s = rs.iter().filter(|x| x.1 == *b).fold(0, |a, x| a | 1u16 << x.0);
            if *v != Val::Damaged && env.r.sees(k, cfg, s) {
                if env.due(*v) != 0 && self.clock >= env.due(*v) {
                    return self.retry(k, env, out); // it may have expired: a round checks the clocks of a quorum
                }
                let r = self.take_round(k).unwrap();
                return self.done(k, r, Ret::Value(v.cur()), env, out);
            }
        }
        if env.r.read_any && env.r.quorum(k, cfg, all) {
            let v = rs.iter().map(|x| (x.1, x.2)).max().unwrap().1;
            let r = self.take_round(k).unwrap();
            return self.done(k, r, Ret::Value(v.cur()), env, out);
        }
        if all == env.r.targets(k, cfg) {
            self.retry(k, env, out);
        }
    }

    /// Counts a replica that has the ballot of a bulk copy. Without a quorum of those, the driver's
    /// timeout starts an identity round.
    fn on_has(&mut self, k: Key, from: Nid, b: Ballot, env: &Env, out: &mut Vec<Out>) {
        let (cfg, epoch) = (self.cfg(env), self.epoch);
        let (Cfg::Joint(old, _) | Cfg::Forced(old, ..)) = cfg else { return };
        let Some((_, r)) = self.rounds.iter_mut().find(|x| x.0 == k && x.1.b == b) else { return };
        let Phase::Copy { v, has, is_sent } = &mut r.phase else { return };
        *has |= 1 << from;
        let (v, has) = (*v, *has);
        let is_decided = env.r.quorum(k, Cfg::Stable(old), has);
        let sends = !*is_sent && b.era < epoch && (is_decided || env.r.copying == Copying::Undecided);
        *is_sent |= sends;
        if sends {
            self.bcast(k, Body::Bulk { b, v: Some(v) }, env, out);
        }
        if env.r.quorum(k, cfg, has) || (is_decided && env.r.copying == Copying::OldMajority) {
            let r = self.take_round(k).unwrap();
            self.done(k, r, Ret::Unknown, env, out);
        }
    }
    fn try_accept(&mut self, k: Key, b: Ballot, v: Val, bulk: bool, r: &Rules) -> bool {
        let p = self.promised(k);
        let ok = match (bulk, r.bulk) {
            (true, Bulk::IfEmpty) => self.ent(k).is_none() && b >= p,
            (true, Bulk::Low) => self.ent(k).is_none() && self.floor == ZERO,
            (true, Bulk::LowNoFloor) => self.ent(k).is_none(),
            _ => b >= p,
        };
        if ok {
            let promised = if r.piggy && !bulk && !r.piggy_nopromise { Ballot { ctr: b.ctr + 1, ..b } } else { b };
            self.put(k, Ent { promised, acc: b, val: v }, r);
            if b.node != self.id && v.cur().is_none() && r.combine != Combine::IgnoresPurge {
                self.rounds.iter_mut().filter(|x| x.0 == k).for_each(|x| x.1.unpurged = false);
            }
        }
        ok
    }
    pub fn on_msg(&mut self, m: &Msg, env: &Env, out: &mut Vec<Out>) {
        let k = m.key;
        let reply = |me: &Node, body: Body, out: &mut Vec<Out>| {
            out.push(Out::Send(Msg { from: me.id, to: m.from, epoch: me.epoch, key: k, body }))
        };
        if m.epoch < self.epoch && env.r.epoch_check {
            let req = matches!(m.body, Body::Prepare { .. } | Body::Accept { .. } | Body::PrepareAccept { .. } | Body::ReadQ { .. });
            if req && !env.r.silent {
                reply(self, Body::Stale, out);
            }
            return;
        }
        self.install_config(m.epoch, env, out);
        if let Body::Accept { v, .. } | Body::PrepareAccept { v, .. } = m.body {
            // measure the skew from the stored version if that is ahead of the clock
            let here = self.ent(k).map_or(0, |e| e.val.ver() >> 4);
            // a reconfiguration transfers any value, whatever its version
            let is_stable = matches!(self.cfg(env), Cfg::Stable(_));
            if is_stable && env.r.skew != 0 && v.ver() >> 4 > self.clock.max(here) + env.r.skew {
                return;
            }
        }
        if let (Expire::Accept, Body::Accept { b, v: Val::Tomb(x), .. }) = (env.r.expire, m.body) {
            if env.due(Val::Live(x)) > self.clock {
                return reply(self, Body::Conflict { b, promised: self.promised(k) }, out);
            }
        }
        match m.body {
            Body::Prepare { b } => {
                let p = self.promised(k);
                if b > p {
                    let (acc, val) = self.ent(k).map(|e| (e.acc, e.val)).unwrap_or((ZERO, Val::Absent));
                    self.put(k, Ent { promised: b, acc, val }, env.r);
                    let (acc, val) = reported_state(acc, val, env.r);
                    let floor = self.floor;
                    let now = self.clock;
                    reply(self, Body::Promise { b, acc, val, floor, now }, out);
                } else if !env.r.silent {
                    reply(self, Body::Conflict { b, promised: p }, out);
                }
            }
            Body::Accept { b, v, bulk } => {
                let already = self.ent(k).map(|e| e.acc == b && e.val == v).unwrap_or(false);
                if already || self.try_accept(k, b, v, bulk, env.r) {
                    reply(self, Body::Accepted { b }, out);
                } else if !env.r.silent {
                    reply(self, Body::Conflict { b, promised: self.promised(k) }, out);
                }
            }
            Body::PrepareAccept { b, base, v } => {
                let (acc, val) = self.ent(k).map_or((ZERO, Val::Absent), |e| (e.acc, e.val));
                let acc = if env.r.combine == Combine::AnyBase { base } else { acc };
                if b > self.promised(k) && acc <= base && val != Val::Damaged {
                    self.try_accept(k, b, v, false, env.r);
                    if acc == base {
                        reply(self, Body::Accepted { b }, out);
                    }
                } else if !env.r.silent {
                    reply(self, Body::Conflict { b, promised: self.promised(k) }, out);
                }
            }
            Body::ReadQ { rid } => {
                let (acc, val) = self.ent(k).map(|e| (e.acc, e.val)).unwrap_or((ZERO, Val::Absent));
                let (acc, val) = reported_state(acc, val, env.r);
                reply(self, Body::ReadR { rid, acc, val }, out);
            }
            Body::Drop { b } => {
                if let Some(e) = self.ent(k).copied() {
                    if e.acc == b && !matches!(e.val, Val::Live(_)) {
                        match env.r.drop {
                            DropRule::NoFloor => {}
                            DropRule::FloorAcc => self.floor = self.floor.max(e.acc),
                            _ => self.floor = self.floor.max(e.promised),
                        }
                        self.ents.retain(|x| x.0 != k);
                        // A promise to a later round outlives the tombstone, so other drops cannot preempt that round.
                        if env.r.drop == DropRule::Safe && e.promised > (Ballot { ctr: b.ctr + 1, ..b }) {
                            self.put(k, Ent { promised: e.promised, acc: ZERO, val: Val::Absent }, env.r);
                        }
                    }
                }
            }
            Body::Bulk { b, v } => {
                let acc = self.ent(k).map_or(ZERO, |e| e.acc);
                if let Some(val) = v.filter(|_| acc < b || env.r.copying == Copying::Overwrites) {
                    let promised = if env.r.copying == Copying::LowersPromise { b } else { self.promised(k).max(b) };
                    self.put(k, Ent { promised, acc: b, val }, env.r);
                }
                if self.ent(k).is_some_and(|e| e.acc == b && e.val != Val::Damaged) {
                    reply(self, Body::Has { b }, out);
                }
            }
            Body::Has { b } => self.on_has(k, m.from, b, env, out),
            Body::ListQ => {
                let keys = self.ents.iter().filter(|x| x.1.acc > ZERO).fold(0, |a, x| a | 1u16 << x.0);
                reply(self, Body::ListR { keys }, out);
            }
            Body::ListR { keys } => {
                if let Some((e, s, known)) = &mut self.pull {
                    if *e == m.epoch {
                        *s |= 1 << m.from;
                        *known |= keys;
                    }
                }
            }
            Body::Promise { b, acc, val, floor, now } => {
                let cfg = self.cfg(env);
                if let Some(i) = self.rounds.iter().position(|x| x.0 == k && x.1.b == b) {
                    if let Phase::P1(ps) = &mut self.rounds[i].1.phase {
                        if ps.iter().all(|p| p.0 != m.from) {
                            ps.push((m.from, acc, val, floor, now));
                            ps.sort();
                            let s = ps.iter().fold(0, |a, x| a | 1u16 << x.0);
                            let ahead = |v: Val| env.r.skew != 0 && v.ver() >> 4 > self.clock + env.r.skew;
                            let all = env.r.targets(k, cfg);
                            let mut aside = ps.iter().filter(|p| ahead(p.2)).fold(0, |a, x| a | 1u16 << x.0);
                            // count them if there is no quorum without them: a majority of clocks
                            // is assumed correct
                            if !env.r.sees(k, cfg, all & !aside) {
                                aside = 0;
                            }
                            let rest: Vec<_> = ps.iter().filter(|p| aside >> p.0 & 1 == 0).copied().collect();
                            let is_recent = rest.iter().any(|p| p.2 != Val::Damaged && p.1.era == self.epoch);
                            let is_seen = env.r.damage == Damage::Counts || !env.r.decided_without(k, cfg, seen(&rest), is_recent);
                            if env.r.sees(k, cfg, s & !aside) && (is_seen || s == all) {
                                *ps = rest;
                                self.phase1_done(k, env, out);
                            }
                        }
                    }
                }
            }
            Body::Accepted { b } => {
                self.on_prepared(k, b, env, out);
                if let Some(i) = self.rounds.iter().position(|x| x.0 == k && x.1.b == b) {
                    if let Phase::P2 { acks, .. } = &mut self.rounds[i].1.phase {
                        *acks |= 1 << m.from;
                        self.check_p2(k, env, out);
                    }
                }
            }
            Body::ReadR { rid, acc, val } => {
                if let Some(i) = self.rounds.iter().position(|x| x.0 == k && x.1.b == rid) {
                    if let Phase::Rd(rs) = &mut self.rounds[i].1.phase {
                        if rs.iter().all(|p| p.0 != m.from) {
                            rs.push((m.from, acc, val));
                            rs.sort();
                            self.check_read(k, env, out);
                        }
                    }
                }
            }
            Body::Conflict { b, promised } => {
                if let Some(i) = self.rounds.iter().position(|x| x.0 == k && x.1.b == b) {
                    // a duplicate of my own request produces a conflict with my own promise: ignore
                    let own = promised.era == b.era && promised.node == self.id && promised.ctr <= b.ctr + 1;
                    if !own && !matches!(self.rounds[i].1.phase, Phase::Parked) {
                        self.seen = self.seen.max(promised.ctr);
                        let mut r = self.rounds[i].1.clone();
                        Self::park(&mut r, env.r.single_tried);
                        self.rounds[i].1 = r;
                    }
                }
            }
            Body::Stale => {}
        }
    }
}
