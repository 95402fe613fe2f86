//! Events through crashes, transfers and the loss of a group.

use super::*;
use crate::support::{cli::nomad, cluster::CONVERGE_TIMEOUT};

#[tokio::test]
async fn events_and_visits_survive_the_kill_of_their_actors_and_of_the_node() {
    let dir = tempfile::TempDir::new().unwrap();
    let builder = Node::builder().data_dir(&dir.path().join("data")).env("DEBUG_ALLOWKILL", true);
    let mut node = builder.start();
    let http = node.http();
    create(&http, json!({})).await;
    for actor in ["triggers", "fence_watcher"] {
        drive(&http, "safe", "van:1", &[INSIDE]).await;
        nomad(["debug", "kill", actor]).on(&node).ok().await;
        put_site(&http, "site:1", 6.0).await;
        assert_eq!(kinds(&consume(&http, 2).await), ["enter moved", "exit area"], "{actor}");
        drive(&http, "safe", "van:1", &[OUTSIDE]).await;
        drive(&http, "safe", "van:probe", &[INSIDE]).await;
        put_site(&http, "site:1", 1.0).await;
        assert_eq!(kinds(&consume(&http, 1).await), ["enter area"], "{actor}");
        http.delete("/nomad/v1/objects/van:probe").await.expect(204);
        assert_eq!(kinds(&consume(&http, 1).await), ["exit deleted"], "{actor}");
    }
    drive(&http, "safe", "van:1", &[INSIDE]).await;
    wait_for_state(&http, TRIGGER, "waiting", 1.into()).await;
    let taken = take(&http, "leaseMs=600000").await;
    node.kill_9();

    let node = builder.start();
    let http = node.http();
    drive(&http, "safe", "van:1", &[ALSO_INSIDE, OUTSIDE]).await;
    let events = consume(&http, 2).await;
    assert_eq!(
        (kinds(&events), &events[0]),
        (vec!["enter moved".into(), "exit moved".into()], &taken[0])
    );
}

/// Starts two groups of one node. `site:1` lies in the cell of the first.
pub async fn two_groups() -> (Cluster, Vec<String>) {
    let mut cluster = Cluster::new().env("NODE_MAXPEERS", 1).env("SPATIAL_SETTLEAFTER", "1h");
    for x in [2, 8] {
        let builder =
            cluster.builder(Role::SuperPeer).env("NODE_POSITION_X", x).env("NODE_POSITION_Y", 2);
        cluster.add_all([builder]).await;
    }
    let names = cluster.eventually("two active groups", CONVERGE_TIMEOUT, async || {
        let mut names = Vec::new();
        for number in 0..2 {
            let table = cluster.node(number).http().get("/nomad/v1/groups").await.ok();
            let is_active = |group: &&Value| group["state"] == "active" && group["slots"] != 0;
            (table["groups"].as_array()?.iter().filter(is_active).count() == 2).then_some(())?;
            names.push(cluster.view(number).await?.group);
        }
        Some(names)
    });
    let names = names.await;
    (cluster, names)
}

pub async fn move_home(http: &Http, id: &str, group: &str) {
    let moved =
        http.post(&format!("/nomad/v1/objects/{id}/home"), &json!({ "group": group })).await;
    assert!(moved.status < 300, "{}", moved.text());
}

#[tokio::test]
async fn events_follow_a_transfer_and_an_adoption_is_announced() {
    let (mut cluster, groups) = two_groups().await;
    let http = cluster.node(0).http();
    create(&cluster.node(1).http(), json!({})).await;
    move_home(&http, "site:1", &groups[0]).await;
    drive(&http, "safe", "van:1", &[INSIDE, OUTSIDE, INSIDE]).await;
    move_home(&http, "van:1", &groups[0]).await;
    move_home(&http, "van:1", &groups[1]).await;
    drive(&http, "safe", "van:1", &[OUTSIDE]).await;
    assert_eq!(kinds(&consume(&http, 4).await), ["enter moved", "exit moved"].repeat(2));

    drive(&http, "safe", "van:1", &[INSIDE]).await;
    wait_for_state(&http, TRIGGER, "waiting", 1.into()).await;
    let waiting = take(&http, "leaseMs=0").await;
    let home = cluster.node(1).http();
    let published = http.get("/nomad/v1/objects/van:1/position").await.ok();
    // A value is published at once, with the position and the events.
    let put = home.call("PUT", "/nomad/v1/objects/van:1").header("nomad-mode", "safe").body("last");
    put.send().await.expect(204);
    cluster
        .eventually("the copy", CONVERGE_TIMEOUT, async || {
            let location = http.get("/nomad/v1/objects/van:1/location").await.ok();
            let holders = location["holders"].as_array()?;
            holders
                .iter()
                .any(|holder| holder["record"]["version"] == location["version"])
                .then_some(())
        })
        .await;
    cluster.kill_9(1);
    let adopt = format!("/nomad/v1/groups/{}/adopt", groups[1]);
    let is_adopted = async || (http.call("POST", &adopt).send().await.status < 300).then_some(());
    cluster.eventually("the adoption", CONVERGE_TIMEOUT, is_adopted).await;
    let events = consume(&http, 2).await;
    assert_eq!(
        (kinds(&events), &events[0]),
        (vec!["enter moved".into(), "gap adopted".into()], &waiting[0])
    );
    assert_eq!(http.get("/nomad/v1/objects/van:1/position").await.ok(), published);
}

#[tokio::test]
async fn restarted_node_uses_its_stored_fences_while_their_home_is_down() {
    let (mut cluster, groups) = two_groups().await;
    let http = cluster.node(0).http();
    create(&http, json!({})).await;
    move_home(&http, "site:1", &groups[1]).await;
    drive(&http, "safe", "van:1", &[OUTSIDE]).await;
    move_home(&http, "van:1", &groups[0]).await;
    cluster.kill_9(1);
    cluster.kill_9(0);
    cluster.start([0]).await;
    let http = cluster.node(0).http();
    // The node first tries to confirm its fences.
    super::readiness::move_eventually(&http, "van:1", INSIDE).await;
    assert_eq!(kinds(&consume(&http, 1).await), ["enter moved"]);
    let page = http.get(&format!("{TRIGGER}/events")).await.ok();
    assert_eq!((&page["complete"], &page["missing"]), (&json!(false), &json!([groups[1]])));
}
