//! The index of shapes follows the registers, and is rebuilt after a restart.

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

#[test]
fn search_for_shapes_after_a_restart_caches_the_values_for_filters() {
    // A small value is stored within its register, and a larger one apart.
    for padding in [0, 300] {
        for mut store in TestStore::both() {
            for number in 0..200 {
                let van = id(&format!("van{number}"));
                let plain = object(&van, 1, None);
                let spot = Spot::of(Position { x: 1.0, y: f64::from(number) });
                let position = Some(Box::new(ObjectPosition::new(&van, Some(spot), plain.version)));
                let value = format!(r#"{{"level":1}}{}"#, " ".repeat(padding)).into();
                let value = Value::Live(Object { value, position, ..plain }.with_checksum());
                store.persist_one(&van, Some(Register { value, ..live(&van, 1, None) })).unwrap();
            }
            store.restart();
            assert_eq!(found(&store), "");
            let nearest = SpatialSearch::from(SpatialQuery::near(Position::default(), 10));
            assert_eq!(wait_for_page(&store, &nearest).items.len(), 10);
            let search = nearest.matching(Filter::parse("level = 2").unwrap());
            // A brief effort does not suffice to read the values from the store.
            let (page, _) =
                store.store.search(&search, store.wall(), Positions::Persisted, Effort::Brief);
            assert!(page.is_some_and(|page| page.items.is_empty()), "{}", store.name);
        }
    }
}
