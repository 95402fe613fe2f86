//! Conditions on values: `--if` on writes, and the triggers with `--where`, `--pair-by` and `--fields`.

use serde_json::{Value, json};

use crate::support::{
    assert_mentions,
    cli::{Invocation, nomad},
    node::Node,
};

/// Prepares a command whose arguments have no spaces.
fn command(line: &str) -> Invocation {
    nomad(line.split(' '))
}

#[tokio::test]
async fn write_with_if_applies_only_to_a_value_that_matches() {
    let node = Node::builder().started().await;
    let value = async || command("get a --mode safe").on(&node).ok().await.json();
    command(r#"put a {"n":0} --if n=0"#).on(&node).fails(3).await;
    command(r#"put a {"n":0}"#).on(&node).ok().await;
    for (write, before, after) in [
        (r#"put a {"n":1}"#, 0, 1),
        (r#"update a {"n":2}"#, 1, 2),
        (r#"patch a {"n":3}"#, 2, 3),
        ("increment a --pointer /n", 3, 4),
        ("touch a --ttl 1h", 4, 4),
    ] {
        command(&format!("{write} --if n>{before}")).on(&node).fails(3).await;
        assert_eq!(value().await["n"], before, "{write}");
        command(&format!("{write} --if n={before}")).on(&node).ok().await;
        assert_eq!(value().await["n"], after, "{write}");
    }
    assert_mentions(&command("delete a --if n=").on(&node).fails(2).await, "^");
    let claim = || nomad(["txn", "check a if n = 4", "increment a pointer=/n"]).on(&node);
    claim().ok().await;
    claim().fails(3).await;
    assert_eq!(value().await["n"], 5);

    for (id, n) in [("a1", 1), ("a2", 2), ("a3", 3)] {
        command(&format!(r#"put {id} {{"n":{n}}}"#)).on(&node).ok().await;
    }
    assert_mentions(&command("delete a a1 --if n=1 --yes").on(&node).fails(3).await, "1 of 2");
    let deleted = command("delete --prefix a --if n<5").on(&node).stdin("y\n").ok().await;
    assert_mentions(&deleted.stderr, "2 of them");
    let refusal = command("delete --prefix a --if n<5 --yes").on(&node).fails(3).await;
    assert_mentions(&refusal, "meets the condition");
    assert_eq!(command("list --count").on(&node).ok().await.text(), "1\n");
}

#[tokio::test]
async fn paired_fences_alerts_and_fields_are_shown_and_restored() {
    let from = Node::builder().started().await;
    let ring = json!([[1, 1], [3, 1], [3, 3], [1, 3], [1, 1]]);
    let geometry = json!({ "type": "Polygon", "coordinates": [ring] });
    let fence =
        json!({ "type": "Feature", "properties": { "van": "van:2" }, "geometry": geometry });
    command(&format!("put order:1 {fence}")).on(&from).ok().await;
    for line in [
        "trigger create near --subjects van: --fences order: --pair-by van",
        "trigger create fast --subjects van: --where speed>30 --fields speed,load.kg",
        r#"put van:1 {"speed":31.50,"load":{"kg":7}} --at 2,2"#,
        r#"put van:2 {"speed":3} --at 2,2"#,
    ] {
        command(line).on(&from).ok().await;
    }
    let saved = command("snapshot").on(&from).ok().await.text();
    assert_mentions(saved.lines().next().unwrap(), r#""format":3"#);

    let to = Node::builder().started().await;
    command("restore").on(&to).stdin(saved).ok().await;
    let listed = command("trigger list").on(&to).ok().await.text();
    for part in ["van: where speed>30", "enter,exit with load.kg,speed", "order: paired by van"] {
        assert_mentions(&listed, part);
    }
    let next = async |flags: &str| {
        command(&format!("trigger tail {flags} --ack --count 1")).on(&to).ok().await.text()
    };
    assert_mentions(&next("near").await, "enter van:2 order:1 at 2,2 (");
    assert_mentions(&next("fast").await, "enter van:1 at 2,2 load.kg=7 speed=31.50 (");
    command(r#"patch van:1 {"speed":0}"#).on(&to).ok().await;
    let exit: Value = serde_json::from_str(&next("fast --output json").await).unwrap();
    assert_eq!(exit["kind"], "exit");
    assert_eq!(exit["fields"], json!({ "load.kg": 7, "speed": 0 }));

    let replace = command("trigger create fast --subjects van: --where speed>40 --dwell 1m");
    let warnings = replace.on(&to).ok().await.stderr;
    assert!(warnings.contains("--fields sets it") && !warnings.contains("kinds"), "{warnings}");
}
