//! Runs the simulation of watches with many seeds, and shows that it catches planted bugs.
//!
//! `cargo test` runs a fixed range of seeds. `NOMAD_SOAK=N` draws N new ones, `NOMAD_SEED` runs a
//! single seed, and `NOMAD_TRACE=1` prints every event.

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
};

use super::{PlantedBugs, World};
use crate::{sim::seeds, watch::WatchFaults};

const SEEDS: u64 = 10_000;
/// Maximum number of failing seeds reported at once.
const BROKEN_MAX: usize = 8;

/// Runs a seed, and returns how often each kind of event occurred, or the failure.
fn run(seed: u64, bugs: PlantedBugs) -> Result<BTreeMap<&'static str, u64>, String> {
    let run = || {
        let mut world = World::new(seed, bugs);
        world.run_with_faults();
        world.come_to_rest();
        if seed.is_multiple_of(4) {
            world.check_release();
        }
        world.counts
    };
    catch_unwind(AssertUnwindSafe(run)).map_err(|why| {
        let text = why.downcast_ref::<&str>().map(|text| (*text).to_owned());
        text.or_else(|| why.downcast_ref::<String>().cloned()).unwrap_or_default()
    })
}

fn assert_seeds_pass(part: u64) {
    let (seeds, mut sums, mut broken) = (seeds(SEEDS, part, 2), BTreeMap::new(), Vec::new());
    for seed in &seeds {
        match run(*seed, PlantedBugs::default()) {
            Ok(counts) => {
                counts.into_iter().for_each(|(kind, count)| *sums.entry(kind).or_insert(0) += count)
            }
            Err(why) => broken.push(format!("NOMAD_SEED={seed}: {why}")),
        }
        if broken.len() == BROKEN_MAX {
            break;
        }
    }
    println!("{} seeds: {sums:?}", seeds.len());
    assert!(broken.is_empty(), "{}", broken.join("\n"));
    let kinds = [
        "crashes",
        "partitions",
        "removals",
        "transfers",
        "unknown outcomes",
        "moves",
        "rewinds",
        "exits",
        "deletes",
        "gaps",
        "resumptions",
        "stalls",
        "degradations",
    ];
    for kind in kinds.into_iter().filter(|_| seeds.len() >= 500) {
        assert!(sums.contains_key(kind), "no run had {kind}");
    }
}

#[test]
fn watches_converge_under_faults() {
    assert_seeds_pass(0);
}

#[test]
fn watches_converge_under_faults_with_more_seeds() {
    assert_seeds_pass(1);
}

/// A scope was added while a feed was failing, and its next session polled before it had the scope.
#[test]
fn scope_added_during_a_failure_gets_its_changes() {
    run(6_783_338_901_057_233_791, PlantedBugs::default()).unwrap();
}

/// Asserts that some seed fails with this text under the bug, and passes without it.
fn assert_detected(bugs: PlantedBugs, text: &str) {
    let fails = |seed: &u64| run(*seed, bugs).is_err_and(|why| why.contains(text));
    let seed = (0..SEEDS).find(fails).expect("no seed detects the bug");
    println!("detected by NOMAD_SEED={seed}");
    run(seed, PlantedBugs::default()).unwrap();
}

fn in_watcher(plant: impl FnOnce(&mut WatchFaults)) -> PlantedBugs {
    let mut bugs = PlantedBugs::default();
    plant(&mut bugs.watcher);
    bugs
}

const DIFFERS: &str = "differs from the store";

#[test]
fn detects_report_on_accept() {
    assert_detected(
        PlantedBugs { reports_on_accept: true, ..PlantedBugs::default() },
        "was not chosen",
    );
}

#[test]
fn detects_unresolved_round() {
    assert_detected(PlantedBugs { ignores_unknown: true, ..PlantedBugs::default() }, DIFFERS);
}

#[test]
fn detects_snapshot_before_subscription() {
    assert_detected(in_watcher(|bugs| bugs.queries_first = true), DIFFERS);
}

#[test]
fn detects_object_shown_without_read() {
    assert_detected(in_watcher(|bugs| bugs.trusts_reports = true), "is older than");
}

#[test]
fn detects_missing_resynchronisation_after_proposer_dies() {
    assert_detected(in_watcher(|bugs| bugs.ignores_lost_members = true), DIFFERS);
}

#[test]
fn detects_eviction_without_gap() {
    assert_detected(PlantedBugs { evicts_silently: true, ..PlantedBugs::default() }, DIFFERS);
}

#[test]
fn detects_exit_on_change_of_home() {
    assert_detected(in_watcher(|bugs| bugs.exits_on_transfer = true), "is reported as gone");
}

#[test]
fn detects_lost_live_position_that_stays() {
    assert_detected(in_watcher(|bugs| bugs.never_rewinds = true), DIFFERS);
}

#[test]
fn detects_resumption_without_history() {
    assert_detected(in_watcher(|bugs| bugs.resumes_blindly = true), DIFFERS);
}
