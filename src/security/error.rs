//! The errors of this crate. None holds key material.

use std::{
    fmt::Display,
    io,
    time::{Duration, UNIX_EPOCH},
};

use crate::{NODE_DNS_NAME, RotationStep};
use nomad_config::ConfigErrors;
use nomad_core::model::time::UnixMs;

/// A key, a certificate or a setting that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SecurityError {
    /// The keys of the section `security` contradict each other.
    #[error(transparent)]
    Config(#[from] ConfigErrors),
    /// A file cannot be read.
    #[error("{what} cannot be read: {kind}; check the path, and that this user may read the file")]
    Unreadable { what: String, kind: io::ErrorKind },
    /// A file, an argument or a peer's message is unusable.
    #[error("{what}: {reason}")]
    Invalid { what: String, reason: String },
    /// No trusted authority has signed the certificate.
    #[error(
        "the certificate {name:?} is not signed by a trusted authority; issue it with this \
         network's key, or add its authority to security.authority"
    )]
    Untrusted { name: String },
    /// The certificate, or one that it depends on, has expired.
    #[error("the certificate {name:?} expired at {}; issue a new one", rfc3339(*.at))]
    Expired { name: String, at: UnixMs },
    /// The certificate's validity has not begun.
    #[error("the certificate {name:?} is not valid before {}; check the clocks", rfc3339(*.at))]
    NotYetValid { name: String, at: UnixMs },
    /// The certificate was issued before a revocation of its name.
    #[error("the certificate {name:?} is revoked; issue a new one")]
    Revoked { name: String },
    /// A node's certificate is required.
    #[error(
        "the certificate {name:?} is not a node's: that needs the DNS name {NODE_DNS_NAME}, and \
         both server and client usage"
    )]
    NotNode { name: String },
    /// A client's certificate is required.
    #[error("the certificate {name:?} is a node's; use a client certificate or a token")]
    NotClient { name: String },
    /// A step of a rotation is out of order.
    #[error("the next step of the rotation is `{next}`, not `{step}`")]
    RotationOrder { step: RotationStep, next: RotationStep },
}

impl SecurityError {
    /// Returns the error that `what` is unusable for `reason`.
    pub fn invalid(what: impl Display, reason: impl Display) -> Self {
        Self::Invalid { what: what.to_string(), reason: reason.to_string() }
    }
}

/// Formats a time in whole seconds.
pub(crate) fn rfc3339(at: UnixMs) -> impl Display {
    /// The end of the year 9999, above which formatting fails.
    const SECS_MAX: u64 = 253_402_300_799;
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(at.secs().0.min(SECS_MAX)))
}
