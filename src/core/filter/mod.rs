//! Filters on JSON values, in a subset of OGC CQL2 text, and orders by a field.
//!
//! Conditions have the three values of SQL. One on a missing field, or on values of different types, is
//! unknown, and only a filter that is true matches.

mod expression;
mod json;
mod lexer;
mod like;
mod order;
mod parser;
mod scalar;
#[cfg(test)]
mod tests;

use std::{fmt, str::FromStr, sync::Arc};

use serde::{Deserialize, Serialize};
use thiserror::Error;

use self::expression::Expression;
pub use self::{
    json::document,
    order::{Order, Ranking, SORT_KEY_BYTES_MAX, SortKey, Top},
};
use crate::model::{change::WriteRefusal, object::Object};

/// Maximum length of a filter or an order.
pub const FILTER_BYTES_MAX: usize = 4_096;

/// A condition on an object's JSON value, such as `state = 'free' AND load.kg > 100`. Cheap to clone.
///
/// It has comparisons, `AND`, `OR`, `NOT`, `IN`, `BETWEEN`, `LIKE`, `IS NULL`, and the functions `DATE`, `TIMESTAMP`,
/// `CASEI`, `A_CONTAINS` and `A_OVERLAPS`. Of a GeoJSON Feature it tests the properties. A value that is not JSON never matches.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Filter(Arc<(String, Expression)>);

/// Reason why a text is not a filter or an order.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("at column {column}: {reason}")]
#[non_exhaustive]
pub struct FilterError {
    /// The number of the offending character, from 1.
    pub column: usize,
    /// What is wrong there, and how to correct it.
    pub reason: String,
}

impl Filter {
    /// Parses a filter.
    ///
    /// # Errors
    /// Fails on a syntax error, or if the filter is too long, too deep or has too many conditions.
    pub fn parse(text: &str) -> Result<Self, FilterError> {
        let expression = parser::filter(text)?;
        Ok(Self(Arc::new((text.to_owned(), expression))))
    }

    /// Returns the literal for a text, so that it cannot change the meaning of the filter around it.
    pub fn quote(text: &str) -> String {
        format!("'{}'", text.replace('\'', "''"))
    }

    /// Returns the text from which the filter was parsed.
    pub fn as_str(&self) -> &str {
        &self.0.0
    }

    /// Returns whether the filter tests a field of this name, at any depth.
    pub(crate) fn tests(&self, name: &str) -> bool {
        self.0
            .1
            .json_fields
            .iter()
            .any(|json_field| json_field.path.last().is_some_and(|last| **last == *name))
    }

    /// Returns the top-level fields that the filter tests.
    #[doc(hidden)]
    pub fn fields(&self) -> impl Iterator<Item = &str> {
        self.0.1.json_fields.iter().filter_map(|json_field| Some(&**json_field.path.first()?))
    }

    /// Returns why the filter may not mean what its author has intended.
    pub fn hints(&self) -> Vec<String> {
        self.0.1.hints.clone()
    }

    /// Returns whether an object's value matches.
    pub fn matches(&self, value: &[u8]) -> bool {
        document(value).is_some_and(|document| self.0.1.is_true_of(document))
    }

    /// Like [`matches`](Self::matches), but returns `None` if the result is unknown while some of these fields are missing, and no other.
    pub(crate) fn verdict(&self, value: &[u8], awaited: &[&str]) -> Option<bool> {
        document(value).map_or(Some(false), |document| self.0.1.verdict(document, awaited))
    }

    /// Checks the filter as the condition of an operation.
    pub(crate) fn check(&self, current: Option<&Object>) -> Result<(), WriteRefusal> {
        match current.is_some_and(|object| self.matches(&object.value)) {
            true => Ok(()),
            false => Err(WriteRefusal::Unmatched { exists: current.is_some() }),
        }
    }
}

impl PartialEq for Filter {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.as_str() == other.as_str()
    }
}

impl Eq for Filter {}

impl fmt::Debug for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Filter").field(&self.as_str()).finish()
    }
}

impl FromStr for Filter {
    type Err = FilterError;

    fn from_str(text: &str) -> Result<Self, FilterError> {
        Self::parse(text)
    }
}

impl TryFrom<String> for Filter {
    type Error = FilterError;

    fn try_from(text: String) -> Result<Self, FilterError> {
        Self::parse(&text)
    }
}

impl From<Filter> for String {
    fn from(filter: Filter) -> Self {
        filter.as_str().to_owned()
    }
}

/// All that a replica tests of a value.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Criteria {
    /// The client's filter.
    pub filter: Option<Filter>,
    /// Only values that have a key in this order match, and only those that sort before the given key.
    pub cutoff: Option<(Order, Option<SortKey>)>,
}

impl From<Option<Filter>> for Criteria {
    fn from(filter: Option<Filter>) -> Self {
        Self { filter, cutoff: None }
    }
}

impl Criteria {
    /// Returns whether every value matches, also one that is not JSON.
    pub fn is_empty(&self) -> bool {
        self.filter.is_none() && self.cutoff.is_none()
    }

    /// Returns whether a value matches.
    pub fn accepts(&self, value: &[u8]) -> bool {
        self.is_empty() || self.accepts_document(document(value))
    }

    /// Like [`accepts`](Self::accepts), for the value's [`document`].
    pub fn accepts_document(&self, document: Option<&str>) -> bool {
        let Some(document) = document else { return self.is_empty() };
        self.filter.as_ref().is_none_or(|filter| filter.0.1.is_true_of(document))
            && self
                .cutoff
                .as_ref()
                .is_none_or(|(order, key)| order.precedes(document, key.as_ref()))
    }

    /// Returns an upper bound on how often a test reads each byte of a document.
    pub fn passes(&self) -> usize {
        self.filter.as_ref().map_or(0, |filter| filter.0.1.passes())
            + self.cutoff.as_ref().map_or(0, |(order, _)| order.passes())
    }
}
