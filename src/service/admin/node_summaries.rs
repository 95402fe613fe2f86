//! Collects the summaries of the nodes: one member of each group asks the others.

use std::{collections::BTreeMap, time::Duration};

use futures::{StreamExt as _, stream};

use crate::{AdminCall, ReadPath, network::GROUPS_IN_FLIGHT_MAX};
use nomad_core::{
    home::GroupName,
    model::node_id::NodeId,
    read::{
        group_read::{GroupReadRequest, GroupReadResponse},
        listing::{ListingRequest, ListingResponse},
        node_summary::NodeSummary,
    },
};
use nomad_runtime::RequestContext;

pub(crate) const MEMBER_TIMEOUT_US: u64 = 1_000_000;
/// A group may wait for one of its members before it responds.
pub(crate) const GROUP_TIMEOUT: Duration = Duration::from_micros(2 * MEMBER_TIMEOUT_US);

type Summaries = BTreeMap<NodeId, NodeSummary>;

impl ReadPath {
    /// Returns the summaries of the members that respond.
    pub(crate) async fn summaries(&self, cx: RequestContext) -> Summaries {
        let view = self.view.load_full();
        let own = self.summary.get().and_then(|build| build());
        let mut all = Summaries::from_iter(own.map(|summary| (view.this.node, summary)));
        if let Some(table) = view.group() {
            let cx =
                RequestContext { deadline: Some(self.deadline_after_us(MEMBER_TIMEOUT_US)), ..cx };
            let request = ListingRequest::Summary { group: table.name.clone() };
            let take = |node, response| {
                let ListingResponse::Summary(Some(summary)) = response else { return false };
                all.insert(node, *summary);
                true
            };
            self.ask_members(cx, (&view, table), &request, take).await;
        }
        all
    }
}

impl AdminCall<'_> {
    /// Returns the summaries of the nodes of these groups. Nodes that do not respond are left out.
    pub async fn node_summaries(&self, groups: Vec<GroupName>) -> Summaries {
        let asked = stream::iter(groups).map(|group| self.summaries_of(group));
        asked.buffer_unordered(GROUPS_IN_FLIGHT_MAX).concat().await
    }

    async fn summaries_of(&self, group: GroupName) -> Summaries {
        if self.call.service.view.load().is_member_of(&group) {
            return self.call.service.reads.summaries(self.call.cx).await;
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
