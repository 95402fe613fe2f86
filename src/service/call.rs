//! One request in hand: begun, asked of whoever can do it, ended once. The same for REST, gRPC and programs that embed a node.

use std::{
    net::SocketAddr,
    sync::{Arc, LazyLock},
    time::Duration,
};

use super::{
    DurabilityGuarantee, DurabilityScope, NodeService, Provenance, ServiceError, Source,
    writes::WriteOutcome,
};
use nomad_actors::{
    ledger::LedgerMsg, membership::MembershipMsg, repair_sweeper::RepairSweeperMsg,
};
use nomad_core::{
    group::{
        RetrievalMode, SettingChange, Settings, StorageMode,
        control::{ControlError, ControlRequest},
    },
    ledger::{ENTRIES_MAX, LedgerPage},
    model::{
        change::{Change, WriteRefusal, Written},
        object::{Object, ObjectId, Tier},
        time::MonotonicUs,
        trace::{IdempotencyKey, SpanId, TraceContext, TraceId},
    },
    read::listing::{ListingPage, ListingQuery},
    register::error,
};
use nomad_runtime::{Outcome, RequestContext, trace_recorder::TraceRecord};

/// Behind the names of all that a group keeps for itself, and before those of objects.
const HIDDEN_END: &str = "\u{1f}";

/// How long the home of an object is asked where that stands, if a published copy is at hand.
const HOME_TIMEOUT: Duration = Duration::from_secs(1);

/// Where a request comes in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Frontend {
    /// The REST listener.
    Rest,
    /// A gRPC listener.
    Grpc,
    /// A program that embeds the node.
    Embedded,
}

/// The names of those who send without being actors: shared, because every request's records carry them.
static NAMES: LazyLock<[Arc<str>; 4]> =
    LazyLock::new(|| ["client".into(), "rest".into(), "grpc".into(), "embedded".into()]);

impl Frontend {
    /// Returns its name, as traces and figures show it.
    pub fn as_str(self) -> &'static str {
        self.name()
    }

    fn name(self) -> &'static Arc<str> {
        let [_, rest, grpc, embedded] = &*NAMES;
        match self {
            Self::Rest => rest,
            Self::Grpc => grpc,
            Self::Embedded => embedded,
        }
    }
}

/// A request in hand. Recorded once: when it is [ended](Self::end), or when it is dropped because its client has gone.
pub struct ServiceCall {
    pub(super) service: Arc<NodeService>,
    pub(super) from: &'static Arc<str>,
    kind: &'static str,
    pub(super) cx: RequestContext,
    parent: SpanId,
    start: MonotonicUs,
    object: Option<ObjectId>,
    /// Whose disks have what its answer tells, as far as that is known.
    pub(super) scope: DurabilityScope,
    /// Where its answer comes from, if there are several groups.
    pub(super) provenance: Option<Provenance>,
    is_ended: bool,
    /// What is exported of the request at its entrance; ends with it.
    _span: tracing::Span,
}

impl ServiceCall {
    /// Begins a request of a kind. It belongs to the trace that it brings, or to a new one; its deadline is `timeout` from now,
    /// at most `limits.requestTimeout`.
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
            object: None,
            scope: DurabilityScope::Local,
            provenance: None,
            is_ended: false,
            _span: nomad_telemetry::attach_to_trace(span, trace, own),
        }
    }

    /// Says that all of the request is in: the time for the work starts here.
    pub fn restart_deadline(&mut self) {
        let now = self.service.system.clock.monotonic();
        self.cx.deadline =
            Some(now.plus_us(self.service.limits.request_timeout.as_micros() as u64));
    }

    /// Returns the name of the request.
    pub fn request_id(&self) -> TraceId {
        self.cx.trace.trace
    }

    /// Returns the kind of the request.
    pub fn kind(&self) -> &'static str {
        self.kind
    }

    /// Says how durable what the request has brought is: on a quorum's disks what a quorum has agreed on, be it a write, a value
    /// that was read, or why nothing was written; else on this node's.
    pub fn durability(&self) -> DurabilityGuarantee {
        self.service.durability(self.scope)
    }

    /// Says where what the request has brought comes from. `None` = there is one group alone, or nothing was found out.
    pub fn provenance(&self) -> Option<&Provenance> {
        self.provenance.as_ref()
    }

    /// Tells whether the client has given the request a name.
    pub fn has_idempotency_key(&self) -> bool {
        self.cx.trace.idempotency_key.is_some()
    }

    /// Says what the request asks for, beside its kind: so another one under its name is found out.
    pub fn set_fingerprint(&mut self, parts: &[&[u8]]) {
        if let Some(name) = &mut self.cx.trace.idempotency_key {
            let parts = [&[self.kind.as_bytes()], parts].concat();
            *name = IdempotencyKey::new(self.cx.trace.trace, &parts);
        }
    }

    /// Says which object the request is about, for its record.
    pub fn set_object(&mut self, id: &ObjectId) {
        self.object = Some(id.clone());
    }

    /// Reads an object, in the node's mode unless the request names one; in the overlay tier always the nearest copy.
    ///
    /// # Errors
    /// When no reader answers in time or the store cannot read.
    pub async fn get(
        &mut self,
        tier: Tier,
        id: &ObjectId,
        mode: Option<RetrievalMode>,
    ) -> Result<Option<Object>, ServiceError> {
        self.set_object(id);
        (self.scope, self.provenance) = (DurabilityScope::Local, None);
        let ((object, provenance), scope) = self.fetch(tier, id, mode).await?;
        (self.scope, self.provenance) = (scope, provenance);
        Ok(object)
    }

    /// Reads an object to see where it stands. What its home has published has the position of that time: so the home itself is asked, if it
    /// answers soon.
    ///
    /// # Errors
    /// As [`get`](Self::get).
    pub async fn get_with_position(
        &mut self,
        id: &ObjectId,
        mode: Option<RetrievalMode>,
    ) -> Result<Option<Object>, ServiceError> {
        let found = self.get(Tier::Group, id, mode).await?;
        if self.provenance.as_ref().is_none_or(|provenance| provenance.source != Source::Overlay) {
            return Ok(found);
        }
        let asked = self.read(id, RetrievalMode::Safe);
        let Ok(Ok((Some(object), provenance))) = tokio::time::timeout(HOME_TIMEOUT, asked).await
        else {
            return Ok(found);
        };
        self.provenance = provenance;
        Ok(Some(self.service.reads.with_local_position(object)?))
    }

    /// Reads an object, and says where it comes from and whose disks have what that tells.
    pub(super) async fn fetch(
        &self,
        tier: Tier,
        id: &ObjectId,
        mode: Option<RetrievalMode>,
    ) -> Result<((Option<Object>, Option<Provenance>), DurabilityScope), ServiceError> {
        let service = &self.service;
        let mode = {
            let view = service.view.load();
            error::ensure_serving(&view)?;
            match tier {
                Tier::Group => mode.unwrap_or(view.settings.retrieval_mode),
                Tier::Overlay => RetrievalMode::Fast,
            }
        };
        let start = service.system.clock.monotonic();
        let read = self.read(id, mode).await;
        service.latencies.on_read(mode, service.system.clock.monotonic().since(start));
        let is_quorum = mode == RetrievalMode::Safe;
        Ok((read?, if is_quorum { DurabilityScope::Quorum } else { DurabilityScope::Local }))
    }

    pub(super) async fn read(
        &self,
        id: &ObjectId,
        mode: RetrievalMode,
    ) -> Result<(Option<Object>, Option<Provenance>), ServiceError> {
        self.service.reads.get(self.from, self.cx, Tier::Group, id, mode).await
    }

    /// Writes, in the node's mode unless the request names one; in the overlay tier always in mode fast. The outer error is a failure, the inner one a refusal that
    /// left everything as it was.
    ///
    /// # Errors
    /// When the change may not be made at all, or the store cannot make it.
    pub async fn write(
        &mut self,
        tier: Tier,
        id: &ObjectId,
        change: Change,
        mode: Option<StorageMode>,
    ) -> Result<Result<Written, WriteRefusal>, ServiceError> {
        self.set_object(id);
        (self.scope, self.provenance) = (DurabilityScope::Local, None);
        let ((written, provenance), scope) = self.change(self.cx, tier, id, change, mode).await?;
        (self.scope, self.provenance) = (scope, provenance);
        Ok(written)
    }

    /// Writes, and says where and whose disks have what that tells.
    pub(super) async fn change(
        &self,
        cx: RequestContext,
        tier: Tier,
        id: &ObjectId,
        change: Change,
        mode: Option<StorageMode>,
    ) -> Result<(WriteOutcome, DurabilityScope), ServiceError> {
        let service = &self.service;
        let mode = {
            let view = service.view.load();
            error::ensure_serving(&view)?;
            if let Some(spot) = change.spot() {
                spot.check()?;
                view.world.position(spot.at.x, spot.at.y)?;
            }
            match tier {
                Tier::Group => mode.unwrap_or(view.settings.storage_mode),
                Tier::Overlay => StorageMode::Fast,
            }
        };
        let system = &service.system;
        if let Change::Write { content, .. } = &change {
            id.check_new()?;
            content.check(system.clock.wall(), service.limits.object_bytes_max)?;
            if let (Some(_), Some(trouble)) = (content.expires_at, system.clock.fault()) {
                return Err(ServiceError::Clock(trouble));
            }
        }
        if let Err(refusal) = self.register_idempotency_key(cx) {
            return Ok(((Err(refusal), None), DurabilityScope::Local));
        }
        let start = system.clock.monotonic();
        let written = service.writes.write(self.from, cx, id, change, mode).await;
        service.latencies.on_write(mode, system.clock.monotonic().since(start));
        let is_quorum = mode == StorageMode::Safe;
        Ok((written?, if is_quorum { DurabilityScope::Quorum } else { DurabilityScope::Local }))
    }

    /// Notes that a write has come under the name that its client gave it.
    pub(super) fn register_idempotency_key(&self, cx: RequestContext) -> Result<(), WriteRefusal> {
        let Some(name) = cx.trace.idempotency_key else { return Ok(()) };
        self.service.writes.idempotency.register(name, self.service.system.clock.wall())
    }

    /// Lists objects, at most `limit`, which the node caps at `limits.pageSize`.
    ///
    /// # Errors
    /// When no reader answers in time, too few members of the group do, or the store cannot read.
    pub async fn list(
        &mut self,
        tier: Tier,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<ListingPage, ServiceError> {
        // What a group keeps for itself comes before all else.
        let after = after.unwrap_or_default().max(HIDDEN_END);
        self.list_all(tier, prefix, Some(after), limit).await
    }

    /// The same with what a group keeps for itself.
    pub(super) async fn list_all(
        &self,
        tier: Tier,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<ListingPage, ServiceError> {
        let limit = limit.min(self.service.limits.page_size);
        error::ensure_serving(&self.service.view.load())?;
        let (prefix, after) = (prefix.to_owned(), after.map(str::to_owned));
        let query = ListingQuery { prefix, after, limit };
        self.service.reads.list(self.from, self.cx, tier, query).await
    }

    /// Changes a setting and returns the settings with that change, which may take a moment to come back from the group.
    ///
    /// # Errors
    /// When the value is out of range, or the group does not take it.
    pub async fn set(&mut self, change: SettingChange) -> Result<Settings, ServiceError> {
        let make = |reply| MembershipMsg::Set { change, reply };
        self.service.membership.ask(self.from, self.cx, make).await??;
        let mut settings = self.service.view.load().settings();
        settings.set(change)?;
        Ok(settings)
    }

    /// Asks whoever decides about members. The inner error is a refusal that left everything as it was.
    ///
    /// # Errors
    /// When there is no answer in time.
    pub async fn control(
        &mut self,
        request: ControlRequest,
    ) -> Result<Result<bool, ControlError>, ServiceError> {
        let make = |reply| MembershipMsg::Control { request, reply };
        Ok(self.service.membership.ask(self.from, self.cx, make).await?)
    }

    /// Returns who holds the objects behind an id, as the group's ledger has it: at most `limit` holders, unless a single
    /// object has more.
    ///
    /// # Errors
    /// When nobody who keeps it answers in time.
    pub async fn ledger(
        &mut self,
        after: Option<&str>,
        limit: usize,
    ) -> Result<LedgerPage, ServiceError> {
        let (mut whole, mut left) = (LedgerPage::default(), limit);
        whole.next = after.map(str::to_owned);
        loop {
            let (after, limit) = (whole.next.take(), left.min(ENTRIES_MAX));
            let make = |reply| LedgerMsg::List { after, limit, reply };
            let page = self.service.ledger.ask(self.from, self.cx, make).await??;
            let replicas: usize = page.items.iter().map(|listed| listed.replicas.len()).sum();
            left = left.saturating_sub(replicas);
            whole.items.extend(page.items);
            whole.next = page.next;
            // A part that is short, and not empty, was cut because the next object has too many holders for it.
            let is_cut = limit < ENTRIES_MAX && replicas > 0;
            if whole.next.is_none() || left == 0 || is_cut {
                return Ok(whole);
            }
        }
    }

    /// Enters into the ledger that a member holds an object. `false` = that was known.
    ///
    /// # Errors
    /// When it is not so, or whoever knows does not answer in time.
    pub async fn add_reference(&mut self, id: &ObjectId, peer: &str) -> Result<bool, ServiceError> {
        self.set_object(id);
        let (id, peer) = (id.clone(), peer.to_owned());
        let make = |reply| LedgerMsg::AddReference { id, peer, reply };
        Ok(self.service.ledger.ask(self.from, self.cx, make).await??)
    }

    /// Has the ledger forget all that a peer holds. `false` = there was nothing.
    ///
    /// # Errors
    /// When the peer is there, or the super-peer does not answer in time.
    pub async fn forget(&mut self, peer: &str) -> Result<bool, ServiceError> {
        let peer = peer.to_owned();
        let make = |reply| LedgerMsg::Forget { peer, reply };
        Ok(self.service.ledger.ask(self.from, self.cx, make).await??)
    }

    /// Repairs objects now. `false` = there is one that no replica knows.
    ///
    /// # Errors
    /// When one of them cannot be repaired in time.
    pub async fn repair(&mut self, ids: Vec<ObjectId>) -> Result<bool, ServiceError> {
        error::ensure_serving(&self.service.view.load())?;
        let make = |reply| RepairSweeperMsg::Repair { ids, reply };
        Ok(self.service.sweeper.ask(self.from, self.cx, make).await??)
    }

    /// Has this node compare its replicas with those of all members that answer now. Returns how many these are.
    ///
    /// # Errors
    /// When there is no group, or the sweeper does not answer in time.
    pub async fn sweep(&self) -> Result<u64, ServiceError> {
        error::ensure_serving(&self.service.view.load())?;
        let make = |reply| RepairSweeperMsg::Sweep { reply };
        Ok(self.service.sweeper.ask(self.from, self.cx, make).await?)
    }

    /// Asks whether a node serves at `address`.
    ///
    /// # Errors
    /// When the deadline passes first.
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

    /// Ends the request and records how. Returns how long it took, in microseconds; `None` = it had ended before.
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

    /// How a request ends whose client has gone.
    pub const ABANDONED: Outcome = Outcome::Dropped("the client went away");
}

impl Drop for ServiceCall {
    fn drop(&mut self) {
        self.end(Self::ABANDONED);
    }
}
