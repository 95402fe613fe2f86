//! The time that a node may spend on background work, shared evenly by the kinds that are running.
//!
//! The share of the cores halves while clients' requests queue, and grows while they do not, as in CockroachDB's
//! elastic CPU limiter. Work that clients cause is exempt, because it has to keep up with them: the replication and
//! publication of new writes, expiry, and the purge of tombstones.
//!
//! Invariant: every kind of work proceeds. The share has a floor, and no pause exceeds [`PAUSE_US_MAX`].

use strum::EnumCount;

use super::time::MonotonicUs;

/// The share is adjusted once in each period.
const PERIOD_US: u64 = 100_000;
/// Clients queue if their messages wait longer than this in a mailbox, on average.
const CLIENT_WAIT_US_MAX: u64 = 250;
/// Shares are in thousandths of all cores. The step is added in each period in which no client queues.
const SHARE_FULL: u64 = 1_000;
const SHARE_FLOOR: u64 = 50;
const SHARE_STEP: u64 = 25;
/// Work may run ahead of the budget by this much, so that a small job never waits.
const BURST_US: u64 = 20_000;
pub const PAUSE_US_MAX: u64 = 5_000_000;

/// A kind of background work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, EnumCount)]
pub enum Work {
    /// Registers that are read for a census, a count, a comparison or a search.
    Scan,
    /// Objects of a rescan's bulk copy.
    BulkCopy,
    /// Rounds that repair a replica.
    Repair,
    /// Entries that an import or a handover sends to the directory.
    DirectoryEntry,
    /// Objects of a sweep or a handoff.
    Publication,
    /// Objects that go to another group.
    Transfer,
    /// Segments that get a later expiry.
    Extension,
}

impl Work {
    /// Returns an estimate of the CPU time that one item takes on one node. The share adapts to an error in
    /// it, but work that is charged too little takes too much of each increase.
    fn item_us(self) -> u64 {
        match self {
            Self::Scan => 4,
            Self::DirectoryEntry => 40,
            Self::Publication => 60,
            Self::BulkCopy => 75,
            Self::Repair => 100,
            Self::Extension => 300,
            Self::Transfer => 500,
        }
    }
}

/// The times that clients' messages have waited in mailboxes.
#[derive(Debug, Clone, Copy, Default)]
pub struct ClientWaits {
    pub count: u64,
    pub total_us: u64,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct BudgetStats {
    /// The fraction of the cores that background work may take.
    pub share: f64,
    /// The estimated CPU time of all work so far.
    pub spent_us: u64,
}

#[derive(Debug)]
pub struct WorkBudget {
    cores: u64,
    share: u64,
    adjusted_at: MonotonicUs,
    /// For each kind, the time at which its share has paid for its work so far.
    paid_at: [MonotonicUs; Work::COUNT],
    spent_us: u64,
}

impl WorkBudget {
    pub fn new(cores: usize) -> Self {
        let (adjusted_at, paid_at, spent_us) = Default::default();
        Self { cores: cores.max(1) as u64, share: SHARE_FULL, adjusted_at, paid_at, spent_us }
    }

    pub fn stats(&self) -> BudgetStats {
        BudgetStats { share: self.share as f64 / SHARE_FULL as f64, spent_us: self.spent_us }
    }

    /// Adjusts the share for the periods that have ended. `take_waits` returns the waits since its last call.
    pub fn adjust(&mut self, now: MonotonicUs, take_waits: impl FnOnce() -> ClientWaits) {
        let periods = now.since(self.adjusted_at) / PERIOD_US;
        if periods == 0 {
            return;
        }
        self.adjusted_at = now;
        let ClientWaits { count, total_us } = take_waits();
        // A few requests that have waited, as behind a slow step, do not show a queue that has lasted.
        let is_queueing = total_us > count.max(periods * 10).saturating_mul(CLIENT_WAIT_US_MAX);
        let share = match is_queueing {
            true => self.share >> periods.min(SHARE_FULL.ilog2().into()),
            false => self.share.saturating_add(periods.saturating_mul(SHARE_STEP)),
        };
        self.share = share.clamp(SHARE_FLOOR, SHARE_FULL);
    }

    /// Records work on `items`. Returns the pause that pays for it.
    pub fn spend(&mut self, now: MonotonicUs, work: Work, items: usize) -> u64 {
        let cost_us = work.item_us().saturating_mul(items as u64);
        self.spent_us = self.spent_us.saturating_add(cost_us);
        let is_other_running =
            |(kind, paid_at): &(usize, &MonotonicUs)| *kind != work as usize && **paid_at > now;
        let running = 1 + self.paid_at.iter().enumerate().filter(is_other_running).count() as u64;
        let time_us = cost_us.saturating_mul(running * SHARE_FULL) / (self.share * self.cores);
        if let Some(paid_at) = self.paid_at.get_mut(work as usize) {
            *paid_at = now.max(*paid_at).plus_us(time_us).min(now.plus_us(PAUSE_US_MAX));
        }
        self.pause_us(now, work)
    }

    /// Returns how long this kind of work has to wait.
    pub fn pause_us(&self, now: MonotonicUs, work: Work) -> u64 {
        let debt_us = self.paid_at.get(work as usize).map_or(0, |paid_at| paid_at.since(now));
        debt_us.saturating_sub(BURST_US)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: u64 = 1_000_000;
    const QUEUEING: ClientWaits = ClientWaits { count: 1_000, total_us: 1_000_000 };

    /// Runs jobs for 100 s on two cores, each in pieces of its own size. Returns the time that each has got.
    fn run(jobs: &[(Work, usize)], waits: ClientWaits) -> Vec<f64> {
        let mut budget = WorkBudget::new(2);
        let (mut due, mut spent_us) = (vec![MonotonicUs(S); jobs.len()], vec![0; jobs.len()]);
        while let Some((now, job)) =
            due.iter().copied().zip(0..).min().filter(|it| it.0.0 < 101 * S)
        {
            let (work, items) = jobs[job];
            budget.adjust(now, || waits);
            due[job] = now.plus_us(budget.spend(now, work, items));
            spent_us[job] += work.item_us() * items as u64;
        }
        spent_us.into_iter().map(|us| us as f64 / S as f64).collect()
    }

    #[test]
    fn jobs_share_the_cores_or_the_floor_evenly_whatever_the_size_of_their_pieces() {
        let jobs = [(Work::Transfer, 200), (Work::Scan, 1_000), (Work::Repair, 1)];
        for (waits, total_s) in [(ClientWaits::default(), 200.0), (QUEUEING, 10.0)] {
            for spent_s in run(&jobs, waits) {
                assert!((spent_s * 3.0 / total_s - 1.0).abs() < 0.1, "{spent_s} of {total_s}");
            }
            assert!((run(&jobs[..1], waits)[0] / total_s - 1.0).abs() < 0.05);
        }
    }

    #[test]
    fn share_falls_within_a_second_and_recovers_within_four() {
        let mut budget = WorkBudget::new(2);
        let mut share_after = |periods: std::ops::Range<u64>, waits| {
            periods.for_each(|period| budget.adjust(MonotonicUs(period * PERIOD_US), || waits));
            budget.stats().share
        };
        assert_eq!(share_after(1..10, ClientWaits { count: 1, total_us: 2_000 }), 1.0);
        assert_eq!(share_after(10..20, QUEUEING), 0.05);
        assert_eq!(share_after(20..60, ClientWaits { count: 1_000, total_us: 50_000 }), 1.0);
    }

    #[test]
    fn no_amount_of_work_stops_a_kind_for_longer_than_the_limit() {
        let (mut budget, now) = (WorkBudget::new(1), MonotonicUs(S));
        assert_eq!(budget.spend(now, Work::Repair, 100), 0);
        assert_eq!(budget.spend(now, Work::Scan, usize::MAX), PAUSE_US_MAX - BURST_US);
        assert_eq!(budget.pause_us(now.plus_us(PAUSE_US_MAX), Work::Scan), 0);
    }
}
