//! The overlay tier of af6396f was a key space of its own, so its ids can collide with the group's.

use crate::{
    fixture::{Fixture, extract},
    support::{cluster::CONVERGE_TIMEOUT, eventually, node::Node, objects::resource_path},
};

#[tokio::test]
async fn overlay_object_with_taken_id_goes_to_lost_and_found() {
    let (fixture, root) =
        (Fixture::load("af6396f", "standalone"), extract("af6396f", "standalone"));
    let dir = root.path().join("node-0");
    {
        // A record of that release depends on its id only through its key.
        let db = fjall::Database::builder(dir.join("store")).open().unwrap();
        let records = db.keyspace("nomad", fjall::KeyspaceCreateOptions::default).unwrap();
        records.insert(b"\x03updated", records.get(b"\x03overlay").unwrap().unwrap()).unwrap();
        db.persist(fjall::PersistMode::SyncAll).unwrap();
    }
    let builder = Node::builder().env("NETWORK_NAME", &fixture.network);
    let node = builder.env("BOOTSTRAP_DISCOVERYWINDOW", "1s").data_dir(&dir).started().await;
    let http = node.http();

    let items = eventually("an entry in the lost-and-found", CONVERGE_TIMEOUT, async || {
        let page = http.get("/nomad/v1/lost").await.json();
        page["items"].as_array().filter(|items| !items.is_empty()).cloned()
    })
    .await;
    let [item] = &items[..] else { panic!("not one entry: {items:?}") };
    assert_eq!(item["id"], "updated", "{item}");
    let lost = http.get(&format!("/nomad/v1/lost/{}", item["key"].as_str().unwrap())).await;
    assert_eq!((lost.text().as_str(), lost.header("content-type")), ("a cloud", "text/plain"));
    assert_eq!(http.get(&resource_path("updated")).await.expect(200).text(), "second");
}
