//! Spatial queries, shared by REST and gRPC: validation, paging, counts, and fetching of values.

use std::sync::Arc;

use bytes::Bytes;

use crate::{
    area::{self, AreaSource},
    backend::Call,
    cursor::{self, Cursor},
    error::{ApiError, ErrorCode},
    filter,
};
use nomad_core::{
    filter::{Criteria, Order, SortKey},
    group::RetrievalMode,
    model::{object::ObjectId, time::UnixMs},
    spatial::{GroupState, PlacedObject, SpatialQuery, SpatialSearch, Target},
    world::{Area, Circle, Position, Shape, World},
};
use nomad_proto::spatial::{Filter, area::Shape as WireShape};
use nomad_service::{ServiceError, SpatialResult};

/// Default page size.
const PAGE_DEFAULT: usize = 100;

/// Where a query searches. Without a radius, it searches the whole world.
#[derive(Debug)]
pub enum Search {
    Near {
        point: Position,
        radius: Option<f64>,
    },
    /// Near an object, which is left out.
    Around {
        id: ObjectId,
        radius: Option<f64>,
    },
    Within(WireShape),
    /// The shapes that meet an area.
    Intersects(WireShape),
}

/// The parameters of a spatial query.
#[derive(Debug)]
pub struct SpatialParams {
    pub search: Search,
    /// Page size; `None` means [`PAGE_DEFAULT`].
    pub limit: Option<usize>,
    pub filter: Filter,
}

/// One page of results.
#[derive(Debug)]
pub struct SpatialHits {
    pub items: Vec<SpatialHit>,
    /// Set instead of `items`, if a count was requested.
    pub count: Option<u64>,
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
    /// `None` for a shape.
    pub position_time: Option<UnixMs>,
    pub distance: Option<f64>,
    /// The object's home group.
    pub home: Arc<str>,
    /// Set if values were requested and the object still exists.
    pub value: Option<Bytes>,
    /// Set if an order was requested.
    pub sort_key: Option<SortKey>,
}

/// The conditions that the replicas test on each position. A search for shapes ignores them.
#[derive(Debug, Clone, Copy, Default)]
pub struct PositionConditions {
    /// The earliest time of the position.
    pub since: Option<UnixMs>,
}

impl PositionConditions {
    pub fn of(call: &Call, filter: &Filter) -> Self {
        let ago = |ms: u64| {
            let clock = &call.backend().service.system.clock;
            (ms > 0).then(|| UnixMs(clock.wall().0.saturating_sub(ms)))
        };
        Self { since: ago(filter.max_age_ms) }
    }

    pub fn apply(self, mut search: SpatialSearch) -> SpatialSearch {
        let Self { since } = self;
        if let Some(since) = since {
            search = search.moved_since(since);
        }
        search
    }
}

/// The read mode, and whether a partial result is acceptable.
type Consistency = (Option<RetrievalMode>, Option<bool>);

impl SpatialParams {
    /// Checks the combination of the parameters, and returns the page size.
    fn check(&self, page_size: usize) -> Result<usize, ApiError> {
        if let Some(limit) = self.limit.filter(|limit| *limit > page_size) {
            let detail = format!("limit is {limit}, but a page has at most {page_size} objects");
            return Err(ApiError::invalid("limit", detail));
        }
        let Filter { count, value, order_by, min_z, max_z, .. } = &self.filter;
        if *count && (self.limit.is_some() || *value || !order_by.is_empty()) {
            let detail = "a count returns no objects; omit limit, value and orderBy, or count";
            return Err(ApiError::invalid("count", detail));
        }
        match self.search {
            Search::Near { radius: None, .. } | Search::Around { radius: None, .. }
                if *count || !order_by.is_empty() =>
            {
                let user = if *count { "a count" } else { "orderBy" };
                return Err(ApiError::invalid(
                    "radius",
                    format!("radius is missing; {user} needs one"),
                ));
            }
            Search::Intersects(_) if min_z.or(*max_z).is_some() => {
                let detail =
                    "shapes have no height; omit minZ and maxZ, and test a property with where";
                return Err(ApiError::invalid("minZ", detail));
            }
            Search::Intersects(_) if self.filter.max_age_ms > 0 => {
                let detail = "shapes have no time; omit maxAge, and test a property with where";
                return Err(ApiError::invalid("maxAge", detail));
            }
            _ => {}
        }
        Ok(self.limit.unwrap_or(PAGE_DEFAULT.min(page_size)))
    }
}

/// Validates and executes a query.
pub async fn find(
    call: &mut Call,
    params: SpatialParams,
    mode: Option<RetrievalMode>,
) -> Result<SpatialHits, ApiError> {
    let limit = params.check(call.backend().config.limits.page_size)?;
    let SpatialParams { search, filter, .. } = params;
    let positions = PositionConditions::of(call, &filter);
    let Filter {
        prefix,
        min_z,
        max_z,
        value: with_values,
        cursor,
        refuse_partial,
        count: is_count,
        r#where,
        order_by,
        max_age_ms: _,
    } = filter;
    let (condition, order) =
        (filter::condition(&r#where)?, filter::order(&order_by, ("cursor", !cursor.is_empty()))?);
    let (heights, consistency) = ((min_z, max_z), (mode, refuse_partial.map(|refuse| !refuse)));
    let world = call.backend().service.view.load().world;
    let around = if let Search::Around { id, .. } = &search { Some(id.clone()) } else { None };
    let target =
        if matches!(search, Search::Intersects(_)) { Target::Shapes } else { Target::Positions };
    let resumed = Cursor::decode(&cursor, around.is_some())?;
    let pinned = resumed.as_ref().and_then(|resumed| resumed.origin);
    let (from, area) = resolve(call, world, (search, pinned), mode).await?;
    let origin = from.filter(|_| around.is_some());
    let mut warnings = Vec::from_iter(area.as_ref().and_then(|area| outside_warning(area, world)));
    let query = SpatialQuery {
        from: from.filter(|_| !is_count),
        area,
        prefix,
        heights,
        after: None,
        limit,
    };
    let mut search =
        SpatialSearch::from(query.in_geometry(world.geometry).map_err(ServiceError::from)?);
    (search.target, search.criteria) = (target, condition.into());
    let mut search = positions.apply(search);
    let origin_id = around.clone();
    let fingerprint = |search: &SpatialSearch| cursor::fingerprint(search, origin_id.as_ref());
    if resumed.as_ref().is_some_and(|resumed| resumed.fingerprint != fingerprint(&search)) {
        return Err(cursor::foreign(&cursor));
    }
    search.query.after = resumed.map(|resumed| resumed.after);
    let is_ordered = order.is_some();
    let (count, (mut items, mut found)) = if is_count {
        let (count, found) = Box::pin(count(call, &search, around, consistency)).await?;
        (Some(count), (Vec::new(), found))
    } else {
        (None, page(call, &search, (around, order), consistency).await?)
    };
    if with_values
        && let Some(last) = Box::pin(add_values(call, &search.criteria, &mut items, mode)).await?
    {
        // An order has no next page.
        found.is_complete &= !is_ordered;
        found.next = (!is_ordered).then(|| search.query.rank(&last));
    }
    if items.is_empty() && count.unwrap_or(0) == 0 && found.next.is_none() && cursor.is_empty() {
        warnings.extend(search.criteria.filter.iter().flat_map(|filter| filter.hints()));
        if target == Target::Shapes && !search.query.prefix.is_empty() {
            warnings
                .extend(call.search().untyped_shape(&search.query.prefix).await.map(shape_hint));
        }
    }
    let next = found
        .next
        .take()
        .map(|after| Cursor { fingerprint: fingerprint(&search), origin, after }.encode());
    let SpatialResult { is_complete, mut groups, directory_age_ms, .. } = found;
    if call.access().is_some_and(|access| !access.sees_everything()) {
        // A group is queried because it has objects in the area, whether readable or not.
        let has_item = |group: &str| items.iter().any(|item| *item.home == *group);
        groups.retain(|(group, state)| *state != GroupState::Responded.as_str() || has_item(group));
    }
    Ok(SpatialHits { items, count, next, is_complete, groups, directory_age_ms, warnings })
}

fn shape_hint(id: ObjectId) -> String {
    format!(
        "{:?} is no shape, because it lacks the content type application/geo+json; store it with that",
        id.as_str()
    )
}

/// Reads the values of the items, and drops those that have stopped matching since. If not all fit into a
/// response, returns the last that does.
pub(crate) async fn add_values(
    call: &mut Call,
    criteria: &Criteria,
    items: &mut Vec<SpatialHit>,
    mode: Option<RetrievalMode>,
) -> Result<Option<PlacedObject>, ApiError> {
    let values =
        call.read_values(items.iter().map(|item| item.object.id.clone()).collect(), mode).await?;
    let is_cut = values.len() < items.len();
    items.truncate(values.len());
    let last = items.last().filter(|_| is_cut).map(|last| last.object.clone());
    items.iter_mut().zip(values).for_each(|(item, value)| item.value = value);
    items.retain(|item| item.value.as_ref().is_none_or(|value| criteria.accepts(value)));
    Ok(last)
}

/// Returns the origin of the distances, and the area. `pinned` is the origin of the first page.
async fn resolve(
    call: &mut Call,
    world: World,
    (search, pinned): (Search, Option<Position>),
    mode: Option<RetrievalMode>,
) -> Result<(Option<Position>, Option<Area>), ApiError> {
    let (point, radius) = match (search, pinned) {
        (Search::Near { point, radius }, _) | (Search::Around { radius, .. }, Some(point)) => {
            (point, radius)
        }
        (Search::Around { id, radius }, None) => {
            (Box::pin(position_of(call, &id, mode)).await?, radius)
        }
        // A point or a line can meet a shape, though it has no area.
        (Search::Intersects(WireShape::Geojson(text)), _) => {
            return Ok((
                None,
                Some(area::geojson(world.geometry, text, Area::from_any_geojson).await?),
            ));
        }
        (Search::Within(shape) | Search::Intersects(shape), _) => {
            return match AreaSource::parse(world.geometry, shape).await? {
                AreaSource::Fixed(area) => Ok((None, Some(area))),
                AreaSource::Geofence(id) => {
                    Ok((None, Some(Box::pin(call.search().geofence(&id, mode)).await?)))
                }
                AreaSource::Around { .. } => {
                    let detail = "the area is `around`, which only a watch takes; call Nearby with \
                                  `around`, or Watch";
                    Err(ApiError::invalid("area", detail))
                }
            };
        }
    };
    let centre = world.position(point.x, point.y)?;
    let circle = |radius| area::validate(world.geometry, Shape::Circle(Circle { centre, radius }));
    Ok((Some(centre), radius.map(circle).transpose()?))
}

async fn position_of(
    call: &mut Call,
    id: &ObjectId,
    mode: Option<RetrievalMode>,
) -> Result<Position, ApiError> {
    let mode = call.query_mode(mode);
    let object = call.get_with_position(id, Some(mode)).await?;
    let reason = if object.is_some() { "has no position" } else { "does not exist" };
    let spot = object.and_then(|object| object.position?.spot);
    spot.map(|spot| spot.at).ok_or_else(|| {
        let detail = format!("around is {:?}, which {reason}; name a point instead", id.as_str());
        ApiError { field: Some("around"), ..ApiError::new(ErrorCode::NotFound, detail) }
    })
}

/// Returns the items of a page, without the object `around`, and the rest of the result.
async fn page(
    call: &mut Call,
    search: &SpatialSearch,
    (around, order): (Option<ObjectId>, Option<Order>),
    (mode, partial): Consistency,
) -> Result<(Vec<SpatialHit>, SpatialResult), ApiError> {
    let (query, is_ordered) = (&search.query, order.is_some());
    let wider = search.with_query(SpatialQuery {
        limit: query.limit + usize::from(around.is_some()),
        ..query.clone()
    });
    let (keys, mut found) = match order {
        Some(order) => Box::pin(call.search().rank(wider, order, mode, partial)).await?,
        None => (Vec::new(), call.search().find(wider, mode, partial).await?),
    };
    let mut keys = keys.into_iter();
    let hit = |(home, object): (_, PlacedObject)| SpatialHit {
        distance: query.distance(object.at),
        position_time: (search.target != Target::Shapes).then(|| object.position_time()),
        object,
        home,
        value: None,
        sort_key: keys.next(),
    };
    let mut items: Vec<_> = found.items.drain(..).map(hit).collect();
    if let Some(around) = around {
        items.retain(|item| item.object.id != around);
        if items.len() > query.limit {
            items.truncate(query.limit);
            found.next = items.last().filter(|_| !is_ordered).map(|last| query.rank(&last.object));
        }
    }
    Ok((items, found))
}

/// Counts the objects, but for `around`.
async fn count(
    call: &mut Call,
    search: &SpatialSearch,
    around: Option<ObjectId>,
    (mode, partial): Consistency,
) -> Result<(u64, SpatialResult), ApiError> {
    let (query, mut own) = (&search.query, None);
    if let Some(around) = around.filter(|id| id.as_str().starts_with(&query.prefix)) {
        // The index decides whether it matches, as for the others. It sorts first under its own id.
        let probe = SpatialQuery { prefix: around.as_str().to_owned(), limit: 1, ..query.clone() };
        let found = call.search().find(search.with_query(probe), mode, partial).await?;
        own = found.items.into_iter().map(|(_, object)| object).find(|it| it.id == around);
    }
    let (count, found) = call.search().count(search.clone(), mode, partial).await?;
    let is_counted = |own: PlacedObject| found.next.as_ref().is_none_or(|next| own.id <= next.id);
    Ok((count.saturating_sub(own.is_some_and(is_counted).into()), found))
}

fn outside_warning(area: &Area, world: World) -> Option<String> {
    let all = world.bounds();
    (!area.touches(&all)).then(|| {
        let (from, to) = (all.min, all.max);
        format!(
            "the area is outside the world, which reaches from ({}, {}) to ({}, {})",
            from.x, from.y, to.x, to.y
        )
    })
}
