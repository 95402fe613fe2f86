//! Fault injection: kills, pauses, stops, wipes, clones, rolls back, adds and removes members, one
//! or several at once. The seed picks one fault at a time. After each fault all members run again.

use std::{path::PathBuf, sync::Arc, time::Duration};

use rand::{RngExt as _, rngs::SmallRng, seq::IndexedRandom as _};
use serde_json::json;
use tokio::{task::JoinHandle, time::sleep};

use crate::{
    clients::Workload,
    support::{
        cli,
        cluster::{CONVERGE_TIMEOUT, Cluster, View, short},
        copies::{builder_on_other_host, copy, node_data_dir},
        load::ledger_replicas,
        objects::{Client, Edge, Member, Mode, Precondition, WriteOutcome},
        report,
    },
};

/// Deadline for the group to become healthy.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(60);

/// The member number under which clients address a clone.
const CLONE_NUMBER: usize = 100;

/// Number of probe objects, whose replicas show whether the group is healthy.
const PROBES: usize = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// One member is killed and restarted.
    Kill,
    /// The super-peer is killed and restarted.
    KillSuperPeer,
    /// Two members are killed at once and restarted.
    KillTwo,
    /// All members are killed at once and restarted.
    KillAll,
    /// One member is paused (`SIGSTOP`) and resumed.
    Pause,
    /// Two members are paused and resumed.
    PauseTwo,
    /// One member is shut down cleanly and restarted.
    Stop,
    /// One member loses its disk and returns with a new node id.
    Wipe,
    /// One member's disk is rolled back to an older copy. It is fenced, and returns with a new node
    /// id.
    Rollback,
    /// A clone of one member runs beside it, as if on another host, and is fenced.
    RunClone,
    /// The guest member joins, or leaves.
    JoinOrLeave,
    /// The replication factor changes.
    ReplicationFactor,
}

/// The faults that take only seconds. Repeated entries are chosen more often.
pub const FAULTS: [Fault; 16] = [
    Fault::Kill,
    Fault::Kill,
    Fault::Kill,
    Fault::KillSuperPeer,
    Fault::KillSuperPeer,
    Fault::KillTwo,
    Fault::KillTwo,
    Fault::KillAll,
    Fault::Pause,
    Fault::Pause,
    Fault::PauseTwo,
    Fault::Stop,
    Fault::Wipe,
    Fault::JoinOrLeave,
    Fault::JoinOrLeave,
    Fault::ReplicationFactor,
];

/// Injects faults into a cluster while clients use it.
pub struct FaultInjector {
    /// The permanent members, followed by the guest, which joins and leaves.
    pub cluster: Cluster,
    pub permanent_count: usize,
    /// The current replication factor.
    pub factor: usize,
    workload: Arc<Workload>,
    rng: SmallRng,
    tasks: Vec<JoinHandle<()>>,
    injected: Vec<Fault>,
}

impl FaultInjector {
    /// The group must be healthy.
    pub fn new(
        cluster: Cluster,
        workload: Arc<Workload>,
        rng: SmallRng,
        tasks: Vec<JoinHandle<()>>,
    ) -> Self {
        let permanent_count = cluster.running().len();
        workload.addresses.update(&cluster);
        Self { cluster, permanent_count, factor: 3, workload, rng, tasks, injected: Vec::new() }
    }

    /// Writes the probe objects.
    pub async fn write_probes(&self) {
        let mut client = Client::of(&self.cluster.member(0));
        for id in probe_ids() {
            // On a busy machine an attempt may fail or time out.
            let written = async || {
                let put = client.write(
                    Edge::Grpc,
                    Mode::Safe,
                    &id,
                    "probe".into(),
                    &Precondition::Absent,
                );
                put.await.ok()
            };
            let done = self.cluster.eventually(&id, CONVERGE_TIMEOUT, written).await;
            assert!(
                matches!(done.outcome, WriteOutcome::Created | WriteOutcome::Exists),
                "{id}: {done:?}"
            );
        }
    }

    /// Sleeps for a random time of at most `seconds`.
    async fn random_sleep(&mut self, seconds: u64) {
        let span = Duration::from_millis(self.rng.random_range(1..=seconds * 1_000));
        sleep(span).await;
    }

    /// Picks a permanent member.
    fn random_member(&mut self) -> usize {
        self.rng.random_range(0..self.permanent_count)
    }

    /// Injects one fault from the list, and waits until its members run again.
    pub async fn inject_one(&mut self, faults: &[Fault]) {
        let fault = *faults.choose(&mut self.rng).expect("no faults");
        self.injected.push(fault);
        match fault {
            Fault::Kill => {
                let victim = self.random_member();
                self.kill(&[victim], 2).await;
            }
            Fault::KillSuperPeer => {
                let views = self.cluster.views(self.cluster.running()).await;
                let lead = views.into_iter().flatten().find(View::leads);
                let lead = lead.map(|view| self.cluster.number(&view.id));
                let victim = lead.unwrap_or_else(|| self.random_member());
                self.kill(&[victim], 3).await;
            }
            Fault::KillTwo => {
                let victims = self.random_pair();
                self.kill(&victims, 2).await;
            }
            Fault::KillAll => {
                let all = self.cluster.running();
                self.kill(&all, 1).await;
            }
            Fault::Pause => {
                let victim = self.random_member();
                self.pause(&[victim]).await;
            }
            Fault::PauseTwo => {
                let victims = self.random_pair();
                self.pause(&victims).await;
            }
            Fault::Stop => {
                let victim = self.random_member();
                self.log(fault, &[victim]);
                self.workload.addresses.forget(victim);
                self.cluster.stop(victim).await;
                self.random_sleep(2).await;
                self.restart(&[victim]).await;
            }
            Fault::Wipe => self.wipe().await,
            Fault::Rollback => self.roll_back().await,
            Fault::RunClone => self.run_clone().await,
            Fault::JoinOrLeave => self.join_or_leave().await,
            Fault::ReplicationFactor => self.change_replication_factor().await,
        }
        self.assert_clients_run();
    }

    fn random_pair(&mut self) -> [usize; 2] {
        let one = self.random_member();
        [one, (one + self.rng.random_range(1..self.permanent_count)) % self.permanent_count]
    }

    fn log(&self, fault: impl std::fmt::Debug, victims: &[usize]) {
        let at = Duration::from_nanos(self.workload.histories.now());
        let names: Vec<_> = victims
            .iter()
            .map(|number| format!("node {number} ({})", short(self.cluster.id(*number))))
            .collect();
        eprintln!("{:8.3} s  {fault:?} {}", at.as_secs_f64(), names.join(", "));
    }

    async fn kill(&mut self, victims: &[usize], seconds: u64) {
        self.log("kill -9", victims);
        // Like real clients, ours go on sending to killed members until the addresses are updated.
        for victim in victims {
            self.cluster.kill_9(*victim);
        }
        self.random_sleep(seconds).await;
        self.restart(victims).await;
    }

    /// Restarts members. The first node's overlay address is stable, since all nodes bootstrap from
    /// it.
    async fn restart(&mut self, victims: &[usize]) {
        self.cluster.start(victims.iter().copied()).await;
        self.workload.addresses.update(&self.cluster);
        self.log("started again", victims);
    }

    async fn pause(&mut self, victims: &[usize]) {
        self.log("paused", victims);
        for victim in victims {
            self.cluster.pause(*victim);
        }
        self.random_sleep(4).await;
        for victim in victims {
            self.cluster.resume(*victim);
        }
        self.log("resumed", victims);
    }

    /// Waits until all members agree and every probe is fully replicated. After that, losing one
    /// disk cannot lose a majority of any object's replicas.
    pub async fn wait_until_healthy(&self) {
        let running = self.cluster.running();
        self.cluster.wait_for_group(running.iter().copied(), HEALTHY_TIMEOUT).await;
        let (http, ids) = (self.cluster.node(running[0]).http(), probe_ids());
        let (members, factor) = (self.cluster.ids(running.iter().copied()), self.factor);
        self.cluster
            .eventually("every probe has its replicas", HEALTHY_TIMEOUT, async || {
                let held = ledger_replicas(&http, &ids).await;
                let right = |by: &std::collections::BTreeSet<String>| {
                    by.len() == factor.min(members.len()) && by.is_subset(&members)
                };
                held.values().all(right).then_some(())
            })
            .await;
        self.cluster.wait_for_group(running, HEALTHY_TIMEOUT).await;
    }

    async fn wipe(&mut self) {
        self.wait_until_healthy().await;
        let victim = self.random_member();
        self.log("loses its disk", &[victim]);
        self.workload.addresses.forget(victim);
        self.cluster.kill_9(victim);
        self.cluster.wipe(victim);
        self.workload.allowed.disk_lost(victim);
        self.random_sleep(2).await;
        self.restart(&[victim]).await;
        self.wait_until_healthy().await;
    }

    /// Kills a member, copies its disk, and starts it again. Returns the copy.
    async fn copy_disk(&mut self, victim: usize) -> PathBuf {
        let copied = self.cluster.dir().join("copy");
        self.log("is copied", &[victim]);
        self.cluster.kill_9(victim);
        copy(&node_data_dir(&self.cluster, victim), &copied);
        self.restart(&[victim]).await;
        self.wait_until_healthy().await;
        copied
    }

    async fn roll_back(&mut self) {
        let victim = self.random_member();
        let copied = self.copy_disk(victim).await;
        self.workload.addresses.forget(victim);
        self.cluster.kill_9(victim);
        self.workload.allowed.disk_lost(victim);
        self.log("is rolled back", &[victim]);
        copy(&copied, &node_data_dir(&self.cluster, victim));
        drop(
            builder_on_other_host(&self.cluster, &node_data_dir(&self.cluster, victim))
                .start_fenced()
                .await,
        );
        self.cluster.start_as_new(victim).await;
        self.workload.addresses.update(&self.cluster);
        self.log("is a new member", &[victim]);
        self.wait_until_healthy().await;
    }

    async fn run_clone(&mut self) {
        let victim = self.random_member();
        let copied = self.copy_disk(victim).await;
        let clone = builder_on_other_host(&self.cluster, &copied).start_fenced().await;
        self.log("has a clone", &[victim]);
        // The clone must refuse each request or serve it correctly.
        self.workload.addresses.add(CLONE_NUMBER, Member::of("clone", &clone));
        self.random_sleep(3).await;
        self.workload.addresses.forget(CLONE_NUMBER);
    }

    async fn join_or_leave(&mut self) {
        let guest = self.permanent_count;
        if self.cluster.len() == self.permanent_count {
            let builder = self.cluster.builder_without_bootstrap();
            let first = self.cluster.node(0).overlay();
            let builder = builder.arg("--bootstrap").arg(&first);
            self.cluster.add_all([builder]).await;
            self.workload.addresses.update(&self.cluster);
            self.log("joins", &[guest]);
        } else if self.cluster.running().contains(&guest) {
            self.log("leaves", &[guest]);
            let ran = cli::nomad(["leave"]).on(self.cluster.node(guest)).run().await;
            self.workload.addresses.forget(guest);
            eprintln!("            nomad leave: {} {}", ran.code, ran.combined_output().trim());
            self.cluster.kill_9(guest);
        } else {
            self.restart(&[guest]).await;
        }
    }

    async fn change_replication_factor(&mut self) {
        let others: Vec<_> =
            [3, 4, 5].into_iter().filter(|factor| *factor != self.factor).collect();
        let factor = *others.choose(&mut self.rng).unwrap();
        self.wait_until_healthy().await;
        let target = self.random_member();
        self.log(format!("{factor} replicas"), &[target]);
        let http = self.cluster.node(target).http();
        let body = json!({ "replicationFactor": factor });
        self.cluster
            .eventually("the replication factor is accepted", HEALTHY_TIMEOUT, async || {
                let path = "/nomad/config/groups/replication-factor";
                let response = http.post(path, &body).await;
                (response.status == 200).then_some(())
            })
            .await;
        self.factor = factor;
        self.wait_until_healthy().await;
    }

    /// Fails as soon as a client has failed, since later events would only obscure the cause.
    fn assert_clients_run(&self) {
        let ended = self.tasks.iter().filter(|task| task.is_finished()).count();
        assert_eq!(ended, 0, "{ended} clients saw a contract violation");
    }

    /// Injects faults for `span`, with a short delay before each.
    pub async fn inject_faults(&mut self, faults: &[Fault], span: Duration) {
        let end = self.workload.histories.now() + u64::try_from(span.as_nanos()).unwrap();
        while self.workload.histories.now() < end {
            self.random_sleep(2).await;
            self.inject_one(faults).await;
        }
        let counts =
            self.injected.iter().fold(std::collections::BTreeMap::new(), |mut counts, fault| {
                *counts.entry(format!("{fault:?}")).or_insert(0) += 1;
                counts
            });
        report(&format!(
            "{} faults: {counts:?}, {} requests completed",
            self.injected.len(),
            self.workload.acks()
        ));
    }

    /// Stops the clients, restarts stopped members, and returns the healthy group with its
    /// replication factor.
    pub async fn stop_faults_and_heal(mut self) -> (Cluster, usize) {
        self.assert_clients_run();
        self.workload.stop();
        for task in std::mem::take(&mut self.tasks) {
            task.await.expect("a client saw a contract violation");
        }
        let down: Vec<_> =
            (0..self.permanent_count).filter(|n| !self.cluster.running().contains(n)).collect();
        self.restart(&down).await;
        self.wait_until_healthy().await;
        (self.cluster, self.factor)
    }
}

fn probe_ids() -> Vec<String> {
    (0..PROBES).map(|number| format!("probe/{number}")).collect()
}
