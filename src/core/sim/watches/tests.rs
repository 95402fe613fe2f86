//! Runs the simulation of watches with many seeds, and shows that it catches planted bugs.

use super::{PlantedBugs, World};
use crate::sim::{
    kernel::Counts,
    seeds::{assert_occurred, assert_pass, assert_some_seed_fails, cases, planted, seeds},
};

const SEEDS: u64 = 2_000;
/// The number of seeds within which a planted bug must be caught.
const SEARCHED_SEEDS: u64 = 10_000;

const DIFFERS: &str = "differs from the store";

fn run(seed: u64, bugs: PlantedBugs) -> Counts {
    let mut world = World::new(seed, bugs);
    world.run_with_faults();
    world.come_to_rest();
    if world.plan.has_links {
        world.outlast_fault();
    }
    if seed.is_multiple_of(4) {
        world.check_release();
    }
    world.counts
}

fn assert_seeds_pass(part: u64) {
    let sums = assert_pass(seeds(SEEDS, part, 2), |seed| run(seed, PlantedBugs::default()));
    let kinds = [
        "crashes",
        "partitions",
        "removals",
        "transfers",
        "unknown outcomes",
        "moves",
        "rewinds",
        "exits",
        "mismatches",
        "deletes",
        "gaps",
        "resumptions",
        "stalls",
        "degradations",
        "live positions in reads",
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
    fn watches_converge_under_faults: assert_seeds_pass(0);
    fn watches_converge_under_faults_with_more_seeds: assert_seeds_pass(1);
    /// A scope was added while a feed was failing, and its next session polled before it had the scope.
    fn scope_added_during_a_failure_gets_its_changes: run(6_783_338_901_057_233_791, PlantedBugs::default());
    fn detects_report_on_accept: assert_detected(0, "was not chosen", |bugs| bugs.reports_on_accept = true);
    fn detects_unresolved_round: assert_detected(2_683, DIFFERS, |bugs| bugs.ignores_unknown = true);
    fn detects_snapshot_before_subscription: assert_detected(1_950, DIFFERS, |bugs| bugs.watcher.queries_first = true);
    fn detects_object_shown_without_read: assert_detected(19, "is older than", |bugs| bugs.watcher.trusts_reports = true);
    fn detects_missing_resynchronisation_after_proposer_dies: assert_detected(40, DIFFERS, |bugs| bugs.watcher.ignores_lost_members = true);
    fn detects_eviction_without_gap: assert_detected(202, DIFFERS, |bugs| bugs.evicts_silently = true);
    fn detects_exit_on_change_of_home: assert_detected(7, "is reported as gone", |bugs| bugs.watcher.exits_on_transfer = true);
    fn detects_lost_live_position_that_stays: assert_detected(188, DIFFERS, |bugs| bugs.watcher.never_rewinds = true);
    fn detects_resumption_without_history: assert_detected(25, DIFFERS, |bugs| bugs.watcher.resumes_blindly = true);
    fn detects_isolation_without_resynchronisation: assert_detected(69, DIFFERS, |bugs| bugs.watcher.ignores_isolation = true);
    fn detects_linked_member_that_counts_as_isolated: assert_detected(281, DIFFERS, |bugs| bugs.denies_links = true);
    fn detects_link_between_two_requests: assert_detected(37, DIFFERS, |bugs| bugs.forgets_links = true);
}
