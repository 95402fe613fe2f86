//! Tests of `where` and `orderBy`.

use serde_json::{Value, json};

use super::{Client, TestResponse};

const SEARCHES: [&str; 4] =
    ["nearby?x=0&y=1&radius=20", "within?bbox=0,0,9,9", "objects?prefix=", "objects?scope=network"];

impl Client {
    /// Sends a query with a filter.
    pub(super) async fn matching(&self, query: &str, filter: &str) -> TestResponse {
        let filter: String = filter.bytes().map(|byte| format!("%{byte:02X}")).collect();
        self.get(&format!("/nomad/v1/{query}&where={filter}")).await
    }

    async fn put_json(&self, id: &str, x: usize, value: &str) {
        let call = format!("PUT /nomad/v1/objects/{id}");
        let put =
            self.send(&call, &[("nomad-position", &format!("{x},1"))], value.to_owned()).await;
        assert!(put.status < 300, "{id}: {:?}", put.body);
    }
}

async fn fleet() -> Client {
    let client = Client::start().await;
    let vans = [
        ("a", r#"{"state":"busy","seats":2}"#),
        ("b", r#"{"state":"free","seats":8,"load":{"kg":120}}"#),
        ("c", r#"{"state":"free","seats":"many"}"#),
        ("d", "free"),
        ("e", "\u{feff}{\"state\":\"free\",\"seats\":4}\r\n"),
    ];
    for (x, (id, value)) in (1..).zip(vans) {
        client.put_json(id, x, value).await;
    }
    client
}

#[tokio::test]
async fn filter_precedes_the_limit_and_follows_writes() {
    let client = fleet().await;
    for search in SEARCHES {
        let (mut ids, mut cursor) = (Vec::new(), Some(String::new()));
        while let Some(after) = cursor {
            let page = client
                .matching(&format!("{search}&limit=2&cursor={after}"), "state = 'free'")
                .await;
            ids.push(page.ids().concat());
            cursor = page.json()["next"].as_str().map(Into::into);
        }
        assert_eq!(ids, ["bc", "e"], "{search}");
        assert_eq!(client.matching(search, "load.kg > 100 OR seats < 3").await.ids(), ["a", "b"]);
    }
    let count = async || {
        client.matching("within?bbox=0,0,9,9&count=true", "state = 'free'").await.json()["count"]
            .clone()
    };
    assert_eq!(count().await, 3);
    client.put_json("b", 2, r#"{"state":"busy"}"#).await;
    assert_eq!(count().await, 2);
    client.send("DELETE /nomad/v1/objects/c", &[], "").await;
    client.put_json("c", 3, "{}").await;
    assert_eq!(count().await, 1);
    client.node.stop().await;
}

#[tokio::test]
async fn order_returns_the_first_objects_with_their_keys() {
    let client = fleet().await;
    for search in SEARCHES {
        let page = client.get(&format!("/nomad/v1/{search}&orderBy=seats")).await;
        let keys: Vec<Value> = (0..4).map(|n| page.json()["items"][n]["sortKey"].clone()).collect();
        assert_eq!((page.ids().concat(), json!(keys)), ("aebc".into(), json!([2, 4, 8, "many"])));
        let top =
            client.matching(&format!("{search}&orderBy=seats+DESC&limit=2"), "seats > 0").await;
        assert_eq!(top.ids(), ["b", "e"], "{search}");
        assert_eq!((&top.json()["complete"], &top.json()["next"]), (&json!(true), &Value::Null));
    }
    client.node.stop().await;
}

#[tokio::test]
async fn bad_filter_or_order_is_400_with_the_way_out() {
    let client = fleet().await;
    for search in SEARCHES {
        client.matching(search, "state == 'free'").await.assert_problem(400, "where", "column 7");
        client.matching(search, &"(".repeat(4_000)).await.assert_problem(400, "where", "32");
        let order = client.get(&format!("/nomad/v1/{search}&orderBy=a,b")).await;
        order.assert_problem(400, "orderBy", "column 2");
    }
    for (query, field, text) in [
        ("nearby?x=1&y=1&limit=1&orderBy=seats", "radius", "orderBy needs one"),
        ("within?bbox=0,0,9,9&count=true&orderBy=seats", "count", "omit"),
        ("within?bbox=0,0,9,9&cursor=a&orderBy=seats", "cursor", "single page"),
    ] {
        client.get(&format!("/nomad/v1/{query}")).await.assert_problem(400, field, text);
    }
    let first = client.matching("within?bbox=0,0,9,9&limit=1", "seats > 0").await.json();
    let next = format!("within?bbox=0,0,9,9&cursor={}", first["next"].as_str().unwrap());
    client.matching(&next, "seats > 1").await.assert_problem(400, "cursor", "");
    client.node.stop().await;
}
