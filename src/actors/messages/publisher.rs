//! The messages of the `publisher` actor.

use std::{sync::Arc, time::Duration};

use crate::rpc::handler::PeerMessage;
use nomad_core::{
    home::{HomeEpoch, OwnershipState, known_peers::KnownPeers, publisher::PublisherEvent},
    model::{
        node_id::NodeId,
        object::{ObjectId, Version},
    },
};
use nomad_ports::peer_transport::Service;
use nomad_runtime::{Reply, Traceable, actor_message, driver::DriverMessage};

pub(crate) const UPTIME_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, strum::IntoStaticStr)]
pub enum PublisherMsg {
    /// Tell: this node has, or may have, changed an object of its group.
    Changed { id: ObjectId, committed: Option<Version> },
    /// Tell: this node has moved an object, or changed its tracking. The versions are those of its value and of the move.
    Moved { id: ObjectId, versions: Option<[Version; 2]> },
    /// Tell: publishes the moves that wait.
    Expedite,
    /// Tell: this node has applied a report with a patch. The versions are those of the value and of the position.
    Reported { id: ObjectId, versions: [Version; 2] },
    /// Ask: publishes an object that has arrived. Replies whether its holders have the copy.
    Arrived { id: ObjectId, state: Box<OwnershipState>, reply: Reply<bool> },
    /// Tell: a batch of those has ended.
    ArrivalsSent { results: Vec<(ArrivalKey, bool)>, bytes: u64 },
    /// Ask: publishes an object now. Replies whether its tombstone may be purged.
    Confirm { id: ObjectId, reply: Reply<bool> },
    /// Tell: for how long another member's publisher has run.
    Uptime { from: NodeId, uptime_us: u64 },
    /// Tell: the new set of known nodes.
    PeersChanged(Arc<KnownPeers>),
    /// Tell: a completion, view change or tick.
    Driver(DriverMessage<PublisherEvent>),
}

impl Traceable for PublisherMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Driver(driver_message) => driver_message.kind(),
            other => other.into(),
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Changed { id, .. }
            | Self::Moved { id, .. }
            | Self::Reported { id, .. }
            | Self::Arrived { id, .. }
            | Self::Confirm { id, .. } => Some(id),
            Self::Expedite
            | Self::ArrivalsSent { .. }
            | Self::Uptime { .. }
            | Self::PeersChanged(_) => None,
            Self::Driver(driver_message) => driver_message.object(),
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Uptime { from, uptime_us } => format!("{uptime_us} µs at {from}"),
            Self::PeersChanged(nodes) => format!("{} nodes", nodes.count()),
            Self::Driver(driver_message) => driver_message.detail(),
            _ => self.kind().to_owned(),
        }
    }
}

actor_message!(PublisherMsg, completion: PublisherEvent, asks: Confirm | Arrived);

impl PeerMessage for PublisherMsg {
    /// The sender's uptime in microseconds.
    type Request = u64;
    type Response = ();
    const SERVICE: Service = Service::Publisher;
    const BODY_BYTES_MAX: usize = 16;
    const TIMEOUT: Duration = UPTIME_TIMEOUT;

    fn from_request(from: NodeId, uptime_us: u64, reply: Reply<()>) -> Self {
        reply.send(());
        Self::Uptime { from, uptime_us }
    }
}

/// An object and its home epoch.
pub type ArrivalKey = (ObjectId, HomeEpoch);
