//! The index of shapes follows the registers, and is rebuilt after a restart.

use std::{thread, time::Duration};

use nomad_core::{
    model::object::Object,
    register::{Register, Value},
    spatial::{Effort, Positions, SpatialSearch},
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
#[allow(clippy::disallowed_methods, reason = "the store indexes on a thread of its own")]
fn found(store: &TestStore) -> String {
    let point = Circle { centre: Position { x: 1.0, y: 1.0 }, radius: 0.0 };
    let search = SpatialSearch::intersects(Area::new(Shape::Circle(point)).unwrap(), 10);
    for _ in 0..3_000 {
        store.store.index_shapes(Geometry::Plane);
        if let (Some(page), _) =
            store.store.search(&search, store.wall(), Positions::Persisted, Effort::Full)
        {
            return page.items.iter().map(|hit| hit.id.as_str()).collect();
        }
        thread::sleep(Duration::from_millis(10));
    }
    panic!("{}: the shapes are not indexed", store.name);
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
