//! Reads the named fields of a report, from a form or from JSON.

use std::{collections::BTreeMap, fmt::Display};

use serde_json::{Value, value::RawValue};

use crate::{error::ApiError, rest::parsing::json::shorten};
use nomad_core::{
    model::{date_time::DateTime, json::find_members, time::UnixMs},
    world::Position,
    write::SECONDS_MAX,
};

pub fn malformed(error: impl Display) -> ApiError {
    ApiError::invalid("body", format!("the body cannot be read: {error}"))
}

pub fn json_of(body: &[u8]) -> Result<&str, ApiError> {
    serde_json::from_slice(body).map(RawValue::get).map_err(malformed)
}

/// The parameters of a form, or the fields of a JSON document. Dots in a name separate nested fields.
///
/// Only the fields with the given names are kept, so the others take no memory.
pub struct Fields(BTreeMap<&'static str, Option<String>>);

impl Fields {
    fn absent(names: &[&'static str]) -> Self {
        Self(names.iter().map(|name| (*name, None)).collect())
    }

    /// Of several parameters with one name, the last counts.
    pub fn of_forms(forms: &[&[u8]], names: &[&'static str]) -> Self {
        let mut fields = Self::absent(names);
        for (name, text) in forms.iter().flat_map(|form| form_urlencoded::parse(form)) {
            if let Some(field) = fields.0.get_mut(&*name) {
                *field = Some(text.into_owned());
            }
        }
        fields
    }

    /// `json` is valid.
    pub fn of_json(json: &str, names: &[&'static str]) -> Result<Self, ApiError> {
        let mut fields = Self::absent(names);
        fields.read_object(json, "").map_err(malformed)?;
        Ok(fields)
    }

    /// Reads the fields whose names start with `prefix`, which is the path of `object`.
    fn read_object(&mut self, object: &str, prefix: &str) -> serde_json::Result<()> {
        let paths = self.0.keys().copied().filter_map(|name| name.strip_prefix(prefix));
        let mut members: Vec<&'static str> =
            paths.filter_map(|path| path.split('.').next()).collect();
        members.dedup();
        let mut found = vec![None; members.len()];
        find_members(object, &members, &mut found);
        for (member, json) in members.into_iter().zip(found) {
            let Some(json) = json else { continue };
            let name = format!("{prefix}{member}");
            match self.0.get_mut(name.as_str()) {
                Some(field) => *field = text_of(json)?,
                None => self.read_object(json, &format!("{name}."))?,
            }
        }
        Ok(())
    }

    /// Returns `None` for a field that is absent, null or blank.
    pub fn text(&self, name: &str) -> Option<String> {
        debug_assert!(self.0.contains_key(name), "{name} is not among the names that were read");
        let text = self.0.get(name)?.as_deref()?.trim();
        (!text.is_empty()).then(|| text.to_owned())
    }

    pub fn number(&self, name: &str) -> Option<f64> {
        self.text(name)?.parse().ok().filter(|number: &f64| number.is_finite())
    }

    pub fn flag(&self, name: &str) -> Option<bool> {
        match &*self.text(name)?.to_ascii_lowercase() {
            "true" | "1" => Some(true),
            "false" | "0" => Some(false),
            _ => None,
        }
    }

    /// Returns `None` if both coordinates are absent.
    pub fn position(
        &self,
        longitude: &'static str,
        latitude: &'static str,
    ) -> Result<Option<Position>, ApiError> {
        if self.text(longitude).or_else(|| self.text(latitude)).is_none() {
            return Ok(None);
        }
        let degrees =
            |name| self.number(name).ok_or_else(|| self.invalid(name, "a number of degrees"));
        Ok(Some(Position { x: degrees(longitude)?, y: degrees(latitude)? }))
    }

    /// A time without an offset is in UTC.
    pub fn time(&self, name: &'static str) -> Result<Option<UnixMs>, ApiError> {
        let Some(text) = self.text(name) else { return Ok(None) };
        let unix_ms = match self.number(name) {
            Some(seconds) if seconds < SECONDS_MAX as f64 => Some((seconds * 1e3).round() as u64),
            Some(milliseconds) => Some(milliseconds as u64),
            None => {
                // In a URL, an offset's unescaped plus arrives as a space.
                let with_plus = || {
                    text.rsplit_once(' ')
                        .and_then(|(time, offset)| DateTime::parse(&format!("{time}+{offset}")))
                };
                let parsed = DateTime::parse(&text).or_else(with_plus).filter(|it| it.has_time);
                parsed.and_then(|it| u64::try_from(it.nanos / 1_000_000).ok())
            }
        };
        let form = "Unix seconds or milliseconds, or a time such as 2026-05-17T09:30:00Z";
        unix_ms.map(|ms| Some(UnixMs(ms))).ok_or_else(|| self.invalid(name, form))
    }

    pub fn invalid(&self, name: &'static str, form: &str) -> ApiError {
        let given =
            self.text(name).map_or("missing".to_owned(), |text| format!("{:?}", shorten(&text)));
        ApiError::invalid(name, format!("{name} is {given}; give {form}"))
    }
}

/// Returns the contents of a string, and the JSON text of any other value but null.
fn text_of(json: &str) -> serde_json::Result<Option<String>> {
    if json.starts_with(['[', '{']) {
        return Ok(Some(json.to_owned()));
    }
    Ok(match serde_json::from_str::<Value>(json)? {
        Value::Null => None,
        Value::String(text) => Some(text),
        other => Some(other.to_string()),
    })
}
