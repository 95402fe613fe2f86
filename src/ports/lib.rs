//! Small traits for everything impure: time, randomness, the store, other nodes.
//!
//! Invariants: a port speaks in the types of `core` and names no adapter; `ports` imports `core` and no other room.

pub mod boot_registry;
pub mod clock;
pub mod consensus;
pub mod entropy;
pub mod holders;
pub mod membership_store;
pub mod object_store;
pub mod overlay;
pub mod peer_probe;
pub mod peer_transport;
pub mod register_client;
pub mod shared_task;
pub mod task_yield;

pub use boot_registry::BootTracker;
pub use clock::{Clock, GroupClock, SystemClock};
pub use consensus::Consensus;
pub use entropy::{Entropy, OsEntropy};
pub use holders::{Holders, LocationStore, LostGroupSink};
pub use membership_store::MembershipStore;
pub use object_store::ObjectStore;
pub use overlay::{Overlay, OverlayRun};
pub use peer_probe::PeerProbe;
pub use peer_transport::{LinkAcceptor, LinkConnector, PeerHandler, PeerTransport};
pub use register_client::RegisterClient;
pub use shared_task::{SharedTask, TaskSpawner};
pub use task_yield::TaskYield;
