//! Edits of JSON text. Only the objects and arrays on the way to a change are written anew, so all
//! other fields keep their exact text: no number is rounded, and no order changes.

use std::borrow::Cow;

use indexmap::IndexMap;
use serde_json::value::RawValue;

use super::{DEPTH_MAX, EditRefusal, shown};
use crate::model::{
    byte_order_mark,
    json::{JsonField, trim_start, visit_fields},
};

/// An object's fields by name. Of several with one name, the last counts.
pub type Fields<'a> = IndexMap<Cow<'a, str>, Field<'a>, foldhash::fast::RandomState>;

pub struct Field<'a> {
    key: &'a str,
    pub value: Option<&'a str>,
    /// What a patch has for the field.
    pub change: Option<&'a str>,
}

impl Field<'_> {
    pub fn is_removed(&self) -> bool {
        self.change == Some("null")
    }
}

fn validate(json: &[u8]) -> Result<&str, String> {
    serde_json::from_slice(json).map(RawValue::get).map_err(|error| error.to_string())
}

/// Returns the text of a document, which may start with a byte order mark. An object is validated only when its fields
/// are read. The parser does not recurse.
pub fn document(bytes: &[u8]) -> Result<&str, String> {
    let bytes = byte_order_mark::strip(bytes).map_err(|error| error.to_string())?;
    let object = str::from_utf8(bytes).ok().filter(|text| is_object(text));
    object.map_or_else(|| validate(bytes), Ok)
}

fn is_object(json: &str) -> bool {
    trim_start(json).starts_with('{')
}

fn read<'a>(object: &'a str, visit: impl FnMut(JsonField<'a>)) -> Result<(), String> {
    visit_fields(object, visit).ok_or_else(|| validate(object.as_bytes()).err().unwrap_or_default())
}

fn field<'f, 'a>(fields: &'f mut Fields<'a>, json_field: JsonField<'a>) -> &'f mut Field<'a> {
    fields.entry(json_field.name()).or_insert(Field {
        key: json_field.key,
        value: None,
        change: None,
    })
}

/// Splits an object; `None` and any other value count as an empty one.
pub fn fields_of(json: Option<&str>) -> Result<Fields<'_>, String> {
    let mut fields = Fields::with_capacity_and_hasher(14, Default::default());
    if let Some(object) = json.filter(|json| is_object(json)) {
        read(object, |json_field| field(&mut fields, json_field).value = Some(json_field.value))?;
    }
    Ok(fields)
}

pub fn read_changes<'a>(fields: &mut Fields<'a>, patch: &'a str) -> Result<(), String> {
    read(patch, |json_field| field(fields, json_field).change = Some(json_field.value))
}

fn check_depth(depth: usize) -> Result<(), String> {
    let too_deep = || format!("its objects are nested more than {DEPTH_MAX} deep");
    (depth <= DEPTH_MAX).then_some(()).ok_or_else(too_deep)
}

/// Checks that [`patch`] accepts a patch.
pub fn check_patch(patch: &str, depth: usize) -> Result<(), String> {
    if !is_object(patch) {
        return Ok(());
    }
    let mut checked = check_depth(depth);
    read(patch, |json_field| {
        if checked.is_ok() {
            checked = check_patch(json_field.value, depth + 1);
        }
    })?;
    checked
}

/// Appends the result of a merge patch that is nested `depth` deep (RFC 7396, section 2).
pub fn patch(
    out: &mut String,
    target: Option<&str>,
    patch: &str,
    depth: usize,
) -> Result<(), String> {
    let mut fields = fields_of(target)?;
    if !is_object(patch) {
        out.push_str(patch);
        return Ok(());
    }
    check_depth(depth)?;
    read_changes(&mut fields, patch)?;
    write_object(out, fields.values(), depth)
}

pub fn write_object<'f, 'a: 'f>(
    out: &mut String,
    fields: impl Iterator<Item = &'f Field<'a>>,
    depth: usize,
) -> Result<(), String> {
    out.push('{');
    for (index, &Field { key, value, change }) in fields.filter(|it| !it.is_removed()).enumerate() {
        if index > 0 {
            out.push(',');
        }
        out.push_str(key);
        out.push(':');
        match change {
            Some(change) if is_object(change) => patch(out, value, change, depth + 1)?,
            _ => out.push_str(change.or(value).unwrap_or_default()),
        }
    }
    out.push('}');
    Ok(())
}

/// Replaces the value that the tokens from `depth` on lead to with the integer that `change` makes
/// of it. Missing fields are created. Returns the new text, and that integer.
pub fn update(
    value: Option<&str>,
    (tokens, depth): (&[String], usize),
    change: &dyn Fn(Option<&str>) -> Result<i64, EditRefusal>,
) -> Result<(String, i64), EditRefusal> {
    let Some(token) = tokens.get(depth) else {
        return change(value).map(|number| (number.to_string(), number));
    };
    let Some(value) = value.filter(|value| !is_object(value)) else {
        let not_json = |reason| EditRefusal::NotJson { reason };
        let (key, text, number);
        let mut fields = fields_of(value).map_err(not_json)?;
        let old = fields.get(token.as_str()).and_then(|field| field.value);
        (text, number) = update(old, (tokens, depth + 1), change)?;
        key = serde_json::Value::from(token.as_str()).to_string();
        field(&mut fields, JsonField { key: &key, value: &text }).value = Some(&text);
        let mut out = String::new();
        write_object(&mut out, fields.values(), depth).map_err(not_json)?;
        return Ok((out, number));
    };
    let elements: Vec<&RawValue> = serde_json::from_str(value).unwrap_or_default();
    // An index has no sign and no leading zero.
    let index = token.parse::<usize>().ok().filter(|index| index.to_string() == *token);
    let Some(element) = index.and_then(|index| elements.get(index)) else {
        let escape = |token: &String| format!("/{}", token.replace('~', "~0").replace('/', "~1"));
        let pointer = tokens.iter().take(depth).map(escape).collect();
        return Err(EditRefusal::NoField { pointer, found: shown(value), token: shown(token) });
    };
    let (text, number) = update(Some(element.get()), (tokens, depth + 1), change)?;
    let texts = elements.iter().enumerate();
    let texts = texts.map(|(at, element)| if Some(at) == index { &text } else { element.get() });
    Ok((format!("[{}]", texts.collect::<Vec<_>>().join(",")), number))
}
