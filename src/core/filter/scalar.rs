//! The values that a filter compares.

use std::{borrow::Cow, cmp::Ordering};

use unicase::UniCase;

use crate::model::date_time::DateTime;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Scalar<'a> {
    /// JSON's null, or a missing field.
    Null,
    Bool(bool),
    /// A number without a fraction or an exponent, of up to 38 digits.
    Integer(i128),
    /// Any other number. Never NaN.
    Float(f64),
    Text(Cow<'a, str>),
    /// A literal of `DATE` or of `TIMESTAMP`.
    Time(DateTime),
    /// The JSON text of an array.
    Array(&'a str),
    /// An object, or a string that is not Unicode.
    Other,
}

impl<'a> Scalar<'a> {
    /// Reads a valid JSON text.
    pub fn of_json(json: &'a str) -> Self {
        match json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
            Some(text) if !text.contains('\\') => Self::Text(text.into()),
            Some(_) => serde_json::from_str(json).map_or(Self::Other, Self::Text),
            None if json == "null" => Self::Null,
            None if json == "true" || json == "false" => Self::Bool(json == "true"),
            None if json.starts_with('[') => Self::Array(json),
            None => Self::of_number(json),
        }
    }

    /// Applies Unicode's case folding to a text.
    pub fn folded(self) -> Self {
        match self {
            Self::Text(text) => Self::Text(fold(&text).into()),
            other => other,
        }
    }

    pub fn of_number(text: &str) -> Self {
        let float = || text.parse().ok().filter(|it: &f64| !it.is_nan()).map(Self::Float);
        text.parse().ok().map(Self::Integer).or_else(float).unwrap_or(Self::Other)
    }

    pub fn is_number(&self) -> bool {
        matches!(self, Self::Integer(_) | Self::Float(_))
    }

    /// Compares numbers exactly, and texts by their code points. `None` if the types differ.
    pub fn compare(&self, other: &Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Text(a), Self::Text(b)) => Some(a.cmp(b)),
            (Self::Bool(a), Self::Bool(b)) => Some(a.cmp(b)),
            (Self::Integer(a), Self::Integer(b)) => Some(a.cmp(b)),
            (Self::Float(a), Self::Float(b)) => a.partial_cmp(b),
            (Self::Integer(a), Self::Float(b)) => compare_mixed(*a, *b),
            (Self::Float(a), Self::Integer(b)) => compare_mixed(*b, *a).map(Ordering::reverse),
            (Self::Time(a), Self::Time(b)) => Some(compare_times(*a, *b)),
            (Self::Text(a), Self::Time(b)) => Some(compare_times(DateTime::parse(a)?, *b)),
            (Self::Time(_), Self::Text(_)) => other.compare(self).map(Ordering::reverse),
            _ => None,
        }
    }
}

pub(super) fn fold(text: &str) -> String {
    UniCase::unicode(text).to_folded_case()
}

/// A date as the literal stands for its whole day in UTC.
fn compare_times(time: DateTime, literal: DateTime) -> Ordering {
    if literal.has_time { time.nanos.cmp(&literal.nanos) } else { time.day().cmp(&literal.day()) }
}

/// Rounding retains the order, so only an integer that rounds to the float needs a second look.
fn compare_mixed(integer: i128, float: f64) -> Option<Ordering> {
    let exact = || match float >= i128::MAX as f64 {
        true => Ordering::Less,
        false => integer.cmp(&(float as i128)),
    };
    Some((integer as f64).partial_cmp(&float)?.then_with(exact))
}
