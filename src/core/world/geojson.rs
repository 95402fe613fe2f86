//! Reads the polygons, lines and points of a GeoJSON text.
//!
//! Properties and foreign members are never parsed into a tree, which can take a hundred times the size of their text.

use serde::Deserialize;
use serde_json::value::RawValue;
use strum::EnumString;

use super::{
    Position,
    corridors::Corridor,
    polygons::{Rings, VERTICES_MAX},
};
use crate::model::{json::json_fields, truncate::truncate};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
enum ObjectType {
    Feature,
    FeatureCollection,
    Point,
    LineString,
    Polygon,
    MultiPoint,
    MultiLineString,
    MultiPolygon,
    GeometryCollection,
}

/// The outermost object, which may have any type.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", expecting = "a GeoJSON object")]
struct Document<'a> {
    r#type: ObjectType,
    #[serde(rename = "bbox")]
    _bbox: Option<Vec<f64>>,
    #[serde(borrow)]
    coordinates: Option<&'a RawValue>,
    #[serde(borrow)]
    geometries: Option<Vec<Geometry<'a>>>,
    #[serde(borrow)]
    features: Option<Vec<Feature<'a>>>,
    #[serde(borrow)]
    id: Option<&'a RawValue>,
    #[serde(borrow)]
    geometry: Option<Geometry<'a>>,
    #[serde(borrow)]
    properties: Option<&'a RawValue>,
    #[serde(borrow)]
    long_sides: Option<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", expecting = "a Feature")]
struct Feature<'a> {
    r#type: ObjectType,
    #[serde(rename = "bbox")]
    _bbox: Option<Vec<f64>>,
    #[serde(borrow)]
    id: Option<&'a RawValue>,
    #[serde(borrow)]
    geometry: Option<Geometry<'a>>,
    #[serde(borrow)]
    properties: Option<&'a RawValue>,
    #[serde(borrow)]
    long_sides: Option<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", expecting = "a geometry")]
struct Geometry<'a> {
    r#type: ObjectType,
    #[serde(rename = "bbox")]
    _bbox: Option<Vec<f64>>,
    /// Their form depends on the type, which may follow them.
    #[serde(borrow)]
    coordinates: Option<&'a RawValue>,
    #[serde(borrow)]
    geometries: Option<Vec<Geometry<'a>>>,
    #[serde(borrow)]
    long_sides: Option<&'a RawValue>,
}

/// Only x and y of a GeoJSON position.
#[derive(Deserialize)]
#[serde(try_from = "geojson::Position")]
struct Vertex(Position);

impl TryFrom<geojson::Position> for Vertex {
    type Error = &'static str;

    fn try_from(given: geojson::Position) -> Result<Self, Self::Error> {
        match *given.as_slice() {
            [x, y, ..] => Ok(Self(Position { x, y })),
            _ => Err("a position has fewer than two numbers"),
        }
    }
}

/// The foreign member `longSides`: how a side runs whose ends are more than 180 degrees apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, EnumString)]
#[strum(serialize_all = "lowercase")]
pub(super) enum LongSides {
    /// Through the longitudes between its ends, as in RFC 7946, section 3.1.1.
    Direct,
    /// Across the antimeridian.
    Across,
}

/// Returns an object's choice, or else that of the object around it.
fn long_sides(
    given: Option<&RawValue>,
    outer: Option<LongSides>,
) -> Result<Option<LongSides>, String> {
    let Some(given) = given.map(RawValue::get) else { return Ok(outer) };
    let name = serde_json::from_str::<String>(given).ok();
    name.and_then(|name| name.parse().ok()).map(Some).ok_or_else(|| {
        format!(r#"longSides is {}, but must be "direct" or "across""#, truncate(given, 40))
    })
}

/// Returns whether a content type is that of GeoJSON, which makes a valid value a shape.
pub fn is_geojson_type(content_type: Option<&str>) -> bool {
    let name = content_type.and_then(|it| it.split(';').next());
    name.is_some_and(|name| name.trim_end().eq_ignore_ascii_case("application/geo+json"))
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Part {
    Polygon(Rings),
    Corridor(Corridor),
}

/// Returns the parts of a geometry, Feature or FeatureCollection, or what is wrong with it. Points and lines
/// get the `radius` of their Feature, or else the default. Heights and features without a geometry are ignored.
pub(super) fn read_parts(
    text: &[u8],
    default_radius: Option<f64>,
) -> Result<Vec<(Part, Option<LongSides>)>, String> {
    let text = crate::model::byte_order_mark::strip(text).map_err(|error| error.to_string())?;
    let text = str::from_utf8(text).map_err(|error| format!("{error}; save it as UTF-8"))?;
    let Document {
        r#type,
        coordinates,
        geometries,
        features,
        id,
        geometry,
        properties,
        long_sides: sides,
        ..
    } = parse(text)?;
    let mut reader = PartReader { default_radius, parts: Vec::new() };
    match r#type {
        ObjectType::FeatureCollection => {
            let outer = long_sides(sides, None)?;
            for feature in features.ok_or("it has a FeatureCollection without features")? {
                reader.read_feature(feature, outer)?;
            }
        }
        ObjectType::Feature => {
            let feature =
                Feature { r#type, _bbox: None, id, geometry, properties, long_sides: sides };
            reader.read_feature(feature, None)?;
        }
        _ => {
            let geometry =
                Geometry { r#type, _bbox: None, coordinates, geometries, long_sides: sides };
            reader.read_geometry(geometry, None, None)?;
        }
    }
    Ok(reader.parts)
}

fn parse<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T, String> {
    serde_json::from_str(json).map_err(|error| truncate(&error.to_string(), 200).into_owned())
}

struct PartReader {
    default_radius: Option<f64>,
    parts: Vec<(Part, Option<LongSides>)>, // invariant: at most VERTICES_MAX
}

impl PartReader {
    fn read_feature(
        &mut self,
        feature: Feature<'_>,
        outer: Option<LongSides>,
    ) -> Result<(), String> {
        if feature.r#type != ObjectType::Feature {
            return Err(format!("it has a {:?} where a Feature must be", feature.r#type));
        }
        let id = feature.id.map_or("0", RawValue::get);
        if !id.starts_with(|first: char| matches!(first, '"' | '-' | '0'..='9')) {
            let id = truncate(id, 40);
            return Err(format!("the id of a Feature is {id}, but must be a string or a number"));
        }
        let properties = feature.properties.map_or("{}", RawValue::get);
        if !properties.starts_with('{') {
            let properties = truncate(properties, 40);
            return Err(format!("its properties are {properties}, but must be an object or null"));
        }
        let [radius] = json_fields(properties, ["radius"]);
        let radius = radius.filter(|json| *json != "null").map(|json| {
            serde_json::from_str::<f64>(json)
                .map_err(|_| format!("its radius is {}, but must be a number", truncate(json, 40)))
        });
        let sides = long_sides(feature.long_sides, outer)?;
        feature.geometry.map_or(Ok(()), |it| self.read_geometry(it, radius.as_ref(), sides))
    }

    /// `radius` matters only for points and lines. The parser has bounded the depth of collections.
    fn read_geometry(
        &mut self,
        geometry: Geometry<'_>,
        radius: Option<&Result<f64, String>>,
        outer: Option<LongSides>,
    ) -> Result<(), String> {
        let kind = geometry.r#type;
        let sides = long_sides(geometry.long_sides, outer)?;
        let missing = |what: &str| format!("it has a {kind:?} without {what}");
        let coordinates = geometry.coordinates.ok_or_else(|| missing("coordinates"));
        let invalid = |reason: String| format!("in the coordinates of a {kind:?}: {reason}");
        let elements: Vec<&RawValue> = match kind {
            ObjectType::Feature | ObjectType::FeatureCollection => {
                return Err(format!("it has a {kind:?} where a geometry must be"));
            }
            ObjectType::GeometryCollection => {
                let geometries = geometry.geometries.ok_or_else(|| missing("geometries"))?;
                return geometries
                    .into_iter()
                    .try_for_each(|it| self.read_geometry(it, radius, sides));
            }
            ObjectType::Point | ObjectType::LineString | ObjectType::Polygon => vec![coordinates?],
            ObjectType::MultiPoint | ObjectType::MultiLineString | ObjectType::MultiPolygon => {
                parse(coordinates?.get()).map_err(invalid)?
            }
        };
        let radius = match radius {
            Some(given) => given.clone(),
            None => self.default_radius.ok_or_else(|| missing("a radius")),
        };
        for element in elements {
            let paths = read_paths(kind, element.get()).map_err(invalid)?;
            if !matches!(kind, ObjectType::Polygon | ObjectType::MultiPolygon) {
                for line in paths.into_iter().filter(|line| !line.is_empty()) {
                    self.add(Part::Corridor(Corridor { line, radius: radius.clone()? }), sides)?;
                }
            } else if !paths.is_empty() {
                self.add(Part::Polygon(paths), sides)?;
            }
        }
        Ok(())
    }

    /// Each part has a vertex, so a shape with too many parts is refused before they take memory.
    fn add(&mut self, part: Part, sides: Option<LongSides>) -> Result<(), String> {
        if self.parts.len() == VERTICES_MAX {
            return Err(format!("it has more than {VERTICES_MAX} vertices; simplify it"));
        }
        self.parts.push((part, sides));
        Ok(())
    }
}

/// Returns the rings of one polygon, or else one point or line as the only path.
fn read_paths(kind: ObjectType, json: &str) -> Result<Vec<Vec<Position>>, String> {
    let paths: Vec<Vec<Vertex>> = match kind {
        ObjectType::Point | ObjectType::MultiPoint => vec![vec![parse(json)?]],
        ObjectType::LineString | ObjectType::MultiLineString => vec![parse(json)?],
        _ => parse(json)?,
    };
    Ok(paths.into_iter().map(|path| path.into_iter().map(|Vertex(at)| at).collect()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLYGON: &str = r#"{"type":"Polygon","coordinates":[[[0,0,9],[4,0],[0,4],[0,0,9]]]}"#;

    fn read_polygons(text: &[u8]) -> Result<Vec<(Part, Option<LongSides>)>, String> {
        read_parts(text, None)
    }

    #[test]
    fn every_wrapping_gives_the_same_polygons() {
        let feature = format!(r#"{{"type":"Feature","properties":null,"geometry":{POLYGON}}}"#);
        let empty = r#"{"type":"Feature","properties":{},"geometry":null}"#;
        let expected = read_polygons(POLYGON.as_bytes()).unwrap();
        assert!(matches!(&*expected, [(Part::Polygon(rings), None)] if rings.concat().len() == 4));
        for text in [
            format!("\u{feff}{POLYGON}\r\n"),
            format!(r#"{{"type":"FeatureCollection","features":[{empty},{feature}]}}"#),
            format!(r#"{{"type":"GeometryCollection","geometries":[{POLYGON}]}}"#),
            feature,
        ] {
            assert_eq!(read_polygons(text.as_bytes()).as_ref(), Ok(&expected), "{text}");
        }
    }

    #[test]
    fn area_with_a_label_is_a_fence_but_the_label_alone_is_not() {
        use crate::world::{Area, Geometry};
        let label = r#"{"type":"Point","coordinates":[1,1]}"#;
        let area = format!(r#"{{"type":"GeometryCollection","geometries":[{label},{POLYGON}]}}"#);
        for geometry in [Geometry::Plane, Geometry::Earth] {
            let fence = Area::from_geojson(geometry, area.as_bytes()).unwrap();
            assert_eq!([2.0, 5.0].map(|x| fence.contains(Position { x, y: 1.0 })), [true, false]);
            assert_eq!(Area::from_any_geojson(geometry, area.as_bytes()), Ok(fence));
            let error = Area::from_geojson(geometry, label.as_bytes()).unwrap_err();
            assert!(error.to_string().contains("a Point without a radius"), "{error}");
        }
    }

    #[test]
    fn rounding_past_the_antimeridian_is_accepted() {
        use crate::world::{Area, Geometry};
        let read = |x| Area::from_geojson(Geometry::Earth, POLYGON.replace("[4,0]", x).as_bytes());
        assert_eq!(read("[180.00000000000006,0]"), read("[180,0]"));
        assert_eq!(read("[-180.0000004,90.00002]"), read("[-180,90]"));
        assert!(read("[180,0]").is_ok() && read("[180.001,0]").is_err());
    }

    #[test]
    fn long_sides_run_as_chosen_and_are_refused_if_not() {
        use crate::world::{Area, Geometry};
        let ring =
            r#""type":"Polygon","coordinates":[[[-25,0],[170,0],[170,10],[-25,10],[-25,0]]]"#;
        let (direct, across) = (r#""longSides":"direct""#, r#""longSides":"across""#);
        let feature = format!(r#"{{"type":"Feature","properties":null,"geometry":{{{ring}}}}}"#);
        for (text, is_direct, has_warning) in [
            (format!("{{{ring}}}"), false, true),
            (format!("{{{ring},{across}}}"), false, false),
            (format!("{{{ring},{direct}}}"), true, false),
            (
                format!(r#"{{"type":"FeatureCollection",{direct},"features":[{feature}]}}"#),
                true,
                false,
            ),
        ] {
            let area = Area::from_geojson(Geometry::Earth, text.as_bytes()).unwrap();
            let sent: Area = postcard::from_bytes(&postcard::to_vec(&area).unwrap()).unwrap();
            let found = [10.0, -100.0].map(|x| sent.contains(Position { x, y: 5.0 }));
            assert_eq!(found, [is_direct, !is_direct], "{text}");
            assert_eq!(area.check_long_sides().is_err(), has_warning, "{text}");
        }
        let warning = |geometry, text: &str| {
            Area::from_geojson(geometry, text.as_bytes())
                .unwrap()
                .check_long_sides()
                .err()
                .map(|it| it.to_string())
        };
        assert_eq!(warning(Geometry::Plane, &feature), None);
        assert_eq!(
            warning(Geometry::Earth, &feature.replace("-25", "-180").replace("170", "180")),
            None
        );
        let error = read_polygons(format!(r#"{{{ring},"longSides":1}}"#).as_bytes()).unwrap_err();
        assert!(error.starts_with("longSides is 1"), "{error}");
    }

    #[test]
    fn number_of_points_is_limited_to_that_of_vertices() {
        let read = |count| {
            let points = vec!["[1,2]"; count].join(",");
            let text = format!(r#"{{"coordinates":[{points}],"type":"MultiPoint"}}"#);
            read_parts(text.as_bytes(), Some(0.0)).map(|parts| parts.len())
        };
        assert_eq!(read(VERTICES_MAX), Ok(VERTICES_MAX));
        assert!(read(VERTICES_MAX + 1).unwrap_err().contains("100000"));
    }

    #[test]
    fn error_names_the_cause() {
        let error = |text: &[u8]| read_polygons(text).unwrap_err();
        assert_eq!(
            error(br#"{"type":"Point","coordinates":[1,2]}"#),
            "it has a Point without a radius"
        );
        let circle = br#"{"type":"Feature","geometry":{"type":"Point","coordinates":[1,2]},"properties":{"radius":"5"}}"#;
        assert_eq!(error(circle), r#"its radius is "5", but must be a number"#);
        assert!(error(b"\xff\xfe{\0").contains("UTF-16"));
        assert!(error(b"a sword").contains("line 1"));
    }

    #[test]
    fn truncated_or_changed_text_never_panics() {
        for at in 0..POLYGON.len() {
            assert!(read_polygons(&POLYGON.as_bytes()[..at]).is_err());
            for byte in *b"[]{},\"-0" {
                let mut text = POLYGON.as_bytes().to_vec();
                text[at] = byte;
                let _ = crate::world::Area::from_geojson(crate::world::Geometry::Earth, &text);
            }
        }
    }
}
