//! What is noteworthy about a valid report: why it is a heartbeat, or is not stored as it was sent.

use std::time::Duration;

use super::readings::Defect;
use crate::model::{
    edit::device::{ATTRIBUTE_BYTES_MAX, ATTRIBUTES_MAX},
    time::UnixMs,
};

/// Why a report is only a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeartbeatReason {
    NoPosition,
    ZeroPosition,
    Invalid,
    Inaccurate,
    Ping,
}

/// A reason why a report is not where its sender expects it, or was corrected.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Remark {
    Unusable(Defect),
    Future {
        ahead_ms: u64,
    },
    RolledOver {
        corrected: UnixMs,
    },
    Shifted {
        offset_ms: u64,
    },
    /// A batch has several reports without a usable time, and this is not the last.
    Superseded,
    Late {
        is_in_history: bool,
    },
    /// Follows [`Late`](Self::Late).
    RaisedAlarm,
    BeyondRetention {
        at: UnixMs,
    },
    DroppedAlarm,
    DroppedAttributes,
}

impl Remark {
    /// Returns whether the report counts as stored all the same.
    pub fn is_stored(self) -> bool {
        matches!(self, Self::RolledOver { .. } | Self::Shifted { .. })
    }

    /// Returns `None` unless the position is not usable.
    pub fn heartbeat_reason(self) -> Option<HeartbeatReason> {
        match self {
            Self::Unusable(Defect::Invalid) => Some(HeartbeatReason::Invalid),
            Self::Unusable(Defect::ZeroPosition) => Some(HeartbeatReason::ZeroPosition),
            Self::Unusable(Defect::Inaccurate { .. }) => Some(HeartbeatReason::Inaccurate),
            _ => None,
        }
    }

    pub fn text(self) -> String {
        const ONLY_HEARTBEAT: &str = "so the report is only a heartbeat";
        match self {
            Self::Unusable(Defect::Invalid) => format!("valid is false, {ONLY_HEARTBEAT}"),
            Self::Unusable(Defect::ZeroPosition) => {
                format!("the position is 0,0, {ONLY_HEARTBEAT}")
            }
            Self::Unusable(Defect::Inaccurate { accuracy_m, max_m }) => {
                format!(
                    "the accuracy is {accuracy_m} m, and trackers.maxAccuracy is {max_m}, {ONLY_HEARTBEAT}"
                )
            }
            Self::Future { ahead_ms } => format!(
                "the report's time is {} in the future, so the time of its arrival counts; correct the device's clock, or add clockOffset to the URL, as in clockOffset=2h",
                humantime::format_duration(Duration::from_secs(ahead_ms.div_ceil(1_000)))
            ),
            Self::RolledOver { corrected } => {
                format!(
                    "the device's GPS week number has rolled over, so the report's time was corrected to {corrected}"
                )
            }
            Self::Shifted { offset_ms } => format!(
                "the device's clock is ahead, so its times are set back by {}; correct the clock, or add clockOffset to the URL",
                humantime::format_duration(Duration::from_secs(offset_ms.div_ceil(1_000)))
            ),
            Self::Superseded => {
                "the report has no usable time, and a later one of the batch counts".to_owned()
            }
            Self::Late { is_in_history: true } => {
                "the object has a newer position, so the report goes only to its history".to_owned()
            }
            Self::Late { is_in_history: false } => {
                "the object has a newer position or heartbeat".to_owned()
            }
            Self::RaisedAlarm => "its alarm is stored all the same".to_owned(),
            Self::BeyondRetention { at } => {
                format!(
                    "the report's time is {at}, which is beyond the retention of the history; check the device's clock"
                )
            }
            Self::DroppedAlarm => {
                "the report's alarm was dropped; set trackers.attributes to store it".to_owned()
            }
            Self::DroppedAttributes => {
                format!(
                    "some fields were dropped, since a report may have {ATTRIBUTES_MAX} attributes of {ATTRIBUTE_BYTES_MAX} bytes in all"
                )
            }
        }
    }
}
