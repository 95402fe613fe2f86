//! Asks the members what they store, and reads the local store for them.

use std::{sync::Arc, time::Duration};

use futures::{
    FutureExt as _,
    future::{BoxFuture, join_all},
};

use super::{LedgerActor, LedgerCx};
use crate::{
    messages::ledger::{LedgerMsg, REQUEST_TIMEOUT},
    rpc::handler,
};
use nomad_core::{
    ledger::{
        ENTRIES_MAX, HeldObject, Inventory, LedgerPage, LedgerRequest, LedgerResponse, LedgerScope,
    },
    model::{node_id::NodeId, object::ObjectId, time::UnixSecs},
    register::{SHARDS, shard_of},
};
use nomad_ports::{
    ObjectStore,
    object_store::{RegisterHead, StoreError},
};
use nomad_runtime::RequestContext;

/// Registers read from the store at a time.
const READ_MAX: usize = 128;

impl LedgerActor {
    /// Sends a request to a member, which may be this node.
    pub(super) fn ask(
        &self,
        cx: &LedgerCx<'_>,
        to: NodeId,
        request: LedgerRequest,
    ) -> BoxFuture<'static, Result<LedgerResponse, String>> {
        // Leave a client the time to get what the other members have sent.
        let now = cx.system.clock.monotonic();
        let left = cx.request.deadline.map(|at| Duration::from_micros(at.since(now) / 2));
        let timeout = left.map_or(REQUEST_TIMEOUT, |left| left.min(REQUEST_TIMEOUT));
        if to == self.args.view.load().this.node {
            let deadline = Some(now.plus_us(timeout.as_micros() as u64));
            let (me, context) = (cx.me.clone(), RequestContext { deadline, ..cx.request });
            return Box::pin(async move {
                let make = |reply| LedgerMsg::PeerRequest { from: to, request, reply };
                me.ask(me.name(), context, make).await.map_err(|error| error.to_string())
            });
        }
        handler::ask::<LedgerMsg>(&self.args.transport, to, cx.request.trace, &request, timeout)
    }

    /// Merges a page from the inventories of the members that are alive.
    pub(super) fn read_page(
        &self,
        cx: &LedgerCx<'_>,
        scope: &LedgerScope,
        (after, limit): (Option<ObjectId>, usize),
    ) -> BoxFuture<'static, LedgerPage> {
        let limit = limit.clamp(1, ENTRIES_MAX);
        let share = LedgerPage::share(limit, scope.alive.len()) as u32;
        let request = LedgerRequest::Inventory { after, limit: share };
        let inventory = |&node| {
            let asked = scope.alive.contains(&node).then(|| self.ask(cx, node, request.clone()));
            async move {
                match asked?.await {
                    Ok(LedgerResponse::Inventory(inventory)) => Some(inventory),
                    _ => None,
                }
            }
            .map(move |inventory| (node, inventory))
        };
        let inventories = join_all(scope.members.difference(&self.forgotten).map(inventory));
        inventories.map(move |all| LedgerPage::merge(all.into_iter().collect(), limit)).boxed()
    }

    /// Returns the blocking read that serves a request from the local store.
    pub(super) fn local_read(
        &self,
        request: LedgerRequest,
        now: UnixSecs,
    ) -> impl FnOnce() -> LedgerResponse + use<> {
        let store = Arc::clone(&self.args.store);
        move || {
            let response = match request {
                LedgerRequest::Inventory { after, limit } => {
                    inventory(&*store, after, limit.max(1), now).map(LedgerResponse::Inventory)
                }
                LedgerRequest::Holds { id } => store.register(&id).map(|held| {
                    LedgerResponse::Holds(held.is_some_and(|it| it.value.object().is_some()))
                }),
                LedgerRequest::Count { .. } => Ok(LedgerResponse::Unavailable),
            };
            response.unwrap_or_else(|error| {
                tracing::debug!(%error, "the ledger cannot read the store");
                LedgerResponse::Unavailable
            })
        }
    }
}

/// Reads up to `limit` objects after a cursor, and the tombstones between them.
fn inventory(
    store: &dyn ObjectStore,
    mut after: Option<ObjectId>,
    mut limit: u32,
    now: UnixSecs,
) -> Result<Inventory, StoreError> {
    let (mut entries, mut shard) = (Vec::new(), after.as_ref().map_or(0, shard_of));
    while shard < SHARDS {
        let heads = store.object_registers(shard, after.as_ref(), READ_MAX)?;
        after = heads.last().map(|head| head.id.clone());
        shard += u8::from(after.is_none());
        for RegisterHead { id, version, is_live, expires_at, is_damaged, .. } in heads {
            let Some(version) = version.filter(|_| !is_damaged && !id.is_hidden()) else {
                continue;
            };
            let is_live = is_live && expires_at.is_none_or(|at| now < at);
            if entries.len() == ENTRIES_MAX || (is_live && limit == 0) {
                return Ok(Inventory { entries, has_more: true });
            }
            limit -= u32::from(is_live);
            entries.push(HeldObject { id, version, expires_at, is_live });
        }
    }
    Ok(Inventory { entries, has_more: false })
}
