//! Former members return with the replicas that they had when they were cut off or died.

mod episodes;
mod fixture;
mod fleet;
mod lone_commits;
mod merges;
mod oracle;
mod pages;
mod schedules;
mod splits;
mod tracks;
pub(super) mod workload;

use std::sync::Mutex;

use super::{Summary, check_seeds, number, run_with};

fn run_seed(seed: u64) -> Result<Summary, String> {
    // It outlives a run that panics.
    let schedule = Mutex::new(Vec::<String>::new());
    run_with(seed, async |seed, world| episodes::run(seed, world, &schedule).await)
        .map_err(|error| format!("{error}\n{}", schedule.lock().unwrap().join("\n")))
}

#[test]
fn safe_writes_survive_the_return_of_former_members() {
    let is_long = number("NOMAD_LONG").is_some();
    let counts = check_seeds(if is_long { 36 } else { 2 }, run_seed);
    assert!(
        counts.contains_key("succeeded") && counts.contains_key("event"),
        "the checks had nothing to check"
    );
    if is_long && number("NOMAD_SEED").is_none() {
        let missing: Vec<_> =
            episodes::KINDS.iter().filter(|kind| !counts.contains_key(*kind)).collect();
        assert!(missing.is_empty(), "no seed has injected {missing:?}");
    }
}
