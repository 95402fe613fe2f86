//! Safe increments, creates, deletes, transactions, reports and erasures at chosen nodes, and the check of their results.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures::future::{join_all, try_join_all};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{
    fixture::replicas_among,
    fleet::{Fleet, INSIDE, OUTSIDE},
    oracle::{Found, Oracle, Write, Writes},
};
use crate::{
    Machine, World,
    fault_sim::{
        clients::{Clients, Response, number_in},
        scenario::seconds,
    },
    network::HostId,
};
use nomad_core::{
    group::table::GroupTable,
    model::{edit::Increment, object::Object},
    read::conflict::ConflictCause,
};
use nomad_node::{Node, Transaction};
use nomad_service::{ReadOptions, ServiceCall, ServiceError, WriteOptions};

const COUNTERS: usize = 5;
const VANS: usize = 3;
const PAIRS: usize = 2;
const NOTE_PREFIX: &str = "note:";
/// How often a read is tried in a settled network, once a second.
const ATTEMPTS_MAX: usize = 60;
const CONFLICTS_MAX: usize = 1_000;

/// The circumstances in which the manual admits a conflict. They last until the next check.
#[derive(Default)]
pub struct Exposure {
    /// Nodes that may act for another standalone group than the others do.
    pub diverged: BTreeSet<HostId>,
    pub absence: Option<Absence>,
}

/// Members that are away. An object with two replicas among them has lost its majority.
pub struct Absence {
    pub members: Vec<Arc<Machine>>,
    /// The table of their group, before they went away.
    pub table: Arc<GroupTable>,
}

impl Exposure {
    fn is_forced(&self, id: &str) -> bool {
        self.absence.as_ref().is_some_and(|it| replicas_among(&it.members, id, &it.table) >= 2)
    }
}

pub struct Workload {
    pub clients: Arc<Clients>,
    fleet: Fleet,
    pub oracle: Mutex<Oracle>,
    pub exposure: Mutex<Exposure>,
}

impl Workload {
    pub fn new(world: &World) -> Self {
        let clients = Clients::new(world);
        Self {
            fleet: Fleet::new(&clients),
            clients,
            oracle: Mutex::default(),
            exposure: Mutex::default(),
        }
    }

    /// Sends `count` random requests to some of the machines, at random times within `spread_ms`.
    pub async fn write(&self, machines: &[Arc<Machine>], count: usize, spread_ms: u64) {
        let random = &self.clients.world.random;
        let write = async |_: usize| {
            sleep(random.millis(0..spread_ms)).await;
            let at = random.pick(machines).unwrap();
            match random.below(10) {
                0..5 => self.increment(at, &format!("counter:{}", random.below(COUNTERS))).await,
                5..7 => self.create(at, &self.new_note()).await,
                7 => self.delete(at, 1).await,
                _ => self.pay(at, random.below(PAIRS)).await,
            }
        };
        let drive = async |_: usize| {
            sleep(random.millis(0..spread_ms)).await;
            self.drive(random.pick(machines).unwrap(), &format!("van:{}", random.below(VANS)))
                .await;
        };
        tokio::join!(join_all((0..count).map(write)), join_all((0..count / 2).map(drive)));
    }

    /// Reports a position, or erases one. An erasure also stores the pending positions in their segment.
    async fn drive(&self, at: &Machine, van: &str) {
        let random = &self.clients.world.random;
        match random.pick(&self.fleet.past_times(van)).filter(|_| random.chance(0.3)) {
            Some(&time) => self.fleet.erase(at, van, time, time).await,
            None => self.fleet.report(at, van, *random.pick(&[INSIDE, OUTSIDE]).unwrap()).await,
        }
    }

    /// Erases one position of each vehicle.
    pub async fn erase(&self, at: &Machine) {
        let erase = async |number: usize| {
            let van = format!("van:{number}");
            if let Some(&time) = self.clients.world.random.pick(&self.fleet.past_times(&van)) {
                self.fleet.erase(at, &van, time, time).await;
            }
        };
        join_all((0..VANS).map(erase)).await;
    }

    pub fn new_note(&self) -> String {
        format!("{NOTE_PREFIX}{}", self.clients.next_number())
    }

    fn begin_write(&self, at: &Machine, id: &str) -> Option<Write> {
        let exposure = self.exposure.lock();
        let mut oracle = self.oracle.lock();
        if exposure.diverged.contains(&at.host) || exposure.is_forced(id) {
            oracle.admit_conflict(id);
        }
        oracle.begin_write(id)
    }

    fn end_write(&self, at: &Machine, id: &str, write: Write, response: &Response<Option<Writes>>) {
        tracing::debug!(at = %at.host, write = write.bit.trailing_zeros(), ?response, "{id}");
        let result = self.oracle.lock().end_write(id, write, response);
        result.unwrap_or_else(|failure| self.clients.fail(failure));
    }

    async fn increment(&self, at: &Machine, id: &str) {
        let Some(write) = self.begin_write(at, id) else { return };
        let request = |node: Arc<Node>| async move {
            let result = node.increment(id, Increment::by(write.bit), WriteOptions::safe()).await;
            result.map(|(value, _)| Some(value))
        };
        let response = self.clients.request_at(at, id, request).await;
        self.end_write(at, id, write, &response);
    }

    pub async fn create(&self, at: &Machine, id: &str) {
        let Some(write) = self.begin_write(at, id) else { return };
        let request = |node: Arc<Node>| async move {
            node.put(id, write.bit.to_string(), WriteOptions::safe()).await.map(|_| None)
        };
        let response = self.clients.request_at(at, id, request).await;
        self.end_write(at, id, write, &response);
    }

    /// Deletes up to `count` notes. No note is created again.
    pub async fn delete(&self, at: &Machine, count: usize) {
        let notes = self.oracle.lock().existing(NOTE_PREFIX);
        let delete = async |id: &String| {
            let request = |node: Arc<Node>| async move {
                node.delete(id, WriteOptions::safe()).await.map(drop)
            };
            let response = self.clients.request_at(at, id, request).await;
            tracing::debug!(at = %at.host, ?response, "delete of {id}");
            self.oracle.lock().end_delete(id, &response);
        };
        join_all(self.clients.world.random.sample(notes, count).iter().map(delete)).await;
    }

    /// Adds the same write to both objects of a pair, in one transaction.
    async fn pay(&self, at: &Machine, pair: usize) {
        let ids = pair_ids(pair);
        let writes = ids.each_ref().map(|id| self.begin_write(at, id));
        let [Some(first), Some(second)] = writes else { return };
        self.oracle.lock().add_pair(ids.clone());
        let payment = Transaction::new()
            .increment(&ids[0], Increment::by(first.bit))
            .increment(&ids[1], Increment::by(second.bit));
        let request =
            |node: Arc<Node>| async move { node.transaction(payment).await.map(|_| None) };
        let response = self.clients.request_at(at, &ids[0], request).await;
        self.end_write(at, &ids[0], first, &response);
        self.end_write(at, &ids[1], second, &response);
    }

    /// Reads every object, track and event and the lost-and-found of a settled network, and checks them.
    pub async fn check(&self) -> Result<(), String> {
        self.check_objects().await?;
        for members in self.clients.world.groups().into_values() {
            let read = async || members[0].operate(outdated_segments).await;
            for segment in retry("the lost-and-found", read).await? {
                self.fleet.admit_reported(&segment);
            }
        }
        self.fleet.check().await?;
        self.clients.result()
    }

    async fn check_objects(&self) -> Result<(), String> {
        self.clients.result()?;
        let ids = self.oracle.lock().ids();
        let served = try_join_all(ids.iter().map(|id| self.read(id))).await?;
        let losers = self.read_lost_and_found().await?;
        let exposure = std::mem::take(&mut *self.exposure.lock());
        let mut oracle = self.oracle.lock();
        ids.iter().filter(|id| exposure.is_forced(id)).for_each(|id| oracle.admit_conflict(id));
        let found = ids.into_iter().zip(served).map(|(id, served)| {
            let of_object = || losers.iter().filter(|loser| loser.id == id);
            let retained = of_object().filter_map(|it| it.value).fold(0, |all, it| all | it);
            let has_retained_delete = of_object().any(|it| it.value.is_none());
            (id, Found { served, retained, has_retained_delete })
        });
        let mut found: BTreeMap<_, _> = found.collect();
        // A forced change can lose a commit, and the group then releases the secondary's lock.
        for [primary, secondary] in
            (0..PAIRS).map(pair_ids).filter(|ids| exposure.is_forced(&ids[0]))
        {
            let Some(Found { served, retained, .. }) = found.get(&primary).copied() else {
                continue;
            };
            found
                .entry(secondary.clone())
                .and_modify(|it| it.retained |= served.unwrap_or(0) | retained);
            oracle.admit_conflict(&secondary);
        }
        let losers = oracle.check(&found)?;
        (0..losers).for_each(|_| self.clients.count("in the lost-and-found"));
        Ok(())
    }

    async fn read(&self, id: &str) -> Result<Option<Writes>, String> {
        let world = &self.clients.world;
        let object = retry(id, async || {
            let at = world.random.sample(world.running(), 1).pop()?;
            at.call(|node| async move { node.get(id, ReadOptions::safe()).await }).await
        });
        Ok(object.await?.map(|object| number_in(&object.value)))
    }

    /// Returns the entries in the lost-and-found of all groups.
    pub async fn read_lost_and_found(&self) -> Result<Vec<Loser>, String> {
        let mut all = Vec::new();
        for members in self.clients.world.groups().into_values() {
            let read = async || members[0].operate(losers).await;
            all.extend(retry("the lost-and-found", read).await?);
        }
        Ok(all)
    }
}

/// Returns the primary and the secondary of a pair's transactions.
fn pair_ids(pair: usize) -> [String; 2] {
    ["a", "b"].map(|side| format!("pair:{pair}:{side}"))
}

/// An entry in the lost-and-found.
#[derive(Debug, PartialEq, Eq)]
pub struct Loser {
    pub id: String,
    /// `None` for a delete.
    pub value: Option<Writes>,
}

pub async fn losers(mut call: ServiceCall) -> Result<Vec<Loser>, ServiceError> {
    let mut losers = Vec::new();
    for (key, _) in call.admin().conflicts(None, CONFLICTS_MAX).await?.items {
        if let Some((conflict, object)) = call.admin().conflict(&key).await?
            && !["van:", "site:", "history:"].iter().any(|it| conflict.id.as_str().starts_with(it))
        {
            tracing::debug!(?conflict, "in the lost-and-found");
            let value = object.map(|object| number_in(&object.value));
            losers.push(Loser { id: conflict.id.to_string(), value });
        }
    }
    Ok(losers)
}

/// Returns the segments that rule 28 has reported, because their home had none and may have erased them.
async fn outdated_segments(mut call: ServiceCall) -> Result<Vec<Object>, ServiceError> {
    let mut segments = Vec::new();
    for (key, _) in call.admin().conflicts(None, CONFLICTS_MAX).await?.items {
        if let Some((conflict, Some(object))) = call.admin().conflict(&key).await?
            && conflict.cause == ConflictCause::Outdated
            && conflict.id.as_str().starts_with("history:")
        {
            segments.push(Object { id: conflict.id, ..object });
        }
    }
    Ok(segments)
}

pub async fn retry<T>(
    what: &str,
    read: impl AsyncFn() -> Option<Result<T, ServiceError>>,
) -> Result<T, String> {
    let mut failure = String::new();
    for _ in 0..ATTEMPTS_MAX {
        match read().await {
            Some(Ok(value)) => return Ok(value),
            Some(Err(error)) => failure = error.to_string(),
            None => {}
        }
        seconds(1).await;
    }
    Err(format!("unreadable: {what}: {failure}"))
}
