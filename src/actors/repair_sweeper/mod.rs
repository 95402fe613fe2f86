//! The `repair_sweeper` actor: anti-entropy, repair of corrupt replicas, expiry, and tombstone
//! garbage collection.
//!
//! Drives [`Sweeper`]: scans the registers, compares digests with other members and runs repair
//! rounds. It also serves their comparison requests. It has no persistent state; after a restart it
//! soon compares with all members.

mod on_demand;
mod scan_cache;
mod store_reads;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;

use self::{scan_cache::ScanCache, store_reads::WalkedPage};
use super::{rpc::handler, shared::blocking_reads::BlockingReads};
use crate::{
    group_view::GroupView,
    handles::{catalog::SharedCatalog, shared_state::RepairStatusCell},
    messages::repair_sweeper::{REQUEST_TIMEOUT, RepairCompletion, RepairSweeperMsg},
};
use nomad_core::{
    model::{
        node_id::NodeId,
        object::{ObjectId, Version},
        work_budget::Work,
    },
    register::{RegisterOp, RegisterOutcome, error::ReplicationError},
    repair::{
        EXPIRED_MAX, RepairEffect, RepairEvent, RepairOptions, RepairRequest, RepairResponse,
        RepairScope, Sweeper,
    },
    state_machine::{NoResponse, Ticket},
};
use nomad_ports::{ObjectStore, PeerTransport, RegisterClient};
use nomad_runtime::{
    ActorContext, HandlerResult, Outcome, Reply, Worker,
    driver::{Driver, DriverEvent},
};

/// Timeout of a repair round.
const ROUND_TIMEOUT_US: u64 = 10_000_000;
/// Maximum concurrent store reads for other members.
const READS_RUNNING_MAX: usize = 2;
/// Maximum such reads, running or queued.
const READS_QUEUED_MAX: usize = 64;

#[derive(Clone)]
pub struct RepairSweeperArgs {
    pub store: Arc<dyn ObjectStore>,
    pub transport: Arc<dyn PeerTransport>,
    pub view: GroupView,
    pub catalog: SharedCatalog,
    pub registers: Arc<dyn RegisterClient>,
    pub options: RepairOptions,
    pub status_cell: Arc<RepairStatusCell>,
}

/// Returns the options for anti-entropy every `repair` (`schedule.repair`) and expiry every
/// `cleanup` (`schedule.dbCleanup`). Tombstone collection runs as often as anti-entropy, and at
/// least every ten minutes.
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

pub struct RepairSweeper {
    driver: Driver<Sweeper>,
    args: RepairSweeperArgs,
    scans: ScanCache,
    /// Store reads on behalf of other members.
    reads: BlockingReads,
}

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
            RepairSweeperMsg::Missed { id, value_bytes } => RepairEvent::Missed { id, value_bytes },
            RepairSweeperMsg::Sweep { reply } => {
                self.driver.with_machine(cx, |machine, now| machine.expedite(now.monotonic));
                let members = self.driver.machine().status().requested;
                self.step(cx, RepairEvent::Tick);
                // Reply after the step, so that the caller sees the updated status.
                return Ok(reply.end(members, Outcome::Done("started")));
            }
            RepairSweeperMsg::PeerRequest { from, request, reply } => {
                return Ok(self.on_peer_request(cx, from, request, reply));
            }
            RepairSweeperMsg::Driver(driver_message) => {
                match self.driver.accept(cx, driver_message) {
                    Err(outcome) => return Ok(outcome),
                    Ok(DriverEvent::ViewChanged) => {
                        self.on_view_changed(cx);
                        return Ok(Outcome::Done("view applied"));
                    }
                    Ok(DriverEvent::Completed(RepairCompletion::Scanned(scan))) => {
                        self.on_scanned(cx, *scan);
                        return Ok(Outcome::Done("scanned"));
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
        self.scans.on_view(cx.system.clock.monotonic(), scope.as_ref());
        self.step(cx, RepairEvent::ViewChanged(scope));
    }

    fn step(&mut self, cx: &SweeperCx<'_>, event: RepairEvent) {
        let lease = self.args.view.load().lease;
        let prefixes = self.args.catalog.segment_prefixes();
        self.driver.with_machine(cx, |machine, _| machine.set_segment_prefixes(prefixes));
        for effect in self.driver.step(cx, event, &lease) {
            self.execute(cx, effect);
        }
        self.args.status_cell.set(self.driver.machine().status());
    }

    fn execute(&mut self, cx: &SweeperCx<'_>, effect: RepairEffect) {
        match effect {
            RepairEffect::Scan { ticket, scope, alive } => {
                self.request_scan(cx, scope, alive, scan_cache::ScanWaiter::Local(ticket));
            }
            RepairEffect::ResumeScan { ticket, scope, alive, from } => {
                let (store, now) = (Arc::clone(&self.args.store), cx.system.clock.wall());
                let scan = move || store_reads::resume_scan(&*store, &scope, &alive, now, from);
                let event = move |scan| RepairCompletion::Event(RepairEvent::Scanned(ticket, scan));
                self.driver.spawn_scan(cx, scan, |scan| scan.registers as usize, event);
            }
            RepairEffect::Ask { ticket, to, request } => self.ask(cx, ticket, to, &request),
            RepairEffect::Walk { ticket, scope, other, buckets, from } => {
                let store = Arc::clone(&self.args.store);
                let walk = move || store_reads::walk(&*store, &scope, other, &buckets, &from);
                let event = move |page: Result<WalkedPage, _>| {
                    RepairCompletion::Event(RepairEvent::Walked(ticket, page.map(|it| it.part)))
                };
                self.driver.spawn_scan(cx, walk, |page| page.registers_read, event);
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
            RepairEffect::ResumeTransfers(ids) => self.args.registers.resume_transfers(ids),
            RepairEffect::Run { ticket, id, operation } => {
                self.run_round(cx, ticket, id, operation)
            }
        }
    }

    /// Reads the store on a blocking thread and feeds the result to the state machine.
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
                tracing::debug!(%to, reason, "anti-entropy request to a member failed");
                NoResponse
            })
        };
        let event =
            move |response| RepairCompletion::Event(RepairEvent::Response(ticket, response));
        self.driver.spawn(cx, response, event);
    }

    fn run_round(&self, cx: &SweeperCx<'_>, ticket: Ticket, id: ObjectId, operation: RegisterOp) {
        // Each round gets a trace of its own.
        let trace = cx.system.recorder.new_trace();
        let (system, registers) = (cx.system.clone(), Arc::clone(&self.args.registers));
        let run = async move {
            if !matches!(operation, RegisterOp::Expire | RegisterOp::PurgeTombstone(_)) {
                system.pacer.pace(Work::Repair, 1).await;
            }
            let deadline = system.clock.monotonic().plus_us(ROUND_TIMEOUT_US);
            Ok(registers.run(id, operation, trace, deadline).await)
        };
        let event = move |ended: Result<_, NoResponse>| {
            let ended = ended.unwrap_or(RegisterOutcome::Unknown);
            RepairCompletion::Event(RepairEvent::Ended(ticket, ended))
        };
        self.driver.spawn(cx, run, event);
    }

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
            return reply.end(RepairResponse::WrongScope, Outcome::Refused("wrong group or epoch"));
        };
        match request {
            RepairRequest::Compare { root, .. } => {
                let requested_at = cx.system.clock.monotonic();
                let waiter = scan_cache::ScanWaiter::Member { from, requested_at, root, reply };
                self.request_scan(cx, scope, alive, waiter);
            }
            RepairRequest::Walk { buckets, from: cursor, .. } => {
                let pacer = Arc::clone(&cx.system.pacer);
                self.respond_from_store(reply, move |store| {
                    let page = store_reads::walk(store, &scope, from, &buckets, &cursor)?;
                    pacer.spend(Work::Scan, page.registers_read);
                    Ok(RepairResponse::Part(page.part))
                })
            }
            RepairRequest::Heads { ids, .. } if ids.len() <= nomad_core::repair::HEADS_MAX => {
                self.respond_from_store(reply, move |store| {
                    store_reads::heads(store, &ids).map(RepairResponse::Heads)
                });
            }
            RepairRequest::Ballots { ids, .. } if ids.len() <= nomad_core::repair::HEADS_MAX => {
                self.respond_from_store(reply, move |store| {
                    store_reads::ballots(store, &ids).map(RepairResponse::Ballots)
                });
            }
            RepairRequest::Heads { .. } | RepairRequest::Ballots { .. } => {
                reply.send(RepairResponse::WrongScope)
            }
            RepairRequest::Watermark { .. } => {
                let response = |watermark: Option<Version>| {
                    watermark.map_or(RepairResponse::Busy, RepairResponse::Watermark)
                };
                cx.reply_later(reply, self.args.registers.watermark().map(response));
            }
        }
        Outcome::Done("accepted")
    }

    /// Responds to another member with the result of a store read on a blocking thread.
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

    fn on_repair(
        &self,
        cx: &SweeperCx<'_>,
        ids: Vec<ObjectId>,
        reply: Reply<Result<bool, ReplicationError>>,
    ) -> Outcome {
        let latest = cx.system.clock.monotonic().plus_us(ROUND_TIMEOUT_US);
        let deadline = cx.request.deadline.unwrap_or(latest);
        let ports = (Arc::clone(&self.args.registers), Arc::clone(&self.args.store));
        cx.reply_later(reply, on_demand::repair(ports, ids, cx.request.trace, deadline));
        Outcome::Done("started")
    }
}
