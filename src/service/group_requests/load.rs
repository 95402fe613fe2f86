//! Estimates the load of this node's group from its own replicas, and collects those of other groups.

use std::{collections::BTreeMap, sync::Arc};

use futures::{FutureExt as _, StreamExt as _, stream};
use parking_lot::Mutex;

use crate::reads::{GROUPS_IN_FLIGHT_MAX, ReadPath};
use nomad_actors::{balancer::CollectLoads, ledger::LedgerStatusCell, settler::CensusCell};
use nomad_core::{
    balance::{GroupLoad, SampledObject, id_hash},
    group::layout::Layout,
    home::GroupName,
    model::{
        node_id::NodeId,
        object::ObjectId,
        time::{MonotonicUs, UnixMs},
    },
    read::group_read::{GroupReadRequest, GroupReadResponse, GroupReport},
    register::SHARDS,
};
use nomad_ports::ObjectStore;
use nomad_runtime::RequestContext;

/// The timeout of a request for a group's load.
const LOAD_TIMEOUT_US: u64 = 2_000_000;
/// The number of made-up ids from which a member estimates its part of a group with zones, to within 2 %.
const PROBE_IDS: u32 = 2_048;
/// A standalone group's sample of values: its lifetime, its size, and the most that is read for it.
const SIZES_TTL_US: u64 = 300_000_000;
const SIZES_SAMPLE: usize = 1_024;
const SIZES_IDS_MAX: usize = 1 << 17;
const SIZES_BYTES_MAX: usize = 32 << 20;

/// Cheap to clone.
#[derive(Clone)]
pub struct LoadEstimator {
    reads: ReadPath,
    /// What the node knows of its group's objects: the settler's census, and the ledger's count.
    census: Arc<CensusCell>,
    ledger: Arc<LedgerStatusCell>,
    value_sizes: Arc<Mutex<Option<ValueSizes>>>,
}

#[derive(Debug, Clone, Copy)]
struct ValueSizes {
    at: MonotonicUs,
    objects: u64,
    mean_bytes: f64,
}

impl LoadEstimator {
    pub fn new(reads: ReadPath, census: Arc<CensusCell>, ledger: Arc<LedgerStatusCell>) -> Self {
        Self { reads, census, ledger, value_sizes: Arc::default() }
    }

    /// Describes this node's group with its load; `None` if it has none.
    pub(crate) async fn report(&self) -> Option<GroupReport> {
        let load = self.load(0).await;
        GroupReport::of(&self.reads.view.load(), load)
    }

    /// Like [`estimate_load`](Self::estimate_load), without blocking.
    pub(crate) async fn load(&self, samples: usize) -> Option<GroupLoad> {
        let this = self.clone();
        nomad_ports::spawn_blocking(move || this.estimate_load(samples)).await.ok()?
    }

    /// Estimates the load of this node's group; `None` until the node has counted its objects. May block.
    pub fn estimate_load(&self, samples: usize) -> Option<GroupLoad> {
        let (view, census, clock) =
            (self.reads.view.load(), self.census.read(), &self.reads.system.clock);
        let table = view.group()?;
        // During a change, only the old members have all their objects.
        let part = replicated_part(table.configuration().layouts().last()?, view.this.node);
        let is_member =
            table.configuration().layouts().all(|it| it.members.contains(&view.this.node));
        let is_counted = *census.group == table.name;
        if !is_member || part == 0.0 || view.is_federated() && !is_counted {
            return None;
        }
        let (work, now) = (self.reads.store.work().recent(clock.monotonic()), clock.wall());
        let mut load = GroupLoad::estimate(&census, &work, (part, samples), |id| {
            find(&*self.reads.store, id, now)
        });
        // A compaction needs as much room as it rewrites.
        load.free_bytes =
            self.reads.store.free_bytes().map(|free| (free as f64 / 2.0 / part) as u64);
        if !view.is_federated() {
            // A standalone group makes no census (network rule 3).
            load.objects = self.ledger.read().count.objects;
            load.bytes = (self.mean_value_bytes(load.objects) * load.objects as f64) as u64;
        }
        Some(load)
    }

    /// Returns the mean size of this node's values, from a sample that is renewed when it is old or their number has
    /// changed much.
    fn mean_value_bytes(&self, objects: u64) -> f64 {
        let (clock, mut cached) = (&self.reads.system.clock, self.value_sizes.lock());
        let is_valid = |it: &ValueSizes| {
            clock.monotonic().since(it.at) < SIZES_TTL_US
                && it.objects.abs_diff(objects) <= objects / 4
        };
        let sizes = cached.filter(is_valid).unwrap_or_else(|| ValueSizes {
            at: clock.monotonic(),
            objects,
            mean_bytes: sample_values(&*self.reads.store, clock.wall()),
        });
        cached.insert(sizes).mean_bytes
    }

    pub fn free_bytes(&self) -> Option<u64> {
        self.reads.store.free_bytes()
    }

    /// Estimates how many objects this group's import has covered.
    pub(crate) fn imported(&self) -> u64 {
        let view = self.reads.view.load();
        let replicas =
            self.reads.homes.remote().map_or(0, |remote| remote.network.imported_replicas());
        let part =
            view.group().map(|own| replicated_part(own.configuration().layout(), view.this.node));
        part.filter(|part| *part > 0.0).map_or(0, |part| (replicas as f64 / part) as u64)
    }

    async fn load_of(&self, group: &GroupName, samples: usize) -> Option<GroupLoad> {
        if self.reads.view.load().is_member_of(group) {
            return self.load(samples).await;
        }
        let deadline = Some(self.reads.deadline_after_us(LOAD_TIMEOUT_US));
        let (cx, samples) =
            (RequestContext { deadline, ..RequestContext::default() }, samples as u32);
        match self
            .reads
            .homes
            .remote()?
            .locations
            .ask(cx, group, &GroupReadRequest::Load { samples })
            .await
        {
            Ok(GroupReadResponse::Load(load)) => load.map(|load| *load),
            _ => None,
        }
    }

    pub(crate) async fn loads_of(
        &self,
        groups: Vec<GroupName>,
        samples: usize,
    ) -> BTreeMap<GroupName, GroupLoad> {
        let ask = |group: GroupName| async move {
            Some((group.clone(), self.load_of(&group, samples).await?))
        };
        let loads = stream::iter(groups).map(ask).buffer_unordered(GROUPS_IN_FLIGHT_MAX);
        loads.filter_map(std::future::ready).collect().await
    }

    /// Returns the callback with which the balancer collects the loads.
    pub fn collect_loads_fn(&self) -> CollectLoads {
        let this = self.clone();
        Arc::new(move |groups, samples| {
            let this = this.clone();
            async move { this.loads_of(groups, samples).await }.boxed()
        })
    }
}

/// Returns the mean size of some values. A shard's ids are a random part of all.
fn sample_values(store: &dyn ObjectStore, now: UnixMs) -> f64 {
    let mut ids = BTreeMap::new();
    for shard in 0..SHARDS {
        let mut after = None;
        for _ in 0..SIZES_IDS_MAX / SIZES_SAMPLE {
            let heads =
                store.object_registers(shard, after.as_ref(), SIZES_SAMPLE).unwrap_or_default();
            let Some(last) = heads.last() else { break };
            after = Some(last.id.clone());
            for head in heads.into_iter().filter(|it| it.is_live && !it.id.is_hidden()) {
                ids.insert(id_hash(&head.id), head.id);
                if ids.len() > SIZES_SAMPLE {
                    ids.pop_last();
                }
            }
        }
        if ids.len() == SIZES_SAMPLE {
            break;
        }
    }
    let (mut count, mut bytes) = (0, 0);
    for object in ids.values().filter_map(|id| store.get(id, now).ok()?) {
        (count, bytes) = (count + 1, bytes + object.value.len());
        if bytes >= SIZES_BYTES_MAX {
            break;
        }
    }
    bytes as f64 / f64::from(count.max(1))
}

/// Returns the fraction of a group's objects of which a member is a replica.
fn replicated_part(layout: Layout<'_>, node: NodeId) -> f64 {
    if layout.zones.is_empty() || layout.replica_count() == layout.members.len() {
        return layout.replica_count() as f64 / layout.members.len() as f64;
    }
    let ids = (0..PROBE_IDS).filter_map(|number| ObjectId::parse(&number.to_string()).ok());
    ids.filter(|id| layout.replicas(id).contains(&node)).count() as f64 / f64::from(PROBE_IDS)
}

/// Describes an object whose home is this group. One with a position costs no read.
fn find(store: &dyn ObjectStore, id: &ObjectId, now: UnixMs) -> Option<SampledObject> {
    let (position, is_pinned) = match store.live_index().known(id, now) {
        Some(known) => (known.at, false),
        None => {
            let register = store.register(id).ok()?.filter(|it| it.value.object().is_some())?;
            (None, register.lineage.ownership().is_some_and(|ownership| ownership.is_pinned))
        }
    };
    Some(SampledObject { hash: id_hash(id), position, is_pinned, size_bytes: 0 })
}
