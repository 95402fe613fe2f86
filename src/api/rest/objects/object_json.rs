//! The JSON representation of an object, as used by the compatibility API and batches.

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use serde::{Serialize, Serializer};
use warp::reply::Response;

use crate::{
    error::ApiError,
    rest::parsing::{coordinates, fields::json_fields, json::JsonFields},
};
use nomad_core::{
    model::{
        change::Content,
        object::{Object, ObjectId, Version, parse_content_type},
        position::Spot,
        time::UnixSecs,
    },
    world::Position,
};
#[cfg(test)]
use utoipa::{
    PartialSchema, ToSchema,
    openapi::{
        ObjectBuilder, OneOfBuilder, RefOr,
        schema::{Schema, Type},
    },
};

/// An object.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct GameObject<'a> {
    /// The object's id: 1 to 1024 bytes of UTF-8 without control characters.
    id: &'a str,
    /// Creation time, in Unix seconds.
    creation_time: u64,
    /// Expiry time, in Unix seconds; 0 = never.
    ttl: u64,
    /// Time of the last change by the node's clock, in Unix seconds.
    last_modified: u64,
    /// The value in standard base64.
    #[cfg_attr(test, schema(value_type = String, format = Byte))]
    value: Base64<'a>,
    /// The version of the last change; the `ETag` of the resource API.
    #[cfg_attr(test, schema(value_type = String))]
    version: AsText<Version>,
    /// The media type of the value, if one was stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<&'a str>,
    /// The position, if the object has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<PointJson>,
    /// The version of the last move. A move changes this and leaves `version` unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>))]
    position_version: Option<AsText<Version>>,
    /// When the position was recorded, or else when a node took it, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    position_time: Option<u64>,
    /// Whether a live move has set the position. It may then be in memory only, and is exempt from linearizability.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, schema(required = false))]
    position_live: bool,
    /// The payload attached to the position, in standard base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>, format = Byte))]
    position_detail: Option<Base64<'a>>,
}

/// A point in the world.
#[derive(Debug, Clone, Copy, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[cfg_attr(test, schema(as = Point))]
pub struct PointJson {
    /// On Earth, the longitude.
    pub x: f64,
    /// On Earth, the latitude.
    pub y: f64,
    /// The height, if it was given.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub z: Option<f64>,
}

impl PointJson {
    pub fn of(spot: &Spot) -> Self {
        Self { x: spot.at.x, y: spot.at.y, z: spot.z }
    }
}

/// Serializes bytes as base64.
#[derive(Debug)]
pub struct Base64<'a>(pub &'a [u8]);

impl Serialize for Base64<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(self.0))
    }
}

/// Serializes a value through its `Display` implementation.
#[derive(Debug)]
pub struct AsText<T>(pub T);

impl<T: std::fmt::Display> Serialize for AsText<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl<'a> GameObject<'a> {
    pub fn of(object: &'a Object) -> Self {
        let spot = object.position.as_ref().and_then(|position| position.spot.as_ref());
        let detail = spot.map(|spot| &spot.detail[..]).filter(|detail| !detail.is_empty());
        Self {
            position: spot.map(PointJson::of),
            position_version: object.position.as_ref().map(|position| AsText(position.version)),
            position_time: object.position_time().map(|time| time.0),
            position_live: object.position.as_ref().is_some_and(|position| position.is_live()),
            position_detail: detail.map(Base64),
            id: object.id.as_str(),
            creation_time: object.creation_time.0,
            ttl: object.expires_at.unwrap_or_default().secs,
            last_modified: object.last_modified.0,
            value: Base64(&object.value),
            version: AsText(object.version),
            content_type: object.content_type.as_deref(),
        }
    }
}

/// An object as sent by a client.
#[derive(Debug)]
pub struct RestObject {
    pub id: ObjectId,
    pub content: Content,
    /// The version that an update expects to replace, if any.
    pub version: Option<Version>,
}

impl RestObject {
    /// Parses the body of a put or an update. Errors name the field and its value.
    pub fn read(body: &[u8]) -> Result<Self, ApiError> {
        Ok(NewObject::read(&JsonFields::read(body)?)?.into())
    }
}

impl From<NewObject> for RestObject {
    fn from(new: NewObject) -> Self {
        let detail = new.position_detail.into();
        let content = Content {
            value: new.value.into(),
            creation_time: new.creation_time.map(|Integer(at)| UnixSecs(at)),
            expires_at: new.ttl.map(|Integer(at)| UnixSecs(at).into()),
            content_type: new.content_type,
            spot: new.position.map(|NewPoint { x, y, z }| Spot {
                at: Position { x, y },
                z,
                detail,
            }),
        };
        Self { id: new.id, content, version: new.version }
    }
}

/// The fields that objects and operations have in common.
impl JsonFields<'_> {
    pub fn id(&self, name: &'static str) -> Result<ObjectId, ApiError> {
        Ok(ObjectId::parse(self.text(name)?.unwrap_or_default())?)
    }

    /// Empty means none.
    pub fn version(&self, name: &'static str) -> Result<Option<Version>, ApiError> {
        Ok(self.text(name)?.filter(|text| !text.is_empty()).map(str::parse).transpose()?)
    }

    /// 0 means none.
    fn time(&self, name: &'static str) -> Result<Option<Integer>, ApiError> {
        self.unsigned(name).map(|secs| (secs > 0).then_some(Integer(secs)))
    }

    fn content_type(&self, name: &'static str) -> Result<Option<Arc<str>>, ApiError> {
        content_type(self.text(name)?)
    }

    fn point(&self, name: &'static str) -> Result<Option<NewPoint>, ApiError> {
        self.object(name)?.map(NewPoint::read).transpose()
    }

    /// Returns `x` or `y`, under either of its names. The service checks that it is inside the world.
    pub fn coordinate(&self, name: &'static str) -> Result<f64, ApiError> {
        coordinates::read(self).map(|at| if name == "x" { at.x } else { at.y })
    }

    fn detail(&self, name: &'static str) -> Result<Vec<u8>, ApiError> {
        if self.object("position")?.is_none() && self.text(name)?.is_some() {
            return Err(ApiError::invalid(
                name,
                format!("{name} goes with a position; give position too"),
            ));
        }
        self.base64(name)
    }
}

/// Validates a content type for storage: bounded in length and valid as a header value. Empty means
/// none.
pub fn content_type(given: Option<&str>) -> Result<Option<Arc<str>>, ApiError> {
    parse_content_type(given.unwrap_or_default())
        .map_err(|error| ApiError::invalid("contentType", error.to_string()))
}

json_fields! {
    /// An object to store.
    #[cfg_attr(test, schema(
        example = json!({ "id": "item:99", "ttl": 0, "value": "eyJ4IjoxfQ==" })
    ))]
    pub struct NewObject {
        /// The object's id: 1 to 1024 bytes of UTF-8 without control characters.
        #[cfg_attr(test, schema(
            min_length = 1,
            max_length = 1024,
            example = "item:99",
            pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$"
        ))]
        #[cfg_attr(test, schema(value_type = String))]
        "id" => id: ObjectId = id,
        /// Creation time, in Unix seconds; 0 or absent = now. An update preserves the stored time.
        "creationTime" => creation_time: Option<Integer> = time,
        /// Expiry time, in Unix seconds, which must be in the future; 0 or absent = never.
        "ttl" => ttl: Option<Integer> = time,
        /// Accepted but ignored: the node sets it.
        "lastModified" => _last_modified: Option<Integer> = time,
        /// The value in padded standard base64; absent = empty.
        #[cfg_attr(test, schema(
            nullable, format = Byte, example = "eyJ4IjoxfQ==",
            pattern = "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)?$"
        ))]
        #[cfg_attr(test, schema(value_type = Option<String>))]
        "value" => value: Vec<u8> = base64,
        /// In an update: replace this version only. Copy it from a `version` or an `ETag`.
        #[cfg_attr(test, schema(value_type = Option<String>, nullable, pattern = "^([0-9a-f]{16}-[0-9a-f]{16})?$"))]
        "version" => version: Option<Version> = version,
        /// The media type of the value.
        #[cfg_attr(test, schema(
            nullable,
            max_length = 255,
            pattern = r"^[\x20-\x7e]*$",
            example = "application/json"
        ))]
        #[cfg_attr(test, schema(value_type = Option<String>))]
        "contentType" => content_type: Option<Arc<str>> = content_type,
        /// The position; if absent, an existing object retains its position.
        "position" => position: Option<NewPoint> = point,
        /// A payload attached to the position: at most 64 bytes, in standard base64.
        #[cfg_attr(test, schema(value_type = Option<String>, nullable, format = Byte, max_length = 84, pattern = "^([A-Za-z0-9+/]{4})*$"))]
        "positionDetail" => position_detail: Vec<u8> = detail,
    }
}

json_fields! {
    /// A position to set.
    pub struct NewPoint {
        /// On Earth, the longitude. A request may name it `lon` instead.
        "x" => x: f64 = coordinate,
        /// On Earth, the latitude. A request may name it `lat` instead.
        "y" => y: f64 = coordinate,
        /// The height; optional.
        "z" => z: Option<f64> = float,
    }
}

/// A non-negative integer, as a number or, as in proto3 JSON, a string of digits.
#[derive(Debug)]
pub struct Integer(u64);

#[cfg(test)]
impl PartialSchema for Integer {
    fn schema() -> RefOr<Schema> {
        let number = ObjectBuilder::new().schema_type(Type::Integer).minimum(Some(0));
        let number = number.maximum(Some(i64::MAX as isize));
        let text = ObjectBuilder::new().schema_type(Type::String).pattern(Some("^[0-9]{1,18}$"));
        OneOfBuilder::new()
            .item(number)
            .item(text)
            .description(Some("An integer, as a number or a string of digits"))
            .into()
    }
}

#[cfg(test)]
impl ToSchema for Integer {}

#[cfg_attr(test, derive(utoipa::ToSchema))]
#[cfg_attr(test, schema(value_type = String, format = Binary))]
pub struct RawBytes(pub Bytes);

impl RawBytes {
    pub fn into_response(self) -> Response {
        Response::new(self.0.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(body: &str) -> ApiError {
        RestObject::read(body.as_bytes()).unwrap_err()
    }

    #[test]
    fn object_json_parses_per_contract() {
        let body = r#"{"id":"item:99","creationTime":1700000000,"ttl":"1800000000","value":"eyJ4IjoxfQ==","x":[1]}"#;
        let RestObject { id, content, version } = RestObject::read(body.as_bytes()).unwrap();
        assert_eq!((id.as_str(), version), ("item:99", None));
        assert_eq!(content.creation_time, Some(UnixSecs(1_700_000_000)));
        assert_eq!(content.expires_at, Some(UnixSecs(1_800_000_000).into()));
        assert_eq!(&content.value[..], br#"{"x":1}"#);
        let bare = RestObject::read(br#"{"id":"a","ttl":0,"creationTime":null}"#).unwrap().content;
        assert_eq!((bare.creation_time, bare.expires_at, bare.content_type), (None, None, None));
        assert!(bare.value.is_empty());
    }

    #[test]
    fn invalid_field_is_reported_with_its_value() {
        let table = [
            ("{}", "id", "empty"),
            (r#"{"id":5}"#, "id", "5"),
            (r#"{"id":"a\u0007"}"#, "id", "control"),
            (r#"{"id":"a","ttl":-1}"#, "ttl", "-1"),
            (r#"{"id":"a","ttl":"-7"}"#, "ttl", "-7"),
            (r#"{"id":"a","ttl":"soon"}"#, "ttl", "soon"),
            (r#"{"id":"a","creationTime":1.5}"#, "creationTime", "1.5"),
            (r#"{"id":"a","lastModified":true}"#, "lastModified", "true"),
            (r#"{"id":"a","value":"***"}"#, "value", "base64"),
            (r#"{"id":"a","version":"abc"}"#, "version", "abc"),
            (r#"{"id":"a","contentType":"a\nb"}"#, "contentType", "ASCII"),
            (r#"{"id":"a","contentType":"ü"}"#, "contentType", "ASCII"),
        ];
        for (body, field, named) in table {
            let error = refused(body);
            assert_eq!(error.field, Some(field), "{body}: {error}");
            assert!(error.detail.contains(named), "{body}: {error}");
        }
        let long = format!(r#"{{"id":"a","contentType":"{}"}}"#, "x".repeat(256));
        assert!(refused(&long).detail.contains("255"));
    }

    #[test]
    fn object_serializes_times_as_numbers() {
        let object = Object {
            last_modified: UnixSecs(7),
            content_type: Some("text/plain".into()),
            ..Object::plain(
                ObjectId::parse("a\"b").unwrap(),
                Bytes::from_static(b"{\"x\":1}"),
                Version { time: 1, node: 2 },
                UnixSecs(5),
            )
        };
        let text = serde_json::to_string(&GameObject::of(&object)).unwrap();
        assert_eq!(
            text,
            r#"{"id":"a\"b","creationTime":5,"ttl":0,"lastModified":7,"value":"eyJ4IjoxfQ==","version":"0000000000000001-0000000000000002","contentType":"text/plain"}"#
        );
    }
}
