//! Objects across groups, on real processes in three groups of two. Each object has one home, and
//! any node reads and writes it.

use std::{collections::BTreeSet, time::Duration};

use futures::{
    StreamExt as _,
    future::join_all,
    stream::{self, FuturesUnordered},
};
use serde_json::json;

use crate::support::{
    cluster::{CONVERGE_TIMEOUT, Cluster, Role, View},
    eventually,
    http::{Http, HttpResponse, segment},
    instant_now, report, unique,
};

pub const GROUPS: usize = 3;
pub const MEMBERS: usize = 2;

/// Starts three federated groups of two. Nodes `2 * n` and `2 * n + 1` form a group.
pub async fn network() -> Cluster {
    start_network(GROUPS, MEMBERS).await
}

/// Starts `groups` federated groups of `members` members each.
async fn start_network(groups: usize, members: usize) -> Cluster {
    let mut cluster = Cluster::new().env("NODE_MAXPEERS", members);
    for _ in 0..groups {
        for _ in 0..members {
            cluster.add(Role::Peer).await;
        }
        cluster.wait_for_groups(CONVERGE_TIMEOUT).await;
    }
    cluster
        .eventually("every node is in a federated group", CONVERGE_TIMEOUT, async || {
            let views = cluster.views(cluster.running()).await;
            let is_federated = |view: &Option<View>| {
                view.as_ref().is_some_and(|view| view.document["open"] == true)
            };
            views.iter().all(is_federated).then_some(())
        })
        .await;
    // A node that is found later takes over as a holder, and the former one keeps a fourth copy.
    for number in 0..groups * members {
        let http = cluster.node(number).http();
        eventually("every node knows all others", CONVERGE_TIMEOUT, async || {
            (http.metric("nomad_overlay_nodes").await == (groups * members) as u64).then_some(())
        })
        .await;
    }
    cluster
}

/// How long a healthy network may refuse a request: a group that is known but no longer exists is
/// skipped after half a minute.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(90);

/// One client of each group.
pub fn clients(cluster: &Cluster) -> Vec<Http> {
    (0..GROUPS).map(|group| cluster.node(group * MEMBERS).http()).collect()
}

pub fn object_path(id: &str) -> String {
    format!("/nomad/v1/objects/{}", segment(id))
}

/// Puts a value with the given precondition headers.
pub async fn put(
    http: &Http,
    id: &str,
    value: impl AsRef<[u8]>,
    mode: &str,
    condition: &[(&str, &str)],
) -> HttpResponse {
    let body = value.as_ref().to_vec();
    let mut call = http.call("PUT", &object_path(id)).header("nomad-mode", mode).body(body);
    for (name, text) in condition {
        call = call.header(name, text);
    }
    call.send().await
}

/// Like [`put`], retrying with one idempotency key until the outcome is known.
pub async fn put_with_retry(
    http: &Http,
    id: &str,
    value: impl AsRef<[u8]>,
    mode: &str,
    condition: (&str, &str),
) -> HttpResponse {
    let idempotency_key = format!("{:032x}", rand::random::<u128>() | 1);
    let conditions = [condition, ("nomad-request-id", &idempotency_key)];
    eventually(&format!("a definite outcome for {id}"), RETRY_TIMEOUT, async || {
        let response = put(http, id, &value, mode, &conditions).await;
        (![429, 503, 504].contains(&response.status)).then_some(response)
    })
    .await
}

pub async fn get(http: &Http, id: &str, mode: &str) -> HttpResponse {
    http.call("GET", &object_path(id)).header("nomad-mode", mode).send().await
}

/// Waits until every group reads this value, or nothing, in both modes.
pub async fn wait_until_read_everywhere(clients: &[Http], id: &str, value: Option<&str>) {
    for mode in ["safe", "fast"] {
        eventually(&format!("{id} is {value:?} everywhere, {mode}"), RETRY_TIMEOUT, async || {
            let responses = join_all(clients.iter().map(|http| get(http, id, mode))).await;
            let is_it = |response: &HttpResponse| match value {
                Some(value) => response.status == 200 && response.body == value.as_bytes(),
                None => response.status == 404,
            };
            responses.iter().all(is_it).then_some(())
        })
        .await;
    }
}

/// Waits until all three holders of an object have a copy.
async fn wait_until_published(http: &Http, id: &str) {
    let mut last = Vec::new();
    eventually("all three have a copy", CONVERGE_TIMEOUT, async || {
        let location = http.get(&format!("{}/location", object_path(id))).await.ok();
        let holders = location["holders"].as_array()?;
        let copies: Vec<_> = holders.iter().map(|holder| holder["record"].is_object()).collect();
        if copies != last {
            eprintln!("copies of {id} at its holders: {copies:?}");
        }
        last = copies;
        (last == [true; 3]).then_some(())
    })
    .await;
}

/// Goal: an object has one home, whichever node it is put, read, changed and deleted through.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_node_reads_and_writes_any_object() {
    let cluster = network().await;
    let clients = clients(&cluster);
    for mode in ["safe", "fast"] {
        for first in 0..GROUPS {
            let id = unique(&format!("lifecycle-{mode}"));
            let [a, b, c] = [0, 1, 2].map(|n| &clients[(first + n) % GROUPS]);
            put(a, &id, "one", mode, &[]).await.expect(201);
            wait_until_read_everywhere(&clients, &id, Some("one")).await;
            let read = get(b, &id, "safe").await.expect(200);
            let home = read.header("nomad-home").to_owned();
            assert_eq!(read.header("nomad-source"), "home");
            assert_eq!(get(a, &id, "safe").await.expect(200).header("nomad-home"), home);
            let version = read.header("etag").to_owned();
            // Conditions behave as they do at the home.
            put(c, &id, "no", "safe", &[("if-none-match", "*")]).await.expect(412);
            put(b, &id, "two", "safe", &[("if-match", &version)]).await.expect(204);
            put(c, &id, "no", "safe", &[("if-match", &version)]).await.expect(412);
            wait_until_read_everywhere(&clients, &id, Some("two")).await;
            let deleted =
                c.call("DELETE", &object_path(&id)).header("nomad-mode", mode).send().await;
            deleted.expect(204);
            wait_until_read_everywhere(&clients, &id, None).await;
        }
    }
    // Repeated writes to a remote object need only one lookup.
    let (id, remote) = (unique("again"), &clients[1]);
    put(&clients[0], &id, "0", "safe", &[]).await.expect(201);
    put(remote, &id, "1", "fast", &[]).await.expect(204);
    let requests = remote.metric("nomad_overlay_asked_total").await;
    for turn in 2..100 {
        put(remote, &id, turn.to_string(), "fast", &[]).await.expect(204);
    }
    let requests = remote.metric("nomad_overlay_asked_total").await - requests;
    assert!(requests < 100, "holders were asked {requests} times");
    wait_until_read_everywhere(&clients, &id, Some("99")).await;
    let missing = unique("missing");
    for http in &clients {
        get(http, &missing, "safe").await.expect(404);
        get(http, &missing, "fast").await.expect(404);
    }
}

/// Goal: of concurrent creates of one id through all groups, exactly one succeeds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_creates_across_groups_have_one_winner() {
    let cluster = network().await;
    let clients = clients(&cluster);
    let ids: Vec<_> = (0..50).map(|_| unique("claimed")).collect();
    let start = instant_now();
    let all = ids.iter().map(async |id| {
        let puts = clients.iter().enumerate().map(async |(group, http)| {
            let value = group.to_string();
            let response = put_with_retry(http, id, &value, "safe", ("if-none-match", "*")).await;
            match response.status {
                201 => Some(value),
                412 => None,
                _ => panic!("{id}: {}", response.text()),
            }
        });
        let won: Vec<_> = join_all(puts).await.into_iter().flatten().collect();
        assert_eq!(won.len(), 1, "{id} was created {} times: {won:?}", won.len());
        wait_until_read_everywhere(&clients, id, Some(&won[0])).await;
    });
    join_all(all).await;
    report(&format!("50 ids through {GROUPS} groups in {:?}", start.elapsed()));
}

/// Goal: a counter loses no increment while it is transferred between groups.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn counter_loses_no_increment_during_transfers() {
    const TURNS: usize = 20;
    let cluster = network().await;
    let (clients, id) = (clients(&cluster), unique("counter"));
    put(&clients[0], &id, json!(vec![0; GROUPS]).to_string(), "safe", &[]).await.expect(201);
    let views = cluster.wait_for_groups(CONVERGE_TIMEOUT).await;
    let names: Vec<_> = views.into_iter().map(|view| view.group).collect();
    // Each client has its own count, since a put that gets 412 after a 504 may have succeeded.
    let counting = clients.iter().enumerate().map(async |(own, http)| {
        let mut acknowledged = 0;
        let mut is_unknown = false;
        while acknowledged < TURNS {
            let read = get(http, &id, "safe").await;
            if read.status != 200 {
                assert!([503, 504, 429].contains(&read.status), "{}", read.text());
                continue;
            }
            let mut counts: [usize; GROUPS] = serde_json::from_slice(&read.body).unwrap();
            if is_unknown && counts[own] == acknowledged + 1 {
                acknowledged += 1;
                is_unknown = false;
                continue;
            }
            assert_eq!(counts[own], acknowledged, "the count of client {own}");
            counts[own] += 1;
            let key = format!("{:032x}", rand::random::<u128>() | 1);
            let headers = [("if-match", read.header("etag")), ("nomad-request-id", &key)];
            let response = eventually("a definite outcome", RETRY_TIMEOUT, async || {
                let response = put(http, &id, json!(counts).to_string(), "safe", &headers).await;
                is_unknown |= response.status == 504;
                (![429, 503, 504].contains(&response.status)).then_some(response)
            })
            .await;
            assert!([204, 412].contains(&response.status), "{}", response.text());
            if response.status == 204 {
                acknowledged += 1;
                is_unknown = false;
            }
        }
    });
    let moving = async {
        let mut homes = BTreeSet::new();
        for turn in 1.. {
            let to = &names[turn % names.len()];
            let path = format!("{}/home", object_path(&id));
            let response = clients[turn % GROUPS].post(&path, &json!({ "group": to })).await;
            if response.status == 204 {
                homes.insert(to.clone());
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
            if homes.len() == names.len() && turn > 2 * names.len() {
                break;
            }
        }
        homes.len()
    };
    let (_, homes) = tokio::join!(join_all(counting), moving);
    assert_eq!(homes, GROUPS);
    let counted = json!(vec![TURNS; GROUPS]).to_string();
    wait_until_read_everywhere(&clients, &id, Some(&counted)).await;
    for http in &clients {
        let location = http.get(&format!("{}/location", object_path(&id))).await.ok();
        assert!(location["home"]["group"].is_string(), "{location}");
        // Every node reports the replicas in the home group.
        assert_eq!(location["replicas"].as_array().unwrap().len(), MEMBERS, "{location}");
    }
}

/// Goal: the metrics count an object's claim, lookup, transfer and the redirect that follows.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claims_lookups_transfers_and_redirects_are_counted() {
    let cluster = network().await;
    let (clients, id) = (clients(&cluster), unique("counted"));
    let [first, reader, second] = [&clients[0], &clients[1], &clients[2]];
    let count = async |http: &Http, name| http.metric(&format!("nomad_homes_{name}_total")).await;
    let reaches = async |http: &Http, name, least| {
        eventually(name, CONVERGE_TIMEOUT, async || {
            (count(http, name).await >= least).then_some(())
        })
        .await;
    };
    put_with_retry(first, &id, "one", "safe", ("if-none-match", "*")).await.expect(201);
    reaches(first, "claims_granted", 1).await;
    wait_until_read_everywhere(&clients, &id, Some("one")).await;
    reaches(reader, "look_ups", 1).await;
    // The holders, then the home.
    reaches(reader, "look_up_hops", 2).await;
    assert_eq!((count(reader, "redirects").await, count(first, "moves").await), (0, 0));
    let to = json!({ "group": cluster.view(2 * MEMBERS).await.unwrap().group });
    first.post(&format!("{}/home", object_path(&id)), &to).await.expect(204);
    reaches(first, "moves", 1).await;
    wait_until_read_everywhere(&clients, &id, Some("one")).await;
    reaches(reader, "redirects", 1).await;
    assert_eq!((count(reader, "claims_granted").await, count(second, "moves").await), (0, 0));
}

/// Declares a group lost, or does a dry run of that.
async fn adopt(http: &Http, group: &str, query: &str) -> HttpResponse {
    http.call("POST", &format!("/nomad/v1/groups/{group}/adopt{query}")).send().await
}

/// Goal: a lost group's objects stay readable, and become writable once an operator declares it
/// lost. If its members restart anyway, they join another group and revert nothing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_lost_group_is_adopted_and_return_reverts_nothing() {
    if crate::support::skip_long() {
        return;
    }
    let mut cluster = network().await;
    let clients = clients(&cluster);
    let [here, there, gone] = [&clients[0], &clients[1], &clients[2]];
    let lost = cluster.view(2 * MEMBERS).await.unwrap().group;
    let [stays, changed, deleted, late] = ["stays", "changed", "deleted", "late"].map(unique);
    for id in [&stays, &changed, &deleted, &late] {
        put(gone, id, "one", "safe", &[]).await.expect(201);
        wait_until_published(here, id).await;
    }
    // This write may never be published.
    put(gone, &late, "two", "safe", &[]).await.expect(204);
    for number in 2 * MEMBERS..3 * MEMBERS {
        cluster.kill_9(number);
    }
    for http in [here, there] {
        for id in [&stays, &changed, &deleted] {
            let read = get(http, id, "fast").await.expect(200);
            assert_eq!(read.text(), "one");
        }
    }
    // At first some of the holders are unreachable too.
    let hint = format!("Members of {lost} are at");
    eventually("a refusal names the members", CONVERGE_TIMEOUT, async || {
        let refused = put(here, &changed, "no", "safe", &[("if-none-match", "*")]).await;
        (refused.status == 503 && refused.text().contains(&hint)).then_some(())
    })
    .await;

    let own = cluster.view(0).await.unwrap().group;
    adopt(here, &own, "").await.expect(412);
    adopt(there, &own, "").await.expect(412);
    adopt(here, "group-of-nobody", "").await.expect(404);
    adopt(here, "no%20group", "").await.expect(400);
    let counted = adopt(here, &lost, "?dryRun=true").await.expect(200).json();
    assert!(counted["objects"]["copies"].as_u64() >= Some(4), "{counted}");
    assert!(counted["lostSince"].is_null(), "{counted}");
    let declared = adopt(here, &lost, "").await.expect(200).json();
    assert!(declared["lostSince"].is_u64(), "{declared}");

    let mut tries = 0;
    eventually("an object is taken over and changed", CONVERGE_TIMEOUT, async || {
        tries += 1;
        let written = put(there, &changed, "two", "safe", &[]).await;
        if tries == 1 && written.status == 204 {
            // There is no header if a holder has adopted the object first.
            let adopted = written.find_header("nomad-adopted");
            assert!(adopted.is_none_or(|adopted| adopted.starts_with(&lost)), "{adopted:?}");
        }
        (written.status == 204).then_some(())
    })
    .await;
    eventually("one is deleted", CONVERGE_TIMEOUT, async || {
        let call = there.call("DELETE", &object_path(&deleted)).header("nomad-mode", "safe");
        [204, 404].contains(&call.send().await.status).then_some(())
    })
    .await;
    // The last published value is adopted, and can then be changed.
    let known = eventually("one is read", CONVERGE_TIMEOUT, async || {
        let read = get(here, &late, "safe").await;
        (read.status == 200).then(|| read.text())
    })
    .await;
    eventually("the adopted object is changed", CONVERGE_TIMEOUT, async || {
        (put(here, &late, "three", "safe", &[]).await.status == 204).then_some(())
    })
    .await;
    // Each holder of a copy adopts it too, possibly before a client's request does.
    let mut adopted = 0;
    for number in cluster.running() {
        adopted += cluster.node(number).http().metric("nomad_adoptions_total").await;
    }
    assert!(adopted >= 3, "{adopted} adoptions");

    cluster.start(2 * MEMBERS..3 * MEMBERS).await;
    let back = cluster.node(2 * MEMBERS).http();
    cluster
        .eventually(
            "the members of the lost group are in another one",
            CONVERGE_TIMEOUT,
            async || {
                let views = cluster.views(2 * MEMBERS..3 * MEMBERS).await;
                let is_back = |view: &Option<View>| {
                    view.as_ref().is_some_and(|view| {
                        view.ready && !view.group.is_empty() && view.group != lost
                    })
                };
                views.iter().all(is_back).then_some(())
            },
        )
        .await;
    if known == "one" {
        // The last write was never published, so it goes to the lost-and-found.
        eventually("the losing value is in the lost-and-found", CONVERGE_TIMEOUT, async || {
            let all = back.get("/nomad/v1/lost").await.ok();
            let items = all["items"].as_array().unwrap().clone();
            items.iter().any(|item| item["id"] == late.as_str()).then_some(())
        })
        .await;
    }
    let all = [here.clone(), there.clone(), back];
    wait_until_read_everywhere(&all, &changed, Some("two")).await;
    wait_until_read_everywhere(&all, &deleted, None).await;
    wait_until_read_everywhere(&all, &late, Some("three")).await;
    wait_until_read_everywhere(&all, &stays, Some("one")).await;
}

/// Goal: when most of the network fails at once, fast reads of its objects still succeed
/// immediately. One or two of each object's three holders are left.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_fast_reads_survive_loss_of_most_nodes() {
    if crate::support::skip_long() {
        return;
    }
    const OBJECTS: usize = 40;
    /// Long for a read, but shorter than waiting for the home to time out.
    const LIMIT: Duration = Duration::from_secs(2);
    let mut cluster = network().await;
    let clients = clients(&cluster);
    let (left, gone) = clients.split_first().unwrap();
    let ids: Vec<_> = (0..OBJECTS).map(|_| unique("left")).collect();
    for (id, http) in ids.iter().zip(gone.iter().cycle()) {
        put(http, id, id, "safe", &[]).await.expect(201);
    }
    join_all(ids.iter().map(|id| wait_until_published(left, id))).await;
    for number in MEMBERS..GROUPS * MEMBERS {
        cluster.kill_9(number);
    }
    let mut longest = Duration::ZERO;
    for reader in 0..MEMBERS {
        let http = cluster.node(reader).http();
        for id in &ids {
            let start = instant_now();
            assert_eq!(get(&http, id, "fast").await.expect(200).text(), *id);
            longest = longest.max(start.elapsed());
        }
        // Unreachable holders do not prove that an object is absent; only its slot's owner does.
        let missing = [(); 20].map(|()| unique("missing"));
        let responses = join_all(missing.iter().map(|id| get(&http, id, "fast"))).await;
        let mut refused = responses.iter().filter(|response| response.status != 404).peekable();
        assert!(refused.peek().is_some(), "two thirds of the slots have no owner that responds");
        for response in refused {
            assert_eq!(response.status, 503, "{}", response.text());
        }
    }
    report(&format!("{OBJECTS} objects are read by two nodes; the slowest read took {longest:?}"));
    assert!(longest < LIMIT, "{longest:?}");
}

/// Goal: a change reaches other groups even if the member that made it is killed before publishing
/// it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_changes_of_killed_member_are_published() {
    let mut cluster = start_network(2, 3).await;
    let (here, there) = (cluster.node(1).http(), cluster.node(3).http());
    let [changed, deleted] = ["changed", "deleted"].map(unique);
    for id in [&changed, &deleted] {
        put_with_retry(&here, id, "one", "safe", ("if-none-match", "*")).await.expect(201);
        wait_until_published(&there, id).await;
    }
    put_with_retry(&here, &changed, "two", "safe", ("if-match", "*")).await.expect(204);
    here.call("DELETE", &object_path(&deleted))
        .header("nomad-mode", "safe")
        .send()
        .await
        .expect(204);
    cluster.kill_9(1);
    eventually("the published copies show the last changes", CONVERGE_TIMEOUT, async || {
        let is_changed = get(&there, &changed, "fast").await.body == "two";
        (is_changed && get(&there, &deleted, "fast").await.status == 404).then_some(())
    })
    .await;
}

/// Goal: a transfer completes even if its coordinator is killed midway and no client requests the
/// object.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_transfer_completes_after_coordinator_is_killed() {
    if crate::support::skip_long() {
        return;
    }
    const OBJECTS: usize = 300;
    /// Transfers resume within seconds.
    const LIMIT: Duration = Duration::from_secs(30);
    let mut cluster = network().await;
    let [first, second] = [0, 1].map(|number| cluster.node(number).http());
    let to = cluster.view(MEMBERS).await.unwrap().group;
    let ids: Vec<_> = (0..OBJECTS).map(|_| unique("moving")).collect();
    let puts = stream::iter(&ids).map(async |id| {
        let put = || put(&first, id, "x", "safe", &[]);
        eventually("an object is created", CONVERGE_TIMEOUT, async || {
            (put().await.status < 300).then_some(())
        })
        .await;
    });
    puts.buffer_unordered(8).collect::<Vec<_>>().await;
    let moves = ids.iter().map(|id| {
        let call = first.call("POST", &format!("{}/home", object_path(id)));
        call.json(&json!({ "group": to })).try_send()
    });
    // Run all transfers concurrently, so that some are between groups when the node is killed.
    let mut moves: FuturesUnordered<_> = moves.collect();
    for _ in 0..OBJECTS / 10 {
        moves.next().await.unwrap().unwrap();
    }
    cluster.kill_9(0);
    drop(moves);
    cluster.start([0]).await;
    // The other member reads only its own register, so polling does not contact a group that has
    // the object in transfer.
    let has_home = async |id: &String| {
        let location = second.get(&format!("{}/location", object_path(id))).await;
        location.status == 200 && {
            let location = location.json();
            location["home"].is_object() && location["onItsWay"].is_null()
        }
    };
    let start = instant_now();
    let what = format!("{OBJECTS} objects have a home");
    let housed = cluster.eventually(&what, LIMIT, async || {
        let housed = join_all(ids.iter().map(has_home)).await;
        housed.into_iter().all(|has_home| has_home).then_some(())
    });
    housed.await;
    report(&format!("transfers completed in {:?}", start.elapsed()));
    let clients = clients(&cluster);
    join_all(ids.iter().take(20).map(|id| wait_until_read_everywhere(&clients, id, Some("x"))))
        .await;
}

/// Goal: any node serves proximity queries wherever the objects live, and a move through any node
/// is visible everywhere.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_node_serves_nearby_across_groups() {
    let cluster = network().await;
    let clients = clients(&cluster);
    let prefix = unique("walker");
    let ids: Vec<_> = (0..6).map(|number| format!("{prefix}:{number}")).collect();
    for (number, id) in ids.iter().enumerate() {
        let (http, mode) = (&clients[number % GROUPS], ["safe", "fast"][number % 2]);
        let position = format!("{number},1");
        put(http, id, "here", mode, &[("nomad-position", &position)]).await.expect(201);
    }
    let near = async |http: &Http, mode: &str| {
        let path = format!("/nomad/v1/nearby?x=0&y=1&limit=9&prefix={prefix}");
        let page = http.call("GET", &path).header("nomad-mode", mode).send().await;
        let page = page.json();
        let items = page["items"].as_array().cloned().unwrap_or_default();
        let found: Vec<_> = items.iter().map(|item| item["id"].to_string()).collect();
        (page["complete"] == true).then_some(found)
    };
    let all_say = async |what: &str, wanted: &[&String]| {
        let wanted: Vec<_> = wanted.iter().map(|id| json!(id).to_string()).collect();
        eventually(what, CONVERGE_TIMEOUT, async || {
            for http in &clients {
                for mode in ["safe", "fast"] {
                    if near(http, mode).await.as_ref() != Some(&wanted) {
                        return None;
                    }
                }
            }
            Some(())
        })
        .await;
    };
    all_say("all are found, the nearest first", &ids.iter().collect::<Vec<_>>()).await;
    // Move each object through a group other than the one that created it.
    for (number, id) in ids.iter().enumerate() {
        let (http, mode) = (&clients[(number + 1) % GROUPS], ["safe", "fast"][number % 2]);
        let call =
            http.call("PUT", &format!("{}/position", object_path(id))).header("nomad-mode", mode);
        let to = json!({ "x": 9 - number, "y": 1 }).to_string();
        call.body(to).send().await.expect(204);
    }
    all_say("all have moved", &ids.iter().rev().collect::<Vec<_>>()).await;
}

/// Goal: a draining group transfers its objects, and leaves nothing that blocks the reuse of a
/// deleted id.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn draining_group_transfers_its_objects() {
    const OBJECTS: usize = 40;
    let mut cluster = Cluster::new().env("NODE_MAXPEERS", MEMBERS);
    for _ in 0..=MEMBERS {
        cluster.add(Role::Peer).await;
    }
    let is_federated = async || {
        let views: Option<Vec<_>> = cluster.views(0..=MEMBERS).await.into_iter().collect();
        views?.iter().all(|view| view.document["open"] == true).then_some(())
    };
    cluster.eventually("two groups that know of each other", CONVERGE_TIMEOUT, is_federated).await;
    // The node that forms a group by itself, and one of the others.
    let views: Vec<_> = cluster.views(0..=MEMBERS).await.into_iter().flatten().collect();
    let last = views.iter().position(|view| view.members.len() == 1).unwrap();
    let (leaver, other) =
        (cluster.node(last).http(), cluster.node((last + 1) % views.len()).http());
    let ids: Vec<_> = (0..OBJECTS).map(|_| unique("left")).collect();
    for id in &ids {
        let made = async || (put(&leaver, id, "x", "safe", &[]).await.status < 300).then_some(());
        eventually("an object is created", CONVERGE_TIMEOUT, made).await;
    }
    let (deleted, live) = ids.split_at(OBJECTS / 4);
    for id in deleted {
        leaver
            .call("DELETE", &object_path(id))
            .header("nomad-mode", "safe")
            .send()
            .await
            .expect(204);
    }
    let home = views[(last + 1) % views.len()].group.clone();
    leaver.call("POST", "/nomad/v1/leave").send().await;
    for id in live {
        let moved = async || {
            let read = get(&other, id, "safe").await;
            (read.status == 200 && read.header("nomad-home") == home).then_some(())
        };
        eventually(&format!("{id} lives in the other group"), CONVERGE_TIMEOUT, moved).await;
    }
    cluster
        .eventually("the node is in no group", CONVERGE_TIMEOUT, async || {
            cluster.view(last).await.filter(|view| view.group.is_empty()).map(drop)
        })
        .await;
    for id in deleted {
        get(&other, id, "safe").await.expect(404);
        put(&other, id, "new", "safe", &[("if-none-match", "*")]).await.expect(201);
    }
}

/// Goal: when two groups that created the same id discover each other, one object wins for both and
/// the loser goes to the lost-and-found.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fork_resolves_to_one_object_when_groups_meet() {
    let mut cluster = Cluster::new().env("NODE_MAXPEERS", 1);
    let apart = [cluster.builder_without_bootstrap(), cluster.builder_without_bootstrap()];
    cluster.add_all(apart).await;
    let clients = [0, 1].map(|node| cluster.node(node).http());
    let (both, alike) = (unique("both"), unique("alike"));
    for (http, value) in clients.iter().zip(["left", "right"]) {
        put(http, &both, value, "safe", &[]).await.expect(201);
        put(http, &alike, "same", "safe", &[]).await.expect(201);
    }
    // A third node knows both, so they discover each other.
    let third = cluster.builder_without_bootstrap();
    let [first, second] = [0, 1].map(|node| cluster.node(node).overlay());
    cluster.add_all([third.arg("--bootstrap").arg(&first).arg("--bootstrap").arg(&second)]).await;
    let (value, home) = eventually("both read the same object", CONVERGE_TIMEOUT * 2, async || {
        let responses = join_all(clients.iter().map(|http| get(http, &both, "safe"))).await;
        let is_one = responses
            .iter()
            .all(|response| response.status == 200 && response.body == responses[0].body);
        is_one.then(|| (responses[0].text(), responses[0].header("nomad-home").to_owned()))
    })
    .await;
    wait_until_read_everywhere(&clients, &alike, Some("same")).await;
    let lost = eventually("the loser is in the lost-and-found", CONVERGE_TIMEOUT, async || {
        let lists = clients.iter().map(|http| http.call("GET", "/nomad/v1/lost").send());
        let lists: Vec<_> = join_all(lists).await.iter().map(HttpResponse::json).collect();
        let items: Vec<_> =
            lists.iter().filter_map(|list| list["items"].as_array()).flatten().cloned().collect();
        (!items.is_empty()).then_some(items)
    })
    .await;
    assert_eq!(lost.len(), 1, "{lost:?}");
    assert_eq!(
        (&lost[0]["id"], &lost[0]["cause"]),
        (&json!(both), &json!("forked")),
        "{value} stays at {home}"
    );
}
