//! Filters, orders and shapes through the command line, the library and a network.

use serde_json::{Value, json};

use crate::{
    network::fixture::{Network, item_ids},
    support::{
        assert_mentions,
        cli::nomad,
        cluster::CONVERGE_TIMEOUT,
        eventually,
        http::{Http, segment},
        node::Node,
    },
};
use nomad::{
    Area, Circle, Filter, Position, ReadOptions, Shape, SpatialQuery, SpatialSearch, Spot,
    WriteOptions,
};

const VANS: &str =
    "id,lon,lat,state,seats\na,-0.11,51.5,busy,2\nb,-0.12,51.5,free,8\nc,-0.13,51.5,free,4\n";
const ZONES: &str = r#"{"type":"FeatureCollection","features":[
{"type":"Feature","id":"park","properties":{"fee":3},
 "geometry":{"type":"Polygon","coordinates":[[[-0.2,51.4],[0,51.4],[-0.1,51.6],[-0.2,51.4]]]}},
{"type":"Feature","id":"road","properties":{"fee":9,"radius":100},
 "geometry":{"type":"LineString","coordinates":[[-0.3,51.5],[0.1,51.5]]}}]}"#;

#[tokio::test]
async fn commands_filter_order_and_find_shapes() {
    let node =
        Node::builder().env("NODE_WORLD_KIND", "earth").env("LIMITS_PAGESIZE", 2).started().await;
    let command = |line: &str| nomad(line.split(' ')).on(&node);
    let ids = async |line: &str| {
        let text = command(line).ok().await.text();
        let first_words = text.lines().filter_map(|line| line.split_whitespace().next());
        first_words.filter(|word| *word != "object").collect::<Vec<_>>().join(" ")
    };
    command("import").stdin(VANS).ok().await;
    command("import --format geojson").stdin(ZONES).ok().await;
    for (line, expected) in [
        ("nearby -0.14,51.5 --limit 5 --where state='free'", "c b"),
        ("within --bbox -1,51,1,52 --where seats<5 --count", "2"),
        ("within --bbox -1,51,1,52 --order-by=-seats --limit 2", "b c"),
        ("list --all --where seats>2", "b c"),
        ("list --all --order-by seats --limit 2", "a c"),
        ("intersects -0.1,51.5005", "park road"),
        ("intersects -0.1,51.501", "park"),
        ("intersects --lon -0.1 --lat 51.501 --radius 20 --where fee>5", "road"),
        ("within --geofence road", "a b c"),
    ] {
        assert_eq!(ids(line).await, expected, "{line}");
    }
    let exported = command("export --format csv --where seats=8").ok().await.text();
    assert!(exported.lines().count() == 2 && exported.contains("\"b\""), "{exported}");
    let watched = command("watch --prefix b --where seats=8 --until-snapshot").ok().await.text();
    assert_mentions(&watched, "enter   b");
    assert_mentions(&command("list --where state=free").fails(2).await, "column 7");
}

#[tokio::test(flavor = "multi_thread")]
async fn library_filters_orders_and_finds_shapes() {
    let dir = tempfile::tempdir().unwrap();
    let node = crate::embedded::nodes::start(&dir).await;
    let at = |x| Position { x, y: 1.0 };
    for (id, radius) in [("a", 1.0), ("b", 3.0), ("c", 2.0)] {
        let geometry = json!({ "type": "Point", "coordinates": [5, 1] });
        let value =
            json!({ "type": "Feature", "geometry": geometry, "properties": { "radius": radius } });
        let (spot, content_type) =
            (Some(Spot::of(at(radius))), Some("application/geo+json".into()));
        node.put(
            id,
            value.to_string(),
            WriteOptions { spot, content_type, ..WriteOptions::safe() },
        )
        .await
        .unwrap();
    }
    let (wide, order) = (Filter::parse("radius >= 2").unwrap(), || "radius DESC".parse().unwrap());
    let point = Area::new(Shape::Circle(Circle { centre: at(3.0), radius: 0.0 })).unwrap();
    let nearest = SpatialSearch::from(SpatialQuery::near(at(0.0), 5)).matching(wide.clone());
    let shapes = SpatialSearch::intersects(point, 5);
    for (search, expected) in [(nearest, "cb"), (shapes.clone(), "bc")] {
        let found = node.search(search, ReadOptions::safe()).await.unwrap();
        assert_eq!(
            found.items.iter().map(|(_, hit)| hit.id.as_str()).collect::<String>(),
            expected
        );
    }
    let top = node.search_top(shapes, order(), ReadOptions::safe()).await.unwrap();
    assert_eq!(Vec::from_iter(top.items.iter().map(|(key, _)| key.as_json())), ["3.0", "2.0"]);
    let page = node.list_matching("", wide, Some("b"), 5).await.unwrap();
    assert_eq!(page.items.iter().map(|item| item.id.as_str()).collect::<String>(), "c");
    let top = node.list_top("", None, order(), 1).await.unwrap();
    assert!(top.is_complete && top.items.len() == 1 && top.items[0].1.id.as_str() == "b");
    node.stop().await;
}

/// Returns the items of all pages of a request; `None` if one is refused or incomplete.
async fn all_ids(http: &Http, query: &str) -> Option<Vec<String>> {
    let (mut ids, mut cursor) = (Vec::new(), String::new());
    loop {
        let response = http.get(&format!("/nomad/v1/{query}&cursor={cursor}")).await;
        let page = Some(response.json())
            .filter(|page| response.status == 200 && page["complete"] != false)?;
        ids.extend(item_ids(&page));
        let Some(next) = page["next"].as_str() else { return Some(ids) };
        cursor = segment(next);
    }
}

/// Goal: any group finds the others' matches, also in values that are too large for a report or a cache entry,
/// and shapes that lie far from their home's cell.
#[tokio::test]
async fn long_fast_searches_and_listings_cover_all_groups() {
    if crate::support::skip_long() {
        return;
    }
    let network = Network::start(&[1, 1, 1], 1).await;
    for number in 0..30 {
        let (group, padding) = (number % 3, "x".repeat(if number % 7 == 0 { 300_000 } else { 0 }));
        let geometry = json!({ "type": "Point", "coordinates": [0.5, 9.5] });
        let properties = json!({ "padding": padding, "number": number, "radius": 0.1 });
        let value = json!({ "type": "Feature", "geometry": geometry, "properties": properties });
        let http = network.http(group);
        let put = http.call("PUT", &format!("/nomad/v1/objects/zone:{number:02}"));
        let put = put.header("content-type", "application/geo+json").header("nomad-mode", "safe");
        put.header("nomad-position", &network.groups[group].site)
            .body(value.to_string())
            .send()
            .await
            .expect(201);
    }
    let expected: Vec<_> = (13..=22).map(|number| format!("zone:{number}")).collect();
    let filter = segment("number BETWEEN 13 AND 22");
    for http in (0..3).map(|group| network.http(group)) {
        for search in ["objects?scope=network", "within?bbox=0,0,10,10", "intersects?x=0.5&y=9.5"] {
            let query = format!("{search}&where={filter}&limit=4");
            eventually(&query, CONVERGE_TIMEOUT, async || {
                all_ids(&http, &query).await.filter(|ids| *ids == expected)
            })
            .await;
            let top = http.get(&format!("/nomad/v1/{query}&orderBy=-number")).await.ok();
            let keys: Value = top["items"]
                .as_array()
                .unwrap()
                .iter()
                .map(|item| item["sortKey"].clone())
                .collect();
            assert_eq!(keys, json!([22, 21, 20, 19]), "{query}");
        }
    }
    let watch = ["watch", "--prefix", "zone:", "--where", "number IN (13, 14)", "--until-snapshot"];
    let watched = nomad(watch).on(network.node(0)).ok().await.text();
    assert!(watched.matches("enter").count() == 2 && watched.contains("zone:14"), "{watched}");
}
