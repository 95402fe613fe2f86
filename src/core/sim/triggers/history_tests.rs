//! Runs the simulation of history with many seeds, and shows that it catches planted bugs.

use super::{World, history};
use crate::{
    history_jobs::HistoryFaults,
    sim::{
        kernel::Counts,
        seeds::{assert_occurred, assert_pass, assert_some_seed_fails, cases, planted, seeds},
    },
    trigger::TriggerFaults,
};

const SEEDS: u64 = 1_000;
/// The number of seeds within which a planted bug must be caught.
const SEARCHED_SEEDS: u64 = 2_000;
const LOST: &str = "lacks the acknowledged";

fn run(seed: u64, bugs: HistoryFaults) -> Counts {
    let mut world = World::new(seed, TriggerFaults::default(), &[history::rule()]);
    world.run_history(bugs);
    world.counts
}

fn assert_seeds_pass(part: u64) {
    let sums = assert_pass(seeds(SEEDS, part, 2), |seed| run(seed, HistoryFaults::default()));
    assert_occurred(&sums, &["crashes", "partitions", "transfers", "purges", "joins"]);
    assert_occurred(&sums, &["flushes", "failed flushes", "abandoned flushes", "erasures"]);
    assert_occurred(&sums, &["flushes of a chosen list", "flushes by a timer"]);
}

/// Asserts that some seed fails with this text under the bug, and passes without it.
fn assert_detected(symptom: &str, plant: fn(&mut HistoryFaults)) {
    let seed =
        assert_some_seed_fails(0, SEARCHED_SEEDS, &[symptom], |seed| run(seed, planted(plant)));
    run(seed, HistoryFaults::default());
}

cases! {
    fn tracks_match_the_acknowledged_reports: assert_seeds_pass(0);
    fn tracks_match_for_the_second_part_of_seeds: assert_seeds_pass(1);

    fn detects_positions_removed_before_their_segment_is_stored:
        assert_detected(LOST, |bugs| bugs.removes_first = true);
    fn detects_segment_overwritten_instead_of_merged:
        assert_detected(LOST, |bugs| bugs.overwrites_segment = true);
    fn detects_read_that_takes_the_segments_first:
        assert_detected(LOST, |bugs| bugs.reads_segments_first = true);
    fn detects_flush_that_undoes_an_erasure:
        assert_detected("has the erased", |bugs| bugs.omits_marker = true);
}

#[test]
fn detects_merge_that_ignores_the_stored_segment() {
    assert_some_seed_fails(0, SEARCHED_SEEDS, &[LOST], |seed| {
        let bugs = TriggerFaults { merge_ignores_segment: true, ..TriggerFaults::default() };
        World::new(seed, bugs, &[history::rule()]).run_history(HistoryFaults::default());
    });
}
