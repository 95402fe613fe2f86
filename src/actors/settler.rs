//! The `settler` actor: rebalances objects.
//!
//! Drives [`Settler`], which decides when an object is transferred to the group that it belongs to. The
//! actor scans the objects, starts the transfers, publishes the census, and reports the extent of this
//! node's objects to `membership`.

use std::sync::Arc;

use tokio::sync::watch;
use tracing::debug;

use super::home_path::HomePath;
use crate::{
    group_view::GroupView,
    handles::{catalog::SharedCatalog, shared_state::SelectorProvider},
    messages::{membership::GroupExtent, settler::SettlerMsg},
};
use nomad_core::{
    balance::{Census, Stratum},
    history::SegmentPrefixes,
    home::{
        GroupName,
        settler::{
            ScannedObject, Settler, SettlerEffect, SettlerEnv, SettlerEvent, SettlerOptions,
            SettlerStats,
        },
    },
    model::{object::ObjectId, time::UnixMs, work_budget::Work},
    register::{SHARDS, shard_of},
};
use nomad_ports::{ObjectStore, object_store::RegisterHead};
use nomad_runtime::{
    ActorContext, HandlerResult, Outcome, StatusCell, Worker,
    driver::{Driver, DriverEvent},
};

/// Registers read per page.
const PAGE_SIZE: usize = 1_024;
/// The most bytes of values that are read for the sizes in one sample.
const SIZED_BYTES_MAX: u64 = 16 << 20;

/// The last census of this node's replicas.
pub type CensusCell = StatusCell<Arc<Census>>;

/// The settler's published counters.
pub type SettlerStatusCell = StatusCell<SettlerStats>;

#[derive(Clone)]
pub struct SettlerArgs {
    pub options: SettlerOptions,
    pub store: Arc<dyn ObjectStore>,
    pub view: GroupView,
    pub catalog: SharedCatalog,
    pub selector: SelectorProvider,
    pub census: Arc<CensusCell>,
    pub homes: HomePath,
    /// Publishes the extent of this node's objects.
    pub extent_watch: Arc<watch::Sender<GroupExtent>>,
    pub status_cell: Arc<SettlerStatusCell>,
}

impl SettlerArgs {
    /// Reads one page of the objects of which this node is a replica.
    fn scan(
        &self,
        mut after: Option<ObjectId>,
        skipped: &SegmentPrefixes,
        now: UnixMs,
    ) -> SettlerEvent {
        let (view, mut heads) = (self.view.load(), Vec::new());
        for shard in after.as_ref().map_or(0, shard_of)..SHARDS {
            let from = after.take().map(|id| skipped.skip(id));
            heads =
                self.store.object_registers(shard, from.as_ref(), PAGE_SIZE).unwrap_or_default();
            if !heads.is_empty() {
                break;
            }
        }
        let next = heads.last().map(|head| head.id.clone());
        heads.retain(|head| head.position.is_some() || !skipped.covers(&head.id));
        let scanned = |RegisterHead { id, position, is_pinned, is_live, expires_at, .. }| {
            let exists =
                is_live && !ObjectId::is_hidden(&id) && expires_at.is_none_or(|at| at > now.secs());
            let replicas = view.group().filter(|_| exists)?.configuration().layout().replicas(&id);
            let rank = replicas.iter().position(|node| *node == view.this.node)?;
            Some(ScannedObject { id, position, is_pinned, is_primary: rank == 0 })
        };
        SettlerEvent::Scanned { objects: heads.into_iter().filter_map(scanned).collect(), next }
    }

    fn publish(&self, mut census: Census, now: UnixMs) {
        self.read_sizes(&mut census.movable, now);
        self.read_sizes(&mut census.immovable, now);
        self.census.set(Arc::new(census));
    }

    /// Reads the sizes of the sampled objects. Those beyond the limit get the mean of the others.
    fn read_sizes(&self, stratum: &mut Stratum, now: UnixMs) {
        let (mut read_bytes, mut read) = (0, 0);
        for (id, sampled) in stratum.sample.values_mut() {
            if read_bytes >= SIZED_BYTES_MAX {
                sampled.size_bytes = read_bytes / read;
            } else if let Ok(Some(object)) = self.store.get(id, now) {
                sampled.size_bytes = object.value.len() as u64;
                (read_bytes, read) = (read_bytes + sampled.size_bytes, read + 1);
            }
        }
    }
}

pub struct SettlerActor {
    driver: Driver<Settler>,
    args: SettlerArgs,
}

type SettlerCx<'a> = ActorContext<'a, SettlerMsg>;

impl Worker for SettlerActor {
    type Msg = SettlerMsg;
    type Args = SettlerArgs;

    fn start(args: &SettlerArgs, cx: &SettlerCx<'_>) -> Result<Self, String> {
        let driver = Driver::new(cx, Settler::new(args.options));
        let mut actor = Self { driver, args: args.clone() };
        actor.step(cx, SettlerEvent::Tick);
        Ok(actor)
    }

    fn handle(
        &mut self,
        cx: &SettlerCx<'_>,
        SettlerMsg::Driver(driver_message): SettlerMsg,
    ) -> HandlerResult {
        let event = match self.driver.accept(cx, driver_message) {
            Err(outcome) => return Ok(outcome),
            Ok(DriverEvent::Completed(event)) => event,
            Ok(DriverEvent::ViewChanged | DriverEvent::Due) => SettlerEvent::Tick,
        };
        self.step(cx, event);
        Ok(Outcome::Done("stepped"))
    }
}

impl SettlerActor {
    fn step(&mut self, cx: &SettlerCx<'_>, event: SettlerEvent) {
        let view = self.args.view.load();
        if view.group().is_some() {
            // The group decides the world.
            self.args.store.index_shapes(view.world.geometry);
        }
        let group = view.group().filter(|table| table.configuration().is_federated());
        let group = group.map(|table| GroupName::from(table.name.as_str()));
        // This also keeps the meter's periods short.
        self.args.store.work().recent(cx.system.clock.monotonic());
        let revision = self.args.store.stats().register_writes + view.epoch();
        let has_segments = !self.args.catalog.segment_prefixes().is_empty();
        let env = SettlerEnv { group, has_segments, selector: (self.args.selector)(), revision };
        let effects = self.driver.step(cx, event, &env);
        let transfers =
            effects.iter().filter(|it| matches!(it, SettlerEffect::Transfer { .. })).count();
        if transfers > 0 {
            let pause_us = cx.system.pacer.spend(Work::Transfer, transfers);
            self.driver.with_machine(cx, |it, now| it.pause_until(now.monotonic.plus_us(pause_us)));
        }
        for effect in effects {
            self.execute(cx, effect);
        }
        self.args.status_cell.set(self.driver.machine().stats());
    }

    fn execute(&self, cx: &SettlerCx<'_>, effect: SettlerEffect) {
        match effect {
            SettlerEffect::Scan { after } => {
                let (args, now) = (self.args.clone(), cx.system.clock.wall());
                let failed = || SettlerEvent::Scanned { objects: Vec::new(), next: None };
                let skipped = match self.driver.machine().skips_segments() {
                    true => args.catalog.segment_prefixes(),
                    false => SegmentPrefixes::default(),
                };
                let read = move || Ok(args.scan(after, &skipped, now));
                let registers = |page: &SettlerEvent| match page {
                    SettlerEvent::Scanned { objects, .. } => objects.len(),
                    _ => 0,
                };
                self.driver.spawn_scan(cx, read, registers, move |it| it.unwrap_or(failed()));
            }
            SettlerEffect::ReportCensus(census) => {
                let (args, now) = (self.args.clone(), cx.system.clock.wall());
                cx.tasks.spawn_blocking(move || args.publish(*census, now));
            }
            SettlerEffect::Measure => {
                let (store, world) = (Arc::clone(&self.args.store), self.args.view.load().world);
                let measure = move || Ok(store.extent(world));
                self.driver.spawn_blocking(cx, measure, |measured| {
                    SettlerEvent::Measured(measured.unwrap_or_default())
                });
            }
            SettlerEffect::ReportExtent { group, extent } => {
                self.args.extent_watch.send_replace(Some((group, extent)));
            }
            SettlerEffect::Transfer { id, to } => {
                debug!(%id, %to, "transferring an object to the group that it belongs to");
                let (homes, object, target) =
                    (self.args.homes.clone(), id.clone(), Arc::clone(&to));
                let transfer = async move { Ok(homes.transfer(&object, target).await) };
                self.driver.spawn(cx, transfer, move |transferred| {
                    let (id, to) = (id.clone(), Arc::clone(&to));
                    SettlerEvent::Transferred { id, to, is_done: transferred == Ok(true) }
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use nomad_core::{
        balance::HomeSelector,
        group::{
            table::TableCommand,
            view::{Founder, View},
        },
        home::HomeEpoch,
        world::{Cells, Position, Site, World},
    };
    use std::time::Duration;

    use nomad_storage::MemoryStore;
    use tokio::sync::mpsc;

    use super::*;
    use crate::group_view::ViewCell;
    use nomad_runtime::{
        testing::{start_tree, test_system},
        worker,
    };

    /// An empty group has nothing to transfer and keeps scanning. `tests/it/network/world.rs` covers
    /// transfers.
    #[tokio::test(start_paused = true)]
    async fn settler_scans_periodically_and_survives_kill() {
        let system = test_system();
        let mut view = View::founded("group-a".into(), &Founder::example(7));
        let table = Arc::make_mut(view.table.as_mut().unwrap());
        table.apply(&TableCommand::Federate { floor: HomeEpoch::NONE });
        let (scanned, mut scans) = mpsc::channel(64);
        let site = |group: &str, x| Site { group: group.into(), at: Position { x, y: 0.0 } };
        let world = World::plane(10.0, 10.0);
        let cells = Cells::new(world, [site("group-a", 0.0), site("group-b", 9.0)]);
        let selector = Arc::new(HomeSelector::from(cells));
        let view = ViewCell::new(view);
        let router =
            crate::handles::shard_router::ShardRouter::new(Vec::new(), Arc::clone(&system.clock));
        let transactions = nomad_runtime::Address::new(&system, "transactions", "storage");
        let args = SettlerArgs {
            options: SettlerOptions::new(0.1, 5_000_000, 200),
            store: Arc::new(MemoryStore::new(Arc::clone(&system.clock))),
            view: Arc::clone(&view),
            census: Arc::default(),
            catalog: SharedCatalog::default(),
            selector: Arc::new(move || {
                let _ = scanned.try_send(());
                Arc::clone(&selector)
            }),
            homes: HomePath::new(router, Arc::clone(&view), None, transactions),
            extent_watch: Arc::default(),
            status_cell: Arc::default(),
        };
        let (_, spec) = worker::<SettlerActor>(&system, "settler", "network", args);
        let root = start_tree(&system, "network", vec![spec]).await;
        for _ in 0..3 {
            for _ in 0..4 {
                let scan = tokio::time::timeout(Duration::from_secs(60), scans.recv()).await;
                assert_eq!(scan, Ok(Some(())));
            }
            assert!(system.registry.kill("settler"));
        }
        root.stop().await;
    }
}
