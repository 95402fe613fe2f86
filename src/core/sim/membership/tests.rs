//! Simulates the membership with many seeds. With all faults, each group has one history. When the faults stop, every node
//! gets a group.
//!
//! `cargo test` runs a fixed range of seeds. `NOMAD_SOAK=N` draws N new ones, `NOMAD_SEED` runs that one alone, and
//! `NOMAD_TRACE=1` prints every event.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::{
    S, Sim, config,
    copies::{VoterCopies, VoterMistakes},
};
use crate::group::membership::{MembershipConfig, MembershipFaults};
use rand::{Rng, TryRngCore, rngs::OsRng};

/// How many seeds the fixed range has, over all tests of it.
const SEEDS: u64 = 10_000;
/// How many of them have copies of disks too.
const COPY_SEEDS: usize = 400;
/// How long the network may need after the last fault. A forced change waits for the grace period twice.
const SETTLED_US: u64 = 300 * S;

/// One run: first with faults, then without. With copies, disks are put back and copied, and wall clocks leap.
fn run(seed: u64, faults: MembershipFaults, copies: Option<VoterMistakes>) -> Sim {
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
    sim.copies = copies.map(|mistakes| VoterCopies::new(seed, mistakes));
    sim.draw_network();
    for n in 0..count {
        let wait = sim.rng.random_range(0..S);
        sim.run_until(sim.now + wait);
        sim.start(n);
    }
    let fault_us = sim.rng.random_range(15 * S..45 * S);
    sim.inject_faults_until(sim.now + fault_us);
    sim.heal();
    sim.run_until_settled(SETTLED_US);
    sim
}

/// Runs a seed and says what went wrong.
fn outcome(seed: u64, faults: MembershipFaults) -> Result<Sim, String> {
    outcome_of(|| run(seed, faults, None))
}

fn outcome_with_copies(seed: u64, mistakes: VoterMistakes) -> Result<Sim, String> {
    outcome_of(|| run(seed, MembershipFaults::NONE, Some(mistakes)))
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
fn runs_clean(part: u64, parts: u64) {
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
fn one_truth_per_group_in_the_first_half_of_the_seeds() {
    runs_clean(0, 2);
}

#[test]
fn one_truth_per_group_in_the_second_half_of_the_seeds() {
    runs_clean(1, 2);
}

/// Goal: state of a voter that is used again after others have gone on from it is found out, and no group gets a second history.
/// Method: see `sim/membership/copies.rs`.
#[test]
fn no_copy_and_no_older_state_of_a_voter_breaks_an_invariant() {
    let mut seeds = seeds(0, 1);
    if std::env::var_os("NOMAD_SOAK").is_none() {
        seeds.truncate(COPY_SEEDS);
    }
    println!("{} seeds from NOMAD_SEED={:?} on", seeds.len(), seeds.first());
    let (mut steps, mut back, mut copied, mut refused) = (0, 0, 0, 0);
    for seed in seeds {
        match outcome_with_copies(seed, VoterMistakes::default()) {
            Ok(sim) => {
                let copies = sim.copies.as_ref().unwrap();
                steps += sim.steps;
                back += copies.rolled_back;
                copied += copies.copied;
                refused += copies.refused;
            }
            Err(why) => panic!("NOMAD_SEED={seed}: {why}"),
        }
    }
    println!("{steps} steps, {back} disks put back, {copied} copied, {refused} nodes refused");
}

/// The same with a mistake: within so many seeds a run fails, since a group has two histories, or loses what was committed.
fn a_voter_forgets(mistakes: VoterMistakes, within: u64) {
    let is_it = |why: &str| {
        ["two histories", "would be cut off", "two leaders"].iter().any(|by| why.contains(by))
    };
    let caught = (0..within).find_map(|seed| {
        let why = outcome_with_copies(seed, mistakes).err()?;
        println!("NOMAD_SEED={seed}: {why}");
        is_it(&why).then_some(seed)
    });
    assert!(caught.is_some(), "{mistakes:?} went unseen in {within} seeds");
}

#[test]
fn starts_of_voters_that_are_not_compared_are_caught() {
    let mistakes = VoterMistakes { starts_are_not_compared: true, ..VoterMistakes::default() };
    a_voter_forgets(mistakes, 2_000);
}

#[test]
fn a_voter_that_asks_nobody_is_caught() {
    a_voter_forgets(VoterMistakes { nobody_is_asked: true, ..VoterMistakes::default() }, 2_000);
}

/// A seed in which a member has told of a copy of another one, and is gone (rule 19).
const TOLD_OF_A_COPY: u64 = 10_084_360_016_871_457_250;

#[test]
fn a_word_without_an_end_is_caught() {
    let mistakes = VoterMistakes { words_have_no_end: true, ..VoterMistakes::default() };
    let why = outcome_with_copies(TOLD_OF_A_COPY, mistakes).err();
    assert!(why.is_some_and(|why| why.contains("not settled")), "it went unseen");
}

/// Goal: a change of the members ends within a bound, whatever a partition has left of the group. Method: a group of five with 60
/// objects is cut in two for so long, and healed. Two that have kept what they had finish the rescan; two that have given the
/// group up are forced out; and both pairs are members again in the end.
fn a_partition_ends(cut_us: u64) {
    for seed in 0..60 {
        let mut sim = Sim::new(seed, 5, config(MembershipFaults::NONE));
        sim.objects = 60;
        for n in 0..5 {
            sim.start(n);
        }
        sim.run_until_settled(60 * S);
        for two in [3, 4] {
            for other in [0, 1, 2] {
                sim.cut.insert((other, two));
            }
        }
        sim.network_changed();
        sim.run_until(sim.now + cut_us);
        sim.heal();
        sim.run_until_settled(60 * S);
        assert_eq!(sim.tables(), 1, "NOMAD_SEED={seed}: there is more than one group");
    }
}

#[test]
fn a_change_ends_when_the_removed_come_back_with_all_that_they_had() {
    a_partition_ends(19 * S);
}

#[test]
fn a_change_ends_when_the_removed_have_given_the_group_up() {
    a_partition_ends(30 * S);
}

#[test]
fn a_change_ends_while_the_removed_are_away() {
    a_partition_ends(90 * S);
}

/// How a super-peer is lost.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Lost {
    Killed,
    /// It stands still: connections to it are taken, and nothing comes.
    Stopped,
    Cut,
    /// It comes back at once, without its disk: as another node, which is started as a super-peer.
    Wiped,
}

/// Goal: who looks for a group while its super-peer is being replaced finds that group, and founds none beside it. Method: a group
/// of three loses its super-peer; two nodes start a moment later.
fn a_newcomer_finds_a_group_that_elects(lost: Lost) {
    for seed in 0..100 {
        // The lost one keeps its place for a while.
        let config = MembershipConfig { capacity: 6, ..config(MembershipFaults::NONE) };
        let mut sim = Sim::new(seed, 5, config);
        sim.nodes[0].permanent = lost == Lost::Wiped || seed % 2 == 0;
        for n in 0..3 {
            sim.start(n);
            sim.run_until(sim.now + 5 * S);
        }
        sim.run_until(sim.now + 10 * S);
        assert_eq!(sim.tables(), 1, "NOMAD_SEED={seed}: the three are no group");
        match lost {
            Lost::Killed => sim.crash(0),
            Lost::Stopped => sim.stop_for(0, 60 * S),
            Lost::Cut => {
                sim.cut = (1..5).map(|other| (0, other)).collect();
                sim.network_changed();
            }
            Lost::Wiped => {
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
        sim.run_until_settled(60 * S);
        assert_eq!(sim.tables(), 1, "NOMAD_SEED={seed}: there is more than one group");
    }
}

#[test]
fn a_newcomer_finds_the_group_of_a_killed_super_peer() {
    a_newcomer_finds_a_group_that_elects(Lost::Killed);
}

#[test]
fn a_newcomer_finds_the_group_of_a_super_peer_that_stands_still() {
    a_newcomer_finds_a_group_that_elects(Lost::Stopped);
}

#[test]
fn a_newcomer_finds_the_group_of_a_super_peer_that_is_cut_off() {
    a_newcomer_finds_a_group_that_elects(Lost::Cut);
}

#[test]
fn a_super_peer_that_lost_its_disk_finds_its_group() {
    a_newcomer_finds_a_group_that_elects(Lost::Wiped);
}

/// Goal: a node that is started as a super-peer founds no group beside one that a provisional one leads, even if a member has just refused
/// it because of a dedicated one. Method: it never reaches that one, which crashes at some moment around the refusal. `check_founding`
/// looks on.
#[test]
fn a_super_peer_that_was_refused_founds_no_group_once_the_other_one_is_replaced() {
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
fn groups_that_were_founded_apart_unite_soon() {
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
        assert!(name.is_some() && sim.tables() == 2, "NOMAD_SEED={seed}");
        sim.cut.clear();
        sim.network_changed();
        sim.run_until(sim.now + 4 * S);
        assert_eq!(sim.tables(), 1, "NOMAD_SEED={seed}: they stay side by side");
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
/// founded its own group beside it, though it knew the offer of the next super-peer. `TOLD_OF_A_COPY`: a member was kept out for good, and so
/// it was in 2166197394752933580: who had told of its copy had forgotten that, since the member had once been in the group before.
/// 6623107545214934067: the super-peer looked for a member where the original of it had been. 57286845932990522: a group got two
/// histories, since a node that had left it had forgotten how far its members were; in 11632398379115668366 the group had
/// forgotten that of one who had left. 10345376373833485457 was a mistake of the
/// simulation: it expected the copy of a removed node to stay away from the group, and not the node.
#[test]
fn seeds_that_have_found_mistakes_run_clean() {
    for seed in [1821, 2557, 10_359_302_563_005_418_271, 10_732_582_794_330_640_865] {
        if let Err(why) = outcome(seed, MembershipFaults::NONE) {
            panic!("NOMAD_SEED={seed}: {why}");
        }
    }
    for seed in [
        15_649_834_187_862_745_867,
        TOLD_OF_A_COPY,
        2_166_197_394_752_933_580,
        6_623_107_545_214_934_067,
        57_286_845_932_990_522,
        11_632_398_379_115_668_366,
        10_345_376_373_833_485_457,
    ] {
        if let Err(why) = outcome_with_copies(seed, VoterMistakes::default()) {
            panic!("NOMAD_SEED={seed}: {why}");
        }
    }
}

/// Goal: the invariants find a mistake. Method: the same runs with one bug switched on. Within so many seeds a run must fail,
/// and by the invariant that the bug breaks.
fn is_caught(faults: MembershipFaults, within: u64, by: &str) {
    let caught = (0..within).find_map(|seed| {
        let why = outcome(seed, faults).err()?;
        println!("NOMAD_SEED={seed}: {why}");
        why.contains(by).then_some(seed)
    });
    assert!(caught.is_some(), "{faults:?} went unseen in {within} seeds");
}

#[test]
fn a_claim_that_is_kept_for_the_next_group_is_caught() {
    is_caught(
        MembershipFaults { claim_is_kept: true, ..MembershipFaults::NONE },
        50,
        "two groups have",
    );
}

#[test]
fn a_claim_that_is_used_before_it_is_durable_is_caught() {
    let faults = MembershipFaults { claim_is_not_durable: true, ..MembershipFaults::NONE };
    is_caught(faults, 50, "before it is durable");
}

#[test]
fn a_newcomer_that_is_not_asked_back_is_caught() {
    is_caught(
        MembershipFaults { no_confirm: true, ..MembershipFaults::NONE },
        50,
        "was not asked back",
    );
}

#[test]
fn groups_that_unite_in_any_order_are_caught() {
    let faults = MembershipFaults { unite_without_order: true, ..MembershipFaults::NONE };
    is_caught(faults, 5_000, "go to each other");
}

#[test]
fn acknowledgements_on_behalf_of_others_are_caught() {
    let faults = MembershipFaults { acknowledge_for_others: true, ..MembershipFaults::NONE };
    is_caught(faults, 200, "settled without");
}

#[test]
fn a_removal_on_the_super_peers_word_alone_is_caught() {
    let faults = MembershipFaults { remove_on_own_word: true, ..MembershipFaults::NONE };
    is_caught(faults, 3_000, "though others reached it");
}

#[test]
fn a_claim_that_is_said_to_be_void_too_early_is_caught() {
    let faults = MembershipFaults { void_at_once: true, ..MembershipFaults::NONE };
    is_caught(faults, 2_000, "on the disk it is not");
}

#[test]
fn an_even_number_of_voters_is_caught() {
    is_caught(MembershipFaults { even_voters: true, ..MembershipFaults::NONE }, 50, "voters");
}
