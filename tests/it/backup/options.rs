//! The flags of `nomad restore`, and its check of the world.

use crate::support::{assert_mentions, cli::nomad, node::Node};

async fn text(node: &Node, line: &str) -> String {
    nomad(line.split(' ')).on(node).ok().await.text()
}

#[tokio::test]
async fn overwrite_and_prefix_bring_back_only_the_chosen_objects() {
    let node = Node::builder().started().await;
    for line in ["put a:1 old --at 1,1", "put a:2 old", "put b old"] {
        text(&node, line).await;
    }
    let snapshot = text(&node, "snapshot").await;
    for id in ["a:1", "a:2", "b"] {
        text(&node, &format!("update {id} new --at 2,2")).await;
    }
    let limited = snapshot.replacen(r#""format":3"#, r#""format":3,"limitedTo":"ada""#, 1);
    nomad(["restore", "--overwrite", "--prefix", "a:2"]).on(&node).stdin(limited).ok().await;
    assert_eq!(node.http().get("/nomad/v1/objects/a:2").await.header("nomad-position"), "2,2");

    let restore = nomad(["restore", "--overwrite", "--prefix", "a:"]).on(&node).stdin(snapshot);
    assert_mentions(&restore.ok().await.text(), "2 objects restored");
    for (id, value, position) in
        [("a:1", "old", Some("1,1")), ("a:2", "old", None), ("b", "new", Some("2,2"))]
    {
        let object = node.http().get(&format!("/nomad/v1/objects/{id}")).await.expect(200);
        assert_eq!((&*object.text(), object.find_header("nomad-position")), (value, position));
    }
}

#[tokio::test]
async fn snapshot_of_another_world_is_refused_before_any_write() {
    let earth = Node::builder().env("NODE_WORLD_KIND", "earth").started().await;
    text(&earth, "put lagos open --at 3.4,6.5").await;
    let (snapshot, plane) = (text(&earth, "snapshot").await, Node::builder().started().await);
    let message = nomad(["restore"]).on(&plane).stdin(snapshot.clone()).fails(1).await;
    for expected in ["earth", "--ignore-world"] {
        assert_mentions(&message, expected);
    }
    plane.http().get("/nomad/v1/objects/lagos").await.expect(404);
    nomad(["restore", "--ignore-world"]).on(&plane).stdin(snapshot).ok().await;
    assert_eq!(text(&plane, "get lagos").await, "open");
}
