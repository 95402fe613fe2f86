//! Who is a node and who is a client: the network's authority, certificates, TLS configurations and
//! tokens.
//!
//! Invariants: no error, log line or `Debug` output holds a private key or a token. All
//! cryptography is ring's. TLS sessions are never resumed, so that every connection is checked
//! against the current authorities and revocations. A reload that fails changes nothing.

mod certificate;
pub mod client;
mod credentials;
mod error;
mod failure;
mod hostnames;
mod network_key;
mod node_security;
mod pem;
mod proof;
mod reload;
mod stats;
#[cfg(test)]
mod tests;
mod tls;
pub mod token;
mod trust;
pub mod webhook;

pub use certificate::{NODE_DNS_NAME, PeerCertificate, node_server_name};
pub use error::SecurityError;
pub use failure::explain_tls_failure;
pub use network_key::{Issued, NetworkKey, RotationStep};
pub use node_security::NodeSecurity;
pub use nomad_config::SecurityMode;
pub use proof::PROOF_BYTES_MAX;
pub use reload::ReloadTask;
pub use rustls::{self, pki_types::CertificateDer};
pub use stats::{Channel, ChannelCounts, SecurityStats};
pub use tokio_rustls;
pub use trust::{CHAIN_BYTES_MAX, token_keys_of};
