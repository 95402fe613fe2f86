//! The table of all keys: kind, range and meaning, in the order of the file. The defaults are those of `Config`.
//!
//! Reading, validation, the environment's names and the documentation all go through this table; a test holds it
//! against the fields of `Config`.

use std::{fmt::Write as _, sync::LazyLock, time::Duration};

use serde_yaml_ng::Value;

use super::{
    model::Config,
    syntax::Syntax,
    unit::{GIB, KIB, MIB},
    value_type::ValueType,
};

/// One key of the configuration.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ConfigKey {
    /// Dotted path, as in `node.storage.replicationFactor`.
    pub path: &'static str,
    /// Type and range.
    pub kind: ValueType,
    /// What it sets, for the documentation.
    pub meaning: &'static str,
    /// Whether this version does anything with it.
    pub acts: bool,
    /// What its default is, in words, where that depends on another key.
    pub derived: Option<&'static str>,
}

impl ConfigKey {
    /// The environment variable that sets this key: `NODE_STORAGE_REPLICATIONFACTOR`.
    pub fn env_name(&self) -> String {
        self.path.replace('.', "_").to_ascii_uppercase()
    }

    /// The default as it would be written in the file; empty when it depends on another key.
    pub fn default_text(&self) -> String {
        let text = match leaf(&DEFAULTS, self.path) {
            _ if self.derived.is_some() => return String::new(),
            None => return String::new(),
            Some(Value::String(text)) if text.is_empty() => "\"\"".to_owned(),
            Some(Value::Sequence(items)) if items.is_empty() => "[]".to_owned(),
            Some(value) => serde_yaml_ng::to_string(value).unwrap_or_default(),
        };
        text.trim_end().to_owned()
    }

    /// The meaning, and whether it waits for a later version.
    fn full_description(&self) -> String {
        let inactive = if self.acts { "" } else { " (no effect in this version)" };
        format!("{}{inactive}", self.meaning)
    }
}

impl Config {
    /// Every key, in the order of the file.
    pub fn keys() -> &'static [ConfigKey] {
        KEYS
    }
}

/// The table of all keys for the README, in Markdown.
pub fn key_table_markdown() -> String {
    let mut table = "| key | default | allowed | meaning |\n|---|---|---|---|\n".to_owned();
    for key in KEYS {
        let default = match key.derived {
            Some(text) => text.to_owned(),
            None => format!("`{}`", key.default_text()),
        };
        let allowed = key.kind.allowed().replace('|', "\\|");
        let meaning = key.full_description();
        // Writing to a `String` cannot fail.
        let _ = writeln!(table, "| `{}` | {default} | {allowed} | {meaning} |", key.path);
    }
    table
}

/// The key with this exact path.
pub(super) fn find(path: &str) -> Option<&'static ConfigKey> {
    KEYS.iter().find(|key| key.path == path)
}

/// The first key of the section with this path, when there is such a section.
pub(super) fn first_key_in_section(section: &str) -> Option<&'static ConfigKey> {
    KEYS.iter().find(|key| key.path.strip_prefix(section).is_some_and(|rest| rest.starts_with('.')))
}

/// Every section, `node` and `node.storage` alike, once each, in the order of the file.
pub(super) fn sections() -> Vec<&'static str> {
    let mut sections = Vec::new();
    for key in KEYS {
        for (end, _) in key.path.match_indices('.') {
            let section = key.path.split_at(end).0;
            if !sections.contains(&section) {
                sections.push(section);
            }
        }
    }
    sections
}

/// The value at a dotted path.
pub(super) fn leaf<'a>(root: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('.').try_fold(root, |value, part| value.get(part))
}

static DEFAULTS: LazyLock<Value> =
    LazyLock::new(|| serde_yaml_ng::to_value(Config::default()).unwrap_or_default());

const fn key(path: &'static str, kind: ValueType, meaning: &'static str) -> ConfigKey {
    ConfigKey { path, kind, meaning, acts: true, derived: None }
}

/// A key whose default depends on another key.
const fn derived(
    path: &'static str,
    kind: ValueType,
    default: &'static str,
    meaning: &'static str,
) -> ConfigKey {
    ConfigKey { derived: Some(default), ..key(path, kind, meaning) }
}

/// A key that the contract lists, and that a later version acts on.
const fn inactive(path: &'static str, kind: ValueType, meaning: &'static str) -> ConfigKey {
    ConfigKey { acts: false, ..key(path, kind, meaning) }
}

const fn count(min: u64, max: u64) -> ValueType {
    ValueType::Count { min, max }
}

const fn size(min: u64, max: u64) -> ValueType {
    ValueType::Size { min, max }
}

/// 10 ms to this many seconds.
const fn up_to(max_secs: u64) -> ValueType {
    ValueType::Duration { min: Duration::from_millis(10), max: Duration::from_secs(max_secs) }
}

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;
const PORT: ValueType = count(0, 65_535);
const WORLD_SIDE: ValueType = ValueType::Real { min: 0.0, min_exclusive: true, max: 1e9 };
const COORDINATE: ValueType = ValueType::Real { min: 0.0, min_exclusive: false, max: 1e9 };
const RATIO: ValueType = ValueType::Real { min: 0.0, min_exclusive: false, max: 1.0 };
const GRACE_PERIOD: ValueType =
    ValueType::Duration { min: Duration::from_secs(1), max: Duration::from_secs(30 * DAY) };
const HOST: ValueType = ValueType::Text(Syntax::OptionalHost);

#[rustfmt::skip] // a table: one row per key reads better than one line per field
const KEYS: &[ConfigKey] = &[
    key("node.name", ValueType::Text(Syntax::OptionalName), "what people call the node; status, logs, metrics and traces show it beside the id"),
    key("node.maxPeers", count(1, 1024), "most members in a group"),
    key("node.dataDir", ValueType::Text(Syntax::Directory), "where the node keeps its identity and objects; empty = the first `nomad-data/node-N` that no running process holds"),
    key("node.listen", ValueType::Text(Syntax::Ip), "address that all listeners bind"),
    key("node.ports.rest", PORT, "REST port; 0 = a free one in 8080-9999"),
    key("node.ports.peer", PORT, "gRPC port between nodes; 0 = a free one in 5001-8999"),
    key("node.ports.storage", PORT, "gRPC port of the storage services; 0 = a free one in 5001-8999"),
    key("node.ports.overlay", PORT, "libp2p port; 0 = a free one"),
    key("node.group.migration", ValueType::Bool, "the node moves to the group of the cell that it stands in"),
    key("node.group.voronoiGrouping", ValueType::Bool, "join the group of the nearest super-peer (else: the first with a free place)"),
    key("node.storage.replicationFactor", count(1, 64), "replicas per object in its group"),
    key("node.storage.storageMode", ValueType::Choice(&["fast", "safe"]), "mode of a write that names none"),
    key("node.storage.retrievalMode", ValueType::Choice(&["fast", "safe", "parallel"]), "mode of a read that names none"),
    key("node.storage.durability", ValueType::Text(Syntax::Durability), "when a write reaches the disk: before its answer, or within the interval after it, which a crash can lose"),
    key("node.storage.maxObjectBytes", size(KIB, 64 * MIB), "largest value of an object"),
    key("node.storage.cacheBytes", size(MIB, 64 * GIB), "memory for what the store has read lately"),
    key("node.storage.minFreeBytes", size(0, 1024 * GIB), "with less free disk than this, of all writes only deletions are taken; with less than 2MiB and what is not yet in tables (at most 32MiB more), none, whatever stands here"),
    key("node.networkHostnames.peerServer", HOST, "advertised address of the peer listener; empty = the one bound"),
    inactive("node.networkHostnames.peerStorageServer", HOST, "advertised address of the storage listener, overlay tier; empty = the one bound"),
    key("node.networkHostnames.overlayHostname", HOST, "advertised address of the overlay listener; empty = the one bound"),
    key("node.networkHostnames.superPeerServer", HOST, "advertised address of a super-peer's peer listener; empty = the one bound"),
    key("node.networkHostnames.groupStorageServer", HOST, "advertised address of the storage listener, group tier; empty = the one bound"),
    key("node.world.height", WORLD_SIDE, "height (y) of the virtual world"),
    key("node.world.width", WORLD_SIDE, "width (x) of the virtual world"),
    derived("node.position.x", COORDINATE, "the middle", "where the node stands, inside the world"),
    derived("node.position.y", COORDINATE, "the middle", "where the node stands, inside the world"),
    key("network.name", ValueType::Text(Syntax::Name), "nodes talk only to nodes of the same network"),
    key("schedule.healthCheck", up_to(30 * DAY), "peer health check"),
    key("schedule.dhtBootstrap", up_to(30 * DAY), "DHT re-bootstrap"),
    key("schedule.dbCleanup", up_to(30 * DAY), "clean-up of the local store: expired objects go, and the room that deleted ones took"),
    key("schedule.ledgerCleanup", up_to(30 * DAY), "comparison of the ledger with the members, and removal of its expired entries"),
    key("schedule.repair", up_to(30 * DAY), "comparison of this node's replicas with each other member's"),
    key("schedule.updatePosition", up_to(30 * DAY), "how often a node looks whose cell it stands in (needs `node.group.migration`)"),
    key("bootstrap.discoveryWindow", up_to(HOUR), "how long to look for a group before founding one"),
    key("bootstrap.electionTimeout", up_to(HOUR), "longest election"),
    key("bootstrap.provisionalPollInterval", up_to(DAY), "how often a super-peer asks all nodes for other groups"),
    key("bootstrap.peers", ValueType::List(Syntax::PeerAddress), "overlay addresses of nodes to start from"),
    key("bootstrap.dns", ValueType::List(Syntax::Host), "DNS names whose addresses are all tried, on overlay port 4001 where none is given"),
    key("bootstrap.mdns", ValueType::Bool, "look for nodes on the local network"),
    key("group.voters", count(1, 9), "most members that vote on the group table; an even number is no safer than the odd one below it"),
    key("group.removeAfter", GRACE_PERIOD, "how long a member may be gone before it is removed"),
    key("group.quorumLossGrace", GRACE_PERIOD, "how long a group without a majority waits before its survivors dissolve it"),
    key("group.migrationCooldown", up_to(DAY), "how long a node stays in a group that it has come to, before it may move to that of its cell"),
    key("spatial.margin", RATIO, "how much nearer another group's site has to be before a node or an object goes there, as a part of the way"),
    key("spatial.settleAfter", up_to(DAY), "how long an object stands in the cell of another group before it goes to live there"),
    key("spatial.settleRate", count(1, 10_000), "most objects that this node moves to other groups in a second"),
    key("overlay.mode", ValueType::Choice(&["full", "pointer", "off"]), "what other nodes get to keep of this group's objects, once there are other groups: copies, only where each object is, or nothing, so that they ask this group for every object"),
    key("overlay.inlineBytes", size(0, MIB), "longest value that other nodes get a copy of; of longer ones they know where they are"),
    key("overlay.maxBytes", size(MIB, 1024 * GIB), "most bytes that this node keeps for other groups"),
    key("overlay.bandwidth", size(KIB, GIB), "most bytes per second that this node sends to others to keep"),
    key("clock.maxSkew", ValueType::Duration { min: Duration::from_millis(100), max: Duration::from_secs(HOUR) }, "how far this node's clock may be off those of its group; beyond that it is not ready, takes no writes with a ttl, and ends no objects"),
    key("log.level", ValueType::Text(Syntax::LogFilter), "what is logged"),
    key("log.format", ValueType::Choice(&["auto", "json", "text"]), "`auto` = text on a terminal, JSON lines elsewhere"),
    key("rest.cors.origins", ValueType::List(Syntax::Origin), "pages of a browser that may call this node, besides those that it serves itself"),
    key("limits.connections", count(1, 1_000_000), "most open connections of clients, by REST and gRPC together; fewer where the process may not open as many files: `nomad status` shows how many"),
    key("limits.groupLinks", count(1, 100_000), "most links to nodes of other groups; they are opened when one is asked for an object, and closed when they are idle"),
    key("limits.requests", count(1, 1_000_000), "most requests in flight. One address may have as many as it leaves free: half of them, if nobody else asks for anything"),
    key("limits.requestBytes", size(KIB, 64 * GIB), "most bytes held by the requests in flight, shared out in the same way; at least 4/3 of `node.storage.maxObjectBytes` and 64KiB, for a value in base64 and what is around it"),
    key("limits.requestTimeout", up_to(HOUR), "longest time that a request may take"),
    key("limits.headerTimeout", up_to(HOUR), "longest time to send a request's headers"),
    key("limits.bodyTimeout", up_to(HOUR), "longest time to send a request's body, and to leave an answer unread"),
    key("limits.idleTimeout", up_to(DAY), "how long a connection with no request on it stays open"),
    key("limits.headerBytes", size(8 * KIB, MIB), "most bytes of a request's headers"),
    key("limits.pageSize", count(1, 100_000), "most items on one page of a listing"),
    derived("limits.lameDuck", ValueType::Duration { min: Duration::ZERO, max: Duration::from_secs(HOUR) }, "`0s` where `node.listen` is a loopback address, else `2s`", "how long a node that is told to stop goes on serving, while it says that it is not ready"),
    key("limits.drain", up_to(HOUR), "how long a stop waits for the requests in flight"),
    key("limits.outboxEntries", count(1, 10_000_000), "most fast writes that wait to be replicated; when there are more, fast writes are refused"),
    key("limits.outboxBytes", size(64 * KIB, 1024 * GIB), "most bytes of these writes, on disk; at least `node.storage.maxObjectBytes` and 4KiB, for an id and what is around it"),
    key("trace.records", count(128, 1_000_000), "how many handled messages are remembered"),
    key("debug.allowKill", ValueType::Bool, "let a client kill an actor, to see supervision work"),
    key("debug.allowCapture", ValueType::Bool, "let a client capture what the next messages say, without the bytes of values"),
    key("otlp.endpoint", ValueType::Text(Syntax::OptionalHttpUrl), "where traces are sent over OTLP/gRPC; empty = nowhere"),
    key("otlp.sampleRatio", RATIO, "share of the traces that start here which is exported"),
];

#[cfg(test)]
mod tests {
    use super::*;

    fn leaves(value: &Value, path: &str, found: &mut Vec<String>) {
        let Value::Mapping(map) = value else { return found.push(path.to_owned()) };
        for (name, value) in map {
            let name = name.as_str().unwrap();
            leaves(
                value,
                &if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") },
                found,
            );
        }
    }

    #[test]
    fn key_table_matches_config_fields_in_order() {
        let mut fields = Vec::new();
        leaves(&DEFAULTS, "", &mut fields);
        let keys: Vec<_> = KEYS.iter().map(|key| key.path.to_owned()).collect();
        assert_eq!(keys, fields);
    }

    #[test]
    fn env_names_are_unique() {
        let mut names: Vec<_> = KEYS.iter().map(ConfigKey::env_name).collect();
        names.sort();
        names.dedup();
        assert_eq!(names.len(), KEYS.len());
        assert_eq!(find("node.maxPeers").unwrap().env_name(), "NODE_MAXPEERS");
    }

    #[test]
    fn sections_are_proper_key_prefixes() {
        let sections = sections();
        assert_eq!(sections.first(), Some(&"node"));
        assert!(sections.contains(&"node.storage"));
        assert!(sections.iter().all(|section| first_key_in_section(section).is_some()));
        for path in ["", "nod", "node.maxPeers", "node.", "storage"] {
            assert!(first_key_in_section(path).is_none(), "{path:?}");
        }
    }

    #[test]
    fn every_choice_deserializes() {
        for key in KEYS {
            let ValueType::Choice(choices) = key.kind else { continue };
            for choice in choices {
                let mut yaml = String::new();
                let parts: Vec<_> = key.path.split('.').collect();
                for (depth, part) in parts.iter().enumerate() {
                    yaml += &format!("{}{part}:\n", "  ".repeat(depth));
                }
                yaml = format!("{} {choice}", yaml.trim_end());
                serde_yaml_ng::from_str::<Config>(&yaml).unwrap();
            }
        }
    }

    #[test]
    fn markdown_has_one_row_per_key() {
        let table = key_table_markdown();
        assert_eq!(table.lines().count(), KEYS.len() + 2);
        let row = "| `schedule.repair` | `6000s` | a duration from 10ms to 30d | comparison of this node's replicas with each other member's |";
        assert!(table.contains(row), "{table}");
        assert!(table.contains("| `node.dataDir` | `\"\"` | "), "{table}");
        assert!(table.contains("| `node.position.x` | the middle | "), "{table}");
        assert!(table.contains("| `node.world.width` | `10.0` | "), "{table}");
        assert!(table.lines().skip(2).all(|line| line.matches(" | ").count() == 3), "{table}");
    }
}
