//! The parameters of spatial queries. Each is declared once, for URLs, pipelines, watches, tiles and the OpenAPI document.

use std::num::NonZeroUsize;

use serde::Deserialize;

use crate::{
    area,
    error::ApiError,
    rest::{
        parsing::{coordinates, fields::parameters},
        request::RestRequest,
    },
    spatial::{Search, SpatialParams},
};
use nomad_core::model::truncate::truncate;
use nomad_proto::spatial::Filter;

parameters! {
    /// The point of `nearby`.
    pub struct NearQuery in Query, Json {
        /// The x of the point.
        "x" => x: Option<f64> = query_float,
        /// The y of the point.
        "y" => y: Option<f64> = query_float,
        /// Another name of x.
        "lon" => lon: Option<f64> = query_alias,
        /// Another name of y.
        "lat" => lat: Option<f64> = query_alias,
        /// The id of an object whose position is the point, and which is left out. The cursor retains the point.
        "around" => around: Option<String> = query,
        /// Maximum distance from the point; on Earth, in metres.
        #[cfg_attr(test, param(minimum = 0))]
        "radius" => radius: Option<f64> = query_float,
    }
}

parameters! {
    /// The area of `within` and `intersects`, unless that is in the body.
    pub struct AreaQuery in Query {
        /// minX,minY,maxX,maxY; the boundary is included. On Earth, it crosses the antimeridian if minX is above maxX.
        #[cfg_attr(test, param(example = "0,0,0.5,0.5"))]
        "bbox" => bbox: Option<String> = query,
        /// The id of an object whose value is a GeoJSON shape.
        "geofence" => geofence: Option<String> = query,
    }
}

parameters! {
    /// The point or circle of `intersects`.
    pub struct PointQuery in Query {
        /// The x of the point.
        "x" => x: Option<f64> = query_float,
        /// The y of the point.
        "y" => y: Option<f64> = query_float,
        /// Another name of x.
        "lon" => lon: Option<f64> = query_alias,
        /// Another name of y.
        "lat" => lat: Option<f64> = query_alias,
        /// Also the shapes within this distance of the point; on Earth, in metres.
        #[cfg_attr(test, param(minimum = 0))]
        "radius" => radius: Option<f64> = query_float,
    }
}

parameters! {
    /// What queries and watches select from their area. A WebSocket has it as JSON.
    #[derive(Default, Deserialize)]
    #[serde(rename_all = "camelCase", deny_unknown_fields)]
    pub struct FilterQuery in Query {
        /// Only ids with this prefix.
        "prefix" => prefix: Option<String> = query,
        /// Only objects whose JSON value meets this condition, in a subset of CQL2 text. Of a GeoJSON Feature,
        /// it tests the properties.
        #[cfg_attr(test, param(example = "state = 'free' AND load.kg > 100", max_length = 4096))]
        "where" => r#where: Option<String> = query,
        /// Minimum height.
        "minZ" => min_z: Option<f64> = query_float,
        /// Maximum height.
        "maxZ" => max_z: Option<f64> = query_float,
        /// Include the values, in a watch those of up to 16 KiB; default false.
        "value" => value: Option<bool> = query_flag,
    }
}

impl FilterQuery {
    pub fn into_proto(self) -> Filter {
        let Self { prefix, r#where, min_z, max_z, value } = self;
        let (prefix, value) = (prefix.unwrap_or_default(), value.unwrap_or_default());
        Filter {
            prefix,
            r#where: r#where.unwrap_or_default(),
            min_z,
            max_z,
            value,
            ..Filter::default()
        }
    }
}

parameters! {
    /// What queries and tiles select among the positions.
    pub struct PositionQuery in Query, Json {
        /// Only objects whose position is at most this old, such as `90s` or `5m`. It does not apply to shapes.
        /// A page of a query may then be short or empty although it has a `next`.
        "maxAge" => max_age: Option<String> = query,
    }
}

parameters! {
    /// The form of a query's result.
    pub struct PageQuery in Query, Json {
        /// Maximum objects per page; default 100, at most limits.pageSize.
        #[cfg_attr(test, param(value_type = Option<u32>, minimum = 1, maximum = 1000))]
        "limit" => limit: Option<NonZeroUsize> = query_positive_page_size,
        /// The `next` of the previous page.
        "cursor" => cursor: Option<String> = query,
        /// Return a single page, with the first objects of the area by a field of their values. Not with `cursor`.
        #[cfg_attr(test, param(example = "score DESC", max_length = 4096))]
        "orderBy" => order_by: Option<String> = query,
        /// If too few nodes respond: allow = return a partial result, refuse (the default) = 503.
        #[cfg_attr(test, param(value_type = Option<String>, pattern = "^(allow|refuse)$"))]
        "partial" => partial: Option<Partial> = query_partial,
        /// Return the number of objects instead of the objects; default false. Not with `limit` or
        /// `value`.
        "count" => count: Option<bool> = query_flag,
    }
}

parameters! {
    /// The media type of a query's result.
    pub struct FormatQuery in Query {
        /// `geojson` returns a `FeatureCollection`. Default: `json`, unless `Accept` prefers
        /// `application/geo+json`.
        #[cfg_attr(test, param(value_type = Option<String>, pattern = "^(json|geojson)$"))]
        "format" => is_geojson: Option<bool> = query_choice("geojson", "json"),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Partial {
    Allow,
    Refuse,
}

impl NearQuery {
    pub fn has_point(&self) -> bool {
        self.x.or(self.y).or(self.lon).or(self.lat).is_some()
    }

    pub fn search(&self) -> Result<Search, ApiError> {
        let Self { x, y, lon, lat, radius, .. } = *self;
        match &self.around {
            None => Ok(Search::Near { point: coordinates::point((x, y), (lon, lat))?, radius }),
            Some(_) if self.has_point() => {
                Err(ApiError::invalid("around", "around and a point are both given; give one"))
            }
            Some(id) => Ok(Search::Around { id: area::id("around", id)?, radius }),
        }
    }
}

impl PositionQuery {
    /// Sets these parameters in a filter.
    pub fn added_to(&self, filter: Filter) -> Result<Filter, ApiError> {
        let Self { max_age } = self;
        Ok(Filter { max_age_ms: age_ms("maxAge", max_age.as_deref())?, ..filter })
    }
}

/// Returns 0 without an age.
fn age_ms(name: &'static str, text: Option<&str>) -> Result<u64, ApiError> {
    let Some(text) = text else { return Ok(0) };
    match nomad_config::parse_duration(text).map(|age| age.as_millis()) {
        Ok(ms @ 1..) => Ok(u64::try_from(ms).unwrap_or(u64::MAX)),
        _ => {
            let text = truncate(text, 80);
            let detail =
                format!("{name} is {text:?}; give at least 1ms, with a unit, as in 90s or 5m");
            Err(ApiError::invalid(name, detail))
        }
    }
}

impl PageQuery {
    /// Combines all parameters of a query into the form that gRPC has too.
    pub fn into_params(
        self,
        search: Search,
        filter: FilterQuery,
        position: &PositionQuery,
    ) -> Result<SpatialParams, ApiError> {
        let Self { limit, cursor, order_by, partial, count } = self;
        let filter = Filter {
            cursor: cursor.unwrap_or_default(),
            order_by: order_by.unwrap_or_default(),
            count: count.unwrap_or_default(),
            refuse_partial: partial.map(|partial| partial == Partial::Refuse),
            ..position.added_to(filter.into_proto())?
        };
        Ok(SpatialParams { search, limit: limit.map(NonZeroUsize::get), filter })
    }
}

impl RestRequest {
    fn query_partial(&self, name: &'static str) -> Result<Option<Partial>, ApiError> {
        let is_allowed = self.query_choice(name, "allow", "refuse")?;
        Ok(is_allowed.map(|is_allowed| if is_allowed { Partial::Allow } else { Partial::Refuse }))
    }

    fn query_positive_page_size(
        &self,
        name: &'static str,
    ) -> Result<Option<NonZeroUsize>, ApiError> {
        Ok(self.query_page_size(name)?.and_then(NonZeroUsize::new))
    }

    /// Parses `lon` or `lat`. Beside `x` and `y` they are ignored, whatever they hold.
    fn query_alias(&self, name: &'static str) -> Result<Option<f64>, ApiError> {
        if self.has_query("x") && self.has_query("y") { Ok(None) } else { self.query_float(name) }
    }
}
