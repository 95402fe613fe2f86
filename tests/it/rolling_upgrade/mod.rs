//! A network of the previous release is upgraded node by node, under load.
//!
//! `NOMAD_PREVIOUS_RELEASE` is the path of that release's binary, which
//! `tests/compat/build-release` builds.

mod beacon;
mod checks;
mod features;
mod fleet;
mod load;
mod model;
mod requests;
mod tracks;

use std::path::{Path, PathBuf};

use self::{
    beacon::Beacon, features::BalancingCheck, fleet::Fleet, load::Load, requests::attempt,
    tracks::Tracks,
};
use crate::{
    network::fixture::{Network, table},
    spatial::tiles,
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
}

impl Rules {
    async fn create(http: &Http) -> Self {
        let (fleet, tracks, beacon) =
            tokio::join!(Fleet::create(http), Tracks::create(http), Beacon::create(http));
        Self { fleet, tracks, beacon }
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

/// Replaces a node as `docs/operation/maintenance.md` says. It misses some writes meanwhile, and gets a zone.
async fn upgrade_node(cluster: &mut Cluster, load: &Load, number: usize) {
    cluster.stop(number).await;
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
        features::assert_maps_work(&network.cluster),
        features::assert_all_nodes_are_listed(&network.cluster),
        features::assert_searches_work(network),
        features::assert_balancing_works(network, &http, check),
    );
}

/// The root group goes first, so that a new root also serves a group that is wholly old.
async fn upgrade_network(network: &mut Network, load: &Load, rules: &Rules, previous_version: u64) {
    load.wait_for_every_operation(&network.cluster).await;
    for group in network.root_first::<GROUPS>().await {
        for number in network.groups[group].nodes.clone() {
            let version = wire_version(&network.http(group)).await;
            assert_eq!(version, previous_version, "before the last upgrade");
            upgrade_node(&mut network.cluster, load, number).await;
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
/// event.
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
    let rules = Rules::create(&network.http(0)).await;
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
    network.cluster.assert_one_history();
    assert_zones_apply(&network.cluster).await;
    if previous_version < u64::from(WIRE_VERSION) {
        assert_previous_release_is_refused(&network.cluster, &previous).await;
    }
}

#[tokio::test]
async fn long_lost_group_is_adopted_with_a_report_during_the_upgrade() {
    if crate::support::skip_long() {
        return;
    }
    let Some(previous) = previous_release() else { return };
    let _processor = saturate_processor().await;
    let cluster = Cluster::new().binary(&previous);
    let mut network = Network::start_in(cluster, &[MEMBERS; GROUPS], MEMBERS).await;
    let [root, lost] = network.root_first().await;
    network.kill(lost);
    let path = format!("/nomad/v1/groups/{}", network.name(lost));
    let members = network.groups[root].nodes.clone();
    let cluster = &mut network.cluster;

    cluster.stop(members.start).await;
    cluster.reconfigure(members.start, |builder| builder.binary(current_binary()));
    cluster.start([members.start]).await;
    cluster.wait_for_group(members.clone(), CONVERGE_TIMEOUT).await;
    let http = cluster.node(members.start).http();
    let adopt = async || {
        (http.call("POST", &format!("{path}/adopt")).send().await.status == 200).then_some(())
    };
    cluster.eventually("the group is declared lost", CONVERGE_TIMEOUT, adopt).await;
    for number in members {
        let http = cluster.node(number).http();
        let has_report = async || {
            let response = attempt(http.call("GET", &format!("{path}/adoption"))).await?;
            (response.status == 200).then_some(())
        };
        cluster.eventually("the report", CONVERGE_TIMEOUT, has_report).await;
    }
}

#[tokio::test]
async fn long_tiles_and_the_list_of_nodes_work_beside_the_previous_release() {
    if crate::support::skip_long() {
        return;
    }
    let Some(previous) = previous_release() else { return };
    let _processor = saturate_processor().await;
    let mut network = Network::start_in(Cluster::new().binary(&previous), &[MEMBERS, 1], 2).await;
    tiles::create_points(&network, 0).await;
    let cluster = &mut network.cluster;
    cluster.stop(1).await;
    cluster.reconfigure(1, |builder| builder.binary(current_binary()));
    cluster.start([1]).await;
    cluster.wait_for_group(0..MEMBERS, CONVERGE_TIMEOUT).await;

    tiles::assert_tile_has_all_points(&network, 1).await;
    features::assert_all_nodes_are_listed(&network.cluster).await;
}
