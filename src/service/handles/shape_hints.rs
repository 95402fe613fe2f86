//! The recent results of the listings that look for an object which was meant to be a shape.

use nomad_core::model::{object::ObjectId, time::MonotonicUs};

/// The time for which the results of the listings are used.
const WINDOW_US: u64 = 1_000_000;

/// The number of prefixes that are listed in a window. Further ones get no hint.
const PREFIXES_MAX: usize = 8;

/// The prefixes that were listed in the current window.
#[derive(Default)]
pub struct ShapeHints {
    window_end: MonotonicUs,
    listed: Vec<ListedPrefix>,
}

struct ListedPrefix {
    prefix: String,
    /// The prefix's first object, if that is no shape. `None` while the listing runs.
    suspect: Option<ObjectId>,
}

pub(crate) enum Lookup {
    Known(Option<ObjectId>),
    MustList,
}

impl ShapeHints {
    pub(crate) fn look_up(&mut self, prefix: &str, now: MonotonicUs) -> Lookup {
        if now >= self.window_end {
            self.window_end = now.plus_us(WINDOW_US);
            self.listed.clear();
        }
        match self.listed.iter().find(|listed| listed.prefix == prefix) {
            Some(listed) => Lookup::Known(listed.suspect.clone()),
            None if self.listed.len() == PREFIXES_MAX => Lookup::Known(None),
            None => {
                self.listed.push(ListedPrefix { prefix: prefix.to_owned(), suspect: None });
                Lookup::MustList
            }
        }
    }

    pub(crate) fn on_listed(&mut self, prefix: &str, suspect: Option<ObjectId>) {
        if let Some(listed) = self.listed.iter_mut().find(|listed| listed.prefix == prefix) {
            listed.suspect = suspect;
        }
    }
}
