//! Read-only requests from one group to another, about its objects, directory entries and members.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    adoption_report::AdoptionReport,
    compaction::{CompactionRequest, MemberProgress},
    inspection::{Findings, Inspection},
    listing::{ListingPage, ListingQuery},
    network_listing::QuorumPage,
    node_summary::NodeSummary,
};
use crate::{
    balance::GroupLoad,
    group::{
        exclusion::Exclusion,
        profile::{MemberProfile, Zone},
        view::{MemberPosition, View},
    },
    history_jobs::search::{CandidatePage, CandidateQuery},
    home::{GroupName, remote_groups::ReplicaLocation},
    model::wire::Retired,
    model::{
        node_id::NodeId,
        object::{Object, ObjectId},
    },
    network::NetworkId,
};

/// A read-only request to another group. No request reaches its hidden objects by their own ids.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum GroupReadRequest {
    /// Asks for an object's replicas. Response: [`GroupReadResponse::Replicas`].
    Replicas(ObjectId),
    Report(Retired),
    /// Asks for a page of the group's own listing. Response: [`GroupReadResponse::Page`].
    List(ListingQuery),
    /// Asks for the ids that have a directory entry in the group. Response:
    /// [`GroupReadResponse::Quorum`].
    Directory {
        network: NetworkId,
        query: ListingQuery,
    },
    /// Asks for the objects whose home is the group. Response: [`GroupReadResponse::Quorum`].
    Objects {
        query: ListingQuery,
        /// The last id of interest; `None` means to the end.
        until: Option<ObjectId>,
    },
    /// Asks for an object from one replica. Response: [`GroupReadResponse::Object`].
    Object(ObjectId),
    /// Asks for the group's part of the report on a lost group. Response:
    /// [`GroupReadResponse::Adoption`].
    Adoption {
        lost: GroupName,
        after: Option<String>,
    },
    /// Asks for a report on the group. Response: [`GroupReadResponse::Details`].
    Details,
    /// Asks for the load, with at most this many samples of each kind. Response:
    /// [`GroupReadResponse::Load`].
    Load {
        samples: u32,
    },
    /// Asks which values match. Response: [`GroupReadResponse::Verdicts`].
    Evaluate(super::listing::Evaluation),
    /// Asks how the membership has ended in which `node` has installed `epoch`. Response:
    /// [`GroupReadResponse::Exclusion`].
    Exclusion {
        node: NodeId,
        epoch: u64,
    },
    /// Asks how many objects the group's import has covered. Response: [`GroupReadResponse::Imported`]. Since wire
    /// version 10.
    Imported,
    /// Asks for the summaries of the members. Response: [`GroupReadResponse::Summaries`].
    Summaries,
    /// Passes a request on to the members. It changes no object. Response: [`GroupReadResponse::Compaction`].
    Compaction(CompactionRequest),
    /// Asks for the problems of the devices whose ids have a prefix. Response: [`GroupReadResponse::ReportProblems`].
    ReportProblems {
        prefix: String,
    },
    /// Asks for the candidates of a search in the history. Response: [`GroupReadResponse::Candidates`].
    Candidates(CandidateQuery),
    /// Passes a request on to the members. It changes no object. Response: [`GroupReadResponse::Findings`]. Since wire
    /// version 12.
    Inspect(Inspection),
}

/// The response to a [`GroupReadRequest`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum GroupReadResponse {
    Replicas(Vec<ReplicaLocation>),
    Report(Retired),
    Page(ListingPage),
    Quorum(QuorumPage),
    /// `None` does not show that the object is absent.
    Object(Option<Object>),
    Adoption(AdoptionReport),
    Details(GroupReport, Box<GroupDetails>),
    /// `None` until the member has counted its objects.
    Load(Option<Box<GroupLoad>>),
    Verdicts(Vec<Option<bool>>),
    Exclusion(Exclusion),
    Imported(u64),
    /// Members that have not responded are left out.
    Summaries(BTreeMap<NodeId, NodeSummary>),
    Compaction(MemberProgress),
    ReportProblems(super::report_problems::ProblemPage),
    /// `None` while too few members have a complete index of segments.
    Candidates(Option<CandidatePage>),
    Findings(Box<Findings>),
}

/// A group as one of its members sees it. Unverified, and for display only.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GroupReport {
    /// Maximum number of members.
    pub capacity: u32,
    pub epoch: u64,
    pub members: Vec<MemberReport>,
    /// They travel beside the report.
    #[serde(skip)]
    pub details: GroupDetails,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct GroupDetails {
    pub label: Option<String>,
    pub is_pinned: bool,
    pub profiles: BTreeMap<NodeId, MemberProfile>,
    /// See [`View::critical_zones`].
    pub critical_zones: Option<Vec<Zone>>,
    /// Without samples.
    pub load: Option<GroupLoad>,
}

/// A member and its client listeners, each as `host:port`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MemberReport {
    pub status: MemberPosition,
    pub rest: String,
    pub storage: String,
}

impl GroupReport {
    /// Describes the node's own group; `None` if it has none.
    pub fn of(view: &View, load: Option<GroupLoad>) -> Option<Self> {
        let table = view.group()?;
        // Both are in the order of the group table. For this node, the table may lag.
        let members = view.member_positions().into_iter().zip(view.members());
        let members = members.map(|(status, member)| {
            let member = if member.node == view.this.node { &view.this } else { member };
            MemberReport { status, rest: member.rest.clone(), storage: member.storage.clone() }
        });
        let details = GroupDetails {
            label: table.label().map(str::to_owned),
            is_pinned: table.is_pinned(),
            profiles: table
                .entries
                .keys()
                .map(|node| (*node, table.profile_of(node).clone()))
                .collect(),
            critical_zones: view.critical_zones(),
            load,
        };
        Some(Self {
            capacity: table.capacity,
            epoch: table.epoch(),
            members: members.collect(),
            details,
        })
    }

    /// Returns the super-peer; `None` during an election.
    pub fn super_peer(&self) -> Option<NodeId> {
        self.members.iter().find(|member| member.status.leads).map(|member| member.status.node)
    }

    /// Returns the number of members that are not leaving.
    pub fn member_count(&self) -> u32 {
        self.members.iter().filter(|member| !member.status.is_leaving).count() as u32
    }
}
