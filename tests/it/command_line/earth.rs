//! The spatial commands, `nomad import` and `nomad export`, on Earth and with a negative origin.

use std::fs;

use serde_json::{Value, json};

use crate::support::{assert_mentions, cli::nomad, node::Node};

const ZONE: &str = r#"{"type": "Feature", "id": "zone", "properties": {"name": "West End"},
  "geometry": {"type": "Polygon", "coordinates": [[[-0.2, 51.4], [0, 51.4], [-0.1, 51.6], [-0.2, 51.4]]]}}"#;

#[tokio::test]
async fn spatial_commands_take_degrees_shapes_and_geofences() {
    let node = Node::builder().env("NODE_WORLD_KIND", "earth").env("LIMITS_PAGESIZE", 1);
    let (node, dir) = (node.started().await, tempfile::tempdir().unwrap());
    fs::write(dir.path().join("zone.geojson"), format!("\u{feff}{ZONE}")).unwrap();
    let command = |line: &str| nomad(line.split(' ')).cwd(dir.path()).on(&node);
    let text = async |line: &str| command(line).ok().await.text();
    text("put cafe open --lon -0.12 --lat 51.5").await;
    command("move bus -0.1,51.5").fails(3).await;
    assert_mentions(&text("move bus -0.1,51.4 --upsert").await, "created bus at -0.1,51.4");
    assert_mentions(
        &text("move bus --lon -0.1 --lat 51.5 --upsert").await,
        "moved bus to -0.1,51.5",
    );
    assert_mentions(&command("move bus 35.7,139.7").run().await.stderr, "swapped");

    assert_mentions(&text("nearby --around bus").await, "cafe  -0.12,51.5  1.384 km away");
    assert_eq!(text("nearby -0.12,51.5 --radius 1385 --count").await, "2\n");
    let found: Value =
        serde_json::from_str(&text("within --geojson zone.geojson --output geojson").await)
            .unwrap();
    assert_eq!(found["type"], "FeatureCollection");
    assert_eq!(found["features"][1]["geometry"]["coordinates"], json!([-0.12, 51.5]), "{found}");
    text("import zone.geojson").await;
    assert_eq!(text("within --geofence zone").await, "bus  -0.1,51.5\ncafe  -0.12,51.5\n");
    for area in ["--geofence zone", "--geojson zone.geojson", "--bbox -0.2,51,-0.05,52"] {
        let watched = text(&format!("watch {area} --prefix bus --until-snapshot")).await;
        assert_mentions(&watched, "enter   bus  -0.1,51.5");
    }
    assert_eq!(text("position --lon -74 --lat 40.7").await, "(-74, 40.7)\n");
    for line in ["world", "status"] {
        assert_mentions(&text(line).await, "earth: longitude and latitude");
    }
}

#[tokio::test]
async fn import_checks_rows_against_the_node_s_world_and_export_retains_signs() {
    let earth = Node::builder().env("NODE_WORLD_KIND", "earth");
    let plane = Node::builder().env("NODE_WORLD_MINX", "-5").env("NODE_WORLD_MINY", "-5");
    for (node, reason) in [(earth, "swapped"), (plane, "from (-5, -5) to (5, 5)")] {
        let node = node.started().await;
        let table = "id,lon,lat\na,-0.12,-4.5\nb,35.7,139.7\n";
        for args in [&["import", "--dry-run"][..], &["import"]] {
            let message = nomad(args.iter().copied()).on(&node).stdin(table).fails(1).await;
            for expected in ["line 3: the position (35.7, 139.7)", reason] {
                assert_mentions(&message, expected);
            }
            assert!(!message.contains("line 2"), "{message}");
        }
        let exported = nomad(["export", "--format", "csv"]).on(&node).ok().await.text();
        assert_mentions(&exported, ",-0.12,-4.5");
    }
}

#[tokio::test]
async fn long_sides_run_as_chosen_and_are_refused_if_not() {
    let node = Node::builder().env("NODE_WORLD_KIND", "earth").started().await;
    let dir = tempfile::tempdir().unwrap();
    let ring = "[[-25,0,7],[170,0,7],[170,10,7],[-25,10,7],[-25,0,7]]";
    fs::write(dir.path().join("corners"), ring).unwrap();
    let shape = format!(r#"{{"type":"Polygon","coordinates":[{ring}]}}"#);
    fs::write(dir.path().join("shape"), shape).unwrap();
    nomad(["import"]).on(&node).stdin("id,x,y\nlagos,3,6\nquito,-78,1\nniue,-175,1\n").ok().await;
    for command in ["within", "watch --until-snapshot"] {
        let run = |area| nomad(format!("{command} {area}").split(' ')).cwd(dir.path()).on(&node);
        for (area, found, missed) in [
            ("--geojson shape --long-sides across", "quito", "lagos"),
            ("--geojson shape --long-sides direct", "lagos", "quito"),
            ("--bbox 170,-20,190,5", "niue", "quito"),
        ] {
            let text = run(area).ok().await.combined_output();
            assert!(text.contains(found) && !text.contains(missed), "{command} {area}: {text}");
        }
        for area in ["--geojson shape", "--polygon corners"] {
            assert_mentions(&run(area).fails(1).await, "longSides");
        }
    }
}
