//! Searches by prefix in the history, beside reports, flushes, deletes, transfers and faults (history rule 14). Each search fails
//! or is complete.

mod fleet;
mod oracle;
mod schedules;

use std::{sync::Arc, time::Duration};

use futures::future::{join_all, join3, try_join};
use tokio::time::{sleep, timeout};

use self::fleet::{Fleet, Question};
use super::{
    SETTLE_TIMEOUT, Summary, check_seeds, number, run_with,
    scenario::{heal, ids},
};
use crate::{Machine, World};
use nomad_node::Node;
use nomad_service::WriteOptions;

/// The numbers of members. A run's cost grows with its nodes.
const NETWORKS: [&[usize]; 7] = [&[1, 1], &[3, 1], &[1, 1, 1], &[3], &[1, 1, 1], &[1, 3], &[3, 3]];
const QUESTIONS: [Question; 4] =
    [Question::VisitsToArea, Question::Trips, Question::VisitsToArea, Question::VisitsToFences];
const VANS: usize = 4;
const FAULTS_DURATION: Duration = Duration::from_secs(8);

fn run_seed(seed: u64) -> Result<Summary, String> {
    run_with(seed, scenario)
}

async fn scenario(seed: u64, world: World) -> Result<Summary, String> {
    let fleet = Fleet::start(&world, NETWORKS[(seed % NETWORKS.len() as u64) as usize]).await?;
    nomad_ports::paging::simulate(world.random.chance(0.3).then(|| 1 + world.random.below(3)));
    let vans = ids("van", VANS);
    let drives = join_all(vans.iter().map(|id| fleet.drive(id)));
    let searches = try_join(fleet.search_repeatedly(), fleet.search_repeatedly());
    // The faults end first, since a node that is starting cannot be abandoned.
    tokio::select! {
        biased;
        failure = searches => drop(failure?),
        _ = join3(drives, fleet.transfer(&vans), fleet.transfer(&vans)) => {}
        () = fleet.inject_faults() => {}
    }
    let succeed = async {
        for question in [Question::VisitsToFences, Question::Trips] {
            while !fleet.search(&fleet.any_machine(), question, 1_000).await? {
                fleet.pause(100..500).await;
            }
        }
        Ok::<_, String>(())
    };
    timeout(SETTLE_TIMEOUT, succeed).await.map_err(|_| "stuck: no search succeeds")??;
    Ok(Summary { digest: world.network.digest(), counts: fleet.counts.take() })
}

impl Fleet {
    fn any_machine(&self) -> Arc<Machine> {
        self.world.random.pick(&self.world.running()).unwrap().clone()
    }

    async fn pause(&self, range_ms: std::ops::Range<u64>) {
        sleep(self.world.random.millis(range_ms)).await;
    }

    /// A list is flushed at 32 samples, and after a delete.
    async fn drive(&self, id: &str) {
        loop {
            let reports = self.draw_reports(id, 1 + self.world.random.below(20));
            while !self.report(&self.any_machine(), id, &reports).await {
                self.pause(50..200).await;
            }
            self.count("acknowledged batch");
            self.pause(0..1_200).await;
            let delete = async |node: Arc<Node>| node.delete(id, WriteOptions::safe()).await;
            if self.world.random.chance(0.15)
                && matches!(self.any_machine().call(delete).await, Some(Ok(_)))
            {
                self.count("delete");
                self.pause(0..600).await;
            }
        }
    }

    async fn transfer(&self, vans: &[String]) {
        let random = &self.world.random;
        loop {
            self.pause(1..500).await;
            let [from, to] = random.sample(&self.groups, 2)[..] else { continue };
            let (kind, ids) = match random.chance(0.5) {
                true => ("transfer of a van", vans.to_vec()),
                false => ("transfer of a segment", self.segments(&from.members[0]).await),
            };
            if let Some(id) = random.pick(&ids)
                && from.transfer(id, to).await
            {
                self.count(kind);
            }
        }
    }

    /// Returns only with a wrong result.
    async fn search_repeatedly(&self) -> Result<(), String> {
        let random = &self.world.random;
        loop {
            self.pause(1..1_000).await;
            let limit = *random.pick(&[3, 1_000, 1_000]).unwrap();
            self.search(&self.any_machine(), *random.pick(&QUESTIONS).unwrap(), limit).await?;
        }
    }

    /// Injects one fault at a time, and ends each.
    async fn inject_faults(&self) {
        let World { network, random, .. } = &self.world;
        let end = self.world.elapsed() + FAULTS_DURATION;
        while self.world.elapsed() < end {
            self.pause(300..1_500).await;
            let victim = self.any_machine();
            match random.below(8) {
                0..2 => self.inject("kill", || victim.kill()),
                2 => self.inject("power failure", || victim.power_off()),
                3 => self.inject("packet loss", || network.set_loss(0.1)),
                4 => self.join().await,
                _ => self.inject("cut between groups", || self.cut_two_groups_apart()),
            }
            self.pause(50..900).await;
            network.set_loss(0.0);
            heal(&self.world);
            victim.start().await;
        }
    }

    fn inject(&self, kind: &'static str, fault: impl FnOnce()) {
        self.count(kind);
        fault();
    }

    /// Both still reach any third group, so that a transfer can overtake a search's request.
    fn cut_two_groups_apart(&self) {
        for (group, sides) in self.world.random.sample(&self.groups, 2).into_iter().zip([1, 2]) {
            group.members.iter().for_each(|it| self.world.network.set_sides(it.host, sides));
        }
    }

    /// Starts at most one further node, which takes over replicas.
    async fn join(&self) {
        if self.counts.borrow().contains_key("join") {
            return;
        }
        self.count("join");
        let group = self.world.random.pick(&self.groups).unwrap();
        self.world.add(&group.members[0].config, group.site, false, &group.members).start().await;
    }
}

#[test]
fn searches_in_the_history_fail_or_are_complete_under_random_faults() {
    let counts = check_seeds(if number("NOMAD_LONG").is_some() { 112 } else { 7 }, run_seed);
    if number("NOMAD_SEED").is_none() && number("NOMAD_SOAK").is_none() {
        assert!(counts.get("complete search") > counts.get("failed search"), "most searches fail");
        for kind in ["transfer of a van", "transfer of a segment", "delete", "kill"] {
            assert!(counts.contains_key(kind), "no seed has a {kind}");
        }
    }
}
