//! The short form of a transaction's operation on the command line, such as `increment gold -30`.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;

use super::edits;
use crate::args::{filter::checked, point::PointArg};
use nomad_core::{filter::Filter, model::object::Version};

/// One kind of operation.
pub(super) struct ShortForm {
    /// The verb and its arguments.
    pub usage: &'static str,
    /// What the help says beside them.
    pub note: &'static str,
    /// What it did to an existing object.
    pub past_tense: &'static str,
    /// Converts the id and the text after it to a JSON object. `None` if that has another form.
    pub parse: fn(&str, &str) -> Option<Result<String, String>>,
}

const PLAIN_FORMS: [ShortForm; 5] = [
    ShortForm { usage: "get ID", note: "", past_tense: "read", parse: only_id },
    ShortForm {
        usage: "check ID VERSION|absent|present|if CONDITION|near X,Y|ID DISTANCE",
        note: "",
        past_tense: "checked",
        parse: check,
    },
    ShortForm { usage: "put ID VALUE", note: "", past_tense: "replaced", parse: put },
    ShortForm { usage: "delete ID", note: "", past_tense: "deleted", parse: only_id },
    ShortForm { usage: "move ID X,Y", note: "", past_tense: "moved", parse: move_to },
];

pub(super) fn forms() -> impl Iterator<Item = &'static ShortForm> {
    PLAIN_FORMS.iter().chain(&edits::SHORT_FORMS)
}

pub(super) fn form(verb: &str) -> Option<&'static ShortForm> {
    forms().find(|form| first_word(form.usage).0 == verb)
}

/// Converts an operation to its JSON form.
pub(crate) fn parse(text: &str) -> Result<String, String> {
    let (verb, rest) = first_word(text);
    let (id, rest) = first_word(rest);
    let members = form(verb).filter(|_| !id.is_empty()).and_then(|form| (form.parse)(id, rest));
    let members = members.ok_or_else(|| {
        let mut usages: Vec<_> = forms().map(|form| form.usage).collect();
        let (last, others) = (usages.pop().unwrap_or_default(), usages.join(", "));
        format!(
            "write {others} or {last}, each in quotes as one argument; a file of operations goes after --file"
        )
    })??;
    Ok(format!(r#"{{"{verb}":{members}}}"#))
}

fn only_id(id: &str, rest: &str) -> Option<Result<String, String>> {
    rest.trim().is_empty().then(|| Ok(json!({ "id": id }).to_string()))
}

fn check(id: &str, condition: &str) -> Option<Result<String, String>> {
    if let ("if" | "--if", filter) = first_word(condition) {
        return Some(checked::<Filter>(filter).map(|it| json!({ "id": id, "if": it }).to_string()));
    }
    if let ("near", rest) = first_word(condition) {
        let (anchor, distance) = first_word(rest);
        let distance = distance.trim().parse::<f64>().ok()?;
        let near = match anchor.parse() {
            Ok(PointArg(at)) => json!({ "x": at.x, "y": at.y, "distance": distance }),
            Err(_) => json!({ "id": anchor, "distance": distance }),
        };
        return Some(Ok(json!({ "id": id, "near": near }).to_string()));
    }
    let members = match condition.trim() {
        "absent" => json!({ "id": id, "mustNotExist": true }),
        "present" => json!({ "id": id, "mustExist": true }),
        version => {
            let version =
                Some(version.trim_matches('"')).filter(|it| it.parse::<Version>().is_ok());
            json!({ "id": id, "version": version? })
        }
    };
    Some(Ok(members.to_string()))
}

fn put(id: &str, value: &str) -> Option<Result<String, String>> {
    Some(Ok(json!({ "id": id, "value": STANDARD.encode(value) }).to_string()))
}

fn move_to(id: &str, point: &str) -> Option<Result<String, String>> {
    Some(point.parse().map(|PointArg(at)| json!({ "id": id, "x": at.x, "y": at.y }).to_string()))
}

/// Returns the first word, and what follows the space after it.
fn first_word(text: &str) -> (&str, &str) {
    let text = text.trim_start();
    text.split_once(char::is_whitespace).unwrap_or((text, ""))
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
            ("check a if b = 'c d'", json!({ "check": { "id": "a", "if": "b = 'c d'" } })),
            ("put a x y ", json!({ "put": { "id": "a", "value": STANDARD.encode("x y ") } })),
            (
                "check a near b 2",
                json!({ "check": { "id": "a", "near": { "id": "b", "distance": 2.0 } } }),
            ),
            (
                "check a near 1,-1 2",
                json!({ "check": { "id": "a", "near": { "x": 1.0, "y": -1.0, "distance": 2.0 } } }),
            ),
            ("move a 1,2", json!({ "move": { "id": "a", "x": 1.0, "y": 2.0 } })),
            (
                "increment a min=0 clamp",
                json!({ "increment": { "id": "a", "min": 0, "clamp": true } }),
            ),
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
            ("copy a b", "get ID"),
            ("move a 1", "two numbers"),
            ("check a near b", "DISTANCE"),
            ("get a b", "get ID"),
            ("check a", "absent|present"),
            ("check a if b =", "^"),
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
