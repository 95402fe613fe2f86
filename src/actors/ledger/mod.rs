//! The `ledger` actor: tells which member stores which object, by asking the members. It also drives
//! [`LedgerCounter`].

mod members;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::{FutureExt as _, TryFutureExt as _, future::OptionFuture};

use super::shared::blocking_reads::BlockingReads;
use crate::{
    group_view::GroupView,
    handles::catalog::SharedCatalog,
    messages::{ledger::LedgerMsg, membership::ControlReply},
};
use nomad_core::{
    group::{PeerError, control::ControlError},
    ledger::{
        CounterStatus, ENTRIES_MAX, LedgerCounter, LedgerEffect, LedgerEnv, LedgerEvent,
        LedgerRequest, LedgerResponse, LedgerScope,
    },
    model::{node_id::NodeId, object::ObjectId, work_budget::Work},
    register::error::forgettable_member,
    state_machine::NoResponse,
};
use nomad_ports::{ObjectStore, PeerTransport};
use nomad_runtime::{
    ActorContext, HandlerResult, Outcome, Reply, StatusCell, Worker,
    driver::{Driver, DriverEvent, DriverMessage},
};

/// Maximum number of store reads that run, and that run or wait.
const READS_RUNNING_MAX: usize = 2;
const READS_MAX: usize = 256;

#[derive(Clone)]
pub struct LedgerArgs {
    pub store: Arc<dyn ObjectStore>,
    pub transport: Arc<dyn PeerTransport>,
    pub view: GroupView,
    pub catalog: SharedCatalog,
    /// The longest pause between counts: see [`LedgerCounter::new`].
    pub count_interval: Duration,
    pub status_cell: Arc<LedgerStatusCell>,
}

/// The ledger's published status.
pub type LedgerStatusCell = StatusCell<CounterStatus>;

pub struct LedgerActor {
    driver: Driver<LedgerCounter>,
    args: LedgerArgs,
    reads: BlockingReads,
    /// The unreachable members that an operator has taken out of the ledger.
    forgotten: BTreeSet<NodeId>,
}

type LedgerCx<'a> = ActorContext<'a, LedgerMsg>;

impl Worker for LedgerActor {
    type Msg = LedgerMsg;
    type Args = LedgerArgs;

    fn start(args: &LedgerArgs, cx: &LedgerCx<'_>) -> Result<Self, String> {
        let interval_us = args.count_interval.as_micros() as u64;
        let mut driver =
            Driver::new(cx, LedgerCounter::new(args.view.load().this.node, interval_us));
        driver.watch_view(cx, args.view.watch());
        cx.tell(cx.me, LedgerMsg::Driver(DriverMessage::ViewChanged));
        let reads = BlockingReads::new(cx.tasks, READS_RUNNING_MAX, READS_MAX);
        Ok(Self { driver, args: args.clone(), reads, forgotten: BTreeSet::new() })
    }

    fn handle(&mut self, cx: &LedgerCx<'_>, message: LedgerMsg) -> HandlerResult {
        Ok(match message {
            LedgerMsg::PeerRequest { request, reply, .. } => self.on_request(cx, request, reply),
            LedgerMsg::List { after, limit, reply } => match self.scope() {
                Ok(scope) => {
                    cx.reply_later(reply, self.read_page(cx, &scope, (after, limit)).map(Ok));
                    Outcome::Done("asked the members")
                }
                Err(error) => reply.end(Err(error), Outcome::Refused("no group")),
            },
            LedgerMsg::AddReference { id, peer, reply } => self.check_replica(cx, id, &peer, reply),
            LedgerMsg::Forget { peer, reply } => {
                let member = forgettable_member(&self.args.view.load(), &peer);
                let is_new = member.map(|it| it.is_some_and(|node| self.forgotten.insert(node)));
                reply.end(is_new.map_err(Into::into), Outcome::Done("responded"))
            }
            LedgerMsg::Driver(driver_message) => match self.driver.accept(cx, driver_message) {
                Err(outcome) => outcome,
                Ok(DriverEvent::ViewChanged) => self.on_view_changed(cx),
                Ok(DriverEvent::Completed(event)) => self.step(cx, event),
                Ok(DriverEvent::Due) => self.step(cx, LedgerEvent::Tick),
            },
        })
    }
}

impl LedgerActor {
    fn scope(&self) -> Result<LedgerScope, ControlError> {
        let view = self.args.view.load();
        LedgerScope::from_view(&view).ok_or_else(|| view.no_group())
    }

    fn on_view_changed(&mut self, cx: &LedgerCx<'_>) -> Outcome {
        let scope = self.scope().ok();
        self.forgotten.retain(|node| {
            scope.as_ref().is_some_and(|it| it.members.contains(node) && !it.alive.contains(node))
        });
        self.step(cx, LedgerEvent::ViewChanged(scope))
    }

    fn on_request(
        &mut self,
        cx: &LedgerCx<'_>,
        request: LedgerRequest,
        reply: Reply<LedgerResponse>,
    ) -> Outcome {
        if let LedgerRequest::Count { has_changed } = request {
            let response = self.driver.with_machine(cx, |it, _| it.serve_count(has_changed));
            return reply.end(response, Outcome::Done("responded"));
        }
        match self.reads.spawn(reply, self.local_read(request, cx.system.clock.wall().secs())) {
            Ok(()) => Outcome::Done("reading the store"),
            Err(reply) => {
                reply.end(LedgerResponse::Unavailable, Outcome::Refused("too many reads"))
            }
        }
    }

    fn check_replica(
        &self,
        cx: &LedgerCx<'_>,
        id: ObjectId,
        peer: &str,
        reply: ControlReply,
    ) -> Outcome {
        let node = match self.args.view.load().member(peer) {
            Ok(member) => member.node,
            Err(error) => return reply.end(Err(error), Outcome::Refused("rejected")),
        };
        let response = self.ask(cx, node, LedgerRequest::Holds { id: id.clone() });
        cx.reply_later(reply, async move {
            let reason = match response.await {
                Ok(LedgerResponse::Holds(true)) => return Ok(false),
                Ok(LedgerResponse::Holds(false)) => {
                    return Err(PeerError::NotHeld { node, id: id.to_string() }.into());
                }
                Ok(_) => "it cannot read its store now".to_owned(),
                Err(reason) => reason,
            };
            Err(ControlError::Unreachable { address: node.to_string(), reason })
        });
        Outcome::Done("asked the member")
    }

    fn step(&mut self, cx: &LedgerCx<'_>, event: LedgerEvent) -> Outcome {
        let stats = self.args.store.stats();
        let env = LedgerEnv {
            writes: stats.writes + stats.register_writes + stats.swept,
            segment_prefixes: self.args.catalog.segment_prefixes(),
        };
        for effect in self.driver.step(cx, event, &env) {
            match effect {
                LedgerEffect::ReadPage { ticket, after } => {
                    let page = self.scope().map(|it| self.read_page(cx, &it, (after, ENTRIES_MAX)));
                    let page = OptionFuture::from(page.ok());
                    let pacer = Arc::clone(&cx.system.pacer);
                    let page = async move {
                        let page = page.await.ok_or(NoResponse)?;
                        pacer.pace(Work::Scan, page.entries_read as usize).await;
                        Ok(page)
                    };
                    self.driver.spawn(cx, page, move |page| LedgerEvent::Page(ticket, page));
                }
                LedgerEffect::Ask { ticket, to, request } => {
                    let response = self.ask(cx, to, request).map_err(|_| NoResponse);
                    self.driver.spawn(cx, response, move |it| LedgerEvent::Response(ticket, it));
                }
            }
        }
        self.args.status_cell.set(self.driver.machine().status().clone());
        Outcome::Done("stepped")
    }
}
