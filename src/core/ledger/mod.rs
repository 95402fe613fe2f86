//! The ledger: which member holds which object, at which version, until when. It serves clients and
//! operators only. Correctness never depends on it: reads and writes use replica placement and
//! quorums.
//!
//! [`Ledger`] is the data. Every member tracks its own objects; super-peers, including redundant
//! ones, track those of all members. [`LedgerSync`] synchronizes them: changes are pushed promptly
//! in batches, and periodic digest comparisons repair lost notifications.

mod entry;
mod message;
mod sync;
mod table;

pub use message::{ENTRIES_MAX, LedgerChange, LedgerNotification, LedgerRequest, LedgerResponse};
pub use sync::{
    LedgerEffect, LedgerEvent, LedgerLocation, LedgerScope, LedgerSync, LedgerSyncStatus,
    ReferralVerdict,
};
pub use table::{
    AddOutcome, HeldObject, Inventory, Ledger, LedgerPage, LedgerReplica, LedgerTotals,
    ObjectReplicas,
};
