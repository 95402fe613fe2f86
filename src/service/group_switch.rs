//! Lets requests outlast the node's switch to another group, in a merge or a migration.

use std::time::Duration;

use super::{ErrorKind, NodeService, ServiceError};
use nomad_core::{
    group::view::View,
    register::error::{self, ReplicationError},
};
use nomad_runtime::RequestContext;

impl NodeService {
    /// Fails unless the node has a group. If it is switching groups, waits for the next one,
    /// for at most three quarters of the request's remaining time.
    pub(crate) async fn await_group(&self, cx: RequestContext) -> Result<(), ServiceError> {
        if self.view.load().group().is_some() {
            return Ok(());
        }
        let left_us = cx.deadline.map_or(0, |at| at.since(self.system.clock.monotonic()));
        let limit = Duration::from_micros(left_us / 4 * 3);
        // After a timeout, the view names the reason.
        let _ = Box::pin(tokio::time::timeout(limit, self.view.switched())).await;
        Ok(error::ensure_serving(&self.view.load())?)
    }

    /// Runs an operation, and repeats it once in the next group if it had no effect because the
    /// node has left its group.
    pub(crate) async fn in_any_group<T, F: Future<Output = Result<T, ServiceError>>>(
        &self,
        cx: RequestContext,
        operation: impl Fn() -> F,
    ) -> Result<T, ServiceError> {
        let mut may_repeat = true;
        loop {
            let result = operation().await;
            let is_not_done = result.as_ref().is_err_and(|it| it.kind() == ErrorKind::Unavailable);
            if !(is_not_done && self.view.is_switching() && std::mem::take(&mut may_repeat)) {
                return result.map_err(|error| self.with_outage(error));
            }
            self.await_group(cx).await?;
        }
    }

    /// Converts an error, and names the members that are down if it is for a missing majority.
    pub(crate) fn with_outage(&self, error: impl Into<ServiceError>) -> ServiceError {
        error.into().with_outage(&self.view.load(), &self.map.network(), self.system.clock.wall())
    }

    /// Runs a read that takes this node's replicas for those of its group, and repeats it once if the node
    /// has switched groups meanwhile: the result would lack the objects of the first group.
    pub(crate) async fn in_one_group<T, F: Future<Output = Result<T, ServiceError>>>(
        &self,
        cx: RequestContext,
        read: impl Fn() -> F,
    ) -> Result<T, ServiceError> {
        for _ in 0..2 {
            self.await_group(cx).await?;
            let before = self.view.load_full();
            let result = read().await;
            if group_name(&self.view.load()) == group_name(&before) {
                return result.map_err(|error| self.with_outage(error));
            }
        }
        Err(ReplicationError::NotReady.into())
    }
}

fn group_name(view: &View) -> Option<&str> {
    view.group().map(|table| table.name.as_str())
}
