//! A world of two groups: nodes join the group of their cell, migrate when their position changes,
//! and stay where they are if that group is full.

use serde_json::{Value, json};

use crate::support::{
    assert_mentions,
    cli::nomad,
    cluster::{CONVERGE_TIMEOUT, Cluster, Role, status, wait_for_log},
    json::objects_named,
    node::Builder,
    report,
};

fn with_position(builder: Builder, x: f64) -> Builder {
    builder.env("NODE_POSITION_X", x).env("NODE_POSITION_Y", 5)
}

/// Sets a node's position to (x, 5).
async fn set_position(cluster: &Cluster, number: usize, x: f64) {
    let position = json!({ "x": x, "y": 5.0 });
    let reported = cluster.node(number).http().put("/nomad/v1/position", &position).await.ok();
    assert_eq!(reported, position);
}

/// Returns a group's cell as a node reports it.
async fn cell(cluster: &Cluster, number: usize, group: &str) -> Value {
    let world = cluster.node(number).http().get("/nomad/v1/world").await.ok();
    let mut cells = world["cells"].as_array().into_iter().flatten();
    cells.find(|cell| cell["group"] == group).cloned().unwrap_or_default()
}

#[tokio::test]
async fn nodes_migrate_to_group_of_their_cell() {
    let mut cluster = Cluster::new()
        .env("NODE_GROUP_VORONOIGROUPING", true)
        .env("NODE_GROUP_MIGRATION", true)
        .env("SCHEDULE_UPDATEPOSITION", "200ms")
        .env("GROUP_MIGRATIONCOOLDOWN", "1s")
        .env("NODE_MAXPEERS", 3);
    cluster.add_all([with_position(cluster.builder(Role::SuperPeer), 1.0)]).await;
    cluster.add_all([with_position(cluster.builder(Role::SuperPeer), 9.0)]).await;
    let peers = [2.0, 3.0, 8.0].map(|x| with_position(cluster.builder(Role::Peer), x));
    cluster.add_all(peers).await;
    let left = cluster.wait_for_group([0, 2, 3], CONVERGE_TIMEOUT).await;
    let right = cluster.wait_for_group([1, 4], CONVERGE_TIMEOUT).await;

    let object = "/nomad/v1/objects/stays";
    let http = cluster.node(2).http();
    let put = http.call("PUT", object).header("nomad-mode", "safe").body("here");
    put.send().await.expect(201);
    set_position(&cluster, 2, 8.5).await;
    cluster.wait_for_group([1, 2, 4], CONVERGE_TIMEOUT).await;
    cluster.wait_for_group([0, 3], CONVERGE_TIMEOUT).await;
    for number in [0, 2] {
        let http = cluster.node(number).http();
        let get = http.call("GET", object).header("nomad-mode", "safe");
        assert_eq!(get.send().await.expect(200).text(), "here", "at node {number}");
    }

    // An object settles in the group of its cell.
    let goes = cluster.node(0).http();
    let put = goes.call("PUT", "/nomad/v1/objects/goes").header("nomad-mode", "safe");
    put.header("nomad-position", "8.5,5").body("there").send().await.expect(201);
    let has_new_home = async || {
        let response = goes.get("/nomad/v1/objects/goes/location").await;
        (response.status == 200 && response.json()["home"]["group"] == right.group).then_some(())
    };
    cluster.eventually("the object is transferred", CONVERGE_TIMEOUT, has_new_home).await;

    // The node that moves a remote object reads its own move at once; others learn it from the
    // home.
    let position = "/nomad/v1/objects/goes/position";
    for x in [8.6, 8.7, 8.8] {
        goes.put(position, &json!({ "x": x, "y": 5.0 })).await.expect(204);
        assert_eq!(goes.get(position).await.ok()["x"], x);
    }
    let other = cluster.node(3).http();
    let is_visible = async || {
        let response = other.get(position).await;
        (response.status == 200 && response.json()["x"] == 8.8).then_some(())
    };
    cluster.eventually("other nodes know its position", CONVERGE_TIMEOUT, is_visible).await;

    // The group there is full now.
    set_position(&cluster, 3, 8.0).await;
    let away = json!({ "cell": right.group, "full": true });
    let is_away = async || {
        let view = cluster.view(3).await?;
        (view.document["away"] == away && view.group == left.group).then_some(())
    };
    cluster
        .eventually("the node reports that its cell's group is full", CONVERGE_TIMEOUT, is_away)
        .await;
    // Any node shows the node positions of both groups.
    let shown = async || {
        let here = cell(&cluster, 4, &left.group).await;
        let mut nodes = here["nodes"].as_array().into_iter().flatten();
        let node = nodes.find(|node| node["nodeId"] == cluster.id(3))?;
        (node["cell"] == right.group && here["corners"].as_array()?.len() == 4).then_some(())
    };
    cluster.eventually("the other group shows it", CONVERGE_TIMEOUT, shown).await;
    report(&cluster.assert_one_history());
}

/// Returns the position in a node's status.
async fn position_of(cluster: &Cluster, number: usize) -> Value {
    cluster.node(number).status().await["position"].clone()
}

#[tokio::test]
async fn super_peers_without_a_position_take_random_ones_and_retain_them() {
    let mut cluster = Cluster::new();
    for switch in ["NODE_GROUP_VORONOIGROUPING", "NODE_GROUP_MIGRATION"] {
        cluster.add_all([cluster.builder(Role::SuperPeer).env(switch, true)]).await;
    }
    let groups = cluster.wait_for_groups(CONVERGE_TIMEOUT).await;
    assert_eq!(groups.len(), 2);
    for group in groups {
        let has_cell = async || {
            let corners = cell(&cluster, 0, &group.group).await["corners"].as_array()?.len();
            (corners >= 3).then_some(())
        };
        cluster.eventually("the group has a cell", CONVERGE_TIMEOUT, has_cell).await;
    }
    let positions = [position_of(&cluster, 0).await, position_of(&cluster, 1).await];
    assert_ne!(positions[0], positions[1]);
    assert!(!positions.contains(&json!({ "x": 5.0, "y": 5.0 })), "{positions:?}");
    cluster.stop(1).await;
    cluster.start([1]).await;
    assert_eq!(position_of(&cluster, 1).await, positions[1]);
}

#[tokio::test]
async fn stored_or_given_position_is_not_replaced_by_a_random_one() {
    let mut cluster = Cluster::new();
    cluster.add(Role::SuperPeer).await;
    let given = with_position(cluster.builder(Role::Peer), 5.0);
    cluster.add_all([given.env("NODE_GROUP_VORONOIGROUPING", true)]).await;
    cluster.wait_for_group([0, 1], CONVERGE_TIMEOUT).await;
    cluster.stop(0).await;
    cluster.reconfigure(0, |builder| builder.env("NODE_GROUP_VORONOIGROUPING", true));
    cluster.start([0]).await;
    let view = cluster.wait_for_group([0, 1], CONVERGE_TIMEOUT).await;
    let middle = json!({ "x": 5.0, "y": 5.0 });
    for number in [0, 1] {
        assert_eq!(position_of(&cluster, number).await, middle);
        assert_eq!(view.member(cluster.id(number))["position"], middle);
    }
}

#[tokio::test]
async fn peer_warns_once_that_the_replication_factor_of_its_group_applies() {
    let mut cluster = Cluster::new();
    cluster.add(Role::SuperPeer).await;
    cluster.add_all([cluster.builder(Role::Peer).env("NODE_STORAGE_REPLICATIONFACTOR", 2)]).await;
    cluster.wait_for_group([0, 1], CONVERGE_TIMEOUT).await;
    let text = "node.storage.replicationFactor is 2, but the group's value 3 applies";
    let is_warning =
        |line: &Value| line["level"] == "WARN" && line["msg"].to_string().contains(text);
    wait_for_log(cluster.node(1), "about the replication factor", is_warning).await;
    let count = |number| cluster.node(number).output().text().matches("value 3 applies").count();
    assert_eq!([count(0), count(1)], [0, 1]);
}

/// The position is acknowledged, and then the actor that would act on it is killed.
#[tokio::test]
async fn node_migrates_although_position_updater_is_killed() {
    let mut cluster = Cluster::new()
        .env("NODE_GROUP_VORONOIGROUPING", true)
        .env("NODE_GROUP_MIGRATION", true)
        .env("SCHEDULE_UPDATEPOSITION", "1s")
        .env("GROUP_MIGRATIONCOOLDOWN", "1s")
        .env("DEBUG_ALLOWKILL", true);
    cluster.add_all([with_position(cluster.builder(Role::SuperPeer), 1.0)]).await;
    cluster.add_all([with_position(cluster.builder(Role::SuperPeer), 9.0)]).await;
    cluster.add_all([with_position(cluster.builder(Role::Peer), 2.0)]).await;
    cluster.wait_for_group([0, 2], CONVERGE_TIMEOUT).await;

    set_position(&cluster, 2, 8.5).await;
    let http = cluster.node(2).http();
    nomad(["debug", "kill", "position_updater"]).on(cluster.node(2)).run().await;
    let is_restarted = async || {
        let actors = http.get("/nomad/debug/actors").await.ok();
        (objects_named(&actors, "position_updater").first()?["restarts"] == 1).then_some(())
    };
    cluster.eventually("the actor is restarted", CONVERGE_TIMEOUT, is_restarted).await;
    cluster.wait_for_group([1, 2], CONVERGE_TIMEOUT).await;
    assert_eq!(http.get("/nomad/v1/position").await.ok()["x"], 8.5);
}

#[tokio::test]
async fn world_size_mismatch_is_refused_with_both_sizes() {
    let mut cluster = Cluster::new();
    cluster.add(Role::SuperPeer).await;
    // Without a group it never logs "Node running".
    let node = cluster.builder(Role::Peer).env("NODE_WORLD_WIDTH", 20).listening().await;
    let refused = async || {
        let view = status(&node.http()).await?;
        let is_refused = !view.ready && view.group.is_empty() && view.reason.contains("20 x 10");
        is_refused.then_some(view.reason)
    };
    let reason = cluster.eventually("it is refused", CONVERGE_TIMEOUT, refused).await;
    assert_mentions(&reason, "its world is 10 x 10, this node's is 20 x 10");
}
