//! Lease safety (rule 14): a member must not be forced out while it holds a lease. Each schedule
//! partitions two of five members during a change, which then has to be forced.

use super::{MS, S, Sim, config, pair, raft::Raft};
use crate::{
    group::{SettingChange, table::TableCommand},
    membership::{AdminCommand, MembershipFaults},
    sim::seeds::assert_some_seed_fails,
};

const SEEDS: u64 = 20;

impl Sim {
    /// Returns the super-peer of the latest term.
    pub(super) fn leader(&self) -> usize {
        let raft = |n: &usize| self.nodes[*n].process.as_ref().and_then(|p| p.raft.as_ref());
        let leads = (0..self.nodes.len()).filter(|n| raft(n).is_some_and(Raft::leads));
        leads.max_by_key(|n| raft(n).map(|raft| raft.disk.term)).expect("no leader")
    }

    /// Partitions `away` from the other nodes and heals all other cuts.
    pub(super) fn partition(&mut self, away: &[usize]) {
        let others = (0..self.nodes.len()).filter(|n| !away.contains(n));
        self.cut = others.flat_map(|n| away.iter().map(move |m| pair(n, *m))).collect();
        self.network_changed();
    }

    pub(super) fn run_for(&mut self, us: u64) {
        self.run_until(self.now + us);
    }
}

/// Returns a group of five that has just begun a change, with its super-peer and the other members.
fn in_a_change(seed: u64, voters: u32, faults: MembershipFaults) -> (Sim, usize, [usize; 4]) {
    let mut config = config(faults);
    config.voters = voters;
    let mut sim = Sim::new(seed, 5, config);
    sim.objects = 60;
    for n in 0..5 {
        sim.start(n);
    }
    sim.run_until_converged(60 * S);
    let leader = sim.leader();
    let other = TableCommand::Set(SettingChange::ReplicationFactor(2));
    sim.admin(leader, AdminCommand::Write(other));
    let is_joint =
        |sim: &Sim| sim.table_of(leader).is_some_and(|table| table.configuration().is_joint());
    while !is_joint(&sim) {
        sim.run_for(MS);
    }
    let others: Vec<_> = (0..5).filter(|n| *n != leader).collect();
    (sim, leader, others.try_into().unwrap())
}

/// Asserts that a schedule passes without the planted bug and fails with it for at least one seed.
fn assert_bug_is_caught(bug: MembershipFaults, schedule: impl Fn(u64, MembershipFaults) -> Sim) {
    for seed in 0..SEEDS {
        let sim = schedule(seed, MembershipFaults::default());
        assert!(sim.oracle.forced > 0, "seed {seed}: the change is not forced");
    }
    assert_some_seed_fails(0, SEEDS, &["holds a lease"], |seed| schedule(seed, bug));
}

/// The super-peer is partitioned with a member and renews its lease until it notices the lost
/// majority. The next super-peer does not know that.
#[test]
fn catches_forcing_out_lease_holders() {
    let bug = MembershipFaults { force_out_lease_holders: true, ..Default::default() };
    assert_bug_is_caught(bug, |seed, faults| {
        let (mut sim, leader, [other, ..]) = in_a_change(seed, 5, faults);
        sim.partition(&[leader, other]);
        sim.run_for(60 * S);
        sim
    });
}

/// A marked member reappears to a super-peer that is partitioned with it at that moment. The next
/// super-peer relies on the mark.
#[test]
fn catches_lease_despite_unreachable_mark() {
    let bug = MembershipFaults { lease_despite_mark: true, ..Default::default() };
    assert_bug_is_caught(bug, |seed, faults| {
        let (mut sim, leader, others) = in_a_change(seed, 3, faults);
        let votes = |n: &usize| {
            let log = sim.nodes[leader].process.as_ref().unwrap().raft.as_ref().unwrap();
            log.state(sim.now).voters.contains(&sim.nodes[*n].id)
        };
        let (voters, away): (Vec<_>, Vec<_>) = others.into_iter().partition(votes);
        assert_eq!((voters.len(), away.len()), (2, 2));
        sim.partition(&away);
        sim.run_for(19 * S);
        sim.partition(&[leader, away[0]]);
        sim.cut.extend(voters.iter().map(|n| pair(*n, away[1])));
        sim.network_changed();
        sim.run_for(40 * S);
        sim
    });
}

/// A change is forced even if no leader lasts for a whole lease. Each leader is briefly partitioned
/// after nine seconds.
#[test]
fn change_is_forced_despite_frequent_leader_changes() {
    for seed in 0..SEEDS {
        let (mut sim, leader, others) = in_a_change(seed, 3, MembershipFaults::default());
        let id = |n: usize| sim.nodes[n].id;
        let log = sim.nodes[leader].process.as_ref().unwrap().raft.as_ref().unwrap().state(sim.now);
        let away: Vec<_> = others.into_iter().filter(|n| !log.voters.contains(&id(*n))).collect();
        let mut leaders = Vec::new();
        while sim.oracle.forced == 0 {
            assert!(leaders.len() < 6, "NOMAD_SEED={seed}: the change is not forced");
            sim.partition(&away);
            sim.run_for(9 * S);
            let leader = sim.leader();
            assert_ne!(
                leaders.last(),
                Some(&leader),
                "NOMAD_SEED={seed}: the leader did not change"
            );
            leaders.push(leader);
            sim.cut.extend((0..5).filter(|n| *n != leader).map(|n| pair(n, leader)));
            sim.network_changed();
            sim.run_for(4 * S);
        }
        sim.heal();
        sim.run_until_converged(120 * S);
    }
}
