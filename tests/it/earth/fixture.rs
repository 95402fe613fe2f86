//! What the tests on Earth share: a cluster, and the oracle's objects and searches over REST.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::{
    earth_oracle::{self as oracle, Hit, Objects, Point, Region, Search},
    support::{
        cluster::Cluster,
        http::{Http, segment},
    },
};

const PAGE_SIZE: usize = 100;

pub fn earth_cluster() -> Cluster {
    Cluster::new().env("NODE_WORLD_KIND", "earth")
}

pub fn named(prefix: &str, points: impl IntoIterator<Item = Point>) -> Objects {
    points.into_iter().enumerate().map(|(number, at)| (format!("{prefix}{number}"), at)).collect()
}

async fn post_safe(http: &Http, path: &str, body: &Value, status: u16) {
    let call = http.call("POST", path).header("nomad-mode", "safe");
    let response = call.json(body).send().await.ok();
    for result in response["results"].as_array().unwrap() {
        assert_eq!(result["status"], status, "{result}");
    }
}

pub async fn create(http: &Http, objects: &Objects) {
    let put = |(id, (x, y)): (&String, &Point)| json!({ "put": { "id": id, "create": true, "position": { "x": x, "y": y } } });
    let batch = json!({ "operations": objects.iter().map(put).collect::<Vec<_>>() });
    post_safe(http, "/nomad/v1/batch", &batch, 201).await;
}

pub async fn move_all(http: &Http, objects: &Objects) {
    let moves = objects.iter().map(|(id, (lon, lat))| json!({ "id": id, "lon": lon, "lat": lat }));
    post_safe(http, "/nomad/v1/positions", &moves.collect(), 204).await;
}

/// The merged pages of a query.
#[derive(Debug, Default)]
pub struct Found {
    pub hits: Vec<Hit>,
    /// The groups that were asked.
    pub groups: BTreeSet<String>,
}

/// Returns the path, which ends in `?` or `&`, and the body of a search.
fn request(search: &Search) -> (String, Option<Value>) {
    let within = |body| ("within?".to_owned(), Some(body));
    match (search.from, &search.region) {
        (Some((lon, lat)), None) => (format!("nearby?lon={lon}&lat={lat}&"), None),
        (Some((x, y)), Some(Region::Circle(_, radius))) => {
            (format!("nearby?x={x}&y={y}&radius={radius}&"), None)
        }
        (None, Some(Region::Circle((lon, lat), radius))) => {
            within(json!({ "circle": { "lon": lon, "lat": lat, "radius": radius } }))
        }
        (None, Some(Region::Box((west, south), (east, north)))) => {
            (format!("within?bbox={west},{south},{east},{north}&"), None)
        }
        (None, Some(Region::Polygons(polygons))) => within(oracle::geojson(polygons)),
        _ => panic!("the API has no {search:?}"),
    }
}

/// Runs a search among the ids with a prefix.
pub async fn find(http: &Http, mode: &str, prefix: &str, search: &Search) -> Found {
    let (path, body) = request(search);
    read_pages(http, mode, &format!("{path}prefix={prefix}"), body, search.hits_max).await
}

/// Follows a query's cursor, up to `hits_max` hits. Each page must be complete.
pub async fn read_pages(
    http: &Http,
    mode: &str,
    query: &str,
    body: Option<Value>,
    hits_max: usize,
) -> Found {
    let (mut found, mut cursor) = (Found::default(), String::new());
    loop {
        let path = format!("/nomad/v1/{query}&limit={}{cursor}", hits_max.min(PAGE_SIZE));
        let call = match &body {
            Some(body) => http.call("POST", &path).json(body),
            None => http.call("GET", &path),
        };
        let page = call.header("nomad-mode", mode).send().await.ok();
        assert_eq!(page["complete"], true, "{path}: {}", page["groups"]);
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let [items, groups] = ["items", "groups"].map(|name| page[name].as_array().unwrap());
        found.hits.extend(items.iter().map(|item| (text(&item["id"]), item["distance"].as_f64())));
        found.groups.extend(groups.iter().map(|group| text(&group["name"])));
        match page["next"].as_str() {
            Some(next) if found.hits.len() < hits_max => {
                cursor = format!("&cursor={}", segment(next))
            }
            _ => return found,
        }
    }
}
