//! Reads the polygons, lines and points of a GeoJSON text.

use geojson::{Feature, GeoJson, Geometry, GeometryValue, JsonObject};
use strum::EnumString;

use super::{Position, corridors::Corridor, polygons::Rings};
use crate::model::truncate::truncate;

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
    members: Option<&JsonObject>,
    outer: Option<LongSides>,
) -> Result<Option<LongSides>, String> {
    let Some(given) = members.and_then(|members| members.get("longSides")) else {
        return Ok(outer);
    };
    given.as_str().and_then(|name| name.parse().ok()).map(Some).ok_or_else(|| {
        let given = given.to_string();
        format!(r#"longSides is {}, but must be "direct" or "across""#, truncate(&given, 40))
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
    if text.starts_with(b"\xff\xfe") || text.starts_with(b"\xfe\xff") {
        return Err("it is UTF-16; save it as UTF-8".into());
    }
    let text = text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text);
    let parsed = serde_json::from_slice(text);
    let (features, outer) =
        match parsed.map_err(|error| truncate(&error.to_string(), 200).into_owned())? {
            GeoJson::Geometry(geometry) => (vec![Feature::from(geometry)], None),
            GeoJson::Feature(feature) => (vec![feature], None),
            GeoJson::FeatureCollection(all) => {
                (all.features, long_sides(all.foreign_members.as_ref(), None)?)
            }
        };
    let mut parts = Vec::new();
    for feature in features {
        let radius = feature.property("radius").filter(|it| !it.is_null()).cloned();
        let sides = long_sides(feature.foreign_members.as_ref(), outer)?;
        let mut left: Vec<(Geometry, _)> = Vec::from_iter(feature.geometry.map(|it| (it, sides)));
        while let Some((geometry, outer)) = left.pop() {
            let sides = long_sides(geometry.foreign_members.as_ref(), outer)?;
            if let GeometryValue::GeometryCollection { geometries } = geometry.value {
                left.extend(geometries.into_iter().rev().map(|geometry| (geometry, sides)));
                continue;
            }
            let radius = match &radius {
                Some(given) => given.as_f64().ok_or_else(|| {
                    format!(
                        "its radius is {}, but must be a number",
                        truncate(&given.to_string(), 40)
                    )
                }),
                None => default_radius.ok_or_else(|| {
                    format!("it has a {} without a radius", geometry.value.type_name())
                }),
            };
            parts.extend(
                read_geometry(geometry.value, radius)?.into_iter().map(|part| (part, sides)),
            );
        }
    }
    Ok(parts)
}

/// `radius` matters only for points and lines.
fn read_geometry(
    geometry: GeometryValue,
    radius: Result<f64, String>,
) -> Result<Vec<Part>, String> {
    let (polygons, lines) = match geometry {
        GeometryValue::Polygon { coordinates } => (vec![coordinates], Vec::new()),
        GeometryValue::MultiPolygon { coordinates } => (coordinates, Vec::new()),
        GeometryValue::LineString { coordinates } => (Vec::new(), vec![coordinates]),
        GeometryValue::MultiLineString { coordinates } => (Vec::new(), coordinates),
        GeometryValue::Point { coordinates } => (Vec::new(), vec![vec![coordinates]]),
        GeometryValue::MultiPoint { coordinates } => {
            (Vec::new(), coordinates.into_iter().map(|point| vec![point]).collect())
        }
        GeometryValue::GeometryCollection { .. } => Default::default(),
    };
    let polygons = polygons.iter().filter(|rings| !rings.is_empty()).map(|rings| {
        rings.iter().map(|ring| read_path(ring)).collect::<Result<_, _>>().map(Part::Polygon)
    });
    let lines = lines.iter().filter(|line| !line.is_empty());
    let corridors = lines.map(|line| {
        Ok(Part::Corridor(Corridor { line: read_path(line)?, radius: radius.clone()? }))
    });
    polygons.chain(corridors).collect()
}

fn read_path(path: &[geojson::Position]) -> Result<Vec<Position>, String> {
    let read = |vertex: &geojson::Position| match *vertex.as_slice() {
        [x, y, ..] => Ok(Position { x, y }),
        _ => Err("a position has fewer than two numbers".to_owned()),
    };
    path.iter().map(read).collect()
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
    fn rounding_past_the_antimeridian_is_accepted() {
        use crate::world::{Area, Geometry};
        let read = |x| Area::from_geojson(Geometry::Earth, POLYGON.replace("[4,0]", x).as_bytes());
        assert_eq!(read("[180.00000000000006,0]"), read("[180,0]"));
        assert_eq!(read("[-180.0000004,90.00002]"), read("[-180,90]"));
        assert!(read("[180,0]").is_ok() && read("[180.001,0]").is_err());
    }

    #[test]
    fn long_sides_run_as_chosen_and_cause_a_warning_if_not() {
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
            let sent: Area = postcard::from_bytes(&postcard::to_allocvec(&area).unwrap()).unwrap();
            let found = [10.0, -100.0].map(|x| sent.contains(Position { x, y: 5.0 }));
            assert_eq!(found, [is_direct, !is_direct], "{text}");
            assert_eq!(area.warning().is_some(), has_warning, "{text}");
        }
        let warning =
            |geometry, text: &str| Area::from_geojson(geometry, text.as_bytes()).unwrap().warning();
        assert_eq!(warning(Geometry::Plane, &feature), None);
        assert_eq!(
            warning(Geometry::Earth, &feature.replace("-25", "-180").replace("170", "180")),
            None
        );
        let error = read_polygons(format!(r#"{{{ring},"longSides":1}}"#).as_bytes()).unwrap_err();
        assert!(error.starts_with("longSides is 1"), "{error}");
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
