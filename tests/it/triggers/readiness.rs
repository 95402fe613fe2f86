//! Rules and fences on nodes that are away, join, restart or are cut off.

use super::{
    failures::{move_home, two_groups},
    *,
};
use crate::support::cluster::CONVERGE_TIMEOUT;

fn rule() -> Value {
    json!({ "subjects": "van:", "fences": "site:" })
}

async fn try_move(http: &Http, id: &str, x: f64) -> HttpResponse {
    let call = http.call("PUT", &format!("/nomad/v1/objects/{id}/position?upsert=true"));
    call.header("nomad-mode", "safe").json(&json!({ "x": x, "y": 2 })).send().await
}

/// Repeats a move while it gets 503.
pub async fn move_eventually(http: &Http, id: &str, x: f64) {
    let is_done = async || (try_move(http, id, x).await.status < 300).then_some(());
    eventually("the move", CONVERGE_TIMEOUT, is_done).await;
}

async fn group_of_three() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.add_group(Role::SuperPeer, 3).await;
    cluster
}

#[tokio::test]
async fn trigger_is_not_ready_while_a_member_is_away_and_loses_no_visit_through_it() {
    let mut cluster = group_of_three().await;
    let http = cluster.node(0).http();
    put_site(&http, "site:1", 1.0).await;
    cluster.stop(2).await;
    let created = http.put(TRIGGER, &rule()).await.expect(201).json();
    assert_eq!(created["ready"], false);
    assert_mentions(&created["missing"].to_string(), cluster.id(2));

    cluster.start([2]).await;
    for x in [INSIDE, OUTSIDE].repeat(10) {
        move_eventually(&cluster.node(2).http(), "van:1", x).await;
    }
    assert_eq!(kinds(&consume(&http, 20).await), ["enter moved", "exit moved"].repeat(10));
    wait_for_state(&http, TRIGGER, "ready", true.into()).await;
}

#[tokio::test]
async fn node_that_was_down_reports_no_visit_to_a_deleted_fence() {
    let mut cluster = group_of_three().await;
    let http = cluster.node(0).http();
    put_site(&http, "site:2", 6.0).await;
    create(&http, json!({})).await;
    cluster.stop(2).await;
    http.call("DELETE", "/nomad/v1/objects/site:1")
        .header("nomad-mode", "safe")
        .send()
        .await
        .expect(204);
    cluster.start([2]).await;
    for x in [INSIDE, OUTSIDE, 7.0] {
        move_eventually(&cluster.node(2).http(), "van:1", x).await;
    }
    let first = &consume(&http, 1).await[0];
    assert_eq!((&first["fence"], &first["sequence"]), (&json!("site:2"), &json!(1)));
}

#[tokio::test]
async fn node_that_is_cut_off_says_that_its_events_are_incomplete() {
    let mut cluster = group_of_three().await;
    let http = cluster.node(0).http();
    create(&http, json!({})).await;
    cluster.kill_9(1);
    cluster.kill_9(2);
    let is_alone = async || {
        let members = cluster.node(0).status().await["members"].as_array()?.clone();
        (members.iter().filter(|it| it["state"] == "alive").count() == 1).then_some(())
    };
    eventually("both members are unreachable", CONVERGE_TIMEOUT, is_alone).await;
    let page = http.get(&format!("{TRIGGER}/events")).await.ok();
    assert_eq!((&page["complete"], page["missing"].as_array().unwrap().len()), (&json!(false), 2));
}

#[tokio::test]
async fn new_group_changes_no_subject_before_it_has_the_fences_of_a_paused_group() {
    let (mut cluster, groups) = two_groups().await;
    let http = cluster.node(0).http();
    let root = http.get("/nomad/v1/groups").await.ok()["root"].clone();
    let paused = groups.iter().position(|group| root != **group).unwrap();
    create(&http, json!({})).await;
    move_home(&http, "site:1", &groups[paused]).await;
    let third =
        cluster.builder(Role::SuperPeer).env("NODE_POSITION_X", 5).env("NODE_POSITION_Y", 9);
    let third = third.arg("--bootstrap").arg(&cluster.node(1 - paused).overlay());
    cluster.pause(paused);
    cluster.add_all([third]).await;
    let joined = cluster.node(2).http();
    let is_listed =
        async || joined.get("/nomad/v1/groups").await.ok()["network"].as_str().map(drop);
    eventually("the third group has the network's table", CONVERGE_TIMEOUT, is_listed).await;
    let mut entered = Vec::new();
    for id in (0..3).map(|number| format!("van:{number}")) {
        if try_move(&joined, &id, INSIDE).await.status < 300 {
            move_eventually(&joined, &id, OUTSIDE).await;
            entered.push(id);
        }
    }
    cluster.resume(paused);
    move_eventually(&joined, "van:last", INSIDE).await;
    let events = consume(&joined, 2 * entered.len() + 1).await;
    for id in &entered {
        let own: Vec<_> = events.iter().filter(|it| it["subject"] == **id).cloned().collect();
        assert_eq!(kinds(&own), ["enter moved", "exit moved"]);
    }
}

#[tokio::test]
async fn trigger_that_cannot_load_its_fences_stops_no_move_and_names_the_group() {
    let (mut cluster, groups) = two_groups().await;
    let http = cluster.node(0).http();
    put_site(&http, "site:1", 1.0).await;
    drive(&http, "safe", "van:1", &[OUTSIDE]).await;
    for id in ["site:1", "van:1"] {
        move_home(&http, id, &groups[0]).await;
    }
    cluster.kill_9(1);
    assert_eq!(http.put(TRIGGER, &rule()).await.expect(201).json()["ready"], false);
    cluster.kill_9(0);
    cluster.start([0]).await;
    let http = cluster.node(0).http();
    move_eventually(&http, "van:1", 4.5).await;
    let state = http.get(TRIGGER).await.ok();
    assert_eq!((&state["ready"], &state["missing"]), (&json!(false), &json!([groups[1]])));
}
