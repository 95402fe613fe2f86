//! Every item that `src/lib.rs` exported, with its public methods, variants, traits and fields.
//! A type that was not exported is left to inference.
#![allow(clippy::type_complexity, reason = "the types are the released ones")]

use std::{
    borrow::{Borrow, Cow},
    error::Error,
    fmt::{Debug, Display},
    hash::Hash,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    str::FromStr,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use nomad::{
    Area, Assurance, Bounds, Circle, Condition, Config, ErrorKind, Expiry, ListingPage, Node,
    NodeAddresses, NodeStatus, Object, ObjectId, ObjectPosition, PlacedObject, PlacesAnswer,
    Position, Reach, ReadOptions, RetrievalMode, ServiceError, Shape, SpatialQuery, Spot,
    StartError, StartOptions, StorageMode, Store, StoreOptions, Tier, UnixSecs, Version,
    WriteOptions, WriteReceipt,
};
use serde::{Serialize, de::DeserializeOwned};

/// Stands for an argument whose type was not exported.
fn any<T>() -> T {
    unreachable!("this file is only compiled")
}

async fn node_methods(options: StartOptions) -> Result<(), ServiceError> {
    let _: fn(Config) -> StartOptions = StartOptions::new;
    let started: Result<Node, StartError> = Node::start(options).await;
    let mut node = started.unwrap();
    let _: &NodeAddresses = node.addresses();
    let _: NodeStatus = node.status();
    let () = tokio::spawn(node.ready()).await.unwrap();
    let () = tokio::spawn(node.superseded()).await.unwrap();
    let _: WriteReceipt = node.put("id", "text", WriteOptions::fast()).await?;
    let _: WriteReceipt = node.update("id", vec![0_u8], WriteOptions::safe()).await?;
    let _: WriteReceipt = node.move_to("id", None::<Spot>, WriteOptions::default()).await?;
    let _: WriteReceipt = node.delete("id", WriteOptions::safe().when(Condition::Any)).await?;
    let _: Option<Object> = node.get("id", ReadOptions::parallel()).await?;
    let _: ListingPage = node.list("prefix", Some("after"), 1_usize).await?;
    let _: PlacesAnswer = node.find_places(any::<SpatialQuery>(), ReadOptions::safe()).await?;
    let _: String = node.ended().await;
    let () = node.retire().await;
    let () = node.stop().await;
    Ok(())
}

async fn store_methods(dir: PathBuf) -> Result<(), Box<dyn Error>> {
    let store: Store = Store::open(StoreOptions::new(dir))?;
    let _: Version = store.put("id", "text", Some(UnixSecs(1))).await?;
    let _: Version = store.update("id", vec![0_u8], None::<UnixSecs>).await?;
    let () = store.delete("id").await?;
    let _ = store.change("id", any()).await?;
    let _: Option<Object> = store.get("id")?;
    let _: ListingPage = store.list("prefix", Some("after"), 1_usize)?;
    let swept = store.sweep(1_usize).await?;
    let _: (usize, bool) = (swept.removed, swept.more);
    let _: Option<&str> = store.health().refusal();
    let _: u64 = store.counts().writes;
    let () = store.close().await;
    Ok(())
}

fn config_methods(config: &Config) {
    let _: String = config.to_yaml();
    let _: Result<Vec<String>, _> = config.validate(&Default::default());
    for key in Config::keys() {
        let _: (&str, &str, bool) = (key.path, key.meaning, key.acts);
        let _: [String; 2] = [key.env_name(), key.default_text()];
    }
    let _: fn(RetrievalMode) -> &'static str = RetrievalMode::as_str;
    let _: fn(StorageMode) -> &'static str = StorageMode::as_str;
}

fn result_methods() {
    let _: fn(&ServiceError) -> ErrorKind = ServiceError::kind;
    let _: fn(&ServiceError) -> bool = ServiceError::is_outcome_known;
    let _: fn(&ServiceError) -> Option<Duration> = ServiceError::retry_after;
    let _: fn(&ServiceError) -> Option<&'static str> = ServiceError::field;
    let _: fn(Assurance) -> Cow<'static, str> = Assurance::text;
    let _: fn() -> ReadOptions = ReadOptions::fast;
}

fn object_methods() {
    let _: fn(&Object, _) -> bool = Object::is_expired;
    let _: fn(Object) -> Object = Object::sealed;
    let _: fn(&Object) -> bool = Object::is_intact;
    let _: fn(Object, ObjectId) -> Object = Object::renamed;
    let _: fn(Object) -> Object = Object::begun_anew;
    let _: fn(&Object) -> _ = Object::meta;

    let _: (usize, &str) = (ObjectId::BYTES_MAX, ObjectId::HIDDEN);
    let _: fn(&str) -> Result<ObjectId, _> = ObjectId::parse;
    let _: fn(&[u8]) -> Result<ObjectId, _> = ObjectId::parse_bytes;
    let _: fn(&[u8]) -> Result<ObjectId, _> = ObjectId::read;
    let _: fn(&ObjectId) -> bool = ObjectId::is_hidden;
    let _: fn(&ObjectId) -> ObjectId = ObjectId::of_move;
    let _: fn(&ObjectId) -> Option<ObjectId> = ObjectId::moved;
    let _: fn(&ObjectId) -> Result<(), _> = ObjectId::check_new;
    let _: fn(&ObjectId) -> &str = ObjectId::as_str;
    let _: fn(&ObjectId) -> &str = Borrow::borrow;

    let _: fn(_, u64) -> Expiry = Expiry::after;
    let _: fn(Expiry, _) -> bool = Expiry::is_over;
    let _: fn(Expiry) -> UnixSecs = Expiry::whole;
    let _: fn(UnixSecs) -> Expiry = Expiry::from;
    let _: u64 = UnixSecs(1).0;
}

fn position_methods() {
    type Boxed = Option<Box<ObjectPosition>>;
    let _: fn(&ObjectId, Option<Spot>, Version) -> ObjectPosition = ObjectPosition::new;
    let _: fn(&ObjectPosition) -> Vec<u8> = ObjectPosition::to_bytes;
    let _: fn(&ObjectPosition, &ObjectId) -> bool = ObjectPosition::is_intact;
    let _: fn(Boxed, Boxed) -> Boxed = ObjectPosition::newer;
    let _: fn(Position) -> Spot = Spot::of;
    let _: fn(&Spot) -> Result<(), _> = Spot::check;
    let _: fn(Position, Position) -> f64 = Position::square_to;
    let _: fn(Position, Position, Position, f64) -> bool = Position::is_well_nearer;
}

fn spatial_methods(query: &SpatialQuery, hit: &PlacedObject) {
    let _: fn(&Object) -> Option<PlacedObject> = PlacedObject::of;
    let _: fn(Position, usize) -> SpatialQuery = SpatialQuery::near;
    let _: fn(Area, usize) -> SpatialQuery = SpatialQuery::within;
    let _: fn(&SpatialQuery) -> u64 = SpatialQuery::fingerprint;
    let _: fn(&SpatialQuery, &PlacedObject, _) -> bool = SpatialQuery::wants;
    let _: [f64; 2] = [query.rank(hit).distance(), query.rank(hit).square()];

    let _: fn(Shape) -> Result<Area, _> = Area::new;
    let _: fn(Shape) -> Result<Area, _> = Area::try_from;
    let _: fn(Area) -> Shape = Shape::from;
    let _: fn(&Area) -> &Shape = Area::shape;
    let _: fn(&Area) -> Bounds = Area::bounds;
    let _: fn(&Area, Position) -> bool = Area::contains;
    let _: fn(&Area, &Bounds) -> bool = Area::touches;

    let _: Option<Bounds> = Bounds::around([hit.at]);
    let _: fn(&Bounds, Position) -> bool = Bounds::contains;
    let _: fn(&Bounds, &Bounds) -> bool = Bounds::touches;
    let _: fn(&Bounds, Position) -> f64 = Bounds::square_to;
    let _: fn(&Bounds) -> [Position; 4] = Bounds::corners;
}

fn variants(version: Version, bounds: Bounds, circle: Circle) {
    let _ = [RetrievalMode::Fast, RetrievalMode::Safe, RetrievalMode::Parallel];
    let _ = [StorageMode::Fast, StorageMode::Safe];
    let _ = [Condition::Any, Condition::Absent, Condition::Present, Condition::Version(version)];
    let _ = [Tier::Group, Tier::Overlay];
    let _ = [Reach::Local, Reach::Quorum];
    let _ = [Shape::Box(bounds), Shape::Circle(circle), Shape::Polygon(vec![circle.centre])];
    let _ = [
        ErrorKind::Invalid,
        ErrorKind::TooLarge,
        ErrorKind::Missing,
        ErrorKind::Exists,
        ErrorKind::Unmet,
        ErrorKind::NameTaken,
        ErrorKind::Busy,
        ErrorKind::Unavailable,
        ErrorKind::OutcomeUnknown,
        ErrorKind::Defect,
    ];
}

fn start_error_variants() -> [StartError; 7] {
    [
        StartError::DataDir(any()),
        StartError::Store(any()),
        StartError::Bind {
            listener: "rest",
            address: any::<SocketAddr>(),
            key: "node.ports.rest",
            source: any::<std::io::Error>(),
        },
        StartError::Log(any()),
        StartError::Overlay(any()),
        StartError::Key(any()),
        StartError::Actors(String::new()),
    ]
}

fn service_error_variants() -> [ServiceError; 18] {
    [
        ServiceError::Id(any()),
        ServiceError::Content(any()),
        ServiceError::Position(any()),
        ServiceError::Spot(any()),
        ServiceError::Clock(any()),
        ServiceError::Refused(any()),
        ServiceError::NotDone(any()),
        ServiceError::Home(any()),
        ServiceError::Loss(any()),
        ServiceError::Outbox(any()),
        ServiceError::Store(any()),
        ServiceError::Ask(any()),
        ServiceError::Control(any()),
        ServiceError::ReplicationFactor(any()),
        ServiceError::SilentGroups(String::new()),
        ServiceError::ManyGroups,
        ServiceError::BatchFull { max_bytes: 1_u64 },
        ServiceError::Silent(any::<SocketAddr>()),
    ]
}

/// Each type implements the traits after it, and can be shared between threads.
macro_rules! implements {
    ($($($name:ident),+: [$($bounds:tt)+];)+) => {$(
        const _: () = {
            const fn check<T: Debug + Send + Sync + $($bounds)+>() {}
            $(check::<$name>();)+
        };
    )+};
}

implements! {
    Node: [Sized];
    StartOptions, Store, StoreOptions: [Clone];
    NodeStatus: [Clone + Serialize];
    StartError: [Error];
    ServiceError: [Error + Clone + PartialEq];
    PlacesAnswer: [Clone + PartialEq];
    NodeAddresses, WriteOptions: [Clone + Eq];
    Assurance, Reach, ReadOptions, WriteReceipt: [Copy + Eq];
    ErrorKind: [Copy + Eq + Hash];
    Tier: [Copy + Ord + Hash];
    Area, Config, PlacedObject, Shape, SpatialQuery: [Clone + PartialEq + Serialize + DeserializeOwned];
    ListingPage, Object, ObjectPosition, Spot: [Clone + Eq + Serialize + DeserializeOwned];
    Bounds, Circle, Position: [Copy + PartialEq + Serialize + DeserializeOwned];
    Condition, RetrievalMode, StorageMode: [Copy + Eq + Serialize + DeserializeOwned];
    ObjectId: [Clone + Ord + Hash + Serialize + DeserializeOwned];
    Expiry, UnixSecs, Version: [Copy + Ord + Hash + Default + Serialize + DeserializeOwned];
    Config, ListingPage, Position, ReadOptions, RetrievalMode, StorageMode, WriteOptions: [Default];
    Assurance, ObjectId, Spot, UnixSecs, Version: [Display];
    ObjectId, RetrievalMode, Spot, StorageMode, Version: [FromStr];
}

fn listing_page_fields(it: ListingPage) {
    for item in it.items {
        let _: ObjectId = item.id;
        let _: u64 = item.size_bytes;
        let _: UnixSecs = item.creation_time;
        let _: Option<Expiry> = item.expires_at;
        let _: UnixSecs = item.last_modified;
        let _: Version = item.version;
        let _: Option<Arc<str>> = item.content_type;
    }
    let _: Option<ObjectId> = it.next;
}

fn object_fields(it: Object) {
    let _: ObjectId = it.id;
    let _: Bytes = it.value;
    let _: UnixSecs = it.creation_time;
    let _: Option<Expiry> = it.expires_at;
    let _: UnixSecs = it.last_modified;
    let _: Version = it.version;
    let _: Option<Arc<str>> = it.content_type;
    let _ = it.checksum;
    let _: Option<Box<ObjectPosition>> = it.position;
}

fn version_fields(it: Version) {
    let _: u64 = it.time;
    let _: u64 = it.node;
}

fn object_position_fields(it: ObjectPosition) {
    let _: Option<Spot> = it.spot;
    let _: Version = it.version;
}

fn spot_fields(it: Spot) {
    let _: Position = it.at;
    let _: Option<f64> = it.z;
    let _: Bytes = it.detail;
}

fn expiry_fields(it: Expiry) {
    let _: u64 = it.secs;
    let _: u16 = it.ms;
}

fn placed_object_fields(it: PlacedObject) {
    let _: ObjectId = it.id;
    let _: Position = it.at;
    let _: Option<f64> = it.z;
    let _: Version = it.moved;
    let _: Version = it.version;
    let _: Option<UnixSecs> = it.expires_at;
}

fn spatial_query_fields(it: SpatialQuery) {
    let _: Option<Position> = it.from;
    let _: Option<Area> = it.area;
    let _: String = it.prefix;
    let _: (Option<f64>, Option<f64>) = it.heights;
    if let Some(item) = it.after {
        let _: ObjectId = item.id;
    }
    let _: usize = it.limit;
}

fn bounds_fields(it: Bounds) {
    let _: Position = it.min;
    let _: Position = it.max;
}

fn circle_fields(it: Circle) {
    let _: Position = it.centre;
    let _: f64 = it.radius;
}

fn position_fields(it: Position) {
    let _: f64 = it.x;
    let _: f64 = it.y;
}

fn node_addresses_fields(it: NodeAddresses) {
    let _: SocketAddr = it.rest;
    let _: SocketAddr = it.peer;
    let _: SocketAddr = it.storage;
    let _: String = it.overlay;
    let _: String = it.node_id;
    let _: PathBuf = it.data_dir;
}

fn node_status_fields(it: NodeStatus) {
    let _: String = it.node_id;
    let _: Option<String> = it.name;
    let _: &'static str = it.role;
    let _: &'static str = it.state;
    let _: bool = it.permanent;
    let _: Option<String> = it.group;
    let _: Option<String> = it.awaited_group;
    let _: bool = it.open;
    let _: u64 = it.epoch;
    let _: u64 = it.term;
    let _: Option<String> = it.super_peer;
    let _: bool = it.majority;
    let _: bool = it.ready;
    let _: Option<String> = it.reason;
    for item in it.members {
        let _: String = item.node_id;
        let _: Option<String> = item.name;
        let _: &'static str = item.role;
        let _: &'static str = item.state;
        let _: bool = item.voter;
        let _: String = item.rest;
        let _: String = item.peer;
        let _: String = item.storage;
        let _: f64 = item.position.x;
        let _: f64 = item.position.y;
        let _: Option<u64> = item.last_seen;
    }
    if let Some(item) = it.change {
        let _: Vec<String> = item.joining;
        let _: Vec<String> = item.leaving;
        let _: Vec<String> = item.lost;
        let _: u32 = item.replication_factor;
        let _: Vec<String> = item.waits_for;
    }
    let _: u32 = it.tolerates;
    let _: u32 = it.capacity;
    let _: f64 = it.position.x;
    let _: f64 = it.position.y;
    if let Some(item) = it.away {
        let _: String = item.cell;
        let _: bool = item.full;
    }
    let _: &'static str = it.settings.storage_mode;
    let _: &'static str = it.settings.retrieval_mode;
    let _: bool = it.settings.migration;
    let _: u32 = it.settings.replication_factor;
    let _: &'static str = it.store.state;
    let _: String = it.store.durability;
    let _: u64 = it.store.writes;
    let _: u64 = it.store.fsyncs;
    let _: u64 = it.store.waiting;
    let _: u64 = it.store.disk_bytes;
    let _: u64 = it.store.live_bytes;
    let _: u64 = it.store.recoveries;
    let _: u64 = it.store.damaged;
    let _: u64 = it.outbox.entries;
    let _: u64 = it.outbox.bytes;
    let _: Option<u64> = it.outbox.oldest;
    let _: u64 = it.outbox.merging;
    let _: u64 = it.outbox.drained;
    let _: u64 = it.outbox.retried;
    let _: Option<u64> = it.under_replicated_objects;
    let _: bool = it.ledger.keeps;
    let _: bool = it.ledger.complete;
    let _: u64 = it.ledger.objects;
    let _: u64 = it.ledger.replicas;
    let _: Option<u64> = it.ledger.under_replicated;
    let _: Option<u64> = it.ledger.under_replicated_since;
    let _: Vec<String> = it.ledger.under_replicated_ids;
    let _: Option<u64> = it.repair.running_since;
    let _: Option<String> = it.repair.comparing_with;
    let _: u64 = it.repair.ordered;
    let _: u64 = it.repair.compared;
    let _: Option<u64> = it.repair.last_compared;
    let _: u64 = it.repair.differing;
    let _: u64 = it.repair.repaired;
    let _: u64 = it.repair.left;
    let _: Option<u64> = it.repair.oldest;
    let _: u64 = it.repair.expired;
    let _: u64 = it.repair.cleared;
    let _: u64 = it.repair.kept_tombstones;
    let _: Option<String> = it.repair.kept_for;
    let _: u64 = it.repair.failed;
    let _: u64 = it.conflicts;
    let _: String = it.network;
    let _: Vec<String> = it.overlay;
    for item in it.silent_bootstrap {
        let _: String = item.address;
        let _: u64 = item.since;
        let _: String = item.reason;
    }
    let _: u64 = it.known_groups;
    let _: &'static str = it.version;
    let _: u64 = it.at;
    let _: i64 = it.clock_ahead_ms;
    let _: u32 = it.pid;
    let _: u64 = it.uptime_seconds;
    let _: u64 = it.resident_bytes;
    let _: u64 = it.requests_in_hand;
    let _: u64 = it.connections;
    let _: u64 = it.connections_max;
}

fn write_receipt_fields(it: WriteReceipt) {
    let _: Option<Version> = it.version;
    let _: bool = it.created;
    let _: Assurance = it.assurance;
}

fn assurance_fields(it: Assurance) {
    let _: Reach = it.reach;
    let _ = it.fsync;
}

fn places_answer_fields(it: PlacesAnswer) {
    let _: Vec<(Arc<str>, PlacedObject)> = it.items;
    if let Some(item) = it.next {
        let _: ObjectId = item.id;
    }
    let _: bool = it.is_complete;
    let _: Vec<(Arc<str>, &'static str)> = it.groups;
    let _: u64 = it.directory_age_ms;
}

fn read_options_fields(it: ReadOptions) {
    let _: Option<RetrievalMode> = it.mode;
    let _: Option<Duration> = it.timeout;
}

fn write_options_fields(it: WriteOptions) {
    let _: Option<StorageMode> = it.mode;
    let _: Option<Condition> = it.condition;
    let _: Option<Expiry> = it.expires_at;
    let _: Option<Arc<str>> = it.content_type;
    let _: Option<Spot> = it.spot;
    let _: Option<Duration> = it.timeout;
}

fn start_options_fields(it: StartOptions) {
    let _: Config = it.config;
    let _: bool = it.permanent;
    let _: bool = it.rejoin_as_new;
    let _: bool = it.accept_restored;
    let _ = it.clock;
    let _ = it.faults;
}

fn store_options_fields(it: StoreOptions) {
    let _: PathBuf = it.dir;
    let _ = it.durability;
    let _: u64 = it.cache_bytes;
    let _: u64 = it.min_free_bytes;
    let _: Duration = it.health_check;
    let _: u64 = it.max_object_bytes;
    let _: u64 = it.held_bytes_max;
    let _: u64 = it.node_tag;
    let _ = it.sequence;
    let _ = it.clock;
    let _ = it.faults;
}

fn config_fields(it: Config) {
    let _: Option<String> = it.node.name;
    let _: usize = it.node.max_peers;
    let _: Option<PathBuf> = it.node.data_dir;
    let _: IpAddr = it.node.listen;
    let _: u16 = it.node.ports.rest;
    let _: u16 = it.node.ports.peer;
    let _: u16 = it.node.ports.storage;
    let _: u16 = it.node.ports.overlay;
    let _: bool = it.node.group.migration;
    let _: bool = it.node.group.voronoi_grouping;
    let _: usize = it.node.storage.replication_factor;
    let _: StorageMode = it.node.storage.storage_mode;
    let _: RetrievalMode = it.node.storage.retrieval_mode;
    let _ = it.node.storage.durability;
    let _: u64 = it.node.storage.max_object_bytes;
    let _: u64 = it.node.storage.cache_bytes;
    let _: u64 = it.node.storage.min_free_bytes;
    let _: Option<String> = it.node.network_hostnames.peer_server;
    let _: Option<String> = it.node.network_hostnames.peer_storage_server;
    let _: Option<String> = it.node.network_hostnames.overlay_hostname;
    let _: Option<String> = it.node.network_hostnames.super_peer_server;
    let _: Option<String> = it.node.network_hostnames.group_storage_server;
    let _: f64 = it.node.world.height;
    let _: f64 = it.node.world.width;
    let _: Position = it.node.position;
    let _: String = it.network.name;
    let _: Duration = it.schedule.health_check;
    let _: Duration = it.schedule.dht_bootstrap;
    let _: Duration = it.schedule.db_cleanup;
    let _: Duration = it.schedule.ledger_cleanup;
    let _: Duration = it.schedule.repair;
    let _: Duration = it.schedule.update_position;
    let _: Duration = it.bootstrap.discovery_window;
    let _: Duration = it.bootstrap.election_timeout;
    let _: Duration = it.bootstrap.provisional_poll_interval;
    let _: Vec<String> = it.bootstrap.peers;
    let _: Vec<String> = it.bootstrap.dns;
    let _: bool = it.bootstrap.mdns;
    let _: usize = it.group.voters;
    let _: Duration = it.group.remove_after;
    let _: Duration = it.group.quorum_loss_grace;
    let _: Duration = it.group.migration_cooldown;
    let _: f64 = it.spatial.margin;
    let _: Duration = it.spatial.settle_after;
    let _: usize = it.spatial.settle_rate;
    let _ = it.overlay.mode;
    let _: u64 = it.overlay.inline_bytes;
    let _: u64 = it.overlay.max_bytes;
    let _: u64 = it.overlay.bandwidth;
    let _: Duration = it.clock.max_skew;
    let _: String = it.log.level;
    let _ = it.log.format;
    let _: Vec<String> = it.rest.cors.origins;
    let _: usize = it.limits.connections;
    let _: usize = it.limits.group_links;
    let _: usize = it.limits.requests;
    let _: u64 = it.limits.request_bytes;
    let _: Duration = it.limits.request_timeout;
    let _: Duration = it.limits.header_timeout;
    let _: Duration = it.limits.body_timeout;
    let _: Duration = it.limits.idle_timeout;
    let _: u64 = it.limits.header_bytes;
    let _: usize = it.limits.page_size;
    let _: Duration = it.limits.lame_duck;
    let _: Duration = it.limits.drain;
    let _: u64 = it.limits.outbox_entries;
    let _: u64 = it.limits.outbox_bytes;
    let _: usize = it.trace.records;
    let _: bool = it.debug.allow_kill;
    let _: bool = it.debug.allow_capture;
    let _: Option<String> = it.otlp.endpoint;
    let _: f64 = it.otlp.sample_ratio;
}
