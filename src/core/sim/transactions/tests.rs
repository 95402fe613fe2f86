//! Runs the simulation of transactions with many seeds, and shows that it catches planted bugs.
//!
//! `cargo test` runs a fixed range of seeds. `NOMAD_SOAK=N` draws N new ones, `NOMAD_SEED` runs a
//! single seed, and `NOMAD_TRACE=1` prints every event.

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
};

use super::{PlantedBugs, World};
use crate::{sim::seeds, transaction::TransactionFaults};

const SEEDS: u64 = 20_000;
/// Maximum number of failing seeds reported at once.
const BROKEN_MAX: usize = 8;

/// Runs a scenario to its end, and returns how often each kind of event occurred, or the failure.
pub fn outcome(scenario: impl FnOnce() -> World) -> Result<BTreeMap<&'static str, u64>, String> {
    let run = || {
        let mut world = scenario();
        world.check();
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
        match outcome(|| World::random(*seed, PlantedBugs::default())) {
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
    for kind in kinds.into_iter().filter(|_| seeds.len() >= 500) {
        assert!(sums.contains_key(kind), "no run had {kind}");
    }
}

#[test]
fn transactions_are_strictly_serializable() {
    assert_seeds_pass(0);
}

#[test]
fn transactions_are_strictly_serializable_with_more_seeds() {
    assert_seeds_pass(1);
}

pub const NO_ORDER: &str = "no serial order fits";
const TWICE: &str = "has committed twice";

pub fn in_rules(plant: impl FnOnce(&mut TransactionFaults)) -> PlantedBugs {
    let mut bugs = PlantedBugs::default();
    plant(&mut bugs.rules);
    bugs
}

/// Asserts that some seed fails with this text under the bug, and passes without it.
fn assert_detected(bugs: PlantedBugs, text: &str) {
    let fails =
        |seed: &u64| outcome(|| World::random(*seed, bugs)).is_err_and(|it| it.contains(text));
    let seed = (0..SEEDS).find(fails).expect("no seed detects the bug");
    println!("detected by NOMAD_SEED={seed}");
    outcome(|| World::random(seed, PlantedBugs::default())).unwrap();
}

#[test]
fn detects_writer_ignores_intent() {
    assert_detected(in_rules(|bugs| bugs.writer_ignores_intent = true), NO_ORDER);
}

#[test]
fn detects_named_by_client() {
    assert_detected(in_rules(|bugs| bugs.named_by_client = true), NO_ORDER);
}

#[test]
fn detects_commit_without_intent() {
    assert_detected(in_rules(|bugs| bugs.commit_without_intent = true), NO_ORDER);
}

#[test]
fn detects_apply_any_lock() {
    assert_detected(in_rules(|bugs| bugs.apply_any_lock = true), NO_ORDER);
}

#[test]
fn detects_release_primary_early() {
    assert_detected(in_rules(|bugs| bugs.release_primary_early = true), NO_ORDER);
}

#[test]
fn detects_roll_back_on_timeout() {
    assert_detected(in_rules(|bugs| bugs.roll_back_on_timeout = true), NO_ORDER);
}

#[test]
fn detects_reader_ignores_intent() {
    assert_detected(in_rules(|bugs| bugs.reader_ignores_intent = true), NO_ORDER);
}

#[test]
fn detects_reader_trusts_missing_primary() {
    assert_detected(in_rules(|bugs| bugs.reader_trusts_missing_primary = true), NO_ORDER);
}

#[test]
fn detects_unknown_reported_as_aborted() {
    assert_detected(
        in_rules(|bugs| bugs.unknown_reported_as_aborted = true),
        "is reported as not done",
    );
}

#[test]
fn detects_forgets_keys() {
    assert_detected(in_rules(|bugs| bugs.forgets_keys = true), TWICE);
}

#[test]
fn detects_refuses_without_abort() {
    assert_detected(in_rules(|bugs| bugs.refuses_without_abort = true), NO_ORDER);
}

#[test]
fn detects_placeholder_is_newest() {
    assert_detected(in_rules(|bugs| bugs.placeholder_is_newest = true), NO_ORDER);
}

#[test]
fn detects_transfer_ignores_intent() {
    assert_detected(in_rules(|bugs| bugs.transfer_ignores_intent = true), NO_ORDER);
}

#[test]
fn detects_duplicated_commit() {
    assert_detected(PlantedBugs { duplicates_commits: true, ..PlantedBugs::default() }, TWICE);
}
