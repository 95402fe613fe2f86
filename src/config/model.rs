//! The validated configuration: plain public fields, documented with unit and range.
//!
//! The structs mirror the sections of the file; `node` and `security` have their own modules. Code
//! that builds a `Config` directly (tests, embedders) should start from `Config::default()` and
//! must respect the ranges.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{node::NodeConfig, section::sections, security::SecurityConfig, unit};
pub use nomad_core::{balance::BalanceMode, home::publisher::OverlayMode};

sections! {
    /// The configuration of a node. Each field is a section of the file.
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
        /// Delivery of the events of triggers.
        pub triggers: TriggersConfig,
        /// Endpoints for phones and GPS trackers.
        pub trackers: TrackersConfig,
        /// Publication of objects to nodes of other groups.
        pub overlay: OverlayConfig,
        /// Tolerated clock skew.
        pub clock: ClockConfig,
        /// Log filter and format.
        pub log: LogConfig,
        /// The REST listener.
        pub rest: RestConfig,
        /// The console for browsers.
        pub console: ConsoleConfig,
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
    #[derive(Eq)]
    pub struct NetworkConfig {
        /// Nodes talk only to nodes of the same network name: 1 to 64 of `a-z A-Z 0-9 . _ -`.
        pub name: String = "nomad".to_owned(),
        /// Which objects are spread over the groups, in a network that this node founds.
        pub balance: BalanceMode = BalanceMode::Positions,
        /// How long the load must be uneven before a new plan is made, 10 ms to 1 day.
        #[serde(with = "unit::duration")]
        pub balance_after: Duration = Duration::from_secs(15),
        /// Nothing is planned until a group has this many objects, 1 to 1,000,000,000.
        pub balance_objects: u64 = 5_000,
        /// Or this many writes and moves per second, 1 to 1,000,000,000.
        pub balance_operations: u64 = 500,
        /// The most memory for the homes of other groups' objects, 64 KiB to 4 GiB.
        #[serde(with = "unit::size")]
        pub hint_bytes: u64 = 36 * unit::MIB,
    }

    /// Section `schedule`: intervals, 10 ms to 30 days.
    #[derive(Eq)]
    pub struct ScheduleConfig {
        /// Peer health check.
        #[serde(with = "unit::duration")]
        pub health_check: Duration = Duration::from_secs(20),
        /// Re-bootstrap of the DHT.
        #[serde(with = "unit::duration")]
        pub dht_bootstrap: Duration = Duration::from_secs(500),
        /// Removal of expired objects from the local store. Readers see them as absent from the moment
        /// they expire.
        #[serde(with = "unit::duration")]
        pub db_cleanup: Duration = Duration::from_secs(60),
        /// The time within which a node removes erased positions from its files.
        #[serde(with = "unit::duration")]
        pub purge: Duration = Duration::from_hours(24),
        /// The longest pause between the ledger's counts.
        #[serde(with = "unit::duration")]
        pub ledger_cleanup: Duration = Duration::from_secs(60),
        /// Anti-entropy repair.
        #[serde(with = "unit::duration")]
        pub repair: Duration = Duration::from_secs(6000),
        /// How often a node checks which cell it is in; needs `node.group.migration`.
        #[serde(with = "unit::duration")]
        pub update_position: Duration = Duration::from_secs(10),
    }

    /// Section `bootstrap`.
    #[derive(Eq)]
    pub struct BootstrapConfig {
        /// How long to search for a super-peer before founding a group, 10 ms to 1 hour.
        #[serde(with = "unit::duration")]
        pub discovery_window: Duration = Duration::from_secs(5),
        /// Maximum duration of an election, 10 ms to 1 hour.
        #[serde(with = "unit::duration")]
        pub election_timeout: Duration = Duration::from_secs(10),
        /// How often a super-peer polls for other groups, 10 ms to 1 day.
        #[serde(with = "unit::duration")]
        pub provisional_poll_interval: Duration = Duration::from_secs(30),
        /// Overlay addresses of bootstrap nodes: multiaddrs or `host:port`, at most 64, in the given
        /// order.
        pub peers: Vec<String>,
        /// DNS names of bootstrap nodes, all of whose addresses are tried: `host` or `host:port`, at
        /// most 64, in the given order.
        pub dns: Vec<String>,
        /// Whether to discover nodes on the local network.
        pub mdns: bool = true,
        /// Whether a new node that reaches no group waits for `nomad init`, instead of starting a network. When
        /// loaded, the default is true if a source sets `group.quorumLossGrace` to `never`.
        pub require_init: bool,
    }

    /// Section `group`.
    #[derive(Eq)]
    pub struct GroupConfig {
        /// Maximum Raft voters on the group table, 1 to 9. An even number tolerates no more failures
        /// than the odd one below it.
        pub voters: usize = 5,
        /// The longest round trip between two members, up to 2 s. Raft's timeouts follow from it.
        #[serde(with = "unit::duration")]
        pub max_round_trip: Duration = Duration::from_secs(1),
        /// How long a member may be unreachable before it is removed, 1 s to 30 days.
        #[serde(with = "unit::duration")]
        pub remove_after: Duration = Duration::from_secs(300),
        /// How long a group without a majority waits before its survivors dissolve it, 1 s to 30 days.
        /// With [`GroupConfig::NEVER`], it waits for an operator instead.
        ///
        /// It is also the length of a member's lease, and the wait for unreachable members before a
        /// membership change is forced or a restart counts as acknowledged. It must be the same on all
        /// members.
        #[serde(with = "unit::duration_or_never")]
        pub quorum_loss_grace: Duration = GroupConfig::NEVER,
        /// Minimum time in a newly joined group before a node may migrate to the group of its cell, 10
        /// ms to 1 day.
        #[serde(with = "unit::duration")]
        pub migration_cooldown: Duration = Duration::from_secs(60),
    }

    /// Section `spatial`.
    pub struct SpatialConfig {
        /// Hysteresis: how much nearer another group's site must be, as a fraction of the distance,
        /// before a node migrates or an object is rebalanced; 0 to 1.
        pub margin: f64 = 0.1,
        /// Rebalancing delay: how long an object must be in another group's cell before it is
        /// transferred there, 10 ms to 1 day.
        #[serde(with = "unit::duration")]
        pub settle_after: Duration = Duration::from_secs(5),
        /// Rebalancing rate: maximum objects per second that this node transfers to other groups, 1 to
        /// 10,000.
        pub settle_rate: usize = 200,
        /// The interval at which watches get their events and replicas get live moves, 5 ms to 1 s.
        #[serde(with = "unit::duration")]
        pub tick: Duration = Duration::from_millis(50),
        /// The interval at which an object that keeps moving in mode `live` is persisted, 10 ms to 1
        /// minute.
        #[serde(with = "unit::duration")]
        pub persist_every: Duration = Duration::from_secs(5),
        /// The number of actors among which this node divides its streams of watches, 1 to 16.
        pub watch_actors: usize = 1,
    }

    /// Section `triggers`.
    #[derive(Eq)]
    pub struct TriggersConfig {
        /// The hosts to which this node sends webhooks: `host` for any port, or `host:port`; at most 64.
        pub webhook_hosts: Vec<String>,
    }

    /// Section `trackers`.
    #[derive(Eq)]
    pub struct TrackersConfig {
        /// Whether the node takes reports of OsmAnd, Traccar Client, GPSLogger, Overland and a Traccar server.
        pub osmand: bool,
        /// Whether it takes those of OwnTracks.
        pub owntracks: bool,
        /// What precedes a device's name in the id of its object.
        pub prefix: String = "device:".to_owned(),
        /// The worst accuracy in metres with which a report moves its object; 0 for no limit.
        pub max_accuracy: u64 = 100,
        /// The field of the value that takes a report's further fields; empty for none.
        pub attributes: String = "attributes".to_owned(),
    }

    /// Section `overlay`.
    #[derive(Eq)]
    pub struct OverlayConfig {
        /// What this node publishes of its group's objects.
        pub mode: OverlayMode = OverlayMode::Full,
        /// Whether the patches of moves and heartbeats are published within 30 seconds, as positions are, instead of one.
        pub defer_reports: bool,
        /// Largest value that is published within a batch, up to 1 MiB. Larger ones follow in chunks.
        #[serde(with = "unit::size")]
        pub inline_bytes: u64 = 64 * unit::KIB,
        /// Maximum bytes that this node stores for other groups, 1 MiB to 1 TiB.
        #[serde(with = "unit::size")]
        pub max_bytes: u64 = 256 * unit::MIB,
        /// While `max_bytes` has its default, the quota grows to this percentage of the disk space that is free
        /// or has copies, 0 to 90.
        pub disk_percent: u64 = 25,
        /// Maximum bytes per second that this node sends for publication and handoff, 1 KiB to 1 GiB.
        #[serde(with = "unit::size")]
        pub bandwidth: u64 = unit::MIB,
    }

    /// Section `clock`.
    #[derive(Eq)]
    pub struct ClockConfig {
        /// Maximum skew between this node's clock and its group's, 100 ms to 1 hour.
        #[serde(with = "unit::duration")]
        pub max_skew: Duration = Duration::from_secs(2),
        /// How far a device's `recordedAt` may be ahead of this node's clock, if that is more than `max_skew`; at most 5 minutes.
        #[serde(with = "unit::duration")]
        pub max_device_skew: Duration = Duration::ZERO,
    }

    /// Section `log`.
    #[derive(Eq)]
    pub struct LogConfig {
        /// The log filter, in valid `tracing_subscriber::EnvFilter` syntax.
        pub level: String = "info".to_owned(),
        /// The output format.
        pub format: LogFormat = LogFormat::Auto,
    }

    /// Section `rest`.
    #[derive(Eq)]
    pub struct RestConfig {
        /// Cross-origin access from browsers.
        pub cors: CorsConfig,
        /// The URL at which clients reach this node through a proxy, without a final slash; empty for none.
        pub public_url: String,
        /// The addresses or networks of the proxies whose forwarded headers count.
        pub trusted_proxies: Vec<String>,
    }

    /// Section `console`.
    #[derive(Eq)]
    pub struct ConsoleConfig {
        /// The URL of raster tiles for the map, with `{z}`, `{x}` and `{y}`; empty for none.
        pub tile_url: String,
        /// The credit that the map shows for those tiles.
        pub tile_credit: String,
    }

    /// Section `rest.cors`.
    #[derive(Eq)]
    pub struct CorsConfig {
        /// The origins that may call this node, as browsers serialize them: `https://game.example`.
        pub origins: Vec<String>,
    }

    /// Section `limits`: limits on the resources that clients can use.
    #[derive(Eq)]
    pub struct LimitsConfig {
        /// Maximum client connections, 1 to 1,000,000; reduced if the open file limit is lower.
        pub connections: usize = 20_000,
        /// Maximum links to nodes outside the group, 1 to 100,000.
        pub group_links: usize = 256,
        /// Maximum requests in flight on all listeners together, 1 to 1,000,000.
        pub requests: usize = 4096,
        /// Maximum bytes held by the requests in flight, 1 KiB to 64 GiB; at least 4/3 of
        /// `node.storage.max_object_bytes` plus 64 KiB.
        #[serde(with = "unit::size")]
        pub request_bytes: u64 = 256 * unit::MIB,
        /// Maximum duration of a request, 10 ms to 1 hour; a caller's own deadline can be shorter.
        #[serde(with = "unit::duration")]
        pub request_timeout: Duration = Duration::from_secs(10),
        /// Maximum time for a client to send a request's headers, 10 ms to 1 hour.
        #[serde(with = "unit::duration")]
        pub header_timeout: Duration = Duration::from_secs(10),
        /// Maximum time for a client to send a request's body, or to leave a response unread, 10 ms to
        /// 1 hour.
        #[serde(with = "unit::duration")]
        pub body_timeout: Duration = Duration::from_secs(30),
        /// How long an idle connection stays open, 10 ms to 1 day.
        #[serde(with = "unit::duration")]
        pub idle_timeout: Duration = Duration::from_secs(75),
        /// Maximum size of a request's headers, 8 KiB to 1 MiB.
        #[serde(with = "unit::size")]
        pub header_bytes: u64 = 16 * unit::KIB,
        /// Maximum items per page of a listing, 1 to 100,000.
        pub page_size: usize = 1000,
        /// How long a stopping node continues to serve while it reports that it is not ready, 0 to 1
        /// hour. When loaded, the default depends on `node.listen`.
        #[serde(with = "unit::duration")]
        pub lame_duck: Duration = Duration::ZERO,
        /// How long a stop waits for the requests in flight, 10 ms to 1 hour.
        #[serde(with = "unit::duration")]
        pub drain: Duration = Duration::from_secs(10),
        /// Maximum fast writes waiting to be replicated, 1 to 10,000,000.
        pub outbox_entries: u64 = 100_000,
        /// Maximum bytes of the fast writes waiting to be replicated, 64 KiB to 1 TiB; at least
        /// `node.storage.max_object_bytes` plus 4 KiB.
        #[serde(with = "unit::size")]
        pub outbox_bytes: u64 = 256 * unit::MIB,
        /// Maximum watches on this node, 1 to 10,000,000.
        pub watches: usize = 100_000,
        /// Maximum watches on one stream, 1 to 100,000.
        pub connection_watches: usize = 1_000,
        /// Maximum groups that one watch follows, 1 to 4,096.
        pub watch_groups: usize = 64,
        /// Maximum objects that the watches of this node cover, 1 to 100,000,000.
        pub watch_objects: usize = 250_000,
        /// Maximum bytes of events that one stream gets in one tick, 1 KiB to 2 MiB.
        #[serde(with = "unit::size")]
        pub watch_bytes: u64 = 256 * unit::KIB,
        /// How long a client may leave its events unread, 10 ms to 1 hour.
        #[serde(with = "unit::duration")]
        pub watch_stall: Duration = Duration::from_secs(30),
        /// Maximum objects that this node moves in mode `live` at a time, 1 to 100,000,000.
        pub live_objects: usize = 250_000,
    }

    /// Section `trace`.
    #[derive(Eq)]
    pub struct TraceConfig {
        /// Capacity of the trace ring in handled messages, 128 to 1,000,000; the oldest are evicted
        /// first.
        pub records: usize = 16_384,
    }

    /// Section `debug`.
    #[derive(Eq)]
    pub struct DebugConfig {
        /// Whether a client may kill an actor to see supervision work.
        pub allow_kill: bool,
        /// Whether a client may capture the content of a limited number of messages.
        pub allow_capture: bool,
    }

    /// Section `otlp`.
    pub struct OtlpConfig {
        /// OTLP/gRPC endpoint for traces, an `http://` URL with a host; `None` disables the export.
        #[serde(with = "unit::text")]
        pub endpoint: Option<String>,
        /// Fraction of the traces started on this node that are exported, 0.0 to 1.0.
        pub sample_ratio: f64 = 1.0,
    }
}

impl GroupConfig {
    /// The value `never` of `quorum_loss_grace`.
    pub const NEVER: Duration = Duration::MAX;
}

impl NetworkConfig {
    #[doc(hidden)]
    pub fn balance_floor(&self) -> nomad_core::balance::BalanceFloor {
        nomad_core::balance::BalanceFloor {
            objects: self.balance_objects,
            operations: self.balance_operations,
        }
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
