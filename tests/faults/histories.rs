//! Records every request and response, and tracks the members' addresses. Histories of safe
//! operations go to the linearizability checker; for objects with fast writes, the allowed final
//! states are recorded.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard},
    time::{Duration, Instant},
};

use rand::{RngExt as _, rngs::SmallRng, seq::IteratorRandom as _};

use crate::{
    entry::{Entry, NEVER, State, Value, check, format_history},
    linearizability::Verdict,
    support::{
        cluster::{Cluster, short},
        instant_now,
        load::parse_sequence,
        objects::{Client, Member, ReadValue, RequestError},
    },
};

/// An object is rotated out after this many operations or unknown outcomes. Histories stay short
/// enough to check, and writes acknowledged early must survive all later faults.
const OPERATIONS_MAX: usize = 90;
const UNKNOWN_MAX: usize = 4;

/// A member's number and the generation of its process.
pub type Generation = (usize, u64);

/// The running members, each with its generation.
#[derive(Default)]
pub struct Addresses(Mutex<Generations>);

#[derive(Default)]
struct Generations {
    count: u64,
    now: BTreeMap<usize, (u64, Member)>,
}

impl Addresses {
    /// Syncs with the cluster. A new or restarted member gets a new generation.
    pub fn update(&self, cluster: &Cluster) {
        let mut guard = self.0.lock().unwrap();
        let Generations { count, now: known } = &mut *guard;
        let running = cluster.members();
        known.retain(|number, (_, member)| {
            running.get(number).is_some_and(|now| now.rest == member.rest && now.id == member.id)
        });
        for (number, member) in running {
            known.entry(number).or_insert_with(|| {
                *count += 1;
                (*count, member)
            });
        }
    }

    /// Adds an extra target for clients, until the next [`update`](Self::update).
    pub fn add(&self, number: usize, member: Member) {
        let mut guard = self.0.lock().unwrap();
        guard.count += 1;
        let generation = guard.count;
        guard.now.insert(number, (generation, member));
    }

    /// Stops clients from sending to this member.
    pub fn forget(&self, number: usize) {
        self.0.lock().unwrap().now.remove(&number);
    }

    /// Picks a random member; `None` while none runs.
    pub fn pick(&self, rng: &mut SmallRng) -> Option<(Generation, Member)> {
        let guard = self.0.lock().unwrap();
        let (number, (generation, member)) = guard.now.iter().choose(rng)?;
        Some(((*number, *generation), member.clone()))
    }
}

/// One worker's connections, one per member.
#[derive(Default)]
pub struct Clients(BTreeMap<usize, (u64, Client)>);

impl Clients {
    /// Returns the client for a member, reconnecting if its generation has changed.
    pub fn of(&mut self, (number, generation): Generation, member: &Member) -> &mut Client {
        let fresh = || (generation, Client::of(member));
        let held = self.0.entry(number).or_insert_with(fresh);
        if held.0 != generation {
            *held = fresh();
        }
        &mut held.1
    }
}

/// One object whose safe operations are recorded.
#[derive(Default)]
struct ObjectHistory {
    entries: Vec<Entry>,
    unknown: usize,
    /// The values that clients sent, and when.
    sent_values: BTreeMap<Value, u64>,
    /// The version of each value that was seen. A value never has two versions.
    versions: BTreeMap<Value, String>,
    /// The member at which each value's version was first seen.
    first_seen: BTreeMap<Value, String>,
    /// The value that a client last observed.
    last: Option<Value>,
    /// Operations that definitely had no effect. Their values must never be read.
    refused: Vec<String>,
}

/// The safe objects, and which object of each slot is in use.
#[derive(Default)]
struct SafeObjects {
    rotations: BTreeMap<usize, usize>,
    records: BTreeMap<String, ObjectHistory>,
}

/// The timing and outcome of one request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timing {
    /// Invocation time, relative to the start of the test.
    pub at: Duration,
    pub duration: Duration,
    pub is_safe: bool,
    /// Whether there was no response, or a refusal unrelated to the object's state.
    pub failed: bool,
    /// The error, if it failed.
    pub error: String,
}

/// All requests and responses.
pub struct Histories {
    origin: Instant,
    prefix: &'static str,
    safe: Mutex<SafeObjects>,
    timings: Mutex<Vec<Timing>>,
}

impl Histories {
    /// Starts empty. The ids of safe objects begin with `prefix`.
    pub fn new(prefix: &'static str) -> Self {
        let safe = Mutex::default();
        Self { origin: instant_now(), prefix, safe, timings: Mutex::default() }
    }

    /// Returns the nanoseconds since the start of the test.
    pub fn now(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_nanos()).unwrap()
    }

    fn safe(&self) -> MutexGuard<'_, SafeObjects> {
        self.safe.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Picks one of the `count` safe objects currently in use.
    pub fn pick(&self, rng: &mut SmallRng, count: usize) -> String {
        let mut guard = self.safe();
        let SafeObjects { rotations, records } = &mut *guard;
        let slot = rng.random_range(0..count);
        let turn = rotations.entry(slot).or_default();
        let mut name = format!("{}/{slot}-{turn}", self.prefix);
        let record = records.entry(name.clone()).or_default();
        if record.entries.len() >= OPERATIONS_MAX || record.unknown >= UNKNOWN_MAX {
            *turn += 1;
            name = format!("{}/{slot}-{turn}", self.prefix);
            records.entry(name.clone()).or_default();
        }
        name
    }

    /// Returns the object's last observed value and its version.
    pub fn last_known(&self, id: &str) -> Option<(Value, String)> {
        let guard = self.safe();
        let record = guard.records.get(id)?;
        let value = record.last?;
        Some((value, record.versions.get(&value)?.clone()))
    }

    /// Records that `value` is about to be written.
    pub fn record_intent(&self, id: &str, value: Value) {
        let now = self.now();
        self.safe().records.entry(id.to_owned()).or_default().sent_values.insert(value, now);
    }

    /// Records an operation that completed or whose outcome is unknown.
    pub fn record(&self, id: &str, entry: Entry) {
        let mut guard = self.safe();
        let record = guard.records.entry(id.to_owned()).or_default();
        record.unknown += usize::from(entry.returned_at == NEVER);
        record.entries.push(entry);
    }

    /// Records an operation that definitely had no effect.
    pub fn record_refused(&self, id: &str, entry: &Entry) {
        self.safe().records.entry(id.to_owned()).or_default().refused.push(entry.to_string());
    }

    /// Checks a fast or parallel read: some client must have sent these bytes. The version is not
    /// checked, since one replica may return a value that is not yet, or never, chosen.
    pub fn check_weak_read(&self, id: &str, held: Option<&ReadValue>, member_name: &str) {
        let Some(held) = held else { return };
        let value = parse_sequence(id, &held.value);
        let now = self.now();
        let guard = self.safe();
        let sent_at = guard.records.get(id).and_then(|record| record.sent_values.get(&value));
        let was_sent = sent_at.is_some_and(|at| *at <= now);
        assert!(was_sent, "{id} holds {value} at {member_name}, which no client has written");
    }

    /// Checks a safe read: some client must have sent exactly these bytes, and they must have the
    /// same version at every member.
    pub fn check_read(&self, id: &str, held: Option<&ReadValue>, member_name: &str) -> State {
        let held = held?;
        let value = parse_sequence(id, &held.value);
        let now = self.now();
        let mut guard = self.safe();
        let record = guard.records.entry(id.to_owned()).or_default();
        let was_sent = record.sent_values.get(&value).is_some_and(|at| *at <= now);
        assert!(was_sent, "{id} holds {value} at {member_name}, which no client has written");
        let version = record.versions.entry(value).or_insert_with(|| held.version.clone());
        let first_seen = record.first_seen.entry(value).or_insert_with(|| member_name.to_owned());
        assert_eq!(
            *version, held.version,
            "{id}: two versions of the value {value}, at {member_name} after {first_seen}"
        );
        record.last = Some(value);
        Some(value)
    }

    /// Records the version that a write returned.
    pub fn record_version(&self, id: &str, value: Value, version: &str) {
        let mut guard = self.safe();
        let record = guard.records.entry(id.to_owned()).or_default();
        let known = record.versions.entry(value).or_insert_with(|| version.to_owned());
        let first_seen = record.first_seen.entry(value).or_insert_with(|| "its writer".to_owned());
        assert_eq!(
            *known, version,
            "{id}: two versions of the value {value}, written after {first_seen}"
        );
        record.last = Some(value);
    }

    /// Records the timing of a finished request.
    pub fn record_timing<T>(&self, called_at: u64, is_safe: bool, ended: &Result<T, RequestError>) {
        let (failed, error) = (ended.is_err(), ended.as_ref().err());
        let error = error.map(|failed| format!("{failed:?}")).unwrap_or_default();
        let (at, duration) =
            (Duration::from_nanos(called_at), Duration::from_nanos(self.now() - called_at));
        self.timings.lock().unwrap().push(Timing { at, duration, is_safe, failed, error });
    }

    pub fn timings(&self) -> Vec<Timing> {
        self.timings.lock().unwrap().clone()
    }

    /// Returns the ids of all safe objects.
    pub fn ids(&self) -> Vec<String> {
        self.safe().records.keys().cloned().collect()
    }

    /// Asserts that every history of safe operations is linearizable, and returns a summary.
    #[track_caller]
    pub fn assert_linearizable(&self, seed: u64) -> String {
        let guard = self.safe();
        let (mut operations, mut unknown, mut longest) = (0, 0, 0);
        for (id, record) in &guard.records {
            operations += record.entries.len();
            unknown += record.unknown;
            longest = longest.max(record.entries.len());
            match check(&record.entries) {
                Verdict::Linearizable => {}
                Verdict::NotLinearizable => {
                    let ObjectHistory { versions, refused, .. } = record;
                    panic!(
                        "NOMAD_SEED={seed}: {id} is not linearizable\n{}\nrefused, and never to be seen:\n{}\nversions {versions:?}",
                        format_history(&record.entries),
                        refused.join("\n")
                    )
                }
                Verdict::GaveUp => panic!(
                    "NOMAD_SEED={seed}: {id}: {} operations, {} of them unknown, are too many to check",
                    record.entries.len(),
                    record.unknown
                ),
            }
        }
        format!(
            "{} safe objects, {operations} operations, {unknown} of unknown outcome, at most {longest} on one: linearizable",
            guard.records.len()
        )
    }
}

/// The allowed final states of an object with a single sequential fast writer.
#[derive(Debug, Clone, Default)]
pub struct FastObject {
    /// The last acknowledged state, which is final unless a write of unknown outcome took effect.
    pub acknowledged: State,
    /// The states that writes of unknown outcome may produce at any time.
    pub unknown: BTreeSet<State>,
    /// The member that acknowledged last.
    pub at: Option<usize>,
    /// Whether that member lost its disk afterwards.
    pub may_be_lost: bool,
    /// All values that were ever sent.
    pub sent_values: BTreeSet<Value>,
    /// Number of writes.
    pub count: usize,
}

impl FastObject {
    /// Whether the object should be rotated out.
    pub fn is_full(&self) -> bool {
        self.count >= OPERATIONS_MAX || self.unknown.len() >= UNKNOWN_MAX
    }

    /// Whether `state` is an allowed final state.
    pub fn may_hold(&self, state: State) -> bool {
        let lost = self.may_be_lost && state.is_none_or(|value| self.sent_values.contains(&value));
        lost || state == self.acknowledged || self.unknown.contains(&state)
    }
}

/// The writes to an object that many clients write in every mode.
#[derive(Debug, Clone, Default)]
pub struct MixedObject {
    /// The versions that were acknowledged, with their values and the members that acknowledged them.
    pub acknowledged: BTreeMap<String, (Value, usize)>,
    /// Values of writes with an unknown outcome.
    pub unknown: BTreeSet<Value>,
    /// Members that lost their disks: a fast write that one of them acknowledged may be lost.
    pub lost_at: BTreeSet<usize>,
}

/// The allowed final states of the objects that get fast writes.
#[derive(Default)]
pub struct AllowedStates {
    /// Objects with a single writer.
    pub fast: Mutex<BTreeMap<String, FastObject>>,
    /// Objects with many writers.
    pub mixed: Mutex<BTreeMap<String, MixedObject>>,
}

impl AllowedStates {
    /// Records that a member lost its disk, including its outbox.
    pub fn disk_lost(&self, number: usize) {
        for fast in self.fast.lock().unwrap().values_mut() {
            fast.may_be_lost |= fast.at == Some(number);
        }
        for mixed in self.mixed.lock().unwrap().values_mut() {
            mixed.lost_at.insert(number);
        }
    }
}

/// Formats a member for messages.
pub fn member_name(number: usize, member: &Member) -> String {
    format!("node {number} ({})", short(&member.id))
}
