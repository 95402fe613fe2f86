//! Passes a requested compaction on to all nodes: one member of each group asks the others.

use futures::{StreamExt as _, stream};
use nomad_core::{
    access::Access,
    home::GroupName,
    read::{
        compaction::{CompactionReport, CompactionRequest, CompactionStep, MemberProgress},
        group_read::{GroupReadRequest, GroupReadResponse},
    },
    register::error::ReplicationError,
    replicated_set::Peer,
};

use crate::{
    AdminCall, ServiceError, group_requests::members::GROUP_TIMEOUT, reads::GROUPS_IN_FLIGHT_MAX,
};

impl AdminCall<'_> {
    /// Starts or continues the compaction with this ticket. It removes from the disks of all nodes what was overwritten or deleted
    /// before the first call.
    pub async fn compact_network(&self, ticket: u64) -> Result<CompactionReport, ServiceError> {
        self.call.authorize(Access::check_admin)?;
        self.run_steps(ticket, vec![CompactionStep::Replication, CompactionStep::Rewrite]).await
    }

    /// Returns the report on the first step that is not done, or else on the last one.
    pub(crate) async fn run_steps(
        &self,
        ticket: u64,
        steps: Vec<CompactionStep>,
    ) -> Result<CompactionReport, ServiceError> {
        self.call.service.await_group(self.call.cx).await?;
        let mut last = None;
        for step in steps {
            if !last.insert(self.run_step(CompactionRequest { ticket, step }).await?).is_step_done()
            {
                break;
            }
        }
        Ok(last.ok_or(ReplicationError::NotReady)?)
    }

    async fn run_step(&self, request: CompactionRequest) -> Result<CompactionReport, ServiceError> {
        let roster = self.call.triggers().peers().client.roster();
        let own =
            roster.membership.filter(|_| roster.is_complete).ok_or(ReplicationError::NotReady)?;
        let others = roster.peers.into_keys().filter_map(|peer| match peer {
            Peer::Group(group) => Some(group),
            Peer::Member(_) => None,
        });
        let groups = Vec::from_iter(std::iter::once(own.group).chain(others));
        let mut responses = stream::iter(groups)
            .map(|group| self.compact_group(group, request.clone()))
            .buffered(GROUPS_IN_FLIGHT_MAX);
        let mut report = CompactionReport::new(request.step.clone());
        while let Some((group, members)) = responses.next().await {
            report.add(&group, members);
        }
        Ok(report)
    }

    async fn compact_group(
        &self,
        group: GroupName,
        request: CompactionRequest,
    ) -> (GroupName, MemberProgress) {
        if self.call.service.view.load().is_member_of(&group) {
            return (group, self.call.service.group.compact_members(self.call.cx, request).await);
        }
        let request = GroupReadRequest::Compaction(request);
        match self.call.read_group(self.call.context_within(GROUP_TIMEOUT), &group, &request).await
        {
            Some(GroupReadResponse::Compaction(members)) => (group, members),
            _ => (group, MemberProgress::new()),
        }
    }
}
