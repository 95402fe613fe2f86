//! Objects that af6396f stored under the ids `.` and `..`.

use std::path::Path;

use nomad::{ObjectId, core::register::shard_of};

use crate::{
    fixture::{Fixture, extract},
    support::{
        cli::nomad,
        node::Node,
        objects::{Client, Edge, Member, Mode, Precondition, WriteOutcome},
    },
};

const IDS: [&str; 2] = [".", ".."];

/// The keys of an object and of its register.
fn keys(id: &str) -> [Vec<u8>; 2] {
    let shard = shard_of(&ObjectId::parse(id).unwrap());
    [[&[2][..], id.as_bytes()].concat(), [&[5, shard][..], id.as_bytes()].concat()]
}

/// Copies an object to both ids. A record of that release depends on its id only through its key.
fn store_dot_ids(dir: &Path) {
    let db = fjall::Database::builder(dir.join("store")).open().unwrap();
    let records = db.keyspace("nomad", fjall::KeyspaceCreateOptions::default).unwrap();
    for id in IDS {
        for (from, to) in keys("updated").into_iter().zip(keys(id)) {
            records.insert(to, records.get(from).unwrap().unwrap()).unwrap();
        }
    }
    db.persist(fjall::PersistMode::SyncAll).unwrap();
}

#[tokio::test]
async fn stored_dot_ids_are_updated_and_restored() {
    let (fixture, root) =
        (Fixture::load("af6396f", "standalone"), extract("af6396f", "standalone"));
    let dir = root.path().join("node-0");
    store_dot_ids(&dir);
    let builder = Node::builder().env("NETWORK_NAME", &fixture.network);
    let node = builder.env("BOOTSTRAP_DISCOVERYWINDOW", "1s").data_dir(&dir).started().await;
    let mut client = Client::of(&Member::of("", &node));

    let updates = Edge::ALL.map(|edge| (edge, Precondition::Present));
    for id in IDS {
        for (edge, when) in updates.iter().chain(&[(Edge::Resource, Precondition::Always)]) {
            let written = client.write(*edge, Mode::Safe, id, id.into(), when).await;
            assert_eq!(written.unwrap().outcome, WriteOutcome::Replaced, "{id} over {edge:?}");
        }
    }

    let snapshot = nomad(["snapshot"]).on(&node).ok().await.stdout;
    for id in IDS {
        let deleted = client.delete(Edge::Resource, Mode::Safe, id, &Precondition::Always).await;
        assert_eq!(deleted.unwrap().outcome, WriteOutcome::Removed, "{id}");
    }
    nomad(["restore"]).stdin(snapshot).on(&node).ok().await;
    for id in IDS {
        let restored = client.read(Edge::Resource, Mode::Safe, id).await.unwrap();
        assert_eq!(restored.unwrap().value, id);
    }
}
