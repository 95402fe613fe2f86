//! Limits the reads that ask for published copies because their home is slow (home rule 21).
//!
//! A search for copies costs several times as much as the read. If every slow read made one, overloaded homes
//! would stay overloaded.

use std::collections::BTreeMap;

use super::GroupName;
use crate::model::{GROUPS_MAX, time::MonotonicUs};

/// Each response of a home earns one credit, and a hedge takes this many.
const HEDGE_CREDITS: u32 = 20;
/// The hedges that may follow each other without any response.
const BURST: u32 = 256;
/// A home that has responded to no read for this long counts as down, and its hedges are free.
pub const SILENCE_US: u64 = 250_000;

#[derive(Debug)]
pub struct HedgeBudget {
    credits: u32,
    /// The last response of each home, and of any.
    responded_at: BTreeMap<GroupName, MonotonicUs>,
    any_responded_at: Option<MonotonicUs>,
}

impl Default for HedgeBudget {
    fn default() -> Self {
        Self {
            credits: BURST * HEDGE_CREDITS,
            responded_at: BTreeMap::new(),
            any_responded_at: None,
        }
    }
}

impl HedgeBudget {
    pub fn on_response(&mut self, now: MonotonicUs, home: Option<&GroupName>) {
        self.credits = (self.credits + 1).min(BURST * HEDGE_CREDITS);
        self.any_responded_at = Some(now);
        if self.responded_at.len() >= GROUPS_MAX {
            self.responded_at.clear();
        }
        self.responded_at.extend(home.map(|home| (home.clone(), now)));
    }

    /// Returns whether a read may ask for copies now. A read whose `home` is unknown may be waiting for any
    /// group, so its hedge is also free while `is_any_group_down`.
    pub fn admit(
        &mut self,
        now: MonotonicUs,
        home: Option<&GroupName>,
        is_any_group_down: bool,
    ) -> bool {
        let responded_at = match home {
            Some(home) => self.responded_at.get(home).copied(),
            None => self.any_responded_at.filter(|_| !is_any_group_down),
        };
        if responded_at.is_none_or(|at| now.since(at) >= SILENCE_US) {
            return true;
        }
        self.credits.checked_sub(HEDGE_CREDITS).inspect(|left| self.credits = *left).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_home_gets_a_share_of_hedges_and_a_silent_one_gets_all() {
        let (mut budget, now) = (HedgeBudget::default(), MonotonicUs(0));
        let [slow, silent] = ["slow", "silent"].map(GroupName::from);
        let mut hedges = |reads| {
            let read = |_: &u32| {
                budget.on_response(now, Some(&slow));
                budget.admit(now, Some(&slow), true)
            };
            (0..reads).filter(read).count()
        };
        assert_eq!(hedges(BURST), BURST as usize);
        hedges(1_000);
        assert_eq!(hedges(2_000), 100);
        while budget.admit(now, Some(&slow), false) {}
        assert!(!budget.admit(now, None, false));
        assert!(budget.admit(now, Some(&silent), false) && budget.admit(now, None, true));
        assert!(budget.admit(now.plus_us(SILENCE_US), Some(&slow), false));
    }
}
