//! A network of the previous release is upgraded node by node, under load.
//!
//! `NOMAD_PREVIOUS_RELEASE` is the path of that release's binary, which
//! `tests/compat/build-release` builds.

mod beacon;
mod checks;
mod couriers;
mod features;
mod fleet;
mod load;
mod model;
mod requests;
mod tracks;

use std::path::{Path, PathBuf};

use self::{
    beacon::Beacon, couriers::Couriers, features::BalancingCheck, fleet::Fleet, load::Load,
    tracks::Tracks,
};
use crate::{
    network::fixture::{Network, table},
    support::{
        cluster::{CONVERGE_TIMEOUT, Cluster, Role},
        http::Http,
        node::current_binary,
        report, saturate_processor, seed,
    },
};
use nomad_core::model::wire::WIRE_VERSION;

const GROUPS: usize = 2;
const MEMBERS: usize = 3;
const NODES: usize = GROUPS * MEMBERS;

/// The rules that the previous release has created, with their subjects.
struct Rules {
    fleet: Fleet,
    tracks: Tracks,
    beacon: Beacon,
    couriers: Couriers,
}

impl Rules {
    async fn create(cluster: &Cluster) -> Self {
        let http = cluster.node(0).http();
        let (fleet, tracks, beacon) =
            tokio::join!(Fleet::create(&http), Tracks::create(&http), Beacon::create(&http));
        Self { fleet, tracks, beacon, couriers: Couriers::create(cluster).await }
    }
}

fn previous_release() -> Option<PathBuf> {
    let Some(path) = std::env::var_os("NOMAD_PREVIOUS_RELEASE") else {
        nomad_doubles::skip_test("it needs NOMAD_PREVIOUS_RELEASE");
        return None;
    };
    let found = std::fs::canonicalize(&path);
    Some(found.unwrap_or_else(|error| panic!("NOMAD_PREVIOUS_RELEASE={path:?}: {error}")))
}

/// Objects follow their positions and each plan at once, so that transfers are under way when a
/// node stops.
async fn start_network(binary: &Path) -> Network {
    let cluster = Cluster::new()
        .binary(binary)
        .env("SPATIAL_SETTLEAFTER", "200ms")
        .env("SPATIAL_PERSISTEVERY", format!("{}ms", beacon::SILENT_MS / 2))
        .env("NODE_GROUP_PINNED", false)
        .env("NETWORK_BALANCEOBJECTS", 10)
        .env("NETWORK_BALANCEAFTER", "300ms");
    Network::start_in(cluster, &[MEMBERS; GROUPS], MEMBERS).await
}

async fn wire_version(http: &Http) -> u64 {
    table(http).await["wireVersion"].as_u64().unwrap()
}

/// Kills a node whose outbox has moves that it could not replicate. A clean stop would drain them.
async fn kill_with_waiting_moves(cluster: &mut Cluster, couriers: &Couriers, number: usize) {
    let others = (0..NODES).filter(|other| *other != number);
    others.clone().for_each(|other| cluster.pause(other));
    couriers.send_last_moves(cluster, number).await;
    cluster.kill_9(number);
    others.for_each(|other| cluster.resume(other));
}

/// Replaces a node as `docs/operation/maintenance.md` says, but kills every second one, including the
/// last. The node misses some writes meanwhile, and gets a zone.
async fn upgrade_node(
    cluster: &mut Cluster,
    load: &Load,
    couriers: &Couriers,
    step: usize,
    number: usize,
) {
    if step % 2 == 1 {
        kill_with_waiting_moves(cluster, couriers, number).await;
    } else {
        couriers.send_last_moves(cluster, number).await;
        cluster.stop(number).await;
    }
    load.set_client(number, None);
    load.wait_for_writes(cluster).await;

    cluster.reconfigure(number, |builder| {
        builder.binary(current_binary()).env("NODE_ZONE", format!("z{}", number % MEMBERS))
    });
    cluster.start([number]).await;
    let http = cluster.node(number).http();
    let is_ready = async || (http.get("/readyz").await.status == 200).then_some(());
    cluster.eventually("the upgraded node is ready", CONVERGE_TIMEOUT, is_ready).await;
    load.set_client(number, Some(http));
}

/// Node `number` gets the requests that change rules, tracks and the mode of balancing.
async fn assert_everything_works(
    network: &Network,
    load: &Load,
    rules: &Rules,
    number: usize,
    check: BalancingCheck,
) {
    let http = network.cluster.node(number).http();
    tokio::join!(
        load.wait_for_every_operation(&network.cluster),
        rules.fleet.assert_works(&network.cluster, &http),
        rules.tracks.assert_works(&network.cluster, &http, &rules.fleet),
        rules.beacon.assert_works(&network.cluster, &http),
        rules.couriers.assert_works(&network.cluster, &http),
        features::assert_conditions_work(&http),
        features::assert_maps_work(&network.cluster),
        features::assert_all_nodes_are_listed(&network.cluster),
        features::assert_searches_work(network),
        features::assert_balancing_works(network, &http, check),
    );
}

/// The root group goes first, so that a new root also serves a group that is wholly old.
async fn upgrade_network(network: &mut Network, load: &Load, rules: &Rules, previous_version: u64) {
    load.wait_for_every_operation(&network.cluster).await;
    let mut step = 0;
    for group in network.root_first::<GROUPS>().await {
        for number in network.groups[group].nodes.clone() {
            let version = wire_version(&network.http(group)).await;
            assert_eq!(version, previous_version, "before the last upgrade");
            upgrade_node(&mut network.cluster, load, &rules.couriers, step, number).await;
            step += 1;
            let is_first_of_group = number == network.groups[group].nodes.start;
            let check =
                if is_first_of_group { BalancingCheck::Transfers } else { BalancingCheck::Plan };
            Box::pin(assert_everything_works(network, load, rules, number, check)).await;
        }
    }
    for number in 0..NODES {
        let http = network.cluster.node(number).http();
        let is_recorded =
            async || (wire_version(&http).await == u64::from(WIRE_VERSION)).then_some(());
        let what = "the table has the new version";
        network.cluster.eventually(what, CONVERGE_TIMEOUT, is_recorded).await;
    }
    Box::pin(assert_everything_works(network, load, rules, 0, BalancingCheck::Transfers)).await;
}

async fn assert_previous_release_is_refused(cluster: &Cluster, previous: &Path) {
    let old = cluster.builder(Role::Peer).binary(previous).listening().await;
    let is_refused = async || old.output().text().contains("upgrade that node").then_some(());
    cluster.eventually("the old node learns why it is refused", CONVERGE_TIMEOUT, is_refused).await;
}

async fn assert_zones_apply(cluster: &Cluster) {
    let http = cluster.node(0).http();
    let has_zones = async || {
        let groups = table(&http).await["groups"].as_array()?.clone();
        groups
            .iter()
            .all(|it| it["criticalZones"].as_array().is_some_and(Vec::is_empty))
            .then_some(())
    };
    cluster.eventually("all groups have their zones", CONVERGE_TIMEOUT, has_zones).await;
}

/// Goal: every kind of write, triggers, history, searches, maps and balancing work in each mix of the
/// two releases and with the new wire version. Afterwards nothing that was acknowledged is lost,
/// nothing deleted is back, queries and tracks are complete, and each crossing of a fence has had its
/// event, also one that waited in the outbox of a replaced node.
#[tokio::test]
async fn long_network_of_the_previous_release_upgrades_node_by_node_under_load() {
    if crate::support::skip_long() {
        return;
    }
    let Some(previous) = previous_release() else { return };
    let _processor = saturate_processor().await;
    let mut network = start_network(&previous).await;
    features::create_crowd(&network.http(0)).await;
    features::wait_until_crowd_is_spread(&network).await;
    let rules = Rules::create(&network.cluster).await;
    let fleet = &rules.fleet;
    let previous_version = wire_version(&network.http(0)).await;

    let seed = seed();
    let load = Load::new(&network.cluster);
    let upgrade = upgrade_network(&mut network, &load, &rules, previous_version);
    let (model, ()) = tokio::join!(load.run_during(seed, upgrade), fleet.run_during(&load, seed));
    report(&load.summary());

    checks::wait_until_at_rest(&network).await;
    tokio::join!(
        checks::assert_serves(&network, &model),
        rules.tracks.assert_complete(&network.cluster, fleet)
    );
    fleet.assert_patch_matches_position(&network.http(0)).await;
    fleet.assert_events_match_moves(&network.http(0)).await;
    rules.couriers.assert_complete(&network.cluster, &network.http(0)).await;
    network.cluster.assert_one_history();
    assert_zones_apply(&network.cluster).await;
    if previous_version < u64::from(WIRE_VERSION) {
        assert_previous_release_is_refused(&network.cluster, &previous).await;
    }
}
