//! A member that has missed safe writes does not present its old state as complete.

use serde_json::{Value, json};

use crate::support::{
    cli::nomad,
    cluster::{CONVERGE_TIMEOUT, Cluster, Role},
    http::{Call, Http},
};

fn safe<'a>(http: &'a Http, method: &str, path: &str) -> Call<'a> {
    http.call(method, &format!("/nomad/v1/objects/{path}")).header("nomad-mode", "safe")
}

/// Returns the ids and x coordinates of a fast query; `None` unless it claims to be complete.
async fn complete_result(http: &Http, path: &str) -> Option<Value> {
    let response = http.call("GET", path).header("nomad-mode", "fast").send().await;
    let page = (response.status == 200).then(|| response.json())?;
    let items = page["items"].as_array().unwrap().iter();
    let items = items.map(|item| json!([item["id"], item["position"]["x"]]));
    (page["complete"] == true).then(|| items.collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn returning_member_reports_writes_that_it_missed() {
    let mut cluster = Cluster::new();
    cluster.add_group(Role::SuperPeer, 3).await;
    // A query repairs the objects that it finds, so each check has its own.
    let prefixes = ["nearby", "within", "snapshot"];
    let http = cluster.node(2).http();
    for prefix in prefixes {
        for name in ["deleted", "moved"] {
            let put = safe(&http, "PUT", &format!("{prefix}:{name}"));
            put.header("nomad-position", "1,1").send().await.expect(201);
        }
    }
    cluster.stop(2).await;
    let http = cluster.node(0).http();
    for prefix in prefixes {
        safe(&http, "DELETE", &format!("{prefix}:deleted")).send().await.expect(204);
        let put = safe(&http, "PUT", &format!("{prefix}:moved/position"));
        put.json(&json!({ "x": 3, "y": 1 })).send().await.expect(204);
        let put = safe(&http, "PUT", &format!("{prefix}:created"));
        put.header("nomad-position", "2,1").send().await.expect(201);
    }
    cluster.start([2]).await;

    let http = cluster.node(2).http();
    for (prefix, query) in [("nearby", "x=0&y=1&radius=9"), ("within", "bbox=0,0,9,9")] {
        let path = format!("/nomad/v1/{prefix}?{query}&prefix={prefix}");
        let probe = async || complete_result(&http, &path).await;
        let first = cluster.eventually("a complete result", CONVERGE_TIMEOUT, probe).await;
        let expected =
            json!([[format!("{prefix}:created"), 2.0], [format!("{prefix}:moved"), 3.0]]);
        assert_eq!(first, expected);
    }

    let snapshot = nomad(["snapshot"]).on(cluster.node(2)).ok().await.text();
    let lines = snapshot.lines().filter(|line| line.contains("\"snapshot:"));
    let saved = lines.map(|line| {
        let line: Value = serde_json::from_str(line).unwrap();
        json!([line["object"]["id"], line["object"]["position"]])
    });
    let expected = json!([["snapshot:created", "2,1"], ["snapshot:moved", "3,1"]]);
    assert_eq!(saved.collect::<Value>(), expected);

    // Alone, it cannot know what it has missed.
    cluster.kill_9(0);
    cluster.kill_9(1);
    let path = "/nomad/v1/nearby?x=0&y=1&radius=9&prefix=nearby";
    let partial = async || {
        let page = http.call("GET", path).header("nomad-mode", "fast").send().await.ok();
        (page["complete"] == false).then_some(page)
    };
    let page = cluster.eventually("a partial result", CONVERGE_TIMEOUT, partial).await;
    assert!(page["items"][0].is_object(), "a fast query stays available: {page}");
}
