//! Values for the unit tests.

use crate::{
    model::{
        change::{Change, WriteDecision},
        moves::{Move, Report},
        node_id::NodeId,
        object::{Object, ObjectId, ObjectMeta, Version},
        position::{ObjectPosition, Spot},
        time::UnixSecs,
    },
    read::listing::ListingQuery,
    trigger::{Catalog, Fence, RuleSet, RuleSpec},
    world::Geometry,
};

pub fn node(key: u8) -> NodeId {
    NodeId::from_key([key; 32])
}

pub fn id(text: &str) -> ObjectId {
    ObjectId::parse(text).unwrap()
}

pub fn meta(id: &ObjectId, version: u64) -> ObjectMeta {
    ObjectMeta {
        id: id.clone(),
        size_bytes: 1,
        creation_time: UnixSecs(1),
        expires_at: None,
        last_modified: UnixSecs(1),
        version: Version { time: version, node: 1 },
        content_type: None,
    }
}

pub fn wanted(limit: usize) -> ListingQuery {
    ListingQuery { prefix: String::new(), after: None, limit }
}

/// Returns a fence from (0, 0) to (`size`, `size`).
pub fn square(name: &str, time: u64, size: f64) -> Fence {
    let ring = [[0.0, 0.0], [size, 0.0], [size, size], [0.0, size], [0.0, 0.0]];
    let value = format!(r#"{{"type":"Polygon","coordinates":[{ring:?}]}}"#);
    Fence::parse((id(name), Version { time, node: 1 }), Geometry::Plane, None, value.as_bytes())
}

/// Returns a catalog with the trigger `t`, whose only fence is the [`square`] `f1` of size 10.
pub fn catalog(spec: RuleSpec) -> Catalog {
    let (mut catalog, prefix) = (Catalog::default(), spec.fences.clone());
    let rule = RuleSet::default().put("t", spec, Version { time: 1, node: 1 }).unwrap();
    catalog.merge(vec![rule.into()]);
    if let Some(fences) = catalog.fences_mut(&prefix) {
        fences.insert(square("f1", 1, 10.0));
        fences.finish_loading(fences.index(Geometry::Plane));
    }
    catalog
}

/// Returns a safe move; `None` removes the position.
pub fn move_to(spot: Option<Spot>) -> Change {
    Move { report: spot.map(Report::now), ..Move::default() }.into()
}

/// Applies a write, a delete or a move to the current object.
pub fn apply(
    change: Change,
    id: &ObjectId,
    current: Option<&Object>,
    now: UnixSecs,
    version: Version,
) -> WriteDecision {
    match current.filter(|_| change.is_move()) {
        Some(object) => {
            let position = Some(Box::new(ObjectPosition::new(id, change.spot().cloned(), version)));
            WriteDecision::Store { object: Object { position, ..object.clone() }, created: false }
        }
        None => change.apply(id, current, now, version),
    }
}
