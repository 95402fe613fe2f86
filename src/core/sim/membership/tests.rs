//! Seeded membership simulations. Safety: each group has one history under all faults. Liveness:
//! every node gets a group once the faults stop.

use rand::RngExt as _;

use super::{
    S, Sim,
    clones::{VoterBugs, VoterClones},
    config,
};
use crate::{
    membership::{MembershipConfig, MembershipFaults},
    sim::{
        kernel::Counts,
        seeds::{assert_pass, assert_some_seed_fails, cases, planted, seeds},
    },
};

/// Size of the fixed seed range, shared by its tests.
const SEEDS: u64 = 2_000;
/// Number of those seeds that also run with clones and rollbacks.
const CLONE_SEEDS: u64 = 400;
/// Time allowed for convergence after the last fault. A forced change takes two grace periods.
const CONVERGENCE_US: u64 = 300 * S;

/// Runs one seed: with faults, then to convergence. `clones` adds rollbacks, clones and wall-clock
/// jumps.
fn run(seed: u64, faults: MembershipFaults, clones: Option<VoterBugs>) -> Counts {
    let mut config = config(faults);
    let mut draw = Sim::new(seed, 1, config.clone());
    let count = [3, 3, 3, 4, 4, 5, 6, 8][draw.rng.random_range(0..8)];
    let count = if draw.rng.random_bool(0.02) { 12 } else { count };
    config.capacity = draw.rng.random_range(2..=6);
    config.voronoi_grouping = draw.rng.random_bool(0.3);
    config.voters = [5, 5, 5, 3, 1][draw.rng.random_range(0..5)];
    config.has_sources = !draw.rng.random_bool(0.05);
    let mut sim = Sim::new(seed, count, config);
    // Half of the runs have objects, so that changes need their quorums.
    sim.objects = if seed.is_multiple_of(2) { 0 } else { 20 };
    sim.clones = clones.map(|bugs| VoterClones::new(seed, bugs));
    sim.draw_network();
    for n in 0..count {
        let wait = sim.rng.random_range(0..S);
        sim.run_until(sim.now + wait);
        sim.start(n);
    }
    let fault_us = sim.rng.random_range(15 * S..45 * S);
    sim.inject_faults_until(sim.now + fault_us);
    sim.heal();
    sim.run_until_converged(CONVERGENCE_US);
    let mut counts = Counts::from([("steps", sim.steps), ("forced changes", sim.oracle.forced)]);
    if let Some(VoterClones { rolled_back, cloned, refused, .. }) = sim.clones {
        counts.extend([("rollbacks", rolled_back), ("clones", cloned), ("refused nodes", refused)]);
    }
    counts
}

fn random(seed: u64) -> Counts {
    run(seed, MembershipFaults::default(), None)
}

fn with_clones(seed: u64) -> Counts {
    run(seed, MembershipFaults::default(), Some(VoterBugs::default()))
}

/// Asserts that a planted bug forks a history or loses committed entries.
fn assert_voter_bug_is_caught(likely: u64, plant: fn(&mut VoterBugs)) {
    let symptoms = ["two histories", "would be truncated", "two leaders"];
    let run = |seed| run(seed, MembershipFaults::default(), Some(planted(plant)));
    assert_some_seed_fails(likely, 2_000, &symptoms, run);
}

cases! {
    fn invariants_hold_for_first_half_of_seeds: assert_pass(seeds(SEEDS, 0, 2), random);
    fn invariants_hold_for_second_half_of_seeds: assert_pass(seeds(SEEDS, 1, 2), random);
    /// Reused voter state is detected, and no group's history forks.
    fn invariants_hold_with_cloned_and_rolled_back_voters: assert_pass(seeds(CLONE_SEEDS, 0, 1), with_clones);
    fn catches_skipped_boot_comparison: assert_voter_bug_is_caught(12, |bugs| bugs.boots_are_not_compared = true);
    fn catches_voting_without_boot_acknowledgements: assert_voter_bug_is_caught(402, |bugs| bugs.acks_are_skipped = true);
}

/// A seed in which a member reports another member's clone and then disappears (rule 19).
const CLONE_REPORT_SEED: u64 = 10_084_360_016_871_457_250;

/// Node 0 meets a clone of node 2 and reports it to node 1; then both are lost. Returns whether node
/// 1 accepts node 2 again, which the group needs for a majority (rule 19).
fn is_accepted_after_reporter_is_lost(seed: u64, bugs: VoterBugs) -> bool {
    let mut sim = Sim::new(seed, 3, config(MembershipFaults::default()));
    sim.clones = Some(VoterClones::new(seed, bugs));
    (0..3).for_each(|n| sim.start(n));
    sim.run_until_converged(60 * S);
    sim.cut = [(0, 2), (1, 3), (2, 3)].into();
    sim.start_clone(2);
    sim.resume(2);
    sim.network_changed();
    sim.run_until(sim.now + 4 * S);
    sim.crash(0);
    sim.crash(3);
    sim.run_until(sim.now + 4 * S);
    sim.stamp(2).is_some_and(|stamp| sim.accepts_sender(1, 2, &stamp))
}

#[test]
fn catches_boot_reports_that_never_expire() {
    let bugs = VoterBugs { reports_never_expire: true, ..VoterBugs::default() };
    for seed in 0..10 {
        assert!(is_accepted_after_reporter_is_lost(seed, VoterBugs::default()), "seed {seed}");
        assert!(!is_accepted_after_reporter_is_lost(seed, bugs), "seed {seed}: it was not caught");
    }
}

/// Asserts that a change ends in bounded time, whatever a partition leaves of the group.
///
/// A group of five with 60 objects is split for `cut_us` and healed. The two partitioned members
/// finish the rescan if they still have their data, and are forced out if they abandoned the group.
/// Either way they end up as members.
fn assert_partition_heals(cut_us: u64) {
    for seed in 0..60 {
        let mut sim = Sim::new(seed, 5, config(MembershipFaults::default()));
        sim.objects = 60;
        for n in 0..5 {
            sim.start(n);
        }
        sim.run_until_converged(60 * S);
        for two in [3, 4] {
            for other in [0, 1, 2] {
                sim.cut.insert((other, two));
            }
        }
        sim.network_changed();
        sim.run_until(sim.now + cut_us);
        sim.heal();
        sim.run_until_converged(60 * S);
        assert_eq!(sim.group_count(), 1, "NOMAD_SEED={seed}: there is more than one group");
    }
}

cases! {
    fn change_ends_when_removed_members_return_intact: assert_partition_heals(19 * S);
    fn change_ends_when_removed_members_gave_up: assert_partition_heals(30 * S);
    fn change_ends_while_removed_members_are_partitioned: assert_partition_heals(90 * S);
}

/// The others ignore its log messages, so it never sees their term.
#[test]
fn super_peer_that_was_removed_during_a_partition_joins_again() {
    for seed in 0..20 {
        let config =
            MembershipConfig { quorum_loss_grace_us: 0, ..config(MembershipFaults::default()) };
        let mut sim = Sim::new(seed, 3, config);
        for n in 0..3 {
            sim.nodes[n].permanent = false;
            sim.start(n);
            sim.run_until(sim.now + 5 * S);
        }
        sim.run_until_converged(60 * S);
        sim.cut = [(0, 1), (0, 2)].into();
        sim.network_changed();
        sim.run_until(sim.now + 60 * S);
        sim.heal();
        sim.run_until_converged(60 * S);
        assert_eq!(sim.group_count(), 1, "NOMAD_SEED={seed}: there is more than one group");
    }
}

/// The way a super-peer fails.
#[derive(Debug, Clone, Copy, PartialEq)]
enum LeaderFailure {
    Killed,
    /// Connections are accepted, but no response comes.
    Paused,
    Cut,
    /// Restarts at once with an empty disk, as a new permanent super-peer.
    Wiped,
}

/// Asserts that nodes searching during an election join the group instead of founding one. A group
/// of three loses its super-peer, and two nodes start shortly after.
fn assert_newcomer_joins_during_election(failure: LeaderFailure) {
    for seed in 0..100 {
        // The failed leader occupies its slot for a while.
        let config = MembershipConfig { capacity: 6, ..config(MembershipFaults::default()) };
        let mut sim = Sim::new(seed, 5, config);
        sim.nodes[0].permanent = failure == LeaderFailure::Wiped || seed % 2 == 0;
        for n in 0..3 {
            sim.start(n);
            sim.run_until(sim.now + 5 * S);
        }
        sim.run_until(sim.now + 10 * S);
        assert_eq!(sim.group_count(), 1, "NOMAD_SEED={seed}: no single group formed");
        match failure {
            LeaderFailure::Killed => sim.crash(0),
            LeaderFailure::Paused => sim.pause_for(0, 60 * S),
            LeaderFailure::Cut => {
                sim.cut = (1..5).map(|other| (0, other)).collect();
                sim.network_changed();
            }
            LeaderFailure::Wiped => {
                sim.wipe(0);
                sim.start(0);
            }
        }
        for n in 3..5 {
            let soon = sim.rng.random_range(0..S);
            sim.run_until(sim.now + soon);
            sim.start(n);
        }
        sim.run_until(sim.now + 15 * S);
        for n in 3..5 {
            let group = sim.group_of(n);
            assert!(group.is_some() && group == sim.group_of(1), "NOMAD_SEED={seed}: n{n} is out");
        }
        sim.heal();
        sim.run_until_converged(60 * S);
        assert_eq!(sim.group_count(), 1, "NOMAD_SEED={seed}: there is more than one group");
    }
}

cases! {
    fn newcomer_joins_group_of_killed_leader: assert_newcomer_joins_during_election(LeaderFailure::Killed);
    fn newcomer_joins_group_of_paused_leader: assert_newcomer_joins_during_election(LeaderFailure::Paused);
    fn newcomer_joins_group_of_partitioned_leader: assert_newcomer_joins_during_election(LeaderFailure::Cut);
    fn wiped_super_peer_rejoins_its_group: assert_newcomer_joins_during_election(LeaderFailure::Wiped);
}

/// A permanent super-peer founds no group beside a provisionally led one, even right after being
/// refused because of another permanent one. It never reaches that leader, which crashes around the
/// time of the refusal. `check_founding` is the oracle.
#[test]
fn refused_super_peer_founds_no_group_after_leader_change() {
    for seed in 0..100 {
        let mut sim = Sim::new(seed, 4, config(MembershipFaults::default()));
        (sim.nodes[0].permanent, sim.nodes[3].permanent) = (true, true);
        for n in 0..3 {
            sim.start(n);
            sim.run_until(sim.now + 5 * S);
        }
        sim.run_until(sim.now + 10 * S);
        sim.cut = [(0, 3)].into();
        sim.network_changed();
        sim.start(3);
        sim.run_until(sim.now + 4 * S + seed * S / 25);
        sim.crash(0);
        sim.run_until(sim.now + 15 * S);
        assert!(sim.group_of(3).is_some(), "NOMAD_SEED={seed}: n3 has no group");
    }
}

/// Provisional groups merge as soon as they discover each other. Two partitioned nodes each found a
/// group, a third may join one, and the partition heals. The larger group survives, or else the
/// older.
#[test]
fn separately_founded_groups_merge_quickly() {
    for seed in 0..100 {
        let mut sim = Sim::new(seed, 3, config(MembershipFaults::default()));
        let first = (seed % 2) as usize;
        let is_larger = seed % 4 < 2;
        sim.cut = [(0, 1), (first, 2)].into();
        sim.start(first);
        sim.run_until(sim.now + 10 * S);
        sim.start(1 - first);
        sim.run_until(sim.now + 10 * S);
        let stays = if is_larger { 1 - first } else { first };
        if is_larger {
            sim.start(2);
            sim.run_until(sim.now + 10 * S);
        }
        let name = sim.group_of(stays);
        assert!(name.is_some() && sim.group_count() == 2, "NOMAD_SEED={seed}");
        sim.cut.clear();
        sim.network_changed();
        sim.run_until(sim.now + 4 * S);
        assert_eq!(sim.group_count(), 1, "NOMAD_SEED={seed}: the groups did not merge");
        assert_eq!(sim.group_of(1 - stays), name, "NOMAD_SEED={seed}: the wrong group survived");
    }
}

/// Seeds that exposed bugs, with the failure that each one guards against.
///
/// - 1821: a returning member wrongly reports its group as full, and the joining node founds its
///   own.
/// - 2557: a voter that missed a removal counts the new incarnation's vote as the old one's (also
///   in `consensus::tests::incarnations`).
/// - 10359302563005418271: one lost proposal leaves a group neither advertised nor dissolved (also
///   in `membership::tests::groups`).
/// - 10732582794330640865 (simulator bug): a late drain report overwrites a newer one, so the group
///   never dissolves.
///
/// With clones and rollbacks:
///
/// - 15649834187862745867: a super-peer, refused because of a permanent one that then fails, founds
///   its own group although it knows the next leader's advert.
/// - `CLONE_REPORT_SEED`: a member is locked out permanently.
/// - 2166197394752933580: the same, because the reporter of its clone forgets the report when the
///   member had been in the group once before.
/// - 6623107545214934067: the super-peer contacts a member at its fenced original's address.
/// - 57286845932990522: a history forks because a departed node forgot the members' sequence
///   numbers.
/// - 11632398379115668366: the same, because the group forgot those of a departed member.
/// - 10345376373833485457 (simulator bug): the rejoin ban is expected of a removed node's clone but
///   not of the node itself.
#[test]
fn regression_seeds_pass() {
    assert_pass([1821, 2557, 10_359_302_563_005_418_271, 10_732_582_794_330_640_865], random);
    let seeds = [
        15_649_834_187_862_745_867,
        CLONE_REPORT_SEED,
        2_166_197_394_752_933_580,
        6_623_107_545_214_934_067,
        57_286_845_932_990_522,
        11_632_398_379_115_668_366,
        10_345_376_373_833_485_457,
    ];
    assert_pass(seeds, with_clones);
}

/// Asserts that a planted bug fails one of the first `within` seeds with this text.
fn assert_bug_is_caught(likely: u64, within: u64, text: &str, plant: fn(&mut MembershipFaults)) {
    assert_some_seed_fails(likely, within, &[text], |seed| run(seed, planted(plant), None));
}

cases! {
    fn catches_incarnation_reuse_across_groups: assert_bug_is_caught(0, 50, "two groups have", |bugs| bugs.incarnation_is_reused = true);
    fn catches_incarnation_used_before_durable: assert_bug_is_caught(0, 50, "before it is durable", |bugs| bugs.incarnation_is_not_durable = true);
    fn catches_join_without_confirmation: assert_bug_is_caught(0, 50, "without confirmation", |bugs| bugs.no_confirm = true);
    fn catches_merge_without_ranking: assert_bug_is_caught(2_712, 5_000, "merge into each other", |bugs| bugs.merge_without_ranking = true);
    fn catches_acknowledging_for_other_members: assert_bug_is_caught(0, 200, "left joint without", |bugs| bugs.acknowledge_for_others = true);
    fn catches_removal_without_member_reports: assert_bug_is_caught(407, 3_000, "though others reached it", |bugs| bugs.remove_without_reports = true);
    fn catches_incarnation_voided_before_durable: assert_bug_is_caught(868, 2_000, "still bound on disk", |bugs| bugs.void_at_once = true);
    fn catches_even_voter_count: assert_bug_is_caught(0, 50, "voters", |bugs| bugs.even_voters = true);
}
