//! Reads the polygons of a GeoJSON text.

use geojson::{Feature, GeoJson, Geometry, GeometryValue, JsonObject, PolygonType};
use strum::EnumString;

use super::{Position, polygons::Rings};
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

/// Returns the polygons of a geometry, Feature or FeatureCollection, or what is wrong with it.
/// Heights and features without a geometry are ignored.
pub(super) fn read_polygons(text: &[u8]) -> Result<Vec<(Rings, Option<LongSides>)>, String> {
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
    let mut left: Vec<(Geometry, _)> = Vec::new();
    for feature in features.into_iter().rev() {
        let sides = long_sides(feature.foreign_members.as_ref(), outer)?;
        left.extend(feature.geometry.map(|geometry| (geometry, sides)));
    }
    let mut polygons = Vec::new();
    while let Some((geometry, outer)) = left.pop() {
        let sides = long_sides(geometry.foreign_members.as_ref(), outer)?;
        match geometry.value {
            GeometryValue::Polygon { coordinates } => polygons.push((coordinates, sides)),
            GeometryValue::MultiPolygon { coordinates } => {
                polygons.extend(coordinates.into_iter().map(|rings| (rings, sides)));
            }
            GeometryValue::GeometryCollection { geometries } => {
                left.extend(geometries.into_iter().rev().map(|geometry| (geometry, sides)));
            }
            other => return Err(format!("it has a {}", other.type_name())),
        }
    }
    polygons.retain(|(rings, _)| !rings.is_empty());
    polygons.iter().map(|(rings, sides)| Ok((read_rings(rings)?, *sides))).collect()
}

fn read_rings(rings: &PolygonType) -> Result<Rings, String> {
    let read = |vertex: &geojson::Position| match *vertex.as_slice() {
        [x, y, ..] => Ok(Position { x, y }),
        _ => Err("a position has fewer than two numbers".to_owned()),
    };
    rings.iter().map(|ring| ring.iter().map(read).collect()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLYGON: &str = r#"{"type":"Polygon","coordinates":[[[0,0,9],[4,0],[0,4],[0,0,9]]]}"#;

    #[test]
    fn every_wrapping_gives_the_same_polygons() {
        let feature = format!(r#"{{"type":"Feature","properties":null,"geometry":{POLYGON}}}"#);
        let empty = r#"{"type":"Feature","properties":{},"geometry":null}"#;
        let expected = read_polygons(POLYGON.as_bytes()).unwrap();
        assert_eq!(expected.iter().flat_map(|(rings, _)| rings).flatten().count(), 4);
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
        assert_eq!(error(br#"{"type":"Point","coordinates":[1,2]}"#), "it has a Point");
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
