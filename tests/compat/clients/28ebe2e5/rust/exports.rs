//! Every item that the crate root and `op` exported, with its methods, variants, traits and fields.
//! Of `transport` it has the names. `wire` is generated from the OpenAPI document, which is pinned.

use std::{
    fmt::{Debug, Display},
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, stream::BoxStream};
#[allow(unused_imports, reason = "the import is the check")]
use nomad_client::transport::{
    Backoff, BoxError, Chunks, ClientStream, Connector, Failure, GaveUp, HandshakeBroken,
    InvalidToken, Refusal, Request, Response, Retry, Tls, Transport, bearer, encode, tls_cause,
};
use nomad_client::{
    Area, Call, Client, ClientBuilder, Entry, Error, ErrorDetail, Event, EventKind, List, Mode,
    Move, Nearby, Object, OperationResult, Position, Positions, Query, RefusedMove, Selector,
    Target, Value, View, Watch, WatchBuilder, Within,
    op::{self, AnyOperation, Operation},
    wire::ObjectItem,
};
use serde_json::json;

const TIME: Duration = Duration::ZERO;

/// Stands for an argument whose value does not matter.
fn any<T>() -> T {
    unreachable!("this file is only compiled")
}

fn settings() -> Result<[Client; 2], Error> {
    let builder: ClientBuilder = Client::builder(["localhost:8080"])
        .mode(Mode::Safe)
        .timeout(TIME)
        .attempt_timeout(TIME)
        .resend_window(TIME)
        .discover(true)
        .pipeline(true)
        .token("token")
        .token_callback(|| async { std::fs::read_to_string("token") })
        .ca("PEM");
    Ok([builder.build()?, Client::new("localhost:8080")?])
}

async fn object_calls(store: Client) -> Result<(), Error> {
    let get: Call<'static, Option<Object>> = store.get("id");
    let _: Option<Object> = get.mode(Mode::Fast).timeout(TIME).await?;
    let put: Operation<op::Put, Target> = store.put("id", "text");
    let put = put.content_type("text/plain").position((1.0, 2.0)).ttl(TIME).mode(Mode::Fast);
    let _: String = put.if_version("version").must_exist().must_not_exist().timeout(TIME).await?;
    let _: bool = store.delete("id").if_version("version").mode(Mode::Fast).await?;
    let _: i64 = store.increment("id", 1_i64).pointer("/a").min(0_i64).max(1_i64).ttl(TIME).await?;
    let _: String = store.patch("id", json!({})).ttl(TIME).await?;
    let _: String = store.touch("id", TIME).await?;
    let _: String = store.update("id", |_: Option<&Object>| Ok("text")).await?;
    let moved: Move = store.move_to("id", (1.0, 2.0, 3.0));
    let () = moved.ttl(TIME).upsert(true).mode(Mode::Live).timeout(TIME).await?;
    let _: Vec<Result<OperationResult, Error>> = store.batch(operations()).await?;
    let _: Vec<OperationResult> = store.transaction(operations()).await?;
    Ok(())
}

fn operations() -> [AnyOperation; 7] {
    let get: Operation<op::Get> = op::get("id");
    let check: Operation<op::Check> = op::check("id").must_exist();
    let put: Operation<op::Put> = op::put("id", "text").content_type("a/b").position((1.0, 2.0));
    let delete: Operation<op::Delete> = op::delete("id").if_version("version");
    let increment: Operation<op::Increment> = op::increment("id", 1).pointer("/a").min(0).max(1);
    let patch: Operation<op::Patch> = op::patch("id", json!({})).ttl(TIME);
    let touch: Operation<op::Touch> = op::touch("id", TIME);
    [
        get.into(),
        check.into(),
        put.into(),
        delete.into(),
        increment.into(),
        patch.into(),
        touch.into(),
    ]
}

async fn queries(store: Client, area: Area) -> Result<(), Error> {
    let list: Query<List> = store.list("").prefix("a").limit(1).page_size(1).timeout(TIME);
    let _: BoxStream<'static, Result<ObjectItem, Error>> = list.clone().stream();
    let _: Vec<ObjectItem> = list.await?;
    let nearby: Query<Nearby> = store.nearby((1.0, 2.0)).radius(1.0).values(true).mode(Mode::Fast);
    let _: BoxStream<'static, Result<Entry, Error>> = nearby.stream();
    let _: Vec<Entry> = store.nearby_object("id").await?;
    let within: Query<Within> = store.within(area.clone()).values(true).mode(Mode::Fast);
    let _: BoxStream<'static, Result<Entry, Error>> = within.clone().stream();
    let _: Vec<Entry> = within.await?;
    let _: u64 = store.count(area, "prefix").await?;
    Ok(())
}

async fn streams(store: Client, area: Area) -> Result<(), Error> {
    let watch: WatchBuilder<Watch> = store.watch(area).prefix("a").values(true).max_hz(1.0);
    let watch = watch.margin(0.1).timeout(TIME).snapshot(true).kinds([EventKind::Put]).dwell(TIME);
    let _: Option<Result<Event, Error>> = Watch::next(&mut watch.await?).await;

    let view: WatchBuilder<View> = store.view(Selector::Prefix(String::new()));
    let mut view: View = view.await?;
    let _: Vec<Entry> = view.entries()?;
    let _: Option<Entry> = view.get("id")?;
    let _: bool = view.is_current();
    let () = view.changed().await?;

    let positions: Positions = store.positions().await?;
    let () = positions.send("id", (1.0, 2.0))?;
    let _: Vec<RefusedMove> = positions.flush().await?;
    Ok(())
}

fn values() -> Result<[Value; 7], Error> {
    Ok([
        Value::json(&1)?,
        Bytes::new().into(),
        vec![0_u8].into(),
        b"bytes".as_slice().into(),
        String::new().into(),
        "text".into(),
        json!({}).into(),
    ])
}

fn variants(at: Position, detail: fn() -> Box<ErrorDetail>) {
    let _ = [Mode::Safe, Mode::Fast, Mode::Live];
    let _ = [Selector::Ids(vec![String::new()]), Selector::Prefix(any()), Selector::Area(any())];
    let _ = [Area::bbox(at, at), Area::circle(at, 1.0), Area::around("id", 1.0)];
    let _ = [
        Area::Box { min: at, max: at },
        Area::Circle { centre: at, radius: 1_f64 },
        Area::Polygon(vec![at]),
        Area::GeoJson(json!({})),
        Area::Fence(String::new()),
        Area::Around { id: String::new(), radius: 1_f64 },
    ];
    let _ = [
        Error::Invalid(detail()),
        Error::Unauthenticated(detail()),
        Error::PermissionDenied(detail()),
        Error::NotFound(detail()),
        Error::PreconditionFailed(detail()),
        Error::EditRefused(detail()),
        Error::Unavailable(detail()),
        Error::OutcomeUnknown(detail()),
    ];
    let _ = [
        EventKind::Put,
        EventKind::Move,
        EventKind::Delete,
        EventKind::Expire,
        EventKind::Enter,
        EventKind::Exit,
        EventKind::Inside,
        EventKind::SnapshotEnd,
        EventKind::Gap,
        EventKind::Degraded,
        EventKind::Recovered,
        EventKind::Disconnected,
    ];
}

/// Each type implements the traits after it, and can be sent to another thread.
macro_rules! implements {
    ($($($name:ident),+: [$($bounds:tt)+];)+) => {$(
        const _: () = {
            const fn check<T: Debug + Send + $($bounds)+>() {}
            $(check::<$name>();)+
        };
    )+};
}

implements! {
    Positions, View: [Sync];
    Watch: [Stream<Item = Result<Event, Error>> + Unpin];
    AnyOperation, Client, ClientBuilder, Move, Target: [Clone + Sync];
    Error: [std::error::Error + Clone + Sync];
    Area, Entry, Event, Object, OperationResult, Selector: [Clone + PartialEq + Sync];
    ErrorDetail, RefusedMove, Value: [Clone + Eq + Sync];
    EventKind, Mode: [Copy + Eq];
    Position: [Copy + PartialEq + serde::Serialize];
    Entry, ErrorDetail, OperationResult: [Default];
    ErrorDetail: [Display];
}

fn position_members() {
    let _ = Position { x: 1_f64, y: 2_f64, z: None::<f64> };
    let it = Position::lon_lat(1_f64, 2_f64);
    let _: [f64; 2] = [it.lon(), it.lat()];
}

fn object_members(it: Object) {
    let _: Result<&str, Error> = it.text();
    let _: Result<u8, Error> = it.json();
    let _: [String; 2] = [it.id, it.version];
    let _: Bytes = it.value;
    let _: Option<String> = it.content_type;
    let _: Option<u64> = it.expires_at;
    let _: Option<Position> = it.position;
}

fn entry_members(it: Entry) {
    let _: Result<Option<u8>, Error> = it.json();
    let _: [String; 2] = [it.id, it.version];
    let _: Option<Position> = it.position;
    let _: Option<Bytes> = it.value;
    let _: Option<f64> = it.distance;
}

fn event_members(it: Event) {
    let _: EventKind = it.kind;
    let _: String = it.id;
    let _: [Option<String>; 2] = [it.version, it.cause];
    let _: Option<Position> = it.position;
    let _: Option<Bytes> = it.value;
    let _: Option<f64> = it.distance;
    let _: Vec<String> = it.missing;
}

fn result_members(it: OperationResult, refused: RefusedMove) {
    let _: Option<String> = it.version;
    let _: Option<i64> = it.number;
    let _: Option<Object> = it.object;
    let _: [String; 3] = [refused.id, refused.code, refused.message];
}

fn error_members() {
    let error: Error = Error::invalid("message");
    let _: bool = error.is_not_done();
    let it: ErrorDetail = error.detail().clone();
    let _: String = it.message;
    let _: [Option<String>; 2] = [it.code, it.request_id];
    let _: Option<u16> = it.status;
    let _: Option<usize> = it.operation;
}
