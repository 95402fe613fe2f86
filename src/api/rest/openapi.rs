//! The OpenAPI document, generated from the handlers.
//!
//! A node serves the checked-in `openapi.json`, and a test checks that the file matches the handlers. Only the tests compile
//! the generator and the annotations, which would be a quarter of this crate's machine code.

#[cfg(test)]
mod generator;

use indexmap::IndexMap;
use serde::Serialize;
use serde_json::Value;

use super::{
    request::{RestRequest, RestResult},
    response,
};

/// The checked-in document.
const GENERATED: &str = include_str!("openapi.json");

/// Returns the document; `page_size` is the node's `limits.pageSize`.
pub fn json(page_size: usize) -> Value {
    let mut document: Value = serde_json::from_str(GENERATED).unwrap_or_default();
    let items = document.get_mut("paths").and_then(Value::as_object_mut);
    for (path, item) in items.into_iter().flatten() {
        let operations = item.as_object_mut().into_iter().flat_map(|item| item.values_mut());
        let parameters = operations
            .filter_map(|operation| operation.get_mut("parameters")?.as_array_mut())
            .flatten();
        for parameter in parameters {
            let is_limit = parameter.get("name").is_some_and(|name| name == "limit");
            let schema = parameter.get_mut("schema").and_then(Value::as_object_mut);
            let Some(schema) = schema else { continue };
            // An optional parameter is still not nullable.
            if let Some(kind) = schema.get("type").and_then(|kind| kind.get(0)).cloned() {
                schema.insert("type".into(), kind);
            }
            if is_limit && path == "/nomad/v1/objects" {
                schema.insert("maximum".into(), page_size.into());
            }
        }
    }
    document
}

/// Returns the OpenAPI document.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/openapi.json", operation_id = "openapi", tag = "node",
    responses((status = 200, description = "The document", body = Object))
))]
pub async fn document(request: &RestRequest) -> RestResult {
    let config = &request.backend().config;
    let mut document = json(config.limits.page_size);
    if let Some(members) = document.as_object_mut().filter(|_| !config.rest.public_url.is_empty()) {
        members.insert("servers".into(), serde_json::json!([{ "url": config.rest.public_url }]));
    }
    Ok(response::ok(&OrderedDocument::of(&document)))
}

/// The document with the most used paths first. The API page shows them in this order.
#[derive(Serialize)]
struct OrderedDocument<'a> {
    #[serde(flatten)]
    others: IndexMap<&'a String, &'a Value>,
    paths: IndexMap<&'a String, &'a Value>,
}

impl<'a> OrderedDocument<'a> {
    fn of(document: &'a Value) -> Self {
        const FIRST: [&str; 8] = [
            "objects/{id}",
            "objects",
            "nearby",
            "within",
            "watch",
            "objects/{id}/position",
            "positions",
            "transaction",
        ];
        let rank = |path: &str| {
            let name = path.strip_prefix("/nomad/v1/").unwrap_or_default();
            let other = FIRST.len() + usize::from(!name.starts_with("objects/"));
            FIRST.iter().position(|first| *first == name).unwrap_or(other)
        };
        let members =
            |value: Option<&'a Value>| value.and_then(Value::as_object).into_iter().flatten();
        let mut paths: IndexMap<_, _> = members(document.get("paths")).collect();
        paths.sort_by_cached_key(|path, _| rank(path));
        Self {
            others: members(Some(document)).filter(|(name, _)| *name != "paths").collect(),
            paths,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{generator::generate, *};
    use crate::rest::routes::API;

    #[test]
    fn openapi_file_matches_handlers() {
        let expected = format!("{:#}\n", generate());
        if std::env::var_os("NOMAD_UPDATE_DOCUMENTS").is_some() && GENERATED != expected {
            let path = concat!(env!("CARGO_MANIFEST_DIR"), "/rest/openapi.json");
            return std::fs::write(path, expected).unwrap();
        }
        assert!(GENERATED == expected, "run NOMAD_UPDATE_DOCUMENTS=1 cargo test --lib openapi");
    }

    #[test]
    fn document_paths_match_route_table() {
        let document = json(1000);
        let paths = document["paths"].as_object().unwrap();
        let described = paths.iter().flat_map(|(path, item)| {
            let methods = item.as_object().unwrap().keys();
            methods.map(move |method| format!("{} {path}", method.to_uppercase()))
        });
        let described: BTreeSet<_> = described.collect();
        let calls = API.iter().flat_map(|route| route.endpoints).map(|it| it.call.to_owned());
        assert_eq!(described, calls.collect());
        assert_eq!(document["openapi"], "3.1.0");
    }

    #[test]
    fn document_query_parameters_match_route_table() {
        let document = json(1000);
        for route in API {
            let (_, path) = route.endpoints[0].call.split_once(' ').unwrap();
            let operations = document["paths"][path].as_object().unwrap().values();
            let parameters =
                operations.filter_map(|operation| operation["parameters"].as_array()).flatten();
            let described: BTreeSet<_> = parameters
                .filter(|parameter| parameter["in"] == "query")
                .map(|parameter| parameter["name"].as_str().unwrap())
                .collect();
            let taken = BTreeSet::from_iter(route.query.unwrap_or_default().concat());
            assert_eq!(described, taken, "{path}");
        }
    }

    #[test]
    fn operations_have_unique_ids_and_default_error() {
        let document = json(7);
        let mut names = BTreeSet::new();
        for (path, item) in document["paths"].as_object().unwrap() {
            for (method, operation) in item.as_object().unwrap() {
                let name = operation["operationId"].as_str().unwrap();
                assert!(names.insert(name.to_owned()), "{name} names two operations");
                let other =
                    &operation["responses"]["default"]["content"]["application/problem+json"];
                assert_eq!(
                    other["schema"]["$ref"], "#/components/schemas/Problem",
                    "{method} {path}"
                );
            }
        }
        // The Swagger UI prefills examples, but an idempotency key must be unique per write.
        let named = document["paths"]["/nomad/v1/objects/{id}"]["put"]["parameters"].as_array();
        let named = named.unwrap().iter().find(|one| one["name"] == "Nomad-Request-Id").unwrap();
        assert!(!named.to_string().contains("example"), "{named}");
        let parameters = &document["paths"]["/nomad/v1/objects"]["get"]["parameters"];
        assert_eq!(parameters[1]["schema"]["maximum"], 7, "{parameters}");
        assert_eq!(parameters[1]["schema"]["type"], "integer", "{parameters}");
    }

    #[test]
    fn objects_and_queries_come_first() {
        let document = json(1_000);
        let ordered = OrderedDocument::of(&document);
        let first = ordered.paths.keys().take(4).map(|path| &path["/nomad/v1/".len()..]);
        assert!(first.eq(["objects/{id}", "objects", "nearby", "within"]));
        assert_eq!(serde_json::to_value(ordered).unwrap(), document);
    }
}
