//! Objects move, change and vanish in all modes. Once they rest, each watcher's view is what safe reads
//! return.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{clients::Clients, setup::random_position};
use nomad_core::{
    filter::Filter,
    model::{
        change::Condition,
        object::{Object, Version},
        position::Spot,
    },
    watch::{Selector, WatchEvent, WatchSpec},
    world::{Area, Circle, Position, Shape},
};
use nomad_node::Node;
use nomad_service::{ReadOptions, ServiceError, WriteOptions};

const PREFIX: &str = "mover:";
const OBJECTS: usize = 8;
/// The time that the views have to converge. It includes the longest backoff of an outbox.
const CONVERGE_TIMEOUT_S: usize = 60;

/// The version and the position of each object.
type View = BTreeMap<String, (Version, Option<Position>)>;

struct Watcher {
    /// `None` for all objects with the prefix.
    area: Option<Area>,
    filter: Option<Filter>,
    view: Mutex<View>,
}

pub struct Watchers {
    clients: Arc<Clients>,
    watchers: Vec<Arc<Watcher>>,
}

fn id_of(index: usize) -> String {
    format!("{PREFIX}{index}")
}

impl Watchers {
    pub fn start(clients: &Arc<Clients>) -> Arc<Self> {
        let circle = || {
            let circle = Circle { centre: random_position(&clients.world.random), radius: 4.0 };
            Some(Area::new(Shape::Circle(circle)).unwrap())
        };
        let filter = || Some(Filter::parse("kind < 3").unwrap());
        let watchers = [(None, None), (circle(), None), (circle(), filter()), (None, filter())]
            .map(|(area, filter)| Arc::new(Watcher { area, filter, view: Mutex::default() }));
        for watcher in &watchers {
            tokio::spawn(Arc::clone(watcher).run(Arc::clone(clients)));
        }
        let this = Arc::new(Self { clients: Arc::clone(clients), watchers: watchers.into() });
        clients.spawn(&this, 50..600, |this| async move { this.change().await });
        this
    }

    async fn change(&self) {
        let random = &self.clients.world.random;
        let (id, spot, kind) =
            (&id_of(random.below(OBJECTS)), Spot::of(random_position(random)), random.below(10));
        let options = if random.chance(0.5) { WriteOptions::safe() } else { WriteOptions::fast() };
        let what = format!("change {kind} of {id} in mode {:?} to {:?}", options.mode, spot.at);
        let change = |node: Arc<Node>| async move {
            match kind {
                0 => node.delete(id, options).await.map(drop),
                1..4 => {
                    let options = WriteOptions { spot: Some(spot), ..options.when(Condition::Any) };
                    node.put(id, format!(r#"{{"kind":{kind}}}"#), options).await.map(drop)
                }
                4..8 => node.move_to(id, Some(spot), options).await.map(drop),
                _ => node.move_live(id, spot).await.map(drop),
            }
        };
        self.clients.request(&what, change).await;
    }

    pub async fn check(&self) -> Result<(), String> {
        let mut result = Ok(());
        for _ in 0..CONVERGE_TIMEOUT_S {
            let all = self.clients.retry("the last read of the movers", read_all).await?;
            result = self.watchers.iter().try_for_each(|watcher| watcher.compare(&all));
            if result.is_ok() {
                break;
            }
            sleep(Duration::from_secs(1)).await;
        }
        result
    }
}

async fn read_all(node: Arc<Node>) -> Result<BTreeMap<String, Object>, ServiceError> {
    let mut all = BTreeMap::new();
    for id in (0..OBJECTS).map(id_of) {
        all.extend(node.get(&id, ReadOptions::safe()).await?.map(|object| (id, object)));
    }
    Ok(all)
}

impl Watcher {
    /// Watches at a random node, and at another whenever the watch ends.
    async fn run(self: Arc<Self>, clients: Arc<Clients>) {
        loop {
            if let Some(machine) = clients.pick() {
                tracing::debug!(at = %machine.host, area = ?self.area, "a watch begins");
                machine.call(|node| self.follow(node)).await;
            }
            sleep(Duration::from_millis(500)).await;
        }
    }

    async fn follow(&self, node: Arc<Node>) {
        let selector = self.area.clone().map_or(Selector::All, Selector::Area);
        let mut spec = WatchSpec::new(selector);
        (spec.prefix, spec.filter) = (PREFIX.into(), self.filter.clone());
        let Ok(mut watch) = node.watch(spec).await else { return };
        self.view.lock().clear();
        while let Some(event) = watch.next().await {
            tracing::trace!(is_area = self.area.is_some(), ?event);
            let mut view = self.view.lock();
            match event {
                WatchEvent::Put { object, .. }
                | WatchEvent::Move { object, .. }
                | WatchEvent::Enter { object, .. }
                | WatchEvent::Inside { object, .. } => {
                    view.insert(
                        object.id.to_string(),
                        (object.version, object.spot.as_ref().map(|it| it.at)),
                    );
                }
                WatchEvent::Delete { id }
                | WatchEvent::Expire { id }
                | WatchEvent::Mismatch { id }
                | WatchEvent::Exit { id, .. } => {
                    view.remove(id.as_str());
                }
                WatchEvent::Gap => view.clear(),
                _ => {}
            }
        }
    }

    fn compare(&self, all: &BTreeMap<String, Object>) -> Result<(), String> {
        let is_inside = |at: Option<Position>| {
            self.area.as_ref().is_none_or(|area| at.is_some_and(|at| area.contains(at)))
        };
        let view = self.view.lock();
        for id in (0..OBJECTS).map(id_of) {
            let object = all
                .get(&id)
                .filter(|it| self.filter.as_ref().is_none_or(|filter| filter.matches(&it.value)));
            let at = |object: &Object| Some(object.position.as_ref()?.spot.as_ref()?.at);
            let expected = object.map(|it| (it.version, at(it))).filter(|(_, at)| is_inside(*at));
            let seen = view.get(&id).copied();
            if seen != expected {
                let area = (self.area.as_ref().map(Area::shape), &self.filter);
                return Err(format!(
                    "the watcher of {area:?} has {seen:?} for {id}, not {expected:?}"
                ));
            }
        }
        Ok(())
    }
}
