//! The settler: the shell around `core::home::settling`, which decides which objects go to live in the group of the cell that they stand
//! in, and when. It reads where they stand, and has them moved. Others get to know through it where objects of the group stand.

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::sync::watch;
use tracing::debug;

use super::{
    driver::{DrivenMessage, Driver, News, Told},
    gauge::Gauge,
    group_view::GroupView,
    own_objects::is_own,
    recorder::Outcome,
    shell::{ActorMessage, Described, Handled, Handling, Worker},
};
use nomad_core::{
    home::{
        GroupName,
        settling::{
            Settling, SettlingEffect, SettlingEvent, SettlingFigures, SettlingOptions,
            SettlingShelf,
        },
    },
    model::{object::ObjectId, time::UnixMs},
    spatial::{PLACED_MAX, Rank, SpatialPage, SpatialQuery},
    world::{Cells, Extent, Position},
};
use nomad_ports::ObjectStore;

// ---- messages ----

/// What the settler is told, by its own work alone.
#[derive(Debug)]
pub struct SettlerMsg(Told<SettlingEvent>);

impl Described for SettlingEvent {
    fn kind(&self) -> &'static str {
        match self {
            Self::Tick => "Tick",
            Self::Looked { .. } => "Looked",
            Self::Measured(_) => "Measured",
            Self::Moved { .. } => "Moved",
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Moved { id, .. } => Some(id),
            Self::Tick | Self::Looked { .. } | Self::Measured(_) => None,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Tick | Self::Measured(_) => self.kind().to_owned(),
            Self::Looked { placed, .. } => format!("{} objects stand somewhere", placed.len()),
            Self::Moved { to, is_done, .. } => format!("to {to}, done: {is_done}"),
        }
    }
}

impl Described for SettlerMsg {
    fn kind(&self) -> &'static str {
        self.0.kind()
    }

    fn object(&self) -> Option<&ObjectId> {
        self.0.object()
    }

    fn detail(&self) -> String {
        self.0.detail()
    }
}

impl ActorMessage for SettlerMsg {}

impl DrivenMessage for SettlerMsg {
    type News = SettlingEvent;

    fn told(told: Told<SettlingEvent>) -> Self {
        Self(told)
    }
}

// ---- arguments ----

/// Has an object live in another group. Says whether it does.
pub type MoveHome = Arc<dyn Fn(ObjectId, GroupName) -> BoxFuture<'static, bool> + Send + Sync>;

/// Returns the groups' cells as this node knows them.
pub type CellsOfGroups = Arc<dyn Fn() -> Arc<Cells> + Send + Sync>;

/// Where objects of a group stand that this node keeps; `None` = it is not known.
pub type ObjectsStood = Option<(GroupName, Extent)>;

/// How it stands with the objects.
pub type SettlerGauge = Gauge<SettlingFigures>;

/// What the actor is started with.
#[derive(Clone)]
pub struct SettlerArgs {
    /// When objects move.
    pub options: SettlingOptions,
    /// What this node keeps.
    pub store: Arc<dyn ObjectStore>,
    /// The node's group.
    pub view: GroupView,
    /// Returns the groups' cells.
    pub cells: CellsOfGroups,
    /// Moves objects.
    pub move_home: MoveHome,
    /// Takes where the objects stand.
    pub stood: Arc<watch::Sender<ObjectsStood>>,
    /// Where others read how it stands.
    pub gauge: Arc<SettlerGauge>,
}

impl SettlerArgs {
    /// Looks where the next objects stand that this node looks after.
    fn look(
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
            limit: PLACED_MAX,
        };
        // Just after the start it is not known yet where they stand: then there is nothing to see.
        let SpatialPage { items, next } = self.store.places(&query, now).unwrap_or_default();
        let view = self.view.load();
        let own = items.into_iter().filter(|placed| is_own(&view, &placed.id));
        (own.map(|placed| (placed.id, placed.at)).collect(), next.map(|rank| rank.id))
    }
}

// ---- state ----

/// The actor.
pub struct SettlerActor {
    driver: Driver<Settling>,
    args: SettlerArgs,
}

// ---- handler ----

type SettlerCx<'a> = Handling<'a, SettlerMsg>;

impl Worker for SettlerActor {
    type Msg = SettlerMsg;
    type Args = SettlerArgs;

    fn start(args: &SettlerArgs, cx: &SettlerCx<'_>) -> Result<Self, String> {
        let driver = Driver::new(cx, Settling::new(args.options));
        let mut actor = Self { driver, args: args.clone() };
        actor.step(cx, SettlingEvent::Tick);
        Ok(actor)
    }

    fn handle(&mut self, cx: &SettlerCx<'_>, SettlerMsg(told): SettlerMsg) -> Handled {
        let event = match self.driver.take(cx, told) {
            Err(outcome) => return Ok(outcome),
            Ok(News::Happened(event)) => event,
            Ok(News::ViewChanged | News::Due) => SettlingEvent::Tick,
        };
        self.step(cx, event);
        Ok(Outcome::Done("stepped"))
    }
}

impl SettlerActor {
    fn step(&mut self, cx: &SettlerCx<'_>, event: SettlingEvent) {
        let view = self.args.view.load();
        let group = view.group().filter(|table| table.configuration().is_open());
        let group = group.map(|table| GroupName::from(table.name.as_str()));
        let shelf = SettlingShelf { group, cells: (self.args.cells)() };
        for effect in self.driver.step(cx, event, &shelf) {
            self.perform(cx, effect);
        }
        self.args.gauge.set(self.driver.core().figures());
    }

    fn perform(&self, cx: &SettlerCx<'_>, effect: SettlingEffect) {
        match effect {
            SettlingEffect::Look { after } => {
                let (args, now) = (self.args.clone(), cx.kit.clock.wall());
                let look = move || Ok(args.look(after, now));
                self.driver.read(cx, look, |looked| {
                    let (placed, next) = looked.unwrap_or_default();
                    SettlingEvent::Looked { placed, next }
                });
            }
            SettlingEffect::Measure => {
                let (store, world) = (Arc::clone(&self.args.store), self.args.view.load().world);
                let measure = move || Ok(store.extent(world));
                self.driver.read(cx, measure, |measured| {
                    SettlingEvent::Measured(measured.unwrap_or_default())
                });
            }
            SettlingEffect::Tell { group, extent } => {
                self.args.stood.send_replace(Some((group, extent)));
            }
            SettlingEffect::Move { id, to } => {
                debug!(%id, %to, "an object goes to the group of the cell that it stands in");
                let moved = (self.args.move_home)(id.clone(), Arc::clone(&to));
                self.driver.wait_for(cx, async move { Ok(moved.await) }, move |moved| {
                    let (id, to) = (id.clone(), Arc::clone(&to));
                    SettlingEvent::Moved { id, to, is_done: moved == Ok(true) }
                });
            }
        }
    }
}

// ---- tests ----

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
    use crate::{
        group_view::Published,
        shell::worker,
        supervisor::{Root, nested},
        test_kit::kit,
    };

    /// An empty group has nothing to move, and goes on looking. What moves, `tests/it/world.rs` shows.
    #[tokio::test(start_paused = true)]
    async fn it_looks_again_and_again_and_survives_its_death() {
        let kit = kit();
        let mut view = View::founded("group-a".into(), &Founder::example(7));
        let table = Arc::make_mut(view.table.as_mut().unwrap());
        table.apply(&TableCommand::Open { floor: HomeEpoch::NONE });
        let (looked, mut looks) = mpsc::channel(64);
        let site = |group: &str, x| Site { group: group.into(), at: Position { x, y: 0.0 } };
        let world = World { width: 10.0, height: 10.0 };
        let cells = Arc::new(Cells::new(world, [site("group-a", 0.0), site("group-b", 9.0)]));
        let args = SettlerArgs {
            options: SettlingOptions::new(0.1, 5_000_000, 200),
            store: Arc::new(MemoryStore::new(Arc::clone(&kit.clock))),
            view: Published::new(view),
            cells: Arc::new(move || {
                let _ = looked.try_send(());
                Arc::clone(&cells)
            }),
            move_home: Arc::new(|_: ObjectId, _: GroupName| std::future::ready(true).boxed()),
            stood: Arc::default(),
            gauge: Arc::default(),
        };
        let (_, spec) = worker::<SettlerActor>(&kit, "settler", "network", args);
        let network = nested(&kit, "network", "node", vec![spec]);
        let root = Root::start(&kit, "node", vec![network]).await.unwrap();
        for _ in 0..3 {
            for _ in 0..4 {
                let look = tokio::time::timeout(Duration::from_secs(60), looks.recv()).await;
                assert_eq!(look, Ok(Some(())));
            }
            assert!(kit.census.kill("settler"));
        }
        root.stop().await;
    }
}
