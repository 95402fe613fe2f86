//! Tests of the authority, of verification and of reloading, with the fixtures that they share.

mod handshakes;
mod network_key;
mod reload;
mod verification;

use std::{fs, path::PathBuf, sync::Arc, time::Duration};

use tempfile::TempDir;
use tokio::sync::watch;

use crate::{CertificateDer, Issued, NetworkKey, NodeSecurity, SecurityError, pem::Pem};
use nomad_config::Config;
use nomad_core::{
    model::{node_id::NodeId, time::UnixMs},
    revocation::Revoked,
};
use nomad_ports::RevocationSender;

const DAY: Duration = Duration::from_secs(24 * 3600);

fn new_key() -> NetworkKey {
    NetworkKey::generate("test").unwrap()
}

fn chain(issued: &Issued) -> Vec<CertificateDer<'static>> {
    Pem::parse("chain", issued.certificate_pem.as_bytes()).unwrap().certificates
}

fn node_chain(key: &NetworkKey, name: &str) -> Vec<CertificateDer<'static>> {
    chain(&key.issue_node(name, &[], DAY).unwrap())
}

/// The files, configuration and revocations of one node.
struct Setup {
    dir: TempDir,
    config: Config,
    revocations: RevocationSender,
}

impl Setup {
    fn empty() -> Self {
        let revocations = watch::Sender::new(Arc::default());
        Self { dir: TempDir::new().unwrap(), config: Config::default(), revocations }
    }

    /// A node that has the network key.
    fn with_key(key: &NetworkKey) -> Self {
        let mut setup = Self::empty();
        setup.config.security.network_key = Some(setup.write("network.key", &key.to_pem()).into());
        setup
    }

    /// A node that is given its certificate.
    fn with_certificate(authority_pem: &str, issued: &Issued) -> Self {
        let mut setup = Self::empty();
        setup.config.security.authority = Some(setup.write("ca.crt", authority_pem));
        setup.config.security.certificate = Some(setup.write("tls.crt", &issued.certificate_pem));
        setup.config.security.key = Some(setup.write("tls.key", &issued.key_pem));
        setup
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.dir.path().join(name);
        fs::write(&path, text).unwrap();
        path
    }

    fn try_open(&self) -> Result<Arc<NodeSecurity>, SecurityError> {
        let node = NodeId::from_key([7; 32]);
        NodeSecurity::open(&self.config, node, self.revocations.subscribe()).map(Option::unwrap)
    }

    fn open(&self) -> Arc<NodeSecurity> {
        self.try_open().unwrap()
    }

    fn revoke(&self, revoked: Revoked, at: UnixMs) {
        self.revocations.send_modify(|list| drop(Arc::make_mut(list).merge(vec![(revoked, at)])));
    }
}

/// Polls as often as a change of files needs.
fn reload(security: &NodeSecurity) {
    security.refresh();
    security.refresh();
}

/// Waits until the wall clock has passed `at`.
async fn wait_past(at: UnixMs) {
    while crate::certificate::now() <= at {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}
