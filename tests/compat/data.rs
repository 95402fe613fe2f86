//! Data directories and snapshots of each release open with every object unchanged.

use std::{path::Path, process::Command, sync::Arc, time::Duration};

use nomad::{
    Config, Position, StartOptions,
    core::model::{
        durability::Durability,
        time::{MonotonicUs, UnixMs},
    },
    ports::{Clock, SystemClock},
};

use crate::{
    fixture::{Fixture, extract},
    read, release_dir,
    support::{
        RESPONSE_TIMEOUT, cli::nomad, host::NetNamespace, http::Http, node::Node,
        secure::Credentials, within,
    },
};

/// Set in the child process of [`open_cluster_with`].
const IS_CHILD: &str = "NOMAD_COMPAT_CHILD";

/// The host of the fixtures' webhook, whose trigger has no subjects.
const WEBHOOK_HOST: &str = "127.0.77.1";

/// The system's clock, shifted to a fixture's time.
struct ShiftedClock {
    system: SystemClock,
    shift_ms: u64,
}

impl ShiftedClock {
    /// Starts a minute after the fixture's nodes have stopped.
    fn after(fixture: &Fixture) -> Self {
        let start_ms = fixture.stopped_at_ms + 60_000;
        let system = SystemClock::new();
        Self { shift_ms: start_ms.wrapping_sub(system.wall().0), system }
    }
}

impl Clock for ShiftedClock {
    fn wall(&self) -> UnixMs {
        UnixMs(self.system.wall().0.wrapping_add(self.shift_ms))
    }

    fn monotonic(&self) -> MonotonicUs {
        self.system.monotonic()
    }
}

async fn open_standalone(release: &str) {
    let (fixture, dir) = (Fixture::load(release, "standalone"), extract(release, "standalone"));
    let builder = Node::builder().env("NETWORK_NAME", &fixture.network);
    let builder = builder.env("BOOTSTRAP_DISCOVERYWINDOW", "1s");
    let builder = builder.data_dir(&dir.path().join(&fixture.nodes[0].dir));
    // The first start may migrate the directory. The second one reads what that wrote.
    builder.started().await.stop().await;
    let node = builder.started().await;
    fixture.assert_served_by(&[node.http()]).await;
}

fn open_cluster(release: &str, name: &str) {
    open_cluster_with(release, name, &Config::default());
}

/// With relaxed durability, a journal that seems corrupt is truncated instead of refused.
fn open_cluster_with_relaxed_durability(release: &str, name: &str) {
    let mut config = Config::default();
    config.node.storage.durability = Durability::Interval(Duration::from_millis(50));
    open_cluster_with(release, name, &config);
}

/// Opens a fixture of several nodes, whose settings start from `base`.
///
/// Outbox entries and DHT records age in a day and the lost-and-found in a week, so the nodes need
/// the fixture's time, and only the library takes a clock. The calling test runs again in a child
/// process with its own `XDG_RUNTIME_DIR`: there a node records its last boot under its id, and
/// would take the fixture for a rollback in the next run.
fn open_cluster_with(release: &str, name: &str, base: &Config) {
    if std::env::var_os(IS_CHILD).is_some() {
        let (fixture, dir) = (Fixture::load(release, name), extract(release, name));
        tokio::runtime::Runtime::new().unwrap().block_on(run_cluster(&fixture, dir.path(), base));
        return;
    }
    let runtime_dir = tempfile::tempdir().unwrap();
    let mut child = Command::new(std::env::current_exe().unwrap());
    child.args(["--exact", std::thread::current().name().unwrap()]);
    child.env(IS_CHILD, "1").env("XDG_RUNTIME_DIR", runtime_dir.path());
    let output = child.output().unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(output.status.success() && stdout.contains(" 1 passed"), "{stdout}{stderr}");
}

async fn run_cluster(fixture: &Fixture, dir: &Path, base: &Config) {
    let clock = Arc::new(ShiftedClock::after(fixture));
    let mut nodes = Vec::<nomad::Node>::new();
    for recorded in &fixture.nodes {
        let mut config = base.clone();
        config.network.name.clone_from(&fixture.network);
        config.node.data_dir = Some(dir.join(&recorded.dir));
        if let Some((x, y)) = recorded.position {
            config.node.position = Position { x, y };
        }
        config.node.group.name.clone_from(&recorded.label);
        config.node.zone.clone_from(&recorded.zone);
        if fixture.tokens.is_some() {
            config.security.network_key = Some(dir.join("secrets/network.key").into());
        }
        config.schedule.health_check = Duration::from_secs(1);
        config.triggers.webhook_hosts = vec![WEBHOOK_HOST.to_owned()];
        config.bootstrap.mdns = false;
        config.bootstrap.peers.extend(nodes.iter().map(|node| node.addresses().overlay.clone()));
        let options = StartOptions {
            permanent: recorded.super_peer,
            clock: clock.clone(),
            ..StartOptions::new(config)
        };
        nodes.push(nomad::Node::start(options).await.unwrap());
    }
    let clients = nodes.iter().map(|node| client(fixture, dir, node));
    fixture.assert_served_by(&clients.collect::<Vec<_>>()).await;
    futures::future::join_all(nodes.into_iter().map(nomad::Node::stop)).await;
}

/// A client of `node`. In a secure network, whose files are in `dir`, it is an admin.
fn client(fixture: &Fixture, dir: &Path, node: &nomad::Node) -> Http {
    let credentials = fixture.tokens.as_ref().map_or_else(Credentials::default, |tokens| {
        Credentials::trusting(&dir.join("secrets/ca.crt"), None).with_token(&tokens.admin)
    });
    Http::at_as(&NetNamespace::default(), &node.addresses().rest.to_string(), &credentials)
}

async fn restore_snapshot(release: &str) {
    let fixture = Fixture::load(release, "standalone");
    let snapshot = read(&release_dir(release).join("standalone.snapshot"));
    let node = Node::builder().started().await;
    nomad(["restore"]).stdin(snapshot).on(&node).ok().await;
    fixture.assert_restored_at(&node.http()).await;
}

enum Backup {
    /// `NAME.snapshot`.
    Snapshot,
    /// `NAME.chain.tar.gz`.
    Chain,
}

/// Events and positions have a retention, so the node needs the fixture's time.
async fn restore_at_its_time(release: &str, name: &str, backup: Backup) {
    let fixture = Fixture::load(release, name);
    // The node is new, and takes only a secure network's key from this directory.
    let dir = extract(release, name);
    let key = fixture.tokens.as_ref().map(|_| dir.path().join("secrets/network.key"));
    let mut config = Config::default();
    config.network.name.clone_from(&fixture.network);
    config.node.data_dir = Some(dir.path().join("restored"));
    config.security.network_key = key.clone().map(Into::into);
    config.triggers.webhook_hosts = vec![WEBHOOK_HOST.to_owned()];
    config.bootstrap.mdns = false;
    config.bootstrap.discovery_window = Duration::from_millis(100);
    let clock = Arc::new(ShiftedClock::after(&fixture));
    let node =
        nomad::Node::start(StartOptions { clock, ..StartOptions::new(config) }).await.unwrap();
    within("a ready node", RESPONSE_TIMEOUT, node.ready()).await;

    let scheme = if key.is_some() { "https" } else { "http" };
    let url = format!("{scheme}://{}", node.addresses().rest);
    let mut args = vec!["restore", "--url", url.as_str()];
    if let Some(key) = &key {
        args.extend(["--network-key", key.to_str().unwrap()]);
    }
    // A token that the command signed itself would date from the node's future.
    if let Some(tokens) = &fixture.tokens {
        args.extend(["--token", &tokens.admin]);
    }
    match backup {
        Backup::Snapshot => {
            let snapshot = read(&release_dir(release).join(format!("{name}.snapshot")));
            nomad(args).stdin(snapshot).ok().await;
        }
        Backup::Chain => {
            let chain = extract(release, &format!("{name}.chain"));
            nomad(args.into_iter().chain(["--chain", "."])).cwd(chain.path()).ok().await;
        }
    }
    fixture.assert_restored_at(&client(&fixture, dir.path(), &node)).await;
    node.stop().await;
}

#[tokio::test]
async fn standalone_node_of_af6396f_opens() {
    open_standalone("af6396f").await;
}

#[test]
fn group_of_af6396f_opens_and_drains_its_outbox() {
    open_cluster("af6396f", "group");
}

#[tokio::test]
async fn standalone_node_of_d81b4b0_opens() {
    open_standalone("d81b4b0").await;
}

#[test]
fn group_of_d81b4b0_opens_and_drains_its_outbox() {
    open_cluster("d81b4b0", "group");
}

#[test]
fn two_groups_of_d81b4b0_open_with_homes_and_lost_and_found() {
    open_cluster("d81b4b0", "two-groups");
}

#[tokio::test]
async fn snapshot_of_d81b4b0_restores() {
    restore_snapshot("d81b4b0").await;
}

#[tokio::test]
async fn standalone_node_of_28ebe2e5_opens() {
    open_standalone("28ebe2e5").await;
}

#[test]
fn group_of_28ebe2e5_opens_and_drains_its_outbox() {
    open_cluster("28ebe2e5", "group");
}

#[test]
fn two_groups_of_28ebe2e5_open_with_homes_and_lost_and_found() {
    open_cluster("28ebe2e5", "two-groups");
}

#[test]
fn intents_of_28ebe2e5_are_applied_if_committed_and_else_released() {
    open_cluster("28ebe2e5", "intents");
}

#[test]
fn secure_network_of_28ebe2e5_opens_with_its_tokens_and_revocation() {
    open_cluster("28ebe2e5", "secure");
}

/// 28ebe2e5 itself refuses these directories: it takes the key of a long id's directory entry for
/// corruption of the journal.
#[test]
fn longest_ids_of_28ebe2e5_open() {
    open_cluster("28ebe2e5", "long-ids");
}

#[test]
fn longest_ids_of_28ebe2e5_open_with_relaxed_durability() {
    open_cluster_with_relaxed_durability("28ebe2e5", "long-ids");
}

#[tokio::test]
async fn snapshot_of_28ebe2e5_restores() {
    restore_snapshot("28ebe2e5").await;
}

#[tokio::test]
async fn standalone_node_of_e96d2aa9_opens() {
    open_standalone("e96d2aa9").await;
}

#[test]
fn group_of_e96d2aa9_opens_and_drains_its_outbox() {
    open_cluster("e96d2aa9", "group");
}

#[test]
fn two_groups_of_e96d2aa9_open_with_homes_and_lost_and_found() {
    open_cluster("e96d2aa9", "two-groups");
}

#[test]
fn intents_of_e96d2aa9_are_applied_if_committed_and_else_released() {
    open_cluster("e96d2aa9", "intents");
}

#[test]
fn secure_network_of_e96d2aa9_opens_with_its_tokens_and_revocation() {
    open_cluster("e96d2aa9", "secure");
}

#[test]
fn longest_ids_of_e96d2aa9_open() {
    open_cluster("e96d2aa9", "long-ids");
}

#[test]
fn triggers_of_e96d2aa9_open_with_fences_visits_events_and_shapes() {
    open_cluster("e96d2aa9", "triggers");
}

#[test]
fn balanced_groups_of_e96d2aa9_open_with_their_plan_labels_and_zones() {
    open_cluster("e96d2aa9", "balanced");
}

/// e96d2aa9 itself refuses these directories: it takes the key of a long fence's local copy for
/// corruption of the journal.
#[test]
fn longest_fence_of_e96d2aa9_opens() {
    open_cluster("e96d2aa9", "long-fences");
}

#[test]
fn longest_fence_of_e96d2aa9_opens_with_relaxed_durability() {
    open_cluster_with_relaxed_durability("e96d2aa9", "long-fences");
}

#[tokio::test]
async fn snapshot_of_e96d2aa9_restores() {
    restore_snapshot("e96d2aa9").await;
}

#[tokio::test]
async fn standalone_node_of_e9a042e6_opens() {
    open_standalone("e9a042e6").await;
}

#[test]
fn group_of_e9a042e6_opens_and_drains_its_outbox() {
    open_cluster("e9a042e6", "group");
}

#[test]
fn two_groups_of_e9a042e6_open_with_homes_and_lost_and_found() {
    open_cluster("e9a042e6", "two-groups");
}

#[test]
fn intents_of_e9a042e6_are_applied_if_committed_and_else_released() {
    open_cluster("e9a042e6", "intents");
}

#[test]
fn secure_network_of_e9a042e6_opens_with_its_tokens_and_revocation() {
    open_cluster("e9a042e6", "secure");
}

#[test]
fn longest_ids_of_e9a042e6_open() {
    open_cluster("e9a042e6", "long-ids");
}

#[test]
fn triggers_of_e9a042e6_open_with_fences_visits_events_and_shapes() {
    open_cluster("e9a042e6", "triggers");
}

#[test]
fn balanced_groups_of_e9a042e6_open_with_their_plan_labels_and_zones() {
    open_cluster("e9a042e6", "balanced");
}

#[test]
fn longest_fence_of_e9a042e6_opens() {
    open_cluster("e9a042e6", "long-fences");
}

#[tokio::test]
async fn snapshot_of_e9a042e6_restores() {
    restore_snapshot("e9a042e6").await;
}

#[test]
fn history_of_e9a042e6_opens_with_segments_pending_positions_an_erasure_and_silences() {
    open_cluster("e9a042e6", "history");
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_of_e9a042e6_restores_with_triggers_events_and_history() {
    restore_at_its_time("e9a042e6", "history", Backup::Snapshot).await;
}

#[tokio::test]
async fn standalone_node_of_6dc80ac9_opens() {
    open_standalone("6dc80ac9").await;
}

#[test]
fn group_of_6dc80ac9_opens_and_drains_its_outbox() {
    open_cluster("6dc80ac9", "group");
}

#[test]
fn two_groups_of_6dc80ac9_open_with_homes_and_lost_and_found() {
    open_cluster("6dc80ac9", "two-groups");
}

#[test]
fn intents_of_6dc80ac9_are_applied_if_committed_and_else_released() {
    open_cluster("6dc80ac9", "intents");
}

#[test]
fn secure_network_of_6dc80ac9_opens_with_its_tokens_and_revocation() {
    open_cluster("6dc80ac9", "secure");
}

#[test]
fn longest_ids_of_6dc80ac9_open() {
    open_cluster("6dc80ac9", "long-ids");
}

#[test]
fn triggers_of_6dc80ac9_open_with_fences_visits_events_and_shapes() {
    open_cluster("6dc80ac9", "triggers");
}

#[test]
fn balanced_groups_of_6dc80ac9_open_with_their_plan_labels_and_zones() {
    open_cluster("6dc80ac9", "balanced");
}

#[test]
fn longest_fence_of_6dc80ac9_opens() {
    open_cluster("6dc80ac9", "long-fences");
}

#[tokio::test]
async fn snapshot_of_6dc80ac9_restores() {
    restore_snapshot("6dc80ac9").await;
}

#[test]
fn history_of_6dc80ac9_opens_with_segments_pending_positions_an_erasure_and_silences() {
    open_cluster("6dc80ac9", "history");
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_of_6dc80ac9_restores_with_triggers_events_and_history() {
    restore_at_its_time("6dc80ac9", "history", Backup::Snapshot).await;
}

#[test]
fn fields_of_6dc80ac9_open_with_a_paired_fence_an_alert_and_a_heartbeat() {
    open_cluster("6dc80ac9", "fields");
}

#[test]
fn waiting_moves_of_6dc80ac9_are_applied_with_every_event_and_position() {
    open_cluster("6dc80ac9", "waiting-moves");
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_of_6dc80ac9_restores_with_fields_a_paired_fence_and_an_alert() {
    restore_at_its_time("6dc80ac9", "fields", Backup::Snapshot).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_of_6dc80ac9_restores_with_its_revocation() {
    restore_at_its_time("6dc80ac9", "secure", Backup::Snapshot).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn chain_of_6dc80ac9_restores_its_last_snapshot() {
    restore_at_its_time("6dc80ac9", "fields", Backup::Chain).await;
}

/// Nodes of the previous release read these bytes, and signatures cover them.
#[test]
fn log_of_a_subject_is_encoded_as_it_was_pinned() {
    for pinned in nomad_doubles::golden::all_versions("file-snapshot-state") {
        let log: nomad_core::trigger::TriggerLog = postcard::from_bytes(&pinned).unwrap();
        assert_eq!(log.encode(), pinned);
    }
}
