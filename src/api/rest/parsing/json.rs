//! Parser for untrusted JSON request bodies, which are mostly objects of scalars.
//!
//! Fields retain their original form, so that an error can name the field and its value. Nested
//! arrays and objects are skipped, except a position and a condition, so that memory stays in proportion to the body.

use std::{borrow::Cow, fmt};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, Error as _, IgnoredAny, MapAccess, SeqAccess,
    Visitor,
};
use serde_json::value::RawValue;

use crate::error::ApiError;
use nomad_core::model::date_time::parse_unix_ms;
use nomad_core::model::{byte_order_mark, time::UnixMs, truncate};

/// Maximum fields of an object, known or not.
const JSON_FIELDS_MAX: usize = 64;

/// Maximum array elements that are parsed.
const ITEMS_MAX: usize = 10_000;

/// Maximum characters of an invalid value that an error quotes.
const SHOWN_CHARS_MAX: usize = 100;

/// 2^53, up to which an `f64` represents every integer exactly.
const EXACT_INTEGER_MAX: f64 = 9_007_199_254_740_992.0;

/// The field whose text is retained, so that a merge patch keeps its exact numbers and its arrays.
const RAW_FIELD: &str = "patch";

/// The only fields whose own fields are retained.
const OBJECT_FIELDS: [&str; 2] = ["position", "near"];

/// A JSON value in its original form.
#[derive(Debug, Clone, PartialEq)]
enum JsonValue<'a> {
    Null,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Text(Cow<'a, str>),
    Array,
    SkippedObject,
    /// One of the top-level fields [`OBJECT_FIELDS`].
    Object(JsonFields<'a>),
    /// The text of a top-level field [`RAW_FIELD`].
    Raw(&'a str),
}

/// The fields of a JSON object.
#[derive(Debug, Clone, PartialEq)]
pub struct JsonFields<'a>(Vec<(Cow<'a, str>, JsonValue<'a>)>);

impl<'a> JsonFields<'a> {
    /// Parses a body that must be exactly one JSON object.
    pub fn read(body: &'a [u8]) -> Result<Self, ApiError> {
        if body.is_empty() {
            return Err(ApiError::invalid("body", "the body is empty; send a JSON object"));
        }
        serde_json::from_slice(body).map_err(|error| {
            ApiError::invalid("body", format!("the body is not a valid JSON object: {error}"))
        })
    }

    /// Returns a field; `null` counts as absent.
    fn get(&self, name: &str) -> Option<&JsonValue<'a>> {
        let found = self.0.iter().find(|(key, _)| key == name).map(|(_, given)| given);
        found.filter(|given| **given != JsonValue::Null)
    }

    /// Refuses a field that plainly means one of the `known` ones, and returns a warning for each
    /// other unknown field.
    pub fn check_names(&self, known: &[&'static str]) -> Result<Vec<String>, ApiError> {
        let plain = |name: &str| name.replace(['_', '-'], "").to_ascii_lowercase();
        let check = |name: &str| {
            let given = plain(name);
            let is_axis = ["x", "y", "z"].contains(&&*given);
            let meant = known.iter().find(|it| plain(it) == given || is_axis && **it == "position");
            let name = shorten(name);
            let Some(meant) = meant else {
                return Ok(format!("the field {name:?} is unknown and was ignored"));
            };
            let detail = format!("there is no field {name:?} here; did you mean {meant}?");
            Err(ApiError::invalid(meant, detail))
        };
        let names = self.0.iter().map(|(name, _)| &**name);
        names.filter(|name| !known.contains(name)).map(check).collect()
    }

    /// Refuses any field but the `known` ones.
    pub fn refuse_unknown(&self, known: &[&'static str]) -> Result<(), ApiError> {
        let mut names = self.0.iter().map(|(name, _)| &**name);
        let Some(name) = names.find(|name| !known.contains(name)) else { return Ok(()) };
        let (name, known) = (shorten(name), known.join(", "));
        let detail = format!("there is no field {name:?} here; there are {known}");
        Err(ApiError::invalid("body", detail))
    }

    /// Returns a string field, if present.
    pub fn text(&self, name: &'static str) -> Result<Option<&str>, ApiError> {
        match self.get(name) {
            None => Ok(None),
            Some(JsonValue::Text(text)) => Ok(Some(text)),
            Some(other) => Err(refuse(name, other, "must be a string")),
        }
    }

    /// Like [`text`](Self::text), as a copy.
    pub fn string(&self, name: &'static str) -> Result<Option<String>, ApiError> {
        Ok(self.text(name)?.map(str::to_owned))
    }

    /// Returns a boolean field, if present.
    pub fn flag(&self, name: &'static str) -> Result<Option<bool>, ApiError> {
        match self.get(name) {
            None => Ok(None),
            Some(JsonValue::Bool(flag)) => Ok(Some(*flag)),
            Some(other) => Err(refuse(name, other, "must be true or false")),
        }
    }

    /// Returns an `i64` field given as a number, if present.
    pub fn number(&self, name: &'static str) -> Result<Option<i64>, ApiError> {
        match self.get(name) {
            Some(text @ JsonValue::Text(_)) => Err(refuse(name, text, "must be a number")),
            _ => self.integer(name),
        }
    }

    /// Returns an `i64` field given as a number or a decimal string, if present.
    pub fn integer(&self, name: &'static str) -> Result<Option<i64>, ApiError> {
        let Some(given) = self.get(name) else { return Ok(None) };
        let integer = match given {
            JsonValue::Signed(number) => Some(*number),
            JsonValue::Unsigned(number) => i64::try_from(*number).ok(),
            JsonValue::Float(number)
                if number.fract() == 0.0 && number.abs() <= EXACT_INTEGER_MAX =>
            {
                Some(*number as i64)
            }
            JsonValue::Text(text) => decimal(text),
            _ => None,
        };
        let range = "must be an integer from 0 to 9223372036854775807, as a number or as a string of digits";
        integer.map(Some).ok_or_else(|| refuse(name, given, range))
    }

    /// Like [`integer`](Self::integer), for a field that may be negative and must be exact.
    pub fn signed(&self, name: &'static str) -> Result<Option<i64>, ApiError> {
        let Some(given) = self.get(name) else { return Ok(None) };
        let is_rounded = matches!(given, JsonValue::Float(it) if it.abs() >= EXACT_INTEGER_MAX);
        let integer = self.integer(name).ok().flatten().filter(|_| !is_rounded);
        let range = "must be a signed integer of 64 bits, as digits or as a string of digits";
        integer.map(Some).ok_or_else(|| refuse(name, given, range))
    }

    /// Returns a non-negative integer field, such as a Unix time; 0 if absent.
    pub fn unsigned(&self, name: &'static str) -> Result<u64, ApiError> {
        match self.integer(name)?.unwrap_or_default() {
            number @ 0.. => Ok(number.unsigned_abs()),
            number => {
                let detail = format!("{name} is {number}, but must not be negative");
                Err(ApiError::invalid(name, detail))
            }
        }
    }

    /// Returns a time in Unix milliseconds or in RFC 3339, if present.
    pub fn instant(&self, name: &'static str) -> Result<Option<UnixMs>, ApiError> {
        let Some(given) = self.get(name) else { return Ok(None) };
        let time = match given {
            JsonValue::Text(text) => parse_unix_ms(text),
            JsonValue::Unsigned(ms) => Some(UnixMs(*ms)),
            JsonValue::Float(ms) if *ms >= 0.0 => Some(UnixMs(*ms as u64)),
            _ => None,
        };
        let form = "must be Unix milliseconds, or a time with Z or an offset, such as \"2026-05-17T09:30:00Z\"";
        time.map(Some).ok_or_else(|| refuse(name, given, form))
    }

    /// Returns a numeric field, if present.
    pub fn float(&self, name: &'static str) -> Result<Option<f64>, ApiError> {
        match self.get(name) {
            None => Ok(None),
            Some(JsonValue::Unsigned(number)) => Ok(Some(*number as f64)),
            Some(JsonValue::Signed(number)) => Ok(Some(*number as f64)),
            Some(JsonValue::Float(number)) => Ok(Some(*number)),
            Some(other) => Err(refuse(name, other, "must be a number")),
        }
    }

    /// Returns a nested object, if present.
    pub fn object(&self, name: &'static str) -> Result<Option<&Self>, ApiError> {
        debug_assert!(OBJECT_FIELDS.contains(&name), "other objects are skipped");
        match self.get(name) {
            None => Ok(None),
            Some(JsonValue::Object(json_fields)) => Ok(Some(json_fields)),
            Some(other) => Err(refuse(name, other, "must be an object")),
        }
    }

    /// Returns the text of a JSON merge patch, if present.
    pub fn merge_patch(&self, name: &'static str) -> Result<Option<Bytes>, ApiError> {
        Ok(self.raw(name).filter(|text| *text != "null").map(|text| text.to_owned().into()))
    }

    /// Like [`merge_patch`](Self::merge_patch), for one that is required, and may be `null`.
    pub fn required_patch(&self, name: &'static str) -> Result<Bytes, ApiError> {
        self.raw(name).map(|text| text.to_owned().into()).ok_or_else(|| {
            ApiError::invalid(name, "patch is missing; give a JSON merge patch, such as {\"hp\":9}")
        })
    }

    fn raw(&self, name: &str) -> Option<&'a str> {
        if let JsonValue::Raw(text) = self.get(name)? { Some(text) } else { None }
    }

    /// Decodes a field in padded standard base64; empty if absent.
    pub fn base64(&self, name: &'static str) -> Result<Vec<u8>, ApiError> {
        let Some(text) = self.text(name)? else { return Ok(Vec::new()) };
        STANDARD.decode(text).map_err(|error| {
            let (shown, form) = (shorten(text), "the standard alphabet with its padding");
            let detail = format!("{name} is {shown:?}, which is not base64 in {form}: {error}");
            ApiError::invalid(name, detail)
        })
    }
}

/// Returns the lines of NDJSON that are not blank, with their numbers. Each of several concatenated
/// files may have a byte order mark.
pub fn lines(body: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let lines = body.split(|byte| *byte == b'\n');
    let lines = lines.map(|line| byte_order_mark::strip(line).unwrap_or(line));
    (1..).zip(lines).filter(|(_, line)| !line.trim_ascii().is_empty())
}

/// Parses a JSON array or NDJSON body of 1 to `max` objects.
pub fn array(body: &[u8], is_ndjson: bool, max: usize) -> Result<Vec<JsonFields<'_>>, ApiError> {
    let failed = |location: &str, error: serde_json::Error| {
        let detail = format!("{location} is not the expected JSON: {error}");
        ApiError::invalid("body", detail)
    };
    let mut found = Vec::new();
    if is_ndjson {
        for (number, line) in lines(body).take(max + 1) {
            let json_fields = serde_json::from_slice(line);
            found.push(json_fields.map_err(|error| failed(&format!("line {number}"), error))?);
        }
    } else {
        let BoundedArray(json_fields) =
            serde_json::from_slice(body).map_err(|error| failed("the body", error))?;
        found = json_fields;
    }
    if (1..=max).contains(&found.len()) {
        return Ok(found);
    }
    let count = if found.is_empty() { "no items" } else { "too many items" };
    Err(ApiError::invalid("body", format!("there are {count}; give 1 to {max} in one request")))
}

/// An array of objects, of which at most `ITEMS_MAX + 1` are parsed.
struct BoundedArray<'a>(Vec<JsonFields<'a>>);

impl<'de: 'a, 'a> Deserialize<'de> for BoundedArray<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(BoundedArrayVisitor)
    }
}

struct BoundedArrayVisitor;

impl<'de> Visitor<'de> for BoundedArrayVisitor {
    type Value = BoundedArray<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of JSON objects")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<BoundedArray<'de>, A::Error> {
        let mut found = Vec::new();
        while found.len() <= ITEMS_MAX {
            let Some(item) = items.next_element()? else { return Ok(BoundedArray(found)) };
            found.push(item);
        }
        while items.next_element::<IgnoredAny>()?.is_some() {}
        Ok(BoundedArray(found))
    }
}

fn refuse(name: &'static str, given: &JsonValue<'_>, wanted: &str) -> ApiError {
    ApiError::invalid(name, format!("{name} is {given}, but {wanted}"))
}

/// Parses decimal digits with an optional leading minus.
pub fn decimal(text: &str) -> Option<i64> {
    let digits = text.strip_prefix('-').unwrap_or(text);
    let plain = !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit());
    plain.then(|| text.parse().ok()).flatten()
}

/// Truncates an invalid value for an error message.
pub fn shorten(text: &str) -> Cow<'_, str> {
    truncate::truncate(text, SHOWN_CHARS_MAX)
}

impl fmt::Display for JsonValue<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(flag) => flag.fmt(f),
            Self::Unsigned(number) => number.fmt(f),
            Self::Signed(number) => number.fmt(f),
            Self::Float(number) => number.fmt(f),
            Self::Text(text) => write!(f, "{:?}", shorten(text)),
            Self::Array => f.write_str("an array"),
            Self::Raw(text) => f.write_str(&shorten(text)),
            Self::SkippedObject | Self::Object(_) => f.write_str("an object"),
        }
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for JsonFields<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(JsonFieldsVisitor)
    }
}

struct JsonFieldsVisitor;

impl<'de> Visitor<'de> for JsonFieldsVisitor {
    type Value = JsonFields<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<JsonFields<'de>, A::Error> {
        let mut json_fields: Vec<(Cow<'de, str>, JsonValue<'de>)> = Vec::new();
        while let Some(JsonValue::Text(key)) = map.next_key::<JsonValue<'de>>()? {
            if json_fields.iter().any(|(known, _)| *known == key) {
                let key = shorten(&key);
                return Err(A::Error::custom(format_args!("the field {key:?} is there twice")));
            }
            if json_fields.len() == JSON_FIELDS_MAX {
                let text = format_args!("it has more than {JSON_FIELDS_MAX} fields");
                return Err(A::Error::custom(text));
            }
            let value = match key == RAW_FIELD {
                true => JsonValue::Raw(map.next_value::<&RawValue>()?.get()),
                false => map.next_value_seed(JsonValueVisitor {
                    retains_fields: OBJECT_FIELDS.contains(&&*key),
                })?,
            };
            json_fields.push((key, value));
        }
        Ok(JsonFields(json_fields))
    }
}

impl<'de> Deserialize<'de> for JsonValue<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(JsonValueVisitor { retains_fields: false })
    }
}

struct JsonValueVisitor {
    retains_fields: bool,
}

impl<'de> DeserializeSeed<'de> for JsonValueVisitor {
    type Value = JsonValue<'de>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for JsonValueVisitor {
    type Value = JsonValue<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<JsonValue<'de>, E> {
        Ok(JsonValue::Null)
    }

    fn visit_bool<E>(self, flag: bool) -> Result<JsonValue<'de>, E> {
        Ok(JsonValue::Bool(flag))
    }

    fn visit_u64<E>(self, number: u64) -> Result<JsonValue<'de>, E> {
        Ok(JsonValue::Unsigned(number))
    }

    fn visit_i64<E>(self, number: i64) -> Result<JsonValue<'de>, E> {
        Ok(JsonValue::Signed(number))
    }

    fn visit_f64<E>(self, number: f64) -> Result<JsonValue<'de>, E> {
        Ok(JsonValue::Float(number))
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<JsonValue<'de>, E> {
        Ok(JsonValue::Text(Cow::Borrowed(text)))
    }

    fn visit_str<E>(self, text: &str) -> Result<JsonValue<'de>, E> {
        Ok(JsonValue::Text(Cow::Owned(text.to_owned())))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<JsonValue<'de>, A::Error> {
        while items.next_element::<IgnoredAny>()?.is_some() {}
        Ok(JsonValue::Array)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<JsonValue<'de>, A::Error> {
        let mut json_fields = Vec::new();
        let mut count = 0;
        loop {
            if count == JSON_FIELDS_MAX {
                while map.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
                break;
            }
            // Unlike `IgnoredAny`, this has `serde_json` bound the depth.
            let Some((key, given)) = map.next_entry::<JsonValue<'de>, JsonValue<'de>>()? else {
                break;
            };
            count += 1;
            if self.retains_fields
                && let JsonValue::Text(key) = key
            {
                json_fields.push((key, given));
            }
        }
        Ok(match self.retains_fields {
            true => JsonValue::Object(JsonFields(json_fields)),
            false => JsonValue::SkippedObject,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn integer(json: &str) -> Result<Option<i64>, String> {
        let body = format!(r#"{{"n":{json}}}"#);
        let json_fields = JsonFields::read(body.as_bytes()).map_err(|error| error.detail)?;
        json_fields.integer("n").map_err(|error| error.detail)
    }

    #[test]
    fn integer_accepts_only_numbers_and_decimal_strings() {
        let table = [
            ("5", Some(5)),
            ("\"5\"", Some(5)),
            ("-5", Some(-5)),
            ("\"-5\"", Some(-5)),
            ("1e3", Some(1000)),
            ("7.0", Some(7)),
            ("null", None),
            ("9223372036854775807", Some(i64::MAX)),
            ("\"9223372036854775807\"", Some(i64::MAX)),
        ];
        for (json, expected) in table {
            assert_eq!(integer(json), Ok(expected), "{json}");
        }
        let refused = [
            ("1.5", "1.5"),
            ("9223372036854775808", "9223372036854775808"),
            ("\"9223372036854775808\"", "9223372036854775808"),
            ("1e30", "1000000000000000000000000000000"),
            ("\"\"", "\"\""),
            ("\" 5\"", "\" 5\""),
            ("\"+5\"", "\"+5\""),
            ("\"1e3\"", "\"1e3\""),
            ("true", "true"),
            ("[5]", "an array"),
            ("{}", "an object"),
            ("1e400", "out of range"),
            ("NaN", "JSON"),
        ];
        for (json, named) in refused {
            let error = integer(json).unwrap_err();
            assert!(error.contains(named), "{json}: {error}");
        }
    }

    #[test]
    fn body_must_be_one_object_with_unique_fields() {
        let deep = format!(r#"{{"a":{}}}"#, "[".repeat(200));
        let wide =
            format!("{{{}\"z\":1}}", (0..64).map(|n| format!("\"{n}\":1,")).collect::<String>());
        for body in
            ["", "{", "[]", "null", "7", "\"a\"", "{} {}", "{}x", r#"{"a":1,"a":2}"#, &deep, &wide]
        {
            let error = JsonFields::read(body.as_bytes()).unwrap_err();
            assert_eq!(error.field, Some("body"), "{body}");
        }
        assert!(JsonFields::read(br#"{"a":"\ud800"}"#).is_err());
        assert!(JsonFields::read(b"{\"a\":\"\xff\"}").is_err());
        let json_fields =
            JsonFields::read(br#" {"\u0061":"b\n", "n":null, "x":{"a":[1]}} "#).unwrap();
        assert_eq!(json_fields.text("a"), Ok(Some("b\n")));
        assert!(json_fields.get("n").is_none() && json_fields.get("x").is_some());
    }

    #[test]
    fn base64_must_be_standard_and_padded() {
        let value = |json: &str| {
            let body = format!(r#"{{"value":{json}}}"#);
            JsonFields::read(body.as_bytes()).unwrap().base64("value").map_err(|error| error.detail)
        };
        assert_eq!(value("\"eyJ4IjoxfQ==\""), Ok(b"{\"x\":1}".to_vec()));
        assert_eq!(value("\"\""), Ok(Vec::new()));
        assert_eq!(value("null"), Ok(Vec::new()));
        for bad in ["\"***\"", "\"abc\"", "\"eyJ4 IjoxfQ==\"", "\"_-8=\"", "\"AB==\"", "5"] {
            let error = value(bad).unwrap_err();
            assert!(error.contains("value"), "{error}");
        }
    }
}
