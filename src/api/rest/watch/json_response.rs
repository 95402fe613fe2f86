//! The JSON form of `WatchResponse` and its events. Fields with their default value are omitted.

use std::borrow::Cow;

use serde::{Serialize, Serializer};
use serde_json::value::{RawValue, to_raw_value};

use crate::{
    rest::objects::object_json::{AsText, Base64, PointJson},
    watch::{EventView, ObjectView, Response},
};
use nomad_core::{model::object::Version, watch::ResumeToken};
use nomad_proto::spatial::{
    HoldStatus, PositionAck, Refusal,
    event::{Cause, Kind},
};

/// The initial buffer size per event: enough for a move.
pub const EVENT_BYTES: usize = 192;

/// An event of a watch.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, schema(as = WatchEvent))]
pub struct EventJson<'a> {
    /// `put`, `move`, `delete`, `expire`, `enter`, `exit`, `inside`, `snapshotEnd`, `bookmark`,
    /// `gap`, `degraded`, `recovered` or `error`.
    kind: &'static str,
    /// The number of the watch on a WebSocket; absent if it is 0.
    #[serde(skip_serializing_if = "is_default")]
    watch: u32,
    /// The object's id.
    #[serde(skip_serializing_if = "str::is_empty")]
    id: &'a str,
    /// The object's distance from the centre of a circle or `around`.
    #[serde(skip_serializing_if = "Option::is_none")]
    distance: Option<f64>,
    /// For `put`, `enter` and `inside`, the object's state. For `move`, its position.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<ObjectJson>))]
    object: Option<SharedOrOwn<'a>>,
    /// For `exit`: `moved`, `area`, `filter`, `deleted` or `expired`. For `move`: `rewound`, if live moves
    /// were lost in a crash.
    #[serde(skip_serializing_if = "str::is_empty")]
    cause: &'static str,
    /// For `degraded`: the groups, or members as `group/node`, that do not respond.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    missing: &'a [String],
    /// For `bookmark`: the token with which any node continues after this event.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>))]
    token: Option<AsText<&'a ResumeToken>>,
    /// For `error`: the error code.
    #[serde(skip_serializing_if = "str::is_empty")]
    code: &'static str,
    /// For `error`: what failed, and how to fix it.
    #[serde(skip_serializing_if = "str::is_empty")]
    message: Cow<'a, str>,
    /// For `error`: no watch with this number is running.
    #[serde(skip_serializing_if = "is_default")]
    ended: bool,
    /// The value was requested, but has more than 16 KiB.
    #[serde(skip_serializing_if = "is_default")]
    value_omitted: bool,
}

/// The object of an event.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, schema(as = WatchedObject))]
pub struct ObjectJson<'a> {
    /// The version of its value.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>))]
    version: Option<AsText<Version>>,
    /// Its position, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<PointJson>,
    /// The version of its last move.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>))]
    position_version: Option<AsText<Version>>,
    /// When the position was recorded, or else when a node took it, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    position_time: Option<u64>,
    /// The payload attached to the position, in standard base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>, format = Byte))]
    position_detail: Option<Base64<'a>>,
    /// Its value in standard base64, if values were requested and it is not empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>, format = Byte))]
    value: Option<Base64<'a>>,
    /// The media type of the value, if one was stored.
    #[serde(skip_serializing_if = "str::is_empty")]
    content_type: &'a str,
    /// Expiry time, in Unix seconds.
    #[serde(skip_serializing_if = "is_default")]
    ttl: u64,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum SharedOrOwn<'a> {
    Shared(&'a RawValue),
    Own(ObjectJson<'a>),
}

impl<'a> From<ObjectView<'a>> for SharedOrOwn<'a> {
    fn from(object: ObjectView<'a>) -> Self {
        let encode = || to_raw_value(&ObjectJson::from(object)).ok();
        let text = object.shared.and_then(|shared| shared.json.get_or_init(encode).as_deref());
        text.map_or_else(|| Self::Own(object.into()), Self::Shared)
    }
}

#[derive(Serialize)]
struct ResponseJson<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    events: Option<Events<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<AsText<&'a ResumeToken>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    acks: Vec<AckJson<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    holds: Vec<HoldJson<'a>>,
}

#[derive(Serialize)]
struct HoldJson<'a> {
    id: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    code: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    message: &'a str,
    #[serde(skip_serializing_if = "is_default")]
    released: bool,
}

/// Serializes the events of a response without collecting them.
struct Events<'a>(&'a Response);

impl Serialize for Events<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.events().map(EventJson::from))
    }
}

#[derive(Serialize)]
struct AckJson<'a> {
    seq: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    refused: Vec<RefusalJson<'a>>,
}

#[derive(Serialize)]
struct RefusalJson<'a> {
    index: u32,
    id: &'a str,
    code: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    message: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<PointJson>,
}

/// Encodes a response as the text of a WebSocket message.
pub fn encode(response: &Response) -> String {
    let json = ResponseJson {
        events: (response.event_count() > 0).then_some(Events(response)),
        token: response.token().map(AsText),
        acks: response.acks.iter().map(AckJson::of).collect(),
        holds: response
            .holds
            .iter()
            .map(|HoldStatus { id, code, message, released }| HoldJson {
                id,
                code,
                message,
                released: *released,
            })
            .collect(),
    };
    let mut text = Vec::with_capacity((response.event_count() + 1) * EVENT_BYTES);
    // Cannot fail: all map keys are strings, the writer is a `Vec`, and JSON is UTF-8.
    let _ = serde_json::to_writer(&mut text, &json);
    String::from_utf8(text).unwrap_or_default()
}

impl<'a> AckJson<'a> {
    fn of(ack: &'a PositionAck) -> Self {
        let refusal = |Refusal { index, id, code, message, position }: &'a Refusal| RefusalJson {
            index: *index,
            id,
            code,
            message,
            position: position.map(|at| PointJson { x: at.x, y: at.y, z: at.z }),
        };
        Self { seq: ack.seq, refused: ack.refused.iter().map(refusal).collect() }
    }
}

impl<'a> From<EventView<'a>> for EventJson<'a> {
    fn from(event: EventView<'a>) -> Self {
        Self {
            kind: kind_name(event.kind),
            watch: event.watch,
            id: event.id,
            distance: event.distance,
            object: event.object.map(SharedOrOwn::from),
            cause: cause_name(event.cause),
            missing: event.missing,
            token: event.token.map(AsText),
            code: event.code,
            message: event.message,
            ended: event.is_ended,
            value_omitted: event.is_value_omitted,
        }
    }
}

impl<'a> From<ObjectView<'a>> for ObjectJson<'a> {
    fn from(object: ObjectView<'a>) -> Self {
        let base64 = |bytes: &'a [u8]| (!bytes.is_empty()).then_some(Base64(bytes));
        Self {
            version: object.version.map(AsText),
            position: object.spot.map(PointJson::of),
            position_version: object.position_version.map(AsText),
            position_time: object.position_time.map(|time| time.0),
            position_detail: object.spot.and_then(|spot| base64(&spot.detail)),
            value: object.value.and_then(|value| base64(value)),
            content_type: object.content_type,
            ttl: object.ttl,
        }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn kind_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Unspecified => "",
        Kind::Put => "put",
        Kind::Move => "move",
        Kind::Delete => "delete",
        Kind::Expire => "expire",
        Kind::Enter => "enter",
        Kind::Exit => "exit",
        Kind::Inside => "inside",
        Kind::SnapshotEnd => "snapshotEnd",
        Kind::Bookmark => "bookmark",
        Kind::Gap => "gap",
        Kind::Degraded => "degraded",
        Kind::Recovered => "recovered",
        Kind::Error => "error",
    }
}

fn cause_name(cause: Cause) -> &'static str {
    match cause {
        Cause::Unspecified => "",
        Cause::Moved => "moved",
        Cause::Area => "area",
        Cause::Deleted => "deleted",
        Cause::Expired => "expired",
        Cause::Rewound => "rewound",
        Cause::Filter => "filter",
    }
}
