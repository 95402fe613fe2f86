//! What `src/lib.rs` exported beyond `d81b4b0/exports.rs`: items, public methods, variants, traits
//! and fields. A type that was not exported is left to inference.
#![allow(clippy::type_complexity, reason = "the types are the released ones")]

use std::{
    borrow::Cow,
    error::Error,
    fmt::{Debug, Display},
    path::PathBuf,
    str::FromStr,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::Stream;
use nomad::{
    Area, AreaError, Bounds, Condition, Config, DurabilityGuarantee, DurabilityScope, ExitCause,
    Expiry, Geometry, Increment, ListingPage, Node, NodeStatus, Object, ObjectEventKind, ObjectId,
    OperationReceipt, PlacedObject, Position, ReadOptions, ResumeToken, Ring, Selector,
    ServiceError, Shape, SpatialQuery, SpatialResult, Spot, Transaction, TransactionReceipt,
    Version, Watch, WatchError, WatchEvent, WatchSpec, WatchedObject, WriteOptions, WriteReceipt,
};
use serde::{Serialize, de::DeserializeOwned};

/// Stands for an argument whose value does not matter, or whose type was not exported.
fn any<T>() -> T {
    unreachable!("this file is only compiled")
}

async fn node_methods(node: Node) -> Result<(), ServiceError> {
    let _: WriteReceipt = node.move_or_create("id", any::<Spot>(), WriteOptions::safe()).await?;
    let _: ListingPage = node.list_network("prefix", Some("after"), 1_usize).await?;
    let _: SpatialResult = node.find_spatial(any::<SpatialQuery>(), ReadOptions::safe()).await?;
    let _: Area = node.geofence("id", ReadOptions::safe()).await?;
    let _: (i64, WriteReceipt) =
        node.increment("id", Increment::by(1_i64), WriteOptions::safe()).await?;
    let _: WriteReceipt = node.patch("id", "{}", WriteOptions::safe()).await?;
    let _: WriteReceipt = node.touch("id", None::<Expiry>, WriteOptions::safe()).await?;
    let _: TransactionReceipt = node.transaction(Transaction::new()).await?;
    let _: Version = node.move_live("id", any::<Spot>()).await?;
    let _: Vec<Result<Version, ServiceError>> =
        node.move_live_batch(any::<Vec<(ObjectId, Spot)>>()).await?;
    let watch: Watch = node.watch(WatchSpec::new(Selector::All)).await?;
    let () = watch.update(Selector::All).await?;
    Ok(())
}

fn transaction_methods() -> Transaction {
    Transaction::new()
        .get("id")
        .check("id", Condition::Present)
        .put("id", "text")
        .put_with("id", vec![0_u8], WriteOptions::default())
        .delete("id")
        .increment("id", Increment::by(1))
        .patch("id", "{}")
        .touch("id", None::<Expiry>)
        .when(Condition::Present)
        .timeout(Duration::ZERO)
}

fn other_methods() {
    let _: fn(DurabilityGuarantee) -> Cow<'static, str> = DurabilityGuarantee::text;
    let _: WatchSpec = WatchSpec::prefix("prefix");
    let _: fn(&WatchSpec) -> Result<(), WatchError> = WatchSpec::check;

    let _: fn(Geometry, Shape) -> Result<Area, AreaError> = Area::with_geometry;
    let _: fn(Geometry, Vec<Vec<Vec<Position>>>) -> Result<Area, AreaError> = Area::from_polygons;
    let _: fn(Geometry, &[u8]) -> Result<Area, AreaError> = Area::from_geojson;
    let _: fn(&Area) -> Geometry = Area::geometry;
    let _: fn(&Bounds, Position) -> f64 = Bounds::distance_squared;
    let _: fn(Geometry) -> &'static str = Geometry::as_str;
    let _: fn(Geometry, Position, Position) -> f64 = Geometry::distance;
    let _: fn(Geometry, Position, Position) -> f64 = Geometry::distance_squared;
    let _: fn(Geometry, Position, (Position, Position), f64) -> bool =
        Geometry::is_nearer_by_margin;
}

fn variants(id: ObjectId, area: Area) {
    let _ = [DurabilityScope::Local, DurabilityScope::Quorum];
    let _ = [Geometry::Plane, Geometry::Earth];
    let _ = [ExitCause::Moved, ExitCause::Area, ExitCause::Deleted, ExitCause::Expired];
    let _ = [
        ObjectEventKind::Put,
        ObjectEventKind::Move,
        ObjectEventKind::Delete,
        ObjectEventKind::Expire,
        ObjectEventKind::Enter,
        ObjectEventKind::Exit,
        ObjectEventKind::Inside,
    ];
    let _ = [
        Selector::Ids(vec![id.clone()]),
        Selector::All,
        Selector::Area(area),
        Selector::Around { id: id.clone(), radius: 1_f64 },
        Selector::Geofence(id),
    ];
}

fn watch_event_variants(
    object: fn() -> Arc<WatchedObject>,
    distance: Option<f64>,
) -> [WatchEvent; 13] {
    [
        WatchEvent::Put { object: object(), distance },
        WatchEvent::Move { object: object(), distance, is_rewound: false },
        WatchEvent::Delete { id: any::<ObjectId>() },
        WatchEvent::Expire { id: any::<ObjectId>() },
        WatchEvent::Enter { object: object(), distance },
        WatchEvent::Inside { object: object(), distance },
        WatchEvent::Exit { id: any::<ObjectId>(), cause: ExitCause::Moved },
        WatchEvent::SnapshotEnd,
        WatchEvent::Bookmark(any::<ResumeToken>()),
        WatchEvent::Gap,
        WatchEvent::Degraded { missing: any::<Vec<String>>() },
        WatchEvent::Recovered,
        WatchEvent::Failed(any::<WatchError>()),
    ]
}

fn watch_error_variants(max: usize) -> [WatchError; 10] {
    [
        WatchError::Invalid { field: "field", reason: String::new() },
        WatchError::Denied(any()),
        WatchError::NodeFull { max },
        WatchError::ConnectionFull { max },
        WatchError::TooManyGroups { groups: max, max },
        WatchError::TooManyObjects { max },
        WatchError::TooManyVertices { max },
        WatchError::Stalled { after_ms: 1_u64 },
        WatchError::Stopping,
        WatchError::Interrupted,
    ]
}

fn area_error_variants(count: usize) -> [AreaError; 9] {
    [
        AreaError::Coordinate { given: 1_f64 },
        AreaError::Inverted(any::<Bounds>()),
        AreaError::Radius { given: 1_f64 },
        AreaError::Corners { given: count },
        AreaError::Crossed { one: count, other: count },
        AreaError::Position(any()),
        AreaError::Vertices { given: count },
        AreaError::Ring { polygon: count, ring: count, reason: "reason" },
        AreaError::GeoJson(String::new()),
    ]
}

fn service_error_variants() -> [ServiceError; 14] {
    [
        ServiceError::Adopting,
        ServiceError::Network(any()),
        ServiceError::Listing(any()),
        ServiceError::Interrupted { actor: any::<Arc<str>>() },
        ServiceError::Denied(any()),
        ServiceError::Edit(any()),
        ServiceError::Transaction(any()),
        ServiceError::Operation {
            index: 1_usize,
            id: any::<ObjectId>(),
            current: None::<Version>,
            cause: any::<Box<ServiceError>>(),
        },
        ServiceError::Revocation(any()),
        ServiceError::Watch(any::<WatchError>()),
        ServiceError::LiveFull { max: 1_usize },
        ServiceError::LiveClock(any()),
        ServiceError::Area(any::<AreaError>()),
        ServiceError::Geofence { id: any::<ObjectId>(), reason: None::<Box<AreaError>> },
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
    Watch: [Stream<Item = WatchEvent> + Unpin];
    Transaction, OperationReceipt, Geometry: [Clone + Default];
    Increment, OperationReceipt, TransactionReceipt: [Clone + Eq];
    Selector, SpatialResult, WatchEvent, WatchSpec: [Clone + PartialEq];
    Ring: [Copy + PartialEq];
    DurabilityGuarantee, DurabilityScope, ExitCause, Geometry, ObjectEventKind: [Copy + Eq];
    AreaError: [Error + Clone + PartialEq];
    WatchError: [Error + Clone + Eq];
    Geometry, Increment, ResumeToken, WatchedObject: [Clone + PartialEq + Serialize + DeserializeOwned];
    DurabilityGuarantee, ResumeToken: [Display];
    ObjectEventKind, ResumeToken: [FromStr];
}

fn increment_fields(it: Increment) {
    let _: i64 = it.by;
    let _: Option<String> = it.pointer;
    let _: Option<i64> = it.min;
    let _: Option<i64> = it.max;
}

fn receipt_fields(write: WriteReceipt, it: TransactionReceipt) {
    let _: u32 = write.replicas;
    let _: DurabilityGuarantee = it.assurance;
    let _: DurabilityScope = it.assurance.reach;
    let results: Vec<OperationReceipt> = it.results;
    for item in results {
        let _: Option<Version> = item.version;
        let _: bool = item.created;
        let _: Option<i64> = item.number;
        let _: Option<Object> = item.object;
    }
}

fn spatial_result_fields(it: SpatialResult) {
    let _: Vec<(Arc<str>, PlacedObject)> = it.items;
    let _: bool = it.is_complete;
}

fn watch_spec_fields(it: WatchSpec) {
    let _: Selector = it.selector;
    let _: String = it.prefix;
    let _: (Option<f64>, Option<f64>) = it.heights;
    let _: bool = it.with_values;
    let _: bool = it.with_snapshot;
    let _: Option<ResumeToken> = it.resume;
    let _: Option<f64> = it.max_hz;
    let _: Vec<Ring> = it.rings;
    let _: f64 = it.margin;
    let _: Duration = it.dwell;
    let _: Vec<ObjectEventKind> = it.kinds;
    let _ = Ring { radius: 1_f64, hz: 1_f64 };
}

fn watched_object_fields(it: WatchedObject) {
    let _: ObjectId = it.id;
    let _: Version = it.version;
    let _: Option<Spot> = it.spot;
    let _: Version = it.position_version;
    let _: Option<Bytes> = it.value;
    let _: u64 = it.size_bytes;
    let _: Option<Arc<str>> = it.content_type;
    let _: Option<Expiry> = it.expires_at;
}

fn node_status_fields(it: NodeStatus) {
    let _: &'static str = it.world.kind;
    let _: [f64; 4] = [it.world.min_x, it.world.min_y, it.world.width, it.world.height];
    let _: u64 = it.watches.active;
    let _: u64 = it.watches.degraded;
    let _: u64 = it.watches.connections;
    let _: u64 = it.watches.objects;
    let _: u64 = it.watches.live_objects;
    let _: &'static str = it.security.mode;
    let _: Option<u64> = it.security.certificate_expires_at;
    let _: u64 = it.security.plain_connections;
    let _: u64 = it.security.anonymous_requests;
    let _: bool = it.security.is_exposed;
    for item in it.groups {
        let _: String = item.name;
        let _: &'static str = item.state;
        let _: u32 = item.slots;
        let _: u32 = item.member_count;
        let _: bool = item.reachable;
        let _: Option<u64> = item.unreachable_since;
    }
    let _: Vec<String> = it.warnings;
}

fn config_fields(it: Config) {
    let _ = it.node.storage.conditional_mode;
    let _: Geometry = it.node.world.kind;
    let _: f64 = it.node.world.min_x;
    let _: f64 = it.node.world.min_y;
    let _: Duration = it.group.max_round_trip;
    let _: Duration = it.spatial.tick;
    let _: Duration = it.spatial.persist_every;
    let _: usize = it.limits.watches;
    let _: usize = it.limits.connection_watches;
    let _: usize = it.limits.watch_groups;
    let _: usize = it.limits.watch_objects;
    let _: u64 = it.limits.watch_bytes;
    let _: Duration = it.limits.watch_stall;
    let _: usize = it.limits.live_objects;
    let _: Option<_> = it.security.mode;
    let _ = it.security.network_key.unwrap_or_else(|| "network.key".into());
    let _: Option<PathBuf> = it.security.authority;
    let _: Option<PathBuf> = it.security.certificate;
    let _: Option<PathBuf> = it.security.key;
    let _: Duration = it.security.certificate_lifetime;
    let _: Vec<String> = it.security.hostnames;
    let _: bool = it.security.clients.tls;
    let _: Option<PathBuf> = it.security.clients.certificate;
    let _: Option<PathBuf> = it.security.clients.key;
    let _: bool = it.security.clients.request_certificate;
    let _: Vec<String> = it.security.tokens.keys;
    let _: Option<String> = it.security.tokens.issuer;
    let _: Option<String> = it.security.tokens.audience;
    let _: String = it.security.tokens.role_claim;
    let _: Vec<String> = it.security.roles;
    let _: u64 = it.security.rate_limit;
}
