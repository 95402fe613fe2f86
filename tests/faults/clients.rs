//! Workload clients. Each sends requests to any running member over any API and records the
//! responses. A failure that the API contract does not allow fails the test at once.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};
use tokio::{
    task::JoinHandle,
    time::{Duration, sleep},
};

use crate::{
    entry::{Entry, Operation, Response, State, Value},
    histories::{Addresses, AllowedStates, Clients, FastObject, Histories, member_name},
    support::{
        load::{content, parse_sequence},
        objects::{Edge, Mode, Precondition, ReadValue, RequestError, WriteOutcome, WriteResponse},
        unix_now,
    },
};

/// Number of objects in use at a time.
const SAFE_OBJECTS: usize = 10;
const FAST_OBJECTS_EACH: usize = 6;
const MIXED_OBJECTS: usize = 12;

/// A client's delay after a failed request.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Delay between fast writes: writes to one object at two nodes within the same wall-clock
/// millisecond are unordered.
const CLOCK_STEP: Duration = Duration::from_millis(2);

/// State shared by all clients.
pub struct Workload {
    /// The running members.
    pub addresses: Addresses,
    /// Histories of the safe operations.
    pub histories: Histories,
    /// The allowed final states of the fast and mixed objects.
    pub allowed: AllowedStates,
    next: AtomicU64,
    stop: AtomicBool,
    acks: AtomicU64,
}

impl Workload {
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            addresses: Addresses::default(),
            histories: Histories::new("safe"),
            allowed: AllowedStates::default(),
            next: AtomicU64::new(1),
            stop: AtomicBool::new(false),
            acks: AtomicU64::new(0),
        })
    }

    /// Stops all clients after their current request.
    pub fn stop(&self) {
        self.stop.store(true, Relaxed);
    }

    /// Returns the number of completed requests.
    pub fn acks(&self) -> u64 {
        self.acks.load(Relaxed)
    }

    fn value(&self) -> Value {
        self.next.fetch_add(1, Relaxed)
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Relaxed)
    }
}

/// Starts the given numbers of safe, fast and mixed clients.
pub fn start(
    workload: &Arc<Workload>,
    seed: u64,
    [safe, fast, mixed]: [usize; 3],
) -> Vec<JoinHandle<()>> {
    let rng = |kind: u64, number: usize| {
        SmallRng::seed_from_u64(seed.rotate_left(20) ^ (kind << 32) ^ number as u64)
    };
    let mut tasks = Vec::new();
    for number in 0..safe {
        tasks.push(tokio::spawn(safe_client(Arc::clone(workload), rng(1, number))));
    }
    for number in 0..fast {
        tasks.push(tokio::spawn(fast_client(Arc::clone(workload), rng(2, number), number)));
    }
    for number in 0..mixed {
        tasks.push(tokio::spawn(mixed_client(Arc::clone(workload), rng(3, number))));
    }
    tasks
}

/// Picks a safe client's next operation and API.
fn plan(rng: &mut SmallRng, value: Value, known: Option<&(Value, String)>) -> (Operation, Edge) {
    let any = *Edge::ALL.choose(rng).unwrap();
    match (rng.random_range(0..20), known) {
        (0..3, _) => (Operation::Create(value), any),
        (3..5, _) => (Operation::Upsert(value), Edge::Resource),
        (5..8, _) => (Operation::Replace(value), any),
        (8..11, Some((held, _))) => (Operation::Swap(*held, value), any),
        (11, Some((held, _))) => {
            (Operation::DeleteIf(*held), *[Edge::Resource, Edge::Grpc].choose(rng).unwrap())
        }
        (12, _) => (Operation::Delete, any),
        _ => (Operation::Read, any),
    }
}

fn precondition(operation: Operation, known: Option<&(Value, String)>) -> Precondition {
    let version = || Precondition::Version(known.map(|known| known.1.clone()).unwrap_or_default());
    match operation {
        Operation::Create(_) => Precondition::Absent,
        Operation::Replace(_) => Precondition::Present,
        Operation::Swap(..) | Operation::DeleteIf(_) => version(),
        Operation::Upsert(_) | Operation::Delete | Operation::Read => Precondition::Always,
    }
}

/// Returns the value that an operation writes, if any.
fn written_state(operation: Operation) -> State {
    match operation {
        Operation::Create(value) | Operation::Upsert(value) | Operation::Replace(value) => {
            Some(value)
        }
        Operation::Swap(_, value) => Some(value),
        Operation::Delete | Operation::DeleteIf(_) | Operation::Read => None,
    }
}

/// Sends safe operations of every kind on a few objects that all safe clients share. Occasionally
/// reads in a weaker mode, which must return a value that was written.
async fn safe_client(workload: Arc<Workload>, mut rng: SmallRng) {
    let mut clients = Clients::default();
    while !workload.is_stopped() {
        let Some((generation, member)) = workload.addresses.pick(&mut rng) else {
            sleep(RETRY_DELAY).await;
            continue;
        };
        let (histories, member_name) = (&workload.histories, member_name(generation.0, &member));
        let client = clients.of(generation, &member);
        let id = histories.pick(&mut rng, SAFE_OBJECTS);
        if rng.random_ratio(1, 8) {
            let mode = *[Mode::Fast, Mode::Parallel].choose(&mut rng).unwrap();
            let (edge, called_at) = (*Edge::ALL.choose(&mut rng).unwrap(), histories.now());
            let read = client.read(edge, mode, &id).await;
            histories.record_timing(called_at, false, &read);
            if let Ok(held) = read {
                histories.check_weak_read(
                    &id,
                    held.as_ref(),
                    &format!("{member_name} in mode {mode:?}"),
                );
                workload.acks.fetch_add(1, Relaxed);
            }
            continue;
        }
        let known = histories.last_known(&id);
        let (operation, edge) = plan(&mut rng, workload.value(), known.as_ref());
        let when = precondition(operation, known.as_ref());
        let writes = written_state(operation);
        if let Some(value) = writes {
            histories.record_intent(&id, value);
        }
        let called_at = histories.now();
        let ended = match (operation, writes) {
            (Operation::Read, _) => client.read(edge, Mode::Safe, &id).await.map(|held| {
                let state = histories.check_read(&id, held.as_ref(), &member_name);
                (Response::Found(state), None)
            }),
            (_, Some(value)) => {
                let bytes = content(&id, value);
                let done = client.write(edge, Mode::Safe, &id, bytes, &when).await;
                done.map(|done| {
                    let version = done.version.filter(|_| is_written(done.outcome));
                    (Response::Ended(done.outcome), version)
                })
            }
            (_, None) => {
                let done = client.delete(edge, Mode::Safe, &id, &when).await;
                done.map(|done| (Response::Ended(done.outcome), None))
            }
        };
        let returned_at = histories.now();
        let failed = ended.is_err();
        histories.record_timing(called_at, true, &ended);
        let label = format!("{edge:?} {member_name}");
        match ended {
            Ok((response, version)) => {
                if let (Some(value), Some(version)) = (writes, version) {
                    histories.record_version(&id, value, &version);
                }
                histories.record(
                    &id,
                    Entry {
                        label,
                        ..Entry::completed(operation, response, called_at, returned_at)
                    },
                );
                workload.acks.fetch_add(1, Relaxed);
            }
            // The operation definitely had no effect, so it is not part of the history.
            Err(RequestError::NotApplied(text)) => {
                let entry = Entry { returned_at, ..Entry::unknown(operation, called_at) };
                histories
                    .record_refused(&id, &Entry { label: format!("{label}: {text}"), ..entry });
            }
            Err(RequestError::Unknown(text)) => {
                let label = format!("{label}: {text}");
                histories.record(&id, Entry { label, ..Entry::unknown(operation, called_at) });
            }
        }
        if failed {
            sleep(RETRY_DELAY).await;
        }
    }
}

fn is_written(outcome: WriteOutcome) -> bool {
    matches!(outcome, WriteOutcome::Created | WriteOutcome::Replaced)
}

/// Sends sequential fast writes and deletes, each to a random member, on objects that only this
/// client writes.
async fn fast_client(workload: Arc<Workload>, mut rng: SmallRng, number: usize) {
    let mut clients = Clients::default();
    let mut turns = [0; FAST_OBJECTS_EACH];
    while !workload.is_stopped() {
        let Some((generation, member)) = workload.addresses.pick(&mut rng) else {
            sleep(RETRY_DELAY).await;
            continue;
        };
        let slot = rng.random_range(0..FAST_OBJECTS_EACH);
        let id = format!("fast/{number}-{slot}-{}", turns[slot]);
        let (edge, value, called_at) =
            (*Edge::ALL.choose(&mut rng).unwrap(), workload.value(), workload.histories.now());
        let client = clients.of(generation, &member);
        let deletes = rng.random_ratio(1, 5);
        let (state, ended) = if deletes {
            (None, client.delete(edge, Mode::Fast, &id, &Precondition::Always).await)
        } else {
            let conditions = match edge {
                Edge::Resource => {
                    [Precondition::Always, Precondition::Absent, Precondition::Present]
                }
                _ => [Precondition::Present, Precondition::Absent, Precondition::Present],
            };
            let (precondition, bytes) = (conditions.choose(&mut rng).unwrap(), content(&id, value));
            (Some(value), client.write(edge, Mode::Fast, &id, bytes, precondition).await)
        };
        workload.histories.record_timing(called_at, false, &ended);
        let full = {
            let mut fast = workload.allowed.fast.lock().unwrap();
            let fast = fast.entry(id).or_default();
            record_fast_write(fast, state, &ended, generation.0);
            fast.is_full()
        };
        if full {
            turns[slot] += 1;
        }
        match ended {
            Ok(_) => workload.acks.fetch_add(1, Relaxed),
            Err(_) => {
                sleep(RETRY_DELAY).await;
                0
            }
        };
        sleep(CLOCK_STEP).await;
    }
}

fn record_fast_write(
    fast: &mut FastObject,
    state: State,
    ended: &Result<WriteResponse, RequestError>,
    at: usize,
) {
    fast.count += 1;
    fast.sent_values.extend(state);
    match ended {
        Ok(done) if is_written(done.outcome) || done.outcome == WriteOutcome::Removed => {
            fast.acknowledged = state;
            (fast.at, fast.may_be_lost) = (Some(at), false);
        }
        // Refused on the basis of this member's local state; no effect.
        Ok(_) | Err(RequestError::NotApplied(_)) => {}
        Err(RequestError::Unknown(_)) => {
            fast.unknown.insert(state);
        }
    }
}

/// Whether a version comes from a clock that runs ahead. Its first twelve hex digits are wall-clock
/// milliseconds.
fn is_ahead(version: &str) -> bool {
    let time = i64::from_str_radix(&version[..12], 16).unwrap() / 1_000;
    time > unix_now() + 1
}

/// Writes in both modes to objects that all mixed clients share. Every write returns its version,
/// and the greatest must win.
async fn mixed_client(workload: Arc<Workload>, mut rng: SmallRng) {
    let mut clients = Clients::default();
    while !workload.is_stopped() {
        let Some((generation, member)) = workload.addresses.pick(&mut rng) else {
            sleep(RETRY_DELAY).await;
            continue;
        };
        let id = format!("mixed/{}", rng.random_range(0..MIXED_OBJECTS));
        let client = clients.of(generation, &member);
        let (mode, value) = (*Mode::WRITE_MODES.choose(&mut rng).unwrap(), workload.value());
        let (bytes, called_at) = (content(&id, value), workload.histories.now());
        let ended = client.write(Edge::Resource, mode, &id, bytes, &Precondition::Always).await;
        workload.histories.record_timing(called_at, mode == Mode::Safe, &ended);
        let failed = ended.is_err();
        {
            let mut mixed = workload.allowed.mixed.lock().unwrap();
            let mixed = mixed.entry(id).or_default();
            match ended {
                // By rule 23, the write gets a new version once that node's clock is correct again.
                Ok(WriteResponse { version: Some(version), .. }) if is_ahead(&version) => {
                    mixed.unknown.insert(value);
                    workload.acks.fetch_add(1, Relaxed);
                }
                Ok(WriteResponse { version: Some(version), .. }) => {
                    let other = mixed.acknowledged.insert(version.clone(), (value, generation.0));
                    assert_eq!(other, None, "the version {version} was assigned twice");
                    workload.acks.fetch_add(1, Relaxed);
                }
                Ok(done) => panic!("no version: {done:?}"),
                Err(RequestError::NotApplied(_)) => {}
                Err(RequestError::Unknown(_)) => {
                    mixed.unknown.insert(value);
                }
            }
        }
        if failed {
            sleep(RETRY_DELAY).await;
        }
        // No mode may return a torn value.
        let mode = *Mode::ALL.choose(&mut rng).unwrap();
        let id = format!("mixed/{}", rng.random_range(0..MIXED_OBJECTS));
        if let Ok(Some(ReadValue { value, .. })) = client.read(Edge::Grpc, mode, &id).await {
            parse_sequence(&id, &value);
            workload.acks.fetch_add(1, Relaxed);
        }
    }
}
