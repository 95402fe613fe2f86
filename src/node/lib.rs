//! The composition root: locks the data directory, opens the store, builds the supervision tree and
//! wires the ports.
//!
//! Invariants: only this crate knows all the others. The store is opened once and passed down as a
//! handle, because its directory stays locked while any handle exists. Sockets are bound once, so
//! that a restarted edge reuses them.

mod advertise;
mod boot;
mod boot_marker;
#[deny(missing_docs, reason = "part of the library API")]
mod client_api;
mod conditions;
mod data_dir;
#[deny(missing_docs, reason = "part of the library API")]
mod edits;
mod fencing;
#[deny(missing_docs, reason = "part of the library API")]
mod history;
mod identity;
mod limits;
mod membership_config;
mod membership_file;
mod memory_limit;
#[deny(missing_docs, reason = "part of the library API")]
mod moves;
mod network_file;
#[doc(hidden)]
pub mod ports;
mod resources;
mod revocations_file;
#[deny(missing_docs, reason = "part of the library API")]
mod search;
mod security;
mod sockets;
mod state_file;
#[deny(missing_docs, reason = "part of the library API")]
mod transaction;
mod tree;
mod triggers;
#[deny(missing_docs, reason = "part of the library API")]
mod watch;

use std::{io::ErrorKind, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use thiserror::Error;
use tracing::{info, warn};

use self::{boot::Boot, ports::NodePorts, resources::Resources, tree::Tree};
pub use self::{
    client_api::WriteReceipt,
    data_dir::{DataDir, DataDirError},
    history::{HistoryRule, HistoryStatus},
    moves::{Heartbeat, Move, MoveReceipt},
    security::CredentialsError,
    transaction::{OperationReceipt, Transaction, TransactionReceipt},
    triggers::{TakeOptions, Trigger, TriggerEvent, TriggerEvents, TriggerStatus},
    watch::Watch,
};
use nomad_actors::messages::membership::MembershipMsg;
pub use nomad_api::status::NodeStatus;
use nomad_api::{
    backend::{Backend, NodePhase},
    server::listener::ListenerMsg,
    status::SHUTTING_DOWN,
};
use nomad_config::Config;
use nomad_consensus::{self as consensus, RaftConsensus};
use nomad_network::{Links, SwarmOverlay, overlay::OverlayError};
use nomad_ports::{Clock, Overlay as _, SystemClock};
use nomad_runtime::{Address, RequestContext, supervisor::RootSupervisor};
use nomad_security::ReloadTask;
pub use nomad_service::WriteOptions;
use nomad_storage::{FaultInjector, NodeStore, StoreOpenError};

/// The log message for a data directory that was set aside.
const SET_ASIDE: &str = "the data directory was set aside: this is a new node from now on";

/// Options for [`Node::start`].
#[derive(Clone)]
pub struct StartOptions {
    /// The effective configuration.
    pub config: Config,
    /// Whether to start as a permanent super-peer.
    pub permanent: bool,
    /// Whether to set an unusable data directory aside and rejoin as a new node.
    pub rejoin_as_new: bool,
    /// Whether to forget the recorded progress of the other members. For a group restored from
    /// backups of different times, whose members would otherwise refuse each other. Set it on all
    /// members, for one start.
    pub accept_restored: bool,
    /// The clock. Tests supply their own.
    pub clock: Arc<dyn Clock>,
    /// Disk faults to inject, for tests.
    pub faults: Option<FaultInjector>,
}

impl StartOptions {
    /// Returns the options for an ordinary peer with this configuration.
    pub fn new(config: Config) -> Self {
        let clock = Arc::new(SystemClock::new());
        Self {
            config,
            permanent: false,
            rejoin_as_new: false,
            accept_restored: false,
            clock,
            faults: None,
        }
    }
}

impl std::fmt::Debug for StartOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StartOptions").field("permanent", &self.permanent).finish_non_exhaustive()
    }
}

/// A failure to start a node.
#[derive(Debug, Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The store cannot be opened.
    #[error(transparent)]
    Store(#[from] StoreOpenError),
    /// A listener cannot be bound.
    #[error(
        "the {listener} listener cannot be bound to {address}: {source}; choose another {key} or node.listen"
    )]
    Bind {
        /// The listener's name.
        listener: &'static str,
        /// The address that could not be bound.
        address: SocketAddr,
        /// The configuration key that sets its port.
        key: &'static str,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The group's Raft log cannot be opened.
    #[error(transparent)]
    Log(#[from] consensus::LogOpenError),
    /// The overlay's listener cannot be bound.
    #[error(transparent)]
    Overlay(#[from] OverlayError),
    /// A key or a certificate cannot be used.
    #[error(transparent)]
    Key(CredentialsError),
    /// An actor did not start.
    #[error("the node's actors did not start: {0}")]
    Actors(String),
}

impl StartError {
    /// Returns whether the contents of the data directory are unusable.
    fn is_unusable_state(&self) -> bool {
        use {DataDirError as Dir, StoreOpenError as Store, consensus::LogOpenError as Log};
        match self {
            Self::DataDir(Dir::Io { source, .. }) => source.kind() == ErrorKind::InvalidData,
            Self::DataDir(Dir::Mixed { .. } | Dir::Key { .. }) => true,
            Self::Store(error) => matches!(error, Store::Damaged { .. } | Store::Corrupt { .. }),
            Self::Log(error) => matches!(error, Log::Damaged { .. } | Log::WrongOwner { .. }),
            _ => false,
        }
    }
}

/// The addresses and identity of a running node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddresses {
    /// The address of the REST listener.
    pub rest: SocketAddr,
    /// The address of the peer listener.
    pub peer: SocketAddr,
    /// The address of the storage listener.
    pub storage: SocketAddr,
    /// The overlay listener, as a multiaddr with the peer id.
    pub overlay: String,
    /// The node's id.
    pub node_id: String,
    /// Its data directory.
    pub data_dir: PathBuf,
}

/// A running node.
pub struct Node {
    addresses: NodeAddresses,
    backend: Arc<Backend>,
    phase: tokio::sync::watch::Sender<NodePhase>,
    edges: Vec<Address<ListenerMsg>>,
    root: RootSupervisor,
    store: Arc<dyn NodeStore>,
    overlay: Arc<SwarmOverlay>,
    links: Arc<Links>,
    log: RaftConsensus,
    _boot: Boot,
    _reload: Option<ReloadTask>,
    /// After the databases, so that its lock is released last. `None` if the caller supplied the ports.
    data_dir: Option<DataDir>,
    drain: Duration,
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Node({})", self.addresses.node_id)
    }
}

impl Node {
    /// Starts a node and waits until its listeners serve.
    ///
    /// # Errors
    /// The error names what is unusable and how to fix it. Nothing is left running.
    pub async fn start(options: StartOptions) -> Result<Self, StartError> {
        Self::open_boxed(options).await
    }

    /// Boxed, so that startup is compiled once in this crate and not in every program that embeds a
    /// node.
    fn open_boxed(options: StartOptions) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::open(options))
    }

    async fn open(options: StartOptions) -> Result<Self, StartError> {
        let data_dir = DataDir::lock(options.config.node.data_dir.as_deref())?;
        let retry_options = options.rejoin_as_new.then(|| options.clone());
        let mut node = match (Self::open_in(&data_dir, options).await, retry_options) {
            (Err(error), Some(options)) if error.is_unusable_state() => {
                let aside = data_dir.set_aside()?;
                warn!(reason = %error, aside = %aside.display(), "{SET_ASIDE}");
                Self::open_in(&data_dir, options).await?
            }
            (opened, _) => opened?,
        };
        if let Err(error) = node.data_dir.insert(data_dir).publish(&node.addresses) {
            node.stop().await;
            return Err(error.into());
        }
        Ok(node)
    }

    async fn open_in(data_dir: &DataDir, options: StartOptions) -> Result<Self, StartError> {
        let ports = NodePorts::of_system(data_dir.path());
        if options.rejoin_as_new
            && let Some(reason) = boot::refusal(&ports)?
        {
            let aside = data_dir.set_aside()?;
            warn!(reason, aside = %aside.display(), "{SET_ASIDE}");
        }
        Self::start_with(options, ports).await
    }

    /// Starts a node on the given ports.
    #[doc(hidden)]
    pub fn start_with(
        options: StartOptions,
        ports: NodePorts,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let resources = Resources::open(options, ports).await?;
            let Tree { root, backend, phase, edges } = Tree::start(&resources).await?;
            let Resources {
                identity,
                files,
                sockets,
                links,
                overlay,
                store,
                log,
                boot,
                reload,
                ..
            } = resources;
            let listens = overlay.state().listens.into_iter().next().unwrap_or_default();
            Ok(Self {
                addresses: sockets.addresses(&identity, listens, files.dir()),
                drain: backend.config.limits.drain,
                backend,
                phase,
                edges,
                root,
                store,
                overlay,
                links,
                log,
                _boot: boot,
                _reload: reload,
                data_dir: None,
            })
        })
    }

    /// Returns the links, which accept the streams of a simulated network.
    #[doc(hidden)]
    pub fn links(&self) -> &Arc<Links> {
        &self.links
    }

    /// Returns the overlay, for the checks of the simulation.
    #[doc(hidden)]
    pub fn overlay(&self) -> &Arc<SwarmOverlay> {
        &self.overlay
    }

    /// Returns the node's addresses.
    pub fn addresses(&self) -> &NodeAddresses {
        &self.addresses
    }

    /// Returns the backend of the edges, for the command line and for tests.
    #[doc(hidden)]
    pub fn backend(&self) -> &Arc<Backend> {
        &self.backend
    }

    /// Waits until the supervision tree fails because an actor failed too often. Returns the
    /// reason.
    pub async fn ended(&mut self) -> String {
        self.root.ended().await
    }

    /// Enters lame-duck mode: reports not ready, but continues to serve for `limits.lameDuck`, so
    /// that load balancers can switch to another node.
    pub async fn retire(&self) {
        let lame_duck = self.backend.config.limits.lame_duck;
        if *self.phase.borrow() == NodePhase::Serving && !lame_duck.is_zero() {
            self.phase.send_replace(NodePhase::LameDuck);
            tokio::time::sleep(lame_duck).await;
        }
    }

    /// Stops the node: reports not ready, ends the watches with a bookmark, finishes the requests
    /// in flight and persists the live moves within `limits.drain`, then closes the store.
    pub async fn stop(self) {
        self.phase.send_replace(NodePhase::Draining);
        let from: Arc<str> = "node".into();
        self.backend.service.membership.tell(&from, RequestContext::default(), MembershipMsg::Stop);
        let admission = &self.backend.admission;
        admission.close(SHUTTING_DOWN);
        let drained = async {
            self.backend.service.stop_watches().await;
            admission.drained().await;
            self.backend.service.persist_live_moves().await;
            // A link is an endless request, which would block the drain of the edges.
            self.links.close().await;
            for edge in &self.edges {
                // An edge that is down has nothing to drain.
                let _ = edge
                    .ask(&from, RequestContext::default(), |reply| ListenerMsg::Drain { reply })
                    .await;
            }
        };
        if tokio::time::timeout(self.drain, drained).await.is_err() {
            let left = self.backend.admission.in_flight();
            warn!(left, "requests were cut off: they took longer than limits.drain");
        }
        self.backend.compactions.stop();
        self.root.stop().await;
        self.log.close().await;
        let store = Arc::clone(&self.store);
        // Closing joins the writer thread, so it runs on a blocking thread, with a timeout in case
        // the disk hangs.
        let closed = nomad_ports::spawn_blocking(move || store.finish());
        if !matches!(tokio::time::timeout(self.drain, closed).await, Ok(Ok(()))) {
            warn!("the store did not close cleanly; all acknowledged writes are in its journal");
        }
        self.data_dir.into_iter().for_each(DataDir::release);
        info!("the node has stopped");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn failed_store_open_releases_all_resources() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::default();
        config.node.data_dir = Some(dir.path().to_owned());
        config.bootstrap.mdns = false;
        std::fs::write(dir.path().join("store"), "this is no directory").unwrap();
        let error = Node::start(StartOptions::new(config.clone())).await.unwrap_err();
        assert!(matches!(error, StartError::Store(_)), "{error}");
        // The directory, the ports and the listeners are free again.
        std::fs::remove_file(dir.path().join("store")).unwrap();
        let node = Node::start(StartOptions::new(config)).await.unwrap();
        node.stop().await;
    }
}

#[cfg(test)]
mod golden;
