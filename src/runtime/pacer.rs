//! The node's [`WorkBudget`], as its actors share it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;

use nomad_core::model::work_budget::{BudgetStats, ClientWaits, Work, WorkBudget};
use nomad_ports::Clock;

/// Paces background work.
pub struct Pacer {
    clock: Arc<dyn Clock>,
    budget: Mutex<WorkBudget>,
    /// Outside the lock, because every message of a client adds to them.
    waits: AtomicU64,
    waited_us: AtomicU64,
}

impl Pacer {
    /// The threads of the current runtime count as the node's cores.
    pub fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        let cores = Handle::try_current().map_or(1, |it| it.metrics().num_workers());
        let (waits, waited_us) = Default::default();
        Arc::new(Self { clock, budget: Mutex::new(WorkBudget::new(cores)), waits, waited_us })
    }

    /// Records the time that a message of a client's request has waited in a mailbox.
    pub fn record_client_wait(&self, wait_us: u64) {
        self.waits.fetch_add(1, Relaxed);
        self.waited_us.fetch_add(wait_us, Relaxed);
    }

    /// Records work. Returns the pause in microseconds that pays for it.
    pub fn spend(&self, work: Work, items: usize) -> u64 {
        self.budget().spend(self.clock.monotonic(), work, items)
    }

    /// Records work, and waits until it is paid for.
    pub async fn pace(&self, work: Work, items: usize) {
        sleep_us(self.spend(work, items)).await;
    }

    /// Waits until the earlier work of this kind is paid for, but at most `limit_us`.
    pub async fn wait(&self, work: Work, limit_us: u64) {
        let pause_us = self.budget().pause_us(self.clock.monotonic(), work);
        sleep_us(pause_us.min(limit_us)).await;
    }

    pub fn stats(&self) -> BudgetStats {
        self.budget().stats()
    }

    fn budget(&self) -> MutexGuard<'_, WorkBudget> {
        let mut budget = self.budget.lock();
        budget.adjust(self.clock.monotonic(), || ClientWaits {
            count: self.waits.swap(0, Relaxed),
            total_us: self.waited_us.swap(0, Relaxed),
        });
        budget
    }
}

/// A timer would take a millisecond even for no time.
async fn sleep_us(time_us: u64) {
    if time_us > 0 {
        tokio::time::sleep(Duration::from_micros(time_us)).await;
    }
}
