//! The faults of a seed. In an episode, members of one group go away, the group goes on without
//! them, they return, and nodes restart. A majority of the group's voters always remains.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::{
    fixture::{
        CUT_SIDE, MAIN_SIDE, REPAIR_INTERVAL, Shape, found_apart, found_group, has_left,
        has_outbox_entries, is_member, replicas_among, set_sides, settle, start, start_new_nodes,
        wait_until,
    },
    fleet::put_rules,
    workload::{Absence, Workload},
};
use crate::{Machine, Random, World, fault_sim::Summary};
use nomad_core::group::{control::ControlRequest, table::GroupTable};

/// The faults that the seeds of the long set must include.
pub const KINDS: [&str; 11] = [
    "erasure",
    "rules created again",
    "standalone",
    "federated",
    "partition",
    "death",
    "forced change",
    "replacement",
    "merge",
    "power failure",
    "restart",
];
const RETENTION: Duration = Duration::from_secs(86_400);
/// The size from which a group can lose two members and retain a majority of its voters.
const FORCIBLE_SIZE: usize = 5;
/// Time for which a power failure waits for its node to change groups.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(15);
/// Time for which an episode waits for the merge of a federated group. That ends only once its objects
/// are published, and a node that is away may be one of their holders.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);

/// The fault that an episode is most likely to have. It may have the others too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Theme {
    Partition,
    Merge,
    ForcedChange,
}

const THEMES: [Theme; 3] = [Theme::Partition, Theme::Merge, Theme::ForcedChange];

struct Episode<'a> {
    world: &'a World,
    random: &'a Random,
    workload: &'a Workload,
    schedule: &'a Mutex<Vec<String>>,
    theme: Theme,
    /// The table of the group, before its members go away.
    table: Arc<GroupTable>,
    away: Vec<Arc<Machine>>,
    staying: Vec<Arc<Machine>>,
    /// Whether the members that are away go on running.
    is_cut: bool,
    /// Whether a partition gives two groups that both accept safe writes.
    can_diverge: bool,
}

/// Runs one or two episodes, and lists their faults in `schedule`.
pub async fn run(
    seed: u64,
    world: World,
    schedule: &Mutex<Vec<String>>,
) -> Result<Summary, String> {
    let random = &world.random;
    let theme = THEMES[seed as usize % THEMES.len()];
    nomad_ports::paging::simulate([None, Some(2), Some(5)][seed as usize / THEMES.len() % 3]);
    let is_large = theme == Theme::ForcedChange || random.chance(0.2);
    let mut sizes = vec![if is_large { FORCIBLE_SIZE } else { 3 }];
    if random.chance(if theme == Theme::Partition { 0.6 } else { 0.3 }) {
        sizes.push(3);
    }
    for size in sizes {
        let capacity = size + usize::from(random.chance(0.3));
        let shape = Shape { size, capacity, is_permanent: random.chance(0.2) };
        let group = found_group(&world, shape).await?;
        record(&world, schedule, &format!("{} is founded: {shape:?}", group.name), &group.members);
    }
    settle(&world).await?;
    put_rules(&world.machines()[0], RETENTION).await;
    let workload = Workload::new(&world);
    // Most objects live in the first group.
    workload.write(&world.machines()[..3], 16, 500).await;

    let first = world.machines()[0].group().unwrap().name.clone();
    Episode::plan(&world, &workload, schedule, theme, &first).run().await?;
    let mut groups = world.groups();
    groups.retain(|_, members| members.len() >= 3);
    if let Some(name) = random.sample(groups.keys(), 1).pop().filter(|_| random.chance(0.1)) {
        let theme = *random.pick(&THEMES).unwrap();
        Episode::plan(&world, &workload, schedule, theme, name).run().await?;
    }
    Ok(Summary { digest: world.network.digest(), counts: workload.clients.counts() })
}

fn record(world: &World, schedule: &Mutex<Vec<String>>, event: &str, machines: &[Arc<Machine>]) {
    let hosts: Vec<_> = machines.iter().map(|machine| machine.host.to_string()).collect();
    let line = format!("{:8.3} {event}: {}", world.elapsed().as_secs_f64(), hosts.join(" "));
    tracing::info!(target: "nomad_simulation", "{line}");
    schedule.lock().unwrap().push(line);
}

impl<'a> Episode<'a> {
    fn plan(
        world: &'a World,
        workload: &'a Workload,
        schedule: &'a Mutex<Vec<String>>,
        theme: Theme,
        group: &str,
    ) -> Self {
        let random = &world.random;
        let groups = world.groups();
        let mut staying = random.sample(groups[group].clone(), usize::MAX);
        let table = staying[0].group().unwrap();
        let is_forced =
            staying.len() >= FORCIBLE_SIZE && (theme == Theme::ForcedChange || random.chance(0.4));
        let away = staying.split_off(staying.len() - 1 - usize::from(is_forced));
        let is_cut = theme == Theme::Partition || random.chance(0.15);
        let can_diverge = is_cut && groups.len() == 1;
        Self { world, random, workload, schedule, theme, table, away, staying, is_cut, can_diverge }
    }

    fn report(&self, kind: &'static str, machines: &[Arc<Machine>]) {
        self.workload.clients.count(kind);
        record(self.world, self.schedule, kind, machines);
    }

    /// Draws whether a fault happens that belongs to a theme.
    fn has(&self, theme: Theme) -> bool {
        self.random.chance(if self.theme == theme { 0.75 } else { 0.15 })
    }

    /// Returns the running machines that are not away.
    fn present(&self) -> Vec<Arc<Machine>> {
        let mut machines = self.world.running();
        machines.retain(|machine| !self.away.iter().any(|away| away.host == machine.host));
        machines
    }

    fn admit_divergence(&self, machines: &[Arc<Machine>]) {
        self.workload.exposure.lock().diverged.extend(machines.iter().map(|it| it.host));
    }

    async fn run(&self) -> Result<(), String> {
        let is_federated = self.table.configuration().is_federated();
        self.report(if is_federated { "federated" } else { "standalone" }, &self.staying);
        self.depart().await;
        self.exclude().await?;
        if self.has(Theme::ForcedChange) {
            let new = start_new_nodes(self.world, self.away.len(), &self.staying[0]).await?;
            self.report("replacement", &new);
        }
        if self.random.chance(0.8) {
            self.report("deletes and purge", &self.staying[..1]);
            self.workload.delete(&self.staying[0], 2).await;
            sleep(2 * REPAIR_INTERVAL).await;
        }
        if self.is_cut && self.random.chance(0.5) {
            // Each side then has its own version of the same segments.
            for side in self.random.sample([&self.staying, &self.away], 2) {
                self.report("erasures", &side[..1]);
                self.workload.erase(&side[0]).await;
            }
        }
        if self.has(Theme::Merge) {
            self.merge().await?;
        }
        if self.random.chance(0.3) {
            self.report("writes", &self.staying);
            self.workload.write(&self.staying, 4, 300).await;
        }
        self.come_back().await;
        self.check().await?;
        self.restart().await;
        self.check().await
    }

    /// Takes the members away, during writes or just after their own.
    async fn depart(&self) {
        let absence = Absence { members: self.away.clone(), table: Arc::clone(&self.table) };
        self.workload.exposure.lock().absence = Some(absence);
        if self.away.len() > 1 && self.random.chance(0.8) {
            self.write_only_copies().await;
        } else {
            self.workload.write(&self.away, 10, 300).await;
        }
        if self.can_diverge {
            self.admit_divergence(&self.away);
        }
        let leave = async {
            sleep(self.random.millis(0..300)).await;
            self.report(if self.is_cut { "partition" } else { "death" }, &self.away);
            set_sides(self.world, &self.staying, MAIN_SIDE);
            for machine in &self.away {
                match self.is_cut {
                    true => self.world.network.set_sides(machine.host, CUT_SIDE),
                    false if self.random.chance(0.5) => machine.kill(),
                    false => machine.power_off(),
                }
            }
        };
        let in_flight = self.workload.write(&self.away, self.random.below(4), 300);
        tokio::join!(leave, in_flight, self.write_on_both_sides());
    }

    /// Cuts one remaining member off, and writes objects whose other replicas are about to go away.
    async fn write_only_copies(&self) {
        let lagging = &self.staying[..1];
        self.report("missed writes", lagging);
        set_sides(self.world, lagging, CUT_SIDE);
        let replicas = [&self.away[..], lagging].concat();
        let notes = std::iter::repeat_with(|| self.workload.new_note());
        let notes: Vec<_> =
            notes.filter(|id| replicas_among(&replicas, id, &self.table) == 3).take(3).collect();
        let creates = join_all(notes.iter().map(|id| self.workload.create(&self.away[0], id)));
        tokio::join!(creates, self.workload.write(&self.away, 6, 300));
    }

    async fn write_on_both_sides(&self) {
        sleep(Duration::from_millis(300)).await;
        let mut others = self.present();
        others.retain(|machine| !is_member(machine, &self.table));
        if self.is_cut && !others.is_empty() && self.random.chance(0.3) {
            self.report("reachable from both sides", &others);
            set_sides(self.world, &others, MAIN_SIDE | CUT_SIDE);
        }
        let present = self.present();
        let minority = async {
            if self.is_cut {
                sleep(self.random.millis(0..3_000)).await;
                self.workload.write(&self.away, 8, 500).await;
            }
        };
        tokio::join!(self.workload.write(&present, 8, 1_000), minority);
    }

    /// Waits until the group has removed the members, and those that run have given it up.
    async fn exclude(&self) -> Result<(), String> {
        if !self.is_cut && self.random.chance(0.3) {
            self.report("removal by the operator", &self.away[..1]);
            let name = self.away[0].id().unwrap().to_string();
            self.staying[0].control(ControlRequest::RemovePeer { name }).await;
        }
        let excludes = |table: Arc<GroupTable>| {
            table.change_in_progress().is_none()
                && !self.away.iter().any(|machine| is_member(machine, &table))
        };
        // A node that hears of its former group through other nodes keeps trying to rejoin it.
        let has_given_up =
            |it: &Arc<Machine>| it.group().is_none_or(|it| it.name != self.table.name);
        let is_excluded = || {
            self.staying.iter().all(|machine| machine.group().is_some_and(excludes))
                && (!self.is_cut || self.away.iter().all(has_given_up))
        };
        if self.is_cut && self.random.chance(0.3) {
            self.fail_at_switch(&self.away[0]).await;
        }
        wait_until("stuck: the members that are away remain in the group", is_excluded).await?;
        self.report(if self.away.len() > 1 { "forced change" } else { "removal" }, &self.away);
        if self.is_cut && self.random.chance(0.5) {
            self.report("writes", &self.away);
            self.workload.write(&self.away, 4, 300).await;
        }
        Ok(())
    }

    /// Starts an empty group of a higher rank, into which a provisional group merges.
    async fn merge(&self) -> Result<(), String> {
        let Some(table) = self.staying[0].group().filter(|it| !it.is_permanent()) else {
            return Ok(());
        };
        // A permanent super-peer ranks first with fewer nodes than a larger group needs.
        let count = table.count() as usize;
        let is_permanent = count > 2 || self.random.chance(0.5);
        let size = if is_permanent { 1 } else { count + 1 };
        let capacity = size + count + self.random.below(3);
        let target = found_apart(self.world, Shape { size, capacity, is_permanent }).await?;
        if self.random.chance(0.5) {
            self.report("rules created again", &target.members[..1]);
            put_rules(&target.members[0], RETENTION).await;
        }
        set_sides(self.world, &target.members, MAIN_SIDE);
        self.report("merge", &target.members);
        let is_federated = table.configuration().is_federated();
        let is_busy = self.random.chance(0.3);
        if is_busy {
            // The objects of a standalone group arrive after its members.
            if !is_federated {
                self.admit_divergence(&self.world.machines());
            }
            self.report("writes", &self.staying);
            self.workload.write(&self.staying, 10, 5_000).await;
        }
        let has_merged = || self.staying.iter().all(|machine| has_left(machine, &table.name));
        if !is_federated {
            wait_until("stuck: the group does not merge", has_merged).await?;
        } else if timeout(DRAIN_TIMEOUT, wait_until("", has_merged)).await.is_err() {
            self.report("unfinished merge", &self.staying);
            return Ok(());
        }
        if !is_busy {
            let is_done = |it: &Arc<Machine>| it.is_ready() && !has_outbox_entries(it);
            let has_ended = || self.present().iter().all(is_done);
            sleep(REPAIR_INTERVAL).await;
            wait_until("stuck: the merge does not end", has_ended).await?;
            sleep(REPAIR_INTERVAL * self.random.below(3) as u32).await;
        }
        Ok(())
    }

    /// Lets the members return, with writes and power failures meanwhile.
    async fn come_back(&self) {
        self.report("return", &self.away);
        let machines = self.world.machines();
        if self.can_diverge {
            self.admit_divergence(&machines);
        }
        set_sides(self.world, &machines, MAIN_SIDE);
        start(&self.away).await;
        let fail = async |machine: &Arc<Machine>| {
            while self.random.chance(0.35) {
                self.fail_at_switch(machine).await;
            }
        };
        let writes = async {
            if self.random.chance(0.4) {
                let machines = [&self.staying[..], &self.away[..]].concat();
                self.report("writes", &machines);
                self.workload.write(&machines, 8, 6_000).await;
            }
        };
        tokio::join!(join_all(self.away.iter().map(fail)), writes);
        if self.can_diverge {
            self.workload.oracle.lock().admit_reappearances();
        }
    }

    /// Cuts a node's power soon after it has left or joined a group, which is when it salvages, or
    /// else at a random time. Then starts it again.
    async fn fail_at_switch(&self, machine: &Arc<Machine>) {
        let membership = || machine.group()?.incarnation_of(&machine.id()?);
        let switches = async {
            for _ in 0..=self.random.below(2) {
                let before = membership();
                while membership() == before {
                    sleep(Duration::from_millis(5)).await;
                }
            }
        };
        let is_timed = self.random.chance(0.25);
        let limit = if is_timed { self.random.millis(0..4_000) } else { SWITCH_TIMEOUT };
        _ = timeout(limit, switches).await;
        sleep(self.random.millis(0..[10, 50, 500][self.random.below(3)])).await;
        self.report("power failure", std::slice::from_ref(machine));
        machine.power_off();
        sleep(self.random.millis(0..1_000)).await;
        machine.start().await;
    }

    /// Restarts the former members, or all nodes.
    async fn restart(&self) {
        let machines =
            if self.random.chance(0.7) { self.away.clone() } else { self.world.running() };
        self.report("restart", &machines);
        let restart = async |machine: &Arc<Machine>| {
            match self.random.chance(0.5) {
                true => machine.kill(),
                false => machine.power_off(),
            }
            sleep(self.random.millis(0..1_000)).await;
            machine.start().await;
        };
        join_all(machines.iter().map(restart)).await;
    }

    async fn check(&self) -> Result<(), String> {
        let settled = settle(self.world).await;
        for (name, members) in self.world.groups() {
            record(self.world, self.schedule, &format!("check of {name}"), &members);
        }
        settled.map_err(|error| format!("unsettled: {error}"))?;
        self.workload.check().await
    }
}
