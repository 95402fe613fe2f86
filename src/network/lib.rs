//! Networking: the discovery overlay, node-to-node links, and a health probe.
//!
//! Invariants: this crate implements ports and makes no protocol decisions; it and `api` never
//! import each other.

mod dialer;
pub mod link;
pub mod overlay;
pub mod probe;
#[cfg(test)]
mod test_security;

pub use link::{LinkOptions, Links};
pub use overlay::{OverlayHooks, SwarmOverlay};
pub use probe::GrpcProbe;
