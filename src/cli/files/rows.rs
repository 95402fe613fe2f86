//! The rows of an input in any format, with their final ids.

use std::{
    collections::HashSet,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io::Read,
};

use serde_json::json;

use super::{
    FileError,
    args::ReadOptions,
    csv_header::ID_ADVICE,
    json_record::{FEATURE_START, Members},
    quoted,
    reader::Reader,
    record::{Findings, GEOJSON, JSON, Parsed, Record},
};
use crate::output::format::{one_line, pluralize};
use nomad_core::{
    model::object::ObjectId,
    world::{Area, Geometry},
};

/// The number of ids that are remembered to warn of repetitions. Their hashes take 36 MiB.
const SEEN_IDS_MAX: usize = 3_500_000;
/// The ids of a last row that probably sums up the others.
const TOTALS: [&str; 4] = ["total", "totals", "grand total", "sum"];

/// A number of rows, with the line and the reason of the first.
#[derive(Default)]
struct Problems(u64, Option<(u64, String)>);

impl Problems {
    fn add(&mut self, line: u64, reason: String) {
        self.0 += 1;
        self.1.get_or_insert((line, reason));
    }
}

pub(super) struct Rows<R> {
    reader: Reader<R>,
    /// The further points of a row that is a whole track, and its line.
    points: std::vec::IntoIter<Parsed>,
    points_line: u64,
    /// With `--object`, the first id that the input has.
    first_id: Option<String>,
    options: ReadOptions,
    /// The kind of the world, if it is known.
    geometry: Option<Geometry>,
    findings: Findings,
    /// The polygons that cannot be geofences, and those that may be misread as one.
    invalid_shapes: Problems,
    doubtful_shapes: Problems,
    defective_shapes: Problems,
    count: u64,
    seen_ids: HashSet<u64>,
    repeated: u64,
    /// The line and quoted id of the first repetition.
    first_repeated: Option<(u64, String)>,
    shapes: u64,
    unpositioned: u64,
    /// The points whose values have a field `radius`, and those with a field `recordedAt`.
    with_radius: u64,
    with_time: u64,
    /// The line of the last row, if it looks like a total.
    total_line: Option<u64>,
}

impl<R: Read> Rows<R> {
    pub fn open(
        from: R,
        mut options: ReadOptions,
        geometry: Option<Geometry>,
    ) -> Result<Self, FileError> {
        let reader = Reader::open(from, &mut options)?;
        // A header has shown its columns.
        let named = options.named_columns().filter(|_| matches!(reader, Reader::Json(..)));
        let findings = Findings { unseen_columns: named.cloned().collect(), ..Findings::default() };
        Ok(Self {
            reader,
            points: Vec::new().into_iter(),
            points_line: 0,
            first_id: None,
            options,
            geometry,
            findings,
            invalid_shapes: Problems::default(),
            doubtful_shapes: Problems::default(),
            defective_shapes: Problems::default(),
            count: 0,
            seen_ids: HashSet::new(),
            repeated: 0,
            first_repeated: None,
            shapes: 0,
            unpositioned: 0,
            with_radius: 0,
            with_time: 0,
            total_line: None,
        })
    }

    /// Returns the next row with its first line.
    pub fn next(&mut self) -> Result<Option<(u64, Parsed)>, FileError> {
        let (line, parsed) = loop {
            if let Some(point) = self.points.next() {
                break (self.points_line, point);
            }
            let Some((line, parsed)) = self.reader.next(&self.options, &mut self.findings)? else {
                return self.check_end().map(|()| None);
            };
            match self.findings.track.take() {
                Some(points) => (self.points, self.points_line) = (points.into_iter(), line),
                None => break (line, parsed),
            }
        };
        self.count += 1;
        Ok(Some((line, parsed.and_then(|record| self.identify(line, record)))))
    }

    fn check_end(&self) -> Result<(), FileError> {
        match self.findings.unseen_columns.first() {
            Some(name) if self.count > 0 => Err(FileError::UnusedFlag(quoted(name))),
            _ if self.count == 0 && !self.findings.skipped.is_empty() => Err(FileError::NoRows),
            _ => Ok(()),
        }
    }

    fn identify(&mut self, line: u64, mut record: Record) -> Parsed {
        let is_total = TOTALS.iter().any(|word| record.id.eq_ignore_ascii_case(word));
        if let Some(object) = &self.options.object {
            let given = std::mem::replace(&mut record.id, object.clone());
            self.findings.has_several_devices |=
                !given.is_empty() && *self.first_id.get_or_insert_with(|| given.clone()) != given;
        } else if self.options.number_rows {
            record.id = self.count.to_string();
        } else if record.id.is_empty() {
            return Err(format!("the row has no id; {ID_ADVICE}"));
        }
        record.id.insert_str(0, self.options.id_prefix.as_deref().unwrap_or_default());
        ObjectId::parse(&record.id).map_err(|error| error.to_string())?;
        if self.options.is_track() && (record.recorded_at.is_none() || record.spot.is_none()) {
            return Err("with --recorded-at or --object, a row needs a time and a point".to_owned());
        }
        self.examine_point(&mut record)?;
        let hash = id_hash(&record.id);
        let is_new = match self.seen_ids.len() < SEEN_IDS_MAX {
            true => self.seen_ids.insert(hash),
            false => !self.seen_ids.contains(&hash),
        };
        if !is_new && record.recorded_at.is_none() {
            self.repeated += 1;
            self.first_repeated.get_or_insert_with(|| (line, quoted(&record.id)));
        }
        match (&mut record.spot, record.content_type.as_deref()) {
            (None, Some(GEOJSON)) => self.check_shape(line, &record.value),
            (None, _) => self.unpositioned += 1,
            (Some(spot), _) => spot.at = self.geometry.unwrap_or_default().clamp_rounding(spot.at),
        }
        self.total_line = is_total.then_some(line);
        Ok(record)
    }

    /// Makes a circle of a point with a radius, or counts the fields that are probably not meant as data.
    fn examine_point(&mut self, record: &mut Record) -> Result<(), String> {
        let is_json = record.content_type.as_deref() == Some(JSON);
        let value = str::from_utf8(&record.value).ok().filter(|_| is_json);
        let Some((spot, value)) = record.spot.as_ref().zip(value) else { return Ok(()) };
        let member =
            |name| value.contains(name).then(|| Members::parse(value, "").ok()?.get(name))?;
        self.with_time += u64::from(member("recordedAt").is_some());
        if !self.options.circles {
            self.with_radius += u64::from(member("radius").is_some());
            return Ok(());
        }
        if !member("radius").is_some_and(|it| it.parse().is_ok_and(|radius: f64| radius > 0.0)) {
            return Err(
                "with --circles, a point needs a column radius with a number above 0".to_owned()
            );
        }
        let geometry = json!({ "type": "Point", "coordinates": [spot.at.x, spot.at.y] });
        record.value =
            format!(r#"{FEATURE_START}"geometry":{geometry},"properties":{value}}}"#).into();
        (record.spot, record.content_type) = (None, Some(GEOJSON.to_owned()));
        Ok(())
    }

    fn check_shape(&mut self, line: u64, value: &[u8]) {
        self.shapes += 1;
        match Area::from_any_geojson(self.geometry.unwrap_or_default(), value) {
            Ok(area) => {
                if let Err(error) = area.check_long_sides() {
                    self.doubtful_shapes.add(line, error.to_string());
                }
                area.defect().into_iter().for_each(|it| self.defective_shapes.add(line, it));
            }
            Err(error) => self.invalid_shapes.add(line, one_line(&error.to_string())),
        }
    }

    /// What was assumed about the rows so far, or may be unintended.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = self.reader.warnings(&self.options);
        for ((noun, rest), count) in &self.findings.skipped {
            warnings.push(format!("skipped {}{rest}", pluralize(*count, noun)));
        }
        if let Some(name) = &self.findings.track_name {
            warnings.push(format!(
                "each track's name is the id of its object, such as {name}; --object gives another"
            ));
        }
        if self.findings.has_several_devices {
            warnings.push(
                "the rows have several ids or devices, but --object makes one track of them"
                    .to_owned(),
            );
        }
        if let Some((line, id)) = &self.first_repeated {
            let rows = pluralize(self.repeated, "row");
            warnings.push(format!(
                "{rows} with the id of an earlier one, first {id} on line {line}; the last row wins, unless --recorded-at makes a track of them"
            ));
        }
        if let Some(columns) =
            self.findings.point_columns.as_ref().filter(|_| self.options.position.is_none())
        {
            warnings.push(format!("positions were read from {columns}; --no-guess prevents that"));
        }
        warnings.extend(self.findings.doubt.clone());
        if let Problems(count, Some((line, reason))) = &self.invalid_shapes {
            let shapes = pluralize(*count, "shape");
            warnings.push(format!(
                "{shapes} cannot be searched or used as a geofence, first on line {line}: {reason}"
            ));
        }
        if let Problems(count, Some((line, reason))) = &self.doubtful_shapes {
            let shapes = pluralize(*count, "shape");
            warnings.push(format!("{shapes} cannot be stored because of a long side, first on line {line}: {reason}; --long-sides adds that field"));
        }
        if let Problems(count, Some((line, reason))) = &self.defective_shapes {
            let shapes = pluralize(*count, "shape");
            warnings
                .push(format!("{shapes} with an invalid polygon, first on line {line}: {reason}"));
        }
        if self.with_radius > 0 {
            let points = pluralize(self.with_radius, "point");
            warnings.push(format!(
                "{points} with a radius, which is only data; --circles makes fences of them"
            ));
        }
        if self.with_time > 0 && !self.options.is_track() {
            let rows = pluralize(self.with_time, "row");
            warnings.push(format!(
                "{rows} with recordedAt, which is only data, so an old row replaces a newer position; \
                 --recorded-at recordedAt imports a track"
            ));
        }
        if self.shapes > 0 && !self.options.no_position && !self.options.circles {
            let features = pluralize(self.shapes, "feature");
            warnings.push(format!(
                "{features} with a geometry other than Point: it is in the value, and gives no position"
            ));
        }
        if self.unpositioned > 0 && !self.options.no_position {
            warnings.push(format!("{} without a position", pluralize(self.unpositioned, "row")));
        }
        if let Some(line) = self.total_line {
            warnings.push(format!("line {line} looks like a total, but counts as an object"));
        }
        warnings
    }
}

pub(super) fn id_hash(id: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    id.hash(&mut hasher);
    hasher.finish()
}
