//! Forged group adverts from unknown peers neither hide a group nor keep a node from joining it.

use std::time::Duration;

use futures::future::join_all;
use nomad_core::{
    group::{advert::GroupAdvert, founded_name},
    model::time::UnixSecs,
    world::Position,
};

use crate::support::{
    RESPONSE_TIMEOUT,
    cluster::{CONVERGE_TIMEOUT, Cluster, Role, wait_for_log},
    hostile::HostileOverlay,
};

/// Number of forged groups, each with a fresh key, and how many are announced at a time.
const FORGED: usize = 180;
const BATCH_SIZE: usize = 20;
/// Once the adverts have made the real group federate, it waits this long for the silent groups before
/// it founds a network. A member that joins meanwhile is not ready until then.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Returns an advert for the liar's own group, with free slots and an address that does not
/// respond.
fn advert(liar: &HostileOverlay, x: f64) -> GroupAdvert {
    GroupAdvert {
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
        world: nomad_core::world::World::plane(10.0, 10.0),
        extent: None,
        profile: Default::default(),
    }
}

/// A newcomer must find the real group among forged ones instead of founding a second group.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_forged_adverts_hide_no_group() {
    if crate::support::skip_long() {
        return;
    }
    let mut cluster = Cluster::new().env("NODE_POSITION_X", 0);
    let view = cluster.add_group(Role::Peer, 3).await;
    let (http, known) = (cluster.node(0).http(), cluster.node(0).overlay());
    let hostile = || HostileOverlay::start(cluster.network(), &known);

    let liar = hostile().await;
    let forged = GroupAdvert { group: view.group.clone(), epoch: u64::MAX, ..advert(&liar, 9.0) };
    liar.announce(forged);
    cluster
        .eventually("the forged advert is dropped", RESPONSE_TIMEOUT, async || {
            (http.metric("nomad_offers_refused_total").await > 0).then_some(())
        })
        .await;
    let matches_line = |line: &serde_json::Value| line["super_peer"] == liar.id.to_string();
    wait_for_log(cluster.node(0), "of the forged advert", matches_line).await;

    // The forged sites are next to the newcomer. Each round is nearer to the real group, so that it
    // lists them.
    for round in 0..FORGED / BATCH_SIZE {
        let liars = join_all((0..BATCH_SIZE).map(|_| hostile())).await;
        let x = 8.9 - round as f64 / 100.0;
        liars.iter().for_each(|liar| liar.announce(advert(liar, x)));
        cluster
            .eventually("the adverts are received", RESPONSE_TIMEOUT, async || {
                let groups = http.get("/nomad/v1/groups").await.page(200).text();
                liars.iter().all(|liar| groups.contains(&liar.id.to_string())).then_some(())
            })
            .await;
    }
    // One liar stays online and responds to the newcomer too.
    let last = hostile().await;
    last.announce(advert(&last, 9.0));

    let newcomer = cluster.builder(Role::Peer).env("NODE_POSITION_X", 9).ready_delay(SILENCE_MAX);
    cluster.add_all([newcomer]).await;
    let now = cluster.wait_for_group(0..4, CONVERGE_TIMEOUT).await;
    assert_eq!(now.group, view.group);
    assert_eq!(cluster.group_history(3), [view.group], "it was in no other group");
}
