//! GDAL reads every export, and the pages of a query.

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
async fn every_export_has_the_right_geometries() {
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
async fn query_in_geojson_has_attributes_and_links_to_all_pages() {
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
