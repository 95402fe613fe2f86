//! Conversion of protobuf requests to the core model. JSON and URLs are parsed into the same
//! messages first.

use std::time::Duration;

use bytes::Bytes;

use crate::{error::ApiError, live::LiveMove};
use nomad_core::{
    model::{object::ObjectId, position::Spot},
    watch::{ObjectEventKind, ResumeToken, Ring, Selector, WatchSpec},
    world::{self, Bounds, Circle, Position, Shape},
};
use nomad_proto::spatial::{Area, Around, Filter, Move, Start, area, event::Kind};
use nomad_service::ServiceError;

/// Converts a request for a watch. The service checks the ranges and the combinations.
pub(super) fn spec(start: Start) -> Result<WatchSpec, ApiError> {
    let Start {
        ids, filter, area, token, snapshot, max_hz, margin, dwell_ms, kinds, rings, ..
    } = start;
    let Filter { prefix, min_z, max_z, value, cursor, refuse_partial } = filter.unwrap_or_default();
    if !cursor.is_empty() || refuse_partial.is_some() {
        let detail = "filter.cursor and filter.refusePartial apply to queries only; omit them";
        return Err(ApiError::invalid("filter", detail));
    }
    let mut spec = WatchSpec::new(selector(&ids, area)?);
    spec.prefix = prefix;
    spec.heights = (min_z, max_z);
    spec.with_values = value;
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

fn selector(ids: &[String], area: Option<Area>) -> Result<Selector, ApiError> {
    match (ids, area) {
        ([], None) => Ok(Selector::All),
        ([], area) => area_selector(area),
        (ids, None) => {
            ids.iter().map(|text| id("ids", text)).collect::<Result<_, _>>().map(Selector::Ids)
        }
        (_, Some(_)) => {
            Err(ApiError::invalid("ids", "ids cannot be combined with an area; open two watches"))
        }
    }
}

pub(super) fn area_selector(area: Option<Area>) -> Result<Selector, ApiError> {
    match area.and_then(|area| area.shape) {
        None => {
            let detail = "the area is empty; set a box, a circle, a polygon or around";
            Err(ApiError::invalid("area", detail))
        }
        Some(area::Shape::Around(Around { object_id, radius })) => {
            Ok(Selector::Around { id: id("around", &object_id)?, radius })
        }
        Some(fixed) => world::Area::new(shape(fixed)?)
            .map(Selector::Area)
            .map_err(|error| ApiError::invalid("area", error.to_string())),
    }
}

/// Converts a shape that does not follow an object.
pub(crate) fn shape(shape: area::Shape) -> Result<Shape, ApiError> {
    match shape {
        area::Shape::Box(given) => Ok(Shape::Box(Bounds {
            min: Position { x: given.min_x, y: given.min_y },
            max: Position { x: given.max_x, y: given.max_y },
        })),
        area::Shape::Circle(given) => Ok(Shape::Circle(Circle {
            centre: Position { x: given.x, y: given.y },
            radius: given.radius,
        })),
        area::Shape::Polygon(given) => {
            let corners = given.corners.into_iter();
            Ok(Shape::Polygon(corners.map(|at| Position { x: at.x, y: at.y }).collect()))
        }
        area::Shape::Around(_) => {
            let detail = "the area is `around`, which only a watch takes; get the object's \
                          position and query a circle, or call Watch";
            Err(ApiError::invalid("area", detail))
        }
    }
}

fn id(field: &'static str, text: &str) -> Result<ObjectId, ApiError> {
    ObjectId::parse(text)
        .map_err(|error| ApiError::invalid(field, format!("{field} is invalid: {error}")))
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

pub(super) fn live_move(Move { id, position, detail }: &Move) -> Result<LiveMove, ApiError> {
    let id = ObjectId::parse(id)?;
    let position = position.as_ref().ok_or_else(|| {
        ApiError::invalid("position", "the move has no position; set its field `position`")
    })?;
    // Copied, because a slice would pin the whole message for as long as the position stands.
    let detail = Bytes::copy_from_slice(detail);
    Ok((id, Spot { at: Position { x: position.x, y: position.y }, z: position.z, detail }))
}
