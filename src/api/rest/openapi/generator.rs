//! Generates the OpenAPI document from the annotations of the handlers.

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

use crate::{
    access::need::Need,
    rest::{
        parsing::near::NearCondition,
        response::Problem,
        routes::{API, Operations},
        spatial::spatial_page::FeatureCollection,
    },
};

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
    components(schemas(Problem, FeatureCollection, NearCondition)),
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
        Need::Positions(verbs) => {
            let verbs = verbs.iter().map(ToString::to_string);
            Vec::from_iter(verbs.chain(["position".to_owned()])).join("` or `")
        }
        Need::Report => "report:ID` or `move:ID".into(),
        Need::History => "history:ID".into(),
        Need::Events => "events:NAME".into(),
        Need::Metrics => "metrics".into(),
        Need::Admin | Need::AdminChange | Need::Node => "admin".into(),
    };
    Some(format!("The caller lacks the grant `{grant}`, or the node does not allow it"))
}

pub fn generate() -> Value {
    let mut document = Api::openapi().merge_from(Operations::openapi());
    add_errors_and_needs(&mut document);
    serde_json::to_value(document).unwrap_or_default()
}
