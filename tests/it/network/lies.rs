//! A Byzantine holder that lies about objects in every supported way.

use std::iter::repeat_with;

use futures::future::join_all;
use nomad_core::{
    home::known_peers::closest_among,
    model::{node_id::NodeId, object::ObjectId},
};

use crate::{
    network::homes::{
        GROUPS, MEMBERS, RETRY_TIMEOUT, clients, get, network, object_path, put_with_retry,
        wait_until_read_everywhere,
    },
    support::{
        cluster::CONVERGE_TIMEOUT,
        eventually,
        http::Http,
        liar::{ByzantineHolder, LIE, Lie},
        report, unique,
    },
};

const OBJECTS: usize = 6;
const HOLDERS: usize = 3;

/// Sums, over all nodes, the invalid statements of this kind and fault.
async fn fault_count(nodes: &[Http], kind: &str, fault: &str) -> u64 {
    let name = format!("nomad_overlay_false_words_total{{word=\"{kind}\",fault=\"{fault}\"}}");
    join_all(nodes.iter().map(|http| http.metric(&name))).await.into_iter().sum()
}

/// Goal: one lying holder changes no response and causes no second home, and its lies are counted
/// by fault. Method: a scripted node holds most objects in a network of seven, and tells each kind
/// of lie in turn.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_byzantine_holder_is_tolerated_and_counted() {
    if crate::support::skip_long() {
        return;
    }
    let cluster = network().await;
    let clients = clients(&cluster);
    let views = cluster.views((0..GROUPS).map(|group| group * MEMBERS)).await;
    let groups: Vec<_> = views.into_iter().map(|view| view.unwrap().group).collect();
    let nodes: Vec<_> = cluster.running().into_iter().map(|n| cluster.node(n).http()).collect();
    let known: Vec<_> = cluster.running().into_iter().map(|n| cluster.node(n).overlay()).collect();
    let liar = ByzantineHolder::start(cluster.network(), &known);
    eventually("all nodes know the liar as a peer", CONVERGE_TIMEOUT, async || {
        let known = join_all(nodes.iter().map(|http| http.metric("nomad_overlay_nodes"))).await;
        known.iter().all(|count| *count == (GROUPS * MEMBERS) as u64 + 1).then_some(())
    })
    .await;

    // The liar can only forge the objects of which it is a holder, and its share of random ids may be small.
    let overlay = cluster.running().into_iter().map(|n| cluster.id(n).parse().unwrap());
    let overlay: Vec<NodeId> = overlay.chain([liar.id]).collect();
    let is_held = |id: &String| {
        closest_among(&ObjectId::parse(id).unwrap(), overlay.iter().copied(), HOLDERS)
            .contains(&liar.id)
    };
    let ids: Vec<_> = repeat_with(|| unique("true")).filter(is_held).take(OBJECTS).collect();
    let gone: Vec<_> = (0..OBJECTS).map(|_| unique("gone")).collect();
    for (number, id) in ids.iter().chain(&gone).enumerate() {
        let http = &clients[number % GROUPS];
        put_with_retry(http, id, "0", "safe", ("if-none-match", "*")).await.expect(201);
    }
    // Make sure that the liar holds them.
    join_all(ids.iter().map(|id| wait_until_read_everywhere(&clients, id, Some("0")))).await;
    for id in &gone {
        clients[0]
            .call("DELETE", &object_path(id))
            .header("nomad-mode", "safe")
            .send()
            .await
            .expect(204);
    }
    join_all(gone.iter().map(|id| wait_until_read_everywhere(&clients, id, None))).await;

    for (turn, (name, lie)) in Lie::ALL.into_iter().enumerate() {
        report(name);
        liar.set_lie(lie).await;
        let (last, next) = (turn.to_string(), (turn + 1).to_string());
        let changed = ids.iter().enumerate().map(async |(number, id)| {
            for http in &clients {
                let near = get(http, id, "fast").await;
                assert!(near.status != 200 || near.text() != LIE, "{name}: {id} is a lie");
            }
            let http = &clients[(number + turn) % GROUPS];
            // A read asks the holders only if the home does not respond; this always does.
            let location = http.get(&format!("{}/location", object_path(id))).await.ok();
            let home = &location["home"]["group"];
            assert!(groups.iter().any(|group| home == group), "{name}: {location}");
            let read = eventually(&format!("{name}: {id} is read"), RETRY_TIMEOUT, async || {
                let read = get(http, id, "safe").await;
                (![429, 503, 504].contains(&read.status)).then_some(read)
            })
            .await
            .expect(200);
            assert_eq!(read.text(), last, "{name}: {id}");
            let version = read.header("etag").to_owned();
            put_with_retry(http, id, &next, "safe", ("if-match", &version)).await.expect(204);
            wait_until_read_everywhere(&clients, id, Some(&next)).await;
        });
        join_all(changed).await;
        join_all(gone.iter().map(|id| wait_until_read_everywhere(&clients, id, None))).await;
        let created = (0..OBJECTS).map(async |_| {
            let id = unique("new");
            let puts = clients.iter().map(async |http| {
                put_with_retry(http, &id, "new", "safe", ("if-none-match", "*")).await.status == 201
            });
            let won = join_all(puts).await.into_iter().filter(|won| *won).count();
            assert_eq!(won, 1, "{name}: {id} has {won} homes");
        });
        join_all(created).await;
    }

    for (kind, fault) in [
        ("request", "malformed"),
        ("request", "oversized"),
        ("request", "unsigned"),
        ("request", "early"),
        ("request", "outdated"),
        ("answer", "malformed"),
        ("answer", "oversized"),
        ("answer", "unsigned"),
        ("answer", "early"),
    ] {
        let count = fault_count(&nodes, kind, fault).await;
        assert!(count > 0, "no {fault} {kind} was counted");
    }
}
