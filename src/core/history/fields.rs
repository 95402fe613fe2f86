//! The named numbers, truth values and texts that a sample takes from its report (history rule 18).

use std::{cmp::Ordering, collections::BTreeSet, fmt, sync::Arc};

use serde::{Serialize, Serializer};
use smallvec::SmallVec;

use super::{HistorySpec, StoredSample};
use crate::model::{
    json::{find_path, visit_fields},
    position::DETAIL_BYTES_MAX,
    trigger_error::TriggerError,
};

/// Maximum number of a rule's fields, and of a sample's.
pub const FIELDS_MAX: usize = 8;
pub(super) const NAME_BYTES_MAX: usize = 64;
/// That of a rule without [`HistorySpec::has_texts`].
const PLAIN_NAME_BYTES_MAX: usize = 32;
/// Maximum size of a sample's texts and its `detail` together. So texts raise no bound on a list or a segment.
pub const TEXT_BYTES_MAX: usize = DETAIL_BYTES_MAX;
/// A device's `battery` is in per cent, but the attribute of that name may be in volts.
const BATTERY: &str = "battery";
/// The columns of a track in CSV.
const RESERVED_NAMES: [&str; 8] = ["id", "time", "x", "y", "lon", "lat", "z", "detail"];

/// The value of a sample's field.
#[derive(Debug, Clone, Serialize)]
#[serde(untagged)]
#[non_exhaustive]
pub enum FieldValue {
    /// A finite number.
    Number(f64),
    /// `true` or `false`.
    Truth(bool),
    /// A text of up to 64 bytes, without control characters.
    Text(Arc<str>),
    /// The report has had another value. Only stored samples have this, and a read counts it.
    #[doc(hidden)]
    Unrecordable,
}

impl FieldValue {
    /// Returns `None` for null.
    fn of_json(json: &str) -> Option<Self> {
        let value = match json {
            "null" => return None,
            "true" => Some(Self::Truth(true)),
            "false" => Some(Self::Truth(false)),
            _ if json.starts_with('"') => {
                serde_json::from_str(json).ok().and_then(|text: String| Self::of_text(&text))
            }
            _ => json.parse().ok().filter(|it: &f64| it.is_finite()).map(Self::Number),
        };
        value.or(Some(Self::Unrecordable))
    }

    pub(super) fn of_text(text: &str) -> Option<Self> {
        (text.len() <= TEXT_BYTES_MAX && !text.contains(char::is_control))
            .then(|| Self::Text(text.into()))
    }

    fn rank(&self) -> u8 {
        match self {
            Self::Truth(_) => 0,
            Self::Number(_) => 1,
            Self::Text(_) => 2,
            Self::Unrecordable => 3,
        }
    }
}

/// The values that a report has given for its history rule's fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SampleFields(pub(super) Vec<Field>);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Field {
    pub name: Arc<str>,
    pub value: FieldValue,
}

impl Ord for FieldValue {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Number(own), Self::Number(other)) => own.total_cmp(other),
            (Self::Truth(own), Self::Truth(other)) => own.cmp(other),
            (Self::Text(own), Self::Text(other)) => own.cmp(other),
            _ => self.rank().cmp(&other.rank()),
        }
    }
}

impl PartialOrd for FieldValue {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for FieldValue {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for FieldValue {}

impl fmt::Display for FieldValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Truth(truth) => truth.fmt(f),
            Self::Text(text) => text.fmt(f),
            Self::Unrecordable => Ok(()),
        }
    }
}

impl Serialize for SampleFields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|field| (&field.name, &field.value)))
    }
}

impl SampleFields {
    /// Returns a field's value; `None` if the report has given none.
    pub fn get(&self, name: &str) -> Option<FieldValue> {
        self.0.iter().find(|field| *field.name == *name).map(|field| field.value.clone())
    }

    /// Returns the names in order, each with its value.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, FieldValue)> {
        self.0.iter().map(|field| (&*field.name, field.value.clone()))
    }

    /// Returns whether there is no field.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes the recordable ones among these fields of a JSON object.
    #[doc(hidden)]
    pub fn of_json(object: &[u8], names: &BTreeSet<String>) -> Self {
        let mut fields = Self::of_report(object, names, None);
        fields.remove_unrecordable(|_| ());
        fields
    }

    /// Takes these fields of a JSON object. A name that the object lacks is a path, or else one of a device's `attributes`.
    #[doc(hidden)]
    pub fn of_report(object: &[u8], names: &BTreeSet<String>, attributes: Option<&str>) -> Self {
        let Some(json) = str::from_utf8(object).ok().filter(|_| !names.is_empty()) else {
            return Self::default();
        };
        let mut found = SmallVec::<(&str, Option<&str>), FIELDS_MAX>::from_iter(
            names.iter().map(|name| (name.as_str(), None)),
        );
        let mut objects = SmallVec::<_, 2>::new();
        let visited = visit_fields(json, |json_field| {
            let name = json_field.name();
            if let Some((_, value)) = found.iter_mut().find(|(wanted, _)| **wanted == *name) {
                *value = Some(json_field.value);
            }
            if json_field.value.starts_with('{') {
                objects.push((name, json_field.value));
            }
        });
        let nested = |name: &str| {
            objects.iter().rev().find_map(|(outer, json)| match name.split_once('.') {
                Some((first, rest)) => find_path((*first == **outer).then_some(*json)?, rest),
                None if attributes == Some(&**outer) && name != BATTERY => find_path(json, name),
                None => None,
            })
        };
        let present = found.iter().filter_map(|&(name, json)| {
            let value = FieldValue::of_json(json.or_else(|| nested(name))?)?;
            Some(Field { name: name.into(), value })
        });
        let mut fields = Vec::new();
        for field in present.take(visited.map_or(0, |()| FIELDS_MAX)) {
            fields.reserve_exact(names.len().min(FIELDS_MAX) - fields.len());
            fields.push(field);
        }
        Self(fields)
    }

    pub(crate) fn remove_unrecordable(&mut self, mut on_name: impl FnMut(Arc<str>)) {
        let removed =
            self.0.extract_if(.., |field| matches!(field.value, FieldValue::Unrecordable));
        removed.for_each(|field| on_name(field.name));
    }
}

impl StoredSample {
    /// Leaves the fields that a rule records.
    pub(crate) fn retain_fields(&mut self, spec: &HistorySpec) {
        self.fields.0.retain(|field| spec.fields.contains(&*field.name));
        self.limit_texts(spec);
    }

    /// Marks the texts for which the sample has no room.
    pub(crate) fn limit_texts(&mut self, spec: &HistorySpec) {
        let mut room = TEXT_BYTES_MAX.saturating_sub(self.spot.detail.len());
        self.fields.0.retain_mut(|Field { value, .. }| {
            match &*value {
                FieldValue::Number(_) | FieldValue::Truth(_) => return true,
                FieldValue::Text(text) if text.len() <= room => room -= text.len(),
                _ => *value = FieldValue::Unrecordable,
            }
            spec.has_texts
        });
    }
}

pub(super) fn is_name(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.split('.').all(|part| {
            !part.is_empty()
                && part
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-'))
        })
}

/// Returns whether a node of wire version 11 accepts a valid name.
pub(super) fn is_plain_name(name: &str) -> bool {
    name.len() <= PLAIN_NAME_BYTES_MAX && !name.contains('.')
}

/// Checks a rule's fields.
pub(super) fn check_names(names: &BTreeSet<String>) -> Result<(), TriggerError> {
    let reason = if names.len() > FIELDS_MAX {
        format!("has {} names; give at most {FIELDS_MAX}", names.len())
    } else if let Some(name) = names.iter().find(|name| !is_name(name)) {
        format!(
            "has {name:?}; give a field such as speed or attributes.odometer: up to {NAME_BYTES_MAX} ASCII letters, digits, -, _ and dots, which begin with a letter"
        )
    } else if let Some(name) = names.iter().find(|name| RESERVED_NAMES.contains(&name.as_str())) {
        format!("has {name:?}, which names a part of the position; leave it out")
    } else {
        return Ok(());
    };
    Err(TriggerError::invalid("fields", reason))
}
