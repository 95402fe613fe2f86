//! Ports: small traits for everything impure, such as time, randomness, storage and other nodes.
//!
//! Invariants: a port uses the types of `core` and names no adapter; `ports` depends on no
//! workspace crate but `core`.

pub mod blocking;
pub mod boot_registry;
pub mod clock;
pub mod consensus;
pub mod entropy;
pub mod files;
pub mod holders;
mod inline_pause;
pub mod membership_store;
pub mod object_store;
pub mod overlay;
pub mod paging;
pub mod peer_probe;
pub mod peer_transport;
pub mod planted;
pub mod register_client;
pub mod revocations;
pub mod shared_task;
pub mod swarm;
pub mod task_yield;
mod work_meter;

pub use blocking::spawn_blocking;
pub use boot_registry::BootVerifier;
pub use clock::{Clock, GroupClock, SystemClock};
pub use consensus::Consensus;
pub use entropy::{Entropy, OsEntropy};
pub use files::Files;
pub use holders::{Holders, LocationStore};
pub use inline_pause::InlinePause;
pub use membership_store::MembershipStore;
pub use object_store::ObjectStore;
pub use overlay::{Overlay, OverlayRun};
pub use paging::page_len;
pub use peer_probe::PeerProbe;
pub use peer_transport::{LinkAcceptor, LinkConnector, LinkDialer, PeerHandler, PeerTransport};
pub use register_client::RegisterClient;
pub use revocations::{RevocationList, RevocationSender};
pub use shared_task::{SharedTask, TaskSpawner};
pub use task_yield::TaskYield;
pub use work_meter::WorkMeter;
