//! Reads the reports in the KML of Garmin's inReach. Each is a Placemark whose data are texts with units.

use std::collections::BTreeMap;

use serde_json::{Map, Value, value::RawValue};

use crate::files::{
    FileError,
    args::ReadOptions,
    json_record::coordinates,
    quoted,
    record::{Field, Findings, Parsed},
    roles,
};
use nomad_core::tracker::readings::{KILOMETRE_PER_HOUR, known};

type Properties = BTreeMap<String, Box<RawValue>>;

const VALID: &str = "Valid GPS Fix";

#[derive(Default)]
pub(super) struct Devices {
    first_id: Option<String>,
}

impl Devices {
    /// Takes the device of a report. Fails if `--object` would join it with another.
    pub fn add(
        &mut self,
        line: u64,
        id: &str,
        (options, findings): (&ReadOptions, &mut Findings),
    ) -> Result<(), FileError> {
        let first_id = self.first_id.get_or_insert_with(|| id.to_owned());
        if options.object.is_none() {
            findings.name_track(id);
        } else if first_id != id && !options.one_track {
            return Err(FileError::Ambiguous(format!(
                "the reports are of several devices: {}, and {} from line {line} on. For a track of each, leave out --object; \
                 --one-track joins them",
                quoted(first_id),
                quoted(id)
            )));
        }
        Ok(())
    }
}

pub(super) fn is_report(properties: &Properties) -> bool {
    properties.contains_key(VALID)
}

/// Returns a move of the device. The property `Id` numbers the reports, and `Time` is a local time without a zone.
pub(super) fn report(properties: &Properties, point: &Value, options: &ReadOptions) -> Parsed {
    let text_of = |json: &RawValue| Some(Field::json(json.get()).text("").ok()?.into_owned());
    let text = |name: &str| text_of(properties.get(name)?);
    let id = match &options.id {
        Some(given) => {
            let named = properties.iter().filter(|(name, _)| roles::is_named(name, given));
            let id = named.filter_map(|(_, json)| text_of(json)).next();
            id.ok_or_else(|| format!("the report has no {}; try --id IMEI", quoted(given)))?
        }
        None => text("IMEI").or_else(|| text("Name")).unwrap_or_default(),
    };
    super::check_name(&id, options)?;
    let measure = |name: &str, unit: &str, size: f64| {
        let number: f64 = text(name)?.strip_suffix(unit)?.trim().parse().ok()?;
        known(Some(number * size)).map(Value::from)
    };
    let mut fields = Map::new();
    fields
        .extend(measure("Velocity", "km/h", KILOMETRE_PER_HOUR).map(|it| ("speed".to_owned(), it)));
    fields.extend(measure("Course", "° True", 1.0).map(|it| ("heading".to_owned(), it)));
    if properties.get(VALID).is_some_and(|it| it.get() == "false") {
        fields.insert("valid".to_owned(), false.into());
    }
    let time = super::time(text("time").as_deref(), options)?;
    let spot = coordinates(&point.to_string())?.ok_or("the point has no coordinates")?;
    Ok(super::point(&id, time, spot, fields))
}
