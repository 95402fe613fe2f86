//! The patch of a device's report. Its attributes stay until they are reported again, but its alarm does not (trigger rule 20).

use std::sync::Arc;

use super::{
    Edit, ValueEdit,
    json::{Field, fields_of, read_changes, write_object},
};
use crate::model::{change::Condition, json::json_fields};

/// Maximum number of attributes, and size of their names and values.
pub const ATTRIBUTES_MAX: usize = 32;
pub const ATTRIBUTE_BYTES_MAX: usize = 1_024;
/// This attribute does not count towards the limits, so that no others displace it.
pub const ALARM: &str = "alarm";

/// The alarm of a report.
pub(crate) struct Alarm<'a> {
    attributes: &'a Arc<str>,
    json: &'a str,
    max_bytes: u64,
}

fn alarm_in<'a>(document: &'a [u8], attributes: &str) -> Option<&'a str> {
    // Few reports have one.
    let document = str::from_utf8(document).ok().filter(|it| it.contains(ALARM))?;
    let [attributes] = json_fields(document, [attributes]);
    let [alarm] = json_fields(attributes?, [ALARM]);
    alarm
}

impl Edit {
    pub(crate) fn alarm(&self) -> Option<Alarm<'_>> {
        let ValueEdit::DevicePatch { attributes, patch } = &self.value else { return None };
        Some(Alarm { attributes, json: alarm_in(patch, attributes)?, max_bytes: self.max_bytes })
    }
}

impl Alarm<'_> {
    fn edit(&self, patch: String) -> Edit {
        let attributes = Arc::clone(self.attributes);
        let value = ValueEdit::DevicePatch { attributes, patch: patch.into() };
        Edit { max_bytes: self.max_bytes, ..Edit::new(value, None, Condition::Any) }
    }

    /// Returns the edit that removes a value's earlier alarm, if it has one.
    pub fn clearing(&self, value: &[u8]) -> Option<Edit> {
        alarm_in(value, self.attributes).map(|_| self.edit("{}".into()))
    }

    /// Returns the edit that sets this alarm alone.
    pub fn raising(&self) -> Edit {
        let key = serde_json::Value::from(&**self.attributes);
        self.edit(format!(r#"{{{key}:{{"{ALARM}":{}}}}}"#, self.json))
    }
}

/// Appends a value after a device's patch.
pub(super) fn patch(
    out: &mut String,
    target: Option<&str>,
    attributes: &str,
    patch: &str,
) -> Result<(), String> {
    let mut merged = String::new();
    let mut fields = fields_of(target)?;
    read_changes(&mut fields, patch)?;
    if let Some(field) = fields.get_mut(attributes).filter(|it| !it.is_removed()) {
        merge_attributes(&mut merged, field)?;
        field.change = (merged == "{}").then_some("null");
        field.value = Some(&merged);
    }
    write_object(out, fields.values(), 1)
}

/// The report's attributes come first. Of the stored ones, those stay that still fit.
fn merge_attributes(out: &mut String, attributes: &Field<'_>) -> Result<(), String> {
    let mut fields = fields_of(attributes.value)?;
    fields.shift_remove(ALARM);
    read_changes(&mut fields, attributes.change.unwrap_or("{}"))?;
    let (mut count, mut size_bytes) = (0, 0);
    for (name, field) in fields.iter().filter(|(name, _)| *name != ALARM) {
        count += usize::from(field.change.is_some());
        size_bytes += field.change.map_or(0, |json| name.len() + json.len());
    }
    fields.retain(|name, field| {
        let Some(stored) = field.value.filter(|_| field.change.is_none()) else { return true };
        let grown_bytes = size_bytes + name.len() + stored.len();
        let fits = count < ATTRIBUTES_MAX && grown_bytes <= ATTRIBUTE_BYTES_MAX;
        if fits {
            count += 1;
            size_bytes = grown_bytes;
        }
        fits
    });
    write_object(out, fields.values(), 2)
}

#[cfg(test)]
mod tests {
    use serde_json::{Map, Value, json};

    use super::*;

    fn patched(value: &Value, change: &Value) -> Value {
        let mut out = String::new();
        patch(&mut out, Some(&value.to_string()), "a", &change.to_string()).unwrap();
        serde_json::from_str(&out).unwrap()
    }

    #[test]
    fn attributes_stay_and_an_alarm_does_not() {
        let stored = json!({ "a": { "alarm": "sos", "ignition": true }, "speed": 3 });
        for (change, expected) in [
            (json!({}), json!({ "a": { "ignition": true }, "speed": 3 })),
            (
                json!({ "a": { "sat": 9 }, "speed": null }),
                json!({ "a": { "ignition": true, "sat": 9 } }),
            ),
            (
                json!({ "a": { "alarm": 1, "ignition": null } }),
                json!({ "a": { "alarm": 1 }, "speed": 3 }),
            ),
            (json!({ "a": null }), json!({ "speed": 3 })),
        ] {
            assert_eq!(patched(&stored, &change), expected, "{change}");
        }
        assert_eq!(patched(&json!({ "a": { "alarm": "sos" } }), &json!({})), json!({}));
    }

    #[test]
    fn reported_attributes_displace_stored_ones_at_each_limit() {
        let numbered = |numbers: std::ops::Range<usize>| json!({ "a": Map::from_iter(numbers.map(|n| (format!("io{n:02}"), n.into()))) });
        assert_eq!(patched(&numbered(0..20), &numbered(20..32)), numbered(0..32));
        let mut expected = numbered(0..33);
        expected["a"].as_object_mut().unwrap().remove("io19");
        assert_eq!(patched(&numbered(0..20), &numbered(20..33)), expected);

        let text = |len: usize| "x".repeat(len);
        let stored = json!({ "a": { "b": text(500), "c": 1 } });
        for (len, names) in [(516, "alarm b c d"), (518, "alarm b d"), (519, "alarm c d")] {
            let merged = patched(&stored, &json!({ "a": { "d": text(len), "alarm": text(900) } }));
            let mut found = Vec::from_iter(merged["a"].as_object().unwrap().keys().cloned());
            found.sort();
            assert_eq!(found.join(" "), names);
        }
    }
}
