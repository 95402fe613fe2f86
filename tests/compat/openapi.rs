//! The OpenAPI document: everything in it but prose and examples.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::{
    contract::{Contract, assert_contains_release},
    read_interface,
    support::{json::all, node::Node},
};

const PROSE: [&str; 4] = ["description", "summary", "example", "examples"];

/// What is removed or changed on purpose: the keys that lead to it in the document, joined by spaces.
const REMOVED: &[&str] = &[
    "paths /nomad/storage/update post",
    "paths /nomad/v1/conflicts",
    "paths /nomad/v1/conflicts/{key}",
    // `if` has become optional, since a delete may have `near` instead.
    "components schemas ConditionalDelete properties if type",
    "components schemas ConditionalDelete required",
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
            let item = format!("components schemas {name} oneOf {index} required fields");
            contract.insert(item, required_fields(choice));
        }
        contract
            .insert(format!("components schemas {name} required fields"), required_fields(&schema));
    }
    for (path, operations) in document["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            let required = parameters.filter(|parameter| parameter["required"] == true);
            let names: BTreeSet<_> = required.map(|parameter| parameter["name"].as_str()).collect();
            contract
                .insert(format!("paths {path} {method} required parameters"), format!("{names:?}"));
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
    let released = serde_json::from_str(&read_interface("openapi.json")).unwrap();
    assert_contains_release(&parse(&current), &parse(&released), REMOVED);
}
