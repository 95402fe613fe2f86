//! Tests of the condition `near`, of moves in transactions, and of `clamp`.

use serde_json::{Value, json};

use super::{Client, TestResponse};

const ITEM: &str = "/nomad/v1/objects/item";

async fn with_ada() -> Client {
    let client = Client::start().await;
    client.put_at(&[("ada", "1,1")]).await;
    client.send(&format!("PUT {ITEM}"), &[("nomad-position", "3,1")], "{}").await;
    client
}

async fn transaction(client: &Client, operations: Value) -> TestResponse {
    client.post("/nomad/v1/transaction", &json!({ "operations": operations })).await
}

async fn move_live(client: &Client, id: &str, x: f64) {
    let (call, body) = (format!("PUT /nomad/v1/objects/{id}/position"), json!({ "x": x, "y": 1 }));
    assert_eq!(client.send(&call, &[("nomad-mode", "live")], body.to_string()).await.status, 204);
}

#[tokio::test]
async fn write_applies_only_near_its_anchor() {
    for [method, end, body] in super::value_conditions::WRITES {
        let client = with_ada().await;
        let headers = [("nomad-ttl", "60")];
        let write = async |query: &str| {
            client.send(&format!("{method} {ITEM}{end}?{query}"), &headers, body).await
        };
        let version = client.get(ITEM).await.header("etag").to_owned();
        for (query, status, text) in [
            ("near=ada&nearDistance=1.9", 412, "more than 1.9 from \"ada\""),
            ("nearPoint=9,9&nearDistance=2", 412, "more than 2 from 9,9"),
            ("near=nobody&nearDistance=9", 412, "\"nobody\" has no position"),
            ("near=ada&nearDistance=2&if=a=1", 412, "does not match"),
            ("near=ada", 400, "give nearDistance"),
            ("nearDistance=2", 400, "give nearDistance"),
            ("near=ada&nearPoint=1,1&nearDistance=2", 400, "one of near and nearPoint"),
            ("near=ada&nearDistance=-1", 400, "is -1"),
            ("nearPoint=1&nearDistance=2", 400, "nearPoint is invalid"),
        ] {
            let (found, _, detail) = write(query).await.problem();
            assert!(
                found == status && detail.contains(text),
                "{method} {end}?{query}: {found} {detail}"
            );
        }
        assert_eq!(client.get(ITEM).await.header("etag"), version);
        let written = write("near=ada&nearDistance=2").await;
        assert!(written.status < 300, "{method} {end}: {:?}", written.body);
        assert_eq!(written.header("nomad-durability"), "quorum");
        client.node.stop().await;
    }
}

#[tokio::test]
async fn live_positions_of_both_objects_count() {
    let client = with_ada().await;
    let check = async || {
        transaction(
            &client,
            json!([{ "check": { "id": "item", "near": { "id": "ada", "distance": 1 } } }]),
        )
        .await
        .status
    };
    // The first live move of an object is persisted at once, and the later ones are not.
    for (id, x, status) in [
        ("ada", 0.0, 412),
        ("item", 9.0, 412),
        ("ada", 8.0, 200),
        ("item", 5.0, 412),
        ("item", 7.0, 200),
    ] {
        move_live(&client, id, x).await;
        assert_eq!(check().await, status, "{id} at {x}");
    }
    client.node.stop().await;
}

#[tokio::test]
async fn retry_gets_its_first_result_after_the_anchor_has_gone() {
    let client = with_ada().await;
    let key = [("nomad-request-id", "000000000000000000000000000000c5")];
    let take = async |distance: u32| {
        client
            .send(&format!("DELETE {ITEM}?near=ada&nearDistance={distance}"), &key, "")
            .await
            .status
    };
    assert_eq!(take(2).await, 204);
    client.send("DELETE /nomad/v1/objects/ada", &[], "").await;
    assert_eq!([take(2).await, take(3).await], [204, 422]);
    client.node.stop().await;
}

#[tokio::test]
async fn condition_is_never_ignored() {
    let client = with_ada().await;
    let near = json!({ "x": 9, "y": 9, "distance": 1 });
    for (operation, status) in [
        (json!({ "delete": { "id": "item", "near": near } }), 400),
        (json!({ "put": { "id": "item", "value": "", "near": near } }), 400),
        (json!({ "move": { "id": "item", "x": 1, "y": 1, "near": near } }), 400),
        (json!({ "deleteIf": { "id": "item", "near": near } }), 412),
        (json!({ "patch": { "id": "item", "patch": {}, "near": near } }), 412),
        (json!({ "deleteIf": { "id": "item", "near": { "id": "ada" } } }), 400),
        (
            json!({ "deleteIf": { "id": "item", "near": { "id": "ada", "x": 1, "distance": 9 } } }),
            400,
        ),
    ] {
        let response = client.post("/nomad/v1/batch", &json!({ "operations": [operation] })).await;
        let own = response.json()["results"][0]["status"].as_u64();
        assert_eq!(own.unwrap_or(response.status.into()), status, "{operation}");
    }
    assert_eq!(client.get(&format!("{ITEM}?near=ada&nearDistance=1")).await.status, 400);
    assert_eq!(client.get(ITEM).await.body, "{}");
    client.node.stop().await;
}

#[tokio::test]
async fn transaction_pays_and_teleports_or_does_neither() {
    let client = with_ada().await;
    client.send("PUT /nomad/v1/objects/gold", &[], "15").await;
    let travel = async |portal: f64, to: f64| {
        let at_portal =
            json!({ "check": { "id": "ada", "near": { "x": portal, "y": 1, "distance": 0.5 } } });
        let pay = json!({ "increment": { "id": "gold", "by": -10, "min": 0 } });
        let status = transaction(
            &client,
            json!([at_portal, pay, { "move": { "id": "ada", "x": to, "y": 1 } }]),
        )
        .await
        .status;
        let (ada, gold) =
            (client.get("/nomad/v1/objects/ada").await, client.get("/nomad/v1/objects/gold").await);
        assert_eq!(ada.body, "ada");
        (status, ada.header("nomad-position").to_owned(), gold.json())
    };
    assert_eq!(travel(5.0, 8.0).await, (412, "1,1".into(), json!(15)));
    assert_eq!(travel(1.0, 8.0).await, (200, "8,1".into(), json!(5)));
    assert_eq!(travel(8.0, 2.0).await, (409, "8,1".into(), json!(5)));

    let now_ms = client.get("/nomad/v1/objects/ada/position").await.json()["positionTime"].clone();
    for (moved, status) in [
        (json!({ "id": "nobody", "x": 1, "y": 1 }), 404),
        (json!({ "id": "ada", "x": 1, "y": 1, "recordedAt": now_ms }), 400),
        (json!({ "id": "ada", "x": 1, "y": 1, "mustExist": true }), 400),
        (json!({ "id": "pet", "x": 2, "y": 1, "upsert": true, "patch": { "hp": 3 } }), 200),
    ] {
        assert_eq!(
            transaction(&client, json!([{ "move": moved }])).await.status,
            status,
            "{moved}"
        );
    }
    let pet = client.get("/nomad/v1/objects/pet").await;
    assert_eq!((pet.json(), pet.header("nomad-position")), (json!({ "hp": 3 }), "2,1"));
    client.node.stop().await;
}

#[tokio::test]
async fn increment_stops_at_its_bound() {
    let client = Client::start().await;
    client.send("PUT /nomad/v1/objects/hp", &[], "3").await;
    let hit = async |clamp| {
        client
            .post("/nomad/v1/objects/hp/increment", &json!({ "by": -5, "min": 0, "clamp": clamp }))
            .await
    };
    assert_eq!(hit(false).await.status, 409);
    assert_eq!(hit(true).await.json()["number"], 0);
    client.node.stop().await;
}
