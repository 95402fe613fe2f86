//! The JSON form of a trigger's event, which responses and webhooks share.

use serde::Serialize;
use serde_json::value::RawValue;

use crate::rest::objects::object_json::{AsText, Base64, PointJson};
use nomad_core::trigger::{EventId, SubjectEvent};

/// An event of a trigger.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct TriggerEvent<'a> {
    /// The same in every delivery of this event, and never that of another.
    #[cfg_attr(test, schema(value_type = String))]
    id: AsText<EventId>,
    /// The trigger's name.
    trigger: &'a str,
    /// One of the trigger's `kinds`, such as `enter` or `exit`; `gap` if events of the subject may be missing or repeated here; `dropped` if
    /// some were dropped at a limit.
    kind: &'static str,
    /// The id of the object that the event is about.
    subject: &'a str,
    /// The id of the fence; only for `enter`, `exit` and `dwell`, and not in an alert.
    #[serde(skip_serializing_if = "Option::is_none")]
    fence: Option<&'a str>,
    /// The subject's position at that time, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<PointJson>,
    /// The payload attached to the position, in standard base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>, format = Byte))]
    position_detail: Option<Base64<'a>>,
    /// When it happened, in Unix milliseconds; for a move, its `recordedAt`.
    time: u64,
    /// `moved`, `filter`, `area`, `deleted`, `expired`, `stayed`, `timeout` or `reported`. For `gap`: `adopted` or `merged`. For
    /// `dropped`: `limit`, `retention` or `overlap`.
    cause: &'static str,
    /// Counts the events of this subject and trigger from 1.
    sequence: u64,
    /// For `dropped`, the number of events.
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<u64>,
    /// For `dropped`, the time of the earliest report among those. The history has their positions.
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<u64>,
    /// The time of the latest.
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<u64>,
    /// The trigger's `fields` that the subject's value had, by name. For `report`, those of the report itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<Object>))]
    fields: Option<&'a RawValue>,
    /// True if some were left out, because the fields may have 512 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    fields_truncated: Option<bool>,
}

impl<'a> TriggerEvent<'a> {
    pub fn new(trigger: &'a str, whole: &'a SubjectEvent) -> Self {
        let SubjectEvent { subject, event } = whole;
        let detail = event.spot.as_ref().map(|spot| &spot.detail[..]);
        Self {
            id: AsText(whole.id()),
            trigger,
            kind: event.kind.into(),
            subject: subject.as_str(),
            fence: event.fence.as_ref().map(|fence| fence.as_str()),
            position: event.spot.as_ref().map(PointJson::of),
            position_detail: detail.filter(|detail| !detail.is_empty()).map(Base64),
            time: event.time.0,
            cause: event.cause.into(),
            sequence: event.sequence,
            count: (event.count > 0).then_some(event.count),
            from: event.range.map(|range| range.from.0),
            to: event.range.map(|range| range.to.0),
            fields: event.fields.as_ref().and_then(|it| serde_json::from_str(&it.json).ok()),
            fields_truncated: event.fields.as_ref().and_then(|it| it.is_truncated.then_some(true)),
        }
    }
}

/// Parses the ids of an acknowledgement.
pub fn event_ids(texts: &[String]) -> Result<Vec<EventId>, nomad_service::ServiceError> {
    Ok(texts
        .iter()
        .map(|text| text.parse())
        .collect::<Result<_, nomad_core::trigger::TriggerError>>()?)
}
