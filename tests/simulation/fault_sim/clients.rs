//! What all clients of a run share: the choice of a node, the order of events, and the failures.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::{OwnedRwLockWriteGuard, RwLock},
    time::sleep,
};

use crate::{Machine, World, network::HostId};
use nomad_core::network::NetworkId;
use nomad_node::Node;
use nomad_service::{ErrorKind, ServiceError};

/// How often a request is tried while there are no faults, once a second.
const ATTEMPTS_MAX: usize = 90;

#[derive(Debug)]
pub enum Response<T> {
    Done(T),
    /// The node says that nothing was done.
    Refused(ServiceError),
    Unknown,
}

pub struct Clients {
    pub world: World,
    network: Option<NetworkId>,
    /// Each step of a client holds it for reading. It is `true` once they have stopped.
    is_stopped: Arc<RwLock<bool>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The hosts whose nodes have been in the network. A new node may found another one first.
    joined: BTreeSet<HostId>,
    last_number: u64,
    counts: BTreeMap<&'static str, u64>,
    failure: Option<String>,
}

impl Clients {
    pub fn new(world: &World) -> Arc<Self> {
        let network = world.running()[0].network_table().map(|table| table.network());
        let joined = world.running().iter().map(|machine| machine.host).collect();
        let state = Mutex::new(State { joined, ..State::default() });
        Arc::new(Self { world: world.clone(), network, is_stopped: Arc::default(), state })
    }

    /// Returns a number that is greater than all earlier ones.
    pub fn next_number(&self) -> u64 {
        let mut state = self.state.lock();
        state.last_number += 1;
        state.last_number
    }

    pub fn count(&self, kind: &'static str) {
        *self.state.lock().counts.entry(kind).or_default() += 1;
    }

    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.state.lock().counts.clone()
    }

    /// Records a violated guarantee.
    pub fn fail(&self, failure: String) {
        tracing::error!(failure);
        self.state
            .lock()
            .failure
            .get_or_insert(format!("at {:?}, {failure}", self.world.elapsed()));
    }

    pub fn result(&self) -> Result<(), String> {
        self.state.lock().failure.clone().map_or(Ok(()), Err)
    }

    /// Runs `step` again and again after a pause, until the clients stop.
    pub fn spawn<S: Send + Sync + 'static, F: Future<Output = ()> + Send + 'static>(
        self: &Arc<Self>,
        client: &Arc<S>,
        pause_ms: Range<u64>,
        step: impl Fn(Arc<S>) -> F + Send + 'static,
    ) {
        let (this, client) = (Arc::clone(self), Arc::clone(client));
        tokio::spawn(async move {
            loop {
                sleep(this.world.random.millis(pause_ms.clone())).await;
                let is_stopped = this.is_stopped.read().await;
                if *is_stopped {
                    return;
                }
                let next = step(Arc::clone(&client));
                next.await;
            }
        });
    }

    /// Waits for the requests in flight. No client begins another until the result is dropped.
    pub async fn pause(&self) -> OwnedRwLockWriteGuard<bool> {
        Arc::clone(&self.is_stopped).write_owned().await
    }

    pub async fn stop(&self) {
        *self.pause().await = true;
    }

    /// Returns whether a node is, or has been, in the network.
    pub fn has_joined(&self, machine: &Machine) -> bool {
        let is_listed = || {
            let (group, table) = (machine.group()?, machine.network_table()?);
            Some(Some(table.network()) == self.network && table.is_live(&group.name))
        };
        let joined = &mut self.state.lock().joined;
        joined.contains(&machine.host) || (is_listed() == Some(true) && joined.insert(machine.host))
    }

    /// Returns a random machine whose node runs and has joined.
    pub fn pick(&self) -> Option<Arc<Machine>> {
        let mut machines = self.world.running();
        machines.retain(|machine| self.has_joined(machine));
        self.world.random.pick(&machines).cloned()
    }

    /// Sends a request to a random node. `what` is for the log.
    pub async fn request<T, F>(
        &self,
        what: &str,
        request: impl FnOnce(Arc<Node>) -> F,
    ) -> Response<T>
    where
        F: Future<Output = Result<T, ServiceError>>,
    {
        match self.pick() {
            Some(machine) => self.request_at(&machine, what, request).await,
            None => Response::Unknown,
        }
    }

    pub async fn request_at<T, F>(
        &self,
        machine: &Machine,
        what: &str,
        request: impl FnOnce(Arc<Node>) -> F,
    ) -> Response<T>
    where
        F: Future<Output = Result<T, ServiceError>>,
    {
        let (began, result) = (self.world.elapsed(), machine.call(request).await);
        let error = result.as_ref().map(|result| result.as_ref().err().map(ToString::to_string));
        tracing::debug!(at = %machine.host, ?began, ?error, "{what}");
        let (kind, response) = match result {
            Some(Ok(value)) => ("succeeded", Response::Done(value)),
            Some(Err(error)) => match error.kind() {
                ErrorKind::Missing | ErrorKind::Exists | ErrorKind::Unmet => {
                    ("unmet", Response::Refused(error))
                }
                ErrorKind::Unavailable | ErrorKind::Busy => {
                    ("unavailable", Response::Refused(error))
                }
                ErrorKind::OutcomeUnknown => ("unknown", Response::Unknown),
                _ => {
                    self.fail(format!("{what} at {} has failed: {error}", machine.host));
                    ("unknown", Response::Unknown)
                }
            },
            None => ("unknown", Response::Unknown),
        };
        self.count(kind);
        response
    }

    /// Repeats an idempotent request until it succeeds.
    pub async fn retry<T, F>(
        &self,
        what: &str,
        request: impl Fn(Arc<Node>) -> F,
    ) -> Result<T, String>
    where
        F: Future<Output = Result<T, ServiceError>>,
    {
        let mut last = "its outcome is unknown".to_owned();
        for _ in 0..ATTEMPTS_MAX {
            match self.request(what, &request).await {
                Response::Done(value) => return Ok(value),
                Response::Refused(error) => last = error.to_string(),
                Response::Unknown => {}
            }
            sleep(Duration::from_secs(1)).await;
        }
        Err(format!("{what} still fails without faults: {last}"))
    }

    /// Returns the ids with a prefix in the whole network.
    pub async fn list(&self, prefix: &str) -> Result<BTreeSet<String>, String> {
        self.retry("the final listing", |node| list_all(node, prefix)).await
    }
}

pub async fn list_all(node: Arc<Node>, prefix: &str) -> Result<BTreeSet<String>, ServiceError> {
    let (mut ids, mut after) = (BTreeSet::new(), None::<String>);
    loop {
        let page = node.list_network(prefix, after.as_deref(), 50).await?;
        ids.extend(page.items.iter().map(|item| item.id.to_string()));
        after = page.next.map(|id| id.to_string());
        if after.is_none() {
            return Ok(ids);
        }
    }
}

/// Returns the number that is an object's value.
pub fn number_in(value: &[u8]) -> i64 {
    str::from_utf8(value).unwrap().parse().unwrap()
}
