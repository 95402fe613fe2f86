//! Runs the register simulation with many seeds. Under all faults, safe operations are linearizable
//! per object, the newest fast write is not lost, and no deleted object comes back. Once the faults
//! stop, all requests finish.
//!
//! `cargo test` runs a fixed range of seeds. `NOMAD_SOAK=N` draws N new ones, `NOMAD_SEED` runs a
//! single seed, and `NOMAD_TRACE=1` prints every event.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::{FIRST_COMBINED_SEED, PlantedBugs, World, clones::BootBugs};
use crate::register::RegisterFaults;
use crate::sim::{number, seed_count, seeds};

/// Size of the fixed seed range, over all tests that share it.
const SEEDS: u64 = 20_000;
/// Maximum number of failing seeds reported at once.
const BROKEN_MAX: usize = 5;
/// Number of seeds also run with rollbacks and clones.
const CLONE_SEEDS: u64 = 1_000;
/// Number of seeds also run with transfers.
const TRANSFER_SEEDS: u64 = 1_000;
/// Number of seeds also run with moves.
const MOVE_SEEDS: u64 = 1_000;
/// Number of seeds also run with abandoned joins.
const ABANDON_SEEDS: u64 = 1_000;

/// Number of seeds with combined rounds, in each variant.
const COMBINED_SEEDS: u64 = 500;

/// Runs one seed: first with faults, then without.
fn run(seed: u64, bugs: PlantedBugs) -> World {
    let mut world = World::new(seed, bugs);
    world.inject_faults();
    world.heal_and_check();
    world
}

/// Like `run`, with rollbacks and clones.
fn run_with_clones(seed: u64, bugs: PlantedBugs) -> World {
    let mut world = World::with_clones(seed, bugs);
    world.inject_faults();
    world.heal_and_check();
    world
}

/// Like `run`, with transfers to another group and back.
fn run_with_transfers(seed: u64, bugs: PlantedBugs) -> World {
    let mut world = World::with_transfers(seed, bugs);
    world.inject_faults();
    world.heal_and_check();
    world
}

/// Like `run`, with moves.
fn run_with_moves(seed: u64, bugs: PlantedBugs) -> World {
    let mut world = World::with_moves(seed, bugs);
    world.inject_faults();
    world.heal_and_check();
    world
}

/// Runs a seed in the variant that the bugs need, and returns any failure message.
fn outcome(seed: u64, bugs: PlantedBugs) -> Result<World, String> {
    let run = match bugs {
        _ if bugs.needs_clones() => run_with_clones,
        _ if bugs.needs_transfers() => run_with_transfers,
        _ if bugs.needs_moves() => run_with_moves,
        _ => run,
    };
    try_run(run, seed, bugs)
}

fn try_run(
    run: fn(u64, PlantedBugs) -> World,
    seed: u64,
    bugs: PlantedBugs,
) -> Result<World, String> {
    catch_unwind(AssertUnwindSafe(|| run(seed, bugs))).map_err(|why| {
        let text = why.downcast_ref::<String>().cloned();
        text.or_else(|| why.downcast_ref::<&str>().map(|text| (*text).to_owned()))
            .unwrap_or_else(|| "it panicked".to_owned())
    })
}

/// Goal: no combination of crashes, lost, duplicated and delayed messages, partitions, clock jumps,
/// lost disks and membership changes breaks a guarantee. Method: see `sim/registers/mod.rs`.
fn assert_seeds_pass(part: u64, parts: u64) {
    let seeds = seeds(SEEDS, part, parts);
    println!("{} seeds from NOMAD_SEED={:?} on", seeds.len(), seeds.first());
    let mut sums = [0; 13];
    let mut broken = Vec::new();
    for seed in seeds {
        if broken.len() == BROKEN_MAX {
            break;
        }
        match outcome(seed, PlantedBugs::default()) {
            Ok(world) => {
                let oracle = &world.oracle;
                let of_run = [
                    world.steps,
                    oracle.messages,
                    oracle.responses,
                    oracle.unknown,
                    oracle.changes,
                    oracle.forced,
                    oracle.crashes,
                    oracle.wipes,
                    oracle.drops,
                    oracle.gave_up,
                    oracle.declined,
                    oracle.changed_bytes,
                    oracle.damaged,
                ];
                sums.iter_mut().zip(of_run).for_each(|(sum, more)| *sum += more);
            }
            Err(why) => broken.push(format!("NOMAD_SEED={seed}: {why}")),
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
    let [
        steps,
        messages,
        responses,
        unknown,
        changes,
        forced,
        crashes,
        wipes,
        drops,
        gave_up,
        declined,
        changed,
        damaged,
    ] = sums;
    println!(
        "{steps} steps, {messages} messages, {responses} responses, {unknown} unknown, {declined} \
         declined, {changes} configurations, {forced} forced, {crashes} crashes, {wipes} disks lost, \
         {changed} values corrupted in transit, {damaged} registers corrupted, {drops} tombstones \
         purged, {gave_up} searches given up"
    );
}

/// Goal: a joiner may be dropped although it holds a lease (rule 14).
#[test]
fn abandoned_joins_preserve_linearizability() {
    let run = |seed, bugs| {
        let mut world = World::new(seed, bugs);
        world.plan.abandons_joins = true;
        world.inject_faults();
        world.heal_and_check();
        world
    };
    let mut abandoned = 0;
    for seed in seeds(ABANDON_SEEDS, 0, 1) {
        let seed = if seed % 2 == 0 { seed } else { seed | FIRST_COMBINED_SEED };
        match try_run(run, seed, PlantedBugs::default()) {
            Ok(world) => abandoned += world.oracle.abandoned_joins,
            Err(why) => panic!("NOMAD_SEED={seed}: {why}"),
        }
    }
    println!("{abandoned} abandoned joins");
    assert!(abandoned > 0 || number("NOMAD_SEED").is_some());
}

/// Goal: the guarantees of all variants hold with combined rounds (rule 26).
#[test]
fn combined_rounds_preserve_linearizability() {
    let variants = [run, run_with_clones, run_with_transfers, run_with_moves];
    for (number, variant) in variants.into_iter().enumerate() {
        for seed in seeds(COMBINED_SEEDS, 0, 1).into_iter().map(|it| it | FIRST_COMBINED_SEED) {
            if let Err(why) = try_run(variant, seed, PlantedBugs::default()) {
                panic!("NOMAD_SEED={seed}, variant {number}: {why}");
            }
        }
    }
}

/// Goal: rollbacks and clones are detected, and no acknowledged write is lost. Method: see
/// `sim/registers/clones.rs`.
#[test]
fn clones_and_rollbacks_preserve_linearizability() {
    let mut seeds = seeds(SEEDS, 0, 1);
    if std::env::var_os("NOMAD_SOAK").is_none() {
        seeds.truncate(seed_count(CLONE_SEEDS) as usize);
    }
    println!("{} seeds from NOMAD_SEED={:?} on", seeds.len(), seeds.first());
    let mut sums = [0; 7];
    for seed in seeds {
        match try_run(run_with_clones, seed, PlantedBugs::default()) {
            Ok(world) => {
                let (oracle, clones) = (&world.oracle, world.clones.as_ref().unwrap());
                let of_run = [
                    oracle.responses,
                    oracle.unknown,
                    oracle.changes,
                    clones.rolled_back,
                    clones.clones_started,
                    clones.replaced,
                    clones.refused,
                ];
                sums.iter_mut().zip(of_run).for_each(|(sum, more)| *sum += more);
            }
            Err(why) => panic!("NOMAD_SEED={seed}: {why}"),
        }
    }
    let [responses, unknown, changes, back, clones_started, replaced, refused] = sums;
    println!(
        "{responses} responses, {unknown} unknown, {changes} configurations, {back} rollbacks, \
         {clones_started} clones, {replaced} replaced their original, {refused} refused"
    );
}

/// Goal: an object transferred to another group and back behaves as one object. Safe operations in
/// both groups are linearizable, and no register forgets what it held, promised or refused. Method:
/// see `sim/registers/transfers.rs`.
#[test]
fn transfers_preserve_linearizability() {
    let mut seeds = seeds(SEEDS, 0, 1);
    if std::env::var_os("NOMAD_SOAK").is_none() {
        seeds.truncate(seed_count(TRANSFER_SEEDS) as usize);
    }
    println!("{} seeds from NOMAD_SEED={:?} on", seeds.len(), seeds.first());
    let mut sums = [0; 4];
    for seed in seeds {
        match try_run(run_with_transfers, seed, PlantedBugs::default()) {
            Ok(world) => {
                let moves = world.transfers.as_ref().unwrap().completed;
                let of_run =
                    [world.oracle.responses, world.oracle.unknown, world.oracle.changes, moves];
                sums.iter_mut().zip(of_run).for_each(|(sum, more)| *sum += more);
            }
            Err(why) => panic!("NOMAD_SEED={seed}: {why}"),
        }
    }
    let [responses, unknown, changes, moves] = sums;
    println!(
        "{responses} responses, {unknown} unknown, {changes} configurations, {moves} transfers"
    );
}

/// Goal: no acknowledged move is lost, and none changes a value or its version. Method: see
/// `sim/registers/moves.rs`.
#[test]
fn moves_are_durable_and_preserve_value() {
    let mut seeds = seeds(SEEDS, 0, 1);
    if std::env::var_os("NOMAD_SOAK").is_none() {
        seeds.truncate(seed_count(MOVE_SEEDS) as usize);
    }
    println!("{} seeds from NOMAD_SEED={:?} on", seeds.len(), seeds.first());
    let (mut responses, mut moves) = (0, 0);
    for seed in seeds {
        match try_run(run_with_moves, seed, PlantedBugs::default()) {
            Ok(world) => {
                responses += world.oracle.responses;
                moves += world.moves.as_ref().unwrap().count;
            }
            Err(why) => panic!("NOMAD_SEED={seed}: {why}"),
        }
    }
    println!("{responses} responses, {moves} moves");
}

/// A sole replica chains three writes and a deletion. Its store refuses the writes and accepts the
/// deletion. The writes before the deletion then count as applied, and the one after it does not.
#[test]
fn refused_write_commits_with_later_write() {
    for seed in [9_587, 17_425] {
        run(seed, PlantedBugs::default());
    }
}

/// Seeds that guard against specific bugs.
///
/// With clones:
/// - 7251859332449502542: one clock that is ahead must not expire an object between two changes of
///   one round (rule 21).
/// - 2525256277026807358 (simulation): a clone that finishes its rescan before it replaces its
///   original must report the rescan again.
/// - 3125987051297807444 (simulation): a disk must not be rolled back while the only member that
///   can detect it is about to be refused. That would lose two disks of three.
///
/// With moves:
/// - 10682151746151551870 and 2856325318265504434 (oracle): see `check_moves` and `renewed`.
/// - 15415762205411138740: while a group grows from one member, an object that a new member holds
///   must not count as unrecoverable (rule 13).
///
/// With transfers:
/// - 9781440326599336136 (oracle): see `on_ownership_changed`.
#[test]
fn regression_seeds_pass() {
    for seed in [7_251_859_332_449_502_542, 2_525_256_277_026_807_358, 3_125_987_051_297_807_444] {
        run_with_clones(seed, PlantedBugs::default());
    }
    for seed in [10_682_151_746_151_551_870, 2_856_325_318_265_504_434, 15_415_762_205_411_138_740]
    {
        run_with_moves(seed, PlantedBugs::default());
    }
    run_with_transfers(9_781_440_326_599_336_136, PlantedBugs::default());
}

#[test]
fn linearizable_for_first_half_of_seeds() {
    assert_seeds_pass(0, 2);
}

#[test]
fn linearizable_for_second_half_of_seeds() {
    assert_seeds_pass(1, 2);
}

/// Goal: the checks detect a planted bug. Method: the same runs with one fault flag set. One of the
/// first `within` seeds must fail with a message that contains `by`, which names the broken
/// guarantee.
fn assert_detected(bugs: PlantedBugs, within: u64, by: &str) {
    let seeds = number("NOMAD_SEED").map_or(0..within, |seed| seed..seed + 1);
    let caught = seeds.into_iter().find_map(|seed| {
        let why = outcome(seed, bugs).err()?;
        println!("NOMAD_SEED={seed}: {}", why.lines().next().unwrap_or_default());
        why.contains(by).then_some(seed)
    });
    assert!(caught.is_some(), "{bugs:?} was not detected in {within} seeds");
}

fn core(core: RegisterFaults) -> PlantedBugs {
    PlantedBugs { core, ..PlantedBugs::default() }
}

fn boot_bugs(boots: BootBugs) -> PlantedBugs {
    PlantedBugs { boots, ..M }
}

macro_rules! bugs {
    ($(fn $name:ident: $bugs:expr, $within:expr, $by:expr;)*) => {$(
        #[test]
        fn $name() {
            assert_detected($bugs, $within, $by);
        }
    )*};
}

const F: RegisterFaults = RegisterFaults::NONE;
const M: PlantedBugs = PlantedBugs::NONE;
const S: BootBugs = BootBugs::NONE;
const NOT_LINEARIZABLE: &str = "is not linearizable";

bugs! {
    fn detects_volatile_counter: core(RegisterFaults { volatile_counter: true, ..F }), 300, "";
    fn detects_reply_before_durable: core(RegisterFaults { reply_before_durable: true, ..F }), 20, "state that is not durable";
    fn detects_lost_acceptor_write: PlantedBugs { blind: true, ..core(RegisterFaults { reply_before_durable: true, ..F }) }, 2_000, NOT_LINEARIZABLE;
    fn detects_decline_by_some_replicas: core(RegisterFaults { declined_by_some: true, ..F }), 1_000, NOT_LINEARIZABLE;
    fn detects_corruption_treated_as_absence: core(RegisterFaults { damage_is_absence: true, ..F }), 2_000, NOT_LINEARIZABLE;
    fn detects_corrupt_copy_counted_in_quorum: core(RegisterFaults { damage_counts: true, ..F }), 2_000, NOT_LINEARIZABLE;
    fn detects_unchecked_value: core(RegisterFaults { unchecked_value: true, ..F }), 100, "has two";
    fn detects_joint_quorum_of_new_set_only: core(RegisterFaults { joint_quorum_of_new: true, ..F }), 100, NOT_LINEARIZABLE;
    fn detects_joint_quorum_of_old_set_only: core(RegisterFaults { joint_quorum_of_old: true, ..F }), 100, NOT_LINEARIZABLE;
    fn detects_reevaluated_change: core(RegisterFaults { evaluate_again: true, ..F }), 100, NOT_LINEARIZABLE;
    fn detects_lost_history: core(RegisterFaults { history_is_lost: true, ..F }), 5_000, NOT_LINEARIZABLE;
    fn detects_unconfirmed_refusal: core(RegisterFaults { unconfirmed_refusal: true, ..F }), 500, NOT_LINEARIZABLE;
    fn detects_read_of_highest_ballot: core(RegisterFaults { read_highest: true, ..F }), 500, NOT_LINEARIZABLE;
    fn detects_missing_rescan: core(RegisterFaults { no_rescan: true, ..F }), 100, NOT_LINEARIZABLE;
    fn detects_premature_rescan_report: core(RegisterFaults { rescanned_at_once: true, ..F }), 100, NOT_LINEARIZABLE;
    fn detects_piggyback_without_promise: core(RegisterFaults { piggyback_without_promise: true, ..F }), 2_000, NOT_LINEARIZABLE;
    fn detects_combined_round_without_quorum: core(RegisterFaults { combines_any_size: true, ..F }), 2_000, NOT_LINEARIZABLE;
    fn detects_bulk_copy_over_newer_value: core(RegisterFaults { bulk_overwrites: true, ..F }), 2_000, NOT_LINEARIZABLE;
    fn detects_bulk_copy_ending_early: core(RegisterFaults { bulk_ends_early: true, ..F }), 500, NOT_LINEARIZABLE;
    fn detects_expiry_winning_over_newer_writes: core(RegisterFaults { expire_as_newest: true, ..F }), 4_000, "the newest fast write";
    fn detects_forced_change_with_only_majority: core(RegisterFaults { forced_needs_only_majority: true, ..F }), 5_000, "";
    fn detects_uncompared_boots: boot_bugs(BootBugs { boots_are_not_compared: true, ..S }), 100, NOT_LINEARIZABLE;
    fn detects_boot_count_without_history: boot_bugs(BootBugs { counts_without_history: true, ..S }), 2_000, NOT_LINEARIZABLE;
    fn detects_uncompared_durable_seq: boot_bugs(BootBugs { durable_seq_is_not_compared: true, ..S }), 500, NOT_LINEARIZABLE;
    fn detects_expiry_by_one_clock: core(RegisterFaults { local_clock_expires: true, ..F }), 2_000, NOT_LINEARIZABLE;
    fn detects_ttl_from_skewed_clock: core(RegisterFaults { any_deadline: true, ..F }), 2_000, NOT_LINEARIZABLE;
    fn detects_volatile_epoch: PlantedBugs { epoch_is_not_durable: true, ..M }, 2_000, NOT_LINEARIZABLE;
    fn detects_serving_sealed_object: core(RegisterFaults { sealed_serves: true, ..F }), 200, NOT_LINEARIZABLE;
    fn detects_unfenced_arrival: core(RegisterFaults { arrives_any_time: true, ..F }), 1_000, "";
    fn detects_unpersisted_refusal: core(RegisterFaults { refusal_is_not_written: true, ..F }), 1_000, "";
    fn detects_missing_home_floor: core(RegisterFaults { no_home_floor: true, ..F }), 1_000, "has forgotten";
    fn detects_prematurely_purged_ownership: core(RegisterFaults { forgets_homes: true, ..F }), 1_000, "has forgotten";
    fn detects_move_on_wrong_base: core(RegisterFaults { moves_any_base: true, ..F }), 500, "has two";
    fn detects_unchecked_same_value_promise: core(RegisterFaults { same_value_unchecked: true, ..F }), 500, "";
    fn detects_amnesia: PlantedBugs { amnesia: true, ..M }, 200, NOT_LINEARIZABLE;
    fn detects_missing_watermark: PlantedBugs { no_watermark: true, ..M }, 4_000, "the newest fast write";
}
