//! Exponential backoff.

/// Returns `first` doubled `attempts` times, capped at `max`. Jitter is left to the caller, since
/// its purpose varies.
pub fn exponential(first: u64, attempts: u32, max: u64) -> u64 {
    let factor = 1u64.checked_shl(attempts).unwrap_or(u64::MAX);
    first.saturating_mul(factor).min(max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_max() {
        assert_eq!([0, 1, 5, 6].map(|attempts| exponential(10, attempts, 500)), [10, 20, 320, 500]);
        for attempts in [63, 64, u32::MAX] {
            assert_eq!(exponential(10, attempts, 500), 500, "{attempts}");
            assert_eq!(exponential(0, attempts, 500), 0, "{attempts}");
        }
    }
}
