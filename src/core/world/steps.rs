//! The cost of geometric tests. A step compares a side with a point or with another side.

/// Maximum number of steps in the comparison of two shapes. They take about a fifth of a second.
pub const STEPS_MAX: usize = 4_000_000;

/// The steps that a test may take. Once they are exceeded, the test ends at once, and its result means nothing.
#[derive(Debug)]
pub struct StepBudget {
    spent: usize,
    max: usize,
}

impl StepBudget {
    /// Allows `max` steps.
    pub fn new(max: usize) -> Self {
        Self { spent: 0, max }
    }

    /// Only counts the steps.
    pub fn unlimited() -> Self {
        Self::new(usize::MAX)
    }

    /// Returns the steps so far.
    pub fn spent(&self) -> usize {
        self.spent
    }

    pub(super) fn is_exceeded(&self) -> bool {
        self.spent > self.max
    }

    /// Returns whether the test may take these further steps.
    pub(crate) fn spend(&mut self, steps: usize) -> bool {
        self.spent = self.spent.saturating_add(steps);
        !self.is_exceeded()
    }
}

/// Counts the sides that cross a y, which are those that the test of a point looks at.
#[derive(Debug)]
pub(super) struct CrossingCounts {
    /// The lowest and the highest y of each side, sorted separately.
    lows: Box<[f64]>,
    highs: Box<[f64]>,
}

impl CrossingCounts {
    /// Takes the y of both ends of each side.
    pub fn new(sides: impl Iterator<Item = (f64, f64)>) -> Self {
        let (mut lows, mut highs): (Vec<_>, Vec<_>) =
            sides.map(|(from, to)| (from.min(to), from.max(to))).unzip();
        lows.sort_unstable_by(f64::total_cmp);
        highs.sort_unstable_by(f64::total_cmp);
        Self { lows: lows.into(), highs: highs.into() }
    }

    pub fn at(&self, y: f64) -> usize {
        self.lows.partition_point(|low| *low <= y) - self.highs.partition_point(|high| *high < y)
    }

    pub fn max(&self) -> usize {
        self.lows.iter().map(|low| self.at(*low)).max().unwrap_or(0)
    }
}
