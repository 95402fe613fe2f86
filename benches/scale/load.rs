//! The requests of the clients, and what becomes of them.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::fleet::Fleet;
use nomad_core::{
    home::{
        holder_message::{HolderRequest, HolderResponse},
        overlay_read::WAVE_NODES,
    },
    model::{change::Condition, object::ObjectId, time::Expiry},
};
use nomad_node::Node;
use nomad_ports::Holders as _;
use nomad_service::{ReadOptions, WriteOptions};

const OBJECT_BYTES: usize = 1_024;
const OBJECT_LIFETIME: Duration = Duration::from_secs(300);
/// The mean intervals between a node's creates, and between an object's updates and its fast reads.
const CREATE_INTERVAL: Duration = Duration::from_secs(60);
const UPDATE_INTERVAL: Duration = Duration::from_secs(300);
const READ_INTERVAL: Duration = Duration::from_secs(20);
/// The share of an object's reads and updates that go to a node of the site that created it.
const LOCAL_SHARE: f64 = 0.8;
/// An object is checked, and then left alone, this long before it expires.
const AUDIT_LEAD: Duration = Duration::from_secs(40);
/// The published copies of every so many objects are searched for, this long after the create.
const COPY_CHECK_EVERY: usize = 20;
const COPY_CHECK_DELAY: Duration = Duration::from_secs(30);
/// The time that the search has.
const COPY_CHECK_TIMEOUT: Duration = Duration::from_secs(20);
/// As the client libraries do, a client repeats a safe request at another node.
const ATTEMPTS: u32 = 4;
const FIRST_BACKOFF: Duration = Duration::from_millis(250);

/// The latencies of the requests of one kind that have succeeded, and the number of the others.
#[derive(Default)]
pub struct Outcomes {
    pub latencies: Vec<Duration>,
    pub failed: usize,
}

#[derive(Default)]
pub struct Results {
    pub reads: Outcomes,
    pub creates: Outcomes,
    pub updates: Outcomes,
    /// Objects that were checked by a safe read, and those whose last acknowledged write was gone.
    pub audits: Outcomes,
    pub lost: usize,
    pub lost_with_group: usize,
    /// Searches for an object's published copies, such as an adoption makes.
    pub copy_checks: Outcomes,
}

pub struct Load {
    fleet: Arc<Fleet>,
    /// No object is created, read or updated after it.
    end: Duration,
    results: Mutex<Results>,
}

struct Object {
    id: String,
    /// The index of the node that created it.
    origin: usize,
    expires_at: Expiry,
    /// The number of the last write, and of the last one that was acknowledged.
    written: u64,
    acknowledged: u64,
}

impl Outcomes {
    fn record(&mut self, latency: Option<Duration>) {
        self.latencies.extend(latency);
        self.failed += usize::from(latency.is_none());
    }
}

impl Load {
    pub async fn run(fleet: &Arc<Fleet>, duration: Duration) -> Results {
        let world = &fleet.world;
        let load = Arc::new(Self {
            fleet: Arc::clone(fleet),
            end: world.elapsed() + duration,
            results: Mutex::default(),
        });
        let (mut objects, mut next) = (JoinSet::new(), world.elapsed());
        while next < load.end {
            sleep(next.saturating_sub(world.elapsed())).await;
            objects.spawn(Arc::clone(&load).live(objects.len()));
            next += world.random.exponential(CREATE_INTERVAL / fleet.size() as u32);
        }
        objects.join_all().await;
        std::mem::take(&mut *load.results.lock())
    }

    /// Creates an object, reads and updates it, and checks it before it expires.
    async fn live(self: Arc<Self>, number: usize) {
        let id = format!("object:{number}");
        let (world, (origin, creator)) = (&self.fleet.world, self.fleet.pick(None));
        let home = creator.group().map(|group| group.name.clone()).unwrap_or_default();
        let expires_at = Expiry::after(world.wall(), OBJECT_LIFETIME.as_secs());
        let mut object = Object { id, origin, expires_at, written: 0, acknowledged: 0 };
        let end = self.end.min(world.elapsed() + OBJECT_LIFETIME - AUDIT_LEAD);
        let latency = self.write(&mut object, Some(origin)).await;
        self.results.lock().creates.record(latency);
        if latency.is_none() {
            return;
        }
        if number.is_multiple_of(COPY_CHECK_EVERY)
            && world.elapsed() + COPY_CHECK_DELAY + COPY_CHECK_TIMEOUT < self.end
        {
            tokio::spawn(Arc::clone(&self).check_copies(ObjectId::parse(&object.id).unwrap()));
        }
        let rate = |interval: Duration| 1.0 / interval.as_secs_f64();
        let both = rate(READ_INTERVAL) + rate(UPDATE_INTERVAL);
        loop {
            sleep(
                world
                    .random
                    .exponential(Duration::from_secs_f64(1.0 / both))
                    .min(end.saturating_sub(world.elapsed())),
            )
            .await;
            if world.elapsed() >= end {
                return self.audit(&object, &home).await;
            }
            let near = world.random.chance(LOCAL_SHARE).then_some(object.origin);
            if world.random.chance(rate(READ_INTERVAL) / both) {
                self.read(&object, near).await;
            } else {
                let latency = self.write(&mut object, near).await;
                self.results.lock().updates.record(latency);
            }
        }
    }

    /// Returns the latency, with all attempts; `None` if all have failed.
    async fn write(&self, object: &mut Object, near: Option<usize>) -> Option<Duration> {
        object.written += 1;
        let value = Bytes::from(object.written.to_be_bytes().repeat(OBJECT_BYTES / 8));
        let options = WriteOptions {
            expires_at: Some(object.expires_at),
            ..WriteOptions::safe().when(Condition::Any)
        };
        let began = self.fleet.world.elapsed();
        for attempt in 0..ATTEMPTS {
            let (id, value, options, (_, machine)) =
                (&object.id, value.clone(), options.clone(), self.fleet.pick(near));
            match machine.call(|node| async move { node.put(id, value, options).await }).await {
                Some(Ok(_)) => {
                    object.acknowledged = object.written;
                    return Some(self.fleet.world.elapsed() - began);
                }
                failure => {
                    tracing::warn!(target: "nomad_load", at = %machine.host, attempt, ?failure, "write {} of {id}", object.written)
                }
            }
            sleep(FIRST_BACKOFF * (1 << attempt)).await;
        }
        None
    }

    /// A fast read is not repeated, and succeeds only if it returns the object.
    async fn read(&self, Object { id, .. }: &Object, near: Option<usize>) {
        let (began, (_, machine)) = (self.fleet.world.elapsed(), self.fleet.pick(near));
        let read =
            machine.call(|node| async move { node.get(id, ReadOptions::fast()).await }).await;
        let is_found = matches!(read, Some(Ok(Some(_))));
        if !is_found {
            tracing::warn!(target: "nomad_load", at = %machine.host, ?began, ?read, "read of {id}");
        }
        self.results.lock().reads.record(is_found.then(|| self.fleet.world.elapsed() - began));
    }

    async fn check_copies(self: Arc<Self>, id: ObjectId) {
        sleep(COPY_CHECK_DELAY).await;
        let (began, (_, machine)) = (self.fleet.world.elapsed(), self.fleet.pick(None));
        let search = machine.call(|node| timeout(COPY_CHECK_TIMEOUT, has_copy(node, id)));
        if let Some(found) = search.await {
            let latency = (found == Ok(true)).then(|| self.fleet.world.elapsed() - began);
            self.results.lock().copy_checks.record(latency);
        }
    }

    async fn audit(&self, object: &Object, home: &str) {
        let began = self.fleet.world.elapsed();
        for attempt in 0..ATTEMPTS {
            let (id, (_, machine)) = (&object.id, self.fleet.pick(Some(object.origin)));
            if let Some(Ok(found)) =
                machine.call(|node| async move { node.get(id, ReadOptions::safe()).await }).await
            {
                let number = found
                    .and_then(|it| it.value.first_chunk().copied())
                    .map_or(0, u64::from_be_bytes);
                let mut results = self.results.lock();
                match (number < object.acknowledged, self.fleet.lost_groups.lock().contains(home)) {
                    (true, true) => results.lost_with_group += 1,
                    (true, false) => results.lost += 1,
                    (false, _) => {}
                }
                return results.audits.record(Some(self.fleet.world.elapsed() - began));
            }
            sleep(FIRST_BACKOFF * (1 << attempt)).await;
        }
        self.results.lock().audits.record(None);
    }
}

/// Returns whether one of the nodes closest to an object has a copy of it.
async fn has_copy(node: Arc<Node>, id: ObjectId) -> bool {
    let mut closest = node.overlay().closest(&id).await;
    while closest.is_guess {
        sleep(Duration::from_secs(2)).await;
        closest = node.overlay().closest(&id).await;
    }
    let asks = closest.nodes.into_iter().take(WAVE_NODES).map(|holder| {
        let request = HolderRequest::Lookup { id: id.clone(), with_value: false };
        node.overlay().ask(holder, request, Duration::from_secs(2))
    });
    let responses = join_all(asks).await;
    responses.iter().any(|it| matches!(it, Ok(HolderResponse::Known { record: Some(_), .. })))
}
