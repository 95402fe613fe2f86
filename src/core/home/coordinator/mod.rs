//! Coordinator of a node's cross-group operations: requests for objects that do not live in its
//! group (yet), and requests from other groups.

mod group_requests;

use std::{
    collections::{BTreeMap, BTreeSet},
    iter, mem,
};

use self::group_requests::Requester;
use super::{
    batching::{BatchReceiver, BatchSender},
    directory::{DirectoryContext, DirectoryEffect, DirectoryRequest, DirectoryServer},
    event::{GroupRpcError, HomeEffect, HomeEnv, HomeEvent, HomeOptions, HomeOutcome},
    group_message::{GroupRequest, GroupResponse, HomeError},
    operation::{HomeOp, HomeOpContext, HomeOpInput, HomeOpKind, HomeOpResult, Transfer},
    resumption::{ATTEMPT_TIMEOUT_US, ResumeQueues, UnfinishedTransfer},
    unreachable_groups::UnreachableGroups,
};
use crate::{
    model::{hlc::HybridClock, object::ObjectId, time::MonotonicUs},
    register::OpId,
    state_machine::{Now, StateMachine, Ticket},
};

type HomeOpId = u64;

/// State machine that runs all cross-group operations of one node.
#[derive(Debug)]
pub struct HomeCoordinator {
    options: HomeOptions,
    clock: HybridClock,
    tickets: Ticket,
    last_home_op_id: HomeOpId,
    home_ops: BTreeMap<HomeOpId, (HomeOp, Caller)>,
    /// Maps each request to its operation.
    requests: BTreeMap<OpId, HomeOpId>,
    pending: BTreeMap<Ticket, PendingRequest>,
    timers: BTreeSet<(MonotonicUs, HomeOpId)>,
    /// Outgoing transfers that run in the background, at most one per object.
    transfers: BTreeMap<ObjectId, HomeOpId>,
    resume_queues: ResumeQueues,
    unreachable: UnreachableGroups,
    directory: DirectoryServer<DirectoryCaller>,
    sent_batches: BatchSender,
    received_batches: BatchReceiver,
    stats: HomeOpStats,
}

/// Cumulative counters of a coordinator.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HomeOpStats {
    /// Finished operations that needed a lookup (home rule 10).
    pub lookups: u64,
    /// Round trips to other groups that those operations made from the lookup on.
    pub lookup_hops: u64,
    /// Total duration of those operations from the lookup on.
    pub lookup_us: u64,
    /// Times that a presumed home responded that the object had been transferred.
    pub redirects: u64,
    /// Claims that the directory granted.
    pub claims_granted: u64,
    /// Claims that it denied.
    pub claims_denied: u64,
    /// Objects transferred to another group.
    pub transfers: u64,
}

/// Recipient of an operation's result.
#[derive(Debug, Clone)]
enum Caller {
    Background,
    Request(OpId),
    Group(Requester),
}

/// Recipient of the directory's response.
#[derive(Debug)]
enum DirectoryCaller {
    /// An operation of this node.
    Local(Ticket),
    Group(Requester),
}

#[derive(Debug)]
enum PendingRequest {
    HomeOp(HomeOpId),
    /// A local register operation whose outcome is the response to another group.
    GroupRequest(Requester, Box<GroupRequest>),
}

impl HomeCoordinator {
    pub fn new(options: HomeOptions) -> Self {
        Self {
            clock: HybridClock::new(options.tag, None),
            received_batches: BatchReceiver::new(options.tag),
            options,
            tickets: Ticket::default(),
            last_home_op_id: 0,
            home_ops: BTreeMap::new(),
            requests: BTreeMap::new(),
            pending: BTreeMap::new(),
            timers: BTreeSet::new(),
            transfers: BTreeMap::new(),
            resume_queues: ResumeQueues::new(),
            unreachable: UnreachableGroups::default(),
            directory: DirectoryServer::default(),
            sent_batches: BatchSender::default(),
            stats: HomeOpStats::default(),
        }
    }

    /// Continues counting from the stats of an earlier coordinator.
    #[must_use]
    pub fn with_stats(self, stats: HomeOpStats) -> Self {
        Self { stats, ..self }
    }

    pub fn stats(&self) -> HomeOpStats {
        self.stats
    }

    /// Returns the number of operations in flight.
    pub fn len(&self) -> usize {
        self.home_ops.len()
    }

    pub fn is_empty(&self) -> bool {
        self.home_ops.is_empty()
    }
}

impl StateMachine for HomeCoordinator {
    type Event = HomeEvent;
    type Effect = HomeEffect;
    type Env<'a> = dyn HomeEnv + 'a;

    fn step(&mut self, now: Now, event: HomeEvent, env: &Self::Env<'_>) -> Vec<HomeEffect> {
        let mut coordinator = CoordinatorStep { coordinator: self, now, env, out: Vec::new() };
        match event {
            HomeEvent::Begin { op, id, operation, trace, ownership, hint, deadline } => {
                let known = hint.filter(|group| *group != coordinator.coordinator.options.group);
                let home_op = HomeOp::new(
                    id,
                    HomeOpKind::Object(operation),
                    trace.idempotency_key,
                    known,
                    deadline,
                )
                .with_trace(trace)
                .with_retries_until(
                    now.monotonic.plus_us(coordinator.coordinator.options.retry_for_us),
                );
                coordinator.start(home_op, Caller::Request(op), |home_op, cx| match &ownership {
                    Some(ownership) => home_op.resume_from(cx, ownership),
                    None => home_op.begin_at_cached_home(cx),
                });
            }
            HomeEvent::Abandon { op } => coordinator.abandon(op),
            HomeEvent::GroupRequest { op, from, request, deadline } => {
                coordinator.on_group_request(Requester::Single(op), &from, request, deadline);
            }
            HomeEvent::UnfinishedTransfers { transfers } => {
                let queues = &mut coordinator.coordinator.resume_queues;
                transfers.into_iter().for_each(|transfer| queues.push(transfer));
            }
            HomeEvent::RivalHome { id, home }
                if !coordinator.coordinator.options.faults().ignores_forks =>
            {
                coordinator.start_transfer(&id, Transfer::fork_check(home, true));
            }
            HomeEvent::Persisted { ticket, is_persisted } => {
                coordinator.on_input(ticket, HomeOpInput::Persisted(is_persisted))
            }
            HomeEvent::RecordDelete { op, id, epoch, version, deadline } => {
                let kind = HomeOpKind::RecordDelete { epoch, version };
                let home_op = HomeOp::new(id, kind, None, None, deadline);
                coordinator.start(home_op, Caller::Request(op), HomeOp::begin);
            }
            HomeEvent::Purged { id, epoch } => {
                coordinator.start_background(&id, HomeOpKind::Withdraw(epoch));
            }
            HomeEvent::CopiesRead { ticket, copies } => {
                coordinator.on_input(ticket, HomeOpInput::Copies(copies));
            }
            HomeEvent::Executed { ticket, outcome }
                if coordinator.coordinator.directory.has_job(ticket) =>
            {
                coordinator.with_directory(|it, cx| it.on_executed(cx, ticket, outcome));
            }
            HomeEvent::GroupResponded { ticket, response } => {
                coordinator.on_group_response(ticket, response)
            }
            HomeEvent::Executed { ticket, outcome } => {
                coordinator.on_input(ticket, HomeOpInput::LocalRegister(outcome))
            }
            HomeEvent::RivalHome { .. } | HomeEvent::Tick => {}
        }
        coordinator.run_timers();
        coordinator.resume_transfers();
        coordinator.serve_own_requests();
        coordinator.send_batches();
        coordinator.out
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        let operations = self.timers.first().map(|(due, _)| *due);
        let batches = [self.sent_batches.next_due(), self.received_batches.next_due()];
        batches.into_iter().flatten().chain(operations).min()
    }
}

/// Context of one call to `step`.
struct CoordinatorStep<'a> {
    coordinator: &'a mut HomeCoordinator,
    now: Now,
    env: &'a dyn HomeEnv,
    out: Vec<HomeEffect>,
}

impl CoordinatorStep<'_> {
    /// Sends the batches of requests and of responses that are due.
    fn send_batches(&mut self) {
        let HomeCoordinator { tickets, sent_batches, received_batches, .. } =
            &mut *self.coordinator;
        let now = self.now.monotonic;
        self.out.extend(iter::from_fn(|| sent_batches.take_due(now, tickets)));
        self.out.extend(iter::from_fn(|| received_batches.take_due(now)));
    }

    fn on_group_response(
        &mut self,
        ticket: Ticket,
        response: Result<GroupResponse, GroupRpcError>,
    ) {
        let faults = self.coordinator.options.faults();
        let mut completions =
            self.coordinator.sent_batches.complete(self.now.monotonic, ticket, response, faults);
        if let [first, .., last] = &mut completions[..]
            && faults.swaps_responses
        {
            mem::swap(&mut first.ticket, &mut last.ticket);
        }
        for completion in completions {
            self.on_input(completion.ticket, HomeOpInput::Group(completion.response));
        }
    }

    /// Serves the directory requests that operations have addressed to this node's own group.
    fn serve_own_requests(&mut self) {
        let own = self.coordinator.options.group.clone();
        let is_own = |effect: &HomeEffect| {
            matches!(effect, HomeEffect::AskGroup { group, request, .. }
                if *group == own && matches!(**request, GroupRequest::Directory(_)))
        };
        while let Some(index) = self.out.iter().position(is_own) {
            if let HomeEffect::AskGroup { ticket, request, .. } = self.out.remove(index)
                && let GroupRequest::Directory(request) = *request
            {
                self.serve_directory(DirectoryCaller::Local(ticket), request);
            }
        }
    }

    fn serve_directory(&mut self, caller: DirectoryCaller, request: DirectoryRequest) {
        self.with_directory(|directory, cx| directory.begin(cx, caller, request));
    }

    /// Runs a step of the directory server, and executes its effects.
    fn with_directory<E: IntoIterator<Item = DirectoryEffect<DirectoryCaller>>>(
        &mut self,
        step: impl FnOnce(&mut DirectoryServer<DirectoryCaller>, &mut DirectoryContext<'_>) -> E,
    ) {
        let HomeCoordinator { options, tickets, directory, .. } = &mut *self.coordinator;
        let deadline = self.now.monotonic.plus_us(options.response_timeout_us);
        let mut cx = DirectoryContext {
            now: self.now.wall,
            group: &options.group,
            table: self.env.table(),
            floor: self.env.floor(),
            forced: self.env.forced(),
            tickets,
            faults: (options.faults(), options.network_faults()),
        };
        for effect in step(directory, &mut cx) {
            match effect {
                DirectoryEffect::Execute { ticket, id, operation } => {
                    let idempotency_key = None;
                    self.out.push(HomeEffect::Execute {
                        ticket,
                        id,
                        operation,
                        idempotency_key,
                        deadline,
                        trace: None,
                    });
                }
                DirectoryEffect::Respond { caller, response } => {
                    let response = GroupResponse::Directory(response);
                    match caller {
                        DirectoryCaller::Group(requester) => self.respond(requester, response),
                        DirectoryCaller::Local(ticket) => {
                            self.on_input(ticket, HomeOpInput::Group(Ok(response)))
                        }
                    }
                }
            }
        }
    }

    /// Starts an operation, or fails it as busy if `in_flight_max` is reached.
    fn start(
        &mut self,
        home_op: HomeOp,
        caller: Caller,
        begin: impl FnOnce(&mut HomeOp, &mut HomeOpContext<'_>) -> Option<HomeOpResult>,
    ) {
        if self.coordinator.home_ops.len() >= self.coordinator.options.in_flight_max {
            let end = HomeOpResult::Object(HomeOutcome::refused(HomeError::Busy));
            return self.finish(&caller, end);
        }
        self.coordinator.last_home_op_id += 1;
        let home_op_id = self.coordinator.last_home_op_id;
        if let Caller::Request(op) | Caller::Group(Requester::Single(op)) = caller {
            self.coordinator.requests.insert(op, home_op_id);
        }
        self.advance(home_op_id, home_op, caller, begin);
    }

    /// Runs one step of an operation, and stores the operation again unless it has finished.
    fn advance(
        &mut self,
        home_op_id: HomeOpId,
        mut home_op: HomeOp,
        caller: Caller,
        step: impl FnOnce(&mut HomeOp, &mut HomeOpContext<'_>) -> Option<HomeOpResult>,
    ) {
        let coordinator = &mut *self.coordinator;
        let mut cx = HomeOpContext {
            now: self.now,
            env: self.env,
            options: &coordinator.options,
            clock: &mut coordinator.clock,
            tickets: &mut coordinator.tickets,
            unreachable: &mut coordinator.unreachable,
            batches: &mut coordinator.sent_batches,
            stats: &mut coordinator.stats,
            out: &mut self.out,
            issued: Vec::new(),
            follow_ups: Vec::new(),
        };
        let end = step(&mut home_op, &mut cx);
        let (issued, follow_ups) = (cx.issued, cx.follow_ups);
        let id = home_op.id().clone();
        match end {
            None => {
                coordinator.pending.extend(
                    issued.into_iter().map(|ticket| (ticket, PendingRequest::HomeOp(home_op_id))),
                );
                coordinator.timers.insert((home_op.next_due(), home_op_id));
                coordinator.home_ops.insert(home_op_id, (home_op, caller));
            }
            Some(end) => {
                home_op.record_lookup_stats(self.now.monotonic, &mut coordinator.stats);
                if let Caller::Request(op) | Caller::Group(Requester::Single(op)) = caller {
                    coordinator.requests.remove(&op);
                }
                if coordinator.transfers.get(&id) == Some(&home_op_id) {
                    coordinator.transfers.remove(&id);
                    let has_failed =
                        matches!(end, HomeOpResult::Object(HomeOutcome { result: Err(_), .. }));
                    coordinator.resume_queues.finish(self.now.monotonic, &id, !has_failed);
                }
                self.finish(&caller, end);
            }
        }
        for kind in follow_ups {
            self.start_background(&id, kind);
        }
    }

    fn take(&mut self, home_op_id: HomeOpId) -> Option<(HomeOp, Caller)> {
        let (home_op, caller) = self.coordinator.home_ops.remove(&home_op_id)?;
        self.coordinator.timers.remove(&(home_op.next_due(), home_op_id));
        Some((home_op, caller))
    }

    fn finish(&mut self, caller: &Caller, end: HomeOpResult) {
        match (caller, end) {
            (Caller::Request(op), HomeOpResult::Object(end)) => {
                self.out.push(HomeEffect::Complete { op: *op, outcome: end });
            }
            (Caller::Group(requester), HomeOpResult::Object(HomeOutcome { result, .. })) => {
                let response = match result {
                    Ok(outcome) => GroupResponse::Executed(Box::new(outcome)),
                    Err(refusal) => GroupResponse::Failed(refusal),
                };
                self.respond(*requester, response);
            }
            (Caller::Group(requester), HomeOpResult::TransferIn(response)) => {
                self.respond(*requester, response);
            }
            _ => {}
        }
    }

    fn on_input(&mut self, ticket: Ticket, input: HomeOpInput) {
        match self.coordinator.pending.remove(&ticket) {
            Some(PendingRequest::HomeOp(home_op_id)) => {
                if let Some((home_op, caller)) = self.take(home_op_id) {
                    self.advance(home_op_id, home_op, caller, |home_op, cx| {
                        home_op.on_input(cx, ticket, input)
                    });
                }
            }
            Some(PendingRequest::GroupRequest(requester, request)) => {
                let HomeOpInput::LocalRegister(outcome) = input else { return };
                self.on_request_executed(requester, &request, outcome);
            }
            // Late response to an operation that has finished.
            None => {}
        }
    }

    fn run_timers(&mut self) {
        // An operation that restarts here sets a later timer, so the loop ends.
        while let Some((due, home_op_id)) = self.coordinator.timers.first().copied()
            && due <= self.now.monotonic
        {
            let Some((home_op, caller)) = self.take(home_op_id) else { return };
            self.advance(home_op_id, home_op, caller, HomeOp::wake);
        }
    }

    fn abandon(&mut self, op: OpId) {
        if let Some(home_op_id) = self.coordinator.requests.remove(&op) {
            self.take(home_op_id);
        }
    }

    fn start_background(&mut self, id: &ObjectId, kind: HomeOpKind) {
        match kind {
            HomeOpKind::TransferOut(transfer) => self.start_transfer(id, transfer),
            kind => {
                let deadline =
                    self.now.monotonic.plus_us(self.coordinator.options.transfer_timeout_us);
                let home_op = HomeOp::new(id.clone(), kind, None, None, deadline);
                self.start(home_op, Caller::Background, HomeOp::begin);
            }
        }
    }

    /// Starts queued transfers. They leave half of `in_flight_max` to requests.
    fn resume_transfers(&mut self) {
        while let HomeCoordinator { options, home_ops, transfers, resume_queues, .. } =
            &mut *self.coordinator
            && home_ops.len() < options.in_flight_max / 2
            && let Some(UnfinishedTransfer { id, target }) =
                resume_queues.start(self.now.monotonic, |id| transfers.contains_key(id))
        {
            // Unsealing after a loss downloads the holders' copies, which a new attempt would repeat.
            let target = target.filter(|target| self.env.lost_at(target).is_none());
            let timeout_us = target.map_or(options.transfer_timeout_us, |_| ATTEMPT_TIMEOUT_US);
            self.run_transfer(&id, Transfer::default(), timeout_us);
        }
    }

    /// Starts a background operation that completes an outgoing transfer, releases receipts or
    /// resolves a fork. Does nothing if one runs for the object already.
    fn start_transfer(&mut self, id: &ObjectId, transfer: Transfer) {
        let is_full = self.coordinator.home_ops.len() >= self.coordinator.options.in_flight_max;
        if !is_full && !self.coordinator.transfers.contains_key(id) {
            self.run_transfer(id, transfer, self.coordinator.options.transfer_timeout_us);
        }
    }

    fn run_transfer(&mut self, id: &ObjectId, transfer: Transfer, timeout_us: u64) {
        self.coordinator.transfers.insert(id.clone(), self.coordinator.last_home_op_id + 1);
        let deadline = self.now.monotonic.plus_us(timeout_us);
        let kind = HomeOpKind::TransferOut(transfer);
        let home_op = HomeOp::new(id.clone(), kind, None, None, deadline);
        self.start(home_op, Caller::Background, HomeOp::begin);
    }
}
