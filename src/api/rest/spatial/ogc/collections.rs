//! The collections. Nothing stores them: the list has the prefixes that the ids of features have.

use std::collections::{BTreeMap, BTreeSet};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value, json, value::RawValue};

#[cfg(test)]
use super::FormatQuery;
use super::{JSON, base_url, items, link};
use crate::{
    area,
    backend::Call,
    error::ApiError,
    rest::{
        request::{RestRequest, RestResult, decode},
        response,
        spatial::{
            feature_search::FeatureSearch,
            spatial_page::{GEOJSON, is_reserved},
        },
    },
};
use nomad_core::{
    filter,
    model::{date_time::DateTime, object::ObjectId},
};

/// The id of the collection of all features.
const ALL: &str = "*";
/// A listed prefix ends with the first of these in an id.
const SEPARATORS: [char; 2] = [':', '/'];
/// The list ends after this many prefixes, or as many searches for each kind of feature.
const LISTED_MAX: usize = 100;
/// The number of features that one search for prefixes, or for the names of properties, reads.
const SAMPLE_LEN: usize = 100;
const QUERYABLES_MAX: usize = 1_000;
const SCHEMA: &str = "application/schema+json";
pub(super) const QUERYABLES: &str = "http://www.opengis.net/def/rel/ogc/1.0/queryables";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b':').remove(b'-').remove(b'_').remove(b'*');

pub(super) struct Collection {
    pub id: String,
}

impl Collection {
    /// Parses a part of a path.
    pub fn parse(encoded: &str) -> Result<Self, ApiError> {
        Ok(Self { id: area::id("collection", &decode("collection", encoded)?)?.to_string() })
    }

    pub fn prefix(&self) -> String {
        if self.id == ALL { String::new() } else { self.id.clone() }
    }

    pub fn url(&self, base: &str) -> String {
        format!("{base}/collections/{}", utf8_percent_encode(&self.id, ESCAPED))
    }

    fn describe(&self, base: &str) -> Value {
        let url = self.url(base);
        let links = [
            link("self", JSON, &url),
            link("items", GEOJSON, &format!("{url}/items")),
            link(QUERYABLES, SCHEMA, &format!("{url}/queryables")),
            link("describedby", SCHEMA, &format!("{url}/schema")),
            // GDAL 3.6 knows only this spelling.
            link("describedBy", SCHEMA, &format!("{url}/schema")),
        ];
        let title = if self.id == ALL { "all objects" } else { &self.id };
        json!({ "id": self.id, "title": title, "itemType": "feature", "links": links })
    }
}

fn prefix_of(id: &ObjectId) -> Option<&str> {
    id.as_str().get(..=id.as_str().find(SEPARATORS)?)
}

/// Adds collections that together have all features of a search. Each search skips the rest of the last prefix.
async fn discover(
    call: &mut Call,
    search: &FeatureSearch,
    found: &mut BTreeSet<String>,
) -> Result<(), ApiError> {
    let mut after = None;
    for _ in 0..LISTED_MAX {
        let page = search.page(call, after.as_ref(), SAMPLE_LEN).await?;
        for hit in &page.hits {
            let prefix = prefix_of(&hit.object.id)
                .filter(|it| found.len() < LISTED_MAX || found.contains(*it));
            found.insert(prefix.unwrap_or(ALL).to_owned());
        }
        let Some(next) = page.next else { return Ok(()) };
        let known = prefix_of(&next).filter(|prefix| found.contains(*prefix));
        let end = known.and_then(|prefix| ObjectId::parse(&format!("{prefix}{}", char::MAX)).ok());
        after = end.max(Some(next));
        if found.len() > LISTED_MAX || !search.has_time(call) {
            break;
        }
    }
    found.insert(ALL.to_owned());
    Ok(())
}

/// Lists the collections: the prefixes of the features' ids, up to the first `:` or `/`.
///
/// At most 100 prefixes are listed. If some feature may have none of them, the list also has `*`, the collection of all
/// features.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/ogc/collections", operation_id = "ogcCollections", tag = "maps", params(FormatQuery, crate::rest::spatial::antimeridian::AntimeridianQuery),
    responses((status = 200, description = "The collections", body = Object), (status = 400), (status = 503))
))]
pub async fn list(call: &mut Call, request: &RestRequest) -> RestResult {
    let base = base_url(request)?;
    let search = FeatureSearch::new(call, request, String::new())?;
    let mut ids = BTreeSet::new();
    discover(call, &search, &mut ids).await?;
    discover(call, &search.for_shapes(), &mut ids).await?;
    let collections = Vec::from_iter(ids.into_iter().map(|id| Collection { id }.describe(&base)));
    Ok(response::ok(
        &json!({ "collections": collections, "links": [link("self", JSON, &request.url())] }),
    ))
}

/// Describes a collection. Any prefix is one, whether or not it is listed or has features.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/ogc/collections/{collection}", operation_id = "ogcCollection", tag = "maps",
    params(("collection" = String, Path, description = "A prefix of ids, or `*` for all objects", min_length = 1), FormatQuery, crate::rest::spatial::antimeridian::AntimeridianQuery),
    responses((status = 200, description = "The collection", body = Object), (status = 400))
))]
pub async fn collection(_: &mut Call, request: &RestRequest) -> RestResult {
    Ok(response::ok(&Collection::parse(request.path_parameter())?.describe(&base_url(request)?)))
}

/// Names the fields that the values of a collection's first 100 features have. A filter may also test others.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/ogc/collections/{collection}/queryables", operation_id = "ogcQueryables", tag = "maps",
    params(("collection" = String, Path, description = "A prefix of ids, or `*` for all objects", min_length = 1), FormatQuery, crate::rest::spatial::antimeridian::AntimeridianQuery),
    responses((status = 200, description = "A JSON Schema", body = Object, content_type = SCHEMA), (status = 400), (status = 503))
))]
pub async fn queryables(call: &mut Call, request: &RestRequest) -> RestResult {
    let json_fields = sampled_fields(call, request).await?;
    describe_object(request, "queryables", json_fields)
}

/// Describes a collection's features by the fields that are numbers in its first 100.
///
/// GDAL would otherwise take a field for an integer if its first page has no fraction.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/ogc/collections/{collection}/schema", operation_id = "ogcSchema", tag = "maps",
    params(("collection" = String, Path, description = "A prefix of ids, or `*` for all objects", min_length = 1), FormatQuery, crate::rest::spatial::antimeridian::AntimeridianQuery),
    responses((status = 200, description = "A JSON Schema", body = Object, content_type = SCHEMA), (status = 400), (status = 503))
))]
pub async fn schema(call: &mut Call, request: &RestRequest) -> RestResult {
    let mut json_fields = sampled_fields(call, request).await?;
    json_fields.retain(|_, schema| schema.get("type").is_some_and(|kind| kind == "number"));
    let properties = json!({ "type": "object", "properties": json_fields });
    describe_object(request, "schema", Map::from_iter([("properties".to_owned(), properties)]))
}

fn describe_object(
    request: &RestRequest,
    resource: &str,
    properties: Map<String, Value>,
) -> RestResult {
    let url = Collection::parse(request.path_parameter())?.url(&base_url(request)?);
    let schema = json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "$id": format!("{url}/{resource}"),
        "type": "object",
        "properties": properties,
        "additionalProperties": true,
    });
    Ok(response::ok_as(SCHEMA, &schema))
}

/// Returns the schema of each field in the first features. A field with values of several types counts as a text.
async fn sampled_fields(
    call: &mut Call,
    request: &RestRequest,
) -> Result<Map<String, Value>, ApiError> {
    let search =
        FeatureSearch::new(call, request, Collection::parse(request.path_parameter())?.prefix())?;
    let page = items::merged_page(call, &search, None, SAMPLE_LEN).await?;
    let documents = page.hits.iter().filter_map(|hit| filter::document(hit.value.as_ref()?));
    let json_fields =
        documents.filter_map(|it| serde_json::from_str::<BTreeMap<String, &RawValue>>(it).ok());
    let mut schemas = Map::new();
    for (name, value) in json_fields.flatten() {
        let Some(schema) = schema_of(value.get()) else { continue };
        if let Some(earlier) = schemas.get_mut(&name) {
            if *earlier != schema {
                *earlier = json!({ "type": "string" });
            }
        // A feature shows a reserved field under another name, so a filter on it would surprise.
        } else if schemas.len() < QUERYABLES_MAX && !is_reserved(&name) {
            schemas.insert(name, schema);
        }
    }
    Ok(schemas)
}

fn schema_of(json: &str) -> Option<Value> {
    Some(match json.bytes().next()? {
        b'"' => match DateTime::parse(json.trim_matches('"')) {
            Some(DateTime { has_offset: true, .. }) => {
                json!({ "type": "string", "format": "date-time" })
            }
            Some(DateTime { has_time: false, .. }) => json!({ "type": "string", "format": "date" }),
            _ => json!({ "type": "string" }),
        },
        b'-' | b'0'..=b'9' => json!({ "type": "number" }),
        b't' | b'f' => json!({ "type": "boolean" }),
        _ => return None,
    })
}
