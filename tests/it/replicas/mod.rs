//! Replication within a group.

mod lagging;
mod lifecycle;
mod modes;
mod promises;
mod removed_outbox;
