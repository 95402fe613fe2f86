//! Vector tiles of the positions and the shapes, and their TileJSON.

mod budget;
pub(super) mod clip;
mod contents;
mod encoder;
mod grid;
pub(crate) mod repair;
pub(crate) mod shapes;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use http::{HeaderValue, header};
use serde_json::json;
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};
use warp::reply::Response;

use self::{
    contents::{LayerContents, POINTS_MAX, SHAPES_MAX},
    encoder::{EncodedTile, POINTS, SHAPES, THINNED, TileContents},
    grid::{Tile, ZOOM_MAX},
};
use super::{feature_search::FeatureSearch, parameters::PositionQuery};
#[cfg(test)]
use crate::rest::parsing::common::ReadModeHeader;
use crate::{
    backend::Call,
    error::{ApiError, ErrorCode},
    filter,
    rest::{
        parsing::{fields::parameters, json::shorten},
        request::{RestRequest, RestResult},
        response,
    },
    spatial::PositionConditions,
};
use nomad_proto::spatial::Filter;

const MEDIA_TYPE: &str = "application/vnd.mapbox-vector-tile";
const FIELDS_MAX: usize = 32;
const FIELDS_FORM: &str = "at most 32 names with commas between them, other than id and positionTime, which every tile has";
const BUILDS_MAX: usize = 8;

/// One permit for each tile that is being built, which bounds their memory and their threads.
static BUILDS: Semaphore = Semaphore::const_new(BUILDS_MAX);

parameters! {
    /// What the tiles show.
    pub struct TileQuery in Query {
        /// Only ids with this prefix.
        "prefix" => prefix: Option<String> = query,
        /// Only objects whose JSON value meets this condition, in a subset of CQL2 text.
        #[cfg_attr(test, param(max_length = 4096))]
        "where" => condition: Option<String> = query,
        /// The fields of the values that become attributes, with commas between them; at most 32.
        #[cfg_attr(test, param(value_type = Option<String>, example = "state,speed"))]
        "fields" => fields: Option<Vec<String>> = query_parsed(FIELDS_FORM, parse_fields),
    }
}

fn parse_fields(text: &str) -> Option<Vec<String>> {
    let names: BTreeSet<_> =
        text.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
    let is_valid =
        names.len() <= FIELDS_MAX && !names.contains("id") && !names.contains("positionTime");
    is_valid.then(|| names.into_iter().map(str::to_owned).collect())
}

impl TileQuery {
    fn search(&self, call: &Call, request: &RestRequest) -> Result<FeatureSearch, ApiError> {
        let mut search =
            FeatureSearch::new(call, request, self.prefix.clone().unwrap_or_default())?;
        let positions = PositionQuery::read(request)?.added_to(Filter::default())?;
        search.positions = PositionConditions::of(call, &positions);
        search.filter = filter::condition(self.condition.as_deref().unwrap_or_default())?;
        search.with_values = self.fields.as_ref().is_some_and(|fields| !fields.is_empty());
        Ok(search)
    }
}

/// Returns a vector tile with the layers `points` and `shapes`.
///
/// With more than 10,000 points or 2,000 shapes, or 16 MiB of values, a layer is a sample. The tile then also has the layer
/// `thinned`. So does a tile whose shapes need more than 1,000,000 vertices, or too much time. A tile without objects has no bytes.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/tiles/{z}/{x}/{y}.mvt", operation_id = "tile", tag = "maps",
    params(
        ("z" = u32, Path, description = "The zoom level", maximum = 24),
        ("x" = u32, Path, description = "The column, from the west"),
        ("y" = u32, Path, description = "The row, from the north"),
        ReadModeHeader, TileQuery, PositionQuery
    ),
    responses(
        (status = 200, description = "The tile", content_type = MEDIA_TYPE, headers(("Nomad-Thinned" = bool))),
        (status = 400), (status = 503)
    )
))]
pub async fn tile(call: &mut Call, request: &RestRequest) -> RestResult {
    let query = TileQuery::read(request)?;
    let mut search = query.search(call, request)?;
    let tile = Tile::parse(search.world, request.path_parameter()).ok_or_else(|| {
        let given = shorten(request.path_parameter());
        ApiError::invalid("tile", format!("the tile is {given:?}, but must be z/x/y, with z up to {ZOOM_MAX}, and x and y below 2^z"))
    })?;
    let permit = timeout(call.backend().config.limits.request_timeout / 4, BUILDS.acquire()).await;
    let permit = permit.map_err(|_| {
        ApiError::new(
            ErrorCode::ResourceExhausted,
            format!("the node is building {BUILDS_MAX} other tiles, which is the limit; retry"),
        )
    })?;
    search.bounds = tile.bounds();
    let mut of_shapes = search.for_shapes();
    of_shapes.with_values = true;
    let shapes = LayerContents::collect(call, &of_shapes, &tile, SHAPES_MAX).await?;
    let points = LayerContents::collect(call, &search, &tile, POINTS_MAX).await?;
    let contents = TileContents { tile, points, shapes, fields: query.fields.unwrap_or_default() };
    // A blocking thread is not cancelled with its request, so the drawing watches the time itself.
    let clock = call.backend().service.system.clock.clone();
    let end = call.scan_end();
    let encoded = spawn_blocking(move || {
        let _permit = permit;
        contents.encode(&|| clock.monotonic() < end).map_err(|error| error.to_string())
    });
    let encoded = encoded.await.unwrap_or_else(|error| Err(error.to_string()));
    let EncodedTile { bytes, is_thinned } = encoded.map_err(|error| {
        ApiError::new(ErrorCode::Internal, format!("the tile cannot be encoded: {error}"))
    })?;
    let thinned = if is_thinned { "true" } else { "false" };
    let mut response = Response::new(bytes.into());
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert("nomad-thinned", HeaderValue::from_static(thinned));
    Ok(response)
}

/// Describes the tiles with these parameters in TileJSON 3.0. Give this URL to a web map.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/tiles.json", operation_id = "tileJson", tag = "maps", params(TileQuery, PositionQuery),
    responses((status = 200, description = "The description", body = Object), (status = 400))
))]
pub async fn tile_json(call: &mut Call, request: &RestRequest) -> RestResult {
    let query = TileQuery::read(request)?;
    query.search(call, request)?;
    let fields = query.fields.iter().flatten().map(|name| (name.as_str(), "A field of the value"));
    let of_shapes: BTreeMap<_, _> = fields.chain([("id", "String")]).collect();
    let mut of_points = of_shapes.clone();
    of_points.insert("positionTime", "Number");
    Ok(response::ok(&json!({
        "tilejson": "3.0.0",
        "name": "nomad",
        "tiles": [request.url().replacen("/v1/tiles.json", "/v1/tiles/{z}/{x}/{y}.mvt", 1)],
        "minzoom": 0,
        "maxzoom": ZOOM_MAX,
        "vector_layers": [
            { "id": POINTS, "description": "The positions", "fields": of_points },
            { "id": SHAPES, "description": "The shapes", "fields": of_shapes },
            { "id": THINNED, "description": "Covers a tile that has only a sample", "fields": { POINTS: "Boolean", SHAPES: "Boolean" } },
        ],
    })))
}
