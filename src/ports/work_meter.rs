//! Counts and samples the operations on this node's replicas, for balancing.

use std::{mem, sync::Arc};

use parking_lot::Mutex;

use nomad_core::{
    balance::{WorkSample, WorkSampler},
    model::{object::ObjectId, time::MonotonicUs},
};

/// The least length of a period.
const PERIOD_US: u64 = 4_000_000;

#[derive(Debug, Default)]
pub struct WorkMeter(Mutex<Periods>);

#[derive(Debug, Default)]
struct Periods {
    current: WorkSampler,
    since: MonotonicUs,
    last: Arc<WorkSample>,
}

impl WorkMeter {
    /// Records one operation for each id.
    pub fn record<'a>(&self, ids: impl IntoIterator<Item = &'a ObjectId>) {
        let current = &mut self.0.lock().current;
        ids.into_iter().for_each(|id| current.record(id));
    }

    /// Ends the current period if it is long enough, and returns the last one that has ended.
    pub fn recent(&self, now: MonotonicUs) -> Arc<WorkSample> {
        let mut periods = self.0.lock();
        let period_us = now.since(periods.since);
        if period_us >= PERIOD_US {
            periods.last = Arc::new(mem::take(&mut periods.current).finish(period_us));
            periods.since = now;
        }
        Arc::clone(&periods.last)
    }
}
