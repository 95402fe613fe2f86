//! Queues of background work by the home that it goes to, each with its own adaptive limit of work in
//! flight. So a home that does not respond delays no other, and an overloaded one gets less.

use std::collections::{BTreeMap, VecDeque};

use super::GroupName;
use crate::model::concurrency_limit::ConcurrencyLimit;

/// Maximum number of items in flight for one home.
const IN_FLIGHT_MAX: usize = 128;

/// An item's home; `None` if it is unknown. The limit of those items is fixed, because they may go to
/// healthy and to silent homes.
pub type HomeKey = Option<GroupName>;

#[derive(Debug)]
pub struct HomeQueues<T> {
    /// The homes that have work.
    homes: BTreeMap<HomeKey, HomeQueue<T>>,
    initial_limit: ConcurrencyLimit,
    is_urgent: bool,
}

#[derive(Debug)]
struct HomeQueue<T> {
    waiting: VecDeque<T>,
    in_flight: usize,
    limit: ConcurrencyLimit,
}

impl<T> HomeQueues<T> {
    /// Creates queues whose limits fall to `in_flight_min` while the queueing delay exceeds `delay_max_us`.
    pub fn new(in_flight_min: usize, delay_max_us: u64) -> Self {
        let initial_limit = ConcurrencyLimit::new(in_flight_min, IN_FLIGHT_MAX, delay_max_us);
        Self { homes: BTreeMap::new(), initial_limit, is_urgent: false }
    }

    pub fn push(&mut self, home: HomeKey, item: T) {
        let new = HomeQueue { waiting: VecDeque::new(), in_flight: 0, limit: self.initial_limit };
        self.homes.entry(home).or_insert(new).waiting.push_back(item);
    }

    /// From now on, every home gets the highest limit.
    pub fn set_urgent(&mut self) {
        self.is_urgent = true;
    }

    /// Takes an item that may start. It is in flight until [`finish`](Self::finish) or
    /// [`cancel`](Self::cancel).
    pub fn start(&mut self) -> Option<(HomeKey, T)> {
        self.homes.iter_mut().find_map(|(home, HomeQueue { waiting, in_flight, limit })| {
            let limit = if self.is_urgent || home.is_none() { IN_FLIGHT_MAX } else { limit.get() };
            let item = waiting.pop_front_if(|_| *in_flight < limit)?;
            *in_flight += 1;
            Some((home.clone(), item))
        })
    }

    pub fn finish(&mut self, home: &HomeKey, latency_us: u64, has_succeeded: bool) {
        if let Some(queue) = self.homes.get_mut(home) {
            queue.limit.record(latency_us, has_succeeded);
        }
        self.cancel(home);
    }

    /// Ends an item that was taken but not sent.
    pub fn cancel(&mut self, home: &HomeKey) {
        let Some(queue) = self.homes.get_mut(home) else { return };
        queue.in_flight = queue.in_flight.saturating_sub(1);
        if queue.in_flight == 0 && queue.waiting.is_empty() {
            self.homes.remove(home);
        }
    }

    /// Returns the items that wait for a home whose limit can fall no further.
    pub fn stalled(&self, home: &HomeKey) -> impl Iterator<Item = &T> + use<'_, T> {
        let queue = self.homes.get(home).filter(|queue| home.is_some() && queue.limit.is_stalled());
        queue.into_iter().flat_map(|queue| &queue.waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of items in each of eight round trips with this result.
    fn round_trips(queues: &mut HomeQueues<usize>, latency_us: u64, is_ok: bool) -> [usize; 8] {
        [(); 8].map(|()| {
            let started: Vec<_> = std::iter::from_fn(|| queues.start()).collect();
            started.iter().for_each(|(home, _)| queues.finish(home, latency_us, is_ok));
            started.len()
        })
    }

    #[test]
    fn full_home_delays_no_other() {
        let (mut queues, silent) = (HomeQueues::new(2, 400_000), Some(GroupName::from("silent")));
        (0..1_000).for_each(|item| queues.push(silent.clone(), item));
        let in_flight = std::iter::from_fn(|| queues.start()).count();
        queues.push(Some("up".into()), 7);
        assert_eq!((queues.start(), queues.start()), (Some((Some("up".into()), 7)), None));
        queues.cancel(&silent);
        assert_eq!(queues.start(), Some((silent, in_flight)));
    }

    #[test]
    fn limit_falls_with_timeouts_and_recovers() {
        let (mut queues, home) = (HomeQueues::new(2, 400_000), Some(GroupName::from("slow")));
        (0..2_000).for_each(|item| queues.push(home.clone(), item));
        assert_eq!(round_trips(&mut queues, 1_000, true), [8, 16, 32, 64, 128, 128, 128, 128]);
        assert_eq!(queues.stalled(&home).next(), None);
        assert_eq!(round_trips(&mut queues, 3_000_000, false), [128, 2, 2, 2, 2, 2, 2, 2]);
        assert_eq!(queues.stalled(&home).next(), Some(&774));
        assert_eq!(round_trips(&mut queues, 1_000, true), [2, 4, 8, 16, 32, 64, 128, 128]);
    }

    #[test]
    fn timeouts_delay_no_urgent_item_and_none_of_an_unknown_home() {
        for (home, is_urgent) in [(None, false), (Some(GroupName::from("slow")), true)] {
            let mut queues = HomeQueues::new(2, 400_000);
            (0..2_000).for_each(|item| queues.push(home.clone(), item));
            round_trips(&mut queues, 3_000_000, false);
            if is_urgent {
                queues.set_urgent();
            }
            assert_eq!(round_trips(&mut queues, 3_000_000, false)[..4], [IN_FLIGHT_MAX; 4]);
            assert_eq!(queues.stalled(&None).next(), None);
        }
    }
}
