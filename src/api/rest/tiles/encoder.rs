//! Encodes the layers of a Mapbox Vector Tile, version 2.1.

use std::collections::BTreeMap;

use mvt::{Error, GeomData, GeomEncoder, GeomType, Layer};
use serde_json::value::RawValue;

use super::{
    contents::LayerContents,
    grid::{EXTENT, Tile},
    shapes::TileShape,
};
use crate::spatial::SpatialHit;
use nomad_core::{
    filter,
    world::{Area, Outline, Position},
};

pub const POINTS: &str = "points";
pub const SHAPES: &str = "shapes";
/// A web map cannot read the headers of a tile, but can draw this layer.
pub const THINNED: &str = "thinned";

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

    pub fn encode(&self) -> Result<Vec<u8>, Error> {
        let mut tile = mvt::Tile::new(EXTENT as u32);
        let shapes = self
            .shapes
            .hits
            .iter()
            .try_fold(tile.create_layer(SHAPES), |layer, hit| self.add_shape(layer, hit))?;
        let mut points = tile.create_layer(POINTS);
        for hit in &self.points.hits {
            points = self.add_feature(
                points,
                geometry(GeomType::Point, &[[self.tile.project(hit.object.at)]])?,
                hit,
            );
        }
        let mut thinned = tile.create_layer(THINNED);
        if self.is_thinned() {
            let corners = [[0.0, 0.0], [EXTENT, 0.0], [EXTENT, EXTENT], [0.0, EXTENT]]
                .map(|[x, y]| Position { x, y });
            let mut feature = thinned.into_feature(geometry(GeomType::Polygon, &[corners])?);
            feature.add_tag_bool(POINTS, self.points.is_thinned);
            feature.add_tag_bool(SHAPES, self.shapes.is_thinned);
            thinned = feature.into_layer();
        }
        for layer in [shapes, points, thinned].into_iter().filter(|layer| layer.num_features() > 0)
        {
            tile.add_layer(layer)?;
        }
        tile.to_bytes()
    }

    /// Adds a feature for each type of geometry that a shape has.
    fn add_shape(&self, mut layer: Layer, hit: &SpatialHit) -> Result<Layer, Error> {
        // The value may have been replaced since the search.
        let Ok(area) = Area::from_any_geojson(
            self.tile.world.geometry,
            hit.value.as_deref().unwrap_or_default(),
        ) else {
            return Ok(layer);
        };
        let TileShape { rings, lines, points } = TileShape::new(Outline::of(&area), &self.tile);
        for (kind, parts) in [
            (GeomType::Polygon, rings),
            (GeomType::Linestring, lines),
            (GeomType::Point, vec![points]),
        ] {
            if parts.iter().any(|part| !part.is_empty()) {
                layer = self.add_feature(layer, geometry(kind, &parts)?, hit);
            }
        }
        Ok(layer)
    }

    fn add_feature(&self, layer: Layer, geometry: GeomData, hit: &SpatialHit) -> Layer {
        let mut feature = layer.into_feature(geometry);
        feature.add_tag_string("id", hit.object.id.as_str());
        if let Some(time) = hit.position_time {
            feature.add_tag_uint("positionTime", time.0);
        }
        let document =
            hit.value.as_deref().filter(|_| !self.fields.is_empty()).and_then(filter::document);
        let members: BTreeMap<String, &RawValue> =
            document.and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default();
        for (name, json) in self.fields.iter().filter_map(|name| members.get_key_value(name)) {
            add_attribute(&mut feature, name, json.get());
        }
        feature.into_layer()
    }
}

/// A tile has no arrays, objects or nulls. The first two become their JSON text.
fn add_attribute(feature: &mut mvt::Feature, name: &str, json: &str) {
    if let Ok(flag) = json.parse() {
        feature.add_tag_bool(name, flag);
    } else if let Ok(integer) = json.parse() {
        feature.add_tag_sint(name, integer);
    } else if let Ok(number) = json.parse() {
        feature.add_tag_double(name, number);
    } else if json != "null" {
        feature
            .add_tag_string(name, serde_json::from_str::<String>(json).as_deref().unwrap_or(json));
    }
}

fn geometry(kind: GeomType, parts: &[impl AsRef<[Position]>]) -> Result<GeomData, Error> {
    let mut encoder = GeomEncoder::new(kind);
    for part in parts {
        part.as_ref().iter().try_for_each(|at| encoder.add_point(at.x, at.y))?;
        encoder.complete_geom()?;
    }
    encoder.encode()
}
