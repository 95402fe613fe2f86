//! The short form of a transaction's operation on the command line, such as `increment gold -30`.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{json, value::RawValue};

use nomad_core::model::object::Version;

const FORMS: &str = "write get ID, check ID VERSION|absent|present, put ID VALUE, delete ID, \
                     increment ID [BY] [pointer=P] [min=N] [max=N], patch ID JSON or touch ID TIME, \
                     each in quotes as one argument; a file of operations goes after --file";

/// Converts an operation to its JSON form.
pub(super) fn parse(text: &str) -> Result<String, String> {
    let (verb, rest) = first_word(text);
    let (id, rest) = first_word(rest);
    let members = match (verb, rest.trim()) {
        _ if id.is_empty() => return Err(FORMS.into()),
        ("get" | "delete", "") => json!({ "id": id }),
        ("check", "absent") => json!({ "id": id, "mustNotExist": true }),
        ("check", "present") => json!({ "id": id, "mustExist": true }),
        ("check", version) if version.trim_matches('"').parse::<Version>().is_ok() => {
            json!({ "id": id, "version": version.trim_matches('"') })
        }
        ("put", _) => json!({ "id": id, "value": STANDARD.encode(rest) }),
        ("increment", options) => increment(id, options)?,
        ("touch", time) => json!({ "id": id, "ttl": integer("the Unix time", time)? }),
        // Its text is passed on, so that it retains its exact numbers.
        ("patch", patch) => {
            let patch: &RawValue = serde_json::from_str(patch)
                .map_err(|error| format!("the patch is not JSON: {error}"))?;
            return Ok(format!(r#"{{"patch":{{"id":{},"patch":{patch}}}}}"#, json!(id)));
        }
        _ => return Err(FORMS.into()),
    };
    Ok(json!({ verb: members }).to_string())
}

/// Returns the first word, and what follows the space after it.
fn first_word(text: &str) -> (&str, &str) {
    let text = text.trim_start();
    text.split_once(char::is_whitespace).unwrap_or((text, ""))
}

fn increment(id: &str, options: &str) -> Result<serde_json::Value, String> {
    let mut members = serde_json::Map::from_iter([("id".to_owned(), id.into())]);
    for option in options.split_whitespace() {
        let (name, value) = option.split_once('=').unwrap_or(("by", option));
        let value = match name {
            "by" | "min" | "max" => integer(name, value)?.into(),
            "pointer" => value.into(),
            _ => return Err(format!("there is no {name:?}; there are pointer, min and max")),
        };
        if members.insert(name.to_owned(), value).is_some() {
            return Err(format!("{name} is there twice; give it once"));
        }
    }
    Ok(members.into())
}

fn integer(name: &str, text: &str) -> Result<i64, String> {
    text.parse().map_err(|_| format!("{name} is {text:?}, but must be an integer"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_form_converts_to_json() {
        let version = "0000000000000001-0000000000000002";
        for (text, expected) in [
            (" get  a ", json!({ "get": { "id": "a" } })),
            ("delete a", json!({ "delete": { "id": "a" } })),
            ("check a absent", json!({ "check": { "id": "a", "mustNotExist": true } })),
            (&format!("check a {version}"), json!({ "check": { "id": "a", "version": version } })),
            ("put a x y ", json!({ "put": { "id": "a", "value": STANDARD.encode("x y ") } })),
            ("touch a 0", json!({ "touch": { "id": "a", "ttl": 0 } })),
            (r#"patch a" {"b": 1}"#, json!({ "patch": { "id": "a\"", "patch": { "b": 1 } } })),
            (
                "increment a -3 min=0 pointer=/b",
                json!({ "increment": { "id": "a", "by": -3, "min": 0, "pointer": "/b" } }),
            ),
        ] {
            let parsed: serde_json::Value = serde_json::from_str(&parse(text).unwrap()).unwrap();
            assert_eq!(parsed, expected, "{text}");
        }
    }

    #[test]
    fn malformed_operation_is_refused_with_reason() {
        for (text, reason) in [
            ("trade.json", "--file"),
            ("move a 1,1", "get ID"),
            ("get a b", "get ID"),
            ("check a", "absent|present"),
            ("increment a 1 2", "twice"),
            ("increment a minimum=0", "minimum"),
            ("increment a 1.5", "integer"),
            ("touch a 1h", "Unix time"),
            (r#"patch a {}},"version":"""#, "not JSON"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
