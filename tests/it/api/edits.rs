//! Increments, merge patches and touches, on real processes.

use futures::future::join_all;
use serde_json::{Value, json};

use crate::{
    network::fixture::Network,
    network::homes::{object_path, put},
    support::{
        RESPONSE_TIMEOUT, assert_mentions,
        cli::nomad,
        cluster::{Cluster, Role},
        eventually,
        http::{Call, Http, HttpResponse},
        shared::SharedCluster,
        unique, unix_now,
    },
};

const MEMBERS: usize = 3;

static GROUP: SharedCluster = SharedCluster::new();

/// A group of three.
pub fn group() -> &'static Cluster {
    GROUP.get(|| async {
        let mut cluster = Cluster::new();
        cluster.add_group(Role::SuperPeer, MEMBERS).await;
        cluster
    })
}

/// A client of each member.
pub fn clients() -> [Http; MEMBERS] {
    std::array::from_fn(|number| group().node(number).http())
}

fn increment<'a>(http: &'a Http, id: &str, body: &Value) -> Call<'a> {
    http.call("POST", &format!("{}/increment", object_path(id))).json(body)
}

fn patch<'a>(http: &'a Http, id: &str, patch: &str) -> Call<'a> {
    let call = http.call("PATCH", &object_path(id));
    call.header("content-type", "application/merge-patch+json").body(patch.to_owned())
}

fn touch<'a>(http: &'a Http, id: &str, ttl: &str) -> Call<'a> {
    http.call("POST", &format!("{}/touch", object_path(id))).header("nomad-ttl", ttl)
}

pub async fn read(http: &Http, id: &str) -> HttpResponse {
    http.call("GET", &object_path(id)).header("nomad-mode", "safe").send().await
}

/// Sends `count` increments at once, through the members in turn. None is retried.
async fn race(id: &str, body: &Value, count: usize) -> Vec<HttpResponse> {
    let clients = clients();
    join_all(clients.iter().cycle().take(count).map(|http| increment(http, id, body).send())).await
}

fn sorted_numbers(responses: &[HttpResponse]) -> Vec<i64> {
    let number =
        |it: &HttpResponse| it.json()["number"].as_i64().unwrap_or_else(|| panic!("{it:?}"));
    let mut numbers: Vec<_> = responses.iter().map(number).collect();
    numbers.sort_unstable();
    numbers
}

#[tokio::test]
async fn hundred_concurrent_increments_take_hundred_requests() {
    let id = unique("counter");
    let responses = race(&id, &json!({}), 100).await;
    assert_eq!(sorted_numbers(&responses), Vec::from_iter(1..=100));
    assert_eq!(responses.iter().filter(|response| response.status == 201).count(), 1);
    for http in clients() {
        assert_eq!(read(&http, &id).await.body, "100");
    }
}

#[tokio::test]
async fn gold_never_falls_below_its_minimum() {
    let (id, [http, ..]) = (unique("purse"), clients());
    put(&http, &id, r#"{"name":"ada","gold":100}"#, "safe", &[]).await.expect(201);
    let responses = race(&id, &json!({ "pointer": "/gold", "by": -7, "min": 0 }), 45).await;
    let (paid, refused): (Vec<_>, Vec<_>) = responses.into_iter().partition(|it| it.status == 200);
    assert_eq!(sorted_numbers(&paid), Vec::from_iter((2..100).step_by(7)));
    for response in refused {
        assert_mentions(&response.problem(409, "EDIT_REFUSED"), "min");
    }
    assert_eq!(read(&http, &id).await.body, r#"{"name":"ada","gold":2}"#);
}

#[tokio::test]
async fn increment_retried_at_other_members_counts_once() {
    let (id, clients, by) = (unique("retried"), clients(), json!({ "by": 1_000 }));
    let key = "00000000000000000000000000ed1701";
    let send = async |http| increment(http, &id, &by).header("nomad-request-id", key).send().await;
    let first = send(&clients[0]).await.expect(201);
    race(&id, &json!({}), 20).await;
    for http in clients.iter().rev() {
        let again = send(http).await.expect(201);
        assert_eq!((again.header("etag"), again.json()), (first.header("etag"), first.json()));
    }
    assert_eq!(first.json()["number"], 1_000);
    assert_eq!(read(&clients[1], &id).await.body, "1020");
}

#[tokio::test]
async fn increment_sees_fast_put_of_same_node() {
    for http in clients().iter().cycle().take(15) {
        let id = unique("fast");
        put(http, &id, "41", "fast", &[]).await.expect(201).durability("local");
        assert_eq!(increment(http, &id, &json!({})).send().await.ok()["number"], 42);
    }
}

/// Appendix A of RFC 7396: the original, the patch and the result.
#[tokio::test]
async fn patch_gives_results_of_rfc_7396() {
    let [first, second, third] = clients();
    for (original, merge_patch, result) in [
        (r#"{"a":"b"}"#, r#"{"a":"c"}"#, r#"{"a":"c"}"#),
        (r#"{"a":"b"}"#, r#"{"b":"c"}"#, r#"{"a":"b","b":"c"}"#),
        (r#"{"a":"b"}"#, r#"{"a":null}"#, "{}"),
        (r#"{"a":"b","b":"c"}"#, r#"{"a":null}"#, r#"{"b":"c"}"#),
        (r#"{"a":["b"]}"#, r#"{"a":"c"}"#, r#"{"a":"c"}"#),
        (r#"{"a":"c"}"#, r#"{"a":["b"]}"#, r#"{"a":["b"]}"#),
        (r#"{"a":{"b":"c"}}"#, r#"{"a":{"b":"d","c":null}}"#, r#"{"a":{"b":"d"}}"#),
        (r#"{"a":[{"b":"c"}]}"#, r#"{"a":[1]}"#, r#"{"a":[1]}"#),
        (r#"["a","b"]"#, r#"["c","d"]"#, r#"["c","d"]"#),
        (r#"{"a":"b"}"#, r#"["c"]"#, r#"["c"]"#),
        (r#"{"a":"foo"}"#, "null", "null"),
        (r#"{"a":"foo"}"#, r#""bar""#, r#""bar""#),
        (r#"{"e":null}"#, r#"{"a":1}"#, r#"{"e":null,"a":1}"#),
        ("[1,2]", r#"{"a":"b","c":null}"#, r#"{"a":"b"}"#),
        ("{}", r#"{"a":{"bb":{"ccc":null}}}"#, r#"{"a":{"bb":{}}}"#),
    ] {
        let id = unique("patched");
        put(&first, &id, original, "safe", &[]).await.expect(201);
        let patched = patch(&second, &id, merge_patch).send().await.expect(204);
        let found = read(&third, &id).await;
        assert_eq!(found.text(), result, "{original} with {merge_patch}");
        assert_eq!(found.header("etag"), patched.durability("quorum").header("etag"));
    }
}

#[tokio::test]
async fn touch_renews_or_shortens_expiry() {
    let (id, [first, second, third]) = (unique("session"), clients());
    let headers = [("nomad-ttl", "600"), ("content-type", "text/plain"), ("nomad-position", "1,2")];
    put(&first, &id, "ada", "safe", &headers).await.expect(201);
    let before = unix_now();
    touch(&second, &id, "7200").send().await.expect(204).durability("quorum");
    let found = read(&third, &id).await.expect(200);
    assert!(found.header("nomad-expires").parse::<i64>().unwrap() >= before + 7_200, "{found:?}");
    let retained = (found.header("content-type"), found.header("nomad-position"));
    assert_eq!((&*found.text(), retained), ("ada", ("text/plain", "1,2")));
    touch(&third, &id, "1").send().await.expect(204);
    let is_gone = async || (read(&first, &id).await.status == 404).then_some(());
    eventually("the session has expired", RESPONSE_TIMEOUT, is_gone).await;
    touch(&first, &id, "60").send().await.problem(404, "NOT_FOUND");
}

#[tokio::test]
async fn wrong_type_is_refused_with_reason() {
    let [first, second, _] = clients();
    let (whole, member) = (json!({}), json!({ "pointer": "/gold" }));
    for (value, body, reason) in [
        ("a sword", &whole, "integer"),
        ("1.5", &whole, "integer"),
        ("a sword", &member, "JSON"),
        (r#"{"gold":"much"}"#, &member, "integer"),
        (r#"{"gold":1.5}"#, &member, "integer"),
    ] {
        let id = unique("wrong");
        put(&first, &id, value, "safe", &[]).await.expect(201);
        let refused = increment(&second, &id, body).send().await;
        assert_mentions(&refused.problem(409, "EDIT_REFUSED"), reason);
        if reason == "JSON" {
            let refused = patch(&second, &id, "{}").send().await;
            assert_mentions(&refused.problem(409, "EDIT_REFUSED"), reason);
        }
        assert_eq!(read(&first, &id).await.body, value);
    }
}

#[tokio::test]
async fn edits_reach_home_in_other_group() {
    let network = Network::start(&[1, 1], 1).await;
    let (home, other, id) = (network.http(0), network.http(1), unique("remote"));
    let site = [("nomad-position", &*network.groups[0].site)];
    put(&home, &id, r#"{"gold":5}"#, "safe", &site).await.expect(201);
    let spend = json!({ "pointer": "/gold", "by": -3, "min": 0 });
    let key = "00000000000000000000000000ed1702";
    for http in [&other, &home, &other] {
        let spent = increment(http, &id, &spend).header("nomad-request-id", key).send().await;
        assert_eq!(spent.header("nomad-home"), network.name(0));
        assert_eq!(spent.ok()["number"], 2);
    }
    increment(&other, &id, &spend).send().await.problem(409, "EDIT_REFUSED");
    patch(&other, &id, r#"{"name":"ada"}"#).send().await.expect(204);
    touch(&other, &id, "600").send().await.expect(204);
    let found = read(&home, &id).await;
    assert_eq!(found.body, r#"{"gold":2,"name":"ada"}"#);
    assert!(found.find_header("nomad-expires").is_some(), "{found:?}");

    let new = unique("remote");
    patch(&other, &new, "{}").send().await.problem(404, "NOT_FOUND");
    let (one, both) = (json!({}), [&home, &other]);
    let racers = both.iter().cycle().take(10).map(|http| increment(http, &new, &one).send());
    assert_eq!(sorted_numbers(&join_all(racers).await), Vec::from_iter(1..=10));
}

#[tokio::test]
async fn command_line_edits_and_replaces() {
    let (node, id, [http, ..]) = (group().node(0), unique("command/increment"), clients());
    let run =
        |verb: &str, rest: &str| nomad([verb, &*id].into_iter().chain(rest.split(' '))).on(node);
    assert_eq!(nomad(["increment", &id]).on(node).ok().await.text(), "1\n");
    let large = run("increment", "-9007199254740994 --output json").ok().await.json();
    assert_eq!(large["number"], -9_007_199_254_740_993_i64);
    assert_mentions(&run("put", "{}").fails(3).await, "--replace");
    assert!(run("put", "{} --replace").ok().await.text().starts_with("replaced"));
    assert_eq!(run("increment", "50 --pointer /gold").ok().await.text(), "50\n");
    let refused = run("increment", "-52 --pointer /gold --min -1").fails(3).await;
    assert_mentions(&refused, "EDIT_REFUSED");
    run("patch", r#"{"hp":9}"#).ok().await;
    let patched = run("patch", "--output json").stdin(r#"{"mp":1}"#).ok().await.json();
    let if_version = format!("--ttl 1h --if-version {}", patched["version"].as_str().unwrap());
    run("touch", &if_version).ok().await;
    run("touch", &if_version).fails(3).await;
    assert_mentions(&nomad(["touch", &id]).on(node).fails(2).await, "--ttl");
    nomad(["patch", &id]).on(node).fails(2).await;
    let found = read(&http, &id).await;
    assert_eq!(found.body, r#"{"gold":50,"hp":9,"mp":1}"#);
    assert!(found.find_header("nomad-expires").is_some(), "{found:?}");
    run("touch", "--expires 0").ok().await;
    assert_eq!(read(&http, &id).await.find_header("nomad-expires"), None);
    let created = nomad(["put", &unique("command"), "x", "--replace"]).on(node).ok().await;
    assert!(created.text().starts_with("created"), "{created:?}");
}
