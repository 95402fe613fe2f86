//! Tests of increments, merge patches and touches: conditions, keys, expiry, bad input and routing.

use serde_json::{Value, json};

use super::{Client, TestResponse};
use crate::test_backend::NOW;

const OBJECT: &str = "/nomad/v1/objects/a";
const INCREMENT: &str = "POST /nomad/v1/objects/a/increment";
const PATCH: &str = "PATCH /nomad/v1/objects/a";
const TOUCH: &str = "POST /nomad/v1/objects/a/touch";
const TTL: (&str, &str) = ("nomad-ttl", "60");
const STALE: &str = "\"0000000000000001-0000000000000001\"";

/// The call and body of each edit, for a value that is a JSON object.
const EDITS: [(&str, &str); 3] =
    [(INCREMENT, r#"{"pointer":"/n"}"#), (PATCH, r#"{"p":1}"#), (TOUCH, "")];

async fn put(client: &Client, value: &'static str) -> TestResponse {
    client.send(&format!("PUT {OBJECT}"), &[], value).await
}

#[tokio::test]
async fn increment_creates_then_adds_with_all_64_bits() {
    let client = Client::start().await;
    let created = client.send(INCREMENT, &[], "").await;
    assert_eq!((created.status, created.header("location")), (201, OBJECT));
    assert_eq!(
        (&created.json()["number"], created.header("nomad-durability")),
        (&json!(1), "quorum")
    );
    for (body, number) in [
        (r#"{"by":9007199254740992}"#, 9_007_199_254_740_993),
        (r#"{"by":"-9007199254740995","min":-2}"#, -2),
        (r#"{"by":-9223372036854775806}"#, i64::MIN),
    ] {
        let response = client.send(INCREMENT, &[], body).await;
        let (version, text) = (response.header("etag").trim_matches('"'), number.to_string());
        let expected = json!({ "number": number, "numberText": text, "version": version });
        assert_eq!((response.status, response.json()), (200, expected));
        assert_eq!(response.header("content-type"), "application/json");
        assert_eq!(client.get(OBJECT).await.body, text);
    }
    let overflow = client.send(INCREMENT, &[], r#"{"by":-1}"#).await;
    assert_eq!((overflow.problem().0, &overflow.json()["code"]), (409, &json!("EDIT_REFUSED")));
    client.node.stop().await;
}

#[tokio::test]
async fn edits_honour_preconditions() {
    for (call, body) in EDITS {
        let client = Client::start().await;
        let status = async |condition| client.send(call, &[TTL, condition], body).await.status;
        assert_eq!(status(("if-match", "*")).await, 412, "{call}");
        let if_absent = if call == INCREMENT { 201 } else { 404 };
        assert_eq!(status(("if-none-match", "*")).await, if_absent, "{call}");
        let stored = put(&client, "{}").await;
        let etag = stored.header("etag");
        for condition in [("if-match", STALE), ("if-none-match", "*"), ("if-none-match", etag)] {
            let response = client.send(call, &[TTL, condition], body).await;
            assert_eq!(response.json()["code"], "FAILED_PRECONDITION", "{call} {condition:?}");
        }
        assert_eq!(client.get(OBJECT).await.header("etag"), etag);
        for condition in [("if-match", etag), ("if-match", "*"), ("if-none-match", etag)] {
            let response = client.send(call, &[TTL, condition], body).await;
            assert!(response.status < 300, "{call} {condition:?}: {:?}", response.body);
            assert_eq!(client.get(OBJECT).await.header("etag"), response.header("etag"));
        }
        client.node.stop().await;
    }
}

#[tokio::test]
async fn refused_edit_is_no_failed_precondition() {
    let client = Client::start().await;
    let stored = put(&client, "text").await;
    for (call, body) in &EDITS[..2] {
        for condition in [("if-match", stored.header("etag")), ("if-none-match", STALE)] {
            let response = client.send(call, &[condition], *body).await;
            assert_eq!((response.status, &response.json()["code"]), (409, &json!("EDIT_REFUSED")));
        }
    }
    client.node.stop().await;
}

#[tokio::test]
async fn edits_change_expiry_only_by_header() {
    for (call, body) in EDITS {
        let client = Client::start().await;
        put(&client, "{}").await;
        let expires = async || client.get(OBJECT).await.header("nomad-expires").parse::<u64>().ok();
        client.send(call, &[TTL], body).await;
        assert_eq!(expires().await, Some(NOW + 60), "{call}");
        let plain = client.send(call, &[], body).await;
        assert_eq!((plain.status == 400, expires().await), (call == TOUCH, Some(NOW + 60)));
        assert_eq!(client.send(call, &[("nomad-expires", "5")], body).await.status, 400, "{call}");
        client.send(call, &[("nomad-expires", "0")], body).await;
        assert_eq!((client.get(OBJECT).await.status, expires().await), (200, None), "{call}");
        client.node.stop().await;
    }
}

#[tokio::test]
async fn idempotency_key_covers_call_body_and_expiry() {
    for (call, body) in EDITS {
        let client = Client::start().await;
        put(&client, "{}").await;
        let key = ("nomad-request-id", "000000000000000000000000000000c3");
        let first = client.send(call, &[key, TTL], body).await;
        let again = client.send(call, &[key, TTL], body).await;
        assert!(first.status < 300, "{call}: {:?}", first.body);
        assert_eq!((again.header("etag"), &again.body), (first.header("etag"), &first.body));
        assert_eq!(client.send(call, &[key, ("nomad-ttl", "61")], body).await.status, 422);
        for (other_call, other_body) in [(INCREMENT, ""), (PATCH, "{}")] {
            assert_eq!(client.send(other_call, &[key, TTL], other_body).await.status, 422);
        }
        assert_eq!(client.get(OBJECT).await.header("etag"), first.header("etag"));
        client.node.stop().await;
    }
}

#[tokio::test]
async fn invalid_edit_names_its_fault_and_changes_nothing() {
    let client = Client::start().await;
    let stored = put(&client, "{}").await;
    let mut cases = vec![
        (INCREMENT, TTL, r#"{"by":1.5}"#, 400, "by is 1.5"),
        (INCREMENT, TTL, r#"{"by":9007199254740993.0}"#, 400, "64 bits"),
        (INCREMENT, TTL, r#"{"by":9223372036854775808}"#, 400, "64 bits"),
        (INCREMENT, TTL, r#"{"minimum":0}"#, 400, "\"minimum\""),
        (INCREMENT, TTL, r#"{"pointer":"gold"}"#, 400, "gold"),
        (INCREMENT, TTL, r#"{"min":77,"max":1}"#, 400, "77"),
        (INCREMENT, TTL, "5", 400, "JSON object"),
        (PATCH, TTL, "", 400, "JSON"),
        (PATCH, TTL, "{", 400, "JSON"),
        (PATCH, ("content-type", "application/json-patch+json"), "[]", 415, "merge-patch"),
        (PATCH, ("content-type", "text/plain"), "{}", 415, "text/plain"),
    ];
    for (call, body) in EDITS {
        cases.push((call, ("nomad-mode", "fast"), body, 400, "always safe"));
        cases.push((call, ("origin", "http://other.example"), body, 403, "other.example"));
    }
    cases.push((PATCH, ("nomad-position", "1,1"), "{}", 400, "Nomad-Position"));
    for (call, header, body, expected, text) in cases {
        let (status, _, detail) = client.send(call, &[header], body).await.problem();
        assert!(status == expected && detail.contains(text), "{call} {body}: {status} {detail}");
    }
    assert_eq!(client.get(OBJECT).await.header("etag"), stored.header("etag"));
    client.node.stop().await;
}

#[tokio::test]
async fn edit_routes_shadow_no_id() {
    let client = Client::start().await;
    put(&client, "7").await;
    for name in ["increment", "touch", "home", "location", "position"] {
        let (plain, encoded) = (format!("{OBJECT}/{name}"), format!("{OBJECT}%2F{name}"));
        let is_edit = matches!(name, "increment" | "touch");
        let path = if is_edit { &plain } else { &encoded };
        assert_eq!(client.send(&format!("PUT {path}"), &[], "{}").await.status, 201, "{name}");
        assert_eq!(client.send(&format!("PATCH {plain}"), &[], r#"{"n":1}"#).await.status, 204);
        let call = format!("POST {plain}/increment");
        assert_eq!(client.send(&call, &[], r#"{"pointer":"/n"}"#).await.status, 200, "{name}");
        assert_eq!(client.get(path).await.body, r#"{"n":2}"#, "{name}");
        assert_eq!(client.send(&format!("HEAD {path}"), &[], "").await.status, 200, "{name}");
        assert_eq!(client.send(&format!("DELETE {path}"), &[], "").await.status, 204, "{name}");
        assert_eq!(client.get(&encoded).await.status, 404, "{name}");
    }
    assert_eq!(client.get(OBJECT).await.body, "7");
    client.node.stop().await;
}

#[tokio::test]
async fn batch_runs_edits_in_order_and_safe() {
    let client = Client::start().await;
    let stale = STALE.trim_matches('"');
    let table = [
        (json!({ "increment": { "id": "a", "mustExist": true } }), 412),
        (json!({ "patch": { "id": "a", "patch": {} } }), 404),
        (json!({ "touch": { "id": "a", "ttl": 0 } }), 404),
        (json!({ "increment": { "id": "a", "pointer": "/n", "by": "5" } }), 201),
        (json!({ "increment": { "id": "a", "pointer": "/n", "by": -2, "min": 0 } }), 200),
        (json!({ "increment": { "id": "a", "pointer": "/n", "max": 3 } }), 409),
        (json!({ "increment": { "id": "a", "pointer": "/n", "minimum": 0 } }), 400),
        (json!({ "patch": { "id": "a", "patch": {}, "version": stale } }), 412),
        (json!({ "patch": { "id": "a" } }), 400),
        (json!({ "touch": { "id": "a" } }), 400),
        (json!({ "touch": { "id": "a", "ttl": NOW + 9 } }), 204),
    ];
    let exact = r#"{"patch":{"id":"a","patch":{"big":123456789012345678901234567890}}}"#;
    let operations: Vec<_> = table.iter().map(|(operation, _)| operation.to_string()).collect();
    let body = format!(r#"{{"operations":[{},{exact}]}}"#, operations.join(","));
    let response =
        client.send("POST /nomad/v1/batch", &[("nomad-mode", "fast")], body).await.json();
    let results: &Vec<Value> = response["results"].as_array().unwrap();
    for ((operation, status), result) in table.iter().zip(results) {
        assert_eq!(result["status"], *status, "{operation}: {result}");
        assert!(*status >= 300 || result["durability"] == "quorum", "{operation}: {result}");
    }
    assert_eq!((&results[3]["number"], &results[4]["numberText"]), (&json!(5), &json!("3")));
    assert_eq!(results[5]["code"], "EDIT_REFUSED");
    let object = client.get(OBJECT).await;
    assert_eq!(object.body, r#"{"n":3,"big":123456789012345678901234567890}"#);
    assert_eq!(object.header("nomad-expires"), (NOW + 9).to_string());
    client.node.stop().await;
}
