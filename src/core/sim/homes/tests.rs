//! Runs the simulation over many seeds, and each planted bug until a seed detects it.
//!
//! `cargo test` runs a fixed range of seeds. `NOMAD_SOAK=N` draws N random ones; `NOMAD_SEED` runs
//! a single one.

use std::{
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
};

use rand::{TryRngCore, rngs::OsRng};

use super::{PlantedBugs, World};
use crate::sim::seed_count;
use crate::{home::HomeFaults, network::NetworkFaults};

/// Size of the fixed range of seeds.
const SEEDS: u64 = 4_000;

/// Builds the world for a seed.
type WorldFactory = fn(u64, PlantedBugs) -> World;

fn run((begin, seed): (WorldFactory, u64), bugs: PlantedBugs) -> World {
    let mut world = begin(seed, bugs);
    let end = world.now + world.length();
    world.run_until(end);
    world.heal_and_check();
    world
}

fn outcome(world: (WorldFactory, u64), bugs: PlantedBugs) -> Result<World, String> {
    catch_unwind(AssertUnwindSafe(|| run(world, bugs))).map_err(|why| {
        let text = why.downcast_ref::<String>().cloned();
        text.or_else(|| why.downcast_ref::<&str>().map(|text| (*text).to_owned()))
            .unwrap_or_else(|| "it panicked".to_owned())
    })
}

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

fn seeds() -> Vec<u64> {
    match (env_number("NOMAD_SEED"), env_number("NOMAD_SOAK")) {
        (Some(seed), _) => vec![seed],
        (None, Some(count)) => (0..count).map(|_| OsRng.try_next_u64().unwrap()).collect(),
        (None, None) => (0..seed_count(SEEDS)).collect(),
    }
}

/// Goal: despite lost, late and duplicated messages, crashes, pauses and lost groups, an object has
/// at most one home, is linearizable across its homes, and stays deleted.
#[test]
fn object_has_one_home_and_stays_linearizable() {
    let seeds = seeds();
    println!("{} seeds from NOMAD_SEED={:?} on", seeds.len(), seeds.first());
    let (mut sums, mut broken) = ([0; 16], Vec::new());
    for seed in seeds {
        match outcome((World::new, seed), PlantedBugs::default()) {
            Ok(World { steps, oracle, tables, .. }) => {
                let handovers = tables.values().flat_map(|table| table.groups().values());
                let fences = handovers.filter_map(|entry| entry.handover.as_ref()?.fenced_at);
                let rebuilds = tables.values().filter_map(|table| table.header.rebuild);
                let terms = tables.keys().map(|version| version.term).filter(|term| *term > 0);
                let of_run = [
                    BTreeSet::from_iter(fences).len() as u64,
                    BTreeSet::from_iter(rebuilds).len() as u64,
                    BTreeSet::from_iter(terms).len() as u64,
                    u64::from(oracle.counts_forks),
                    steps,
                    oracle.completed,
                    oracle.unknown,
                    oracle.failed,
                    oracle.creates,
                    oracle.transfers,
                    oracle.unseals,
                    oracle.adoptions,
                    oracle.merges,
                    oracle.returned,
                    oracle.concurrent,
                    oracle.gave_up,
                ];
                sums.iter_mut().zip(of_run).for_each(|(sum, more)| *sum += more);
            }
            Err(why) => broken.push(format!("NOMAD_SEED={seed}: {why}")),
        }
        if broken.len() == 5 {
            break;
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
    let [
        handovers,
        rebuilds,
        takeovers,
        with_forks,
        steps,
        completed,
        unknown,
        failed,
        creates,
        transfers,
        unseals,
        adoptions,
        merges,
        returned,
        concurrent,
        gave_up,
    ] = sums;
    println!(
        "{steps} steps, {completed} operations completed, {unknown} unknown, {failed} failed, \
         {creates} creates, {transfers} transfers, {unseals} unseals, {adoptions} adoptions, \
         {merges} merges, {returned} returned values, {concurrent} conflict losers, \
         {gave_up} searches abandoned, {handovers} handovers, {rebuilds} rebuilds, \
         {takeovers} takeovers, {with_forks} runs with more than one network"
    );
}

/// Goal: one of two homes yields, and no value is silently lost. Method: several groups start
/// standalone or in separate networks, with the same ids; then all faults heal.
#[test]
fn fork_resolves_to_one_home() {
    let (seeds, mut forks, mut broken) = (seeds(), 0, Vec::new());
    println!("{} seeds from NOMAD_SEED={:?} on", seeds.len(), seeds.first());
    for seed in seeds {
        match outcome((World::forked, seed), PlantedBugs::default()) {
            Ok(world) => forks += world.oracle.forks,
            Err(why) => broken.push(format!("NOMAD_SEED={seed}: {why}")),
        }
        if broken.len() == 5 {
            break;
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
    println!("{forks} forks resolved");
}

#[test]
fn listed_group_that_founds_another_network_merges() {
    run((World::new, 2_924_175_822_536_139_496), M);
}

#[test]
fn late_floor_change_does_not_lead_back_into_absorbed_network() {
    run((World::forked, 2_162_727_122_609_565_198), M);
}

#[test]
fn network_absorbed_by_one_that_has_yielded_follows() {
    run((World::new, 3_005_747_609_531_591_188), M);
}

#[test]
fn transfer_waits_until_both_groups_are_listed() {
    for seed in [9_959_098_584_467_609_938, 8_587_331_275_945_787_698, 6_912_472_731_629_096_781] {
        run((World::new, seed), M);
    }
}

#[test]
fn fork_resolution_seals_nothing_before_both_groups_are_listed() {
    run((World::new, 3_317_738_052_389_049_504), M);
}

#[test]
fn refuted_suspicion_stops_circulating_under_message_loss() {
    for seed in [4_355_147_458_589_484_896, 16_416_949_507_563_849_991] {
        run((World::new, seed), M);
    }
}

#[test]
fn create_ends_between_groups_that_drain_into_each_other() {
    run((World::new, 16_642_450_430_543_062_816), M);
}

#[test]
fn copy_that_arrives_after_the_rebuild_is_not_adopted() {
    run((World::new, 16_255_254_798_349_760_356), M);
}

#[test]
fn unpublished_object_is_lost_with_the_group_that_sealed_it() {
    for seed in [2_699_022_739_540_835_201, 18_423_884_514_201_551_630, 823_968_937_071_491_392] {
        run((World::new, seed), M);
    }
}

#[test]
fn unlisted_group_that_was_silent_before_the_founding_may_fork() {
    assert!(run((World::new, 14_983_169_424_278_581_212), M).oracle.forks > 0);
}

#[test]
fn detects_unresolved_fork() {
    let faults = HomeFaults { ignores_forks: true, ..F };
    assert_detected_in(World::forked, PlantedBugs { faults, ..M }, 100, "has two homes");
}

#[test]
fn detects_dropped_fork_loser() {
    let faults = HomeFaults { drops_fork_loser: true, ..F };
    assert_detected_in(World::forked, PlantedBugs { faults, ..M }, 100, "silently lost");
}

/// Goal: the checks detect a planted bug. Method: the same runs with one bug enabled. A run within
/// the first `within` seeds must fail with a message that contains `by`, the violated property.
fn assert_detected(bugs: PlantedBugs, within: u64, by: &str) {
    assert_detected_in(World::new, bugs, within, by);
}

fn assert_detected_in(begin: WorldFactory, bugs: PlantedBugs, within: u64, by: &str) {
    let within = env_number("NOMAD_WITHIN").unwrap_or(within);
    let seeds = env_number("NOMAD_SEED").map_or(0..within, |seed| seed..seed + 1);
    let caught = seeds.into_iter().find_map(|seed| {
        let why = outcome((begin, seed), bugs).err()?;
        println!("NOMAD_SEED={seed}: {}", why.lines().next().unwrap_or_default());
        why.contains(by).then_some(seed)
    });
    assert!(caught.is_some(), "{bugs:?} was not detected in {within} seeds");
}

fn faults(faults: HomeFaults) -> PlantedBugs {
    PlantedBugs { faults, ..M }
}

macro_rules! bugs {
    ($(fn $name:ident: $bugs:expr, $within:expr, $by:expr;)*) => {$(
        #[test]
        fn $name() {
            assert_detected($bugs, $within, $by);
        }
    )*};
}

const F: HomeFaults = HomeFaults::NONE;
const M: PlantedBugs = PlantedBugs::NONE;
const N: NetworkFaults = NetworkFaults::NONE;

bugs! {
    fn detects_owner_by_reachability: PlantedBugs { network: NetworkFaults { owner_by_reachability: true, ..N }, ..M }, 500, "";
    fn detects_ignored_importing_group: PlantedBugs { network: NetworkFaults { ignores_importing: true, ..N }, ..M }, 500, "";
    fn detects_skipped_import: PlantedBugs { network: NetworkFaults { skips_import: true, ..N }, ..M }, 500, "";
    fn detects_transfer_without_copy: faults(HomeFaults { installs_unpublished: true, ..F }), 50, "no copy outside";
    fn detects_arrival_at_stale_epoch: PlantedBugs { takes_any_epoch: true, ..M }, 1_000, "";
    fn detects_abandoned_transfer: PlantedBugs { abandons_transfers: true, ..M }, 500, "never finishes";
    fn detects_transfer_without_seal: faults(HomeFaults { transfers_unsealed: true, ..F }), 50, "";
    fn detects_arrival_without_claim: faults(HomeFaults { arrives_unclaimed: true, ..F }), 200, "";
    fn detects_create_without_claim: faults(HomeFaults { creates_unclaimed: true, ..F }), 50, "";
    fn detects_directory_storing_only_newest_claim: faults(HomeFaults { newest_claim_only: true, ..F }), 1_000, "";
    fn detects_directory_granting_any_higher_claim: faults(HomeFaults { grants_any_higher: true, ..F }), 50, "";
    fn detects_unpersisted_refusal: faults(HomeFaults { refusal_not_persisted: true, ..F }), 1_000, "";
    fn detects_unseal_on_timeout: faults(HomeFaults { timeout_unseals: true, ..F }), 1_000, "";
    fn detects_gc_without_floor: PlantedBugs { no_floor: true, ..M }, 3_000, "";
    fn detects_gc_of_unpublished_tombstone: PlantedBugs { drops_unpublished: true, ..M }, 1_500, "";
    fn detects_timeout_treated_as_absent: faults(HomeFaults { timeout_means_absent: true, ..F }), 400, "";
    fn detects_adoption_of_unreachable_group: PlantedBugs { adopts_unreachable: true, ..M }, 50, "";
    fn detects_unadopted_orphan: PlantedBugs { leaves_orphans: true, ..M }, 1_000, "no group has adopted";
    fn detects_group_ending_before_drain: PlantedBugs { ends_early: true, ..M }, 300, "";
    fn detects_create_in_draining_group: PlantedBugs { creates_while_draining: true, ..M }, 4_000, "";
    fn detects_adoption_of_stale_copy: faults(HomeFaults { adopts_any_copy: true, ..F }), 4_000, "";
    fn detects_blind_merge: faults(HomeFaults { merges_blindly: true, ..F }), 500, "";
    fn detects_returning_value_overwriting_newer: PlantedBugs { returns_win: true, ..M }, 1_000, "returned from a lost group";
    fn detects_lost_group_serving_again: PlantedBugs { returns_serving: true, ..M }, 1_000, "";
}
