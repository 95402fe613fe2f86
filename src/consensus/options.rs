//! Options of the Raft log, and errors from opening it.

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

use openraft::{Config, SnapshotPolicy};
use thiserror::Error;

use nomad_core::{group::credentials::GroupCredentials, model::node_id::NodeId};
use nomad_storage::{self as storage, FaultInjector, MemoryDisk, Sequence};

/// Entries applied between snapshots.
const SNAPSHOT_EVERY: u64 = 1_000;
/// Entries retained behind a snapshot, for members that lag only slightly.
const RETAINED_ENTRIES: u64 = 200;
/// Maximum entries per message; `log_store` limits their size.
const ENTRIES_MAX: u64 = 256;
/// An append times out this long before openraft would drop it, so that the timeout can be counted.
pub(super) const APPEND_MARGIN: Duration = Duration::from_millis(50);

/// Raft timing parameters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftTimes {
    /// Interval between the leader's heartbeats.
    pub heartbeat: Duration,
    /// Leader lease: no voter helps to replace a leader that has been silent for less. Should be at
    /// least three heartbeats.
    pub election_min: Duration,
    /// End of the campaign window: the voters' turns are spread between `election_min` and this.
    pub election_max: Duration,
    /// Timeout of an append, a pre-vote or a leadership transfer request.
    pub rpc_limit: Duration,
    /// Timeout for a proposal or a membership change.
    pub propose_limit: Duration,
}

impl Default for RaftTimes {
    fn default() -> Self {
        Self::for_round_trip(Duration::from_secs(1))
    }
}

impl RaftTimes {
    /// Returns the timing for members that are up to `round_trip` apart. Up to a second, that is a
    /// heartbeat of 500 ms, an election after 1.5 to 2.5 s, and 5 s for a proposal.
    pub fn for_round_trip(round_trip: Duration) -> Self {
        let election_min = (round_trip * 3 / 2).max(Duration::from_millis(1_500));
        Self {
            heartbeat: Duration::from_millis(500),
            election_min,
            election_max: election_min + Duration::from_secs(1),
            rpc_limit: (round_trip * 5 / 4).max(Duration::from_millis(333)),
            propose_limit: (round_trip * 5).max(Duration::from_secs(5)),
        }
    }

    /// Builds the openraft configuration.
    pub(super) fn config(&self, group: &str) -> Config {
        let ms = |duration: Duration| duration.as_millis().try_into().unwrap_or(u64::MAX / 4);
        // Openraft uses `heartbeat_interval` as the timeout of an append. So its own heartbeats are
        // disabled, and `election::send_heartbeats` sends them.
        let heartbeat = ms(self.rpc_limit + APPEND_MARGIN);
        // Openraft uses `election_timeout_max` as the lease; its own elections are disabled.
        let lease = ms(self.election_min).max(heartbeat + 2);
        Config {
            cluster_name: group.to_owned(),
            heartbeat_interval: heartbeat,
            election_timeout_min: lease - 1,
            election_timeout_max: lease,
            enable_elect: false,
            enable_heartbeat: false,
            enable_tick: false,
            // Its campaign would skip the pre-vote.
            enable_leader_restore: Some(false),
            // A member may return with a shorter log (rule 18).
            allow_log_reversion: Some(true),
            install_snapshot_timeout: 10_000,
            max_payload_entries: ENTRIES_MAX,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_EVERY),
            max_in_snapshot_log_to_keep: RETAINED_ENTRIES,
            purge_batch_size: 1,
            replication_lag_threshold: 2 * SNAPSHOT_EVERY,
            ..Config::default()
        }
    }
}

/// Options for opening the Raft log.
#[derive(Clone)]
pub struct RaftOptions {
    /// Database directory; created if missing.
    pub dir: PathBuf,
    /// Replaces the database in `dir`, in a simulation.
    pub memory: Option<MemoryDisk>,
    pub node: NodeId,
    pub times: RaftTimes,
    /// Creates credentials for groups that this node founds. Without it they have none, and any
    /// sender that names the group is accepted.
    pub credentials_factory: Option<CredentialsFactory>,
    /// Durable sequence number of the log's write batches.
    pub sequence: Arc<Sequence>,
    /// Disk fault injection, for tests.
    pub faults: Option<FaultInjector>,
}

/// Creates the credentials of the group that this node founds in the given incarnation.
pub type CredentialsFactory = Arc<dyn Fn(u64) -> Result<GroupCredentials, String> + Send + Sync>;

impl RaftOptions {
    /// Creates options with the default timing.
    pub fn new(dir: impl Into<PathBuf>, node: NodeId) -> Self {
        Self {
            dir: dir.into(),
            memory: None,
            node,
            times: RaftTimes::default(),
            credentials_factory: None,
            sequence: Arc::default(),
            faults: None,
        }
    }
}

impl fmt::Debug for RaftOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftOptions")
            .field("dir", &self.dir)
            .field("node", &self.node)
            .field("times", &self.times)
            .finish_non_exhaustive()
    }
}

/// Failure to open the Raft log.
#[derive(Debug, Error)]
pub enum LogOpenError {
    /// The storage engine cannot open the directory.
    #[error("cannot open the group's log: {0}")]
    Engine(storage::StoreOpenError),
    /// The log has a newer or older format version.
    #[error(
        "the group's log in {} has format {found}; this program reads format {expected}. Use the version of nomad that wrote \
         it",
        dir.display()
    )]
    Format { dir: PathBuf, found: u8, expected: u8 },
    /// The log belongs to another node.
    #[error(
        "the group's log in {} belongs to {owner}, but this node is {node}; restore that node's \
         key, or move the log away to discover a group again",
        dir.display()
    )]
    WrongOwner { dir: PathBuf, owner: NodeId, node: NodeId },
    /// The stored data is corrupt.
    #[error(
        "the group's log in {} is damaged: {what}. Start the node with --rejoin-as-new, or move \
         the log away; do not restore an older copy, which would undo votes that other members rely on",
        dir.display()
    )]
    Damaged { dir: PathBuf, what: String },
    /// The data is readable, but openraft cannot resume from it.
    #[error("the group's log in {} cannot be resumed: {reason}", dir.display())]
    Unusable { dir: PathBuf, reason: String },
}
