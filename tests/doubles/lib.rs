//! Test doubles for ports: an in-memory network, a manual clock and a stub boot registry. Also the
//! checks of golden bytes, and the way to skip a test.
//!
//! They form a separate crate so that several crates can test with them while none ends up in the
//! binary.

mod boot;
mod clock;
pub mod golden;
mod network;
mod skip;
mod table;

pub use boot::StubBootRegistry;
pub use clock::ManualClock;
pub use network::{MemoryLinks, MemoryNetwork};
pub use skip::{skip_long, skip_test};
pub use table::{group_info, network_table};
