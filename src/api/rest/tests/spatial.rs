//! Tests of positions, moves and spatial queries.

use serde_json::json;

use super::{Client, time_of};

#[tokio::test]
async fn move_preserves_value_and_version() {
    let client = Client::start().await;
    let at = [("nomad-position", "0.25,0.5"), ("nomad-position-detail", "bm9ydGg=")];
    let put = client.send("PUT /nomad/v1/objects/ada", &at, "x").await;
    let etag = put.header("etag").to_owned();
    let got = client.get("/nomad/v1/objects/ada").await;
    assert_eq!((got.header("nomad-position"), got.header("etag")), ("0.25,0.5", &*etag));
    assert_eq!(got.header("nomad-position-detail"), "bm9ydGg=");
    let first = got.header("nomad-position-version").to_owned();

    let body = json!({ "x": 0.75, "y": 0.5, "z": 3 }).to_string();
    let moved = client.send("PUT /nomad/v1/objects/ada/position", &[], body).await;
    assert_eq!(moved.status, 204, "{:?}", moved.body);
    assert!(*moved.header("nomad-position-version") > *first);
    let position = client.get("/nomad/v1/objects/ada/position").await.json();
    let version = position["positionVersion"].clone();
    assert_eq!(
        position,
        json!({ "x": 0.75, "y": 0.5, "z": 3.0, "positionVersion": version, "positionTime": time_of(version.as_str().unwrap()) })
    );
    let got = client.get("/nomad/v1/objects/ada").await;
    assert_eq!((got.header("nomad-position"), got.header("etag")), ("0.75,0.5,3", &*etag));
    // Writing the value preserves the position.
    let only = [("if-match", &*etag)];
    assert_eq!(client.send("PUT /nomad/v1/objects/ada", &only, "y").await.status, 204);
    assert_eq!(client.get("/nomad/v1/objects/ada").await.header("nomad-position"), "0.75,0.5,3");
    let object = client.get("/nomad/storage/get/ada").await.json();
    assert_eq!(object["position"], json!({ "x": 0.75, "y": 0.5, "z": 3.0 }));

    assert_eq!(client.send("DELETE /nomad/v1/objects/ada/position", &[], "").await.status, 204);
    assert_eq!(client.get("/nomad/v1/objects/ada/position").await.status, 404);
    assert_eq!(client.get("/nomad/v1/objects/ada").await.status, 200);
    client.node.stop().await;
}

#[tokio::test]
async fn invalid_position_is_rejected_without_changes() {
    let client = Client::start().await;
    client.send("PUT /nomad/v1/objects/ada", &[("nomad-position", "0.5,0.5")], "x").await;
    for (position, named) in [
        ("0.5", "two numbers"),
        ("NaN,0", "NaN"),
        ("2000000000,0", "world"),
        ("-1,0", "(-1, 0)"),
        ("0,0,inf", "height"),
    ] {
        let put =
            client.send("PUT /nomad/v1/objects/b", &[("nomad-position", position)], "x").await;
        put.assert_problem(400, "position", named);
    }
    assert_eq!(client.get("/nomad/v1/objects/b").await.status, 404);
    for (body, field, named) in [
        (r#"{"x":0.5}"#, "y", "missing"),
        (r#"{"x":"a","y":0}"#, "x", "number"),
        (r#"{"x":-1,"y":0}"#, "position", "world"),
        (&format!(r#"{{"x":0,"y":0,"detail":"{}"}}"#, "AAAA".repeat(30)), "position", "64"),
    ] {
        let put = client.send("PUT /nomad/v1/objects/ada/position", &[], body.to_owned()).await;
        put.assert_problem(400, field, named);
    }
    assert_eq!(client.get("/nomad/v1/objects/ada").await.header("nomad-position"), "0.5,0.5");
    let nobody =
        client.send("PUT /nomad/v1/objects/nobody/position", &[], r#"{"x":0,"y":0}"#).await;
    assert_eq!(nobody.problem().0, 404);
    client.node.stop().await;
}

#[tokio::test]
async fn bulk_move_returns_one_result_each() {
    let client = Client::start().await;
    client.send("PUT /nomad/v1/objects/ada", &[], "x").await;
    let moves =
        r#"[{"id":"ada","x":0.1,"y":0.2},{"id":"nobody","x":0,"y":0},{"id":"ada","x":-1,"y":0}]"#;
    let moved = client.send("POST /nomad/v1/positions", &[], moves).await.json();
    let results = moved["results"].as_array().unwrap();
    let statuses: Vec<_> = results.iter().map(|result| result["status"].clone()).collect();
    assert_eq!(statuses, [204, 404, 400], "{moved}");
    assert_eq!(client.get("/nomad/v1/objects/ada").await.header("nomad-position"), "0.1,0.2");
    let lines = "{\"id\":\"ada\",\"x\":0.3,\"y\":0.2}\n";
    let kind = [("content-type", "application/x-ndjson")];
    let moved = client.send("POST /nomad/v1/positions", &kind, lines).await;
    assert_eq!((moved.status, moved.json()["status"].clone()), (200, json!(204)));
    for body in ["[]", "{}", ""] {
        assert_eq!(
            client.send("POST /nomad/v1/positions", &[], body).await.problem().0,
            400,
            "{body}"
        );
    }
    client.node.stop().await;
}

#[tokio::test]
async fn nearby_sorts_by_distance_and_paginates() {
    let client = Client::start().await;
    for (id, at) in [("a", "1,1"), ("b", "2,1"), ("c", "0,1"), ("far", "9,9"), ("bird", "1,1,30")] {
        client.send(&format!("PUT /nomad/v1/objects/{id}"), &[("nomad-position", at)], id).await;
    }
    client.send("PUT /nomad/v1/objects/nowhere", &[], "x").await;
    let ids = |page: &serde_json::Value| -> Vec<String> {
        let items = page["items"].as_array().unwrap();
        items.iter().map(|item| item["id"].as_str().unwrap().to_owned()).collect()
    };
    let near = client.get("/nomad/v1/nearby?x=1&y=1&radius=1").await;
    let page = near.json();
    assert_eq!(
        (near.header("nomad-complete"), ids(&page)),
        ("true", vec!["a".into(), "bird".into(), "b".into(), "c".into()])
    );
    assert_eq!((&page["next"], &page["items"][2]["distance"]), (&json!(null), &json!(1.0)));
    assert_eq!(page["groups"][0]["state"], "answered");
    // Pagination.
    let (mut found, mut cursor) = (Vec::new(), String::new());
    loop {
        let page =
            client.get(&format!("/nomad/v1/nearby?x=1&y=1&limit=2&cursor={cursor}")).await.json();
        found.extend(ids(&page));
        let Some(next) = page["next"].as_str() else { break };
        cursor = next.to_owned();
    }
    assert_eq!(found, ["a", "bird", "b", "c", "far"]);
    let high = client.get("/nomad/v1/nearby?x=1&y=1&limit=9&minZ=5&value=true").await.json();
    assert_eq!((ids(&high), &high["items"][0]["value"]), (vec!["bird".into()], &json!("YmlyZA==")));

    assert_eq!(ids(&client.get("/nomad/v1/within?bbox=0,0,1,1").await.json()), ["a", "bird", "c"]);
    let corner = r#"{"polygon":[[0,0],[3,0],[0,3]]}"#;
    let within = client.send("POST /nomad/v1/within?prefix=b", &[], corner).await;
    assert_eq!(ids(&within.json()), ["b", "bird"]);
    // Queries reflect the client's own moves and deletes.
    client.send("PUT /nomad/v1/objects/far/position", &[], r#"{"x":1,"y":1}"#).await;
    client.send("DELETE /nomad/v1/objects/a", &[], "").await;
    let near = client.get("/nomad/v1/nearby?x=1&y=1&radius=0").await.json();
    assert_eq!(ids(&near), ["bird", "far"]);
    client.node.stop().await;
}

#[tokio::test]
async fn invalid_spatial_query_is_rejected_with_field() {
    let client = Client::start().await;
    client.send("PUT /nomad/v1/objects/a", &[("nomad-position", "1,1")], "x").await;
    client.send("PUT /nomad/v1/objects/b", &[("nomad-position", "1,2")], "x").await;
    let page = client.get("/nomad/v1/nearby?x=1&y=1&limit=1").await.json();
    let cursor = page["next"].as_str().unwrap();
    let other = format!("x=1&y=2&limit=1&cursor={cursor}");
    for (query, field) in [
        ("x=1", "y"),
        ("x=NaN&y=1&limit=1", "x"),
        ("x=1&y=inf&limit=1", "y"),
        ("x=11&y=1&limit=1", "position"),
        ("x=1&y=1", "radius"),
        ("x=1&y=1&radius=-1", "area"),
        ("x=1&y=1&limit=0", "limit"),
        ("x=1&y=1&limit=1001", "limit"),
        ("x=1&y=1&limit=1&partial=perhaps", "partial"),
        ("x=1&y=1&limit=1&cursor=abc", "cursor"),
        (&other, "cursor"),
    ] {
        let refused = client.get(&format!("/nomad/v1/nearby?{query}")).await.problem();
        assert_eq!((refused.0, &*refused.1), (400, field), "{query}: {}", refused.2);
    }
    let many = format!("{:?}", (0..1_001).map(|n| [n, n * n]).collect::<Vec<_>>());
    for (area, named) in [
        ("{}", "exactly one area"),
        (r#"{"polygon":[[0,0],[2,2],[2,0],[0,2]]}"#, "crosses"),
        (&format!("{{\"polygon\":{many}}}"), "1001"),
        (r#"{"bbox":[1,1,0,0]}"#, "no inside"),
        (r#"{"circle":{"x":0,"y":0,"radius":-1}}"#, "radius"),
    ] {
        let (status, _, detail) =
            client.send("POST /nomad/v1/within", &[], area.to_owned()).await.problem();
        assert_eq!(status, 400, "{area}");
        assert!(detail.contains(named), "{detail}");
    }
    assert_eq!(client.get("/nomad/v1/within?bbox=1,2,3").await.problem().1, "bbox");
    client.node.stop().await;
}
