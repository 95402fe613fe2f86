//! The library's moves and triggers, and its coverage of the operations that REST has on data.

use std::{collections::BTreeSet, fs, path::Path, time::Duration};

use nomad::{
    ErrorKind, Expiry, Filter, Move, Position, ReadOptions, Spot, TakeOptions, Trigger,
    TriggerEventKind, UnixMs, UnixSecs, WriteOptions,
};
use serde_json::Value;

use crate::embedded::nodes::start;

const START_MS: u64 = 1_700_000_000_000;

fn report(x: f64, seconds: u64) -> Move {
    Move::to(Spot::of(Position { x, y: 0.5 }))
        .recorded_at(UnixMs(START_MS + 1_000 * seconds))
        .upsert()
}

#[tokio::test(flavor = "multi_thread")]
async fn move_applies_position_patch_and_expiry_unless_it_is_late() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(&dir).await;
    let expiring = |secs| WriteOptions {
        expires_at: Some(Expiry::from(UnixSecs(secs))),
        ..WriteOptions::fast()
    };
    let first =
        node.apply_move("van:1", report(0.1, 5).patch(r#"{"speed":52}"#), expiring(4_000_000_000));
    let first = first.await.unwrap();
    assert!(first.created && !first.is_late);
    let stored = node.get("van:1", ReadOptions::safe()).await.unwrap().unwrap();
    assert_eq!(
        (&stored.value[..], stored.expires_at),
        (&br#"{"speed":52}"#[..], expiring(4_000_000_000).expires_at)
    );

    let late =
        node.apply_move("van:1", report(0.2, 4).patch(r#"{"speed":0}"#), expiring(4_100_000_000));
    let late = late.await.unwrap();
    assert_eq!((late.is_late, late.version), (true, first.version));
    let invalid = node.apply_move("van:1", report(0.3, 6).patch("{"), WriteOptions::safe()).await;
    assert_eq!(invalid.unwrap_err().kind(), ErrorKind::Invalid);
    assert_eq!(node.get("van:1", ReadOptions::safe()).await.unwrap(), Some(stored));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn trigger_reports_the_visit_of_a_track_in_any_order() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(&dir).await;
    let fence = r#"{"type":"Polygon","coordinates":[[[0.4,0],[0.6,0],[0.6,1],[0.4,1],[0.4,0]]]}"#;
    node.put("site:1", fence, WriteOptions::safe()).await.unwrap();
    let trigger = Trigger::new("van:", "site:").filter(Filter::parse("speed > 0").unwrap());
    let status = node.put_trigger("visits", trigger).await.unwrap();
    assert_eq!((status.is_loaded, status.fence_count), (true, 1));
    assert_eq!(node.triggers().await.unwrap(), [node.trigger("visits").await.unwrap()]);

    let track = [(0.9, 3), (0.5, 2), (0.1, 1)]
        .map(|(x, at)| ("van:1".parse().unwrap(), report(x, at).patch(r#"{"speed":9}"#)));
    let receipts = node.apply_moves(track.into(), WriteOptions::default()).await.unwrap();
    assert!(receipts.iter().all(|receipt| !receipt.as_ref().unwrap().is_late), "{receipts:?}");
    let mut options = TakeOptions::default();
    (options.wait, options.lease) = (Duration::from_secs(5), Duration::ZERO);
    let events = node.take_events("visits", options).await.unwrap().events;
    let seen = Vec::from_iter(events.iter().map(|event| (event.kind, event.time.0 - START_MS)));
    assert_eq!(seen, [(TriggerEventKind::Enter, 2_000), (TriggerEventKind::Exit, 3_000)]);
    node.acknowledge_events("visits", events.iter().map(|event| &event.id)).await.unwrap();

    let unsigned = Trigger::new("van:", "site:").webhook("http://localhost/", "secret");
    assert_eq!(node.put_trigger("hook", unsigned).await.unwrap_err().kind(), ErrorKind::Invalid);
    node.delete_trigger("visits").await.unwrap();
    assert_eq!(node.trigger("visits").await.unwrap_err().kind(), ErrorKind::Missing);
    node.stop().await;
}

/// The library's method for each operation of REST.
const METHODS: [(&str, &str); 28] = [
    ("acknowledgeEvents", "acknowledge_events"),
    ("deleteObject", "delete"),
    ("deletePosition", "move_to"),
    ("deleteTrigger", "delete_trigger"),
    ("getObject", "get"),
    ("getPosition", "get"),
    ("getTrigger", "trigger"),
    ("headObject", "get"),
    ("incrementObject", "increment"),
    ("intersects", "search"),
    ("intersectsPoint", "search"),
    ("listObjects", "list_matching"),
    ("listTriggers", "triggers"),
    ("moveObjectTo", "apply_move"),
    ("moveObjects", "apply_moves"),
    ("nearby", "search"),
    ("patchObject", "patch"),
    ("putObject", "put"),
    ("putTrigger", "put_trigger"),
    ("releaseEvents", "release_events"),
    ("sendHeartbeat", "heartbeat"),
    ("takeEvents", "take_events"),
    ("touchObject", "touch"),
    ("transaction", "transaction"),
    ("watch", "watch"),
    ("watchArea", "watch"),
    ("within", "search"),
    ("withinBox", "search"),
];
/// These save round trips, which a method call does not have.
const TRANSPORTS: [&str; 2] = ["batch", "pipeline"];
/// Operators run these, through the node's REST listener.
const OPERATIONS: [&str; 6] =
    ["dropLost", "getLost", "listLost", "locateObject", "moveObject", "recentEvents"];

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap()
}

#[test]
fn library_has_each_operation_of_rest_on_data_and_each_member_of_a_move() {
    let document: Value = serde_json::from_str(&read("src/api/rest/openapi.json")).unwrap();
    let paths = document["paths"].as_object().unwrap().iter();
    let operations = paths
        .filter(|(path, _)| path.starts_with("/nomad/v1/"))
        .flat_map(|(_, it)| it.as_object().unwrap().values());
    let on_data = operations.filter(|it| it["tags"][0] == "objects" || it["tags"][0] == "triggers");
    let in_rest = BTreeSet::from_iter(on_data.map(|it| it["operationId"].as_str().unwrap()));
    let known = METHODS.iter().map(|(operation, _)| *operation).chain(TRANSPORTS).chain(OPERATIONS);
    assert_eq!(in_rest, known.collect());

    let files = ["client_api", "edits", "moves", "search", "transaction", "triggers", "watch"];
    let source = files.map(|file| read(&format!("src/node/{file}.rs"))).concat();
    for (operation, method) in METHODS {
        assert!(source.contains(&format!("pub async fn {method}(")), "{operation} has no {method}");
    }
    let members =
        document["components"]["schemas"]["NewPosition"]["properties"].as_object().unwrap();
    // A `Spot` has these.
    for member in
        members.keys().filter(|it| !["x", "y", "z", "lon", "lat", "detail"].contains(&it.as_str()))
    {
        let snake = member
            .chars()
            .flat_map(|it| it.is_uppercase().then_some('_').into_iter().chain(it.to_lowercase()));
        let method = format!("pub fn {}(", String::from_iter(snake));
        assert!(read("src/node/moves.rs").contains(&method), "Move lacks {member}");
    }
}
