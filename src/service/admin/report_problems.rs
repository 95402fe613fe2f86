//! Collects the reports of devices that the nodes have not stored: one member of each group asks the others.

use std::collections::BTreeSet;

use futures::{StreamExt as _, stream};

use super::node_summaries::{GROUP_TIMEOUT, MEMBER_TIMEOUT_US};
use crate::{AdminCall, ReadPath, network::GROUPS_IN_FLIGHT_MAX};
use nomad_core::{
    home::GroupName,
    read::{
        group_read::{GroupReadRequest, GroupReadResponse},
        listing::{ListingRequest, ListingResponse},
        report_problems::ProblemPage,
    },
};
use nomad_runtime::RequestContext;

impl ReadPath {
    /// Returns the problems at the members of this node's group.
    pub(crate) async fn report_problems(&self, cx: RequestContext, prefix: String) -> ProblemPage {
        let view = self.view.load_full();
        let mut page = self.report_problems.lock().page(&prefix);
        let Some(table) = view.group() else { return page };
        let mut silent =
            BTreeSet::from_iter(table.entries.keys().filter(|node| **node != view.this.node));

        let cx = RequestContext { deadline: Some(self.deadline_after_us(MEMBER_TIMEOUT_US)), ..cx };
        let request = ListingRequest::ReportProblems { group: table.name.clone(), prefix };
        let take = |node, response| {
            let ListingResponse::ReportProblems(theirs) = response else { return false };
            page.merge(theirs);
            silent.remove(&node)
        };
        self.ask_members(cx, (&view, table), &request, take).await;
        page.missing.extend(silent.iter().map(|node| format!("{}/{node}", table.name)));
        page
    }
}

impl AdminCall<'_> {
    /// Returns the latest problems of the devices whose ids have a prefix, at this node's group and at the `others`.
    pub async fn report_problems(&self, others: Vec<GroupName>, prefix: &str) -> ProblemPage {
        let ask = |group| self.report_problems_of(group, prefix);
        let mut pages = stream::iter(others).map(ask).buffer_unordered(GROUPS_IN_FLIGHT_MAX);
        let mut merged =
            self.call.service.reads.report_problems(self.call.cx, prefix.to_owned()).await;
        while let Some(page) = pages.next().await {
            merged.merge(page);
        }
        merged
    }

    async fn report_problems_of(&self, group: GroupName, prefix: &str) -> ProblemPage {
        let request = GroupReadRequest::ReportProblems { prefix: prefix.to_owned() };
        if let Some(GroupReadResponse::ReportProblems(page)) =
            self.call.read_group(self.call.context_within(GROUP_TIMEOUT), &group, &request).await
        {
            return page;
        }
        ProblemPage::lacking(group.to_string())
    }
}
