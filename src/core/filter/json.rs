//! Finds members in JSON text without building a tree.

use std::fmt;

use serde::{
    Deserializer,
    de::{DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor},
};
use serde_json::value::RawValue;

use crate::model::byte_order_mark;

/// The names of the members that lead to a value.
pub(super) type Path = Vec<String>;

/// Returns the JSON text that a filter tests: the value, or the properties of a GeoJSON Feature. `None` if
/// the value is not JSON.
pub fn document(value: &[u8]) -> Option<&str> {
    let json: &RawValue = serde_json::from_slice(byte_order_mark::strip(value).ok()?).ok()?;
    Some(match members(json.get(), ["type", "geometry", "properties"]) {
        [Some(r#""Feature""#), Some(_), properties] => properties.unwrap_or("null"),
        _ => json.get(),
    })
}

/// Returns the JSON text at a path.
pub(super) fn find<'a>(document: &'a str, path: &[String]) -> Option<&'a str> {
    path.iter().try_fold(document, |json, name| {
        let [member] = members(json, [name]);
        member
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

/// Returns the named members of an object. Of several with one name, the last counts, as in an edit.
fn members<'a, const N: usize>(json: &'a str, names: [&str; N]) -> [Option<&'a str>; N] {
    let read = || serde_json::Deserializer::from_str(json).deserialize_map(Members(names)).ok();
    json.starts_with('{').then(read).flatten().unwrap_or([None; N])
}

struct Members<'n, const N: usize>([&'n str; N]);

impl<'de, const N: usize> Visitor<'de> for Members<'_, N> {
    type Value = [Option<&'de str>; N];

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut found = [None; N];
        while let Some(index) = map.next_key_seed(NameIndex(&self.0))? {
            match index.and_then(|index| found.get_mut(index)) {
                Some(member) => *member = Some(map.next_value::<&RawValue>()?.get()),
                None => map.next_value().map(|IgnoredAny| ())?,
            }
        }
        Ok(found)
    }
}

/// Looks a member's name up. It is read as bytes, because it may have half of a surrogate pair.
struct NameIndex<'n>(&'n [&'n str]);

impl<'de> DeserializeSeed<'de> for NameIndex<'_> {
    type Value = Option<usize>;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Self::Value, D::Error> {
        from.deserialize_bytes(self)
    }
}

impl Visitor<'_> for NameIndex<'_> {
    type Value = Option<usize>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name")
    }

    fn visit_bytes<E>(self, name: &[u8]) -> Result<Self::Value, E> {
        Ok(self.0.iter().position(|wanted| wanted.as_bytes() == name))
    }
}
