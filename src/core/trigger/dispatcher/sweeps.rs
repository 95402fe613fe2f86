//! The queue of sweeps, which runs one page at a time (trigger rule 3).

use std::collections::VecDeque;

use super::{DispatcherEffect, ScanCursor, Sweep};
use crate::{model::time::MonotonicUs, state_machine::NoResponse};

/// With more queued sweeps than this, a prefix is swept as a whole.
const QUEUED_MAX: usize = 1_024;
const RETRY_US: u64 = 500_000;

#[derive(Debug, Default)]
pub(super) struct Sweeps {
    queued: VecDeque<Sweep>,
    current: Option<(Sweep, ScanCursor)>,
    is_scanning: bool,
    retry_at: Option<MonotonicUs>,
}

impl Sweeps {
    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.retry_at
    }

    /// Returns whether all subjects of some prefix are still to be examined.
    pub fn has_whole_prefix(&self) -> bool {
        let current = self.current.iter().map(|(sweep, _)| sweep);
        current.chain(&self.queued).any(|sweep| sweep.within.is_none())
    }

    pub fn push(&mut self, mut sweep: Sweep) {
        if self.queued.iter().any(|it| it.prefix == sweep.prefix && it.within.is_none()) {
            return;
        }
        sweep.within.take_if(|_| self.queued.len() >= QUEUED_MAX);
        if sweep.within.is_none() {
            self.queued.retain(|it| it.prefix != sweep.prefix);
        }
        self.queued.push_back(sweep);
    }

    pub fn on_scanned(&mut self, now: MonotonicUs, next: Result<Option<ScanCursor>, NoResponse>) {
        self.is_scanning = false;
        match next {
            Ok(next) => self.current = self.current.take().map(|(sweep, _)| sweep).zip(next),
            Err(NoResponse) => self.retry_at = Some(now.plus_us(RETRY_US)),
        }
    }

    pub fn start(&mut self, now: MonotonicUs) -> Option<DispatcherEffect> {
        self.retry_at.take_if(|at| *at <= now);
        if self.is_scanning || self.retry_at.is_some() {
            return None;
        }
        self.current = self.current.take().or_else(|| Some((self.queued.pop_front()?, (0, None))));
        let (sweep, cursor) = self.current.clone()?;
        self.is_scanning = true;
        Some(DispatcherEffect::Scan(sweep, cursor))
    }
}
