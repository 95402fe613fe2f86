//! `nomad import` and `nomad export` against a node. The formats are tested in `src/cli/files`.

use std::{fmt::Write as _, fs};

use crate::support::{assert_mentions, cli::nomad, node::Node};

#[tokio::test]
async fn import_reports_bad_rows_and_the_last_row_of_an_id_wins() {
    // The low limits make the client divide its batches and pages.
    let node = Node::builder().env("NODE_STORAGE_MAXOBJECTBYTES", "1KiB").env("LIMITS_PAGESIZE", 7);
    let node = node.started().await;
    let mut table = "Shops\nid;lon;lat;n\nfar;11;1;0\n".to_owned();
    for row in 0..300 {
        writeln!(table, "{};1,5;2;{row}", row % 20).unwrap();
    }
    writeln!(table, "large;1;1;{}\nlast;\u{1b}[2J;1;0", "v".repeat(100_000)).unwrap();
    let import = |more: &[&'static str]| {
        let args = ["import", "--id-prefix", "shop:"].into_iter().chain(more.iter().copied());
        nomad(args).on(&node).stdin(table.clone())
    };
    let outside = "line 3: the position (11, 1) is not in the world";
    assert_mentions(&import(&["--dry-run"]).fails(1).await, outside);
    node.http().get("/nomad/v1/objects/shop:0").await.expect(404);

    let ran = import(&[]).run().await;
    assert_eq!(
        (ran.code, ran.text().as_str()),
        (1, "300 rows imported, 3 bad\n"),
        "{}",
        ran.stderr
    );
    for expected in [outside, "line 304: the value is larger", r#"line 305: x is "\u{1b}[2J""#] {
        assert_mentions(&ran.stderr, expected);
    }
    let exported = nomad(["export", "--prefix", "shop:1"]).on(&node).ok().await.text();
    let line = |id| format!("{{\"id\":\"shop:{id}\",\"x\":1.5,\"y\":2,\"n\":{}}}\n", 280 + id);
    assert_eq!(exported, [1].into_iter().chain(10..20).map(line).collect::<String>());
}

#[tokio::test]
async fn export_imports_equal_and_a_failed_one_leaves_the_file() {
    let (mut node, dir) = (Node::builder().started().await, tempfile::tempdir().unwrap());
    let http = node.http();
    let put = http.call("PUT", "/nomad/v1/objects/bird").body(vec![0, 255]);
    let put = put.header("content-type", "image/png").header("nomad-expires", "4000000000");
    let put = put.header("nomad-position", "0.1,2,-3").header("nomad-position-detail", "AQI=");
    put.send().await.expect(201);
    for (name, prefix) in [("a.csv", "c:"), ("a.geojson", "g:"), ("a.ndjson", "n:")] {
        nomad(["export", name, "--prefix", "bird"]).cwd(dir.path()).on(&node).ok().await;
        nomad(["import", name, "--id-prefix", prefix]).cwd(dir.path()).on(&node).ok().await;
        let copy = http.get(&format!("/nomad/v1/objects/{prefix}bird")).await.expect(200);
        assert_eq!(copy.body, [0, 255].as_slice());
        let names = ["content-type", "nomad-expires", "nomad-position", "nomad-position-detail"];
        assert_eq!(
            names.map(|it| copy.header(it)),
            ["image/png", "4000000000", "0.1,2,-3", "AQI="]
        );
    }
    let before = fs::read(dir.path().join("a.ndjson")).unwrap();
    node.kill_9();
    nomad(["export", "a.ndjson"]).cwd(dir.path()).on(&node).fails(4).await;
    assert_eq!(fs::read(dir.path().join("a.ndjson")).unwrap(), before);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 3);
}

#[tokio::test]
async fn exported_times_are_imported_only_on_request() {
    let (node, dir) = (Node::builder().started().await, tempfile::tempdir().unwrap());
    let http = node.http();
    let report = r#"{"x":1,"y":2,"recordedAt":1779010200120,"patch":{"load":3}}"#;
    http.call("PUT", "/nomad/v1/objects/van/position?upsert=true")
        .body(report)
        .send()
        .await
        .expect(201);
    for name in ["a.csv", "a.geojson", "a.ndjson"] {
        nomad(["export", name, "--prefix", "van", "--times"]).cwd(dir.path()).on(&node).ok().await;
        assert_mentions(
            &fs::read_to_string(dir.path().join(name)).unwrap(),
            "2026-05-17T09:30:00.120Z",
        );
        nomad(["import", name, "--id-prefix", "now:"]).cwd(dir.path()).on(&node).ok().await;
        let track = ["import", name, "--id-prefix", name, "--recorded-at", "nomad:positionTime"];
        nomad(track).cwd(dir.path()).on(&node).ok().await;
        for (prefix, has_time) in [("now:", false), (name, true)] {
            let copy = http.get(&format!("/nomad/v1/objects/{prefix}van")).await.expect(200);
            assert_eq!(copy.body, br#"{"load":3}"#.as_slice());
            assert_eq!(copy.header("nomad-position-time") == "1779010200120", has_time, "{name}");
        }
    }
}
