//! Simulates the registers with many seeds. With all faults, safe operations are linearizable for each object, the newest fast
//! write is not lost, and nothing that was deleted comes back. When the faults stop, all requests end.
//!
//! `cargo test` runs a fixed range of seeds. `NOMAD_SOAK=N` draws N new ones, `NOMAD_SEED` runs that one alone, and
//! `NOMAD_TRACE=1` prints every event.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::{Mistakes, World, starts::StartMistakes};
use crate::register::RegisterFaults;
use rand::{TryRngCore, rngs::OsRng};

/// How many seeds the fixed range has, over all tests of it.
const SEEDS: u64 = 20_000;
/// How many broken promises are shown at once.
const BROKEN_MAX: usize = 5;
/// How many of them have copies of disks too.
const COPY_SEEDS: usize = 1_000;
/// In how many of them objects travel too.
const JOURNEY_SEEDS: usize = 1_000;
/// In how many of them objects are moved.
const MOVE_SEEDS: usize = 1_000;

/// One run: first with faults, then without.
fn run(seed: u64, mistakes: Mistakes) -> World {
    let mut world = World::new(seed, mistakes);
    world.inject_faults();
    world.heal_and_check();
    world
}

/// The same with disks that are put back, or copied.
fn run_with_copies(seed: u64, mistakes: Mistakes) -> World {
    let mut world = World::with_copies(seed, mistakes);
    world.inject_faults();
    world.heal_and_check();
    world
}

/// The same with objects that go to another group and come back.
fn run_with_journeys(seed: u64, mistakes: Mistakes) -> World {
    let mut world = World::with_journeys(seed, mistakes);
    world.inject_faults();
    world.heal_and_check();
    world
}

/// The same with objects that are moved.
fn run_with_moves(seed: u64, mistakes: Mistakes) -> World {
    let mut world = World::with_moves(seed, mistakes);
    world.inject_faults();
    world.heal_and_check();
    world
}

/// Runs a seed and says what went wrong.
fn outcome(seed: u64, mistakes: Mistakes) -> Result<World, String> {
    let run = match mistakes {
        _ if mistakes.is_about_starts() => run_with_copies,
        _ if mistakes.is_about_journeys() => run_with_journeys,
        _ if mistakes.is_about_moves() => run_with_moves,
        _ => run,
    };
    outcome_of(run, seed, mistakes)
}

fn outcome_of(
    run: fn(u64, Mistakes) -> World,
    seed: u64,
    mistakes: Mistakes,
) -> Result<World, String> {
    catch_unwind(AssertUnwindSafe(|| run(seed, mistakes))).map_err(|why| {
        let text = why.downcast_ref::<String>().cloned();
        text.or_else(|| why.downcast_ref::<&str>().map(|text| (*text).to_owned()))
            .unwrap_or_else(|| "it panicked".to_owned())
    })
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| {
        text.parse::<u64>().unwrap_or_else(|_| panic!("{name}={text} is no unsigned number"))
    })
}

/// The seeds of one part of the range. The parts are separate tests, so that they run in parallel.
fn seeds(part: u64, parts: u64) -> Vec<u64> {
    if let Some(seed) = number("NOMAD_SEED") {
        return if part == 0 { vec![seed] } else { Vec::new() };
    }
    match number("NOMAD_SOAK") {
        Some(count) => (0..count / parts).map(|_| OsRng.try_next_u64().unwrap()).collect(),
        None => (part * SEEDS / parts..(part + 1) * SEEDS / parts).collect(),
    }
}

/// Goal: no combination of crashes, lost, doubled and late messages, cut links, clock jumps, lost disks and changes of the
/// group breaks a promise. Method: see `sim/registers/mod.rs`.
fn runs_clean(part: u64, parts: u64) {
    let seeds = seeds(part, parts);
    println!("{} seeds from NOMAD_SEED={:?} on", seeds.len(), seeds.first());
    let mut sums = [0; 13];
    let mut broken = Vec::new();
    for seed in seeds {
        if broken.len() == BROKEN_MAX {
            break;
        }
        match outcome(seed, Mistakes::default()) {
            Ok(world) => {
                let oracle = &world.oracle;
                let of_run = [
                    world.steps,
                    oracle.messages,
                    oracle.told,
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
        told,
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
        "{steps} steps, {messages} messages, {told} operations told, {unknown} unknown, {declined} declined, {changes} configurations, \
         {forced} forced, {crashes} crashes, {wipes} disks lost, {changed} values changed on their way, {damaged} registers damaged, {drops} tombstones removed, {gave_up} searches given up"
    );
}

/// Goal: state that is used again after others have gone on from it is found out, and nothing acknowledged is lost. Method: see
/// `sim/registers/starts.rs`.
#[test]
fn no_copy_and_no_older_state_of_a_member_breaks_a_promise() {
    let mut seeds = seeds(0, 1);
    if std::env::var_os("NOMAD_SOAK").is_none() {
        seeds.truncate(COPY_SEEDS);
    }
    println!("{} seeds from NOMAD_SEED={:?} on", seeds.len(), seeds.first());
    let mut sums = [0; 7];
    for seed in seeds {
        match outcome_of(run_with_copies, seed, Mistakes::default()) {
            Ok(world) => {
                let (oracle, lives) = (&world.oracle, world.lives.as_ref().unwrap());
                let of_run = [
                    oracle.told,
                    oracle.unknown,
                    oracle.changes,
                    lives.rolled_back,
                    lives.twins,
                    lives.replaced,
                    lives.refused,
                ];
                sums.iter_mut().zip(of_run).for_each(|(sum, more)| *sum += more);
            }
            Err(why) => panic!("NOMAD_SEED={seed}: {why}"),
        }
    }
    let [told, unknown, changes, back, twins, replaced, refused] = sums;
    println!(
        "{told} operations told, {unknown} unknown, {changes} configurations, {back} disks put back, {twins} copies, {replaced} took \
         the place, {refused} refused"
    );
}

/// Goal: an object that goes to another group and comes back is one object: safe operations in both groups are linearizable, and no
/// register forgets what it had, promised or refused. Method: see `sim/registers/journeys.rs`.
#[test]
fn an_object_that_travels_is_one_object() {
    let mut seeds = seeds(0, 1);
    if std::env::var_os("NOMAD_SOAK").is_none() {
        seeds.truncate(JOURNEY_SEEDS);
    }
    println!("{} seeds from NOMAD_SEED={:?} on", seeds.len(), seeds.first());
    let mut sums = [0; 4];
    for seed in seeds {
        match outcome_of(run_with_journeys, seed, Mistakes::default()) {
            Ok(world) => {
                let moves = world.journeys.as_ref().unwrap().moves;
                let of_run = [world.oracle.told, world.oracle.unknown, world.oracle.changes, moves];
                sums.iter_mut().zip(of_run).for_each(|(sum, more)| *sum += more);
            }
            Err(why) => panic!("NOMAD_SEED={seed}: {why}"),
        }
    }
    let [told, unknown, changes, moves] = sums;
    println!("{told} operations told, {unknown} unknown, {changes} configurations, {moves} moves");
}

/// Goal: no acknowledged move is lost, and none changes a value or its version. Method: see `sim/registers/moves.rs`.
#[test]
fn a_move_is_not_lost_and_leaves_the_value() {
    let mut seeds = seeds(0, 1);
    if std::env::var_os("NOMAD_SOAK").is_none() {
        seeds.truncate(MOVE_SEEDS);
    }
    println!("{} seeds from NOMAD_SEED={:?} on", seeds.len(), seeds.first());
    let (mut told, mut moves) = (0, 0);
    for seed in seeds {
        match outcome_of(run_with_moves, seed, Mistakes::default()) {
            Ok(world) => {
                told += world.oracle.told;
                moves += world.moves.as_ref().unwrap().count;
            }
            Err(why) => panic!("NOMAD_SEED={seed}: {why}"),
        }
    }
    println!("{told} operations told, {moves} moves");
}

/// A node on its own builds three writes and a deletion on one another. Its store refuses the writes and takes the deletion: then
/// the writes before it were done, and the one after it was not.
#[test]
fn what_a_later_write_has_in_it_is_done_with_it() {
    for seed in [9_587, 17_425] {
        run(seed, Mistakes::default());
    }
}

/// With copies, 7251859332449502542: one clock that was ahead ended an object between two changes of one round (rule 21).
/// 2525256277026807358 was a mistake of the simulation: a copy had finished its rescan before it took the place of its original, and did
/// not say so again. 3125987051297807444 took two disks of three: one was put back while the only member that knew better was about
/// to be refused. The others were mistakes of the oracle: with moves, 10682151746151551870 (see `check_moves`) and 2856325318265504434
/// (see `renewed`); with journeys, 9781440326599336136 (see `stepped`).
///
/// With moves, 15415762205411138740: while a group grew from one member, an object counted as lost that a new member had (rule 13).
#[test]
fn seeds_that_have_found_mistakes_run_clean() {
    for seed in [7_251_859_332_449_502_542, 2_525_256_277_026_807_358, 3_125_987_051_297_807_444] {
        run_with_copies(seed, Mistakes::default());
    }
    for seed in [10_682_151_746_151_551_870, 2_856_325_318_265_504_434, 15_415_762_205_411_138_740]
    {
        run_with_moves(seed, Mistakes::default());
    }
    run_with_journeys(9_781_440_326_599_336_136, Mistakes::default());
}

#[test]
fn every_object_is_linearizable_in_the_first_half_of_the_seeds() {
    runs_clean(0, 2);
}

#[test]
fn every_object_is_linearizable_in_the_second_half_of_the_seeds() {
    runs_clean(1, 2);
}

/// Goal: the checks find a mistake. Method: the same runs with one bug switched on. Within so many seeds a run must fail, and
/// its message must contain `by`: the promise that the bug breaks.
fn is_caught(mistakes: Mistakes, within: u64, by: &str) {
    let seeds = number("NOMAD_SEED").map_or(0..within, |seed| seed..seed + 1);
    let caught = seeds.into_iter().find_map(|seed| {
        let why = outcome(seed, mistakes).err()?;
        println!("NOMAD_SEED={seed}: {}", why.lines().next().unwrap_or_default());
        why.contains(by).then_some(seed)
    });
    assert!(caught.is_some(), "{mistakes:?} went unseen in {within} seeds");
}

fn core(core: RegisterFaults) -> Mistakes {
    Mistakes { core, ..Mistakes::default() }
}

fn between(starts: StartMistakes) -> Mistakes {
    Mistakes { starts, ..M }
}

macro_rules! mistakes {
    ($(fn $name:ident: $mistakes:expr, $within:expr, $by:expr;)*) => {$(
        #[test]
        fn $name() {
            is_caught($mistakes, $within, $by);
        }
    )*};
}

const F: RegisterFaults = RegisterFaults::NONE;
const M: Mistakes = Mistakes::NONE;
const S: StartMistakes = StartMistakes::NONE;
const ORDER: &str = "is not linearizable";

mistakes! {
    fn a_counter_that_is_not_durable_is_caught: core(RegisterFaults { volatile_counter: true, ..F }), 300, "";
    fn a_reply_before_its_state_is_durable_is_caught: core(RegisterFaults { reply_before_durable: true, ..F }), 20, "what is not durable";
    fn a_lost_acceptor_write_is_caught: Mistakes { blind: true, ..core(RegisterFaults { reply_before_durable: true, ..F }) }, 1_000, ORDER;
    fn a_decline_by_some_is_caught: core(RegisterFaults { declined_by_some: true, ..F }), 1_000, ORDER;
    fn damage_that_is_taken_for_absence_is_caught: core(RegisterFaults { damage_is_absence: true, ..F }), 2_000, ORDER;
    fn damage_that_counts_as_an_answer_is_caught: core(RegisterFaults { damage_counts: true, ..F }), 2_000, ORDER;
    fn a_value_that_is_not_checked_is_caught: core(RegisterFaults { unchecked_value: true, ..F }), 100, "has two";
    fn a_joint_quorum_of_the_new_set_alone_is_caught: core(RegisterFaults { joint_quorum_of_new: true, ..F }), 100, ORDER;
    fn a_joint_quorum_of_the_old_set_alone_is_caught: core(RegisterFaults { joint_quorum_of_old: true, ..F }), 100, ORDER;
    fn a_change_that_is_evaluated_again_is_caught: core(RegisterFaults { evaluate_again: true, ..F }), 100, ORDER;
    fn a_past_that_is_lost_is_caught: core(RegisterFaults { past_is_lost: true, ..F }), 5_000, ORDER;
    fn an_unconfirmed_refusal_is_caught: core(RegisterFaults { unconfirmed_refusal: true, ..F }), 500, ORDER;
    fn a_read_of_the_highest_is_caught: core(RegisterFaults { read_highest: true, ..F }), 500, ORDER;
    fn no_rescan_is_caught: core(RegisterFaults { no_rescan: true, ..F }), 100, ORDER;
    fn a_rescan_that_is_reported_before_it_is_done_is_caught: core(RegisterFaults { rescanned_at_once: true, ..F }), 100, ORDER;
    fn a_piggyback_without_a_promise_is_caught: core(RegisterFaults { piggyback_without_promise: true, ..F }), 800, ORDER;
    fn an_expiry_that_wins_over_newer_writes_is_caught: core(RegisterFaults { expire_as_newest: true, ..F }), 4_000, "the newest fast write";
    fn a_forced_change_that_hears_a_majority_is_caught: core(RegisterFaults { forced_hears_majority: true, ..F }), 5_000, "";
    fn starts_that_are_not_compared_are_caught: between(StartMistakes { starts_are_not_compared: true, ..S }), 100, ORDER;
    fn a_number_in_place_of_a_past_is_caught: between(StartMistakes { numbers_without_past: true, ..S }), 2_000, ORDER;
    fn marks_that_are_not_compared_are_caught: between(StartMistakes { marks_are_not_compared: true, ..S }), 500, ORDER;
    fn an_end_by_one_clock_is_caught: core(RegisterFaults { own_clock_ends: true, ..F }), 2_000, ORDER;
    fn a_deadline_of_a_wrong_clock_is_caught: core(RegisterFaults { any_deadline: true, ..F }), 2_000, ORDER;
    fn an_epoch_that_is_not_durable_is_caught: Mistakes { epoch_is_not_durable: true, ..M }, 500, ORDER;
    fn a_sealed_object_that_is_served_is_caught: core(RegisterFaults { sealed_serves: true, ..F }), 200, ORDER;
    fn an_arrival_at_any_time_is_caught: core(RegisterFaults { arrives_any_time: true, ..F }), 1_000, "";
    fn a_refusal_that_is_not_written_is_caught: core(RegisterFaults { refusal_is_not_written: true, ..F }), 1_000, "";
    fn no_home_floor_is_caught: core(RegisterFaults { no_home_floor: true, ..F }), 1_000, "has forgotten";
    fn homes_that_are_forgotten_too_early_are_caught: core(RegisterFaults { forgets_homes: true, ..F }), 1_000, "has forgotten";
    fn a_move_of_any_base_is_caught: core(RegisterFaults { moves_any_base: true, ..F }), 500, "has two";
    fn a_replica_that_claims_to_have_the_same_is_caught: core(RegisterFaults { alike_unseen: true, ..F }), 500, "";
    fn amnesia_is_caught: Mistakes { amnesia: true, ..M }, 200, ORDER;
    fn no_watermark_is_caught: Mistakes { no_watermark: true, ..M }, 4_000, "the newest fast write";
}
