//! The `losses` actor: triggers the adoption of lost groups' objects (home rule 12).
//!
//! Possibly no client asks for such an object before its copies expire. So each node that has a
//! copy or its directory entry reads the object in mode `safe`, which adopts it. Until all have, spatial queries are
//! incomplete (network rule 13).

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures::{StreamExt as _, stream};
use tokio_util::task::AbortOnDropHandle;
use tracing::info;

use super::network_table::scan::read_entries;
use crate::{
    handles::network::TableStore,
    messages::{homes::HomesMsg, losses::LossesMsg},
};
use nomad_core::{
    home::{event::HomeOutcome, group_message::ObjectOp, holder_message::HomeClaim},
    model::object::ObjectId,
    network::table::NetworkTable,
    network_node::scan::ScanPage,
    register::RegisterOutcome,
};
use nomad_ports::{Clock, LocationStore, object_store::StoreError, spawn_blocking};
use nomad_runtime::{ActorContext, Address, HandlerResult, Outcome, RequestContext, Worker};

/// Location records read per page, concurrent adoptions, and the timeout of one adoption.
const PAGE_SIZE: usize = 256;
const ADOPT_CONCURRENCY: usize = 16;
const ADOPT_TIMEOUT_US: u64 = 10_000_000;
/// The delay of the first pass after a loss. It doubles after each pass that leaves objects.
const FIRST_DELAY: Duration = Duration::from_millis(500);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);
/// The delay after a complete pass.
const INTERVAL: Duration = Duration::from_secs(3_600);

#[derive(Clone)]
pub struct LossesArgs {
    pub tables: Arc<TableStore>,
    pub location_store: Arc<dyn LocationStore>,
    /// Adopts the objects.
    pub homes: Address<HomesMsg>,
}

pub struct LossesActor {
    args: LossesArgs,
    /// The task that runs the passes.
    passes: Option<AbortOnDropHandle<()>>,
}

impl Worker for LossesActor {
    type Msg = LossesMsg;
    type Args = LossesArgs;

    fn start(args: &LossesArgs, cx: &ActorContext<'_, LossesMsg>) -> Result<Self, String> {
        let (mut changes, me) = (args.tables.watch(), cx.me.clone());
        changes.mark_changed();
        cx.tasks.spawn(async move {
            let mut known = 0;
            while changes.changed().await.is_ok() {
                let table = changes.borrow_and_update().table.clone();
                if table.as_ref().is_some_and(|table| table.header.rebuild.is_some()) {
                    continue;
                }
                let count = table.as_deref().map_or(0, NetworkTable::lost_count);
                if std::mem::replace(&mut known, count) != count {
                    me.tell(
                        me.name(),
                        RequestContext::default(),
                        LossesMsg::LostGroupsChanged(count),
                    );
                }
            }
        });
        Ok(Self { args: args.clone(), passes: None })
    }

    fn handle(&mut self, cx: &ActorContext<'_, LossesMsg>, message: LossesMsg) -> HandlerResult {
        let LossesMsg::LostGroupsChanged(count) = message;
        let (args, clock) = (self.args.clone(), Arc::clone(&cx.system.clock));
        let passes = async move {
            let mut delay = FIRST_DELAY;
            loop {
                tokio::time::sleep(delay).await;
                delay = (2 * delay).min(RETRY_DELAY_MAX);
                if adopt_orphans(&args, &*clock).await == Some(0) {
                    args.tables.adopted.store(count, Relaxed);
                    delay = INTERVAL;
                }
            }
        };
        self.passes = (count > 0).then(|| AbortOnDropHandle::new(cx.tasks.spawn(passes)));
        Ok(Outcome::Done("scheduled"))
    }
}

/// Reads each object that this node's copies or directory entries place in a lost group. Returns the
/// number of reads that failed; `None` if the store cannot be read.
async fn adopt_orphans(args: &LossesArgs, clock: &dyn Clock) -> Option<usize> {
    let table = args.tables.status().table.clone()?;
    let is_lost =
        |claim: Option<&HomeClaim>| claim.is_some_and(|it| table.lost_at(&it.group).is_some());
    let (mut after, mut pass) = (None, Pass::default());
    loop {
        let (store, last) = (Arc::clone(&args.location_store), after.take());
        let read = spawn_blocking(move || store.location_records(last.as_ref(), PAGE_SIZE));
        let records = read.await.ok()?.ok()?;
        let Some((last, _)) = records.last() else { break };
        after = Some(last.clone());
        let orphans = records.into_iter().filter(|(_, record)| is_lost(record.last_home()));
        pass.adopt(args, clock, orphans.map(|(id, _)| id).collect()).await;
    }
    // The objects without a copy, for the report.
    let (mut after, network, mut has_more) = (None, table.network(), table.is_adopting());
    while has_more {
        let store = Arc::clone(&args.location_store);
        let read = spawn_blocking(move || read_entries(&*store, network, after));
        let ScanPage { items, next, .. } = match read.await.ok()? {
            // A corrupt entry must not keep the adoption from ending. Its other replicas read on.
            Err(StoreError::Damaged { .. }) => break,
            page => page.ok()?,
        };
        let orphans = items.into_iter().filter(|it| is_lost(it.entry.homes.claims.iter().max()));
        pass.adopt(args, clock, orphans.map(|item| item.id).collect()).await;
        (has_more, after) = (next.is_some(), next);
    }
    let Pass { count, left } = pass;
    if count > 0 {
        info!(count, left, "finished an adoption pass over the objects of lost groups");
    }
    Some(left)
}

/// The number of reads in a pass, and of those that failed.
#[derive(Default)]
struct Pass {
    count: usize,
    left: usize,
}

impl Pass {
    async fn adopt(&mut self, args: &LossesArgs, clock: &dyn Clock, ids: Vec<ObjectId>) {
        let from = Arc::<str>::from("losses");
        let asked = stream::iter(ids).map(|id| {
            let deadline = Some(clock.monotonic().plus_us(ADOPT_TIMEOUT_US));
            let cx = RequestContext { deadline, ..RequestContext::default() };
            let operation = ObjectOp::Read;
            let make =
                |reply| HomesMsg::Begin { id, operation, ownership: None, hint: None, reply };
            args.homes.ask(&from, cx, make)
        });
        let ended: Vec<_> = asked.buffer_unordered(ADOPT_CONCURRENCY).collect().await;
        self.count += ended.len();
        self.left += ended.iter().filter(|it| !it.as_ref().is_ok_and(is_final)).count();
    }
}

/// Returns whether a read has found the object adopted, or has found that it never can be.
fn is_final(outcome: &HomeOutcome) -> bool {
    matches!(
        outcome.result,
        Ok(RegisterOutcome::Read(_) | RegisterOutcome::Locked(_) | RegisterOutcome::Unrecoverable)
    )
}
