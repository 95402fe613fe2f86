//! The requests about nodes, for which one member asks the others: summaries, devices' problems, compactions and inspections.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::GroupRequests;
use nomad_actors::rpc::codec;
use nomad_core::{
    model::{node_id::NodeId, wire::Feature},
    read::{
        compaction::{CompactionProgress, CompactionRequest, MemberProgress},
        inspection::{Findings, Inspection},
        listing::{ListingRequest, ListingResponse},
        node_summary::NodeSummary,
        report_problems::ProblemPage,
    },
};
use nomad_runtime::RequestContext;

pub(crate) const MEMBER_TIMEOUT_US: u64 = 1_000_000;

/// A group may wait for one of its members before it responds.
pub(crate) const GROUP_TIMEOUT: Duration = Duration::from_micros(2 * MEMBER_TIMEOUT_US);

pub(crate) type Summaries = BTreeMap<NodeId, NodeSummary>;

impl GroupRequests {
    /// Returns the summaries of the members that respond.
    pub(crate) async fn summaries(&self, cx: RequestContext) -> Summaries {
        let view = self.reads.view.load_full();
        let own = self.edge.summary.get().and_then(|build| build());
        let mut all = Summaries::from_iter(own.map(|summary| (view.this.node, summary)));
        if let Some(table) = view.group() {
            let cx = RequestContext {
                deadline: Some(self.reads.deadline_after_us(MEMBER_TIMEOUT_US)),
                ..cx
            };
            let request = ListingRequest::Summary { group: table.name.clone() };
            let take = |node, response| {
                let ListingResponse::Summary(Some(summary)) = response else { return false };
                all.insert(node, *summary);
                true
            };
            self.reads.ask_members(cx, (&view, table), &request, take).await;
        }
        all
    }

    /// Returns the problems at the members of this node's group.
    pub(crate) async fn report_problems(&self, cx: RequestContext, prefix: String) -> ProblemPage {
        let view = self.reads.view.load_full();
        let mut page = self.edge.report_problems.lock().page(&prefix);
        let Some(table) = view.group() else { return page };
        let mut silent =
            BTreeSet::from_iter(table.entries.keys().filter(|node| **node != view.this.node));

        let cx = RequestContext {
            deadline: Some(self.reads.deadline_after_us(MEMBER_TIMEOUT_US)),
            ..cx
        };
        let request = ListingRequest::ReportProblems { group: table.name.clone(), prefix };
        let take = |node, response| {
            let ListingResponse::ReportProblems(theirs) = response else { return false };
            page.merge(theirs);
            silent.remove(&node)
        };
        self.reads.ask_members(cx, (&view, table), &request, take).await;
        page.missing.extend(silent.iter().map(|node| format!("{}/{node}", table.name)));
        page
    }

    pub(crate) async fn compact_members(
        &self,
        cx: RequestContext,
        request: CompactionRequest,
    ) -> MemberProgress {
        let view = self.reads.view.load_full();
        let Some((table, run)) = view.group().zip(self.edge.compaction.get()) else {
            return MemberProgress::new();
        };
        let members = table.entries.keys().map(|node| (*node, CompactionProgress::NoResponse));
        let mut progress = MemberProgress::from_iter(members);
        progress.insert(view.this.node, run(request.clone()).await);
        let cx = RequestContext {
            deadline: Some(self.reads.deadline_after_us(MEMBER_TIMEOUT_US)),
            ..cx
        };
        let request = ListingRequest::Compaction { group: table.name.clone(), request };
        let take = |node, response| {
            let ListingResponse::Compaction(reported) = response else { return false };
            progress.insert(node, reported);
            true
        };
        self.reads.ask_members(cx, (&view, table), &request, take).await;
        progress
    }

    /// Returns the findings of the members of this node's group.
    pub(crate) async fn inspect_members(&self, inspection: &Inspection) -> Findings {
        let view = self.reads.view.load_full();
        let inspect = self.edge.inspection.get().filter(|_| inspection.concerns(view.this.node));
        let own = inspect.and_then(|inspect| inspect(inspection));
        let Some(table) = view.group() else { return own.unwrap_or_default() };
        let members = table.entries.keys().copied().filter(|node| inspection.concerns(*node));
        let mut silent = BTreeSet::from_iter(members);
        let others = Vec::from_iter(silent.iter().copied().filter(|node| *node != view.this.node));
        if own.is_some() {
            silent.remove(&view.this.node);
        }
        let mut findings = own.unwrap_or_default();
        if table.wire_version().supports(Feature::Inspection) {
            let request = ListingRequest::Inspect {
                group: table.name.clone(),
                inspection: inspection.clone(),
            };
            let take = |node, response| {
                let ListingResponse::Findings(Some(theirs)) = response else { return false };
                findings.merge(inspection, *theirs);
                silent.remove(&node)
            };
            let body = codec::encode(codec::ENCODING, &request);
            self.reads
                .ask_each(self.untraced(MEMBER_TIMEOUT_US), (&view, others), body, take)
                .await;
        }
        findings.missing.extend(silent.iter().map(|node| format!("{}/{node}", table.name)));
        findings
    }

    pub(crate) fn untraced(&self, timeout_us: u64) -> RequestContext {
        let deadline = Some(self.reads.deadline_after_us(timeout_us));
        RequestContext { deadline, ..RequestContext::default() }
    }
}
