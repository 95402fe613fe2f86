//! Objects that are created, moved, transferred and deleted in mode `safe`. A query, a listing or a watch's
//! snapshot that is called complete shows no deleted object and no former position.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::{
    clients::{Clients, Response, list_all},
    setup::random_position,
};
use crate::network::HostId;
use nomad_core::{
    model::{object::ObjectId, position::Spot},
    spatial::SpatialQuery,
    watch::{Selector, WatchEvent, WatchSpec},
    world::Position,
};
use nomad_node::Node;
use nomad_service::{ReadOptions, ServiceError, WriteOptions};

const PREFIX: &str = "vehicle:";
/// The number of objects that exist at a time. Each has one client.
const CLIENTS: usize = 3;
pub const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(3);
/// A snapshot of objects that the node already follows lacks the reports that are in transit. After a
/// feed's timeout, they have arrived or the watch is degraded.
const REPORT_DELAY_MAX: Duration = Duration::from_secs(3);
/// The time after the start of a snapshot at which its node follows the objects no longer.
const FOLLOWED_FOR: Duration = Duration::from_secs(15);

/// The objects of a result; a listing has no positions.
type Found = Vec<(String, Option<Position>)>;

/// Times are from [`Clients::next_number`].
#[derive(Default)]
struct Vehicle {
    /// Each position that was sent, and when a later move or the delete was acknowledged. One whose
    /// own outcome is unknown may take effect at any time.
    positions: Vec<(Position, Option<u64>)>,
    /// The index of the last acknowledged position.
    current: Option<usize>,
    deleted_at: Option<u64>,
}

pub struct Vehicles {
    clients: Arc<Clients>,
    vehicles: Mutex<BTreeMap<String, Vehicle>>,
    /// When each node last began a snapshot.
    snapshots: Mutex<BTreeMap<HostId, Duration>>,
}

impl Vehicles {
    pub fn start(clients: &Arc<Clients>) -> Arc<Self> {
        let (vehicles, snapshots) = Default::default();
        let this = Arc::new(Self { clients: Arc::clone(clients), vehicles, snapshots });
        for _ in 0..CLIENTS {
            let own = Arc::new((Arc::clone(&this), Mutex::new(None)));
            clients.spawn(&own, 100..1_200, |own| async move {
                let id = own.1.lock().take();
                let id = own.0.step(id).await;
                *own.1.lock() = id;
            });
        }
        clients.spawn(&this, 200..1_500, |this| async move {
            let kind = this.clients.world.random.below(3);
            this.query(kind).await;
        });
        this
    }

    /// Takes the next step with an object, or creates one. Returns the object to go on with.
    async fn step(&self, id: Option<String>) -> Option<String> {
        let Some(id) = id else {
            let id = format!("{PREFIX}{}", self.clients.next_number());
            return self.set_position(&id, true).await.then_some(id);
        };
        match self.clients.world.random.below(6) {
            0 | 1 => _ = self.set_position(&id, false).await,
            2..5 => self.transfer(&id).await,
            _ if self.delete(&id).await => return None,
            _ => {}
        }
        Some(id)
    }

    /// Creates or moves an object. Returns whether that was acknowledged.
    async fn set_position(&self, id: &str, is_new: bool) -> bool {
        let at = random_position(&self.clients.world.random);
        self.vehicles.lock().entry(id.to_owned()).or_default().positions.push((at, None));
        let set_position = |node: Arc<Node>| async move {
            let (spot, options) = (Some(Spot::of(at)), WriteOptions::safe());
            match is_new {
                true => node.put(id, "", WriteOptions { spot, ..options }).await.map(drop),
                false => node.move_to(id, spot, options).await.map(drop),
            }
        };
        let response = self.clients.request(&format!("{id} to {at:?}"), set_position).await;
        let is_done = matches!(response, Response::Done(()));
        if let Some(vehicle) = self.vehicles.lock().get_mut(id).filter(|_| is_done)
            && let Some(before) = vehicle.current.replace(vehicle.positions.len() - 1)
        {
            vehicle.positions[before].1 = Some(self.clients.next_number());
        }
        is_done
    }

    async fn transfer(&self, id: &str) {
        let world = &self.clients.world;
        let to = world.random.sample(world.groups().into_keys(), 1).pop();
        let Some((machine, to)) = self.clients.pick().zip(to) else { return };
        tracing::debug!(at = %machine.host, "{id} is transferred to {to}");
        let (id, to) = (ObjectId::parse(id).unwrap(), to.as_str().into());
        machine.operate(|mut call| async move { call.admin().move_home(&id, to).await }).await;
    }

    /// Returns whether the object is known to be gone.
    async fn delete(&self, id: &str) -> bool {
        let delete = |node: Arc<Node>| async move { node.delete(id, WriteOptions::safe()).await };
        let is_gone = match self.clients.request(&format!("delete of {id}"), delete).await {
            Response::Done(_) => true,
            Response::Refused(error) => error.kind() == nomad_service::ErrorKind::Missing,
            Response::Unknown => false,
        };
        if let Some(vehicle) = self.vehicles.lock().get_mut(id).filter(|_| is_gone) {
            vehicle.deleted_at = Some(self.clients.next_number());
        }
        is_gone
    }

    /// Checks one result. Returns whether it was complete.
    async fn query(&self, kind: usize) -> bool {
        let what =
            ["a listing of vehicles", "a safe query of vehicles", "a snapshot of vehicles"][kind];
        let began = self.clients.next_number();
        let Some(machine) = self.clients.pick() else { return false };
        if kind == 2 {
            let world = &self.clients.world;
            let last = self.snapshots.lock().get(&machine.host).copied();
            if last.is_some_and(|at| world.elapsed() < at + FOLLOWED_FOR) {
                tokio::time::sleep(REPORT_DELAY_MAX).await;
            }
            self.snapshots.lock().insert(machine.host, world.elapsed());
        }
        let query = |node: Arc<Node>| async move {
            match kind {
                0 => Ok(Some(
                    list_all(node, PREFIX).await?.into_iter().map(|id| (id, None)).collect(),
                )),
                1 => safe_query(&node).await,
                _ => Ok(timeout(SNAPSHOT_TIMEOUT, snapshot(&node, PREFIX)).await.ok().flatten()),
            }
        };
        let Response::Done(Some(found)) = self.clients.request_at(&machine, what, query).await
        else {
            return false;
        };
        let (vehicles, is_earlier) =
            (self.vehicles.lock(), |at: Option<u64>| at.is_some_and(|at| at < began));
        for (id, at) in found {
            let Vehicle { positions, deleted_at, .. } = &vehicles[&id];
            let is_possible = |(sent, until): &(_, _)| Some(*sent) == at && !is_earlier(*until);
            if is_earlier(*deleted_at) {
                self.clients.fail(format!("{what} is called complete, but has the deleted {id}"));
            } else if at.is_some() && !positions.iter().any(is_possible) {
                self.clients
                    .fail(format!("{what} is called complete, but has {id} at the former {at:?}"));
            }
        }
        true
    }

    /// Checks that a listing and a query are complete again, and have nothing deleted.
    pub async fn check(&self) -> Result<(), String> {
        for kind in 0..2 {
            let mut attempts = 0;
            while !self.query(kind).await {
                attempts += 1;
                if attempts > 90 {
                    return Err("no result about the vehicles is complete".to_owned());
                }
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
        self.clients.result()
    }
}

async fn safe_query(node: &Node) -> Result<Option<Found>, ServiceError> {
    let query =
        SpatialQuery { prefix: PREFIX.into(), ..SpatialQuery::near(Position::default(), 1_000) };
    let page = node.find_spatial(query, ReadOptions::safe()).await?;
    let found = page.items.iter().map(|(_, item)| (item.id.to_string(), Some(item.at)));
    Ok(page.is_complete.then(|| found.collect()))
}

/// Returns the snapshot of a new watch, unless that is degraded.
pub async fn snapshot(node: &Node, prefix: &str) -> Option<Found> {
    let mut spec = WatchSpec::new(Selector::All);
    spec.prefix = prefix.into();
    let (mut watch, mut view) = (node.watch(spec).await.ok()?, BTreeMap::new());
    loop {
        match watch.next().await? {
            WatchEvent::Put { object, .. } | WatchEvent::Move { object, .. } => {
                view.insert(object.id.to_string(), object.spot.as_ref().map(|spot| spot.at));
            }
            WatchEvent::Delete { id } => _ = view.remove(id.as_str()),
            WatchEvent::Degraded { .. } | WatchEvent::Gap => return None,
            WatchEvent::SnapshotEnd => return Some(view.into_iter().collect()),
            _ => {}
        }
    }
}
