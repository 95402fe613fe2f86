//! Tests of objects: ids, the compatibility API, the resource API, listings and body limits.

use std::{convert::Infallible, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::Request;
use http_body::Frame;
use http_body_util::StreamBody;
use serde_json::json;

use super::Client;
use crate::test_backend::{NODE, NOW};
use nomad_actors::messages::local_store::LocalStoreMsg;
use nomad_config::Config;
use nomad_core::{
    model::{
        change::{Change, Condition, Content},
        object::ObjectId,
        time::UnixMs,
    },
    read::listing::ListingQuery,
};
use nomad_ports::{ObjectStore as _, object_store::Tier};
use nomad_runtime::RequestContext;

#[tokio::test]
async fn ids_in_paths_are_decoded_once_and_checked() {
    let client = Client::start().await;
    for (raw, id) in [
        ("a%2Fb", "a/b"),
        ("a/b", "a/b"),
        ("a%252Fb", "a%2Fb"),
        ("%68ealth", "health"),
        ("a+b", "a+b"),
        ("%C3%BC", "ü"),
        ("x/", "x/"),
    ] {
        let put = client.send(&format!("PUT /nomad/v1/objects/{raw}"), &[], raw).await;
        assert!(matches!(put.status, 201 | 204), "{raw}: {:?}", put.body);
        let object = client.get(&format!("/nomad/storage/get/{raw}")).await;
        assert_eq!(object.json()["id"], id, "{raw}");
    }
    let long = "x".repeat(1025);
    for (raw, named) in [
        ("", "empty"),
        ("%FF", "UTF-8"),
        ("a%00", "control"),
        ("%", "%25"),
        ("%zz", "%25"),
        ("a%2", "%25"),
        (&long, "1025"),
    ] {
        for call in
            ["GET /nomad/storage/get/", "DELETE /nomad/storage/delete/", "PUT /nomad/v1/objects/"]
        {
            client.send(&format!("{call}{raw}"), &[], "").await.assert_problem(400, "id", named);
        }
    }
    client.node.stop().await;
}

#[tokio::test]
async fn standalone_group_is_home_of_its_objects() {
    let client = Client::start().await;
    client.send("PUT /nomad/v1/objects/a", &[], "x").await;
    let location = client.get("/nomad/v1/objects/a/location").await.json();
    let group = client.get("/nomad/v1/status").await.json()["group"].clone();
    assert_eq!(location["home"]["group"], group, "{location}");
    assert_eq!(location["replicas"][0]["nodeId"], NODE, "{location}");
    assert_eq!(location["holders"], json!([]), "{location}");
    let nowhere = client.get("/nomad/v1/objects/b/location").await.json();
    assert_eq!(nowhere["home"], json!(null), "{nowhere}");
    for (to, status) in [("", 400), ("no name", 400), ("group-x", 404)] {
        let moved = client.post("/nomad/v1/objects/a/home", &json!({ "group": to })).await;
        assert_eq!(moved.problem().0, status, "{to}");
    }
    // An id may end in a route suffix if its slash is encoded.
    client.send("PUT /nomad/v1/objects/a%2Fhome", &[], "y").await;
    assert_eq!(client.get("/nomad/storage/get/a%2Fhome").await.json()["id"], "a/home");
    client.node.stop().await;
}

#[tokio::test]
async fn crud_works_over_compat_paths() {
    let client = Client::start().await;
    let object = json!({ "id": "a", "value": "eyJ4IjoxfQ==", "ttl": NOW + 10 });
    let put = client.post("/nomad/storage/put", &object).await;
    assert_eq!((put.status, put.json()), (200, json!({ "result": true })));
    assert_eq!(put.header("nomad-durability"), "quorum");
    assert_eq!(put.header("content-type"), "application/json");
    let again = client.post("/nomad/group-storage/safe-put", &object).await;
    assert_eq!(again.status, 409);
    assert!(again.problem().2.contains("\"a\""));
    let found = client.get("/nomad/storage/get/a").await.json();
    assert_eq!((&found["creationTime"], &found["ttl"]), (&json!(NOW), &json!(NOW + 10)));
    let version = found["version"].as_str().unwrap();
    let update = json!({ "id": "a", "value": "", "version": version });
    assert_eq!(client.send("PUT /nomad/storage/update", &[], update.to_string()).await.status, 200);
    let stale = client.send("PUT /nomad/storage/update", &[], update.to_string()).await.problem();
    assert!(stale.0 == 412 && stale.2.contains(version), "{stale:?}");
    let quoted = format!("\"{version}\"");
    let headers = [("if-match", &*quoted), ("nomad-mode", "safe")];
    let body = json!({ "id": "a" }).to_string();
    assert_eq!(client.send("PUT /nomad/storage/update", &headers, body.clone()).await.status, 412);
    let any = [("if-match", "*"), ("nomad-mode", "safe")];
    let replaced = client.send("PUT /nomad/storage/update", &any, body).await;
    assert_eq!((replaced.status, replaced.header("nomad-durability")), (200, "quorum"));
    for result in [true, false] {
        let deleted = client.send("DELETE /nomad/storage/delete/a", &[], "").await;
        assert_eq!((deleted.status, deleted.json()), (200, json!({ "result": result })));
    }
    let missing = client
        .send("PUT /nomad/storage/update", &[], json!({ "id": "a" }).to_string())
        .await
        .problem();
    assert!(missing.0 == 404 && missing.2.contains("\"a\""), "{missing:?}");
    client.node.stop().await;
}

/// Reads and refusals that a quorum decided also report `quorum`.
#[tokio::test]
async fn responses_report_durability() {
    let client = Client::start().await;
    let (safe, fast) = ([("nomad-mode", "safe")], [("nomad-mode", "fast")]);
    let create = [("nomad-mode", "safe"), ("if-none-match", "*")];
    for (call, headers, status, durability) in [
        (format!("PUT {OBJECT}"), &create[..], 201, "quorum"),
        (format!("PUT {OBJECT}"), &create[..], 412, "quorum"),
        (format!("PUT {OBJECT}"), &[("if-none-match", "*")][..], 412, "quorum"),
        (format!("PUT {OBJECT}"), &[("if-none-match", "*"), fast[0]][..], 412, "local"),
        (format!("GET {OBJECT}"), &safe[..], 200, "quorum"),
        (format!("GET {OBJECT}"), &fast[..], 200, "local"),
        ("GET /nomad/group-storage/safe-get/none".to_owned(), &[][..], 404, "quorum"),
        ("GET /nomad/group-storage/fast-get/none".to_owned(), &[][..], 404, "local"),
        (format!("PUT {OBJECT}"), &[("nomad-mode", "none")][..], 400, "local"),
        ("GET /nomad/v1/status".to_owned(), &[][..], 200, "local"),
    ] {
        let response = client.send(&call, headers, "").await;
        let actual = (response.status, response.header("nomad-durability"));
        assert_eq!(actual, (status, durability), "{call} {headers:?}");
    }
    client.node.stop().await;
}

/// A TTL counts from the instant of the request, not from the start of that second.
#[tokio::test]
async fn ttl_expires_with_millisecond_precision() {
    let client = Client::start().await;
    let (path, ttl) = ("/nomad/v1/objects/a", [("nomad-ttl", "1")]);
    client.node.clock.advance_ms(900);
    assert_eq!(client.send(&format!("PUT {path}"), &ttl, "x").await.status, 201);
    client.node.clock.advance_ms(999);
    let stored = client.get(path).await;
    assert_eq!((stored.status, stored.header("nomad-expires")), (200, &*(NOW + 1).to_string()));
    client.node.clock.advance_ms(1);
    assert_eq!(client.get(path).await.status, 404);
    client.node.stop().await;
}

/// Reusing an idempotency key for a different write is an error. A read may use any key.
#[tokio::test]
async fn reused_request_id_is_rejected_with_first_use_time() {
    let client = Client::start().await;
    let name = ("nomad-request-id", "000000000000000000000000000000a1");
    let put = "PUT /nomad/v1/objects/a";
    assert_eq!(client.send(put, &[name], "one").await.status, 201);
    client.node.clock.advance_ms(5_000);
    assert_eq!(client.send(put, &[name], "one").await.status, 201, "a retry succeeds");
    let typed = [name, ("content-type", "text/plain")];
    let ttl = [name, ("nomad-ttl", "60")];
    for (call, headers, body) in [
        (put, &[name][..], "two"),
        (put, &typed[..], "one"),
        (put, &ttl[..], "one"),
        ("PUT /nomad/v1/objects/b", &[name][..], "one"),
        ("DELETE /nomad/v1/objects/a", &[name][..], ""),
        ("DELETE /nomad/storage/delete/a", &[name][..], ""),
        ("POST /nomad/storage/put", &[name][..], r#"{"id":"c"}"#),
    ] {
        let response = client.send(call, headers, body).await;
        assert_eq!(response.json()["code"], "REQUEST_ID_REUSED", "{call}");
        response.assert_problem(422, "nomad-request-id", "2025-06-15T15:06:40Z");
    }
    assert_eq!(client.send("GET /nomad/v1/objects/a", &[name], "").await.body, "one");
    assert_eq!(client.get("/nomad/v1/objects/b").await.status, 404);
    client.node.stop().await;
}

#[tokio::test]
async fn unknown_parameters_are_rejected() {
    let client = Client::start().await;
    let (status, _, detail) = client.get(&format!("{OBJECT}?modee=safe")).await.problem();
    assert!(status == 400 && detail.contains("modee") && detail.contains("Nomad-Mode"), "{detail}");
    assert_eq!(client.get("/healthz?probe=7").await.status, 200);
    client.node.stop().await;
}

#[tokio::test]
async fn overlay_tier_shares_objects_and_follows_the_nodes_mode() {
    let client = Client::start().await;
    let safe = client.post("/nomad/overlay-storage/put", &json!({ "id": "b" })).await;
    assert_eq!((safe.status, safe.header("nomad-durability")), (200, "quorum"));
    // The other member does not respond, so a safe write would block.
    client.node.add_member(8);
    client.node.use_fast_modes();
    let put = client.post("/nomad/overlay-storage/put", &json!({ "id": "a" })).await;
    assert_eq!((put.status, put.header("nomad-durability")), (200, "local"));
    assert_eq!(client.get("/nomad/overlay-storage/get/a").await.status, 200);
    assert_eq!(client.get("/nomad/v1/objects/a").await.status, 200);
    let again = client.post("/nomad/overlay-storage/put", &json!({ "id": "a" })).await;
    assert_eq!(again.problem().0, 409);
    client.node.stop().await;
}

/// Stores an object in the legacy overlay tier.
async fn put_in_legacy_tier(client: &Client, id: &str, value: &'static str) {
    let service = &client.node.backend.service;
    let content = Content::of(Bytes::from_static(value.as_bytes()));
    let change = Change::Write { content, condition: Condition::Any };
    let (tier, id) = (Tier::Overlay, ObjectId::parse(id).unwrap());
    let make = |reply| LocalStoreMsg::Write { tier, id, change, reply };
    let stored = service.store.ask(&"test".into(), RequestContext::default(), make).await;
    stored.unwrap().unwrap().unwrap();
}

#[tokio::test]
async fn legacy_overlay_objects_are_migrated() {
    let client = Client::start().await;
    for id in ["a", "b", "c"] {
        put_in_legacy_tier(&client, id, "old").await;
    }
    assert_eq!(client.send("PUT /nomad/v1/objects/b", &[], "new").await.status, 201);
    assert_eq!(client.send("PUT /nomad/v1/objects/c", &[], "old").await.status, 201);
    Arc::clone(&client.node.backend.service).migrate_legacy_tier().await;
    for (id, value) in [("a", "old"), ("b", "new"), ("c", "old")] {
        assert_eq!(client.get(&format!("/nomad/v1/objects/{id}")).await.body, value);
    }
    // Nothing is overwritten or discarded.
    let all = ListingQuery { prefix: String::new(), after: None, limit: 9 };
    let left = client.node.store.list_in(Tier::Overlay, &all, UnixMs(0)).unwrap();
    assert_eq!(left.items, []);
    let lost = client.get("/nomad/v1/lost").await.json();
    let [conflict] = &lost["items"].as_array().unwrap()[..] else { panic!("{lost}") };
    assert_eq!(conflict["id"], "b");
    let key = conflict["key"].as_str().unwrap();
    assert_eq!(client.get(&format!("/nomad/v1/lost/{key}")).await.body, "old");
    client.node.stop().await;
}

const OBJECT: &str = "/nomad/v1/objects/a";

#[tokio::test]
async fn writes_honour_conditional_headers() {
    let client = Client::start().await;
    let put =
        async |headers: &[(&str, &str)]| client.send(&format!("PUT {OBJECT}"), headers, "x").await;
    assert_eq!(put(&[("if-match", "*")]).await.problem().0, 412);
    let created = put(&[("if-none-match", "*")]).await;
    assert_eq!((created.status, created.header("location")), (201, OBJECT));
    let first = created.header("etag").to_owned();
    assert_eq!(put(&[("if-none-match", "*")]).await.problem().0, 412);
    let replaced =
        put(&[("if-match", &format!("\"0000000000000001-0000000000000001\", {first}"))]).await;
    assert_eq!((replaced.status, replaced.body.len()), (204, 0));
    assert_eq!(put(&[("if-match", &first)]).await.problem().0, 412);
    assert_eq!(
        put(&[("if-match", &format!("W/{}", replaced.header("etag")))]).await.problem().0,
        412
    );
    // Any well-formed tag is accepted; it just fails to match.
    let gzip = replaced.header("etag").replace("\"", "") + "-gzip";
    for tag in ["\"abc\"", "\"0\"", &format!("\"{gzip}\"")] {
        for call in ["PUT", "DELETE"] {
            let response =
                client.send(&format!("{call} {OBJECT}"), &[("if-match", tag)], "x").await;
            assert_eq!(response.problem().0, 412, "{call} {tag}");
        }
    }
    let mixed = format!("\"abc\", {}", replaced.header("etag"));
    assert_eq!(put(&[("if-match", &mixed)]).await.status, 204);
    for (name, value) in [
        ("if-match", "abc"),
        ("content-range", "bytes 0-0/10"),
        ("if-none-match", "abc"),
        ("if-unmodified-since", "Sat, 01 Jan 2000 00:00:00 GMT"),
        ("nomad-ttl", "0"),
        ("nomad-ttl", "-5"),
        ("nomad-ttl", "9223372036854775807"),
        ("nomad-expires", "5"),
        ("nomad-mode", "parallel"),
        ("content-type", &"x".repeat(256)),
    ] {
        let (status, _, detail) = put(&[(name, value)]).await.problem();
        assert_eq!(status, 400, "{name}: {value}: {detail}");
        let named = value.trim_matches('"').get(..10).unwrap_or(value.trim_matches('"'));
        assert!(detail.contains(named), "{name}: {value}: {detail}");
    }
    assert_eq!(put(&[("nomad-ttl", "5"), ("nomad-expires", "1800000000")]).await.problem().0, 400);
    assert_eq!(put(&[("nomad-ttl", "5"), ("nomad-ttl", "6")]).await.problem().0, 400);
    let delete = async |headers: &[(&str, &str)]| {
        client.send(&format!("DELETE {OBJECT}"), headers, "").await
    };
    assert_eq!(delete(&[("if-match", &first)]).await.problem().0, 412);
    assert_eq!(delete(&[("if-match", "*")]).await.status, 204);
    assert_eq!(delete(&[]).await.problem().0, 404);
    assert_eq!(delete(&[("if-match", "*")]).await.problem().0, 412);
    client.node.stop().await;
}

/// Request headers of a read, and the expected status and body.
type Case<'a> = (&'a [(&'a str, &'a str)], u16, &'a str);

#[tokio::test]
async fn reads_honour_conditions_and_ranges() {
    let client = Client::start().await;
    let headers = [("content-type", "text/plain"), ("nomad-ttl", "100")];
    let tag = client.send(&format!("PUT {OBJECT}"), &headers, "0123456789").await;
    let tag = tag.header("etag");
    let get =
        async |headers: &[(&str, &str)]| client.send(&format!("GET {OBJECT}"), headers, "").await;
    let whole = get(&[]).await;
    assert_eq!((whole.status, &whole.body[..]), (200, &b"0123456789"[..]));
    for (name, value) in [
        ("content-type", "text/plain"),
        ("etag", tag),
        ("nomad-expires", "1750000100"),
        ("x-content-type-options", "nosniff"),
        ("accept-ranges", "bytes"),
        ("content-security-policy", "sandbox; default-src 'none'"),
        ("nomad-durability", "quorum"),
        ("last-modified", "Sun, 15 Jun 2025 15:06:40 GMT"),
    ] {
        assert_eq!(whole.header(name), value, "{name}");
    }
    let modified = whole.header("last-modified");
    // Within the same second the object could change again, so the date is a weak validator.
    let fresh: [Case<'_>; 2] = [
        (&[("if-modified-since", modified)], 200, "0123456789"),
        (&[("range", "bytes=2-3"), ("if-range", modified)], 200, "0123456789"),
    ];
    for (headers, status, body) in fresh {
        let response = get(headers).await;
        assert_eq!((response.status, &response.body[..]), (status, body.as_bytes()), "{headers:?}");
    }
    assert_eq!(get(&[("if-unmodified-since", modified)]).await.problem().0, 412);
    client.node.clock.advance_ms(1_000);
    let weak = format!("W/{tag}");
    let (old_date, part) = ("Sat, 01 Jan 2000 00:00:00 GMT", ("range", "bytes=2-3"));
    let table: [Case<'_>; 18] = [
        (&[("if-unmodified-since", modified)], 200, "0123456789"),
        (&[("if-unmodified-since", modified), part], 206, "23"),
        (&[("if-unmodified-since", old_date), ("if-match", tag)], 200, "0123456789"),
        (&[("if-unmodified-since", "yesterday")], 200, "0123456789"),
        (&[("if-none-match", tag)], 304, ""),
        (&[("if-none-match", &weak)], 304, ""),
        (&[("if-none-match", "\"other\"")], 200, "0123456789"),
        // An entity tag takes precedence over a date.
        (&[("if-none-match", "\"other\""), ("if-modified-since", modified)], 200, "0123456789"),
        (&[("if-modified-since", modified)], 304, ""),
        (&[("if-modified-since", "Sat, 01 Jan 2000 00:00:00 GMT")], 200, "0123456789"),
        (&[("if-modified-since", "yesterday")], 200, "0123456789"),
        (&[("if-match", tag)], 200, "0123456789"),
        (&[("range", "bytes=2-3")], 206, "23"),
        (&[("range", "bytes=2-3"), ("if-range", tag)], 206, "23"),
        (&[("range", "bytes=2-3"), ("if-range", modified)], 206, "23"),
        (&[("range", "bytes=2-3"), ("if-range", "\"other\"")], 200, "0123456789"),
        (&[("range", "lines=2-3")], 200, "0123456789"),
        (&[("range", "bytes=2-3"), ("if-none-match", tag)], 304, ""),
    ];
    for (headers, status, body) in table {
        let response = get(headers).await;
        assert_eq!((response.status, &response.body[..]), (status, body.as_bytes()), "{headers:?}");
        assert_eq!(response.header("etag"), tag);
    }
    assert_eq!(get(&[("if-match", "\"other\"")]).await.problem().0, 412);
    assert_eq!(get(&[("if-unmodified-since", old_date)]).await.problem().0, 412);
    assert_eq!(get(&[("if-unmodified-since", old_date), part]).await.problem().0, 412);
    assert_eq!(get(&[("if-match", "other")]).await.problem().0, 400);
    assert_eq!(get(&[("nomad-mode", "quick")]).await.problem().0, 400);
    let outside = get(&[("range", "bytes=10-")]).await;
    assert_eq!((outside.problem().0, outside.header("content-range")), (416, "bytes */10"));
    assert!(outside.problem().2.contains("bytes=10-"));
    client.node.clock.advance_ms(100_000);
    assert_eq!(get(&[]).await.problem().0, 404);
    client.send(&format!("PUT {OBJECT}"), &[], "").await;
    let last = get(&[("range", "bytes=-5")]).await;
    assert_eq!(
        (last.status, last.body.len()),
        (200, 0),
        "a suffix range of an empty value selects all of it"
    );
    client.node.stop().await;
}

#[tokio::test]
async fn listings_are_paginated() {
    let client = Client::start().await;
    for n in 0..5 {
        client.send(&format!("PUT /nomad/v1/objects/p%2F{n}"), &[], "12").await;
    }
    client.send("PUT /nomad/v1/objects/q", &[], "").await;
    let (mut seen, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = client.get(&format!("/nomad/v1/objects?prefix=p/&limit=2{cursor}")).await.json();
        let items = page["items"].as_array().unwrap().clone();
        seen.extend(items.iter().map(|item| item["id"].as_str().unwrap().to_owned()));
        assert!(items.iter().all(|item| item["size"] == 2 && item["ttl"] == 0));
        let Some(next) = page["next"].as_str() else { break };
        cursor = format!("&cursor={next}");
    }
    assert_eq!(seen, ["p/0", "p/1", "p/2", "p/3", "p/4"]);
    for query in [
        "limit=0",
        "limit=1001",
        "limit=x",
        "limit=-1",
        "cursor=%FF",
        "cursor=!",
        "prefix=%FF",
        "limit=1&limit=2",
    ] {
        assert_eq!(
            client.get(&format!("/nomad/v1/objects?{query}")).await.problem().0,
            400,
            "{query}"
        );
    }
    let peers = client.get("/nomad/storage/get/peer-ledger?limit=4").await;
    assert_eq!(peers.json()[NODE].as_array().unwrap().len(), 4);
    let next = peers.header("nomad-next-cursor");
    let rest = client.get(&format!("/nomad/storage/get/peer-ledger?cursor={next}")).await;
    assert_eq!(rest.header("nomad-next-cursor"), "");
    let both = [peers.json(), rest.json()].map(|page| page[NODE].as_array().unwrap().clone());
    let mut ids: Vec<_> = both.iter().flatten().map(|e| e["id"].as_str().unwrap()).collect();
    ids.sort_unstable();
    assert_eq!(ids, ["p/0", "p/1", "p/2", "p/3", "p/4", "q"]);
    assert!(both.iter().flatten().all(|entry| entry["ttl"] == 0));
    let objects = client.get("/nomad/storage/get/object-ledger").await.json();
    assert_eq!(objects["q"], json!([{ "id": NODE, "ttl": 0 }]));
    assert_eq!(objects.as_object().unwrap().len(), 6);
    client.node.stop().await;
}

fn upload_request<S>(parts: S) -> Request<StreamBody<S>> {
    Request::put(OBJECT).body(StreamBody::new(parts)).unwrap()
}

#[tokio::test]
async fn request_deadline_starts_after_body_is_read() {
    let client = Client::start().await;
    let frame = || Ok::<_, Infallible>(Frame::data(Bytes::from_static(b"x")));
    let (clock, limits) = (&client.node.clock, &client.node.backend.config.limits);
    let slow_ms = 2 * limits.request_timeout.as_millis() as u64;

    let later = clock.clone();
    let upload = stream::once(async move {
        later.advance_ms(slow_ms);
        frame()
    });
    assert_eq!(client.edge.handle_request(upload_request(upload)).await.status(), 201);

    let half = stream::once(async move { frame() }).chain(stream::pending());
    let mut gone = Box::pin(client.edge.handle_request(upload_request(half)));
    assert!(futures::poll!(&mut gone).is_pending());
    drop(gone);
    let steps = client.get("/nomad/debug/trace?actor=rest").await.json();
    let steps = steps["steps"].as_array().unwrap();
    let [.., uploaded, dropped] = &steps[..] else { panic!("{steps:?}") };
    assert!(uploaded["runMicros"].as_u64() >= Some(slow_ms * 1000), "{uploaded}");
    assert_eq!(dropped["kind"], "PUT /nomad/v1/objects/{id}");
    assert!(dropped["outcome"].as_str().unwrap().contains("client went away"), "{dropped}");
    client.node.stop().await;
}

#[tokio::test]
async fn bodies_are_checked_for_size_and_media_type() {
    let mut config = Config::default();
    config.node.storage.max_object_bytes = 1_000;
    let client = Client::with(config).await;
    let put = format!("PUT {OBJECT}");
    assert_eq!(client.send(&put, &[], vec![b'x'; 1_001]).await.problem().0, 413);
    assert_eq!(client.send(&put, &[], vec![b'x'; 1_000]).await.status, 201);
    let large = "A".repeat(1_336);
    let (status, field, detail) =
        client.post("/nomad/storage/put", &json!({ "id": "b", "value": large })).await.problem();
    assert_eq!((status, &*field), (413, "value"));
    assert!(detail.contains("1002") && detail.contains("1000"), "{detail}");
    let xml = [("content-type", "application/xml")];
    let (status, _, detail) = client.send("POST /nomad/storage/put", &xml, "<a/>").await.problem();
    assert!(status == 415 && detail.contains("application/xml"), "{detail}");
    let form = [("content-type", "application/x-www-form-urlencoded")];
    assert_eq!(client.send("POST /nomad/storage/put", &form, r#"{"id":"c"}"#).await.status, 200);
    client.node.stop().await;
}
