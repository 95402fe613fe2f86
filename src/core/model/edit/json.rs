//! Edits of JSON text. Only the objects and arrays on the way to a change are written anew, so all
//! other fields keep their exact text: no number is rounded, and no order changes.

use std::borrow::Cow;

use indexmap::IndexMap;
pub use serde_json::value::RawValue;

use super::{DEPTH_MAX, EditRefusal, shown};
use crate::model::byte_order_mark;

/// An object's fields. Of several with one name, the last counts.
type Members<'a> = IndexMap<String, Cow<'a, str>>;

/// Validates a document, which may start with a byte order mark. The parser does not recurse.
pub fn parse(text: &[u8]) -> Result<&RawValue, String> {
    let text = byte_order_mark::strip(text).map_err(|error| error.to_string())?;
    serde_json::from_slice(text).map_err(|error| error.to_string())
}

fn is_object(value: &RawValue) -> bool {
    value.get().starts_with('{')
}

/// Splits an object; `None` and any other value count as an empty one.
fn members(value: Option<&RawValue>) -> Result<IndexMap<String, &RawValue>, String> {
    let Some(object) = value.filter(|value| is_object(value)) else { return Ok(IndexMap::new()) };
    serde_json::from_str(object.get()).map_err(|error| error.to_string())
}

fn as_text<'a>(members: &IndexMap<String, &'a RawValue>) -> Members<'a> {
    members.iter().map(|(name, value)| (name.clone(), value.get().into())).collect()
}

fn write_object(members: Members<'_>) -> String {
    let member = |(name, value)| format!("{}:{value}", serde_json::Value::String(name));
    format!("{{{}}}", members.into_iter().map(member).collect::<Vec<_>>().join(","))
}

/// Applies a merge patch that is nested `depth` deep (RFC 7396, section 2).
pub fn patch(target: Option<&RawValue>, patch: &RawValue, depth: usize) -> Result<String, String> {
    if !is_object(patch) {
        return Ok(patch.get().to_owned());
    }
    if depth > DEPTH_MAX {
        return Err(format!("its objects are nested more than {DEPTH_MAX} deep"));
    }
    let (old, changes) = (members(target)?, members(Some(patch))?);
    let is_removal = |change: &RawValue| change.get() == "null";
    let mut new = as_text(&old);
    new.retain(|name, _| changes.get(name).is_none_or(|change| !is_removal(change)));
    for (name, change) in changes.into_iter().filter(|(_, change)| !is_removal(change)) {
        let patched = self::patch(old.get(&name).copied(), change, depth + 1)?;
        new.insert(name, patched.into());
    }
    Ok(write_object(new))
}

/// Replaces the value that the tokens from `depth` on lead to with the integer that `change` makes
/// of it. Missing fields are created. Returns the new text, and that integer.
pub fn update(
    value: Option<&RawValue>,
    (tokens, depth): (&[String], usize),
    change: &dyn Fn(Option<&str>) -> Result<i64, EditRefusal>,
) -> Result<(String, i64), EditRefusal> {
    let Some(token) = tokens.get(depth) else {
        return change(value.map(RawValue::get)).map(|number| (number.to_string(), number));
    };
    let Some(value) = value.filter(|value| !is_object(value)) else {
        let old = members(value).map_err(|reason| EditRefusal::NotJson { reason })?;
        let (text, number) = update(old.get(token).copied(), (tokens, depth + 1), change)?;
        let mut new = as_text(&old);
        new.insert(token.clone(), text.into());
        return Ok((write_object(new), number));
    };
    let elements: Vec<&RawValue> = serde_json::from_str(value.get()).unwrap_or_default();
    // An index has no sign and no leading zero.
    let index = token.parse::<usize>().ok().filter(|index| index.to_string() == *token);
    let Some(element) = index.and_then(|index| elements.get(index)) else {
        let escape = |token: &String| format!("/{}", token.replace('~', "~0").replace('/', "~1"));
        let pointer = tokens.iter().take(depth).map(escape).collect();
        return Err(EditRefusal::NoMember {
            pointer,
            found: shown(value.get()),
            token: shown(token),
        });
    };
    let (text, number) = update(Some(element), (tokens, depth + 1), change)?;
    let texts = elements.iter().enumerate();
    let texts = texts.map(|(at, element)| if Some(at) == index { &text } else { element.get() });
    Ok((format!("[{}]", texts.collect::<Vec<_>>().join(",")), number))
}
