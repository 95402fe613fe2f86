//! Finds the members of a JSON object without building a tree, which can take a hundred times the size of the text.

use std::fmt;

use serde::{
    Deserializer,
    de::{DeserializeSeed, IgnoredAny, MapAccess, Visitor},
};
use serde_json::value::RawValue;

/// Returns the named members of an object. Of several with one name, the last counts, as in an edit.
pub fn members<'a, const N: usize>(json: &'a str, names: [&str; N]) -> [Option<&'a str>; N] {
    let mut found = [None; N];
    find_members(json, &names, &mut found);
    found
}

/// Like [`members`], for any number of names. `found` has an element for each name.
pub fn find_members<'a>(json: &'a str, names: &[&str], found: &mut [Option<&'a str>]) {
    let mut deserializer = serde_json::Deserializer::from_str(json);
    if !json.starts_with('{') || deserializer.deserialize_map(Members { names, found }).is_err() {
        found.fill(None);
    }
}

struct Members<'s, 'de> {
    names: &'s [&'s str],
    found: &'s mut [Option<&'de str>],
}

impl<'de> Visitor<'de> for Members<'_, 'de> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let Self { names, found } = self;
        while let Some(index) = map.next_key_seed(NameIndex(names))? {
            match index.and_then(|index| found.get_mut(index)) {
                Some(member) => *member = Some(map.next_value::<&RawValue>()?.get()),
                None => map.next_value().map(|IgnoredAny| ())?,
            }
        }
        Ok(())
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
