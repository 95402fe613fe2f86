//! A request's access to the network: the confirmed table, and read-only requests to other groups.

use std::{sync::Arc, time::Duration};

use nomad_core::{
    home::GroupName,
    model::{time::MonotonicUs, wire::Feature},
    network::{status::NetworkError, table::NetworkTable},
    read::group_read::{GroupReadRequest, GroupReadResponse},
    trigger::TriggerError,
};
use nomad_runtime::RequestContext;

use crate::{ServiceCall, ServiceError};

/// The timeout of the check of the table with the root.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);
const TABLE_POLL_INTERVAL: Duration = Duration::from_millis(25);

impl ServiceCall {
    /// Returns the request's context with a deadline of at most `timeout` from now.
    pub(crate) fn context_within(&self, timeout: Duration) -> RequestContext {
        let limit = self.service.reads.deadline_after_us(timeout.as_micros() as u64);
        let deadline = Some(self.cx.deadline.map_or(limit, |deadline| deadline.min(limit)));
        RequestContext { deadline, ..self.cx }
    }

    /// Returns the time at which a scan must end: half of the request's time is left for its last page.
    pub fn scan_end(&self) -> MonotonicUs {
        let now = self.service.system.clock.monotonic();
        now.plus_us(self.cx.deadline.map_or(u64::MAX, |deadline| deadline.since(now)) / 2)
    }

    pub(crate) fn do_all_nodes_support(&self, feature: Feature) -> bool {
        self.service.map.support_of(feature) == Some(true)
    }

    /// Like [`do_all_nodes_support`](Self::do_all_nodes_support). A node that has just started may need a moment to know.
    pub(crate) async fn await_support(&self, feature: Feature) -> Result<bool, ServiceError> {
        self.service.await_group(self.cx).await?;
        let until = self.scan_end();
        loop {
            match self.service.map.support_of(feature) {
                Some(is_supported) => return Ok(is_supported),
                None if until <= self.service.system.clock.monotonic() => {
                    return Err(NetworkError::NotJoined.into());
                }
                None => tokio::time::sleep(TABLE_POLL_INTERVAL).await,
            }
        }
    }

    /// Refuses `what` until all nodes have its feature.
    pub async fn require(&self, feature: Feature, what: &str) -> Result<(), ServiceError> {
        match self.await_support(feature).await? {
            true => Ok(()),
            false => Err(TriggerError::before_upgrade(what).into()),
        }
    }

    /// Returns a table that was current after the call began and lists the node's group, `own`
    /// (network rule 7).
    pub(crate) async fn confirm_table(&self, own: &str) -> Result<Arc<NetworkTable>, NetworkError> {
        let remote = self.service.writes.homes.remote().ok_or(NetworkError::NotJoined)?;
        let table = remote.network.confirm(self.context_within(CONFIRM_TIMEOUT)).await?;
        self.service.map.record_confirmation();
        if table.is_live(own) { Ok(table) } else { Err(NetworkError::NotJoined) }
    }

    /// Sends a request to another group. Returns `None` if it fails, and then has the group probed.
    pub(crate) async fn read_group(
        &self,
        cx: RequestContext,
        group: &GroupName,
        request: &GroupReadRequest,
    ) -> Option<GroupReadResponse> {
        let remote = self.service.writes.homes.remote()?;
        let response = remote.locations.ask(cx, group, request).await;
        if let Err(error) = &response {
            tracing::debug!(%group, %error, "a read-only request to another group failed");
            remote.network.report_unreachable(group);
        }
        response.ok()
    }
}
