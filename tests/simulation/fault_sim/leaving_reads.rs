//! Reads at the last node of a group, while it leaves and once it has no group.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, future::join_all};
use tokio::time::{sleep, timeout};

use super::{
    SETTLE_TIMEOUT,
    scenario::{Group, ids, retry, seconds, simulate},
    setup::start_at_sites,
};
use crate::{Machine, World, base_config, until};
use nomad_core::{
    filter::Filter,
    group::{RetrievalMode, control::ControlRequest},
    model::object::{ObjectId, Version},
    read::conflict::ConflictKey,
    spatial::{SpatialQuery, SpatialSearch},
    trigger::RuleSpec,
    watch::{Selector, WatchEvent, WatchSpec},
    world::{Area, Circle, Position, Shape},
};
use nomad_node::Node;
use nomad_service::{EventQuery, Frontend, ReadOptions, ServiceCall};

/// A ranking reads these in ten steps, between which the node can lose its group.
const OBJECTS: usize = 300;
const PREFIX: &str = "van:";
const SITES: [Position; 2] = [Position { x: 1.0, y: 1.0 }, Position { x: 9.0, y: 1.0 }];
const PAUSE: Duration = Duration::from_millis(5);

#[derive(Debug, Clone, Copy)]
enum Read {
    Gets,
    Listing,
    FilteredListing,
    OrderedListing,
    Query,
    FilteredQuery,
    OrderedQuery,
    Count,
    WatchSnapshot,
}

const READS: [Read; 9] = [
    Read::Gets,
    Read::Listing,
    Read::FilteredListing,
    Read::OrderedListing,
    Read::Query,
    Read::FilteredQuery,
    Read::OrderedQuery,
    Read::Count,
    Read::WatchSnapshot,
];

fn call(node: &Node) -> ServiceCall {
    ServiceCall::begin(&node.backend().service, Frontend::Embedded, "read", None, None)
}

/// Returns the size of a watch's snapshot, unless it is degraded.
async fn snapshot_size(node: &Node) -> Option<usize> {
    let mut spec = WatchSpec::new(Selector::All);
    spec.prefix = PREFIX.into();
    let (mut watch, mut count) = (node.watch(spec).await.ok()?, 0);
    loop {
        match watch.next().await? {
            WatchEvent::Put { .. } => count += 1,
            WatchEvent::SnapshotEnd => return Some(count),
            WatchEvent::Degraded { .. } | WatchEvent::Gap | WatchEvent::Failed(_) => return None,
            _ => {}
        }
    }
}

impl Read {
    /// Returns the number of objects found; `None` if the read fails or says that it is incomplete.
    async fn count(self, node: Arc<Node>) -> Option<usize> {
        let world = Area::new(Shape::Circle(Circle { centre: SITES[0], radius: 20.0 })).unwrap();
        let all = SpatialSearch::from(SpatialQuery::within(world, 1_000));
        let filter = Filter::parse("seats = 2").unwrap();
        let order = "seats".parse().unwrap();
        let safe = ReadOptions::safe();
        let (count, is_whole) = match self {
            Self::Gets => {
                let ids = ids("van", OBJECTS);
                let found = join_all(ids.iter().map(|id| node.get(id, safe))).await;
                // One that has failed does not claim that its object is absent.
                let count = found.iter().filter(|it| !matches!(it, Ok(None))).count();
                (count, count < OBJECTS || found.iter().all(Result::is_ok))
            }
            Self::Listing => {
                let page = node.list_network(PREFIX, None, 1_000).await.ok()?;
                (page.items.len(), page.next.is_none())
            }
            Self::FilteredListing => {
                let page = node.list_matching(PREFIX, filter, None, 1_000).await.ok()?;
                (page.items.len(), page.next.is_none())
            }
            Self::OrderedListing => {
                let top = node.list_top(PREFIX, None, order, 1_000).await.ok()?;
                (top.items.len(), top.is_complete)
            }
            Self::Query | Self::FilteredQuery => {
                let search = if matches!(self, Self::Query) { all } else { all.matching(filter) };
                let page = node.search(search, safe).await.ok()?;
                (page.items.len(), page.is_complete && page.next.is_none())
            }
            Self::OrderedQuery => {
                let top = node.search_top(all, order, safe).await.ok()?;
                (top.items.len(), top.is_complete)
            }
            Self::Count => {
                let counted =
                    call(&node).search().count(all, Some(RetrievalMode::Safe), None).await;
                let (count, result) = counted.ok()?;
                (count as usize, result.is_complete)
            }
            Self::WatchSnapshot => {
                (timeout(Duration::from_secs(10), snapshot_size(&node)).await.ok()??, true)
            }
        };
        is_whole.then_some(count)
    }

    /// Repeats the read until one has begun without a group. Returns a line for each wrong result.
    async fn repeat(self, machine: &Machine) -> Vec<String> {
        let mut wrong = Vec::new();
        loop {
            let is_last = machine.group().is_none();
            let count = machine.call(|node| self.count(node)).await.unwrap();
            let count = count.filter(|count| *count != OBJECTS);
            wrong.extend(count.map(|count| format!("{self:?} has {count} of {OBJECTS}")));
            if is_last {
                return wrong;
            }
            sleep(PAUSE).await;
        }
    }
}

/// Starts two groups of one, and returns the one that has all objects.
async fn start(world: &World) -> Group {
    let mut config = base_config();
    (config.node.max_peers, config.node.storage.replication_factor) = (1, 1);
    start_at_sites(world, &config, &SITES, 1).await.unwrap();
    let last = world.machines().remove(1);
    let name = last.group().unwrap().name.clone();
    let group = Group { name, site: SITES[1], members: vec![last] };
    group.put(&ids("van", OBJECTS), r#"{"seats":2}"#, Some(group.site)).await;
    // The groups learn that all can run searches, and publish the objects.
    seconds(5).await;
    group
}

async fn leave(machine: &Machine) {
    assert!(machine.control(ControlRequest::Leave).await);
    let has_left = || machine.group().is_none().then_some(()).ok_or("it has a group".to_owned());
    until(SETTLE_TIMEOUT, has_left).await.unwrap();
}

#[test]
fn read_at_the_last_node_of_a_leaving_group_is_whole_or_says_not() {
    simulate(1, async |world: World| {
        let last = &start(&world).await.members[0];
        for read in READS {
            assert_eq!(last.call(|node| read.count(node)).await, Some(Some(OBJECTS)), "{read:?}");
        }
        // Staggered, so that the group ends during every phase of a ranking.
        let rankings = [Read::OrderedListing, Read::OrderedQuery].repeat(3);
        let reads = READS.into_iter().chain(rankings).zip(0..).map(async |(read, turn)| {
            sleep(turn * PAUSE).await;
            read.repeat(last).await
        });
        let (wrong, ()) = tokio::join!(join_all(reads), leave(last));
        assert_eq!(wrong.concat(), [""; 0]);
    });
}

#[test]
fn node_without_a_group_reports_nothing_as_absent_or_empty() {
    simulate(1, async |world: World| {
        let last = &start(&world).await.members[0];
        let create = async |node: Arc<Node>| {
            call(&node)
                .triggers()
                .put(
                    "visits",
                    RuleSpec::new(PREFIX, "site:"),
                    Default::default(),
                    Default::default(),
                )
                .await
        };
        retry(last, create).await;
        leave(last).await;
        let answered = |node: Arc<Node>| async move {
            let id = ObjectId::parse("van:0").unwrap();
            let key = ConflictKey::new(&id, Version::default());
            let events = call(&node).triggers().take_events("visits", EventQuery::default()).await;
            let results = [
                ("fast get", node.get(id.as_str(), ReadOptions::fast()).await.is_ok()),
                ("group's listing", node.list_group(PREFIX, None, 10).await.is_ok()),
                ("location", call(&node).admin().locate(&id).await.is_ok()),
                ("densities", call(&node).search().densities().await.is_ok()),
                ("ledger", call(&node).ledger(None, 10).await.is_ok()),
                ("triggers", call(&node).triggers().list().await.is_ok()),
                ("events", events.is_ok_and(|page| page.missing.is_empty())),
                ("lost-and-found", call(&node).admin().conflicts(None, 10).await.is_ok()),
                ("entry of the lost-and-found", call(&node).admin().conflict(&key).await.is_ok()),
            ];
            Vec::from_iter(results.into_iter().filter_map(|(read, is_ok)| is_ok.then_some(read)))
        };
        assert_eq!(last.call(answered).await.unwrap(), [""; 0]);
    });
}
