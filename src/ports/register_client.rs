//! Port for running register rounds on behalf of background work rather than clients.

use futures::future::BoxFuture;

use nomad_core::{
    home::{GroupName, holder_message::HomeClaim},
    model::{
        object::{ObjectId, Version},
        time::MonotonicUs,
        trace::TraceContext,
    },
    register::{RegisterOp, RegisterOutcome},
};

/// Client for the registers of this node's group.
pub trait RegisterClient: Send + Sync + 'static {
    /// Executes an operation with this node as the proposer. An operation that has started but not
    /// finished by `deadline` yields [`RegisterOutcome::Unknown`].
    fn run(
        &self,
        id: ObjectId,
        operation: RegisterOp,
        trace: TraceContext,
        deadline: MonotonicUs,
    ) -> BoxFuture<'static, RegisterOutcome>;

    /// Makes this node durably promise to submit no more fast writes at or below the returned
    /// version (rule 12). `None` if it cannot promise that now.
    fn watermark(&self) -> BoxFuture<'static, Option<Version>>;

    /// Transfers an object that lives in this group, or is sealed here, to the group `to`. Returns
    /// `false` if the transfer is incomplete or its outcome unknown.
    fn transfer(
        &self,
        id: ObjectId,
        to: GroupName,
        trace: TraceContext,
        deadline: MonotonicUs,
    ) -> BoxFuture<'static, bool>;

    /// Queues background work for objects whose transfer is unfinished or unacknowledged. Any that
    /// are missed are found again later.
    fn resume_transfers(&self, ids: Vec<ObjectId>);

    /// Starts a background check of whether a local object has a second home (home rule 18).
    fn check_fork(&self, id: ObjectId, with: HomeClaim);
}
