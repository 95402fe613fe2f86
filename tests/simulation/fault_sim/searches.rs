//! Safe filtered queries and `intersects` are exact while objects move and a node is killed.

use std::{collections::BTreeSet, sync::Arc};

use futures::future::join;

use super::{
    scenario::{Group, retry, run, seconds},
    setup::random_position,
};
use crate::{Machine, World};
use nomad_core::{
    filter::Filter,
    model::{change::Condition, position::Spot},
    spatial::{SpatialQuery, SpatialSearch},
    world::{Area, Circle, Position, Shape},
};
use nomad_node::{Node, Transaction};
use nomad_service::{ReadOptions, ServiceError, WriteOptions};

const OBJECTS: usize = 18;
const PAGE: usize = 4;

type Predicate<'a> = &'a dyn Fn(&Van) -> bool;

/// An object with a position and a circle, which lie apart.
#[derive(Clone, Copy)]
struct Van {
    at: Position,
    zone: Position,
    is_free: bool,
}

impl Van {
    const RADIUS: f64 = 3.0;

    fn random(world: &World) -> Self {
        let random = &world.random;
        Self {
            at: random_position(random),
            zone: random_position(random),
            is_free: random.chance(0.5),
        }
    }

    fn content(self) -> (String, WriteOptions) {
        let (Position { x, y }, radius, is_free) = (self.zone, Self::RADIUS, self.is_free);
        let geometry = format!(r#"{{"type":"Point","coordinates":[{x},{y}]}}"#);
        let properties = format!(r#"{{"radius":{radius},"free":{is_free}}}"#);
        let value =
            format!(r#"{{"type":"Feature","geometry":{geometry},"properties":{properties}}}"#);
        let options = WriteOptions {
            spot: Some(Spot::of(self.at)),
            content_type: Some("application/geo+json".into()),
            ..WriteOptions::safe().when(Condition::Any)
        };
        (value, options)
    }

    async fn store(self, machine: &Machine, index: usize) {
        let (value, options) = self.content();
        retry(machine, async |node| node.put(&id_of(index), value.clone(), options.clone()).await)
            .await;
    }
}

fn id_of(index: usize) -> String {
    format!("van:{index:02}")
}

fn is_within(radius: f64, a: Position, b: Position) -> bool {
    (a.x - b.x).hypot(a.y - b.y) <= radius
}

fn circle(centre: Position, radius: f64) -> Area {
    Area::new(Shape::Circle(Circle { centre, radius })).unwrap()
}

async fn find_all(node: Arc<Node>, mut search: SpatialSearch) -> Result<Vec<String>, ServiceError> {
    let mut ids = Vec::new();
    loop {
        let page = node.search(search.clone(), ReadOptions::safe()).await?;
        assert!(page.is_complete || page.next.is_some(), "a safe query is complete or fails");
        ids.extend(page.items.iter().map(|(_, hit)| hit.id.to_string()));
        search.query.after = page.next;
        if search.query.after.is_none() {
            return Ok(ids);
        }
    }
}

/// Compares queries at a random node with the vans, but for the one that is being written. Returns the number of hits.
async fn compare(world: &World, vans: &[Van], written: usize) -> usize {
    let (machines, point) = (world.running(), random_position(&world.random));
    let free = Filter::parse("free = true").unwrap();
    let within = SpatialSearch::from(SpatialQuery::within(circle(point, 5.0), PAGE));
    let nearest = SpatialSearch::from(SpatialQuery::near(point, OBJECTS));
    let shapes = SpatialSearch::intersects(circle(point, 0.0), PAGE);
    let cases: [(_, Predicate); 4] = [
        (within.matching(free.clone()), &|van| van.is_free && is_within(5.0, van.at, point)),
        (nearest.matching(free.clone()), &|van| van.is_free),
        (shapes.clone(), &|van| is_within(Van::RADIUS, van.zone, point)),
        (shapes.matching(free), &|van| van.is_free && is_within(Van::RADIUS, van.zone, point)),
    ];
    let mut hits = 0;
    for (search, is_match) in cases {
        let machine = world.random.pick(&machines).unwrap();
        let mut found = retry(machine, async |node| find_all(node, search.clone()).await).await;
        found.retain(|id| *id != id_of(written));
        found.sort();
        let expected =
            vans.iter().enumerate().filter(|(index, van)| *index != written && is_match(van));
        let expected: BTreeSet<_> = expected.map(|(index, _)| id_of(index)).collect();
        assert_eq!(found, Vec::from_iter(expected), "{search:?}");
        hits += found.len();
    }
    hits
}

async fn store_vans(world: &World, groups: &[Group; 3]) -> Vec<Van> {
    let vans: Vec<_> = (0..OBJECTS).map(|_| Van::random(world)).collect();
    for (index, van) in vans.iter().enumerate() {
        van.store(&groups[index % 3].members[0], index).await;
    }
    // The groups learn that all can run searches, and publish the objects.
    seconds(5).await;
    vans
}

#[test]
fn safe_searches_are_exact_while_objects_move_and_a_node_is_killed() {
    run(
        |_| {},
        async |world, groups: [Group; 3]| {
            let mut vans = store_vans(&world, &groups).await;
            let mut hits = 0;
            for round in 0..45 {
                // The first member of a group writes.
                let victim = &groups[round / 15].members[1];
                match round % 15 {
                    3 => victim.kill(),
                    10 => victim.start().await,
                    _ => {}
                }
                let (written, van) = (world.random.below(OBJECTS), Van::random(&world));
                let (own, other) = (&groups[round % 3], &groups[world.random.below(3)]);
                let change = async {
                    van.store(&own.members[0], written).await;
                    own.transfer(&id_of(world.random.below(OBJECTS)), other).await;
                };
                hits += join(change, compare(&world, &vans, written)).await.1;
                vans[written] = van;
                hits += compare(&world, &vans, OBJECTS).await;
            }
            assert!(hits > 1_000, "{hits}");
        },
    );
}

#[test]
fn first_search_for_shapes_in_a_single_group_is_complete() {
    run(
        |_| {},
        async |world, [group]: [Group; 1]| {
            let van = Van::random(&world);
            van.store(&group.members[0], 0).await;
            let search = SpatialSearch::intersects(circle(van.zone, 0.0), PAGE);
            let found = group.members[0].call(|node| find_all(node, search)).await.unwrap();
            assert_eq!(found.unwrap(), [id_of(0)]);
        },
    );
}

#[test]
fn safe_searches_see_a_transaction_whose_coordinator_dies_after_the_commit() {
    run(
        |_| {},
        async |world, groups: [Group; 3]| {
            let (mut vans, mut hits) = (store_vans(&world, &groups).await, 0);
            for round in 0..9 {
                let written = (round % 3..OBJECTS).step_by(4);
                written.clone().for_each(|index| vans[index] = Van::random(&world));
                let transaction = written.fold(Transaction::new(), |all, index| {
                    let (value, options) = vans[index].content();
                    all.put_with(&id_of(index), value, options)
                });
                let coordinator = &groups[round % 3].members[1];
                retry(coordinator, async |node| node.transaction(transaction.clone()).await).await;
                coordinator.kill();
                assert!(world.running().iter().any(|machine| machine.has_intent()));
                hits += compare(&world, &vans, OBJECTS).await;
                coordinator.start().await;
                seconds(10).await;
                hits += compare(&world, &vans, OBJECTS).await;
            }
            assert!(hits > 200, "{hits}");
        },
    );
}

#[test]
fn safe_searches_find_adopted_objects_and_shapes() {
    run(
        |_| {},
        async |world, groups: [Group; 3]| {
            let vans = store_vans(&world, &groups).await;
            // Positions are published later than values.
            seconds(30).await;
            groups[2].power_off();
            groups[0].declare_lost(&groups[2]).await;
            let mut hits = 0;
            for _ in 0..10 {
                hits += compare(&world, &vans, OBJECTS).await;
            }
            assert!(hits > 100, "{hits}");
        },
    );
}
