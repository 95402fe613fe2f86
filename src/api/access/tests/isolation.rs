//! `player:1` can neither touch `player:10` nor learn of it.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use tonic::Code;

use super::{Fixture, Sender};
use nomad_actors::messages::local_store::LocalStoreMsg;
use nomad_core::model::{
    change::{Change, Condition, Content},
    object::ObjectId,
};
use nomad_ports::object_store::Tier;
use nomad_proto::{
    groupstorage::{GetObjectRequest, ListObjectsRequest, ListObjectsResponse},
    spatial::{NearbyRequest, QueryResponse, SetPositionRequest},
};
use nomad_runtime::RequestContext;

const READABLE: [&str; 3] = ["item:1", "player:1", "zone:1"];

/// Starts a node on which hidden objects lie between the readable ones, by id and by distance.
async fn start() -> (Fixture, Sender) {
    let fixture = Fixture::start().await;
    let ids = ["chest:10", "item:1", "key:10", "player:1", "player:10", "zone:1", "zoo:10"];
    for (x, id) in (1..).zip(ids) {
        fixture.put(id, &format!("{x},1")).await;
    }
    let player = fixture.sender("1", "read,write,move,delete:player:{sub} read:item:* read:zone:*");
    (fixture, player)
}

/// Asserts that a cursor in base64 has no hidden id.
#[track_caller]
fn assert_harmless(cursor: &str) {
    let decoded = URL_SAFE_NO_PAD.decode(cursor).unwrap();
    assert!(!String::from_utf8_lossy(&decoded).contains(":10"), "{decoded:?}");
}

/// Follows a listing with pages of one object, and returns the ids.
async fn pages(fixture: &Fixture, sender: &Sender, path: &str) -> Vec<Value> {
    let (mut ids, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = fixture.get(sender, &format!("{path}&limit=1&cursor={cursor}")).await;
        let (items, next) = (page.column("items", "id"), page.json()["next"].clone());
        assert!(items.len() == 1 || next.is_null(), "the filter precedes the limit: {page:?}");
        assert!(!page.text.contains(":10\""), "{page:?}");
        ids.extend(items);
        let Some(next) = next.as_str() else { return ids };
        assert_harmless(next);
        next.clone_into(&mut cursor);
    }
}

#[tokio::test]
async fn call_on_another_id_is_denied_alike_whether_it_exists_or_not() {
    let (fixture, player) = start().await;
    let other = async || fixture.get(&fixture.admin, "/nomad/storage/get/player:10").await.text;
    let before = other().await;
    let (live, expiring) = (player.with("nomad-mode", "live"), player.with("nomad-ttl", "1"));
    let (point, object) = (r#"{"x":9,"y":9}"#, r#"{"id":"ID"}"#);
    for (sender, call, body, verb) in [
        (&player, "GET /nomad/v1/objects/ID", "", "read"),
        (&player.with("if-none-match", "*"), "GET /nomad/v1/objects/ID", "", "read"),
        (&player, "GET /nomad/v1/objects/ID/position", "", "read"),
        (&player, "GET /nomad/v1/objects/ID/location", "", "read"),
        (&player, "GET /nomad/storage/get/ID", "", "read"),
        (&player, "GET /nomad/overlay-storage/get/ID", "", "read"),
        (&player, "PUT /nomad/v1/objects/ID", "x", "write"),
        (&player.with("if-none-match", "*"), "PUT /nomad/v1/objects/ID", "x", "write"),
        (&player, "POST /nomad/storage/put", object, "write"),
        (&player, "PUT /nomad/storage/update", object, "write"),
        (&player, "PUT /nomad/v1/objects/ID/position", point, "move"),
        (&live, "PUT /nomad/v1/objects/ID/position", point, "move"),
        (&expiring, "PUT /nomad/v1/objects/ID/position", point, ""),
        (&player, "DELETE /nomad/v1/objects/ID/position", "", "move"),
        (&player, "DELETE /nomad/v1/objects/ID", "", "delete"),
        (&player, "DELETE /nomad/storage/delete/ID", "", "delete"),
    ] {
        let mut seen = Vec::new();
        for id in ["player:10", "player:11"] {
            let reply = fixture.send(sender, &call.replace("ID", id), body.replace("ID", id)).await;
            let mut reply = reply.expect(403, &format!("{verb}:{id}"));
            reply.headers.remove("nomad-request-id");
            seen.push((reply.json()["detail"].to_string().replace(id, "ID"), reply.headers));
        }
        assert_eq!(seen[0], seen[1], "{call}");
    }
    assert_eq!(fixture.refusals("permission"), 32.0);
    for id in ["player:10", "player:11"] {
        let get = GetObjectRequest { id: id.into() };
        let moved = SetPositionRequest { id: id.into(), ..SetPositionRequest::default() };
        for denied in [
            fixture.open(&player, "/grpc.groupstorage.GroupStorageService/get", &get).await,
            fixture.open(&player, "/grpc.groupstorage.GroupStorageService/delete", &get).await,
            fixture.open(&player, "/grpc.peerstorage.PeerStorageService/get", &get).await,
            fixture.open(&player, "/nomad.spatial.v1.SpatialService/SetPosition", &moved).await,
        ] {
            assert_eq!(denied.unwrap_err().code(), Code::PermissionDenied);
        }
    }
    assert_eq!(other().await, before);
    let position = fixture.get(&fixture.admin, "/nomad/v1/objects/player:10/position").await;
    assert_eq!(position.json()["x"], 5.0);

    fixture.send(&live, "PUT /nomad/v1/objects/player:1/position", point).await.expect(204, "");
    fixture.send(&player, "PUT /nomad/v1/objects/player:1", "x").await.expect(204, "");
    fixture.send(&player, "PUT /nomad/v1/objects/item:1", "x").await.expect(403, "write:item:1");
    fixture.send(&player, "DELETE /nomad/v1/objects/player:1", "").await.expect(204, "");
    // This path also names the object `player:1/position`, which the player may not read.
    fixture.put("player:1%2Fposition", "1,1").await;
    fixture.get(&player, "/nomad/v1/objects/player:1/position").await.expect(404, "player:1");
    fixture.node.stop().await;
}

#[tokio::test]
async fn move_with_expiry_needs_write_grant() {
    let (fixture, _) = start().await;
    let (one, point) = ("PUT /nomad/v1/objects/item:1/position", r#"{"x":9,"y":9}"#);
    let (mover, both) = (fixture.sender("1", "move:*"), fixture.sender("1", "move,write:*"));
    let expiry = async || {
        let found = fixture.get(&fixture.admin, "/nomad/v1/objects/item:1").await;
        found.expect(200, "").headers.contains_key("nomad-expires")
    };
    fixture.send(&mover, one, point).await.expect(204, "");
    for (name, value) in [("nomad-ttl", "60"), ("nomad-expires", "0")] {
        fixture.send(&mover.with(name, value), one, point).await.expect(403, "write");
    }
    let moves = json!([{"id": "item:1", "x": 8, "y": 8}]);
    let reply =
        fixture.send(&mover.with("nomad-ttl", "60"), "POST /nomad/v1/positions", moves).await;
    assert_eq!(reply.column("results", "status"), [403]);
    assert!(!expiry().await);
    fixture.send(&both.with("nomad-ttl", "60"), one, point).await.expect(204, "");
    assert!(expiry().await);
    fixture.node.stop().await;
}

#[tokio::test]
async fn batch_is_checked_per_item() {
    let (fixture, player) = start().await;
    let ids = ["player:1", "player:10", "player:11"];
    for kind in ["get", "put", "delete"] {
        if kind == "delete" {
            for mode in ["fast", "live"] {
                let moves = json!(ids.map(|id| json!({"id": id, "x": 9, "y": 9})));
                let sender = player.with("nomad-mode", mode);
                let reply = fixture.send(&sender, "POST /nomad/v1/positions", moves).await;
                assert_eq!(reply.column("results", "status"), [204, 403, 403], "{mode}");
            }
        }
        let batch = json!({"operations": ids.map(|id| json!({kind: {"id": id}}))});
        let reply = fixture.send(&player, "POST /nomad/v1/batch", batch).await;
        let own = if kind == "get" { 200 } else { 204 };
        assert_eq!(reply.column("results", "status"), [own, 403, 403], "{kind}");
        let results = &reply.json()["results"];
        assert_eq!(results[1].to_string().replace(":10", ":11"), results[2].to_string());
    }
    let other = fixture.get(&fixture.admin, "/nomad/v1/objects/player:10").await;
    assert_eq!(other.expect(200, "value of player:10").headers["nomad-position"], "5,1");
    assert_eq!(fixture.refusals("permission"), 5.0, "one per request");
    fixture.node.stop().await;
}

#[tokio::test]
async fn grant_to_move_suffices_for_the_moves_of_a_batch() {
    let (fixture, _) = start().await;
    let device = fixture.sender("1", "move:player:{sub}");
    let moved = |id| json!({"move": {"id": id, "x": 2, "y": 2}});
    let operations = [moved("player:1"), moved("player:10"), json!({"get": {"id": "player:1"}})];
    let batch = json!({ "operations": operations });
    let reply = fixture.send(&device, "POST /nomad/v1/batch", batch).await;
    assert_eq!(reply.column("results", "status"), [204, 403, 403]);
    fixture.node.stop().await;
}

#[tokio::test]
async fn listings_and_queries_are_filtered_before_their_limit() {
    let (fixture, player) = start().await;
    for path in [
        "/nomad/v1/objects?prefix=",
        "/nomad/v1/objects?scope=network",
        "/nomad/v1/nearby?x=0&y=1&value=true",
        "/nomad/v1/within?bbox=0,0,10,10",
    ] {
        assert_eq!(pages(&fixture, &player, path).await, READABLE, "{path}");
        assert_eq!(
            fixture
                .get(&fixture.admin, &format!("{path}&limit=9"))
                .await
                .column("items", "id")
                .len(),
            7
        );
    }
    assert_eq!(pages(&fixture, &player, "/nomad/v1/objects?prefix=player:1").await, ["player:1"]);
    fixture.get(&player, "/nomad/v1/objects?prefix=player:10").await.expect(403, "lacks");
    // Which groups were asked depends on the hidden objects.
    let empty = fixture.get(&player, "/nomad/v1/within?bbox=4.5,0,5.5,2").await.json();
    assert_eq!((&empty["items"], &empty["groups"]), (&json!([]), &json!([])));

    let request = ListObjectsRequest { page_size: 1, ..ListObjectsRequest::default() };
    let listed: Vec<ListObjectsResponse> = fixture
        .call(&player, "/grpc.groupstorage.GroupStorageService/list", &request)
        .await
        .unwrap();
    assert!(listed.iter().flat_map(|page| &page.items).map(|item| &item.id).eq(READABLE));
    assert!(listed.iter().all(|page| !page.next.contains(":10")), "{listed:?}");
    let request = NearbyRequest { limit: 3, ..NearbyRequest::default() };
    let found: Vec<QueryResponse> =
        fixture.call(&player, "/nomad.spatial.v1.SpatialService/Nearby", &request).await.unwrap();
    assert!(found[0].items.iter().map(|item| &item.id).eq(READABLE));
    fixture.node.stop().await;
}

#[tokio::test]
async fn streamed_listing_ends_when_its_token_is_revoked() {
    use http_body_util::BodyExt as _;
    let (fixture, player) = start().await;
    let request = ListObjectsRequest { page_size: 1, ..ListObjectsRequest::default() };
    let path = "/grpc.groupstorage.GroupStorageService/list";
    let unread = fixture.open(&player, path, &request).await.unwrap();
    fixture.revoke("subject", "1").await;
    let rest = unread.collect().await.unwrap();
    assert_eq!(rest.trailers().unwrap()["grpc-status"], "16");
    assert!(!String::from_utf8_lossy(&rest.to_bytes()).contains("player:1"));
    fixture.node.stop().await;
}

#[tokio::test]
async fn ledger_has_only_readable_objects() {
    let (fixture, player) = start().await;
    let path = "/nomad/storage/get/object-ledger";
    let keys = |json: Value| json.as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    let is_complete = async {
        while !fixture.get(&fixture.admin, path).await.text.contains("zoo:10") {
            fixture.node.clock.advance_ms(100);
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(30), is_complete).await.unwrap();
    let (mut ids, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = fixture.get(&player, &format!("{path}?limit=1&cursor={cursor}")).await;
        ids.extend(keys(page.json()));
        let Some(next) = page.headers.get("nomad-next-cursor") else { break };
        next.to_str().unwrap().clone_into(&mut cursor);
        assert_harmless(&cursor);
    }
    ids.sort();
    assert_eq!(ids, READABLE);
    let by_peer =
        fixture.get(&player, "/nomad/storage/get/peer-ledger").await.expect(200, "item:1");
    assert!(!by_peer.text.contains(":10\""), "{by_peer:?}");
    fixture.node.stop().await;
}

#[tokio::test]
async fn lost_and_found_has_only_readable_objects() {
    let (fixture, player) = start().await;
    let service = &fixture.node.backend.service;
    for id in ["item:1", "player:1", "player:10"] {
        let (creation_time, expires_at, content_type, spot) = Default::default();
        let content =
            Content { value: "loser".into(), creation_time, expires_at, content_type, spot };
        let change = Change::Write { content, condition: Condition::Any };
        let (tier, id) = (Tier::Overlay, ObjectId::parse(id).unwrap());
        let make = |reply| LocalStoreMsg::Write { tier, id, change, reply };
        let stored = service.store.ask(&"test".into(), RequestContext::default(), make).await;
        stored.unwrap().unwrap().unwrap();
    }
    service.clone().migrate_legacy_tier().await;
    let all = fixture.get(&fixture.admin, "/nomad/v1/lost").await;
    let ids = all.column("items", "id");
    assert_eq!(ids.len(), 3);
    let own = fixture.get(&player, "/nomad/v1/lost?limit=2").await;
    assert!(own.column("items", "id").len() == 2 && !own.text.contains("player:10"), "{own:?}");
    assert!(own.json()["next"].is_null());
    for (id, key) in ids.iter().zip(all.column("items", "key")) {
        let path = format!("/nomad/v1/lost/{}", key.as_str().unwrap());
        let read = fixture.get(&player, &path).await;
        let deleted = fixture.send(&player, &format!("DELETE {path}"), "").await;
        assert!(!format!("{read:?}{deleted:?}").contains("player:10"));
        let expected = match id.as_str().unwrap() {
            "player:1" => (200, 204),
            "item:1" => (200, 403),
            _ => (404, 404),
        };
        assert_eq!((read.status, deleted.status), expected, "{id}");
    }
    assert_eq!(fixture.get(&fixture.admin, "/nomad/v1/lost").await.column("items", "id").len(), 2);
    fixture.node.stop().await;
}

#[tokio::test]
async fn player_finds_nodes_but_no_counts_traces_or_metrics() {
    let (fixture, player) = start().await;
    fixture.get(&player, "/nomad/v1/groups").await.expect(200, "127.0.0.1:8080");
    let public = async || {
        let mut seen = Vec::new();
        for path in ["groups", "world", "world/density"] {
            seen.push(
                fixture.get(&player, &format!("/nomad/v1/{path}")).await.expect(200, "").text,
            );
        }
        seen
    };
    let before = public().await;
    fixture.put("player:12", "9,9").await;
    assert_eq!(public().await, before);
    assert_eq!(fixture.get(&player, "/nomad/v1/world/density").await.json()["groups"], json!([]));
    let reader = fixture.sender("2", "read:*");
    assert_eq!(
        fixture.get(&reader, "/nomad/v1/world/density").await.column("groups", "objects"),
        [8]
    );
    for (path, grant) in [
        ("/nomad/debug/trace?object=player:1", "admin"),
        ("/nomad/debug/trace/capture", "admin"),
        ("/nomad/debug/actors", "admin"),
        ("/nomad/debug/requests", "admin"),
        ("/nomad/debug/requests/4bf92f3577b34da6a3ce929d0e0e4736", "admin"),
        ("/metrics", "metrics"),
        ("/nomad/v1/status", "metrics"),
    ] {
        fixture.get(&player, path).await.expect(403, &format!("lacks the grant {grant}"));
    }
    for path in ["/metrics", "/nomad/v1/status"] {
        let reply = fixture.get(&fixture.sender("3", "metrics"), path).await.expect(200, "");
        assert!(!reply.text.contains("player:"), "{path}");
    }
    fixture.node.stop().await;
}

#[tokio::test]
async fn bound_hides_positions_outside_its_circle() {
    let (fixture, _) = start().await;
    let player = fixture.sender("1", "read:* move:player:{sub} within:1.5:player:{sub}");
    let visible = async || {
        let mut seen = Vec::new();
        for query in ["nearby?x=0&y=1&limit=9", "within?bbox=0,0,10,10"] {
            seen.push(
                fixture.get(&player, &format!("/nomad/v1/{query}")).await.column("items", "id"),
            );
        }
        assert_eq!(seen[0], seen[1]);
        seen.remove(0)
    };
    assert_eq!(visible().await, ["key:10", "player:1", "player:10"]);
    let far = fixture.get(&player, "/nomad/v1/objects/zone:1").await.expect(200, "value of zone:1");
    assert!(!far.headers.contains_key("nomad-position"));
    fixture.get(&player, "/nomad/v1/objects/zone:1/position").await.expect(404, "no position");
    fixture.get(&player, "/nomad/v1/objects/zone:1/location").await.expect(403, "within 1.5");
    let batch = json!({"operations": [{"get": {"id": "zone:1"}}]});
    let got = fixture.send(&player, "POST /nomad/v1/batch", batch).await.expect(200, "zone:1");
    assert!(!got.text.contains("position"), "{got:?}");
    assert_eq!(fixture.get(&player, "/nomad/v1/world/density").await.json()["groups"], json!([]));

    let point = json!({"x": 7, "y": 1});
    fixture.send(&player, "PUT /nomad/v1/objects/player:1/position", point).await.expect(204, "");
    assert_eq!(fixture.get(&player, "/nomad/v1/objects/zone:1/position").await.json()["x"], 6.0);
    let seen = fixture.get(&player, "/nomad/v1/within?bbox=0,0,10,10").await.column("items", "id");
    assert_eq!(seen, ["player:1", "zone:1", "zoo:10"]);
    fixture.node.stop().await;
}

#[tokio::test]
async fn filters_orders_and_shapes_reveal_nothing_hidden() {
    let (fixture, player) = start().await;
    for (x, id) in (1..).zip(["item:1", "key:10", "player:1", "player:10", "zone:1"]) {
        let geometry = json!({"type": "Point", "coordinates": [9, 9]});
        let value = json!({"type": "Feature", "geometry": geometry, "properties": {"radius": x}});
        let sender = fixture.admin.with("content-type", "application/geo+json");
        fixture.send(&sender, &format!("PUT /nomad/v1/objects/{id}"), value).await.expect(204, "");
    }
    for search in [
        "objects?scope=network",
        "nearby?x=0&y=1&radius=20",
        "within?bbox=0,0,9,9",
        "intersects?x=9&y=9",
    ] {
        let path = format!("/nomad/v1/{search}");
        assert_eq!(pages(&fixture, &player, &format!("{path}&where=radius%3E0")).await, READABLE);
        let top = fixture.get(&player, &format!("{path}&orderBy=-radius&limit=2")).await;
        assert_eq!(top.column("items", "id"), ["zone:1", "player:1"], "{search}");
        // A guess of a hidden value gets the same response whether or not it is right.
        let guess = async |radius| {
            fixture.get(&player, &format!("{path}&where=radius%3D{radius}")).await.text
        };
        assert_eq!(guess(4).await, guess(7).await, "{search}");
    }
    let bounded = fixture.sender("1", "read:* within:1.5:player:{sub}");
    let path = "/nomad/v1/within?bbox=0,0,9,9";
    let top = fixture.get(&bounded, &format!("{path}&orderBy=-radius&limit=2")).await;
    assert_eq!(top.column("items", "id"), ["player:10", "player:1"]);
    let far = fixture.get(&bounded, &format!("{path}&count=true&where=radius%3D5")).await;
    assert_eq!(far.json()["count"], 0);
    // A shape is a value, and its hit does not have the object's position.
    let zone = fixture.get(&bounded, "/nomad/v1/intersects?x=9&y=9&prefix=zone").await;
    assert_eq!(zone.column("items", "position"), [json!({"x": 9.0, "y": 9.0})]);
    fixture.node.stop().await;
}

#[tokio::test]
async fn counts_origins_geofences_and_upserts_respect_the_grants() {
    let (fixture, player) = start().await;
    for (query, count) in [("within?bbox=0,0,9,9", 3), ("nearby?around=player:1&radius=9", 2)] {
        let page = fixture.get(&player, &format!("/nomad/v1/{query}&count=true")).await;
        assert_eq!(page.json()["count"], count, "{page:?}");
    }
    for id in ["player:10", "player:11"] {
        for query in ["nearby?limit=1&around", "within?geofence"] {
            let reply = fixture.get(&player, &format!("/nomad/v1/{query}={id}")).await;
            reply.expect(403, &format!("read:{id}"));
        }
    }
    let mover = fixture.sender("1", "move:player:*");
    for sender in [mover.with("nomad-mode", "live"), mover] {
        for (id, status) in [("player:1", 204), ("player:2", 403)] {
            let call = format!("PUT /nomad/v1/objects/{id}/position?upsert=true");
            assert_eq!(
                fixture.send(&sender, &call, r#"{"x":1,"y":1}"#).await.status,
                status,
                "{id}"
            );
        }
    }
    assert_eq!(fixture.get(&fixture.admin, "/nomad/v1/objects/player:2").await.status, 404);
    fixture.node.stop().await;
}
