//! The rows of an input in any format, with their final ids.

use std::io::Read;

use serde_json::json;

use super::{
    FileError,
    args::ReadOptions,
    csv_header::ID_ADVICE,
    fixes::Fixes,
    ids::Ids,
    json_record::{FEATURE_START, JsonFields},
    local_times::LocalTimes,
    quoted,
    reader::Reader,
    record::{Findings, GEOJSON, JSON, Parsed, Record},
};
use crate::output::format::{one_line, pluralize};
use nomad_core::{
    model::{json::visit_fields, object::ObjectId},
    tracker::readings::length_unit,
    world::{Area, Geometry},
};

/// The ids of a last row that probably sums up the others.
const TOTALS: [&str; 4] = ["total", "totals", "grand total", "sum"];

/// A number of rows, with the line and the reason of the first.
#[derive(Default)]
pub(super) struct Problems(pub u64, pub Option<(u64, String)>);

impl Problems {
    pub fn add(&mut self, line: u64, reason: String) {
        self.0 += 1;
        self.1.get_or_insert((line, reason));
    }
}

pub(super) struct Rows<R> {
    reader: Reader<R>,
    /// The further points of a row that is a whole track, and its line.
    points: std::vec::IntoIter<Parsed>,
    points_line: u64,
    options: ReadOptions,
    /// The kind of the world, if it is known.
    geometry: Option<Geometry>,
    findings: Findings,
    /// The polygons that cannot be geofences, and those that may be misread as one.
    invalid_shapes: Problems,
    doubtful_shapes: Problems,
    defective_shapes: Problems,
    count: u64,
    ids: Ids,
    local_times: LocalTimes,
    fixes: Fixes,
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
        let mut findings = Findings::default();
        let reader = Reader::open(from, &mut options, &mut findings)?;
        // A header has shown its columns.
        let named = options.named_columns().filter(|_| matches!(reader, Reader::Json(..)));
        findings.unseen_columns = named.cloned().collect();
        Ok(Self {
            reader,
            points: Vec::new().into_iter(),
            points_line: 0,
            fixes: Fixes::new(&options, geometry.unwrap_or_default()),
            options,
            geometry,
            findings,
            invalid_shapes: Problems::default(),
            doubtful_shapes: Problems::default(),
            defective_shapes: Problems::default(),
            count: 0,
            ids: Ids::default(),
            local_times: LocalTimes::default(),
            shapes: 0,
            unpositioned: 0,
            with_radius: 0,
            with_time: 0,
            total_line: None,
        })
    }

    /// Returns the next row with its first line. It skips the points of tracks that are not usable.
    pub fn next(&mut self) -> Result<Option<(u64, Parsed)>, FileError> {
        while let Some((line, parsed)) = self.read()? {
            self.count += 1;
            let own_id = parsed.as_ref().ok().filter(|_| self.options.object.is_some());
            let own_id = own_id.map(|record| record.id.clone());
            let record = match parsed.and_then(|record| self.identify(line, record)) {
                Ok(record) => record,
                Err(reason) => return Ok(Some((line, Err(reason)))),
            };
            let time_column = self.findings.time_column.as_deref().filter(|_| self.may_be_tracks());
            self.ids.add(line, own_id.as_deref().unwrap_or(&record.id), &record, time_column)?;
            if time_column.is_some() || self.reader.is_table() && record.recorded_at.is_some() {
                self.ids.add_device(line, &record, &self.options)?;
            }
            if let Some(record) = self.fixes.clean(line, record, &self.options) {
                return Ok(Some((line, Ok(record))));
            }
        }
        self.check_end().map(|()| None)
    }

    fn read(&mut self) -> Result<Option<(u64, Parsed)>, FileError> {
        loop {
            if let Some(point) = self.points.next() {
                return Ok(Some((self.points_line, point)));
            }
            let row = self.reader.next(&mut self.options, &mut self.findings)?;
            match (row, self.findings.track.take()) {
                (Some((line, _)), Some(points)) => {
                    self.points = points.into_iter();
                    self.points_line = line;
                }
                (row, _) => return Ok(row),
            }
        }
    }

    /// Returns whether the rows are read as objects, although a repeated id would show that they are tracks.
    pub fn may_be_tracks(&self) -> bool {
        let ReadOptions { last_wins, number_rows, no_position, circles, .. } = self.options;
        let is_decided =
            last_wins || number_rows || no_position || circles || self.options.is_track();
        !is_decided && self.reader.is_table() && self.findings.time_column.is_some()
    }

    /// The number of points that were not usable.
    pub fn skipped(&self) -> u64 {
        self.fixes.skipped()
    }

    fn check_end(&self) -> Result<(), FileError> {
        self.ids.check_end(&self.options)?;
        match self.findings.unseen_columns.first() {
            Some(name) if self.count > 0 => Err(FileError::UnusedFlag(quoted(name))),
            _ if self.count == 0 && !self.findings.skipped.is_empty() => Err(FileError::NoRows),
            _ => Ok(()),
        }
    }

    fn identify(&mut self, line: u64, mut record: Record) -> Parsed {
        let is_total = TOTALS.iter().any(|word| record.id.eq_ignore_ascii_case(word));
        if let Some(object) = &self.options.object {
            record.id.clone_from(object);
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
        if self.options.time_zone.is_some() {
            self.local_times.resolve(line, &mut record)?;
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
        let value =
            str::from_utf8(&record.value).ok().filter(|_| is_json && record.recorded_at.is_none());
        let Some((spot, value)) = record.spot.as_ref().zip(value) else { return Ok(()) };
        let has_time = value.contains("recordedAt")
            && JsonFields::parse(value, "").is_ok_and(|it| it.get("recordedAt").is_some());
        self.with_time += u64::from(has_time);
        let radius = radius_of(value);
        if !self.options.circles {
            self.with_radius += u64::from(radius.is_some());
            return Ok(());
        }
        let Some(Radius { metres, is_property }) = radius else {
            return Err(
                "with --circles, a point needs a column radius with a number above 0, in m, km or ft".to_owned()
            );
        };
        let value = match value.trim_end().strip_suffix('}').filter(|_| !is_property) {
            Some(fields) => format!(r#"{fields},"radius":{metres}}}"#),
            None => value.to_owned(),
        };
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
        if self.findings.is_traccar {
            warnings.push(
                "the columns are Traccar's, so the rows are tracks, and their speeds in knots; --speed-unit names another unit"
                    .to_owned(),
            );
        }
        warnings.extend(self.fixes.warnings().chain(self.local_times.warning()));
        let has_several_devices =
            self.findings.has_several_devices || self.ids.may_be_several_devices(&self.options);
        if has_several_devices && !self.options.one_track {
            warnings.push(
                "the rows have several ids or devices, but --object makes one track of them"
                    .to_owned(),
            );
        }
        let time_column = self.findings.time_column.as_deref().filter(|_| self.may_be_tracks());
        warnings.extend(self.ids.warnings(&self.options, time_column));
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
        if self.with_time > 0 && !self.options.is_track() && !self.options.last_wins {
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

struct Radius {
    metres: f64,
    /// Whether the field is named `radius`, as a circle needs it.
    is_property: bool,
}

/// Returns the number above 0 in the field `radius`, or else in one such as `Radius (m)`.
fn radius_of(value: &str) -> Option<Radius> {
    let mut found = None::<Radius>;
    let mut has_property = false;
    visit_fields(value, |json_field| {
        let name = json_field.name();
        let Some(unit) = length_unit(&name, "radius").filter(|_| !has_property) else { return };
        has_property = name == "radius";
        let metres = json_field.value.parse::<f64>().ok().map(|radius| radius * unit);
        let metres = metres.filter(|metres| *metres > 0.0 && metres.is_finite());
        found = metres.map(|metres| Radius { metres, is_property: has_property });
    });
    found
}
