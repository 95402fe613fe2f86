//! Loads a node's keys and certificates, and logs how it is protected.

use std::sync::Arc;

use thiserror::Error;
use tracing::{info, warn};

use crate::StartError;
use nomad_config::{Config, SecurityMode};
use nomad_core::model::node_id::NodeId;
use nomad_network::link::KeyError;
use nomad_ports::RevocationList;
use nomad_security::{NodeSecurity, SecurityError};

/// A key or a certificate that a node cannot use.
#[derive(Debug, Error)]
pub enum CredentialsError {
    /// The key in its data directory.
    #[error(transparent)]
    Link(KeyError),
    /// A setting of the section `security`, or its file.
    #[error(transparent)]
    Security(SecurityError),
}

impl From<KeyError> for StartError {
    fn from(error: KeyError) -> Self {
        Self::Key(CredentialsError::Link(error))
    }
}

impl From<SecurityError> for StartError {
    fn from(error: SecurityError) -> Self {
        Self::Key(CredentialsError::Security(error))
    }
}

/// Returns `None` for an open node.
pub fn open(
    config: &Config,
    node: NodeId,
    revocations: RevocationList,
) -> Result<Option<Arc<NodeSecurity>>, StartError> {
    let security = NodeSecurity::open(config, node, revocations)?;
    let (mode, listen) = (config.security.mode(), config.node.listen);
    if let Some(security) = &security {
        info!(%mode, certificate = security.certificate().name, "TLS and credentials are on");
    }
    if config.is_exposed() {
        let way_out = match mode {
            SecurityMode::Open => "run `nomad network init` and set security.networkKey",
            _ => "set security.mode to enforced once all nodes and clients have credentials",
        };
        warn!(
            %mode,
            %listen,
            "anyone who can reach this node can read, change and delete everything; {way_out}"
        );
    }
    Ok(security)
}
