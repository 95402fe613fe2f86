//! Bugs that the simulation of whole nodes plants, to show that its checks find them. A release
//! build does not contain them.

use std::cell::Cell;

/// A bug in the code between the state machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlantedBug {
    /// A write whose actor has dropped its waiter is reported as not applied.
    DroppedWaiterIsUnavailable,
    /// A node knows only the groups whose adverts it has received since its start.
    RestartForgetsGroups,
    /// Dead peers stay in the routing table.
    DeadPeersStay,
    /// A replica names no candidate that has left for another group (history rule 14).
    SearchIgnoresDepartures,
    /// A replica names no pending list (history rule 14).
    SearchIgnoresPendingLists,
}

thread_local! {
    static PLANTED: Cell<Option<PlantedBug>> = const { Cell::new(None) };
}

/// Whether this build contains the bugs.
pub const IS_AVAILABLE: bool = cfg!(debug_assertions);

/// Plants a bug in the nodes of this thread, or removes it.
pub fn plant(bug: Option<PlantedBug>) {
    PLANTED.set(bug);
}

impl PlantedBug {
    #[inline]
    pub fn is_planted(self) -> bool {
        IS_AVAILABLE && PLANTED.get() == Some(self)
    }
}
