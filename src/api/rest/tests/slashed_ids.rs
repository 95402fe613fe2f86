//! Tests of ids that end like a sub-resource, written with a plain slash as af6396f allowed.

use super::{Client, TestResponse};

const TEXT: [(&str, &str); 1] = [("content-type", "text/plain")];

async fn send(client: &Client, method: &str, path: &str) -> TestResponse {
    client.send(&format!("{method} /nomad/v1/objects/{path}"), &[], "").await
}

async fn put(client: &Client, path: &str, value: &str) -> u16 {
    client.send(&format!("PUT /nomad/v1/objects/{path}"), &TEXT, value.to_owned()).await.status
}

#[tokio::test]
async fn method_that_sub_resource_lacks_addresses_object() {
    let client = Client::start().await;
    assert_eq!(put(&client, "house", "parent").await, 201);
    for name in ["home", "location"] {
        let (plain, encoded) = (format!("house/{name}"), format!("house%2F{name}"));
        assert_eq!(put(&client, &plain, "one").await, 201, "{plain}");
        assert_eq!(put(&client, &plain, "two").await, 204, "{plain}");
        assert_eq!(send(&client, "GET", &encoded).await.body, "two", "{plain}");
        assert_eq!(send(&client, "DELETE", &plain).await.status, 204, "{plain}");
        assert_eq!(send(&client, "GET", &encoded).await.status, 404, "{plain}");
    }
    assert_eq!(send(&client, "GET", "house/home").await.problem().0, 404);
    assert_eq!(put(&client, "house/home", "three").await, 201);
    assert_eq!(send(&client, "GET", "house/home").await.body, "three");
    assert_eq!(send(&client, "HEAD", "house/home").await.status, 200);
    assert_eq!(send(&client, "GET", "house").await.body, "parent");
    client.node.stop().await;
}

#[tokio::test]
async fn condition_in_the_query_applies_to_the_object() {
    let client = Client::start().await;
    for id in ["house/home", "house/location"] {
        let (put, json) =
            (format!("PUT /nomad/v1/objects/{id}"), ("content-type", "application/json"));
        assert_eq!(client.send(&put, &[json], r#"{"gold":1}"#).await.status, 201, "{id}");
        assert_eq!(
            send(&client, "DELETE", &format!("{id}?if=gold%3E100")).await.status,
            412,
            "{id}"
        );
        assert_eq!(send(&client, "DELETE", &format!("{id}?if=gold%3E0")).await.status, 204, "{id}");
    }
    client.node.stop().await;
}

#[tokio::test]
async fn existing_object_without_parent_is_served() {
    let client = Client::start().await;
    // Longer than the body of any sub-resource may be.
    let value = "x".repeat(100_000);
    for name in ["location", "position"] {
        let (plain, encoded) = (format!("house/{name}"), format!("house%2F{name}"));
        assert_eq!(put(&client, &encoded, "one").await, 201, "{plain}");
        assert_eq!(send(&client, "GET", &plain).await.body, "one", "{plain}");
        assert_eq!(put(&client, &plain, &value).await, 204, "{plain}");
        assert!(send(&client, "GET", &encoded).await.body == value, "{plain}");
        assert_eq!(send(&client, "DELETE", &plain).await.status, 204, "{plain}");
        assert_eq!(send(&client, "GET", &encoded).await.status, 404, "{plain}");
    }
    client.node.stop().await;
}

#[tokio::test]
async fn sub_resource_of_existing_parent_wins() {
    let client = Client::start().await;
    for path in ["house", "house%2Fposition", "house%2Flocation"] {
        assert_eq!(put(&client, path, "one").await, 201, "{path}");
    }
    let moved = client.send("PUT /nomad/v1/objects/house/position", &[], r#"{"x":1,"y":1}"#).await;
    assert_eq!(moved.status, 204);
    assert_eq!(send(&client, "GET", "house/position").await.json()["x"].as_f64(), Some(1.0));
    assert!(send(&client, "GET", "house/location").await.json()["home"].is_object());
    assert_eq!(send(&client, "DELETE", "house/position").await.status, 204);
    assert_eq!(send(&client, "GET", "house%2Fposition").await.body, "one");
    client.node.stop().await;
}
