//! The node's list of revocations, as its readers follow it.

use std::sync::Arc;

use tokio::sync::watch;

use nomad_core::revocation::Revocations;

pub type RevocationList = watch::Receiver<Arc<Revocations>>;
pub type RevocationSender = watch::Sender<Arc<Revocations>>;
