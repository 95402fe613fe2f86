//! A member that has missed safe writes does not present its old state as complete.

use futures::future::join_all;
use serde_json::{Value, json};

use crate::support::{
    cli::nomad,
    cluster::{CONVERGE_TIMEOUT, Cluster, Role},
    http::{Call, Http},
    json::objects_named,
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
    let path = "/nomad/v1/nearby?x=0&y=1&radius=9&prefix=nearby&partial=allow";
    let partial = async || {
        let page = http.call("GET", path).header("nomad-mode", "fast").send().await.ok();
        (page["complete"] == false).then_some(page)
    };
    let page = cluster.eventually("a partial result", CONVERGE_TIMEOUT, partial).await;
    assert!(page["items"][0].is_object(), "a fast query stays available: {page}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_of_five_on_many_cores_queries_a_cover_and_falls_back_to_all() {
    const OBJECTS: usize = 80;
    const QUERIES: u64 = 40;
    let mut cluster = Cluster::new().env("TOKIO_WORKER_THREADS", 16);
    cluster.add_group(Role::SuperPeer, 5).await;
    let id = |number| format!("o:{number:02}");
    let put = |number| json!({ "put": { "id": id(number), "position": { "x": 1, "y": 1 } } });
    let batch = json!({ "operations": Vec::from_iter((0..OBJECTS).map(put)) });
    let http = cluster.node(0).http();
    let call = http.call("POST", "/nomad/v1/batch").header("nomad-mode", "safe");
    call.json(&batch).send().await.expect(200);
    let actors = nomad(["actors", "--output", "json"]).on(cluster.node(0)).ok().await.json();
    for shard in 0..8 {
        let actor = objects_named(&actors, &format!("replica_writer-{shard}"))[0];
        assert!(actor["handled"].as_u64().unwrap() > 0, "{actor}");
    }

    let path = "/nomad/v1/nearby?x=0&y=1&radius=9";
    let all: Value = (0..OBJECTS).map(|number| json!([id(number), 1.0])).collect();
    let asks_two_members = async || {
        for number in 0..5 {
            nomad(["repair"]).on(cluster.node(number)).run().await;
        }
        let before = http.metric("nomad_link_messages_total").await;
        for _ in 0..QUERIES {
            assert_eq!(complete_result(&http, path).await?, all);
        }
        (http.metric("nomad_link_messages_total").await - before < 3 * QUERIES).then_some(())
    };
    cluster.eventually("queries of a cover", CONVERGE_TIMEOUT, asks_two_members).await;

    // It is in the cover of some of the others.
    cluster.pause(4);
    let clients = [0, 1, 2, 3].map(|number| cluster.node(number).http());
    for result in join_all(clients.iter().map(|http| complete_result(http, path))).await {
        assert_eq!(result.as_ref(), Some(&all));
    }
    cluster.resume(4);
}
