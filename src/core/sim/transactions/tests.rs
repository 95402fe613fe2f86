//! Runs the simulation of transactions with many seeds, and shows that it catches planted bugs.

use super::{PlantedBugs, World};
use crate::sim::{
    kernel::Counts,
    seeds::{assert_occurred, assert_pass, assert_some_seed_fails, cases, planted, seeds},
};

const SEEDS: u64 = 4_000;
/// The number of seeds within which a planted bug must be caught.
const SEARCHED_SEEDS: u64 = 20_000;

pub const NO_ORDER: &str = "no serial order fits";
const TWICE: &str = "has committed twice";

fn run(seed: u64, bugs: PlantedBugs) -> Counts {
    let mut world = World::random(seed, bugs);
    world.check();
    world.counts
}

fn assert_seeds_pass(part: u64) {
    let sums = assert_pass(seeds(SEEDS, part, 2), |seed| run(seed, PlantedBugs::default()));
    let kinds = [
        "commits",
        "refusals",
        "replays",
        "failures",
        "unknown outcomes",
        "single operations",
        "fast writes",
        "reads of intents",
        "blocked writes",
        "duplicates",
        "partitions",
        "transfers",
        "deaths after a lock",
        "deaths after a commit",
        "deaths after an abort",
        "deaths after an apply",
        "deaths after a release",
    ];
    assert_occurred(&sums, &kinds);
}

/// Asserts that some seed fails with this text under the bug, and passes without it.
fn assert_detected(likely: u64, text: &str, plant: fn(&mut PlantedBugs)) {
    let seed =
        assert_some_seed_fails(likely, SEARCHED_SEEDS, &[text], |seed| run(seed, planted(plant)));
    run(seed, PlantedBugs::default());
}

cases! {
    fn transactions_are_strictly_serializable: assert_seeds_pass(0);
    fn transactions_are_strictly_serializable_with_more_seeds: assert_seeds_pass(1);
    fn detects_writer_ignores_intent: assert_detected(0, NO_ORDER, |bugs| bugs.rules.writer_ignores_intent = true);
    fn detects_named_by_client: assert_detected(81, NO_ORDER, |bugs| bugs.rules.named_by_client = true);
    fn detects_commit_without_intent: assert_detected(0, NO_ORDER, |bugs| bugs.rules.commit_without_intent = true);
    fn detects_apply_any_lock: assert_detected(2_060, NO_ORDER, |bugs| bugs.rules.apply_any_lock = true);
    fn detects_release_primary_early: assert_detected(7, NO_ORDER, |bugs| bugs.rules.release_primary_early = true);
    fn detects_roll_back_on_timeout: assert_detected(308, NO_ORDER, |bugs| bugs.rules.roll_back_on_timeout = true);
    fn detects_reader_ignores_intent: assert_detected(0, NO_ORDER, |bugs| bugs.rules.reader_ignores_intent = true);
    fn detects_reader_trusts_missing_primary: assert_detected(54, NO_ORDER, |bugs| bugs.rules.reader_trusts_missing_primary = true);
    fn detects_unknown_reported_as_aborted: assert_detected(27, "is reported as not done", |bugs| bugs.rules.unknown_reported_as_aborted = true);
    fn detects_forgets_keys: assert_detected(0, TWICE, |bugs| bugs.rules.forgets_keys = true);
    fn detects_refuses_without_abort: assert_detected(306, NO_ORDER, |bugs| bugs.rules.refuses_without_abort = true);
    fn detects_placeholder_is_newest: assert_detected(5, NO_ORDER, |bugs| bugs.rules.placeholder_is_newest = true);
    fn detects_transfer_ignores_intent: assert_detected(0, NO_ORDER, |bugs| bugs.rules.transfer_ignores_intent = true);
    fn detects_duplicated_commit: assert_detected(386, TWICE, |bugs| bugs.duplicates_commits = true);
}
