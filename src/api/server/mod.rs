//! The HTTP server under both edges: listener, TLS, connections, timeouts, and the limits on
//! connections, requests and bodies.

pub mod admission;
pub mod body;
mod browser_certificates;
pub mod connection;
pub mod connection_limit;
mod handshake_limit;
#[doc(hidden)]
pub mod in_process;
pub mod input;
pub mod listener;
pub(crate) mod parse_error;
pub(crate) mod session;
pub(crate) mod timeouts;
pub mod tls;
pub mod transport;
