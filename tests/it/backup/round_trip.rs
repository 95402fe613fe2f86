//! Property: a snapshot and a restore give equal objects.

use std::collections::BTreeMap;

use proptest::{
    collection::{btree_map, vec},
    option,
    prelude::{Strategy, any},
    sample::select,
    strategy::ValueTree as _,
    test_runner::{Config, RngAlgorithm, TestRng, TestRunner},
};
use serde_json::{Value, json};

use crate::support::{cli::nomad, json::base64, node::Node, seed};

/// More than one page of a listing.
const OBJECTS: usize = 200;
/// Members that a node assigns at each write.
const ASSIGNED: [&str; 3] = ["version", "positionVersion", "lastModified"];

/// Ids with characters that are special in a URL or in JSON, and with the names of sub-resources.
fn id() -> impl Strategy<Value = String> {
    r#"[a-z/%+ ?#&:."\\]{0,8}\PC{1,8}(/home|/position|/location)?"#
        .prop_filter("a dot segment", |id: &String| id != "." && id != "..")
}

/// The members of a put other than its id. `null` counts as absent.
fn attributes() -> impl Strategy<Value = Value> {
    let content_type =
        select(vec!["application/octet-stream", "application/json", "text/plain; charset=\"x\""]);
    let spot = (0.0..10.0_f64, 0.0..10.0_f64, option::of(-1e6..1e6_f64), vec(any::<u8>(), 0..=64));
    let times = (option::of(1..4_000_000_000_u64), option::of(4_000_000_000..9_000_000_000_u64));
    (vec(any::<u8>(), 0..200), option::of(content_type), option::of(spot), times).prop_map(
        |(value, content_type, spot, (created_at, expires_at))| {
            let mut object = json!({
                "value": base64(value),
                "contentType": content_type,
                "creationTime": created_at,
                "ttl": expires_at,
            });
            if let Some((x, y, z, detail)) = spot {
                object["position"] = json!({ "x": x, "y": y, "z": z });
                object["positionDetail"] = base64(detail).into();
            }
            object
        },
    )
}

fn random_objects() -> BTreeMap<String, Value> {
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &seed().to_le_bytes().repeat(4));
    let mut runner = TestRunner::new_with_rng(Config::default(), rng);
    btree_map(id(), attributes(), OBJECTS).new_tree(&mut runner).unwrap().current()
}

/// Executes a safe batch in which every operation must have `status`, and returns the results.
async fn batch(node: &Node, operations: Vec<Value>, status: u16) -> Vec<Value> {
    let http = node.http();
    let call = http.call("POST", "/nomad/v1/batch").header("nomad-mode", "safe");
    let response = call.json(&json!({ "operations": operations })).send().await.ok();
    let results = response["results"].as_array().unwrap().clone();
    assert_eq!(results.len(), operations.len());
    for (operation, result) in operations.iter().zip(&results) {
        assert_eq!(result["status"], status, "{operation}: {result}");
    }
    results
}

/// Reads the objects, without their [`ASSIGNED`] members.
async fn read(node: &Node, objects: &BTreeMap<String, Value>) -> Vec<Value> {
    let gets = objects.keys().map(|id| json!({ "get": { "id": id } })).collect();
    let comparable = |result: &Value| {
        let mut object = result["object"].as_object().unwrap().clone();
        object.retain(|name, _| !ASSIGNED.contains(&name.as_str()));
        Value::Object(object)
    };
    batch(node, gets, 200).await.iter().map(comparable).collect()
}

#[tokio::test]
async fn snapshot_and_restore_give_equal_objects() {
    let (from, to, objects) = (Node::start(), Node::start(), random_objects());
    let put = |(id, attributes): (&String, &Value)| {
        let mut object = attributes.clone();
        object["id"] = id.as_str().into();
        json!({ "put": object })
    };
    batch(&from, objects.iter().map(put).collect(), 201).await;

    let saved = nomad(["snapshot"]).on(&from).ok().await.stdout;
    let output = nomad(["restore"]).on(&to).stdin(saved).ok().await.text();
    assert!(output.starts_with(&format!("{OBJECTS} objects restored")), "{output}");
    let (originals, copies) = (read(&from, &objects).await, read(&to, &objects).await);
    for (original, copy) in originals.iter().zip(&copies) {
        assert_eq!(copy, original);
    }
}
