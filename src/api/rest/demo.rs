//! Endpoints that only the nodes of `nomad dev --demo` serve: its nodes, their kill and restart,
//! and the game. They are no part of the API, so the OpenAPI document leaves them out.

use http::StatusCode;
use serde_json::json;
use warp::reply::Response;

use super::{
    json::shorten,
    request::{RestRequest, RestResult},
    response,
};
use crate::{
    backend::Call,
    demo::Demo,
    error::{ApiError, ErrorCode},
};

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
pub async fn nodes(request: &RestRequest) -> RestResult {
    demo_of(request).map(|demo| list(StatusCode::OK, demo))
}

/// Begins to kill a node, and lists the nodes.
pub async fn kill(_: &mut Call, request: &RestRequest) -> RestResult {
    change(request, Demo::kill)
}

/// Begins to restart a node, and lists the nodes.
pub async fn restart(_: &mut Call, request: &RestRequest) -> RestResult {
    change(request, Demo::restart)
}

fn change(request: &RestRequest, action: fn(&Demo, &str) -> Result<(), ApiError>) -> RestResult {
    let demo = demo_of(request)?;
    action(demo, &shorten(&request.name()?))?;
    Ok(list(StatusCode::ACCEPTED, demo))
}

/// Serves a file of the demo. The game may fail over to any of its nodes.
#[cfg(feature = "web")]
pub async fn file(request: &RestRequest) -> RestResult {
    use super::pages;

    demo_of(request).and_then(|demo| {
        let name = request.name()?;
        let file = demo.files.iter().find(|file| file.name == name).ok_or_else(|| {
            let detail = format!("the demo has no file {:?}; try /nomad/demo/game", shorten(&name));
            ApiError::new(ErrorCode::NotFound, detail)
        })?;
        let sources = pages::connect_sources(&pages::demo_origins(request));
        let policy = format!("{FILE_POLICY}; connect-src {sources}");
        Ok(pages::serve(file.text.to_owned(), file.content_type, &policy))
    })
}
