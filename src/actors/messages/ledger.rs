//! The messages of the `ledger` actor.

use std::time::Duration;

use strum::IntoStaticStr;

use super::membership::ControlReply;
use crate::rpc::handler::PeerMessage;
use nomad_core::{
    group::control::ControlError,
    ledger::{LedgerEvent, LedgerPage, LedgerRequest, LedgerResponse},
    model::{node_id::NodeId, object::ObjectId},
};
use nomad_ports::peer_transport::Service;
use nomad_runtime::{Reply, Traceable, actor_message, driver::DriverMessage};

/// Timeout of a request between members.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, IntoStaticStr)]
pub enum LedgerMsg {
    /// Ask: a request from a member.
    PeerRequest {
        /// The authenticated sender.
        from: NodeId,
        request: LedgerRequest,
        reply: Reply<LedgerResponse>,
    },
    /// Ask: one page of the ledger.
    List {
        /// The page starts after this id.
        after: Option<ObjectId>,
        /// Maximum number of replicas, at most [`nomad_core::ledger::ENTRIES_MAX`].
        limit: usize,
        reply: Reply<Result<LedgerPage, ControlError>>,
    },
    /// Ask: checks that a member stores an object.
    AddReference {
        id: ObjectId,
        /// The member's id, or one of its addresses.
        peer: String,
        /// Never `true`: the ledger shows every replica without being told.
        reply: ControlReply,
    },
    /// Ask: stops reporting an unreachable member as missing, until it returns.
    Forget {
        /// The peer's id, or one of its addresses.
        peer: String,
        /// Whether it was still reported.
        reply: ControlReply,
    },
    /// Tell: a completion, view change or tick.
    Driver(DriverMessage<LedgerEvent>),
}

impl Traceable for LedgerMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::PeerRequest { request, .. } => request.into(),
            Self::Driver(driver_message) => driver_message.kind(),
            other => other.into(),
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::AddReference { id, .. } => Some(id),
            _ => None,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::PeerRequest { from, .. } => format!("{} from {from}", self.kind()),
            Self::List { after, limit, .. } => format!("at most {limit} after {after:?}"),
            Self::AddReference { peer, .. } | Self::Forget { peer, .. } => format!("peer {peer:?}"),
            _ => self.kind().to_owned(),
        }
    }
}

actor_message!(LedgerMsg, completion: LedgerEvent, asks: PeerRequest | List | AddReference | Forget);

impl PeerMessage for LedgerMsg {
    type Request = LedgerRequest;
    type Response = LedgerResponse;
    const SERVICE: Service = Service::Ledger;
    const BODY_BYTES_MAX: usize = 2 * ObjectId::BYTES_MAX;
    const TIMEOUT: Duration = REQUEST_TIMEOUT;

    fn from_request(from: NodeId, request: LedgerRequest, reply: Reply<LedgerResponse>) -> Self {
        Self::PeerRequest { from, request, reply }
    }
}
