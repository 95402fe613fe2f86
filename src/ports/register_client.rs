//! Rounds on the group's objects, for whoever wants some run beside what clients ask for.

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

/// Runs rounds.
pub trait RegisterClient: Send + Sync + 'static {
    /// Carries an order out at this node, and says how it ended. Given up at `deadline`: the end of what had begun by then is
    /// [`RegisterOutcome::Unknown`].
    fn run(
        &self,
        id: ObjectId,
        operation: RegisterOp,
        trace: TraceContext,
        deadline: MonotonicUs,
    ) -> BoxFuture<'static, RegisterOutcome>;

    /// Has this node promise, durably, to submit no fast write any more whose version is not above the returned one (rule
    /// 12). `None` = it does not promise anything now.
    fn watermark(&self) -> BoxFuture<'static, Option<Version>>;

    /// Has an object that lives in this group, or is on its way from here, live in another one from now on. False: it does not yet, or that
    /// is not known.
    fn transfer(
        &self,
        id: ObjectId,
        to: GroupName,
        trace: TraceContext,
        deadline: MonotonicUs,
    ) -> BoxFuture<'static, bool>;

    /// Has somebody see to objects of which other groups have still to hear. Those that it does not come to are found again.
    fn release_receipts(&self, ids: Vec<ObjectId>);

    /// Has somebody find out whether an object of this group has another home too (home rule 18).
    fn check_fork(&self, id: ObjectId, with: HomeClaim);
}
