//! The reference test of writes: one sequential writer uses the public interfaces, and a plain model predicts each
//! reply, the objects, their history and the events of triggers.
//!
//! To add an operation, give it a variant or a field in `request`, its effect in `record`, a translation in each
//! adapter of `interfaces` that has it, and a draw in `generator`.

mod backup;
mod cluster;
mod drives;
mod generator;
mod interfaces;
mod model;
mod planted;
mod program;
mod record;
mod request;
mod rotation;
mod schedules;
mod search;
mod search_model;
mod silence;
mod speed;
mod tracks;
mod trigger;
mod trucks;
mod writer;

use self::{
    interfaces::Interface,
    program::{run_fleet_seed, run_seed},
};
use crate::fault_sim::check_seeds;

/// Any 32 consecutive seeds have every topology.
fn seed_count() -> u64 {
    if std::env::var_os("NOMAD_LONG").is_some() { 192 } else { 32 }
}

#[test]
fn random_programs_match_the_model() {
    let counts = check_seeds(seed_count(), run_seed);
    if std::env::var_os("NOMAD_SEED").is_none() && std::env::var_os("NOMAD_SOAK").is_none() {
        let steps = ["fast", "safe", "live", "repeat", "query", "fence", "event", "restored event"];
        let filters = ["filter that holds", "filter that fails", "filter in a commit"];
        let events = [
            "paired event",
            "reassignment",
            "alert",
            "field",
            "truncated field",
            "event in the library",
        ];
        let interfaces = Interface::ALL.map(Interface::name);
        for kind in interfaces.into_iter().chain(steps).chain(filters).chain(events) {
            assert!(counts.get(kind) > Some(&0), "no program has a {kind}");
        }
    }
}

#[test]
fn random_programs_with_history_silence_and_a_speed_limit_match_the_model() {
    let counts = check_seeds(seed_count() / 2, run_fleet_seed);
    if std::env::var_os("NOMAD_SEED").is_none() && std::env::var_os("NOMAD_SOAK").is_none() {
        for kind in ["sample", "visit", "segment", "resumed event", "speed limit", "restored event"]
        {
            assert!(counts.get(kind) > Some(&0), "no program has a {kind}");
        }
    }
}

#[test]
fn trips_and_visits_of_random_drives_match_the_model_and_the_events() {
    let counts = check_seeds(seed_count() / 2, drives::run_seed);
    if std::env::var_os("NOMAD_SEED").is_none() && std::env::var_os("NOMAD_SOAK").is_none() {
        for kind in ["trip", "stop", "gap", "visit", "cut visit", "event", "noisy sample"] {
            assert!(counts.get(kind) > Some(&0), "no program has a {kind}");
        }
    }
}

#[test]
fn random_reports_of_trucks_have_the_model_s_alerts_feed_and_totals() {
    let counts = check_seeds(seed_count() / 2, trucks::run_seed);
    if std::env::var_os("NOMAD_SEED").is_none() && std::env::var_os("NOMAD_SOAK").is_none() {
        for kind in ["feed", "alarms", "speeding", "after-hours", "resend", "late report", "total"]
        {
            assert!(counts.get(kind) > Some(&0), "no program has a {kind}");
        }
    }
}

#[test]
fn random_programs_behind_a_load_balancer_match_the_model() {
    let counts = check_seeds(seed_count() / 2, rotation::run_seed);
    assert!(counts.get("step") > Some(&0), "no program has a step");
}

#[test]
fn seed_gives_the_same_program_and_run_twice() {
    for seed in 0..8 {
        let first = run_seed(seed);
        // Another thread has other hash keys and thread-local caches.
        assert_eq!(std::thread::spawn(move || run_seed(seed)).join().unwrap(), first, "{seed}");
    }
}
