//! Turns one JSON object, a plain record or a GeoJSON Feature, into a record. Members retain their
//! order and the exact text of their numbers and strings.

use std::{borrow::Cow, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{Error as _, MapAccess, Visitor},
};
use serde_json::value::RawValue;

use super::{
    args::ReadOptions,
    csv_records::COLUMNS_MAX,
    quoted,
    record::{Field, GEOJSON, Parsed, Record},
    roles::{self, Wanted},
};
use nomad_core::{model::position::Spot, world::Position};

/// The geometries that are stored in the value.
const SHAPES: [&str; 6] = [
    "MultiPoint",
    "LineString",
    "MultiLineString",
    "Polygon",
    "MultiPolygon",
    "GeometryCollection",
];
/// How the value of a Feature with such a geometry begins.
pub(super) const FEATURE_START: &str = r#"{"type":"Feature","#;

/// The names and the JSON of an object's members, in order.
#[derive(Default)]
pub(super) struct Members<'a>(pub Vec<(String, &'a str)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(Members::default())
    }
}

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((name, json)) = map.next_entry::<String, &RawValue>()? {
            if self.0.len() == COLUMNS_MAX {
                return Err(A::Error::custom(format_args!("more than {COLUMNS_MAX} members")));
            }
            self.0.push((name, json.get()));
        }
        Ok(self)
    }
}

impl<'a> Members<'a> {
    pub fn parse(json: &'a str, what: &str) -> Result<Self, String> {
        if !json.starts_with('{') {
            return Err(format!("{what} is {}, but must be a JSON object", quoted(json)));
        }
        serde_json::from_str(json).map_err(|error| {
            let text = error.to_string();
            let cause = text.rsplit_once(" at line ").map_or(&*text, |(cause, _)| cause);
            match (error.line(), error.column()) {
                (1, column) => format!("invalid JSON: {cause}, at byte {column} of the row"),
                (line, _) => format!("invalid JSON: {cause}, on line {line} of the row"),
            }
        })
    }

    /// Returns a member that is not null.
    fn get(&self, name: &str) -> Option<&'a str> {
        let mut found = self.0.iter().filter(|(other, json)| other == name && *json != "null");
        found.next().map(|(_, json)| *json)
    }

    fn kind(&self) -> String {
        self.get("type").and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }

    fn record(&self, options: &ReadOptions, wanted: Wanted, point: Option<Spot>) -> Parsed {
        let names: Vec<_> = self.0.iter().map(|(name, _)| name.as_str()).collect();
        let roles = roles::assign(&names, options, wanted)?;
        let fields = self.0.iter().zip(&roles);
        Record::of(fields.map(|((name, json), role)| (&**name, *role, Field::Json(json))), point)
    }
}

/// `is_feature` if the object is in a FeatureCollection.
pub(super) fn parse(json: &str, options: &ReadOptions, is_feature: bool) -> Parsed {
    let members = Members::parse(json, "the row")?;
    let has_geometry = members.0.iter().any(|(name, _)| name == "geometry");
    match members.kind().as_str() {
        "Feature" if is_feature || has_geometry => feature(&members, options),
        "FeatureCollection" if members.get("features").is_some() => {
            Err("the row is a FeatureCollection; give --format geojson".to_owned())
        }
        kind if is_feature => Err(format!("the type is {}, but must be \"Feature\"", quoted(kind))),
        _ => members.record(options, Wanted::of(options), None),
    }
}

fn feature(feature: &Members<'_>, options: &ReadOptions) -> Parsed {
    let properties = feature.get("properties").unwrap_or("{}");
    let geometry = feature.get("geometry");
    let (mut point, mut shape) = (None, None);
    if let Some(json) = geometry {
        let geometry = Members::parse(json, "the geometry")?;
        match geometry.kind().as_str() {
            "Point" => point = coordinates(geometry.get("coordinates").unwrap_or("null"))?,
            kind if SHAPES.contains(&kind) => shape = Some(json),
            kind => return Err(format!("{} is not a type of GeoJSON geometry", quoted(kind))),
        }
    }
    let own_id = feature.get("id").filter(|_| options.id.is_none() && !options.number_rows);
    let wanted = Wanted {
        id: own_id.is_none() && !options.number_rows,
        position: options.x.is_some() || options.y.is_some(),
    };
    let mut record = Members::parse(properties, "properties")?.record(options, wanted, point)?;
    if let Some(id) = own_id.or(feature.get("id").filter(|_| options.id.as_deref() == Some("id")))
        && record.id.is_empty()
    {
        record.id = Field::Json(id).text("the id")?.into_owned();
    }
    if let Some(shape) = shape {
        let (shape, properties) = (compact(shape), compact(properties));
        record.value = format!(r#"{FEATURE_START}"geometry":{shape},"properties":{properties}}}"#)
            .into_bytes();
        record.content_type = Some(GEOJSON.to_owned());
    }
    Ok(record)
}

/// Parses a Point's coordinates. An empty Point is no position (RFC 7946, section 3.1).
fn coordinates(json: &str) -> Result<Option<Spot>, String> {
    let refuse =
        || format!("the coordinates are {}, but must be [x, y] or [x, y, z]", quoted(json));
    let number = |json: &RawValue, name| Field::Json(json.get()).coordinate(name);
    let parts: Vec<&RawValue> = serde_json::from_str(json).map_err(|_| refuse())?;
    let (x, y, z) = match parts[..] {
        [] => return Ok(None),
        [x, y] => (x, y, None),
        [x, y, z] => (x, y, Some(number(z, "the height")?)),
        _ => return Err(refuse()),
    };
    Ok(Some(Spot { z, ..Spot::of(Position { x: number(x, "x")?, y: number(y, "y")? }) }))
}

pub(super) fn json_string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Follows JSON text byte by byte.
#[derive(Default)]
pub(super) struct StringTracker {
    is_inside: bool,
    is_escaped: bool,
}

impl StringTracker {
    /// Returns whether the byte belongs to a string, its quotes included.
    pub fn is_in_string(&mut self, byte: u8) -> bool {
        let was_inside = self.is_inside;
        self.is_inside ^= byte == b'"' && !self.is_escaped;
        self.is_escaped = was_inside && byte == b'\\' && !self.is_escaped;
        was_inside || self.is_inside
    }
}

/// Removes the whitespace between the tokens of valid JSON.
pub(super) fn compact(json: &str) -> Cow<'_, str> {
    if !json.starts_with(['{', '[']) {
        return json.into();
    }
    let mut strings = StringTracker::default();
    let is_content = |c: &char| {
        strings.is_in_string(u8::try_from(*c).unwrap_or(u8::MAX)) || !c.is_ascii_whitespace()
    };
    json.chars().filter(is_content).collect()
}
