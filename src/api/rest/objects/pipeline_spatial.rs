//! The JSON form of the operations that only a pipeline has: spatial queries.

use std::num::NonZeroUsize;

use serde::Deserialize;
use serde_json::value::RawValue;

use super::operation::malformed;
use crate::{
    area,
    error::ApiError,
    pipeline::Work,
    rest::{
        parsing::{area_json, coordinates},
        spatial::nearby::FilterQuery,
    },
    spatial::{Search, SpatialParams, max_age_ms},
};
use nomad_proto::spatial::{Filter, area::Shape};

const ADVICE: &str = r#"Send {"move":{"id":..,"x":..,"y":..}}, {"nearby":{"x":..,"y":..,"limit":..}} or {"within":{"area":..}}"#;

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum SpatialJson<'a> {
    #[serde(borrow)]
    Nearby(Box<QueryJson<'a>>),
    Within(Box<QueryJson<'a>>),
    Intersects(Box<QueryJson<'a>>),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct QueryJson<'a> {
    x: Option<f64>,
    y: Option<f64>,
    lon: Option<f64>,
    lat: Option<f64>,
    around: Option<String>,
    radius: Option<f64>,
    #[serde(borrow)]
    area: Option<&'a RawValue>,
    filter: Option<FilterQuery>,
    limit: Option<NonZeroUsize>,
    cursor: Option<String>,
    #[serde(rename = "orderBy")]
    order_by: Option<String>,
    #[serde(rename = "maxAge")]
    max_age: Option<String>,
    count: Option<bool>,
    partial: Option<Partial>,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
enum Partial {
    Allow,
    Refuse,
}

/// Returns whether the text of an operation names a query.
pub fn is_spatial(text: &str) -> bool {
    let name = text.strip_prefix('{').unwrap_or_default().trim_start();
    [r#""nearby""#, r#""within""#, r#""intersects""#].iter().any(|it| name.starts_with(it))
}

pub fn read(text: &str) -> Result<Work, ApiError> {
    match serde_json::from_str(text)
        .map_err(|error| ApiError { field: Some("operation"), ..malformed(&error, ADVICE) })?
    {
        SpatialJson::Nearby(query) => query.near().and_then(|search| query.into_work(search)),
        SpatialJson::Within(query) => {
            query.area().and_then(|area| query.into_work(Search::Within(area)))
        }
        SpatialJson::Intersects(query) => {
            query.area().and_then(|area| query.into_work(Search::Intersects(area)))
        }
    }
}

impl QueryJson<'_> {
    fn has_point(&self) -> bool {
        self.x.or(self.y).or(self.lon).or(self.lat).is_some()
    }

    fn near(&self) -> Result<Search, ApiError> {
        let Self { x, y, lon, lat, radius, .. } = *self;
        match &self.around {
            _ if self.area.is_some() => {
                Err(ApiError::invalid("area", "nearby takes no area; give a radius, or use within"))
            }
            None => Ok(Search::Near { point: coordinates::point((x, y), (lon, lat))?, radius }),
            Some(_) if self.has_point() => {
                Err(ApiError::invalid("around", "around and a point are both given; give one"))
            }
            Some(id) => Ok(Search::Around { id: area::id("around", id)?, radius }),
        }
    }

    fn area(&self) -> Result<Shape, ApiError> {
        let is_near = self.has_point() || self.around.is_some() || self.radius.is_some();
        let area = self.area.filter(|_| !is_near).ok_or_else(|| {
            ApiError::invalid(
                "area",
                "within takes an area, and no point, around or radius; so does intersects",
            )
        })?;
        area_json::parse(area.get().as_bytes())
    }

    fn into_work(self, search: Search) -> Result<Work, ApiError> {
        let filter = Filter {
            max_age_ms: max_age_ms(self.max_age.as_deref())?,
            cursor: self.cursor.unwrap_or_default(),
            order_by: self.order_by.unwrap_or_default(),
            count: self.count.unwrap_or_default(),
            refuse_partial: self.partial.map(|partial| partial == Partial::Refuse),
            ..self.filter.unwrap_or_default().into_proto()
        };
        Ok(Work::Query(Box::new(SpatialParams {
            search,
            limit: self.limit.map(NonZeroUsize::get),
            filter,
        })))
    }
}
