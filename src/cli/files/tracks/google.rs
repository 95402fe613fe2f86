//! Reads Google's location history: Takeout's records, semantic history and timeline edits, and the timeline that a phone exports.
//! It parses one element of their arrays at a time.

use std::io::Read;

use serde_json::{Map, Value};

use super::schedule::{Point, Schedule};
use crate::files::{
    FileError,
    args::ReadOptions,
    json_reader::{expect, is_blank, value},
    quoted,
    record::{Findings, Parsed},
    text::Text,
};
use nomad_core::{
    model::{position::Spot, time::UnixMs},
    world::Position,
};

/// The fields of the document whose elements have positions.
const ARRAYS: [&str; 5] =
    ["locations", "semanticSegments", "rawSignals", "timelineObjects", "timelineEdits"];
/// Maximum size of an element, whose tree takes many times as much.
const ELEMENT_BYTES_MAX: usize = 4 << 20;
/// A fix's fields in each generation of the format, by the name under which they are stored.
const MEASURES: [(&str, &[&str]); 3] = [
    ("accuracy", &["accuracy", "accuracyMeters"]),
    ("speed", &["velocity", "speedMetersPerSecond"]),
    ("heading", &["heading"]),
];

/// Returns whether a text begins like such a file.
pub(in crate::files) fn is_google(start: &[u8]) -> bool {
    let start = String::from_utf8_lossy(start);
    let has = |name: &str| start.contains(&format!("\"{name}\""));
    let first_name = start.split('"').nth(1).unwrap_or_default();
    match start.trim_start().as_bytes().first() {
        Some(b'{') => {
            ARRAYS.contains(&first_name) && (first_name != "locations" || has("latitudeE7"))
        }
        Some(b'[') => {
            has("startTime")
                && start.contains("\"geo:")
                && (has("topCandidate") || has("timelinePath"))
        }
        _ => false,
    }
}

/// The position in the document.
#[derive(Debug, Clone, Copy, Default)]
enum Place {
    #[default]
    Start,
    JsonFields {
        is_first: bool,
    },
    Elements {
        is_first: bool,
        is_root: bool,
    },
    End,
}

#[derive(Default)]
pub(in crate::files) struct GoogleReader {
    place: Place,
    /// The device of the last record, and the one before it.
    device: Option<i64>,
    former_device: Option<i64>,
    schedule: Schedule,
    /// How the input has ended. That is reported after the points that have waited.
    end: Option<Result<(), FileError>>,
}

impl GoogleReader {
    /// Returns the next point, with the line of its element.
    pub fn next(
        &mut self,
        text: &mut Text<impl Read>,
        (options, findings): (&ReadOptions, &mut Findings),
    ) -> Result<Option<(u64, Parsed)>, FileError> {
        loop {
            if let Some(row) = self.schedule.rows.pop_front() {
                return Ok(Some(row));
            }
            if let Some(end) = self.end.take() {
                return end.map(|()| None);
            }
            match self.read_element(text, (options, findings)) {
                Ok(true) => {}
                end => {
                    self.schedule.finish();
                    self.end = Some(end.map(drop));
                }
            }
        }
    }

    /// Returns false at the end of the input.
    fn read_element(
        &mut self,
        text: &mut Text<impl Read>,
        (options, findings): (&ReadOptions, &mut Findings),
    ) -> Result<bool, FileError> {
        let mut json = Vec::new();
        let Some(line) = self.next_element(text, &mut json)? else { return Ok(false) };
        let element = match parse(&json) {
            Ok(element) => element,
            Err(reason) => {
                self.schedule.rows.push_back((line, Err(reason)));
                return Ok(true);
            }
        };
        let device = element.get("deviceTag").and_then(Value::as_i64);
        if let Some(tag) = device.filter(|_| device != self.device) {
            // A phone that replaces another continues its track.
            if device == self.former_device && !options.one_track {
                return Err(FileError::Ambiguous(format!(
                    "the records of the deviceTag {tag} alternate with another device's from line {line} on. Import each \
                     device's records by themselves; --one-track joins them"
                )));
            }
            self.former_device = std::mem::replace(&mut self.device, device);
            findings.has_several_devices |= self.former_device.is_some();
        }
        self.add(line, Entry::of(line, &element, options), findings);
        Ok(true)
    }

    fn add(&mut self, line: u64, entry: Entry, findings: &mut Findings) {
        let Entry { is_visit, start, end, path, fix } = entry;
        if [&start, &end, &fix].iter().all(|it| it.is_none()) && path.is_empty() {
            return findings.skip("record", " without a position");
        }
        let mut valid = |point: Result<Point, String>| {
            point.map_err(|reason| self.schedule.rows.push_back((line, Err(reason)))).ok()
        };
        let [start, end, fix] = [start, end, fix].map(|it| it.and_then(&mut valid));
        let path = Vec::from_iter(path.into_iter().filter_map(valid));
        match (start, end) {
            (None, None) => {}
            (Some(arrival), Some(departure)) if is_visit => {
                if !self.schedule.add_visit(arrival, departure) {
                    findings.skip("visit", " within another visit");
                }
            }
            (origin, destination) => self.schedule.add_activity(origin, destination),
        }
        if !path.is_empty() {
            self.schedule.add_path(path);
        }
        if let Some(fix) = fix {
            self.schedule.add_fix(fix);
        }
    }

    fn next_element(
        &mut self,
        text: &mut Text<impl Read>,
        json: &mut Vec<u8>,
    ) -> Result<Option<u64>, FileError> {
        loop {
            self.place = match (self.place, text.skip(is_blank)?) {
                (Place::End, None) => return Ok(None),
                (Place::Start | Place::End, Some(b'[')) => {
                    text.consume(1);
                    Place::Elements { is_first: true, is_root: true }
                }
                (Place::Start | Place::End, _) => {
                    expect(text, b'{', "an object or an array")?;
                    Place::JsonFields { is_first: true }
                }
                (Place::JsonFields { .. }, Some(b'}'))
                | (Place::Elements { is_root: true, .. }, Some(b']')) => {
                    text.consume(1);
                    Place::End
                }
                (Place::Elements { .. }, Some(b']')) => {
                    text.consume(1);
                    Place::JsonFields { is_first: false }
                }
                (Place::JsonFields { is_first }, _) => enter_field(text, is_first)?,
                (Place::Elements { is_first, is_root }, _) => {
                    if !is_first {
                        expect(text, b',', "a comma or ]")?;
                    }
                    self.place = Place::Elements { is_first: false, is_root };
                    return value(text, json).map(Some);
                }
            };
        }
    }
}

/// Enters the next field if it is one of the arrays, and else skips it.
fn enter_field(text: &mut Text<impl Read>, is_first: bool) -> Result<Place, FileError> {
    if !is_first {
        expect(text, b',', "a comma or }")?;
    }
    let mut json = Vec::new();
    value(text, &mut json)?;
    expect(text, b':', "a colon")?;
    if serde_json::from_slice(&json).is_ok_and(|name: &str| ARRAYS.contains(&name))
        && text.skip(is_blank)? == Some(b'[')
    {
        text.consume(1);
        return Ok(Place::Elements { is_first: true, is_root: false });
    }
    value(text, &mut json)?;
    Ok(Place::JsonFields { is_first: false })
}

fn parse(json: &[u8]) -> Result<Value, String> {
    if json.len() > ELEMENT_BYTES_MAX {
        return Err(format!("the entry has more than {ELEMENT_BYTES_MAX} bytes"));
    }
    serde_json::from_slice(json).map_err(|error| format!("invalid JSON: {error} of the entry"))
}

/// The points of an element, or why each is bad.
struct Entry {
    is_visit: bool,
    /// The ends of a visit or an activity.
    start: Option<Result<Point, String>>,
    end: Option<Result<Point, String>>,
    path: Vec<Result<Point, String>>,
    fix: Option<Result<Point, String>>,
}

impl Entry {
    fn of(line: u64, element: &Value, options: &ReadOptions) -> Self {
        let segment = first(element, &["/placeVisit", "/activitySegment"]).unwrap_or(element);
        let start = first(
            segment,
            &["/startTime", "/duration/startTimestamp", "/duration/startTimestampMs"],
        );
        let end =
            first(segment, &["/endTime", "/duration/endTimestamp", "/duration/endTimestampMs"]);
        let time = |json: Option<&Value>| super::time(json.map(text_of).as_deref(), options);
        let place = first(segment, &["/visit/topCandidate/placeLocation", "/location"]);
        let origin = first(segment, &["/activity/start", "/startLocation"]).or(place);
        let destination = first(segment, &["/activity/end", "/endLocation"]).or(place);
        let raw = first(element, &["/position", "/rawSignal/signal/position"]).unwrap_or(element);
        let path = first(segment, &["/timelinePath", "/simplifiedRawPath/points"])
            .and_then(Value::as_array);
        let start_time = time(start);
        let fix_time = |fix: &Value| match fix.get("durationMinutesOffsetFromStartTime") {
            Some(offset) => {
                let minutes: u32 = text_of(offset).parse().map_err(|_| {
                    format!("the offset is {}, but must be minutes", quoted(&text_of(offset)))
                })?;
                Ok(UnixMs(start_time.clone()?.0.saturating_add(u64::from(minutes) * 60_000)))
            }
            None => time(first(fix, &["/timestamp", "/timestampMs", "/time"])),
        };
        let of_fix = |fix: &Value| point(line, fix, || fix_time(fix));
        Self {
            is_visit: place.is_some(),
            start: origin.and_then(|place| point(line, place, || time(start))),
            end: destination.and_then(|place| point(line, place, || time(end))),
            path: path.into_iter().flatten().filter_map(of_fix).collect(),
            fix: of_fix(raw),
        }
    }
}

fn first<'a>(json: &'a Value, pointers: &[&str]) -> Option<&'a Value> {
    pointers.iter().find_map(|pointer| json.pointer(pointer))
}

/// Returns a string's text, or the JSON of any other value. An iPhone writes numbers as strings.
fn text_of(json: &Value) -> String {
    json.as_str().map_or_else(|| json.to_string(), str::to_owned)
}

/// Returns `None` if the JSON has no position.
fn point(
    line: u64,
    fix: &Value,
    time: impl FnOnce() -> Result<UnixMs, String>,
) -> Option<Result<Point, String>> {
    let number = |names: &[&str]| names.iter().find_map(|name| fix.get(name)?.as_f64());
    let at = position(fix)?;
    let mut fields = Map::from_iter(
        MEASURES
            .iter()
            .filter_map(|(name, names)| Some(((*name).to_owned(), number(names)?.into()))),
    );
    fields.extend(number(&["accuracyMm"]).map(|mm| ("accuracy".to_owned(), (mm / 1e3).into())));
    let z = number(&["altitude", "altitudeMeters"]);
    Some(at.and_then(|at| {
        Ok(Point { line, time_ms: time()?.0, spot: Spot { z, ..Spot::of(at) }, fields })
    }))
}

fn position(fix: &Value) -> Option<Result<Position, String>> {
    let place = first(fix, &["/point", "/latLng", "/LatLng"]).unwrap_or(fix);
    if let Some(text) = place.as_str() {
        let degrees = |part: &str| {
            part.trim().trim_end_matches('°').parse().ok().filter(|it: &f64| it.is_finite())
        };
        let parts = text.trim_start_matches("geo:").split_once(',');
        let at = parts.and_then(|(y, x)| Some(Position { x: degrees(x)?, y: degrees(y)? }));
        return Some(at.ok_or_else(|| {
            format!("the position is {}, but must be a latitude and a longitude", quoted(text))
        }));
    }
    // Some exports have a negative number as an unsigned one of 32 bits.
    let signed = |e7: i64| if (1 << 31..1 << 32).contains(&e7) { e7 - (1 << 32) } else { e7 };
    let degrees = |names: &[&str]| Some(signed(first(place, names)?.as_i64()?) as f64 / 1e7);
    Some(Ok(Position {
        x: degrees(&["/longitudeE7", "/lngE7"])?,
        y: degrees(&["/latitudeE7", "/latE7"])?,
    }))
}
