//! Turns one JSON object, a plain record or a GeoJSON Feature, into a record. Fields retain their
//! order and the exact text of their numbers and strings.

use std::{borrow::Cow, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{Error as _, MapAccess, Visitor},
};
use serde_json::{json, value::RawValue};

use super::{
    args::ReadOptions,
    cell::DecimalMark,
    columns,
    csv_records::COLUMNS_MAX,
    quoted,
    record::{Field, Findings, GEOJSON, OtherPosition, Parsed, Record, spot},
    roles::{self, BASE64, Role, VALUE, Wanted},
    shape::{self, SHAPES},
    tracks::line_string,
};
use nomad_core::model::position::Spot;

/// How the value of a Feature begins whose geometry is not a Point.
pub(super) const FEATURE_START: &str = r#"{"type":"Feature","#;

/// The names and the JSON of an object's fields, in order.
#[derive(Default)]
pub(super) struct JsonFields<'a>(pub Vec<(String, &'a str)>);

impl<'de> Deserialize<'de> for JsonFields<'de> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(JsonFields::default())
    }
}

impl<'de> Visitor<'de> for JsonFields<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((name, json)) = map.next_entry::<String, &RawValue>()? {
            if self.0.len() == COLUMNS_MAX {
                return Err(A::Error::custom(format_args!("more than {COLUMNS_MAX} fields")));
            }
            self.0.push((name, json.get()));
        }
        Ok(self)
    }
}

impl<'a> JsonFields<'a> {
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

    /// Returns a field that is not null.
    pub fn get(&self, name: &str) -> Option<&'a str> {
        let mut found = self.0.iter().filter(|(other, json)| other == name && *json != "null");
        found.next().map(|(_, json)| *json)
    }

    pub fn kind(&self) -> String {
        self.get("type").and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }

    /// `point` is the position in a Feature's geometry, if it has one.
    fn record(
        &self,
        (options, findings): (&ReadOptions, &mut Findings),
        wanted: Wanted,
        point: Option<Option<Spot>>,
    ) -> Parsed {
        let names: Vec<_> = self.0.iter().map(|(name, _)| name.as_str()).collect();
        let has_column = |given: &str| names.iter().any(|name| roles::is_named(name, given));
        findings.unseen_columns.retain(|given| !has_column(given));
        columns::find_time(&names, findings);
        let roles = roles::assign(&names, options, wanted)?;
        let other = match point {
            _ if options.position.is_some() => OtherPosition::JsonFields(options, findings),
            None if wanted.position && !roles.contains(&Role::X) && options.x.is_none() => {
                OtherPosition::JsonFields(options, findings)
            }
            point => OtherPosition::Given(point.flatten()),
        };
        let mark = options.decimal.unwrap_or(DecimalMark::Point);
        let fields = self.0.iter().zip(&roles).map(|((name, json), role)| {
            let is_text = options.text.iter().any(|given| roles::is_named(name, given));
            (&**name, *role, Field { is_text, mark, ..Field::json(json) })
        });
        Record::of(fields, other, options)
    }
}

/// Parses a row as an import without flags does.
pub(super) fn parse_plain(json: &str, is_feature: bool) -> Parsed {
    parse(json, (&ReadOptions::default(), &mut Findings::default()), is_feature)
}

/// `is_feature` if the object is in a FeatureCollection.
pub(super) fn parse(
    json: &str,
    (options, findings): (&ReadOptions, &mut Findings),
    is_feature: bool,
) -> Parsed {
    let json = without_nan(json);
    let json_fields = JsonFields::parse(&json, "the row")?;
    let has_geometry = json_fields.0.iter().any(|(name, _)| name == "geometry");
    match json_fields.kind().as_str() {
        "Feature" if is_feature || has_geometry => feature(&json_fields, (options, findings)),
        "FeatureCollection" if json_fields.get("features").is_some() => {
            Err("the row is a FeatureCollection; give --format geojson".to_owned())
        }
        kind if is_feature => Err(format!("the type is {}, but must be \"Feature\"", quoted(kind))),
        _ => json_fields.record((options, findings), Wanted::of(options), None),
    }
}

/// Replaces the `NaN` that Python writes for a missing number by `null`.
pub(super) fn without_nan(json: &str) -> Cow<'_, str> {
    if !json.contains("NaN") {
        return json.into();
    }
    let (mut strings, mut text) = (StringTracker::default(), String::new());
    for part in json.split_inclusive("NaN") {
        let is_in_string = part.bytes().fold(false, |_, byte| strings.is_in_string(byte));
        match part.strip_suffix("NaN").filter(|_| !is_in_string) {
            Some(before) => text.extend([before, "null"]),
            None => text.push_str(part),
        }
    }
    text.into()
}

fn feature(feature: &JsonFields<'_>, (options, findings): (&ReadOptions, &mut Findings)) -> Parsed {
    let properties = feature.get("properties").unwrap_or("{}");
    if properties.contains('[')
        && let Some(points) =
            line_string::points(feature, &JsonFields::parse(properties, "properties")?, options)
    {
        if points.is_empty() {
            findings.skip("track", " without points");
        }
        findings.unseen_columns.clear();
        findings.track = Some(points);
        return Err("the Feature is a track".to_owned());
    }
    let geometry = feature.get("geometry");
    let (mut point, mut shape) = (None, None);
    if let Some(json) = geometry {
        let geometry = JsonFields::parse(json, "the geometry")?;
        match geometry.kind().as_str() {
            "Point" if options.no_position => shape = Some(json),
            "Point" => point = coordinates(geometry.get("coordinates").unwrap_or("null"))?,
            kind if SHAPES.contains(&kind) => shape = Some(json),
            kind => return Err(format!("{} is not a type of GeoJSON geometry", quoted(kind))),
        }
    }
    let own_id = feature.get("id").filter(|_| options.id.is_none() && !options.number_rows);
    let position = options.x.is_some() || options.y.is_some();
    let wanted = Wanted {
        id: own_id.is_none() && !options.number_rows,
        position,
        height: (position && !options.no_height) || options.has_separate_height(),
    };
    let json_fields = JsonFields::parse(properties, "properties")?;
    let mut record = json_fields.record((options, findings), wanted, Some(point))?;
    if let Some(id) = own_id.or(feature.get("id").filter(|_| options.id.as_deref() == Some("id")))
        && record.id.is_empty()
    {
        record.id = Field::json(id).text("the id")?.into_owned();
    }
    // An export repeats the shape of a whole value as the geometry, which an editor may then change.
    let is_whole = [VALUE, BASE64].iter().any(|name| json_fields.get(name).is_some());
    let is_repeated =
        |json| is_whole && shape::of_value(&record.value) == serde_json::from_str(json).ok();
    if let Some(shape) = shape.filter(|json| !is_repeated(*json)) {
        let flag = options.long_sides.map(|sides| json!(sides).to_string());
        let sides = feature.get("longSides").or(flag.as_deref());
        let sides = sides.map(|json| format!(r#""longSides":{json},"#)).unwrap_or_default();
        let (shape, properties) = (compact(shape), compact(properties));
        record.value =
            format!(r#"{FEATURE_START}{sides}"geometry":{shape},"properties":{properties}}}"#)
                .into();
        record.content_type = Some(GEOJSON.to_owned());
    }
    Ok(record)
}

/// Parses a Point's coordinates. An empty Point is no position, and a fourth number is ignored (RFC 7946,
/// section 3.1).
pub(super) fn coordinates(json: &str) -> Result<Option<Spot>, String> {
    let refuse =
        || format!("the coordinates are {}, but must be [x, y] or [x, y, z]", quoted(json));
    let parts: Vec<&RawValue> = serde_json::from_str(json).map_err(|_| refuse())?;
    let parts: Vec<_> = parts.into_iter().take(5).map(|part| Field::json(part.get())).collect();
    match parts[..] {
        [] => Ok(None),
        [x, y] => spot(x, y, None),
        [x, y, z] | [x, y, z, _] => spot(x, y, Some(z)),
        _ => Err(refuse()),
    }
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
