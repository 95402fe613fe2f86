//! The security of a running node, which its listeners, links and overlay share.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::{ClientConfig, ServerConfig, pki_types::CertificateDer};
use tokio::sync::watch;

use crate::{
    Channel, ChannelCounts, PeerCertificate, ReloadTask, SecurityError, SecurityStats,
    certificate::now,
    credentials::NodeCredentials,
    proof,
    reload::{Loader, POLL_INTERVAL},
    tls::{ServerCertificates, TlsConfigs},
};
use nomad_config::{Config, SecurityMode};
use nomad_core::model::{node_id::NodeId, time::UnixMs};
use nomad_ports::RevocationList;

/// A node's current certificate, trusted authorities and revocations.
pub struct NodeSecurity {
    mode: SecurityMode,
    current: ArcSwap<Snapshot>,
    /// Locked while files are read, so only [`Self::refresh`] uses it.
    loader: Mutex<Loader>,
    revocations: RevocationList,
    changes: watch::Sender<u64>,
    plain: ChannelCounts<AtomicU64>,
    refused: ChannelCounts<AtomicU64>,
    reload_failures: AtomicU64,
}

/// What is replaced as a whole by a reload.
struct Snapshot {
    node: NodeCredentials,
    tls: TlsConfigs,
    expires_at: UnixMs,
}

impl Snapshot {
    fn new(loader: &Loader, revocations: &RevocationList) -> Self {
        let (node, public) = (loader.node.clone(), loader.public.as_ref());
        let certificates = ServerCertificates {
            node: Arc::clone(&node.identity),
            public: public.map(|public| Arc::clone(&public.identity)),
        };
        let clients = &loader.config.clients;
        let mut tls =
            TlsConfigs::new(&node.trust, revocations, certificates, clients.request_certificate);
        if clients.always_request_certificate {
            tls.anonymous_server = Arc::clone(&tls.client_server);
        }
        let own = node.certificate.expires_at;
        Self { node, tls, expires_at: public.map_or(own, |public| public.expires_at.min(own)) }
    }
}

impl NodeSecurity {
    /// The DNS name that every node certificate has.
    pub const NODE_DNS_NAME: &str = crate::NODE_DNS_NAME;

    /// Loads the files that `config` names. Returns `None` in mode `open`.
    pub fn open(
        config: &Config,
        node: NodeId,
        revocations: RevocationList,
    ) -> Result<Option<Arc<Self>>, SecurityError> {
        // An embedder's configuration has not been validated.
        config.validate_security()?;
        let mode = config.security.mode();
        if mode == SecurityMode::Open {
            return Ok(None);
        }
        let loader = Loader::open(config, node)?;
        Ok(Some(Arc::new(Self {
            mode,
            current: ArcSwap::from_pointee(Snapshot::new(&loader, &revocations)),
            loader: Mutex::new(loader),
            revocations,
            changes: watch::Sender::new(0),
            plain: ChannelCounts::default(),
            refused: ChannelCounts::default(),
            reload_failures: AtomicU64::new(0),
        })))
    }

    /// Starts reloading files, renewing the certificate and reporting [`Self::changes`].
    pub fn spawn_reload(self: &Arc<Self>) -> ReloadTask {
        ReloadTask::spawn(Arc::clone(self))
    }

    /// Returns `Permissive` or `Enforced`.
    pub fn mode(&self) -> SecurityMode {
        self.mode
    }

    /// Returns a counter that grows after each reload, renewal and revocation.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Returns what this node's own certificate says.
    pub fn certificate(&self) -> PeerCertificate {
        self.current.load().node.certificate.clone()
    }

    /// Returns the id and the P-256 point of each authority that can sign tokens.
    pub fn token_keys(&self) -> Arc<Vec<(String, Vec<u8>)>> {
        Arc::clone(&self.current.load().node.trust.token_keys)
    }

    /// Returns the configuration for the next connection to the peer listener.
    pub fn peer_server_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.current.load().tls.peer_server)
    }

    /// Returns the configuration for the next connection to another node.
    pub fn peer_client_config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.current.load().tls.peer_client)
    }

    /// Returns the configuration for the next connection to the REST or storage listener.
    pub fn client_server_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.current.load().tls.client_server)
    }

    /// Like [`Self::client_server_config`], but the client is not asked for a certificate, unless
    /// `security.clients.alwaysRequestCertificate` is set.
    pub fn anonymous_server_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.current.load().tls.anonymous_server)
    }

    /// Checks that a chain, a node's or a client's, is trusted, unexpired and not revoked.
    pub fn verify(&self, chain: &[CertificateDer<'_>]) -> Result<PeerCertificate, SecurityError> {
        self.verify_at(chain, now())
    }

    /// Like [`Self::verify`], and the chain must be a node's.
    pub fn verify_node(
        &self,
        chain: &[CertificateDer<'_>],
    ) -> Result<PeerCertificate, SecurityError> {
        self.verify(chain)?.require_node()
    }

    /// Like [`Self::verify`], and the chain must not be a node's.
    pub fn verify_client(
        &self,
        chain: &[CertificateDer<'_>],
    ) -> Result<PeerCertificate, SecurityError> {
        match self.verify(chain)? {
            PeerCertificate { is_node: true, name, .. } => Err(SecurityError::NotClient { name }),
            client => Ok(client),
        }
    }

    /// Returns whether a verified certificate has been revoked since. It checks no signature.
    pub fn is_revoked(&self, certificate: &PeerCertificate) -> bool {
        certificate.is_revoked(&self.revocations.borrow())
    }

    /// Completes when a node's chain is revoked or no longer trusted or, in mode `enforced`, has
    /// expired.
    pub async fn wait_until_invalid(&self, chain: &[CertificateDer<'_>]) -> SecurityError {
        let mut changes = self.changes();
        let is_enforced = self.mode == SecurityMode::Enforced;
        let mut checked_at = now();
        loop {
            let expires_at = match self.verify_at(chain, checked_at) {
                Ok(peer) if peer.is_node => peer.expires_at,
                Ok(peer) => return SecurityError::NotNode { name: peer.name },
                Err(error) => return error,
            };
            // The wall clock can jump, so one long sleep would not do.
            while tokio::time::timeout(POLL_INTERVAL, changes.changed()).await.is_err() {
                if is_enforced && now() > expires_at {
                    break;
                }
            }
            if is_enforced {
                checked_at = checked_at.max(now());
            }
        }
    }

    /// Returns this node's chain with its signature of `message`.
    pub fn prove(&self, message: &[u8]) -> Vec<u8> {
        // Signing fails only without random numbers. The peer then refuses the empty proof.
        proof::create(&self.current.load().node.identity, message).unwrap_or_default()
    }

    /// Checks that the holder of a valid node certificate has signed `message`.
    pub fn verify_proof(
        &self,
        message: &[u8],
        proof: &[u8],
    ) -> Result<(PeerCertificate, Vec<CertificateDer<'static>>), SecurityError> {
        let chain = proof::signer_chain(message, proof)?;
        Ok((self.verify_node(&chain)?, chain))
    }

    /// Counts a connection without TLS, or an overlay peer without a certificate.
    pub fn count_plain(&self, channel: Channel) {
        self.plain.increment(channel);
    }

    /// Counts a connection that was refused.
    pub fn count_refused(&self, channel: Channel) {
        self.refused.increment(channel);
    }

    pub fn stats(&self) -> SecurityStats {
        SecurityStats {
            plain: self.plain.load(),
            refused: self.refused.load(),
            certificate_expires_at: self.current.load().expires_at,
            reload_failures: self.reload_failures.load(Relaxed),
        }
    }

    /// Polls the files once, and renews the certificate if that is due. Blocks on the disk.
    pub(crate) fn refresh(&self) {
        let revocations = Arc::clone(&self.revocations.borrow());
        let mut loader = self.loader.lock();
        let refresh = loader.refresh(&revocations);
        self.reload_failures.fetch_add(refresh.failures, Relaxed);
        if refresh.has_changed {
            self.current.store(Arc::new(Snapshot::new(&loader, &self.revocations)));
            self.changes.send_modify(|count| *count += 1);
        }
    }

    /// Reports each change of the revocations in [`Self::changes`].
    pub(crate) async fn forward_revocations(&self) {
        let mut revocations = self.revocations.clone();
        while revocations.changed().await.is_ok() {
            self.changes.send_modify(|count| *count += 1);
        }
    }

    fn verify_at(
        &self,
        chain: &[CertificateDer<'_>],
        at: UnixMs,
    ) -> Result<PeerCertificate, SecurityError> {
        let peer = self.current.load().node.trust.verify(chain, at)?;
        peer.require_unrevoked(&self.revocations.borrow())
    }
}

impl std::fmt::Debug for NodeSecurity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeSecurity").field("mode", &self.mode).finish_non_exhaustive()
    }
}
