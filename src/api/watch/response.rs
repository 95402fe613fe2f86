//! One response of a session, the fields that each event has on the wire, and its protobuf form.
//!
//! Most events are moves, and all viewers of a move get the same object. That part is encoded once per format.

use std::{borrow::Cow, sync::OnceLock};

use bytes::Bytes;
use prost::{
    Message as _,
    encoding::{self, WireType},
};
use serde_json::value::RawValue;

use super::{EventOptions, RequestError, Watches};
use crate::error::ApiError;
use nomad_core::{
    model::{object::Version, position::Spot, time::UnixMs},
    watch::{ExitCause, ResumeToken, WATCH_VALUE_BYTES_MAX, WatchEvent, WatchedObject},
};
use nomad_proto::{
    models::{GameObjectGrpc, Position},
    spatial::{
        Event, HoldStatus, PositionAck, WatchResponse,
        event::{Cause, Kind},
    },
};
use nomad_service::ServiceError;

/// The field `events` of a `WatchResponse`.
const EVENTS_FIELD: u32 = 1;
/// The initial buffer size per event: enough for a move.
const EVENT_BYTES: usize = 80;

/// The events of one tick and the waiting replies: one message, and one write.
#[derive(Debug, Default)]
pub(crate) struct Response {
    pub(super) events: Vec<(u32, WatchEvent)>,
    /// Set if there are events.
    pub(super) watches: Option<Watches>,
    pub(super) errors: Vec<RequestError>,
    pub(crate) acks: Vec<PositionAck>,
    pub(crate) holds: Vec<HoldStatus>,
}

/// The fields of an event, as documented at [`Event`]. Both encodings are made from it.
#[derive(Debug, Default)]
pub(crate) struct EventView<'a> {
    pub(crate) kind: Kind,
    pub(crate) watch: u32,
    pub(crate) id: &'a str,
    pub(crate) object: Option<ObjectView<'a>>,
    pub(crate) cause: Cause,
    pub(crate) distance: Option<f64>,
    pub(crate) missing: &'a [String],
    pub(crate) token: Option<&'a ResumeToken>,
    pub(crate) code: &'static str,
    pub(crate) message: Cow<'a, str>,
    pub(crate) is_ended: bool,
    pub(crate) is_value_omitted: bool,
}

/// The fields of an event's object.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct ObjectView<'a> {
    pub(crate) spot: Option<&'a Spot>,
    pub(crate) version: Option<Version>,
    pub(crate) position_version: Option<Version>,
    pub(crate) position_time: Option<UnixMs>,
    pub(crate) value: Option<&'a Bytes>,
    pub(crate) content_type: &'a str,
    /// The expiry in Unix seconds; 0 means never.
    pub(crate) ttl: u64,
    /// Set for a move.
    pub(crate) shared: Option<&'a SharedMove>,
}

/// The encodings of a move that its viewers share.
#[derive(Debug, Default)]
pub(crate) struct SharedMove {
    /// An event with only the kind, the id and the object.
    protobuf: OnceLock<Vec<u8>>,
    /// The object.
    pub(crate) json: OnceLock<Option<Box<RawValue>>>,
}

/// The fields of a move's [`Event`] that differ between its viewers.
#[derive(prost::Message)]
struct ViewerFields {
    #[prost(int32, tag = 4)]
    cause: i32,
    #[prost(double, optional, tag = 5)]
    distance: Option<f64>,
    #[prost(uint32, tag = 7)]
    watch: u32,
}

impl Response {
    pub(super) fn is_empty(&self) -> bool {
        self.event_count() == 0 && self.acks.is_empty() && self.holds.is_empty()
    }

    pub(crate) fn event_count(&self) -> usize {
        self.events.len() + self.errors.len()
    }

    /// Returns the refused requests, then the events of the watches.
    pub(crate) fn events(&self) -> impl Iterator<Item = EventView<'_>> {
        let errors = self.errors.iter().map(|RequestError { watch, error, is_ended }| EventView {
            watch: *watch,
            is_ended: *is_ended,
            ..EventView::of_error(error)
        });
        // The next bookmark carries it, because a released client may fail on a new kind of event.
        let mut warning = "";
        let events = self.events.iter().filter_map(move |(watch, event)| {
            if let WatchEvent::Warning(text) = event {
                warning = text;
            }
            let options = self.watches.as_ref().and_then(|watches| watches.get(watch));
            let mut view = EventView::of(event, options.copied().unwrap_or_default())?;
            view.watch = *watch;
            if view.kind == Kind::Bookmark {
                view.message = std::mem::take(&mut warning).into();
            }
            Some(view)
        });
        errors.chain(events)
    }

    /// Returns the token of the last bookmark.
    pub(crate) fn token(&self) -> Option<&ResumeToken> {
        self.events.iter().rev().find_map(|(_, event)| match event {
            WatchEvent::Bookmark(token) => Some(token),
            _ => None,
        })
    }

    /// Encodes a `WatchResponse`.
    pub(crate) fn into_protobuf(self) -> Vec<u8> {
        let mut out = Vec::with_capacity((self.event_count() + 1) * EVENT_BYTES);
        self.events().for_each(|event| event.put_protobuf(&mut out));
        let token = self.token().map(ToString::to_string).unwrap_or_default();
        // Encoded messages merge if they are concatenated. A `Vec` always has room.
        let _ = WatchResponse { events: Vec::new(), token, acks: self.acks, holds: self.holds }
            .encode(&mut out);
        out
    }
}

impl<'a> EventView<'a> {
    /// Returns the `error` event that ends a watch.
    pub(crate) fn of_error(error: &'a ApiError) -> Self {
        let (code, message) = (error.code.as_str(), Cow::Borrowed(&*error.detail));
        Self { kind: Kind::Error, code, message, is_ended: true, ..Self::default() }
    }

    /// Returns `None` for an event that the protocol does not have.
    fn of(event: &'a WatchEvent, options: EventOptions) -> Option<Self> {
        let bare = |kind| Self { kind, ..Self::default() };
        let whole = |kind, object: &'a WatchedObject, distance: &Option<f64>| Self {
            id: object.id.as_str(),
            object: Some(ObjectView::whole(object, options)),
            distance: *distance,
            is_value_omitted: options.with_values
                && object.size_bytes > WATCH_VALUE_BYTES_MAX as u64,
            ..bare(kind)
        };
        Some(match event {
            WatchEvent::Move { object, distance, is_rewound } => Self {
                id: object.id.as_str(),
                object: Some(ObjectView {
                    shared: object
                        .encodings::<[SharedMove; 2]>()
                        .and_then(|it| it.get(usize::from(options.with_versions))),
                    ..ObjectView::moved(object, options.with_versions)
                }),
                distance: *distance,
                cause: if *is_rewound { Cause::Rewound } else { Cause::Unspecified },
                ..bare(Kind::Move)
            },
            WatchEvent::Put { object, distance } => whole(Kind::Put, object, distance),
            WatchEvent::Enter { object, distance } => whole(Kind::Enter, object, distance),
            WatchEvent::Inside { object, distance } => whole(Kind::Inside, object, distance),
            WatchEvent::Delete { id } => Self { id: id.as_str(), ..bare(Kind::Delete) },
            WatchEvent::Expire { id } => Self { id: id.as_str(), ..bare(Kind::Expire) },
            WatchEvent::Exit { id, cause } => {
                Self { id: id.as_str(), cause: exit_cause(*cause), ..bare(Kind::Exit) }
            }
            WatchEvent::Mismatch { id } => {
                Self { id: id.as_str(), cause: Cause::Filter, ..bare(Kind::Exit) }
            }
            WatchEvent::SnapshotEnd => bare(Kind::SnapshotEnd),
            WatchEvent::Bookmark(token) => Self { token: Some(token), ..bare(Kind::Bookmark) },
            WatchEvent::Gap => bare(Kind::Gap),
            WatchEvent::Degraded { missing } => Self { missing, ..bare(Kind::Degraded) },
            WatchEvent::Recovered => bare(Kind::Recovered),
            WatchEvent::Failed(error) => {
                let ApiError { code, detail, .. } = ServiceError::Watch(error.clone()).into();
                let (code, message) = (code.as_str(), detail.into());
                Self { code, message, is_ended: true, ..bare(Kind::Error) }
            }
            _ => return None,
        })
    }

    /// Appends the event to an encoded `WatchResponse`.
    fn put_protobuf(self, out: &mut Vec<u8>) {
        let Some(shared) = self.object.as_ref().and_then(|object| object.shared) else {
            return encoding::message::encode(EVENTS_FIELD, &self.into_proto(), out);
        };
        let Self { kind, id, object, cause, distance, watch, .. } = self;
        let common = shared.protobuf.get_or_init(|| {
            Self { kind, id, object, ..Self::default() }.into_proto().encode_to_vec()
        });
        let own = ViewerFields { cause: cause.into(), distance, watch };
        encoding::encode_key(EVENTS_FIELD, WireType::LengthDelimited, out);
        encoding::encode_varint((common.len() + own.encoded_len()) as u64, out);
        out.extend_from_slice(common);
        own.encode_raw(out);
    }

    fn into_proto(self) -> Event {
        Event {
            kind: self.kind.into(),
            id: self.id.to_owned(),
            object: self.object.map(ObjectView::into_proto),
            cause: self.cause.into(),
            distance: self.distance,
            missing: self.missing.to_vec(),
            watch: self.watch,
            token: self.token.map(ToString::to_string).unwrap_or_default(),
            code: self.code.to_owned(),
            message: self.message.into_owned(),
            value_omitted: self.is_value_omitted,
            ended: self.is_ended,
        }
    }
}

fn exit_cause(cause: ExitCause) -> Cause {
    match cause {
        ExitCause::Moved => Cause::Moved,
        ExitCause::Area => Cause::Area,
        ExitCause::Deleted => Cause::Deleted,
        ExitCause::Expired => Cause::Expired,
    }
}

impl<'a> ObjectView<'a> {
    fn moved(object: &'a WatchedObject, with_versions: bool) -> Self {
        let has_moved = object.position_version != Version::default();
        Self {
            spot: object.spot.as_ref(),
            version: with_versions.then_some(object.version),
            position_version: (with_versions && has_moved).then_some(object.position_version),
            position_time: object.position_time(),
            ..Self::default()
        }
    }

    fn whole(object: &'a WatchedObject, options: EventOptions) -> Self {
        Self {
            value: object.value.as_ref().filter(|_| options.with_values),
            content_type: object.content_type.as_deref().unwrap_or_default(),
            ttl: object.expires_at.map_or(0, |at| at.secs),
            ..Self::moved(object, true)
        }
    }

    fn into_proto(self) -> GameObjectGrpc {
        let text = |version: Option<Version>| version.map(|it| it.to_string()).unwrap_or_default();
        GameObjectGrpc {
            position: self.spot.map(|spot| Position { x: spot.at.x, y: spot.at.y, z: spot.z }),
            position_detail: self.spot.map(|spot| spot.detail.clone()).unwrap_or_default(),
            version: text(self.version),
            position_version: text(self.position_version),
            // A move without versions has a documented size, which leaves no room for the time.
            position_time: self.version.and(self.position_time).unwrap_or_default().0,
            value: self.value.cloned().unwrap_or_default(),
            content_type: self.content_type.to_owned(),
            ttl: i64::try_from(self.ttl).unwrap_or(i64::MAX),
            ..GameObjectGrpc::default()
        }
    }
}
