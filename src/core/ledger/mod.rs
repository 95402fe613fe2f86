//! The ledger: which member holds which object, at which version, until when. Never needed for correctness: reads and writes
//! use the placement of replicas and quorums. The ledger is for clients and operators.
//!
//! [`Ledger`] is the data. Every member keeps what it holds itself; super-peers, redundant ones included, keep the entries of all
//! members. [`LedgerSync`] decides how they learn it: changes are sent at once, in batches, and inventory digests find now and
//! then what was lost.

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
