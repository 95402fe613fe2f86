//! `nomad within --polygon` uses the whole file, or says what is wrong with it.

use std::fs;

use tempfile::TempDir;

use crate::support::{
    assert_mentions,
    cli::{Invocation, nomad},
    node::Node,
};

const TRIANGLE: &str = "[[0,0],[4,0],[0,4]]";
const FILE_BYTES_MAX: usize = 1 << 20;

fn within(node: &Node, dir: &TempDir, text: &str) -> Invocation {
    fs::write(dir.path().join("area.json"), text).unwrap();
    nomad(["within", "--polygon", "area.json"]).on(node).cwd(dir.path())
}

#[tokio::test]
async fn polygon_file_over_limit_is_refused_with_limit() {
    let (node, dir) = (Node::start(), TempDir::new().unwrap());
    let padding = " ".repeat(FILE_BYTES_MAX - TRIANGLE.len());
    within(&node, &dir, &format!("{padding}{TRIANGLE}")).ok().await;
    // Cut at the limit, the first file is a valid polygon and the second one is malformed.
    for text in [format!("{TRIANGLE}{padding}{TRIANGLE}"), format!(" {padding}{TRIANGLE}")] {
        let message = within(&node, &dir, &text).fails(1).await;
        assert_mentions(&message, "area.json");
        assert_mentions(&message, &FILE_BYTES_MAX.to_string());
    }
}

#[tokio::test]
async fn malformed_polygon_file_is_reported_with_its_line() {
    let (node, dir) = (Node::start(), TempDir::new().unwrap());
    let message = within(&node, &dir, "\n\n[[0,0],\n[4,0],\n[0,x]]\n").fails(1).await;
    assert_mentions(&message, "area.json");
    assert_mentions(&message, "line 5");
}
