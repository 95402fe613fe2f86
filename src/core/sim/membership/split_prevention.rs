//! Groups that forbid a split (rule 31), and their recovery from a lost majority (rule 32).

use rand::{RngExt as _, seq::SliceRandom};

use super::{MS, S, Sim, config, pair};
use crate::{
    group::{SettingChange, table::TableCommand},
    membership::{AdminCommand, MembershipFaults},
    sim::{
        kernel::{Counts, split},
        seeds::{assert_pass, assert_some_seed_fails, seeds},
    },
};

const SEEDS: u64 = 200;
const CONVERGENCE_US: u64 = 120 * S;

/// Returns a group of three to five. With `is_mixed`, only its founder forbids a split, and no member is removed.
fn start_group(seed: u64, faults: MembershipFaults, is_mixed: bool) -> Sim {
    let (mut config, count) = (config(faults), 3 + seed as usize / 2 % 3);
    if is_mixed {
        config.remove_after_us = 86_400 * S;
    }
    let mut sim = Sim::new(seed, count, config);
    sim.objects = 20;
    for (n, node) in sim.nodes.iter_mut().enumerate().take(count) {
        node.forbids_split = n == 0 || !is_mixed;
    }
    sim.start(0);
    sim.run_for(S);
    sim.admin(0, AdminCommand::Init);
    sim.run_for(5 * S);
    (1..count).for_each(|n| sim.start(n));
    sim.run_until_converged(CONVERGENCE_US);
    sim.run_for(5 * S);
    sim
}

fn change_replication_factor(sim: &mut Sim, n: usize) {
    let factor = SettingChange::ReplicationFactor(sim.rng.random_range(2..5));
    sim.admin(n, AdminCommand::Write(TableCommand::Set(factor)));
}

/// Partitions of up to six grace periods, with restarts and changes, leave the one group and force nothing.
fn run_partitions(seed: u64, faults: MembershipFaults) -> Counts {
    let mut sim = start_group(seed, faults, seed.is_multiple_of(2));
    let (count, group) = (sim.nodes.len(), sim.group_of(0));
    for _ in 0..6 {
        let n = sim.rng.random_range(0..count);
        match sim.rng.random_range(0..3) {
            0 => change_replication_factor(&mut sim, n),
            1 => {
                sim.crash(n);
                sim.start(n);
            }
            _ => {}
        }
        sim.cut = split(&mut sim.rng, count);
        sim.network_changed();
        let cut_us = sim.rng.random_range(0..6 * sim.config.quorum_loss_grace_us);
        sim.run_for(cut_us);
        // A removed member learns of its removal, and is cut off again while it searches.
        sim.partition(&[]);
        let healed_us = sim.rng.random_range(0..3 * S);
        sim.run_for(healed_us);
    }
    sim.run_until_converged(CONVERGENCE_US);
    assert_eq!(
        (sim.oracle.forced, sim.oracle.first_groups()),
        (0, 1),
        "forced changes and first groups"
    );
    assert_eq!((sim.group_count(), sim.group_of(0)), (1, group));
    Counts::from([("steps", sim.steps)])
}

/// Members are lost while the logs differ. The survivors recover, and the lost members return.
fn run_recovery(seed: u64, faults: MembershipFaults) -> Counts {
    let mut sim = start_group(seed, faults, false);
    let (count, group) = (sim.nodes.len(), sim.group_of(0));
    let mut survivors = Vec::from_iter(0..count);
    survivors.shuffle(&mut sim.rng);
    let lost = survivors.split_off(sim.rng.random_range(1..=count - 2));
    let (operated, leader) = (survivors[0], sim.leader());
    sim.cut = (0..count).filter(|n| *n != operated).map(|n| pair(operated, n)).collect();
    sim.network_changed();
    change_replication_factor(&mut sim, leader);
    let lag_us = sim.rng.random_range(0..2_000 * MS);
    sim.run_for(lag_us);
    lost.iter().for_each(|n| sim.crash(*n));
    sim.partition(&[]);
    let ids = Vec::from_iter(lost.iter().map(|n| sim.nodes[*n].id));
    let lists_lost = |sim: &Sim| {
        sim.table_of(operated).is_some_and(|it| ids.iter().any(|id| it.entries.contains_key(id)))
    };
    for _ in 0..10 {
        sim.run_for(4 * S);
        if lists_lost(&sim) {
            sim.admin(operated, AdminCommand::Recover(ids.iter().copied().collect()));
        }
    }
    assert!(!lists_lost(&sim), "the group is not recovered");
    for n in lost {
        sim.nodes[n].lost_incarnation = Some(sim.nodes[n].hard_state.incarnation);
        sim.start(n);
    }
    sim.run_until_converged(CONVERGENCE_US);
    assert_eq!((sim.group_count(), sim.group_of(0), sim.oracle.first_groups()), (1, group, 1));
    Counts::from([("steps", sim.steps)])
}

/// Fresh nodes start in any order, some as super-peers, and one network is founded (rule 33).
fn run_first_start(seed: u64) -> Counts {
    let count = 2 + seed as usize % 11;
    let mut sim = Sim::new(seed, count, config(MembershipFaults::default()));
    let (mut order, gap_max_us) =
        (Vec::from_iter(0..count), [MS, 500 * MS, 3 * S][seed as usize % 3]);
    order.shuffle(&mut sim.rng);
    for n in order {
        (sim.nodes[n].forbids_split, sim.nodes[n].permanent) = (true, sim.rng.random_bool(0.2));
        sim.start(n);
        let gap_us = sim.rng.random_range(0..gap_max_us);
        sim.run_for(gap_us);
    }
    sim.run_until_converged(CONVERGENCE_US);
    assert_eq!(sim.oracle.first_groups(), 1);
    Counts::from([("steps", sim.steps)])
}

#[test]
fn invariants_hold_at_the_first_start() {
    assert_pass(seeds(SEEDS, 0, 1), run_first_start);
}

#[test]
fn invariants_hold_in_long_partitions_where_a_split_is_forbidden() {
    assert_pass(seeds(SEEDS, 0, 1), |seed| run_partitions(seed, MembershipFaults::default()));
}

#[test]
fn invariants_hold_through_a_recovery_and_the_return_of_the_lost() {
    assert_pass(seeds(SEEDS, 0, 1), |seed| run_recovery(seed, MembershipFaults::default()));
}

#[test]
fn catches_member_that_ignores_the_forbidden_split() {
    let bug = MembershipFaults { ignores_forbidden_split: true, ..MembershipFaults::default() };
    assert_some_seed_fails(0, SEEDS, &["forced changes and first groups"], |seed| {
        run_partitions(seed, bug)
    });
}

#[test]
fn catches_founding_without_init() {
    let bug = MembershipFaults { founds_without_init: true, ..MembershipFaults::default() };
    assert_some_seed_fails(0, SEEDS, &["forced changes and first groups"], |seed| {
        run_partitions(seed, bug)
    });
}

#[test]
fn catches_recovery_from_an_older_log() {
    let bug = MembershipFaults { recovers_from_any_log: true, ..MembershipFaults::default() };
    assert_some_seed_fails(0, SEEDS, &["would be truncated"], |seed| run_recovery(seed, bug));
}
