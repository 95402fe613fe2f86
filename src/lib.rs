//! A geo-spatial peer-to-peer object store. Nodes form groups, and each object is replicated on
//! several members of one group.
//!
//! To embed a whole node, start at [`Node`]: it discovers other nodes, forms a group with them and
//! replicates objects within it. To embed only the local store, start at [`Store`].
//!
//! ```no_run
//! use nomad::{Condition, Config, ErrorKind, Node, ReadOptions, StartOptions, WriteOptions};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Node::start(StartOptions::new(Config::default())).await?;
//! node.ready().await;
//! let written = node.put("item:1", "a sword", WriteOptions::safe()).await?;
//! if let Some(object) = node.get("item:1", ReadOptions::safe()).await? {
//!     let newer = WriteOptions::safe().when(Condition::Version(object.version));
//!     node.update("item:1", "a better sword", newer).await?;
//! }
//! match node.put("item:1", "a shield", WriteOptions::fast()).await {
//!     Err(error) if error.kind() == ErrorKind::Exists => println!("{error}"),
//!     Err(error) if !error.is_outcome_known() => println!("outcome unknown: {error}"),
//!     Err(error) => println!("try again after {:?}: {error}", error.retry_after()),
//!     Ok(written) => println!("now at {:?}, {}", written.version, written.assurance),
//! }
//! for item in node.list("item:", None, 100).await?.items {
//!     println!("{} has {} bytes", item.id, item.size_bytes);
//! }
//! node.delete("item:1", WriteOptions::default()).await?;
//! node.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! # Features
//!
//! All are on by default, and [`Node`] and [`Store`] need none of them.
//!
//! | feature | adds |
//! |---|---|
//! | `cli` | the `nomad` binary |
//! | `web` | the pages for browsers: the entry page, the map, the Swagger UI and the demo's game |
//! | `otlp` | the binary's export of traces to `otlp.endpoint` |
//! | `jemalloc` | jemalloc as the binary's allocator |
//!
//! # Crates
//!
//! Each directory under `src/` is a crate, so the compiler enforces the layering.
//!
//! | crate | contents |
//! |---|---|
//! | `core` | the protocol: value types and pure state machines |
//! | `ports` | traits for IO, time and randomness |
//! | `runtime` | the actor runtime: workers, supervisors, stats and traces |
//! | `actors` | the actors that drive the state machines and execute their effects |
//! | `service` | request handling: the read and write paths |
//! | `storage` | the local store, on fjall |
//! | `consensus` | the group's Raft log |
//! | `network` | the overlay and the links between nodes |
//! | `api` | the gRPC and REST edges |
//! | `config` | configuration |
//! | `node` | the composition root |
//! | `cli` | the command line |
//! | `telemetry` | logs and trace export |
//! | `proto` | the generated gRPC types |
//!
//! These crates are internal: they are exposed for the project's own tests and benchmarks, and may
//! change at any time. Their invariants are at the top of their `lib.rs` files.
//! `docs/internals/architecture.md` shows how they fit together and follows a request through them.
#![deny(missing_docs)]

pub use nomad_config::{
    BalanceMode, BootstrapConfig, ClientTlsConfig, ClockConfig, ConditionalMode, Config,
    ConsoleConfig, CorsConfig, DebugConfig, Durability, GroupConfig, GroupingConfig,
    HostnamesConfig, KeySource, LimitsConfig, LogConfig, LogFormat, NetworkConfig, NodeConfig,
    OtlpConfig, OverlayConfig, OverlayMode, PortsConfig, Preset, RestConfig, ScheduleConfig,
    SecurityConfig, SecurityMode, SpatialConfig, StorageConfig, TokensConfig, TraceConfig,
    TrackersConfig, TriggersConfig, WorldConfig,
};
pub use nomad_core::{
    filter::{Filter, FilterError, Order, SortKey, Top},
    group::{RetrievalMode, StorageMode},
    history::{FieldSummary, FieldValue, Sample, SampleFields},
    history_jobs::{
        TrackPage,
        search::{
            FieldSums, Grouping, HistoryPage, HistoryQuery, Period, Total, Trip, TripKind,
            TripOptions, TripSums, Visit, VisitAreas, VisitSums,
        },
    },
    model::{
        change::{Condition, ContentError, WriteRefusal},
        edit::Increment,
        near::{Anchor, Near},
        object::{Object, ObjectId, ObjectIdError, Version},
        position::{ObjectPosition, Spot},
        time::{Expiry, UnixMs, UnixSecs},
    },
    read::listing::ListingPage,
    spatial::{PlacedObject, SpatialQuery, SpatialSearch},
    trigger::{Cause as TriggerCause, EventKind as TriggerEventKind},
    watch::{
        ExitCause, ObjectEventKind, ResumeToken, Ring, Selector, WatchError, WatchEvent, WatchSpec,
        WatchedObject,
    },
    world::{Area, AreaError, Bounds, Circle, Geometry, Position, Shape},
};
pub use nomad_node::{
    DataDirError, Heartbeat, HistoryRule, HistoryStatus, Move, MoveReceipt, Node, NodeAddresses,
    NodeStatus, OperationReceipt, StartError, StartOptions, TakeOptions, Transaction,
    TransactionReceipt, Trigger, TriggerEvent, TriggerEvents, TriggerStatus, Watch, WriteReceipt,
};
pub use nomad_ports::object_store::StoreError;
pub use nomad_ports::object_store::Tier;
pub use nomad_service::{
    DurabilityGuarantee, DurabilityScope, ErrorKind, ReadOptions, ServiceError, SpatialResult,
    WriteOptions,
};
pub use nomad_storage::{Store, StoreOpenError, StoreOptions, StoreWriteError};

#[cfg(feature = "cli")]
#[doc(hidden)]
pub use nomad_cli as cli;
#[doc(hidden)]
pub use nomad_core as core;
#[doc(hidden)]
pub use nomad_network as network;
#[doc(hidden)]
pub use nomad_ports as ports;
#[doc(hidden)]
pub use nomad_proto as proto;
