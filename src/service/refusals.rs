//! The reasons in a [`ServiceError`](crate::ServiceError) that only listings and losses have.

use thiserror::Error;

use nomad_core::home::GroupName;

/// The reason why a listing would be incomplete.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ListingError {
    #[error(
        "the listing needs these groups, which do not answer: {}; try again when they are back",
        .groups.join(", ")
    )]
    Unreachable { groups: Vec<GroupName> },
    #[error(
        "the directory still waits for these groups to report their objects: {}; try again in a \
         moment; `nomad groups` shows whether they answer",
        .groups.join(", ")
    )]
    DirectoryIncomplete { groups: Vec<GroupName> },
    #[error("the network table changed during every attempt at the listing; try again in a moment")]
    TableChanged,
    #[error(
        "the search has not tested one track against its fences within the request's time; give a shorter range or fewer fences, \
         or raise limits.requestTimeout"
    )]
    SearchTimedOut,
    #[error(
        "these groups still index their history, as after an upgrade: {}; try again later, or search one id at a time",
        .groups.join(", ")
    )]
    Indexing { groups: Vec<GroupName> },
}

/// A refusal to declare a group lost.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum LossRefusal {
    /// The group is this node's own.
    #[error(
        "{group} is this node's own group, so it is not lost; ask a node of another group, or \
         remove members with `nomad leave`"
    )]
    OwnGroup { group: GroupName },
    /// The group still responds.
    #[error(
        "{group} responds, so it is not lost: its objects can be read and changed through any node. \
         To give it up, first remove its members with `nomad leave`"
    )]
    Reachable { group: GroupName },
    /// The network has no such group, or it has ended.
    #[error(
        "the network has no group {group} that could be lost; `nomad groups` lists those that \
         there are"
    )]
    Unknown { group: GroupName },
    /// There is no report on a group that is not lost.
    #[error("no group {group} was declared lost; `nomad groups` lists the groups and their states")]
    NotLost { group: GroupName },
}
