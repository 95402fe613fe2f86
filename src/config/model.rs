//! The validated configuration: plain public fields, documented with unit and range.
//!
//! The structs mirror the sections of the file; `node` and `security` have their own modules. Code
//! that builds a `Config` directly (tests, embedders) should start from `Config::default()` and
//! must respect the ranges.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{node::NodeConfig, security::SecurityConfig, unit};
pub use nomad_core::home::publisher::OverlayMode;

/// The configuration of a node. Each field is a section of the file.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Config {
    /// Identity, listeners and storage of this node.
    pub node: NodeConfig,
    /// The network that the node belongs to.
    pub network: NetworkConfig,
    /// Intervals of periodic tasks.
    pub schedule: ScheduleConfig,
    /// Discovery of other nodes.
    pub bootstrap: BootstrapConfig,
    /// Group membership.
    pub group: GroupConfig,
    /// Node migration and rebalancing of objects by position.
    pub spatial: SpatialConfig,
    /// Publication of objects to nodes of other groups.
    pub overlay: OverlayConfig,
    /// Tolerated clock skew.
    pub clock: ClockConfig,
    /// Log filter and format.
    pub log: LogConfig,
    /// The REST listener.
    pub rest: RestConfig,
    /// TLS, tokens and permissions.
    pub security: SecurityConfig,
    /// Limits on the resources that clients can use.
    pub limits: LimitsConfig,
    /// The trace ring.
    pub trace: TraceConfig,
    /// Debugging features for test systems.
    pub debug: DebugConfig,
    /// Export of traces.
    pub otlp: OtlpConfig,
}

/// Section `network`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct NetworkConfig {
    /// Nodes talk only to nodes of the same network name: 1 to 64 of `a-z A-Z 0-9 . _ -`.
    pub name: String,
}

impl Default for NetworkConfig {
    fn default() -> Self {
        Self { name: "nomad".to_owned() }
    }
}

/// Section `schedule`: intervals, 10 ms to 30 days.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ScheduleConfig {
    /// Peer health check.
    #[serde(with = "unit::duration")]
    pub health_check: Duration,
    /// Re-bootstrap of the DHT.
    #[serde(with = "unit::duration")]
    pub dht_bootstrap: Duration,
    /// Removal of expired objects from the local store. Readers see them as absent from the moment
    /// they expire.
    #[serde(with = "unit::duration")]
    pub db_cleanup: Duration,
    /// The longest pause between the ledger's counts.
    #[serde(with = "unit::duration")]
    pub ledger_cleanup: Duration,
    /// Anti-entropy repair.
    #[serde(with = "unit::duration")]
    pub repair: Duration,
    /// How often a node checks which cell it is in; needs `node.group.migration`.
    #[serde(with = "unit::duration")]
    pub update_position: Duration,
}

impl Default for ScheduleConfig {
    fn default() -> Self {
        Self {
            health_check: Duration::from_secs(20),
            dht_bootstrap: Duration::from_secs(500),
            db_cleanup: Duration::from_secs(60),
            ledger_cleanup: Duration::from_secs(60),
            repair: Duration::from_secs(6000),
            update_position: Duration::from_secs(10),
        }
    }
}

/// Section `bootstrap`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct BootstrapConfig {
    /// How long to search for a super-peer before founding a group, 10 ms to 1 hour.
    #[serde(with = "unit::duration")]
    pub discovery_window: Duration,
    /// Maximum duration of an election, 10 ms to 1 hour.
    #[serde(with = "unit::duration")]
    pub election_timeout: Duration,
    /// How often a super-peer polls for other groups, 10 ms to 1 day.
    #[serde(with = "unit::duration")]
    pub provisional_poll_interval: Duration,
    /// Overlay addresses of bootstrap nodes: multiaddrs or `host:port`, at most 64, in the given
    /// order.
    pub peers: Vec<String>,
    /// DNS names of bootstrap nodes, all of whose addresses are tried: `host` or `host:port`, at
    /// most 64, in the given order.
    pub dns: Vec<String>,
    /// Whether to discover nodes on the local network.
    pub mdns: bool,
}

impl Default for BootstrapConfig {
    fn default() -> Self {
        Self {
            discovery_window: Duration::from_secs(5),
            election_timeout: Duration::from_secs(10),
            provisional_poll_interval: Duration::from_secs(30),
            peers: Vec::new(),
            dns: Vec::new(),
            mdns: true,
        }
    }
}

/// Section `group`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct GroupConfig {
    /// Maximum Raft voters on the group table, 1 to 9. An even number tolerates no more failures
    /// than the odd one below it.
    pub voters: usize,
    /// The longest round trip between two members, up to 2 s. Raft's timeouts follow from it.
    #[serde(with = "unit::duration")]
    pub max_round_trip: Duration,
    /// How long a member may be unreachable before it is removed, 1 s to 30 days.
    #[serde(with = "unit::duration")]
    pub remove_after: Duration,
    /// How long a group without a majority waits before its survivors dissolve it, 1 s to 30 days.
    /// It cannot be disabled: validation rejects 0.
    ///
    /// It is also the length of a member's lease, and the wait for unreachable members before a
    /// membership change is forced or a restart counts as acknowledged. It must be the same on all
    /// members.
    #[serde(with = "unit::duration")]
    pub quorum_loss_grace: Duration,
    /// Minimum time in a newly joined group before a node may migrate to the group of its cell, 10
    /// ms to 1 day.
    #[serde(with = "unit::duration")]
    pub migration_cooldown: Duration,
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            voters: 5,
            max_round_trip: Duration::from_secs(1),
            remove_after: Duration::from_secs(300),
            quorum_loss_grace: Duration::from_secs(300),
            migration_cooldown: Duration::from_secs(60),
        }
    }
}

/// Section `spatial`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct SpatialConfig {
    /// Hysteresis: how much nearer another group's site must be, as a fraction of the distance,
    /// before a node migrates or an object is rebalanced; 0 to 1.
    pub margin: f64,
    /// Rebalancing delay: how long an object must be in another group's cell before it is
    /// transferred there, 10 ms to 1 day.
    #[serde(with = "unit::duration")]
    pub settle_after: Duration,
    /// Rebalancing rate: maximum objects per second that this node transfers to other groups, 1 to
    /// 10,000.
    pub settle_rate: usize,
    /// The interval at which watches get their events and replicas get live moves, 5 ms to 1 s.
    #[serde(with = "unit::duration")]
    pub tick: Duration,
    /// The interval at which an object that keeps moving in mode `live` is persisted, 10 ms to 1
    /// minute.
    #[serde(with = "unit::duration")]
    pub persist_every: Duration,
}

impl Default for SpatialConfig {
    fn default() -> Self {
        Self {
            margin: 0.1,
            settle_after: Duration::from_secs(5),
            settle_rate: 200,
            tick: Duration::from_millis(50),
            persist_every: Duration::from_secs(5),
        }
    }
}

/// Section `overlay`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct OverlayConfig {
    /// What this node publishes of its group's objects.
    pub mode: OverlayMode,
    /// Largest value that is published within a batch, up to 1 MiB. Larger ones follow in chunks.
    #[serde(with = "unit::size")]
    pub inline_bytes: u64,
    /// Maximum bytes that this node stores for other groups, 1 MiB to 1 TiB.
    #[serde(with = "unit::size")]
    pub max_bytes: u64,
    /// Maximum bytes per second that this node sends for publication and handoff, 1 KiB to 1 GiB.
    #[serde(with = "unit::size")]
    pub bandwidth: u64,
}

impl Default for OverlayConfig {
    fn default() -> Self {
        Self {
            mode: OverlayMode::Full,
            inline_bytes: 64 * unit::KIB,
            max_bytes: 256 * unit::MIB,
            bandwidth: unit::MIB,
        }
    }
}

/// Section `clock`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ClockConfig {
    /// Maximum skew between this node's clock and its group's, 100 ms to 1 hour.
    #[serde(with = "unit::duration")]
    pub max_skew: Duration,
}

impl Default for ClockConfig {
    fn default() -> Self {
        Self { max_skew: Duration::from_secs(2) }
    }
}

/// Section `log`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct LogConfig {
    /// The log filter, in valid `tracing_subscriber::EnvFilter` syntax.
    pub level: String,
    /// The output format.
    pub format: LogFormat,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { level: "info".to_owned(), format: LogFormat::Auto }
    }
}

/// The output format of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Text on a terminal, JSON lines elsewhere.
    #[default]
    Auto,
    /// One JSON object per line.
    Json,
    /// Human-readable text.
    Text,
}

/// Section `rest`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct RestConfig {
    /// Cross-origin access from browsers.
    pub cors: CorsConfig,
}

/// Section `rest.cors`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct CorsConfig {
    /// The origins that may call this node, as browsers serialize them: `https://game.example`.
    pub origins: Vec<String>,
}

/// Section `limits`: limits on the resources that clients can use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct LimitsConfig {
    /// Maximum client connections, 1 to 1,000,000; reduced if the open file limit is lower.
    pub connections: usize,
    /// Maximum links to nodes outside the group, 1 to 100,000.
    pub group_links: usize,
    /// Maximum requests in flight on all listeners together, 1 to 1,000,000.
    pub requests: usize,
    /// Maximum bytes held by the requests in flight, 1 KiB to 64 GiB; at least 4/3 of
    /// `node.storage.max_object_bytes` plus 64 KiB.
    #[serde(with = "unit::size")]
    pub request_bytes: u64,
    /// Maximum duration of a request, 10 ms to 1 hour; a caller's own deadline can be shorter.
    #[serde(with = "unit::duration")]
    pub request_timeout: Duration,
    /// Maximum time for a client to send a request's headers, 10 ms to 1 hour.
    #[serde(with = "unit::duration")]
    pub header_timeout: Duration,
    /// Maximum time for a client to send a request's body, or to leave a response unread, 10 ms to
    /// 1 hour.
    #[serde(with = "unit::duration")]
    pub body_timeout: Duration,
    /// How long an idle connection stays open, 10 ms to 1 day.
    #[serde(with = "unit::duration")]
    pub idle_timeout: Duration,
    /// Maximum size of a request's headers, 8 KiB to 1 MiB.
    #[serde(with = "unit::size")]
    pub header_bytes: u64,
    /// Maximum items per page of a listing, 1 to 100,000.
    pub page_size: usize,
    /// How long a stopping node continues to serve while it reports that it is not ready, 0 to 1
    /// hour. When loaded, the default depends on `node.listen`.
    #[serde(with = "unit::duration")]
    pub lame_duck: Duration,
    /// How long a stop waits for the requests in flight, 10 ms to 1 hour.
    #[serde(with = "unit::duration")]
    pub drain: Duration,
    /// Maximum fast writes waiting to be replicated, 1 to 10,000,000.
    pub outbox_entries: u64,
    /// Maximum bytes of the fast writes waiting to be replicated, 64 KiB to 1 TiB; at least
    /// `node.storage.max_object_bytes` plus 4 KiB.
    #[serde(with = "unit::size")]
    pub outbox_bytes: u64,
    /// Maximum watches on this node, 1 to 10,000,000.
    pub watches: usize,
    /// Maximum watches on one stream, 1 to 100,000.
    pub connection_watches: usize,
    /// Maximum groups that one watch follows, 1 to 4,096.
    pub watch_groups: usize,
    /// Maximum objects that the watches of this node cover, 1 to 100,000,000.
    pub watch_objects: usize,
    /// Maximum bytes of events that one stream gets in one tick, 1 KiB to 2 MiB.
    #[serde(with = "unit::size")]
    pub watch_bytes: u64,
    /// How long a client may leave its events unread, 10 ms to 1 hour.
    #[serde(with = "unit::duration")]
    pub watch_stall: Duration,
    /// Maximum objects that this node moves in mode `live` at a time, 1 to 100,000,000.
    pub live_objects: usize,
}

impl Default for LimitsConfig {
    fn default() -> Self {
        Self {
            connections: 20_000,
            group_links: 256,
            requests: 4096,
            request_bytes: 256 * unit::MIB,
            request_timeout: Duration::from_secs(10),
            header_timeout: Duration::from_secs(10),
            body_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(75),
            header_bytes: 16 * unit::KIB,
            page_size: 1000,
            lame_duck: Duration::ZERO,
            drain: Duration::from_secs(10),
            outbox_entries: 100_000,
            outbox_bytes: 256 * unit::MIB,
            watches: 100_000,
            connection_watches: 1_000,
            watch_groups: 64,
            watch_objects: 250_000,
            watch_bytes: 256 * unit::KIB,
            watch_stall: Duration::from_secs(30),
            live_objects: 250_000,
        }
    }
}

/// Section `trace`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct TraceConfig {
    /// Capacity of the trace ring in handled messages, 128 to 1,000,000; the oldest are evicted
    /// first.
    pub records: usize,
}

impl Default for TraceConfig {
    fn default() -> Self {
        Self { records: 16_384 }
    }
}

/// Section `debug`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct DebugConfig {
    /// Whether a client may kill an actor to see supervision work.
    pub allow_kill: bool,
    /// Whether a client may capture the content of a limited number of messages.
    pub allow_capture: bool,
}

/// Section `otlp`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct OtlpConfig {
    /// OTLP/gRPC endpoint for traces, an `http://` URL with a host; `None` disables the export.
    #[serde(with = "unit::text")]
    pub endpoint: Option<String>,
    /// Fraction of the traces started on this node that are exported, 0.0 to 1.0.
    pub sample_ratio: f64,
}

impl Default for OtlpConfig {
    fn default() -> Self {
        Self { endpoint: None, sample_ratio: 1.0 }
    }
}
