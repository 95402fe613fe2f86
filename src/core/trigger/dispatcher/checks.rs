//! The subjects that were written without events, until they are checked against this node's fences (trigger rule 3).

use indexmap::IndexSet;
use rustc_hash::FxBuildHasher;

use crate::model::{object::ObjectId, time::MonotonicUs};

/// The writes of such a period are examined together, so that a subject which keeps moving costs one examination in it.
const PERIOD_US: u64 = 2_000_000;
/// The period just after a change of the catalog, whose sweep misses the subjects that a round or a transfer has yet to store.
const SHORT_PERIOD_US: u64 = 50_000;
/// The checks of the other replicas matter only if the responsible one has missed a write. The period is shorter than
/// their delay of a flush, so that they see the responsible one's flush first.
const OTHERS_PERIOD_US: u64 = 20_000_000;

#[derive(Debug, Default)]
struct Period {
    subjects: IndexSet<ObjectId, FxBuildHasher>,
    end: Option<MonotonicUs>,
}

#[derive(Debug, Default)]
pub(super) struct Checks {
    /// The subjects for which this node is responsible, and the others.
    own: Period,
    others: Period,
    /// The subjects whose period has ended.
    due: Vec<ObjectId>,
    short_until: MonotonicUs,
}

impl Checks {
    pub fn add(
        &mut self,
        now: MonotonicUs,
        id: ObjectId,
        is_responsible: impl FnOnce(&ObjectId) -> bool,
    ) {
        let is_short = now < self.short_until;
        if !is_short && [&self.others, &self.own].iter().any(|it| it.subjects.contains(&id)) {
            return;
        }
        let (period, length_us) = match is_responsible(&id) {
            true if is_short => (&mut self.own, SHORT_PERIOD_US),
            true => (&mut self.own, PERIOD_US),
            false => (&mut self.others, OTHERS_PERIOD_US),
        };
        period.subjects.insert(id);
        let end = now.plus_us(length_us);
        period.end = Some(period.end.map_or(end, |earlier| earlier.min(end)));
    }

    pub fn on_catalog_changed(&mut self, now: MonotonicUs) {
        self.short_until = now.plus_us(PERIOD_US);
    }

    /// Ends the longer period, because this node may have become responsible for its subjects.
    pub fn reassign(&mut self, now: MonotonicUs) {
        self.others.end = self.others.end.map(|end| end.min(now));
    }

    pub fn next_due(&self) -> Option<MonotonicUs> {
        match self.due.is_empty() {
            true => self.own.end.into_iter().chain(self.others.end).min(),
            false => Some(MonotonicUs(0)),
        }
    }

    /// Returns up to `limit` subjects to examine now.
    pub fn take(&mut self, now: MonotonicUs, limit: usize) -> Vec<ObjectId> {
        if self.due.is_empty() {
            for period in [&mut self.others, &mut self.own] {
                if period.end.take_if(|end| *end <= now).is_some() {
                    self.due.extend(std::mem::take(&mut period.subjects));
                }
            }
        }
        self.due.split_off(self.due.len().saturating_sub(limit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::id;

    #[test]
    fn period_is_short_only_just_after_a_change_of_the_catalog() {
        let mut checks = Checks::default();
        checks.add(MonotonicUs(0), id("before"), |_| true);
        checks.on_catalog_changed(MonotonicUs(0));
        checks.add(MonotonicUs(0), id("after"), |_| true);
        assert_eq!(checks.take(MonotonicUs(SHORT_PERIOD_US), 10), [id("before"), id("after")]);
        checks.add(MonotonicUs(PERIOD_US), id("later"), |_| true);
        assert_eq!(checks.next_due(), Some(MonotonicUs(2 * PERIOD_US)));
    }

    #[test]
    fn other_replica_checks_a_subject_once_in_its_period_or_when_the_members_change() {
        let mut checks = Checks::default();
        let mut counts = [0, 0];
        for second in 0..=63 {
            let now = MonotonicUs(second * 1_000_000);
            checks.add(now, id("own"), |_| true);
            checks.add(now, id("other"), |_| false);
            checks.take(now, 10).iter().for_each(|it| counts[usize::from(*it == id("other"))] += 1);
        }
        assert_eq!(counts, [21, 3]);
        let now = MonotonicUs(64_000_000);
        checks.reassign(now);
        assert_eq!(checks.next_due(), Some(now));
        assert_eq!(checks.take(now, 10), [id("other")]);
    }
}
