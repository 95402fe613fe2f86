//! Reads the named fields of a report, from a form or from JSON.

use std::{borrow::Cow, fmt::Display};

use serde::de::IgnoredAny;

use crate::{
    error::{ApiError, ErrorCode},
    rest::parsing::{json::shorten, query::decoded_pairs},
};
use nomad_core::{
    model::{date_time::DateTime, json::visit_fields, time::UnixMs},
    tracker::readings::truth,
    world::Position,
    write::SECONDS_MAX,
};

pub fn malformed(error: impl Display) -> ApiError {
    ApiError::invalid("body", format!("the body cannot be read: {error}"))
}

/// No app sends such a body, so the error blocks no queue of reports.
pub fn unrecognized(reason: &str) -> ApiError {
    let detail = format!("the body is no report: {reason}");
    ApiError { field: Some("body"), ..ApiError::new(ErrorCode::UnsupportedMediaType, detail) }
}

pub fn json_of(body: &[u8]) -> Result<&str, ApiError> {
    serde_json::from_slice::<IgnoredAny>(body).map_err(malformed)?;
    str::from_utf8(body).map(str::trim_ascii).map_err(malformed)
}

/// The parameters of a form, or the fields of a JSON document. Dots in a name separate nested fields.
///
/// Only the fields with the given names are kept, so the others take no memory.
pub struct Fields<'a> {
    names: &'static [&'static str],
    given: Vec<(&'static str, Cow<'a, str>)>,
}

impl<'a> Fields<'a> {
    fn absent(names: &'static [&'static str]) -> Self {
        Self { names, given: Vec::with_capacity(names.len()) }
    }

    fn set(&mut self, name: &'static str, text: Option<Cow<'a, str>>) {
        // Both names are from the one list.
        self.given.retain(|(known, _)| !std::ptr::eq(*known, name));
        self.given.extend(text.map(|text| (name, text)));
    }

    /// Of several parameters with one name, the last counts.
    pub fn of_forms(forms: &[&'a [u8]], names: &'static [&'static str]) -> Self {
        Self::with_others(forms, names, |_, _| {})
    }

    /// Like [`of_forms`](Self::of_forms), and passes on the other parameters.
    pub fn with_others(
        forms: &[&'a [u8]],
        names: &'static [&'static str],
        mut on_other: impl FnMut(&str, &str),
    ) -> Self {
        let mut fields = Self::absent(names);
        for form in forms.iter().filter(|form| !form.is_empty()) {
            for [name, text] in decoded_pairs(form) {
                match names.iter().find(|known| **known == name) {
                    Some(name) => fields.set(name, Some(text)),
                    None => on_other(&name, &text),
                }
            }
        }
        fields
    }

    /// `json` is valid.
    pub fn of_json(json: &'a str, names: &'static [&'static str]) -> Result<Self, ApiError> {
        let mut fields = Self::absent(names);
        fields.read_object(json, "").map_err(malformed)?;
        Ok(fields)
    }

    /// Reads the fields whose names start with `prefix`, which is the path of `object`.
    fn read_object(&mut self, object: &'a str, prefix: &str) -> serde_json::Result<()> {
        let mut result = Ok(());
        visit_fields(object, |json_field| {
            let own = json_field.name();
            let path = self.names.iter().find_map(|name| {
                let rest = name.strip_prefix(prefix)?.strip_prefix(&*own)?;
                (rest.is_empty() || rest.starts_with('.')).then_some((*name, rest.len()))
            });
            let read = match path.filter(|_| !own.contains('.')) {
                None => Ok(()),
                Some((name, 0)) => text_of(json_field.value).map(|text| self.set(name, text)),
                Some((name, rest)) => {
                    let (prefix, _) = name.split_at(name.len() - rest + 1);
                    self.given.retain(|(known, _)| !known.starts_with(prefix));
                    self.read_object(json_field.value, prefix)
                }
            };
            if read.is_err() {
                result = read;
            }
        });
        result
    }

    /// Returns `None` for a field that is absent, null or blank.
    #[inline]
    pub fn text(&self, name: &str) -> Option<&str> {
        debug_assert!(self.names.contains(&name), "{name} is not among the names that were read");
        let (_, text) = self.given.iter().find(|(known, _)| *known == name)?;
        Some(text.trim()).filter(|text| !text.is_empty())
    }

    #[inline]
    pub fn number(&self, name: &str) -> Option<f64> {
        self.text(name)?.parse().ok().filter(|number: &f64| number.is_finite())
    }

    pub fn flag(&self, name: &str) -> Option<bool> {
        truth(self.text(name)?)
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
        let unix_ms = match text.parse::<f64>().ok().filter(|number| number.is_finite()) {
            Some(seconds) if seconds < SECONDS_MAX as f64 => Some((seconds * 1e3).round() as u64),
            Some(milliseconds) => Some(milliseconds as u64),
            None => {
                // In a URL, an offset's unescaped plus arrives as a space.
                let with_plus = || {
                    text.rsplit_once(' ')
                        .and_then(|(time, offset)| DateTime::parse(&format!("{time}+{offset}")))
                };
                let parsed = DateTime::parse(text).or_else(with_plus).filter(|it| it.has_time);
                parsed.and_then(|it| u64::try_from(it.nanos / 1_000_000).ok())
            }
        };
        let form = "Unix seconds or milliseconds, or a time such as 2026-05-17T09:30:00Z";
        unix_ms.map(|ms| Some(UnixMs(ms))).ok_or_else(|| self.invalid(name, form))
    }

    pub fn invalid(&self, name: &'static str, form: &str) -> ApiError {
        let given =
            self.text(name).map_or("missing".to_owned(), |text| format!("{:?}", shorten(text)));
        ApiError::invalid(name, format!("{name} is {given}; give {form}"))
    }
}

/// Returns the contents of a string, and the JSON text of any other value but null.
fn text_of(json: &str) -> serde_json::Result<Option<Cow<'_, str>>> {
    Ok(match json {
        "null" => None,
        _ if json.starts_with('"') => Some(serde_json::from_str::<String>(json)?.into()),
        _ => Some(json.into()),
    })
}
