//! The `transactions` actor: drives [`TransactionCoordinator`], which runs this node's transactions
//! and resolves the intents that its other operations meet. It also sweeps the intents in the local
//! replicas.

use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::{
    conflicts::ConflictResolver,
    home_path::{HomePath, HomePathError},
};
use crate::{handles::shard_router::ShardRouter, messages::transactions::TransactionsMsg};
use nomad_core::{
    model::time::MonotonicUs,
    read::listing::ListingQuery,
    register::{OpId, RegisterOp, error::ReplicationError},
    state_machine::NoResponse,
    transaction::{
        Committed, StepError, TransactionCoordinator, TransactionEffect, TransactionEvent,
        TransactionFailure, TransactionOptions, TransactionStats, WaitOutcome,
    },
};
use nomad_ports::ObjectStore;
use nomad_runtime::{
    ActorContext, HandlerResult, Outcome, Reply, RequestContext, StatusCell, Worker,
    driver::{Driver, DriverEvent},
};

/// A request ends this long before its caller stops waiting, so that the caller learns why.
const RESPONSE_MARGIN_US: u64 = 100_000;
const SWEEP_INTERVAL_US: u64 = 2_000_000;
/// Maximum number of intents per sweep.
const SWEPT_MAX: usize = 4_096;

#[derive(Clone)]
pub struct TransactionsArgs {
    pub homes: HomePath,
    pub conflicts: ConflictResolver,
    pub store: Arc<dyn ObjectStore>,
    pub router: ShardRouter,
    pub status_cell: Arc<StatusCell<TransactionStats>>,
}

pub struct TransactionsActor {
    args: TransactionsArgs,
    driver: Driver<TransactionCoordinator>,
    transactions: FxHashMap<OpId, Reply<Result<Committed, TransactionFailure>>>,
    waits: FxHashMap<OpId, Reply<WaitOutcome>>,
    last_op: OpId,
    sweep_at: MonotonicUs,
    /// The number of sweeps. Two in a row cover the same page of the intents.
    sweeps: u64,
    sweep_after: Option<String>,
}

fn step_error(error: HomePathError) -> StepError {
    match error {
        HomePathError::Home(error) => StepError::Home(error),
        HomePathError::Replication(error) => StepError::Replication(error),
        HomePathError::Ask(_) => StepError::Replication(ReplicationError::Unknown),
    }
}

type TransactionsCx<'a> = ActorContext<'a, TransactionsMsg>;

impl Worker for TransactionsActor {
    type Msg = TransactionsMsg;
    type Args = TransactionsArgs;

    fn start(args: &TransactionsArgs, cx: &TransactionsCx<'_>) -> Result<Self, String> {
        let options = TransactionOptions::default();
        let mut driver =
            Driver::new(cx, TransactionCoordinator::new(options, args.status_cell.read()));
        driver.wake_after(cx, SWEEP_INTERVAL_US);
        Ok(Self {
            args: args.clone(),
            driver,
            transactions: FxHashMap::default(),
            waits: FxHashMap::default(),
            last_op: 0,
            sweep_at: MonotonicUs(0),
            sweeps: 0,
            sweep_after: None,
        })
    }

    fn handle(&mut self, cx: &TransactionsCx<'_>, message: TransactionsMsg) -> HandlerResult {
        let (now, trace) = (cx.system.clock.monotonic(), cx.request.trace);
        let left_us = cx.request.deadline.map_or(SWEEP_INTERVAL_US, |at| at.since(now));
        let deadline = now.plus_us(left_us - RESPONSE_MARGIN_US.min(left_us / 10));
        self.last_op += 1;
        let op = self.last_op;
        let event = match message {
            TransactionsMsg::Begin { operations, reply } => {
                self.transactions.insert(op, reply);
                TransactionEvent::Begin {
                    op,
                    operations,
                    key: trace.idempotency_key,
                    deadline,
                    trace,
                }
            }
            TransactionsMsg::Wait { id, read, priority, since, reply } => {
                self.waits.insert(op, reply);
                TransactionEvent::Wait { op, id, read, priority, since, deadline, trace }
            }
            TransactionsMsg::Driver(driver_message) => match self.driver.accept(cx, driver_message)
            {
                Err(outcome) => return Ok(outcome),
                Ok(DriverEvent::Completed(event)) => event,
                Ok(DriverEvent::Due | DriverEvent::ViewChanged) => self.on_due(cx, now),
            },
        };
        for effect in self.driver.step(cx, event, &self.args.homes) {
            self.execute(cx, effect);
        }
        self.args.status_cell.set(self.driver.machine().stats());
        Ok(Outcome::Done("stepped"))
    }
}

impl TransactionsActor {
    /// Returns the next sweep if it is due, and otherwise a tick.
    fn on_due(&mut self, cx: &TransactionsCx<'_>, now: MonotonicUs) -> TransactionEvent {
        if now < self.sweep_at {
            self.driver.wake_after(cx, self.sweep_at.since(now));
            return TransactionEvent::Tick;
        }
        self.sweep_at = now.plus_us(SWEEP_INTERVAL_US);
        self.driver.wake_after(cx, SWEEP_INTERVAL_US);
        let after = self.sweep_after.clone();
        let intents = self.args.store.intents(&ListingQuery {
            prefix: String::new(),
            after,
            limit: SWEPT_MAX,
        });
        self.sweeps += 1;
        if self.sweeps.is_multiple_of(2) {
            self.sweep_after = intents.get(SWEPT_MAX - 1).map(|(id, _)| id.to_string());
        }
        TransactionEvent::Sweep { intents }
    }

    fn execute(&mut self, cx: &TransactionsCx<'_>, effect: TransactionEffect) {
        match effect {
            TransactionEffect::Execute { ticket, id, operation, deadline, trace } => {
                // The step belongs to its transaction's trace, whichever message has caused it.
                let request = RequestContext { trace, deadline: Some(deadline) };
                let (homes, from) = (self.args.homes.clone(), Arc::clone(cx.me.name()));
                let executed = async move {
                    let ended = homes.run_once(&from, request, &id, &operation).await;
                    Ok(ended.map(|(outcome, _)| outcome).map_err(step_error))
                };
                let event = move |result: Result<_, NoResponse>| TransactionEvent::Executed {
                    ticket,
                    result: result.unwrap_or(Err(StepError::UNKNOWN)),
                };
                self.driver.spawn(&cx.with_request(request), executed, event);
            }
            TransactionEffect::SaveRolledBack { ticket, id, locked } => {
                let conflicts = self.args.conflicts.clone();
                let saved = async move { Ok(conflicts.record_rolled_back(&id, &locked).await) };
                let event = move |saved: Result<bool, NoResponse>| TransactionEvent::Saved {
                    ticket,
                    is_durable: saved.unwrap_or(false),
                };
                self.driver.spawn(cx, saved, event);
            }
            TransactionEffect::Repair { id } => {
                let (router, from) = (self.args.router.clone(), Arc::clone(cx.me.name()));
                cx.tasks.spawn(async move {
                    router
                        .run_to_outcome(&from, RequestContext::default(), &id, RegisterOp::Repair)
                        .await;
                });
            }
            TransactionEffect::Complete { op, result } => {
                if let Some(reply) = self.transactions.remove(&op) {
                    reply.send(result);
                }
            }
            TransactionEffect::Resume { op, outcome } => {
                if let Some(reply) = self.waits.remove(&op) {
                    reply.send(outcome);
                }
            }
        }
    }
}
