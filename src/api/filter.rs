//! The fields `where` and `orderBy`, as REST and gRPC requests give them. An empty one counts as absent.

use std::str::FromStr;

use crate::error::ApiError;
use nomad_core::filter::{Filter, FilterError, Order};

pub fn condition(text: &str) -> Result<Option<Filter>, ApiError> {
    parse("where", text)
}

/// Parses the condition of an operation. An empty one is refused, since the operation would be unconditional.
pub fn value_condition(field: &'static str, text: &str) -> Result<Filter, ApiError> {
    let empty =
        || format!("{field} is empty; give a condition on the value, such as state = 'free'");
    parse(field, text)?.ok_or_else(|| ApiError::invalid(field, empty()))
}

/// `cursor` is the request's, with the name of its field.
pub fn order(
    text: &str,
    (field, has_cursor): (&'static str, bool),
) -> Result<Option<Order>, ApiError> {
    let order = parse("orderBy", text)?;
    if order.is_some() && has_cursor {
        let detail = format!(
            "orderBy returns a single page; omit {field}, and raise the limit or narrow where"
        );
        return Err(ApiError::invalid(field, detail));
    }
    Ok(order)
}

/// An error names `field`.
pub fn parse<T: FromStr<Err = FilterError>>(
    field: &'static str,
    text: &str,
) -> Result<Option<T>, ApiError> {
    let parsed = (!text.is_empty()).then(|| text.parse()).transpose();
    parsed.map_err(|error| ApiError::invalid(field, format!("{field} is invalid {error}")))
}
