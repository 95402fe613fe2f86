//! Finds fields in JSON text without building a tree.

use std::fmt;

use serde::{
    Deserializer,
    de::{SeqAccess, Visitor},
};
use serde_json::value::RawValue;

use crate::model::{
    byte_order_mark,
    json::{json_fields, visit_fields},
};

/// The names of the fields that lead to a value.
pub(super) type Path = Vec<String>;

/// Returns the JSON text that a filter tests: the value, or the properties of a GeoJSON Feature. `None` if
/// the value is not JSON.
pub fn document(value: &[u8]) -> Option<&str> {
    let json = str::from_utf8(byte_order_mark::strip(value).ok()?).ok()?;
    let (mut is_feature, mut has_geometry, mut properties) = (false, false, "null");
    let visited = visit_fields(json, |json_field| match &*json_field.name() {
        "type" => is_feature = json_field.value == r#""Feature""#,
        "geometry" => has_geometry = true,
        "properties" => properties = json_field.value,
        _ => {}
    });
    match visited {
        Some(()) => Some(if is_feature && has_geometry { properties } else { json.trim_ascii() }),
        None => serde_json::from_str(json).ok().map(RawValue::get),
    }
}

/// Returns the JSON text at a path.
pub(super) fn find<'a>(document: &'a str, path: &[String]) -> Option<&'a str> {
    path.iter().try_fold(document, |json, name| {
        let [json_field] = json_fields(json, [name]);
        json_field
    })
}

/// Returns whether the JSON text of some element of an array passes a test.
pub(super) fn has_element(array: &str, test: impl Fn(&str) -> bool) -> Option<bool> {
    serde_json::Deserializer::from_str(array).deserialize_seq(AnyElement(test)).ok()
}

struct AnyElement<F>(F);

impl<'de, F: Fn(&str) -> bool> Visitor<'de> for AnyElement<F> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<bool, A::Error> {
        let mut is_found = false;
        while let Some(element) = elements.next_element::<&RawValue>()? {
            is_found = is_found || self.0(element.get());
        }
        Ok(is_found)
    }
}
