//! Checks that the ids of the rows mean what the flags take them for: one object each, or one track each.

use std::{
    collections::HashSet,
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use super::{FileError, args::ReadOptions, columns, quoted, record::Record};
use crate::output::format::pluralize;
use nomad_core::model::json::visit_fields;

/// The number of ids that are remembered to find repetitions. Their hashes take 36 MiB.
const SEEN_IDS_MAX: usize = 3_500_000;
const SEEN_DEVICES_MAX: usize = 10_000;

/// The values that a column has had.
#[derive(Default)]
struct Values {
    seen: HashSet<u64>,
    /// Quoted.
    first: Option<String>,
    /// The line and the quoted text of the first value that differs from `first`.
    other: Option<(u64, String)>,
    has_repetition: bool,
}

impl Values {
    /// Returns whether the value is a repetition.
    fn add(&mut self, line: u64, value: &str, seen_max: usize) -> bool {
        let hash = id_hash(value);
        let is_new = match self.seen.len() < seen_max {
            true => self.seen.insert(hash),
            false => !self.seen.contains(&hash),
        };
        if self.first.is_none() {
            self.first = Some(quoted(value));
        } else if is_new && self.other.is_none() {
            self.other = Some((line, quoted(value)));
        }
        self.has_repetition |= !is_new;
        !is_new
    }

    /// Describes the first two values, if there are several.
    fn difference(&self) -> Option<String> {
        let (line, other) = self.other.as_ref()?;
        Some(format!("{}, and {other} from line {line} on", self.first.as_ref()?))
    }
}

#[derive(Default)]
pub(super) struct Ids {
    ids: Values,
    /// The first column that names a device.
    device_column: Option<String>,
    devices: Values,
    /// The rows that replace an earlier one.
    replacing: u64,
    /// The line and quoted id of the first of those.
    first_replacing: Option<(u64, String)>,
}

impl Ids {
    /// `id` is the record's, or with `--object` the one that the row has. `time_column` is one that no flag has made the time of a track.
    pub fn add(
        &mut self,
        line: u64,
        id: &str,
        record: &Record,
        time_column: Option<&str>,
    ) -> Result<(), FileError> {
        if id.is_empty() || !self.ids.add(line, id, SEEN_IDS_MAX) || record.recorded_at.is_some() {
            return Ok(());
        }
        if let Some(column) = time_column.filter(|_| record.spot.is_some()) {
            return Err(FileError::Ambiguous(format!(
                "line {line} repeats the id {}, and the rows have times; give --recorded-at {} to import tracks, or --last-wins to \
                 store only the last row of each id",
                quoted(id),
                argument(column)
            )));
        }
        self.replacing += 1;
        self.first_replacing.get_or_insert_with(|| (line, quoted(id)));
        Ok(())
    }

    /// Notes the device that a row of a table names. Fails if `--object` would join several devices.
    pub fn add_device(
        &mut self,
        line: u64,
        record: &Record,
        options: &ReadOptions,
    ) -> Result<(), FileError> {
        if options.id.is_some() || options.number_rows || options.one_track {
            return Ok(());
        }
        visit_fields(str::from_utf8(&record.value).unwrap_or_default(), |json_field| {
            let name = json_field.name();
            if columns::is_device(&name)
                && json_field.value != "null"
                && !json_field.value.starts_with(['{', '['])
                && *self.device_column.get_or_insert_with(|| name.to_string()) == *name
            {
                self.devices.add(line, json_field.value.trim_matches('"'), SEEN_DEVICES_MAX);
            }
        });
        if options.object.is_none() {
            return Ok(());
        }
        let (flag, devices) = match (self.device_column.as_deref(), self.devices.difference()) {
            (Some(column), Some(devices)) => (format!("--id {} ", argument(column)), devices),
            // Ids that never repeat may be the numbers of the rows.
            _ => match self.ids.difference().filter(|_| self.ids.has_repetition) {
                Some(ids) => (String::new(), ids),
                None => return Ok(()),
            },
        };
        let time = options.recorded_at.as_deref().map_or("COLUMN".to_owned(), argument);
        Err(FileError::Ambiguous(format!(
            "the rows are of several devices: {devices}. For a track of each, give {flag}--recorded-at {time} instead of --object; \
             --one-track joins them"
        )))
    }

    /// Returns the column of the devices, if the ids seem to be the numbers of their reports.
    fn numbered_devices(&self, options: &ReadOptions) -> Option<String> {
        let is_numbered =
            options.object.is_none() && self.devices.has_repetition && !self.ids.has_repetition;
        self.device_column.as_deref().filter(|_| is_numbered).map(argument)
    }

    /// Fails if each row of a device's track would become an object.
    pub fn check_end(&self, options: &ReadOptions) -> Result<(), FileError> {
        match self.numbered_devices(options).filter(|_| options.is_track()) {
            Some(column) => Err(FileError::Ambiguous(format!(
                "each row has an id of its own, but {column} repeats; give --id {column} for a track of each device, or name the column \
                 of the ids with --id for an object of each row"
            ))),
            None => Ok(()),
        }
    }

    /// Returns whether `--object` has joined rows with different ids, and no column shows that they are of one device.
    pub fn may_be_several_devices(&self, options: &ReadOptions) -> bool {
        options.object.is_some() && self.ids.other.is_some() && self.device_column.is_none()
    }

    pub fn warnings(&self, options: &ReadOptions, time_column: Option<&str>) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some((line, id)) = &self.first_replacing {
            let rows = pluralize(self.replacing, "row");
            warnings.push(format!(
                "{rows} with the id of an earlier one, first {id} on line {line}; the last row wins, unless --recorded-at makes a track of them"
            ));
        }
        if let Some((device, time)) = self.numbered_devices(options).zip(time_column) {
            warnings.push(format!(
                "each row is an object; --id {device} --recorded-at {} imports a track of each device",
                argument(time)
            ));
        }
        warnings
    }
}

/// Returns a column's name as the value of a flag.
fn argument(column: &str) -> String {
    let text = quoted(column);
    match column.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_') {
        true => text.trim_matches('"').to_owned(),
        false => text,
    }
}

pub(super) fn id_hash(id: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    id.hash(&mut hasher);
    hasher.finish()
}
