//! Runs the simulation over many seeds, and each planted bug until a seed detects it.

use std::collections::BTreeSet;

use super::{PlantedBugs, World};
use crate::home::batching::BatchKind;
use crate::sim::{
    kernel::Counts,
    seeds::{assert_pass, assert_some_seed_fails, cases, planted, seeds},
};

/// Size of the fixed range of seeds.
const SEEDS: u64 = 2_000;

fn run(mut world: World) -> Counts {
    world.run_until(world.now + world.length());
    world.heal_and_check();
    let World { steps, oracle, tables, batches, reports, .. } = world;
    let batches_of = |kind| batches.get(&kind).copied().unwrap_or(0);
    let handovers = tables.values().flat_map(|table| table.groups().values());
    let fences = handovers.filter_map(|entry| entry.handover.as_ref()?.fenced_at);
    let rebuilds = tables.values().filter_map(|table| table.header.rebuild);
    let terms = tables.keys().map(|version| version.term).filter(|term| *term > 0);
    Counts::from([
        ("handovers", BTreeSet::from_iter(fences).len() as u64),
        ("rebuilds", BTreeSet::from_iter(rebuilds).len() as u64),
        ("takeovers", BTreeSet::from_iter(terms).len() as u64),
        ("runs with several networks", u64::from(oracle.counts_forks)),
        ("steps", steps),
        ("batches of entries", batches_of(BatchKind::Entries)),
        ("batches of probes", batches_of(BatchKind::Probes)),
        ("batches of installs", batches_of(BatchKind::Installs)),
        ("batches of releases", batches_of(BatchKind::Releases)),
        ("report batches", batches_of(BatchKind::Reports)),
        ("partial responses", reports.partial_responses),
        ("completed", oracle.completed),
        ("unknown", oracle.unknown),
        ("failed", oracle.failed),
        ("creates", oracle.creates),
        ("transfers", oracle.transfers),
        ("unseals", oracle.unseals),
        ("adoptions", oracle.adoptions),
        ("merges", oracle.merges),
        ("returned", oracle.returned),
        ("concurrent", oracle.concurrent),
        ("forks", oracle.forks),
        ("gave up", oracle.gave_up),
    ])
}

fn random(seed: u64) -> Counts {
    run(World::new(seed, PlantedBugs::default()))
}

fn forked(seed: u64) -> Counts {
    run(World::forked(seed, PlantedBugs::default()))
}

#[test]
fn batched_transfers_survive_a_cut_at_any_step() {
    let seeds = seeds(SEEDS / 2, 0, 1);
    let is_range = seeds.len() > 1;
    let counts = assert_pass(seeds, |seed| run(World::with_bursts(seed, PlantedBugs::default())));
    for (kind, count) in counts.iter().filter(|(kind, _)| is_range && kind.starts_with("batches")) {
        assert!(*count > 0, "there are no {kind}");
    }
}

#[test]
fn detects_swapped_responses() {
    let bugs = planted(|bugs: &mut PlantedBugs| bugs.faults.swaps_responses = true);
    assert_some_seed_fails(452, 2_000, &[""], |seed| run(World::with_bursts(seed, bugs)));
}

#[test]
fn batched_reports_are_executed_at_most_once() {
    let seeds = seeds(SEEDS / 2, 0, 1);
    let is_range = seeds.len() >= 100;
    let counts = assert_pass(seeds, |seed| run(World::with_reports(seed, PlantedBugs::default())));
    for kind in ["report batches", "partial responses"].into_iter().filter(|_| is_range) {
        assert!(counts[kind] > 0, "there are no {kind}");
    }
}

fn assert_detected_in_reports(likely: u64, plant: fn(&mut PlantedBugs)) {
    let run = |seed| run(World::with_reports(seed, planted(plant)));
    assert_some_seed_fails(likely, 1_000, &["executed twice", "executed and refused"], run);
}

cases! {
    fn detects_repeated_batch_of_reports: assert_detected_in_reports(0, |bugs| bugs.repeats_reports = true);
    fn detects_lost_rest_taken_as_undelivered: assert_detected_in_reports(0, |bugs| bugs.faults.lost_rest_means_undelivered = true);
}

cases! {
    /// Despite lost, late and duplicated messages, crashes, pauses and lost groups, an object has at most one home, is
    /// linearizable across its homes, and stays deleted.
    fn object_has_one_home_and_stays_linearizable: assert_pass(seeds(SEEDS, 0, 1), random);
    /// Several groups start standalone or in separate networks, with the same ids. One of two homes yields, and no value
    /// is silently lost.
    fn fork_resolves_to_one_home: assert_pass(seeds(SEEDS, 0, 1), forked);
    fn listed_group_that_founds_another_network_merges: assert_pass([2_924_175_822_536_139_496], random);
    fn late_floor_change_does_not_lead_back_into_absorbed_network: assert_pass([2_162_727_122_609_565_198], forked);
    fn network_absorbed_by_one_that_has_yielded_follows: assert_pass([3_005_747_609_531_591_188], random);
    fn transfer_waits_until_both_groups_are_listed: assert_pass([9_959_098_584_467_609_938, 8_587_331_275_945_787_698, 6_912_472_731_629_096_781], random);
    fn fork_resolution_seals_nothing_before_both_groups_are_listed: assert_pass([3_317_738_052_389_049_504], random);
    fn refuted_suspicion_stops_circulating_under_message_loss: assert_pass([4_355_147_458_589_484_896, 16_416_949_507_563_849_991], random);
    fn create_ends_between_groups_that_drain_into_each_other: assert_pass([16_642_450_430_543_062_816], random);
    fn copy_that_arrives_after_the_rebuild_is_not_adopted: assert_pass([16_255_254_798_349_760_356], random);
    fn unpublished_object_is_lost_with_the_group_that_sealed_it: assert_pass([2_699_022_739_540_835_201, 18_423_884_514_201_551_630, 823_968_937_071_491_392], random);
    fn unlisted_group_that_was_silent_before_the_founding_may_fork: assert!(random(14_983_169_424_278_581_212)["forks"] > 0);
}

/// Asserts that one of the first `within` seeds fails with this text, which names the violated property.
fn assert_detected(likely: u64, within: u64, text: &str, plant: fn(&mut PlantedBugs)) {
    assert_some_seed_fails(likely, within, &[text], |seed| run(World::new(seed, planted(plant))));
}

fn assert_detected_in_fork(text: &str, plant: fn(&mut PlantedBugs)) {
    assert_some_seed_fails(0, 100, &[text], |seed| run(World::forked(seed, planted(plant))));
}

cases! {
    fn detects_unresolved_fork: assert_detected_in_fork("has two homes", |bugs| bugs.faults.ignores_forks = true);
    fn detects_dropped_fork_loser: assert_detected_in_fork("silently lost", |bugs| bugs.faults.drops_fork_loser = true);
    fn detects_owner_by_reachability: assert_detected(0, 500, "", |bugs| bugs.network.owner_by_reachability = true);
    fn detects_ignored_importing_group: assert_detected(9, 500, "", |bugs| bugs.network.ignores_importing = true);
    fn detects_skipped_import: assert_detected(14, 500, "", |bugs| bugs.network.skips_import = true);
    fn detects_transfer_without_copy: assert_detected(0, 50, "no copy outside", |bugs| bugs.faults.installs_unpublished = true);
    fn detects_arrival_at_stale_epoch: assert_detected(0, 1_000, "", |bugs| bugs.takes_any_epoch = true);
    fn detects_abandoned_transfer: assert_detected(102, 500, "never finishes", |bugs| bugs.abandons_transfers = true);
    fn detects_transfer_without_seal: assert_detected(0, 50, "", |bugs| bugs.faults.transfers_unsealed = true);
    fn detects_arrival_without_claim: assert_detected(0, 200, "", |bugs| bugs.faults.arrives_unclaimed = true);
    fn detects_create_without_claim: assert_detected(0, 50, "", |bugs| bugs.faults.creates_unclaimed = true);
    fn detects_directory_storing_only_newest_claim: assert_detected(28, 1_000, "", |bugs| bugs.faults.newest_claim_only = true);
    fn detects_directory_granting_any_higher_claim: assert_detected(0, 50, "", |bugs| bugs.faults.grants_any_higher = true);
    fn detects_unpersisted_refusal: assert_detected(176, 1_000, "", |bugs| bugs.faults.refusal_not_persisted = true);
    fn detects_unseal_on_timeout: assert_detected(0, 1_000, "", |bugs| bugs.faults.timeout_unseals = true);
    fn detects_gc_without_floor: assert_detected(145, 3_000, "", |bugs| bugs.no_floor = true);
    fn detects_gc_of_unpublished_tombstone: assert_detected(103, 1_500, "", |bugs| bugs.drops_unpublished = true);
    fn detects_timeout_treated_as_absent: assert_detected(0, 400, "", |bugs| bugs.faults.timeout_means_absent = true);
    fn detects_adoption_of_unreachable_group: assert_detected(0, 50, "", |bugs| bugs.adopts_unreachable = true);
    fn detects_unadopted_orphan: assert_detected(0, 1_000, "no group has adopted", |bugs| bugs.leaves_orphans = true);
    fn detects_group_ending_before_drain: assert_detected(3, 300, "", |bugs| bugs.ends_early = true);
    fn detects_create_in_draining_group: assert_detected(216, 4_000, "", |bugs| bugs.creates_while_draining = true);
    fn detects_adoption_of_stale_copy: assert_detected(643, 4_000, "", |bugs| bugs.faults.adopts_any_copy = true);
    fn detects_blind_merge: assert_detected(841, 4_000, "overwrote a later delete", |bugs| bugs.faults.merges_blindly = true);
    fn detects_returning_value_overwriting_newer: assert_detected(26, 1_000, "returned from a lost group", |bugs| bugs.returns_win = true);
    fn detects_lost_group_serving_again: assert_detected(4, 1_000, "", |bugs| bugs.returns_serving = true);
}
