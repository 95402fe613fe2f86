//! The fixture of directed scenarios: groups at fixed sites, and requests that must succeed.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use tokio::time::sleep;

use super::{SETTLE_TIMEOUT, setup::start_at_sites};
use crate::{
    Machine, World, base_config,
    network::{ALL_SIDES, Conditions},
    until,
};
use nomad_config::Config;
use nomad_core::{
    model::{
        change::Condition,
        edit::{Increment, ValueEdit},
        moves::Report,
        object::{Object, ObjectId},
        position::Spot,
        trace::TraceContext,
    },
    spatial::SpatialQuery,
    world::Position,
    write::{ExpiryChange, Op, Write},
};
use nomad_node::Node;
use nomad_service::{Frontend, ReadOptions, ServiceCall, ServiceError, WriteOptions};

const SITES: [Position; 3] =
    [Position { x: 1.0, y: 1.0 }, Position { x: 9.0, y: 1.0 }, Position { x: 5.0, y: 9.0 }];
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const ATTEMPTS_MAX: usize = 600;

pub struct Group {
    pub name: String,
    pub site: Position,
    pub members: Vec<Arc<Machine>>,
}

/// Runs a scenario that starts its own nodes.
pub fn simulate(seed: u64, scenario: impl AsyncFnOnce(World)) {
    crate::run(seed, Conditions { base_ms: 1.0, side_ms: 4.0, jitter: 0.5, loss: 0.0 }, scenario);
}

/// Runs a scenario on `N` groups of three, whose configuration `configure` may change. `NOMAD_SEED` replaces its seed.
pub fn run<const N: usize>(
    configure: impl FnOnce(&mut Config),
    scenario: impl AsyncFnOnce(World, [Group; N]),
) {
    let mut config = base_config();
    (config.node.max_peers, config.node.group.voronoi_grouping) = (4, true);
    configure(&mut config);
    simulate(super::number("NOMAD_SEED").unwrap_or(1), async |world: World| {
        start_at_sites(&world, &config, &SITES[..N], 3).await.unwrap();
        until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
        let groups = std::array::from_fn(|index| {
            let name = world.machines()[index].group().unwrap().name.clone();
            Group { members: world.groups().remove(&name).unwrap(), site: SITES[index], name }
        });
        assert!(groups.iter().all(|group| group.members.len() == 3));
        scenario(world, groups).await;
    });
}

pub fn ids(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|n| format!("{prefix}:{n}")).collect()
}

pub fn seconds(count: u64) -> tokio::time::Sleep {
    sleep(Duration::from_secs(count))
}

/// Repeats a request until it succeeds.
pub async fn retry<T>(
    machine: &Machine,
    request: impl AsyncFn(Arc<Node>) -> Result<T, ServiceError>,
) -> T {
    for _ in 0..ATTEMPTS_MAX {
        match machine.call(|node| request(node)).await.unwrap() {
            Ok(value) => return value,
            Err(_) => sleep(RETRY_INTERVAL).await,
        }
    }
    machine.call(|node| request(node)).await.unwrap().unwrap()
}

/// Begins a call with an idempotency key. With `resend_after`, it announces a resend.
pub fn keyed_call(node: &Node, key: u128, resend_after: Option<Duration>) -> ServiceCall {
    let trace = TraceContext::parse_request_id(&format!("{key:032x}"));
    let mut call =
        ServiceCall::begin(&node.backend().service, Frontend::Embedded, "keyed", trace, None);
    resend_after.into_iter().for_each(|age| call.set_resend(age, None));
    call
}

pub fn add_one(id: &str) -> (ObjectId, Op) {
    let increment = ValueEdit::Increment(Increment::by(1));
    (
        ObjectId::parse(id).unwrap(),
        Write::edit(increment, ExpiryChange::Keep, Condition::Any).into(),
    )
}

pub fn move_to(spot: Spot) -> Op {
    Write::move_to(Some(Report::now(spot)), None, ExpiryChange::Keep, false).into()
}

/// Returns the positions of all objects, if the result of the query is called complete.
pub async fn query_all(node: &Node, options: ReadOptions) -> Option<BTreeMap<String, Position>> {
    let page = node.find_spatial(SpatialQuery::near(Position::default(), 1_000), options).await;
    let items = page.ok().filter(|page| page.is_complete && page.next.is_none())?.items;
    Some(items.into_iter().map(|(_, item)| (item.id.to_string(), item.at)).collect())
}

/// Cuts these machines off from all others.
pub fn isolate(world: &World, machines: &[Arc<Machine>]) {
    world.machines().iter().for_each(|machine| world.network.set_sides(machine.host, 1));
    machines.iter().for_each(|machine| world.network.set_sides(machine.host, 2));
}

pub fn heal(world: &World) {
    world.machines().iter().for_each(|machine| world.network.set_sides(machine.host, ALL_SIDES));
}

impl Group {
    /// Writes objects through the first member. New ones without a position live in this group.
    pub async fn put(&self, ids: &[String], value: &'static str, at: Option<Position>) {
        let put = async |id: &String| {
            let options = WriteOptions::safe().when(Condition::Any);
            let options = WriteOptions { spot: at.map(Spot::of), ..options };
            retry(&self.members[0], async |node| node.put(id, value, options.clone()).await).await
        };
        join_all(ids.iter().map(put)).await;
    }

    pub async fn get(&self, ids: &[String]) -> Vec<Option<Object>> {
        let get = async |id: &String| {
            retry(&self.members[0], async |node| node.get(id, ReadOptions::safe()).await).await
        };
        join_all(ids.iter().map(get)).await
    }

    /// Has the first member transfer an object. Returns whether that is known to have succeeded.
    pub async fn transfer(&self, id: &str, to: &Self) -> bool {
        let (id, to) = (ObjectId::parse(id).unwrap(), to.name.as_str().into());
        let moved = self.members[0]
            .operate(|mut call| async move { call.admin().move_home(&id, to).await });
        matches!(moved.await, Some(Ok(())))
    }

    /// Cuts the group off from all other nodes.
    pub fn isolate(&self, world: &World) {
        isolate(world, &self.members);
    }

    pub fn power_off(&self) {
        self.members.iter().for_each(|machine| machine.power_off());
    }

    /// Declares another group lost.
    pub async fn declare_lost(&self, lost: &Self) {
        for _ in 0..30 {
            if self.members[0].adopt(&lost.name).await {
                return;
            }
            seconds(1).await;
        }
        panic!("{} cannot be declared lost", lost.name);
    }

    /// Declares another group lost, and waits until its objects are adopted.
    pub async fn adopt(&self, lost: &Self) {
        self.declare_lost(lost).await;
        let has_ended = || {
            let table = self.members[0].network_table().unwrap();
            (!table.is_adopting()).then_some(()).ok_or("the adoption goes on".to_owned())
        };
        until(SETTLE_TIMEOUT, has_ended).await.unwrap();
    }
}
