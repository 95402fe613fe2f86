//! `WriteOptions::expires_at` on a move sets the object's expiry.

use std::time::Duration;

use nomad::{
    Config, Expiry, Node, Position, ReadOptions, Spot, StartOptions, UnixSecs, WriteOptions,
};

use crate::support::{RESPONSE_TIMEOUT, within};

#[tokio::test(flavor = "multi_thread")]
async fn embedded_move_applies_expiry_only_if_given() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = Config::default();
    config.network.name = format!("move-expiry-{}", std::process::id());
    config.node.data_dir = Some(dir.path().into());
    config.bootstrap.mdns = false;
    config.bootstrap.discovery_window = Duration::from_millis(50);
    let node = Node::start(StartOptions::new(config)).await.unwrap();
    within("the node founds a group", RESPONSE_TIMEOUT, node.ready()).await;

    node.put("a", "ada", WriteOptions::safe()).await.unwrap();
    let expiry = Some(Expiry::from(UnixSecs(4_000_000_000)));
    for (x, expires_at) in [(1.0, expiry), (2.0, None)] {
        let spot = Some(Spot::of(Position { x, y: 1.0 }));
        let options = WriteOptions { expires_at, ..WriteOptions::safe() };
        node.move_to("a", spot.clone(), options).await.unwrap();
        let object = node.get("a", ReadOptions::safe()).await.unwrap().unwrap();
        assert_eq!((&object.value[..], object.expires_at), (&b"ada"[..], expiry));
        assert_eq!(object.position.unwrap().spot, spot);
    }
    node.stop().await;
}
