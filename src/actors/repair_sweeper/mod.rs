//! Repair: the shell around `machine::repair`, which decides everything. Passes over the registers, asks other members, has
//! rounds run, and answers what other members ask to find out whether their replicas differ.
//!
//! Killed, it begins again, with a comparison of all soon; nothing that it knows has to be kept.

mod on_demand;
mod scan_cache;
mod store_reads;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;

pub use self::scan_cache::CompletedScan;
use self::scan_cache::ScanCache;
use super::{
    rpc::handler::{self, PeerMessage, RpcHandler},
    shared::{blocking_reads::BlockingReads, group_view::GroupView},
};
use nomad_core::{
    model::{
        node_id::NodeId,
        object::{ObjectId, Version},
    },
    register::{RegisterOp, RegisterOutcome, error::ReplicationError},
    repair::{
        EXPIRED_MAX, RepairEffect, RepairEvent, RepairOptions, RepairRequest, RepairResponse,
        RepairScope, RepairStatus, Sweeper,
    },
    state_machine::{NoResponse, Ticket},
};
use nomad_ports::{ObjectStore, PeerTransport, RegisterClient, peer_transport::Service};
use nomad_runtime::{
    ActorContext, ActorMessage, HandlerResult, Outcome, Reply, StatusCell, Traceable, Worker,
    driver::{DrivenMessage, Driver, DriverEvent, DriverMessage},
};

/// How long a round of a repair may take.
const ROUND_TIMEOUT_US: u64 = 10_000_000;
/// The longest that another member waits for an answer. A pass over all registers has to fit.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How many readings of the store for other members run at a time.
const READS_RUNNING_MAX: usize = 2;
/// How many of them wait.
const READS_QUEUED_MAX: usize = 64;

// ---- messages ----

/// What the sweeper can be asked and told.
#[derive(Debug)]
pub enum RepairSweeperMsg {
    /// Ask: repair these objects now.
    Repair {
        /// The objects.
        ids: Vec<ObjectId>,
        /// Takes whether all of them are there, and complete; `false` = there is one that no replica knows.
        reply: Reply<Result<bool, ReplicationError>>,
    },
    /// Ask: compare with all members that answer, and look for what can be cleared away, now.
    Sweep {
        /// Takes with how many members.
        reply: Reply<u64>,
    },
    /// Ask: another member's question.
    PeerRequest {
        /// The member; it has proved that.
        from: NodeId,
        /// Its question.
        request: RepairRequest,
        /// Takes the answer.
        reply: Reply<RepairResponse>,
    },
    /// Tell: what its own work has brought.
    Driver(DriverMessage<RepairCompletion>),
}

/// What the sweeper's own work brings.
#[derive(Debug)]
pub enum RepairCompletion {
    /// What the core wants to know.
    Event(RepairEvent),
    /// A pass over the registers has ended.
    Scanned(Box<CompletedScan>),
}

impl Traceable for RepairCompletion {
    fn kind(&self) -> &'static str {
        match self {
            Self::Event(RepairEvent::Response(..)) => "Answered",
            Self::Event(RepairEvent::Walked(..)) => "Walked",
            Self::Event(RepairEvent::HeadsRead(..)) => "Looked",
            Self::Event(RepairEvent::ExpiredListed(..)) => "Outlived",
            Self::Event(RepairEvent::DamagedListed(..)) => "Checked",
            Self::Event(RepairEvent::Watermark(..)) => "Promised",
            Self::Event(RepairEvent::Ended(..)) => "Ended",
            Self::Event(_) => "Happened",
            Self::Scanned(_) => "Surveyed",
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Event(RepairEvent::Ended(_, ended)) => format!("{ended:?}"),
            _ => self.kind().to_owned(),
        }
    }
}

impl Traceable for RepairSweeperMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Repair { .. } => "Repair",
            Self::Sweep { .. } => "Sweep",
            Self::PeerRequest { request, .. } => request.kind(),
            Self::Driver(driver_message) => driver_message.kind(),
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Repair { ids, .. } => format!("{} objects", ids.len()),
            Self::PeerRequest { from, .. } => format!("{} of {from}", self.kind()),
            Self::Driver(driver_message) => driver_message.detail(),
            _ => self.kind().to_owned(),
        }
    }
}

impl ActorMessage for RepairSweeperMsg {
    fn is_abandoned(&self) -> bool {
        match self {
            Self::Repair { reply, .. } => reply.is_closed(),
            Self::Sweep { reply } => reply.is_closed(),
            Self::PeerRequest { reply, .. } => reply.is_closed(),
            _ => false,
        }
    }
}

impl DrivenMessage for RepairSweeperMsg {
    type Completion = RepairCompletion;

    fn from_driver(driver_message: DriverMessage<RepairCompletion>) -> Self {
        Self::Driver(driver_message)
    }
}

impl PeerMessage for RepairSweeperMsg {
    type Request = RepairRequest;
    type Response = RepairResponse;
    const SERVICE: Service = Service::Repair;
    const VERSION: u8 = 2;
    /// The most ids, each as long as one may be.
    const BODY_BYTES_MAX: usize = 256 << 10;

    fn timeout(_: &RepairRequest) -> Duration {
        REQUEST_TIMEOUT
    }

    fn from_request(from: NodeId, request: RepairRequest, reply: Reply<RepairResponse>) -> Self {
        Self::PeerRequest { from, request, reply }
    }
}

/// Where other members' questions about replicas come in.
pub type RepairRpcHandler = RpcHandler<RepairSweeperMsg>;

// ---- arguments ----

/// What the actor is started with.
#[derive(Clone)]
pub struct RepairSweeperArgs {
    /// The store.
    pub store: Arc<dyn ObjectStore>,
    /// The way to other members.
    pub transport: Arc<dyn PeerTransport>,
    /// The node and its group.
    pub view: GroupView,
    /// Who runs rounds.
    pub registers: Arc<dyn RegisterClient>,
    /// How much, and how often.
    pub options: RepairOptions,
    /// Where others read what has been done.
    pub status_cell: Arc<RepairStatusCell>,
}

/// Returns how much and how often: comparisons every `repair` (`schedule.repair`), and expired objects every `cleanup`
/// (`schedule.dbCleanup`). Tombstones are looked for as often as differences, and at least every ten minutes.
pub fn options(repair: Duration, cleanup: Duration) -> RepairOptions {
    let us = |duration: Duration| duration.as_micros() as u64;
    RepairOptions {
        interval_us: us(repair),
        soon_us: us(Duration::from_secs(2).min(repair)),
        expiry_interval_us: us(cleanup),
        gc_interval_us: us(repair.min(Duration::from_secs(600))),
        rounds_max: 32,
        bytes_per_s: 16 << 20,
    }
}

/// What repair has done since the node was started, for whoever wants to see it.
pub type RepairStatusCell = StatusCell<RepairStatus>;

// ---- state ----

/// The actor.
pub struct RepairSweeper {
    driver: Driver<Sweeper>,
    args: RepairSweeperArgs,
    scans: ScanCache,
    /// For other members.
    reads: BlockingReads,
}

// ---- handler ----

/// What a step of this actor has at hand.
type SweeperCx<'a> = ActorContext<'a, RepairSweeperMsg>;

impl Worker for RepairSweeper {
    type Msg = RepairSweeperMsg;
    type Args = RepairSweeperArgs;

    fn start(args: &RepairSweeperArgs, cx: &SweeperCx<'_>) -> Result<Self, String> {
        let machine =
            Sweeper::new(args.options, cx.system.clock.monotonic(), args.status_cell.read());
        let mut driver = Driver::new(cx, machine);
        driver.watch_view(cx, args.view.watch());
        let mut actor = Self {
            driver,
            args: args.clone(),
            scans: ScanCache::default(),
            reads: BlockingReads::new(cx.tasks, READS_RUNNING_MAX, READS_QUEUED_MAX),
        };
        actor.on_view_changed(cx);
        Ok(actor)
    }

    fn handle(&mut self, cx: &SweeperCx<'_>, message: RepairSweeperMsg) -> HandlerResult {
        let event = match message {
            RepairSweeperMsg::Repair { ids, reply } => return Ok(self.on_repair(cx, ids, reply)),
            RepairSweeperMsg::Sweep { reply } => {
                self.driver.with_machine(cx, |machine, now| machine.expedite(now.monotonic));
                let members = self.driver.machine().status().requested;
                self.step(cx, RepairEvent::Tick);
                // The gauge shows it by now, to whoever looks after the answer.
                return Ok(reply.end(members, Outcome::Done("begun")));
            }
            RepairSweeperMsg::PeerRequest { from, request, reply } => {
                return Ok(self.on_peer_request(cx, from, request, reply));
            }
            RepairSweeperMsg::Driver(driver_message) => {
                match self.driver.accept(cx, driver_message) {
                    Err(outcome) => return Ok(outcome),
                    Ok(DriverEvent::ViewChanged) => {
                        self.on_view_changed(cx);
                        return Ok(Outcome::Done("looked"));
                    }
                    Ok(DriverEvent::Completed(RepairCompletion::Scanned(scan))) => {
                        self.on_scanned(cx, *scan);
                        return Ok(Outcome::Done("surveyed"));
                    }
                    Ok(DriverEvent::Completed(RepairCompletion::Event(event))) => event,
                    Ok(DriverEvent::Due) => RepairEvent::Tick,
                }
            }
        };
        self.step(cx, event);
        Ok(Outcome::Done("stepped"))
    }
}

impl RepairSweeper {
    fn on_view_changed(&mut self, cx: &SweeperCx<'_>) {
        let scope = RepairScope::from_view(&self.args.view.load());
        self.step(cx, RepairEvent::ViewChanged(scope));
    }

    fn step(&mut self, cx: &SweeperCx<'_>, event: RepairEvent) {
        for effect in self.driver.step(cx, event, &()) {
            self.execute(cx, effect);
        }
        self.args.status_cell.set(self.driver.machine().status());
    }

    fn execute(&mut self, cx: &SweeperCx<'_>, effect: RepairEffect) {
        match effect {
            RepairEffect::Scan { ticket, scope, alive } => {
                self.request_scan(cx, scope, alive, scan_cache::ScanWaiter::Local(ticket));
            }
            RepairEffect::Ask { ticket, to, request } => self.ask(cx, ticket, to, &request),
            RepairEffect::Walk { ticket, scope, other, buckets, from } => {
                let walk = move |store: &dyn ObjectStore| {
                    store_reads::walk(store, &scope, other, &buckets, &from)
                };
                self.read(cx, walk, move |part| RepairEvent::Walked(ticket, part));
            }
            RepairEffect::ReadHeads { ticket, ids } => {
                let read_heads = move |store: &dyn ObjectStore| store_reads::heads(store, &ids);
                self.read(cx, read_heads, move |heads| RepairEvent::HeadsRead(ticket, heads));
            }
            RepairEffect::ListExpired { ticket, after } => {
                let now = cx.system.clock.wall().secs();
                let list = move |store: &dyn ObjectStore| {
                    store_reads::expired(store, now, after.as_ref(), EXPIRED_MAX)
                };
                self.read(cx, list, move |found| RepairEvent::ExpiredListed(ticket, found));
            }
            RepairEffect::ListDamaged { ticket } => {
                self.read(cx, store_reads::damaged, move |found| {
                    RepairEvent::DamagedListed(ticket, found)
                });
            }
            RepairEffect::Watermark { ticket } => {
                let watermark = self.args.registers.watermark();
                let watermark = async move { watermark.await.ok_or(NoResponse) };
                let event = move |watermark| {
                    RepairCompletion::Event(RepairEvent::Watermark(ticket, watermark))
                };
                self.driver.spawn(cx, watermark, event);
            }
            RepairEffect::ResumeTransfers(ids) => self.args.registers.release_receipts(ids),
            RepairEffect::Run { ticket, id, operation } => {
                self.run_round(cx, ticket, id, operation)
            }
        }
    }

    /// Reads the store on a thread that may wait, and then says so to the core.
    fn read<T>(
        &self,
        cx: &SweeperCx<'_>,
        read: impl FnOnce(&dyn ObjectStore) -> Result<T, NoResponse> + Send + 'static,
        event: impl Fn(Result<T, NoResponse>) -> RepairEvent + Send + 'static,
    ) {
        let store = Arc::clone(&self.args.store);
        self.driver.spawn_blocking(
            cx,
            move || read(&*store),
            move |read| RepairCompletion::Event(event(read)),
        );
    }

    fn ask(&self, cx: &SweeperCx<'_>, ticket: Ticket, to: NodeId, request: &RepairRequest) {
        let (transport, trace) = (&self.args.transport, cx.request.trace);
        let asked =
            handler::ask::<RepairSweeperMsg>(transport, to, trace, request, REQUEST_TIMEOUT);
        let response = async move {
            asked.await.map_err(|reason| {
                tracing::debug!(%to, reason, "a member does not compare its replicas");
                NoResponse
            })
        };
        let event =
            move |response| RepairCompletion::Event(RepairEvent::Response(ticket, response));
        self.driver.spawn(cx, response, event);
    }

    fn run_round(&self, cx: &SweeperCx<'_>, ticket: Ticket, id: ObjectId, operation: RegisterOp) {
        // Each object's round is a request of its own, to be followed.
        let trace = cx.system.recorder.new_trace();
        let deadline = cx.system.clock.monotonic().plus_us(ROUND_TIMEOUT_US);
        let run = self.args.registers.run(id, operation, trace, deadline);
        let event = move |ended: Result<_, NoResponse>| {
            let ended = ended.unwrap_or(RegisterOutcome::Unknown);
            RepairCompletion::Event(RepairEvent::Ended(ticket, ended))
        };
        self.driver.spawn(cx, async move { Ok(run.await) }, event);
    }

    // ---- other members ----

    fn on_peer_request(
        &mut self,
        cx: &SweeperCx<'_>,
        from: NodeId,
        request: RepairRequest,
        reply: Reply<RepairResponse>,
    ) -> Outcome {
        let view = RepairScope::from_view(&self.args.view.load());
        let fits = |scope: &RepairScope| {
            request.group_and_epoch() == (scope.group.as_str(), scope.epoch)
                && scope.members.contains(&from)
        };
        let Some((scope, alive)) = view.filter(|(scope, _)| fits(scope) && from != scope.this)
        else {
            return reply
                .end(RepairResponse::WrongScope, Outcome::Refused("another group or epoch"));
        };
        match request {
            RepairRequest::Compare { root, .. } => {
                let requested_at = cx.system.clock.monotonic();
                let waiter = scan_cache::ScanWaiter::Member { from, requested_at, root, reply };
                self.request_scan(cx, scope, alive, waiter);
            }
            RepairRequest::Walk { buckets, from: cursor, .. } => {
                self.respond_from_store(reply, move |store| {
                    store_reads::walk(store, &scope, from, &buckets, &cursor)
                        .map(RepairResponse::Part)
                })
            }
            RepairRequest::Heads { ids, .. } if ids.len() <= nomad_core::repair::HEADS_MAX => {
                self.respond_from_store(reply, move |store| {
                    store_reads::heads(store, &ids).map(RepairResponse::Heads)
                });
            }
            RepairRequest::Heads { .. } => reply.send(RepairResponse::WrongScope),
            RepairRequest::Watermark { .. } => {
                let response = |watermark: Option<Version>| {
                    watermark.map_or(RepairResponse::Busy, RepairResponse::Watermark)
                };
                cx.reply_later(reply, self.args.registers.watermark().map(response));
            }
        }
        Outcome::Done("taken on")
    }

    /// Answers another member with what is read from the store, on a thread that may wait.
    fn respond_from_store(
        &self,
        reply: Reply<RepairResponse>,
        read: impl FnOnce(&dyn ObjectStore) -> Result<RepairResponse, NoResponse> + Send + 'static,
    ) {
        let store = Arc::clone(&self.args.store);
        let read = move || read(&*store).unwrap_or(RepairResponse::Busy);
        if let Err(reply) = self.reads.spawn(reply, read) {
            reply.send(RepairResponse::Busy);
        }
    }

    // ---- clients ----

    fn on_repair(
        &self,
        cx: &SweeperCx<'_>,
        ids: Vec<ObjectId>,
        reply: Reply<Result<bool, ReplicationError>>,
    ) -> Outcome {
        let latest = cx.system.clock.monotonic().plus_us(ROUND_TIMEOUT_US);
        let deadline = cx.request.deadline.unwrap_or(latest);
        let by = (Arc::clone(&self.args.registers), Arc::clone(&self.args.store));
        cx.reply_later(reply, on_demand::repair(by, ids, cx.request.trace, deadline));
        Outcome::Done("begun")
    }
}
