//! Conversion between protobuf objects and the core model.

use crate::error::ApiError;
use nomad_core::{
    model::{
        change::Content,
        compact_bytes,
        object::{Object, ObjectId, Version, parse_content_type},
        position::Spot,
        time::{Expiry, UnixSecs},
    },
    world::Position as Point,
};
use nomad_proto::models::{GameObjectGrpc, Position};

/// Decodes the object of a `put` or an `update`. Errors name the field and its value.
pub(super) fn decode(object: Option<GameObjectGrpc>) -> Result<GrpcObject, ApiError> {
    let object = object.ok_or_else(|| {
        ApiError::invalid("object", "the request has no object; set its field `object`")
    })?;
    let id = id("object.id", &object.id)?;
    let creation_time = seconds("object.creationTime", object.creation_time)?;
    let expires_at = seconds("object.ttl", object.ttl)?.map(Expiry::from);
    // Validated like the other times, but set by the node.
    seconds("object.lastModified", object.last_modified)?;
    let content_type = parse_content_type(&object.content_type)
        .map_err(|error| ApiError::invalid("object.contentType", error.to_string()))?;
    let spot = spot(object.position, &object.position_detail)?;
    let content = Content { value: object.value, creation_time, expires_at, content_type, spot };
    Ok(GrpcObject { id, content, version: object.version })
}

/// An object as sent by a client.
#[derive(Debug)]
pub(super) struct GrpcObject {
    pub(super) id: ObjectId,
    pub(super) content: Content,
    /// The expected version, unparsed; empty if none.
    pub(super) version: String,
}

/// Decodes a position. A `detail` without a position is an error.
pub(super) fn spot(position: Option<Position>, detail: &[u8]) -> Result<Option<Spot>, ApiError> {
    match position {
        // Copied, because a slice would pin the whole message for as long as the position stands.
        Some(Position { x, y, z }) => {
            Ok(Some(Spot { at: Point { x, y }, z, detail: compact_bytes::copy(detail) }))
        }
        None if detail.is_empty() => Ok(None),
        None => {
            let detail = "object.positionDetail goes with a position; set object.position too";
            Err(ApiError::invalid("object.positionDetail", detail))
        }
    }
}

pub(super) fn point(Point { x, y }: Point, z: Option<f64>) -> Position {
    Position { x, y, z }
}

/// Parses an object id; an error names `field`.
pub(super) fn id(field: &'static str, text: &str) -> Result<ObjectId, ApiError> {
    ObjectId::parse(text).map_err(|error| ApiError { field: Some(field), ..error.into() })
}

/// Parses a time in Unix seconds; 0 means none.
pub(super) fn seconds(field: &'static str, value: i64) -> Result<Option<UnixSecs>, ApiError> {
    let value = u64::try_from(value).map_err(|_| {
        let detail =
            format!("the {field} {value} is negative; give Unix seconds, or 0 to leave it unset");
        ApiError::invalid(field, detail)
    })?;
    Ok((value != 0).then_some(UnixSecs(value)))
}

/// Parses the expected version of a write; empty means none.
pub(super) fn version(text: &str) -> Result<Option<Version>, ApiError> {
    Ok((!text.is_empty()).then(|| text.parse()).transpose()?)
}

/// Prefixes the error's field with `object.` if it is a field of the object.
pub(super) fn qualify_field(mut error: ApiError) -> ApiError {
    error.field = match error.field {
        Some("id") => Some("object.id"),
        Some("ttl") => Some("object.ttl"),
        Some("value") => Some("object.value"),
        Some("version") => Some("object.version"),
        Some("position") => Some("object.position"),
        other => other,
    };
    error
}

/// Encodes an object without copying its value.
pub(super) fn encode(object: Object) -> GameObjectGrpc {
    let position_time = object.position_time().unwrap_or_default().0;
    let position_live = object.position.as_ref().is_some_and(|position| position.is_live());
    let moved = object.position.map(|position| (position.version.text(), position.spot));
    let (position_version, spot) = moved.unwrap_or_default();
    let detail = spot.as_ref().map(|spot| spot.detail.clone());
    GameObjectGrpc {
        position: spot.map(|spot| point(spot.at, spot.z)),
        position_version,
        position_time,
        position_live,
        position_detail: detail.unwrap_or_default(),
        home: String::new(),
        id: object.id.as_str().to_owned(),
        creation_time: to_wire_secs(object.creation_time),
        ttl: object.expires_at.map_or(0, |at| to_wire_secs(UnixSecs(at.secs))),
        value: object.value,
        last_modified: to_wire_secs(object.last_modified),
        version: object.version.text(),
        content_type: object.content_type.map_or_else(String::new, |kind| kind.as_ref().to_owned()),
    }
}

/// Converts to the wire's signed seconds, saturating.
pub(super) fn to_wire_secs(time: UnixSecs) -> i64 {
    i64::try_from(time.0).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::error::ErrorCode;

    fn sample_object() -> GameObjectGrpc {
        GameObjectGrpc {
            id: "item:1".into(),
            creation_time: 5,
            ttl: 1_800_000_000,
            value: Bytes::from_static(b"v"),
            last_modified: 99,
            version: String::new(),
            content_type: "text/plain; charset=utf-8".into(),
            position: Some(Position { x: 1.0, y: 2.0, z: None }),
            position_detail: Bytes::from_static(b"north"),
            ..GameObjectGrpc::default()
        }
    }

    #[test]
    fn decode_maps_zero_and_empty_fields_to_none() {
        let GrpcObject { id, content, version } = decode(Some(sample_object())).unwrap();
        assert_eq!((id.as_str(), version.as_str()), ("item:1", ""));
        assert_eq!(content.creation_time, Some(UnixSecs(5)));
        assert_eq!(content.expires_at, Some(UnixSecs(1_800_000_000).into()));
        assert_eq!(content.content_type.as_deref(), Some("text/plain; charset=utf-8"));
        let spot = content.spot.unwrap();
        assert_eq!((spot.to_string().as_str(), &spot.detail[..]), ("1,2", &b"north"[..]));
        let bare = GameObjectGrpc { id: "a".into(), ..GameObjectGrpc::default() };
        let content = decode(Some(bare)).unwrap().content;
        let none = Content::of(Bytes::new());
        assert_eq!(content, none);
    }

    #[test]
    fn bad_field_is_rejected_with_name_and_value() {
        let object = sample_object;
        let table = [
            ("object.id", "empty", GameObjectGrpc { id: String::new(), ..object() }),
            ("object.id", "1025", GameObjectGrpc { id: "x".repeat(1025), ..object() }),
            ("object.id", "U+0007", GameObjectGrpc { id: "a\u{7}".into(), ..object() }),
            ("object.creationTime", "-1", GameObjectGrpc { creation_time: -1, ..object() }),
            ("object.ttl", "-60", GameObjectGrpc { ttl: -60, ..object() }),
            ("object.lastModified", "-7", GameObjectGrpc { last_modified: -7, ..object() }),
            (
                "object.contentType",
                "\\n",
                GameObjectGrpc { content_type: "text/\nplain".into(), ..object() },
            ),
            (
                "object.contentType",
                "256",
                GameObjectGrpc { content_type: "x".repeat(256), ..object() },
            ),
            ("object.contentType", "ü", GameObjectGrpc { content_type: "ü".into(), ..object() }),
            ("object.positionDetail", "set", GameObjectGrpc { position: None, ..object() }),
        ];
        for (field, text, object) in table {
            let error = decode(Some(object)).unwrap_err();
            assert_eq!((error.code, error.field), (ErrorCode::InvalidArgument, Some(field)));
            assert!(error.detail.contains(text), "{error}");
        }
        assert_eq!(decode(None).unwrap_err().field, Some("object"));
    }

    #[test]
    fn encode_writes_all_stored_fields() {
        let object = Object {
            last_modified: UnixSecs(u64::MAX),
            ..Object::plain(
                ObjectId::parse("a").unwrap(),
                Bytes::from_static(b"v"),
                Version { time: 1, node: 2 },
                UnixSecs(1),
            )
        };
        let encoded = encode(object);
        assert_eq!((encoded.creation_time, encoded.ttl, encoded.last_modified), (1, 0, i64::MAX));
        assert_eq!(encoded.version, "0000000000000001-0000000000000002");
        assert_eq!(encoded.content_type, "");
    }
}
