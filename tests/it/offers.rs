//! Offers of groups that strangers make up: they hide no group, and keep nobody from one.

use futures::future::join_all;
use nomad_core::{
    group::{founded_name, offer::Offer},
    model::time::UnixSecs,
    world::Position,
};

use crate::support::{
    ANSWER_LIMIT,
    cluster::{Cluster, Role, SETTLE, logged},
    hostile::HostileOverlay,
};

/// How many groups are made up, each by a fresh key, and how many at the same time.
const FORGED: usize = 180;
const AT_ONCE: usize = 20;

/// The offer of a group of its own, which has room. Nobody answers at its address.
fn offer(liar: &HostileOverlay, x: f64) -> Offer {
    Offer {
        group: founded_name(&liar.id),
        super_peer: liar.id,
        peer: "127.0.0.1:1".into(),
        site: Position { x, y: 5.0 },
        members: 1,
        capacity: 100,
        permanent: false,
        since: UnixSecs(1),
        is_published: false,
        epoch: 1,
        seq: 0,
        world: nomad_core::world::World { width: 10.0, height: 10.0 },
        extent: None,
    }
}

/// Issue 14: a newcomer found nobody, and founded a group beside the one that was there.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forged_offers_hide_no_group() {
    let mut cluster = Cluster::new().env("NODE_POSITION_X", 0);
    let view = cluster.add_group(Role::Peer, 3).await;
    let (http, known) = (cluster.node(0).http(), cluster.node(0).overlay());
    let hostile = || HostileOverlay::start(cluster.network(), &known);

    let liar = hostile().await;
    let forged = Offer { group: view.group.clone(), epoch: u64::MAX, ..offer(&liar, 9.0) };
    liar.announce(forged);
    cluster
        .eventually("the forged offer is dropped", ANSWER_LIMIT, async || {
            (http.figure("nomad_offers_refused_total").await > 0).then_some(())
        })
        .await;
    let tells = |line: &serde_json::Value| line["super_peer"] == liar.id.to_string();
    logged(cluster.node(0), "of the forged offer", tells).await;

    // They stand where the newcomer does. The last ones are the nearest to the group, so that it lists them.
    for round in 0..FORGED / AT_ONCE {
        let liars = join_all((0..AT_ONCE).map(|_| hostile())).await;
        let x = 8.9 - round as f64 / 100.0;
        liars.iter().for_each(|liar| liar.announce(offer(liar, x)));
        cluster
            .eventually("the offers are heard", ANSWER_LIMIT, async || {
                let groups = http.get("/nomad/v1/groups").await.page(200).text();
                liars.iter().all(|liar| groups.contains(&liar.id.to_string())).then_some(())
            })
            .await;
    }
    // One stays, and answers the newcomer too.
    let last = hostile().await;
    last.announce(offer(&last, 9.0));

    let newcomer = cluster.builder(Role::Peer).env("NODE_POSITION_X", 9);
    cluster.add_all([newcomer]).await;
    let now = cluster.agree(0..4, SETTLE).await;
    assert_eq!(now.group, view.group);
    assert_eq!(cluster.groups_of(3), [view.group], "it was in no other group");
}
