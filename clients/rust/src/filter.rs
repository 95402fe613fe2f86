//! Values in the text of a filter.

use serde_json::Value;

use crate::Error;

/// Replaces each `?` of a filter with a value, so that a user's text stays text. A `?` in quotes stays.
///
/// A value is a string, a number, a boolean, or for `IN ?` an array of those.
///
/// ```
/// # use serde_json::json;
/// let filter = nomad_client::bind("name = ? AND kind IN ?", &[json!("O'Neil"), json!([1, 2])])?;
/// assert_eq!(filter, "name = 'O''Neil' AND kind IN (1, 2)");
/// # Ok::<(), nomad_client::Error>(())
/// ```
///
/// # Errors
/// [`Error::Invalid`] if a value has another type, or the number of values is wrong.
pub fn bind(filter: &str, values: &[Value]) -> Result<String, Error> {
    let (mut text, mut quote, mut count) = (String::new(), None, 0);
    for character in filter.chars() {
        match (character, quote) {
            ('?', None) => {
                text += &values.get(count).map(literal).transpose()?.unwrap_or_default();
                count += 1;
                continue;
            }
            ('\'' | '"', None) => quote = Some(character),
            _ => quote = quote.filter(|open| *open != character),
        }
        text.push(character);
    }
    let given = values.len();
    let mismatch =
        || Error::invalid(format!("the filter has {count} placeholders, but {given} values"));
    (count == given).then_some(text).ok_or_else(mismatch)
}

fn literal(value: &Value) -> Result<String, Error> {
    match value {
        Value::String(text) => Ok(format!("'{}'", text.replace('\'', "''"))),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        Value::Array(items) if !items.is_empty() && !items.iter().any(Value::is_array) => Ok(
            format!("({})", items.iter().map(literal).collect::<Result<Vec<_>, _>>()?.join(", ")),
        ),
        _ => Err(Error::invalid(format!(
            "{:.80} is not a string, a number, a boolean or a list of those",
            value.to_string()
        ))),
    }
}
