//! How credentials are presented, limited and revoked.

use futures::{FutureExt as _, future::join_all};
use serde_json::json;
use tonic::Code;
use tonic_types::StatusExt as _;

use super::{Fixture, HOUR, Sender};
use nomad_config::SecurityMode;
use nomad_ports::Clock as _;
use nomad_proto::groupstorage::GetObjectRequest;
use nomad_security::token::TOKEN_BYTES_MAX;

const WHOAMI: &str = "/nomad/v1/whoami";

#[tokio::test]
async fn token_counts_only_in_authorization_header() {
    let fixture = Fixture::start().await;
    let (token, nobody) = (fixture.token("1", "read:a"), Sender::anonymous());
    let lower_case = nobody.with("authorization", &format!("bearer {token}"));
    let identity = fixture.get(&lower_case, WHOAMI).await.json();
    assert_eq!((&identity["subject"], &identity["grants"]), (&json!("1"), &json!(["read:a"])));
    assert!(identity["credential"] == "token" && identity["expiresAt"].is_string(), "{identity}");
    let query = format!("{WHOAMI}?access_token={token}&token={token}");
    for (sender, path, reason) in [
        (nobody.clone(), &*query, "has no credential"),
        (nobody.with("cookie", &format!("nomad_token={token}")), WHOAMI, "has no credential"),
        (
            nobody.with("sec-websocket-protocol", &format!("bearer.{token}")),
            WHOAMI,
            "no credential",
        ),
        (nobody.with("authorization", &token), WHOAMI, "must be `Bearer`"),
        (nobody.with("authorization", &format!("Basic {token}")), WHOAMI, "must be `Bearer`"),
        (lower_case.with("authorization", "Bearer x"), WHOAMI, "several times"),
        (
            Sender::bearer(&format!("{token}{}", "x".repeat(TOKEN_BYTES_MAX))),
            WHOAMI,
            "at most 15360",
        ),
        (Sender::bearer(&format!("{token}x")), WHOAMI, "signature is wrong"),
    ] {
        let reply = fixture.get(&sender, path).await.expect(401, reason);
        assert!(token.split('.').all(|part| !reply.text.contains(part)), "{reply:?}");
        let challenge = reply.headers["www-authenticate"].to_str().unwrap();
        assert_eq!(challenge.contains("invalid_token"), !reason.contains("no credential"));
    }
    fixture.node.stop().await;
}

#[tokio::test]
async fn known_token_overtakes_flood_of_forged_ones_from_its_address() {
    let fixture = Fixture::start().await;
    fixture.get(&fixture.admin, WHOAMI).await.expect(200, "root");
    let forged = Sender::bearer(&format!("{}x", fixture.token("1", "admin")));
    let mut flood = Box::pin(join_all((0..25).map(|_| fixture.get(&forged, WHOAMI))));
    assert!(flood.as_mut().now_or_never().is_none());
    fixture.get(&fixture.admin, WHOAMI).now_or_never().unwrap().expect(200, "root");
    assert!(flood.await.iter().all(|reply| [401, 429].contains(&reply.status)));
    fixture.get(&fixture.sender("2", ""), WHOAMI).await.expect(200, "");
    fixture.node.stop().await;
}

#[tokio::test]
async fn plain_request_is_refused_unless_proxy_ends_tls() {
    let fixture = Fixture::start().await;
    fixture.get(&fixture.admin.without_tls(), WHOAMI).await.expect(403, "use https");
    assert_eq!((fixture.refusals("plaintext"), fixture.metric("enforced")), (1.0, 1.0));
    fixture.node.stop().await;
    let fixture = Fixture::with(|config| config.security.clients.tls = false).await;
    fixture.get(&fixture.admin.without_tls(), WHOAMI).await.expect(200, "root");
    fixture.get(&Sender::anonymous().without_tls(), WHOAMI).await.expect(401, "no credential");
    fixture.node.stop().await;
}

#[tokio::test]
async fn open_node_ignores_tokens_and_revokes_nothing() {
    let fixture = Fixture::with(|config| {
        (config.security.mode, config.security.network_key) = (Some(SecurityMode::Open), None);
    })
    .await;
    let sender = Sender::bearer("x").without_tls();
    fixture.send(&sender, "PUT /nomad/v1/objects/a", "").await.expect(201, "");
    let expected =
        json!({"subject": null, "credential": "none", "grants": ["admin"], "expiresAt": null});
    assert_eq!(fixture.get(&sender, WHOAMI).await.json(), expected);
    let revoked =
        fixture.send(&sender, "POST /nomad/v1/revocations", json!({"subject": "1"})).await;
    revoked.expect(412, "security.mode is open");
    let expected = json!({
        "mode": "open", "certificateExpiresAt": null, "plainConnections": 0, "anonymousRequests": 0,
        "isExposed": fixture.node.backend.config.is_exposed()
    });
    assert_eq!(fixture.get(&sender, "/nomad/v1/status").await.json()["security"], expected);
    fixture.node.stop().await;
}

#[tokio::test]
async fn browser_gets_preflight_without_token_and_can_read_refusal() {
    let game = "https://game.example";
    let fixture = Fixture::with(|config| config.rest.cors.origins = vec![game.into()]).await;
    let page = Sender::anonymous().with("origin", game);
    let preflight = page
        .with("access-control-request-method", "PUT")
        .with("access-control-request-headers", "authorization");
    let reply = fixture.send(&preflight, "OPTIONS /nomad/v1/objects/a", "").await.expect(204, "");
    assert_eq!(reply.headers["access-control-allow-headers"], "authorization");
    for (sender, status) in [(page, 401), (fixture.sender("1", "").with("origin", game), 403)] {
        let reply = fixture.send(&sender, "PUT /nomad/v1/objects/a", "").await.expect(status, "");
        assert_eq!(reply.headers["access-control-allow-origin"], game);
        assert!(!reply.headers.contains_key("access-control-allow-credentials"));
    }
    fixture.node.stop().await;
}

#[tokio::test]
async fn client_certificate_is_credential_until_revoked() {
    let role = "player=read:player:{sub}".to_owned();
    let fixture = Fixture::with(|config| config.security.roles = vec![role]).await;
    fixture.put("player:1", "1,1").await;
    let sender =
        Sender::presenting(&fixture.key.issue_client("1", &["player".into()], HOUR).unwrap());
    fixture.get(&sender, WHOAMI).await.expect(200, r#""subject":"1","credential":"certificate""#);
    fixture.get(&sender, "/nomad/v1/objects/player:1").await.expect(200, "value of player:1");
    fixture.get(&sender, "/nomad/v1/objects/player:10").await.expect(403, "read:player:10");
    // A token overrides the certificate, even one that is not valid.
    fixture.get(&sender.with("authorization", "Bearer x"), WHOAMI).await.expect(401, "three parts");
    fixture.node.clock.advance_ms(60_000);
    fixture.revoke("subject", "1").await;
    fixture.get(&sender, WHOAMI).await.expect(401, "revoked");
    fixture.node.stop().await;
}

#[tokio::test]
async fn revocation_refuses_earlier_tokens_and_is_listed() {
    let fixture = Fixture::start().await;
    let (earlier, other) = (fixture.sender("1", ""), fixture.sender("10", ""));
    fixture.get(&earlier, WHOAMI).await.expect(200, "");
    for (kind, name) in [("node", "n"), ("subject", "ü/2"), ("subject", "1")] {
        fixture.revoke(kind, name).await;
    }
    fixture.node.clock.advance_ms(1);
    fixture.get(&earlier, WHOAMI).await.expect(401, "revoked");
    fixture.get(&other, WHOAMI).await.expect(200, "");
    fixture.get(&fixture.sender("1", ""), WHOAMI).await.expect(200, "");
    for body in [json!({}), json!({"subject": "a", "node": "b"}), json!({"subject": ""})] {
        fixture.send(&fixture.admin, "POST /nomad/v1/revocations", body).await.expect(400, "");
    }

    let list = async |query: &str| {
        fixture.get(&fixture.admin, &format!("/nomad/v1/revocations?{query}")).await
    };
    let first = list("limit=2").await;
    assert_eq!(first.column("items", "subject"), ["1", "ü/2"]);
    let second = list(&format!("limit=1&cursor={}", first.json()["next"].as_str().unwrap())).await;
    assert_eq!(
        (second.column("items", "node"), &second.json()["next"]),
        (vec![json!("n")], &json!(null))
    );
    list("cursor=%C3%BC").await.expect(400, "did not issue");

    assert_eq!(fixture.metric("revocations"), 3.0);
    let status = fixture.get(&fixture.admin, "/nomad/v1/status").await.json();
    let expires_secs = status["security"]["certificateExpiresAt"].as_u64().unwrap() / 1000;
    assert_eq!(fixture.metric("certificate_expiry_timestamp_seconds"), expires_secs as f64);
    let lifetime = fixture.node.backend.config.security.certificate_lifetime.as_secs();
    assert!(expires_secs.abs_diff(fixture.node.clock.wall().secs().0 + lifetime) < 3_600);
    fixture.node.stop().await;
}

#[tokio::test]
async fn rate_limit_is_per_subject_and_refills() {
    let fixture = Fixture::with(|config| config.security.rate_limit = 5).await;
    let served = async |sender: &Sender| {
        let mut count = 0;
        while count < 50 && fixture.get(sender, WHOAMI).await.status == 200 {
            count += 1;
        }
        count
    };
    let player = fixture.sender("1", "read:*");
    assert_eq!(served(&player).await, 10);
    // Neither another token nor another protocol has a bucket of its own.
    let reply = fixture.get(&fixture.sender("1", ""), WHOAMI).await.expect(429, "5 operations");
    assert_eq!(reply.headers["retry-after"], "1");
    let (path, request) =
        ("/grpc.groupstorage.GroupStorageService/get", GetObjectRequest { id: "a".into() });
    let status = fixture.open(&player, path, &request).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert!(status.get_error_details().retry_info().is_some());
    assert_eq!(fixture.refusals("rate_limit"), 3.0);
    for (subject, grant, count) in
        [("2", "", 10), ("3", "rate:1", 2), ("4", "rate:unlimited", 50), ("5", "admin", 50)]
    {
        assert_eq!(served(&fixture.sender(subject, grant)).await, count, "{grant}");
    }
    fixture.node.clock.advance_ms(1_000);
    assert_eq!(served(&player).await, 5);
    fixture.node.stop().await;
}

#[tokio::test]
async fn each_item_of_batch_counts_and_full_batch_passes() {
    let fixture = Fixture::with(|config| config.security.rate_limit = 10).await;
    let gets = json!({"operations": vec![json!({"get": {"id": "a"}}); 100]});
    let moves = json!(vec![json!({"id": "a", "x": 1, "y": 1}); 100]);
    for (subject, mode, call, body) in [
        ("1", "fast", "POST /nomad/v1/batch", &gets),
        ("2", "fast", "POST /nomad/v1/positions", &moves),
        ("3", "live", "POST /nomad/v1/positions", &moves),
    ] {
        let sender = fixture.sender(subject, "read,move:*").with("nomad-mode", mode);
        assert_eq!(fixture.send(&sender, call, body).await.column("results", "status"), [404; 100]);
        let reply = fixture.send(&sender, call, body).await.expect(429, "");
        assert_eq!(reply.headers["retry-after"], "9", "80 are overdrawn");
    }
    fixture.node.stop().await;
}
