//! The JSON form of the operations that only a pipeline has: spatial queries.

use std::{borrow::Cow, fmt, sync::LazyLock};

use nomad_proto::spatial::area::Shape;
use serde::{
    Deserialize, Deserializer,
    de::{Error as _, MapAccess, Visitor},
};
use serde_json::value::RawValue;

use super::operation::malformed;
use crate::{
    error::ApiError,
    pipeline::Work,
    rest::{
        parsing::{area_json, fields::take_once},
        spatial::parameters::{FilterQuery, NearQuery, PageQuery, PositionQuery},
    },
    spatial::Search,
};

const ADVICE: &str = r#"Send {"move":{"id":..,"x":..,"y":..}}, {"nearby":{"x":..,"y":..,"limit":..}} or {"within":{"area":..}}"#;

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum SpatialJson<'a> {
    #[serde(borrow)]
    Nearby(Box<QueryJson<'a>>),
    Within(Box<QueryJson<'a>>),
    Intersects(Box<QueryJson<'a>>),
}

#[derive(Default)]
struct QueryJson<'a> {
    near: NearQuery,
    area: Option<&'a RawValue>,
    filter: Option<FilterQuery>,
    page: PageQuery,
    position: PositionQuery,
}

impl<'de: 'a, 'a> Deserialize<'de> for QueryJson<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de: 'a, 'a> Visitor<'de> for QueryJson<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with the parameters of a query")
    }

    fn visit_map<M: MapAccess<'de>>(mut self, mut map: M) -> Result<Self, M::Error> {
        static NAMES: LazyLock<Vec<&str>> = LazyLock::new(|| {
            [NearQuery::NAMES, &["area", "filter"], PageQuery::NAMES, PositionQuery::NAMES].concat()
        });
        while let Some(FieldName(name)) = map.next_key()? {
            let is_known = match &*name {
                "area" => take_once(&mut self.area, "area", &mut map)?,
                "filter" => take_once(&mut self.filter, "filter", &mut map)?,
                name => {
                    self.near.take_json(name, &mut map)?
                        || self.page.take_json(name, &mut map)?
                        || self.position.take_json(name, &mut map)?
                }
            };
            if !is_known {
                return Err(M::Error::unknown_field(&name, &NAMES));
            }
        }
        Ok(self)
    }
}

/// Serde borrows a `Cow` only as a field.
#[derive(Deserialize)]
#[serde(transparent)]
struct FieldName<'a>(#[serde(borrow)] Cow<'a, str>);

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
    fn near(&self) -> Result<Search, ApiError> {
        if self.area.is_some() {
            return Err(ApiError::invalid(
                "area",
                "nearby takes no area; give a radius, or use within",
            ));
        }
        self.near.search()
    }

    fn area(&self) -> Result<Shape, ApiError> {
        let is_near =
            self.near.has_point() || self.near.around.is_some() || self.near.radius.is_some();
        let area = self.area.filter(|_| !is_near).ok_or_else(|| {
            ApiError::invalid(
                "area",
                "within takes an area, and no point, around or radius; so does intersects",
            )
        })?;
        area_json::parse(area.get().as_bytes())
    }

    fn into_work(self, search: Search) -> Result<Work, ApiError> {
        let params =
            self.page.into_params(search, self.filter.unwrap_or_default(), &self.position)?;
        Ok(Work::Query(Box::new(params)))
    }
}
