//! Server-sent events: the format, the selectors, resuming, and invalid URLs.

use serde_json::json;

use super::{Fixture, until};
use nomad_core::watch::WATCH_VALUE_BYTES_MAX;

#[tokio::test]
async fn area_watch_sends_snapshot_then_changes_as_json() {
    let fixture = Fixture::start().await;
    fixture.put("a", "1,1,7", "hi").await;
    fixture.put("far", "9,9", "").await;
    let mut events = fixture.sse("circle=1,2,2&value=true", &[]).await;
    let mut enter = events.expect("enter").await;
    let object = enter["object"].as_object_mut().unwrap();
    for version in ["version", "positionVersion"] {
        assert_eq!(object.remove(version).unwrap().as_str().unwrap().len(), 33);
    }
    let object = json!({"position": {"x": 1.0, "y": 1.0, "z": 7.0}, "positionTime": fixture.position_time("a").await, "value": "aGk="});
    assert_eq!(enter, json!({"kind": "enter", "id": "a", "distance": 1.0, "object": object}));
    assert_eq!(events.expect("snapshotEnd").await, json!({"kind": "snapshotEnd"}));
    assert!((500..2_500).contains(&events.retry.unwrap()));

    let headers = [("nomad-mode", "live"), ("content-type", "application/json")];
    let body = r#"{"x":1,"y":0,"detail":"bg=="}"#;
    assert_eq!(
        fixture.send("PUT /nomad/v1/objects/a/position", &headers, body).await.status(),
        204
    );
    let object = json!({"position": {"x": 1.0, "y": 0.0}, "positionTime": fixture.position_time("a").await, "positionDetail": "bg=="});
    let moved = json!({"kind": "move", "id": "a", "distance": 2.0, "object": object});
    assert_eq!(events.expect("move").await, moved);
    fixture.delete("a").await;
    assert_eq!(events.expect("exit").await, json!({"kind": "exit", "id": "a", "cause": "deleted"}));
    fixture.stop().await;
}

#[tokio::test]
async fn each_selector_and_option_of_the_url_takes_effect() {
    let fixture = Fixture::start().await;
    for (id, position) in [("a", "1,1,5"), ("b%20c", "2,1"), ("far", "9,9")] {
        fixture.put(id, position, "").await;
    }
    let table: [(&str, &[&str]); 10] = [
        ("id=far&id=b+c&id=none", &["put b c", "put far"]),
        ("prefix=", &["put a", "put b c", "put far"]),
        ("prefix=f", &["put far"]),
        ("prefix=&snapshot=false", &[]),
        ("bbox=0,0,3,3&prefix=b", &["enter b c"]),
        ("bbox=0,0,3,3&minZ=4&maxZ=6", &["enter a"]),
        ("bbox=8,8,10,10&kinds=inside,exit", &["inside far"]),
        ("polygon=0,0,2.5,0,0,2.5", &["enter a"]),
        ("around=a&radius=2&rings=1:20,2:2&margin=0.1&maxHz=5", &["enter b c"]),
        ("circle=9,9,1&versions=true", &["enter far"]),
    ];
    for (query, expected) in table {
        let mut seen = fixture.sse(query, &[]).await.until_bookmark().await;
        assert_eq!(seen.pop().as_deref(), Some("snapshotEnd"), "{query}");
        seen.sort();
        assert_eq!(seen, expected, "{query}");
    }
    fixture.stop().await;
}

#[tokio::test]
async fn large_value_is_omitted_and_markup_stays_on_one_line() {
    let fixture = Fixture::start().await;
    fixture.put("%3Cb%3E%22", "1,1", &"x".repeat(WATCH_VALUE_BYTES_MAX + 1)).await;
    let put = fixture.sse("prefix=&value=true", &[]).await.expect("put").await;
    assert_eq!((&put["id"], &put["valueOmitted"]), (&json!("<b>\""), &json!(true)));
    assert!(put["object"].get("value").is_none(), "{put}");
    let put = fixture.sse("prefix=", &[]).await.expect("put").await;
    assert!(put.get("valueOmitted").is_none(), "{put}");
    fixture.stop().await;
}

#[tokio::test]
async fn last_event_id_resumes_and_overrides_token() {
    let fixture = Fixture::start().await;
    fixture.put("p1", "1,1", "").await;
    fixture.put("p2", "1,1", "").await;
    let mut first = fixture.sse("prefix=p", &[]).await;
    assert_eq!(first.until_bookmark().await.len(), 3);
    let token = first.last_id.clone().unwrap();
    fixture.delete("p1").await;
    let (by_query, by_header) = (format!("prefix=p&token={token}"), [("last-event-id", &*token)]);
    for (query, headers) in [(&*by_query, &[][..]), ("prefix=p&token=old", &by_header[..])] {
        let mut resumed = fixture.sse(query, headers).await;
        assert_eq!(resumed.expect("delete").await["id"], "p1");
        resumed.expect("snapshotEnd").await;
    }

    let garbled = token.get(..token.len() / 2).unwrap();
    for (query, token) in [("prefix=q", &*token), ("prefix=p", garbled), ("prefix=p", "<x>")] {
        let (status, field, detail) = fixture.refusal(query, &[("last-event-id", token)]).await;
        assert_eq!((status, &*field), (400, "token"), "{query} {token}: {detail}");
    }
    fixture.stop().await;
}

#[tokio::test]
async fn invalid_url_is_refused_with_field_and_value() {
    let fixture = Fixture::start().await;
    let table = [
        ("", "query", "no selector"),
        ("value=true", "query", "no selector"),
        ("prefx=a", "query", "did you mean prefix?"),
        ("id=a&bbox=0,0,1,1", "bbox", "id and bbox"),
        ("id=", "ids", "empty"),
        ("id=a&prefix=a", "prefix", "ids"),
        ("bbox=0,0,1", "bbox", "\"0,0,1\""),
        ("bbox=0,0,1,NaN", "bbox", "NaN"),
        ("bbox=0,0,1,1&bbox=0,0,1,1", "bbox", "twice"),
        ("circle=1,1,-1", "area", "-1"),
        ("circle=1,1,1&radius=1", "radius", "around"),
        ("polygon=0,0,1,0,1", "polygon", "pairs"),
        ("polygon=0,0,1,1", "area", "2"),
        ("around=a", "radius", "missing"),
        ("around=a&radius=0", "radius", "0"),
        ("around=%07&radius=1", "around", "U+0007"),
        ("prefix=&maxHz=-1", "maxHz", "-1"),
        ("prefix=&maxHz=fast", "maxHz", "\"fast\""),
        ("prefix=&kinds=put,gap", "kinds", "\"gap\""),
        ("prefix=&kinds=enter", "kinds", "enter"),
        ("prefix=&dwellMs=5", "dwellMs", "needs"),
        ("bbox=0,0,1,1&dwellMs=-5", "dwellMs", "-5"),
        ("bbox=0,0,1,1&margin=0.5", "margin", "circle"),
        ("circle=1,1,1&rings=5", "rings", "\"5\""),
        ("circle=1,1,1&rings=5:1,2:1", "rings", "increase"),
        ("prefix=&snapshot=no", "snapshot", "\"no\""),
    ];
    for (query, expected, text) in table {
        let (status, field, detail) = fixture.refusal(query, &[]).await;
        assert_eq!((status, &*field), (400, expected), "{query}: {detail}");
        assert!(detail.contains(text), "{query}: {detail}");
    }
    let head = fixture.send("HEAD /nomad/v1/watch?prefix=", &[], "").await;
    assert_eq!(head.headers()["content-type"], "text/event-stream");
    until(|| fixture.stats().connections == 0).await;
    fixture.stop().await;
}

#[tokio::test]
async fn reconnection_during_a_snapshot_gets_a_gap_and_all_objects() {
    let fixture = Fixture::start().await;
    fixture.put("p1", "1,1", "").await;
    fixture.put("p2", "1,1", "").await;
    let mut first = fixture.sse("prefix=p", &[]).await;
    first.expect("put").await;
    let mut id = first.last_id.unwrap();
    for query in ["prefix=p", "prefix=p&snapshot=false"] {
        let mut resumed = fixture.sse(query, &[("last-event-id", &id)]).await;
        resumed.expect("gap").await;
        id = resumed.last_id.clone().expect("a gap has an id");
        let mut seen = resumed.until_bookmark().await;
        seen.sort();
        assert_eq!(seen, ["put p1", "put p2", "snapshotEnd"]);
    }
    fixture.stop().await;
}

#[tokio::test]
async fn event_source_gets_a_temporary_refusal_as_an_event() {
    let browser = [("accept", "text/event-stream"), ("cache-control", "no-cache")];
    let fixture = Fixture::start().await;
    assert_eq!(fixture.refusal("bbox=1", &browser).await.0, 400);
    fixture.node.backend.admission.close("the node is stopping");
    assert_eq!(fixture.refusal("prefix=", &browser[..1]).await.0, 503);
    let mut events = fixture.sse("prefix=", &browser).await;
    let expected = json!({
        "kind": "error", "code": "UNAVAILABLE", "message": "the node is stopping", "ended": true
    });
    assert_eq!((events.next().await, events.next().await), (Some(expected), None));
    assert!(events.retry.is_some() && events.last_id.is_none());
    fixture.stop().await;
}

#[tokio::test]
async fn objects_enter_and_exit_a_filter() {
    for selector in ["prefix=", "bbox=0,0,9,9"] {
        let fixture = Fixture::start().await;
        fixture.put("strong", "1,1", r#"{"hp":90}"#).await;
        fixture.put("weak", "2,1", r#"{"hp":10}"#).await;
        let mut sse = fixture.sse(&format!("{selector}&where=hp%3C20"), &[]).await;
        let weak = sse.expect("enter").await;
        assert!(weak["id"] == "weak" && weak["object"]["value"].is_null(), "{weak}");
        sse.expect("snapshotEnd").await;
        fixture.put("strong", "1,1", r#"{"hp":5}"#).await;
        assert_eq!(sse.expect("enter").await["id"], "strong");
        fixture.put("weak", "2,1", r#"{"hp":50}"#).await;
        let exit = sse.expect("exit").await;
        assert!(exit["id"] == "weak" && exit["cause"] == "filter", "{exit}");
        let (status, field, detail) = fixture.refusal(&format!("{selector}&where=hp"), &[]).await;
        assert!((status, &*field) == (400, "where") && detail.contains("column 3"), "{detail}");
        drop(sse);
        fixture.stop().await;
    }
}
