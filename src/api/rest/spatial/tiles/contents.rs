//! Collects the objects of a tile, up to its limits.

use super::grid::{EXTENT, Tile};
use crate::{
    backend::Call,
    error::ApiError,
    rest::spatial::feature_search::{FeaturePage, FeatureSearch},
    spatial::SpatialHit,
};
use nomad_core::model::object::ObjectId;

pub const POINTS_MAX: usize = 10_000;
pub const SHAPES_MAX: usize = 2_000;
/// A layer reads no further page once its values have this size. Its squares may then read as much again.
const VALUE_BYTES_MAX: usize = 16 << 20;
/// The lowest ids may all be in one place. So a thinned layer is divided into squares, and each is filled up to a minimum.
const SQUARES_PER_SIDE: u8 = 8;
const SQUARE_OBJECTS_MIN: usize = 32;

#[derive(Default)]
pub struct LayerContents {
    pub hits: Vec<SpatialHit>,
    pub is_thinned: bool,
    value_bytes: usize,
}

impl LayerContents {
    /// Returns all matches if there are at most `limit`, and else a sample.
    pub async fn collect(
        call: &mut Call,
        search: &FeatureSearch,
        tile: &Tile,
        limit: usize,
    ) -> Result<Self, ApiError> {
        let mut contents = Self::default();
        let mut after = None;
        loop {
            after =
                contents.add(search.page(call, after.as_ref(), limit - contents.hits.len()).await?);
            let Some(last) = &after else { return Ok(contents) };
            if contents.hits.len() >= limit || contents.value_bytes >= VALUE_BYTES_MAX {
                contents.is_thinned = true;
                contents.fill_squares(call, search.clone(), tile, last).await?;
                return Ok(contents);
            }
            search.check_time(call)?;
        }
    }

    fn add(&mut self, page: FeaturePage) -> Option<ObjectId> {
        self.value_bytes +=
            page.hits.iter().flat_map(|hit| &hit.value).map(|value| value.len()).sum::<usize>();
        self.hits.extend(page.hits);
        page.next
    }

    async fn fill_squares(
        &mut self,
        call: &mut Call,
        mut search: FeatureSearch,
        tile: &Tile,
        after: &ObjectId,
    ) -> Result<(), ApiError> {
        self.value_bytes = 0;
        let side = EXTENT / f64::from(SQUARES_PER_SIDE);
        for index in 0..SQUARES_PER_SIDE * SQUARES_PER_SIDE {
            search.bounds = tile.square(
                f64::from(index % SQUARES_PER_SIDE) * side,
                f64::from(index / SQUARES_PER_SIDE) * side,
                side,
            );
            let present =
                self.hits.iter().filter(|hit| search.bounds.contains(hit.object.at)).count();
            if present < SQUARE_OBJECTS_MIN
                && self.value_bytes < VALUE_BYTES_MAX
                && search.has_time(call)
            {
                self.add(search.page(call, Some(after), SQUARE_OBJECTS_MIN - present).await?);
            }
        }
        // An object can touch several squares.
        self.hits.sort_by(|a, b| a.object.id.cmp(&b.object.id));
        self.hits.dedup_by(|a, b| a.object.id == b.object.id);
        Ok(())
    }
}
