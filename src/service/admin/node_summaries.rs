//! Collects the summaries of the nodes: one member of each group asks the others.

use futures::{StreamExt as _, stream};
use nomad_core::{
    home::GroupName,
    read::group_read::{GroupReadRequest, GroupReadResponse},
};

use crate::{
    AdminCall,
    group_requests::members::{GROUP_TIMEOUT, Summaries},
    reads::GROUPS_IN_FLIGHT_MAX,
};

impl AdminCall<'_> {
    /// Returns the summaries of the nodes of these groups. Nodes that do not respond are left out.
    pub async fn node_summaries(&self, groups: Vec<GroupName>) -> Summaries {
        let asked = stream::iter(groups).map(|group| self.summaries_of(group));
        asked.buffer_unordered(GROUPS_IN_FLIGHT_MAX).concat().await
    }

    async fn summaries_of(&self, group: GroupName) -> Summaries {
        if self.call.service.view.load().is_member_of(&group) {
            return self.call.service.group.summaries(self.call.cx).await;
        }
        match self
            .call
            .read_group(
                self.call.context_within(GROUP_TIMEOUT),
                &group,
                &GroupReadRequest::Summaries,
            )
            .await
        {
            Some(GroupReadResponse::Summaries(summaries)) => summaries,
            _ => Summaries::new(),
        }
    }
}
