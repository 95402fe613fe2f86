//! Tests of a single node whose outbox has an object of its former group.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::Client;
use nomad_core::{
    model::object::{Object, ObjectId},
    register::Value,
};
use nomad_ports::{
    ObjectStore as _,
    object_store::{OutboxChange, OutboxJob, StoreJob},
};

#[tokio::test]
async fn delete_of_object_that_is_still_in_outbox_is_503_not_404() {
    let client = Client::start().await;
    assert_eq!(client.send("PUT /nomad/v1/objects/a", &[], "x").await.status, 201);
    // The outbox would merge an entry that it finds at its start.
    let has_loaded = async {
        let trace = async || client.get("/nomad/debug/trace?actor=outbox").await.json().to_string();
        while !trace().await.contains(r#""Loaded""#) {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(Duration::from_secs(30), has_loaded).await.expect("the outbox loads its entries");
    let store = &client.node.store;
    let [a, b] = ["a", "b"].map(|id| ObjectId::parse(id).unwrap());
    let template = store.register(&a).unwrap().unwrap().value.object().unwrap().clone();
    let salvaged = Value::Live(Object { id: b.clone(), checksum: None, ..template });
    let change = OutboxChange { put: vec![(b, salvaged)], ..OutboxChange::default() };
    store.submit(StoreJob::Outbox(OutboxJob { change, done: Box::new(Result::unwrap) }));

    assert_eq!(client.get("/nomad/v1/objects/b").await.body, "x");
    assert_eq!(client.send("DELETE /nomad/v1/objects/b", &[], "").await.status, 503);
    assert_eq!(client.send("DELETE /nomad/v1/objects/c", &[], "").await.status, 404);
    client.node.stop().await;
}
