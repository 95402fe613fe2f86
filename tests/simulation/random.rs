//! The source of all randomness in a run.

use std::{ops::Range, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::SliceRandom as _};

use nomad_ports::Entropy;

/// A seeded generator. Clones share it.
#[derive(Clone)]
pub struct Random(Arc<Mutex<SmallRng>>);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(SmallRng::seed_from_u64(seed))))
    }

    /// Returns an independent generator.
    #[must_use]
    pub fn fork(&self) -> Self {
        Self::new(self.next_u64())
    }

    pub fn below(&self, limit: usize) -> usize {
        self.0.lock().random_range(0..limit)
    }

    /// Returns a number from 0 up to, but not including, 1.
    pub fn fraction(&self) -> f64 {
        self.0.lock().random()
    }

    pub fn chance(&self, probability: f64) -> bool {
        self.fraction() < probability
    }

    pub fn millis(&self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.0.lock().random_range(range))
    }

    pub fn exponential(&self, mean: Duration) -> Duration {
        mean.mul_f64(-(1.0 - self.fraction()).ln())
    }

    pub fn pick<'a, T>(&self, items: &'a [T]) -> Option<&'a T> {
        (!items.is_empty()).then(|| &items[self.below(items.len())])
    }

    /// Returns up to `count` of the items, in random order.
    pub fn sample<T>(&self, items: impl IntoIterator<Item = T>, count: usize) -> Vec<T> {
        let mut items: Vec<_> = items.into_iter().collect();
        items.shuffle(&mut *self.0.lock());
        items.truncate(count);
        items
    }
}

impl Entropy for Random {
    fn next_u64(&self) -> u64 {
        self.0.lock().random()
    }
}
