//! Cuts GeoJSON geometries at the antimeridian, as RFC 7946 recommends in section 3.1.9.

use serde_json::{Value, json};

use super::tiles::{clip, repair, shapes::signed_area};
use crate::{
    error::ApiError,
    rest::{parsing::fields::parameters, request::RestRequest},
};
use nomad_core::world::{Area, Bounds, Geometry, Outline, Position};

const MAP: Bounds =
    Bounds { min: Position { x: -180.0, y: -90.0 }, max: Position { x: 180.0, y: 90.0 } };
/// The repair of polygons takes whole numbers.
const UNITS_PER_DEGREE: f64 = 1e6;

parameters! {
    pub struct AntimeridianQuery in Query {
        /// In GeoJSON on Earth: cut = divide each geometry that crosses the antimeridian, as GIS tools expect. Default: cut, but keep for `intersects`.
        #[cfg_attr(test, param(value_type = Option<String>, pattern = "^(cut|keep)$"))]
        "antimeridian" => is_cut: Option<bool> = query_choice("cut", "keep"),
    }
}

/// Returns whether a request's geometries are to be cut.
pub fn is_requested(request: &RestRequest, by_default: bool) -> Result<bool, ApiError> {
    let is_earth = request.backend().service.view.load().world.geometry == Geometry::Earth;
    Ok(AntimeridianQuery::read(request)?.is_cut.unwrap_or(by_default) && is_earth)
}

/// Divides a track wherever it crosses. Each part gets one more position at each of its cuts.
pub fn cut_track(points: &[Vec<f64>]) -> Vec<Vec<Vec<f64>>> {
    let (mut parts, mut part) = (Vec::new(), Vec::from_iter(points.first().cloned()));
    for (from, to) in points.iter().zip(points.iter().skip(1)) {
        if let (Some((from_x, from_rest)), Some((to_x, to_rest))) =
            (from.split_first(), to.split_first())
            && (to_x - from_x).abs() > 180.0
        {
            let edge = 180.0_f64.copysign(*from_x);
            let length = to_x + 2.0 * edge - from_x;
            let fraction = if length == 0.0 { 0.0 } else { (edge - from_x) / length };
            let rest = from_rest.iter().zip(to_rest).map(|(a, b)| a + (b - a) * fraction);
            let at = |x: f64| Vec::from_iter([x].into_iter().chain(rest.clone()));
            part.push(at(edge));
            parts.push(std::mem::replace(&mut part, vec![at(-edge)]));
        }
        part.push(to.clone());
    }
    parts.push(part);
    parts
}

/// Cuts a stored geometry. Returns `None` if it does not cross.
pub fn cut_geometry(geometry: &str) -> Option<Value> {
    let mut geometry: Value = serde_json::from_str(geometry).ok()?;
    cut(&mut geometry, None).then_some(geometry)
}

fn cut(geometry: &mut Value, outer_long_sides: Option<&Value>) -> bool {
    let long_sides = geometry.get("longSides").or(outer_long_sides).cloned();
    if let Some(Value::Array(geometries)) = geometry.get_mut("geometries") {
        return geometries
            .iter_mut()
            .fold(false, |is_cut, geometry| cut(geometry, long_sides.as_ref()) | is_cut);
    }
    let text = json!({ "type": "Feature", "longSides": long_sides.unwrap_or(json!("across")), "geometry": geometry }).to_string();
    let Ok(area) = Area::from_any_geojson(Geometry::Earth, text.as_bytes()) else { return false };
    let (mut polygons, mut lines) = (Vec::new(), Vec::new());
    for outline in Outline::of_parts(&area, MAP) {
        polygons.extend(outline.polygons);
        lines.extend(outline.lines);
    }
    if polygons.iter().flatten().chain(&lines).flatten().all(|at| at.x.abs() <= 180.0) {
        return false;
    }
    let coordinates = |path: &Vec<Position>| Vec::from_iter(path.iter().map(|at| [at.x, at.y]));
    *geometry = if polygons.is_empty() {
        let parts = lines.into_iter().flat_map(|line| clip::line(line, MAP));
        let parts = parts.filter(|part| part.iter().any(|at| Some(at) != part.first()));
        json!({ "type": "MultiLineString", "coordinates": Vec::from_iter(parts.map(|it| coordinates(&it))) })
    } else {
        let polygons = clip_polygons(polygons);
        let polygons = polygons.iter().map(|rings| Vec::from_iter(rings.iter().map(coordinates)));
        json!({ "type": "MultiPolygon", "coordinates": Vec::from_iter(polygons) })
    };
    true
}

/// Returns valid polygons within the map, with closed rings. The outer ones are counterclockwise.
fn clip_polygons(polygons: Vec<Vec<Vec<Position>>>) -> Vec<Vec<Vec<Position>>> {
    let to_units = |at: &Position| Position {
        x: (at.x * UNITS_PER_DEGREE).round(),
        y: (at.y * UNITS_PER_DEGREE).round(),
    };
    let mut rings = Vec::new();
    for (index, ring) in polygons.into_iter().flat_map(|rings| rings.into_iter().enumerate()) {
        let mut ring = Vec::from_iter(clip::ring(ring, MAP).iter().skip(1).map(to_units));
        let area = signed_area(&ring);
        if (area > 0.0) != (index == 0) {
            ring.reverse();
        }
        rings.extend((area != 0.0).then_some(ring));
    }
    let mut polygons = Vec::<Vec<_>>::new();
    for ring in repair::valid_rings(&rings).unwrap_or(rings) {
        let to_degrees =
            |at: &Position| Position { x: at.x / UNITS_PER_DEGREE, y: at.y / UNITS_PER_DEGREE };
        let closed = Vec::from_iter(ring.iter().chain(ring.first()).map(to_degrees));
        match polygons.last_mut().filter(|_| signed_area(&ring) < 0.0) {
            Some(polygon) => polygon.push(closed),
            None => polygons.push(vec![closed]),
        }
    }
    polygons
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn cut_of(geometry: &Value) -> Option<Value> {
        cut_geometry(&geometry.to_string())
    }

    /// Returns the area of each polygon, in square degrees.
    fn areas(geometry: &Value) -> Vec<f64> {
        let polygons: Vec<Vec<Vec<[f64; 2]>>> =
            serde_json::from_value(geometry["coordinates"].clone()).unwrap();
        assert!(polygons.iter().flatten().flatten().all(|[x, _]| x.abs() <= 180.0));
        let area = |ring: &Vec<[f64; 2]>| {
            signed_area(&Vec::from_iter(ring.iter().map(|&[x, y]| Position { x, y })))
        };
        let mut areas =
            Vec::from_iter(polygons.iter().map(|rings| rings.iter().map(area).sum::<f64>()));
        areas.sort_by(f64::total_cmp);
        areas
    }

    #[test]
    fn track_gets_a_position_on_each_side_of_a_cut() {
        let points = [
            vec![179.0, 0.0, 10.0],
            vec![-177.0, 4.0, 30.0],
            vec![-180.0, 5.0, 0.0],
            vec![180.0, 6.0, 0.0],
        ];
        let expected = json!([
            [[179.0, 0.0, 10.0], [180.0, 1.0, 15.0]],
            [[-180.0, 1.0, 15.0], [-177.0, 4.0, 30.0], [-180.0, 5.0, 0.0], [-180.0, 5.0, 0.0]],
            [[180.0, 5.0, 0.0], [180.0, 6.0, 0.0]],
        ]);
        assert_eq!(json!(cut_track(&points)), expected);
        assert_eq!(cut_track(&[vec![-90.0, 0.0], vec![90.0, 0.0]]).len(), 1);
    }

    #[test]
    fn geometry_that_does_not_cross_is_unchanged() {
        let wide = json!([[[-25, 0], [170, 0], [170, 9], [-25, 9], [-25, 0]]]);
        for geometry in [
            json!({ "type": "Point", "coordinates": [180, 0] }),
            json!({ "type": "Polygon", "coordinates": [[[170, 0], [180, 0], [180, 9], [170, 0]]] }),
            json!({ "type": "Polygon", "coordinates": wide, "longSides": "direct" }),
            json!({ "type": "GeometryCollection", "longSides": "direct", "geometries": [{ "type": "Polygon", "coordinates": wide }] }),
        ] {
            assert_eq!(cut_of(&geometry), None, "{geometry}");
        }
    }

    #[test]
    fn lines_holes_bays_and_caps_are_cut() {
        let line = json!({ "type": "LineString", "coordinates": [[179, 0], [-179, 2]] });
        let parts = json!([[[179.0, 0.0], [180.0, 1.0]], [[-180.0, 1.0], [-179.0, 2.0]]]);
        let collection =
            cut_of(&json!({ "type": "GeometryCollection", "geometries": [line] })).unwrap();
        assert_eq!(
            collection["geometries"],
            json!([{ "type": "MultiLineString", "coordinates": parts }])
        );
        let outer = json!([[176, 0], [-178, 0], [-178, 6], [176, 6], [176, 0]]);
        let hole = json!([[179, 2], [-179, 2], [-179, 4], [179, 4], [179, 2]]);
        let bay = json!([
            [178, 0],
            [-178, 0],
            [-178, 1],
            [179, 1],
            [179, 2],
            [-178, 2],
            [-178, 3],
            [178, 3],
            [178, 0]
        ]);
        let cap = json!([[0, -80], [120, -80], [-120, -80], [0, -80]]);
        for (rings, expected) in [
            (json!([outer, hole]), &[10.0, 22.0][..]),
            (json!([bay]), &[2.0, 2.0, 5.0]),
            (json!([cap]), &[3_600.0]),
        ] {
            let cut = cut_of(&json!({ "type": "Polygon", "coordinates": rings })).unwrap();
            assert_eq!(areas(&cut), expected, "{cut}");
        }
    }

    proptest! {
        #[test]
        fn cut_triangle_retains_its_area(west in 120.0..179.0_f64, east in 181.0..240.0_f64, top in 120.0..240.0_f64, height in 1.0..80.0_f64) {
            let wrapped = |x: f64| if x > 180.0 { x - 360.0 } else { x };
            let ring = json!([[west, 0.0], [wrapped(east), 0.0], [wrapped(top), height], [west, 0.0]]);
            let areas = areas(&cut_of(&json!({ "type": "Polygon", "coordinates": [ring] })).unwrap());
            prop_assert_eq!(areas.len(), 2);
            prop_assert!((areas.iter().sum::<f64>() - (east - west) * height / 2.0).abs() < 1e-3);
        }
    }
}
