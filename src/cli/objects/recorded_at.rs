//! The flags for the time of a report.

use clap::Args;
use jiff::tz::TimeZone;

use crate::{error::CliError, files::time_zone, history::time::without_offset};

#[derive(Debug, Args)]
pub(crate) struct RecordedAtArgs {
    /// When the device has made the report, in RFC 3339 or Unix milliseconds; a newer report stays
    #[arg(long, value_name = "TIME")]
    recorded_at: Option<String>,
    /// The zone of a --recorded-at that has no offset, such as Europe/Berlin or +02:00
    #[arg(long, value_name = "ZONE", value_parser = time_zone, allow_hyphen_values = true, requires = "recorded_at")]
    time_zone: Option<TimeZone>,
}

impl RecordedAtArgs {
    /// Returns the time for the node, which checks it.
    pub(super) fn text(&self) -> Result<Option<String>, CliError> {
        let local = self.recorded_at.as_deref().and_then(without_offset);
        let Some((time, zone)) = local.zip(self.time_zone.as_ref()) else {
            return Ok(self.recorded_at.clone());
        };
        match zone.to_ambiguous_timestamp(time).unambiguous() {
            Ok(instant) => Ok(Some(instant.to_string())),
            Err(_) => Err(CliError::BadFlag {
                flag: "--recorded-at",
                reason: format!(
                    "is {time}, which occurs twice or never in that zone; give it an offset"
                ),
            }),
        }
    }
}
