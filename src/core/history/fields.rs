//! The named numbers and truth values that a sample takes from its report's patch.

use std::{cmp::Ordering, collections::BTreeSet, fmt, sync::Arc};

use serde::{Serialize, Serializer};
use smallvec::SmallVec;

use crate::model::{json::visit_members, trigger_error::TriggerError};

/// Maximum number of a rule's fields, and of a sample's.
pub const FIELDS_MAX: usize = 8;
pub(super) const NAME_BYTES_MAX: usize = 32;
/// The columns of a track in CSV.
const RESERVED_NAMES: [&str; 8] = ["id", "time", "x", "y", "lon", "lat", "z", "detail"];

/// The value of a sample's field.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(untagged)]
pub enum FieldValue {
    /// A finite number.
    Number(f64),
    /// `true` or `false`.
    Truth(bool),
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
            (Self::Truth(_), Self::Number(_)) => Ordering::Less,
            (Self::Number(_), Self::Truth(_)) => Ordering::Greater,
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
        }
    }
}

impl Serialize for SampleFields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl SampleFields {
    /// Returns a field's value; `None` if the report has given none.
    pub fn get(&self, name: &str) -> Option<FieldValue> {
        self.iter().find_map(|(own, value)| (own == name).then_some(value))
    }

    /// Returns the names in order, each with its value.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, FieldValue)> {
        self.0.iter().map(|field| (&*field.name, field.value))
    }

    /// Returns whether there is no field.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes the numbers and truth values among these fields of a JSON object.
    #[doc(hidden)]
    pub fn of_json(object: &[u8], names: &BTreeSet<String>) -> Self {
        let Some(json) = str::from_utf8(object).ok().filter(|_| !names.is_empty()) else {
            return Self::default();
        };
        let mut members = SmallVec::<(&str, &str), FIELDS_MAX>::new();
        let visited = visit_members(json, |member| {
            let Some(name) = names.get(&*member.name()) else { return };
            let index = members.partition_point(|(known, _)| *known < name.as_str());
            match members.get_mut(index).filter(|(known, _)| known == name) {
                Some((_, value)) => *value = member.value,
                None => members.insert(index, (name, member.value)),
            }
        });
        let mut fields = Vec::with_capacity(members.len().min(FIELDS_MAX));
        let valid = members.iter().filter_map(|&(name, json)| {
            let value = match json {
                "true" => FieldValue::Truth(true),
                "false" => FieldValue::Truth(false),
                text => FieldValue::Number(text.parse().ok().filter(|it: &f64| it.is_finite())?),
            };
            Some(Field { name: name.into(), value })
        });
        fields.extend(valid.take(visited.map_or(0, |()| FIELDS_MAX)));
        Self(fields)
    }

    pub(crate) fn retain(&mut self, names: &BTreeSet<String>) {
        self.0.retain(|field| names.contains(&*field.name));
    }
}

pub(super) fn is_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-'))
}

/// Checks a rule's fields.
pub(super) fn check_names(names: &BTreeSet<String>) -> Result<(), TriggerError> {
    let reason = if names.len() > FIELDS_MAX {
        format!("has {} names; give at most {FIELDS_MAX}", names.len())
    } else if let Some(name) = names.iter().find(|name| !is_name(name)) {
        format!(
            "has {name:?}; give a field of the patch whose name has up to {NAME_BYTES_MAX} ASCII letters, digits, - and _, and begins with a letter"
        )
    } else if let Some(name) = names.iter().find(|name| RESERVED_NAMES.contains(&name.as_str())) {
        format!("has {name:?}, which names a part of the position; leave it out")
    } else {
        return Ok(());
    };
    Err(TriggerError::invalid("fields", reason))
}
