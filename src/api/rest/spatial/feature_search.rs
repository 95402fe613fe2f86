//! The searches behind OGC API Features and the tiles. GIS tools cannot show that a result is incomplete, so that
//! is an error here.

use crate::{
    area,
    backend::Call,
    error::{ApiError, ErrorCode},
    rest::request::RestRequest,
    spatial::{self, PositionConditions, SpatialHit},
};
use nomad_core::{
    filter::Filter,
    group::RetrievalMode,
    model::{
        object::ObjectId,
        time::{MonotonicUs, UnixMs},
    },
    spatial::{PlacedObject, Rank, SPATIAL_PAGE_MAX, SpatialQuery, SpatialSearch, Target},
    world::{Bounds, Geometry, Position, Shape, World},
};

/// All valid coordinates of a plane. A shape may lie outside the world.
const WHOLE_PLANE: Bounds =
    Bounds { min: Position { x: -1e12, y: -1e12 }, max: Position { x: 1e12, y: 1e12 } };

/// Selects positions or shapes, in the order of their ids.
#[derive(Clone)]
pub struct FeatureSearch {
    pub target: Target,
    pub prefix: String,
    pub bounds: Bounds,
    pub filter: Option<Filter>,
    /// These four apply only to positions.
    pub positions: PositionConditions,
    pub until: Option<UnixMs>,
    pub min_z: Option<f64>,
    pub max_z: Option<f64>,
    pub with_values: bool,
    pub world: World,
    mode: Option<RetrievalMode>,
    end: MonotonicUs,
}

pub struct FeaturePage {
    pub hits: Vec<SpatialHit>,
    /// The id after which the next page begins.
    pub next: Option<ObjectId>,
}

impl FeatureSearch {
    /// Selects all positions of a prefix.
    pub fn new(call: &Call, request: &RestRequest, prefix: String) -> Result<Self, ApiError> {
        let world = call.backend().service.view.load().world;
        Ok(Self {
            target: Target::Positions,
            prefix,
            bounds: if world.geometry == Geometry::Earth { world.bounds() } else { WHOLE_PLANE },
            filter: None,
            positions: PositionConditions::default(),
            until: None,
            min_z: None,
            max_z: None,
            with_values: false,
            world,
            mode: request.retrieval_mode()?,
            end: call.scan_end(),
        })
    }

    /// Returns the same search for shapes.
    pub fn for_shapes(&self) -> Self {
        Self { target: Target::Shapes, min_z: None, max_z: None, ..self.clone() }
    }

    /// Returns whether the request has time for another page.
    pub fn has_time(&self, call: &Call) -> bool {
        call.backend().service.system.clock.monotonic() < self.end
    }

    pub fn check_time(&self, call: &Call) -> Result<(), ApiError> {
        let detail = "the search needs more than half of limits.requestTimeout; narrow it with a longer prefix or a smaller area";
        self.has_time(call)
            .then_some(())
            .ok_or_else(|| ApiError::new(ErrorCode::Unavailable, detail))
    }

    /// Returns a page, which may be short or empty although it has a `next`.
    pub async fn page(
        &self,
        call: &mut Call,
        after: Option<&ObjectId>,
        limit: usize,
    ) -> Result<FeaturePage, ApiError> {
        let area = area::validate(self.world.geometry, Shape::Box(self.bounds))
            .map_err(|error| ApiError { field: Some("bbox"), ..error })?;
        // The size of the values would end a longer page early.
        let limit = if self.with_values { limit.min(SPATIAL_PAGE_MAX) } else { limit };
        let mut search = SpatialSearch::from(SpatialQuery {
            prefix: self.prefix.clone(),
            heights: (self.min_z, self.max_z),
            after: after.map(|id| Rank::new(0.0, id.clone())),
            ..SpatialQuery::within(area, limit)
        });
        search.target = self.target;
        search.criteria = self.filter.clone().into();
        let search = self.positions.apply(search);
        // A node that serves all pages by itself would never let other requests run.
        tokio::task::yield_now().await;
        let found = Box::pin(call.search().find_long_page(search, self.mode, Some(false))).await?;
        let hit = |(home, object): (_, PlacedObject)| SpatialHit {
            position_time: (self.target != Target::Shapes).then(|| object.position_time()),
            object,
            home,
            distance: None,
            value: None,
            sort_key: None,
        };
        let mut page = FeaturePage {
            hits: found.items.into_iter().map(hit).collect(),
            next: found.next.map(|rank| rank.id),
        };
        page.hits
            .retain(|hit| hit.position_time.zip(self.until).is_none_or(|(time, end)| time <= end));
        if self.with_values {
            self.add_values(call, &mut page).await?;
        }
        Ok(page)
    }

    /// Reads the values of a page, and ends the page where they reach the size limit of a response.
    pub async fn add_values(
        &self,
        call: &mut Call,
        page: &mut FeaturePage,
    ) -> Result<(), ApiError> {
        let criteria = self.filter.clone().into();
        let last =
            Box::pin(spatial::add_values(call, &criteria, &mut page.hits, self.mode)).await?;
        page.next = last.map(|last| last.id).or(page.next.take());
        page.hits.retain(|hit| hit.value.is_some());
        Ok(())
    }
}
