//! Requests without a mode, on nodes without settings.

use std::time::Duration;

use futures::future::join_all;
use nomad_proto::groupstorage::PutObjectRequest;
use serde_json::json;

use crate::{
    network::fixture::Network,
    support::{
        assert_mentions,
        cli::nomad,
        cluster::{CONVERGE_TIMEOUT, Cluster, Role, free_port, status},
        eventually, grpc,
    },
};

async fn group_of(members: usize) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.add(Role::SuperPeer).await;
    cluster.add_many(Role::Peer, members - 1).await;
    cluster.wait_for_group(0..members, CONVERGE_TIMEOUT).await;
    cluster
}

#[tokio::test]
async fn requests_without_a_majority_are_refused_with_the_nodes_and_the_command() {
    let mut cluster = group_of(3).await;
    let (http, down) = (cluster.node(0).http(), cluster.ids([1, 2]));
    http.call("PUT", "/nomad/v1/objects/gold").body("100").send().await.expect(201);
    (1..3).for_each(|number| cluster.kill_9(number));
    let has_noticed = async || {
        let members = cluster.view(0).await?.members;
        down.iter().all(|id| members[id] != "alive").then_some(())
    };
    cluster.eventually("both are suspected", CONVERGE_TIMEOUT, has_noticed).await;

    let trade = json!({ "operations": [{ "delete": { "id": "gold" } }] });
    let trigger = json!({ "subjects": "a:", "fences": "b:" });
    let responses = tokio::join!(
        http.call("PUT", "/nomad/v1/objects/new").body("1").send(),
        http.get("/nomad/v1/objects/gold"),
        http.delete("/nomad/v1/objects/gold"),
        http.call("GET", "/nomad/v1/nearby?x=1&y=1&limit=1").header("nomad-mode", "safe").send(),
        http.post("/nomad/v1/transaction", &trade),
        http.put("/nomad/v1/triggers/t", &trigger),
        http.get("/nomad/v1/objects"),
    );
    for response in <[_; 7]>::from(responses) {
        let text = response.expect(503).text();
        down.iter()
            .map(String::as_str)
            .chain(["nomad recover"])
            .for_each(|it| assert_mentions(&text, it));
        assert!(!text.contains("fast"), "{text}");
    }
}

#[tokio::test]
async fn refusal_for_another_group_names_its_members_and_the_command() {
    let mut network = Network::start(&[3, 3], 3).await;
    let [root, other] = network.root_first().await;
    let id = network.create(other, "gold", 1).await.remove(0);
    let nodes = network.groups[other].nodes.clone();
    let survivor = network.cluster.node(nodes.start).rest.clone();
    nodes.skip(1).for_each(|number| network.cluster.kill_9(number));

    let http = network.http(root);
    let names_all = async || {
        let text = http.get(&format!("/nomad/v1/objects/{id}")).await.expect(503).text();
        assert!(!text.contains("fast") && !text.contains("confirm-restart"), "{text}");
        let parts = [network.name(other), &survivor, "nomad status"];
        parts.iter().all(|part| text.contains(part)).then_some(())
    };
    eventually("the refusal names the group", CONVERGE_TIMEOUT, names_all).await;
    let names_command = async || {
        let status = network.http(other).get("/nomad/v1/status").await.text();
        status.contains("nomad recover").then_some(())
    };
    eventually("the survivor's status names the command", CONVERGE_TIMEOUT, names_command).await;
}

#[tokio::test]
async fn one_of_two_racing_creates_succeeds_in_both_tiers() {
    let cluster = group_of(3).await;
    let nodes = [0, 1].map(|number| cluster.node(number).http());
    for (tier, path) in ["/nomad/storage/put", "/nomad/overlay-storage/put"].into_iter().enumerate()
    {
        for number in 0..20 {
            let object = json!({ "id": format!("lock:{tier}:{number}"), "value": "eA==" });
            let responses = join_all(nodes.iter().map(|http| http.post(path, &object))).await;
            let created = responses.iter().filter(|response| response.status == 200).count();
            assert_eq!(created, 1, "{object} at {path}");
        }
    }
    let mut clients = join_all([0, 1].map(|number| grpc::group(cluster.node(number)))).await;
    for id in (0..20).map(|number| format!("lock:grpc:{number}")) {
        let request = PutObjectRequest { object: Some(grpc::object(&id, "x")) };
        let responses = join_all(clients.iter_mut().map(|it| it.put(request.clone()))).await;
        let created = responses.iter().flatten().filter(|it| it.get_ref().result).count();
        assert_eq!(created, 1, "{id}");
    }
}

#[tokio::test]
async fn read_without_a_mode_is_safe_and_shows_the_nodes_own_fast_write() {
    let cluster = group_of(3).await;
    let (http, path) = (cluster.node(1).http(), "/nomad/v1/objects/a");
    for value in (0..50).map(|number: u32| number.to_string()) {
        http.call("PUT", path).header("nomad-mode", "fast").body(value.clone()).send().await;
        assert_eq!(http.get(path).await.expect(200).durability("quorum").text(), value);
    }
}

#[tokio::test]
async fn new_node_waits_for_its_bootstrap_node() {
    let port = free_port();
    let mut cluster = Cluster::new();
    let first = cluster.builder(Role::SuperPeer).env("NODE_PORTS_OVERLAY", port);
    cluster.add_all([first]).await;
    let group = cluster.wait_for_group([0], CONVERGE_TIMEOUT).await.group;
    cluster.stop(0).await;
    let address = format!("127.0.0.1:{port}");
    let new =
        cluster.builder_without_bootstrap().arg("--bootstrap").arg(&address).listening().await;
    let waits =
        async || status(&new.http()).await.filter(|it| it.reason.contains(&address) || it.ready);
    let view = eventually("the node waits or has a group", CONVERGE_TIMEOUT, waits).await;
    assert_mentions(&view.reason, "nomad init");

    cluster.start([0]).await;
    let has_joined = async || status(&new.http()).await.filter(|view| view.ready);
    assert_eq!(eventually("the node has joined", CONVERGE_TIMEOUT, has_joined).await.group, group);
    assert_eq!(new.output().text().matches("the node is in a group").count(), 1);
}

#[tokio::test]
async fn queries_cover_all_groups_or_fail() {
    let mut network = Network::start(&[1, 1], 1).await;
    let [root, other] = network.root_first().await;
    for (group, first_score) in [(root, 0), (other, 5)] {
        for score in first_score..first_score + 5 {
            let (http, path) = (network.http(group), format!("/nomad/v1/objects/player:{score}"));
            let put = http.call("PUT", &path).header("nomad-position", &network.groups[group].site);
            put.json(&json!({ "score": score })).send().await.expect(201);
        }
    }
    let http = network.http(root);
    assert_eq!(http.get("/nomad/v1/objects?count=true").await.ok()["count"], 10);
    let best = http.get("/nomad/v1/objects?orderBy=score+DESC&limit=1").await.ok();
    assert_eq!(best["items"][0]["id"], "player:9");
    assert_eq!(nomad(["list", "--count"]).on(network.node(root)).ok().await.text(), "10\n");

    let (x, y) = network.groups[root].site.split_once(',').unwrap();
    let near = format!("/nomad/v1/nearby?x={x}&y={y}&radius=0.01&count=true");
    let asks_one_group =
        async || (http.get(&near).await.ok()["groups"].as_array()?.len() == 1).then_some(());
    eventually("the extents are known", CONVERGE_TIMEOUT, asks_one_group).await;
    network.kill(other);
    let world = "/nomad/v1/within?bbox=0,0,10,10";
    assert_mentions(&http.get(world).await.expect(503).text(), network.name(other));
    nomad(["within", "--bbox", "0,0,10,10", "--count"]).on(network.node(root)).fails(4).await;
    let partial = http.get(&format!("{world}&partial=allow")).await.ok();
    assert_eq!(
        (&partial["complete"], partial["items"].as_array().unwrap().len()),
        (&json!(false), 5)
    );
    assert_eq!(http.get(&near).await.ok()["count"], 5, "a distant outage");
}

#[tokio::test]
async fn safe_reads_and_queries_show_a_live_position_and_transactions_do_not() {
    let mut cluster = Cluster::new().env("SPATIAL_PERSISTEVERY", "60s");
    cluster.add(Role::SuperPeer).await;
    cluster.add_many(Role::Peer, 3).await;
    cluster.wait_for_group(0..4, CONVERGE_TIMEOUT).await;
    let (mover, path) = (cluster.node(0).http(), "/nomad/v1/objects/player/position");
    mover.put(&format!("{path}?upsert=true"), &json!({ "x": 1, "y": 1 })).await.expect(201);
    let move_to = async |x: u32| {
        let put = mover.call("PUT", path).header("nomad-mode", "live");
        put.json(&json!({ "x": x, "y": 1 })).send().await.expect(204);
    };
    let committed_x = async || {
        let get = json!({ "operations": [{ "get": { "id": "player" } }] });
        mover.post("/nomad/v1/transaction", &get).await.ok()["results"][0]["object"]["position"]["x"].clone()
    };
    // One of four members is no replica. A move may happen to be persisted at once, so each attempt has a new one.
    for http in (0..4).map(|number| cluster.node(number).http()) {
        let x = std::cell::Cell::new(1);
        let is_shown = async || {
            x.set(2 + x.get() % 7);
            move_to(x.get()).await;
            tokio::time::sleep(Duration::from_millis(200)).await;
            let read = http.call("GET", path).header("nomad-mode", "safe").send().await.ok();
            let query = format!("/nomad/v1/nearby?x={}&y=1&radius=0.1", x.get());
            let found = http.call("GET", &query).header("nomad-mode", "safe").send().await.ok();
            let is_marked =
                read["positionLive"] == true && found["items"][0]["positionLive"] == true;
            let x = f64::from(x.get());
            (is_marked && read["x"] == x && committed_x().await != x).then_some(())
        };
        cluster.eventually("the live position is shown", CONVERGE_TIMEOUT, is_shown).await;
    }
}
