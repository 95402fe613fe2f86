//! Keeps a node's credentials current: reloads changed files and renews its own certificate.

use std::{sync::Arc, time::Duration};

use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use crate::{
    NodeSecurity, SecurityError,
    certificate::now,
    credentials::{CertificateRequest, Files, NodeCredentials, PublicCertificate},
    error::rfc3339,
    hostnames,
};
use nomad_config::{Config, SecurityConfig};
use nomad_core::{
    model::{log_limiter::LogLimiter, node_id::NodeId},
    revocation::Revocations,
};
use nomad_ports::{Clock as _, SystemClock};

/// The interval at which files and expiry times are checked.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The task that reloads and renews a node's credentials. Dropping it ends the task.
#[derive(Debug)]
#[must_use = "dropping it ends the task"]
pub struct ReloadTask {
    _task: AbortOnDropHandle<()>,
}

impl ReloadTask {
    pub(crate) fn spawn(security: Arc<NodeSecurity>) -> Self {
        let task = tokio::spawn(async move {
            let reload = async {
                loop {
                    tokio::time::sleep(POLL_INTERVAL).await;
                    let security = Arc::clone(&security);
                    // A panic is logged by the hook, and the next poll tries again.
                    let _ = nomad_ports::spawn_blocking(move || security.refresh()).await;
                }
            };
            // Separate loops, so that a disk that hangs does not delay a revocation.
            tokio::join!(reload, security.forward_revocations());
        });
        Self { _task: AbortOnDropHandle::new(task) }
    }
}

/// Tracks the contents of files that are loaded together.
struct FileTracker {
    loaded: Files,
    /// The contents at the last poll.
    seen: Files,
}

impl FileTracker {
    fn new(files: Files) -> Self {
        Self { loaded: files.clone(), seen: files }
    }

    /// Parses changed contents once two polls agree on them: a file that is being written can be
    /// valid but incomplete, and a certificate and its key are seldom replaced at the same instant.
    fn poll<T>(
        &mut self,
        files: Result<Files, SecurityError>,
        parse: impl FnOnce(&Files) -> Result<T, SecurityError>,
    ) -> Result<Option<T>, SecurityError> {
        let before = std::mem::replace(&mut self.seen, files?);
        if self.seen == self.loaded || self.seen != before {
            return Ok(None);
        }
        let parsed = parse(&self.seen)?;
        self.loaded = before;
        Ok(Some(parsed))
    }
}

/// The outcome of one poll.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Refresh {
    pub has_changed: bool,
    pub failures: u64,
}

/// The current credentials, and the state to replace them.
pub(crate) struct Loader {
    pub node: NodeCredentials,
    pub public: Option<PublicCertificate>,
    pub config: SecurityConfig,
    request: CertificateRequest,
    node_files: FileTracker,
    public_files: FileTracker,
    log: LogLimiter,
    clock: SystemClock,
}

impl Loader {
    pub fn open(config: &Config, node: NodeId) -> Result<Self, SecurityError> {
        let request = CertificateRequest {
            name: node.to_string(),
            hostnames: hostnames::configured(config),
            lifetime: config.security.certificate_lifetime,
        };
        let config = config.security.clone();
        let (node_files, public_files) = (Files::of_node(&config)?, Files::of_clients(&config)?);
        Ok(Self {
            node: NodeCredentials::parse(&node_files, &request, None)?,
            public: PublicCertificate::parse(&public_files)?,
            config,
            request,
            node_files: FileTracker::new(node_files),
            public_files: FileTracker::new(public_files),
            log: LogLimiter::default(),
            clock: SystemClock::new(),
        })
    }

    /// Reloads what has changed and renews what is due. Each part fails on its own.
    pub fn refresh(&mut self, revocations: &Revocations) -> Refresh {
        let mut refresh = Refresh::default();
        let parse = |files: &Files| NodeCredentials::parse(files, &self.request, Some(&self.node));
        let reloaded = self.node_files.poll(Files::of_node(&self.config), parse);
        if let Some(node) = self.record(reloaded, &mut refresh) {
            self.set_node(node, "the node's authorities and certificate were reloaded");
        }
        if self.node.certificate.is_revoked(revocations) {
            // Renewing it would undo the revocation.
            self.warn("this node's certificate is revoked", "other nodes refuse this one");
        } else {
            let renewed = self.node.renew(&self.request).transpose();
            if let Some(node) = self.record(renewed, &mut refresh) {
                self.set_node(node, "the node's certificate was renewed");
            }
        }
        let reloaded =
            self.public_files.poll(Files::of_clients(&self.config), PublicCertificate::parse);
        if let Some(public) = self.record(reloaded, &mut refresh) {
            self.public = public;
            info!("security.clients.certificate was reloaded");
        }
        self.warn_of_expiry();
        refresh
    }

    fn set_node(&mut self, node: NodeCredentials, message: &str) {
        let (authorities, expires_at) = (node.trust.roots.len(), node.certificate.expires_at);
        info!(authorities, expires_at = %rfc3339(expires_at), "{message}");
        self.node = node;
    }

    fn record<T>(
        &mut self,
        result: Result<Option<T>, SecurityError>,
        refresh: &mut Refresh,
    ) -> Option<T> {
        let new = result.unwrap_or_else(|error| {
            refresh.failures += 1;
            let message = "new keys or certificates cannot be used; the old ones stay in use";
            self.warn(message, &error.to_string());
            None
        });
        refresh.has_changed |= new.is_some();
        new
    }

    fn warn_of_expiry(&mut self) {
        let public = self.public.as_ref().map(|public| public.expires_at);
        for (what, expires_at) in [
            ("this node's certificate", Some(self.node.certificate.expires_at)),
            ("security.clients.certificate", public),
        ] {
            if let Some(at) = expires_at.filter(|at| *at < now()) {
                let reason = format!("{what} expired at {}; replace it", rfc3339(at));
                self.warn("a certificate has expired", &reason);
            }
        }
    }

    fn warn(&mut self, message: &str, reason: &str) {
        if let Some(count) = self.log.admit(self.clock.monotonic(), reason) {
            warn!(reason, count, "{message}");
        }
    }
}
