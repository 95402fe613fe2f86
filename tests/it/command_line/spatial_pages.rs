//! `nomad within` and `nomad nearby` print every hit, or say that there are more.

use serde_json::{Value, json};

use crate::support::{cli::nomad, node::Node};

/// One more than the default of `--limit`.
const HITS: usize = 101;
const WITHIN: &str = "within --bbox 0,0,2,2";
const NEARBY: &str = "nearby 1,1 --radius 1";

/// Ids sort in the order of their numbers. All objects have one position, so ids break the tie.
fn id(number: usize) -> String {
    format!("hit:{number:03}")
}

async fn fill(node: &Node) {
    let put = |number| json!({ "put": { "id": id(number), "position": { "x": 1, "y": 1 } } });
    let batch = json!({ "operations": (0..HITS).map(put).collect::<Vec<_>>() });
    let http = node.http();
    let call = http.call("POST", "/nomad/v1/batch").header("nomad-mode", "safe");
    call.json(&batch).send().await.expect(200);
}

/// Asserts that a command prints the first `count` hits, and says so exactly if it omits some.
async fn assert_prints(node: &Node, command: &str, count: usize) {
    let output = nomad(command.split(' ')).on(node).ok().await;
    let ids: Vec<String> = if command.ends_with("json") {
        let id_of = |item: &Value| item["id"].as_str().unwrap().to_owned();
        output.json().as_array().unwrap().iter().map(id_of).collect()
    } else {
        output.text().lines().map(|line| line.split(' ').next().unwrap().to_owned()).collect()
    };
    assert_eq!(ids, (0..count).map(id).collect::<Vec<_>>(), "{command}");
    let says_more = output.stderr.contains("there are more");
    assert_eq!(says_more, count < HITS, "{command}: {}", output.stderr);
}

async fn assert_limits_are_reported(node: &Node) {
    fill(node).await;
    for query in [WITHIN, NEARBY] {
        for (flags, count) in
            [("", 100), (" --output json", 100), (" --limit 101", HITS), (" --limit 5000", HITS)]
        {
            assert_prints(node, &format!("{query}{flags}"), count).await;
        }
    }
    assert_prints(node, "nearby 1,1 --limit 101", HITS).await;
}

#[tokio::test]
async fn spatial_commands_report_hits_over_limit() {
    assert_limits_are_reported(&Node::start()).await;
}

#[tokio::test]
async fn spatial_commands_follow_small_pages() {
    assert_limits_are_reported(&Node::builder().env("LIMITS_PAGESIZE", 7).start()).await;
}
