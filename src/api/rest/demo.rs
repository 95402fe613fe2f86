//! Endpoints that only the nodes of `nomad dev --demo` serve: its nodes, their kill and restart,
//! and the game. They are no part of the API, so the OpenAPI document leaves them out.

use http::StatusCode;
use serde_json::json;
use warp::reply::Response;

use super::{
    json::shorten,
    request::{RestRequest, RestResult},
    response,
    route::{BodyKind, RestRoute},
};
use crate::{
    demo::Demo,
    error::{ApiError, ErrorCode},
};

pub static NODES: RestRoute = RestRoute::get(&["GET /nomad/demo/nodes"]);
pub static KILL: RestRoute =
    RestRoute::post(&["POST /nomad/demo/nodes/{name}/kill"], BodyKind::Nothing);
pub static RESTART: RestRoute =
    RestRoute::post(&["POST /nomad/demo/nodes/{name}/restart"], BodyKind::Nothing);
#[cfg(feature = "web")]
pub static FILE: RestRoute = RestRoute::get(&["GET /nomad/demo/{file}"]).with_any_query();

#[cfg(feature = "web")]
const FILE_POLICY: &str = "default-src 'self'; style-src 'unsafe-inline'; img-src data:";

fn demo_of(request: &RestRequest) -> Result<&Demo, ApiError> {
    request.backend().demo.get().map(AsRef::as_ref).ok_or_else(|| {
        let detail = "only the nodes of nomad dev --demo serve the paths under /nomad/demo";
        ApiError::new(ErrorCode::NotFound, detail)
    })
}

fn list(status: StatusCode, demo: &Demo) -> Response {
    response::json(status, &json!({ "nodes": *demo.nodes.borrow() }))
}

/// Lists the demo's nodes.
pub async fn nodes(request: RestRequest) -> Response {
    request.respond_untraced(demo_of(&request).map(|demo| list(StatusCode::OK, demo)))
}

/// Begins to kill a node, and lists the nodes.
pub async fn kill(request: RestRequest) -> Response {
    request.respond(async |_, request| change(request, Demo::kill)).await
}

/// Begins to restart a node, and lists the nodes.
pub async fn restart(request: RestRequest) -> Response {
    request.respond(async |_, request| change(request, Demo::restart)).await
}

fn change(request: &RestRequest, action: fn(&Demo, &str) -> Result<(), ApiError>) -> RestResult {
    let demo = demo_of(request)?;
    action(demo, &shorten(&request.name()?))?;
    Ok(list(StatusCode::ACCEPTED, demo))
}

/// Serves a file of the demo. The game may fail over to any of its nodes.
#[cfg(feature = "web")]
pub async fn file(request: RestRequest) -> Response {
    use super::pages;

    let result = demo_of(&request).and_then(|demo| {
        let name = request.name()?;
        let file = demo.files.iter().find(|file| file.name == name).ok_or_else(|| {
            let detail = format!("the demo has no file {:?}; try /nomad/demo/game", shorten(&name));
            ApiError::new(ErrorCode::NotFound, detail)
        })?;
        let sources = pages::connect_sources(&pages::demo_origins(&request));
        let policy = format!("{FILE_POLICY}; connect-src {sources}");
        Ok(pages::serve(file.text.to_owned(), file.content_type, &policy))
    });
    request.respond_untraced(result)
}
