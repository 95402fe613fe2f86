//! Writes a page as JSON. serde would search each name and each version for characters to escape, which takes longer than
//! the query. The derived form exists only for the OpenAPI document, and a test compares the two.

use serde::Serialize;

use super::{PlaceItem, PlacePage};

/// The usual size of an item without a value.
const ITEM_BYTES: usize = 256;

#[inline]
fn put(out: &mut Vec<u8>, before: &str, value: &impl Serialize) {
    out.extend_from_slice(before.as_bytes());
    // Cannot fail: there is no map, and the writer is a `Vec`.
    let _ = serde_json::to_writer(out, value);
}

#[inline]
fn put_some(out: &mut Vec<u8>, before: &str, value: Option<impl Serialize>) {
    if let Some(value) = value {
        put(out, before, &value);
    }
}

impl PlaceItem<'_> {
    fn write(&self, out: &mut Vec<u8>) {
        put(out, r#"{"id":"#, &self.id);
        out.extend_from_slice(br#","version":""#);
        out.extend_from_slice(&self.version.0.ascii());
        put(out, r#"","position":{"x":"#, &self.position.x);
        put(out, r#","y":"#, &self.position.y);
        put_some(out, r#","z":"#, self.position.z);
        out.extend_from_slice(br#"},"positionVersion":""#);
        out.extend_from_slice(&self.position_version.0.ascii());
        out.push(b'"');
        put_some(out, r#","positionTime":"#, self.position_time);
        put_some(out, r#","positionLive":"#, self.position_live.then_some(true));
        put_some(out, r#","distance":"#, self.distance);
        put(out, r#","home":"#, &self.home);
        put_some(out, r#","value":"#, self.value.as_ref());
        put_some(out, r#","sortKey":"#, self.sort_key.as_ref());
        out.push(b'}');
    }
}

impl PlacePage<'_> {
    pub fn write(&self, out: &mut Vec<u8>) {
        out.reserve((self.items.len() + 1) * ITEM_BYTES);
        out.extend_from_slice(br#"{"items":["#);
        for (index, item) in self.items.iter().enumerate() {
            if index > 0 {
                out.push(b',');
            }
            item.write(out);
        }
        put(out, r#"],"next":"#, &self.next);
        put(out, r#","complete":"#, &self.complete);
        put_some(out, r#","count":"#, self.count);
        put(out, r#","groups":"#, &self.groups);
        put(out, r#","directoryAgeMs":"#, &self.directory_age_ms);
        put_some(out, r#","warnings":"#, Some(&self.warnings).filter(|it| !it.is_empty()));
        out.push(b'}');
    }
}

#[cfg(test)]
mod tests {
    use serde_json::value::RawValue;

    use super::{super::AskedGroup, *};
    use crate::rest::objects::object_json::{AsText, Base64, PointJson};
    use nomad_core::model::object::Version;

    #[test]
    fn page_has_the_text_of_its_documented_form_with_and_without_each_optional_field() {
        for is_full in [false, true] {
            let item = |number| PlaceItem {
                id: "a \"b\" \\ é",
                version: AsText(Version { time: number, node: u64::MAX }),
                position: PointJson { x: 1e-9, y: -2.0, z: is_full.then_some(0.5) },
                position_version: AsText(Version { time: 7, node: number }),
                position_time: is_full.then_some(8),
                position_live: is_full,
                distance: is_full.then_some(3.25),
                home: "group",
                value: is_full.then_some(Base64(b"value")),
                sort_key: RawValue::from_string("[1]".into()).ok().filter(|_| is_full),
            };
            let page = PlacePage {
                items: (0..3).map(item).collect(),
                next: is_full.then(|| "cursor".into()),
                complete: is_full,
                count: is_full.then_some(3),
                groups: vec![AskedGroup { name: "group", state: "answered" }],
                directory_age_ms: 9,
                warnings: Vec::from_iter(is_full.then(|| "a \"warning\"".into())),
            };
            let mut out = Vec::new();
            page.write(&mut out);
            assert_eq!(String::from_utf8(out).unwrap(), serde_json::to_string(&page).unwrap());
        }
    }
}
