//! Configuration: merges defaults < file < environment < flags into one validated `Config`.
//!
//! Invariants: this crate depends on no nomad crate but `core`. It reads the environment only
//! through `Env`, opens only the configuration file, and never logs: all problems are returned at
//! once, and warnings accompany the result.
//!
//! To add a key, add a field with its default (`model.rs`, `node.rs`, `security.rs`) and a row in
//! `keys.rs`. Parsing, range checks, the environment variable, `to_yaml` and the documentation
//! follow from those. The table validates rather than serde, because serde stops at the first
//! problem and the `config` crate's deserializer rounds and coerces.

mod env;
mod error;
mod file;
mod keys;
mod load;
mod model;
mod node;
mod preset;
mod render;
mod secret;
mod section;
mod security;
mod suggest;
mod syntax;
mod unit;
mod validate;
mod validate_security;
mod value_type;
mod yaml;

pub use env::{Env, ProcessEnv};
pub use error::{ConfigErrors, ConfigProblem, Origin, Origins, Setting, Suggestion};
pub use keys::{ConfigKey, key_table_markdown};
pub use load::{DEFAULT_FILE, Loaded, Sources, load};
pub use model::{
    BalanceMode, BootstrapConfig, ClockConfig, Config, ConsoleConfig, CorsConfig, DebugConfig,
    GroupConfig, LimitsConfig, LogConfig, LogFormat, NetworkConfig, OtlpConfig, OverlayConfig,
    OverlayMode, RestConfig, ScheduleConfig, SpatialConfig, TraceConfig, TrackersConfig,
    TriggersConfig,
};
pub use node::{
    ConditionalMode, GroupingConfig, HostnamesConfig, NodeConfig, PortsConfig, Position,
    RetrievalMode, StorageConfig, StorageMode, WorldConfig,
};
pub use preset::Preset;
pub use secret::{KeySource, redact};
pub use security::{ClientTlsConfig, SecurityConfig, SecurityMode, TokensConfig};
pub use syntax::Syntax;
pub use unit::{Durability, UnitError, format_duration, format_size, parse_duration, parse_size};
pub use value_type::{LIST_ITEMS_MAX, ValueError, ValueType};
