//! Schedules for rollbacks and clones (rules 16 to 20) that random runs rarely reach, and tests of
//! the registers' handling of boot events.

use crate::{
    model::object::ObjectId,
    register::{
        PaxosMessage, RegisterEvent, RegisterFaults, RegisterMessage, RegisterOp, RegisterOutcome,
        replicas,
    },
    sim::seeds::{cases, planted},
};
use rand::{SeedableRng as _, rngs::SmallRng};

use super::{
    MS, Plan, PlantedBugs, S, World,
    clients::safe_objects,
    host::Disk,
    scenario::{
        Kind::{Prepare, Promise, Query},
        Scenario, node, nodes,
    },
};
use crate::sim::linearizability::{Action, Condition as ModelCondition};

/// Four members that have acknowledged each other's boots and send no heartbeats.
struct CloneScenario {
    world: World,
    id: ObjectId,
    /// The object's replicas; `other` is the remaining member.
    replicas: [usize; 3],
    other: usize,
    /// The first replica's disk from before the object existed.
    old: Disk,
}

impl CloneScenario {
    fn new(bugs: PlantedBugs) -> Self {
        let mut rng = SmallRng::seed_from_u64(7);
        let drawn = Plan::draw(&mut rng, 0, bugs);
        let plan = Plan {
            machines: 4,
            replication_factor: 3,
            delay_us: MS,
            fsync_us: 0,
            clone_seed: Some(7),
            ..drawn
        };
        let mut world = World::with_plan(rng, plan, bugs);
        world.is_healed = true;
        world.change_members(&[1, 2, 3], &[]);
        world.run_until(world.now + 5 * S);
        let now = world.table.configuration().clone();
        assert!(!now.is_joint(), "{now:?}");
        world.clones.as_mut().unwrap().is_silent = true;
        let id = safe_objects().remove(0);
        let set: Vec<_> = replicas(&id, &now.members, 3)
            .into_iter()
            .map(|node| world.index_of(node).unwrap())
            .collect();
        let other = (0..4).find(|n| !set.contains(n)).unwrap();
        let old = world.machines[set[0]].disk.clone();
        Self { world, id, replicas: set.try_into().unwrap(), other, old }
    }

    /// Cuts all links except those between these pairs.
    fn link(&mut self, pairs: &[(usize, usize)]) {
        let count = self.world.machines.len();
        let all = (0..count).flat_map(|a| (a + 1..count).map(move |b| (a, b)));
        let is_linked =
            |pair: &(usize, usize)| pairs.iter().any(|(a, b)| (*a.min(b), *a.max(b)) == *pair);
        self.world.cut = all.filter(|pair| !is_linked(pair)).collect();
    }

    fn handshake(&mut self, pairs: &[(usize, usize)]) {
        self.world.cut.clear();
        for (a, b) in pairs {
            self.world.handshake(*a, *b);
        }
        self.world.run_until(self.world.now + S);
    }

    /// Creates the object at node `by`, with only these links up.
    fn create(&mut self, by: usize, links: &[(usize, usize)]) {
        self.link(links);
        let token = self.world.oracle.token();
        self.world.client_operation(
            by,
            &self.id.clone(),
            Action::Write { token, condition: ModelCondition::Absent },
        );
        self.world.run_until(self.world.now + 2 * S);
    }

    /// Crashes the first replica and restarts it from its old disk.
    fn restore_disk(&mut self) {
        let first = self.replicas[0];
        self.world.crash(first);
        self.world.restore_disk(first, self.old.clone());
        self.world.start(first);
    }

    fn verdict(&mut self) -> Result<(), String> {
        self.world.oracle.check()
    }
}

/// All nodes stop after one has observed and persisted the first replica's durable sequence number.
/// Then the old disk is restored.
fn restore_after_full_stop(bugs: PlantedBugs) -> Result<(), String> {
    let mut scenario = CloneScenario::new(bugs);
    let ([a, b, c], p) = (scenario.replicas, scenario.other);
    scenario.create(a, &[(a, b)]);
    scenario.handshake(&[(a, b)]);
    scenario.world.write_batch(b);
    for n in [b, c, p] {
        scenario.world.crash(n);
    }
    scenario.restore_disk();
    for n in [b, c, p] {
        scenario.world.start(n);
    }
    scenario.handshake(&[(a, b), (b, c), (b, p), (c, p), (a, c), (a, p)]);
    scenario.create(c, &[(a, c)]);
    scenario.verdict()
}

/// The other member of the write quorum is down when the old disk is restored, and the running
/// members missed the write.
fn restore_while_informed_peer_is_down(bugs: PlantedBugs) -> Result<(), String> {
    let mut scenario = CloneScenario::new(bugs);
    let ([a, b, c], p) = (scenario.replicas, scenario.other);
    scenario.create(a, &[(a, b)]);
    scenario.handshake(&[(a, b)]);
    scenario.world.crash(b);
    scenario.restore_disk();
    scenario.handshake(&[(a, c), (a, p)]);
    scenario.create(c, &[(a, c)]);
    scenario.verdict()
}

/// A member that missed the write acknowledges the rolled-back boot, and gossips it to one that
/// knows better.
fn stale_peer_spreads_old_boot(bugs: PlantedBugs) -> Result<(), String> {
    let mut scenario = CloneScenario::new(bugs);
    let [a, b, c] = scenario.replicas;
    scenario.create(a, &[(a, b)]);
    scenario.handshake(&[(a, b)]);
    scenario.restore_disk();
    scenario.handshake(&[(a, c), (b, c), (a, b)]);
    scenario.create(c, &[(a, c)]);
    scenario.verdict()
}

/// A clone starts while the original runs. Only a non-replica proposer has seen the original's
/// latest state.
fn clone_beside_running_original(bugs: PlantedBugs) -> Result<(), String> {
    let mut scenario = CloneScenario::new(bugs);
    let ([a, b, c], p) = (scenario.replicas, scenario.other);
    scenario.create(p, &[(a, p), (b, p)]);
    let copy = scenario.world.machines.len();
    scenario.world.start_clone(a, scenario.old.clone(), false);
    scenario.handshake(&[(copy, b), (copy, c)]);
    let first = if scenario.world.machines.len() > copy { copy } else { a };
    scenario.create(c, &[(first, c)]);
    scenario.verdict()
}

/// The original is frozen while its clone becomes eligible, and then resumes. One proposer knows
/// nothing of the clone.
fn proposer_unaware_of_clone(bugs: PlantedBugs) -> Result<(), String> {
    let mut scenario = CloneScenario::new(bugs);
    let ([a, b, c], p) = (scenario.replicas, scenario.other);
    let copy = scenario.world.machines.len();
    let disk = scenario.world.machines[a].disk.clone();
    scenario.world.start_clone(a, disk, true);
    scenario.handshake(&[(copy, b), (copy, c)]);
    scenario.create(c, &[(copy, c)]);
    scenario.world.clones.as_mut().unwrap().frozen = None;
    scenario.world.thaw();
    scenario.create(p, &[(a, p), (b, p)]);
    scenario.verdict()
}

fn assert_detected(scenario: fn(PlantedBugs) -> Result<(), String>, plant: fn(&mut PlantedBugs)) {
    scenario(PlantedBugs::default()).unwrap();
    let why = scenario(planted(plant)).unwrap_err();
    assert!(why.contains("is not linearizable"), "{why}");
}

cases! {
    fn detects_volatile_durable_seq: assert_detected(restore_after_full_stop, |bugs| bugs.boots.durable_seq_is_volatile = true);
    fn detects_eligibility_by_majority_ack: assert_detected(restore_while_informed_peer_is_down, |bugs| bugs.core.eligible_by_majority = true);
    fn detects_eligibility_without_acks: assert_detected(restore_while_informed_peer_is_down, |bugs| bugs.core.eligible_at_once = true);
    fn detects_gossip_overwriting_boot_records: assert_detected(stale_peer_spreads_old_boot, |bugs| bugs.boots.gossip_overwrites_records = true);
    fn detects_clone_acked_while_original_runs: assert_detected(clone_beside_running_original, |bugs| bugs.boots.acked_while_original_runs = true);
    fn detects_unshared_boot_records: assert_detected(proposer_unaware_of_clone, |bugs| bugs.boots.boots_are_not_shared = true);
}

#[test]
fn new_boot_is_eligible_after_enough_acks() {
    let mut scenario = Scenario::new(3, &[0, 1, 2], RegisterFaults::default());
    scenario.step(0, RegisterEvent::BootAcknowledged { nodes: nodes(&[1]) });
    let late = scenario.submit_with_timeout(0, RegisterOp::Read, 1_000);
    let waits = scenario.create(0, 1);
    assert!(scenario.net.is_empty(), "it proposes nothing");
    let read = scenario.read(1);
    let asked = scenario.net.len();
    scenario.deliver(1, 0, Query);
    assert_eq!(scenario.net.len(), asked - 1, "it sends no response");
    scenario.advance(0, 2_000);
    assert_eq!(scenario.ended[&(0, late)], RegisterOutcome::NotReady);
    scenario.step(0, RegisterEvent::BootAcknowledged { nodes: nodes(&[1, 2]) });
    scenario.deliver_all();
    assert!(scenario.ended.contains_key(&(0, waits)) && scenario.ended.contains_key(&(1, read)));
}

#[test]
fn responses_from_older_boot_are_discarded() {
    let mut scenario = Scenario::new(3, &[0, 1, 2], RegisterFaults::default());
    let op = scenario.create(0, 1);
    scenario.deliver(0, 1, Prepare);
    let promise = scenario.lose(1, 0, Promise);
    scenario.step(0, RegisterEvent::ResponsesInvalidated { node: node(1) });
    scenario.receive(1, 0, promise);
    let proposals = |(_, _, message): &(usize, usize, RegisterMessage)| {
        matches!(message.body, PaxosMessage::Accept { .. })
    };
    assert!(!scenario.net.iter().any(proposals));
    scenario.deliver_all();
    assert!(matches!(scenario.ended[&(0, op)], RegisterOutcome::Written { .. }));
}
