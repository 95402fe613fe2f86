//! Endpoints that read and set object positions, singly or in bulk. A move does not change
//! the value, nor its `ETag` unless it sets an expiry.

use std::borrow::Cow;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{HeaderValue, StatusCode};
use serde::Serialize;
use utoipa::ToSchema;
use warp::reply::Response;

use super::{
    body::{self, is_ndjson},
    common::{ExpiryHeaders, IdPath, MoveModeHeader, ReadModeHeader, WriteModeHeader},
    compat::missing,
    fields::{members, parameters},
    json::{Members, array},
    object_json::{AsText, PointJson},
    objects::{set_location, set_position_version},
    request::{MaybeObject, RestRequest, RestResult},
    response,
};
use crate::{
    backend::{Call, WARNING},
    batch,
    error::{ApiError, ErrorCode},
    live::{self, LiveMove, MOVES_MAX},
    request_id::KeyHeaders,
};
use nomad_core::{
    group::StorageMode,
    model::{
        change::{Change, Written},
        object::{ObjectId, Tier, Version},
        position::Spot,
        time::UnixMs,
    },
    world::Position,
};
use nomad_service::RecordedMove;

/// The members of a move in bulk. A single move has no id.
const MOVE_MEMBERS: [&str; 9] =
    ["id", "x", "y", "z", "lon", "lat", "detail", "recordedAt", "positionVersion"];

/// Says that a move has changed nothing.
const IGNORED: &str = "nomad-ignored";

parameters! {
    /// Whether a move may create its object.
    pub struct UpsertQuery in Query {
        /// Create a missing object, with an empty value; default false. That is a safe write in any
        /// mode, and needs the grant `write`.
        "upsert" => upsert: Option<bool> = query_flag,
    }
}

/// The position of an object.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct PositionDocument {
    #[serde(flatten)]
    point: PointJson,
    /// The payload attached to the position, in standard base64.
    #[serde(skip_serializing_if = "String::is_empty")]
    detail: String,
    /// The version of the last move.
    #[schema(value_type = String)]
    position_version: AsText<Version>,
}

members! {
    /// A new position for an object.
    pub struct NewPosition {
        /// A payload attached to the position, such as heading and speed: at most 64 bytes, in standard
        /// base64.
        #[schema(value_type = Option<String>, nullable, format = Byte, max_length = 84, pattern = "^([A-Za-z0-9+/]{4})*$")]
        "detail" => detail: Vec<u8> = base64,
        /// On Earth, the longitude. A request may name it `lon` instead.
        "x" => x: f64 = coordinate,
        /// On Earth, the latitude. A request may name it `lat` instead.
        "y" => y: f64 = coordinate,
        /// The height; optional, and ignored in distances.
        "z" => z: Option<f64> = float,
        /// When the device has recorded the position, in Unix milliseconds or as a text in RFC 3339; default now.
        /// The move is ignored if the object has a newer position. In mode live, such a move is a fast write.
        #[schema(value_type = Option<u64>)]
        "recordedAt" => recorded_at: Option<UnixMs> = instant,
    }
}

members! {
    /// A move of an object.
    pub struct NewMove {
        /// The object's id.
        #[schema(value_type = String, min_length = 1, max_length = 1024, pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$")]
        "id" => id: ObjectId = id,
        /// A payload attached to the position, as in a single move.
        #[schema(value_type = Option<String>, nullable, format = Byte, max_length = 84, pattern = "^([A-Za-z0-9+/]{4})*$")]
        "detail" => detail: Vec<u8> = base64,
        /// On Earth, the longitude. A request may name it `lon` instead.
        "x" => x: f64 = coordinate,
        /// On Earth, the latitude. A request may name it `lat` instead.
        "y" => y: f64 = coordinate,
        /// The height; optional.
        "z" => z: Option<f64> = float,
        /// When the device has recorded the position, as in a single move. In mode live, it makes all moves of
        /// the request fast writes.
        #[schema(value_type = Option<u64>)]
        "recordedAt" => recorded_at: Option<UnixMs> = instant,
    }
}

/// The results, in the order of the moves.
#[derive(Debug, Serialize, ToSchema)]
pub struct MoveResults<'a> {
    /// One result per move.
    results: Vec<MoveResult<'a>>,
}

/// The result of one move.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MoveResult<'a> {
    /// The HTTP status that the move would have had on its own.
    #[schema(minimum = 200, maximum = 599)]
    status: u16,
    /// The version of the position.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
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
    /// The members of the move that were ignored.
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
#[utoipa::path(
    get, path = "/nomad/v1/objects/{id}/position", operation_id = "getPosition", tag = "objects",
    params(IdPath, ReadModeHeader),
    responses((status = 200, description = "The position", body = PositionDocument), (status = 400), (status = 404))
)]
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
    }))
}

/// Moves an object.
///
/// Its value and `ETag` do not change. With `Nomad-Ttl` or `Nomad-Expires`, the move is a safe write
/// of the same value, which gives it a new `ETag`.
#[utoipa::path(
    put, path = "/nomad/v1/objects/{id}/position", operation_id = "moveObjectTo", tag = "objects",
    params(IdPath, MoveModeHeader, KeyHeaders, ExpiryHeaders, UpsertQuery), request_body = NewPosition,
    responses(
        (status = 201, description = "`upsert` has created the object; not reported in mode live", headers(("Nomad-Position-Version" = String), ("Location" = String))),
        (status = 204, description = "The object was moved", headers(("Nomad-Position-Version" = String), ("Nomad-Ignored" = bool, description = "`true` if nothing has changed, because the position is newer than `recordedAt`"), ("Nomad-Warning" = String, description = "The members of the body that were ignored"))),
        (status = 400), (status = 404), (status = 415), (status = 413), (status = 422)
    )
)]
pub async fn put(call: &mut Call, request: &RestRequest) -> MaybeObject {
    or_object(move_one(call, request).await)
}

async fn move_one(call: &mut Call, request: &RestRequest) -> RestResult {
    let body = body::small(request.headers(), request.body())?;
    let members = Members::read(&body)?;
    let warnings = members.check_names(&MOVE_MEMBERS[1..])?;
    let NewPosition { detail, x, y, z, recorded_at } = NewPosition::read(&members)?;
    let spot = Spot { at: Position { x, y }, z, detail: detail.into() };
    let mut response = match recorded_at {
        Some(at) => Box::pin(move_recorded(call, request, spot, at)).await?,
        None => apply_move(call, request, Some(spot)).await?,
    };
    let text = warnings.join("; ").replace(|letter: char| !letter.is_ascii(), "?");
    if let Some(text) = HeaderValue::try_from(text).ok().filter(|text| !text.is_empty()) {
        response.headers_mut().insert(WARNING, text);
    }
    Ok(response)
}

/// Removes an object's position. The object itself is not deleted.
#[utoipa::path(
    delete, path = "/nomad/v1/objects/{id}/position", operation_id = "deletePosition", tag = "objects",
    params(IdPath, WriteModeHeader, KeyHeaders),
    responses((status = 204, description = "The position was removed"), (status = 400), (status = 404), (status = 422))
)]
pub async fn delete(call: &mut Call, request: &RestRequest) -> MaybeObject {
    if let Some(refusal) = upsert_refusal(request) {
        return refusal;
    }
    or_object(apply_move(call, request, None).await)
}

/// Returns whether the request is in mode `live`, which takes no expiry.
fn is_live(request: &RestRequest) -> Result<bool, ApiError> {
    let MoveModeHeader { is_live } = MoveModeHeader::read(request)?;
    if is_live && request.new_expiry()?.is_some() {
        return Err(live::misuse("mode", "set an expiry"));
    }
    Ok(is_live)
}

fn is_upsert(request: &RestRequest) -> Result<bool, ApiError> {
    Ok(UpsertQuery::read(request)?.upsert.unwrap_or_default())
}

fn with_live_durability(mut response: Response) -> Response {
    response.headers_mut().insert(response::DURABILITY, HeaderValue::from_static(live::DURABILITY));
    response
}

async fn apply_move(call: &mut Call, request: &RestRequest, spot: Option<Spot>) -> RestResult {
    let is_upsert = is_upsert(request)?;
    if is_live(request)? {
        let spot = spot.ok_or_else(|| live::misuse("mode", "remove a position"))?;
        let version = live::move_one(call, (request.id()?, spot), is_upsert).await?;
        let mut response = response::empty(StatusCode::NO_CONTENT);
        set_position_version(response.headers_mut(), version);
        return Ok(with_live_durability(response));
    }
    let (id, mode) = (request.id()?, request.storage_mode()?);
    let written = match (spot, request.new_expiry()?) {
        (Some(spot), expiry) if is_upsert => {
            Box::pin(call.move_or_create(&id, spot, expiry, mode)).await?
        }
        (spot, Some(expires_at)) => call.move_with_expiry(&id, spot, expires_at).await?,
        (spot, None) => {
            call.write(Tier::Group, &id, Change::Move { spot, version: None }, mode).await?
        }
    };
    Ok(moved(&id, written?))
}

/// Returns the mode of moves that are not live, although the request's may be.
fn write_mode(request: &RestRequest) -> Result<Option<StorageMode>, ApiError> {
    if is_live(request)? { Ok(Some(StorageMode::Fast)) } else { request.storage_mode() }
}

async fn move_recorded(
    call: &mut Call,
    request: &RestRequest,
    spot: Spot,
    at: UnixMs,
) -> RestResult {
    let recorded =
        RecordedMove { spot, at, expiry: request.new_expiry()?, creates: is_upsert(request)? };
    let (id, own) = (request.id()?, recorded.version());
    let written = call.move_recorded(&id, recorded, write_mode(request)?).await??;
    let is_ignored = written.version() != Some(own);
    let mut response = moved(&id, written);
    if is_ignored {
        response.headers_mut().insert(IGNORED, HeaderValue::from_static("true"));
    }
    Ok(response)
}

fn moved(id: &ObjectId, written: Written) -> Response {
    let mut response = response::empty(StatusCode::NO_CONTENT);
    if let Written::Stored { version, created } = written {
        set_position_version(response.headers_mut(), version);
        if created {
            *response.status_mut() = StatusCode::CREATED;
            set_location(response.headers_mut(), id);
        }
    }
    response
}

/// Moves up to 10,000 objects.
///
/// Each move succeeds or fails independently and has its own result. With `application/x-ndjson`,
/// the request has one move per line and the response one result per line.
#[utoipa::path(
    post, path = "/nomad/v1/positions", operation_id = "moveObjects", tag = "objects",
    params(MoveModeHeader, KeyHeaders, ExpiryHeaders, UpsertQuery), request_body = Vec<NewMove>,
    responses(
        (status = 200, description = "One result per move, in order", body = MoveResults),
        (status = 400), (status = 413), (status = 415), (status = 422)
    )
)]
pub async fn positions(call: &mut Call, request: &RestRequest) -> RestResult {
    let (is_live, mode, body) = (is_live(request)?, write_mode(request)?, request.body()?);
    let (use_ndjson, is_upsert) = (is_ndjson(request.headers()), is_upsert(request)?);
    let (moves, expiry) = (array(&body, use_ndjson, MOVES_MAX)?, request.new_expiry()?);
    let mut is_recorded = false;
    let parsed = moves.iter().map(|members| {
        let (item, recorded_at, warnings) = read_move(members)?;
        is_recorded |= recorded_at.is_some();
        Ok(((item, recorded_at), warnings))
    });
    let (items, warnings) = batch::split_warnings(parsed);
    if is_live && !is_recorded {
        let items = items.into_iter().map(|item| item.map(|(item, _)| item));
        return Ok(live_response(
            &live::move_all(call, items, is_upsert).await?,
            warnings,
            use_ndjson,
        ));
    }
    let operation = |((id, spot), at)| (id, batch::move_to(spot, at, expiry, is_upsert));
    let items = items.into_iter().map(|item| item.map(operation)).collect();
    let results = batch::run_all(call, items, mode).await?;
    let shown = results.iter().zip(warnings).map(|(result, warnings)| MoveResult {
        warnings,
        status: result.status.as_u16(),
        position_version: result.version.map(AsText),
        ignored: result.is_ignored,
        durability: result.durability.text(),
        code: result.error.as_ref().map(|error| error.code.as_str()),
        detail: result.error.as_ref().map(|error| &*error.detail),
    });
    Ok(results_response(shown, use_ndjson))
}

/// Parses a move, and returns it with its `recordedAt` and its warnings.
fn read_move(members: &Members<'_>) -> Result<(LiveMove, Option<UnixMs>, Vec<String>), ApiError> {
    let warnings = members.check_names(&MOVE_MEMBERS)?;
    let NewMove { id, detail, x, y, z, recorded_at } = NewMove::read(members)?;
    Ok(((id, Spot { at: Position { x, y }, z, detail: detail.into() }), recorded_at, warnings))
}

fn live_response(
    results: &[Result<Version, ApiError>],
    warnings: Vec<Vec<String>>,
    use_ndjson: bool,
) -> Response {
    let shown = results.iter().zip(warnings).map(|(result, warnings)| {
        let error = result.as_ref().err();
        MoveResult {
            warnings,
            status: error.map_or(StatusCode::NO_CONTENT, |error| error.code.http()).as_u16(),
            position_version: result.as_ref().ok().copied().map(AsText),
            ignored: false,
            durability: live::DURABILITY.into(),
            code: error.map(|error| error.code.as_str()),
            detail: error.map(|error| &*error.detail),
        }
    });
    with_live_durability(results_response(shown, use_ndjson))
}

fn results_response<'a>(
    results: impl Iterator<Item = MoveResult<'a>>,
    use_ndjson: bool,
) -> Response {
    match use_ndjson {
        true => response::ndjson(results),
        false => response::ok(&MoveResults { results: results.collect() }),
    }
}
