//! The position headers are part of the request that an idempotency key stands for.

use super::Client;

#[tokio::test]
async fn request_id_reused_with_other_position_is_refused() {
    let client = Client::start().await;
    let call = "PUT /nomad/v1/objects/a";
    let key = ("nomad-request-id", "000000000000000000000000000000c3");
    let (at, detail) = (("nomad-position", "1,1"), ("nomad-position-detail", "bm9ydGg="));
    for _ in 0..2 {
        assert_eq!(client.send(call, &[key, at, detail], "x").await.status, 201);
    }
    for headers in [
        vec![key, ("nomad-position", "2,2"), detail],
        vec![key, at, ("nomad-position-detail", "c291dGg=")],
        vec![key, at],
        vec![key],
    ] {
        let response = client.send(call, &headers, "x").await;
        assert_eq!(response.status, 422, "{headers:?}");
        assert_eq!(response.json()["code"], "REQUEST_ID_REUSED", "{headers:?}");
    }
    assert_eq!(client.get("/nomad/v1/objects/a").await.header("nomad-position"), "1,1");
    client.node.stop().await;
}
