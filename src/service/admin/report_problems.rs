//! Collects the reports of devices that the nodes have not stored: one member of each group asks the others.

use futures::{StreamExt as _, stream};
use nomad_core::{
    home::GroupName,
    read::{
        group_read::{GroupReadRequest, GroupReadResponse},
        report_problems::ProblemPage,
    },
};

use crate::{AdminCall, group_requests::members::GROUP_TIMEOUT, reads::GROUPS_IN_FLIGHT_MAX};

impl AdminCall<'_> {
    /// Returns the latest problems of the devices whose ids have a prefix, at this node's group and at the `others`.
    pub async fn report_problems(&self, others: Vec<GroupName>, prefix: &str) -> ProblemPage {
        let ask = |group| self.report_problems_of(group, prefix);
        let mut pages = stream::iter(others).map(ask).buffer_unordered(GROUPS_IN_FLIGHT_MAX);
        let mut merged =
            self.call.service.group.report_problems(self.call.cx, prefix.to_owned()).await;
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
