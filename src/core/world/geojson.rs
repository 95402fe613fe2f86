//! Reads the polygons of a GeoJSON text.

use geojson::{Feature, GeoJson, Geometry, GeometryValue, PolygonType};

use super::{Position, polygons::Rings};
use crate::model::truncate::truncate;

/// Returns the polygons of a geometry, Feature or FeatureCollection, or what is wrong with it.
/// Heights and features without a geometry are ignored.
pub(super) fn read_polygons(text: &[u8]) -> Result<Vec<Rings>, String> {
    if text.starts_with(b"\xff\xfe") || text.starts_with(b"\xfe\xff") {
        return Err("it is UTF-16; save it as UTF-8".into());
    }
    let text = text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text);
    let parsed = serde_json::from_slice(text);
    let geometry = |feature: Feature| feature.geometry;
    let mut left: Vec<Geometry> =
        match parsed.map_err(|error| truncate(&error.to_string(), 200).into_owned())? {
            GeoJson::Geometry(geometry) => vec![geometry],
            GeoJson::Feature(feature) => Vec::from_iter(geometry(feature)),
            GeoJson::FeatureCollection(all) => {
                all.features.into_iter().rev().filter_map(geometry).collect()
            }
        };
    let mut polygons = Vec::new();
    while let Some(geometry) = left.pop() {
        match geometry.value {
            GeometryValue::Polygon { coordinates } => polygons.push(coordinates),
            GeometryValue::MultiPolygon { coordinates } => polygons.extend(coordinates),
            GeometryValue::GeometryCollection { geometries } => {
                left.extend(geometries.into_iter().rev());
            }
            other => return Err(format!("it has a {}", other.type_name())),
        }
    }
    polygons.iter().filter(|rings| !rings.is_empty()).map(read_rings).collect()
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
        assert_eq!(expected.iter().flatten().flatten().count(), 4);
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
        assert!(read("[180,0]").is_ok() && read("[180.001,0]").is_err());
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
