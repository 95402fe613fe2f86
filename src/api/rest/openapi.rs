//! The OpenAPI document, generated from the handlers.
//!
//! A node serves the checked-in `openapi.json`, because the generator would be 5% of the binary. A
//! test checks that the file matches the handlers.

use indexmap::IndexMap;
use serde::Serialize;
use serde_json::Value;
use utoipa::{
    OpenApi,
    openapi::{
        OpenApi as Document, Ref, RefOr,
        content::ContentBuilder,
        response::{Response as ResponseDescription, ResponseBuilder},
        security::{HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme},
    },
};

use super::{
    request::{RestRequest, RestResult},
    response::{self, Problem},
    routes::{API, Operations},
    spatial_page::FeatureCollection,
};
use crate::access::need::Need;

#[derive(OpenApi)]
#[openapi(
    info(
        title = "nomad",
        description = "The objects of a virtual world, stored on the machines that take part in it.\n\n\
            Every response has a request id in `Nomad-Request-Id` and states its durability in `Nomad-Durability`. \
            A write also states the object's number of replicas in `Nomad-Replicas`. \
            On a write, a client's own `Nomad-Request-Id` is an idempotency key. \
            `Nomad-Timeout` lowers the time for a request, in milliseconds. Every error is a problem document \
            (RFC 9457)."
    ),
    components(schemas(Problem, FeatureCollection)),
    tags(
        (name = "objects", description = "Objects under their own URLs, positions, spatial queries and watches"),
        (name = "triggers", description = "Stored rules that report entries into fences and exits, and their events"),
        (name = "history", description = "Where an object was, and when"),
        (name = "maps", description = "OGC API Features and vector tiles, for GIS tools and web maps"),
        (name = "trackers", description = "Reports of phones and GPS trackers, in their own formats"),
        (name = "backup", description = "What `nomad snapshot` saves beyond the values: triggers, events, history and the times of positions"),
        (name = "node", description = "Status and administration of the node"),
        (name = "security", description = "Credentials and their revocation"),
        (name = "config", description = "Settings that can be changed while the node runs"),
        (name = "debug", description = "Actors and request traces"),
        (name = "storage", description = "Objects as JSON, in the group's storage"),
        (name = "group-storage", description = "Objects as JSON, with the mode in the path"),
        (name = "overlay-storage", description = "Objects as JSON, in the overlay tier"),
    )
)]
struct Api;

fn problem(description: &str) -> RefOr<ResponseDescription> {
    let content = ContentBuilder::new().schema(Some(Ref::from_schema_name("Problem"))).build();
    let response = ResponseBuilder::new().description(description);
    RefOr::T(response.content("application/problem+json", content).build())
}

/// Describes an error that a handler lists with only its status.
fn meaning(status: &str) -> &'static str {
    match status {
        "400" => "The request is malformed or a value is out of range.",
        "403" => "The node does not allow it.",
        "404" => "Not found.",
        "409" => {
            "The value has the wrong type, or the result would be out of bounds; nothing was changed."
        }
        "412" => "A precondition failed; nothing was changed.",
        "413" => "The value is larger than `node.storage.maxObjectBytes`.",
        "415" => "The body's media type is not supported.",
        "416" => "The range lies outside the value.",
        "422" => {
            "The idempotency key was already used for a different request; `detail` says when."
        }
        "501" => "The node does not support this.",
        "503" => "The node is temporarily unavailable; `detail` says why.",
        _ => "A problem; `detail` says which.",
    }
}

/// Adds the bearer scheme, and to each operation its other errors and what the route table requires of it.
fn add_errors_and_needs(document: &mut Document) {
    let scheme = HttpBuilder::new().scheme(HttpAuthScheme::Bearer).bearer_format("JWT");
    let text = "A token from `nomad token create`, or from the configured identity provider. \
        A node that does not enforce security needs none.";
    let scheme = SecurityScheme::Http(scheme.description(Some(text)).build());
    document.components.get_or_insert_default().add_security_scheme("bearer", scheme);
    for endpoint in API.iter().flat_map(|route| route.endpoints) {
        let (method, path) = endpoint.call.split_once(' ').unwrap_or_default();
        let operation = document.paths.paths.get_mut(path).and_then(|item| match method {
            "GET" => item.get.as_mut(),
            "HEAD" => item.head.as_mut(),
            "PUT" => item.put.as_mut(),
            "POST" => item.post.as_mut(),
            "PATCH" => item.patch.as_mut(),
            _ => item.delete.as_mut(),
        });
        let Some(operation) = operation else { continue };
        let responses = &mut operation.responses.responses;
        let errors = responses.iter_mut().filter(|(status, _)| status.starts_with(['4', '5']));
        for (status, response) in errors.filter(|_| method != "HEAD") {
            let RefOr::T(ResponseDescription { description, .. }) = response else { continue };
            *response = problem(if description.is_empty() { meaning(status) } else { description });
        }
        let other = "Any other problem: 408, 429 or 503 with `Retry-After`, 504 if the outcome is unknown, 500 for an \
            internal error";
        responses.insert("default".into(), problem(other));
        let Some(denial) = denial(endpoint.need) else { continue };
        let unauthenticated = "The credential is missing, invalid, expired or revoked";
        responses.insert("401".into(), problem(unauthenticated));
        responses.insert("403".into(), problem(&denial));
        // The empty requirement makes the token optional.
        let bearer = SecurityRequirement::new::<_, _, &str>("bearer", []);
        operation.security = Some(vec![bearer, SecurityRequirement::default()]);
    }
}

/// Describes the 403 response of a call; `None` if the call needs no credential.
fn denial(need: Need) -> Option<String> {
    let grant = match need {
        Need::Probe | Need::Public => return None,
        Need::Credential => return Some("The node does not allow it".into()),
        Need::Objects(verbs) => {
            verbs.iter().map(ToString::to_string).collect::<Vec<_>>().join("` or `")
        }
        Need::History => "history:ID".into(),
        Need::Events => "events:NAME".into(),
        Need::Metrics => "metrics".into(),
        Need::Admin | Need::AdminChange | Need::Node => "admin".into(),
    };
    Some(format!("The caller lacks the grant `{grant}`, or the node does not allow it"))
}

/// The checked-in document.
const GENERATED: &str = include_str!("openapi.json");

/// Generates the OpenAPI document from the handlers. A running node never calls this.
pub fn generate() -> Value {
    let mut document = Api::openapi().merge_from(Operations::openapi());
    add_errors_and_needs(&mut document);
    serde_json::to_value(document).unwrap_or_default()
}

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
#[utoipa::path(
    get, path = "/nomad/openapi.json", operation_id = "openapi", tag = "node",
    responses((status = 200, description = "The document", body = Object))
)]
pub async fn document(request: &RestRequest) -> RestResult {
    let document = json(request.backend().config.limits.page_size);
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

    use super::*;

    #[test]
    fn openapi_file_matches_handlers() {
        let expected = format!("{:#}\n", generate());
        if std::env::var_os("NOMAD_UPDATE_DOCUMENTS").is_some() && GENERATED != expected {
            let path = concat!(env!("CARGO_MANIFEST_DIR"), "/rest/openapi.json");
            return std::fs::write(path, expected).unwrap();
        }
        assert!(
            GENERATED == expected,
            "run NOMAD_UPDATE_DOCUMENTS=1 cargo test -p nomad-api openapi"
        );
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
            // The query parameters for older clients are documented in prose only.
            let is_older = path.starts_with("/nomad/config/");
            assert!(described == taken || is_older && described.is_empty(), "{}", path);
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
