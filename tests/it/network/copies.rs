//! Published copies on real processes: they outlive their group, fit the holders' quota, and are
//! not repeated after a restart.

use std::time::Duration;

use futures::future::join_all;

use crate::{
    network::fixture::Network,
    network::homes::{
        GROUPS, MEMBERS, RETRY_TIMEOUT, clients, get, network, object_path, put, put_with_retry,
    },
    support::{
        cluster::{CONVERGE_TIMEOUT, Cluster, Role},
        eventually,
        http::Http,
        unique,
    },
};

async fn create(http: &Http, id: &str, value: impl AsRef<[u8]>) {
    put_with_retry(http, id, value, "safe", ("if-none-match", "*")).await.expect(201);
}

/// Sums a metric over the running nodes.
async fn total(cluster: &Cluster, metric: &str) -> u64 {
    let nodes: Vec<_> = cluster.running().into_iter().map(|n| cluster.node(n).http()).collect();
    join_all(nodes.iter().map(|http| http.metric(metric))).await.into_iter().sum()
}

/// Waits until the nodes have made `count` publications, whether or not the holders had space, and have none waiting.
async fn wait_until_published(cluster: &Cluster, count: usize) {
    eventually("everything is published", CONVERGE_TIMEOUT, async || {
        let published = total(cluster, "nomad_overlay_published_total").await;
        let is_enough =
            published + total(cluster, "nomad_objects_without_copy").await >= count as u64;
        (is_enough && total(cluster, "nomad_overlay_waiting_objects").await == 0).then_some(())
    })
    .await;
}

/// Goal: while a group is down, fast operations succeed at once, on its objects from the copies.
/// After its adoption, its values of every size can be read and overwritten.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_values_of_any_size_outlive_their_group() {
    if crate::support::skip_long() {
        return;
    }
    let mut cluster = network().await;
    let clients = clients(&cluster);
    let [here, there, gone] = [&clients[0], &clients[1], &clients[2]];
    let lost = cluster.view(2 * MEMBERS).await.unwrap().group;
    let value = |size: usize| (0..size).map(|at| (at % 251) as u8).collect::<Vec<_>>();
    let objects = [1, 100_000, 1_200_000].map(|size| (unique("outlives"), value(size)));
    join_all(objects.iter().map(|(id, value)| create(gone, id, value))).await;
    let others: Vec<_> = (0..20).map(|_| unique("other")).collect();
    join_all(others.iter().map(|id| create(there, id, "one"))).await;
    wait_until_published(&cluster, objects.len() + others.len()).await;
    // A read also asks the holders if the home is slow.
    eventually("a fast read from the home", CONVERGE_TIMEOUT, async || {
        let read = get(there, &objects[0].0, "fast").await.expect(200);
        (read.header("nomad-source") == "home").then_some(())
    })
    .await;

    (2 * MEMBERS..3 * MEMBERS).for_each(|number| cluster.kill_9(number));
    // The directory slots of some of these were in the dead group.
    for id in &others {
        assert_eq!(get(here, id, "fast").await.expect(200).text(), "one");
        put(here, id, "two", "fast", &[]).await.expect(204);
        put(here, &unique("new"), "one", "fast", &[]).await.expect(201);
    }
    for (id, value) in &objects {
        let read = get(here, id, "fast").await.expect(200);
        assert_eq!((read.header("nomad-source"), read.header("nomad-home")), ("overlay", &*lost));
        assert!(read.body == *value, "{} bytes of {}", read.body.len(), value.len());
    }

    here.call("POST", &format!("/nomad/v1/groups/{lost}/adopt")).send().await.expect(200);
    for (id, value) in &objects {
        let read = eventually("the object is adopted", RETRY_TIMEOUT, async || {
            Some(get(here, id, "safe").await).filter(|read| ![503, 504].contains(&read.status))
        });
        let read = read.await.expect(200);
        assert!(read.body == *value, "{} bytes of {}", read.body.len(), value.len());
        put_with_retry(there, id, "new", "safe", ("if-match", read.header("etag")))
            .await
            .expect(204);
        assert_eq!(get(here, id, "safe").await.expect(200).text(), "new");
    }
}

/// Goal: holders that have reached `overlay.maxBytes` block neither creates nor publication.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_holders_block_nothing() {
    const QUOTA: u64 = 1 << 20;
    let mut cluster = Cluster::new()
        .env("NODE_MAXPEERS", 1)
        .env("OVERLAY_MAXBYTES", "1MiB")
        .env("OVERLAY_BANDWIDTH", "100MiB");
    cluster.add(Role::Peer).await;
    cluster.add(Role::Peer).await;
    cluster.wait_for_groups(CONVERGE_TIMEOUT).await;
    let [home, holder] = [0, 1].map(|number| cluster.node(number).http());
    let ids: Vec<_> = (0..60).map(|_| unique("full")).collect();
    for (turn, half) in ids.chunks(30).enumerate() {
        join_all(half.iter().map(|id| create(&home, id, [7; 50_000]))).await;
        wait_until_published(&cluster, 30 * (turn + 1)).await;
    }
    let held_bytes = holder.metric("nomad_overlay_held_bytes").await;
    assert!((QUOTA - 60_000..=QUOTA + QUOTA / 8).contains(&held_bytes), "{held_bytes}");
    // Those without space for their value have a pointer.
    assert_eq!(holder.metric("nomad_overlay_held_objects").await, 60);
    for id in &ids {
        home.call("DELETE", &object_path(id)).header("nomad-mode", "safe").send().await.expect(204);
    }
    eventually("tombstones have replaced the copies", CONVERGE_TIMEOUT, async || {
        (holder.metric("nomad_overlay_held_bytes").await < 50_000).then_some(())
    })
    .await;
}

/// Goal: after a restart of all nodes, only what was not published before is published.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_restart_publishes_only_the_last_changes() {
    if crate::support::skip_long() {
        return;
    }
    /// A node writes its last checkpoint at most five seconds after its last publication.
    const CHECKPOINT_DELAY: Duration = Duration::from_secs(7);
    const OBJECTS: usize = 60;
    let mut cluster = Network::start(&[MEMBERS; GROUPS], MEMBERS).await.cluster;
    let before = clients(&cluster);
    let ids: Vec<_> = (0..OBJECTS).map(|_| unique("once")).collect();
    join_all(ids.iter().zip(before.iter().cycle()).map(|(id, http)| create(http, id, "one"))).await;
    wait_until_published(&cluster, OBJECTS).await;
    tokio::time::sleep(CHECKPOINT_DELAY).await;
    let last = unique("last");
    create(&before[0], &last, "one").await;
    let all = cluster.running();
    all.iter().for_each(|number| cluster.kill_9(*number));

    cluster.start(all).await;
    let http = cluster.node(0).http();
    eventually("the last change has its copies", RETRY_TIMEOUT, async || {
        let location = http.get(&format!("{}/location", object_path(&last))).await;
        let holders = (location.status == 200).then(|| location.json())?["holders"].take();
        holders.as_array()?.iter().any(|holder| holder["record"].is_object()).then_some(())
    })
    .await;
    wait_until_published(&cluster, 0).await;
    let published = total(&cluster, "nomad_overlay_published_total").await;
    assert!(published <= MEMBERS as u64, "{published} of {OBJECTS} objects were published again");
}

/// Goal: an adopted object that was published only as a pointer is an error to read, and can be
/// overwritten in either mode.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn object_adopted_without_its_value_can_be_overwritten() {
    let cluster = Cluster::new().env("OVERLAY_MODE", "pointer");
    let mut network = Network::start_in(cluster, &[1, 1], 1).await;
    let [root, victim] = network.root_first().await;
    let ids = network.create(victim, "pointer", 2).await;
    network.wait_until_published(victim, ids.len()).await;
    network.kill(victim);
    let (http, path) =
        (network.http(root), format!("/nomad/v1/groups/{}/adopt", network.name(victim)));
    http.call("POST", &path).send().await.expect(200);
    for (id, mode) in ids.iter().zip(["safe", "fast"]) {
        let read = eventually("the object is adopted", CONVERGE_TIMEOUT, async || {
            Some(get(&http, id, "safe").await).filter(|read| ![503, 504].contains(&read.status))
        });
        read.await.expect(500);
        put(&http, id, "new", mode, &[]).await.expect(204);
        assert_eq!(get(&http, id, "safe").await.expect(200).text(), "new");
    }
}
