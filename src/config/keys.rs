//! The table of all keys in file order, with type, range and description. Defaults come from
//! `Config`.
//!
//! Parsing, validation, environment variable names and the documentation all use this table. A test
//! checks it against the fields of `Config`.

use std::{fmt::Write as _, sync::LazyLock, time::Duration};

use serde_yaml_ng::Value;

use super::{
    model::Config,
    syntax::Syntax,
    unit::{GIB, KIB, MIB},
    value_type::ValueType,
};

/// A configuration key.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ConfigKey {
    /// Dotted path, as in `node.storage.replicationFactor`.
    pub path: &'static str,
    /// Type and range.
    pub kind: ValueType,
    /// The description in the documentation.
    pub meaning: &'static str,
    /// Whether the key has an effect in this version.
    pub acts: bool,
    /// A description of the default, if it depends on another key.
    pub derived: Option<&'static str>,
}

impl ConfigKey {
    /// Returns the environment variable for this key, such as `NODE_STORAGE_REPLICATIONFACTOR`.
    pub fn env_name(&self) -> String {
        self.path.replace('.', "_").to_ascii_uppercase()
    }

    /// Returns the default as written in the file; empty if it depends on another key.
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

    /// Returns the description, with a note if the key has no effect.
    fn full_description(&self) -> String {
        let inactive = if self.acts { "" } else { " (no effect in this version)" };
        format!("{}{inactive}", self.meaning)
    }
}

impl Config {
    /// Returns all keys, in file order.
    pub fn keys() -> &'static [ConfigKey] {
        KEYS
    }
}

/// Renders the key table in Markdown, for the documentation.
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

/// Other paths of keys.
pub(super) const ALIASES: [(&str, &str); 2] =
    [("node.position.lon", "node.position.x"), ("node.position.lat", "node.position.y")];

/// Returns the key with this exact path or alias.
pub(super) fn find(path: &str) -> Option<&'static ConfigKey> {
    let path = ALIASES.iter().find(|(alias, _)| *alias == path).map_or(path, |(_, key)| key);
    KEYS.iter().find(|key| key.path == path)
}

/// Returns the first key of a section; `None` if there is no such section.
pub(super) fn first_key_in_section(section: &str) -> Option<&'static ConfigKey> {
    KEYS.iter().find(|key| key.path.strip_prefix(section).is_some_and(|rest| rest.starts_with('.')))
}

/// Returns each section once, in file order, including nested ones such as `node.storage`.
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

/// Returns the value at a dotted path.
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

/// A key that the contract lists but this version ignores.
const fn inactive(path: &'static str, kind: ValueType, meaning: &'static str) -> ConfigKey {
    ConfigKey { acts: false, ..key(path, kind, meaning) }
}

const fn count(min: u64, max: u64) -> ValueType {
    ValueType::Count { min, max }
}

const fn size(min: u64, max: u64) -> ValueType {
    ValueType::Size { min, max }
}

/// A duration from 10 ms to `max_secs`.
const fn up_to(max_secs: u64) -> ValueType {
    ValueType::Duration { min: Duration::from_millis(10), max: Duration::from_secs(max_secs) }
}

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;
const PORT: ValueType = count(0, 65_535);
const WORLD_SIDE: ValueType = ValueType::Real { min: 0.0, min_exclusive: true, max: 1e9 };
const WORLD_ORIGIN: ValueType = ValueType::Real { min: -1e9, min_exclusive: false, max: 1e9 };
const COORDINATE: ValueType = ValueType::Real { min: -1e9, min_exclusive: false, max: 2e9 };
const RATIO: ValueType = ValueType::Real { min: 0.0, min_exclusive: false, max: 1.0 };
const GRACE_PERIOD: ValueType =
    ValueType::Duration { min: Duration::from_secs(1), max: Duration::from_secs(30 * DAY) };
const HOST: ValueType = ValueType::Text(Syntax::OptionalHost);
const FILE: ValueType = ValueType::Text(Syntax::OptionalFile);

#[rustfmt::skip] // a table: one row per key reads better than one line per field
const KEYS: &[ConfigKey] = &[
    key("node.name", ValueType::Text(Syntax::OptionalName), "display name of the node, shown next to its id in status, logs, metrics and traces"),
    key("node.preset", ValueType::Choice(&["none", "production"]), "selects other defaults. `production`: `bootstrap.requireInit` true, `group.removeAfter` 24h"),
    key("node.zone", ValueType::Text(Syntax::OptionalName), "failure domain of the node, such as an availability zone; a group spreads its replicas and voters over its zones"),
    key("node.maxPeers", count(1, 1024), "maximum members of a group"),
    key("node.dataDir", ValueType::Text(Syntax::Directory), "directory for the node's identity and objects; empty = the first `nomad-data/node-N` that no running process has locked"),
    key("node.listen", ValueType::Text(Syntax::Ip), "address that all listeners bind"),
    key("node.ports.rest", PORT, "REST port; 0 = a free one in 8080-9999"),
    key("node.ports.peer", PORT, "gRPC port between nodes; 0 = a free one in 5001-8999"),
    key("node.ports.storage", PORT, "gRPC port of the storage services; 0 = a free one in 5001-8999"),
    key("node.ports.overlay", PORT, "libp2p port; 0 = a free one"),
    key("node.group.name", ValueType::Text(Syntax::OptionalName), "label of the node's group: nodes with the same label form one group, and join no other"),
    key("node.group.pinned", ValueType::Choice(&["auto", "true", "false"]), "whether balancing leaves the group alone; `auto` = if its site is neither the middle of the world nor random"),
    key("node.group.migration", ValueType::Bool, "migrate the node to the group whose cell contains its position"),
    key("node.group.voronoiGrouping", ValueType::Bool, "join the nearest group even from the middle of the world, and as a super-peer take over no other group"),
    key("node.storage.replicationFactor", count(1, 64), "replicas per object in its group"),
    key("node.storage.storageMode", ValueType::Choice(&["fast", "safe"]), "default write mode"),
    key("node.storage.conditionalMode", ValueType::Choice(&["safe", "default"]), "default mode of a write with an explicit condition; `default` = that of other writes, with which several writers can all meet one condition"),
    key("node.storage.retrievalMode", ValueType::Choice(&["fast", "safe", "parallel"]), "default mode of a read by id"),
    key("node.storage.queryMode", ValueType::Choice(&["fast", "safe", "parallel"]), "default mode of a query by position; if you set `node.storage.retrievalMode`, that is the default"),
    key("node.storage.durability", ValueType::Text(Syntax::Durability), "when a write reaches the disk: before the response, or within the interval after it; a power failure can lose that interval's writes"),
    key("node.storage.maxObjectBytes", size(KIB, 64 * MIB), "maximum size of an object's value"),
    key("node.storage.cacheBytes", size(MIB, 64 * GIB), "size of the store's read cache. Unless it is set, `node.storage.cachePercent` allows more"),
    derived("node.storage.cachePercent", count(0, 80), "`10`, or `0` if `node.storage.cacheBytes` is set", "percentage of the memory of the machine or container up to which the read cache grows, if that is more than `node.storage.cacheBytes`; ignored unless that has its default, and outside Linux"),
    key("node.storage.searchCacheBytes", size(MIB, 64 * GIB), "size of the cache of the values and shapes that filters and intersects test; it is filled with the JSON values under the prefixes that filtered queries use, also after a start"),
    key("node.storage.minFreeBytes", size(0, 1024 * GIB), "below this much free disk space, the only writes accepted are deletions; regardless of this key, none are accepted below 2MiB plus the data not yet flushed to tables (at most 32MiB)"),
    key("node.networkHostnames.peerServer", HOST, "advertised address of the peer listener; empty = the one bound"),
    inactive("node.networkHostnames.peerStorageServer", HOST, "advertised address of the storage listener, overlay tier; empty = the one bound"),
    key("node.networkHostnames.overlayHostname", HOST, "advertised address of the overlay listener; empty = the one bound"),
    key("node.networkHostnames.superPeerServer", HOST, "advertised address of a super-peer's peer listener; empty = the one bound"),
    key("node.networkHostnames.groupStorageServer", HOST, "advertised address of the storage listener, group tier; empty = the one bound"),
    key("node.world.kind", ValueType::Choice(&["plane", "earth"]), "on earth, x is the longitude, y the latitude, and distances are metres; fixed when the network is founded"),
    key("node.world.height", WORLD_SIDE, "height (y) of a plane"),
    key("node.world.width", WORLD_SIDE, "width (x) of a plane"),
    key("node.world.minX", WORLD_ORIGIN, "lowest x of a plane"),
    key("node.world.minY", WORLD_ORIGIN, "lowest y of a plane"),
    derived("node.position.x", COORDINATE, "the middle", "position of the node; must be inside the world; also named `node.position.lon`"),
    derived("node.position.y", COORDINATE, "the middle", "position of the node; must be inside the world; also named `node.position.lat`"),
    derived("node.randomPosition", ValueType::Bool, "`false`, or `true` if `node.group.migration` or `voronoiGrouping` is on and no position is set", "take a random position instead of the middle of the world; a position that the node's group has stored stays"),
    key("network.name", ValueType::Text(Syntax::Name), "nodes talk only to nodes of the same network"),
    key("network.balance", ValueType::Choice(&["off", "positions", "all"]), "which objects are spread over the groups, in a network that this node founds; `nomad balance` changes it afterwards"),
    key("network.balanceAfter", up_to(DAY), "how long the load must be uneven before a new plan is made"),
    key("network.balanceObjects", count(1, 1_000_000_000), "nothing is planned until a group has this many objects, of which 16KiB count as one"),
    key("network.balanceOperations", count(1, 1_000_000_000), "or until it has this many writes and moves per second"),
    key("network.hintBytes", size(64 * KIB, 4 * GIB), "most memory in which this node remembers the homes of other groups' objects, which saves their lookups; it is taken only when needed, and the default holds at least 1.8 million"),
    key("schedule.healthCheck", up_to(30 * DAY), "peer health check"),
    key("schedule.dhtBootstrap", up_to(30 * DAY), "DHT re-bootstrap"),
    key("schedule.dbCleanup", up_to(30 * DAY), "clean-up of the local store: removes expired objects and reclaims the space of deleted ones"),
    key("schedule.purge", up_to(30 * DAY), "after an erasure of history, each node begins to rewrite its store within this time, and at most once in it"),
    key("schedule.ledgerCleanup", up_to(30 * DAY), "longest pause between counts of a changing group's objects and replicas, unless it is very large"),
    key("schedule.repair", up_to(30 * DAY), "anti-entropy: comparison of this node's replicas with each other member's"),
    key("schedule.updatePosition", up_to(30 * DAY), "how often a node checks which cell it is in (needs `node.group.migration`)"),
    key("bootstrap.discoveryWindow", up_to(HOUR), "how long to search for a group before founding one"),
    key("bootstrap.electionTimeout", up_to(HOUR), "maximum duration of an election"),
    key("bootstrap.provisionalPollInterval", up_to(DAY), "how often a super-peer that knows no other group polls its peers for one"),
    key("bootstrap.peers", ValueType::List(Syntax::PeerAddress), "overlay addresses of bootstrap nodes"),
    key("bootstrap.dns", ValueType::List(Syntax::Host), "DNS names of bootstrap nodes; all their addresses are tried, on overlay port 4001 unless one is given"),
    key("bootstrap.mdns", ValueType::Bool, "discover nodes on the local network"),
    key("bootstrap.requireInit", ValueType::Bool, "a new node that reaches no group waits for `nomad init` instead of starting a network; true by default if you set `group.quorumLossGrace` to never"),
    key("group.voters", count(1, 9), "maximum Raft voters on the group table; an even number is no safer than the odd one below it"),
    key("group.maxRoundTrip", up_to(2), "longest round trip between two members; Raft's timeouts follow from it, and above 1s a failover takes longer"),
    key("group.removeAfter", GRACE_PERIOD, "how long a member may be unreachable before it is removed, if the other nodes are enough for every replica"),
    key("group.quorumLossGrace", ValueType::DurationOrNever { min: Duration::from_secs(1), max: Duration::from_secs(30 * DAY) }, "how long a group waits for unreachable members before it continues without them, even without a majority; also the length of a member's lease; must be the same on all members. With `never`, the group cannot split. A duration can lose acknowledged safe writes"),
    key("group.migrationCooldown", up_to(DAY), "minimum time in a newly joined group before a node may migrate to the group of its cell"),
    key("spatial.margin", RATIO, "hysteresis: how much nearer another group's site must be, as a fraction of the distance, before a node migrates or an object is rebalanced"),
    key("spatial.settleAfter", up_to(DAY), "rebalancing delay: how long an object must be in another group's cell before it is transferred there"),
    key("spatial.settleRate", count(1, 10_000), "rebalancing rate: maximum objects per second that this node transfers to other groups"),
    key("spatial.tick", ValueType::Duration { min: Duration::from_millis(5), max: Duration::from_secs(1) }, "interval at which watches get their events and replicas get live moves"),
    key("spatial.persistEvery", up_to(60), "interval at which an object that keeps moving in mode live is persisted; a crash rewinds it by up to this much, or more on overloaded nodes"),
    key("spatial.watchActors", count(1, 16), "number of actors among which this node divides its streams of watches; each uses at most one core, follows objects by itself, and has limits.watchObjects for itself"),
    key("triggers.webhookHosts", ValueType::List(Syntax::Host), "hosts to which this node sends webhooks; without a port, any port. Give all nodes the same list"),
    key("trackers.osmand", ValueType::Bool, "take reports of OsmAnd, Traccar Client, GPSLogger, Overland and a Traccar server at `/nomad/v1/trackers/osmand`"),
    key("trackers.owntracks", ValueType::Bool, "take reports of OwnTracks at `/nomad/v1/trackers/owntracks`"),
    key("trackers.prefix", ValueType::Text(Syntax::Text), "what precedes a device's name in the id of its object"),
    key("trackers.maxAccuracy", count(0, 1_000_000), "a report whose accuracy is above this many metres is only a heartbeat, and moves nothing; 0 = no limit"),
    key("trackers.attributes", ValueType::Text(Syntax::OptionalName), "field of a device's value that takes the further fields of its reports, such as `alarm`; empty = they are dropped"),
    key("overlay.mode", ValueType::Choice(&["full", "pointer", "off"]), "what this group publishes of its objects once there are other groups: copies, only their locations, or nothing, so that other nodes query this group for every object"),
    key("overlay.deferReports", ValueType::Bool, "publish the patch of a move or heartbeat as late as a position, so that the reports of one object in 20 s cost one publication. A group that is lost then loses the patches of its last 30 s instead of its last second. Other writes, creates, deletes and new expiries are still published at once. Give all nodes the same value"),
    key("overlay.inlineBytes", size(0, MIB), "largest value that is published within a batch; a larger one follows by itself, in chunks, with the bandwidth that the batches leave"),
    key("overlay.maxBytes", size(MIB, 1024 * GIB), "maximum bytes that this node stores for other groups. Unless it is set, `overlay.diskPercent` allows more"),
    derived("overlay.diskPercent", count(0, 90), "`25`, or `0` if `overlay.maxBytes` is set", "percentage of the disk space, free or used for copies, up to which this node stores for other groups, if that is more than `overlay.maxBytes`; ignored unless that has its default"),
    key("overlay.bandwidth", size(KIB, GIB), "maximum bytes per second that this node sends for publication and handoff"),
    key("clock.maxSkew", ValueType::Duration { min: Duration::from_millis(100), max: Duration::from_secs(HOUR) }, "maximum skew between this node's clock and its group's; above it the node is not ready, accepts no writes with a ttl, and expires no objects"),
    key("clock.maxDeviceSkew", ValueType::Duration { min: Duration::ZERO, max: Duration::from_secs(300) }, "how far a device's recordedAt may be ahead of this node's clock, if that is more than clock.maxSkew; the position then gets the node's time"),
    key("log.level", ValueType::Text(Syntax::LogFilter), "log filter"),
    key("log.format", ValueType::Choice(&["auto", "json", "text"]), "`auto` = text on a terminal, JSON lines elsewhere"),
    key("rest.cors.origins", ValueType::List(Syntax::Origin), "origins that may call this node from a browser, in addition to its own"),
    key("rest.publicUrl", ValueType::Text(Syntax::OptionalBaseUrl), "the URL at which clients reach this node through a proxy, such as `https://example.org:8443/geo`; links begin with it, and its pages may write"),
    key("rest.trustedProxies", ValueType::List(Syntax::Network), "addresses or networks, such as `10.0.0.0/8`, whose `X-Forwarded-For`, `X-Forwarded-Host` and `X-Forwarded-Proto` count"),
    key("console.tileUrl", ValueType::Text(Syntax::OptionalText), "the URL of raster tiles that the console draws under a map of the Earth, such as `https://tiles.example/{z}/{x}/{y}.png`; browsers fetch them directly, and anyone who can open the console sees the URL"),
    key("console.tileCredit", ValueType::Text(Syntax::OptionalText), "the credit that the console shows for those tiles"),
    key("security.mode", ValueType::Choice(&["auto", "open", "permissive", "enforced"]), "`enforced` requires credentials of nodes and clients, `permissive` checks those that are shown, `open` has none; `auto` = `enforced` with a network key or a certificate, else `open`"),
    key("security.networkKey", ValueType::Text(Syntax::OptionalKey), "the network key, with which the node issues and renews its own certificate; a file is reloaded when it changes, and the text is never printed"),
    key("security.authority", FILE, "certificates of the trusted authorities, in addition to those in the network key; reloaded"),
    key("security.certificate", FILE, "the node's certificate chain, instead of a network key; needs `security.key` and `security.authority`; reloaded"),
    key("security.key", FILE, "private key of `security.certificate`; reloaded"),
    key("security.certificateLifetime", ValueType::Duration { min: Duration::from_secs(1), max: Duration::from_secs(3650 * DAY) }, "lifetime of the certificate that the node issues to itself; it is renewed after half of it"),
    key("security.hostnames", ValueType::List(Syntax::Hostname), "names by which clients reach the node, for the certificate that it issues to itself; localhost, the host name, the addresses of the interfaces and `node.networkHostnames` are always included. A node that does not enforce security accepts the names of this list in `Host`"),
    key("security.clients.tls", ValueType::Bool, "require TLS of clients in mode `enforced`; turn it off behind a proxy that terminates TLS"),
    key("security.clients.certificate", FILE, "certificate chain that the REST and storage listeners show, from any authority, unless only the node's own has the name or an address; empty = the node's; reloaded"),
    key("security.clients.key", FILE, "private key of `security.clients.certificate`; reloaded"),
    key("security.clients.requestCertificate", ValueType::Bool, "ask clients for an optional certificate; turn it off if clients use only tokens and a browser prompts for one"),
    key("security.clients.alwaysRequestCertificate", ValueType::Bool, "ask a browser's WebSocket too; turn it on if browsers use certificates, not tokens"),
    key("security.tokens.keys", ValueType::List(Syntax::File), "public keys of an identity provider whose tokens are accepted, PEM or JWKS; reloaded"),
    key("security.tokens.issuer", ValueType::Text(Syntax::OptionalText), "required `iss` of the provider's tokens"),
    key("security.tokens.audience", ValueType::Text(Syntax::OptionalText), "required `aud` of the provider's tokens, or `client_id` of those without `aud`"),
    key("security.tokens.roleClaim", ValueType::Text(Syntax::Text), "claim that lists a token's roles; a dotted path such as `realm_access.roles` selects a nested one"),
    key("security.tokens.subjectClaim", ValueType::Text(Syntax::Text), "claim that names a token's principal, such as `oid`; it must be unique, and users must not be able to change it"),
    key("security.tokens.backdate", ValueType::Duration { min: Duration::ZERO, max: Duration::from_secs(3600) }, "how long before the issue of a token the provider sets its `iat`, so that a revocation spares later tokens; `5m` for Entra ID"),
    key("security.roles", ValueType::List(Syntax::Role), "roles that tokens and client certificates can name; in a variable, a comma starts a new role only before `NAME=`"),
    key("security.rateLimit", count(0, 1_000_000_000), "operations per second for each principal on this node, unless it has the grant `admin` or `rate:`; 0 = no limit"),
    key("limits.connections", count(1, 1_000_000), "maximum client connections, REST and gRPC together; reduced if the open file limit is lower: `nomad status` shows the effective limit"),
    key("limits.groupLinks", count(1, 100_000), "maximum links to nodes of other groups; they are opened on demand and closed when idle"),
    key("limits.requests", count(1, 1_000_000), "maximum requests in flight. One client address may use as many as it leaves free: half of them if it is the only client"),
    key("limits.requestBytes", size(KIB, 64 * GIB), "maximum bytes held by the requests in flight, shared in the same way; at least 4/3 of `node.storage.maxObjectBytes` plus 64KiB, for a base64 value and its other fields"),
    key("limits.requestTimeout", up_to(HOUR), "maximum duration of a request"),
    key("limits.headerTimeout", up_to(HOUR), "maximum time to send a request's headers"),
    key("limits.bodyTimeout", up_to(HOUR), "maximum time to send a request's body, and to leave a response unread"),
    key("limits.idleTimeout", up_to(DAY), "how long an idle connection stays open"),
    key("limits.headerBytes", size(8 * KIB, MIB), "maximum size of a request's headers"),
    key("limits.pageSize", count(1, 100_000), "maximum items per page of a listing"),
    derived("limits.lameDuck", ValueType::Duration { min: Duration::ZERO, max: Duration::from_secs(HOUR) }, "`0s` where `node.listen` is a loopback address, else `2s`", "how long a stopping node continues to serve while it reports that it is not ready"),
    key("limits.drain", up_to(HOUR), "how long a stop waits for the requests in flight"),
    key("limits.outboxEntries", count(1, 10_000_000), "maximum fast writes waiting to be replicated; further fast writes are refused"),
    key("limits.outboxBytes", size(64 * KIB, 1024 * GIB), "maximum bytes on disk of the fast writes waiting to be replicated; at least `node.storage.maxObjectBytes` plus 4KiB, for the id and metadata"),
    key("limits.watches", count(1, 10_000_000), "maximum watches on this node"),
    key("limits.connectionWatches", count(1, 100_000), "maximum watches on one gRPC stream or WebSocket"),
    key("limits.watchGroups", count(1, 4_096), "maximum groups that one watch follows"),
    key("limits.watchObjects", count(1, 100_000_000), "maximum objects that the watches of this node cover; each KiB of a watched value and each watched id or area counts as one more. Above it, the largest watches end"),
    key("limits.watchBytes", size(KIB, 2 * MIB), "maximum bytes of events that one stream gets in one tick; two such batches may wait for the client"),
    key("limits.watchStall", up_to(HOUR), "how long a client may leave its events unread before its stream is closed"),
    key("limits.liveObjects", count(1, 100_000_000), "maximum objects that this node moves in mode live at a time"),
    key("trace.records", count(128, 1_000_000), "capacity of the trace ring, in handled messages"),
    key("debug.allowKill", ValueType::Bool, "let a client kill an actor, to see supervision work"),
    key("debug.allowCapture", ValueType::Bool, "let a client capture the content of the next messages, without object values"),
    key("otlp.endpoint", ValueType::Text(Syntax::OptionalHttpUrl), "OTLP/gRPC endpoint for traces; empty = no export"),
    key("otlp.sampleRatio", RATIO, "fraction of the traces started on this node that are exported"),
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
        let row = "| `schedule.repair` | `6000s` | a duration from 10ms to 30d | anti-entropy: comparison of this node's replicas with each other member's |";
        assert!(table.contains(row), "{table}");
        assert!(table.contains("| `node.dataDir` | `\"\"` | "), "{table}");
        assert!(table.contains("| `node.position.x` | the middle | "), "{table}");
        assert!(table.contains("| `node.world.width` | `10.0` | "), "{table}");
        assert!(table.lines().skip(2).all(|line| line.matches(" | ").count() == 3), "{table}");
    }
}
