//! What `src/lib.rs` exported beyond `e96d2aa9/exports.rs`: items, public methods, variants, traits
//! and fields.

use std::{
    fmt::{Debug, Display},
    hash::Hash,
    str::FromStr,
    time::Duration,
};

use nomad::{
    AreaError, Config, DurabilityGuarantee, Filter, HistoryRule, HistoryStatus, Move, MoveReceipt,
    Node, NodeStatus, Object, ObjectId, PlacedObject, Sample, ServiceError, SpatialSearch, Spot,
    StoreOptions, TakeOptions, TrackPage, Trigger, TriggerCause, TriggerEvent, TriggerEventKind,
    TriggerEvents, TriggerStatus, UnixMs, UnixSecs, Version, WatchedObject, WriteOptions,
};
use serde::{Serialize, de::DeserializeOwned};

const TIME: UnixMs = UnixMs(1_u64);
const DURATION: Duration = Duration::ZERO;

async fn moves(node: Node, id: ObjectId, spot: Spot) -> Result<(), ServiceError> {
    let moved: Move = Move::to(spot).recorded_at(TIME).patch("{}").upsert();
    let _: MoveReceipt = node.apply_move("id", moved.clone(), WriteOptions::safe()).await?;
    let _: Vec<Result<MoveReceipt, ServiceError>> =
        node.apply_moves(vec![(id, moved)], WriteOptions::safe()).await?;
    Ok(())
}

async fn history(node: Node) -> Result<(), ServiceError> {
    let rule = HistoryRule::new("van:", DURATION).min_interval(DURATION).segment_prefix("tracks:");
    let _: HistoryStatus = node.put_history_rule("name", rule).await?;
    let _: Vec<HistoryStatus> = node.history_rules().await?;
    let _: TrackPage = node.history("id", TIME, Some(TIME)).await?;
    let _: Option<Sample> = node.position_at("id", TIME).await?;
    let _: u64 = node.erase_history("id", Some(TIME), Some(TIME)).await?;
    node.delete_history_rule("name").await
}

async fn triggers(node: Node, filter: Filter) -> Result<(), ServiceError> {
    let _: Trigger = Trigger::of_silence("van:", DURATION);
    let trigger = Trigger::new("van:", "site:")
        .silent(DURATION)
        .filter(filter)
        .kinds([TriggerEventKind::Enter])
        .dwell(DURATION)
        .exit_buffer(1.0_f64)
        .retention(DURATION)
        .webhook("url", "secret")
        .webhook_timeout(DURATION)
        .webhook_concurrency(1_u32);
    let _: TriggerStatus = node.put_trigger("name", trigger).await?;
    let _: TriggerStatus = node.trigger("name").await?;
    let _: Vec<TriggerStatus> = node.triggers().await?;
    let _: TriggerEvents = node.take_events("name", TakeOptions::default()).await?;
    let () = node.release_events("name", ["id"]).await?;
    let () = node.acknowledge_events("name", ["id"]).await?;
    node.delete_trigger("name").await
}

fn other_methods() {
    let _: fn(UnixMs) -> UnixSecs = UnixMs::secs;
    let _: fn(&Object) -> Option<UnixMs> = Object::position_time;
    let _: fn(&WatchedObject) -> Option<UnixMs> = WatchedObject::position_time;
    let _: fn(&PlacedObject) -> UnixMs = PlacedObject::position_time;
    let _: fn(SpatialSearch, UnixMs) -> SpatialSearch = SpatialSearch::moved_since;
    let _: fn(&Filter) -> Vec<String> = Filter::hints;
    let _: fn(TriggerEventKind) -> bool = TriggerEventKind::is_notice;
}

fn area_error_variants() -> [AreaError; 1] {
    [AreaError::TooComplex { shape: String::new() }]
}

fn event_kind_variants() -> [TriggerEventKind; 7] {
    use nomad::TriggerEventKind::{Dropped, Dwell, Enter, Exit, Gap, Resumed, Silent};
    [Enter, Exit, Dwell, Gap, Dropped, Silent, Resumed]
}

fn cause_variants() -> [TriggerCause; 12] {
    [
        TriggerCause::Moved,
        TriggerCause::Filter,
        TriggerCause::Area,
        TriggerCause::Deleted,
        TriggerCause::Expired,
        TriggerCause::Stayed,
        TriggerCause::Adopted,
        TriggerCause::Merged,
        TriggerCause::Limit,
        TriggerCause::Retention,
        TriggerCause::Overlap,
        TriggerCause::Timeout,
    ]
}

/// Each type implements the traits after it, and can be shared between threads.
macro_rules! implements {
    ($($($name:ty),+: [$($bounds:tt)+];)+) => {$(
        const _: () = {
            const fn check<T: Debug + Send + Sync + $($bounds)+>() {}
            $(check::<$name>();)+
        };
    )+};
}

implements! {
    Move, Trigger: [Clone];
    HistoryRule, HistoryStatus, Sample, TrackPage: [Clone + Eq];
    TriggerEvent, TriggerEvents, TriggerStatus: [Clone + Eq];
    MoveReceipt, TakeOptions, TriggerCause, TriggerEventKind, UnixMs: [Copy + Eq];
    Sample, TriggerCause, TriggerEventKind, UnixMs: [Serialize + DeserializeOwned];
    TakeOptions, TrackPage, UnixMs: [Default];
    TriggerCause, TriggerEventKind: [Into<&'static str>];
    TriggerEventKind: [Ord + FromStr];
    UnixMs: [Ord + Hash + Display];
}

fn move_receipt_fields(it: MoveReceipt) {
    let _: Version = it.version;
    let _: bool = it.created;
    let _: bool = it.is_late;
    let _: DurabilityGuarantee = it.assurance;
    let _: u32 = it.replicas;
}

fn history_status_fields(it: HistoryStatus) {
    let _: String = it.name;
    let _: String = it.subjects;
    let _: Duration = it.retention;
    let _: bool = it.is_ready;
    let _: u64 = it.waiting;
    let _: Vec<String> = it.missing;
}

fn trigger_status_fields(it: TriggerStatus) {
    let _: String = it.name;
    let _: String = it.subjects;
    let _: String = it.fences;
    let _: bool = it.is_loaded;
    let _: u64 = it.fence_count;
    let _: Vec<(ObjectId, String)> = it.invalid_fences;
    let _: Vec<String> = it.missing;
}

fn trigger_event_fields(it: TriggerEvent) {
    let _: String = it.id;
    let _: ObjectId = it.subject;
    let _: u64 = it.sequence;
    let _: TriggerEventKind = it.kind;
    let _: TriggerCause = it.cause;
    let _: Option<ObjectId> = it.fence;
    let _: Option<Spot> = it.spot;
    let _: UnixMs = it.time;
    let _: u64 = it.count;
}

fn trigger_events_fields(it: TriggerEvents) {
    let _: Vec<TriggerEvent> = it.events;
    let _: Vec<String> = it.missing;
}

fn take_options_fields(it: TakeOptions) {
    let _: u32 = it.limit;
    let _: Duration = it.wait;
    let _: Duration = it.lease;
}

fn sample_fields(it: Sample) {
    let _: UnixMs = it.time;
    let _: Spot = it.spot;
}

fn track_page_fields(it: TrackPage) {
    let _: Vec<Sample> = it.samples;
    let _: Option<UnixMs> = it.next;
    let _: u64 = it.dropped;
}

fn node_status_fields(it: NodeStatus) {
    let _: Option<u64> = it.store.free_bytes;
}

fn store_options_fields(it: StoreOptions) {
    let _: u64 = it.held_disk_percent;
}

fn config_fields(it: Config) {
    let _: u64 = it.node.storage.cache_percent;
    let _: u64 = it.network.hint_bytes;
    let _: u64 = it.overlay.disk_percent;
    let _: Duration = it.clock.max_device_skew;
    let _: bool = it.trackers.osmand;
    let _: bool = it.trackers.owntracks;
    let _: String = it.trackers.prefix;
    let _: String = it.console.tile_url;
    let _: String = it.console.tile_credit;
}
