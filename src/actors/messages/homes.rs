//! The messages of the `homes` actor.

use nomad_core::{
    home::{
        GroupName, HomeEpoch, Ownership,
        event::{HomeEvent, HomeOutcome},
        group_message::{GroupRequest, GroupResponse, ObjectOp},
        holder_message::HomeClaim,
        resumption::UnfinishedTransfer,
    },
    model::object::{ObjectId, Version},
};
use nomad_runtime::{Reply, Traceable, actor_message, driver::DriverMessage};

#[derive(Debug, strum::IntoStaticStr)]
pub enum HomesMsg {
    /// Ask: a local operation on an object whose home is not (or not yet) this group.
    Begin {
        id: ObjectId,
        operation: ObjectOp,
        /// The ownership in this group's register, if the caller has read it.
        ownership: Option<Box<Ownership>>,
        /// The group in which the object was last found.
        hint: Option<GroupName>,
        reply: Reply<HomeOutcome>,
    },
    /// Ask: a request from another group.
    GroupRequest { from: GroupName, request: Box<GroupRequest>, reply: Reply<GroupResponse> },
    /// Tell: resumes incoming and outgoing transfers that other groups have yet to learn of, and
    /// that may have been interrupted.
    ResumeTransfers { transfers: Vec<UnfinishedTransfer> },
    /// Tell: holders have a copy of the object from another home, which may still be live.
    ForkSuspected { id: ObjectId, home: HomeClaim },
    /// Ask: records a delete in the directory, before the tombstone of this home epoch is purged.
    RecordDelete { id: ObjectId, epoch: HomeEpoch, version: Version, reply: Reply<HomeOutcome> },
    /// Tell: the tombstone of this home epoch is purged.
    Purged { id: ObjectId, epoch: HomeEpoch },
    /// Tell: a completion, view change or tick.
    Driver(DriverMessage<HomeEvent>),
}

impl Traceable for HomesMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Begin { operation: ObjectOp::Transaction(step), .. } => (&**step).into(),
            Self::Begin { operation, .. } => operation.into(),
            Self::GroupRequest { request, .. } => (&**request).into(),
            Self::Driver(driver_message) => driver_message.kind(),
            other => other.into(),
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Begin { id, .. }
            | Self::ForkSuspected { id, .. }
            | Self::RecordDelete { id, .. }
            | Self::Purged { id, .. } => Some(id),
            Self::GroupRequest { request, .. } => request.id(),
            Self::ResumeTransfers { .. } | Self::Driver(_) => None,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::GroupRequest { from, .. } => format!("from {from}"),
            Self::ForkSuspected { home, .. } => format!("in {}", home.group),
            Self::ResumeTransfers { transfers } => format!("{} objects", transfers.len()),
            Self::Driver(driver_message) => driver_message.detail(),
            _ => self.kind().to_owned(),
        }
    }
}

actor_message!(HomesMsg, completion: HomeEvent, asks: Begin | RecordDelete | GroupRequest);
