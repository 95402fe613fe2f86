//! What `nomad import` changes: the history alone, some fields, or after ambiguous input nothing.

use serde_json::{Value, json};

use crate::support::{assert_mentions, cli::nomad, node::Node, unix_now};

async fn start() -> Node {
    let node = Node::builder().env("NODE_WORLD_KIND", "earth").started().await;
    let record = "history record fleet --subjects van: --retention 60d --fields accuracy";
    nomad(record.split(' ')).on(&node).ok().await;
    node
}

async fn history(node: &Node) -> Vec<Value> {
    let show = nomad("history show van:1 --from 60d --output json".split(' ')).on(node).ok().await;
    show.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[tokio::test]
async fn history_only_leaves_the_object_and_the_other_positions() {
    let node = start().await;
    let now = unix_now();
    let import = |flags: &'static str, rows: String| {
        nomad(flags.split(' ')).on(&node).stdin(format!("time,lon,lat,hAcc,fuel\n{rows}"))
    };
    import("import --object van:1", format!("{},5,5,3,80", now - 1_000 * 3_600 + 60)).ok().await;
    let object = async || {
        let response = node.http().get("/nomad/v1/objects/van:1").await;
        (response.header("nomad-position-time").to_owned(), response.json())
    };
    let before = object().await;

    // These are newer than the object's position, and lie in more hours than one request may have.
    let rows =
        String::from_iter((1..=800).map(|hours| format!("{},1,2,9,7\n", now - hours * 3_600)));
    let rows = rows + &format!("{},0,0,9,7\n{},1,2,9,7\n", now - 60, now + 86_400);
    let ran = import("import --object van:1 --history-only", rows).run().await;
    assert_eq!(
        (ran.code, &*ran.text()),
        (1, "800 rows imported, 1 skipped, 1 bad\n"),
        "{}",
        ran.stderr
    );
    assert_mentions(&ran.stderr, r#"does not record these columns: "fuel"."#);
    let positions = history(&node).await;
    assert_eq!(positions.len(), 801);
    assert_eq!(positions[1]["fields"]["accuracy"].as_f64(), Some(9.0));

    let corrected = format!("{},3,3,9,7\n{},3,3,9,7\n", now - 3 * 3_600, now - 3_600);
    import("import --object van:1 --history-only --replace", corrected.clone()).ok().await;
    assert_eq!(history(&node).await.len(), 800);
    assert_eq!(object().await, before);

    let unrecorded = import("import --object bike:1 --history-only", corrected).run().await;
    assert_ne!(unrecorded.code, 0);
    assert_mentions(&unrecorded.stderr, "no history rule");
}

#[tokio::test]
async fn merge_retains_the_other_fields_and_creates_what_is_missing() {
    let node = start().await;
    let import =
        |flags: &'static str, table: &'static str| nomad(flags.split(' ')).on(&node).stdin(table);
    import("import", "id,x,y,plate,driver\nvan:1,1,2,A,Ada\nvan:2,1,2,B,Bob\n").ok().await;
    let table =
        "id,x,y,plate,seats\nvan:1,,,C,\nvan:2,3,4,D,\nvan:3,,,E,2\nvan:3,,,F,\nvan:4,5,6,G,\n";
    assert_eq!(import("import --merge", table).ok().await.text(), "5 rows imported\n");
    let exported = nomad(["export", "--prefix", "van:"]).on(&node).ok().await.text();
    let objects = Vec::from_iter(exported.lines().map(|line| line.parse::<Value>().unwrap()));
    let expected = [
        json!({ "id": "van:1", "x": 1, "y": 2, "plate": "C", "driver": "Ada" }),
        json!({ "id": "van:2", "x": 3, "y": 4, "plate": "D", "driver": "Bob" }),
        json!({ "id": "van:3", "plate": "F", "seats": 2 }),
        json!({ "id": "van:4", "x": 5, "y": 6, "plate": "G" }),
    ];
    assert_eq!(objects, expected);
    let whole = import("import --merge", "id,nomad:value\nvan:1,text\n").fails(1).await;
    assert_mentions(&whole, "--merge needs fields");
}

#[tokio::test]
async fn ambiguous_rows_write_nothing() {
    let node = start().await;
    let now = unix_now();
    let row = |n: i64| format!("van:{n},{},1,2\n", now - n);
    let distinct = String::from("id,time,x,y\n") + &String::from_iter((0..3_000).map(row));
    let count =
        async || nomad(["export", "--no-history"]).on(&node).ok().await.text().lines().count();
    for (flags, way_out) in [("import", "--last-wins"), ("import --object van:1", "--one-track")] {
        let import = nomad(flags.split(' ')).on(&node).stdin(distinct.clone() + &row(7));
        assert_mentions(&import.fails(1).await, way_out);
        assert_eq!(count().await, 0);
    }
    assert_eq!(
        nomad(["import"]).on(&node).stdin(distinct).ok().await.text(),
        "3000 rows imported\n"
    );
    assert_eq!(count().await, 3_000);
}
