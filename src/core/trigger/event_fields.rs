//! The fields of a subject's value that its events carry (trigger rule 19).

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};

use super::TriggerError;
use crate::{
    filter::document,
    model::{json::find_path, truncate::truncate},
};

/// Maximum number of a trigger's fields.
const FIELDS_MAX: usize = 8;
pub(super) const NAME_BYTES_MAX: usize = 64;
/// Maximum size of an event's fields as a JSON object.
pub const EVENT_FIELDS_BYTES_MAX: usize = 512;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventFields {
    /// A JSON object with the fields that the value has had.
    pub json: Arc<str>,
    /// Whether fields were left out for their size.
    pub is_truncated: bool,
}

impl EventFields {
    /// Takes the named fields of a value. A dot in a name leads to a nested field. Returns `None` without names.
    pub(super) fn of(value: &[u8], names: &BTreeSet<String>) -> Option<Self> {
        Self::of_fields(value, names, |_| true)
    }

    /// Like [`of`](Self::of). In a patch, null is no value.
    pub(super) fn of_patch(patch: &[u8], names: &BTreeSet<String>) -> Option<Self> {
        Self::of_fields(patch, names, |json_field| *json_field != "null")
    }

    fn of_fields(
        value: &[u8],
        names: &BTreeSet<String>,
        counts: fn(&&str) -> bool,
    ) -> Option<Self> {
        let document = (!names.is_empty()).then(|| document(value))?;
        let mut json = String::from("{");
        let mut is_truncated = false;
        for name in names {
            let Some(json_field) = document.and_then(|it| find_path(it, name)).filter(counts)
            else {
                continue;
            };
            let separator = if json.len() > 1 { "," } else { "" };
            let key = format!("{separator}{}:", serde_json::Value::from(name.as_str()));
            if json.len() + key.len() + json_field.len() < EVENT_FIELDS_BYTES_MAX {
                json.extend([&key, json_field]);
            } else {
                is_truncated = true;
            }
        }
        json.push('}');
        Some(Self { json: json.into(), is_truncated })
    }

    /// Checks the fields of an event from another node.
    pub(super) fn is_valid(&self) -> bool {
        self.json.len() <= EVENT_FIELDS_BYTES_MAX
            && self.json.starts_with('{')
            && serde_json::from_str::<&serde_json::value::RawValue>(&self.json).is_ok()
    }
}

/// Checks a trigger's fields.
pub(super) fn check_names(names: &BTreeSet<String>) -> Result<(), TriggerError> {
    let is_invalid =
        |name: &&String| name.len() > NAME_BYTES_MAX || name.split('.').any(str::is_empty);
    let reason = if names.len() > FIELDS_MAX {
        format!("has {} names; give at most {FIELDS_MAX}", names.len())
    } else if let Some(name) = names.iter().find(is_invalid) {
        format!(
            "has {:?}; give a field of the subject's value, such as speed or attributes.alarm, in at most {NAME_BYTES_MAX} bytes",
            truncate(name, 80)
        )
    } else {
        return Ok(());
    };
    Err(TriggerError::invalid("fields", reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(value: &str, names: &[&str]) -> EventFields {
        let fields =
            EventFields::of(value.as_bytes(), &names.iter().map(|it| (*it).into()).collect())
                .unwrap();
        assert!(fields.is_valid(), "{fields:?}");
        fields
    }

    #[test]
    fn event_has_the_named_fields_that_exist() {
        let value = r#"{"speed":3.50,"a":{"alarm":"sos"},"other":1}"#;
        assert_eq!(
            &*of(value, &["speed", "a.alarm", "absent"]).json,
            r#"{"a.alarm":"sos","speed":3.50}"#
        );
        assert_eq!(&*of("no JSON", &["speed"]).json, "{}");
        assert_eq!(EventFields::of(value.as_bytes(), &BTreeSet::new()), None);
    }

    #[test]
    fn field_beyond_the_limit_is_left_out_and_announced() {
        let value = |len: usize| format!(r#"{{"a":"{}","b":1}}"#, "x".repeat(len));
        let fitting = EVENT_FIELDS_BYTES_MAX - r#"{"a":""}"#.len();
        let whole = of(&value(fitting), &["a"]);
        assert_eq!((whole.json.len(), whole.is_truncated), (EVENT_FIELDS_BYTES_MAX, false));
        let cut = of(&value(fitting + 1), &["a", "b"]);
        assert_eq!((&*cut.json, cut.is_truncated), (r#"{"b":1}"#, true));
    }
}
