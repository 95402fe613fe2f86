//! The tokens of devices.

use base64::{Engine as _, engine::general_purpose::STANDARD};

use super::{Fixture, Sender};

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
