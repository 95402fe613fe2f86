//! Runs the register simulation with many seeds. Under all faults, safe operations are linearizable
//! per object, the newest fast write is not lost, and no deleted object comes back. Once the faults
//! stop, all requests finish.

use super::{FIRST_COMBINED_SEED, PlantedBugs, World};
use crate::sim::{
    kernel::Counts,
    seeds::{assert_pass, assert_some_seed_fails, cases, number, planted, seeds},
};

/// Size of the fixed seed range, over all tests that share it.
const SEEDS: u64 = 4_000;
/// Number of seeds in each of the variants: with clones, transfers, moves and abandoned joins.
const VARIANT_SEEDS: u64 = 1_000;
/// Number of seeds with combined rounds, in each variant.
const COMBINED_SEEDS: u64 = 500;

const NOT_LINEARIZABLE: &str = "is not linearizable";

/// Builds the world of a seed.
type Variant = fn(u64, PlantedBugs) -> World;

/// Runs first with faults, then without.
fn run(mut world: World) -> Counts {
    world.inject_faults();
    world.heal_and_check();
    let World { steps, oracle, clones, transfers, moves, .. } = world;
    let mut counts = Counts::from([
        ("steps", steps),
        ("messages", oracle.messages),
        ("responses", oracle.responses),
        ("unknown", oracle.unknown),
        ("declined", oracle.declined),
        ("configurations", oracle.changes),
        ("forced", oracle.forced),
        ("crashes", oracle.crashes),
        ("wipes", oracle.wipes),
        ("changed bytes", oracle.changed_bytes),
        ("damaged", oracle.damaged),
        ("drops", oracle.drops),
        ("abandoned joins", oracle.abandoned_joins),
        ("gave up", oracle.gave_up),
    ]);
    if let Some(clones) = clones {
        counts.extend([("rollbacks", clones.rolled_back), ("clones", clones.clones_started)]);
        counts.extend([("replaced originals", clones.replaced), ("refused", clones.refused)]);
    }
    counts.extend(transfers.map(|it| ("transfers", it.completed)));
    counts.extend(moves.map(|it| ("moves", it.count)));
    counts
}

fn assert_variant_passes(variant: Variant, seeds: impl IntoIterator<Item = u64>) -> Counts {
    assert_pass(seeds, |seed| run(variant(seed, PlantedBugs::default())))
}

cases! {
    fn linearizable_for_first_half_of_seeds: assert_variant_passes(World::new, seeds(SEEDS, 0, 2));
    fn linearizable_for_second_half_of_seeds: assert_variant_passes(World::new, seeds(SEEDS, 1, 2));
    /// Rollbacks and clones are detected, and no acknowledged write is lost.
    fn clones_and_rollbacks_preserve_linearizability: assert_variant_passes(World::with_clones, seeds(VARIANT_SEEDS, 0, 1));
    /// An object transferred to another group and back behaves as one object. Safe operations in both groups are
    /// linearizable, and no register forgets what it held, promised or refused.
    fn transfers_preserve_linearizability: assert_variant_passes(World::with_transfers, seeds(VARIANT_SEEDS, 0, 1));
    /// No acknowledged move is lost, and none changes a value or its version.
    fn moves_are_durable_and_preserve_value: assert_variant_passes(World::with_moves, seeds(VARIANT_SEEDS, 0, 1));
    /// A sole replica chains three writes and a deletion. Its store refuses the writes and accepts the deletion. The writes
    /// before the deletion then count as applied, and the one after it does not.
    fn refused_write_commits_with_later_write: assert_variant_passes(World::new, [9_587, 17_425]);
}

/// A joiner may be dropped although it holds a lease (rule 14).
#[test]
fn abandoned_joins_preserve_linearizability() {
    let variant = |seed, bugs| {
        let mut world = World::new(seed, bugs);
        world.plan.abandons_joins = true;
        world
    };
    let combine_half = |seed| if seed % 2 == 0 { seed } else { seed | FIRST_COMBINED_SEED };
    let seeds = seeds(VARIANT_SEEDS, 0, 1).into_iter().map(combine_half);
    let sums = assert_variant_passes(variant, seeds);
    assert!(sums["abandoned joins"] > 0 || number("NOMAD_SEED").is_some());
}

/// The guarantees of all variants hold with combined rounds (rule 26).
#[test]
fn combined_rounds_preserve_linearizability() {
    for variant in [World::new, World::with_clones, World::with_transfers, World::with_moves] {
        let seeds = seeds(COMBINED_SEEDS, 0, 1).into_iter().map(|it| it | FIRST_COMBINED_SEED);
        assert_variant_passes(variant, seeds);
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
/// - 2956189566451144785 (simulation): an original that all members refuse must not report a rescan.
/// - 17162583320684867816 (oracle): the versions on such an original's disk may repeat its clone's.
///
/// With moves:
/// - 10682151746151551870 and 2856325318265504434 (oracle): see `check_moves` and `renewed`.
/// - 15415762205411138740: while a group grows from one member, an object that a new member holds
///   must not count as unrecoverable (rule 13).
/// - 12373191419815949153 and 12965824762847217588 (oracle): see `on_promised` and `check_moves`.
///
/// With transfers:
/// - 9781440326599336136 and 6161022015488121552 (oracle): see `on_ownership_changed`.
/// - 4552254491410344759 (simulation): see `with_create_epoch`.
#[test]
fn regression_seeds_pass() {
    let seeds = [7_251_859_332_449_502_542, 2_525_256_277_026_807_358, 3_125_987_051_297_807_444];
    assert_variant_passes(World::with_clones, seeds);
    let seeds = [2_956_189_566_451_144_785, 17_162_583_320_684_867_816];
    assert_variant_passes(World::with_clones, seeds);
    let seeds = [10_682_151_746_151_551_870, 2_856_325_318_265_504_434, 15_415_762_205_411_138_740];
    assert_variant_passes(World::with_moves, seeds);
    assert_variant_passes(
        World::with_moves,
        [12_373_191_419_815_949_153, 12_965_824_762_847_217_588],
    );
    let seeds = [9_781_440_326_599_336_136, 6_161_022_015_488_121_552, 4_552_254_491_410_344_759];
    assert_variant_passes(World::with_transfers, seeds);
}

/// Asserts that one of the first `within` seeds fails with this text, which names the broken guarantee.
fn assert_detected(likely: u64, within: u64, text: &str, plant: fn(&mut PlantedBugs)) {
    let bugs = planted(plant);
    let variant: Variant = match bugs {
        _ if bugs.needs_clones() => World::with_clones,
        _ if bugs.needs_transfers() => World::with_transfers,
        _ if bugs.needs_moves() => World::with_moves,
        _ => World::new,
    };
    assert_some_seed_fails(likely, within, &[text], |seed| run(variant(seed, bugs)));
}

cases! {
    fn detects_volatile_counter: assert_detected(38, 300, "", |bugs| bugs.core.volatile_counter = true);
    fn detects_reply_before_durable: assert_detected(0, 20, "state that is not durable", |bugs| bugs.core.reply_before_durable = true);
    fn detects_lost_acceptor_write: assert_detected(1_112, 2_000, NOT_LINEARIZABLE, |bugs| (bugs.blind, bugs.core.reply_before_durable) = (true, true));
    fn detects_decline_by_some_replicas: assert_detected(176, 1_000, NOT_LINEARIZABLE, |bugs| bugs.core.declined_by_some = true);
    fn detects_corruption_treated_as_absence: assert_detected(237, 2_000, NOT_LINEARIZABLE, |bugs| bugs.core.damage_is_absence = true);
    fn detects_corrupt_copy_counted_in_quorum: assert_detected(62, 2_000, NOT_LINEARIZABLE, |bugs| bugs.core.damage_counts = true);
    fn detects_unchecked_value: assert_detected(0, 100, "has two", |bugs| bugs.core.unchecked_value = true);
    fn detects_joint_quorum_of_new_set_only: assert_detected(17, 100, NOT_LINEARIZABLE, |bugs| bugs.core.joint_quorum_of_new = true);
    fn detects_joint_quorum_of_old_set_only: assert_detected(12, 100, NOT_LINEARIZABLE, |bugs| bugs.core.joint_quorum_of_old = true);
    fn detects_reevaluated_change: assert_detected(4, 100, NOT_LINEARIZABLE, |bugs| bugs.core.evaluate_again = true);
    fn detects_lost_lineage: assert_detected(4, 5_000, NOT_LINEARIZABLE, |bugs| bugs.core.lineage_is_lost = true);
    fn detects_unconfirmed_refusal: assert_detected(17, 500, NOT_LINEARIZABLE, |bugs| bugs.core.unconfirmed_refusal = true);
    fn detects_read_of_highest_ballot: assert_detected(153, 500, NOT_LINEARIZABLE, |bugs| bugs.core.read_highest = true);
    fn detects_missing_rescan: assert_detected(12, 100, NOT_LINEARIZABLE, |bugs| bugs.core.no_rescan = true);
    fn detects_premature_rescan_report: assert_detected(23, 100, NOT_LINEARIZABLE, |bugs| bugs.core.rescanned_at_once = true);
    fn detects_piggyback_without_promise: assert_detected(277, 2_000, NOT_LINEARIZABLE, |bugs| bugs.core.piggyback_without_promise = true);
    fn detects_combined_round_without_quorum: assert_detected(1_005, 2_000, NOT_LINEARIZABLE, |bugs| bugs.core.combines_any_size = true);
    fn detects_bulk_copy_ending_early: assert_detected(62, 500, NOT_LINEARIZABLE, |bugs| bugs.core.bulk_ends_early = true);
    fn detects_expiry_winning_over_newer_writes: assert_detected(94, 4_000, "the newest fast write", |bugs| bugs.core.expire_as_newest = true);
    fn detects_forced_change_with_only_majority: assert_detected(3, 5_000, "", |bugs| bugs.core.forced_needs_only_majority = true);
    fn detects_uncompared_boots: assert_detected(43, 100, NOT_LINEARIZABLE, |bugs| bugs.boots.boots_are_not_compared = true);
    fn detects_boot_count_without_history: assert_detected(6, 2_000, NOT_LINEARIZABLE, |bugs| bugs.boots.counts_without_history = true);
    fn detects_uncompared_durable_seq: assert_detected(6, 500, NOT_LINEARIZABLE, |bugs| bugs.boots.durable_seq_is_not_compared = true);
    fn detects_expiry_by_one_clock: assert_detected(44, 2_000, NOT_LINEARIZABLE, |bugs| bugs.core.local_clock_expires = true);
    fn detects_ttl_from_skewed_clock: assert_detected(41, 2_000, NOT_LINEARIZABLE, |bugs| bugs.core.any_deadline = true);
    fn detects_volatile_epoch: assert_detected(231, 2_000, NOT_LINEARIZABLE, |bugs| bugs.epoch_is_not_durable = true);
    fn detects_serving_sealed_object: assert_detected(0, 200, NOT_LINEARIZABLE, |bugs| bugs.core.sealed_serves = true);
    fn detects_unfenced_arrival: assert_detected(0, 1_000, "", |bugs| bugs.core.arrives_any_time = true);
    fn detects_unpersisted_refusal: assert_detected(5, 1_000, "", |bugs| bugs.core.refusal_is_not_written = true);
    fn detects_missing_home_floor: assert_detected(47, 1_000, "has forgotten", |bugs| bugs.core.no_home_floor = true);
    fn detects_prematurely_purged_ownership: assert_detected(95, 1_000, "has forgotten", |bugs| bugs.core.forgets_homes = true);
    fn detects_move_on_wrong_base: assert_detected(6, 500, "has two", |bugs| bugs.core.moves_any_base = true);
    fn detects_unchecked_same_value_promise: assert_detected(6, 500, "", |bugs| bugs.core.same_value_unchecked = true);
    fn detects_amnesia: assert_detected(11, 200, NOT_LINEARIZABLE, |bugs| bugs.amnesia = true);
    fn detects_missing_watermark: assert_detected(149, 4_000, "the newest fast write", |bugs| bugs.no_watermark = true);
}
