//! The ledger: which member holds which object, at which version, until when. It serves clients and
//! operators only. Correctness never depends on it: reads and writes use replica placement and
//! quorums.
//!
//! No node stores it. A [`LedgerPage`] is merged on demand from the members' [`Inventory`], and
//! [`LedgerCounter`] walks over the pages for the status and the metrics.

mod counter;
mod message;
mod page;
#[cfg(test)]
mod tests;

pub use counter::{
    CounterStatus, LedgerCounter, LedgerEffect, LedgerEnv, LedgerEvent, LedgerScope,
};
pub use message::{LedgerCount, LedgerRequest, LedgerResponse, UnderReplication};
pub use page::{ENTRIES_MAX, HeldObject, Inventory, LedgerPage, LedgerReplica, ObjectReplicas};
