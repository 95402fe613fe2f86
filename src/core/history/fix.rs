//! The part of a sample that searches use.

use super::{FieldValue, StoredSample};
use crate::model::{position::Position, time::UnixMs};

/// The field in which trackers report the radius of a position's uncertainty.
pub(super) const ACCURACY_FIELD: &str = "accuracy";

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Fix {
    pub time: UnixMs,
    pub at: Position,
    /// 0 if the sample has none.
    pub accuracy: f64,
}

impl From<&StoredSample> for Fix {
    fn from(sample: &StoredSample) -> Self {
        let accuracy = match sample.fields.get(ACCURACY_FIELD) {
            Some(FieldValue::Number(accuracy)) => accuracy,
            Some(FieldValue::Truth(_)) | None => 0.0,
        };
        Self { time: sample.time, at: sample.spot.at, accuracy }
    }
}
