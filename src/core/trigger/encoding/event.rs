//! The encoding of an event.

use prost::Message;
use serde::{Deserialize, Serialize};

use crate::{
    history::TimeRange,
    model::{object::ObjectId, position::Spot, time::UnixMs},
    trigger::{Cause, Event, EventFields, EventKind},
};

#[derive(Serialize, Deserialize)]
#[serde(rename = "Event")]
pub(in crate::trigger) struct EncodedEvent {
    key: u64,
    sequence: u64,
    kind: EventKind,
    cause: Cause,
    details: EncodedDetails,
    spot: Option<Spot>,
    time: UnixMs,
    stored_at: UnixMs,
    count: u64,
}

/// The first three variants are those of release 0.5.0.
#[derive(Serialize, Deserialize)]
enum EncodedDetails {
    None,
    Fence(ObjectId),
    FenceAndFields(Option<ObjectId>, EventFields),
    Tagged(Vec<u8>),
}

#[derive(Message)]
struct TaggedDetails {
    #[prost(string, optional, tag = "1")]
    fence: Option<String>,
    #[prost(string, optional, tag = "2")]
    fields: Option<String>,
    #[prost(bool, tag = "3")]
    are_fields_truncated: bool,
    #[prost(uint64, optional, tag = "4")]
    range_from: Option<u64>,
    #[prost(uint64, tag = "5")]
    range_to: u64,
}

impl From<Event> for EncodedEvent {
    fn from(event: Event) -> Self {
        let Event {
            key,
            sequence,
            kind,
            cause,
            fence,
            spot,
            time,
            stored_at,
            count,
            fields,
            range,
        } = event;
        let needs_tags = range.is_some();
        let details = match fields {
            fields if needs_tags => {
                let tagged = TaggedDetails {
                    fence: fence.map(|id| id.to_string()),
                    are_fields_truncated: fields.as_ref().is_some_and(|it| it.is_truncated),
                    fields: fields.map(|it| it.json.to_string()),
                    range_from: range.map(|it| it.from.0),
                    range_to: range.map_or(0, |it| it.to.0),
                };
                EncodedDetails::Tagged(tagged.encode_to_vec())
            }
            Some(fields) => EncodedDetails::FenceAndFields(fence, fields),
            None => fence.map_or(EncodedDetails::None, EncodedDetails::Fence),
        };
        Self { key, sequence, kind, cause, details, spot, time, stored_at, count }
    }
}

impl TryFrom<EncodedEvent> for Event {
    type Error = &'static str;

    fn try_from(encoded: EncodedEvent) -> Result<Self, Self::Error> {
        let EncodedEvent { key, sequence, kind, cause, details, spot, time, stored_at, count } =
            encoded;
        let bare = Self {
            key,
            sequence,
            kind,
            cause,
            fence: None,
            spot,
            time,
            stored_at,
            count,
            fields: None,
            range: None,
        };
        match details {
            EncodedDetails::None => Ok(bare),
            EncodedDetails::Fence(fence) => Ok(Self { fence: Some(fence), ..bare }),
            EncodedDetails::FenceAndFields(fence, fields) => {
                Ok(Self { fence, fields: Some(fields), ..bare })
            }
            EncodedDetails::Tagged(bytes) => {
                with_tagged(bare, &bytes).ok_or("an event's tagged fields are invalid")
            }
        }
    }
}

fn with_tagged(bare: Event, bytes: &[u8]) -> Option<Event> {
    let TaggedDetails { fence, fields, are_fields_truncated, range_from, range_to } =
        TaggedDetails::decode(bytes).ok()?;
    Some(Event {
        fence: fence.map(|id| ObjectId::parse(&id)).transpose().ok()?,
        fields: fields
            .map(|json| EventFields { json: json.into(), is_truncated: are_fields_truncated }),
        range: range_from.map(|from| TimeRange { from: UnixMs(from), to: UnixMs(range_to) }),
        ..bare
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trigger::SubjectEvent;

    #[test]
    fn each_detail_has_its_tag() {
        let fence = ObjectId::parse("f").unwrap();
        let event = Event {
            fields: Some(EventFields { json: "{}".into(), is_truncated: true }),
            range: Some(TimeRange { from: UnixMs(4), to: UnixMs(5) }),
            fence: Some(fence.clone()),
            ..SubjectEvent::naming(&fence).event
        };
        let encoded = postcard::to_vec(&event).unwrap();
        assert_eq!(encoded[4..19], *b"\x03\x0d\x0a\x01f\x12\x02{}\x18\x01\x20\x04\x28\x05");
        assert_eq!(postcard::from_bytes(&encoded), Ok(event));
    }
}
