//! The `settler` actor: rebalances objects by position.
//!
//! Drives [`Settler`], which decides when an object is transferred to the group of its cell. The
//! actor scans the objects' positions, starts the transfers, and reports the extent of this node's
//! objects to `membership`.

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::sync::watch;
use tracing::debug;

use super::shared::{group_view::GroupView, primary_replica::is_primary};
use nomad_core::{
    home::{
        GroupName,
        settler::{Settler, SettlerEffect, SettlerEnv, SettlerEvent, SettlerOptions, SettlerStats},
    },
    model::{object::ObjectId, time::UnixMs},
    spatial::{Positions, Rank, SPATIAL_PAGE_MAX, SpatialPage, SpatialQuery},
    world::{Cells, Extent, Position},
};
use nomad_ports::ObjectStore;
use nomad_runtime::{
    ActorContext, HandlerResult, Outcome, StatusCell, Traceable, Worker, actor_message,
    driver::{Driver, DriverEvent, DriverMessage},
};

/// The settler receives only its own completions and ticks.
#[derive(Debug)]
pub enum SettlerMsg {
    Driver(DriverMessage<SettlerEvent>),
}

impl SettlerMsg {
    fn driver_message(&self) -> &DriverMessage<SettlerEvent> {
        let Self::Driver(driver_message) = self;
        driver_message
    }
}

impl Traceable for SettlerMsg {
    fn kind(&self) -> &'static str {
        self.driver_message().kind()
    }

    fn object(&self) -> Option<&ObjectId> {
        self.driver_message().object()
    }

    fn detail(&self) -> String {
        self.driver_message().detail()
    }
}

actor_message!(SettlerMsg, completion: SettlerEvent);

/// Transfers an object to another group. Returns whether it succeeded.
pub type TransferFn = Arc<dyn Fn(ObjectId, GroupName) -> BoxFuture<'static, bool> + Send + Sync>;

/// Returns the groups' cells as this node knows them.
pub type CellsProvider = Arc<dyn Fn() -> Arc<Cells> + Send + Sync>;

/// The extent of the group's objects on this node; `None` if unknown.
pub type GroupExtent = Option<(GroupName, Extent)>;

/// The settler's published counters.
pub type SettlerStatusCell = StatusCell<SettlerStats>;

#[derive(Clone)]
pub struct SettlerArgs {
    pub options: SettlerOptions,
    pub store: Arc<dyn ObjectStore>,
    pub view: GroupView,
    pub cells: CellsProvider,
    pub transfer: TransferFn,
    /// Publishes the extent of this node's objects.
    pub extent_watch: Arc<watch::Sender<GroupExtent>>,
    pub status_cell: Arc<SettlerStatusCell>,
}

impl SettlerArgs {
    /// Reads one page of positions of the objects for which this node is the primary.
    fn scan_positions(
        &self,
        after: Option<ObjectId>,
        now: UnixMs,
    ) -> (Vec<(ObjectId, Position)>, Option<ObjectId>) {
        let query = SpatialQuery {
            from: None,
            area: None,
            prefix: String::new(),
            heights: (None, None),
            after: after.map(|id| Rank::new(0.0, id)),
            limit: SPATIAL_PAGE_MAX,
        };
        // Right after startup the spatial index is not loaded yet, and the scan finds nothing.
        let SpatialPage { items, next } =
            self.store.spatial_query(&query, now, Positions::Persisted).unwrap_or_default();
        let view = self.view.load();
        let own = items.into_iter().filter(|positioned| is_primary(&view, &positioned.id));
        (own.map(|positioned| (positioned.id, positioned.at)).collect(), next.map(|rank| rank.id))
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
        let group = view.group().filter(|table| table.configuration().is_federated());
        let group = group.map(|table| GroupName::from(table.name.as_str()));
        let env = SettlerEnv { group, cells: (self.args.cells)() };
        for effect in self.driver.step(cx, event, &env) {
            self.execute(cx, effect);
        }
        self.args.status_cell.set(self.driver.machine().stats());
    }

    fn execute(&self, cx: &SettlerCx<'_>, effect: SettlerEffect) {
        match effect {
            SettlerEffect::Scan { after } => {
                let (args, now) = (self.args.clone(), cx.system.clock.wall());
                let scan = move || Ok(args.scan_positions(after, now));
                self.driver.spawn_blocking(cx, scan, |scanned| {
                    let (positioned, next) = scanned.unwrap_or_default();
                    SettlerEvent::Scanned { positions: positioned, next }
                });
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
                debug!(%id, %to, "transferring an object to the group of its cell");
                let transferred = (self.args.transfer)(id.clone(), Arc::clone(&to));
                self.driver.spawn(cx, async move { Ok(transferred.await) }, move |transferred| {
                    let (id, to) = (id.clone(), Arc::clone(&to));
                    SettlerEvent::Transferred { id, to, is_done: transferred == Ok(true) }
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt as _;
    use nomad_core::{
        group::{
            table::TableCommand,
            view::{Founder, View},
        },
        home::HomeEpoch,
        world::{Site, World},
    };
    use nomad_storage::MemoryStore;
    use tokio::sync::mpsc;

    use super::*;
    use crate::shared::group_view::ViewCell;
    use nomad_runtime::{
        testing::{start_tree, test_system},
        worker,
    };

    /// An empty group has nothing to transfer and keeps scanning. `tests/it/world.rs` covers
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
        let cells = Arc::new(Cells::new(world, [site("group-a", 0.0), site("group-b", 9.0)]));
        let args = SettlerArgs {
            options: SettlerOptions::new(0.1, 5_000_000, 200),
            store: Arc::new(MemoryStore::new(Arc::clone(&system.clock))),
            view: ViewCell::new(view),
            cells: Arc::new(move || {
                let _ = scanned.try_send(());
                Arc::clone(&cells)
            }),
            transfer: Arc::new(|_: ObjectId, _: GroupName| std::future::ready(true).boxed()),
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
