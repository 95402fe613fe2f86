//! Embedded nodes: the examples run, and the client API behaves like REST and gRPC.

use std::{thread, time::Duration};

use crate::support::{RESPONSE_TIMEOUT, http::Http, within};
use futures::StreamExt as _;
use nomad::{
    Condition, Config, DurabilityScope, ErrorKind, ExitCause, Increment, Node, Position,
    ReadOptions, Selector, SpatialQuery, Spot, StartOptions, StorageMode, Watch, WatchError,
    WatchEvent, WatchSpec, WriteOptions,
};

#[path = "../../../examples/embedded_network.rs"]
mod embedded_network;
#[path = "../../../examples/walkers.rs"]
mod walkers;

/// Runs the main function of an example.
fn run_example(main: fn() -> anyhow::Result<()>, limit: Duration) {
    let (done, ended) = std::sync::mpsc::channel();
    thread::spawn(move || done.send(main()));
    ended.recv_timeout(limit).expect("the example finishes in time").unwrap();
}

#[test]
fn embedded_network_example_runs() {
    run_example(embedded_network::main, RESPONSE_TIMEOUT);
}

#[test]
fn long_walkers_example_runs() {
    if crate::support::skip_long() {
        return;
    }
    // The players walk for ten seconds, or longer on a busy machine.
    run_example(walkers::main, 2 * RESPONSE_TIMEOUT);
}

pub async fn start(dir: &tempfile::TempDir) -> Node {
    let mut config = Config::default();
    config.network.name = format!("embedded-{}", std::process::id());
    config.node.data_dir = Some(dir.path().into());
    config.bootstrap.mdns = false;
    config.bootstrap.discovery_window = Duration::from_millis(50);
    let node = Node::start(StartOptions::new(config)).await.unwrap();
    within("the node founds a group", RESPONSE_TIMEOUT, node.ready()).await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_api_supports_client_operations() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(&dir).await;
    let (safe, fast) = (WriteOptions::safe(), WriteOptions::fast());

    let put = node.put("item:1", "a sword", safe.clone()).await.unwrap();
    assert!(put.created && put.assurance.reach == DurabilityScope::Quorum);
    let taken = node.put("item:1", "a shield", fast.clone()).await.unwrap_err();
    assert_eq!((taken.kind(), taken.retry_after()), (ErrorKind::Exists, None));
    assert!(taken.is_outcome_known());
    let version = put.version.unwrap();
    let at = |options: &WriteOptions| options.clone().when(Condition::Version(version));
    let update = node.update("item:1", "a better sword", at(&fast)).await.unwrap();
    assert!(!update.created && update.assurance.reach == DurabilityScope::Local);
    let late = node.update("item:1", "the worst", at(&safe)).await.unwrap_err();
    assert_eq!(late.kind(), ErrorKind::Unmet);
    for options in [ReadOptions::fast(), ReadOptions::safe(), ReadOptions::parallel()] {
        let object = node.get("item:1", options).await.unwrap().unwrap();
        assert_eq!(
            (&object.value[..], Some(object.version)),
            (&b"a better sword"[..], update.version)
        );
    }
    let any = WriteOptions { mode: Some(StorageMode::Fast), ..WriteOptions::default() };
    node.put("item:2", "x", any.when(Condition::Any)).await.unwrap();
    let page = node.list("item:", None, 10).await.unwrap();
    assert_eq!(page.items.len(), 2);
    assert_eq!(node.delete("item:1", WriteOptions::default()).await.unwrap().version, None);
    let gone = node.delete("item:1", WriteOptions::default()).await.unwrap_err();
    assert_eq!(gone.kind(), ErrorKind::Missing);
    assert_eq!(node.get("item:1", ReadOptions::default()).await.unwrap(), None);
    let bad = node.get("", ReadOptions::default()).await.unwrap_err();
    assert_eq!(bad.kind(), ErrorKind::Invalid);
    let large = vec![b'x'; (4 << 20) + 1];
    let large = node.put("item:3", large, WriteOptions::default()).await.unwrap_err();
    assert_eq!(large.kind(), ErrorKind::TooLarge);
    assert!(node.status().ready);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_api_supports_spatial_queries() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(&dir).await;
    let at = |x| Position { x, y: 1.0 };
    for (id, x) in [("far", 9.0), ("near", 2.0), ("nearest", 1.5)] {
        let spot = Some(Spot::of(at(x)));
        node.put(id, "x", WriteOptions { spot, ..WriteOptions::safe() }).await.unwrap();
    }
    let mut query = SpatialQuery::near(at(1.0), 2);
    let mut names = Vec::new();
    loop {
        let found = node.find_spatial(query.clone(), ReadOptions::safe()).await.unwrap();
        assert!(found.is_complete);
        names.extend(found.items.iter().map(|(_, hit)| hit.id.as_str().to_owned()));
        query.after = found.next;
        if query.after.is_none() {
            break;
        }
    }
    assert_eq!(names, ["nearest", "near", "far"]);
    let outside = SpatialQuery::near(at(11.0), 2);
    let refused = node.find_spatial(outside, ReadOptions::fast()).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Invalid);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_calls_are_traced_as_embedded() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(&dir).await;
    node.put("item:1", "a sword", WriteOptions::fast()).await.unwrap();
    let http = Http::new(&node.addresses().rest.to_string());
    let steps = http.get("/nomad/debug/trace?object=item:1").await.ok();
    let steps = steps["steps"].as_array().unwrap();
    let step = |from: &str, to: &str| {
        let is_it = |step: &&serde_json::Value| {
            step["from"] == from && step["to"].as_str().unwrap().starts_with(to)
        };
        steps.iter().find(is_it).unwrap_or_else(|| panic!("{from} to {to} is not in {steps:#?}"))
    };
    assert_eq!(step("client", "embedded")["kind"], "put");
    assert_eq!(step("embedded", "replica_writer-")["kind"], "Write");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_api_supports_edits() {
    let dir = tempfile::tempdir().unwrap();
    let (node, any) = (start(&dir).await, WriteOptions::default);
    let mut gold = Increment::by(5);
    (gold.pointer, gold.min) = (Some("/gold".into()), Some(0));
    let (number, receipt) = node.increment("bag", gold.clone(), any()).await.unwrap();
    assert_eq!((number, receipt.created), (5, true));
    gold.by = -6;
    assert_eq!(node.increment("bag", gold, any()).await.unwrap_err().kind(), ErrorKind::Unmet);

    let expiry = nomad::Expiry::from(nomad::UnixSecs(4_000_000_000));
    node.touch("bag", Some(expiry), any()).await.unwrap();
    node.patch("bag", r#"{"sword":1}"#, any()).await.unwrap();
    let bag = node.get("bag", ReadOptions::safe()).await.unwrap().unwrap();
    assert_eq!((&bag.value[..], bag.expires_at), (&br#"{"gold":5,"sword":1}"#[..], Some(expiry)));

    let stale = any().when(Condition::Version(receipt.version.unwrap()));
    assert_eq!(node.touch("bag", None, stale).await.unwrap_err().kind(), ErrorKind::Unmet);
    assert_eq!(node.patch("bag", "{", any()).await.unwrap_err().field(), Some("patch"));
    assert_eq!(node.patch("none", "{}", any()).await.unwrap_err().kind(), ErrorKind::Missing);
    node.stop().await;
}

/// Returns a watch's next event that is not a bookmark.
async fn next_change(watch: &mut Watch) -> WatchEvent {
    let mut changes = watch.filter(|it| std::future::ready(!matches!(it, WatchEvent::Bookmark(_))));
    within("an event arrives", RESPONSE_TIMEOUT, changes.next()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_watch_sees_live_moves_and_a_stop_persists_them() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(&dir).await;
    let at = |x| Spot::of(Position { x, y: 1.0 });
    for (id, x) in [("me", 1.0), ("other", 9.0)] {
        let options = WriteOptions { spot: Some(at(x)), ..WriteOptions::safe() };
        node.put(id, "x", options).await.unwrap();
    }
    let around = |radius| Selector::Around { id: "me".parse().unwrap(), radius };
    let refused = node.watch(WatchSpec::new(around(-1.0))).await.unwrap_err();
    assert_eq!((refused.kind(), refused.field()), (ErrorKind::Invalid, Some("radius")));
    let mut watch = node.watch(WatchSpec::new(around(2.0))).await.unwrap();
    assert_eq!(next_change(&mut watch).await, WatchEvent::SnapshotEnd);

    node.move_live("other", at(2.5)).await.unwrap();
    let event = next_change(&mut watch).await;
    assert!(matches!(event, WatchEvent::Enter { distance: Some(1.5), .. }), "{event:?}");
    watch.update(around(1.0)).await.unwrap();
    let exit = WatchEvent::Exit { id: "other".parse().unwrap(), cause: ExitCause::Area };
    assert_eq!(next_change(&mut watch).await, exit);
    assert_eq!(node.move_live("nobody", at(1.0)).await.unwrap_err().kind(), ErrorKind::Missing);

    node.move_live("other", at(7.0)).await.unwrap();
    node.stop().await;
    let last: Vec<_> = watch.collect().await;
    let has_ended =
        matches!(last[..], [.., WatchEvent::Bookmark(_), WatchEvent::Failed(WatchError::Stopping)]);
    assert!(has_ended, "{last:?}");
    let node = start(&dir).await;
    let object = node.get("other", ReadOptions::safe()).await.unwrap().unwrap();
    assert_eq!(object.position.unwrap().spot, Some(at(7.0)));
    node.stop().await;
}
