//! `Nomad-Ttl` and `Nomad-Expires` on a move set the object's expiry.

use super::{Client, TestResponse};
use crate::test_backend::NOW;

const OBJECT: &str = "/nomad/v1/objects/a";

/// The call and body of a single move and of a bulk move, both to (2, 3).
const MOVES: [(&str, &str); 2] = [
    ("PUT /nomad/v1/objects/a/position", r#"{"x":2,"y":3}"#),
    ("POST /nomad/v1/positions", r#"[{"id":"a","x":2,"y":3}]"#),
];

/// Stores the object `a` at (1, 1), to expire in 10 s.
async fn put(client: &Client) {
    let headers = [("nomad-position", "1,1"), ("nomad-ttl", "10"), ("content-type", "text/plain")];
    assert_eq!(client.send(&format!("PUT {OBJECT}"), &headers, "ada").await.status, 201);
}

fn expires(object: &TestResponse) -> Option<u64> {
    object.header("nomad-expires").parse().ok()
}

#[tokio::test]
async fn move_with_ttl_renews_expiry_and_preserves_value() {
    for ((call, body), mode) in MOVES.into_iter().flat_map(|it| [(it, "fast"), (it, "safe")]) {
        let client = Client::start().await;
        put(&client).await;
        client.node.clock.advance_ms(5_000);
        let moved = client.send(call, &[("nomad-ttl", "60"), ("nomad-mode", mode)], body).await;
        assert!(moved.status < 300, "{call}: {:?}", moved.body);
        client.node.clock.advance_ms(59_999);
        let object = client.get(OBJECT).await;
        assert_eq!((object.status, expires(&object)), (200, Some(NOW + 65)), "{call} {mode}");
        assert_eq!(
            (&object.body[..], object.header("content-type"), object.header("nomad-position")),
            (&b"ada"[..], "text/plain", "2,3")
        );
        assert_eq!(client.get("/nomad/storage/get/a").await.json()["creationTime"], NOW);
        client.node.clock.advance_ms(1);
        assert_eq!(client.get(OBJECT).await.status, 404, "{call} {mode}");
        client.send(call, &[("nomad-ttl", "60"), ("nomad-mode", mode)], body).await;
        assert_eq!(client.get(OBJECT).await.status, 404, "a move creates no object");
        client.node.stop().await;
    }
}

#[tokio::test]
async fn move_changes_expiry_only_by_valid_header() {
    for (call, body) in MOVES {
        let client = Client::start().await;
        put(&client).await;
        let (status, field, _) = client.send(call, &[("nomad-ttl", "soon")], body).await.problem();
        assert_eq!((status, &*field), (400, "nomad-ttl"), "{call}");
        assert_eq!(client.get(OBJECT).await.header("nomad-position"), "1,1", "{call}");
        let later = (NOW + 99).to_string();
        for (headers, expected) in [
            (vec![], Some(NOW + 10)),
            (vec![("nomad-expires", later.as_str())], Some(NOW + 99)),
            (vec![("nomad-expires", "0")], None),
        ] {
            client.send(call, &headers, body).await;
            let object = client.get(OBJECT).await;
            assert_eq!((object.status, expires(&object)), (200, expected), "{call} {headers:?}");
        }
        client.node.stop().await;
    }
}
