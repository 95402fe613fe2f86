//! The geometry of a value that is GeoJSON.

use serde_json::{Value, json};

use super::record::Record;

/// The geometries that are stored in the value.
pub(super) const SHAPES: [&str; 6] = [
    "MultiPoint",
    "LineString",
    "MultiLineString",
    "Polygon",
    "MultiPolygon",
    "GeometryCollection",
];

/// Returns the geometry of a value, unless it is a Point. The features of a collection become one.
pub(super) fn of_value(value: &[u8]) -> Option<Value> {
    let value = nomad_core::model::byte_order_mark::strip(value).ok()?;
    let geometry = geometry(&serde_json::from_slice(value).ok()?)?;
    let is_shape = SHAPES.contains(&geometry.get("type")?.as_str()?) && wkt(&geometry).is_some();
    is_shape.then_some(geometry)
}

fn geometry(object: &Value) -> Option<Value> {
    match object.get("type")?.as_str()? {
        "Feature" => object.get("geometry").filter(|it| it.is_object()).cloned(),
        "FeatureCollection" => {
            let mut all: Vec<_> =
                object.get("features")?.as_array()?.iter().filter_map(geometry).collect();
            match all.len() {
                0 | 1 => all.pop(),
                _ => Some(json!({"type": "GeometryCollection", "geometries": all})),
            }
        }
        _ => Some(object.clone()),
    }
}

/// Returns a record's position, or else its shape, in well-known text.
pub(super) fn wkt_of(record: &Record) -> Option<String> {
    let Some(spot) = &record.spot else { return wkt(&of_value(&record.value)?) };
    let numbers = Vec::from_iter([spot.at.x, spot.at.y].into_iter().chain(spot.z));
    wkt(&json!({"type": "Point", "coordinates": numbers}))
}

/// `None` if the geometry is malformed or empty.
fn wkt(geometry: &Value) -> Option<String> {
    let kind = geometry.get("type")?.as_str()?;
    let coordinates = |depth| nested(geometry.get("coordinates")?, depth);
    let body = match kind {
        "Point" => format!("({})", coordinates(0)?),
        "MultiPoint" | "LineString" => coordinates(1)?,
        "MultiLineString" | "Polygon" => coordinates(2)?,
        "MultiPolygon" => coordinates(3)?,
        "GeometryCollection" => format!("({})", joined(geometry.get("geometries")?, ",", wkt)?),
        _ => return None,
    };
    Some(format!("{} {body}", kind.to_ascii_uppercase()))
}

/// Writes lists of positions that are `depth` deep.
fn nested(list: &Value, depth: usize) -> Option<String> {
    match depth.checked_sub(1) {
        None => joined(list, " ", |number| Some(number.as_f64()?.to_string())),
        Some(depth) => Some(format!("({})", joined(list, ",", |item| nested(item, depth))?)),
    }
}

fn joined(
    list: &Value,
    separator: &str,
    write: impl Fn(&Value) -> Option<String>,
) -> Option<String> {
    let items: Option<Vec<_>> = list.as_array()?.iter().map(write).collect();
    Some(items.filter(|items| !items.is_empty())?.join(separator))
}
