//! GDAL reads every export, the pages of a query, OGC API Features and vector tiles.

use std::collections::BTreeSet;

use serde_json::json;
use tokio::process::Command;

use crate::support::{assert_mentions, cli::nomad, node::Node};

/// Returns what `ogrinfo` prints of all features.
async fn ogrinfo(args: &[&str]) -> String {
    let output = Command::new("ogrinfo").args(["-ro", "-al"]).args(args).output().await;
    let output = output.expect("ogrinfo is missing; Debian has it in gdal-bin");
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test]
async fn long_every_export_has_the_right_geometries() {
    if crate::support::skip_long() {
        return;
    }
    let node = Node::builder().env("NODE_WORLD_KIND", "earth").started().await;
    let dir = tempfile::tempdir().unwrap();
    let table = "id,lon,lat,z,zip\na,10.75,59.9,,007\nb,-0.12,51.5,3,'56789\nc,,,,x\n";
    nomad(["import"]).on(&node).stdin(table).ok().await;
    let fence = json!({"type": "Polygon", "coordinates": [[[0, 0], [2, 0], [0, 2], [0, 0]]]});
    node.http().put("/nomad/v1/objects/fence", &fence).await.expect(201);

    for name in ["a.geojson", "a.geojsonl", "a.csv", "a.tsv", "a.csv.gz", "a.geojson.gz"] {
        let path = dir.path().join(name).display().to_string();
        let wkt = name.contains("sv").then_some("--wkt");
        nomad(["export", &path].into_iter().chain(wkt)).on(&node).ok().await;
        let source = match name {
            "a.csv.gz" => format!("CSV:/vsigzip/{path}"),
            "a.geojson.gz" => format!("/vsigzip/{path}"),
            _ => path.clone(),
        };
        let features = ogrinfo(&[&source]).await;
        for expected in [
            "Feature Count: 4",
            "\n  POINT (10.75 59.9)\n",
            "\n  POINT Z (-0.12 51.5 3)\n",
            "\n  POLYGON ((0 0,2 0,0 2,0 0))\n",
            "zip (String) = 007\n",
            "zip (String) = 56789\n",
        ] {
            assert!(features.contains(expected), "{name} lacks {expected:?}: {features}");
        }
        let imported = nomad(["import", &path, "--dry-run"]).on(&node).ok().await;
        assert_mentions(&imported.text(), "4 rows");
    }
}

#[tokio::test]
async fn long_query_in_geojson_has_attributes_and_links_to_all_pages() {
    if crate::support::skip_long() {
        return;
    }
    let node = Node::builder().env("LIMITS_PAGESIZE", 2).started().await;
    let table = "id,x,y,seats,version\na,1,1,4,v\nb,2,2,5,v\nc,3,3,6,v\nd,4,4,7,v\ne,5,5,8,v\n";
    nomad(["import"]).on(&node).stdin(table).ok().await;
    let mut path = "/nomad/v1/within?bbox=0,0,9,9&format=geojson&value=true".to_owned();
    let mut seats = Vec::new();
    let url = loop {
        let page = node.http().get(&path).await.expect(200).json();
        for feature in page["features"].as_array().unwrap() {
            assert_eq!(feature["properties"]["value.version"], "v", "{feature}");
            seats.push(feature["properties"]["seats"].as_u64().unwrap());
        }
        let Some(next) = page["links"][0]["href"].as_str() else { break path };
        assert_eq!(page["links"][0]["rel"], "next");
        path = next.strip_prefix(&format!("http://{}", node.rest)).unwrap().to_owned();
    };
    assert_eq!(seats, [4, 5, 6, 7, 8]);
    let features = ogrinfo(&[&format!("http://{}{url}", node.rest)]).await;
    assert_mentions(&features, "seats (Integer) = 8");
}

/// Returns the ids of the features that `ogrinfo` has printed.
fn ids(features: &str) -> Vec<&str> {
    features.lines().filter_map(|line| line.strip_prefix("  id (String) = ")).collect()
}

/// GDAL takes a tile's place from the name of its file. Also returns the header `Nomad-Thinned`.
async fn tile(node: &Node, name: &str, query: &str) -> (String, bool) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(format!("{}.mvt", name.replace('/', "-")));
    let response =
        node.http().get(&format!("/nomad/v1/tiles/{name}.mvt?{query}")).await.expect(200);
    std::fs::write(&path, &response.body).unwrap();
    (ogrinfo(&[path.to_str().unwrap()]).await, response.headers["nomad-thinned"] == "true")
}

#[tokio::test]
async fn long_tile_has_geometries_and_typed_attributes() {
    if crate::support::skip_long() {
        return;
    }
    let node = Node::builder().env("NODE_WORLD_KIND", "earth").started().await;
    let square = |it: i32| json!([[-it, -it], [it, -it], [it, it], [-it, it], [-it, -it]]);
    let properties =
        json!({"n": -3, "kg": 1.5, "free": true, "name": "Zoë", "tags": [1], "secret": 1});
    let features = [
        ("van", "Point", json!([90, 0])),
        ("park", "Polygon", json!([square(45), square(10)])),
        ("road", "MultiLineString", json!([[[0, 0], [45, 0]], [[45, 0], [90, 0]]])),
    ];
    let features = features.map(|(id, kind, coordinates)| {
        json!({"type": "Feature", "id": id, "geometry": {"type": kind, "coordinates": coordinates}, "properties": properties})
    });
    nomad(["import", "--mode", "safe"]).on(&node).stdin(json!(features).to_string()).ok().await;
    let (features, is_thinned) = tile(&node, "0/0/0", "fields=n,kg,free,name,tags,absent").await;
    assert_eq!((ids(&features), is_thinned), (vec!["park", "road", "van"], false));
    // A quarter of the equator is 10,018,754 m in Web Mercator.
    for expected in [
        "POINT (10018754.",
        "MULTILINESTRING ((0 0,5009377.",
        "),(5009377.",
        "n (Integer) = -3",
        "kg (Real) = 1.5",
        "free (Integer(Boolean)) = 1",
        "name (String) = Zoë",
        "tags (String) = [1]",
    ] {
        assert!(features.contains(expected), "{expected}: {features}");
    }
    let has_hole = |line: &str| line.contains("POLYGON") && line.contains("),(");
    assert!(features.lines().any(has_hole), "{features}");
    assert!(!features.contains("secret") && !features.contains("MULTIPOLYGON"), "{features}");
}

#[tokio::test]
async fn long_gdal_reads_all_features_and_a_full_tile_is_thinned() {
    if crate::support::skip_long() {
        return;
    }
    let node = Node::builder().env("NODE_WORLD_KIND", "earth").started().await;
    let row = |number: i32| {
        format!(
            "van:{number:05},{},{},{number}\n",
            f64::from(number % 250) / 25.0,
            f64::from(number / 250) / 20.0
        )
    };
    for first in (0..50_000).step_by(10_000) {
        let rows: String = (first..first + 10_000).map(row).collect();
        nomad(["import", "--mode", "safe"])
            .on(&node)
            .stdin(format!("id,lon,lat,n\n{rows}yacht:1,-150,-20,0\n"))
            .ok()
            .await;
    }
    let source = format!("OAPIF:http://{}/nomad/v1/ogc", node.rest);
    let all = ogrinfo(&["-q", "-oo", "PAGE_SIZE=1000", &source]).await;
    assert_eq!([ids(&all).len(), BTreeSet::from_iter(ids(&all)).len()], [50_001; 2]);
    let some = ogrinfo(&["-q", "-spat", "1", "2", "2", "2.5", &source]).await;
    let within = node.http().get("/nomad/v1/within?bbox=1,2,2,2.5&limit=1000").await.ok();
    let within = within["items"].as_array().unwrap().iter().map(|it| it["id"].as_str().unwrap());
    assert_eq!((ids(&some), ids(&some).len()), (within.collect(), 26 * 11));

    let (full, is_thinned) = tile(&node, "0/0/0", "prefix=van:0").await;
    assert_eq!((ids(&full).len(), is_thinned, full.contains("thinned")), (10_000, false, false));
    let (sample, is_thinned) = tile(&node, "0/0/0", "").await;
    assert!(is_thinned && sample.contains("Layer name: thinned"));
    assert!(
        ids(&sample).len() <= 12_048 && ids(&sample).contains(&"yacht:1"),
        "the remote object is missing"
    );
}

#[tokio::test]
async fn long_gdal_reads_a_fraction_after_whole_numbers_and_compares_times() {
    if crate::support::skip_long() {
        return;
    }
    let node = Node::builder().started().await;
    let rows =
        String::from_iter((10..30).map(|day| format!("van:{day},1,1,0,2026-05-{day}T09:30:00Z\n")));
    let table = format!("id,x,y,speed,seen\n{rows}van:30,1,1,0.75,2026-05-30T09:30:00Z\n");
    nomad(["import"]).on(&node).stdin(table).ok().await;
    let source = format!("OAPIF:http://{}/nomad/v1/ogc", node.rest);
    assert_mentions(&ogrinfo(&[&source]).await, "speed (Real) = 0.75");
    for (condition, expected) in [
        ("seen >= '2026-05-29'", &["van:29", "van:30"][..]),
        ("seen < '2026/05/11 09:30:00'", &["van:10"]),
        ("speed IS NOT NULL AND speed > 0", &["van:30"]),
    ] {
        assert_eq!(ids(&ogrinfo(&["-where", condition, &source]).await), expected, "{condition}");
    }
    assert_eq!(ids(&ogrinfo(&[&format!("{source}?antimeridian=keep")]).await).len(), 21);
}
