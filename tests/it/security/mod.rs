//! TLS, certificates and tokens.

pub mod admission;
mod changes;
mod permissions;
mod relay;
mod revocation;
pub mod tls;
mod tls_limits;
