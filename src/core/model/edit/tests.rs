use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::{Map, Value, json};

use super::*;
use crate::model::{
    change::{Change, WriteDecision},
    object::Version,
    time::UnixSecs,
};

const EXPIRY: UnixSecs = UnixSecs(500);

fn object(value: &str) -> Object {
    let content = Content {
        expires_at: Some(EXPIRY.into()),
        content_type: Some("text/x".into()),
        ..Content::of(Bytes::copy_from_slice(value.as_bytes()))
    };
    let change = Change::Write { content, condition: Condition::Any };
    match change.apply(&"a".parse().unwrap(), None, UnixSecs(1), Version::default()) {
        WriteDecision::Store { object, .. } => object,
        WriteDecision::Remove => unreachable!(),
    }
}

/// Returns the new value, or the error's text.
fn edit(value: Option<&str>, edit: ValueEdit) -> Result<String, String> {
    let edit = Edit::new(edit, None, Condition::Any);
    edit.check().map_err(|error| error.to_string())?;
    let (content, _) = edit.evaluate(value.map(object).as_ref()).map_err(|it| it.to_string())?;
    Ok(String::from_utf8(content.value.to_vec()).unwrap())
}

fn increment(value: Option<&str>, pointer: Option<&str>, by: i64) -> Result<String, String> {
    edit(
        value,
        ValueEdit::Increment(Increment { pointer: pointer.map(Into::into), ..Increment::by(by) }),
    )
}

fn patch(value: &str, patch: &str) -> Result<String, String> {
    edit(Some(value), ValueEdit::Patch(Bytes::copy_from_slice(patch.as_bytes())))
}

#[test]
fn empty_value_is_edited_like_an_absent_one() {
    assert_eq!(patch("", r#"{"hp":9}"#).unwrap(), r#"{"hp":9}"#);
    assert_eq!(increment(Some(""), None, 5).unwrap(), "5");
    assert_eq!(increment(Some(""), Some("/gold"), 5).unwrap(), r#"{"gold":5}"#);
    let upserted = Object { content_type: None, ..object("") };
    for (edit, kind) in [
        (ValueEdit::Increment(Increment::by(1)), Some("application/json")),
        (ValueEdit::Keep, None),
    ] {
        let (content, _) = Edit::new(edit, None, Condition::Any).evaluate(Some(&upserted)).unwrap();
        assert_eq!(content.content_type.as_deref(), kind);
    }
}

#[test]
fn increment_adds_to_a_value_or_a_field() {
    for (value, pointer, expected) in [
        (None, None, "5"),
        (Some("\u{feff} -7\r\n"), None, "-2"),
        (Some("9223372036854775802"), Some(""), "9223372036854775807"),
        (None, Some("/a/b"), r#"{"a":{"b":5}}"#),
        (
            Some(r#"{"z":1.10, "gold": 1,"a":[1e999 ]}"#),
            Some("/gold"),
            r#"{"z":1.10,"gold":6,"a":[1e999 ]}"#,
        ),
        (Some(r#"{"a/b":[0,{"~":1}]}"#), Some("/a~1b/1/~0"), r#"{"a/b":[0,{"~":6}]}"#),
        (Some(r#"{"\u0061":1}"#), Some("/a"), r#"{"\u0061":6}"#),
    ] {
        assert_eq!(increment(value, pointer, 5).as_deref(), Ok(expected));
    }
}

#[test]
fn increment_names_the_reason_of_a_refusal() {
    for (value, pointer, reason) in [
        (" ", None, r#"the value is "", not a decimal integer"#),
        ("1.5", None, "not a decimal integer"),
        (r#"{"gold":1}"#, None, "name a field with a pointer"),
        (r#"{"gold":"1"}"#, Some("/gold"), r#"at "/gold", not a decimal integer"#),
        (r#"{"gold":null}"#, Some("/gold"), "not a decimal integer"),
        (r#"{"a":[1]}"#, Some("/a/1"), r#"has "[1]" at "/a", which has no field or element "1""#),
        ("[1]", Some("/00"), "no field or element"),
        ("3", Some("/a"), "no field or element"),
        ("{", Some("/a"), "not JSON"),
        ("\n\n{\"a\":}", Some("/a"), "at line 3"),
        ("9223372036854775807", None, "does not fit"),
        ("{}", Some("gold"), "starts with a slash"),
        ("{}", Some("/a~"), "bare ~"),
        ("{}", Some(&"/".repeat(DEPTH_MAX + 1)), "levels"),
    ] {
        let error = increment(Some(value), pointer, 1).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn limits_are_inclusive() {
    let bounded = |by, min| {
        let increment = Increment { min: Some(min), max: Some(10), ..Increment::by(by) };
        edit(Some("5"), ValueEdit::Increment(increment))
    };
    assert_eq!((bounded(-5, 0), bounded(5, 0)), (Ok("0".into()), Ok("10".into())));
    assert_eq!(bounded(-6, 0), Err("5 plus -6 is below the minimum, 0".into()));
    assert_eq!(bounded(6, 0), Err("5 plus 6 is above the maximum, 10".into()));
    assert_eq!(bounded(1, 11), Err("min is 11, which is above max, 10".into()));
}

#[test]
fn edit_retains_what_it_does_not_name() {
    let old = object("not JSON");
    let touch = |expiry| Edit::new(ValueEdit::Keep, expiry, Condition::Any).evaluate(Some(&old));
    let (content, _) = touch(None).unwrap();
    assert_eq!((&content.value, &content.content_type), (&old.value, &old.content_type));
    assert_eq!(content.expires_at, Some(EXPIRY.into()));
    assert_eq!(touch(Some(None)).unwrap().0.expires_at, None);
    assert_eq!(
        patch(r#"{"z":12345678901234567890123,"b":{ "c":1 },"a":1}"#, r#"{"a":null,"d":2}"#)
            .unwrap(),
        r#"{"z":12345678901234567890123,"b":{ "c":1 },"d":2}"#
    );
}

#[test]
fn sizes_and_depths_are_limited() {
    let nested = |depth| format!("{}1{}", r#"{"a":"#.repeat(depth), "}".repeat(depth));
    assert_eq!(patch(&nested(100_000), &nested(DEPTH_MAX)), Ok(nested(DEPTH_MAX)));
    assert!(patch("{}", &nested(DEPTH_MAX + 1)).unwrap_err().contains("nested"));
    assert!(patch("{}", "{").unwrap_err().starts_with("patch is not usable JSON"));
    let large = |name: &str| json!({ name: "x".repeat(EDIT_BYTES_MAX as usize / 2) }).to_string();
    assert!(patch(&large("a"), &large("b")).unwrap_err().contains("would have"));
}

fn random_value(rng: &mut SmallRng, depth: u32) -> Value {
    match rng.random_range(0..if depth == 0 { 3 } else { 8 }) {
        0 => Value::Null,
        1 => json!(rng.random_range(-3..3)),
        2 => json!("\"\n"),
        3 => json!([random_value(rng, depth - 1)]),
        _ => {
            let names = ["a", "b", "", "\"é\u{1}"].into_iter().filter(|_| rng.random());
            let names: Vec<_> = names.collect();
            names.into_iter().map(|name| (name, random_value(rng, depth - 1))).collect()
        }
    }
}

/// The merge on parsed values.
fn merged(target: Value, patch: &Value) -> Value {
    let Value::Object(changes) = patch else { return patch.clone() };
    let mut json_fields =
        if let Value::Object(json_fields) = target { json_fields } else { Map::new() };
    for (name, change) in changes {
        let old = json_fields.remove(name).unwrap_or_default();
        json_fields.extend((!change.is_null()).then(|| (name.clone(), merged(old, change))));
    }
    Value::Object(json_fields)
}

#[test]
fn random_edits_match_those_of_parsed_values() {
    let rng = &mut SmallRng::seed_from_u64(35);
    let parsed = |text: String| serde_json::from_str::<Value>(&text).unwrap();
    let mut incremented = 0;
    for _ in 0..5_000 {
        let (mut target, change) = (random_value(rng, 3), random_value(rng, 3));
        let text = format!("{target:#}");
        let patched = patch(&text, &format!(" {change:#}")).unwrap();
        assert_eq!(parsed(patched), merged(target.clone(), &change), "{target} {change}");

        let token = |_| ["/a", "/b", "/", "/0"][rng.random_range(0..4)];
        let pointer: String = (0..2).map(token).collect();
        let result = increment(Some(&text), Some(&pointer), 7);
        match target.pointer_mut(&pointer) {
            Some(found) if found.is_i64() => {
                *found = json!(found.as_i64().unwrap() + 7);
                assert_eq!(result.map(parsed), Ok(target));
                incremented += 1;
            }
            Some(_) => assert!(result.is_err(), "{target} {pointer}"),
            None => assert!(
                result.is_err() || parsed(result.unwrap()).pointer(&pointer) == Some(&json!(7))
            ),
        }
    }
    assert!(incremented > 20, "{incremented}");
}

#[test]
fn clamped_increment_stops_at_its_bound_and_moves_no_further_beyond_it() {
    let clamped = |by| Increment { min: Some(0), max: Some(10), clamp: true, ..Increment::by(by) };
    for (value, by, expected) in [
        ("3", -5, "0"),
        ("3", 4, "7"),
        ("3", i64::MAX, "10"),
        ("-5", -1, "-5"),
        ("-5", 2, "-3"),
        ("20", 1, "20"),
    ] {
        assert_eq!(
            edit(Some(value), ValueEdit::Increment(clamped(by))).unwrap(),
            expected,
            "{value} + {by}"
        );
    }
    let unbounded = Increment { clamp: true, ..Increment::by(1) };
    assert!(edit(None, ValueEdit::Increment(unbounded)).unwrap_err().contains("give min or max"));
}

#[test]
fn increment_retains_its_bytes_unless_it_clamps() {
    for max in [None, Some(-3)] {
        let plain = Increment { min: Some(-9), max, ..Increment::by(2) };
        assert_eq!(
            postcard::to_vec(&plain),
            postcard::to_vec(&(plain.by, &plain.pointer, plain.min, max))
        );
        let clamped = Increment { clamp: true, ..plain };
        assert_eq!(postcard::from_bytes(&postcard::to_vec(&clamped).unwrap()), Ok(clamped));
    }
}
