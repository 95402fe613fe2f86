//! A restored object has the creation time that it had when it was saved.

use serde_json::json;

use crate::support::{cli::nomad, node::Node};

const CREATED_AT: u64 = 1_500_000_000;

#[tokio::test]
async fn restore_preserves_creation_time() {
    let (from, to) = (Node::start(), Node::start());
    let object = json!({ "id": "old", "creationTime": CREATED_AT, "value": "aGk=" });
    from.http().post("/nomad/storage/put", &object).await.expect(200);
    let saved = nomad(["snapshot"]).on(&from).ok().await.stdout;
    nomad(["restore"]).on(&to).stdin(saved).ok().await;
    let restored = to.http().get("/nomad/storage/get/old").await.ok();
    assert_eq!(restored["creationTime"], CREATED_AT, "{restored}");
}
