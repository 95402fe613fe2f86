//! Conversion of protobuf requests to the core model. JSON and URLs are parsed into the same
//! messages first.

use std::{mem::take, time::Duration};

use bytes::Bytes;

use crate::{
    area::{AreaSource, id},
    batch::Item,
    error::ApiError,
    moves,
};
use nomad_core::{
    model::{moves::Report, object::ObjectId, position::Spot},
    watch::{ObjectEventKind, ResumeToken, Ring, Selector, WatchSpec},
    world::{Geometry, Position},
};
use nomad_proto::spatial::{Area, Filter, Move, Start, event::Kind};
use nomad_service::ServiceError;

/// Converts a request for a watch. The service checks the ranges and the combinations.
pub(super) async fn spec(geometry: Geometry, start: Start) -> Result<WatchSpec, ApiError> {
    let Start {
        ids, filter, area, token, snapshot, max_hz, margin, dwell_ms, kinds, rings, ..
    } = start;
    let mut rest = filter.unwrap_or_default();
    let (prefix, condition) = (take(&mut rest.prefix), take(&mut rest.r#where));
    let (heights, with_values) = ((rest.min_z.take(), rest.max_z.take()), take(&mut rest.value));
    if rest.max_age_ms > 0 {
        let detail =
            "filter.maxAgeMs applies to queries only; compare the events' positionTime instead";
        return Err(ApiError::invalid("filter", detail));
    }
    if rest != Filter::default() {
        let detail = "a watch's filter takes prefix, where, minZ, maxZ and value; omit the others, such as filter.cursor, which apply to queries only";
        return Err(ApiError::invalid("filter", detail));
    }
    let mut spec = WatchSpec::new(selector(geometry, &ids, area).await?);
    spec.prefix = prefix;
    spec.heights = heights;
    spec.filter = crate::filter::condition(&condition)?;
    spec.with_values = with_values;
    spec.with_snapshot = snapshot.unwrap_or(true);
    let resume = (!token.is_empty()).then(|| token.parse::<ResumeToken>());
    spec.resume = resume.transpose().map_err(ServiceError::Watch)?;
    spec.max_hz = (max_hz != 0.0).then_some(max_hz);
    spec.rings = rings.iter().map(|ring| Ring { radius: ring.radius, hz: ring.hz }).collect();
    spec.margin = margin;
    spec.dwell = Duration::from_millis(dwell_ms.into());
    for number in kinds {
        let kind = kind(number)?;
        if !spec.kinds.contains(&kind) {
            spec.kinds.push(kind);
        }
    }
    Ok(spec)
}

async fn selector(
    geometry: Geometry,
    ids: &[String],
    area: Option<Area>,
) -> Result<Selector, ApiError> {
    match (ids, area) {
        ([], None) => Ok(Selector::All),
        ([], area) => area_selector(geometry, area).await,
        (ids, None) => {
            ids.iter().map(|text| id("ids", text)).collect::<Result<_, _>>().map(Selector::Ids)
        }
        (_, Some(_)) => {
            Err(ApiError::invalid("ids", "ids cannot be combined with an area; open two watches"))
        }
    }
}

pub(super) async fn area_selector(
    geometry: Geometry,
    area: Option<Area>,
) -> Result<Selector, ApiError> {
    let shape = area.and_then(|area| area.shape).ok_or_else(|| {
        let detail =
            "the area is empty; set a box, a circle, a polygon, geojson, geofence or around";
        ApiError::invalid("area", detail)
    })?;
    Ok(match AreaSource::parse(geometry, shape).await? {
        AreaSource::Fixed(area) => Selector::Area(area),
        AreaSource::Geofence(id) => Selector::Geofence(id),
        AreaSource::Around { id, radius } => Selector::Around { id, radius },
    })
}

fn kind(number: i32) -> Result<ObjectEventKind, ApiError> {
    match Kind::try_from(number) {
        Ok(Kind::Put) => Ok(ObjectEventKind::Put),
        Ok(Kind::Move) => Ok(ObjectEventKind::Move),
        Ok(Kind::Delete) => Ok(ObjectEventKind::Delete),
        Ok(Kind::Expire) => Ok(ObjectEventKind::Expire),
        Ok(Kind::Enter) => Ok(ObjectEventKind::Enter),
        Ok(Kind::Exit) => Ok(ObjectEventKind::Exit),
        Ok(Kind::Inside) => Ok(ObjectEventKind::Inside),
        other => {
            let name = other.map_or_else(|_| number.to_string(), |kind| kind.as_str_name().into());
            let detail = format!(
                "kinds has {name}, which is no kind of object event; choose from PUT, MOVE, \
                 DELETE, EXPIRE, ENTER, EXIT and INSIDE"
            );
            Err(ApiError::invalid("kinds", detail))
        }
    }
}

pub(super) fn decode_move(message: &Move, is_upsert: bool) -> Result<Item, ApiError> {
    let Move { id, position, detail, recorded_at } = message;
    let id = ObjectId::parse(id)?;
    let position = position.as_ref().ok_or_else(|| {
        ApiError::invalid("position", "the move has no position; set its field `position`")
    })?;
    // Copied, because a slice would pin the whole message for as long as the position stands.
    let detail = Bytes::copy_from_slice(detail);
    let spot = Spot { at: Position { x: position.x, y: position.y }, z: position.z, detail };
    let report = Report { recorded_at: moves::recorded_at(*recorded_at), ..Report::now(spot) };
    Ok((id, moves::plain(report, is_upsert).into()))
}
