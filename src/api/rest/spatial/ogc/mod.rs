//! OGC API Features, read-only: part 1 (core, GeoJSON) and part 3 (filters in CQL2 text). A collection is a prefix
//! of ids, and a feature is an object with a position or a shape.

pub mod collections;
pub mod items;

use serde_json::{Map, Value, json};

use crate::{
    backend::Call,
    error::ApiError,
    rest::{
        openapi,
        parsing::fields::parameters,
        request::{RestRequest, RestResult},
        response,
    },
};

const PATH: &str = "/nomad/v1/ogc";
const JSON: &str = "application/json";
/// GDAL and QGIS follow no link of another version.
const OPENAPI: &str = "application/vnd.oai.openapi+json;version=3.0";

const CONFORMANCE_CLASSES: [&str; 10] = [
    "ogcapi-features-1/1.0/conf/core",
    "ogcapi-features-1/1.0/conf/geojson",
    "ogcapi-features-1/1.0/conf/oas30",
    "ogcapi-features-3/1.0/conf/queryables",
    "ogcapi-features-3/1.0/conf/filter",
    "ogcapi-features-3/1.0/conf/features-filter",
    "cql2/1.0/conf/cql2-text",
    "cql2/1.0/conf/basic-cql2",
    "cql2/1.0/conf/advanced-comparison-operators",
    "cql2/1.0/conf/case-insensitive-comparison",
];

parameters! {
    /// Many clients name the format although there is only one.
    pub struct FormatQuery in Query {
        /// `json` or `geojson`; the response is the same.
        #[cfg_attr(test, param(value_type = Option<String>, pattern = "^(json|geojson)$"))]
        "f" => _is_json: Option<bool> = query_choice("json", "geojson"),
    }
}

/// Checks the format, and returns the URL of the landing page.
fn base_url(request: &RestRequest) -> Result<String, ApiError> {
    FormatQuery::read(request)?;
    Ok(request.base_url() + PATH)
}

fn link(relation: &str, media_type: &str, url: &str) -> Value {
    json!({ "rel": relation, "type": media_type, "href": url })
}

/// Returns the landing page of OGC API Features. Give this URL to a GIS tool.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/ogc", operation_id = "ogcLandingPage", tag = "maps", params(FormatQuery, crate::rest::spatial::antimeridian::AntimeridianQuery),
    responses((status = 200, description = "Links to the other resources", body = Object), (status = 400))
))]
pub async fn landing_page(_: &mut Call, request: &RestRequest) -> RestResult {
    let base = base_url(request)?;
    let links = [
        link("self", JSON, &base),
        link("service-desc", OPENAPI, &format!("{base}/api")),
        link("conformance", JSON, &format!("{base}/conformance")),
        link("data", JSON, &format!("{base}/collections")),
    ];
    let description =
        "The objects that have a position or a shape. Each prefix of ids is a collection.";
    Ok(response::ok(&json!({ "title": "nomad", "description": description, "links": links })))
}

/// Lists the conformance classes of OGC API Features and CQL2 that the node implements.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/ogc/conformance", operation_id = "ogcConformance", tag = "maps", params(FormatQuery, crate::rest::spatial::antimeridian::AntimeridianQuery),
    responses((status = 200, description = "The classes", body = Object), (status = 400))
))]
pub async fn conformance(_: &mut Call, request: &RestRequest) -> RestResult {
    FormatQuery::read(request)?;
    let classes = CONFORMANCE_CLASSES.map(|class| format!("http://www.opengis.net/spec/{class}"));
    Ok(response::ok(&json!({ "conformsTo": classes })))
}

/// Describes the paths of OGC API Features in OpenAPI 3.0, from which GIS tools take the page size.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/ogc/api", operation_id = "ogcDefinition", tag = "maps", params(FormatQuery, crate::rest::spatial::antimeridian::AntimeridianQuery),
    responses((status = 200, description = "The document", body = Object, content_type = OPENAPI), (status = 400))
))]
pub async fn definition(call: &mut Call, request: &RestRequest) -> RestResult {
    let page_size = items::page_size(call);
    let whole = openapi::json(page_size);
    let limit =
        json!({ "type": "integer", "minimum": 1, "maximum": page_size, "default": page_size });
    let mut paths = Map::new();
    for (path, item) in whole.get("paths").and_then(Value::as_object).into_iter().flatten() {
        let Some(path) = path.strip_prefix(PATH) else { continue };
        let parameters = item.pointer("/get/parameters").and_then(Value::as_array);
        let parameters = parameters.into_iter().flatten().map(|it| standard_parameter(it, &limit));
        let operation = json!({
            "summary": item.pointer("/get/summary"),
            "parameters": Value::from_iter(parameters),
            "responses": { "200": item.pointer("/get/responses/200"), "default": { "description": "A problem (RFC 9457)" } },
        });
        paths.insert(
            if path.is_empty() { "/" } else { path }.replace("{collection}", "{collectionId}"),
            json!({ "get": operation }),
        );
    }
    let document = json!({
        "openapi": "3.0.3",
        "info": { "title": "nomad: OGC API Features", "version": env!("CARGO_PKG_VERSION") },
        "servers": [{ "url": base_url(request)? }],
        "paths": paths,
        "components": { "parameters": { "limit": { "name": "limit", "in": "query", "schema": limit } } },
    });
    Ok(response::ok_as(OPENAPI, &document))
}

/// Returns a parameter with the name, the schema and the style that the standard prescribes for it.
fn standard_parameter(given: &Value, limit: &Value) -> Value {
    let mut parameter = given.as_object().cloned().unwrap_or_default();
    let schema = match parameter.get("name").and_then(Value::as_str) {
        Some("collection") => {
            parameter.insert("name".to_owned(), "collectionId".into());
            return parameter.into();
        }
        Some("limit") => limit.clone(),
        Some("bbox") => {
            let lengths = [4, 6].map(|count| json!({ "minItems": count, "maxItems": count }));
            json!({ "type": "array", "oneOf": lengths, "items": { "type": "number" } })
        }
        // Without `cql-text`, GDAL sends a condition on any field of times as `datetime`, which tests the time of the position.
        Some("filter-lang") => {
            json!({ "type": "string", "enum": ["cql2-text", "cql-text"], "default": "cql2-text" })
        }
        Some("filter-crs") => json!({ "type": "string", "format": "uri-reference" }),
        Some("datetime" | "filter") => json!({ "type": "string" }),
        _ => return given.clone(),
    };
    parameter.remove("example");
    parameter.extend(
        [("schema", schema), ("style", "form".into()), ("explode", false.into())]
            .map(|(name, value)| (name.to_owned(), value)),
    );
    parameter.into()
}
