//! Injects faults in rounds. None of them destroys anything.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use tokio::time::sleep;

use super::{clients::Clients, creates::Creates, setup::random_position};
use crate::{Machine, Random, World, network::ALL_SIDES, until};
use nomad_config::Config;
use nomad_core::group::{control::ControlRequest, view::RoleState};
use nomad_node::Node;

/// The counts of the faults.
pub const KINDS: [&str; 15] = [
    "kill",
    "cold start",
    "partition",
    "loss",
    "actor crash",
    "leave",
    "migration",
    "join",
    "group outage",
    "destroyed node",
    "adoption",
    "return",
    "long outage",
    "backlog",
    "new zone",
];
const NODES_MAX: usize = 30;

pub struct Injector<'a> {
    pub(super) clients: &'a Clients,
    pub(super) creates: &'a Creates,
    pub(super) world: &'a World,
    pub(super) random: &'a Random,
    config: Config,
}

impl<'a> Injector<'a> {
    pub fn new(clients: &'a Clients, creates: &'a Creates, config: Config) -> Self {
        Self { clients, creates, world: &clients.world, random: &clients.world.random, config }
    }

    /// Returns with all faults healed.
    pub async fn run(self, seed: u64, duration: Duration) -> Result<(), String> {
        let permanent_loss_after = self.random.millis(0..duration.as_millis() as u64);
        self.run_rounds(permanent_loss_after).await;
        // The idle hour costs as much as ten seeds. It comes before a loss, which shows its effects.
        match seed % 64 {
            63 => self.idle_for_an_hour().await?,
            n if n % 7 == 2 => self.stop_for_hours().await?,
            n if n % 7 == 3 => self.build_backlog().await?,
            _ => {}
        }
        // The seed decides, so that the fixed ones have each kind of loss.
        match seed % 5 {
            n if n == 1 || seed % 64 == 63 => self.lose_group(seed % 20 < 10).await?,
            0 => self.destroy_node().await?,
            _ => {}
        }
        self.run_rounds(duration - permanent_loss_after).await;
        Ok(())
    }

    pub async fn run_rounds(&self, duration: Duration) {
        let end = self.world.elapsed() + duration;
        while self.world.elapsed() < end && self.clients.result().is_ok() {
            sleep(self.random.millis(0..3_000)).await;
            let (machines, count) = (self.world.running(), 1 + self.random.below(3));
            let kinds = self.random.sample(0..9, count);
            join_all(kinds.into_iter().map(|kind| self.inject(kind, &machines))).await;
        }
    }

    async fn inject(&self, kind: usize, machines: &[Arc<Machine>]) {
        sleep(self.random.millis(0..1_500)).await;
        let some = |most| self.random.sample(machines.iter().cloned(), 1 + self.random.below(most));
        match kind {
            0 => self.restart("kill", &some(3)).await,
            1 => self.restart("cold start", machines).await,
            2 => self.partition(machines).await,
            3 => self.lose_packets().await,
            4 => _ = join_all(some(3).iter().map(|machine| self.crash_actors(machine))).await,
            5 => self.leave(&some(1)[0]).await,
            6 => self.migrate(&some(1)[0]).await,
            7 => self.join(machines).await,
            _ => self.restart("group outage", &self.pick_group().1).await,
        }
    }

    pub(super) fn report(&self, kind: &'static str, machines: &[Arc<Machine>]) {
        let hosts: Vec<_> = machines.iter().map(|machine| machine.host.0).collect();
        tracing::warn!(?hosts, "fault: {kind}");
        self.clients.count(kind);
    }

    pub(super) fn pick_group(&self) -> (String, Vec<Arc<Machine>>) {
        self.random.sample(self.world.groups(), 1).pop().unwrap_or_default()
    }

    /// Kills nodes or cuts their power, and starts them again one by one. Each is queried at once.
    async fn restart(&self, kind: &'static str, machines: &[Arc<Machine>]) {
        let machines: Vec<_> = machines.iter().filter(|it| it.is_running()).cloned().collect();
        self.report(kind, &machines);
        let end = if self.random.chance(0.5) { Machine::kill } else { Machine::power_off };
        machines.iter().for_each(|machine| end(machine));
        let longest_ms = [500, 4_000, 14_000][self.random.below(3)];
        let start = async |machine: &Arc<Machine>| {
            sleep(self.random.millis(50..longest_ms)).await;
            if self.random.chance(0.15) {
                self.report("new zone", std::slice::from_ref(machine));
                machine.set_zone(["a", "b", "c"][self.random.below(3)]);
            }
            machine.start().await;
            sleep(self.random.millis(0..1_000)).await;
            if self.clients.has_joined(machine) {
                self.creates.query_at(machine).await;
            }
        };
        join_all(machines.iter().map(start)).await;
    }

    /// Cuts a node, a group or a random half off. Some nodes may still reach both sides.
    async fn partition(&self, machines: &[Arc<Machine>]) {
        let cut_off = match self.random.below(3) {
            0 => self.random.sample(machines.iter().cloned(), 1),
            1 => self.pick_group().1,
            _ => self.random.sample(machines.iter().cloned(), machines.len() / 2),
        };
        self.report("partition", &cut_off);
        let share_on_both_sides = if self.random.chance(0.3) { 0.3 } else { 0.0 };
        for machine in machines.iter().filter(|_| !self.random.chance(share_on_both_sides)) {
            self.world.network.set_sides(machine.host, 1);
        }
        cut_off.iter().for_each(|machine| self.world.network.set_sides(machine.host, 2));
        sleep(self.random.millis(500..14_000)).await;
        self.world
            .machines()
            .iter()
            .for_each(|machine| self.world.network.set_sides(machine.host, ALL_SIDES));
        tracing::warn!("the partition has healed");
    }

    async fn lose_packets(&self) {
        self.report("loss", &[]);
        self.world.network.set_loss(0.3 * self.random.fraction());
        sleep(self.random.millis(1_000..8_000)).await;
        self.world.network.set_loss(0.0);
    }

    /// Kills some of a node's actors while they work on creates.
    async fn crash_actors(&self, machine: &Arc<Machine>) {
        if !self.clients.has_joined(machine) {
            return;
        }
        let creates =
            join_all([true, true, false].map(|is_safe| self.creates.create_at(machine, is_safe)));
        let crash = async {
            sleep(self.random.millis(0..80)).await;
            self.report("actor crash", std::slice::from_ref(machine));
            machine.read(|node| {
                let registry = &node.backend().service.system.registry;
                let supervisors = ["node", "storage", "network", "group", "edge"];
                let workers = registry
                    .read()
                    .into_iter()
                    .filter(|actor| !supervisors.contains(&&*actor.name));
                for actor in workers.filter(|_| self.random.chance(0.5)) {
                    if &*actor.name == "peer_links" {
                        // ractor would kill these children in the random order of a hash map.
                        for link in registry.read().iter().filter(|it| it.name.starts_with("link:"))
                        {
                            registry.kill(&link.name);
                        }
                    }
                    registry.kill(&actor.name);
                }
            });
        };
        tokio::join!(creates, crash);
    }

    /// Has a node leave its group. It joins one again when it is restarted.
    async fn leave(&self, machine: &Arc<Machine>) {
        tracing::warn!(host = %machine.host, "a node is told to leave");
        let write = async |_| {
            sleep(self.random.millis(0..300)).await;
            if self.clients.has_joined(machine) {
                self.creates.create_at(machine, false).await;
            }
        };
        let leave = |node: Arc<Node>| async move {
            sleep(Duration::from_millis(100)).await;
            if !machine.control(ControlRequest::Leave).await {
                return;
            }
            self.clients.count("leave");
            let has_left = || {
                let view = node.backend().service.view.load();
                let is_idle = view.state == RoleState::Leaving && view.group().is_none();
                is_idle.then_some(()).ok_or_else(String::new)
            };
            if until(Duration::from_secs(5), has_left).await.is_ok() {
                self.creates.check_none_stays_at(machine);
            }
        };
        tokio::join!(machine.call(leave), join_all((0..3).map(write)));
        self.restart("kill", std::slice::from_ref(machine)).await;
    }

    async fn migrate(&self, machine: &Machine) {
        let (_, members) = self.pick_group();
        let leader = members.first().and_then(|it| it.group()).map(|group| group.super_peer);
        let Some(leader) = members.iter().find(|it| it.id() == leader) else { return };
        let peer = machine.id().unwrap().to_string();
        let new_super_peer = format!("{}:{}", leader.host.ip(), self.config.node.ports.peer);
        tracing::warn!(host = %machine.host, to = %leader.host, "a node is told to migrate");
        if machine.control(ControlRequest::Migrate { peer, new_super_peer }).await {
            self.clients.count("migration");
        }
    }

    async fn join(&self, machines: &[Arc<Machine>]) {
        if machines.len() < NODES_MAX {
            let known = self.random.sample(machines.iter().cloned(), 3);
            let machine = self.world.add(&self.config, random_position(self.random), false, &known);
            machine.start().await;
            self.report("join", &[machine]);
        }
    }
}
