//! The length of the pages in which long work reads the store.

use std::cell::Cell;

thread_local! {
    static LEN_MAX: Cell<usize> = const { Cell::new(usize::MAX) };
}

/// Shortens the pages of the nodes on this thread, so that a simulation with few objects has many pages. `None` restores
/// the usual lengths.
pub fn simulate(len_max: Option<usize>) {
    LEN_MAX.set(len_max.unwrap_or(usize::MAX));
}

/// Returns `usual`, unless this thread [simulates](simulate) shorter pages.
pub fn page_len(usual: usize) -> usize {
    usual.min(LEN_MAX.get())
}
