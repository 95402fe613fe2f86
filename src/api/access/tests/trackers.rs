//! The tokens of devices.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;

use super::{Fixture, HOUR, Sender};

#[tokio::test]
async fn token_in_the_url_or_a_password_counts_only_for_reports_and_is_never_shown() {
    let fixture = Fixture::with(|config| config.trackers.osmand = true).await;
    let token = fixture.token("a", "read,write,move:device:{sub}");
    let anonymous = Sender::anonymous();
    let basic = anonymous
        .with("authorization", &format!("Basic {}", STANDARD.encode(format!("ada:{token}"))));
    let report = "/nomad/v1/trackers/osmand?lat=1&lon=1";
    for (sender, path, status) in [
        (&anonymous, format!("{report}&token={token}&id=a"), 200),
        (&anonymous, format!("/nomad/v1/trackers/osmand/{token}/id=a?lat=1&lon=1"), 200),
        (&basic, format!("{report}&id=a"), 200),
        (&Sender::bearer(&token), format!("{report}&id=a"), 200),
        (&anonymous, format!("{report}&id=b&token={token}"), 403),
        (&anonymous, format!("{report}&id=a"), 401),
        (&anonymous, format!("{report}&id=a&token={token}%00"), 401),
        (&anonymous, format!("/nomad/v1/objects/device:a?token={token}"), 401),
        (&basic, "/nomad/v1/objects/device:a".to_owned(), 401),
    ] {
        let expected = if status == 200 { r#""stored":true"# } else { "detail" };
        let reply = fixture.get(sender, &path).await.expect(status, expected);
        assert!(!reply.text.contains(&token));
    }
    let trace =
        fixture.get(&fixture.admin, "/nomad/debug/trace").await.expect(200, "trackers/osmand");
    assert!(!trace.text.contains(&token));
    fixture.node.stop().await;
}

#[tokio::test]
async fn grant_report_allows_only_the_reports_of_its_device() {
    let fixture = Fixture::with(|config| config.trackers.osmand = true).await;
    let phone = fixture.sender("a", "report:device:{sub}");
    let report = "/nomad/v1/trackers/osmand?lat=1&lon=1&batt=5";
    fixture.get(&phone, &format!("{report}&id=a")).await.expect(200, r#""stored":true"#);
    fixture.get(&phone, &format!("{report}&id=b")).await.expect(403, "report:device:b");
    for (call, body) in [
        ("GET /nomad/v1/objects/device:a", ""),
        ("PUT /nomad/v1/objects/device:a", "{}"),
        ("PUT /nomad/v1/objects/device:a/position", r#"{"x":2,"y":2}"#),
        ("GET /nomad/v1/trackers/problems", ""),
    ] {
        fixture.send(&phone, call, body).await.expect(403, "");
    }
    fixture.node.stop().await;
}

#[tokio::test]
async fn refusal_has_a_status_that_owntracks_retains_unless_the_url_declines_and_is_listed() {
    let fixture = Fixture::with(|config| config.trackers.owntracks = true).await;
    let phone = fixture.sender("a", "report:device:{sub} rate:1");
    let send = async |query: &str| {
        let call = format!("POST /nomad/v1/trackers/owntracks?id=a{query}");
        fixture.send(&phone, &call, r#"{"_type":"location","lat":1,"lon":1}"#).await
    };
    for _ in 0..2 {
        send("&retain=true").await.expect(200, "[]");
    }
    send("&retain=false").await.expect(429, "");
    assert!(send("").await.expect(503, "429").headers.contains_key("retry-after"));
    fixture.node.clock.advance_ms(2 * HOUR.as_millis() as u64);
    send("&retain=false").await.expect(401, "expired");
    send("&retain=true").await.expect(503, "expired");
    let list =
        fixture.get(&fixture.admin, "/nomad/v1/trackers/problems").await.expect(200, "expired");
    assert_eq!(
        [list.column("items", "id"), list.column("items", "status")],
        [[json!("device:a")], [json!(401)]]
    );
    fixture.node.stop().await;
}
