//! Former members return with the replicas that they had when they were cut off or died.

mod episodes;
mod fixture;
mod lone_commits;
mod oracle;
mod schedules;
mod workload;

use std::sync::Mutex;

use super::{Summary, check_seeds, number, run_with};

fn run_seed(seed: u64) -> Result<Summary, String> {
    // It outlives a run that panics.
    let schedule = Mutex::new(Vec::<String>::new());
    run_with(seed, async |seed, world| episodes::run(seed, world, &schedule).await)
        .map_err(|error| format!("{error}\n{}", schedule.lock().unwrap().join("\n")))
}

/// Two members are cut off and forced out, and the group changes an object of which they have the last copy.
#[test]
fn last_copy_from_a_split_group_conflicts_with_a_later_write() {
    run_seed(1397).unwrap();
}

/// Each confirms the other's membership, while the group denies it.
#[test]
fn two_members_that_return_together_learn_of_their_removal() {
    run_seed(1139).unwrap();
}

/// Two members give up the only group of a network, which continues without them.
#[test]
fn minority_that_has_forgotten_the_network_table_takes_it_again() {
    run_seed(5473).unwrap();
}

/// The same, but they join that very group again, which is still the only one.
#[test]
fn member_that_rejoins_the_only_group_takes_its_network_table_again() {
    run_seed(20547).unwrap();
}

/// The sides of the split group meet in a fork (5060, 5456), a drain (5315) or a third group (5438).
#[test]
fn last_copy_conflicts_with_a_write_after_a_forced_change_wherever_they_meet() {
    for seed in [5060, 5315, 5438, 5456] {
        run_seed(seed).unwrap();
    }
}

#[test]
fn delete_during_a_merge_is_not_undone_by_the_last_member() {
    run_seed(5368).unwrap();
}

/// A group of one asks to be listed, and loses its power before the response.
#[test]
fn group_that_restarts_while_it_is_listed_does_not_remain_in_the_table() {
    run_seed(21963).unwrap();
}

#[test]
fn safe_writes_survive_the_return_of_former_members() {
    let is_long = number("NOMAD_LONG").is_some();
    let counts = check_seeds(if is_long { 12 } else { 2 }, run_seed);
    assert!(counts.contains_key("succeeded"), "the checks had nothing to check");
    if is_long && number("NOMAD_SEED").is_none() {
        let missing: Vec<_> =
            episodes::KINDS.iter().filter(|kind| !counts.contains_key(*kind)).collect();
        assert!(missing.is_empty(), "no seed has injected {missing:?}");
    }
}
