//! `nomad forget`, and its REST call.

use std::time::Duration;

use serde_json::{Value, json};

use super::fixture::{
    ERASED, KEPT, RETENTION, SECOND, TRACK_LEN, Van, recording_network, set_retention,
};
use crate::{
    network::{
        fixture::{Network, item_ids, sorted},
        homes::{get, object_path, put},
    },
    support::{
        RESPONSE_TIMEOUT, assert_mentions,
        cli::nomad,
        cluster::{CONVERGE_TIMEOUT, Cluster, Role, wait_for_log},
        eventually,
        http::{Http, HttpResponse, segment},
        node::Node,
        secure::SecureNetwork,
        skip_long, within,
    },
};

const TRIGGER: &str = "/nomad/v1/triggers/visits";
const GIVE_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// Creates a trigger whose events carry the driver's name. Its fence contains all positions.
async fn create_trigger(http: &Http) {
    let ring = [[0.5, 4.0], [2.0, 4.0], [2.0, 6.0], [0.5, 6.0], [0.5, 4.0]];
    let fence = json!({ "type": "Polygon", "coordinates": [ring] });
    put(http, "site:1", fence.to_string(), "safe", &[]).await.expect(201);
    let rule = json!({ "subjects": "van:", "fences": "site:", "fields": ["driver"] });
    http.put(TRIGGER, &rule).await.expect(201);
    let is_ready = async || {
        let trigger = http.get(TRIGGER).await.ok();
        (trigger["ready"] == true && trigger["fenceCount"] == 1).then_some(())
    };
    eventually("the trigger is ready", RESPONSE_TIMEOUT, is_ready).await;
}

/// Polls until a complete page has an event of this van with its driver's name. Returns the events
/// of all pages, which stay available.
async fn events_until(http: &Http, van: Van) -> Vec<Value> {
    let mut events = Vec::new();
    let is_of_van = |it: &Value| it["subject"] == van.id && it["fields"]["driver"] == van.driver;
    eventually(&format!("an event of {}", van.id), RESPONSE_TIMEOUT, async || {
        let page = http.get(&format!("{TRIGGER}/events?waitMs=500&leaseMs=0")).await.ok();
        let delivered = page["events"].as_array().unwrap();
        events.extend_from_slice(delivered);
        (page["complete"] == true && delivered.iter().any(is_of_van)).then_some(())
    })
    .await;
    events
}

fn forget_path(id: &str) -> String {
    format!("/nomad/v1/forget?id={}", segment(id))
}

async fn post_forget(http: &Http, id: &str) -> HttpResponse {
    http.call("POST", &forget_path(id)).send().await
}

/// Asserts that a node serves neither the van, nor its history, nor its events. An event of
/// [`KEPT`] must be waiting.
async fn assert_forgotten(node: &Node, van: Van) {
    let http = node.http();
    for mode in ["safe", "fast"] {
        get(&http, van.id, mode).await.expect(404);
    }
    assert_eq!(van.track_len(node).await, 0);
    let events = events_until(&http, KEPT).await;
    assert!(events.iter().all(|event| event["subject"] != van.id), "{events:?}");
    let recent = http.get(&format!("{TRIGGER}/recent")).await.ok().to_string();
    assert!(!recent.contains(van.driver), "{recent}");
}

/// The command forgets a van that exists. The REST call forgets one that was erased and deleted,
/// but whose events still wait.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_forget_in_three_groups_leaves_no_event_and_no_mark_in_any_file() {
    if skip_long() {
        return;
    }
    let network = recording_network(Cluster::new(), 3).await;
    let cluster = &network.cluster;
    let http = network.http(0);
    create_trigger(&http).await;
    let existing = ERASED.drive(&http).await + ERASED.name();
    let deleted = SECOND.drive(&network.http(1)).await + SECOND.name();
    let kept = KEPT.drive(&http).await + KEPT.name();
    for (van, marks) in [(ERASED, &existing), (SECOND, &deleted), (KEPT, &kept)] {
        marks.wait_until_on_every_disk(cluster).await;
        events_until(&http, van).await;
    }
    let kept_before = get(&http, KEPT.id, "safe").await.expect(200);
    SECOND.erase_history(network.node(1)).await;
    let delete = http.call("DELETE", &object_path(SECOND.id)).header("nomad-mode", "safe");
    delete.send().await.expect(204);

    nomad(["forget", ERASED.id]).on(network.node(2)).ok().await;
    existing.assert_on_no_disk(cluster);
    for group in 0..3 {
        assert_forgotten(network.node(group), ERASED).await;
    }

    events_until(&http, SECOND).await;
    let mut path = forget_path(SECOND.id);
    let is_complete = async || {
        let progress = http.call("POST", &path).send().await.ok();
        let Some(next) = progress["next"].as_str() else { return Some(()) };
        path = format!("{}&cursor={}", forget_path(SECOND.id), segment(next));
        None
    };
    eventually("the call is complete", RESPONSE_TIMEOUT, is_complete).await;
    deleted.assert_on_no_disk(cluster);
    for group in 0..3 {
        assert_forgotten(network.node(group), SECOND).await;
    }

    let kept_after = get(&http, KEPT.id, "safe").await.expect(200);
    assert_eq!(kept_after.header("etag"), kept_before.header("etag"));
    assert_eq!(kept_after.body, kept_before.body);
    assert_eq!(KEPT.track_len(network.node(0)).await, TRACK_LEN);
    kept.assert_on_every_disk(cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_forget_names_a_stopped_holder_and_succeeds_once_that_is_back() {
    if skip_long() {
        return;
    }
    let mut network = recording_network(Cluster::new(), 3).await;
    let [root, home, holder] = network.root_first().await;
    let http = network.http(root);
    create_trigger(&http).await;
    let marks = ERASED.drive(&network.http(home)).await + ERASED.name();
    KEPT.drive_briefly(&network.http(home)).await;
    marks.wait_until_on_every_disk(&network.cluster).await;
    network.cluster.stop(holder).await;

    let mut command =
        nomad(["forget", ERASED.id, "--wait", "3s"]).on(network.node(root)).into_command();
    let output = within("nomad forget", GIVE_UP_TIMEOUT, command.output()).await.unwrap();
    let message = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.code().is_some_and(|code| code != 0), "{message}");
    let names = [network.name(holder), network.cluster.id(holder)];
    assert!(names.iter().any(|name| message.contains(name)), "none of {names:?} in: {message}");
    let response = post_forget(&http, ERASED.id).await;
    assert!(response.status != 200 || response.json()["complete"] == false, "{}", response.text());

    network.restart(&[holder]).await;
    network.wait_until_settled(0..3).await;
    nomad(["forget", ERASED.id]).on(network.node(root)).ok().await;
    marks.assert_on_no_disk(&network.cluster);
    assert_forgotten(network.node(holder), ERASED).await;
}

/// The sorted ids of the entries in the lost-and-found of all groups.
async fn lost_ids(network: &Network) -> Vec<String> {
    let mut ids = Vec::new();
    for group in 0..network.groups.len() {
        ids.extend(item_ids(&network.http(group).get("/nomad/v1/lost").await.ok()));
    }
    sorted(ids)
}

/// Two networks create the same ids and then meet, so one value of each id loses.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_forget_removes_the_lost_and_found_entries_of_its_object_alone() {
    if skip_long() {
        return;
    }
    let mut network = Network::start(&[1], 1).await;
    network.add_group(1, []).await;
    for (group, driver) in [ERASED.driver, SECOND.driver].into_iter().enumerate() {
        let http = network.http(group);
        put(&http, ERASED.id, driver, "safe", &[]).await.expect(201);
        put(&http, KEPT.id, format!("{} {group}", KEPT.driver), "safe", &[]).await.expect(201);
    }
    network.add_group(1, [0, 1]).await;
    network.wait_until_settled(0..3).await;
    let have_lost = async || (lost_ids(&network).await == [ERASED.id, KEPT.id]).then_some(());
    eventually("both losers are in the lost-and-found", CONVERGE_TIMEOUT, have_lost).await;
    let names = [ERASED.name(), SECOND.name()];
    names.iter().for_each(|name| name.assert_on_some_disk(&network.cluster));

    nomad(["forget", ERASED.id]).on(network.node(2)).ok().await;

    assert_eq!(lost_ids(&network).await, [KEPT.id]);
    names.iter().for_each(|name| name.assert_on_no_disk(&network.cluster));
}

/// Returns a node's audit lines, except those of repairs. The line of a repair shows that all
/// earlier lines have been read.
async fn audit_lines(node: &Node) -> Vec<Value> {
    let repair = node.http().call("POST", "/nomad/v1/repair").send().await;
    let is_audit = |line: &Value| line["target"] == "nomad::audit";
    let is_last = |line: &Value| is_audit(line) && line["request"] == repair.request_id();
    wait_for_log(node, "of the repair", is_last).await;
    let lines = node.output().json_lines().into_iter();
    lines.filter(|line| is_audit(line) && line["call"] != "POST /nomad/v1/repair").collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forget_can_be_repeated_and_each_command_leaves_one_audit_line() {
    let security = SecureNetwork::new();
    let mut cluster = Cluster::new().secure(&security, "enforced");
    cluster.add(Role::SuperPeer).await;
    set_retention(&cluster, RETENTION).await;
    let node = cluster.node(0);
    let marks = ERASED.drive(&node.http()).await + ERASED.name();
    marks.wait_until_on_every_disk(&cluster).await;

    for id in [ERASED.id, ERASED.id, "van:absent"] {
        let earlier = audit_lines(node).await.len();
        nomad(["forget", id]).on(node).ok().await;
        let lines = audit_lines(node).await.split_off(earlier);
        assert_eq!(lines.len(), 1, "{lines:#?}");
        assert_eq!(lines[0]["subject"], "admin");
        // The line may have the colon in percent-encoding.
        assert_mentions(&lines[0].to_string(), id.trim_start_matches("van:"));
        marks.assert_on_no_disk(&cluster);
    }

    let reader = node.http_as(&security.credentials("reader", &["read:*"]));
    post_forget(&reader, ERASED.id).await.problem(403, "PERMISSION_DENIED");
}
