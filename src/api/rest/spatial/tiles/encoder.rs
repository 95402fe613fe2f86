//! Encodes the layers of a Mapbox Vector Tile, version 2.1.

use fast_mvt::{MvtCoord, MvtFeatureBuilder, MvtGeomType, MvtLayerBuilder, MvtResult, MvtValueRef};

use super::{
    budget::DrawingBudget,
    contents::LayerContents,
    grid::{EXTENT, Tile},
    shapes::{TileShape, signed_area},
};
use crate::spatial::SpatialHit;
use nomad_core::{
    filter,
    model::json::find_fields,
    world::{Area, Position},
};

pub const POINTS: &str = "points";
pub const SHAPES: &str = "shapes";
/// A web map cannot read the headers of a tile, but can draw this layer.
pub const THINNED: &str = "thinned";

const _: () = assert!(fast_mvt::DEFAULT_EXTENT.get() == EXTENT as u32);

pub struct TileContents {
    pub tile: Tile,
    pub points: LayerContents,
    pub shapes: LayerContents,
    /// The fields of the values that become attributes.
    pub fields: Vec<String>,
}

pub struct EncodedTile {
    pub bytes: Vec<u8>,
    pub is_thinned: bool,
}

struct DrawnShape<'a> {
    hit: &'a SpatialHit,
    shape: TileShape,
}

impl TileContents {
    /// Leaves out the remaining shapes once `has_time` returns false.
    pub fn encode(&self, has_time: &dyn Fn() -> bool) -> MvtResult<EncodedTile> {
        let mut budget = DrawingBudget::new(has_time);
        let mut shapes = MvtLayerBuilder::new(SHAPES)?;
        for drawn in self.draw_shapes(&mut budget) {
            shapes = self.add_shape(shapes, drawn)?;
        }
        let are_shapes_thinned = self.shapes.is_thinned || budget.has_refused();
        let is_thinned = self.points.is_thinned || are_shapes_thinned;
        let mut points = MvtLayerBuilder::new(POINTS)?;
        for hit in &self.points.hits {
            let mut feature = points.feature_of(MvtGeomType::Point);
            feature.points([coordinate(&self.tile.project(hit.object.at))])?;
            self.add_attributes(&mut feature, hit)?;
            points = feature.end();
        }
        let mut thinned = MvtLayerBuilder::new(THINNED)?;
        if is_thinned {
            let corners = [[0.0, 0.0], [EXTENT, 0.0], [EXTENT, EXTENT], [0.0, EXTENT]];
            let mut feature = thinned.feature_of(MvtGeomType::Polygon);
            feature.ring(corners.map(|[x, y]| coordinate(&Position { x, y })), true)?;
            feature.tag_bool(POINTS, self.points.is_thinned)?;
            feature.tag_bool(SHAPES, are_shapes_thinned)?;
            thinned = feature.end();
        }
        let layers = [shapes, points, thinned].into_iter().filter(|layer| layer.num_features() > 0);
        let bytes = Vec::from_iter(layers.map(MvtLayerBuilder::encode)).concat();
        Ok(EncodedTile { bytes, is_thinned })
    }

    /// Returns the shapes in the order of their ids. The smallest values are drawn first, so that one large
    /// shape does not displace all others.
    fn draw_shapes(&self, budget: &mut DrawingBudget<'_>) -> Vec<DrawnShape<'_>> {
        let mut hits = Vec::from_iter(&self.shapes.hits);
        hits.sort_by_key(|hit| hit.value.as_deref().unwrap_or_default().len());
        let mut drawn = Vec::new();
        for hit in hits {
            if !budget.admit() {
                break;
            }
            let value = hit.value.as_deref().unwrap_or_default();
            // The value may have been replaced since the search.
            if let Ok(area) = Area::from_any_geojson(self.tile.world.geometry, value) {
                drawn.push(DrawnShape { hit, shape: TileShape::new(&area, &self.tile, budget) });
            }
        }
        drawn.sort_by(|a, b| a.hit.object.id.cmp(&b.hit.object.id));
        drawn
    }

    /// Adds a feature for each type of geometry that a shape has.
    fn add_shape(
        &self,
        mut layer: MvtLayerBuilder,
        drawn: DrawnShape<'_>,
    ) -> MvtResult<MvtLayerBuilder> {
        let DrawnShape { hit, shape: TileShape { rings, lines, points } } = drawn;
        for (kind, parts) in [
            (MvtGeomType::Polygon, rings),
            (MvtGeomType::LineString, lines),
            (MvtGeomType::Point, vec![points]),
        ] {
            if parts.iter().any(|part| !part.is_empty()) {
                let mut feature = layer.feature_of(kind);
                for part in &parts {
                    let coordinates = part.iter().map(coordinate);
                    match kind {
                        MvtGeomType::Polygon => {
                            feature.ring(coordinates, signed_area(part) > 0.0)?
                        }
                        MvtGeomType::LineString => feature.line(coordinates)?,
                        MvtGeomType::Point => feature.points(coordinates)?,
                    };
                }
                self.add_attributes(&mut feature, hit)?;
                layer = feature.end();
            }
        }
        Ok(layer)
    }

    fn add_attributes(&self, feature: &mut MvtFeatureBuilder, hit: &SpatialHit) -> MvtResult<()> {
        feature.tag_ref("id", MvtValueRef::String(hit.object.id.as_str()))?;
        if let Some(time) = hit.position_time {
            feature.tag_uint("positionTime", time.0)?;
        }
        let document =
            hit.value.as_deref().filter(|_| !self.fields.is_empty()).and_then(filter::document);
        let Some(document) = document else { return Ok(()) };
        let names = Vec::from_iter(self.fields.iter().map(String::as_str));
        let mut found = vec![None; names.len()];
        find_fields(document, &names, &mut found);
        for (name, json) in names.into_iter().zip(found) {
            if let Some(json) = json {
                add_attribute(feature, name, json)?;
            }
        }
        Ok(())
    }
}

/// A tile has no arrays, objects or nulls. The first two become their JSON text.
fn add_attribute(feature: &mut MvtFeatureBuilder, name: &str, json: &str) -> MvtResult<()> {
    if let Ok(flag) = json.parse() {
        feature.tag_bool(name, flag)?;
    } else if let Ok(integer) = json.parse() {
        feature.tag_sint(name, integer)?;
    } else if let Ok(number) = json.parse() {
        feature.tag_double(name, number)?;
    } else if json != "null" {
        feature.tag_string(name, serde_json::from_str(json).unwrap_or_else(|_| json.to_owned()))?;
    }
    Ok(())
}

fn coordinate(at: &Position) -> MvtCoord {
    MvtCoord { x: at.x.round() as i32, y: at.y.round() as i32 }
}
