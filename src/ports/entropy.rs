//! Randomness port, so that a seed can reproduce a run.

use rand::RngExt as _;

/// A source of random numbers.
pub trait Entropy: Send + Sync + 'static {
    fn next_u64(&self) -> u64;
}

/// The thread's generator, seeded by the operating system. It is cryptographically secure, and makes
/// the node's keys.
#[derive(Debug, Clone, Copy, Default)]
pub struct OsEntropy;

impl Entropy for OsEntropy {
    #[expect(clippy::disallowed_methods, reason = "this is the adapter for real randomness")]
    fn next_u64(&self) -> u64 {
        rand::rng().random()
    }
}
