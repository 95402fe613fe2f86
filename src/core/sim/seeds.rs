//! Runs a simulation with many seeds, and shows that it catches planted bugs.
//!
//! `cargo test` runs a fixed range of seeds. `NOMAD_SOAK=N` draws N new ones, and `NOMAD_SEED` runs a single one.

use std::panic::{AssertUnwindSafe, catch_unwind};

use rand::{TryRng as _, rngs::SysRng};

use super::kernel::Counts;

/// Maximum number of failing seeds reported at once.
const BROKEN_MAX: usize = 5;

/// Defines a test for each row.
macro_rules! cases {
    ($($(#[$meta:meta])* fn $name:ident: $body:expr;)+) => {$(
        $(#[$meta])*
        #[test]
        fn $name() {
            $body;
        }
    )+};
}
pub(super) use cases;

pub fn number(variable: &str) -> Option<u64> {
    let parse = |text: String| {
        text.parse().unwrap_or_else(|_| panic!("{variable}={text} is not an unsigned number"))
    };
    std::env::var(variable).ok().map(parse)
}

/// Returns how many of `all` seeds a test runs: all with `NOMAD_LONG`, otherwise a tenth.
pub fn seed_count(all: u64) -> u64 {
    if std::env::var_os("NOMAD_LONG").is_some() { all } else { all.div_ceil(10) }
}

/// Returns one part of a range of `all` seeds, or of those that the environment asks for. The parts are separate tests, so
/// that they run in parallel.
pub fn seeds(all: u64, part: u64, parts: u64) -> Vec<u64> {
    select(seed_count(all), part, parts)
}

/// Like [`seeds`], for a simulation so fast that the quick set runs all its seeds.
pub fn all_seeds(count: u64) -> Vec<u64> {
    select(count, 0, 1)
}

fn select(count: u64, part: u64, parts: u64) -> Vec<u64> {
    nomad_oracles::assert_test_is_listed();
    match (number("NOMAD_SEED"), number("NOMAD_SOAK")) {
        (Some(seed), _) => Vec::from_iter((part == 0).then_some(seed)),
        (_, Some(count)) => (0..count / parts).map(|_| SysRng.try_next_u64().unwrap()).collect(),
        _ => (part * count / parts..(part + 1) * count / parts).collect(),
    }
}

/// Returns the message of a run that panics.
pub fn outcome<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run)).map_err(|why| {
        let text = why.downcast_ref::<&str>().map(|text| (*text).to_owned());
        text.or_else(|| why.downcast_ref::<String>().cloned()).unwrap_or_default()
    })
}

/// Asserts that no seed panics. Prints and returns the sums of their counts.
pub fn assert_pass(seeds: impl IntoIterator<Item = u64>, run: impl Fn(u64) -> Counts) -> Counts {
    let (mut sums, mut broken) = (Counts::new(), Vec::new());
    for seed in seeds {
        match outcome(|| run(seed)) {
            Ok(counts) => {
                for (kind, count) in counts.into_iter().chain([("seeds", 1)]) {
                    *sums.entry(kind).or_default() += count;
                }
            }
            Err(why) => broken.push(format!("NOMAD_SEED={seed}: {why}")),
        }
        if broken.len() == BROKEN_MAX {
            break;
        }
    }
    println!("{sums:?}");
    assert!(broken.is_empty(), "{}", broken.join("\n"));
    sums
}

/// Asserts that each of these kinds of event has occurred, if enough seeds have run.
pub fn assert_occurred(sums: &Counts, kinds: &[&str]) {
    for kind in kinds.iter().filter(|_| sums.get("seeds") >= Some(&500)) {
        assert!(sums.contains_key(kind), "no run had {kind}");
    }
}

/// Returns fault flags after `plant` has set some.
pub fn planted<T: Default>(plant: impl FnOnce(&mut T)) -> T {
    let mut bugs = T::default();
    plant(&mut bugs);
    bugs
}

/// Asserts that one of the first `within` seeds fails with a message that has one of `symptoms`, and returns that seed.
///
/// The search begins at `likely` and wraps around. That only saves time: a change of the protocol changes what a seed does.
pub fn assert_some_seed_fails<T>(
    likely: u64,
    within: u64,
    symptoms: &[&str],
    run: impl Fn(u64) -> T,
) -> u64 {
    let within = number("NOMAD_WITHIN").unwrap_or(within);
    let mut seeds = match number("NOMAD_SEED") {
        Some(seed) => (seed..seed + 1).chain(0..0),
        None => (likely..within).chain(0..likely.min(within)),
    };
    let caught = seeds.find(|seed| {
        let Err(why) = outcome(|| run(*seed)) else { return false };
        println!("NOMAD_SEED={seed}: {}", why.lines().next().unwrap_or_default());
        symptoms.iter().any(|symptom| why.contains(symptom))
    });
    caught.unwrap_or_else(|| panic!("the bug was not detected in {within} seeds"))
}
