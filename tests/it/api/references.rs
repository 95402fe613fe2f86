//! The generated parts of `docs/reference` match the OpenAPI document and the program's help.

use std::{fs, path::Path};

use serde_json::Value;

use crate::support::cli::nomad;

/// Statuses that most operations share. The page names them once.
const COMMON_STATUSES: [&str; 4] = ["400", "401", "503", "default"];

fn assert_generated(page: &str, expected: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference").join(page);
    let document = fs::read_to_string(&path).unwrap();
    let (before, rest) = document.split_once("<!-- generated -->\n").unwrap();
    let (found, after) = rest.split_once("<!-- /generated -->").unwrap();
    if std::env::var_os("NOMAD_UPDATE_DOCUMENTS").is_some() {
        let updated = format!("{before}<!-- generated -->\n{expected}<!-- /generated -->{after}");
        fs::write(path, updated).unwrap();
        return;
    }
    assert!(found == expected, "run NOMAD_UPDATE_DOCUMENTS=1 cargo test --test it references::");
}

async fn help(command: &str) -> String {
    nomad(command.split(' ').skip(1).chain(["-h"])).ok().await.text()
}

fn subcommands(help: &str) -> Vec<&str> {
    let lines = help.lines().take_while(|line| !line.starts_with("Example"));
    let names = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names.filter(|name| name.starts_with(char::is_lowercase) && *name != "help").collect()
}

#[tokio::test]
async fn command_reference_matches_help() {
    let get = help("nomad get").await;
    let is_shared = |part: &&str| part.starts_with("Node:") || part.starts_with("Credentials:");
    let shared: Vec<_> = get.split("\n\n").filter(is_shared).collect();
    let mut page = format!("\n## Shared options\n\n```text\n{}\n```\n", shared.join("\n\n"));
    let mut pending = vec!["nomad".to_owned()];
    while let Some(command) = pending.pop() {
        let help = help(&command).await;
        pending.extend(subcommands(&help).iter().rev().map(|name| format!("{command} {name}")));
        let mut own = help.trim_end().to_owned();
        for part in &shared {
            let heading = part.lines().next().unwrap();
            own = own.replace(part, &format!("{heading} see the shared options"));
        }
        page += &format!("\n## {command}\n\n```text\n{own}\n```\n");
    }
    assert!(page.contains("## nomad token create\n"), "{page}");
    assert_generated("commands.md", &page);
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

/// Returns a text on one line, or nothing if it is absent.
fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().replace('\n', " ")
}

fn type_name(schema: &Value) -> String {
    if let Some((_, name)) = text(&schema["$ref"]).rsplit_once('/') {
        return format!("[{name}](#{})", name.to_lowercase());
    }
    if schema["items"].is_object() {
        return format!("list of {}", type_name(&schema["items"]));
    }
    let mut names = vec![text(&schema["type"])];
    names.extend(items(&schema["type"]).map(text));
    names.extend(items(&schema["oneOf"]).map(type_name));
    names.retain(|name| !name.is_empty());
    names.join(" or ")
}

/// An optional reference has its description in one of its alternatives.
fn description(item: &Value) -> String {
    let mut candidates = [item].into_iter().chain(items(&item["oneOf"]));
    candidates.find_map(|it| it.get("description")).map(text).unwrap_or_default()
}

fn row(name: &str, schema: &Value, meaning: &str) -> String {
    format!("| {name} | {} | {} |\n", type_name(schema), meaning.replace('|', "\\|"))
}

fn section(heading: &str, prose: &str, rows: &str) -> String {
    let head = if rows.is_empty() { "" } else { "\n| name | type | meaning |\n|---|---|---|\n" };
    format!("\n### {heading}\n\n{}\n{head}{rows}", prose.trim())
}

fn operation_section(heading: &str, operation: &Value) -> String {
    let schema_of = |body: &Value| match members(&body["content"]).next() {
        Some((_, content)) => content["schema"].clone(),
        None => Value::Null,
    };
    let mut rows = String::new();
    for parameter in items(&operation["parameters"]) {
        let name = format!("{} `{}`", text(&parameter["in"]), text(&parameter["name"]));
        rows += &row(&name, &parameter["schema"], &description(parameter));
    }
    if let Some(body) = operation.get("requestBody") {
        rows += &row("body", &schema_of(body), &description(body));
    }
    for (status, response) in members(&operation["responses"]) {
        if !COMMON_STATUSES.contains(&status.as_str()) {
            rows += &row(&format!("status {status}"), &schema_of(response), &description(response));
        }
    }
    section(heading, &format!("{} {}", text(&operation["summary"]), description(operation)), &rows)
}

fn field_rows(schema: &Value) -> String {
    let mut rows = String::new();
    for part in items(&schema["allOf"]).chain(items(&schema["oneOf"])) {
        let is_reference = part.get("$ref").is_some();
        rows += &if is_reference { row("the fields of", part, "") } else { field_rows(part) };
    }
    for (name, field) in members(&schema["properties"]) {
        rows += &row(&format!("`{name}`"), field, &description(field));
    }
    rows
}

#[test]
fn rest_reference_matches_openapi() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/api/rest/openapi.json");
    let document: Value = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
    let mut page = String::new();
    for tag in items(&document["tags"]) {
        page += &format!("\n## {}\n\n{}.\n", text(&tag["name"]), description(tag));
        for (path, methods) in members(&document["paths"]) {
            for (method, operation) in members(methods) {
                if operation["tags"][0] == tag["name"] {
                    let heading = format!("{} {path}", method.to_uppercase());
                    page += &operation_section(&heading, operation);
                }
            }
        }
    }
    page += "\n## Schemas\n";
    for (name, schema) in members(&document["components"]["schemas"]) {
        page += &section(name, &description(schema), &field_rows(schema));
    }
    assert_generated("rest-api.md", &page);
}
