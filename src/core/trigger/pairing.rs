//! The subjects that the properties of a fence name (trigger rule 17).

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::event_fields::NAME_BYTES_MAX;
use crate::{filter::document, model::object::ObjectId};

/// Maximum size of the properties that are examined.
const PROPERTIES_BYTES_MAX: usize = 64 << 10;

/// Triggers with different `pairBy` share a set of fences, so a fence retains every property that may name subjects.
#[derive(Debug, Default)]
pub(super) struct NamedSubjects(Box<[NamedSubject]>);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct NamedSubject {
    property: Box<str>,
    id: Box<str>,
}

impl NamedSubjects {
    /// Takes the properties of a fence's value that are a text or a list of texts.
    pub fn of(value: &[u8]) -> Self {
        let properties = document(value)
            .filter(|json| json.len() <= PROPERTIES_BYTES_MAX)
            .and_then(|json| serde_json::from_str::<BTreeMap<String, &RawValue>>(json).ok());
        let mut named = Vec::new();
        for (property, json) in
            properties.into_iter().flatten().filter(|(name, _)| name.len() <= NAME_BYTES_MAX)
        {
            let ids = serde_json::from_str(json.get()).unwrap_or_else(|_| vec![json]);
            let ids = ids
                .into_iter()
                .filter_map(|json: &RawValue| serde_json::from_str::<Box<str>>(json.get()).ok());
            let ids = ids.filter(|id| id.len() <= ObjectId::BYTES_MAX);
            named.extend(ids.map(|id| NamedSubject { property: property.as_str().into(), id }));
        }
        named.sort_unstable();
        Self(named.into())
    }

    pub fn contains(&self, property: &str, id: &ObjectId) -> bool {
        let wanted = [property, id.as_str()];
        self.0.binary_search_by(|it| [&*it.property, &*it.id].cmp(&wanted)).is_ok()
    }
}
