//! The command line reads files that start with a byte order mark, as those from Windows tools do.

use std::fs;

use tempfile::TempDir;

use crate::support::{assert_mentions, cli::nomad, node::Node};

const SNAPSHOT: &str = concat!(
    "\u{feff}",
    r#"{"snapshot":{"format":1,"group":null,"at":7}}"#,
    "\r\n",
    r#"{"object":{"id":"a","version":"v","position":"1,1","value":"aGk="}}"#,
    "\r\n",
    r#"{"end":{"objects":1}}"#,
    "\r\n",
);
const POLYGON: &str = "\u{feff}[[0,0],\r\n[4,0],\r\n[0,4]]\r\n";

/// Encodes text as `>` does in Windows PowerShell.
fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[tokio::test]
async fn snapshot_and_polygon_may_start_with_byte_order_mark() {
    let (node, dir) = (Node::start(), TempDir::new().unwrap());
    nomad(["restore"]).on(&node).stdin(SNAPSHOT).ok().await;
    assert_eq!(node.http().get("/nomad/v1/objects/a").await.expect(200).body, "hi");

    fs::write(dir.path().join("area.json"), POLYGON).unwrap();
    let within = nomad(["within", "--polygon", "area.json"]).on(&node).cwd(dir.path());
    assert_eq!(within.ok().await.text(), "a  1,1\n");
}

#[tokio::test]
async fn utf16_snapshot_and_polygon_are_refused_by_name() {
    let (node, dir) = (Node::start(), TempDir::new().unwrap());
    let restore = nomad(["restore"]).on(&node).stdin(utf16(SNAPSHOT));
    assert_mentions(&restore.fails(1).await, "UTF-16");

    fs::write(dir.path().join("area.json"), utf16(POLYGON)).unwrap();
    let within = nomad(["within", "--polygon", "area.json"]).on(&node).cwd(dir.path());
    assert_mentions(&within.fails(1).await, "UTF-16");
}
