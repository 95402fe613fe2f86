//! The pages for browsers: the entry page at `/`, the console, and the page that follows one object.
//!
//! Scripts and styles are allowed by a nonce. `script-src 'self'` would not do, because a node also serves whatever its
//! clients store.

use http::{HeaderValue, header};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;
use warp::reply::Response;

use super::{console_files, swagger};
use crate::rest::request::{RestRequest, RestResult};

const HTML: &str = "text/html; charset=utf-8";
/// The console loads these tiles only if its user turns them on.
const OPEN_STREET_MAP: &str = "https://tile.openstreetmap.org";

/// Serves the entry page to a browser, and redirects any other client to the Swagger UI.
pub async fn root(request: &RestRequest) -> RestResult {
    let accepted = request.headers().get(header::ACCEPT).and_then(|it| it.to_str().ok());
    let mut response = match accepted.is_some_and(|types| types.contains("text/html")) {
        true => page(request, include_str!("../root.html"), "img-src data:"),
        false => swagger::to_swagger(request).await?,
    };
    response.headers_mut().insert(header::VARY, HeaderValue::from_static("Accept"));
    Ok(response)
}

/// Serves the console. It may connect to this node only, or in the demo to any of its nodes.
pub async fn console(request: &RestRequest) -> RestResult {
    Ok(map_page(request, include_str!("../console/index.html"), &demo_origins(request)))
}

/// Serves the page that follows one object. The id and the token are in the link's fragment, so the page is the same for all.
pub async fn follow(request: &RestRequest) -> RestResult {
    Ok(map_page(request, include_str!("../console/follow/index.html"), ""))
}

/// Serves a page that may load street tiles, and connect to this node and to `origins`.
fn map_page(request: &RestRequest, template: &str, origins: &str) -> Response {
    let config = &request.backend().config.console;
    let settings = json!({ "demoOrigins": Vec::from_iter(origins.split_whitespace()), "tileUrl": config.tile_url, "tileCredit": config.tile_credit });
    let settings = utf8_percent_encode(&settings.to_string(), NON_ALPHANUMERIC).to_string();
    let tile_origin = Vec::from_iter(config.tile_url.split('/').take(3)).join("/");
    let sources = format!(
        "connect-src {}; img-src data: {OPEN_STREET_MAP} {tile_origin}",
        connect_sources(origins)
    );
    page(request, &template.replacen("{settings}", &settings, 1), sources.trim_end())
}

/// Returns the origins of the demo's nodes, separated by spaces; none outside the demo.
pub fn demo_origins(request: &RestRequest) -> String {
    let nodes = request.backend().demo.get().map(|demo| demo.nodes.borrow().clone());
    let origins: Vec<_> = nodes.into_iter().flatten().map(|node| node.url).collect();
    origins.join(" ")
}

/// Returns the `connect-src` that allows requests and WebSockets to this node and to `origins`.
pub fn connect_sources(origins: &str) -> String {
    format!("'self' {origins} {}", origins.replace("http:", "ws:")).trim_end().to_owned()
}

/// Serves a page whose content security policy allows `sources`, and the elements that have `{nonce}`.
fn page(request: &RestRequest, template: &str, sources: &str) -> Response {
    let nonce = format!("{:032x}", rand::random::<u128>());
    let policy = format!(
        "default-src 'none'; {sources}; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'self'"
    );
    let mut response = serve(request, &template.replace("{nonce}", &nonce), HTML, &policy);
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Builds the response for a file that a browser runs.
pub fn serve(
    request: &RestRequest,
    text: &str,
    content_type: &'static str,
    policy: &str,
) -> Response {
    let mut response =
        console_files::respond(request, text, content_type, || console_files::compress(text));
    let strictest = HeaderValue::from_static("default-src 'none'");
    response
        .headers_mut()
        .insert(header::CONTENT_SECURITY_POLICY, policy.try_into().unwrap_or(strictest));
    response
}
