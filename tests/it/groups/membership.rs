//! Groups of real processes on loopback with one bootstrap address: discovery, agreement and
//! self-repair. Each test has its own network. `NOMAD_SOAK` runs the long forms.

use std::{collections::BTreeSet, time::Duration};

use crate::support::cluster::without_free_space;
use crate::support::{
    cluster::{CONVERGE_TIMEOUT, Cluster, Role, View, assert_logged, short, wait_for_log},
    http::segment,
    instant_now, percentile, report, soak,
};
use serde_json::{Value, json};

/// The log message of a node whose group has had no majority for longer than an election takes.
const MAJORITY_LOST: &str = "the group has lost its majority";

/// Starts one group of a super-peer and `peers` peers.
async fn start_group(peers: usize, cluster: Cluster) -> (Cluster, View) {
    let mut cluster = cluster;
    cluster.add(Role::SuperPeer).await;
    cluster.add_many(Role::Peer, peers).await;
    let view = cluster.wait_for_group(0..=peers, CONVERGE_TIMEOUT).await;
    (cluster, view)
}

fn free_port() -> u16 {
    std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

#[tokio::test]
async fn four_nodes_form_group_from_one_bootstrap_address() {
    let start = instant_now();
    let (cluster, view) = start_group(3, Cluster::new()).await;
    report(&format!("a group of four from one address: {:?}", start.elapsed()));
    assert_eq!(view.id, cluster.id(0), "the dedicated one leads: {}", view.summary());
    assert!(view.permanent, "{}", view.summary());
    for number in 0..4 {
        assert_documents(&cluster, number, &view).await;
        assert_log(&cluster, number, &view);
    }
    cluster.assert_one_history();
}

/// Every node shows the same group, completely, in the status and in the groups documents.
async fn assert_documents(cluster: &Cluster, number: usize, leader: &View) {
    let (node, view) = (cluster.node(number), cluster.view(number).await.unwrap());
    assert_eq!(view.role, if number == 0 { "super-peer" } else { "peer" }, "{}", view.summary());
    assert_eq!(view.reason, "", "{}", view.summary());
    assert!(!view.state.is_empty(), "{}", view.summary());
    for other in 0..4 {
        let (member, there) = (view.member(cluster.id(other)), cluster.node(other));
        assert_eq!(member["role"], if other == 0 { "super-peer" } else { "peer" }, "{member}");
        assert_eq!(member["rest"], there.rest, "{member}");
        assert_eq!(member["peer"], there.peer, "{member}");
        assert_eq!(member["storage"], there.storage, "{member}");
        assert!(member["voter"].is_boolean(), "{member}");
        for axis in ["x", "y"] {
            assert!(member["position"][axis].is_number(), "{member}");
        }
    }
    let members = view.document["members"].as_array().unwrap();
    let voters = members.iter().filter(|member| member["voter"] == true).count();
    assert_eq!(voters, 3, "the number of voters is odd: {}", view.document);
    let groups = node.http().get("/nomad/v1/groups").await.ok();
    let groups = groups["groups"].as_array().unwrap();
    assert_eq!(groups.len(), 1, "{groups:?}");
    let group = &groups[0];
    assert_eq!(group["name"], leader.group);
    assert_eq!(group["superPeer"], leader.id);
    assert_eq!(group["members"], 4);
    assert_eq!(group["capacity"], 5);
    assert_eq!(group["epoch"], leader.epoch);
    assert!(group["site"]["x"].is_number() && group["site"]["y"].is_number(), "{group}");
    let single = node.http().get(&format!("/nomad/v1/groups/{}", segment(&leader.group))).await;
    let single = single.ok();
    let single = single.get("groups").map_or(&single, |groups| &groups[0]);
    assert_eq!(without_free_space(single), without_free_space(group));
    node.http().get("/readyz").await.page(200);
    let metrics = node.http().get("/metrics").await.page(200).text();
    let samples = metrics.lines().filter(|line| !line.starts_with('#'));
    let shows = |fragment: &str, value: u64| {
        let mut named = samples.clone().filter(|line| line.contains(fragment));
        named.any(|line| {
            let sample = line.rsplit(' ').next().and_then(|text| text.parse::<f64>().ok());
            sample == u32::try_from(value).ok().map(f64::from)
        })
    };
    assert!(shows("member", 4), "no metric of four members:\n{metrics}");
    assert!(shows("epoch", leader.epoch), "no metric of the epoch:\n{metrics}");
    let output = crate::support::cli::nomad(["status"]).on(node).ok().await.text();
    for id in leader.ids() {
        assert!(output.contains(short(&id)), "nomad status does not name {id}:\n{output}");
    }
    assert!(output.contains(&leader.group), "nomad status does not name the group:\n{output}");
}

/// One JSON line per change of role, member and epoch.
fn assert_log(cluster: &Cluster, number: usize, leader: &View) {
    let node = cluster.node(number);
    let role = if number == 0 { "super-peer" } else { "peer" };
    let change = |line: &Value| line["msg"] != "Node running";
    assert_logged(node, "of its role", |line| {
        let of = |name: &str| line[name].as_str().is_some_and(|text| text.ends_with(role));
        change(line) && (of("role") || of("state"))
    });
    assert_logged(node, "of the epoch", |line| change(line) && line["epoch"] == leader.epoch);
    if number == 0 {
        for other in 1..4 {
            let id = cluster.id(other);
            assert_logged(node, &format!("of member {id}"), |line| line.to_string().contains(id));
        }
    }
}

/// Members must be voters by the time they report ready. Otherwise the super-peer is briefly the
/// only voter, and losing it loses the majority.
#[tokio::test]
async fn new_ready_group_survives_super_peer_loss() {
    let mut cluster = Cluster::new();
    cluster.add(Role::Peer).await;
    cluster.wait_for_group([0], CONVERGE_TIMEOUT).await;
    cluster.add_many(Role::Peer, 4).await;
    let all_ready =
        cluster.eventually("five members that are ready", CONVERGE_TIMEOUT, async || {
            let views: Option<Vec<_>> = cluster.views(0..5).await.into_iter().collect();
            views.filter(|views| views.iter().all(|view| view.ready && view.members.len() == 5))
        });
    let voters: Vec<_> = all_ready.await.iter().map(|view| view.voters).collect();
    assert!(voters.contains(&5), "voter counts by member: {voters:?}");
    cluster.kill_9(0);
    let leader = cluster.eventually("another super-peer", CONVERGE_TIMEOUT, async || {
        let views = cluster.views(1..5).await;
        views.into_iter().flatten().find(View::leads)
    });
    let leader = leader.await;
    assert_eq!(leader.document["majority"], true, "{}", leader.summary());
    // With three replicas and one of five members down, no further failure is tolerated.
    assert_eq!(leader.document["tolerates"], 0, "{}", leader.document);
    cluster.start([0]).await;
    let whole = cluster.wait_for_group(0..5, CONVERGE_TIMEOUT).await;
    assert_eq!(whole.document["tolerates"], 1, "{}", whole.document);
    let metrics = cluster.node(1).http().get("/metrics").await.page(200).text();
    assert!(metrics.contains("\nnomad_group_tolerates 1"), "{metrics}");
    cluster.assert_one_history();
}

/// No node is a dedicated super-peer: the first one founds a provisional group and the others join it. A dedicated super-peer
/// that comes later takes the group over.
#[tokio::test]
async fn dedicated_super_peer_replaces_provisional_one() {
    let mut cluster = Cluster::new();
    cluster.add(Role::Peer).await;
    cluster.add_many(Role::Peer, 2).await;
    let provisional = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    assert!(!provisional.permanent, "{}", provisional.summary());
    let dedicated = cluster.add(Role::SuperPeer).await;
    let view = cluster.wait_for_leader(0..4, dedicated, CONVERGE_TIMEOUT).await;
    assert_eq!(view.group, provisional.group, "it is the same group");
    assert!(view.permanent, "{}", view.summary());
    report(&cluster.assert_one_history());
}

/// Goal: a network larger than one group splits into enough groups, with every node in exactly one.
#[tokio::test]
async fn twelve_nodes_form_groups_of_at_most_five() {
    let mut cluster = Cluster::new().env("NODE_MAXPEERS", 5);
    if soak() {
        // The default timings.
        cluster = cluster
            .env("SCHEDULE_HEALTHCHECK", "20s")
            .env("BOOTSTRAP_DISCOVERYWINDOW", "5s")
            .env("BOOTSTRAP_PROVISIONALPOLLINTERVAL", "30s");
    }
    cluster.add(Role::Peer).await;
    cluster.add_many(Role::Peer, 11).await;
    let start = instant_now();
    let groups = cluster.wait_for_groups(Duration::from_secs(30)).await;
    report(&format!("twelve nodes converged {:?} after the last start", start.elapsed()));
    assert!(groups.len() >= 3, "{groups:?}");
    let mut seen = BTreeSet::new();
    for group in &groups {
        assert!(group.members.len() <= 5, "{}", group.summary());
        for id in group.ids() {
            assert!(seen.insert(id.clone()), "{id} is in two groups: {groups:?}");
        }
    }
    assert_eq!(seen, cluster.ids(0..12), "a node has no group");
    report(&cluster.assert_one_history());
}

/// Goal: a lost super-peer is replaced without an operator, every time. No other member is lost, and no second group appears.
#[tokio::test]
async fn killed_super_peer_is_always_replaced() {
    let kills = if soak() { 20 } else { 3 };
    let mut cluster = Cluster::new();
    cluster.add(Role::Peer).await;
    cluster.add_many(Role::Peer, 4).await;
    let group = cluster.wait_for_group(0..5, CONVERGE_TIMEOUT).await.group;
    let mut times = Vec::new();
    for kill in 1..=kills {
        let old = cluster.wait_for_group(0..5, CONVERGE_TIMEOUT).await;
        let killed = cluster.number(&old.id);
        let start = instant_now();
        cluster.kill_9(killed);
        let rest = cluster.running();
        let new = cluster
            .eventually(&format!("a super-peer after kill {kill}"), CONVERGE_TIMEOUT, async || {
                let views = cluster.views(rest.iter().copied()).await;
                views.into_iter().flatten().find(View::leads)
            })
            .await;
        times.push(start.elapsed());
        assert_ne!(new.id, old.id);
        let followed = cluster
            .eventually("all members follow the new super-peer", CONVERGE_TIMEOUT, async || {
                let views = cluster.views(rest.iter().copied()).await;
                let views: Vec<_> = views.into_iter().collect::<Option<_>>()?;
                let leader = views.first()?.super_peer.clone()?;
                let same = views.iter().all(|view| view.super_peer.as_ref() == Some(&leader));
                (same && leader != old.id).then_some(views)
            })
            .await;
        for view in followed {
            assert_eq!(view.ids(), cluster.ids(0..5), "a member was lost: {}", view.summary());
            assert_eq!(view.group, group, "{}", view.summary());
        }
        cluster.start([killed]).await;
        let view = cluster.wait_for_group(0..5, CONVERGE_TIMEOUT).await;
        assert_eq!(view.group, group, "a second group: {}", view.summary());
    }
    times.sort();
    let (p50, p99) = (percentile(&times, 50), percentile(&times, 99));
    report(&format!("time to a new super-peer, {kills} kills: p50 {p50:?}, p99 {p99:?}"));
    for number in 0..5 {
        let lines = cluster.node(number).output().json_lines();
        let lost = lines.iter().find(|line| line["msg"] == MAJORITY_LOST);
        assert_eq!(lost, None, "an election is not a loss of the majority");
    }
    // Assert the configured maximum election time. The three-second target is only reported, since
    // this may be a debug build on a busy machine.
    assert!(p99 < Duration::from_secs(10), "{times:?}");
    report(&cluster.assert_one_history());
}

/// After a restart a node learns who leads before it reports its own role, even if it led when it was killed.
#[tokio::test]
async fn killed_super_peer_restarts_as_peer() {
    let mut cluster = Cluster::new();
    cluster.add(Role::Peer).await;
    cluster.add_many(Role::Peer, 2).await;
    let old = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    let killed = cluster.number(&old.id);
    cluster.kill_9(killed);
    let rest = cluster.running();
    let new = cluster
        .eventually("both others follow another one", CONVERGE_TIMEOUT, async || {
            let views: Option<Vec<_>> =
                cluster.views(rest.iter().copied()).await.into_iter().collect();
            let views = views?;
            let leader = views.iter().find(|view| view.leads())?.clone();
            views.iter().all(|view| view.super_peer.as_ref() == Some(&leader.id)).then_some(leader)
        })
        .await;
    cluster.start([killed]).await;
    let running = &cluster.node(killed).running;
    assert_eq!(running["role"], "peer", "{} leads: {running}", short(&new.id));
    cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
}

/// The dedicated super-peer is replaced while it is gone, and leads again when it is back.
#[tokio::test]
async fn dedicated_super_peer_regains_leadership_after_restart() {
    let (mut cluster, view) = start_group(2, Cluster::new()).await;
    cluster.kill_9(0);
    cluster
        .eventually("another one leads", CONVERGE_TIMEOUT, async || {
            let views = cluster.views([1, 2]).await;
            views.into_iter().flatten().find(View::leads)
        })
        .await;
    cluster.start([0]).await;
    let again = cluster.wait_for_leader(0..3, 0, CONVERGE_TIMEOUT).await;
    assert_eq!(again.group, view.group);
    report(&cluster.assert_one_history());
}

/// A super-peer that is paused for a while is replaced. When it runs again, it follows the new one.
#[tokio::test]
async fn paused_super_peer_follows_new_leader() {
    let mut cluster = Cluster::new();
    cluster.add(Role::Peer).await;
    cluster.add_many(Role::Peer, 4).await;
    let old = cluster.wait_for_group(0..5, CONVERGE_TIMEOUT).await;
    let paused = cluster.number(&old.id);
    cluster.pause(paused);
    let rest: Vec<_> = (0..5).filter(|number| *number != paused).collect();
    let start = instant_now();
    let new = cluster
        .eventually("another one leads", CONVERGE_TIMEOUT, async || {
            let views = cluster.views(rest.iter().copied()).await;
            views.into_iter().flatten().find(View::leads)
        })
        .await;
    report(&format!("a paused super-peer is replaced after {:?}", start.elapsed()));
    assert_ne!(new.id, old.id);
    cluster.resume(paused);
    let view = cluster.wait_for_group(0..5, CONVERGE_TIMEOUT).await;
    assert_eq!(view.group, old.group);
    report(&cluster.assert_one_history());
}

/// Only the bootstrap address is stable; all other ports change on restart.
#[tokio::test]
async fn full_restart_restores_same_group() {
    let mut cluster = Cluster::new();
    let port = free_port();
    let first = cluster.builder(Role::SuperPeer).env("NODE_PORTS_OVERLAY", port);
    cluster.add_all([first]).await;
    cluster.add_many(Role::Peer, 3).await;
    let before = cluster.wait_for_group(0..4, CONVERGE_TIMEOUT).await;
    for order in [[0, 1, 2, 3], [3, 2, 1, 0]] {
        cluster.stop_all().await;
        cluster.start_staggered(&order, Duration::from_millis(700)).await;
        let after = cluster.wait_for_group(0..4, CONVERGE_TIMEOUT).await;
        assert_eq!(after.group, before.group, "started in the order {order:?}");
        assert!(after.epoch >= before.epoch, "{} then {}", before.summary(), after.summary());
    }
    report(&cluster.assert_one_history());
}

#[tokio::test]
async fn stopped_member_stays_and_returns_with_new_addresses() {
    let (mut cluster, before) = start_group(3, Cluster::new()).await;
    let (id, old) = (cluster.id(2).to_owned(), cluster.node(2).peer.clone());
    cluster.stop(2).await;
    cluster
        .eventually("all members see that it is down", CONVERGE_TIMEOUT, async || {
            let views: Option<Vec<_>> = cluster.views([0, 1, 3]).await.into_iter().collect();
            let gone =
                views?.iter().all(|view| view.members.get(&id).is_some_and(|s| s != "alive"));
            gone.then_some(())
        })
        .await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    for view in cluster.views([0, 1, 3]).await.into_iter().flatten() {
        assert_eq!(view.ids(), before.ids(), "a stopped node stays a member: {}", view.summary());
    }
    cluster.start([2]).await;
    let after = cluster.wait_for_group(0..4, CONVERGE_TIMEOUT).await;
    assert_eq!(after.group, before.group);
    let node = cluster.node(2);
    assert_ne!(node.peer, old, "the test needs new ports");
    let there = json!([node.rest, node.peer, node.storage]);
    cluster
        .eventually("all members know its new addresses", CONVERGE_TIMEOUT, async || {
            let views: Option<Vec<_>> = cluster.views(0..4).await.into_iter().collect();
            let known = views?.iter().all(|view| {
                let member = view.member(&id);
                json!([member["rest"], member["peer"], member["storage"]]) == there
            });
            known.then_some(())
        })
        .await;
    assert_eq!(cluster.wait_for_group(0..4, CONVERGE_TIMEOUT).await.ids(), before.ids());
    cluster.assert_one_history();
}

#[tokio::test]
async fn leaving_node_is_removed_from_all_views() {
    let (cluster, before) = start_group(3, Cluster::new()).await;
    let output =
        crate::support::cli::nomad(["leave"]).on(cluster.node(3)).ok().await.combined_output();
    report(&format!("nomad leave says: {}", output.trim()));
    let after = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    assert_eq!(after.group, before.group);
    assert!(after.epoch > before.epoch, "{} then {}", before.summary(), after.summary());
    // It does not come back by itself.
    tokio::time::sleep(Duration::from_secs(4)).await;
    let still = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    assert_eq!(still.epoch, after.epoch, "{} then {}", after.summary(), still.summary());
    if let Some(left) = cluster.view(3).await {
        report(&format!("the departed node: {}", left.summary()));
        assert!(
            left.group.is_empty() && !left.ready && !left.reason.is_empty(),
            "{}",
            left.summary()
        );
    }
    // After a restart it joins a group again.
    let mut cluster = cluster;
    cluster.stop(3).await;
    cluster.start([3]).await;
    assert_eq!(cluster.wait_for_group(0..4, CONVERGE_TIMEOUT).await.group, before.group);
    cluster.assert_one_history();
}

/// When the super-peer leaves, another member takes over.
#[tokio::test]
async fn leaving_super_peer_is_replaced() {
    let (cluster, before) = start_group(3, Cluster::new()).await;
    crate::support::cli::nomad(["leave"]).on(cluster.node(0)).ok().await;
    let after = cluster.wait_for_group(1..4, CONVERGE_TIMEOUT).await;
    assert_eq!(after.group, before.group);
    cluster.assert_one_history();
}

#[tokio::test]
async fn foreign_network_node_is_refused_and_logged() {
    let mut cluster = Cluster::new();
    cluster.add(Role::SuperPeer).await;
    let other = format!("{}-other", cluster.network());
    let builder = cluster.builder(Role::Peer).env("NETWORK_NAME", &other);
    let foreign = builder.listening().await;
    for (node, name) in [(cluster.node(0), other.as_str()), (&foreign, cluster.network())] {
        // Match the whole name, since one network name is a prefix of the other.
        let quoted = |line: &Value| {
            let text = line.to_string();
            let names = text.split(|c: char| !(c.is_alphanumeric() || "-_.".contains(c)));
            names.into_iter().any(|fragment| fragment == name)
        };
        wait_for_log(node, &format!("that names the network {name}"), quoted).await;
    }
    tokio::time::sleep(Duration::from_secs(3)).await;
    let view = cluster.wait_for_group([0], CONVERGE_TIMEOUT).await;
    assert_eq!(view.members.len(), 1, "{}", view.summary());
    assert_eq!(foreign.status().await["ready"], false);
}

#[tokio::test]
async fn absent_member_is_removed_and_can_rejoin() {
    let limit = Duration::from_secs(3);
    let cluster = Cluster::new().env("GROUP_REMOVEAFTER", "3s");
    let (mut cluster, before) = start_group(3, cluster).await;
    cluster.kill_9(3);
    let start = instant_now();
    let after = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    let took = start.elapsed();
    report(&format!("removed {took:?} after its death, removeAfter {limit:?}"));
    assert!(took >= limit - Duration::from_millis(500), "after {took:?}");
    assert_eq!(after.group, before.group);
    cluster.start([3]).await;
    let back = cluster.wait_for_group(0..4, CONVERGE_TIMEOUT).await;
    assert_eq!(back.group, before.group);
    assert!(back.epoch > after.epoch);
    report(&cluster.assert_one_history());
}

/// The last of three members reports the lost majority and dissolves the group after the grace
/// period. When the others return, all three form one group again.
#[tokio::test]
async fn long_group_without_majority_reports_then_dissolves() {
    if crate::support::skip_long() {
        return;
    }
    // The status shows the lost majority for at least the last quarter of the grace period.
    let mut cluster = Cluster::new().env("GROUP_QUORUMLOSSGRACE", "16s");
    cluster.add(Role::Peer).await;
    cluster.add_many(Role::Peer, 2).await;
    let before = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    cluster.kill_9(1);
    cluster.kill_9(2);
    let lost = cluster
        .eventually("the last one says that it has no majority", CONVERGE_TIMEOUT, async || {
            let view = cluster.view(0).await?;
            let output = format!("{} {}", view.reason, view.state).to_lowercase();
            (output.contains("majority") || output.contains("quorum")).then_some(view)
        })
        .await;
    report(&format!("without a majority: {}", lost.summary()));
    wait_for_log(cluster.node(0), "of the lost majority", |line| line["msg"] == MAJORITY_LOST)
        .await;
    assert!(!lost.leads(), "the super-peer steps down: {}", lost.summary());
    let single = cluster.wait_for_group([0], CONVERGE_TIMEOUT).await;
    assert_ne!(single.group, before.group, "group names are never reused");
    cluster.start([1, 2]).await;
    cluster.wait_for_group(0..3, CONVERGE_TIMEOUT * 2).await;
    report(&cluster.assert_one_history());
}
