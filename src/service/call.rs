//! One request in flight: its trace, deadline and operations. REST, gRPC and embedding programs all
//! use it.

use std::{
    net::SocketAddr,
    sync::{Arc, LazyLock},
    time::Duration,
};

use nomad_actors::messages::{
    ledger::LedgerMsg, membership::MembershipMsg, repair_sweeper::RepairSweeperMsg,
};
use nomad_core::{
    access::{Access, Verb},
    group::{
        RetrievalMode, SettingChange, Settings,
        control::{ControlError, ControlRequest},
    },
    home::GroupName,
    ledger::{ENTRIES_MAX, LedgerPage},
    model::{
        change::WriteRefusal,
        object::{Object, ObjectId},
        time::{MonotonicUs, UnixMs},
        trace::{IdempotencyKey, Resend, SpanId, TraceContext, TraceId},
    },
    order::Dependency,
    read::listing::{ListingPage, ListingQuery},
    register::error,
};
use nomad_runtime::{Outcome, RequestContext, trace_recorder::TraceRecord};

use super::{DurabilityGuarantee, DurabilityScope, NodeService, Provenance, ServiceError, Source};

/// The time to wait for an object's current position from its home, if a published copy is
/// available.
const HOME_TIMEOUT: Duration = Duration::from_secs(1);

/// An object that was read, its provenance, and the durability scope of the read.
pub(super) type Fetch = ((Option<Object>, Option<Provenance>), DurabilityScope);

/// The interface through which a request arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Frontend {
    /// The REST listener.
    Rest,
    /// A gRPC listener.
    Grpc,
    /// A program that embeds the node.
    Embedded,
}

/// The trace names of senders that are not actors. Shared, because every request's records hold
/// them.
static NAMES: LazyLock<[Arc<str>; 4]> =
    LazyLock::new(|| ["client".into(), "rest".into(), "grpc".into(), "embedded".into()]);

impl Frontend {
    /// Returns the name used in traces and metrics.
    pub fn as_str(self) -> &'static str {
        self.name()
    }

    pub(crate) fn name(self) -> &'static Arc<str> {
        let [_, rest, grpc, embedded] = &*NAMES;
        match self {
            Self::Rest => rest,
            Self::Grpc => grpc,
            Self::Embedded => embedded,
        }
    }
}

/// A request in flight. It is recorded exactly once: when it is [ended](Self::end), or when it is
/// dropped because its client has gone.
pub struct ServiceCall {
    pub(super) service: Arc<NodeService>,
    pub(super) from: &'static Arc<str>,
    kind: &'static str,
    pub(super) cx: RequestContext,
    parent: SpanId,
    start: MonotonicUs,
    timeout: Duration,
    object: Option<ObjectId>,
    /// The durability scope of the response, as far as it is known.
    pub(super) scope: DurabilityScope,
    /// The provenance of the response, if there are several groups.
    pub(super) provenance: Option<Provenance>,
    /// The number of replicas of the written object; for a batch, the lowest.
    pub(super) replicas: Option<u32>,
    /// The caller's grants; `None` if it may do everything.
    pub(super) access: Option<Arc<Access>>,
    /// Whether listings leave out the segments of history, even if the caller may read them.
    pub(super) omits_history: bool,
    pub(super) allows_long_sides: bool,
    is_ended: bool,
    /// The exported root span of the request, which ends with the call.
    _span: tracing::Span,
}

impl ServiceCall {
    /// Begins a request, in `incoming_trace` or a new trace. Its deadline is `timeout` from now,
    /// capped at `limits.requestTimeout`.
    pub fn begin(
        service: &Arc<NodeService>,
        frontend: Frontend,
        kind: &'static str,
        incoming_trace: Option<TraceContext>,
        timeout: Option<Duration>,
    ) -> Self {
        let system = &service.system;
        let trace = incoming_trace.unwrap_or_else(|| system.recorder.new_trace());
        let trace = TraceContext { is_client_request: true, ..trace };
        let start = system.clock.monotonic();
        let longest = service.limits.request_timeout;
        let timeout = timeout.map_or(longest, |timeout| timeout.min(longest));
        let own = system.recorder.new_span();
        let span = tracing::info_span!(
            target: "nomad::message",
            "request",
            actor = frontend.as_str(),
            kind,
            request = %trace.trace,
        );
        Self {
            service: Arc::clone(service),
            from: frontend.name(),
            kind,
            cx: RequestContext {
                trace: trace.child(own),
                deadline: Some(start.plus_us(timeout.as_micros() as u64)),
            },
            parent: trace.span,
            start,
            timeout,
            object: None,
            scope: DurabilityScope::Local,
            provenance: None,
            replicas: None,
            access: None,
            omits_history: false,
            allows_long_sides: false,
            is_ended: false,
            _span: nomad_telemetry::attach_to_trace(span, trace, own),
        }
    }

    /// Restarts the deadline, once the whole request has been received.
    pub fn restart_deadline(&mut self) {
        let now = self.service.system.clock.monotonic();
        self.cx.deadline = Some(now.plus_us(self.timeout.as_micros() as u64));
    }

    /// Returns the request id, which is also the trace id.
    pub fn request_id(&self) -> TraceId {
        self.cx.trace.trace
    }

    pub fn kind(&self) -> &'static str {
        self.kind
    }

    /// Returns the durability of the response. Its scope is a quorum if one agreed on the result (a
    /// write, a value read, or a refusal), and otherwise this node.
    pub fn durability(&self) -> DurabilityGuarantee {
        self.service.durability(self.scope)
    }

    /// Returns the provenance of the response. `None` in a standalone group, or if it is unknown.
    pub fn provenance(&self) -> Option<&Provenance> {
        self.provenance.as_ref()
    }

    /// Returns how many replicas the written object has, or will have once a fast write is
    /// replicated; for a batch, the lowest number. `None` if nothing was written.
    pub fn replicas(&self) -> Option<u32> {
        self.replicas
    }

    pub fn has_idempotency_key(&self) -> bool {
        self.cx.trace.idempotency_key.is_some()
    }

    /// Adds the request's kind and contents to its idempotency key, so that reuse of the key by a
    /// different request is detected.
    pub fn set_fingerprint(&mut self, parts: &[&[u8]]) {
        if let Some(key) = &mut self.cx.trace.idempotency_key {
            let parts = [&[self.kind.as_bytes()], parts].concat();
            key.digest = IdempotencyKey::new(self.cx.trace.trace, &parts).digest;
        }
    }

    /// Marks a request that has just begun as a resend. Its first attempt was sent `age` ago, after
    /// the request `previous` had succeeded.
    pub fn set_resend(&mut self, age: Duration, previous: Option<TraceId>) {
        let clock = &self.service.system.clock;
        if let Some(key) = &mut self.cx.trace.idempotency_key {
            let age_ms = (age.as_millis() as u64).saturating_add(2 * clock.skew().max_ms);
            key.resend = Some(Resend {
                not_before: UnixMs(clock.wall().0.saturating_sub(age_ms)),
                previous: previous.map(|id| IdempotencyKey::new(id, &[]).id_hash()),
            });
        }
    }

    /// Sets the object that the request's trace record names.
    pub fn set_object(&mut self, id: &ObjectId) {
        self.object = Some(id.clone());
    }

    /// Returns the earliest time that an object's history retains; `None` if no rule records the object.
    pub fn history_horizon(&self, id: &ObjectId) -> Option<UnixMs> {
        let catalog = self.service.writes.catalog.read()?;
        Some(
            catalog
                .history_of(id)?
                .spec
                .history
                .as_ref()?
                .horizon(self.service.system.clock.wall()),
        )
    }

    /// Reads an object in `mode`, or by default in the node's mode. Its position may be a live one.
    pub async fn get(
        &mut self,
        id: &ObjectId,
        mode: Option<RetrievalMode>,
    ) -> Result<Option<Object>, ServiceError> {
        self.begin_read(id)?;
        let found = self.fetch_current(id, mode).await?;
        self.end_read(id, found).await
    }

    /// Reads an object from a quorum, with its committed position.
    pub(super) async fn get_committed(
        &mut self,
        id: &ObjectId,
    ) -> Result<Option<Object>, ServiceError> {
        self.begin_read(id)?;
        let found = self.fetch(id, Some(RetrievalMode::Safe)).await?;
        self.end_read(id, found).await
    }

    /// Reads an object that the caller may write. The object must not reach the caller.
    pub async fn read_device(
        &self,
        id: &ObjectId,
        mode: RetrievalMode,
    ) -> Result<Option<Object>, ServiceError> {
        self.check(Verb::Write, id)?;
        let ((object, _), _) = self.fetch(id, Some(mode)).await?;
        Ok(object)
    }

    /// Lets this call write shapes whose long sides have no stated direction, as stored ones may have.
    pub fn allow_long_sides(&mut self) {
        self.allows_long_sides = true;
    }

    fn begin_read(&mut self, id: &ObjectId) -> Result<(), ServiceError> {
        self.set_object(id);
        (self.scope, self.provenance) = (DurabilityScope::Local, None);
        self.check(Verb::Read, id)
    }

    /// Removes what the caller may not know, and records the rest for the response.
    async fn end_read(
        &mut self,
        id: &ObjectId,
        ((mut object, provenance), scope): Fetch,
    ) -> Result<Option<Object>, ServiceError> {
        self.hide_position(&mut object).await?;
        (self.scope, self.provenance) = (scope, provenance);
        self.hide_home(id);
        Ok(object)
    }

    /// Returns the mode of a query by position, and of the reads that belong to it.
    pub fn query_mode(&self, requested: Option<RetrievalMode>) -> RetrievalMode {
        requested.unwrap_or(self.service.limits.query_mode)
    }

    /// Returns whether an object exists; `None` if that is unknown. The response's durability and
    /// provenance are unaffected.
    pub async fn exists(&self, id: &ObjectId, mode: Option<RetrievalMode>) -> Option<bool> {
        self.check(Verb::Read, id).ok()?;
        let ((object, _), _) = self.fetch(id, mode).await.ok()?;
        Some(object.is_some())
    }

    /// Reads an object for its current position; the caller may lack the right to its value. A published copy has the position as of its
    /// publication, so in that case the home is asked too, with a short timeout.
    pub async fn get_with_position(
        &mut self,
        id: &ObjectId,
        mode: Option<RetrievalMode>,
    ) -> Result<Option<Object>, ServiceError> {
        let begun = self.begin_read(id);
        begun.or_else(|_| self.authorize(|access| access.check_position(id)))?;
        let (found, scope) = self.fetch_current(id, mode).await?;
        let found = self.with_current_position(id, found).await?;
        self.end_read(id, (found, scope)).await
    }

    /// Replaces a published copy with the home's object, if that responds in time.
    pub(super) async fn with_current_position(
        &self,
        id: &ObjectId,
        found: (Option<Object>, Option<Provenance>),
    ) -> Result<(Option<Object>, Option<Provenance>), ServiceError> {
        if found.1.as_ref().is_none_or(|provenance| provenance.source != Source::Overlay) {
            return Ok(found);
        }
        let asked = self.read(id, RetrievalMode::Safe);
        let Ok(Ok((Some(object), provenance))) = tokio::time::timeout(HOME_TIMEOUT, asked).await
        else {
            return Ok(found);
        };
        Ok((Some(self.service.reads.homes.location_cache.with_own_move(object)), provenance))
    }

    /// Like [`fetch`](Self::fetch), but a safe read has the newest live position too.
    pub(super) async fn fetch_current(
        &self,
        id: &ObjectId,
        mode: Option<RetrievalMode>,
    ) -> Result<Fetch, ServiceError> {
        let ((mut object, provenance), scope) = self.fetch(id, mode).await?;
        if let Some(object) = object.as_mut().filter(|_| scope == DurabilityScope::Quorum) {
            self.service.reads.add_live_position(self.cx, object, provenance.as_ref()).await;
        }
        Ok(((object, provenance), scope))
    }

    /// Reads an object. A safe read has its committed position.
    pub(super) async fn fetch(
        &self,
        id: &ObjectId,
        requested: Option<RetrievalMode>,
    ) -> Result<Fetch, ServiceError> {
        let service = &self.service;
        service.await_group(self.cx).await?;
        let mode = requested.unwrap_or_else(|| service.view.load().settings.retrieval_mode);
        // A client that names no mode expects to read its own fast write.
        if requested.is_none()
            && mode == RetrievalMode::Safe
            && service.writes.store.outbox_entry(id).is_ok_and(|queued| queued.is_some())
        {
            let flush =
                service.writes.earlier.replicate(self.from, self.cx, id, Dependency::Required);
            Box::pin(flush).await.map_err(|it| service.with_outage(ServiceError::Outbox(it)))?;
        }
        let start = service.system.clock.monotonic();
        let read = service.in_any_group(self.cx, || self.read(id, mode)).await;
        service.latencies.on_read(mode, service.system.clock.monotonic().since(start));
        let is_quorum = mode == RetrievalMode::Safe;
        Ok((read?, if is_quorum { DurabilityScope::Quorum } else { DurabilityScope::Local }))
    }

    pub(super) async fn read(
        &self,
        id: &ObjectId,
        mode: RetrievalMode,
    ) -> Result<(Option<Object>, Option<Provenance>), ServiceError> {
        self.service.reads.get(self.from, self.cx, id, mode).await
    }

    /// Returns the group in which this node last found an object, as a hint for clients. `None` in a
    /// standalone group, or if the caller may not know.
    pub fn likely_home(&self, id: &ObjectId) -> Option<GroupName> {
        let view = self.service.view.load();
        let own = view.group().filter(|_| view.is_federated() && self.may_locate(id))?;
        let cached = self.service.writes.homes.location_cache.home(id);
        Some(cached.unwrap_or_else(|| own.name.as_str().into()))
    }

    /// Returns the number of replicas in an object's home. A fast write does not wait for its home,
    /// so the last known one counts, or else the node's own group.
    pub(super) fn count_replicas(&self, id: &ObjectId, provenance: Option<&Provenance>) -> u32 {
        let view = self.service.view.load();
        let cache = &self.service.writes.homes.location_cache;
        let home = provenance.and_then(|known| known.home.clone().or_else(|| cache.home(id)));
        let remote = home.filter(|home| view.group().is_none_or(|own| *own.name != **home));
        let Some(remote) = remote else {
            let members = view.group().map_or(1, |own| own.count());
            return members.min(view.settings().replication_factor);
        };
        let network = self.service.map.network();
        let info = network.table.as_ref().and_then(|table| table.entry(&remote)?.info.as_ref());
        // A group that this node's table does not describe yet has at least one.
        info.map_or(1, |info| info.member_count.min(info.replication_factor))
    }

    /// Registers a write's idempotency key, if it has one. Refuses a key that another request has
    /// used.
    pub(super) fn register_idempotency_key(&self, cx: RequestContext) -> Result<(), WriteRefusal> {
        let Some(key) = cx.trace.idempotency_key else { return Ok(()) };
        self.service.writes.idempotency.register(key, self.service.system.clock.wall())
    }

    /// Lists at most `limit` objects of the node's group, including hidden ones.
    pub(super) async fn list_all(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<ListingPage, ServiceError> {
        let limit = limit.min(self.service.limits.page_size);
        self.service.await_group(self.cx).await?;
        let (prefix, after) = (prefix.to_owned(), after.map(str::to_owned));
        let query = ListingQuery { prefix, after, limit };
        self.service.reads.list(self.from, self.cx, query).await
    }

    /// Changes a group setting. Returns the settings with the change applied, which the local view
    /// may not show yet.
    ///
    /// # Errors
    /// Fails if the value is out of range or the group rejects it.
    pub async fn set(&mut self, change: SettingChange) -> Result<Settings, ServiceError> {
        let make = |reply| MembershipMsg::Set { change, reply };
        let asked = self.service.membership.ask(self.from, self.cx, make).await;
        asked.map_err(ServiceError::of_change)?.map_err(|it| self.service.with_outage(it))?;
        let mut settings = self.service.view.load().settings();
        settings.set(change)?;
        Ok(settings)
    }

    /// Sends a control request to the `membership` actor. The inner error is a refusal that changed
    /// nothing.
    pub async fn control(
        &mut self,
        request: ControlRequest,
    ) -> Result<Result<bool, ControlError>, ServiceError> {
        match request {
            ControlRequest::Leave => self.leave(request).await,
            ControlRequest::PeerLeaves { ref name } if self.is_own_name(name) => {
                self.leave(request).await
            }
            request => self.ask_membership(request).await,
        }
    }

    pub(super) async fn ask_membership(
        &self,
        request: ControlRequest,
    ) -> Result<Result<bool, ControlError>, ServiceError> {
        let make = |reply| MembershipMsg::Control { request, reply };
        self.service.membership.ask(self.from, self.cx, make).await.map_err(ServiceError::of_change)
    }

    /// Returns a page of the ledger, starting after the id `after`. It lists at most `limit`
    /// replicas, unless a single object has more.
    pub async fn ledger(
        &mut self,
        after: Option<&str>,
        limit: usize,
    ) -> Result<LedgerPage, ServiceError> {
        // Every cursor that a node issues is an id.
        let mut after = after.and_then(|after| ObjectId::parse(after).ok());
        let Some(access) = self.listing_restriction() else {
            return self.whole_ledger(after, limit).await;
        };
        access.check_any(Verb::Read)?;
        let _turn = self.begin_scan().await?;
        let (mut readable, mut left) = (LedgerPage::default(), limit);
        loop {
            let page = self.whole_ledger(after, ENTRIES_MAX).await?;
            readable.missing.extend(page.missing);
            for item in page.items {
                if !self.may_read(&item.id)? {
                    continue;
                }
                if let Some(last) = readable.items.last().filter(|_| item.replicas.len() > left) {
                    readable.next = Some(last.id.clone());
                    return Ok(readable);
                }
                left = left.saturating_sub(item.replicas.len());
                readable.items.push(item);
            }
            after = page.next;
            if after.is_none() {
                return Ok(readable);
            }
        }
    }

    async fn whole_ledger(
        &self,
        after: Option<ObjectId>,
        limit: usize,
    ) -> Result<LedgerPage, ServiceError> {
        let (mut whole, mut left) = (LedgerPage::default(), limit);
        whole.next = after;
        loop {
            let (after, limit) = (whole.next.take(), left.min(ENTRIES_MAX));
            let make = |reply| LedgerMsg::List { after, limit, reply };
            let page = self.service.ledger.ask(self.from, self.cx, make).await??;
            let replicas: usize = page.items.iter().map(|listed| listed.replicas.len()).sum();
            if replicas > left && !whole.items.is_empty() {
                whole.next = whole.items.last().map(|last| last.id.clone());
                return Ok(whole);
            }
            left = left.saturating_sub(replicas);
            whole.missing.extend(page.missing);
            whole.items.extend(page.items);
            whole.next = page.next;
            if whole.next.is_none() || left == 0 {
                return Ok(whole);
            }
        }
    }

    /// Checks that a member holds an object. Returns `false`, since the ledger already shows it.
    ///
    /// # Errors
    /// Fails if the member does not hold the object, or on a timeout.
    pub async fn add_reference(&mut self, id: &ObjectId, peer: &str) -> Result<bool, ServiceError> {
        self.set_object(id);
        let (id, peer) = (id.clone(), peer.to_owned());
        let make = |reply| LedgerMsg::AddReference { id, peer, reply };
        Ok(self.service.ledger.ask(self.from, self.cx, make).await??)
    }

    /// Takes an unreachable member out of this node's ledger. Returns `false` if it was not in it.
    ///
    /// # Errors
    /// Fails if the peer is alive.
    pub async fn forget(&mut self, peer: &str) -> Result<bool, ServiceError> {
        let peer = peer.to_owned();
        let make = |reply| LedgerMsg::Forget { peer, reply };
        Ok(self.service.ledger.ask(self.from, self.cx, make).await??)
    }

    /// Repairs objects now. Returns `false` if one of them is unknown to all replicas.
    pub async fn repair(&mut self, ids: Vec<ObjectId>) -> Result<bool, ServiceError> {
        error::ensure_serving(&self.service.view.load())?;
        let make = |reply| RepairSweeperMsg::Repair { ids, reply };
        Ok(self.service.sweeper.ask(self.from, self.cx, make).await??)
    }

    /// Starts anti-entropy with all reachable members now, and returns their number.
    pub async fn sweep(&self) -> Result<u64, ServiceError> {
        error::ensure_serving(&self.service.view.load())?;
        let make = |reply| RepairSweeperMsg::Sweep { reply };
        Ok(self.service.sweeper.ask(self.from, self.cx, make).await?)
    }

    /// Returns whether a node serves at `address`. Fails if the deadline passes first.
    pub async fn probe(&self, address: SocketAddr) -> Result<bool, ServiceError> {
        let late = ServiceError::Silent(address);
        let now = self.service.system.clock.monotonic();
        let left_us = self.cx.deadline.map_or(u64::MAX, |deadline| deadline.since(now));
        if left_us == 0 {
            return Err(late);
        }
        let probe = self.service.probe.serves(address);
        tokio::time::timeout(Duration::from_micros(left_us), probe).await.map_err(|_| late)
    }

    /// Ends the request and records its outcome. Returns its duration in microseconds, or `None` if
    /// it had already ended.
    pub fn end(&mut self, outcome: Outcome) -> Option<u64> {
        if std::mem::replace(&mut self.is_ended, true) {
            return None;
        }
        let object = self.object.take();
        let system = &self.service.system;
        let [client, ..] = &*NAMES;
        let run_us = system.clock.monotonic().since(self.start);
        system.recorder.add(TraceRecord {
            seq: 0,
            trace: self.cx.trace.trace,
            from_client: true,
            span: self.cx.trace.span,
            parent: self.parent,
            from: Arc::clone(client),
            to: Arc::clone(self.from),
            kind: self.kind,
            object,
            at: self.start,
            wait_us: 0,
            run_us,
            batch_len: 0,
            outcome,
            detail: None,
        });
        Some(run_us)
    }

    /// The outcome of a request whose client has gone.
    pub const ABANDONED: Outcome = Outcome::Dropped("the client went away");
}

impl Drop for ServiceCall {
    fn drop(&mut self) {
        self.end(Self::ABANDONED);
    }
}
