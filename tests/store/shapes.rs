//! The index of shapes follows the registers, and is rebuilt after a restart. The search cache gets only the values that
//! filters use.

use std::{thread, time::Duration};

use nomad_core::{
    filter::Filter,
    model::{
        object::Object,
        position::{ObjectPosition, Spot},
    },
    register::{Register, Value},
    spatial::{Effort, Positions, SpatialPage, SpatialQuery, SpatialSearch},
    world::{Area, Circle, Geometry, Position, Shape},
};

use crate::stores::{TestStore, id, live, object, tombstone};

fn circle(name: &str, counter: u64, radius: f64) -> Register {
    let geometry = r#"{"type":"Point","coordinates":[2,1]}"#;
    let value =
        format!(r#"{{"type":"Feature","geometry":{geometry},"properties":{{"radius":{radius}}}}}"#);
    let content_type = Some("application/geo+json".into());
    let shape = Object { value: value.into(), content_type, ..object(&id(name), counter, None) };
    Register { value: Value::Live(shape.with_checksum()), ..live(&id(name), counter, None) }
}

/// Returns the shapes that contain (1, 1), once they are indexed.
fn found(store: &TestStore) -> String {
    let point = Circle { centre: Position { x: 1.0, y: 1.0 }, radius: 0.0 };
    let search = SpatialSearch::intersects(Area::new(Shape::Circle(point)).unwrap(), 10);
    wait_for_page(store, &search).items.iter().map(|hit| hit.id.as_str()).collect()
}

#[allow(clippy::disallowed_methods, reason = "the store indexes on a thread of its own")]
fn wait_for_page(store: &TestStore, search: &SpatialSearch) -> SpatialPage {
    for _ in 0..3_000 {
        store.store.index_shapes(Geometry::Plane);
        if let (Some(page), _) =
            store.store.search(search, store.wall(), Positions::Persisted, Effort::Full)
        {
            return page;
        }
        thread::sleep(Duration::from_millis(10));
    }
    panic!("{}: the index is not loaded", store.name);
}

#[test]
fn index_follows_the_registers_across_a_restart() {
    for mut store in TestStore::both() {
        for (name, radius) in [("a", 2.0), ("b", 0.5), ("c", 1.0), ("d", 3.0)] {
            store.persist_one(&id(name), Some(circle(name, 1, radius))).unwrap();
        }
        assert_eq!(found(&store), "acd", "{}", store.name);
        store.persist_one(&id("a"), Some(tombstone(2))).unwrap();
        store.persist_one(&id("b"), Some(circle("b", 2, 1.5))).unwrap();
        store.persist_one(&id("c"), None).unwrap();
        assert_eq!(found(&store), "bd", "{}", store.name);
        store.restart();
        assert_eq!(found(&store), "bd", "{}", store.name);
    }
}

/// Returns a store with 100 buses and 200 vans, which have positions and JSON values.
fn fleet(padding: usize) -> TestStore {
    let vehicle = |kind: &str, number: u32| {
        let id = id(&format!("{kind}{number}"));
        let plain = object(&id, 1, None);
        let spot = Spot::of(Position { x: 1.0, y: f64::from(number) });
        let position = Some(Box::new(ObjectPosition::new(&id, Some(spot), plain.version)));
        let value = format!(r#"{{"level":1}}{}"#, " ".repeat(padding)).into();
        let value = Value::Live(Object { value, position, ..plain }.with_checksum());
        let register = Register { value, ..live(&id, 1, None) };
        (id, Some(register))
    };
    let store = TestStore::fjall(|_| {});
    let buses = (0..100).map(|number| vehicle("bus", number));
    store.persist_all(buses.chain((0..200).map(|number| vehicle("van", number))).collect());
    store
}

/// Runs a filtered query that tests the values of `count` objects.
fn test_values(store: &TestStore, prefix: &str, count: usize) {
    let query =
        SpatialQuery { prefix: prefix.into(), ..SpatialQuery::near(Position::default(), count) };
    let search = SpatialSearch::from(query).matching(Filter::parse("level = 1").unwrap());
    assert_eq!(wait_for_page(store, &search).items.len(), count);
}

#[allow(clippy::disallowed_methods, reason = "the store fills the cache on a thread of its own")]
fn assert_cache_reaches(store: &TestStore, count: usize) {
    for _ in 0..3_000 {
        if store.cached_values() >= count {
            break;
        }
        thread::sleep(Duration::from_millis(10));
    }
    assert_eq!(store.cached_values(), count);
}

#[test]
fn cache_gets_only_the_prefixes_that_filters_use_also_after_a_restart() {
    // A small value is stored within its register, and a larger one apart.
    for padding in [0, 300] {
        let mut store = fleet(padding);
        store.restart();
        assert_eq!(found(&store), "");
        assert_eq!(store.cached_values(), 0);
        test_values(&store, "bus", 5);
        test_values(&store, "van", 40);
        assert_cache_reaches(&store, 5 + 200);
        store.restart();
        assert_eq!(found(&store), "");
        assert_cache_reaches(&store, 200);
    }
}

#[test]
fn prefix_is_forgotten_a_week_after_its_last_use() {
    const FOUR_DAYS_MS: u64 = 4 * 86_400_000;
    let mut store = fleet(0);
    test_values(&store, "bus", 40);
    test_values(&store, "van", 40);
    store.clock.advance_ms(FOUR_DAYS_MS);
    test_values(&store, "van", 40);
    store.clock.advance_ms(FOUR_DAYS_MS);
    store.restart();
    assert_eq!(found(&store), "");
    // The buses sort first, so they would be cached by now.
    assert_cache_reaches(&store, 200);
}
