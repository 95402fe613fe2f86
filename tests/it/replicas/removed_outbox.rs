//! The fast writes of a member that was removed before it could replicate them.

use nomad_proto::peerservice::RemovePeerRequest;
use serde_json::Value;

use crate::support::{
    cluster::{CONVERGE_TIMEOUT, Cluster, Role},
    grpc,
    http::{Call, Http},
    objects::resource_path,
};

fn call<'a>(http: &'a Http, method: &str, id: &str, mode: &str) -> Call<'a> {
    http.call(method, &resource_path(id)).header("nomad-mode", mode)
}

/// Returns the value that the lost-and-found has for an object.
async fn lost_value(http: &Http, id: &str) -> Option<String> {
    let page: Value = http.get("/nomad/v1/lost").await.ok();
    let item = page["items"].as_array()?.iter().find(|item| item["id"] == id)?;
    let response = http.get(&format!("/nomad/v1/lost/{}", item["key"].as_str()?)).await;
    (response.status == 200).then(|| response.text())
}

/// Removes node 2, then deletes an object and waits until its tombstone is purged.
async fn remove_member_and_purge(cluster: &Cluster, id: &str) {
    let remove = RemovePeerRequest { host: cluster.id(2).to_owned() };
    let is_removed = async || {
        let mut peers = grpc::peer(cluster.node(0)).await;
        peers.remove_peer(remove.clone()).await.ok().map(drop)
    };
    cluster.eventually("the removal", CONVERGE_TIMEOUT, is_removed).await;
    cluster.wait_for_group([0, 1], CONVERGE_TIMEOUT).await;
    let (first, second) = (cluster.node(0).http(), cluster.node(1).http());
    let metric = "nomad_repair_cleared";
    let purged = async || first.metric(metric).await + second.metric(metric).await;
    let before = purged().await;
    call(&first, "DELETE", id, "safe").send().await.expect(204);
    let is_purged = async || (purged().await > before).then_some(());
    cluster.eventually("the tombstone is purged", CONVERGE_TIMEOUT, is_purged).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_fast_write_of_removed_member_goes_to_lost_and_found() {
    if crate::support::skip_long() {
        return;
    }
    let mut cluster = Cluster::new().env("SCHEDULE_REPAIR", "1s");
    cluster.add_group(Role::SuperPeer, 3).await;
    let http = cluster.node(2).http();
    call(&http, "PUT", "deleted", "safe").body("first").send().await.expect(201);
    cluster.kill_9(0);
    cluster.kill_9(1);
    call(&http, "PUT", "deleted", "fast").body("late").send().await.expect(204);
    call(&http, "PUT", "created", "fast").body("new").send().await.expect(201);
    cluster.kill_9(2);
    cluster.start([0, 1]).await;
    remove_member_and_purge(&cluster, "deleted").await;

    cluster.start([2]).await;
    cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    let is_drained =
        async || (cluster.view(2).await?.document["outbox"]["entries"] == 0).then_some(());
    cluster.eventually("its outbox is empty", CONVERGE_TIMEOUT, is_drained).await;
    let http = cluster.node(0).http();
    call(&http, "GET", "deleted", "safe").send().await.problem(404, "NOT_FOUND");
    // Nothing tells an object that never existed from one whose tombstone is purged.
    for (id, value) in [("deleted", "late"), ("created", "new")] {
        let lost = async || lost_value(&http, id).await;
        assert_eq!(cluster.eventually(id, CONVERGE_TIMEOUT, lost).await, value);
    }
    assert_eq!(cluster.node(2).http().metric("nomad_outbox_discarded").await, 2);

    // Its fast writes as a new member are replicated.
    call(&cluster.node(2).http(), "PUT", "deleted", "fast").body("again").send().await.expect(201);
    let is_replicated =
        async || (call(&http, "GET", "deleted", "safe").send().await.body == "again").then_some(());
    cluster.eventually("a new fast write is replicated", CONVERGE_TIMEOUT, is_replicated).await;
}
