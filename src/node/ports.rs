//! The ports that a node is built from. [`Node::start`](crate::Node::start) uses those of the
//! operating system; the simulation supplies its own.

use std::{fmt, io, net::IpAddr, path::Path, sync::Arc};

pub use crate::boot::Sequences;
use crate::{boot_marker::TmpfsBootMarkers, limits};
use nomad_core::{boot::BootMarker, model::node_id::NodeId};
use nomad_network::link::Frames;
use nomad_ports::{Entropy, Files, LinkDialer, OsEntropy, swarm::SwarmFactory};
use nomad_storage::{DirFiles, FjallStore, MemoryDisk, NodeStore, StoreOpenError, StoreOptions};

/// Opens the store. It may block.
pub type StoreOpener =
    Box<dyn FnOnce(StoreOptions) -> Result<Arc<dyn NodeStore>, StoreOpenError> + Send + Sync>;

/// Everything impure but the clock, which is in [`StartOptions`](crate::StartOptions).
pub struct NodePorts {
    pub entropy: Arc<dyn Entropy>,
    pub files: Arc<dyn Files>,
    pub boot_markers: Arc<dyn BootMarkers>,
    pub open_store: StoreOpener,
    /// Holds the group's log in place of a database in the data directory.
    pub log_disk: Option<MemoryDisk>,
    /// The limit on open files.
    pub files_max: u64,
    /// Replaces the sockets. Such a node has no listeners: its caller passes inbound streams to
    /// [`Node::links`](crate::Node::links).
    pub network: Option<Box<dyn SimulatedNetwork>>,
}

pub trait SimulatedNetwork: Send + Sync {
    /// Returns the address at which other nodes reach this one.
    fn ip(&self) -> IpAddr;
    fn dialer(&self) -> Arc<dyn LinkDialer<Frames>>;
    fn swarms(&self, node: NodeId, connections_max: u32) -> Arc<dyn SwarmFactory>;
}

/// A locked boot marker, and its contents if it had any.
pub type AcquiredMarker = (Box<dyn LockedMarker>, Option<BootMarker>);

/// The boot markers of a machine, which last until it reboots (rule 16).
pub trait BootMarkers: Send + Sync {
    /// Locks a node's marker. `None` if the same node is already running on this machine.
    ///
    /// # Errors
    /// Fails if there can be no marker. The data directory is then never known to be current.
    fn acquire(&self, node: NodeId) -> io::Result<Option<AcquiredMarker>>;
}

/// The boot marker of a running node, locked until dropped.
pub trait LockedMarker: fmt::Debug + Send + Sync {
    /// Overwrites the marker, and makes it follow `sequences` from now on.
    fn follow(&self, marker: BootMarker, dir: &Path, sequences: &Sequences) -> io::Result<()>;
}

impl NodePorts {
    /// Returns the ports of the operating system, for a data directory that is locked.
    pub(crate) fn of_system(dir: &Path) -> Self {
        Self {
            entropy: Arc::new(OsEntropy),
            files: DirFiles::open(dir),
            boot_markers: Arc::new(TmpfsBootMarkers),
            open_store: Box::new(|options| Ok(Arc::new(FjallStore::open(options)?))),
            log_disk: None,
            files_max: limits::raise_file_limit(),
            network: None,
        }
    }
}
