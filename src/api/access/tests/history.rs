//! History through REST and gRPC: its grant, and bad requests.

use serde_json::{Value, json};

use super::Fixture;
use nomad_proto::spatial::{
    DeleteHistoryRuleRequest, DeleteHistoryRuleResponse, EraseHistoryRequest, GetHistoryRequest,
    HistoryErasure, HistoryPage, HistoryRule, HistoryRuleList, HistoryRuleStatus,
    ListHistoryRulesRequest,
};

const RULE: &str = "/nomad/v1/history/rules/fleet";
const TRACK: &str = "/nomad/v1/history?id=van:1";

/// Returns a node on which `van:1` has a segment.
async fn start() -> Fixture {
    let fixture = Fixture::start().await;
    let rule = json!({ "subjects": "van:", "retention": "1d" });
    fixture.send(&fixture.admin, &format!("PUT {RULE}"), rule).await.expect(201, r#""ready":true"#);
    fixture.put("van:1", "1,1").await;
    // The erasure writes a segment for its marker.
    fixture
        .send(&fixture.admin, &format!("DELETE {TRACK}"), "")
        .await
        .expect(200, r#""erased":1,"complete":true"#);
    fixture.node.clock.advance_ms(5_000);
    let safe = fixture.admin.with("nomad-mode", "safe");
    fixture
        .send(&safe, "PUT /nomad/v1/objects/van:1/position", r#"{"x":2,"y":3}"#)
        .await
        .expect(204, "");
    fixture
}

#[tokio::test]
async fn addition_needs_the_grants_history_and_move() {
    let fixture = start().await;
    let track = json!({ "items": [] });
    for (grants, query, status) in [
        ("history:*", "", 403),
        ("history:van:2 move:*", "", 403),
        ("history:* move:van:2", "", 403),
        ("history:van:1 move:van:1", "&from=0", 400),
        ("history:van:1 move:van:1", "", 204),
    ] {
        let sender = fixture.sender("1", grants);
        let reply = fixture.send(&sender, &format!("POST {TRACK}{query}"), track.clone()).await;
        assert_eq!(reply.status, status, "{grants}: {reply:?}");
    }
    fixture.node.stop().await;
}

#[tokio::test]
async fn only_the_grant_history_reveals_positions() {
    let fixture = start().await;
    fixture.put("a", "1,1").await;
    let listed = fixture
        .get(&fixture.admin, "/nomad/v1/objects?prefix=history:")
        .await
        .column("items", "id");
    let segment = listed[0].as_str().unwrap().replace('/', "%2F");
    let object = format!("/nomad/v1/objects/{segment}");
    for (grants, call, status) in [
        ("read,write,move,delete:*", format!("GET {TRACK}"), 403),
        ("history:van:2", format!("GET {TRACK}"), 403),
        ("history:van:2", "GET /nomad/v1/backup/pending/van:1".to_owned(), 403),
        ("history:van:{sub}", format!("GET {TRACK}"), 200),
        ("history:*", format!("DELETE {TRACK}"), 403),
        ("history:van:2 delete:*", format!("DELETE {TRACK}"), 403),
        ("read:* history:van:2", format!("GET {object}"), 403),
        ("read:*", format!("GET {object}/location"), 403),
        ("read:*", format!("GET /nomad/v1/backup/objects/{segment}"), 403),
        ("read:*", format!("GET /nomad/overlay-storage/get/{segment}"), 403),
        ("read:* history:*", format!("GET {object}"), 200),
        ("write,delete:* history:*", format!("PUT {object}"), 403),
        ("write,delete:* history:*", format!("DELETE {object}"), 403),
        ("history:van:1 delete:van:1", format!("DELETE {TRACK}"), 200),
    ] {
        assert_eq!(
            fixture.send(&fixture.sender("1", grants), &call, "").await.status,
            status,
            "{grants}: {call}"
        );
    }
    let reader = fixture.sender("1", "read:*");
    fixture.get(&reader, "/nomad/v1/backup/history").await.expect(200, r#""hidden":true"#);

    fixture.send(&fixture.admin, &format!("DELETE {RULE}"), "").await.expect(204, "");
    fixture.get(&reader, &object).await.expect(403, "reserved for history");
    let first = fixture.get(&reader, "/nomad/v1/objects?limit=1").await.json();
    let rest = format!("/nomad/v1/objects?limit=1&cursor={}", first["next"].as_str().unwrap());
    assert_eq!(fixture.get(&reader, &rest).await.column("items", "id"), ["van:1"]);
    for path in ["/nomad/v1/objects", "/nomad/storage/get/object-ledger"] {
        assert!(
            !fixture.get(&reader, path).await.expect(200, "van:1").text.contains("history:"),
            "{path}"
        );
    }
    fixture.node.stop().await;
}

#[tokio::test]
async fn invalid_rule_or_range_names_the_cause_and_changes_nothing() {
    let fixture = start().await;
    fixture.put("past:1", "1,1").await;
    for (member, value, status, text) in [
        ("subjects", json!(""), 400, "subjects is missing"),
        ("subjects", json!("van:1"), 412, "one rule"),
        ("retention", Value::Null, 400, "retention is invalid"),
        ("retention", json!("59s"), 400, "give 1m to 3660d"),
        ("retention", json!("3661d"), 400, "give 1m to 3660d"),
        ("minInterval", json!("0s"), 400, "give 100ms to 1h"),
        ("into", json!("past:"), 412, "past:1"),
        ("into", json!("x".repeat(1_020)), 400, "no room"),
        ("fences", json!("site:"), 400, "unknown field"),
    ] {
        let mut rule = json!({ "subjects": "bus:", "retention": "1d" });
        rule[member] = value;
        fixture
            .send(&fixture.admin, "PUT /nomad/v1/history/rules/buses", rule)
            .await
            .expect(status, text);
    }
    for method in ["GET", "DELETE"] {
        for (query, status, text) in [
            ("from=5", 400, "id is missing"),
            ("id=bus:1", 404, "no history rule covers"),
            ("id=van:1&from=", 400, "Unix milliseconds"),
            ("id=van:1&from=2026-05-17T09:30:00", 400, "Unix milliseconds"),
            ("id=van:1&from=6&to=5", 400, "swap them"),
            ("id=van:1&from=6&at=7", 400, "at"),
            ("id=van:1&limit=0", 400, "limit"),
            ("id=van:1&start=5", 400, "start"),
        ] {
            fixture
                .send(&fixture.admin, &format!("{method} /nomad/v1/history?{query}"), "")
                .await
                .expect(status, text);
        }
    }
    assert_eq!(
        fixture.get(&fixture.admin, "/nomad/v1/history/rules").await.column("items", "name"),
        ["fleet"]
    );
    let feature = fixture.get(&fixture.admin, &format!("{TRACK}&format=geojson")).await.json();
    assert_eq!(feature["geometry"], json!({ "type": "Point", "coordinates": [2.0, 3.0] }));
    fixture.node.clock.advance_ms(120_000);
    let shorter = json!({ "subjects": "van:", "retention": "1m" });
    fixture.send(&fixture.admin, &format!("PUT {RULE}"), shorter).await.expect(200, "1m");
    fixture.get(&fixture.admin, TRACK).await.expect(200, r#""items":[]"#);
    fixture.node.stop().await;
}

#[tokio::test]
async fn grpc_manages_rules_and_reads_and_erases_a_track() {
    async fn call<M: prost::Message + Default>(
        fixture: &Fixture,
        method: &str,
        request: impl prost::Message,
    ) -> M {
        let path = format!("/nomad.spatial.v1.SpatialService/{method}");
        fixture.call(&fixture.admin, &path, &request).await.unwrap().remove(0)
    }
    let fixture = start().await;
    let page: HistoryPage = call(
        &fixture,
        "GetHistory",
        GetHistoryRequest { id: "van:1".into(), ..Default::default() },
    )
    .await;
    assert_eq!(Vec::from_iter(page.items.iter().map(|it| it.position.unwrap().y)), [3.0]);
    let time = Some(page.items[0].time);
    let erasure: HistoryErasure = call(
        &fixture,
        "EraseHistory",
        EraseHistoryRequest { id: "van:1".into(), from_time: time, to_time: time },
    )
    .await;
    assert_eq!(erasure, HistoryErasure { erased: 1, next: None });

    let rule = HistoryRule {
        name: "buses".into(),
        subjects: "bus:".into(),
        retention_ms: 60_000,
        ..Default::default()
    };
    let created: HistoryRuleStatus = call(&fixture, "PutHistoryRule", rule.clone()).await;
    assert_eq!(
        created.rule,
        Some(HistoryRule { min_interval_ms: 1_000, into: "history:".into(), ..rule })
    );
    let DeleteHistoryRuleResponse {} =
        call(&fixture, "DeleteHistoryRule", DeleteHistoryRuleRequest { name: "fleet".into() })
            .await;
    let listed: HistoryRuleList =
        call(&fixture, "ListHistoryRules", ListHistoryRulesRequest {}).await;
    assert_eq!(listed.items, [created]);
    fixture.node.stop().await;
}
