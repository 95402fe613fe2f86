//! Orders by a field of the JSON value, and the selection of the first objects in such an order.

use std::{cmp::Ordering, fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use super::{
    Criteria, Filter, FilterError,
    json::{self, Path},
    parser,
    scalar::Scalar,
};

/// Maximum length of a sort key, as JSON.
pub const SORT_KEY_BYTES_MAX: usize = 1_024;

/// An order by a field: `score` ascends, `score DESC` and `-score` descend.
///
/// Numbers come before texts in either direction, and ties are broken by id. An object whose field is
/// neither, or has more than 1,024 bytes, is left out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    path: Path,
    is_descending: bool,
}

/// The number or text by which an object is sorted. It is displayed as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SortKey(String);

impl SortKey {
    /// Returns the key as it is written in the value.
    pub fn as_json(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for SortKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for Order {
    type Err = FilterError;

    fn from_str(text: &str) -> Result<Self, FilterError> {
        parser::order(text).map(|(path, is_descending)| Self { path, is_descending })
    }
}

impl Order {
    fn key<'a>(&self, document: &'a str) -> Option<&'a str> {
        json::find(document, &self.path).filter(|json| {
            json.len() <= SORT_KEY_BYTES_MAX
                && matches!(
                    Scalar::of_json(json),
                    Scalar::Integer(_) | Scalar::Float(_) | Scalar::Text(_)
                )
        })
    }

    fn compare(&self, a: &str, b: &str) -> Ordering {
        let (a, b) = (Scalar::of_json(a), Scalar::of_json(b));
        match a.compare(&b) {
            Some(ordering) if self.is_descending => ordering.reverse(),
            Some(ordering) => ordering,
            None => b.is_number().cmp(&a.is_number()),
        }
    }

    /// Returns whether a document has a key, and that sorts before `other`.
    pub(super) fn precedes(&self, document: &str, other: Option<&SortKey>) -> bool {
        self.key(document)
            .is_some_and(|key| other.is_none_or(|it| self.compare(key, &it.0).is_lt()))
    }

    pub(super) fn passes(&self) -> usize {
        self.path.len()
    }
}

/// The first objects in an [`Order`].
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Top<T> {
    /// The objects, each with its key.
    pub items: Vec<(SortKey, T)>,
    /// Whether all objects were examined. If not, these are the first of those that were.
    pub is_complete: bool,
}

impl<T> Top<T> {
    #[doc(hidden)]
    pub fn new(items: Vec<(SortKey, T)>, is_complete: bool) -> Self {
        Self { items, is_complete }
    }
}

/// Collects a [`Top`] from objects that come in the order of their ids, so that the earlier one wins a tie.
#[derive(Debug)]
pub struct Ranking<T> {
    filter: Option<Filter>,
    order: Order,
    limit: usize,
    items: Vec<(SortKey, T)>,
}

impl<T> Ranking<T> {
    /// Starts a ranking of at most `limit` objects that match a filter.
    pub fn new(filter: Option<Filter>, order: Order, limit: usize) -> Self {
        Self { filter, order, limit, items: Vec::new() }
    }

    /// Returns what an object must meet to enter the ranking now.
    pub fn criteria(&self) -> Criteria {
        let last = self.items.last().filter(|_| self.items.len() >= self.limit);
        let cutoff = Some((self.order.clone(), last.map(|(key, _)| key.clone())));
        Criteria { filter: self.filter.clone(), cutoff }
    }

    /// Adds an object, if its value qualifies.
    pub fn add(&mut self, value: &[u8], item: T) {
        let is_match =
            |document: &&str| self.filter.as_ref().is_none_or(|it| it.0.1.is_true_of(document));
        let Some(key) = json::document(value).filter(is_match).and_then(|it| self.order.key(it))
        else {
            return;
        };
        let at = self.items.partition_point(|(other, _)| self.order.compare(&other.0, key).is_le());
        self.items.insert(at, (SortKey(key.to_owned()), item));
        self.items.truncate(self.limit);
    }

    /// Returns the result.
    pub fn finish(self, is_complete: bool) -> Top<T> {
        Top { items: self.items, is_complete }
    }
}
