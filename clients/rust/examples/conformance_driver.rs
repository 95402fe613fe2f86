//! The driver of the conformance suite: one call of the client per line of standard input. The
//! protocol is in `clients/conformance/README.md`.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures::future::{join_all, try_join_all};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader, stdin};

use nomad_client::{
    Anchor, Area, Client, Entry, Error, EventKind, Events, Forget, HistoryRule, HistorySearch,
    Hold, Mode, Object, OperationResult, Position, Positions, Query, Sample, Selector, Subjects,
    TriggerOptions, Trip, View, Visit, Watch, WatchBuilder,
    op::{self, AnyOperation, Increment, Operation, Put},
    wire::NewTrigger,
};

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct Request {
    op: String,
    addresses: Vec<String>,
    mode: Option<Mode>,
    timeout_ms: Option<u64>,
    attempt_timeout_ms: Option<u64>,
    resend_window_ms: Option<u64>,
    discover: Option<bool>,
    pipeline: Option<bool>,
    route_fast: Option<bool>,
    ca_file: Option<String>,
    token_file: Option<String>,
    id: String,
    value: String,
    content_type: Option<String>,
    ttl: Option<u64>,
    position: Option<Coordinates>,
    r#if: Option<String>,
    near: Option<Near>,
    grace_ms: u64,
    clamp: bool,
    if_version: Option<String>,
    must_exist: bool,
    must_not_exist: bool,
    by: Option<i64>,
    pointer: Option<String>,
    min: Option<i64>,
    max: Option<i64>,
    patch: Value,
    append: String,
    operations: Vec<Request>,
    requests: Vec<Request>,
    upsert: bool,
    prefix: String,
    r#where: Option<String>,
    order_by: Option<String>,
    parameters: Vec<Value>,
    page_size: Option<usize>,
    radius: Option<f64>,
    limit: Option<usize>,
    values: bool,
    no_history: bool,
    area: Option<AreaJson>,
    ids: Option<Vec<String>>,
    kinds: Vec<EventKind>,
    snapshot: Option<bool>,
    resume: Option<String>,
    rings: Vec<(f64, f64)>,
    min_z: Option<f64>,
    max_age_ms: Option<u64>,
    max_z: Option<f64>,
    detail: Option<String>,
    count: usize,
    recorded_at_ms: Option<u64>,
    name: String,
    subjects: String,
    fences: String,
    dwell_ms: Option<u64>,
    silent_ms: Option<u64>,
    lease_ms: Option<u64>,
    retention_ms: u64,
    min_interval_ms: Option<u64>,
    fields: Vec<String>,
    start_ms: Option<u64>,
    end_ms: Option<u64>,
    at_ms: u64,
    pair_by: Option<String>,
    until: Option<String>,
    hours: Option<String>,
    time_zone: Option<String>,
    group_by: Vec<String>,
    stop_ms: Option<u64>,
    stop_radius: Option<f64>,
    gap_ms: Option<u64>,
    max_accuracy: Option<f64>,
    spike_speed: Option<f64>,
    exit_buffer: Option<f64>,
}

#[derive(Clone, Copy, Deserialize)]
struct Coordinates(f64, f64, #[serde(default)] Option<f64>);

#[derive(Deserialize)]
struct Near {
    to: NearAnchor,
    distance: f64,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum NearAnchor {
    Object(String),
    Point(f64, f64),
}

impl Near {
    fn anchor(&self) -> Anchor {
        match &self.to {
            NearAnchor::Object(id) => id.as_str().into(),
            NearAnchor::Point(x, y) => (*x, *y).into(),
        }
    }
}

fn time(unix_ms: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(unix_ms)
}

fn sample(Sample { time, position: Position { x, y, z }, detail, .. }: Sample) -> Value {
    let time_ms = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    json!([
        time_ms,
        Vec::from_iter([x, y].into_iter().chain(z)),
        detail.as_deref().map(String::from_utf8_lossy)
    ])
}

impl From<Coordinates> for Position {
    fn from(Coordinates(x, y, z): Coordinates) -> Self {
        Self { x, y, z }
    }
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "lowercase")]
enum AreaJson {
    Box(f64, f64, f64, f64),
    Circle(f64, f64, f64),
    Polygon(Vec<Coordinates>),
    GeoJson(Value),
    Fence(String),
    Around(String, f64),
}

/// Applies an option to a builder if it is given.
trait Optional: Sized {
    fn optional<T>(self, option: Option<T>, set: impl FnOnce(Self, T) -> Self) -> Self {
        match option {
            Some(value) => set(self, value),
            None => self,
        }
    }
}

impl<B> Optional for B {}

fn required<T>(member: Option<T>, name: &str) -> T {
    member.unwrap_or_else(|| panic!("the request needs {name}"))
}

impl Request {
    fn ttl(&self) -> Option<Duration> {
        self.ttl.map(Duration::from_secs)
    }

    fn recorded_at(&self) -> Option<SystemTime> {
        self.recorded_at_ms.map(|ms| UNIX_EPOCH + Duration::from_millis(ms))
    }

    fn area(&self) -> Area {
        match required(self.area.clone(), "an area") {
            AreaJson::Box(min_x, min_y, max_x, max_y) => Area::bbox((min_x, min_y), (max_x, max_y)),
            AreaJson::Circle(x, y, radius) => Area::circle((x, y), radius),
            AreaJson::Polygon(all) => Area::Polygon(all.into_iter().map(Into::into).collect()),
            AreaJson::GeoJson(shape) => Area::GeoJson(shape),
            AreaJson::Fence(id) => Area::Fence(id),
            AreaJson::Around(id, radius) => Area::around(id, radius),
        }
    }

    fn selector(&self) -> Selector {
        match (&self.ids, &self.area) {
            (Some(ids), _) => Selector::Ids(ids.clone()),
            (None, Some(_)) => self.area().into(),
            (None, None) => Selector::Prefix(self.prefix.clone()),
        }
    }

    fn client(&self) -> Result<Client, Error> {
        let ca = self.ca_file.as_ref().map(std::fs::read).transpose().map_err(Error::invalid)?;
        Client::builder(&self.addresses)
            .optional(self.mode, |it, mode| it.mode(mode))
            .optional(self.timeout_ms, |it, ms| it.timeout(Duration::from_millis(ms)))
            .optional(self.attempt_timeout_ms, |it, ms| {
                it.attempt_timeout(Duration::from_millis(ms))
            })
            .optional(self.resend_window_ms, |it, ms| it.resend_window(Duration::from_millis(ms)))
            .optional(self.route_fast, |it, route_fast| it.route_fast(route_fast))
            .optional(self.discover, |it, discover| it.discover(discover))
            .optional(self.pipeline, |it, pipeline| it.pipeline(pipeline))
            .optional(ca, |it, pem| it.ca(pem))
            .optional(self.token_file.clone(), |it, path| {
                it.token_callback(move || {
                    let text = tokio::fs::read_to_string(path.clone());
                    async { text.await.map(|text| text.trim().to_owned()) }
                })
            })
            .build()
    }

    fn condition<V, T>(&self, operation: Operation<V, T>) -> Operation<V, T> {
        let operation = operation.optional(self.r#if.clone(), Operation::if_matching);
        let operation = operation
            .optional(self.near.as_ref(), |it, near| it.near(near.anchor(), near.distance));
        match &self.if_version {
            Some(version) => operation.if_version(version),
            None if self.must_exist => operation.must_exist(),
            None if self.must_not_exist => operation.must_not_exist(),
            None => operation,
        }
    }

    fn put<T>(&self, put: Operation<Put, T>) -> Operation<Put, T> {
        self.condition(put)
            .optional(self.content_type.as_ref(), |it, kind| it.content_type(kind))
            .optional(self.ttl(), |it, ttl| it.ttl(ttl))
            .optional(self.position, |it, position| it.position(position))
    }

    fn increment<T>(&self, increment: Operation<Increment, T>) -> Operation<Increment, T> {
        self.condition(increment)
            .optional(self.pointer.as_ref(), |it, pointer| it.pointer(pointer))
            .optional(self.min, |it, min| it.min(min))
            .optional(self.max, |it, max| it.max(max))
            .clamp(self.clamp)
            .optional(self.ttl(), |it, ttl| it.ttl(ttl))
    }

    fn operation(&self) -> AnyOperation {
        let id = &self.id;
        match self.op.as_str() {
            "get" => self.condition(op::get(id)).into(),
            "check" => self.condition(op::check(id)).into(),
            "put" => self.put(op::put(id, self.value.as_str())).into(),
            "delete" => self.condition(op::delete(id)).into(),
            "increment" => self.increment(op::increment(id, self.by.unwrap_or(1))).into(),
            "patch" => self.condition(op::patch(id, self.patch.clone())).into(),
            "touch" => self.condition(op::touch(id, required(self.ttl(), "a ttl"))).into(),
            "move" => op::move_to(id, required(self.position, "a position"))
                .patch(self.patch.clone())
                .upsert(self.upsert)
                .optional(self.ttl(), |it, ttl| it.ttl(ttl))
                .optional(self.detail.clone(), |it, detail| it.detail(detail))
                .optional(self.recorded_at(), |it, time| it.recorded_at(time))
                .into(),
            other => panic!("{other:?} is not an operation"),
        }
    }

    fn query<K>(&self, query: Query<K>) -> Query<K> {
        query
            .prefix(&self.prefix)
            .optional(self.r#where.clone(), Query::matching)
            .optional(self.order_by.clone(), Query::order_by)
            .optional(self.limit, Query::limit)
            .optional(self.page_size, Query::page_size)
    }

    fn subjects(&self) -> Subjects {
        if self.prefix.is_empty() { Subjects::id(&self.id) } else { Subjects::prefix(&self.prefix) }
    }

    fn search<T: Send + 'static>(&self, search: HistorySearch<T>) -> HistorySearch<T> {
        search
            .optional(self.start_ms.map(time), HistorySearch::start)
            .optional(self.end_ms.map(time), HistorySearch::end)
            .optional(self.max_accuracy, HistorySearch::max_accuracy)
            .optional(self.spike_speed, HistorySearch::spike_speed)
            .optional(self.page_size, HistorySearch::page_size)
    }

    fn filter<S>(&self, watch: WatchBuilder<S>) -> WatchBuilder<S> {
        watch
            .prefix(&self.prefix)
            .values(self.values)
            .optional(self.r#where.clone(), WatchBuilder::matching)
            .rings(self.rings.clone())
            .optional(self.min_z, WatchBuilder::min_z)
            .optional(self.max_z, WatchBuilder::max_z)
    }

    /// Makes a call that involves no stream.
    async fn call(&self, client: &Client) -> Result<Value, Error> {
        let (id, operations) = (&self.id, self.operations.iter().map(Self::operation));
        Ok(match self.op.as_str() {
            "get" => json!(client.get(id).await?.map(object)),
            "put" => self.put(client.put(id, self.value.as_str())).await?.into(),
            "delete" => self.condition(client.delete(id)).await?.into(),
            "increment" => self.increment(client.increment(id, self.by.unwrap_or(1))).await?.into(),
            "patch" => self.condition(client.patch(id, self.patch.clone())).await?.into(),
            "touch" => {
                self.condition(client.touch(id, required(self.ttl(), "a ttl"))).await?.into()
            }
            "update" => {
                let append = |old: Option<&Object>| {
                    Ok(format!("{}{}", old.map_or(Ok(""), Object::text)?, self.append))
                };
                client.update(id, append).await?.into()
            }
            "batch" => (client.batch(operations).await?.into_iter())
                .map(|it| it.map_or_else(|it| json!({ "error": error(&it) }), result))
                .collect(),
            "transaction" => {
                client.transaction(operations).await?.into_iter().map(result).collect()
            }
            "move" | "report" => {
                let call = client
                    .move_to(id, required(self.position, "a position"))
                    .patch(self.patch.clone())
                    .upsert(self.upsert)
                    .optional(self.ttl(), |it, ttl| it.ttl(ttl))
                    .optional(self.detail.clone(), |it, detail| it.detail(detail))
                    .optional(self.recorded_at(), |it, time| it.recorded_at(time))
                    .optional(self.mode, |it, mode| it.mode(mode));
                match self.op.as_str() {
                    "move" => call.await?.into(),
                    _ => json!({ "ignored": call.report().await?.ignored }),
                }
            }
            "heartbeat" => {
                let call = client
                    .heartbeat(id)
                    .patch(self.patch.clone())
                    .upsert(self.upsert)
                    .optional(self.ttl(), |it, ttl| it.ttl(ttl))
                    .optional(self.recorded_at(), |it, time| it.recorded_at(time));
                json!({ "ignored": call.await?.ignored })
            }
            "putTrigger" => {
                let (subjects, fences) = (self.subjects.clone(), self.fences.clone());
                let (r#where, dwell_ms) = (self.r#where.clone(), self.dwell_ms);
                let trigger =
                    NewTrigger { subjects, fences, r#where, dwell_ms, ..NewTrigger::default() };
                let options = TriggerOptions::default()
                    .fields(&self.fields)
                    .optional(self.until.clone(), TriggerOptions::until)
                    .optional(self.hours.clone(), TriggerOptions::hours)
                    .optional(self.time_zone.clone(), TriggerOptions::time_zone)
                    .optional(self.pair_by.clone(), TriggerOptions::pair_by)
                    .optional(self.silent_ms.map(Duration::from_millis), TriggerOptions::silent);
                let put = client.put_trigger_with(&self.name, trigger, options);
                json!({ "fenceCount": put.await?.fence_count })
            }
            "deleteTrigger" => client.delete_trigger(&self.name).await?.into(),
            "putHistoryRule" => {
                let rule =
                    HistoryRule::new(&self.subjects, Duration::from_millis(self.retention_ms))
                        .fields(&self.fields)
                        .optional(
                            self.min_interval_ms.map(Duration::from_millis),
                            HistoryRule::min_interval,
                        );
                client.put_history_rule(&self.name, rule).await?.into()
            }
            "deleteHistoryRule" => client.delete_history_rule(&self.name).await?.into(),
            "history" => {
                let track = client.history(id, self.start_ms.map(time), self.end_ms.map(time));
                track.await?.into_iter().map(sample).collect()
            }
            "historyFields" => client
                .history(id, None, None)
                .await?
                .into_iter()
                .map(|it| json!(it.fields))
                .collect(),
            "positionAt" => client.position_at(id, time(self.at_ms)).await?.map(sample).into(),
            "trips" | "tripTotals" => {
                let search = self
                    .search(client.trips(self.subjects()))
                    .optional(self.stop_ms.map(Duration::from_millis), HistorySearch::stop)
                    .optional(self.stop_radius, HistorySearch::stop_radius)
                    .optional(self.gap_ms.map(Duration::from_millis), HistorySearch::gap);
                let fences = Some(self.fences.clone()).filter(|it| !it.is_empty());
                match self.time_zone.as_ref() {
                    Some(zone) => search
                        .totals(&self.group_by.join(","), zone)
                        .await?
                        .into_iter()
                        .map(trip_total)
                        .collect(),
                    None => search
                        .optional(fences, HistorySearch::fences)
                        .await?
                        .into_iter()
                        .map(trip)
                        .collect(),
                }
            }
            "visits" | "visitTotals" => {
                let search = match self.area {
                    Some(_) => client.visits(self.subjects(), self.area()),
                    None => client.visits_to_fences(self.subjects(), &self.fences),
                };
                let search =
                    self.search(search).optional(self.exit_buffer, HistorySearch::exit_buffer);
                match self.time_zone.as_ref() {
                    Some(zone) => search
                        .totals(&self.group_by.join(","), zone)
                        .await?
                        .into_iter()
                        .map(visit_total)
                        .collect(),
                    None => search.await?.into_iter().map(visit).collect(),
                }
            }
            "forget" => client.forget(id, Forget::default().rewrite(false)).await?.into(),
            "eraseHistory" => client
                .erase_history(id, self.start_ms.map(time), self.end_ms.map(time))
                .await?
                .into(),
            "list" => {
                let query = self.query(client.list("")).no_history(self.no_history);
                query.await?.into_iter().map(|it| it.id).collect()
            }
            "nearby" => {
                let query = self.position.map_or(client.nearby_object(id), |at| client.nearby(at));
                let query = self.query(query).optional(self.radius, Query::radius);
                let query =
                    query.optional(self.max_age_ms, |it, ms| it.max_age(Duration::from_millis(ms)));
                query.values(self.values).await?.into_iter().map(entry).collect()
            }
            "within" => {
                let query = self.query(client.within(self.area())).values(self.values);
                let query = query.optional(self.max_z, |it, z| it.max_z(z));
                let query =
                    query.optional(self.max_age_ms, |it, ms| it.max_age(Duration::from_millis(ms)));
                query.await?.into_iter().map(entry).collect()
            }
            "intersects" => {
                let query = self.query(client.intersects(self.area())).values(self.values);
                query.await?.into_iter().map(entry).collect()
            }
            "bind" => {
                nomad_client::bind(required(self.r#where.as_deref(), "a filter"), &self.parameters)?
                    .into()
            }
            "countListed" => self.query(client.list("")).count().await?.into(),
            "count" if self.r#where.is_some() => {
                self.query(client.within(self.area())).count().await?.into()
            }
            "count" => client.count(self.area(), &self.prefix).await?.into(),
            other => panic!("{other:?} is not a call"),
        })
    }
}

#[derive(Default)]
struct Driver {
    client: Option<Client>,
    watch: Option<Watch>,
    view: Option<View>,
    views: Vec<View>,
    /// The kind and id of each event of `view`.
    changes: Arc<Mutex<Vec<(EventKind, String)>>>,
    positions: Option<Positions>,
    events: Option<Events>,
    hold: Option<Hold>,
}

impl Driver {
    async fn handle(&mut self, request: &Request) -> Result<Value, Error> {
        if request.op == "connect" {
            *self = Self::default();
            self.client = Some(request.client()?);
            return Ok(Value::Null);
        }
        let client = required(self.client.as_ref(), "a connect before it");
        match request.op.as_str() {
            "watch" => {
                let watch = request.filter(client.watch(request.selector()));
                let watch = watch.optional(request.snapshot, WatchBuilder::snapshot);
                let watch = watch.optional(request.resume.clone(), WatchBuilder::resume);
                self.watch = Some(watch.kinds(request.kinds.clone()).await?);
            }
            "next" => {
                let watch = required(self.watch.as_mut(), "a watch");
                let event = required(watch.next().await, "a watch that has not ended")?;
                return Ok(json!({
                    "kind": event.kind,
                    "id": Some(event.id).filter(|id| !id.is_empty()),
                    "version": event.version,
                    "value": event.value.as_deref().map(String::from_utf8_lossy),
                    "position": event.position.map(position),
                    "distance": event.distance,
                    "cause": event.cause,
                }));
            }
            "view" => {
                self.changes = Arc::default();
                let changes = Arc::clone(&self.changes);
                let view = request.filter(client.view(request.selector()));
                let view = view.on_change(move |it| changes.lock().push((it.kind, it.id.clone())));
                self.view = Some(view.await?);
            }
            "events" => {
                let events =
                    client.events(&request.name).optional(request.page_size, Events::page_size);
                self.events = Some(
                    events.optional(request.lease_ms.map(Duration::from_millis), Events::lease),
                );
            }
            "leaveEvents" => self.events = None,
            "closeEvents" => required(self.events.take(), "events").close().await?,
            "nextEvents" => {
                let (events, mut taken) = (required(self.events.as_mut(), "events"), Vec::new());
                for _ in 0..request.count {
                    let it = events.next().await?;
                    taken.push(json!([it.id, it.kind, it.subject, it.fence, it.time, it.sequence]));
                }
                return Ok(taken.into());
            }
            "nextEventWithFields" => {
                let taken = required(self.events.as_mut(), "events").next_with_fields().await?;
                return Ok(json!({
                    "kind": taken.event.kind,
                    "subject": taken.event.subject,
                    "fence": taken.event.fence,
                    "fields": taken.fields,
                    "fieldsTruncated": taken.fields_truncated,
                }));
            }
            "views" => {
                let view = |_| request.filter(client.view(request.selector())).into_future();
                self.views = try_join_all((0..request.count).map(view)).await?;
            }
            "hold" => {
                self.hold =
                    Some(client.hold(&request.id, Duration::from_millis(request.grace_ms)).await?)
            }
            "release" => required(self.hold.take(), "a hold").release().await?,
            "changes" => return Ok(json!(*self.changes.lock())),
            "bookmark" => return Ok(required(self.watch.as_ref(), "a watch").bookmark().into()),
            "setArea" => required(self.view.as_ref(), "a view").set_area(&request.area()),
            "entries" => {
                let view = required(self.view.as_ref(), "a view");
                let is_current = view.is_current();
                let entries: Value = view.entries()?.into_iter().map(entry).collect();
                return Ok(json!({ "isCurrent": is_current, "entries": entries }));
            }
            "send" | "flush" => {
                let positions = match &mut self.positions {
                    Some(positions) => positions,
                    none => none.insert(client.positions().await?.upsert(request.upsert)),
                };
                if request.op == "flush" {
                    let refused = positions.flush().await?.into_iter();
                    return Ok(refused.map(|it| json!({ "id": it.id, "code": it.code, "position": it.position().map(position) })).collect());
                }
                let position = required(request.position, "a position");
                let id = &request.id;
                match (request.recorded_at(), request.detail.clone()) {
                    (None, None) => positions.send(id, position)?,
                    (None, Some(detail)) => positions.send_with_detail(id, position, detail)?,
                    (Some(time), None) => positions.send_recorded(id, position, time)?,
                    (Some(time), Some(detail)) => {
                        positions.send_recorded_with_detail(id, position, time, detail)?
                    }
                }
            }
            "parallel" => {
                let results = join_all(request.requests.iter().map(|it| it.call(client))).await;
                return Ok(results.into_iter().map(response).collect());
            }
            _ => return request.call(client).await,
        }
        Ok(Value::Null)
    }
}

fn position(Position { x, y, z }: Position) -> Value {
    [x, y].into_iter().chain(z).collect()
}

fn unix_ms(time: SystemTime) -> u128 {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis()
}

fn object(object: Object) -> Value {
    json!({
        "id": object.id,
        "version": object.version,
        "value": String::from_utf8_lossy(&object.value),
        "position": object.position.map(position),
        "positionTime": object.position_time.map(unix_ms),
        "positionLive": object.position_live.then_some(true),
        "detail": object.detail.as_deref().map(String::from_utf8_lossy),
        "contentType": object.content_type,
        "expiresAt": object.expires_at,
    })
}

fn entry(entry: Entry) -> Value {
    json!({
        "id": entry.id,
        "version": entry.version,
        "value": entry.value.as_deref().map(String::from_utf8_lossy),
        "position": entry.position.map(position),
        "positionTime": entry.position_time.map(unix_ms),
        "positionLive": entry.position_live.then_some(true),
        "detail": entry.detail.as_deref().map(String::from_utf8_lossy),
        "distance": entry.distance,
    "sortKey": entry.sort_key,
    })
}

fn trip(trip: Trip) -> Value {
    json!({
        "id": trip.id,
        "kind": trip.kind,
        "start": unix_ms(trip.start),
        "end": unix_ms(trip.end),
        "first": position(trip.first),
        "last": position(trip.last),
        "distance": trip.distance,
        "maxSpeed": trip.max_speed,
        "straightDistance": trip.straight_distance,
        "cutAtStart": trip.cut_at_start,
        "cutAtEnd": trip.cut_at_end,
        "fields": field_summaries(trip.fields),
        "fences": trip.fences,
    })
}

fn visit(visit: Visit) -> Value {
    json!({
        "id": visit.id,
        "fence": visit.fence,
        "start": unix_ms(visit.start),
        "end": unix_ms(visit.end),
        "cutAtStart": visit.cut_at_start,
        "cutAtEnd": visit.cut_at_end,
        "distance": visit.distance,
    })
}

fn field_summaries(
    fields: std::collections::BTreeMap<String, nomad_client::FieldSummary>,
) -> Value {
    let summary = |it: nomad_client::FieldSummary| {
        json!([
            it.first,
            it.last,
            it.true_time.as_millis(),
            it.false_time.as_millis(),
            it.stop_true_time.as_millis()
        ])
    };
    fields.into_iter().map(|(name, it)| (name, summary(it))).collect()
}

fn trip_total(total: nomad_client::TripTotal) -> Value {
    json!({
        "id": total.id,
        "period": total.period,
        "objects": total.objects,
        "distance": total.distance,
        "stops": total.stops,
        "tripMs": total.trip_time.as_millis(),
        "fields": field_summaries(total.fields),
    })
}

fn visit_total(total: nomad_client::VisitTotal) -> Value {
    json!({
        "fence": total.fence,
        "objects": total.objects,
        "distance": total.distance,
        "durationMs": total.duration.as_millis(),
    })
}

fn result(result: OperationResult) -> Value {
    json!({ "version": result.version, "number": result.number, "object": result.object.map(object), "ignored": result.ignored })
}

fn error(error: &Error) -> Value {
    let (variant, detail) = (format!("{error:?}"), error.detail());
    json!({
        "kind": variant.split('(').next(),
        "message": error.to_string(),
        "code": detail.code,
        "operation": detail.operation,
        "position": detail.position().map(position),
    })
}

fn response(result: Result<Value, Error>) -> Value {
    result.map_or_else(|it| json!({ "error": error(&it) }), |it| json!({ "ok": it }))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> std::io::Result<()> {
    let (mut lines, mut driver) = (BufReader::new(stdin()).lines(), Driver::default());
    while let Some(line) = lines.next_line().await? {
        println!("{}", response(driver.handle(&serde_json::from_str(&line)?).await));
    }
    Ok(())
}
