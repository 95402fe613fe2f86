//! The pages for browsers: the entry page at `/`, and the map.
//!
//! Scripts and styles are inline and allowed by their hash. `script-src 'self'` would not do,
//! because a node also serves whatever its clients store.

use std::sync::LazyLock;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{HeaderValue, header};
use sha2::{Digest as _, Sha256};
use warp::reply::Response;

use super::{
    request::{RestRequest, RestResult},
    swagger,
};

const HTML: &str = "text/html; charset=utf-8";
const ROOT_PAGE: &str = include_str!("root.html");

/// The map's modules, each after those that it imports.
const MAP_MODULES: [&str; 13] = [
    include_str!("map/geometry.js"),
    include_str!("map/graticule.js"),
    include_str!("map/view.js"),
    include_str!("map/token.js"),
    include_str!("map/connection.js"),
    include_str!("map/objects.js"),
    include_str!("map/selection.js"),
    include_str!("map/shapes.js"),
    include_str!("map/topology.js"),
    include_str!("map/triggers.js"),
    include_str!("map/draw.js"),
    include_str!("map/panel.js"),
    include_str!("map/main.js"),
];

/// The map with its style, and with its modules joined into one, without their comments and blank lines.
static MAP_PAGE: LazyLock<String> = LazyLock::new(|| {
    let modules = MAP_MODULES.join("\n");
    let mut parts = modules.split("/**");
    let first = parts.next().into_iter();
    let code: String =
        first.chain(parts.filter_map(|part| Some(part.split_once("*/")?.1))).collect();
    let is_code =
        |line: &&str| !(line.is_empty() || line.starts_with("//") || line.starts_with("import "));
    let lines = code.lines().map(str::trim).filter(is_code);
    let compact = |line: &str| match line.trim_start_matches("export ") {
        line if line.contains(['`', '\\']) => line.to_owned(),
        // Every other part is in quotes.
        line => {
            let parts = line.split('"').map(str::to_owned).enumerate().map(|(index, part)| {
                match index % 2 {
                    0 => tighten(part, &[", ", ": ", " - ", " / ", " (", ") "]),
                    _ => part,
                }
            });
            Vec::from_iter(parts).join("\"")
        }
    };
    let script: Vec<_> = lines.map(compact).collect();
    // No text in the modules contains one of these.
    let spaced = [
        " === ", " !== ", " => ", " && ", " ?? ", " = ", " || ", " * ", " ? ", " : ", " + ",
        " <= ", " >= ", " += ", " < ", " > ", ";\n", ",\n", "{\n", " {", "{ ", " }", "\n}", "=> ",
        "&& ", "?? ", "|| ", "=== ", "!== ", " % ", " ** ",
    ];
    let shorter = [(";}", "}"), ("}\n", "}"), ("} else", "}else"), ("const [", "const[")];
    let script =
        shorter.iter().fold(tighten(script.join("\n"), &spaced), |code, (a, b)| code.replace(a, b));
    let style =
        include_str!("map/style.css").lines().map(str::trim).filter(|line| !line.starts_with("/*"));
    let style = tighten(style.collect(), &[" { ", " {", "; ", ": ", ", "]).replace(";}", "}");
    let page: String = include_str!("map/index.html").lines().map(str::trim).collect();
    let optional_tags = ["</li>", "</head>", "</body>", "</html>"];
    let page = optional_tags.iter().fold(page, |page, tag| page.replace(tag, ""));
    page.replacen("{script}", &script, 1).replacen("{style}", &style, 1)
});

/// Removes the white space of these tokens.
fn tighten(code: String, spaced: &[&str]) -> String {
    spaced.iter().fold(code, |code, it| code.replace(it, it.trim()))
}

/// Serves the entry page to a browser, and redirects any other client to the Swagger UI.
pub async fn root(request: &RestRequest) -> RestResult {
    let accepted = request.headers().get(header::ACCEPT).and_then(|it| it.to_str().ok());
    let mut response = match accepted.is_some_and(|types| types.contains("text/html")) {
        true => serve(ROOT_PAGE.to_owned(), HTML, &policy(ROOT_PAGE, "'none'")),
        false => swagger::to_swagger(request).await?,
    };
    response.headers_mut().insert(header::VARY, HeaderValue::from_static("Accept"));
    Ok(response)
}

/// Serves the map. It may connect to this node only, or in the demo to any of its nodes.
pub async fn map(request: &RestRequest) -> RestResult {
    let origins = demo_origins(request);
    let page = MAP_PAGE.replacen("{demo}", &origins, 1);
    let policy = policy(&page, &connect_sources(&origins));
    Ok(serve(page, HTML, &policy))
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

/// Returns a content security policy that allows only the page's own script and style, and
/// connections to `connect_sources`.
fn policy(page: &str, connect_sources: &str) -> String {
    let source = |tag: &str| {
        let (_, element) = page.split_once(&format!("<{tag}"))?;
        let (content, _) = element.split_once('>')?.1.split_once(&format!("</{tag}>"))?;
        Some(format!("'sha256-{}'", STANDARD.encode(Sha256::digest(content))))
    };
    let [script, style] = ["script", "style"].map(|tag| source(tag).unwrap_or("'none'".into()));
    format!(
        "default-src 'none'; connect-src {connect_sources}; img-src data:; script-src {script}; \
         style-src {style}; base-uri 'none'; form-action 'none'; frame-ancestors 'self'"
    )
}

/// Builds the response for a file that a browser runs.
pub fn serve(text: String, content_type: &'static str, policy: &str) -> Response {
    let mut response = Response::new(text.into());
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    let strictest = HeaderValue::from_static("default-src 'none'");
    headers.insert(header::CONTENT_SECURITY_POLICY, policy.try_into().unwrap_or(strictest));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
