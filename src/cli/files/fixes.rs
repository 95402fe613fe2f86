//! Applies the rules of the trackers' reports to the rows of tracks, in any format.

use std::collections::BTreeMap;

use super::{
    args::ReadOptions,
    json_record::{JsonFields, json_string},
    record::Record,
    rows::Problems,
};
use crate::output::format::pluralize;
use nomad_config::TrackersConfig;
use nomad_core::{
    model::hlc::Skew,
    tracker::readings::{Defect, FixCheck, Measure, Readings, known},
    world::Geometry,
    write::{DeviceClock, DeviceTime},
};
use nomad_ports::{Clock as _, SystemClock};

pub(super) struct Fixes {
    check: FixCheck,
    clock: DeviceClock,
    invalid: Problems,
    at_zero: Problems,
    inaccurate: Problems,
    rolled_over: Problems,
}

impl Fixes {
    pub fn new(options: &ReadOptions, geometry: Geometry) -> Self {
        let max_accuracy_m = options.max_accuracy.unwrap_or(TrackersConfig::default().max_accuracy);
        let now = SystemClock::new().wall();
        Self {
            check: FixCheck { geometry, max_accuracy_m },
            clock: DeviceClock { now, skew: Skew::default(), tolerance_ms: 0 },
            invalid: Problems::default(),
            at_zero: Problems::default(),
            inaccurate: Problems::default(),
            rolled_over: Problems::default(),
        }
    }

    /// Returns `None` if the row is a move whose position is not usable.
    pub fn clean(
        &mut self,
        line: u64,
        mut record: Record,
        options: &ReadOptions,
    ) -> Option<Record> {
        let (Some(time), Some(spot)) = (record.recorded_at, &record.spot) else {
            return Some(record);
        };
        let value = str::from_utf8(&record.value).unwrap_or_default();
        let json_fields = JsonFields::parse(value, "").unwrap_or_default();
        let readings = readings_of(&json_fields);
        if let Some(defect) = self.check.defect(spot.at, readings.is_invalid, readings.accuracy_m) {
            self.count(line, defect);
            return None;
        }
        let speed_mps = readings.speed_mps(options.speed_unit.unwrap_or(1.0));
        let changes = self.changes(&json_fields, &readings, speed_mps);
        if !changes.is_empty() {
            record.value = changed(&json_fields, &changes).into();
        }
        // The node refuses a time in the future, since a file's row has no time of arrival.
        if let DeviceTime::RolledOver(corrected) = self.clock.assess(time) {
            self.rolled_over.add(line, format!("{time} became {corrected}"));
            record.recorded_at = Some(corrected);
        }
        Some(record)
    }

    fn count(&mut self, line: u64, defect: Defect) {
        match defect {
            Defect::Invalid => self.invalid.add(line, "valid is false".to_owned()),
            Defect::ZeroPosition => self.at_zero.add(line, "the position is 0,0".to_owned()),
            Defect::Inaccurate { accuracy_m, max_m } => self.inaccurate.add(
                line,
                format!(
                    "the accuracy is {accuracy_m} m, and --max-accuracy is {max_m}; 0 is no limit"
                ),
            ),
        }
    }

    /// Returns the JSON of each measure that the row lacks under its stored name, or in its stored form.
    fn changes(
        &self,
        json_fields: &JsonFields<'_>,
        readings: &Readings,
        speed_mps: Option<f64>,
    ) -> BTreeMap<&'static str, String> {
        let mut changes = BTreeMap::new();
        for (measure, number) in [
            (Measure::Accuracy, readings.accuracy_m),
            (Measure::Heading, readings.heading_degrees),
            (Measure::Speed, speed_mps),
        ] {
            let given = json_fields.get(measure.name()).and_then(|json| json.parse::<f64>().ok());
            let json = match known(number) {
                Some(_) if given == number => continue,
                Some(number) => number.to_string(),
                // On a plane, a negative number may be meant.
                None if number.is_none() || self.check.geometry != Geometry::Earth => continue,
                None => "null".to_owned(),
            };
            changes.insert(measure.name(), json);
        }
        let name = Measure::Ignition.name();
        let ignition = readings.ignition.map(|is_on| is_on.to_string());
        changes.extend(
            ignition.filter(|it| json_fields.get(name) != Some(it.as_str())).map(|it| (name, it)),
        );
        changes
    }

    /// The number of rows whose position was not usable.
    pub fn skipped(&self) -> u64 {
        self.invalid.0 + self.at_zero.0 + self.inaccurate.0
    }

    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let kinds = [
            ("skipped", &self.invalid, ""),
            ("skipped", &self.at_zero, ""),
            ("skipped", &self.inaccurate, ""),
            ("corrected", &self.rolled_over, " after a rollover of the GPS week number"),
        ];
        kinds.into_iter().filter_map(|(verb, Problems(count, first), cause)| {
            let (line, reason) = first.as_ref()?;
            Some(format!(
                "{verb} {}{cause}, first on line {line}: {reason}",
                pluralize(*count, "row")
            ))
        })
    }
}

/// A field with a measure's stored name overrides the aliases.
fn readings_of(json_fields: &JsonFields<'_>) -> Readings {
    let mut measures = Vec::from_iter(json_fields.0.iter().filter_map(|(name, json)| {
        let (measure, _) = Measure::of(name)?;
        Some((measure.name() == name, name, json))
    }));
    measures.sort_by_key(|(is_stored_name, ..)| *is_stored_name);
    let mut readings = Readings::default();
    for (_, name, json) in measures {
        readings.add(name, json.trim_matches('"'));
    }
    readings
}

/// Returns the JSON object with these fields replaced or added.
fn changed(json_fields: &JsonFields<'_>, changes: &BTreeMap<&'static str, String>) -> String {
    let retained = json_fields.0.iter().map(|(name, json)| (name.as_str(), *json));
    let retained = retained.filter(|(name, _)| !changes.keys().any(|changed| changed == name));
    let all = retained.chain(changes.iter().map(|(name, json)| (*name, json.as_str())));
    let fields = Vec::from_iter(all.map(|(name, json)| format!("{}:{json}", json_string(name))));
    format!("{{{}}}", fields.join(","))
}
