//! Endpoints that only the nodes of `nomad dev --demo` serve: its nodes, their kill and restart,
//! new groups, the crowd and the game. They are no part of the API, so the OpenAPI document leaves them out.

use std::sync::atomic::Ordering;

use http::{Method, StatusCode};
use serde_json::json;
use warp::reply::Response;

use crate::{
    backend::Call,
    demo::{Demo, DemoState},
    error::{ApiError, ErrorCode},
    rest::{
        parsing::json::shorten,
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_core::world::Bounds;

#[cfg(feature = "web")]
const FILE_POLICY: &str = "default-src 'self'; style-src 'unsafe-inline'; img-src data:";

fn demo_of(request: &RestRequest) -> Result<&Demo, ApiError> {
    request.backend().demo.get().map(AsRef::as_ref).ok_or_else(|| {
        let detail = "only the nodes of nomad dev --demo serve the paths under /nomad/demo";
        ApiError::new(ErrorCode::NotFound, detail)
    })
}

fn list(status: StatusCode, demo: &Demo) -> Response {
    let mut nodes = demo.nodes.borrow().clone();
    let reserved = nodes.extract_if(.., |node| node.state == DemoState::Reserved).count();
    let has_crowd = demo.has_crowd.load(Ordering::Relaxed);
    response::json(
        status,
        &json!({ "nodes": nodes, "canAddGroup": reserved > 0, "hasCrowd": has_crowd }),
    )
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

/// Begins to start another group, and lists the nodes.
pub async fn add_group(_: &mut Call, request: &RestRequest) -> RestResult {
    let demo = demo_of(request)?;
    demo.add_group()?;
    Ok(list(StatusCode::ACCEPTED, demo))
}

/// Gathers the walkers on `POST`, and lets them disperse on `DELETE`. Lists the nodes.
pub async fn set_crowd(_: &mut Call, request: &RestRequest) -> RestResult {
    let demo = demo_of(request)?;
    demo.has_crowd.store(request.method() == Method::POST, Ordering::Relaxed);
    Ok(list(StatusCode::ACCEPTED, demo))
}

/// Issues a player's token, as the login server of a game would.
pub async fn admit_player(_: &mut Call, request: &RestRequest) -> RestResult {
    let game = &demo_of(request)?.game;
    let Bounds { min, max } = game.arena;
    let arena =
        json!({ "minX": min.x, "minY": min.y, "width": max.x - min.x, "height": max.y - min.y });
    Ok(response::ok(&json!({ "token": game.token(&request.name()?)?, "arena": arena })))
}

fn change(request: &RestRequest, action: fn(&Demo, &str) -> Result<(), ApiError>) -> RestResult {
    let demo = demo_of(request)?;
    action(demo, &shorten(&request.name()?))?;
    Ok(list(StatusCode::ACCEPTED, demo))
}

/// Serves a file of the demo. The game may fail over to any of its nodes.
#[cfg(feature = "web")]
pub async fn file(request: &RestRequest) -> RestResult {
    use crate::rest::web::pages;

    demo_of(request).and_then(|demo| {
        let name = request.name()?;
        let file = demo.files.iter().find(|file| file.name == name).ok_or_else(|| {
            let detail = format!("the demo has no file {:?}; try /nomad/demo/game", shorten(&name));
            ApiError::new(ErrorCode::NotFound, detail)
        })?;
        let sources = pages::connect_sources(&pages::demo_origins(request));
        let policy = format!("{FILE_POLICY}; connect-src {sources}");
        Ok(pages::serve(request, file.text, file.content_type, &policy))
    })
}
