//! Encodes the layers of a Mapbox Vector Tile, version 2.1.

use fast_mvt::{MvtCoord, MvtFeatureBuilder, MvtGeomType, MvtLayerBuilder, MvtResult, MvtValueRef};

use super::{
    contents::LayerContents,
    grid::{EXTENT, Tile},
    shapes::{TileShape, signed_area},
};
use crate::spatial::SpatialHit;
use nomad_core::{
    filter,
    model::json::find_members,
    world::{Area, Outline, Position},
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
    /// The members of the values that become attributes.
    pub fields: Vec<String>,
}

impl TileContents {
    pub fn is_thinned(&self) -> bool {
        self.points.is_thinned || self.shapes.is_thinned
    }

    pub fn encode(&self) -> MvtResult<Vec<u8>> {
        let mut shapes = MvtLayerBuilder::new(SHAPES)?;
        for hit in &self.shapes.hits {
            shapes = self.add_shape(shapes, hit)?;
        }
        let mut points = MvtLayerBuilder::new(POINTS)?;
        for hit in &self.points.hits {
            let mut feature = points.feature_of(MvtGeomType::Point);
            feature.points([coordinate(&self.tile.project(hit.object.at))])?;
            self.add_attributes(&mut feature, hit)?;
            points = feature.end();
        }
        let mut thinned = MvtLayerBuilder::new(THINNED)?;
        if self.is_thinned() {
            let corners = [[0.0, 0.0], [EXTENT, 0.0], [EXTENT, EXTENT], [0.0, EXTENT]];
            let mut feature = thinned.feature_of(MvtGeomType::Polygon);
            feature.ring(corners.map(|[x, y]| coordinate(&Position { x, y })), true)?;
            feature.tag_bool(POINTS, self.points.is_thinned)?;
            feature.tag_bool(SHAPES, self.shapes.is_thinned)?;
            thinned = feature.end();
        }
        let layers = [shapes, points, thinned].into_iter().filter(|layer| layer.num_features() > 0);
        Ok(Vec::from_iter(layers.map(MvtLayerBuilder::encode)).concat())
    }

    /// Adds a feature for each type of geometry that a shape has.
    fn add_shape(
        &self,
        mut layer: MvtLayerBuilder,
        hit: &SpatialHit,
    ) -> MvtResult<MvtLayerBuilder> {
        // The value may have been replaced since the search.
        let Ok(area) = Area::from_any_geojson(
            self.tile.world.geometry,
            hit.value.as_deref().unwrap_or_default(),
        ) else {
            return Ok(layer);
        };
        let TileShape { rings, lines, points } = TileShape::new(Outline::of(&area), &self.tile);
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
        find_members(document, &names, &mut found);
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
