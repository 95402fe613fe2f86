//! Recognizes a table of devices' reports by the names of its columns.

use super::{
    args::ReadOptions,
    record::Findings,
    roles::{TIME_NAMES, X_NAMES, is_named, usual_rank},
};
use nomad_core::tracker::readings::KNOT;

/// In lower case and without punctuation.
const DEVICE_NAMES: [&str; 9] = [
    "device",
    "deviceid",
    "devicename",
    "tracker",
    "trackerid",
    "vehicle",
    "vehicleid",
    "imei",
    "mmsi",
];
const OTHER_TIME_NAMES: &[&str] = &["recorded_at", "date", "ts", "tst"];
const TRACCAR_DEVICE: &str = "deviceId";
const TRACCAR_TIME: &str = "fixTime";

pub(super) fn is_device(name: &str) -> bool {
    let letters = name.chars().filter(|it| it.is_alphanumeric()).map(|it| it.to_ascii_lowercase());
    DEVICE_NAMES.iter().any(|known| letters.clone().eq(known.chars()))
}

/// Returns whether a name is a usual one for a time, or ends with the word, as `gps_time` and `fixTime` do.
fn is_time(name: &str) -> bool {
    let ends_with_word = |word: &str| {
        let parts = name.len().checked_sub(word.len()).and_then(|at| name.split_at_checked(at));
        parts.is_some_and(|(start, end)| {
            end.eq_ignore_ascii_case(word)
                && (end.starts_with('T') || !start.ends_with(char::is_alphabetic))
        })
    };
    let is_usual = [TIME_NAMES, OTHER_TIME_NAMES].iter().any(|it| usual_rank(name, it).is_some());
    !name.starts_with("nomad:")
        && (is_usual || ["time", "timestamp"].into_iter().any(ends_with_word))
}

/// Notes the first column of times.
pub(super) fn find_time(names: &[&str], findings: &mut Findings) {
    if findings.time_column.is_none() {
        findings.time_column = names.iter().find(|name| is_time(name)).map(|it| (*it).to_owned());
    }
}

/// Adds the flags that Traccar's positions need: their `id` numbers the rows, and their speeds are in knots.
pub(super) fn recognize_traccar(
    names: &[&str],
    options: &mut ReadOptions,
    findings: &mut Findings,
) {
    let has = |wanted| names.iter().any(|name| is_named(name, wanted));
    // An export begins with id and x, whatever fields the objects have.
    let is_traccar = has(TRACCAR_DEVICE)
        && has(TRACCAR_TIME)
        && names.iter().any(|name| usual_rank(name, X_NAMES).is_some())
        && !names.starts_with(&["id", "x"]);
    let wants_objects = options.number_rows
        || options.no_position
        || options.circles
        || options.last_wins
        || options.id.as_deref().is_some_and(|id| !is_named(id, TRACCAR_DEVICE));
    if !is_traccar || wants_objects && !options.is_track() {
        return;
    }
    if options.needs_id_column() {
        options.id.get_or_insert_with(|| TRACCAR_DEVICE.to_owned());
    }
    options.recorded_at.get_or_insert_with(|| TRACCAR_TIME.to_owned());
    findings.is_traccar = options.speed_unit.is_none();
    options.speed_unit.get_or_insert(KNOT);
}
