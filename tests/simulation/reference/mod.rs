//! The reference test of writes: one sequential writer uses the public interfaces, and a plain model predicts each
//! reply, the objects, their history and the events of triggers.
//!
//! To add an operation, give it a variant or a field in `request`, its effect in `record`, a translation in each
//! adapter of `interfaces` that has it, and a draw in `generator`.

mod backup;
mod cluster;
mod generator;
mod interfaces;
mod model;
mod planted;
mod program;
mod record;
mod request;
mod schedules;
mod silence;
mod speed;
mod tracks;
mod trigger;
mod writer;

use self::{
    interfaces::Interface,
    program::{run_fleet_seed, run_seed},
};
use crate::fault_sim::check_seeds;

const QUICK_SEEDS: u64 = 64;

#[test]
fn random_programs_match_the_model() {
    let counts = check_seeds(QUICK_SEEDS, run_seed);
    if std::env::var_os("NOMAD_SEED").is_none() && std::env::var_os("NOMAD_SOAK").is_none() {
        let steps = ["fast", "safe", "live", "repeat", "query", "fence", "event", "restored event"];
        for kind in Interface::ALL.map(Interface::name).into_iter().chain(steps) {
            assert!(counts.get(kind) > Some(&0), "no program has a {kind}");
        }
    }
}

#[test]
fn random_programs_with_history_silence_and_a_speed_limit_match_the_model() {
    let counts = check_seeds(QUICK_SEEDS / 2, run_fleet_seed);
    if std::env::var_os("NOMAD_SEED").is_none() && std::env::var_os("NOMAD_SOAK").is_none() {
        for kind in ["sample", "resumed event", "speed limit", "restored event"] {
            assert!(counts.get(kind) > Some(&0), "no program has a {kind}");
        }
    }
}

#[test]
fn seed_gives_the_same_program_and_run_twice() {
    for seed in 0..8 {
        let first = run_seed(seed);
        // Another thread has other hash keys and thread-local caches.
        assert_eq!(std::thread::spawn(move || run_seed(seed)).join().unwrap(), first, "{seed}");
    }
}

/// The transaction responds before the writer's replica has applied the delete.
#[test]
fn live_move_right_after_a_delete_in_a_transaction_is_refused() {
    run_seed(1558).unwrap();
}

/// A fast put between the moves of one run is replicated before them.
#[test]
fn exit_has_the_position_of_the_first_move_outside_although_a_put_overtakes_it() {
    run_seed(1893).unwrap();
}

/// The put takes the subject out of the filter, and the node has cached the object without its value.
#[test]
fn fast_put_outside_the_home_does_not_overtake_an_entry() {
    run_seed(3565).unwrap();
}

/// The second delete finds a published copy from before the first.
#[test]
fn fast_delete_after_a_replicated_one_finds_no_object() {
    run_seed(4290).unwrap();
}

/// The put carries the second report's position, and is replicated before both reports.
#[test]
fn second_of_two_fast_reports_with_one_time_wins_although_a_put_overtakes_them() {
    run_seed(7809).unwrap();
}

/// The subject has no open visit, so nothing examines it when it expires.
#[test]
fn backup_has_the_waiting_events_of_a_subject_that_has_just_expired() {
    run_seed(21054).unwrap();
}
