//! Runs the simulation of triggers with many seeds, and shows that it catches planted bugs.

use super::World;
use crate::{
    sim::{
        kernel::Counts,
        seeds::{assert_occurred, assert_pass, assert_some_seed_fails, cases, planted, seeds},
    },
    trigger::TriggerFaults,
};

const SEEDS: u64 = 1_000;
/// The number of seeds within which a planted bug must be caught.
const SEARCHED_SEEDS: u64 = 2_000;
const OF_CHANGE: &str = "the events differ from change";
const AT_REST: &str = "the events differ from the state";

fn run(seed: u64, bugs: TriggerFaults) -> Counts {
    let mut world = World::new(seed, bugs, &[]);
    world.run_with_faults();
    world.come_to_rest();
    world.counts
}

fn assert_seeds_pass(part: u64) {
    let mut sums = assert_pass(seeds(SEEDS, part, 5), |seed| run(seed, TriggerFaults::default()));
    // A part has too few seeds for `assert_occurred` by itself.
    sums.entry("seeds").and_modify(|count| *count *= 5);
    let faults =
        ["crashes", "partitions", "transfers", "purges", "changes of fences", "duplicates"];
    assert_occurred(&sums, &faults);
    assert_occurred(
        &sums,
        &["joins", "changes of rules", "outages of the fences", "checked visits"],
    );
    assert_occurred(
        &sums,
        &["moved", "filter", "area", "deleted", "expired", "confirmations", "notices"],
    );
}

/// Asserts that some seed fails with one of these texts under the bug, and passes without it.
fn assert_detected(likely: u64, symptoms: &[&str], plant: fn(&mut TriggerFaults)) {
    let seed =
        assert_some_seed_fails(likely, SEARCHED_SEEDS, symptoms, |seed| run(seed, planted(plant)));
    run(seed, TriggerFaults::default());
}

cases! {
    fn events_match_the_acknowledged_changes: assert_seeds_pass(0);
    fn events_match_for_the_second_part_of_seeds: assert_seeds_pass(1);
    fn events_match_for_the_third_part_of_seeds: assert_seeds_pass(2);
    fn events_match_for_the_fourth_part_of_seeds: assert_seeds_pass(3);
    fn events_match_for_the_fifth_part_of_seeds: assert_seeds_pass(4);

    fn detects_event_written_apart_from_its_move:
        assert_detected(0, &[OF_CHANGE], |bugs| bugs.events_apart = true);
    fn detects_evaluation_before_the_fences_are_loaded:
        assert_detected(0, &[OF_CHANGE], |bugs| bugs.evaluates_unloaded = true);
    fn detects_trigger_that_is_ready_without_an_absent_member:
        assert_detected(989, &[OF_CHANGE], |bugs| bugs.ignores_absent_members = true);
    fn detects_new_node_that_serves_before_it_has_the_fences:
        assert_detected(0, &[OF_CHANGE], |bugs| bugs.serves_after_join = true);
    fn detects_visit_to_a_fence_that_was_deleted_while_the_node_was_down:
        assert_detected(223, &["enters the deleted"], |bugs| bugs.trusts_stored_fences = true);
    fn detects_value_announced_before_it_is_chosen:
        assert_detected(0, &[OF_CHANGE, AT_REST], |bugs| bugs.announces_on_accept = true);
    fn detects_missing_sweep: assert_detected(0, &[AT_REST], |bugs| bugs.no_sweep = true);
    fn detects_coalesced_visit: assert_detected(0, &[OF_CHANGE], |bugs| bugs.coalesces_visits = true);
    fn detects_tombstone_purged_with_its_events:
        assert_detected(0, &[OF_CHANGE, AT_REST, "do not alternate"], |bugs| bugs.purges_events = true);
}
