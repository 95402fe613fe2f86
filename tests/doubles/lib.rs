//! Stand-ins for ports that only tests use: a network without sockets, a clock that stands still. Also the
//! checks of golden bytes.
//!
//! They are a crate of their own, so that several rooms can test with them and none of them is in the program.

mod boot;
mod clock;
pub mod golden;
mod network;

pub use boot::StubBootRegistry;
pub use clock::ManualClock;
pub use network::{MemoryLinks, MemoryNetwork};
