//! OGC API Features. `tests/it/spatial/gdal.rs` reads it with GDAL.

use serde_json::{Value, json};

use super::Client;

const COLLECTIONS: &str = "/nomad/v1/ogc/collections";

fn href<'a>(document: &'a Value, relation: &str) -> Option<&'a str> {
    document["links"].as_array()?.iter().find(|link| link["rel"] == relation)?["href"].as_str()
}

fn ids(list: &Value) -> Vec<String> {
    list.as_array().unwrap().iter().map(|it| it["id"].as_str().unwrap().to_owned()).collect()
}

/// Follows the links to the end, and returns the ids of the features.
async fn all_ids(client: &Client, target: &str) -> String {
    let mut found = Vec::new();
    let mut next = Some(format!("{COLLECTIONS}/{target}"));
    while let Some(url) = next {
        let page = client.get(&url).await.json();
        next = href(&page, "next").map(str::to_owned);
        assert!(
            page["features"].is_array() && (page["numberReturned"] != 0 || next.is_none()),
            "{page}"
        );
        found.extend(ids(&page["features"]));
    }
    found.join(" ")
}

/// Has `a:N` at the longitude N, a second apart. 2, 3 and 6 are shapes, and 3 also has a position.
async fn mixed() -> Client {
    let client = Client::on_earth().await;
    for number in 1..=7 {
        let at = format!("{number},0");
        let mut headers = vec![("nomad-mode", "safe")];
        let mut value = json!({"n": number, "id": "own"});
        if ![2, 6].contains(&number) {
            headers.push(("nomad-position", &at));
        }
        if [2, 3, 6].contains(&number) {
            headers.push(("content-type", "application/geo+json"));
            let line = json!({"type": "LineString", "coordinates": [[number, 0], [number, 1]]});
            value = json!({"type": "Feature", "geometry": line, "properties": value});
        }
        client.node.clock.advance_ms(1_000);
        assert_eq!(
            client
                .send(&format!("PUT /nomad/v1/objects/a:{number}"), &headers, value.to_string())
                .await
                .status,
            201
        );
    }
    client
}

#[tokio::test]
async fn pages_of_any_size_have_each_matching_point_and_shape_once() {
    let client = mixed().await;
    let time = client.get(&format!("{COLLECTIONS}/a:/items/a:4")).await.json()["properties"]["positionTime"].clone();
    for (query, expected) in [
        ("f=json", "a:1 a:2 a:3 a:4 a:5 a:6 a:7"),
        ("bbox=2,-1,5,0", "a:2 a:3 a:4 a:5"),
        ("bbox=0,0.5,9,2", "a:2 a:3 a:6"),
        ("bbox=6,-1,1,1", "a:1 a:6 a:7"),
        ("filter=n+IN+(1,6,7)&filter-lang=cql2-text", "a:1 a:6 a:7"),
        ("filter=n%3E9", ""),
        ("datetime=TIME/..", "a:2 a:3 a:4 a:5 a:6 a:7"),
        ("datetime=2020/2099", "a:1 a:2 a:3 a:4 a:5 a:6 a:7"),
        ("datetime=1900-01-01T00:00:00Z/..", "a:1 a:2 a:3 a:4 a:5 a:6 a:7"),
        ("datetime=1900/1969-12-31T00:00:00Z", "a:2 a:3 a:6"),
        ("datetime=TIME", "a:2 a:3 a:4 a:6"),
        ("datetime=../2001-01-01T00:00:00Z", "a:2 a:3 a:6"),
    ] {
        for limit in [1, 2, 3, 50_000, u128::MAX] {
            let target =
                format!("a:/items?limit={limit}&{}", query.replace("TIME", &time.to_string()));
            assert_eq!(all_ids(&client, &target).await, expected, "{target}");
        }
    }
    client.node.stop().await;
}

#[tokio::test]
async fn links_lead_from_the_landing_page_to_features_and_their_members() {
    let client = mixed().await;
    let follow = async |document: &Value, relation| {
        client.get(href(document, relation).unwrap()).await.json()
    };
    let landing = client.get("/nomad/v1/ogc/").await.json();
    assert!(follow(&landing, "conformance").await.to_string().contains("conf/cql2-text"));
    assert!(follow(&landing, "service-desc").await["paths"]["/collections"].is_object());
    let collection = &follow(&landing, "data").await["collections"][0];
    let queryables = follow(collection, "http://www.opengis.net/def/rel/ogc/1.0/queryables").await;
    assert_eq!(queryables["properties"], json!({"n": {"type": "number"}}));
    let features = &follow(collection, "items").await["features"];
    assert_eq!(
        [&features[0]["geometry"]["type"], &features[2]["geometry"]["type"]],
        ["Point", "LineString"]
    );
    assert_eq!([&features[0]["properties"]["n"], &features[2]["properties"]["n"]], [1, 3]);
    assert_eq!(
        client.get(&format!("{COLLECTIONS}/*/items/a:3")).await.json()["geometry"],
        features[2]["geometry"]
    );
    client.node.stop().await;
}

#[tokio::test]
async fn every_feature_is_in_a_listed_collection() {
    let client = Client::start().await;
    let listed = async || ids(&client.get(COLLECTIONS).await.json()["collections"]);
    let put = async |id: String| {
        let headers = [("nomad-position", "1,1"), ("nomad-mode", "safe")];
        assert_eq!(
            client.send(&format!("PUT /nomad/v1/objects/{id}"), &headers, "").await.status,
            201
        );
    };
    for number in 0..120 {
        put(format!("bus:{number}")).await;
    }
    put("tram%2Fitems%2F1".into()).await;
    assert_eq!(listed().await, ["bus:", "tram/"]);
    assert_eq!(
        client.get(&format!("{COLLECTIONS}/tram%2F/items/tram%2Fitems%2F1")).await.json()["id"],
        "tram/items/1"
    );
    for number in 0..98 {
        put(format!("kind{number}:1")).await;
    }
    assert_eq!(listed().await.len(), 100);
    put("van:1".into()).await;
    assert_eq!(listed().await[..2], ["*", "bus:"]);
    assert!(all_ids(&client, "*/items").await.ends_with(" van:1"));
    client.node.stop().await;
}

#[tokio::test]
async fn bad_request_names_its_parameter() {
    let client = mixed().await;
    for (target, status, field, text) in [
        ("a:/items?bbox=1,2,3", 400, "bbox", "1,2,3"),
        ("a:/items?bbox=0,5,1,4", 400, "bbox", "no inside"),
        ("a:/items?limit=0", 400, "limit", "from 1"),
        ("a:/items?filter=n==1", 400, "filter", "column 2"),
        ("a:/items?filter-lang=cql2-json", 400, "filter-lang", "cql2-text"),
        ("a:/items?datetime=today", 400, "datetime", "today"),
        ("a:/items?datetime=1969/1960", 400, "datetime", "1960"),
        ("a:/items?cursor=!", 400, "cursor", "next"),
        ("a:/items?f=html", 400, "f", "json"),
        ("a:/items?sortby=n", 400, "query", "sortby"),
        ("a:/items/a:", 404, "", "no object"),
        ("b:/items/a:1", 404, "", "b:"),
    ] {
        client.get(&format!("{COLLECTIONS}/{target}")).await.assert_problem(status, field, text);
    }
    client.node.stop().await;
}

#[tokio::test]
async fn geometry_keeps_the_long_sides_of_its_feature_or_collection() {
    let client = Client::on_earth().await;
    let line = json!({"type": "LineString", "coordinates": [[-25, 0], [170, 0]]});
    let plain = json!({"type": "Feature", "geometry": line, "properties": {}});
    let mut direct = plain.clone();
    direct["longSides"] = "direct".into();
    let mut overridden = direct.clone();
    overridden["geometry"]["longSides"] = "across".into();
    let all =
        json!({"type": "FeatureCollection", "longSides": "across", "features": [plain, direct]});
    for (value, path, expected) in [
        (&plain, "", None),
        (&direct, "", Some("direct")),
        (&overridden, "", Some("across")),
        (&all, "/geometries/0", Some("across")),
        (&all, "/geometries/1", Some("direct")),
    ] {
        let headers = [("nomad-long-sides", "across"), ("content-type", "application/geo+json")];
        client.send("PUT /nomad/v1/objects/a", &headers, value.to_string()).await;
        let feature =
            client.get(&format!("{COLLECTIONS}/*/items/a?antimeridian=keep")).await.json();
        let geometry = feature["geometry"].pointer(path).unwrap();
        assert_eq!(geometry["longSides"].as_str(), expected, "{value}");
        assert_eq!(geometry["coordinates"], line["coordinates"]);
    }
    client.node.stop().await;
}

#[tokio::test]
async fn definition_queryables_and_filter_meet_the_standard() {
    let client = Client::start().await;
    let values = [
        json!({ "name": "O'Neil", "seen": "2026-05-17T09:30:00Z", "due": "2026-05-17", "code": 1, "speed": 0 }),
        json!({ "name": "a\\", "code": "x" }),
    ];
    for (number, value) in values.iter().enumerate() {
        let headers = [("nomad-position", "1,1"), ("nomad-mode", "safe")];
        client
            .send(&format!("PUT /nomad/v1/objects/a:{number}"), &headers, value.to_string())
            .await;
    }
    assert_eq!(all_ids(&client, "a:/items?filter=name='O%5C'Neil'").await, "a:0");
    assert_eq!(all_ids(&client, "a:/items?filter=name='a%5C'").await, "a:1");

    let head = client.send(&format!("HEAD {COLLECTIONS}/a:/items"), &[], "").await;
    let (url, relation) = head.header("link").split_once(">; ").unwrap();
    assert_eq!(relation, r#"rel="http://www.opengis.net/def/rel/ogc/1.0/queryables""#);
    let queryables = &client.get(&url[1..]).await.json()["properties"];
    assert_eq!(
        [&queryables["seen"]["format"], &queryables["due"]["format"]],
        ["date-time", "date"]
    );
    let collection = client.get(&format!("{COLLECTIONS}/a:")).await.json();
    let schema = client.get(href(&collection, "describedby").unwrap()).await.json();
    assert_eq!(
        schema["properties"]["properties"]["properties"],
        json!({ "speed": { "type": "number" } })
    );

    let definition = client.get("/nomad/v1/ogc/api").await.json();
    let parameters = definition["paths"]["/collections/{collectionId}/items"]["get"]["parameters"]
        .as_array()
        .unwrap();
    let parameter = |name| parameters.iter().find(|it| it["name"] == name).unwrap();
    assert!(
        parameter("bbox")["schema"]["type"] == "array" && parameter("bbox")["explode"] == false
    );
    assert_eq!(["default", "maximum"].map(|it| &parameter("limit")["schema"][it]), [1_000; 2]);
    assert_eq!(parameter("filter-lang")["schema"]["enum"], json!(["cql2-text", "cql-text"]));
    client.node.stop().await;
}
