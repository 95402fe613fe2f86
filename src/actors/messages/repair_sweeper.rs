//! The messages of the `repair_sweeper` actor.

use std::{collections::BTreeSet, time::Duration};

use crate::rpc::handler::PeerMessage;
use nomad_core::{
    model::{node_id::NodeId, object::ObjectId, time::MonotonicUs},
    register::error::ReplicationError,
    repair::{RegisterScan, RepairEvent, RepairRequest, RepairResponse, RepairScope},
    state_machine::NoResponse,
};
use nomad_ports::peer_transport::Service;
use nomad_runtime::{Reply, Traceable, actor_message, driver::DriverMessage};

/// Timeout of a request between members. It exceeds the wait for a scan.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub enum RepairSweeperMsg {
    /// Ask: repairs these objects now.
    Repair {
        ids: Vec<ObjectId>,
        /// `true` if all of them exist and are now fully replicated; `false` if no replica has one
        /// of them.
        reply: Reply<Result<bool, ReplicationError>>,
    },
    /// Ask: starts anti-entropy with all reachable members, and garbage collection, now.
    Sweep {
        /// The number of members to be compared with.
        reply: Reply<u64>,
    },
    /// Tell: the local replica may have missed a write of this object.
    Missed { id: ObjectId, value_bytes: u64 },
    /// Ask: a request from another member.
    PeerRequest {
        /// The authenticated sender.
        from: NodeId,
        request: RepairRequest,
        reply: Reply<RepairResponse>,
    },
    /// Tell: a completion, view change or tick.
    Driver(DriverMessage<RepairCompletion>),
}

/// The result of an effect.
#[derive(Debug)]
pub enum RepairCompletion {
    Event(RepairEvent),
    /// A scan of the registers has finished.
    Scanned(Box<CompletedScan>),
}

impl Traceable for RepairCompletion {
    fn kind(&self) -> &'static str {
        match self {
            Self::Event(event) => event.into(),
            Self::Scanned(_) => "Scanned",
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Event(RepairEvent::Ended(_, ended)) => format!("{ended:?}"),
            _ => self.kind().to_owned(),
        }
    }
}

impl Traceable for RepairSweeperMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Repair { .. } => "Repair",
            Self::Sweep { .. } => "Sweep",
            Self::Missed { .. } => "Missed",
            Self::PeerRequest { request, .. } => request.kind(),
            Self::Driver(driver_message) => driver_message.kind(),
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Repair { ids, .. } => format!("{} objects", ids.len()),
            Self::PeerRequest { from, .. } => format!("{} from {from}", self.kind()),
            Self::Driver(driver_message) => driver_message.detail(),
            _ => self.kind().to_owned(),
        }
    }
}

actor_message!(RepairSweeperMsg, completion: RepairCompletion, asks: Repair | Sweep | PeerRequest);

impl PeerMessage for RepairSweeperMsg {
    type Request = RepairRequest;
    type Response = RepairResponse;
    const SERVICE: Service = Service::Repair;
    /// Fits the maximum number of ids of maximum length.
    const BODY_BYTES_MAX: usize = 256 << 10;
    const TIMEOUT: Duration = REQUEST_TIMEOUT;

    fn from_request(from: NodeId, request: RepairRequest, reply: Reply<RepairResponse>) -> Self {
        Self::PeerRequest { from, request, reply }
    }
}

#[derive(Debug, Clone)]
pub struct CompletedScan {
    pub(crate) scope: RepairScope,
    pub(crate) alive: BTreeSet<NodeId>,
    /// The store's write count when the scan started.
    pub(crate) writes: u64,
    pub(crate) started_at: MonotonicUs,
    pub(crate) scan: Result<RegisterScan, NoResponse>,
}
