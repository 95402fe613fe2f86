//! Trips and visits through REST and gRPC: what a tenant sees, and bad requests.

use serde_json::{Value, json};
use tonic::Code;

use super::{Fixture, Sender};
use nomad_ports::Clock as _;
use nomad_proto::spatial::{GetTripsRequest, GetVisitsRequest, HistoryQuery, TripPage, VisitPage};

const HISTORY: &str = "/nomad/v1/history";
const TENANT: &str = "history:van:{sub}:* read:site:{sub}:*";

/// Returns a node on which the vans of the tenants `a` and `b` have driven through both tenants' sites.
async fn start() -> Fixture {
    let fixture = Fixture::start().await;
    let rule = json!({ "subjects": "van:", "retention": "1d" });
    fixture.send(&fixture.admin, &format!("PUT {HISTORY}/rules/fleet"), rule).await.expect(201, "");
    let square =
        json!({ "type": "Polygon", "coordinates": [[[2, 0], [4, 0], [4, 2], [2, 2], [2, 0]]] });
    let start_ms = fixture.node.clock.wall().0 - 600_000;
    for tenant in ["a", "b"] {
        let site = format!("PUT /nomad/v1/objects/site:{tenant}:1");
        fixture.send(&fixture.admin, &site, &square).await.expect(201, "");
        // The first van's positions wait in its list, and the second's are in a segment.
        let samples = [1, 3, 5].map(|x| json!({ "time": start_ms + x * 1_000, "x": x, "y": 1 }));
        let reports = samples.clone().map(|it| {
            json!({ "id": format!("van:{tenant}:1"), "x": it["x"], "y": 1, "recordedAt": it["time"] })
        });
        let safe = fixture.admin.with("nomad-mode", "safe");
        fixture
            .send(&safe, "POST /nomad/v1/positions?upsert=true", json!(reports))
            .await
            .expect(200, "");
        let range = format!("from={start_ms}&to={}", start_ms + 5_000);
        let replace = format!("PUT {HISTORY}?id=van:{tenant}:2&{range}");
        fixture.send(&fixture.admin, &replace, json!({ "items": samples })).await.expect(200, "");
    }
    let invalid = "PUT /nomad/v1/objects/site:b:secret";
    fixture.send(&fixture.admin, invalid, "no area").await.expect(201, "");
    fixture
}

/// Returns the items of all pages of one item, and the text of those pages.
async fn search(fixture: &Fixture, sender: &Sender, query: &str) -> (Vec<Value>, String) {
    let (mut items, mut text, mut cursor) = (Vec::new(), String::new(), String::new());
    loop {
        let reply = fixture.get(sender, &format!("{HISTORY}/{query}&limit=1{cursor}")).await;
        let page = reply.expect(200, "items").json();
        items.extend(page["items"].as_array().unwrap().iter().cloned());
        text.push_str(&page.to_string());
        let Some(next) = page["next"].as_str() else { return (items, text) };
        cursor = format!("&cursor={next}");
    }
}

fn column<'a>(items: &'a [Value], field: &str) -> Vec<&'a str> {
    items.iter().map(|item| item[field].as_str().unwrap()).collect()
}

#[tokio::test]
async fn tenant_sees_only_its_own_trips_visits_and_fences() {
    let fixture = start().await;
    let tenant = fixture.sender("a", TENANT);
    for query in [
        "trips?stopRadius=0.1&prefix=van:",
        "visits?bbox=2,0,4,2&prefix=van:",
        "visits?geofence=site:a:1&prefix=v",
        "objects?prefix=van:",
    ] {
        let (all, _) = search(&fixture, &fixture.admin, query).await;
        assert_eq!(column(&all, "id"), ["van:a:1", "van:a:2", "van:b:1", "van:b:2"], "{query}");
        assert_eq!(search(&fixture, &tenant, query).await.0, all[..2], "{query}");
    }
    let query = "visits?fences=site:&prefix=van:";
    let (all, text) = search(&fixture, &fixture.admin, query).await;
    assert!(all.len() == 8 && text.contains("site:b:secret"), "{text}");
    let (own, text) = search(&fixture, &tenant, query).await;
    assert_eq!(column(&own, "fence"), ["site:a:1"; 2]);
    assert!(!text.contains(":b:"), "{text}");

    for query in [
        "trips?stopRadius=1&id=van:b:1",
        "trips?stopRadius=1&id=van:b:absent",
        "trips?stopRadius=1&prefix=van:b:",
        "objects?prefix=van:b:",
        "visits?bbox=2,0,4,2&id=van:b:1",
        "visits?geofence=site:b:1&id=van:a:1",
        "visits?fences=site:b:&id=van:a:1",
    ] {
        assert_eq!(
            fixture.get(&tenant, &format!("{HISTORY}/{query}")).await.status,
            403,
            "{query}"
        );
    }
    let reader = fixture.sender("a", "read:*");
    fixture
        .get(&reader, &format!("{HISTORY}/visits?fences=site:&prefix=van:"))
        .await
        .expect(403, "");

    // Another caller's cursor continues only within the own grants.
    let query = format!("{HISTORY}/trips?stopRadius=0.1&prefix=van:");
    let first = fixture.get(&fixture.admin, &format!("{query}&limit=2")).await.json();
    let rest = format!("{query}&cursor={}", first["next"].as_str().unwrap());
    assert_eq!(fixture.get(&fixture.admin, &rest).await.column("items", "id").len(), 2);
    fixture.get(&tenant, &rest).await.expect(200, r#""items":[]"#);
    fixture.node.stop().await;
}

#[tokio::test]
async fn grpc_searches_within_the_tenant() {
    const SERVICE: &str = "/nomad.spatial.v1.SpatialService";
    let fixture = start().await;
    let tenant = fixture.sender("b", TENANT);
    let query = |prefix: &str| Some(HistoryQuery { prefix: prefix.into(), ..Default::default() });
    let path = format!("{SERVICE}/GetTrips");
    let request = |prefix| GetTripsRequest {
        query: query(prefix),
        stop_radius: Some(0.1),
        ..Default::default()
    };
    let page: TripPage = fixture.call(&tenant, &path, &request("van:")).await.unwrap().remove(0);
    let trips = Vec::from_iter(page.items.iter().map(|it| (it.id.as_str(), it.distance)));
    assert_eq!(trips, [("van:b:1", 4.0), ("van:b:2", 4.0)]);
    let denied = fixture.call::<TripPage>(&tenant, &path, &request("van:a:")).await.unwrap_err();
    assert_eq!(denied.code(), Code::PermissionDenied);

    let request =
        GetVisitsRequest { query: query("van:"), fences: "site:".into(), ..Default::default() };
    let path = format!("{SERVICE}/GetVisits");
    let page: VisitPage = fixture.call(&tenant, &path, &request).await.unwrap().remove(0);
    let visits = Vec::from_iter(page.items.iter().map(|it| (it.id.as_str(), it.fence.as_str())));
    assert_eq!(visits, [("van:b:1", "site:b:1"), ("van:b:2", "site:b:1")]);
    fixture.node.stop().await;
}

#[tokio::test]
async fn invalid_search_names_the_cause() {
    let fixture = start().await;
    for (query, status, text) in [
        ("trips?stopRadius=1", 400, "prefix"),
        ("trips?stopRadius=1&id=van:a:1&prefix=van:", 400, "prefix"),
        ("trips?prefix=van:", 400, "stopRadius"),
        ("trips?prefix=van:&stopRadius=-1", 400, "stopRadius"),
        ("trips?prefix=van:&stopRadius=NaN", 400, "stopRadius"),
        ("trips?prefix=van:&stopRadius=1&stopMs=5", 400, "stopMs"),
        ("trips?prefix=van:&stopRadius=1&gapMs=0", 400, "gapMs"),
        ("trips?prefix=van:&stopRadius=1&from=0", 400, "32 days"),
        ("trips?prefix=van:&stopRadius=1&from=6&to=5", 400, "swap them"),
        ("trips?prefix=van:&stopRadius=1&limit=10001", 400, "limit"),
        ("trips?prefix=van:&stopRadius=1&cursor=abc", 400, "cursor"),
        ("trips?prefix=bus:&stopRadius=1", 404, "no history rule"),
        ("trips?id=bus:1&stopRadius=1", 404, "no history rule"),
        ("visits?prefix=van:", 400, "fences"),
        ("visits?prefix=van:&fences=site:&bbox=0,0,1,1", 400, "fences"),
        ("visits?prefix=van:&fences=site:&exitBuffer=-1", 400, "exitBuffer"),
        ("visits?prefix=van:&fences=site:&maxAccuracy=-1", 400, "maxAccuracy"),
        ("visits?prefix=van:&fences=depot:", 200, "there is no fence with the prefix"),
    ] {
        fixture.get(&fixture.admin, &format!("{HISTORY}/{query}")).await.expect(status, text);
    }
    fixture.node.stop().await;
}

#[tokio::test]
async fn condition_on_a_value_needs_the_grant_read() {
    let fixture = Fixture::start().await;
    let object = "/nomad/v1/objects/van:1";
    fixture.send(&fixture.admin, &format!("PUT {object}"), r#"{"pin":7}"#).await.expect(201, "");
    let writer = fixture.sender("1", "write,delete:*");
    for guess in ["pin=7", "pin=8"] {
        for method in ["PUT", "PATCH", "DELETE"] {
            let call = format!("{method} {object}?if={guess}");
            fixture.send(&writer, &call, "{}").await.expect(403, "read");
        }
        let body =
            json!({ "operations": [{ "patch": { "id": "van:1", "patch": {}, "if": guess } }] });
        fixture.send(&writer, "POST /nomad/v1/batch", &body).await.expect(200, r#""status":403"#);
        fixture.send(&writer, "POST /nomad/v1/transaction", &body).await.expect(403, "read");
    }
    let owner = fixture.sender("1", "read,delete:*");
    fixture.send(&owner, &format!("DELETE {object}?if=pin=7"), "").await.expect(204, "");
    fixture.node.stop().await;
}
