//! `nomad history`, its exports, and history in snapshots.

use serde_json::{Value, json};

use crate::support::{
    RESPONSE_TIMEOUT, assert_mentions,
    cli::nomad,
    cluster::{Cluster, Role},
    eventually,
    node::Node,
    unix_now,
};

const RECORD: [&str; 7] =
    ["history", "record", "fleet", "--subjects", "van:", "--retention", "40d"];

/// Sends reports ten seconds apart.
async fn drive(node: &Node, id: &str, first_ms: i64, count: i64) {
    let report = |n| json!({ "id": id, "x": n as f64 / 8.0, "y": 2.5, "z": 9, "recordedAt": first_ms + 10_000 * n });
    let http = node.http();
    let call = http.call("POST", "/nomad/v1/positions?upsert=true").header("nomad-mode", "safe");
    call.json(&(0..count).map(report).collect()).send().await.ok();
}

async fn show(node: &Node, id: &str, format: &str) -> String {
    nomad(["history", "show", id, "--from", "40d", "--output", format]).on(node).ok().await.text()
}

async fn await_waiting(node: &Node, count: u64) {
    let is_reached = async || {
        (node.http().get("/nomad/v1/history/rules/fleet").await.ok()["waiting"] == count)
            .then_some(())
    };
    eventually("the number of waiting positions", RESPONSE_TIMEOUT, is_reached).await;
}

/// Waits until all of an object's positions are in segments.
async fn await_segments(node: &Node, id: &str) {
    let path = format!("/nomad/v1/backup/pending/{id}");
    let is_flushed =
        async || (node.http().get(&path).await.ok()["items"] == json!([])).then_some(());
    eventually("the list is flushed", RESPONSE_TIMEOUT, is_flushed).await;
}

fn days_ago_ms(days: i64) -> i64 {
    (unix_now() - days * 86_400) * 1_000 + 250
}

#[tokio::test]
async fn track_is_printed_exported_and_erased() {
    let node = Node::builder().env("NODE_WORLD_KIND", "earth").started().await;
    let id = "van:<a & \"b\">,";
    assert_mentions(
        &nomad(["history", "show", id]).on(&node).fails(3).await,
        "nomad history record",
    );
    assert_mentions(&nomad(RECORD).on(&node).ok().await.text(), "records van:* for 40d");
    let recent_ms = days_ago_ms(2);
    drive(&node, id, recent_ms, 2).await;
    drive(&node, id, days_ago_ms(39), 1).await;

    let at = (recent_ms + 19_000).to_string();
    let found = nomad(["history", "show", id, "--at", &at]).on(&node).ok().await.text();
    assert!(found.ends_with(".250Z  0.125,2.5,9\n") && found.lines().count() == 1, "{found}");
    let csv = show(&node, id, "csv").await;
    assert!(
        csv.starts_with("id,time,lon,lat,z,detail,\"accuracy\"\r\n\"van:<a & \"\"b\"\">,\",20")
            && csv.lines().count() == 4,
        "{csv}"
    );
    let gpx = show(&node, id, "gpx").await;
    assert_mentions(&gpx, "<name>van:&lt;a &amp; \"b\"&gt;,</name>");
    assert_mentions(&gpx, r#"<trkpt lat="2.5" lon="0.125"><ele>9</ele><time>"#);
    let feature: Value = serde_json::from_str(&show(&node, id, "geojson").await).unwrap();
    assert_eq!(
        feature["geometry"]["coordinates"],
        json!([[0.0, 2.5, 9.0], [0.0, 2.5, 9.0], [0.125, 2.5, 9.0]])
    );
    assert_eq!(feature["properties"]["times"][1], recent_ms);

    assert_mentions(&nomad(["history", "erase", id]).on(&node).fails(2).await, "--all");
    assert_eq!(
        nomad(["history", "erase", id, "--all"]).on(&node).ok().await.text(),
        "erased 3 positions\n"
    );
    assert_eq!(show(&node, id, "json").await, "");
    assert_mentions(&nomad(["history", "rules"]).on(&node).ok().await.text(), "LAG\nfleet  van:");
    nomad(["history", "stop", "fleet"]).on(&node).ok().await;
    assert_mentions(&nomad(["history", "rules"]).on(&node).ok().await.text(), "no history rules");
}

#[tokio::test]
async fn time_in_another_unit_fails_an_erasure_and_gives_a_read_a_warning() {
    let node = Node::builder().started().await;
    nomad(RECORD).on(&node).ok().await;
    drive(&node, "van:1", days_ago_ms(1), 2).await;
    let seconds = unix_now().to_string();
    for time in [seconds.as_str(), "20270102", "30"] {
        let refusal = nomad(["history", "erase", "van:1", "--from", time]).on(&node).fails(1).await;
        assert_mentions(&refusal, &format!("from is {time},"));
        for field in ["from", "to", "at"] {
            let flag = format!("--{field}");
            let read = nomad(["history", "show", "van:1", &flag, time]).on(&node).ok().await;
            assert_mentions(&read.combined_output(), &format!("warning: {field} is {time},"));
        }
    }
    assert_eq!(show(&node, "van:1", "json").await.lines().count(), 2);
}

#[tokio::test]
async fn partial_read_of_a_healthy_node_has_the_whole_track() {
    let node = Node::builder().started().await;
    nomad(RECORD).on(&node).ok().await;
    drive(&node, "van:1", days_ago_ms(1), 2).await;
    let command = ["history", "show", "van:1", "--from", "2d", "--partial", "allow"];
    let read = nomad(command).on(&node).ok().await;
    assert_eq!(read.text().lines().count(), 2);
    assert!(!read.combined_output().contains("warning"), "{}", read.combined_output());
}

#[tokio::test]
async fn restore_has_the_rule_the_segments_and_the_pending_positions() {
    let from = Node::builder().started().await;
    nomad(RECORD).on(&from).ok().await;
    let start_ms = days_ago_ms(1);
    drive(&from, "van:1", start_ms, 40).await;
    drive(&from, "van:gone", start_ms, 2).await;
    from.http().delete("/nomad/v1/objects/van:gone").await.expect(204);
    let is_flushed = async || {
        from.http()
            .get("/metrics")
            .await
            .text()
            .contains("nomad_history_flushes_total{rule=\"fleet\"} 2")
            .then_some(())
    };
    eventually("both lists are flushed", RESPONSE_TIMEOUT, is_flushed).await;
    drive(&from, "van:1", start_ms + 5_000, 3).await;
    await_waiting(&from, 3).await;
    let saved = nomad(["snapshot"]).on(&from).ok().await.stdout;

    let to = Node::builder().started().await;
    let restore = async |flags: &[&str]| {
        nomad(["restore"].iter().chain(flags).copied())
            .on(&to)
            .stdin(saved.clone())
            .ok()
            .await
            .combined_output()
    };
    assert_mentions(&restore(&["--prefix", "van:gone"]).await, "they need a history rule");
    assert_mentions(&restore(&[]).await, "segments of history merged");
    for (id, count) in [("van:1", 43), ("van:gone", 2)] {
        let track = show(&to, id, "json").await;
        assert_eq!(track.lines().count(), count);
        assert_eq!(track, show(&from, id, "json").await);
    }

    nomad(["history", "erase", "van:gone", "--all"]).on(&to).ok().await;
    drive(&to, "van:1", start_ms + 7_000, 1).await;
    restore(&[]).await;
    assert_eq!(show(&to, "van:gone", "json").await, "");
    assert_eq!(show(&to, "van:1", "json").await.lines().count(), 44);
}

#[tokio::test]
async fn metrics_count_the_positions_that_wait_or_are_dropped() {
    let node = Node::builder().started().await;
    nomad(RECORD).on(&node).ok().await;
    let too_long = format!("{:x<1006}", "van:");
    drive(&node, &too_long, days_ago_ms(1), 2).await;
    drive(&node, "van:1", days_ago_ms(1), 3).await;
    let http = node.http();
    let is_counted = async || {
        http.get("/metrics")
            .await
            .text()
            .contains(r#"nomad_history_waiting{rule="fleet"} 3"#)
            .then_some(())
    };
    eventually("the waiting positions are counted", RESPONSE_TIMEOUT, is_counted).await;
    assert_eq!(http.metric("nomad_history_dropped_total").await, 2);
    let refusal = http.get(&format!("/nomad/v1/history?id={too_long}")).await;
    assert_mentions(&refusal.problem(400, "INVALID_ARGUMENT"), "its positions are skipped");
}

#[tokio::test]
async fn listings_and_exports_leave_out_segments_on_request() {
    let node = Node::builder().started().await;
    nomad(RECORD).on(&node).ok().await;
    nomad(["put", "depot", "1"]).on(&node).ok().await;
    drive(&node, "van:1", days_ago_ms(1), 32).await;
    await_segments(&node, "van:1").await;
    for command in ["list", "export"] {
        let all = nomad([command]).on(&node).ok().await;
        assert_mentions(&all.text(), "history:van:1/");
        assert_mentions(&all.combined_output(), "--no-history");
        let own = nomad([command, "--no-history"]).on(&node).ok().await.combined_output();
        assert!(
            own.contains("depot") && own.contains("van:1") && !own.contains("history"),
            "{own}"
        );
    }
    assert_eq!(nomad(["list", "--no-history", "--count"]).on(&node).ok().await.text(), "2\n");
}

#[tokio::test]
async fn status_of_every_member_counts_the_segments() {
    let mut cluster = Cluster::new();
    cluster.add_group(Role::SuperPeer, 3).await;
    let node = cluster.node(0);
    nomad(RECORD).on(node).ok().await;
    let hour_ms = days_ago_ms(1) / 3_600_000 * 3_600_000;
    drive(node, "van:1", hour_ms, 32).await;
    await_segments(node, "van:1").await;
    for number in cluster.running() {
        let is_counted = async || {
            let status = nomad(["status"]).on(cluster.node(number)).ok().await.text();
            status.contains("the group has 1 segment and 1 other object").then_some(())
        };
        eventually("the segment is counted", RESPONSE_TIMEOUT, is_counted).await;
    }
}

#[tokio::test]
async fn chain_restores_late_reports_and_erasures_of_old_hours_and_no_deleted_object() {
    let from = Node::builder().env("LIMITS_PAGESIZE", "2").started().await;
    let dir = tempfile::tempdir().unwrap();
    let chain = dir.path().to_str().unwrap();
    let save =
        async || nomad(["snapshot", "--chain", chain]).on(&from).ok().await.combined_output();
    nomad(RECORD).on(&from).ok().await;
    let hour_ms = days_ago_ms(20) / 3_600_000 * 3_600_000;
    let vans = ["van:deleted", "van:erased", "van:late", "van:same"];
    for id in vans {
        drive(&from, id, hour_ms + 1_000_000, 32).await;
        await_segments(&from, id).await;
    }
    assert_mentions(&save().await, "001: 4 segments saved");

    drive(&from, "van:late", hour_ms, 32).await;
    await_segments(&from, "van:late").await;
    drive(&from, "van:same", days_ago_ms(1), 3).await;
    nomad(["history", "erase", "van:erased", "--from", "21d", "--to", "19d"]).on(&from).ok().await;
    let listed = from.http().get("/nomad/v1/objects?prefix=history:van:deleted").await.ok();
    for id in [listed["items"][0]["id"].as_str().unwrap(), "van:deleted"] {
        let path = format!("/nomad/v1/objects/{}", id.replace('/', "%2F"));
        from.http().call("DELETE", &path).header("nomad-mode", "safe").send().await.expect(204);
    }
    assert_mentions(&save().await, "002: 2 segments saved, 1 unchanged, 1 deleted");

    let to = Node::builder().started().await;
    let part = std::fs::read(dir.path().join("002/objects.snapshot.gz")).unwrap();
    assert_mentions(&nomad(["restore"]).on(&to).stdin(part).fails(1).await, "--chain");
    nomad(["restore", "--chain", chain]).on(&to).ok().await;
    for (id, count) in vans.into_iter().zip([0, 0, 64, 35]) {
        let track = show(&to, id, "json").await;
        assert_eq!(track.lines().count(), count, "{id}");
        assert_eq!(track, show(&from, id, "json").await);
    }
    to.http().get("/nomad/v1/objects/van:deleted").await.expect(404);

    nomad(["restore", "--chain", chain, "--up-to", "1"]).on(&to).ok().await;
    assert_eq!(show(&to, "van:deleted", "json").await.lines().count(), 32);
    assert_eq!(show(&to, "van:erased", "json").await, "");
}

#[tokio::test]
async fn fields_of_each_report_are_shown_in_every_format_and_restored() {
    let node = Node::builder().started().await;
    let record = |fields| RECORD.into_iter().chain(["--fields", fields]);
    assert_mentions(&nomad(record("speed,x")).on(&node).fails(1).await, "fields has \"x\"");
    assert_mentions(&nomad(record("speed,on")).on(&node).ok().await.text(), "with on, speed");
    let time_ms = days_ago_ms(1);
    let report = |time_ms, patch| json!({ "id": "van:1", "x": 1, "y": 2, "recordedAt": time_ms, "patch": patch });
    // The second report is late, so its patch is not applied.
    let reports = json!([
        report(time_ms, json!({ "speed": 13.25, "on": true, "driver": 7 })),
        report(time_ms - 10_000, json!({ "speed": 4, "on": ["yes"] })),
    ]);
    let http = node.http();
    let call = http.call("POST", "/nomad/v1/positions?upsert=true").header("nomad-mode", "safe");
    call.json(&reports).send().await.ok();

    let text = show(&node, "van:1", "text").await;
    assert!(
        text.contains("1,2  speed=4\n") && text.ends_with("1,2  on=true  speed=13.25\n"),
        "{text}"
    );
    let csv = show(&node, "van:1", "csv").await;
    assert!(
        csv.starts_with("id,time,x,y,z,detail,\"on\",\"speed\"\r\n")
            && csv.contains(",1,2,,,,4\r\n"),
        "{csv}"
    );
    let feature: Value = serde_json::from_str(&show(&node, "van:1", "geojson").await).unwrap();
    assert_eq!(
        feature["properties"]["fields"],
        json!({ "on": [null, true], "speed": [4.0, 13.25] })
    );

    let saved = nomad(["snapshot"]).on(&node).ok().await.stdout;
    let restored = Node::builder().started().await;
    nomad(["restore"]).on(&restored).stdin(saved).ok().await;
    assert_eq!(show(&restored, "van:1", "csv").await, csv);
}

#[tokio::test]
async fn purge_removes_the_hidden_positions_and_retains_the_others() {
    let node = Node::builder().started().await;
    nomad(RECORD).on(&node).ok().await;
    drive(&node, "van:1", days_ago_ms(30), 32).await;
    await_segments(&node, "van:1").await;
    drive(&node, "van:1", days_ago_ms(1), 3).await;
    nomad(RECORD[..6].iter().copied().chain(["7d"])).on(&node).ok().await;

    let purged = nomad(["history", "purge"]).on(&node).ok().await.text();
    assert_mentions(&purged, "removed 32 hidden positions; all nodes have rewritten");
    nomad(RECORD).on(&node).ok().await;
    assert_eq!(show(&node, "van:1", "text").await.lines().count(), 3);
}
