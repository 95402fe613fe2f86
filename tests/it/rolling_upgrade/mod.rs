//! A network of the previous release is upgraded node by node, under load.
//!
//! `NOMAD_PREVIOUS_RELEASE` is the path of that release's binary, which
//! `tests/compat/build-release` builds.

mod checks;
mod load;
mod model;

use std::path::{Path, PathBuf};

use self::load::Load;
use crate::{
    network_fixture::{Network, table},
    support::{
        cluster::{CONVERGE_TIMEOUT, Cluster, Role},
        node::current_binary,
        report, saturate_processor, seed,
    },
};
use nomad_core::model::wire::{ENCODING, WIRE_VERSION};

const GROUPS: usize = 2;
const MEMBERS: usize = 3;

fn previous_release() -> Option<PathBuf> {
    let Some(path) = std::env::var_os("NOMAD_PREVIOUS_RELEASE") else {
        nomad_doubles::skip_test("it needs NOMAD_PREVIOUS_RELEASE");
        return None;
    };
    let found = std::fs::canonicalize(&path);
    Some(found.unwrap_or_else(|error| panic!("NOMAD_PREVIOUS_RELEASE={path:?}: {error}")))
}

/// Objects follow their positions at once, so that transfers are under way when a node stops.
async fn start_network(binary: &Path) -> Network {
    let cluster = Cluster::new().binary(binary).env("SPATIAL_SETTLEAFTER", "200ms");
    Network::start_in(cluster, &[MEMBERS; GROUPS], MEMBERS).await
}

/// Replaces a node as `docs/operation/maintenance.md` says. It misses some writes meanwhile, and gets a zone.
async fn upgrade_node(cluster: &mut Cluster, load: &Load, number: usize) {
    cluster.stop(number).await;
    load.set_client(number, None);
    load.wait_for_writes(cluster).await;

    cluster.reconfigure(number, |builder| {
        let builder =
            builder.binary(current_binary()).env("NODE_ZONE", format!("z{}", number % MEMBERS));
        // These would move objects at once, if an upgrade turned balancing on.
        let builder = builder.env("NODE_GROUP_PINNED", false).env("NETWORK_BALANCE", "all");
        builder.env("NETWORK_BALANCEOBJECTS", 1).env("NETWORK_BALANCEAFTER", "100ms")
    });
    cluster.start([number]).await;
    let http = cluster.node(number).http();
    let is_ready = async || (http.get("/readyz").await.status == 200).then_some(());
    cluster.eventually("the upgraded node is ready", CONVERGE_TIMEOUT, is_ready).await;
    load.set_client(number, Some(http));
}

/// The root group goes first, so that a new root also serves a group that is wholly old.
async fn upgrade_network(network: &mut Network, load: &Load) {
    load.wait_for_every_operation(&network.cluster).await;
    for group in network.root_first::<GROUPS>().await {
        for number in network.groups[group].nodes.clone() {
            let version = &table(&network.http(group)).await["wireVersion"];
            assert!(version.is_null() || *version == ENCODING, "{version} before the last upgrade");
            upgrade_node(&mut network.cluster, load, number).await;
            load.wait_for_every_operation(&network.cluster).await;
        }
    }
}

async fn assert_previous_release_is_refused(cluster: &mut Cluster, previous: &Path) {
    for number in cluster.running() {
        let http = cluster.node(number).http();
        let is_recorded =
            async || (table(&http).await["wireVersion"] == WIRE_VERSION).then_some(());
        cluster.eventually("the table has the new version", CONVERGE_TIMEOUT, is_recorded).await;
    }
    let old = cluster.builder(Role::Peer).binary(previous).listening().await;
    let is_refused = async || old.output().text().contains("upgrade that node").then_some(());
    cluster.eventually("the old node learns why it is refused", CONVERGE_TIMEOUT, is_refused).await;
}

async fn assert_zones_apply_and_balancing_is_off(cluster: &Cluster) {
    let http = cluster.node(0).http();
    let has_zones = async || {
        let groups = table(&http).await["groups"].as_array()?.clone();
        groups
            .iter()
            .all(|it| it["criticalZones"].as_array().is_some_and(Vec::is_empty))
            .then_some(groups)
    };
    for group in
        cluster.eventually("all groups have their zones", CONVERGE_TIMEOUT, has_zones).await
    {
        assert_eq!(
            (&group["plan"]["site"], group["plan"]["share"].as_f64()),
            (&group["site"], Some(1.0))
        );
    }
    assert_eq!(http.get("/nomad/v1/balance").await.ok()["state"], "off");
}

/// Goal: every kind of write succeeds in each mix of the two releases, and afterwards nothing that
/// was acknowledged is lost, nothing deleted is back, and queries are complete.
#[tokio::test]
async fn long_network_of_the_previous_release_upgrades_node_by_node_under_load() {
    if crate::support::skip_long() {
        return;
    }
    let Some(previous) = previous_release() else { return };
    let _processor = saturate_processor().await;
    let mut network = start_network(&previous).await;

    let load = Load::new(&network.cluster);
    let model = load.run_during(seed(), upgrade_network(&mut network, &load)).await;
    report(&load.summary());

    checks::wait_until_at_rest(&network).await;
    checks::assert_serves(&network, &model).await;
    network.cluster.assert_one_history();
    assert_previous_release_is_refused(&mut network.cluster, &previous).await;
    assert_zones_apply_and_balancing_is_off(&network.cluster).await;
}

/// Requests that need messages which the previous release lacks.
const SEARCHES: [&str; 3] = [
    "/nomad/v1/intersects?x=1&y=1",
    "/nomad/v1/nearby?x=1&y=1&limit=1&where=true",
    "/nomad/v1/objects?orderBy=a",
];

#[tokio::test]
async fn long_adoption_report_searches_and_triggers_are_refused_until_all_nodes_are_upgraded() {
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
    let trigger = serde_json::json!({ "subjects": "van:", "fences": "site:" });
    let cluster = &mut network.cluster;

    for number in members.clone() {
        cluster.stop(number).await;
        cluster.reconfigure(number, |builder| builder.binary(current_binary()));
        cluster.start([number]).await;
        cluster.wait_for_group(members.clone(), CONVERGE_TIMEOUT).await;
        if number != members.start {
            continue;
        }
        let http = cluster.node(number).http();
        let adopt = async || {
            (http.call("POST", &format!("{path}/adopt")).send().await.status == 200).then_some(())
        };
        cluster.eventually("the group is declared lost", CONVERGE_TIMEOUT, adopt).await;
        let is_refused = async || {
            let response = http.get(&format!("{path}/adoption")).await;
            assert_ne!(response.status, 200, "{}", response.text());
            (response.status == 503 && response.text().contains("finish the upgrade")).then_some(())
        };
        cluster.eventually("a refusal with the reason", CONVERGE_TIMEOUT, is_refused).await;
        let refused = http.put("/nomad/v1/triggers/visits", &trigger).await;
        assert!(refused.problem(503, "UNAVAILABLE").contains("finish the upgrade"));
        for search in SEARCHES {
            assert!(
                http.get(search).await.problem(503, "UNAVAILABLE").contains("finish the upgrade"),
                "{search}"
            );
        }
    }
    let http = cluster.node(members.start).http();
    let report = async || (http.get(&format!("{path}/adoption")).await.status == 200).then_some(());
    cluster.eventually("the report", CONVERGE_TIMEOUT, report).await;
    for search in SEARCHES {
        let is_served = async || (http.get(search).await.status == 200).then_some(());
        cluster.eventually(search, CONVERGE_TIMEOUT, is_served).await;
    }
    http.put("/nomad/v1/triggers/visits", &trigger).await.expect(201);
}
