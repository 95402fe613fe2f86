//! Clients that write through all nodes, and record what was acknowledged.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::Duration,
};

use futures::future::join_all;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IteratorRandom as _};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{
    GROUPS, MEMBERS, NODES,
    model::{Accounts, CELL_X, Model, Object, State},
};
use crate::{
    network::homes::{RETRY_TIMEOUT, put_with_retry},
    support::{
        cluster::Cluster,
        eventually,
        http::{Call, Http},
        objects::{Mode, resource_path},
    },
};

const SAFE_WRITERS: usize = 4;
const PAYERS: usize = 2;
/// The least time between a client's requests, which leaves the processor to other tests.
const PERIOD: Duration = Duration::from_millis(100);
/// A client pauses this many times as long as its request took. Otherwise the clients saturate a slow machine, whose nodes
/// then postpone the transfers that the test awaits.
const PAUSE_FACTOR: u32 = 8;
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The start of a client's last turn.
pub struct Turns(Instant);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Write {
    Create,
    Update,
    Move,
    Delete,
}

const WRITES: [Write; 4] = [Write::Create, Write::Update, Write::Move, Write::Delete];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Safe(Write),
    Fast(Write),
    Payment,
    /// A safe write found its object in another group than the one before it.
    Transfer,
    AcknowledgedBy(usize),
    NotDone,
    Unknown,
}

pub struct Load {
    /// By node. `None` while it is down.
    clients: RefCell<Vec<Option<Http>>>,
    counts: RefCell<BTreeMap<Event, u64>>,
    is_ending: Cell<bool>,
}

impl Load {
    pub fn new(cluster: &Cluster) -> Self {
        let clients = (0..NODES).map(|node| Some(cluster.node(node).http())).collect();
        Self { clients: RefCell::new(clients), counts: RefCell::default(), is_ending: false.into() }
    }

    pub fn set_client(&self, node: usize, http: Option<Http>) {
        self.clients.borrow_mut()[node] = http;
    }

    /// Runs all clients until `work` has ended and they have their last responses.
    pub async fn run_during(&self, seed: u64, work: impl Future<Output = ()>) -> Model {
        let mut seeds = SmallRng::seed_from_u64(seed);
        let mut rng = || SmallRng::from_rng(&mut seeds);
        let writers = (0..NODES + SAFE_WRITERS).map(|number| self.run_writer(number, rng()));
        let writers = join_all(writers);
        let payers = join_all((0..PAYERS).map(|number| self.run_payer(number, rng())));
        let work = async {
            work.await;
            self.is_ending.set(true);
        };
        let (objects, accounts, ()) = tokio::join!(writers, payers, work);
        Model { objects: objects.into_iter().flatten().collect(), accounts }
    }

    /// Waits for further writes in both modes, and for a transaction.
    pub async fn wait_for_writes(&self, cluster: &Cluster) {
        let events = [Event::Safe(Write::Update), Event::Fast(Write::Update), Event::Payment];
        self.wait_for(cluster, events.into()).await;
    }

    /// Waits until each kind of operation has succeeded again, and each node has served one.
    pub async fn wait_for_every_operation(&self, cluster: &Cluster) {
        let mut events = vec![Event::Payment, Event::Transfer];
        events.extend(WRITES.into_iter().flat_map(|it| [Event::Safe(it), Event::Fast(it)]));
        events.extend((0..NODES).map(Event::AcknowledgedBy));
        self.wait_for(cluster, events).await;
    }

    pub fn summary(&self) -> String {
        format!("{:?}", self.counts.borrow())
    }

    async fn wait_for(&self, cluster: &Cluster, events: Vec<Event>) {
        // With one request of each client in flight, not all of these began before this call.
        let more = SAFE_WRITERS as u64 + 1;
        let wanted: Vec<_> = events.iter().map(|event| self.count(*event) + more).collect();
        for (event, wanted) in events.into_iter().zip(wanted) {
            let is_reached = async || (self.count(event) >= wanted).then_some(());
            cluster.eventually(&format!("more of {event:?}"), RETRY_TIMEOUT, is_reached).await;
        }
    }

    fn count(&self, event: Event) -> u64 {
        self.counts.borrow().get(&event).copied().unwrap_or_default()
    }

    fn record(&self, event: Event) {
        *self.counts.borrow_mut().entry(event).or_default() += 1;
    }

    pub fn client(&self, node: usize) -> Option<Http> {
        self.clients.borrow()[node].clone()
    }

    /// The times at which a client sends its requests.
    #[expect(clippy::disallowed_methods, reason = "the nodes are real processes")]
    pub fn turns() -> Turns {
        Turns(Instant::now())
    }

    /// Waits for a client's next turn. Returns false once the load ends.
    #[expect(clippy::disallowed_methods, reason = "the nodes are real processes")]
    pub async fn next_turn(&self, turns: &mut Turns) -> bool {
        let took = turns.0.elapsed();
        sleep((PAUSE_FACTOR * took).clamp(PERIOD.saturating_sub(took), PAUSE_MAX)).await;
        turns.0 = Instant::now();
        !self.is_ending.get()
    }

    /// The first writers are fast. Each stays with one node, since only there its writes are
    /// ordered. The others are safe, and use any node.
    async fn run_writer(&self, number: usize, mut rng: SmallRng) -> Vec<Object> {
        let mode = if number < NODES { Mode::Fast } else { Mode::Safe };
        let (mut objects, mut turns) = (Vec::<Object>::new(), Self::turns());
        while self.next_turn(&mut turns).await {
            let node = if mode == Mode::Fast { number } else { rng.random_range(0..NODES) };
            let Some(http) = self.client(node) else { continue };
            let writable = (0..objects.len()).filter(|index| objects[*index].is_writable());
            let (write, index) = match (random_write(&mut rng), writable.choose(&mut rng)) {
                (Write::Create, _) | (_, None) => {
                    let id = format!("object:{number}:{}", objects.len());
                    objects.push(Object::absent(id, mode));
                    (Write::Create, objects.len() - 1)
                }
                (write, Some(index)) => (write, index),
            };
            let object = &mut objects[index];
            let next = next_state(write, object, &mut rng);
            if self.write(&http, write, object, next).await {
                self.record(if mode == Mode::Fast {
                    Event::Fast(write)
                } else {
                    Event::Safe(write)
                });
                self.record(Event::AcknowledgedBy(node));
            }
        }
        objects
    }

    /// Sends one write, and returns whether it was acknowledged.
    async fn write(
        &self,
        http: &Http,
        write: Write,
        object: &mut Object,
        next: Option<State>,
    ) -> bool {
        let mut call = request(http, write, &object.id, next.as_ref());
        if (object.mode, write) == (Mode::Safe, Write::Update) {
            // A resend leaves a record that both releases must read.
            let key = format!("{:032x}", rand::random::<u128>() | 1);
            call = call.header("nomad-request-id", key).header("nomad-resend", "1");
        }
        let response = call.header("nomad-mode", object.mode.name()).try_send().await;
        let Some(response) = response.ok().filter(|response| response.status != 504) else {
            object.uncertain = Some(next);
            self.record(Event::Unknown);
            return false;
        };
        match (object.mode, response.status) {
            // A fast write is decided on what its node sees, which may lag.
            (_, 429 | 503) | (Mode::Fast, 404) => {
                self.record(Event::NotDone);
                return false;
            }
            (Mode::Fast, 201 | 204) => {}
            (_, status) => {
                let expected = if write == Write::Create { 201 } else { 204 };
                assert_eq!(status, expected, "{write:?} of {object:?}: {}", response.text());
                let home = response.header("nomad-home");
                if object.home.replace(home.to_owned()).is_some_and(|before| before != home) {
                    self.record(Event::Transfer);
                }
            }
        }
        object.acknowledged = next;
        true
    }

    async fn run_payer(&self, number: usize, mut rng: SmallRng) -> Accounts {
        let ids = [0, 1].map(|group| format!("account:{number}:{group}"));
        // Without a position, an object stays in the group that creates it.
        for (group, id) in ids.iter().enumerate() {
            let http = self.client(group * MEMBERS).unwrap();
            put_with_retry(&http, id, "0", "safe", ("if-none-match", "*")).await.expect(201);
        }
        let mut accounts = Accounts { ids, payments: 0 };
        let mut turns = Self::turns();
        while self.next_turn(&mut turns).await {
            self.pay(&mut accounts, &mut rng).await;
        }
        accounts
    }

    /// Sends a payment until it is committed, and then repeats it. Each attempt goes to any node, so
    /// one release has to recognize the idempotency keys that the other has recorded.
    async fn pay(&self, accounts: &mut Accounts, rng: &mut SmallRng) {
        let add = |id: &str, by: i64| json!({ "increment": { "id": id, "by": by } });
        let body = json!({ "operations": [add(&accounts.ids[0], -1), add(&accounts.ids[1], 1)] });
        let key = format!("{:032x}", rng.random::<u128>() | 1);
        accounts.payments += 1;
        for is_repeat in [false, true] {
            let response = eventually("a payment with a result", RETRY_TIMEOUT, async || {
                let http = self.client(rng.random_range(0..NODES))?;
                let call = http.call("POST", "/nomad/v1/transaction").json(&body);
                let response = call.header("nomad-request-id", &key).try_send().await.ok()?;
                (![429, 503, 504].contains(&response.status)).then_some(response)
            });
            let response = response.await.ok();
            let balances = [0, 1].map(|index| &response["results"][index]["number"]);
            assert_eq!(balances, [-accounts.payments, accounts.payments], "{response}");
            assert!(!is_repeat || response["replayed"] == true, "{response}");
        }
        self.record(Event::Payment);
    }
}

/// Creates outnumber deletes, so that some objects of each stage remain to the end.
fn random_write(rng: &mut SmallRng) -> Write {
    match rng.random_range(0..20) {
        0..4 => Write::Create,
        4..10 => Write::Update,
        10..17 => Write::Move,
        _ => Write::Delete,
    }
}

/// The object's state after `write`. Every move crosses the border.
fn next_state(write: Write, object: &Object, rng: &mut SmallRng) -> Option<State> {
    let (value, y) = (format!("{:016x}", rng.random::<u64>()), rng.random_range(1.0..9.0));
    let before = object.acknowledged.clone();
    match write {
        Write::Create => Some(State { value, cell: rng.random_range(0..GROUPS), y }),
        Write::Update => before.map(|before| State { value, ..before }),
        Write::Move => before.map(|before| State { cell: (before.cell + 1) % GROUPS, y, ..before }),
        Write::Delete => None,
    }
}

fn request<'a>(http: &'a Http, write: Write, id: &str, next: Option<&State>) -> Call<'a> {
    let path = resource_path(id);
    let Some(State { value, cell, y }) = next.cloned() else { return http.call("DELETE", &path) };
    let x = CELL_X[cell];
    match write {
        Write::Create => {
            http.call("PUT", &path).header("nomad-position", format!("{x},{y}")).body(value)
        }
        Write::Move => {
            http.call("PUT", &format!("{path}/position")).json(&json!({ "x": x, "y": y }))
        }
        _ => http.call("PUT", &path).body(value),
    }
}
