//! The time of a position in responses, and queries by its age.

use serde_json::json;

use super::Client;
use crate::test_backend::NOW;

const NOW_MS: u64 = NOW * 1_000;
const ALL: &str = "/nomad/v1/within?bbox=0,0,9,9";

impl Client {
    async fn report(&self, id: &str, x: f64, age_secs: u64) {
        let call = format!("PUT /nomad/v1/objects/{id}/position?upsert=true");
        let body = json!({ "x": x, "y": 1, "recordedAt": NOW_MS - age_secs * 1_000 });
        assert_eq!(self.send(&call, &[], body.to_string()).await.status, 201);
    }
}

#[tokio::test]
async fn each_form_of_a_position_has_its_recorded_time_which_a_new_value_does_not_change() {
    let client = Client::start().await;
    client.report("a", 1.0, 60).await;
    client.send("PUT /nomad/v1/objects/a", &[], "{}").await;
    let recorded_ms = NOW_MS - 60_000;
    for (path, pointer) in [
        ("/nomad/v1/objects/a/position", "/positionTime"),
        (ALL, "/items/0/positionTime"),
        (&format!("{ALL}&format=geojson"), "/features/0/properties/positionTime"),
    ] {
        assert_eq!(
            client.get(path).await.json().pointer(pointer),
            Some(&json!(recorded_ms)),
            "{path}"
        );
    }
    let object = client.get("/nomad/v1/objects/a").await;
    assert_eq!(object.header("nomad-position-time"), recorded_ms.to_string());
    let batch =
        client.post("/nomad/v1/batch", &json!({ "operations": [{ "get": { "id": "a" } }] })).await;
    assert_eq!(batch.json()["results"][0]["object"]["positionTime"], recorded_ms);

    let position = client.get("/nomad/v1/objects/a/position").await.body;
    let sent_back = client.send("PUT /nomad/v1/objects/a/position", &[], position).await;
    assert_eq!((sent_back.status, sent_back.header("nomad-warning")), (204, ""));
    client.send("DELETE /nomad/v1/objects/a/position", &[], "").await;
    assert_eq!(client.get("/nomad/v1/objects/a").await.header("nomad-position-time"), "");
    client.node.stop().await;
}

#[tokio::test]
async fn member_of_a_value_keeps_the_name_of_the_property() {
    let client = Client::start().await;
    client
        .send("PUT /nomad/v1/objects/a", &[("nomad-position", "1,1")], r#"{"positionTime":"noon"}"#)
        .await;
    let page = client.get(&format!("{ALL}&format=geojson&value=true")).await;
    assert_eq!(page.json()["features"][0]["properties"]["positionTime"], "noon");
    assert_eq!(String::from_utf8_lossy(&page.body).matches("positionTime").count(), 1);
    client.node.stop().await;
}

#[tokio::test]
async fn max_age_applies_before_the_limit_and_across_pages() {
    let client = Client::start().await;
    for (id, x, age_secs) in [("a", 1.0, 61), ("b", 2.0, 60), ("c", 3.0, 900), ("d", 4.0, 5)] {
        client.report(id, x, age_secs).await;
    }
    assert_eq!(client.get(&format!("{ALL}&maxAge=1m&count=true")).await.json()["count"], 2);
    let nearest = "/nomad/v1/nearby?x=0&y=1&limit=1&maxAge=1m";
    let first = client.get(nearest).await;
    assert_eq!(first.ids(), ["b"]);
    client.node.clock.advance_ms(1);
    let cursor = first.json()["next"].as_str().unwrap().to_owned();
    assert_eq!(client.get(&format!("{nearest}&cursor={cursor}")).await.ids(), ["d"]);
    assert_eq!(client.get(nearest).await.ids(), ["d"]);

    client
        .send("PUT /nomad/v1/objects/c/position", &[("nomad-mode", "live")], r#"{"x":3,"y":1}"#)
        .await;
    assert_eq!(client.get(nearest).await.ids(), ["c"]);
    for id in ["a", "d"] {
        client.send(&format!("PUT /nomad/v1/objects/{id}"), &[], r#"{"free":true}"#).await;
    }
    assert_eq!(client.get(&format!("{ALL}&maxAge=1m&where=free%3Dtrue")).await.ids(), ["d"]);
    client.node.stop().await;
}

#[tokio::test]
async fn invalid_max_age_is_named() {
    let client = Client::start().await;
    for age in ["", "0s", "-5s", "soon"] {
        client.get(&format!("{ALL}&maxAge={age}")).await.assert_problem(
            400,
            "maxAge",
            &format!("{age:?}"),
        );
    }
    client
        .get("/nomad/v1/intersects?x=1&y=1&maxAge=1m")
        .await
        .assert_problem(400, "query", "maxAge");
    client.node.stop().await;
}
