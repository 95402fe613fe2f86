//! Simulates the membership with many seeds. With all faults, each group has one history. When the faults stop, every node
//! gets a group.
//!
//! `cargo test` runs a fixed range of seeds. `NOMAD_SOAK=N` draws N new ones, `NOMAD_SEED` runs that one alone, and
//! `NOMAD_TRACE=1` prints every event.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::{
    S, Sim,
    clones::{VoterBugs, VoterClones},
    config,
};
use crate::membership::{MembershipConfig, MembershipFaults};
use rand::{Rng, TryRngCore, rngs::OsRng};

/// How many seeds the fixed range has, over all tests of it.
const SEEDS: u64 = 10_000;
/// How many of them have copies of disks too.
const CLONE_SEEDS: usize = 400;
/// How long the network may need after the last fault. A forced change waits for the grace period twice.
const CONVERGENCE_US: u64 = 300 * S;

/// One run: first with faults, then without. With copies, disks are put back and copied, and wall clocks leap.
fn run(seed: u64, faults: MembershipFaults, clones: Option<VoterBugs>) -> Sim {
    let mut config = config(faults);
    let mut draw = Sim::new(seed, 1, config.clone());
    let count = [3, 3, 3, 4, 4, 5, 6, 8][draw.rng.random_range(0..8)];
    let count = if draw.rng.random_bool(0.02) { 12 } else { count };
    config.capacity = draw.rng.random_range(2..=6);
    config.voronoi_grouping = draw.rng.random_bool(0.3);
    config.voters = [5, 5, 5, 3, 1][draw.rng.random_range(0..5)];
    config.has_sources = !draw.rng.random_bool(0.05);
    let mut sim = Sim::new(seed, count, config);
    // Half of the runs have objects, whose quorums a change needs.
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
    sim
}

/// Runs a seed and says what went wrong.
fn outcome(seed: u64, faults: MembershipFaults) -> Result<Sim, String> {
    outcome_of(|| run(seed, faults, None))
}

fn outcome_with_clones(seed: u64, bugs: VoterBugs) -> Result<Sim, String> {
    outcome_of(|| run(seed, MembershipFaults::NONE, Some(bugs)))
}

/// Runs a schedule and says what went wrong.
pub(super) fn outcome_of(run: impl FnOnce() -> Sim) -> Result<Sim, String> {
    catch_unwind(AssertUnwindSafe(run)).map_err(|why| {
        let text = why.downcast_ref::<String>().cloned();
        text.or_else(|| why.downcast_ref::<&str>().map(|text| (*text).to_owned()))
            .unwrap_or_else(|| "it panicked".to_owned())
    })
}

/// The seeds of one part of the range. The parts are separate tests, so that they run in parallel.
fn seeds(part: u64, parts: u64) -> Vec<u64> {
    let number = |name: &str| {
        std::env::var(name).ok().map(|text| {
            text.parse::<u64>().unwrap_or_else(|_| panic!("{name}={text} is no unsigned number"))
        })
    };
    if let Some(seed) = number("NOMAD_SEED") {
        return if part == 0 { vec![seed] } else { Vec::new() };
    }
    match number("NOMAD_SOAK") {
        Some(count) => (0..count / parts).map(|_| OsRng.try_next_u64().unwrap()).collect(),
        None => (part * SEEDS / parts..(part + 1) * SEEDS / parts).collect(),
    }
}

/// Goal: no combination of joins, leaves, crashes, restarts, new addresses, cut links, lost, doubled and late messages and clock
/// jumps breaks an invariant, and afterwards the network settles. Method: see `sim/membership/mod.rs`.
fn assert_seeds_pass(part: u64, parts: u64) {
    let seeds = seeds(part, parts);
    let (mut steps, mut forced) = (0, 0);
    println!("{} seeds from NOMAD_SEED={:?} on", seeds.len(), seeds.first());
    for seed in seeds {
        match outcome(seed, MembershipFaults::NONE) {
            Ok(sim) => (steps, forced) = (steps + sim.steps, forced + sim.oracle.forced),
            Err(why) => panic!("NOMAD_SEED={seed}: {why}"),
        }
    }
    println!("{steps} steps, {forced} forced changes");
}

#[test]
fn invariants_hold_for_first_half_of_seeds() {
    assert_seeds_pass(0, 2);
}

#[test]
fn invariants_hold_for_second_half_of_seeds() {
    assert_seeds_pass(1, 2);
}

/// Goal: state of a voter that is used again after others have gone on from it is found out, and no group gets a second history.
/// Method: see `sim/membership/clones.rs`.
#[test]
fn invariants_hold_with_cloned_and_rolled_back_voters() {
    let mut seeds = seeds(0, 1);
    if std::env::var_os("NOMAD_SOAK").is_none() {
        seeds.truncate(CLONE_SEEDS);
    }
    println!("{} seeds from NOMAD_SEED={:?} on", seeds.len(), seeds.first());
    let (mut steps, mut back, mut copied, mut refused) = (0, 0, 0, 0);
    for seed in seeds {
        match outcome_with_clones(seed, VoterBugs::default()) {
            Ok(sim) => {
                let clones = sim.clones.as_ref().unwrap();
                steps += sim.steps;
                back += clones.rolled_back;
                copied += clones.cloned;
                refused += clones.refused;
            }
            Err(why) => panic!("NOMAD_SEED={seed}: {why}"),
        }
    }
    println!("{steps} steps, {back} disks put back, {copied} copied, {refused} nodes refused");
}

/// The same with a mistake: within so many seeds a run fails, since a group has two histories, or loses what was committed.
fn assert_voter_bug_is_caught(bugs: VoterBugs, within: u64) {
    let is_match = |why: &str| {
        ["two histories", "would be cut off", "two leaders"].iter().any(|by| why.contains(by))
    };
    let caught = (0..within).find_map(|seed| {
        let why = outcome_with_clones(seed, bugs).err()?;
        println!("NOMAD_SEED={seed}: {why}");
        is_match(&why).then_some(seed)
    });
    assert!(caught.is_some(), "{bugs:?} went unseen in {within} seeds");
}

#[test]
fn catches_skipped_boot_comparison() {
    let bugs = VoterBugs { boots_are_not_compared: true, ..VoterBugs::default() };
    assert_voter_bug_is_caught(bugs, 2_000);
}

#[test]
fn catches_voting_without_boot_acknowledgements() {
    assert_voter_bug_is_caught(VoterBugs { acks_are_skipped: true, ..VoterBugs::default() }, 2_000);
}

/// A seed in which a member has told of a copy of another one, and is gone (rule 19).
const CLONE_REPORT_SEED: u64 = 10_084_360_016_871_457_250;

#[test]
fn catches_boot_reports_that_never_expire() {
    let bugs = VoterBugs { reports_never_expire: true, ..VoterBugs::default() };
    let why = outcome_with_clones(CLONE_REPORT_SEED, bugs).err();
    assert!(why.is_some_and(|why| why.contains("not settled")), "it went unseen");
}

/// Goal: a change of the members ends within a bound, whatever a partition has left of the group. Method: a group of five with 60
/// objects is cut in two for so long, and healed. Two that have kept what they had finish the rescan; two that have given the
/// group up are forced out; and both pairs are members again in the end.
fn assert_partition_heals(cut_us: u64) {
    for seed in 0..60 {
        let mut sim = Sim::new(seed, 5, config(MembershipFaults::NONE));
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

#[test]
fn change_ends_when_removed_members_return_intact() {
    assert_partition_heals(19 * S);
}

#[test]
fn change_ends_when_removed_members_gave_up() {
    assert_partition_heals(30 * S);
}

#[test]
fn change_ends_while_removed_members_are_partitioned() {
    assert_partition_heals(90 * S);
}

/// How a super-peer is lost.
#[derive(Debug, Clone, Copy, PartialEq)]
enum LeaderFailure {
    Killed,
    /// It stands still: connections to it are taken, and nothing comes.
    Paused,
    Cut,
    /// It comes back at once, without its disk: as another node, which is started as a super-peer.
    Wiped,
}

/// Goal: who looks for a group while its super-peer is being replaced finds that group, and founds none beside it. Method: a group
/// of three loses its super-peer; two nodes start a moment later.
fn assert_newcomer_joins_during_election(failure: LeaderFailure) {
    for seed in 0..100 {
        // The lost one keeps its place for a while.
        let config = MembershipConfig { capacity: 6, ..config(MembershipFaults::NONE) };
        let mut sim = Sim::new(seed, 5, config);
        sim.nodes[0].permanent = failure == LeaderFailure::Wiped || seed % 2 == 0;
        for n in 0..3 {
            sim.start(n);
            sim.run_until(sim.now + 5 * S);
        }
        sim.run_until(sim.now + 10 * S);
        assert_eq!(sim.group_count(), 1, "NOMAD_SEED={seed}: the three are no group");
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

#[test]
fn newcomer_joins_group_of_killed_leader() {
    assert_newcomer_joins_during_election(LeaderFailure::Killed);
}

#[test]
fn newcomer_joins_group_of_paused_leader() {
    assert_newcomer_joins_during_election(LeaderFailure::Paused);
}

#[test]
fn newcomer_joins_group_of_partitioned_leader() {
    assert_newcomer_joins_during_election(LeaderFailure::Cut);
}

#[test]
fn wiped_super_peer_rejoins_its_group() {
    assert_newcomer_joins_during_election(LeaderFailure::Wiped);
}

/// Goal: a node that is started as a super-peer founds no group beside one that a provisional one leads, even if a member has just refused
/// it because of a dedicated one. Method: it never reaches that one, which crashes at some moment around the refusal. `check_founding`
/// looks on.
#[test]
fn refused_super_peer_founds_no_group_after_leader_change() {
    for seed in 0..100 {
        let mut sim = Sim::new(seed, 4, config(MembershipFaults::NONE));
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

/// Goal: provisional groups side by side become one as soon as they hear of each other. Method: two nodes start apart, and each
/// founds a group; a third one joins one of them. Then the cut is healed. A group of two stays, else the older one.
#[test]
fn separately_founded_groups_merge_quickly() {
    for seed in 0..100 {
        let mut sim = Sim::new(seed, 3, config(MembershipFaults::NONE));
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
        assert_eq!(sim.group_count(), 1, "NOMAD_SEED={seed}: they stay side by side");
        assert_eq!(sim.group_of(1 - stays), name, "NOMAD_SEED={seed}: the wrong one went");
    }
}

/// Seeds that have found mistakes, which are tested for by themselves too: 2557, a voter that missed a removal counted a
/// newcomer's vote as the old member's (`consensus::test_claims`); 10359302563005418271, one lost proposal left a group
/// neither open nor dissolved (`core::membership::test_groups`). And 1821: a member that had been away said that its group was full,
/// which it no longer was, and the newcomer founded its own. 10732582794330640865 was a mistake of the simulation: a late word of what a
/// member had given away replaced a newer one for good, so that its group never ended.
///
/// With copies, 15649834187862745867: a group had refused a super-peer because of its own one, which was lost then; the refused one
/// founded its own group beside it, though it knew the offer of the next super-peer. `CLONE_REPORT_SEED`: a member was kept out for good, and so
/// it was in 2166197394752933580: who had told of its copy had forgotten that, since the member had once been in the group before.
/// 6623107545214934067: the super-peer looked for a member where the original of it had been. 57286845932990522: a group got two
/// histories, since a node that had left it had forgotten how far its members were; in 11632398379115668366 the group had
/// forgotten that of one who had left. 10345376373833485457 was a mistake of the
/// simulation: it expected the copy of a removed node to stay away from the group, and not the node.
#[test]
fn regression_seeds_pass() {
    for seed in [1821, 2557, 10_359_302_563_005_418_271, 10_732_582_794_330_640_865] {
        if let Err(why) = outcome(seed, MembershipFaults::NONE) {
            panic!("NOMAD_SEED={seed}: {why}");
        }
    }
    for seed in [
        15_649_834_187_862_745_867,
        CLONE_REPORT_SEED,
        2_166_197_394_752_933_580,
        6_623_107_545_214_934_067,
        57_286_845_932_990_522,
        11_632_398_379_115_668_366,
        10_345_376_373_833_485_457,
    ] {
        if let Err(why) = outcome_with_clones(seed, VoterBugs::default()) {
            panic!("NOMAD_SEED={seed}: {why}");
        }
    }
}

/// Goal: the invariants find a mistake. Method: the same runs with one bug switched on. Within so many seeds a run must fail,
/// and by the invariant that the bug breaks.
fn assert_bug_is_caught(faults: MembershipFaults, within: u64, by: &str) {
    let caught = (0..within).find_map(|seed| {
        let why = outcome(seed, faults).err()?;
        println!("NOMAD_SEED={seed}: {why}");
        why.contains(by).then_some(seed)
    });
    assert!(caught.is_some(), "{faults:?} went unseen in {within} seeds");
}

#[test]
fn catches_incarnation_reuse_across_groups() {
    assert_bug_is_caught(
        MembershipFaults { incarnation_is_reused: true, ..MembershipFaults::NONE },
        50,
        "two groups have",
    );
}

#[test]
fn catches_incarnation_used_before_durable() {
    let faults = MembershipFaults { incarnation_is_not_durable: true, ..MembershipFaults::NONE };
    assert_bug_is_caught(faults, 50, "before it is durable");
}

#[test]
fn catches_join_without_confirmation() {
    assert_bug_is_caught(
        MembershipFaults { no_confirm: true, ..MembershipFaults::NONE },
        50,
        "was not asked back",
    );
}

#[test]
fn catches_merge_without_ranking() {
    let faults = MembershipFaults { merge_without_ranking: true, ..MembershipFaults::NONE };
    assert_bug_is_caught(faults, 5_000, "go to each other");
}

#[test]
fn catches_acknowledging_for_other_members() {
    let faults = MembershipFaults { acknowledge_for_others: true, ..MembershipFaults::NONE };
    assert_bug_is_caught(faults, 200, "settled without");
}

#[test]
fn catches_removal_without_member_reports() {
    let faults = MembershipFaults { remove_without_reports: true, ..MembershipFaults::NONE };
    assert_bug_is_caught(faults, 3_000, "though others reached it");
}

#[test]
fn catches_incarnation_voided_before_durable() {
    let faults = MembershipFaults { void_at_once: true, ..MembershipFaults::NONE };
    assert_bug_is_caught(faults, 2_000, "on the disk it is not");
}

#[test]
fn catches_even_voter_count() {
    assert_bug_is_caught(
        MembershipFaults { even_voters: true, ..MembershipFaults::NONE },
        50,
        "voters",
    );
}
