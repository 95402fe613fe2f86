//! The prefixes under which segments are stored, for scans that seek past them.

use std::{collections::BTreeSet, sync::Arc};

use crate::model::object::ObjectId;

/// Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SegmentPrefixes(Arc<BTreeSet<String>>);

impl<T: Into<String>> FromIterator<T> for SegmentPrefixes {
    fn from_iter<I: IntoIterator<Item = T>>(prefixes: I) -> Self {
        Self(Arc::new(prefixes.into_iter().map(Into::into).collect()))
    }
}

impl SegmentPrefixes {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &String> {
        self.0.iter()
    }

    pub fn contains(&self, prefix: &str) -> bool {
        self.0.contains(prefix)
    }

    /// Returns the prefix under which an id lies.
    pub fn find(&self, id: &str) -> Option<&str> {
        self.iter().map(String::as_str).find(|prefix| id.starts_with(prefix))
    }

    pub fn covers(&self, id: &ObjectId) -> bool {
        self.find(id.as_str()).is_some()
    }

    /// Advances an exclusive cursor past the segments among which it lies. Any other cursor is returned unchanged.
    pub fn skip(&self, after: ObjectId) -> ObjectId {
        let end = self.find(after.as_str()).map(|prefix| format!("{prefix}{}", char::MAX));
        end.and_then(|end| ObjectId::parse(&end).ok()).filter(|end| *end > after).unwrap_or(after)
    }
}
