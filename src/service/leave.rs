//! Replicates this node's fast writes before it leaves its group (rule 12).

use std::time::Duration;

use super::{ServiceCall, ServiceError};
use nomad_actors::messages::outbox::OutboxMsg;
use nomad_core::{
    group::control::{ControlError, ControlRequest},
    model::time::MonotonicUs,
    outbox::OutboxRefusal,
};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long the outbox stays closed after the request's deadline. By then the view shows the leave.
const CLOSED_MARGIN_US: u64 = 1_000_000;

impl ServiceCall {
    pub(super) fn is_own_name(&self, name: &str) -> bool {
        let view = self.service.view.load();
        view.member(name).is_ok_and(|member| member.node == view.this.node)
    }

    /// Empties the outbox, and then starts to leave. Meanwhile fast writes run as safe ones.
    pub(super) async fn leave(
        &self,
        request: ControlRequest,
    ) -> Result<Result<bool, ControlError>, ServiceError> {
        let now = self.service.system.clock.monotonic();
        let timeout_us = self.service.limits.request_timeout.as_micros() as u64;
        let left_us = self.cx.deadline.map_or(timeout_us, |deadline| deadline.since(now));
        let until = now.plus_us(left_us + CLOSED_MARGIN_US);
        let result = match self.drain_outbox(until, now.plus_us(left_us / 2)).await {
            Ok(()) => self.ask_membership(request).await,
            Err(error) => Err(error),
        };
        if !matches!(result, Ok(Ok(_))) {
            self.service.writes.earlier.outbox.tell(
                self.from,
                self.cx,
                OutboxMsg::Reopen { until },
            );
        }
        result
    }

    async fn drain_outbox(&self, until: MonotonicUs, end: MonotonicUs) -> Result<(), ServiceError> {
        // Without a group there is nothing to leave, and `membership` says why.
        while self.service.view.load().group().is_some() {
            let make = |reply| OutboxMsg::Close { until, reply };
            let left = self.service.writes.earlier.outbox.ask(self.from, self.cx, make).await?;
            if left.as_ref().is_some_and(|left| left.entries == 0) {
                break;
            }
            if self.service.system.clock.monotonic() >= end {
                let refusal = left.map_or(OutboxRefusal::NotLoaded, OutboxRefusal::Undrained);
                return Err(ServiceError::Outbox(refusal));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
