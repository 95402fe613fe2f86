//! Turns a row into an operation of a batch.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::sync::OwnedSemaphorePermit;

use super::{
    ids::id_hash,
    record::{JSON, Record},
    tracks::sorter::TrackRow,
};
use crate::error::CliError;
use nomad_client::wire::Point;

/// How often a merge changes between its two operations, because others create and delete the object.
const SWITCHES_MAX: u8 = 4;

/// A row on its way to the node.
#[derive(Serialize, Deserialize)]
pub(super) struct Put {
    pub line: u64,
    pub id_hash: u64,
    pub expires: Option<u64>,
    pub operation: String,
    /// A patch needs its object, so a merge without a position has a creation too. This is the one that `operation` is not.
    alternative: Option<String>,
    switches: u8,
    #[serde(skip)]
    pub track: Option<Box<TrackPart>>,
    /// Its share of the memory for rows.
    #[serde(skip)]
    pub permit: Option<OwnedSemaphorePermit>,
}

/// What a move has besides its operation.
pub(super) struct TrackPart {
    pub row: TrackRow,
    /// Whether it has yet to replace the history since its object's previous row.
    pub replaces: bool,
    pub previous_time: Option<u64>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
enum Operation<'a> {
    Put {
        id: &'a str,
        value: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        content_type: Option<&'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        ttl: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        position: Option<Point>,
        #[serde(skip_serializing_if = "Option::is_none")]
        position_detail: Option<String>,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        create: bool,
    },
    Patch {
        id: &'a str,
        patch: &'a RawValue,
        #[serde(skip_serializing_if = "Option::is_none")]
        ttl: Option<u64>,
    },
    Move {
        id: &'a str,
        #[serde(flatten)]
        position: Point,
        #[serde(skip_serializing_if = "Option::is_none")]
        recorded_at: Option<u64>,
        upsert: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        detail: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        patch: Option<&'a RawValue>,
        #[serde(skip_serializing_if = "Option::is_none")]
        ttl: Option<u64>,
    },
}

impl<'a> Operation<'a> {
    fn put(record: &'a Record, create: bool) -> Self {
        Self::Put {
            id: &record.id,
            value: STANDARD.encode(&record.value),
            content_type: record.content_type.as_deref(),
            ttl: record.expires,
            position: position_of(record),
            position_detail: detail_of(record),
            create,
        }
    }

    fn encode(&self) -> Result<String, CliError> {
        serde_json::to_string(self).map_err(CliError::setup("encode a row"))
    }
}

fn position_of(record: &Record) -> Option<Point> {
    record.spot.as_ref().map(|spot| Point { x: spot.at.x, y: spot.at.y, z: spot.z })
}

fn detail_of(record: &Record) -> Option<String> {
    let detail = record.spot.as_ref().map(|spot| &spot.detail);
    detail.filter(|detail| !detail.is_empty()).map(|detail| STANDARD.encode(detail))
}

/// Returns the value as a merge patch; `None` unless it consists of fields.
pub(super) fn patch_of(record: &Record) -> Option<&RawValue> {
    let is_object = record.content_type.as_deref() == Some(JSON) && record.value.starts_with(b"{");
    is_object.then(|| serde_json::from_slice(&record.value).ok()).flatten()
}

impl Put {
    /// Creates or replaces the object.
    pub fn of(line: u64, record: &Record) -> Result<Self, CliError> {
        Self::new(line, &record.id, record.expires, &Operation::put(record, false))
    }

    /// Creates the object, or changes only what the row has.
    pub fn of_merge(line: u64, record: &Record, patch: &RawValue) -> Result<Self, CliError> {
        let id = record.id.as_str();
        let ttl = record.expires;
        let Some(position) = position_of(record) else {
            let put = Self::new(line, id, ttl, &Operation::Patch { id, patch, ttl })?;
            return Ok(Self { alternative: Some(Operation::put(record, true).encode()?), ..put });
        };
        let operation = Operation::Move {
            id,
            position,
            recorded_at: None,
            upsert: true,
            detail: detail_of(record),
            patch: Some(patch).filter(|patch| patch.get() != "{}"),
            ttl,
        };
        Self::new(line, id, ttl, &operation)
    }

    pub fn of_move(
        row: TrackRow,
        replaces: bool,
        previous_time: Option<u64>,
    ) -> Result<Self, CliError> {
        let TrackRow { ref id, time, line, x, y, z, ref detail, ref patch, expires, .. } = row;
        let operation = Operation::Move {
            id,
            position: Point { x, y, z },
            recorded_at: Some(time),
            upsert: true,
            detail: detail.clone(),
            patch: patch.as_deref().and_then(|json| serde_json::from_str(json).ok()),
            ttl: expires,
        };
        let put = Self::new(line, id, expires, &operation)?;
        Ok(Self { track: Some(Box::new(TrackPart { row, replaces, previous_time })), ..put })
    }

    fn new(
        line: u64,
        id: &str,
        expires: Option<u64>,
        operation: &Operation<'_>,
    ) -> Result<Self, CliError> {
        Ok(Self {
            line,
            id_hash: id_hash(id),
            expires,
            operation: operation.encode()?,
            alternative: None,
            switches: 0,
            track: None,
            permit: None,
        })
    }

    pub fn size_bytes(&self) -> usize {
        self.operation.len() + self.alternative.as_ref().map_or(0, String::len)
    }

    /// Changes to the alternative, if the status says that the patch has found no object, or the creation has found one.
    pub fn switch_after(&mut self, status: StatusCode) -> bool {
        let applies = matches!(status, StatusCode::NOT_FOUND | StatusCode::PRECONDITION_FAILED);
        match &mut self.alternative {
            Some(alternative) if applies && self.switches < SWITCHES_MAX => {
                std::mem::swap(&mut self.operation, alternative);
                self.switches += 1;
                true
            }
            _ => false,
        }
    }
}
