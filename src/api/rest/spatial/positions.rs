//! Endpoints that read and set object positions, singly or in bulk. A move does not change
//! the value or its `ETag`, unless it has a patch or sets an expiry.

use std::borrow::Cow;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::HeaderValue;
use serde::Serialize;
use warp::reply::Response;

#[cfg(test)]
use crate::request_id::KeyHeaders;
#[cfg(test)]
use crate::rest::parsing::common::{ExpiryHeaders, IdPath, ReadModeHeader, WriteModeHeader};
use crate::{
    backend::{Call, WARNING},
    batch,
    error::{ApiError, ErrorCode},
    moves::{self, MOVES_MAX},
    parsers,
    rest::{
        objects::{
            compat::missing,
            object_json::{AsText, PointJson},
            resource::{set_location, set_position_version},
        },
        parsing::{
            common::MoveModeHeader,
            fields::{json_fields, parameters},
            json::{JsonFields, array},
        },
        protocol::body::{self, is_ndjson},
        request::{MaybeObject, RestRequest, RestResult},
        response,
    },
};
use nomad_core::{
    model::{
        change::Written,
        hlc,
        moves::Report,
        object::{ObjectId, Version},
        position::Spot,
        time::UnixMs,
    },
    world::Position,
    write::{ExpiryChange, OpMode, Write},
};

/// The fields of a move in bulk. A single move has no id.
pub const MOVE_FIELDS: [&str; 12] = [
    "id",
    "x",
    "y",
    "z",
    "lon",
    "lat",
    "detail",
    "recordedAt",
    "patch",
    "positionVersion",
    "positionTime",
    "positionLive",
];

/// Says that a move has changed nothing.
pub const IGNORED: &str = "nomad-ignored";

parameters! {
    /// Whether a move may create its object.
    pub struct UpsertQuery in Query {
        /// Create a missing object, with an empty value; default false. That is a safe write in any
        /// mode, and needs the grant `write`.
        "upsert" => upsert: Option<bool> = query_flag,
    }
}

/// The position of an object.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct PositionDocument {
    #[serde(flatten)]
    point: PointJson,
    /// The payload attached to the position, in standard base64.
    #[serde(skip_serializing_if = "String::is_empty")]
    detail: String,
    /// The version of the last move.
    #[cfg_attr(test, schema(value_type = String))]
    position_version: AsText<Version>,
    /// When the position was recorded, or else when a node took it, in Unix milliseconds.
    position_time: u64,
    /// Whether a live move has set the position. It may then be in memory only, and is exempt from linearizability.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, schema(required = false))]
    position_live: bool,
}

json_fields! {
    /// A new position for an object.
    pub struct NewPosition {
        /// A payload attached to the position, such as heading and speed: at most 64 bytes, in standard
        /// base64.
        #[cfg_attr(test, schema(value_type = Option<String>, nullable, format = Byte, max_length = 84, pattern = "^([A-Za-z0-9+/]{4})*$"))]
        "detail" => detail: Vec<u8> = base64,
        /// On Earth, the longitude. A request may name it `lon` instead.
        "x" => x: f64 = coordinate,
        /// On Earth, the latitude. A request may name it `lat` instead.
        "y" => y: f64 = coordinate,
        /// The height; optional, and ignored in distances.
        "z" => z: Option<f64> = float,
        /// When the device has recorded the position, in Unix milliseconds or as a text in RFC 3339; default now.
        /// The move is ignored if the object has a newer position. In mode live, such a move is a safe write.
        #[cfg_attr(test, schema(value_type = Option<u64>))]
        "recordedAt" => recorded_at: Option<UnixMs> = instant,
        /// A JSON merge patch (RFC 7396) of the value, not in base64. It takes effect together with the position, in a safe
        /// write, and needs the grant `write`. Not allowed in mode live.
        #[cfg_attr(test, schema(value_type = Option<serde_json::Value>))]
        "patch" => patch: Option<Bytes> = merge_patch,
    }
}

impl NewPosition {
    fn into_write(self, expiry: ExpiryChange, is_upsert: bool) -> Write {
        let Self { detail, x, y, z, recorded_at, patch } = self;
        let spot = Spot { at: Position { x, y }, z, detail: detail.into() };
        Write::move_to(Some(Report { spot, recorded_at }), patch, expiry, is_upsert)
    }
}

json_fields! {
    /// A move of an object.
    pub struct NewMove {
        /// The object's id.
        #[cfg_attr(test, schema(value_type = String, min_length = 1, max_length = 1024, pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$"))]
        "id" => id: ObjectId = id,
        /// A payload attached to the position, as in a single move.
        #[cfg_attr(test, schema(value_type = Option<String>, nullable, format = Byte, max_length = 84, pattern = "^([A-Za-z0-9+/]{4})*$"))]
        "detail" => detail: Vec<u8> = base64,
        /// On Earth, the longitude. A request may name it `lon` instead.
        "x" => x: f64 = coordinate,
        /// On Earth, the latitude. A request may name it `lat` instead.
        "y" => y: f64 = coordinate,
        /// The height; optional.
        "z" => z: Option<f64> = float,
        /// When the device has recorded the position, as in a single move. In mode live, it makes all moves of
        /// the request safe writes.
        #[cfg_attr(test, schema(value_type = Option<u64>))]
        "recordedAt" => recorded_at: Option<UnixMs> = instant,
        /// A JSON merge patch (RFC 7396) of the value, not in base64. As in a single move.
        #[cfg_attr(test, schema(value_type = Option<serde_json::Value>))]
        "patch" => patch: Option<Bytes> = merge_patch,
    }
}

impl NewMove {
    pub fn into_write(self, expiry: ExpiryChange, is_upsert: bool) -> (ObjectId, Write) {
        let Self { id, detail, x, y, z, recorded_at, patch } = self;
        (id, NewPosition { detail, x, y, z, recorded_at, patch }.into_write(expiry, is_upsert))
    }
}

/// The results, in the order of the moves.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct MoveResults<'a> {
    /// One result per move.
    results: Vec<MoveResult<'a>>,
}

/// The result of one move.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct MoveResult<'a> {
    /// The HTTP status that the move would have had on its own.
    #[cfg_attr(test, schema(minimum = 200, maximum = 599))]
    status: u16,
    /// The version of the position.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>))]
    position_version: Option<AsText<Version>>,
    /// Whether the move has changed nothing, because the position is newer than its `recordedAt`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    ignored: bool,
    /// Durability of the result, as in `Nomad-Durability`.
    durability: Cow<'static, str>,
    /// The error code, if the move failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<&'static str>,
    /// What failed, with which value, and how to fix it.
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<&'a str>,
    /// For `TOO_FAR`, the position that the object has.
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<PointJson>,
    /// The fields of the move that were ignored.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

/// A request that does not fit a position may be for an object whose id ends in `/position`.
fn or_object(result: RestResult) -> MaybeObject {
    use ErrorCode::{InvalidArgument, NotFound, TooLarge, UnsupportedMediaType};
    let code = result.as_ref().err().map(|error| error.code);
    (result, matches!(code, Some(InvalidArgument | NotFound | TooLarge | UnsupportedMediaType)))
}

fn upsert_refusal(request: &RestRequest) -> Option<MaybeObject> {
    let error = || ApiError::invalid("query", "upsert applies only to PUT; omit it");
    request.has_query("upsert").then(|| (Err(error()), false))
}

/// Returns an object's position.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/objects/{id}/position", operation_id = "getPosition", tag = "objects",
    params(IdPath, ReadModeHeader),
    responses((status = 200, description = "The position", body = PositionDocument), (status = 400), (status = 404))
))]
pub async fn get(call: &mut Call, request: &RestRequest) -> MaybeObject {
    if let Some(refusal) = upsert_refusal(request) {
        return refusal;
    }
    or_object(show(call, request).await)
}

async fn show(call: &mut Call, request: &RestRequest) -> RestResult {
    let (id, mode) = (request.id()?, request.retrieval_mode()?);
    let object = call.get_with_position(&id, mode).await?.ok_or_else(|| missing(&id))?;
    let nowhere = || {
        let detail = format!("object {:?} has no position; PUT one here", id.as_str());
        ApiError::new(ErrorCode::NotFound, detail)
    };
    let position = object.position.ok_or_else(nowhere)?;
    let spot = position.spot.as_ref().ok_or_else(nowhere)?;
    Ok(response::ok(&PositionDocument {
        point: PointJson::of(spot),
        detail: STANDARD.encode(&spot.detail),
        position_version: AsText(position.version),
        position_time: hlc::to_wall(position.version).0,
        position_live: position.is_live(),
    }))
}

/// Moves an object.
///
/// Its value and `ETag` do not change. With a `patch`, `Nomad-Ttl` or `Nomad-Expires`, the move is one
/// safe write of position, value and expiry, which gives the object a new `ETag`.
#[cfg_attr(test, utoipa::path(
    put, path = "/nomad/v1/objects/{id}/position", operation_id = "moveObjectTo", tag = "objects",
    params(IdPath, MoveModeHeader, KeyHeaders, ExpiryHeaders, UpsertQuery), request_body = NewPosition,
    responses(
        (status = 201, description = "`upsert` has created the object; not reported in mode live", headers(("Nomad-Position-Version" = String), ("Location" = String))),
        (status = 204, description = "The object was moved", headers(("Nomad-Position-Version" = String), ("Nomad-Ignored" = bool, description = "`true` if nothing has changed, because the position is newer than `recordedAt`"), ("Nomad-Warning" = String, description = "The fields of the body that were ignored"))),
        (status = 400), (status = 404), (status = 409), (status = 412), (status = 415), (status = 413), (status = 422)
    )
))]
pub async fn put(call: &mut Call, request: &RestRequest) -> MaybeObject {
    or_object(move_one(call, request).await)
}

async fn move_one(call: &mut Call, request: &RestRequest) -> RestResult {
    let body = body::small(request.headers(), request.body())?;
    let json_fields = JsonFields::read(&body)?;
    let warnings = json_fields.check_names(&MOVE_FIELDS[1..])?;
    let write = NewPosition::read(&json_fields)?.into_write(expiry(request)?, is_upsert(request)?);
    let mut response = apply_move(call, request, write).await?;
    let text = || warnings.join("; ").replace(|letter: char| !letter.is_ascii(), "?");
    if !warnings.is_empty()
        && let Ok(text) = HeaderValue::try_from(text())
    {
        response.headers_mut().insert(WARNING, text);
    }
    Ok(response)
}

/// Removes an object's position. The object itself is not deleted.
#[cfg_attr(test, utoipa::path(
    delete, path = "/nomad/v1/objects/{id}/position", operation_id = "deletePosition", tag = "objects",
    params(IdPath, WriteModeHeader, KeyHeaders),
    responses((status = 204, description = "The position was removed"), (status = 400), (status = 404), (status = 422))
))]
pub async fn delete(call: &mut Call, request: &RestRequest) -> MaybeObject {
    if let Some(refusal) = upsert_refusal(request) {
        return refusal;
    }
    let write = expiry(request).map(|expiry| Write::move_to(None, None, expiry, false));
    or_object(async { apply_move(call, request, write?).await }.await)
}

/// Returns the request's mode. The mode `live` takes no expiry.
fn mode(request: &RestRequest) -> Result<Option<OpMode>, ApiError> {
    if !MoveModeHeader::read(request)?.is_live {
        return Ok(request.storage_mode()?.map(Into::into));
    }
    match expiry(request)? {
        ExpiryChange::Keep => Ok(Some(OpMode::Live)),
        _ => Err(moves::live_misuse("mode", "set an expiry")),
    }
}

pub fn expiry(request: &RestRequest) -> Result<ExpiryChange, ApiError> {
    Ok(request.new_expiry()?.map_or(ExpiryChange::Keep, ExpiryChange::to))
}

fn is_upsert(request: &RestRequest) -> Result<bool, ApiError> {
    Ok(UpsertQuery::read(request)?.upsert.unwrap_or_default())
}

fn with_live_durability(mut response: Response) -> Response {
    response
        .headers_mut()
        .insert(response::DURABILITY, HeaderValue::from_static(moves::LIVE_DURABILITY));
    response
}

async fn apply_move(call: &mut Call, request: &RestRequest, write: Write) -> RestResult {
    let (id, mode) = (request.id()?, mode(request)?);
    moves::check_mode("mode", &write, mode)?;
    let outcome = call.execute(&id, write.into(), mode).await;
    let (is_live, written) = (outcome.is_live, outcome.written()?);
    let mut response = response::empty(batch::status_of(written));
    set_position_version(response.headers_mut(), written.version().unwrap_or_default());
    if written.is_created() {
        set_location(response.headers_mut(), &id);
    }
    if written.is_late() {
        response.headers_mut().insert(IGNORED, HeaderValue::from_static("true"));
    }
    Ok(if is_live { with_live_durability(response) } else { response })
}

/// Moves up to 10,000 objects.
///
/// Each move has its own result, and those of different objects succeed or fail independently. Adjacent moves of an
/// object that have `recordedAt` are applied in the order of those times; up to 256 share a round, which one refused patch
/// makes fail. After a move's 429, 503 or 504, the object's later moves get the same. With `application/x-ndjson`,
/// the request has one move per line and the response one result per line.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/positions", operation_id = "moveObjects", tag = "objects",
    params(MoveModeHeader, KeyHeaders, ExpiryHeaders, UpsertQuery), request_body = Vec<NewMove>,
    responses(
        (status = 200, description = "One result per move, in order", body = MoveResults),
        (status = 400), (status = 413), (status = 415), (status = 422)
    )
))]
pub async fn positions(call: &mut Call, request: &RestRequest) -> RestResult {
    let (mode, body) = (mode(request)?, request.body()?);
    let (use_ndjson, is_upsert) = (is_ndjson(request.headers()), is_upsert(request)?);
    let expiry = expiry(request)?;
    let parsed = parsers::run(body.len(), move || {
        let moves = array(&body, use_ndjson, MOVES_MAX)?;
        Ok(batch::split_warnings(moves.iter().map(|json_fields| {
            let warnings = json_fields.check_names(&MOVE_FIELDS)?;
            let (id, write) = NewMove::read(json_fields)?.into_write(expiry, is_upsert);
            moves::check_mode("mode", &write, mode)?;
            Ok(((id, write.into()), warnings))
        })))
    });
    let (items, warnings) = parsed.await?;
    let moves::MoveResults { items, is_live } =
        moves::run_all(call, items.into_iter(), mode).await?;
    let shown = items.iter().zip(warnings).map(|(item, warnings)| {
        let (written, error) = (item.written.as_ref().ok().copied(), item.written.as_ref().err());
        let status =
            item.written.as_ref().map_or_else(|it| it.code.http(), |it| batch::status_of(*it));
        MoveResult {
            warnings,
            status: status.as_u16(),
            position_version: written.and_then(Written::version).map(AsText),
            ignored: written.is_some_and(Written::is_late),
            durability: if is_live {
                moves::LIVE_DURABILITY.into()
            } else {
                item.durability.text()
            },
            code: error.map(|error| error.code.as_str()),
            detail: error.map(|error| &*error.detail),
            position: error.and_then(|error| error.position.as_deref()).map(PointJson::of),
        }
    });
    let response = match use_ndjson {
        true => response::ndjson(shown),
        false => response::ok(&MoveResults { results: shown.collect() }),
    };
    Ok(if is_live { with_live_durability(response) } else { response })
}
