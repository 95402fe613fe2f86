//! Runs the simulation with many seeds, and each mistake until a seed catches it.
//!
//! `cargo test` runs a fixed range of seeds. `NOMAD_SOAK=N` draws N new ones, `NOMAD_SEED` runs that one alone.

use std::panic::{AssertUnwindSafe, catch_unwind};

use rand::{TryRngCore, rngs::OsRng};

use super::{Mistakes, World};
use crate::home::HomeFaults;

/// How many seeds the fixed range has.
const SEEDS: u64 = 4_000;

/// Makes the world of a seed.
type Begin = fn(u64, Mistakes) -> World;

fn run((begin, seed): (Begin, u64), mistakes: Mistakes) -> World {
    let mut world = begin(seed, mistakes);
    let end = world.now + world.length();
    world.run_until(end);
    world.heal_and_check();
    world
}

fn outcome(world: (Begin, u64), mistakes: Mistakes) -> Result<World, String> {
    catch_unwind(AssertUnwindSafe(|| run(world, mistakes))).map_err(|why| {
        let text = why.downcast_ref::<String>().cloned();
        text.or_else(|| why.downcast_ref::<&str>().map(|text| (*text).to_owned()))
            .unwrap_or_else(|| "it panicked".to_owned())
    })
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

fn seeds() -> Vec<u64> {
    match (number("NOMAD_SEED"), number("NOMAD_SOAK")) {
        (Some(seed), _) => vec![seed],
        (None, Some(count)) => (0..count).map(|_| OsRng.try_next_u64().unwrap()).collect(),
        (None, None) => (0..SEEDS).collect(),
    }
}

/// Goal: whatever gets lost, comes late or twice, crashes, sleeps or is lost for good, an object has one home at most, is linearizable
/// across its homes, and stays deleted.
#[test]
fn an_object_has_one_home_wherever_it_goes() {
    let seeds = seeds();
    println!("{} seeds from NOMAD_SEED={:?} on", seeds.len(), seeds.first());
    let (mut sums, mut broken) = ([0; 12], Vec::new());
    for seed in seeds {
        match outcome((World::new, seed), Mistakes::default()) {
            Ok(World { steps, oracle, .. }) => {
                let of_run = [
                    steps,
                    oracle.told,
                    oracle.unknown,
                    oracle.not_done,
                    oracle.births,
                    oracle.moves,
                    oracle.returns,
                    oracle.adoptions,
                    oracle.merges,
                    oracle.returned,
                    oracle.parted,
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
        steps,
        told,
        unknown,
        not_done,
        births,
        moves,
        returns,
        adoptions,
        merges,
        returned,
        parted,
        gave_up,
    ] = sums;
    println!(
        "{steps} steps, {told} operations told, {unknown} unknown, {not_done} not done, {births} births, {moves} moves, {returns} \
         unsealed, {adoptions} taken over, {merges} merged, {returned} came back, {parted} into the lost-and-found, {gave_up} searches given up"
    );
}

/// Goal: of two homes of an object one ends, and nothing is lost in silence. Method: several groups are alone at the begin and have the same
/// ids, more holders are replaced at once than claims bear; then all heals.
#[test]
fn of_two_homes_one_ends() {
    let (seeds, mut forks, mut broken) = (seeds(), 0, Vec::new());
    println!("{} seeds from NOMAD_SEED={:?} on", seeds.len(), seeds.first());
    for seed in seeds {
        match outcome((World::forked, seed), Mistakes::default()) {
            Ok(world) => forks += world.oracle.forks,
            Err(why) => broken.push(format!("NOMAD_SEED={seed}: {why}")),
        }
        if broken.len() == 5 {
            break;
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
    println!("{forks} homes have ended for another one");
}

/// A lost group brings back a deletion that nobody else has heard of. The oracle took it for older than itself.
#[test]
fn a_deletion_that_was_never_published_may_come_back() {
    run((World::new, 791_329_749_688_675_212), Mistakes::default());
}

/// The higher of two homes was sealed for a group that refused it, and the lower one was sealed for the higher one. Each waited for the other.
#[test]
fn a_sealed_home_refuses_what_a_lower_one_sends() {
    run((World::forked, 16_962_534_543_679_702_874), Mistakes::default());
}

#[test]
fn a_fork_that_goes_on_is_caught() {
    let core = HomeFaults { forks_go_on: true, ..F };
    is_caught_in(World::forked, Mistakes { core, ..M }, 100, "has two homes");
}

#[test]
fn a_fork_that_vanishes_is_caught() {
    let core = HomeFaults { forks_vanish: true, ..F };
    is_caught_in(World::forked, Mistakes { core, ..M }, 100, "lost in silence");
}

/// Goal: the checks find a mistake. Method: the same runs with one bug switched on. Within so many seeds a run must fail, and
/// its message must contain `by`: the promise that the bug breaks.
fn is_caught(mistakes: Mistakes, within: u64, by: &str) {
    is_caught_in(World::new, mistakes, within, by);
}

fn is_caught_in(begin: Begin, mistakes: Mistakes, within: u64, by: &str) {
    let within = number("NOMAD_WITHIN").unwrap_or(within);
    let seeds = number("NOMAD_SEED").map_or(0..within, |seed| seed..seed + 1);
    let caught = seeds.into_iter().find_map(|seed| {
        let why = outcome((begin, seed), mistakes).err()?;
        println!("NOMAD_SEED={seed}: {}", why.lines().next().unwrap_or_default());
        why.contains(by).then_some(seed)
    });
    assert!(caught.is_some(), "{mistakes:?} went unseen in {within} seeds");
}

fn core(core: HomeFaults) -> Mistakes {
    Mistakes { core, ..M }
}

macro_rules! mistakes {
    ($(fn $name:ident: $mistakes:expr, $within:expr, $by:expr;)*) => {$(
        #[test]
        fn $name() {
            is_caught($mistakes, $within, $by);
        }
    )*};
}

const F: HomeFaults = HomeFaults::NONE;
const M: Mistakes = Mistakes::NONE;

mistakes! {
    fn an_arrival_at_any_number_is_caught: Mistakes { takes_any_epoch: true, ..M }, 1_000, "";
    fn a_move_that_nobody_ends_is_caught: Mistakes { leaves_unsettled: true, ..M }, 500, "has no end";
    fn a_move_without_a_seal_is_caught: core(HomeFaults { moves_unsealed: true, ..F }), 50, "";
    fn an_arrival_without_a_claim_is_caught: core(HomeFaults { arrives_unclaimed: true, ..F }), 200, "";
    fn a_birth_without_a_claim_is_caught: core(HomeFaults { born_unclaimed: true, ..F }), 50, "";
    fn two_grants_of_five_are_caught: core(HomeFaults { few_grants: true, ..F }), 100, "";
    fn a_holder_with_one_entry_is_caught: core(HomeFaults { newest_entry_only: true, ..F }), 1_000, "";
    fn a_holder_that_grants_all_is_caught: core(HomeFaults { grants_any_higher: true, ..F }), 50, "";
    fn a_holder_that_forgets_is_caught: Mistakes { holders_forget: true, ..M }, 200, "";
    fn a_refusal_in_words_is_caught: core(HomeFaults { refuses_in_words: true, ..F }), 200, "";
    fn an_unsealing_by_silence_is_caught: core(HomeFaults { silence_unseals: true, ..F }), 1_000, "";
    fn a_register_that_leaves_no_floor_is_caught: Mistakes { no_floor: true, ..M }, 3_000, "";
    fn a_tombstone_that_is_not_published_is_caught: Mistakes { drops_unpublished: true, ..M }, 1_500, "";
    fn one_holder_that_tells_is_caught: core(HomeFaults { one_holder_tells: true, ..F }), 200, "";
    fn a_record_that_is_taken_for_the_truth_is_caught: core(HomeFaults { records_are_truth: true, ..F }), 300, "";
    fn no_second_look_is_caught: core(HomeFaults { no_second_look: true, ..F }), 4_000, "";
    fn silence_that_is_taken_for_nothing_is_caught: core(HomeFaults { silent_has_nothing: true, ..F }), 400, "";
    fn a_silent_group_that_is_taken_for_lost_is_caught: Mistakes { adopts_silent: true, ..M }, 50, "";
    fn an_object_that_nobody_takes_over_is_caught: Mistakes { leaves_orphans: true, ..M }, 1_000, "nobody has taken over";
    fn a_group_that_ends_too_early_is_caught: Mistakes { ends_early: true, ..M }, 300, "";
    fn a_birth_in_a_group_that_ends_is_caught: Mistakes { bears_at_end: true, ..M }, 4_000, "";
    fn a_copy_that_is_not_the_newest_is_caught: core(HomeFaults { any_copy: true, ..F }), 4_000, "";
    fn an_entry_that_goes_with_its_record_is_caught: core(HomeFaults { entry_goes_with_record: true, ..F }), 4_000, "";
    fn a_blind_merge_is_caught: core(HomeFaults { merges_blindly: true, ..F }), 500, "";
    fn what_comes_back_and_wins_is_caught: Mistakes { returns_win: true, ..M }, 1_000, "came back from a lost group";
    fn a_lost_group_that_goes_on_is_caught: Mistakes { returns_serving: true, ..M }, 1_000, "";
    fn unpublished_objects_that_are_forgotten_are_caught: Mistakes { ignores_unpublished: true, ..M }, 100, "";
}
