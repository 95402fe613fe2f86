//! The console's modules, style and base map. Each is compressed when it is first requested.

use std::sync::OnceLock;

use bytes::Bytes;
use flate2::Compression;
use http::{HeaderValue, StatusCode, header};
use sha2::{Digest as _, Sha256};
use warp::reply::Response;

use crate::{
    error::{ApiError, ErrorCode},
    rest::{
        parsing::json::shorten,
        protocol::compression::{accepts_gzip, gzip},
        request::{RestRequest, RestResult},
        response,
    },
};

struct File {
    name: &'static str,
    text: &'static str,
    etag: OnceLock<String>,
    compressed: OnceLock<Bytes>,
}

macro_rules! files {
    ($($name:literal)+) => {
        static FILES: [File; [$($name),+].len()] = [$(
            File { name: $name, text: include_str!(concat!("../console/", $name)), etag: OnceLock::new(), compressed: OnceLock::new() }
        ),+];
    };
}

files! {
    "address.js" "clock.js" "connection.js" "demo.js" "dom.js" "field-errors.js" "format.js"
    "geometry.js" "grants.js" "main.js" "session.js" "style.css" "token.js" "topology.js"
    "cluster/health.js" "cluster/page.js" "cluster/rates.js"
    "debug/actor-tree.js" "debug/actors-page.js" "debug/parts.js" "debug/sequence.js"
    "debug/style.css" "debug/timeline.js" "debug/traces-page.js"
    "follow/follower.js" "follow/link.js" "follow/main.js" "follow/style.css"
    "map/base-map.js" "map/canvas.js" "map/draw.js" "map/earth.json" "map/fence-editor.js"
    "map/gestures.js" "map/graticule.js" "map/inspector.js" "map/labels.js" "map/objects.js"
    "map/page.js" "map/panel.js" "map/probe.js" "map/sample.js" "map/selection.js" "map/shapes.js"
    "map/sketch-map.js" "map/street-tiles.js" "map/track.js" "map/triggers.js" "map/view.js"
    "map/visitors.js"
    "objects/changes.js" "objects/editor.js" "objects/geojson.js" "objects/importer.js"
    "objects/page.js" "objects/writes.js"
    "reports/csv.js" "reports/day.js" "reports/fleet.js" "reports/page.js" "reports/paged-table.js"
    "reports/route.js" "reports/search.js" "reports/speed-chart.js" "reports/style.css"
    "reports/totals.js"
    "triggers/feed.js" "triggers/page.js" "triggers/tables.js"
}

/// Serves a file of the console. A browser revalidates its copy, so an upgrade takes effect at the next load.
pub async fn file(request: &RestRequest) -> RestResult {
    let name = request.name()?;
    let file = FILES.iter().find(|file| file.name == name).ok_or_else(|| {
        ApiError::new(
            ErrorCode::NotFound,
            format!("the console has no file {:?}; open /nomad/world", shorten(&name)),
        )
    })?;
    let content_type = match file.name.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        _ => "application/json",
    };
    let etag = file.etag.get_or_init(|| {
        let digest = Sha256::digest(file.text).first_chunk().copied().map_or(0, u64::from_be_bytes);
        format!("W/\"{digest:016x}\"")
    });
    let mut response = match request.header("if-none-match")? == Some(etag.as_str()) {
        true => response::empty(StatusCode::NOT_MODIFIED),
        false => respond(request, file.text, content_type, || {
            file.compressed.get_or_init(|| compress(file.text)).clone()
        }),
    };
    let headers = response.headers_mut();
    headers.extend(HeaderValue::try_from(etag).map(|etag| (header::ETAG, etag)));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    Ok(response)
}

pub fn compress(text: &str) -> Bytes {
    gzip(text.as_bytes(), Compression::default())
}

/// Responds with a text, or with its compressed form if the client accepts that.
pub fn respond(
    request: &RestRequest,
    text: &str,
    content_type: &'static str,
    compressed: impl FnOnce() -> Bytes,
) -> Response {
    let is_compressed = accepts_gzip(request.headers());
    let body = if is_compressed { compressed() } else { text.to_owned().into() };
    let mut response = Response::new(body.into());
    let headers = response.headers_mut();
    if is_compressed {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    headers.insert(header::VARY, HeaderValue::from_static("accept-encoding"));
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
