//! Queues of work by the home that it goes to, each with its own limit of work in flight. So a home
//! that does not respond delays no other.

use std::collections::{BTreeMap, VecDeque};

use super::GroupName;

/// Maximum number of items in flight for one home.
const IN_FLIGHT_MAX: usize = 128;

/// An item's home; `None` for the node's own group, or an unknown one.
pub type HomeKey = Option<GroupName>;

#[derive(Debug)]
pub struct HomeQueues<T> {
    /// The number of items in flight, and those that wait.
    homes: BTreeMap<HomeKey, (usize, VecDeque<T>)>,
}

impl<T> Default for HomeQueues<T> {
    fn default() -> Self {
        Self { homes: BTreeMap::new() }
    }
}

impl<T> HomeQueues<T> {
    pub fn push(&mut self, home: HomeKey, item: T) {
        self.homes.entry(home).or_default().1.push_back(item);
    }

    /// Takes an item that may start. It is in flight until [`finish`](Self::finish).
    pub fn start(&mut self) -> Option<(HomeKey, T)> {
        self.homes.iter_mut().find_map(|(home, (in_flight, waiting))| {
            let item = waiting.pop_front_if(|_| *in_flight < IN_FLIGHT_MAX)?;
            *in_flight += 1;
            Some((home.clone(), item))
        })
    }

    pub fn finish(&mut self, home: &HomeKey) {
        let Some((in_flight, waiting)) = self.homes.get_mut(home) else { return };
        *in_flight = in_flight.saturating_sub(1);
        if *in_flight == 0 && waiting.is_empty() {
            self.homes.remove(home);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_home_delays_no_other() {
        let (mut queues, silent) = (HomeQueues::default(), Some(GroupName::from("silent")));
        (0..1_000).for_each(|item| queues.push(silent.clone(), item));
        assert_eq!(std::iter::from_fn(|| queues.start()).count(), IN_FLIGHT_MAX);
        queues.push(Some("up".into()), 7);
        assert_eq!((queues.start(), queues.start()), (Some((Some("up".into()), 7)), None));
        queues.finish(&silent);
        assert_eq!(queues.start(), Some((silent, IN_FLIGHT_MAX)));
    }
}
