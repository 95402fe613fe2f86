//! Values, positions and objects.

use std::time::SystemTime;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    Error,
    clock::{is_live_version, time_of_version},
    transport::{Failure, Response},
    wire,
};

const BYTES: &str = "application/octet-stream";
const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";

/// A value to write: bytes, text or JSON, with the content type that this implies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Value {
    pub(crate) bytes: Bytes,
    pub(crate) content_type: String,
}

impl Value {
    /// Encodes a value as JSON.
    pub fn json(value: &impl Serialize) -> Result<Self, Error> {
        Ok(Self::new(serde_json::to_vec(value).map_err(Error::invalid)?, JSON))
    }

    fn new(bytes: impl Into<Bytes>, content_type: &str) -> Self {
        Self { bytes: bytes.into(), content_type: content_type.to_owned() }
    }
}

impl From<Bytes> for Value {
    fn from(bytes: Bytes) -> Self {
        Self::new(bytes, BYTES)
    }
}

impl From<Vec<u8>> for Value {
    fn from(bytes: Vec<u8>) -> Self {
        Self::new(bytes, BYTES)
    }
}

impl From<&[u8]> for Value {
    fn from(bytes: &[u8]) -> Self {
        bytes.to_vec().into()
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::new(text, TEXT)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl From<serde_json::Value> for Value {
    fn from(json: serde_json::Value) -> Self {
        Self::new(json.to_string(), JSON)
    }
}

/// A point with an optional height. On Earth, x is the longitude and y the latitude.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Position {
    pub x: f64,
    pub y: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub z: Option<f64>,
}

impl Position {
    /// A point on Earth, in degrees.
    pub fn lon_lat(lon: f64, lat: f64) -> Self {
        (lon, lat).into()
    }

    /// The other name of `x`.
    pub fn lon(&self) -> f64 {
        self.x
    }

    /// The other name of `y`.
    pub fn lat(&self) -> f64 {
        self.y
    }

    /// JSON would have `null` for a number that is not finite.
    pub(crate) fn checked(self) -> Result<Self, Error> {
        match [self.x, self.y, self.z.unwrap_or(0.0)].iter().all(|it| it.is_finite()) {
            true => Ok(self),
            false => Err(Error::invalid(format!("the position {} is not finite", self.header()))),
        }
    }

    pub(crate) fn header(self) -> String {
        let z = self.z.map(|z| format!(",{z:?}")).unwrap_or_default();
        format!("{:?},{:?}{z}", self.x, self.y)
    }

    fn from_header(text: &str) -> Result<Self, Failure> {
        let numbers: Result<Vec<f64>, _> = text.split(',').map(|it| it.trim().parse()).collect();
        match numbers.as_deref() {
            Ok(&[x, y]) => Ok((x, y).into()),
            Ok(&[x, y, z]) => Ok((x, y, z).into()),
            _ => Err(Failure::Unexpected(format!("its position is {text:?}"))),
        }
    }
}

/// A position from a node's JSON. That has no NaN, so equality is total.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
pub struct FinitePosition(pub(crate) Position);

impl Eq for FinitePosition {}

impl From<(f64, f64)> for Position {
    fn from((x, y): (f64, f64)) -> Self {
        Self { x, y, z: None }
    }
}

impl From<(f64, f64, f64)> for Position {
    fn from((x, y, z): (f64, f64, f64)) -> Self {
        Self { x, y, z: Some(z) }
    }
}

impl From<wire::Point> for Position {
    fn from(wire::Point { x, y, z }: wire::Point) -> Self {
        Self { x, y, z }
    }
}

/// A stored object.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Object {
    pub id: String,
    pub value: Bytes,
    pub version: String,
    pub content_type: Option<String>,
    /// In Unix seconds.
    pub expires_at: Option<u64>,
    pub position: Option<Position>,
    /// When the position was recorded, or else when a node took it.
    pub position_time: Option<SystemTime>,
    /// Whether a live move has set the position, which may then be in memory only.
    pub position_live: bool,
    /// The payload of the position.
    pub detail: Option<Bytes>,
}

impl Object {
    /// The value as UTF-8.
    pub fn text(&self) -> Result<&str, Error> {
        str::from_utf8(&self.value).map_err(|error| {
            Error::invalid(format!("the value of {:?} is not UTF-8: {error}", self.id))
        })
    }

    /// The value, decoded from JSON.
    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, Error> {
        decode_json(&self.id, &self.value)
    }

    pub(crate) fn read(id: &str, response: Response) -> Result<Self, Failure> {
        let expires_at = response.header("nomad-expires").map(str::parse).transpose();
        Ok(Self {
            id: id.to_owned(),
            version: version(&response)?,
            content_type: response.header("content-type").map(str::to_owned),
            expires_at: expires_at.map_err(Failure::unexpected)?.filter(|at| *at != 0),
            position: response.header("nomad-position").map(Position::from_header).transpose()?,
            position_time: response
                .header("nomad-position")
                .and(response.header("nomad-position-version"))
                .and_then(time_of_version),
            position_live: response.header("nomad-position-live").is_some(),
            detail: response
                .header("nomad-position-detail")
                .and_then(|it| STANDARD.decode(it).ok())
                .map(Into::into),
            value: response.body,
        })
    }
}

pub(crate) fn version(response: &Response) -> Result<String, Failure> {
    Ok(response.require("etag")?.trim_matches('"').to_owned())
}

fn decode_json<'a, T: Deserialize<'a>>(id: &str, value: &'a [u8]) -> Result<T, Error> {
    serde_json::from_slice(value)
        .map_err(|error| Error::invalid(format!("the value of {id:?} cannot be decoded: {error}")))
}

impl From<wire::GameObject> for Object {
    fn from(object: wire::GameObject) -> Self {
        Self {
            id: object.id,
            value: object.value.0,
            version: object.version,
            content_type: object.content_type,
            expires_at: Some(object.ttl).filter(|at| *at != 0),
            position_time: object
                .position
                .as_ref()
                .and(object.position_version.as_deref())
                .and_then(time_of_version),
            position_live: object.position_version.as_deref().is_some_and(is_live_version),
            position: object.position.map(Into::into),
            detail: object.position_detail.map(|detail| detail.0),
        }
    }
}

/// A hit of a query, or an entry of a view.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct Entry {
    pub id: String,
    pub version: String,
    /// A hit always has one. That of a shape is the centre of its bounding box.
    pub position: Option<Position>,
    /// When the position was recorded, or else when a node took it.
    pub position_time: Option<SystemTime>,
    /// In a hit: whether a live move has set the position, which may then be in memory only.
    pub position_live: bool,
    /// Present if values were asked for; in a view, only up to 16 KiB.
    pub value: Option<Bytes>,
    /// From the centre, if there is one. On Earth, in metres.
    pub distance: Option<f64>,
    /// In a view: the payload of the position.
    pub detail: Option<Bytes>,
    /// With `order_by`: the number or text by which the hit is sorted.
    pub sort_key: Option<serde_json::Value>,
}

impl Entry {
    /// The value, decoded from JSON; `None` if the entry lacks it.
    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<Option<T>, Error> {
        self.value.as_ref().map(|value| decode_json(&self.id, value)).transpose()
    }
}
