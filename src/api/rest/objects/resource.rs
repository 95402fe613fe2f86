//! The resource API: each object as raw bytes at its own URL, with versions, preconditions, ranges
//! and expiry.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use headers::{
    ContentRange, Header as _, HeaderMapExt as _, IfModifiedSince, IfUnmodifiedSince, LastModified,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use warp::reply::Response;

use super::{
    compat::missing,
    edits,
    object_json::{self, RawBytes},
};
#[cfg(test)]
use crate::request_id::KeyHeaders;
#[cfg(test)]
use crate::rest::parsing::common::{ExpiryHeaders, IdPath, ReadModeHeader, WriteModeHeader};
use crate::{
    area::ClaimedShape,
    backend::{Call, WARNING},
    error::{ApiError, ErrorCode},
    rest::{
        parsing::{
            common::{IfMatch, IfNoneMatch},
            json,
        },
        protocol::{
            etag,
            preconditions::{Preconditions, precondition_failed},
            range::{self, ResolvedRange},
        },
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_core::{
    model::{
        change::{Content, WriteRefusal, Written},
        object::{Object, ObjectId, Version},
        position::Spot,
        time::UnixSecs,
    },
    write::Write,
};
use nomad_service::ServiceError;

/// Expiry time, in Unix seconds.
const EXPIRES: HeaderName = HeaderName::from_static("nomad-expires");
/// Creation time, in Unix seconds.
const CREATION_TIME: HeaderName = HeaderName::from_static("nomad-creation-time");
const POSITION: HeaderName = HeaderName::from_static("nomad-position");
const POSITION_DETAIL: HeaderName = HeaderName::from_static("nomad-position-detail");
const POSITION_TIME: HeaderName = HeaderName::from_static("nomad-position-time");
const POSITION_VERSION: HeaderName = HeaderName::from_static("nomad-position-version");

/// The characters to percent-encode in a path segment.
const SEGMENT: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b':');

/// Serves a request for an object whose id ends like a sub-resource.
pub async fn dispatch(call: &mut Call, request: &RestRequest) -> RestResult {
    match *request.method() {
        Method::PUT => put(call, request).await,
        Method::PATCH => edits::patch(call, request).await,
        Method::DELETE => delete(call, request).await,
        _ => get(call, request).await,
    }
}

/// Returns the URI with its last slash escaped if it ends like a sub-resource that lacks the method.
/// It can then only be the URI of an object.
pub fn escaped_uri(method: &Method, uri: &Uri) -> Option<Uri> {
    let (parent, name) = uri.path().strip_prefix("/nomad/v1/objects/")?.rsplit_once('/')?;
    let is_object = match *method {
        Method::GET | Method::HEAD => name == "home",
        Method::PUT | Method::DELETE => name == "home" || name == "location",
        Method::PATCH => matches!(name, "home" | "location" | "position"),
        _ => false,
    };
    let query = uri.query().unwrap_or_default();
    is_object.then(|| format!("/nomad/v1/objects/{parent}%2F{name}?{query}").parse().ok())?
}

/// Reads an object's value.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/objects/{id}", operation_id = "getObject", tag = "objects",
    params(
        IdPath, ReadModeHeader,
        ("If-None-Match" = Option<String>, Header, description = "Return 304 if the object still has one of these versions",
         min_length = 1, pattern = r#"^([*]|"[0-9a-f]{16}-[0-9a-f]{16}")$"#),
        ("If-Unmodified-Since" = Option<String>, Header, description = "Return 412 if the object has changed since this date. Ignored if If-Match is present"),
        ("Range" = Option<String>, Header, description = "A single byte range; anything else is ignored",
         example = "bytes=0-99"),
    ),
    responses(
        (status = 200, description = "The value, with its stored media type",
         body = inline(RawBytes), content_type = "application/octet-stream",
         headers(("ETag" = String, description = "The version, in quotes"), ("Last-Modified" = String),
                 ("Nomad-Expires" = i64, description = "Expiry time, in Unix seconds"),
                 ("Nomad-Creation-Time" = i64, description = "Creation time, in Unix seconds"),
                 ("Nomad-Position" = String, description = "The position: x,y or x,y,z"),
                 ("Nomad-Position-Detail" = String, description = "The payload attached to the position, in standard base64"),
                 ("Nomad-Position-Live" = bool, description = "Present if a live move has set the position, which may then be in memory only"),
                 ("Nomad-Position-Time" = i64, description = "When the position was recorded, or else when a node took it, in Unix milliseconds"),
                 ("Nomad-Position-Version" = String, description = "The version of its last move. A move does not change the ETag"))),
        (status = 206, description = "The bytes of the range", body = inline(RawBytes), content_type = "application/octet-stream",
         headers(("Content-Range" = String))),
        (status = 304, description = "Not modified"),
        (status = 400), (status = 404), (status = 412), (status = 416)
    )
))]
pub async fn get(call: &mut Call, request: &RestRequest) -> RestResult {
    request.refuse_value_condition()?;
    let (id, mode) = (request.id()?, request.retrieval_mode()?);
    let (if_none_match, if_match) =
        (IfNoneMatch::read(request)?.tags, IfMatch::read(request)?.tags);
    let object = call.get(&id, mode).await?;
    let object = match object {
        Some(object) => object,
        None if if_match.is_some() => return Err(precondition_failed(&id, WriteRefusal::Missing)),
        None => return Err(missing(&id)),
    };
    if if_match.is_some_and(|tags| !tags.matches(object.version, false)) {
        let detail = format!(
            "object {:?} is at version {}, which If-Match does not name; it is {}",
            id.as_str(),
            object.version,
            etag::header_text(request.headers(), &header::IF_MATCH)
        );
        return Err(ApiError::new(ErrorCode::FailedPrecondition, detail));
    }
    let modified = LastModified::from(date(object.last_modified));
    if !request.headers().contains_key(header::IF_MATCH) {
        check_unmodified(request, &object)?;
    }
    let known = match &if_none_match {
        Some(tags) => tags.matches(object.version, true),
        None => is_unmodified_since(request, object.last_modified),
    };
    let mut response = if known {
        response::empty(StatusCode::NOT_MODIFIED)
    } else {
        content(request, call, &object, modified)
    };
    set_object_headers(response.headers_mut(), &object, modified);
    Ok(response)
}

/// Returns the headers of GET without the value.
#[cfg_attr(test, utoipa::path(
    head, path = "/nomad/v1/objects/{id}", operation_id = "headObject", tag = "objects",
    params(IdPath, ReadModeHeader),
    responses(
        (status = 200, description = "The object exists; the headers are those of GET"),
        (status = 304, description = "Not modified"),
        (status = 400, description = "The id is invalid"),
        (status = 404, description = "There is no such object"),
        (status = 412, description = "A precondition failed"),
    )
))]
pub async fn head(call: &mut Call, request: &RestRequest) -> RestResult {
    get(call, request).await
}

fn date(at: UnixSecs) -> SystemTime {
    // HTTP dates end with the year 9999.
    UNIX_EPOCH + Duration::from_secs(at.0.min(253_402_300_799))
}

/// Returns whether the modification date identifies a version. Dates have one-second resolution, so
/// until that second is over another change can get the same date (RFC 9110, section 8.8.2.2).
fn is_date_strong_validator(request: &RestRequest, modified: UnixSecs) -> bool {
    modified < request.backend().service.system.clock.wall().secs()
}

/// Returns whether `If-Modified-Since` is at or after the last change. An invalid date is ignored.
fn is_unmodified_since(request: &RestRequest, modified: UnixSecs) -> bool {
    let since = request.headers().typed_get::<IfModifiedSince>();
    since.is_some_and(|since| {
        !since.is_modified(date(modified)) && is_date_strong_validator(request, modified)
    })
}

/// Evaluates `If-Unmodified-Since`. An invalid date is ignored.
fn check_unmodified(request: &RestRequest, object: &Object) -> Result<(), ApiError> {
    let modified = object.last_modified;
    let Some(since) = request.headers().typed_get::<IfUnmodifiedSince>() else { return Ok(()) };
    if since.precondition_passes(date(modified)) && is_date_strong_validator(request, modified) {
        return Ok(());
    }
    let detail = format!(
        "object {:?} has changed since {:?}, which If-Unmodified-Since names, or within that second; \
         If-Match with the ETag is exact",
        object.id.as_str(),
        etag::header_text(request.headers(), &header::IF_UNMODIFIED_SINCE)
    );
    Err(ApiError::new(ErrorCode::FailedPrecondition, detail))
}

/// Responds with the value, or with the requested range of it.
fn content(
    request: &RestRequest,
    call: &Call,
    object: &Object,
    modified: LastModified,
) -> Response {
    let value = &object.value;
    let size_bytes = value.len() as u64;
    match requested_range(request, object, modified) {
        ResolvedRange::Whole => RawBytes(value.clone()).into_response(),
        ResolvedRange::Partial(part) => {
            let range = ContentRange::bytes(part.start as u64..part.end as u64, size_bytes);
            let mut response = RawBytes(value.slice(part)).into_response();
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
            if let Ok(range) = range {
                response.headers_mut().typed_insert(range);
            }
            response
        }
        ResolvedRange::Unsatisfiable => {
            let detail = format!(
                "the value of {:?} has {} bytes, none of them in the range {:?}",
                object.id.as_str(),
                value.len(),
                etag::header_text(request.headers(), &header::RANGE)
            );
            let error = ApiError {
                field: Some("Range"),
                ..ApiError::new(ErrorCode::RangeNotSatisfiable, detail)
            };
            let mut response = response::problem(&error, call.request_id());
            response.headers_mut().typed_insert(ContentRange::unsatisfied_bytes(size_bytes));
            response
        }
    }
}

fn requested_range(
    request: &RestRequest,
    object: &Object,
    modified: LastModified,
) -> ResolvedRange {
    let range_header = request.headers().get(header::RANGE).and_then(|value| value.to_str().ok());
    let Some(range_header) = range_header.filter(|_| request.method() == Method::GET) else {
        return ResolvedRange::Whole;
    };
    // A range is only useful to a client that has the rest of the same version. The typed `IfRange`
    // header is not used: it also accepts a later date, contrary to RFC 9110, section 13.1.5.
    let is_same = |known: &HeaderValue| {
        *known == etag::from_version(object.version)
            || LastModified::decode(&mut [known].into_iter()).is_ok_and(|known| known == modified)
                && is_date_strong_validator(request, object.last_modified)
    };
    match request.headers().get(header::IF_RANGE) {
        Some(known) if !is_same(known) => ResolvedRange::Whole,
        _ => range::resolve(range_header, object.value.len()),
    }
}

/// Responds with the whole value, ignoring ranges and preconditions.
pub fn full_response(object: &Object) -> Response {
    let mut response = RawBytes(object.value.clone()).into_response();
    set_object_headers(
        response.headers_mut(),
        object,
        LastModified::from(date(object.last_modified)),
    );
    response.headers_mut().remove(header::ACCEPT_RANGES);
    response
}

fn set_object_headers(headers: &mut HeaderMap, object: &Object, modified: LastModified) {
    // Capacity for these headers and the ones common to all responses.
    headers.reserve(13);
    // A problem document has already set its content type.
    if !headers.contains_key(header::CONTENT_TYPE) {
        let stored =
            object.content_type.as_deref().and_then(|text| HeaderValue::from_str(text).ok());
        let unknown = HeaderValue::from_static("application/octet-stream");
        headers.insert(header::CONTENT_TYPE, stored.unwrap_or(unknown));
    }
    // The value is untrusted: a browser must not execute it under this node's origin.
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    let sandbox = HeaderValue::from_static("sandbox; default-src 'none'");
    headers.insert(header::CONTENT_SECURITY_POLICY, sandbox);
    headers.insert(header::ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    set(headers, header::ETAG, etag::from_version(object.version));
    headers.typed_insert(modified);
    headers.insert(CREATION_TIME, HeaderValue::from(object.creation_time.0));
    if let Some(at) = object.expires_at {
        headers.insert(EXPIRES, HeaderValue::from(at.secs));
    }
    if let Some(time) = object.position_time() {
        headers.insert(POSITION_TIME, HeaderValue::from(time.0));
    }
    if let Some(position) = &object.position {
        if let Some(spot) = &position.spot {
            set(headers, POSITION, spot.to_string());
            if !spot.detail.is_empty() {
                set(headers, POSITION_DETAIL, STANDARD.encode(&spot.detail));
            }
        }
        set_position_version(headers, position.version);
        if position.is_live() {
            headers.insert("nomad-position-live", HeaderValue::from_static("true"));
        }
    }
}

pub fn set_location(headers: &mut HeaderMap, id: &ObjectId) {
    set(headers, header::LOCATION, location(id));
}

pub fn set_position_version(headers: &mut HeaderMap, version: Version) {
    if let Ok(value) = HeaderValue::from_bytes(&version.ascii()) {
        headers.insert(POSITION_VERSION, value);
    }
}

fn set(headers: &mut HeaderMap, name: HeaderName, text: String) {
    if let Ok(value) = HeaderValue::try_from(text) {
        headers.insert(name, value);
    }
}

/// Creates or replaces an object. Preconditions restrict it to one of the two.
#[cfg_attr(test, utoipa::path(
    put, path = "/nomad/v1/objects/{id}", operation_id = "putObject", tag = "objects",
    params(
        IdPath, WriteModeHeader, KeyHeaders, IfMatch, IfNoneMatch, crate::rest::protocol::preconditions::IfQuery, crate::rest::parsing::near::NearQuery, ExpiryHeaders,
        ("Nomad-Creation-Time" = Option<u64>, Header, description = "The creation time of a new object, in Unix seconds; 0 = now"),
        ("Nomad-Position" = Option<String>, Header, example = "0.5,0.25",
         pattern = r"^-?[0-9.]+,-?[0-9.]+(,-?[0-9.]+)?$",
         description = "The position: x,y or x,y,z; on Earth, the longitude comes first. If absent, an existing object retains its position"),
        ("Nomad-Position-Detail" = Option<String>, Header, max_length = 84, pattern = "^([A-Za-z0-9+/]{4})*$",
         description = "A payload attached to Nomad-Position: at most 64 bytes, in standard base64"),
        ("Nomad-Long-Sides" = Option<String>, Header, pattern = "^across$",
         description = "Stores a shape unchanged that has a side of more than 180 degrees of longitude and no `longSides`. That side crosses the antimeridian"),
    ),
    request_body(content = inline(RawBytes), description = "The value; its Content-Type is stored", content_type = "application/octet-stream"),
    responses(
        (status = 201, description = "The object was created", headers(("ETag" = String), ("Location" = String),
         ("Nomad-Replicas" = u32, description = "The number of replicas that the object has in its home group"),
         ("Nomad-Warning" = String, description = "Why a value of the type `application/geo+json` is no shape"))),
        (status = 204, description = "The object was replaced", headers(("ETag" = String),
         ("Nomad-Replicas" = u32, description = "The number of replicas that the object has in its home group"),
         ("Nomad-Warning" = String, description = "Why a value of the type `application/geo+json` is no shape"))),
        (status = 400), (status = 412), (status = 413), (status = 422)
    )
))]
pub async fn put(call: &mut Call, request: &RestRequest) -> RestResult {
    let (id, mode) = (request.id()?, request.storage_mode()?);
    if request.headers().contains_key(header::CONTENT_RANGE) {
        let given = etag::header_text(request.headers(), &header::CONTENT_RANGE);
        let detail = format!(
            "Content-Range is {given:?}, but partial writes are not supported; send the whole value"
        );
        return Err(ApiError::invalid("Content-Range", detail));
    }
    let expires_at = request.new_expiry()?.flatten();
    let content_type = object_json::content_type(request.header("content-type")?)?;
    let expected = Preconditions::read(request, true)?;
    let spot = spot(request)?;
    let value = request.body()?;
    let creation_time = request.seconds("nomad-creation-time")?.filter(|at| *at > 0).map(UnixSecs);
    let content = Content { value, creation_time, expires_at, content_type, spot };
    if request.headers().get("nomad-long-sides").is_some_and(|choice| choice == "across") {
        call.allow_long_sides();
    }
    let make = |condition| Write::put(content.clone(), condition);
    let mut response = written_response(&id, expected.write(call, &id, mode, make).await?);
    let warning = ClaimedShape::warning(ClaimedShape::of_content(&content), call).await;
    response.headers_mut().extend(warning.and_then(|it| Some((WARNING, it.try_into().ok()?))));
    Ok(response)
}

/// Builds the response to a write, without a body.
pub fn written_response(id: &ObjectId, written: Written) -> Response {
    match written {
        Written::Stored { version, created } | Written::Incremented { version, created, .. } => {
            let status = if created { StatusCode::CREATED } else { StatusCode::NO_CONTENT };
            let mut response = response::empty(status);
            set(response.headers_mut(), header::ETAG, etag::from_version(version));
            if created {
                set_location(response.headers_mut(), id);
            }
            response
        }
        Written::Removed | Written::Late(_) => response::empty(StatusCode::NO_CONTENT),
    }
}

/// Parses `Nomad-Position` and `Nomad-Position-Detail`.
fn spot(request: &RestRequest) -> Result<Option<Spot>, ApiError> {
    let names = ["nomad-position", "nomad-position-detail"];
    parse_spot(names, request.header(names[0])?, request.header(names[1])?)
}

/// Parses a position as `x,y` or `x,y,z`, and its payload in base64.
pub fn parse_spot(
    [position_name, name]: [&'static str; 2],
    position: Option<&str>,
    detail: Option<&str>,
) -> Result<Option<Spot>, ApiError> {
    let detail = detail.map(|text| decode_base64(name, text));
    let spot = position.map(str::parse::<Spot>).transpose();
    match (spot.map_err(ServiceError::Spot)?, detail.transpose()?) {
        (Some(spot), detail) => {
            Ok(Some(Spot { detail: detail.unwrap_or_default().into(), ..spot }))
        }
        (None, None) => Ok(None),
        (None, Some(_)) => {
            Err(ApiError::invalid(name, format!("{name} goes with {position_name}; give both")))
        }
    }
}

pub fn decode_base64(name: &'static str, text: &str) -> Result<Vec<u8>, ApiError> {
    STANDARD.decode(text).map_err(|error| {
        let text = json::shorten(text);
        ApiError::invalid(
            name,
            format!("{name} is {text:?}, which is not standard base64: {error}"),
        )
    })
}

/// Deletes an object.
#[cfg_attr(test, utoipa::path(
    delete, path = "/nomad/v1/objects/{id}", operation_id = "deleteObject", tag = "objects",
    params(IdPath, WriteModeHeader, KeyHeaders, IfMatch, IfNoneMatch, crate::rest::protocol::preconditions::IfQuery, crate::rest::parsing::near::NearQuery),
    responses(
        (status = 204, description = "The object was deleted"),
        (status = 400), (status = 404), (status = 412), (status = 422)
    )
))]
pub async fn delete(call: &mut Call, request: &RestRequest) -> RestResult {
    let (id, mode) = (request.id()?, request.storage_mode()?);
    let expected = Preconditions::read(request, false)?;
    expected.write(call, &id, mode, Write::delete).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

fn location(id: &ObjectId) -> String {
    format!("/nomad/v1/objects/{}", utf8_percent_encode(id.as_str(), SEGMENT))
}
