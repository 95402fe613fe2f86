//! Scan cache: one scan of the registers runs at a time and is shared by all who need it. It stays
//! valid until the next write.

use std::{collections::BTreeSet, sync::Arc};

use super::{RepairSweeper, SweeperCx, store_reads};
use crate::messages::repair_sweeper::{CompletedScan, RepairCompletion};
use nomad_core::{
    model::{node_id::NodeId, time::MonotonicUs},
    repair::{
        RegisterScan, RepairEvent, RepairResponse, RepairScope, SCAN_AGE_US_MAX, digest::Sum,
    },
    state_machine::{NoResponse, Ticket},
};
use nomad_ports::ObjectStore;
use nomad_runtime::Reply;

/// Maximum waiters for a scan.
const WAITING_MAX: usize = 256;

#[derive(Debug)]
pub(super) enum ScanWaiter {
    /// This node's own sweeper.
    Local(Ticket),
    /// Another member's comparison request.
    Member { from: NodeId, requested_at: MonotonicUs, root: Sum, reply: Reply<RepairResponse> },
}

#[derive(Debug, Default)]
pub(super) struct ScanCache {
    last: Option<CompletedScan>,
    is_running: bool,
    waiting: Vec<(RepairScope, BTreeSet<NodeId>, ScanWaiter)>,
    /// The scope and its live members, and since when they are unchanged.
    view: Option<(RepairScope, BTreeSet<NodeId>)>,
    changed_at: MonotonicUs,
}

impl ScanCache {
    /// Invalidates the earlier scans if the view has changed. They may lack the transfers that a
    /// member began before it failed, even if that member is already back.
    pub fn on_view(&mut self, now: MonotonicUs, view: Option<&(RepairScope, BTreeSet<NodeId>)>) {
        if self.view.as_ref() != view {
            (self.view, self.changed_at) = (view.cloned(), now);
        }
    }

    fn is_valid(&self, it: &CompletedScan, scope: &RepairScope, alive: &BTreeSet<NodeId>) -> bool {
        it.scope == *scope && it.alive == *alive && it.started_at >= self.changed_at
    }
}

fn writes(store: &dyn ObjectStore) -> u64 {
    let counts = store.stats();
    counts.writes.wrapping_add(counts.register_writes)
}

impl RepairSweeper {
    /// Delivers the last scan to `waiter` if it is still valid; otherwise queues it for a new one.
    pub(super) fn request_scan(
        &mut self,
        cx: &SweeperCx<'_>,
        scope: RepairScope,
        alive: BTreeSet<NodeId>,
        waiter: ScanWaiter,
    ) {
        let now = cx.system.clock.monotonic();
        let written = writes(&*self.args.store);
        let is_reusable = |last: &&CompletedScan| {
            let is_fresh = last.writes == written || now.since(last.started_at) < SCAN_AGE_US_MAX;
            self.scans.is_valid(last, &scope, &alive) && last.scan.is_ok() && is_fresh
        };
        if let Some(last) = self.scans.last.as_ref().filter(is_reusable) {
            let scan = last.scan.clone();
            return self.deliver_scan(cx, waiter, scan);
        }
        if self.scans.waiting.len() >= WAITING_MAX {
            return self.deliver_scan(cx, waiter, Err(NoResponse));
        }
        self.scans.waiting.push((scope, alive, waiter));
        self.start_next_scan(cx);
    }

    fn start_next_scan(&mut self, cx: &SweeperCx<'_>) {
        let Some((scope, alive, _)) = self.scans.waiting.first().filter(|_| !self.scans.is_running)
        else {
            return;
        };
        self.scans.is_running = true;
        let (scope, alive) = (scope.clone(), alive.clone());
        let store = Arc::clone(&self.args.store);
        let (started_at, writes) = (cx.system.clock.monotonic(), writes(&*store));
        let scan = store_reads::scan(store, cx.system.clone(), scope.clone(), alive.clone());
        let guard = self.driver.optional_guard(cx);
        // It may take minutes, so it ends with the actor.
        cx.tasks.spawn(async move {
            let completed = CompletedScan { scan: scan.await, scope, alive, writes, started_at };
            guard.complete(RepairCompletion::Scanned(Box::new(completed)));
        });
    }

    pub(super) fn on_scanned(&mut self, cx: &SweeperCx<'_>, completed: CompletedScan) {
        self.scans.is_running = false;
        let waiting = std::mem::take(&mut self.scans.waiting);
        for (scope, alive, waiter) in waiting {
            if self.scans.is_valid(&completed, &scope, &alive) {
                self.deliver_scan(cx, waiter, completed.scan.clone());
            } else {
                self.scans.waiting.push((scope, alive, waiter));
            }
        }
        self.scans.last = Some(completed);
        self.start_next_scan(cx);
    }

    fn deliver_scan(
        &mut self,
        cx: &SweeperCx<'_>,
        waiter: ScanWaiter,
        scan: Result<RegisterScan, NoResponse>,
    ) {
        match waiter {
            ScanWaiter::Local(ticket) => {
                // Sent as a message, because the state machine is in the middle of a step.
                let event = RepairCompletion::Event(RepairEvent::Scanned(ticket, scan));
                self.driver.complete_now(cx, event);
            }
            ScanWaiter::Member { from, requested_at, root, reply } => {
                let shared = scan.ok().and_then(|mut scan| scan.shared.remove(&from));
                if shared.as_ref().is_some_and(|digest| digest.root() == root) {
                    let event = RepairEvent::Matched(from, requested_at);
                    self.driver.complete_now(cx, RepairCompletion::Event(event));
                }
                reply.send(match shared {
                    None => RepairResponse::Busy,
                    Some(digest) if digest.root() == root => RepairResponse::Equal,
                    Some(digest) => RepairResponse::Buckets(digest.buckets().to_vec()),
                });
            }
        }
    }
}
