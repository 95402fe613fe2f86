//! Handles and shared state, through which other code uses an actor without depending on it.

pub mod boot_registry;
pub mod catalog;
pub mod change_feed;
pub mod merges;
pub mod network;
pub mod peer_client;
pub mod publisher;
pub mod rescan_progress;
pub mod shard_router;
pub mod shared_state;
