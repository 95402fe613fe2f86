//! The confidence interval with which the benchmarks compare two binaries.

#[allow(dead_code, reason = "only the benchmarks print tables")]
#[path = "../../../benches/support/stats.rs"]
mod stats;

/// Compares rounds whose ratios are their ranks.
fn compare(rounds: usize) -> String {
    let runs: Vec<_> = (1..=rounds).rev().map(|rank| 2.0 * rank as f64).collect();
    stats::Comparison::of(&runs, &vec![2.0; rounds]).text()
}

#[test]
fn interval_has_the_ranks_of_the_sign_test() {
    assert_eq!(compare(6), "3.50 [1.00, 6.00]");
    assert_eq!(compare(9), "5.00 [2.00, 8.00]");
    assert_eq!(compare(20), "10.50 [6.00, 15.00]");
    assert_eq!(compare(100), "50.50 [40.00, 61.00]");
    // The probability of a single outcome is too small for an `f64` here.
    assert_eq!(compare(2_000), "1000.50 [956.00, 1045.00]");
}

#[test]
fn five_rounds_give_only_a_range() {
    assert_eq!(compare(5), "3.00 (1.00-5.00)");
}
