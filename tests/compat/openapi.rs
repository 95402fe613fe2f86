//! The OpenAPI document: everything in it but prose and examples.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::{
    contract::{Contract, assert_contains_releases},
    read,
    support::{json::all, node::Node},
};

const PROSE: [&str; 4] = ["description", "summary", "example", "examples"];

/// Released parameters that have become optional, with their present values.
const OPTIONAL: [(&str, &str); 6] = [
    ("paths /nomad/v1/nearby get parameters query:x required", "false"),
    ("paths /nomad/v1/nearby get parameters query:y required", "false"),
    ("required parameters of get /nomad/v1/nearby", "{}"),
    ("paths /nomad/v1/within get parameters query:bbox required", "false"),
    ("required parameters of get /nomad/v1/within", "{}"),
    ("required fields of NewTrigger", r#"{"subjects"}"#),
];

/// Released constraints on requests that are lifted: a trigger for silence needs no fences.
const LIFTED: [&str; 2] = [
    r#"components schemas NewTrigger required "fences""#,
    "components schemas NewTrigger properties fences minLength",
];

fn flatten(path: &str, value: &Value, contract: &mut Contract) {
    match value {
        Value::Object(fields) => {
            contract.insert(path.to_owned(), String::new());
            // Under `properties`, "description" would be a field's name.
            let has_prose = !path.ends_with(" properties");
            for (name, field) in fields {
                if !(has_prose && PROSE.contains(&name.as_str())) {
                    flatten(&format!("{path} {name}"), field, contract);
                }
            }
        }
        // A list may grow. Parameters and plain values may also change their order.
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                let key = match (item["in"].as_str(), item["name"].as_str()) {
                    (Some(location), Some(name)) => format!("{location}:{name}"),
                    _ if item.is_object() => index.to_string(),
                    _ => item.to_string(),
                };
                flatten(&format!("{path} {key}"), item, contract);
            }
        }
        // A pattern may gain alternatives, as an enumeration may gain values.
        Value::String(pattern) if path.ends_with(" pattern") => {
            for alternative in alternatives(pattern) {
                contract.insert(format!("{path} {alternative}"), String::new());
            }
        }
        _ => drop(contract.insert(path.to_owned(), value.to_string())),
    }
}

/// Splits `^(a|b)$` into `^a$` and `^b$`. Any other pattern is its only alternative.
fn alternatives(pattern: &str) -> Vec<String> {
    match pattern.strip_prefix("^(").and_then(|rest| rest.strip_suffix(")$")) {
        Some(inner) if !inner.contains(['(', ')']) => {
            inner.split('|').map(|alternative| format!("^{alternative}$")).collect()
        }
        _ => vec![pattern.to_owned()],
    }
}

/// The names of the schemas that request bodies refer to, directly or not.
fn request_schemas(document: &Value) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    let mut pending = all(&document["paths"], "requestBody");
    while let Some(value) = pending.pop() {
        for reference in all(value, "$ref") {
            let name = reference.as_str().unwrap().rsplit('/').next().unwrap();
            if names.insert(name) {
                pending.push(&document["components"]["schemas"][name]);
            }
        }
    }
    names
}

fn required_fields(schema: &Value) -> String {
    let fields = all(schema, "required").into_iter().filter_map(Value::as_array).flatten();
    format!("{:?}", fields.filter_map(Value::as_str).collect::<BTreeSet<_>>())
}

/// What a client has to send. Unlike other lists these may not grow.
fn required_inputs(document: &Value) -> Contract {
    let mut contract = Contract::new();
    for name in request_schemas(document) {
        let mut schema = document["components"]["schemas"][name].clone();
        // A client sends only one alternative, so a new one requires nothing of it.
        let one_of = schema.as_object_mut().and_then(|schema| schema.remove("oneOf"));
        for (index, choice) in one_of.iter().filter_map(Value::as_array).flatten().enumerate() {
            contract.insert(format!("required fields of {name} {index}"), required_fields(choice));
        }
        contract.insert(format!("required fields of {name}"), required_fields(&schema));
    }
    for (path, operations) in document["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            let required = parameters.filter(|parameter| parameter["required"] == true);
            let names: BTreeSet<_> = required.map(|parameter| parameter["name"].as_str()).collect();
            contract
                .insert(format!("required parameters of {method} {path}"), format!("{names:?}"));
        }
    }
    contract
}

fn parse(document: &Value) -> Contract {
    let mut contract = required_inputs(document);
    for part in ["paths", "components"] {
        flatten(part, &document[part], &mut contract);
    }
    contract
}

#[tokio::test]
async fn released_operations_and_schemas_exist() {
    let node = Node::builder().started().await;
    let current = node.http().get("/nomad/openapi.json").await.page(200).json();
    assert_contains_releases(&parse(&current), |dir| {
        let mut released = parse(&serde_json::from_str(&read(&dir.join("openapi.json"))).unwrap());
        // d81b4b0 describes an object's bytes as `application/octet-stream` instead.
        released.retain(|item, _| !(item.contains(" get responses ") && item.contains(" */*")));
        released.retain(|item, _| !LIFTED.contains(&item.as_str()));
        for (item, value) in OPTIONAL {
            released.entry(item.to_owned()).and_modify(|released| *released = value.to_owned());
        }
        // Coordinates may be negative now.
        let signed = |item: String| item.replace("^[0-9.]+,[0-9.]+(,", "^-?[0-9.]+,-?[0-9.]+(,");
        released.into_iter().map(|(item, value)| (signed(item), value)).collect()
    });
}
