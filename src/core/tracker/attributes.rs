//! The further fields of a report, such as `alarm` and `ignition`.

use serde::{Serialize, Serializer};
use serde_json::{Map, Number, Value};

use crate::model::{
    edit::device::{ALARM, ATTRIBUTE_BYTES_MAX, ATTRIBUTES_MAX},
    json::visit_fields,
};

/// Texts, numbers and truth values by name.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Attributes {
    json_fields: Map<String, Value>,
    size_bytes: usize,
    /// Whether a field was dropped at a limit.
    pub is_incomplete: bool,
}

impl Attributes {
    pub fn add_parameter(&mut self, name: &str, text: &str) {
        self.add(name, text.len(), || Some(typed(text.trim())));
    }

    /// Adds the fields of a JSON object that are not `known`. It skips objects and arrays.
    pub fn add_fields(&mut self, object: Option<&str>, known: &[&str]) {
        self.add_fields_if(object.unwrap_or_default(), |name| !known.contains(&name));
    }

    pub fn add_fields_if(&mut self, object: &str, is_wanted: impl Fn(&str) -> bool) {
        visit_fields(object, |json_field| {
            let (name, json) = (json_field.name(), json_field.value);
            if is_wanted(&name) && !json.starts_with(['{', '[']) {
                self.add(&name, json.len(), || serde_json::from_str(json).ok());
            }
        });
    }

    pub fn add_text(&mut self, name: &str, text: Option<&str>) {
        self.add(name, text.map_or(0, str::len), || text.map(Value::from));
    }

    /// `value` is called only if it fits.
    fn add(&mut self, name: &str, value_bytes: usize, value: impl FnOnce() -> Option<Value>) {
        let size_bytes = name.len() + value_bytes;
        let is_alarm = name == ALARM;
        let fits = match is_alarm {
            true => size_bytes <= ATTRIBUTE_BYTES_MAX,
            false => {
                self.json_fields.len() - usize::from(self.has_alarm()) < ATTRIBUTES_MAX
                    && self.size_bytes + size_bytes <= ATTRIBUTE_BYTES_MAX
            }
        };
        self.is_incomplete |= !fits;
        if fits && let Some(value) = value().filter(|it| !it.is_null() && it != "") {
            self.size_bytes += if is_alarm { 0 } else { size_bytes };
            self.json_fields.insert(name.to_owned(), value);
        }
    }

    pub fn has_alarm(&self) -> bool {
        self.json_fields.contains_key(ALARM)
    }

    pub fn without_alarm(&self) -> Self {
        let mut others = self.clone();
        others.json_fields.remove(ALARM);
        others
    }

    /// Returns `None` if there are none.
    pub fn json_fields(&self) -> Option<&Self> {
        Some(self).filter(|it| !it.json_fields.is_empty())
    }
}

/// Returns whether an attribute is one of a hardware tracker's numbered inputs, which matter less than the named ones.
pub fn is_input(name: &str) -> bool {
    name.strip_prefix("io").is_some_and(|number| number.parse::<u32>().is_ok())
}

// The inputs come last, since later reports displace a value's last attributes first.
impl Serialize for Attributes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let part =
            |inputs| self.json_fields.iter().filter(move |(name, _)| is_input(name) == inputs);
        serializer.collect_map(part(false).chain(part(true)))
    }
}

/// A number that JSON would write otherwise, such as `007` or one with 20 digits, stays text.
fn typed(text: &str) -> Value {
    let is_exact = |number: &Number| !number.is_f64() || text.contains('.');
    match text.parse::<bool>() {
        Ok(truth) => truth.into(),
        Err(_) => text.parse().ok().filter(is_exact).map_or_else(|| text.into(), Value::Number),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn parameters_get_their_types_and_nothing_displaces_an_alarm() {
        let read = |form: &str| {
            let mut attributes = Attributes::default();
            for (name, text) in form.split('&').filter_map(|pair| pair.split_once('=')) {
                attributes.add_parameter(name, text);
            }
            attributes
        };
        let typed = read("on=true&t=-4.5&n=12&zip=007&sim=89490200001234567890123&blank=");
        let expected = json!({ "on": true, "t": -4.5, "n": 12, "zip": "007", "sim": "89490200001234567890123" });
        assert_eq!((json!(typed.json_fields()), typed.is_incomplete), (expected, false));
        for (count, is_incomplete) in [(ATTRIBUTES_MAX, false), (ATTRIBUTES_MAX + 1, true)] {
            let many =
                read(&(String::from_iter((0..count).map(|n| format!("io{n}=1&"))) + "alarm=sos"));
            assert_eq!(
                (many.json_fields.len(), many.is_incomplete),
                (ATTRIBUTES_MAX + 1, is_incomplete)
            );
            assert!(many.has_alarm());
        }
        assert!(read(&format!("note={}", "x".repeat(ATTRIBUTE_BYTES_MAX))).is_incomplete);
    }
}
