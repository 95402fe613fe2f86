//! The security of nodes in unit tests.

use std::sync::Arc;

use nomad_config::Config;
use nomad_core::model::node_id::NodeId;
use nomad_ports::RevocationSender;
use nomad_security::{NetworkKey, NodeSecurity, SecurityMode};

/// Returns the security of a node in a new network.
pub fn new_security(mode: SecurityMode) -> Arc<NodeSecurity> {
    let mut config = Config::default();
    config.security.mode = Some(mode);
    config.security.network_key = Some(NetworkKey::generate("test").unwrap().to_pem().into());
    let revocations = RevocationSender::default().subscribe();
    NodeSecurity::open(&config, NodeId::from_key([1; 32]), revocations).unwrap().unwrap()
}
