//! Networks in which whole groups are down, restart or are lost. A response is right or says that
//! it is incomplete, and `nomad adopt` ends the outage.

use futures::future::join_all;
use serde_json::Value;

use crate::{
    network::fixture::{
        Network, assert_intact, entry, item_ids, list_network, safe_query, sorted, table,
        wait_for_value, wait_for_warning,
    },
    network::homes::{get, put, put_with_retry},
    support::{
        assert_mentions,
        cli::nomad,
        cluster::{CONVERGE_TIMEOUT, Cluster},
        eventually,
        http::Http,
    },
};

/// A query that covers the whole world.
const WITHIN: &str = "within?bbox=0,0,10,10&limit=1000";

/// Asserts that objects of missing groups are neither absent nor created again.
async fn assert_unavailable(http: &Http, ids: &[String], missing: &[&str]) {
    let checks = ids.iter().map(async |id| {
        let create = put(http, id, "again", "safe", &[("if-none-match", "*")]);
        for response in <[_; 2]>::from(tokio::join!(get(http, id, "safe"), create)) {
            let text = response.text();
            assert_eq!(response.status, 503, "{id}: {text}");
            assert!(missing.iter().any(|name| text.contains(name)), "{id}: {text}");
        }
    });
    join_all(checks).await;
}

/// Repeats a safe query until it is complete, and returns the ids of that first complete result.
async fn first_complete_result(http: &Http) -> Vec<String> {
    eventually("a complete result", CONVERGE_TIMEOUT, async || {
        let response = safe_query(http, &format!("{WITHIN}&partial=allow")).await;
        let page = (response.status != 503).then(|| response.ok())?;
        (page["complete"] == true).then(|| item_ids(&page))
    })
    .await
}

/// Goal: a group that starts while the others are down or silent serves its own objects, and does
/// not take theirs for absent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_group_that_starts_alone_refuses_objects_of_others() {
    if crate::support::skip_long() {
        return;
    }
    let mut network = Network::start(&[3, 3, 3], 3).await;
    let ids = network.fill("cold", 34).await;
    let [root, second, third] = network.root_first().await;
    let check_alone = async |network: &Network, alone: usize, others: [usize; 2]| {
        let http = network.http(alone);
        let remote = others.map(|group| ids[group].clone()).concat();
        // The group's own objects first need a quorum of its restarted members.
        assert_intact(&http, &ids[alone]).await;
        assert_unavailable(&http, &remote, &others.map(|group| network.name(group))).await;
    };

    (0..3).for_each(|group| network.kill(group));
    network.restart(&[third]).await;
    check_alone(&network, third, [root, second]).await;
    network.restart(&[root, second]).await;
    assert_intact(&network.http(third), &ids.concat()).await;

    // Paused processes accept connections and never respond, as behind a partition.
    let silent = [second, third].map(|group| network.groups[group].nodes.clone());
    silent.iter().cloned().flatten().for_each(|number| network.cluster.pause(number));
    network.kill(root);
    network.restart(&[root]).await;
    check_alone(&network, root, [second, third]).await;
    silent.into_iter().flatten().for_each(|number| network.cluster.resume(number));
    assert_intact(&network.http(root), &ids.concat()).await;
}

/// Asserts that safe queries through `http` name the dead group, and return the others' objects
/// only as an incomplete result.
async fn assert_queries_name(http: &Http, dead: &str, others: &[String]) {
    let page: Value = eventually("the other groups respond", CONVERGE_TIMEOUT, async || {
        let response = safe_query(http, &format!("{WITHIN}&partial=allow")).await;
        let page = (response.status != 503).then(|| response.ok())?;
        assert_eq!(page["complete"], false, "{page}");
        (item_ids(&page) == others).then_some(page)
    })
    .await;
    assert_ne!(entry(&page, dead)["state"], "answered", "{page}");
    assert_mentions(&safe_query(http, WITHIN).await.expect(503).text(), dead);
    for path in ["ogc/collections/*/items", "tiles/0/0/0.mvt"] {
        assert_mentions(&http.get(&format!("/nomad/v1/{path}")).await.expect(503).text(), dead);
    }
    assert_mentions(&http.get("/nomad/v1/nodes").await.ok()["missing"].to_string(), dead);
}

/// Goal: a dead group stays listed, reported and missing from results until it is back.
///
/// Instead of waiting for minutes, the test sets `group.removeAfter` to a second and restarts the
/// queried node: that ends everything that a node remembers only for a time, or only in memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_dead_group_is_named_until_it_is_back() {
    if crate::support::skip_long() {
        return;
    }
    let cluster = Cluster::new().env("GROUP_REMOVEAFTER", "1s");
    let mut network = Network::start_in(cluster, &[1, 1, 1], 1).await;
    let ids = network.fill("out", 10).await;
    let [root, queried, victim] = network.root_first().await;
    let dead = network.name(victim).to_owned();
    let others = sorted([ids[root].clone(), ids[queried].clone()].concat());
    network.kill(victim);

    // No client asks for the dead group before it is reported.
    wait_for_warning(network.node(root), &["does not respond", &dead]).await;
    let http = network.http(queried);
    eventually("the gauge counts the group", CONVERGE_TIMEOUT, async || {
        (http.metric("nomad_groups_unreachable").await == 1).then_some(())
    })
    .await;
    let listed = table(&http).await;
    let listed = entry(&listed, &dead);
    assert!(listed["state"] == "active" && listed["reachable"] == false, "{listed}");
    assert!(!listed["unreachableSince"].is_null(), "{listed}");
    assert_queries_name(&http, &dead, &others).await;
    // Some of these ids have their directory slot in the dead group. The timeout ends a request before it finds that.
    eventually("a short timeout names the group", CONVERGE_TIMEOUT, async || {
        let creates = (0..60).map(async |index| {
            let headers = [("nomad-timeout", "300"), ("if-none-match", "*")];
            put(&http, &format!("short:{index}"), "", "safe", &headers).await.text()
        });
        join_all(creates).await.iter().any(|text| text.contains(&dead)).then_some(())
    })
    .await;

    network.kill(queried);
    network.restart(&[queried]).await;
    let (node, http) = (network.node(queried), network.http(queried));
    assert_queries_name(&http, &dead, &others).await;
    assert_unavailable(&http, &ids[victim], &[&dead]).await;
    for command in ["groups", "world"] {
        assert_mentions(&nomad([command]).on(node).ok().await.text(), &dead);
    }
    let (snapshot, delete) = tokio::join!(
        nomad(["snapshot"]).on(node).run(),
        nomad(["delete", "--prefix", "out:", "--yes"]).on(node).run(),
    );
    for failed in [&snapshot, &delete] {
        assert_ne!(failed.code, 0, "{}", failed.combined_output());
        assert_mentions(&failed.stderr, &dead);
    }
    assert!(!snapshot.text().contains(r#"{"end":"#), "a partial snapshot has a trailer");

    network.restart(&[victim]).await;
    assert_eq!(first_complete_result(&http).await, sorted(ids.concat()));
    eventually("the group is reachable again", CONVERGE_TIMEOUT, async || {
        let is_reachable = entry(&table(&http).await, &dead)["reachable"] == true;
        (is_reachable && http.metric("nomad_groups_unreachable").await == 0).then_some(())
    })
    .await;
}

/// Kills the `victims`, adopts them in one command through the first survivor, and checks that the
/// network is whole again. Each group has one member.
async fn kill_and_adopt(network: &mut Network, victims: &[usize], survivors: &[usize]) {
    const OBJECTS: usize = 10;
    let ids = network.fill("old", OBJECTS).await;
    for victim in victims {
        network.wait_until_published(*victim, OBJECTS).await;
    }
    victims.iter().for_each(|victim| network.kill(*victim));
    let names: Vec<_> = victims.iter().map(|victim| network.name(*victim)).collect();
    let command = ["adopt", "--yes"].into_iter().chain(names.iter().copied());
    let adopt = nomad(command).on(network.node(survivors[0])).ok();

    // No result is complete without the objects of the lost groups (network rule 13).
    let http = network.http(survivors[0]);
    let (printed, found) = tokio::join!(adopt, first_complete_result(&http));
    assert_eq!(found, sorted(ids.concat()));

    for name in &names {
        let report = nomad(["adopt", "--report", name]).on(network.node(survivors[1])).ok().await;
        assert_mentions(&report.text(), "has ended\n10 objects adopted\n0 objects without");
        assert_mentions(&printed.text(), &report.text());
    }
    let path = format!("/nomad/v1/groups/{}/adoption", network.name(survivors[1]));
    assert_mentions(&http.get(&path).await.expect(404).text(), "was declared lost");
    http.get(&format!("{path}?cursor=x")).await.expect(400);

    let settled = network.wait_until_settled(survivors.iter().copied()).await;
    assert!(survivors.iter().any(|group| settled["root"] == network.name(*group)), "{settled}");
    for name in names {
        assert_eq!(entry(&settled, name)["state"], "lost", "{settled}");
    }
    let mut all = ids.concat();
    for survivor in survivors {
        let http = network.http(*survivor);
        assert_intact(&http, &all).await;
        // Enough new ids that some fall into the slots of each lost group.
        for number in 0..30 {
            let id = format!("new:{survivor}:{number}");
            put_with_retry(&http, &id, &id, "safe", ("if-none-match", "*")).await.expect(201);
            all.push(id);
        }
    }
    assert_eq!(list_network(&network.http(survivors[0])).await, sorted(all));
}

/// Goal: the survivors replace a lost root.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_lost_root_is_adopted() {
    if crate::support::skip_long() {
        return;
    }
    let mut network = Network::start(&[1, 1, 1], 1).await;
    let [root, survivors @ ..] = network.root_first::<3>().await;
    kill_and_adopt(&mut network, &[root], &survivors).await;
}

/// Goal: one command adopts two groups, although the rebuild for each needs every live group.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_two_lost_groups_are_adopted_in_one_command() {
    if crate::support::skip_long() {
        return;
    }
    let mut network = Network::start(&[1, 1, 1, 1], 1).await;
    let [root, other, victims @ ..] = network.root_first::<4>().await;
    kill_and_adopt(&mut network, &victims, &[other, root]).await;
}

/// Goal: a value above `overlay.inlineBytes` survives its group, and can be overwritten whether or
/// not it was read first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_object_of_lost_group_is_read_and_overwritten() {
    let mut network = Network::start(&[1, 1], 1).await;
    let [root, victim] = network.root_first().await;
    let value: Vec<u8> = (0..25_000_u32).flat_map(u32::to_be_bytes).collect();
    let ids = ["read", "unread"];
    for id in ids {
        let created = put(&network.http(victim), id, &value, "safe", &[]).await.expect(201);
        assert_eq!(created.header("nomad-home"), network.name(victim));
    }
    network.wait_until_published(victim, ids.len()).await;
    network.kill(victim);
    nomad(["adopt", "--yes", network.name(victim)]).on(network.node(root)).ok().await;

    let http = network.http(root);
    wait_for_value(&http, "read", &value).await;
    for id in ids {
        put_with_retry(&http, id, "new", "safe", ("if-match", "*")).await.expect(204);
        assert_eq!(get(&http, id, "safe").await.expect(200).text(), "new");
    }
}
