//! Tests of a node in a network whose other groups never respond.

use serde_json::{Value, json};

use super::Client;
use crate::test_backend::NOW;
use nomad_core::{
    model::{node_id::NodeId, time::UnixMs},
    network::table::EntryState,
};
use nomad_doubles::group_info;

/// When group-b first failed to respond.
const SINCE: u64 = NOW * 1000 - 400_000;

/// Starts a node with one object, in a network with an unreachable, a lost and an ended group.
async fn start() -> Client {
    let client = Client::start().await;
    let put = client.send("PUT /nomad/v1/objects/a", &[("nomad-position", "1,1")], "x").await;
    assert_eq!(put.status, 201);
    client.node.join_network(&[
        ("group-b", EntryState::Active, group_info(9.0)),
        ("group-c", EntryState::Lost { at: UnixMs(1) }, group_info(5.0)),
        ("group-d", EntryState::Ended, group_info(6.0)),
    ]);
    client.node.network.lock().unwrap().unreachable.insert("group-b".into(), UnixMs(SINCE));
    client
}

#[tokio::test]
async fn unreachable_group_is_shown_everywhere() {
    let client = start().await;
    let expected = json!([
        { "name": "group-TestNode", "state": "active", "slots": 16_384, "memberCount": 1,
          "reachable": true, "unreachableSince": null },
        { "name": "group-b", "state": "active", "slots": 0, "memberCount": 3,
          "reachable": false, "unreachableSince": SINCE },
        { "name": "group-c", "state": "lost", "slots": 0, "memberCount": 3,
          "reachable": false, "unreachableSince": null },
    ]);
    let status = client.get("/nomad/v1/status").await.json();
    assert_eq!(status["groups"], expected);
    assert!(status["warnings"].to_string().contains("nomad adopt group-b"), "{status}");
    let world = client.get("/nomad/v1/world").await.json();
    assert_eq!(world["groups"], expected);
    let silent = json!({ "group": "group-b", "site": { "x": 9.0, "y": 0.0 }, "silentMs": 400_000 });
    assert_eq!((&world["lost"], &world["cells"][2]), (&json!([silent]), &Value::Null));

    let listed = client.get("/nomad/v1/groups").await.json();
    assert_eq!((&listed["network"], &listed["version"]), (&json!("00000000000000ab"), &json!(7)));
    assert_eq!((&listed["root"], &listed["groups"][3]), (&json!("group-TestNode"), &Value::Null));
    for (index, group) in expected.as_array().unwrap().iter().enumerate() {
        for (field, value) in group.as_object().unwrap() {
            assert_eq!(listed["groups"][index][field], *value, "{field} in {listed}");
        }
    }
    let contact = NodeId::from_key([9; 32]).to_string();
    let nodes =
        json!([{ "node": contact, "name": null, "zone": null, "rest": "b:2", "grpc": "b:3" }]);
    assert_eq!(listed["groups"][1]["nodes"], nodes);
    assert_eq!(client.get("/nomad/v1/groups/group-d").await.json()["groups"][0]["state"], "ended");

    let metrics = String::from_utf8(client.get("/metrics").await.body.to_vec()).unwrap();
    for line in [
        "nomad_groups_unreachable 1.0",
        "nomad_network_table_version 7.0",
        "nomad_groups{state=\"active\"} 2.0",
        "nomad_groups{state=\"lost\"} 1.0",
    ] {
        assert!(metrics.contains(line), "{line}: {metrics}");
    }
    client.node.stop().await;
}

#[tokio::test]
async fn spatial_query_names_unreachable_group() {
    let client = start().await;
    let path = "GET /nomad/v1/within?bbox=0,0,10,10";
    client.send(path, &[], "").await.assert_problem(503, "", "group-b");
    let fast = client.send(&format!("{path}&partial=allow"), &[], "").await.json();
    assert_eq!((&fast["complete"], &fast["items"][0]["id"]), (&json!(false), &json!("a")));
    assert_eq!(fast["groups"][1], json!({ "name": "group-b", "state": "unreachable" }));
    let (status, _, detail) = client.send(path, &[("nomad-mode", "safe")], "").await.problem();
    assert!(status == 503 && detail.contains("group-b") && !detail.contains("group-c"), "{detail}");
    client.node.stop().await;
}

#[tokio::test]
async fn federated_group_without_table_has_no_complete_result() {
    let client = start().await;
    client.node.network.lock().unwrap().table = None;
    let found = client.get("/nomad/v1/within?bbox=0,0,10,10&partial=allow").await.json();
    assert_eq!((&found["complete"], &found["items"][0]["id"]), (&json!(false), &json!("a")));
    let (status, _, detail) = client.get("/nomad/v1/objects?scope=network").await.problem();
    assert!(status == 503 && detail.contains("not joined"), "{detail}");
    client.node.stop().await;
}

#[tokio::test]
async fn listing_of_one_group_counts_the_others() {
    let client = start().await;
    for query in ["?scope=group", "?group=group-TestNode"] {
        let page = client.get(&format!("/nomad/v1/objects{query}")).await.json();
        assert_eq!((&page["items"][0]["id"], &page["otherGroups"]), (&json!("a"), &json!(1)));
    }
    for (query, expected, text) in [
        ("", 503, "not joined"),
        ("group=group-b", 503, "nomad adopt group-b"),
        ("group=group-c", 404, "group-c"),
        ("group=a%20b", 400, "\"a b\""),
        ("scope=world", 400, "\"world\""),
        ("scope=network&group=group-b", 400, "omit scope or group"),
    ] {
        let (status, _, detail) = client.get(&format!("/nomad/v1/objects?{query}")).await.problem();
        assert!(status == expected && detail.contains(text), "{query}: {status} {detail}");
    }
    client.node.stop().await;
}

#[tokio::test]
async fn standalone_group_is_the_whole_network() {
    let client = Client::start().await;
    client.send("PUT /nomad/v1/objects/a", &[], "x").await;
    let page = client.get("/nomad/v1/objects?scope=network").await.json();
    assert_eq!((&page["items"][0]["id"], page.get("otherGroups")), (&json!("a"), None));
    let adopt = async |rest: &str| {
        client.send(&format!("POST /nomad/v1/groups/{rest}"), &[], "").await.problem()
    };
    assert_eq!(adopt("group-b/adopt").await.0, 404);
    assert_eq!(adopt("group-TestNode/adopt?dryRun=true").await.0, 412);
    assert_eq!(adopt("group-b/adopt?with=c,,d").await.1, "with");
    client.node.stop().await;
}

#[tokio::test]
async fn small_group_warns_and_writes_state_their_replicas() {
    let client = Client::start().await;
    client.node.use_fast_modes();
    let batch = json!({ "operations": [{ "put": { "id": "b" } }] });
    for (new_member, replicas, is_small) in [(8, "2", true), (9, "3", false), (10, "3", false)] {
        client.node.add_member(new_member);
        let status = client.get("/nomad/v1/status").await.json();
        assert_eq!(status["warnings"].to_string().contains("replicationFactor (3)"), is_small);
        let put = client.send("PUT /nomad/v1/objects/a", &[], "x").await;
        assert_eq!(put.header("nomad-replicas"), replicas);
        assert_eq!(client.post("/nomad/v1/batch", &batch).await.header("nomad-replicas"), replicas);
    }
    assert_eq!(client.get("/nomad/v1/objects/a").await.header("nomad-replicas"), "");
    client.node.stop().await;
}
