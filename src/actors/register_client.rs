//! The register operations of background work: repair, garbage collection and publication.

use std::sync::Arc;

use futures::{FutureExt as _, future::BoxFuture};

use crate::{
    group_view::GroupView,
    handles::{publisher::PublisherHandle, shard_router::ShardRouter},
    messages::{homes::HomesMsg, outbox::OutboxMsg},
};
use nomad_core::{
    home::{
        GroupName, HomeEpoch, OwnershipChange,
        group_message::{GroupRequest, GroupResponse, ObjectOp},
        holder_message::HomeClaim,
        resumption::UnfinishedTransfer,
    },
    model::{
        object::{ObjectId, Version},
        time::MonotonicUs,
        trace::TraceContext,
    },
    register::{RegisterOp, RegisterOutcome},
    trigger::TriggerStep,
};
use nomad_ports::{Clock, RegisterClient};
use nomad_runtime::{Address, RequestContext};

/// The time allowed for the outbox to persist its watermark.
const WATERMARK_TIMEOUT_US: u64 = 5_000_000;

/// Runs register operations on this node's shard workers.
pub struct ShardRegisterClient {
    pub router: ShardRouter,
    pub publisher: PublisherHandle,
    pub outbox: Address<OutboxMsg>,
    pub homes: Option<Address<HomesMsg>>,
    pub view: GroupView,
    pub clock: Arc<dyn Clock>,
    pub from: Arc<str>,
}

/// Purges a federated group's tombstone. The holders and the directory must know of the delete
/// first, or an older copy or fast write could resurrect the object (home rule 9).
async fn purge_in_network(
    (router, publisher): (&ShardRouter, &PublisherHandle),
    (homes, from): (&Address<HomesMsg>, &Arc<str>),
    cx: RequestContext,
    id: ObjectId,
    version: Version,
) -> RegisterOutcome {
    let query = RegisterOp::ChangeOwnership(OwnershipChange::Refuse { epoch: HomeEpoch::NONE });
    let RegisterOutcome::Ownership(state) = router.run_to_outcome(from, cx, &id, query).await
    else {
        return RegisterOutcome::Busy;
    };
    if state.tracking.has_backlog() {
        // The tombstone stays (trigger rule 6). The evaluation removes the backlog of a deleted rule.
        router.run_to_outcome(from, cx, &id, RegisterOp::Trigger(TriggerStep::Evaluate)).await;
        return RegisterOutcome::Busy;
    }
    // A sealed tombstone stays in any case, and a later write makes the purge a no-op.
    let is_current =
        state.ownership.is_home(&state.value) && state.value.version() == Some(version);
    let epoch = state.ownership.epoch;
    if is_current {
        let record = |reply| HomesMsg::RecordDelete { id: id.clone(), epoch, version, reply };
        let is_recorded = publisher.confirm(from, cx, &id).await
            && homes.ask(from, cx, record).await.is_ok_and(|outcome| outcome.result.is_ok());
        if !is_recorded {
            return RegisterOutcome::Busy;
        }
    } else if state.value.version() == Some(version) {
        return RegisterOutcome::Busy;
    }
    let outcome = router.run_to_outcome(from, cx, &id, RegisterOp::PurgeTombstone(version)).await;
    if is_current && outcome == RegisterOutcome::Done {
        homes.tell(from, RequestContext::default(), HomesMsg::Purged { id, epoch });
    }
    outcome
}

impl RegisterClient for ShardRegisterClient {
    fn run(
        &self,
        id: ObjectId,
        operation: RegisterOp,
        trace: TraceContext,
        deadline: MonotonicUs,
    ) -> BoxFuture<'static, RegisterOutcome> {
        let (router, from) = (self.router.clone(), Arc::clone(&self.from));
        let publisher = self.publisher.clone();
        let is_shared = self.view.load().is_federated() && !id.is_hidden();
        let homes = self.homes.clone().filter(|_| is_shared);
        Box::pin(async move {
            let cx = RequestContext { trace, deadline: Some(deadline) };
            match (operation, homes) {
                (RegisterOp::PurgeTombstone(version), Some(homes))
                    if version != Version::default() =>
                {
                    purge_in_network((&router, &publisher), (&homes, &from), cx, id, version).await
                }
                (operation, _) => router.run_to_outcome(&from, cx, &id, operation).await,
            }
        })
    }

    fn watermark(&self) -> BoxFuture<'static, Option<Version>> {
        let (outbox, from) = (self.outbox.clone(), Arc::clone(&self.from));
        let deadline = Some(self.clock.monotonic().plus_us(WATERMARK_TIMEOUT_US));
        Box::pin(async move {
            let cx = RequestContext { deadline, ..RequestContext::default() };
            let asked = outbox.ask(&from, cx, |reply| OutboxMsg::Watermark { reply }).await;
            asked.ok().and_then(Result::ok)
        })
    }

    fn transfer(
        &self,
        id: ObjectId,
        to: GroupName,
        trace: TraceContext,
        deadline: MonotonicUs,
    ) -> BoxFuture<'static, bool> {
        let own = self.view.load().group().map(|table| GroupName::from(table.name.as_str()));
        let Some((homes, from)) = self.homes.clone().zip(own) else {
            return std::future::ready(false).boxed();
        };
        let sender = Arc::clone(&self.from);
        Box::pin(async move {
            let cx = RequestContext { trace, deadline: Some(deadline) };
            let request = Box::new(GroupRequest::Execute {
                id,
                operation: ObjectOp::Transfer { to },
                idempotency_key: None,
            });
            let asked =
                homes.ask(&sender, cx, |reply| HomesMsg::GroupRequest { from, request, reply });
            let Ok(GroupResponse::Executed(ended)) = asked.await else { return false };
            // `NotHome` means that the object has already left.
            matches!(*ended, RegisterOutcome::Done | RegisterOutcome::NotHome(_))
        })
    }

    fn resume_transfers(&self, ids: Vec<ObjectId>) {
        if let Some(homes) = &self.homes {
            let transfers = ids.into_iter().map(|id| UnfinishedTransfer { id, target: None });
            homes.tell(
                &self.from,
                RequestContext::default(),
                HomesMsg::ResumeTransfers { transfers: transfers.collect() },
            );
        }
    }

    fn check_fork(&self, id: ObjectId, with: HomeClaim) {
        if let Some(homes) = &self.homes {
            let rival = HomesMsg::ForkSuspected { id, home: with };
            homes.tell(&self.from, RequestContext::default(), rival);
        }
    }
}
