//! Transactions through REST, gRPC, the command line and the library.

use nomad::{Condition, DurabilityScope, ErrorKind, Increment, ServiceError, Transaction};
use nomad_proto::{
    groupstorage::{
        BatchPut, IncrementRequest, TransactionOperation, TransactionRead, TransactionRequest,
        transaction_operation::Operation,
    },
    spatial::event::Kind,
};
use serde_json::{Value, json};
use tonic::Code;
use tonic_types::StatusExt as _;

use crate::{
    api::edits::{clients, group, read},
    embedded::nodes as embedded,
    network::fixture::{Network, item_ids, safe_query},
    network::homes::{get, object_path, put},
    support::{
        RESPONSE_TIMEOUT, assert_mentions,
        cli::nomad,
        eventually, grpc,
        http::{Call, Http, HttpResponse},
        json::{base64, value_of},
        unique,
        watch::{Watcher, on_prefix},
    },
};

const PATH: &str = "/nomad/v1/transaction";

fn request<'a>(http: &'a Http, operations: &Value) -> Call<'a> {
    http.call("POST", PATH).json(&json!({ "operations": operations }))
}

async fn transact(http: &Http, operations: Value) -> HttpResponse {
    request(http, &operations).send().await
}

/// Returns one member of each result.
#[track_caller]
fn column(response: &Value, member: &str) -> Vec<Value> {
    response["results"].as_array().unwrap().iter().map(|it| it[member].clone()).collect()
}

/// Creates an object, and returns its id and version.
async fn create(http: &Http, prefix: &str, value: &str) -> (String, String) {
    let id = unique(prefix);
    let created = put(http, &id, value, "safe", &[]).await.expect(201);
    (id, created.header("etag").trim_matches('"').to_owned())
}

#[tokio::test]
async fn rest_trade_commits_all_operations() {
    let [first, second, third] = clients();
    let (ada, _) = create(&first, "ada", r#"{"gold":50}"#).await;
    let (sword, version) = create(&first, "sword", "bob").await;
    let (bid, bid_version) = create(&first, "bid", "30").await;
    let (bob, none) = (unique("bob"), unique("none"));
    let trade = json!([
        { "increment": { "id": ada, "pointer": "/gold", "by": -30, "min": 0, "mustExist": true } },
        { "increment": { "id": bob, "by": 30, "mustNotExist": true } },
        { "put": { "id": sword, "value": base64("ada"), "version": version } },
        { "check": { "id": bid, "version": bid_version } },
        { "delete": { "id": bid } },
        { "check": { "id": none, "mustNotExist": true } },
        { "get": { "id": none } },
        { "delete": { "id": none } },
    ]);
    let done = transact(&second, trade).await.durability("quorum").ok();
    assert_eq!(column(&done, "status"), [200, 201, 204, 204, 204, 204, 404, 204]);
    assert_eq!(column(&done, "number")[..2], [20, 30]);
    let versions = column(&done, "version");
    assert_ne!(versions[2], version);
    assert_eq!((&versions[3], &done["replayed"]), (&json!(bid_version), &json!(false)));

    let written = [&ada, &bob, &sword].into_iter().zip(&versions);
    let gets = written.map(|(id, version)| json!({ "get": { "id": id, "version": version } }));
    let objects = column(&transact(&third, gets.collect()).await.ok(), "object");
    let values: Vec<_> = objects.iter().map(value_of).collect();
    assert_eq!(values, [&br#"{"gold":20}"#[..], b"30", b"ada"]);
    read(&first, &bid).await.expect(404);
}

#[tokio::test]
async fn operations_on_one_object_see_earlier_ones() {
    let (id, [http, other, _]) = (unique("ordered"), clients());
    let operations = json!([
        { "put": { "id": id, "value": base64(r#"{"gold":1}"#), "create": true } },
        { "increment": { "id": id, "pointer": "/gold", "by": 2 } },
        { "get": { "id": id, "mustExist": true } },
        { "patch": { "id": id, "patch": { "hp": 9 }, "mustExist": true } },
        { "touch": { "id": id, "ttl": 4_000_000_000_u64 } },
    ]);
    let done = transact(&http, operations).await.ok();
    assert_eq!(column(&done, "status"), [201, 200, 200, 204, 204]);
    assert_eq!(value_of(&done["results"][2]["object"]), br#"{"gold":3}"#);
    let found = read(&other, &id).await;
    assert_eq!(found.body, r#"{"gold":3,"hp":9}"#);
    assert_eq!(found.header("nomad-expires"), "4000000000");
    assert_eq!(column(&done, "version"), [found.header("etag").trim_matches('"'); 5]);
}

#[tokio::test]
async fn refusal_names_operation_and_changes_nothing() {
    let [http, other, _] = clients();
    // The refused object sorts between the others, one of which is new.
    let (low, low_version) = create(&http, "refused-a", "1").await;
    let (id, version) = create(&http, "refused-b", "5").await;
    let (none, new) = (unique("refused-c"), unique("refused-d"));
    let (stale, unmet) = ("0000000000000001-0000000000000001", (412, "FAILED_PRECONDITION"));
    let (edit, invalid) = ((409, "EDIT_REFUSED"), (400, "INVALID_ARGUMENT"));
    for (kind, members, (status, code)) in [
        ("check", json!({ "id": id, "version": stale }), unmet),
        ("check", json!({ "id": id, "mustNotExist": true }), unmet),
        ("get", json!({ "id": none, "mustExist": true }), unmet),
        ("put", json!({ "id": id, "create": true }), unmet),
        ("put", json!({ "id": none, "mustExist": true }), unmet),
        ("delete", json!({ "id": id, "version": stale }), unmet),
        ("delete", json!({ "id": none, "mustExist": true }), unmet),
        ("increment", json!({ "id": id, "by": -6, "min": 0 }), edit),
        ("increment", json!({ "id": id, "pointer": "/gold" }), edit),
        ("patch", json!({ "id": none, "patch": {} }), (404, "NOT_FOUND")),
        ("touch", json!({ "id": id, "ttl": 0, "version": stale }), unmet),
        ("touch", json!({ "id": id, "ttl": 1 }), invalid),
        ("put", json!({ "id": id, "position": { "x": -1, "y": 0 } }), invalid),
    ] {
        let operations =
            json!([{ "increment": { "id": low } }, { kind: members }, { "put": { "id": new } }]);
        let refused = transact(&http, operations).await;
        assert_mentions(&refused.problem(status, code), "nothing was changed");
        let mut expected = json!({ "index": 1, "id": members["id"] });
        if members["id"] == id && status != 400 {
            expected["currentVersion"] = json!(version);
        }
        assert_eq!(refused.json()["operation"], expected, "{kind} {members}");
    }
    let gets = [&low, &id, &none, &new].map(|id| json!({ "get": { "id": id } }));
    let versions = column(&transact(&other, json!(gets)).await.ok(), "version");
    assert_eq!(versions, [json!(low_version), json!(version), Value::Null, Value::Null]);
}

#[tokio::test]
async fn bad_input_is_refused_and_changes_nothing() {
    let (id, [http, ..]) = (unique("malformed"), clients());
    let valid = json!({ "put": { "id": id } });
    let version = "0000000000000001-0000000000000001";
    for (operation, reason) in [
        (json!({ "move": { "id": "a", "x": 1, "y": 1, "mustExist": true } }), "mustExist"),
        (json!({ "get": { "id": "a" }, "put": { "id": "a" } }), "likewise"),
        (json!({ "get": { "id": "" } }), "empty"),
        (json!({ "check": { "id": "a", "absent": true } }), "mustNotExist"),
        (json!({ "check": { "id": "a", "version": "7" } }), "\"7\""),
        (json!({ "put": { "id": "a", "mode": "fast" } }), "\"mode\""),
        (json!({ "put": { "id": "a", "position": { "x": 1, "y": 1, "w": 1 } } }), "\"w\""),
        (json!({ "put": { "id": "a", "create": true, "mustExist": true } }), "one condition"),
        (
            json!({ "get": { "id": "a", "version": version, "mustNotExist": true } }),
            "one condition",
        ),
        (json!({ "patch": { "id": "a", "patch": {}, "mustExist": 1 } }), "true or false"),
        (json!({ "touch": { "id": "a" } }), "ttl"),
    ] {
        let refused = transact(&http, json!([valid, operation])).await;
        assert_mentions(&refused.problem(400, "INVALID_ARGUMENT"), reason);
        assert_eq!(refused.json()["operation"], json!({ "index": 1 }), "{operation}");
    }
    for (body, reason) in [
        (json!({ "operations": [] }), "64"),
        (json!({ "operations": vec![&valid; 65] }), "more than 64"),
        (json!({ "operations": [valid], "mode": "fast" }), "always safe"),
        (json!([]), "operations"),
    ] {
        assert_mentions(&http.post(PATH, &body).await.problem(400, "INVALID_ARGUMENT"), reason);
    }
    let fast = request(&http, &json!([valid])).header("nomad-mode", "fast").send().await;
    assert_mentions(&fast.problem(400, "INVALID_ARGUMENT"), "always safe");
    let large = |id: &str| json!({ "put": { "id": id, "value": base64(vec![0; 600_000]) } });
    transact(&http, json!([large(&id), large("a")])).await.problem(413, "TOO_LARGE");
    read(&http, &id).await.expect(404);

    let most: Vec<_> = (0..64).map(|n| json!({ "put": { "id": format!("{id}/{n}") } })).collect();
    let done = request(&http, &json!(most)).header("nomad-mode", "safe").send().await.ok();
    assert_eq!(column(&done, "status"), [201; 64]);
}

#[tokio::test]
async fn repeat_at_other_members_commits_once() {
    let (clients, from, to) = (clients(), unique("repeated"), unique("repeated"));
    let operations = json!([
        { "increment": { "id": from, "by": -5, "mustNotExist": true } },
        { "increment": { "id": to, "by": 5 } },
        { "get": { "id": to } },
    ]);
    let send = async |http, operations| {
        let key = "00000000000000000000000000007a01";
        request(http, operations).header("nomad-request-id", key).send().await
    };
    let mut expected = send(&clients[0], &operations).await.ok();
    expected["replayed"] = true.into();
    expected["results"][2].as_object_mut().unwrap().remove("object").unwrap();
    for http in clients.iter().rev() {
        assert_eq!(send(http, &operations).await.ok(), expected);
    }
    let different = json!([{ "increment": { "id": from } }, { "increment": { "id": to } }]);
    send(&clients[0], &different).await.problem(422, "REQUEST_ID_REUSED");
    assert_eq!(read(&clients[1], &from).await.body, "-5");
    assert_eq!(read(&clients[2], &to).await.body, "5");
}

#[tokio::test]
async fn grpc_trade_commits_or_names_failed_operation() {
    let ([http, ..], mut client) = (clients(), grpc::group(group().node(1)).await);
    let ((gold, _), sword) = (create(&http, "grpc", "50").await, unique("grpc"));
    let plain = |it| TransactionOperation { operation: Some(it), ..Default::default() };
    let pay = IncrementRequest { id: gold.clone(), by: Some(-20), ..Default::default() };
    let take = BatchPut { object: Some(grpc::object(&sword, "ada")), create: false };
    let look = TransactionRead { id: gold.clone(), version: String::new() };
    let mut operations = vec![
        plain(Operation::Increment(pay)),
        TransactionOperation { must_not_exist: true, ..plain(Operation::Put(take)) },
        plain(Operation::Get(look.clone())),
        TransactionOperation { must_exist: true, ..plain(Operation::Check(look)) },
    ];
    let trade = TransactionRequest { operations: operations.clone() };
    let done = client.transaction(trade.clone()).await.unwrap();
    grpc::assert_metadata(&done, "quorum");
    let results = done.into_inner().results;
    assert_eq!(Vec::from_iter(results.iter().map(|it| it.status)), [200, 201, 200, 204]);
    assert_eq!(results[0].number, Some(30));
    assert_eq!(results[2].object.as_ref().unwrap().value, "30");

    let again = client.transaction(trade.clone()).await;
    let status = grpc::assert_status(again, Code::FailedPrecondition, "exists");
    let metadata = status.get_details_error_info().unwrap().metadata;
    let named = ["operationIndex", "objectId", "currentVersion"].map(|key| &*metadata[key]);
    assert_eq!(named, ["1", &sword, &results[1].version]);
    let fast = client.transaction(grpc::with_mode("fast", trade)).await;
    grpc::assert_bad_field(fast, "nomad-mode", "always safe");
    operations[1] = TransactionOperation::default();
    for (operations, reason) in
        [(vec![operations[0].clone(); 65], "64"), (operations, "operation 1"), (Vec::new(), "64")]
    {
        let refused = client.transaction(TransactionRequest { operations }).await;
        grpc::assert_bad_field(refused, "operations", reason);
    }
    assert_eq!(read(&http, &gold).await.body, "30");
}

#[tokio::test]
async fn command_line_takes_arguments_or_json() {
    let (node, [http, ..]) = (group().node(2), clients());
    let ((gold, _), sword) = (create(&http, "command", "50").await, unique("command"));
    let trade = [
        format!("increment {gold} -30 min=0"),
        format!("put {sword} a\u{1b}sharp sword"),
        format!("get {sword}"),
    ];
    let run = |flags: &[&str]| {
        nomad(["txn", &trade[0], &trade[1], &trade[2]].iter().chain(flags).copied()).on(node)
    };
    let key = ["--request-id", "00000000000000000000000000007a02"];
    let text = run(&key).ok().await.text();
    let version = async |id| read(&http, id).await.header("etag").replace('"', "");
    let (paid, version) = (version(&gold).await, version(&sword).await);
    let expected = format!(
        "incremented {gold}, version {paid}: 20\ncreated {sword}, version {version}\n\
         read {sword}, version {version}: a sharp sword\ncommitted, durable: quorum\n"
    );
    assert_eq!(text, expected);
    assert_mentions(&run(&key).ok().await.text(), "committed by an earlier request");
    assert_mentions(&run(&[]).fails(3).await, "operation 0");

    let json =
        format!("\u{feff}{{\"operations\":[\r\n{{\"increment\":{{\"id\":\"{gold}\"}}}}]}}\r\n");
    let piped = nomad(["txn", "--output", "json"]).on(node).stdin(json.clone()).ok().await;
    assert_eq!(column(&piped.json(), "number"), [21]);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, json).unwrap();
    let filed = nomad(["txn", "--file", file.path().to_str().unwrap()]).on(node).ok().await;
    assert_mentions(&filed.text(), ": 22\n");
    assert_mentions(&nomad(["txn"]).on(node).stdin("{").fails(1).await, "not a valid transaction");
    assert_mentions(&nomad(["txn"]).on(node).fails(2).await, "no operations");
    assert_mentions(&nomad(["txn", "copy a b"]).on(node).fails(2).await, "get ID");
}

#[tokio::test(flavor = "multi_thread")]
async fn library_trade_is_atomic_traced_and_counted() {
    let dir = tempfile::tempdir().unwrap();
    let node = embedded::start(&dir).await;
    let setup = Transaction::new().put("gold:ada", "50").put("sword:bob", "{}");
    node.transaction(setup).await.unwrap();
    let trade = Transaction::new()
        .increment("gold:ada", Increment::by(-30))
        .increment("gold:bob", Increment::by(30))
        .delete("sword:bob")
        .when(Condition::Present)
        .put("sword:ada", "{}")
        .patch("sword:ada", r#"{"sharp":true}"#);
    let receipt = node.transaction(trade.clone()).await.unwrap();
    assert_eq!(receipt.assurance.reach, DurabilityScope::Quorum);
    let [paid, received, ..] = &receipt.results[..] else { panic!("{receipt:?}") };
    assert_eq!((paid.number, paid.created, received.created), (Some(20), false, true));

    let refused = node.transaction(trade).await.unwrap_err();
    assert!(
        matches!(refused, ServiceError::Operation { index: 2, current: None, .. }),
        "{refused}"
    );
    assert_eq!(refused.kind(), ErrorKind::Missing);
    let unchanged = Condition::Version(paid.version.unwrap());
    let look = Transaction::new().check("gold:ada", unchanged).get("sword:ada").get("sword:bob");
    let found = node.transaction(look).await.unwrap().results;
    assert_eq!(found[1].object.as_ref().unwrap().value, r#"{"sharp":true}"#);
    assert_eq!((&found[2].object, found[2].version), (&None, None));
    for invalid in [Transaction::new(), Transaction::new().get("")] {
        assert_eq!(node.transaction(invalid).await.unwrap_err().kind(), ErrorKind::Invalid);
    }

    let http = Http::new(&node.addresses().rest.to_string());
    for (name, value) in [
        (r#"nomad_transactions_total{outcome="committed"}"#, 3),
        (r#"nomad_transactions_total{outcome="refused"}"#, 1),
        (r#"nomad_transactions_total{outcome="failed"}"#, 0),
        ("nomad_transactions_in_flight", 0),
        ("nomad_intents", 0),
    ] {
        let is_counted = async || (http.metric(name).await == value).then_some(());
        eventually(name, RESPONSE_TIMEOUT, is_counted).await;
    }
    let puts = json!([{ "put": { "id": "a" } }, { "put": { "id": "b" } }]);
    let id = transact(&http, puts).await.expect(200).request_id().to_owned();
    for kind in ["Lock", "Commit", "Apply"] {
        eventually(&format!("the step {kind}"), RESPONSE_TIMEOUT, async || {
            let trace = http.get(&format!("/nomad/debug/trace?request={id}")).await.ok();
            let at_register = |step: &Value| step["to"].as_str().unwrap().starts_with("replica_");
            let mut steps = trace["steps"].as_array().unwrap().iter();
            steps.any(|step| step["kind"] == kind && at_register(step)).then_some(())
        })
        .await;
    }
    node.stop().await;
}

/// Replaces three positioned objects by three others, many times, and reads after each commit.
async fn assert_commits_are_visible_at_once(http: &Http) {
    let prefix = unique("visible") + ":";
    let ids = |round: usize| ["a", "b", "c"].map(|name| format!("{prefix}{name}{round}"));
    for round in 1..=50 {
        let (old, new) = (ids(round - 1), ids(round));
        let puts = new.iter().zip(1..).map(|(id, x)| {
            json!({ "put": { "id": id, "value": base64(id), "position": { "x": x, "y": 1 } } })
        });
        let deletes = old.iter().map(|id| json!({ "delete": { "id": id } }));
        transact(http, puts.chain(deletes).collect()).await.expect(200);
        // Each kind of read is the first after the commit in some rounds.
        for turn in round..round + 3 {
            let page = match turn % 3 {
                0 => http.get(&format!("/nomad/v1/objects?prefix={prefix}")).await,
                1 => safe_query(http, &format!("nearby?x=0&y=1&radius=9&prefix={prefix}")).await,
                _ => {
                    for (old, new) in old.iter().zip(&new) {
                        assert_eq!(get(http, new, "fast").await.expect(200).text(), *new);
                        get(http, old, "fast").await.expect(404);
                    }
                    continue;
                }
            };
            assert_eq!(item_ids(&page.ok()), new, "read {}", turn % 3);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commit_is_visible_at_once_on_lone_node() {
    let dir = tempfile::tempdir().unwrap();
    let node = embedded::start(&dir).await;
    assert_commits_are_visible_at_once(&Http::new(&node.addresses().rest.to_string())).await;
    node.stop().await;
}

#[tokio::test]
async fn commit_is_visible_at_once_in_group() {
    assert_commits_are_visible_at_once(&group().node(1).http()).await;
}

#[tokio::test]
async fn watch_gets_only_committed_values() {
    let (prefix, [http, ..]) = (unique("watched") + ":", clients());
    let [first, second, third] = ["a", "b", "c"].map(|name| format!("{prefix}{name}"));
    let mut watcher = Watcher::start(&group().node(1).storage, on_prefix(&prefix)).await;
    let refused =
        json!([{ "put": { "id": first } }, { "check": { "id": third, "mustExist": true } }]);
    transact(&http, refused).await.expect(412);
    let committed = json!([{ "put": { "id": second } }, { "check": { "id": third } }]);
    let version = column(&transact(&http, committed).await.ok(), "version").remove(0);
    watcher.expect(Kind::Put, &second).await;
    let both =
        json!([{ "put": { "id": third } }, { "delete": { "id": second, "version": version } }]);
    let version = column(&transact(&http, both).await.ok(), "version").remove(0);
    watcher.until("both changes", |mirror| mirror.ids() == [&third]).await;
    assert_eq!(watcher.mirror.objects[&third].version, version);
}

#[tokio::test]
async fn transaction_spans_groups_and_shows_its_intent() {
    let network = Network::start(&[1, 1], 1).await;
    let [here, there] = [0, 1].map(|group| network.http(group));
    let [ada, bob, new] = ["gold:ada", "gold:bob", "gold:new"];
    for (group, id) in [(0, ada), (1, bob)] {
        let site = [("nomad-position", &*network.groups[group].site)];
        put(&network.http(group), id, "50", "safe", &site).await.expect(201);
    }
    let split = json!([
        { "increment": { "id": ada, "by": 10 } },
        { "increment": { "id": bob, "by": -30, "min": 0 } },
        { "increment": { "id": new, "by": 20 } },
    ]);
    for (http, is_replayed) in [(&here, false), (&there, true)] {
        let call = request(http, &split).header("nomad-request-id", "7a".repeat(16));
        let done = call.send().await.ok();
        assert_eq!(column(&done, "status"), [200, 200, 201]);
        assert_eq!(done["replayed"], is_replayed);
    }
    transact(&there, split).await.problem(409, "EDIT_REFUSED");
    for (id, value) in [(ada, "60"), (bob, "20"), (new, "20")] {
        assert_eq!(read(&here, id).await.body, value);
        assert_eq!(read(&there, id).await.body, value);
    }

    // An intent lasts for milliseconds, so transactions run until one is seen.
    let transfers = async {
        let transfer = json!([{ "increment": { "id": ada } }, { "increment": { "id": bob } }]);
        loop {
            transact(&here, transfer.clone()).await.expect(200);
        }
    };
    let observed = async {
        let is_locked = async || (here.metric("nomad_intents").await > 0).then_some(());
        eventually("the gauge counts an intent", RESPONSE_TIMEOUT, is_locked).await;
        eventually("the location has an intent", RESPONSE_TIMEOUT, async || {
            let location = there.get(&format!("{}/location", object_path(ada))).await.ok();
            location.get("intent").cloned()
        })
        .await
    };
    let intent = tokio::select! {
        intent = transfers => intent,
        intent = observed => intent,
    };
    assert!(intent["primary"] == ada && intent["write"] == true, "{intent}");
}
