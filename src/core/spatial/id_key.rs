//! A sort key for ids. Their texts are scattered in memory, so a comparison of two ids is mostly two cache misses.

use crate::model::object::ObjectId;

/// Sorts like its id, among ids with the same prefix.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct IdKey<'a> {
    /// The first 16 bytes after the prefix, padded with zeros. They decide most comparisons.
    head: u128,
    pub id: &'a ObjectId,
}

impl<'a> IdKey<'a> {
    pub fn new(id: &'a ObjectId, prefix: &str) -> Self {
        let mut head = [0; 16];
        let rest = id.as_str().as_bytes().get(prefix.len()..).unwrap_or_default();
        head.iter_mut().zip(rest).for_each(|(to, from)| *to = *from);
        Self { head: u128::from_be_bytes(head), id }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_like_ids_wherever_those_differ() {
        let texts = (0..24).flat_map(|length| {
            ["", " ", "z", "é"].map(|end| format!("v:{}{end}", "m".repeat(length)))
        });
        let ids: Vec<ObjectId> = texts.map(|text| text.parse().unwrap()).collect();
        for prefix in ["", "v:"] {
            for a in &ids {
                for b in &ids {
                    assert_eq!(
                        IdKey::new(a, prefix).cmp(&IdKey::new(b, prefix)),
                        a.cmp(b),
                        "{a}, {b}"
                    );
                }
            }
        }
    }
}
