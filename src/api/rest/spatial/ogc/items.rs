//! The features of a collection: its positions and its shapes, merged in the order of their ids.

use std::num::{IntErrorKind, NonZeroUsize};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use http::{HeaderValue, header};
use serde::Serialize;
use serde_json::Value;

#[cfg(test)]
use super::FormatQuery;
use super::{
    JSON, base_url,
    collections::{Collection, QUERYABLES},
    link,
};
use crate::{
    area,
    backend::Call,
    error::{ApiError, ErrorCode},
    filter, parsers,
    rest::{
        parsing::fields::parameters,
        request::{RestRequest, RestResult, decode},
        response,
        spatial::{
            antimeridian,
            feature_search::{FeaturePage, FeatureSearch},
            spatial_page,
            spatial_page::{Feature, GEOJSON, PlaceItem, value_bytes},
        },
    },
    spatial::SpatialHit,
};
use nomad_core::{
    filter::Filter,
    model::{
        date_time::{DateTime, parse_unix_ms},
        object::ObjectId,
        time::UnixMs,
    },
    spatial::{SPATIAL_PAGE_MAX, merge_pages},
    world::{Bounds, Position},
};

const CRS84: &str = "http://www.opengis.net/def/crs/OGC/1.3/CRS84";

parameters! {
    /// What a page of features selects.
    pub struct ItemsQuery in Query {
        /// Maximum features per page. The default is limits.pageSize, at most 1000, and a larger number counts as that.
        #[cfg_attr(test, param(value_type = Option<u32>, minimum = 1))]
        "limit" => limit: Option<usize> = query_parsed("an integer from 1", parse_limit),
        /// minX,minY,maxX,maxY, or minX,minY,minZ,maxX,maxY,maxZ. Heights apply only to positions.
        #[cfg_attr(test, param(value_type = Option<String>, example = "0,0,0.5,0.5"))]
        "bbox" => bbox: Option<BoundingBox> = query_parsed("four or six numbers: minX,minY,maxX,maxY", BoundingBox::parse),
        /// The time of the position: an instant in RFC 3339, a year, or `START/END`, where `..` is an open end. Shapes have no time, and always match.
        #[cfg_attr(test, param(value_type = Option<String>))]
        "datetime" => period: Option<Period> = query_parsed("a time or a range, such as 2026-05-17T09:30:00Z/..", Period::parse),
        /// A condition on the fields of the value, in the subset of CQL2 text that `where` takes.
        #[cfg_attr(test, param(max_length = 4096))]
        "filter" => condition: Option<String> = query,
        /// `cql2-text`, or its earlier name `cql-text`.
        #[cfg_attr(test, param(value_type = Option<String>, pattern = "^(cql2-text|cql-text)$"))]
        "filter-lang" => _language: Option<()> = query_parsed("cql2-text", |text| matches!(text, "cql2-text" | "cql-text").then_some(())),
        /// Only the URI of CRS84.
        #[cfg_attr(test, param(value_type = Option<String>))]
        "filter-crs" => _crs: Option<()> = query_parsed(CRS84, |text| (text == CRS84).then_some(())),
        /// From the link `next` of the previous page.
        #[cfg_attr(test, param(value_type = Option<String>))]
        "cursor" => after: Option<ObjectId> = query_parsed("from the link `next` of a page", parse_cursor),
    }
}

pub struct BoundingBox {
    bounds: Bounds,
    min_z: Option<f64>,
    max_z: Option<f64>,
}

impl BoundingBox {
    fn parse(text: &str) -> Option<Self> {
        let number = |part: &str| part.trim().parse().ok().filter(|it: &f64| it.is_finite());
        let numbers: Vec<f64> = text.split(',').map(number).collect::<Option<_>>()?;
        let (min, max) =
            matches!(numbers.len(), 4 | 6).then(|| numbers.split_at(numbers.len() / 2))?;
        let corner = |numbers: &[f64]| numbers.first_chunk().map(|&[x, y]| Position { x, y });
        let bounds = Bounds { min: corner(min)?, max: corner(max)? };
        Some(Self { bounds, min_z: min.get(2).copied(), max_z: max.get(2).copied() })
    }
}

/// Both ends are included.
#[derive(Default)]
pub struct Period {
    start: Option<UnixMs>,
    end: Option<UnixMs>,
}

impl Period {
    fn parse(text: &str) -> Option<Self> {
        let (start, end) = text.split_once('/').unwrap_or((text, text));
        let bound = |text: &str, rest_of_year: &str| match text {
            "" | ".." => Some(None),
            year if year.len() == "2026".len() => {
                parse_signed_ms(&format!("{year}-{rest_of_year}")).map(Some)
            }
            time => parse_signed_ms(time).map(Some),
        };
        let (start, end) = (bound(start, "01-01")?, bound(end, "12-31T23:59:59.999Z")?);
        let is_ordered = start.zip(end).is_none_or(|(start, end)| start <= end);
        // No position is older than 1970.
        let clamped = |ms: i128| UnixMs(ms.try_into().unwrap_or(0));
        is_ordered.then(|| Self { start: start.map(clamped), end: end.map(clamped) })
    }
}

fn parse_signed_ms(text: &str) -> Option<i128> {
    let before_1970 = || DateTime::parse(text).filter(|it| it.has_offset || !it.has_time);
    parse_unix_ms(text)
        .map(|time| time.0.into())
        .or_else(|| Some(before_1970()?.nanos.div_euclid(1_000_000)))
}

fn parse_limit(text: &str) -> Option<usize> {
    match text.parse::<NonZeroUsize>() {
        Ok(limit) => Some(limit.get()),
        Err(error) => (*error.kind() == IntErrorKind::PosOverflow).then_some(usize::MAX),
    }
}

/// CQL2 also allows `\'` for a quote in a text. A filter that is valid without that keeps its meaning, in which a text may end with a backslash.
fn parse_filter(text: &str) -> Result<Option<Filter>, ApiError> {
    let parsed: Option<Filter> = filter::parse("filter", text)
        .or_else(|error| filter::parse("filter", &text.replace("\\'", "''")).map_err(|_| error))?;
    let is_own = |name: &&str| spatial_page::is_reserved(name) || *name == "positionTime";
    if let Some(name) = parsed.as_ref().and_then(|filter| filter.fields().find(is_own)) {
        let detail = format!(
            "filter tests {name:?}, which is a property of the node's own, but sees only the fields of a value; get one feature \
             by /items/ID, select times by datetime, or test a value's field of this name with `where` of /nomad/v1/within"
        );
        return Err(ApiError::invalid("filter", detail));
    }
    Ok(parsed)
}

fn parse_cursor(text: &str) -> Option<ObjectId> {
    ObjectId::parse_bytes(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Items<'a> {
    r#type: &'static str,
    features: Vec<Feature<'a>>,
    number_returned: usize,
    links: Vec<Value>,
}

#[derive(Serialize)]
struct Item<'a> {
    #[serde(flatten)]
    feature: Feature<'a>,
    links: [Value; 2],
}

fn feature(hit: &SpatialHit) -> Feature<'_> {
    match hit.position_time {
        Some(_) => Feature::of_position(PlaceItem::of(hit)).without_value(),
        None => Feature::of_shape(PlaceItem::of(hit), false),
    }
}

pub(super) fn page_size(call: &Call) -> usize {
    call.backend().config.limits.page_size.min(SPATIAL_PAGE_MAX)
}

/// Returns positions and shapes with their values. An object that is found as both counts as a shape.
pub(super) async fn merged_page(
    call: &mut Call,
    search: &FeatureSearch,
    after: Option<&ObjectId>,
    limit: usize,
) -> Result<FeaturePage, ApiError> {
    let shapes = search.for_shapes().page(call, after, limit).await?;
    let positions = search.page(call, after, limit).await?;
    let mut hits = shapes.hits;
    hits.extend(positions.hits);
    let cursors = shapes.next.into_iter().chain(positions.next);
    let next = merge_pages(&mut hits, cursors, limit, |hit| hit.object.id.clone());
    let mut page = FeaturePage { hits, next };
    search.add_values(call, &mut page).await?;
    Ok(page)
}

/// Returns a page of a collection's features, ordered by id.
///
/// The properties include the fields of each value. Only the last page lacks the link `next`, and only the last can be empty.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/ogc/collections/{collection}/items", operation_id = "ogcItems", tag = "maps",
    params(("collection" = String, Path, description = "A prefix of ids, or `*` for all objects", min_length = 1), FormatQuery, ItemsQuery, antimeridian::AntimeridianQuery),
    responses((status = 200, description = "A FeatureCollection", body = Object, content_type = GEOJSON), (status = 400), (status = 503))
))]
pub async fn items(call: &mut Call, request: &RestRequest) -> RestResult {
    let (base, collection) = (base_url(request)?, Collection::parse(request.path_parameter())?);
    let ItemsQuery { limit, bbox, period, condition, mut after, .. } = ItemsQuery::read(request)?;
    let limit = limit.unwrap_or(usize::MAX).min(page_size(call));
    let (period, is_cut) = (period.unwrap_or_default(), antimeridian::is_requested(request, true)?);
    let mut search = FeatureSearch::new(call, request, collection.prefix())?;
    search.filter = parse_filter(&condition.unwrap_or_default())?;
    search.positions.since = period.start;
    search.until = period.end;
    if let Some(bbox) = bbox {
        search.bounds = bbox.bounds;
        search.min_z = bbox.min_z;
        search.max_z = bbox.max_z;
    }
    // GDAL takes an empty page for the last one.
    let page = loop {
        let page = merged_page(call, &search, after.as_ref(), limit).await?;
        if !page.hits.is_empty() || page.next.is_none() {
            break page;
        }
        search.check_time(call)?;
        after = page.next;
    };
    let mut links = vec![link("self", GEOJSON, &request.url())];
    if let Some(last) = &page.next {
        links.push(link(
            "next",
            GEOJSON,
            &request.page_url(&URL_SAFE_NO_PAD.encode(last.as_str())),
        ));
    }
    let mut response = parsers::run(value_bytes(&page.hits), move || {
        let features = page.hits.iter().map(|hit| feature(hit).cut_if(is_cut)).collect();
        let items = Items {
            r#type: "FeatureCollection",
            features,
            number_returned: page.hits.len(),
            links,
        };
        Ok(response::ok_as(GEOJSON, &items))
    })
    .await?;
    let queryables = format!("<{}/queryables>; rel=\"{QUERYABLES}\"", collection.url(&base));
    response.headers_mut().extend(HeaderValue::try_from(queryables).map(|it| (header::LINK, it)));
    Ok(response)
}

/// Returns one feature.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/ogc/collections/{collection}/items/{id}", operation_id = "ogcItem", tag = "maps",
    params(("collection" = String, Path, description = "A prefix of ids, or `*` for all objects", min_length = 1), ("id" = String, Path, description = "The object's whole id", min_length = 1), FormatQuery, antimeridian::AntimeridianQuery),
    responses((status = 200, description = "A Feature", body = Object, content_type = GEOJSON), (status = 400), (status = 404), (status = 503))
))]
pub async fn item(call: &mut Call, request: &RestRequest) -> RestResult {
    let (collection, id) = request.path_parameter().split_once("/items/").unwrap_or_default();
    let collection = Collection::parse(collection)?;
    let id = area::id("id", &decode("id", id)?)?;
    let links = [
        link("self", GEOJSON, &request.url()),
        link("collection", JSON, &collection.url(&base_url(request)?)),
    ];
    // An id sorts first among the ids that begin with it.
    let search = FeatureSearch::new(call, request, id.to_string())?;
    let page = merged_page(call, &search, None, 1).await?;
    let hit = page
        .hits
        .into_iter()
        .next()
        .filter(|hit| hit.object.id == id && id.as_str().starts_with(&collection.prefix()));
    let hit = hit.ok_or_else(|| {
        let detail = format!(
            "the collection {:?} has no object {:?} with a position or a shape",
            collection.id,
            id.as_str()
        );
        ApiError::new(ErrorCode::NotFound, detail)
    })?;
    let is_cut = antimeridian::is_requested(request, true)?;
    parsers::run(value_bytes([&hit]), move || {
        Ok(response::ok_as(GEOJSON, &Item { feature: feature(&hit).cut_if(is_cut), links }))
    })
    .await
}
