//! The messages of the `membership` actor.

use std::{sync::Arc, time::Duration};

use strum::IntoStaticStr;

use crate::rpc::handler::PeerMessage;
use nomad_core::{
    group::{
        SettingChange,
        control::{ControlError, ControlRequest},
        log_state::LogState,
    },
    home::GroupName,
    membership::{MembershipEvent, MembershipRequest, MembershipResponse},
    model::node_id::NodeId,
    network::{FloorChange, status::NetworkStatus},
    position::PositionUpdate,
    world::Extent,
};
use nomad_ports::peer_transport::{LinkEvent, Service};
use nomad_runtime::{Reply, Traceable, actor_message, driver::DriverMessage};

/// Timeout of a request between nodes, on both the sending and the receiving side.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout of a forwarded admin command, for which the super-peer may have to ask other nodes.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(20);

/// The result of a control request: `true` if something changed, `false` if there was nothing to
/// do.
pub type ControlReply = Reply<Result<bool, ControlError>>;

#[derive(Debug, IntoStaticStr)]
pub enum MembershipMsg {
    /// Ask: a control request from a client or an older node.
    Control { request: ControlRequest, reply: ControlReply },
    /// Ask: changes a setting of this node or its group.
    Set { change: SettingChange, reply: ControlReply },
    /// Ask: a request from another node.
    PeerRequest {
        /// The authenticated sender.
        from: NodeId,
        request: MembershipRequest,
        reply: Reply<MembershipResponse>,
    },
    /// Tell: a link went up or down, or the clock status changed.
    Link(LinkEvent),
    /// Tell: the state of the Raft log has changed.
    LogChanged(LogState),
    /// Tell: the set of known groups has changed.
    AdvertsChanged,
    /// Tell: this node has a new network table.
    NetworkChanged(Arc<NetworkStatus>),
    /// Tell: the network protocol needs this table floor in the group.
    TableFloorWanted { group: String, floor: FloorChange },
    /// Tell: the network no longer needs this draining group.
    Released { group: String },
    /// Tell: the group and epoch since which this node has published everything to the holders.
    Published(Option<(String, u64)>),
    /// Tell: the extent of this node's objects.
    ExtentReported(GroupExtent),
    /// Tell: a completion or tick.
    Driver(DriverMessage<MembershipEvent>),
    /// Tell: the hard state could not be persisted. Fails the actor.
    PersistFailed { reason: String },
    /// Tell: the local registers are too far behind the group to catch up.
    LeftBehind,
    /// Tell: a decision of `position_updater`.
    Position(PositionUpdate),
    /// Tell: the process is stopping.
    Stop,
}

impl Traceable for MembershipMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Control { request, .. } => request.kind(),
            Self::PeerRequest { request, .. } => request.kind(),
            Self::Link(LinkEvent::Up(_)) => "LinkUp",
            Self::Link(LinkEvent::Down { .. }) => "LinkDown",
            Self::Link(LinkEvent::Clock) => "ClockChanged",
            Self::Driver(driver_message) => driver_message.kind(),
            other => other.into(),
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Control { request, .. } => format!("{request:?}"),
            Self::Set { change, .. } => format!("{change:?}"),
            Self::PeerRequest { from, request, .. } => format!("{from}: {request:?}"),
            Self::Position(update) => format!("{update:?}"),
            Self::Link(event) => format!("{event:?}"),
            Self::Driver(driver_message) => driver_message.detail(),
            Self::PersistFailed { reason } => reason.clone(),
            Self::LogChanged(log) => format!("term {}, applied {}", log.term, log.applied),
            Self::Published(what) => format!("{what:?}"),
            Self::ExtentReported(extent) => {
                format!("{:?}", extent.as_ref().map(|(group, _)| group))
            }
            Self::TableFloorWanted { floor, .. } => format!("{floor:?}"),
            Self::Released { group } => group.clone(),
            Self::NetworkChanged(_) | Self::AdvertsChanged | Self::LeftBehind | Self::Stop => {
                self.kind().to_owned()
            }
        }
    }
}

actor_message!(MembershipMsg, completion: MembershipEvent, asks: Control | Set | PeerRequest);

impl PeerMessage for MembershipMsg {
    type Request = MembershipRequest;
    type Response = MembershipResponse;
    const SERVICE: Service = Service::Membership;
    /// Limited only by the link.
    const BODY_BYTES_MAX: usize = usize::MAX;
    const TIMEOUT: Duration = RESPONSE_TIMEOUT;

    fn timeout(request: &MembershipRequest) -> Duration {
        match request {
            MembershipRequest::Admin { .. } => ADMIN_TIMEOUT,
            _ => Self::TIMEOUT,
        }
    }

    fn from_request(
        from: NodeId,
        request: MembershipRequest,
        reply: Reply<MembershipResponse>,
    ) -> Self {
        Self::PeerRequest { from, request, reply }
    }
}

/// The extent of the group's objects on this node; `None` if unknown.
pub type GroupExtent = Option<(GroupName, Extent)>;
