//! The objects that have just left a store for another group (history rule 14).
//!
//! Invariant: a departure is recorded before its batch commits, so a reader finds the object or its departure.

use std::collections::VecDeque;

use parking_lot::Mutex;

use nomad_core::{
    history_jobs::search::DEPARTURES_RETAINED_US,
    model::{object::ObjectId, time::MonotonicUs},
};

const LEN_MAX: usize = 16_384;

#[derive(Debug)]
pub struct Departures(Mutex<Log>);

#[derive(Debug)]
struct Log {
    /// Oldest first.
    entries: VecDeque<Departure>,
    /// The start of the store, or the time of the last departure that was dropped at the limit.
    complete_since: MonotonicUs,
}

#[derive(Debug)]
struct Departure {
    id: ObjectId,
    at: MonotonicUs,
}

impl Log {
    fn expire(&mut self, now: MonotonicUs) {
        while self.entries.pop_front_if(|it| now.since(it.at) > DEPARTURES_RETAINED_US).is_some() {}
    }
}

impl Departures {
    pub fn new(now: MonotonicUs) -> Self {
        Self(Mutex::new(Log { entries: VecDeque::new(), complete_since: now }))
    }

    pub fn add(&self, ids: Vec<ObjectId>, now: MonotonicUs) {
        if ids.is_empty() {
            return;
        }
        let mut log = self.0.lock();
        log.expire(now);
        log.entries.extend(ids.into_iter().map(|id| Departure { id, at: now }));
        while log.entries.len() > LEN_MAX
            && let Some(dropped) = log.entries.pop_front()
        {
            log.complete_since = dropped.at;
        }
    }

    /// Passes on the recent departures. Returns the time before `now` for which these are all.
    pub fn visit(&self, now: MonotonicUs, take: impl FnMut(&ObjectId)) -> u64 {
        let mut log = self.0.lock();
        log.expire(now);
        let ids = Vec::from_iter(log.entries.iter().map(|it| it.id.clone()));
        let complete_us = now.since(log.complete_since).min(DEPARTURES_RETAINED_US);
        // The writer must not wait for the reader.
        drop(log);
        ids.iter().for_each(take);
        complete_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_is_complete_only_since_its_start_and_its_last_overflow() {
        let ids = |count| vec![ObjectId::parse("van:1").unwrap(); count];
        let log = Departures::new(MonotonicUs(100));
        let read = |now| {
            let mut count = 0;
            let complete_us = log.visit(MonotonicUs(now), |_| count += 1);
            (count, complete_us)
        };
        log.add(ids(LEN_MAX), MonotonicUs(200));
        assert_eq!(read(250), (LEN_MAX, 150));
        log.add(ids(1), MonotonicUs(300));
        assert_eq!(read(350), (LEN_MAX, 150));
        assert_eq!(read(300 + DEPARTURES_RETAINED_US), (1, DEPARTURES_RETAINED_US));
    }
}
