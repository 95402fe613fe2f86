//! An operator adds groups, watches and steers the balancing, and removes a dead member.

use serde_json::{Value, json};

use crate::{
    network::fixture::assert_intact,
    network::homes::put,
    support::{
        cli::nomad,
        cluster::{CONVERGE_TIMEOUT, Cluster, Role},
    },
};

const OBJECTS: u64 = 200;

fn objects(balance: &Value) -> Vec<u64> {
    let groups = balance["groups"].as_array().unwrap().iter();
    groups.filter_map(|group| group["load"]["objects"].as_u64()).collect()
}

#[tokio::test]
async fn second_group_gets_half_of_the_objects_once_the_mode_allows_it() {
    let mut cluster = Cluster::new()
        .env("NODE_STORAGE_REPLICATIONFACTOR", 1)
        .env("NETWORK_BALANCEOBJECTS", 50)
        .env("NETWORK_BALANCEAFTER", "500ms")
        .env("SPATIAL_SETTLEAFTER", "200ms");
    cluster.add_all([cluster.builder(Role::Peer).env("NODE_GROUP_NAME", "first")]).await;
    let (http, ids): (_, Vec<_>) =
        (cluster.node(0).http(), (0..OBJECTS).map(|n| n.to_string()).collect());
    for id in &ids {
        put(&http, id, id, "safe", &[]).await.expect(201);
    }
    let shown = nomad(["balance"]).on(cluster.node(0)).ok().await.text();
    assert!(shown.starts_with("mode positions, standalone: there is only one group"), "{shown}");
    let refusal = nomad(["balance", "all"]).on(cluster.node(0)).run().await.combined_output();
    assert!(refusal.contains("network.balance applies once a second group joins"), "{refusal}");

    cluster.add_all([cluster.builder(Role::Peer).env("NODE_GROUP_NAME", "second")]).await;
    let balance = async || http.get("/nomad/v1/balance").await.ok();
    let names_the_way_out = async || {
        let balance = balance().await;
        balance["reason"].as_str()?.contains("`nomad balance all` spreads them").then_some(balance)
    };
    let uneven = cluster.eventually("the reason", CONVERGE_TIMEOUT * 2, names_the_way_out).await;
    assert!(objects(&uneven).contains(&OBJECTS), "{uneven}");
    let wrong = http.put("/nomad/v1/balance", &json!({ "mode": "most" })).await;
    assert!(wrong.problem(400, "INVALID_ARGUMENT").contains("off, positions or all"));

    nomad(["balance", "all"]).on(cluster.node(1)).ok().await;
    let is_even = async || {
        let (balance, is_half) = (balance().await, |it: &u64| it * 20 <= OBJECTS * 13);
        let counts = objects(&balance);
        (balance["state"] == "even"
            && counts.iter().sum::<u64>() == OBJECTS
            && counts.iter().all(is_half))
        .then_some(())
    };
    cluster.eventually("even groups", CONVERGE_TIMEOUT * 2, is_even).await;
    assert_intact(&cluster.node(1).http(), &ids).await;
    let groups = nomad(["groups"]).on(cluster.node(0)).ok().await.text();
    assert!(
        ["(first)", "(second)", "objects", "share"].iter().all(|it| groups.contains(it)),
        "{groups}"
    );
    // A value has one to three bytes.
    let [count, bytes] =
        [http.metric("nomad_group_objects").await, http.metric("nomad_group_bytes").await];
    assert!(
        (1..OBJECTS).contains(&count) && (count..=3 * count).contains(&bytes),
        "{count}, {bytes}"
    );
    let paused =
        nomad(["balance", "pause", "--output", "json"]).on(cluster.node(0)).ok().await.json();
    assert_eq!([&paused["mode"], &paused["state"]], ["all", "paused"]);
}

#[tokio::test]
async fn dead_member_is_removed_by_name_through_another_group() {
    let mut cluster = Cluster::new();
    for (name, zone, label) in
        [("n0", "a", "x"), ("n1", "b", "x"), ("n2", "c", "x"), ("n3", "a", "y")]
    {
        let builder = cluster.builder(Role::Peer).env("NODE_NAME", name).env("NODE_ZONE", zone);
        cluster.add_all([builder.env("NODE_GROUP_NAME", label)]).await;
    }
    let survives =
        async || (cluster.node(0).status().await["survivesZoneLoss"] == true).then_some(());
    cluster.eventually("three zones", CONVERGE_TIMEOUT, survives).await;
    let lists_names = async || {
        nomad(["groups"]).on(cluster.node(3)).ok().await.text().contains(" n2 ").then_some(())
    };
    cluster.eventually("the other group's names", CONVERGE_TIMEOUT, lists_names).await;
    assert!(nomad(["remove", "n9"]).on(cluster.node(3)).fails(1).await.contains("nomad groups"));
    let refusal = nomad(["remove", "n2"]).on(cluster.node(3)).run().await.combined_output();
    assert!(refusal.contains("run `nomad leave` against it"), "{refusal}");

    cluster.kill_9(2);
    let is_removed = async || {
        nomad(["remove", "n2"])
            .on(cluster.node(3))
            .run()
            .await
            .text()
            .contains("n2 is removed")
            .then_some(())
    };
    cluster.eventually("the removal", CONVERGE_TIMEOUT, is_removed).await;
    let view = cluster.wait_for_group(0..2, CONVERGE_TIMEOUT).await;
    assert_eq!(
        [&view.document["groupLabel"], &view.document["survivesZoneLoss"]],
        [&json!("x"), &json!(false)]
    );
    assert!(view.document["warnings"].to_string().contains("loss of the zone a or b"));
}
