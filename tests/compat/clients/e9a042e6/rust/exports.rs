//! What the crate root exported beyond `e96d2aa9/rust/exports.rs`, with methods, traits and fields.

use std::{
    fmt::Debug,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use nomad_client::{
    Area, Call, Client, ClientBuilder, Entry, Error, ErrorDetail, Event, HistoryRule, Move,
    MoveResult, Object, OperationResult, Position, Positions, RefusedMove, Sample, TriggerOptions,
    op::{self, AnyOperation, Operation},
    wire::{NewTrigger, Trigger},
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::json;

const TIME: SystemTime = SystemTime::UNIX_EPOCH;
const DURATION: Duration = Duration::ZERO;

async fn moves(store: Client, positions: Positions) -> Result<(), Error> {
    let moved: Move = store.move_to("id", (1.0, 2.0)).patch(json!({}));
    let _: MoveResult = moved.report().await?;
    let moved: Operation<op::MoveTo> = op::move_to("id", (1.0, 2.0)).patch(json!({})).ttl(DURATION);
    let _: AnyOperation = moved.detail("detail").recorded_at(TIME).upsert(true).into();
    let () = positions.send_recorded("id", (1.0, 2.0), TIME)?;
    positions.send_recorded_with_detail("id", (1.0, 2.0), TIME, "detail")
}

async fn queries(store: Client, area: Area) -> Result<(), Error> {
    let _: u64 = store.list("").count().await?;
    let _: Vec<Entry> = store.nearby((1.0, 2.0)).max_age(DURATION).await?;
    let _: Vec<Entry> = store.within(area).max_age(DURATION).await?;
    Ok(())
}

async fn history(store: Client) -> Result<(), Error> {
    let rule = HistoryRule::new("van:", DURATION).min_interval(DURATION).segment_prefix("tracks:");
    let put: Call<'static, bool> = store.put_history_rule("name", rule);
    let _: bool = put.await?;
    let _: Vec<Sample> = store.history("id", Some(TIME), Some(TIME)).await?;
    let _: Option<Sample> = store.position_at("id", TIME).await?;
    let _: u64 = store.erase_history("id", Some(TIME), Some(TIME)).await?;
    let _: bool = store.delete_history_rule("name").await?;
    Ok(())
}

async fn triggers(store: Client, rule: NewTrigger) -> Result<(), Error> {
    let options = TriggerOptions::default().silent(DURATION).secret_overlap(DURATION);
    let options = options.webhook_timeout(DURATION).webhook_concurrency(1_u32);
    let put: Call<'static, Trigger> = store.put_trigger_with("name", rule, options);
    let _: Trigger = put.await?;
    store.events("name").close().await
}

fn other_methods() {
    let _: fn(ClientBuilder, bool) -> ClientBuilder = ClientBuilder::route_fast;
    let _: fn(&ErrorDetail) -> Option<Position> = ErrorDetail::position;
    let _: fn(&RefusedMove) -> Option<Position> = RefusedMove::position;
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
    HistoryRule, TriggerOptions: [Clone + Serialize];
    MoveResult: [Copy + Eq];
    op::MoveTo: [Clone];
    Position: [DeserializeOwned];
    Sample: [Clone + PartialEq];
}

fn position_times(object: Object, entry: Entry, event: Event) -> [Option<SystemTime>; 3] {
    [object.position_time, entry.position_time, event.position_time]
}

fn fields(sample: Sample, moved: MoveResult, result: OperationResult) {
    let _: SystemTime = sample.time;
    let _: Position = sample.position;
    let _: Option<Bytes> = sample.detail;
    let _: bool = moved.ignored;
    let _: Option<bool> = result.ignored;
}
