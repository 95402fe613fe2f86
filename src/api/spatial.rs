//! Spatial queries, shared by REST and gRPC: validation, cursors, and fetching of values.

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;

use crate::{backend::Call, error::ApiError};
use nomad_core::{
    group::RetrievalMode,
    model::{object::ObjectId, truncate::truncate},
    spatial::{GroupState, PlacedObject, Rank, SpatialQuery},
    world::{Area, Bounds, Position, Shape, World},
};
use nomad_service::SpatialResult;

/// Default page size.
const PAGE_DEFAULT: usize = 100;

/// The parameters of a spatial query.
#[derive(Debug)]
pub struct SpatialParams {
    /// Origin for distances; `None` orders by id.
    pub from: Option<Position>,
    /// The area to search; `None` means the whole world.
    pub shape: Option<Shape>,
    /// Id prefix.
    pub prefix: String,
    /// Minimum and maximum height.
    pub heights: (Option<f64>, Option<f64>),
    /// Page size; `None` means [`PAGE_DEFAULT`].
    pub limit: Option<usize>,
    /// Empty for the first page.
    pub cursor: String,
    pub with_values: bool,
    /// Whether a partial result is acceptable; `None` leaves it to the mode.
    pub partial: Option<bool>,
}

/// One page of results.
#[derive(Debug)]
pub struct SpatialHits {
    pub items: Vec<SpatialHit>,
    /// The cursor of the next page.
    pub next: Option<String>,
    pub is_complete: bool,
    /// The queried groups and the state of each response.
    pub groups: Vec<(Arc<str>, &'static str)>,
    /// Age of the oldest advertisement used to choose the groups.
    pub directory_age_ms: u64,
    /// Probable errors in the query.
    pub warnings: Vec<String>,
}

#[derive(Debug)]
pub struct SpatialHit {
    pub object: PlacedObject,
    pub distance: Option<f64>,
    /// The object's home group.
    pub home: Arc<str>,
    /// Set if values were requested and the object still exists.
    pub value: Option<Bytes>,
}

/// Validates and executes a query.
pub async fn find(
    call: &mut Call,
    params: SpatialParams,
    mode: Option<RetrievalMode>,
) -> Result<SpatialHits, ApiError> {
    let SpatialParams { from, shape, prefix, heights, limit, cursor, with_values, partial } =
        params;
    let page_size = call.backend().config.limits.page_size;
    if let Some(limit) = limit.filter(|limit| *limit > page_size) {
        let detail = format!("limit is {limit}, but a page has at most {page_size} objects");
        return Err(ApiError::invalid("limit", detail));
    }
    let limit = limit.unwrap_or(PAGE_DEFAULT.min(page_size));
    let area = shape.map(Area::new).transpose();
    let area = area.map_err(|error| ApiError::invalid("area", error.to_string()))?;
    let world = call.backend().service.view.load().world;
    if let Some(from) = from {
        world.position(from.x, from.y)?;
    }
    let warnings = Vec::from_iter(area.as_ref().and_then(|area| outside_warning(area, world)));
    let mut query = SpatialQuery { from, area, prefix, heights, after: None, limit };
    let fingerprint = query.fingerprint();
    query.after = read_cursor(fingerprint, &cursor)?;
    let mut found = call.find_spatial(query.clone(), mode, partial).await?;
    let distance = |object: &PlacedObject| from.map(|from| from.distance_squared(object.at).sqrt());
    let mut items: Vec<_> = std::mem::take(&mut found.items)
        .into_iter()
        .map(|(home, object)| SpatialHit { distance: distance(&object), object, home, value: None })
        .collect();
    if with_values {
        let ids = items.iter().map(|item| item.object.id.clone()).collect();
        let values = call.read_values(ids, mode).await?;
        if values.len() < items.len() {
            items.truncate(values.len());
            found.next = items.last().map(|last| query.rank(&last.object));
        }
        items.iter_mut().zip(values).for_each(|(item, value)| item.value = value);
    }
    let next = found.next.take().map(|next| write_cursor(fingerprint, &next));
    let SpatialResult { is_complete, mut groups, directory_age_ms, .. } = found;
    if call.access().is_some_and(|access| !access.sees_everything()) {
        // A group is queried because it has objects in the area, whether readable or not.
        let has_item = |group: &str| items.iter().any(|item| *item.home == *group);
        groups.retain(|(group, state)| *state != GroupState::Responded.as_str() || has_item(group));
    }
    Ok(SpatialHits { items, next, is_complete, groups, directory_age_ms, warnings })
}

fn outside_warning(area: &Area, World { width, height }: World) -> Option<String> {
    let all = Bounds { min: Position::default(), max: Position { x: width, y: height } };
    (!area.touches(&all)).then(|| {
        format!("the area is outside the world, which reaches from (0, 0) to ({width}, {height})")
    })
}

fn write_cursor(fingerprint: u64, next: &Rank) -> String {
    let numbers = [fingerprint.to_be_bytes(), next.square().to_bits().to_be_bytes()].concat();
    URL_SAFE_NO_PAD.encode([&numbers, next.id.as_str().as_bytes()].concat())
}

/// Decodes a cursor and checks that it belongs to the query with this fingerprint.
fn read_cursor(fingerprint: u64, text: &str) -> Result<Option<Rank>, ApiError> {
    if text.is_empty() {
        return Ok(None);
    }
    let read = || {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (of, rest) = bytes.split_first_chunk::<8>()?;
        let (square, id) = rest.split_first_chunk::<8>()?;
        let square = f64::from_bits(u64::from_be_bytes(*square));
        let is_own = u64::from_be_bytes(*of) == fingerprint && square >= 0.0;
        is_own.then(|| ObjectId::parse_bytes(id).ok()).flatten().map(|id| Rank::new(square, id))
    };
    read().map(Some).ok_or_else(|| {
        let text = truncate(text, 80);
        let detail = format!(
            "cursor is {text:?}, which was not issued for this query; use it with its original query, or omit it"
        );
        ApiError::invalid("cursor", detail)
    })
}
