//! Tests of GeoJSON results, counts, and queries around an object.

use serde_json::json;

use super::Client;
use nomad_config::Config;

const ROW: [(&str, &str); 5] =
    [("a", "1,1"), ("me", "1,1"), ("me2", "2,1"), ("y", "3,1"), ("z", "4,1,30")];

async fn start(page_size: usize) -> Client {
    let mut config = Config::default();
    config.limits.page_size = page_size;
    let client = Client::with(config).await;
    client.put_at(&ROW).await;
    client
}

#[tokio::test]
async fn geojson_result_has_the_members_of_the_page() {
    let client = start(10).await;
    let query = "/nomad/v1/nearby?x=5&y=1&limit=1&value=true";
    let page = client.get(query).await.json();
    let response = client.get(&format!("{query}&format=geojson")).await;
    assert_eq!(response.header("content-type"), "application/geo+json");
    let (item, next) = (&page["items"][0], page["next"].as_str().unwrap());
    let expected = json!({
        "type": "FeatureCollection",
        "features": [{
            "type": "Feature",
            "id": "z",
            "geometry": { "type": "Point", "coordinates": [4.0, 1.0, 30.0] },
            "properties": {
                "id": "z", "distance": 1.0, "value": "eg==", "home": item["home"],
                "version": item["version"], "positionVersion": item["positionVersion"],
                "positionTime": item["positionTime"],
            },
        }],
        "next": next,
        "links": [{
            "rel": "next", "type": "application/geo+json",
            "href": format!("{query}&format=geojson&cursor={next}"),
        }],
        "complete": true,
        "groups": page["groups"],
        "directoryAgeMs": 0,
    });
    assert_eq!(response.json(), expected);
    assert_eq!(client.get(&format!("{query}&format=kml")).await.problem().1, "format");
    client.node.stop().await;
}

#[tokio::test]
async fn accept_chooses_the_format_unless_the_query_does() {
    let client = start(10).await;
    for (query, accept, expected) in [
        ("", "*/*", "json"),
        ("", "Application/Geo+JSON", "geo+json"),
        ("", "application/json;q=0.9, application/geo+json", "geo+json"),
        ("", "application/json, application/geo+json; q=0.5", "json"),
        ("", "application/geo+json;q=0", "json"),
        ("&format=json", "application/geo+json", "json"),
    ] {
        let call = format!("GET /nomad/v1/within?bbox=0,0,9,9{query}");
        let response = client.send(&call, &[("accept", accept)], "").await;
        assert_eq!(response.header("content-type"), format!("application/{expected}"), "{accept}");
        assert_eq!(response.header("vary"), "Accept");
    }
    client.node.stop().await;
}

#[tokio::test]
async fn count_covers_all_pages_and_leaves_out_the_origin() {
    let client = start(2).await;
    for (query, count) in [
        ("within?bbox=0,0,9,9", 5),
        ("within?bbox=5,5,9,9", 0),
        ("nearby?x=1&y=1&radius=2", 4),
        ("nearby?around=me&radius=2", 3),
        ("nearby?around=me&radius=2&prefix=m", 1),
        ("nearby?around=me&radius=2&prefix=me2", 1),
        ("nearby?around=me&radius=9&minZ=1", 1),
    ] {
        let page = client.get(&format!("/nomad/v1/{query}&count=true")).await.json();
        let members = ["count", "items", "next", "complete"].map(|name| page[name].clone());
        assert_eq!(json!(members), json!([count, [], null, true]), "{query}: {page}");
    }
    for (query, field) in
        [("", "radius"), ("&radius=1&limit=1", "count"), ("&radius=1&value=true", "count")]
    {
        let refused = client.get(&format!("/nomad/v1/nearby?x=1&y=1&count=true{query}")).await;
        assert_eq!(refused.problem().1, field, "{query}");
    }
    client.node.stop().await;
}

#[tokio::test]
async fn pages_around_an_object_retain_its_first_position() {
    for (page_size, limit) in [(10, 1), (10, 2), (10, 4), (2, 2), (1, 1)] {
        let client = start(page_size).await;
        let (mut found, mut cursor) = (Vec::new(), String::new());
        loop {
            let query = format!("/nomad/v1/nearby?around=me&limit={limit}&cursor={cursor}");
            let page = client.get(&query).await;
            assert!(
                page.ids().len() == limit || page_size == limit || page.json()["next"].is_null()
            );
            found.extend(page.ids());
            client.put_at(&[("me", "3.5,1")]).await;
            let Some(next) = page.json()["next"].as_str().map(str::to_owned) else { break };
            cursor = next;
        }
        assert_eq!(found, ["a", "me2", "y", "z"], "{limit} of {page_size}");
        client.node.stop().await;
    }
}

#[tokio::test]
async fn invalid_query_around_an_object_is_refused_with_field() {
    let client = start(10).await;
    client.send("PUT /nomad/v1/objects/nowhere", &[], "").await;
    let page = client.get("/nomad/v1/nearby?around=me&limit=1").await.json();
    let cursor = page["next"].as_str().unwrap();
    for (query, status, field, named) in [
        ("around=none", 404, "around", "does not exist"),
        ("around=nowhere", 404, "around", "has no position"),
        ("around=", 400, "around", "empty"),
        ("around=me&lon=1", 400, "around", "both"),
        (&format!("around=a&cursor={cursor}"), 400, "cursor", "not issued"),
        (&format!("x=1&y=1&cursor={cursor}"), 400, "cursor", "not issued"),
    ] {
        let refused = client.get(&format!("/nomad/v1/nearby?limit=1&{query}")).await.problem();
        assert_eq!((refused.0, &*refused.1), (status, field), "{query}: {}", refused.2);
        assert!(refused.2.contains(named), "{query}: {}", refused.2);
    }
    client.node.stop().await;
}
