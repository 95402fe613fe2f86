//! Objects that are written once. An acknowledged one is never lost, a refused one never appears, and
//! a query or listing that is called complete has all that it must.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::{
    clients::{Clients, Response, list_all},
    setup::random_position,
    vehicles::{SNAPSHOT_TIMEOUT, snapshot},
};
use crate::Machine;
use nomad_core::{
    model::{change::Condition, object::ObjectId, position::Spot},
    spatial::SpatialQuery,
    world::Position,
};
use nomad_node::Node;
use nomad_service::{ReadOptions, WriteOptions};

const PREFIX: &str = "once:";
/// The time that fast writes have to leave the outboxes, whose backoff reaches 30 s.
const MERGE_TIMEOUT_S: usize = 60;

#[derive(PartialEq, Eq)]
enum Kind {
    /// Created before the first fault. Even a fast query must find it.
    Initial,
    Safe,
    Fast,
}

pub struct Creates {
    clients: Arc<Clients>,
    objects: Mutex<BTreeMap<String, (Kind, Response<()>)>>,
}

impl Creates {
    /// Creates an object at each node's position, and starts the clients.
    pub async fn start(clients: &Arc<Clients>) -> Result<Arc<Self>, String> {
        let this = Arc::new(Self { clients: Arc::clone(clients), objects: Mutex::default() });
        let create = async |machine: Arc<Machine>| {
            let (id, spot) = (&this.new_id(), &Some(Spot::of(machine.config.node.position)));
            let options =
                || WriteOptions { spot: spot.clone(), ..WriteOptions::safe().when(Condition::Any) };
            clients.retry(id, |node| async move { node.put(id, "", options()).await }).await?;
            this.objects.lock().insert(id.clone(), (Kind::Initial, Response::Done(())));
            Ok::<_, String>(())
        };
        futures::future::try_join_all(clients.world.running().into_iter().map(create)).await?;
        sleep(Duration::from_secs(3)).await;
        clients.spawn(&this, 100..800, |this| async move {
            if let Some(machine) = this.clients.pick() {
                this.create_at(&machine, this.clients.world.random.chance(0.6)).await;
            }
        });
        clients.spawn(&this, 200..1_500, |this| async move {
            if let Some(machine) = this.clients.pick() {
                this.query_at(&machine).await;
            }
        });
        Ok(this)
    }

    fn new_id(&self) -> String {
        format!("{PREFIX}{}", self.clients.next_number())
    }

    pub async fn create_at(&self, machine: &Machine, is_safe: bool) {
        let (id, spot) =
            (&self.new_id(), Some(Spot::of(random_position(&self.clients.world.random))));
        let (kind, options) = if is_safe {
            (Kind::Safe, WriteOptions::safe())
        } else {
            (Kind::Fast, WriteOptions::fast())
        };
        let what = format!("{:?} create of {id}", options.mode);
        let put = |node: Arc<Node>| async move {
            node.put(id, "", WriteOptions { spot, ..options }).await.map(drop)
        };
        let response = self.clients.request_at(machine, &what, put).await;
        if matches!(&response, Response::Refused(error) if error.retry_after().is_none()) {
            self.clients.fail(format!("the only create of {id} got {response:?}"));
        }
        self.objects.lock().insert(id.clone(), (kind, response));
    }

    fn acknowledged(&self, kinds: &[Kind]) -> BTreeSet<String> {
        let objects = self.objects.lock();
        let done = objects
            .iter()
            .filter(|(_, (kind, it))| kinds.contains(kind) && matches!(it, Response::Done(())));
        done.map(|(id, _)| id.clone()).collect()
    }

    /// Runs a fast query, a safe one or a listing.
    pub async fn query_at(&self, machine: &Machine) {
        let (what, kinds): (_, &[_]) = match self.clients.world.random.below(4) {
            0 => ("a listing", &[Kind::Initial, Kind::Safe]),
            1 => ("a safe query", &[Kind::Initial, Kind::Safe]),
            _ => ("a fast query", &[Kind::Initial]),
        };
        let required = self.acknowledged(kinds);
        let query = |node: Arc<Node>| async move {
            let options = match what {
                "a listing" => return list_all(node, PREFIX).await.map(Some),
                "a safe query" => ReadOptions::safe(),
                _ => ReadOptions::fast(),
            };
            let query = SpatialQuery {
                prefix: PREFIX.into(),
                ..SpatialQuery::near(Position::default(), 1_000)
            };
            let page = node.find_spatial(query, options).await?;
            let ids = page.items.iter().map(|(_, item)| item.id.to_string()).collect();
            tracing::debug!(groups = ?page.groups, page.is_complete);
            Ok((page.is_complete && page.next.is_none()).then_some(ids))
        };
        if let Response::Done(Some(found)) = self.clients.request_at(machine, what, query).await {
            self.clients.count("complete");
            if let Some(id) = required.difference(&found).next() {
                self.clients
                    .fail(format!("{what} at {} is called complete, but lacks {id}", machine.host));
            }
        }
    }

    /// Checks a watch's snapshot. No object is being transferred for a client: it could arrive late.
    pub async fn snapshot_at(&self, machine: &Machine) {
        let watch = |node: Arc<Node>| async move {
            timeout(SNAPSHOT_TIMEOUT, snapshot(&node, PREFIX)).await
        };
        let Some(Ok(Some(found))) = machine.call(watch).await else { return };
        let found = found.into_iter().map(|(id, _)| id).collect();
        if let Some(id) = self.acknowledged(&[Kind::Initial]).difference(&found).next() {
            self.clients
                .fail(format!("a snapshot at {} is called complete, but lacks {id}", machine.host));
        }
    }

    /// Transfers some objects to a node's group, and so to one that is about to be lost.
    pub async fn transfer_some(&self, machine: &Machine) {
        let random = &self.clients.world.random;
        let Some(to) = machine.group().map(|group| group.name.clone()) else { return };
        let transfer = async |id: String| {
            sleep(random.millis(0..1_000)).await;
            let (id, to) = (ObjectId::parse(&id).unwrap(), to.as_str().into());
            machine.operate(|mut call| async move { call.admin().move_home(&id, to).await }).await;
        };
        let ids = random.sample(self.acknowledged(&[Kind::Safe, Kind::Fast]), 6);
        futures::future::join_all(ids.into_iter().map(transfer)).await;
    }

    /// Checks that a node which has left has no acknowledged write in its outbox.
    pub fn check_none_stays_at(&self, machine: &Machine) {
        if let Some(id) =
            self.acknowledged(&[Kind::Fast]).iter().find(|id| machine.has_fast_write(id))
        {
            self.clients.fail(format!("{} has left with the fast write of {id}", machine.host));
        }
    }

    pub async fn check(&self) -> Result<(), String> {
        let required = self.acknowledged(&[Kind::Initial, Kind::Safe, Kind::Fast]);
        let mut found = self.clients.list(PREFIX).await?;
        for _ in 0..MERGE_TIMEOUT_S {
            if required.is_subset(&found) {
                break;
            }
            sleep(Duration::from_secs(1)).await;
            found = self.clients.list(PREFIX).await?;
        }
        for (id, (_, response)) in &*self.objects.lock() {
            match (response, found.contains(id)) {
                (Response::Done(()), false) => {
                    return Err(format!("{id} was acknowledged, but is lost"));
                }
                (Response::Refused(error), true) => {
                    return Err(format!("{id} was refused, but exists: {error}"));
                }
                _ => {}
            }
        }
        Ok(())
    }
}
