//! Searches in the history: the rules that REST and gRPC share.

use crate::{area::AreaSource, backend::Call, error::ApiError};
use nomad_core::history_jobs::search::{Grouping, HistoryQuery, VisitAreas};
use nomad_proto::spatial::area::Shape;
use nomad_service::ServiceError;

/// Returns the query for exactly one of the two.
pub fn subjects(id: Option<String>, prefix: Option<String>) -> Result<HistoryQuery, ApiError> {
    match (id, prefix) {
        (Some(id), None) => Ok(HistoryQuery::of_id(id)),
        (None, Some(prefix)) => Ok(HistoryQuery::of_prefix(prefix)),
        (None, None) => Err(ApiError::invalid(
            "id",
            "id and prefix are missing; give one object, or the start of the objects' ids",
        )),
        (Some(_), Some(_)) => {
            Err(ApiError::invalid("prefix", "id and prefix are both given; give one of them"))
        }
    }
}

pub fn grouping(by: Option<String>, time_zone: Option<String>) -> Result<Grouping, ServiceError> {
    let mut grouping = by.map_or(Ok(Grouping::default()), |by| Grouping::parse(&by))?;
    grouping.time_zone = time_zone;
    Ok(grouping)
}

/// Returns the areas for exactly one of the two.
pub async fn areas(
    call: &Call,
    fences: Option<String>,
    shape: Option<Shape>,
) -> Result<VisitAreas, ApiError> {
    let shape = match (fences, shape) {
        (Some(prefix), None) => return Ok(VisitAreas::Fences(prefix)),
        (None, Some(shape)) => shape,
        (None, None) => {
            let detail = "the search has no areas; give fences, the start of the fences' ids, or one area as for within";
            return Err(ApiError::invalid("fences", detail));
        }
        (Some(_), Some(_)) => {
            return Err(ApiError::invalid(
                "fences",
                "fences and an area are both given; give one of them",
            ));
        }
    };
    match AreaSource::parse(call.backend().service.view.load().world.geometry, shape).await? {
        AreaSource::Fixed(area) => Ok(VisitAreas::Area(area)),
        AreaSource::Geofence(id) => Ok(VisitAreas::Fence(id)),
        AreaSource::Around { .. } => Err(ApiError::invalid(
            "area",
            "the area is `around`, which only a watch takes; give a circle",
        )),
    }
}
