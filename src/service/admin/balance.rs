//! The loads of the groups, and an operator's view and settings of balancing.

use std::{collections::BTreeMap, sync::Arc};

use futures::{FutureExt as _, StreamExt as _, stream};

use crate::{AdminCall, ReadPath, ServiceError, network::GROUPS_IN_FLIGHT_MAX};
use nomad_actors::balancer::CollectLoads;
use nomad_core::{
    balance::{
        Assessment, BALANCED_GROUPS_MAX, BalanceFloor, BalanceMode, GroupLoad, SampledObject,
        id_hash,
    },
    group::layout::Layout,
    home::GroupName,
    model::{
        node_id::NodeId,
        object::{ObjectId, Tier},
        time::{MonotonicUs, UnixMs},
    },
    network::{
        command::NetworkCommand,
        status::{NetworkError, NetworkStatus},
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

#[derive(Debug, Clone, Copy)]
pub(crate) struct ValueSizes {
    at: MonotonicUs,
    objects: u64,
    mean_bytes: f64,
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
    for object in ids.values().filter_map(|id| store.get(Tier::Group, id, now).ok()?) {
        (count, bytes) = (count + 1, bytes + object.value.len());
        if bytes >= SIZES_BYTES_MAX {
            break;
        }
    }
    bytes as f64 / f64::from(count.max(1))
}

/// The state of balancing, as one node finds it.
#[derive(Debug)]
pub struct BalanceReport {
    pub network: Arc<NetworkStatus>,
    /// Those of the groups that have responded.
    pub loads: BTreeMap<GroupName, GroupLoad>,
    pub assessment: Assessment,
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

impl ReadPath {
    /// Describes this node's group with its load; `None` if it has none.
    pub(crate) async fn report(&self) -> Option<GroupReport> {
        let load = self.load(0).await;
        GroupReport::of(&self.view.load(), load)
    }

    /// Like [`estimate_load`](Self::estimate_load), without blocking.
    pub(crate) async fn load(&self, samples: usize) -> Option<GroupLoad> {
        let reads = self.clone();
        nomad_ports::spawn_blocking(move || reads.estimate_load(samples)).await.ok()?
    }

    /// Estimates the load of this node's group; `None` until the node has counted its objects. May block.
    pub fn estimate_load(&self, samples: usize) -> Option<GroupLoad> {
        let (view, census, clock) = (self.view.load(), self.census.read(), &self.system.clock);
        let table = view.group()?;
        // During a change, only the old members have all their objects.
        let part = replicated_part(table.configuration().layouts().last()?, view.this.node);
        let is_member =
            table.configuration().layouts().all(|it| it.members.contains(&view.this.node));
        let is_counted = *census.group == table.name;
        if !is_member || part == 0.0 || view.is_federated() && !is_counted {
            return None;
        }
        let (work, now) = (self.store.work().recent(clock.monotonic()), clock.wall());
        let mut load =
            GroupLoad::estimate(&census, &work, (part, samples), |id| find(&*self.store, id, now));
        // A compaction needs as much room as it rewrites.
        load.free_bytes = self.store.free_bytes().map(|free| (free as f64 / 2.0 / part) as u64);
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
        let (clock, mut cached) = (&self.system.clock, self.value_sizes.lock());
        let is_valid = |it: &ValueSizes| {
            clock.monotonic().since(it.at) < SIZES_TTL_US
                && it.objects.abs_diff(objects) <= objects / 4
        };
        let sizes = cached.filter(is_valid).unwrap_or_else(|| ValueSizes {
            at: clock.monotonic(),
            objects,
            mean_bytes: sample_values(&*self.store, clock.wall()),
        });
        cached.insert(sizes).mean_bytes
    }

    pub fn free_bytes(&self) -> Option<u64> {
        self.store.free_bytes()
    }

    /// Estimates how many objects this group's import has covered.
    pub(crate) fn imported(&self) -> u64 {
        let view = self.view.load();
        let replicas = self.homes.remote().map_or(0, |remote| remote.network.imported_replicas());
        let part =
            view.group().map(|own| replicated_part(own.configuration().layout(), view.this.node));
        part.filter(|part| *part > 0.0).map_or(0, |part| (replicas as f64 / part) as u64)
    }

    async fn load_of(&self, group: &GroupName, samples: usize) -> Option<GroupLoad> {
        if self.view.load().is_member_of(group) {
            return self.load(samples).await;
        }
        let deadline = Some(self.deadline_after_us(LOAD_TIMEOUT_US));
        let (cx, samples) =
            (RequestContext { deadline, ..RequestContext::default() }, samples as u32);
        match self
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

    async fn loads_of(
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
        let reads = self.clone();
        Arc::new(move |groups, samples| {
            let reads = reads.clone();
            async move { reads.loads_of(groups, samples).await }.boxed()
        })
    }
}

impl AdminCall<'_> {
    /// Asks the groups for their loads, and judges them as the balancer does.
    pub async fn balance_report(&self, floor: BalanceFloor) -> BalanceReport {
        let network = self.call.service.map.network();
        let groups = match &network.table {
            Some(table) => {
                let live = table.live_groups().map(|(group, _)| group);
                live.filter(|it| !network.unreachable.contains_key(*it))
                    .take(BALANCED_GROUPS_MAX)
                    .cloned()
                    .collect()
            }
            None => Vec::from_iter(
                self.call.service.view.load().group().map(|own| own.name.as_str().into()),
            ),
        };
        let loads = self.call.service.reads.loads_of(groups, 0).await;
        BalanceReport { assessment: Assessment::new(&network, &loads, floor), network, loads }
    }

    /// Changes the given settings for the whole network.
    ///
    /// # Errors
    /// There is no network yet, or its root does not respond.
    pub async fn set_balance(
        &self,
        mode: Option<BalanceMode>,
        is_paused: Option<bool>,
    ) -> Result<(), ServiceError> {
        let remote = self.call.service.writes.homes.remote().ok_or(NetworkError::NotJoined)?;
        remote.network.commit(self.call.cx, NetworkCommand::SetBalance { mode, is_paused }).await?;
        Ok(())
    }
}
