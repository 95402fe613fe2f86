//! The messages of the `network_table` actor.

use std::{sync::Arc, time::Duration};

use strum::IntoStaticStr;

use crate::rpc::{
    group_client::{GroupService, LINK},
    handler::PeerMessage,
};
use nomad_core::{
    home::GroupName,
    model::node_id::NodeId,
    network::{command::NetworkCommand, status::NetworkError, table::NetworkTable},
    network_node::{
        event::NetworkEvent,
        message::{NetworkRequest, NetworkResponse, Peer},
    },
};
use nomad_ports::peer_transport::Service;
use nomad_runtime::{
    Address, Reply, RequestContext, Traceable, actor_message, driver::DriverMessage,
};

pub(crate) type TableReply = Reply<Result<Arc<NetworkTable>, NetworkError>>;

#[derive(Debug, IntoStaticStr)]
pub enum NetworkTableMsg {
    /// Ask: confirms the table with the root.
    Confirm { reply: TableReply },
    /// Ask: declares groups lost.
    DeclareLost { groups: Vec<GroupName>, reply: TableReply },
    /// Ask: changes the plan or the settings of balancing.
    Commit { command: Box<NetworkCommand>, reply: TableReply },
    /// Ask: a request from another group or member.
    PeerRequest { from: Peer, request: Box<NetworkRequest>, reply: Reply<NetworkResponse> },
    /// Tell: a group does not respond, or has another table.
    Check { group: GroupName },
    /// Tell: the set of advertised groups has changed.
    AdvertsChanged,
    /// Tell: a completion, view change or tick.
    Driver(DriverMessage<NetworkEvent>),
}

impl Traceable for NetworkTableMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Driver(driver_message) => driver_message.kind(),
            other => other.into(),
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::DeclareLost { groups, .. } => groups.join(", "),
            Self::Check { group } | Self::PeerRequest { from: Peer::Group(group), .. } => {
                group.to_string()
            }
            _ => self.kind().to_owned(),
        }
    }
}

actor_message!(NetworkTableMsg, completion: NetworkEvent, asks: Confirm | DeclareLost | Commit | PeerRequest);

/// Timeout of a member's request, which outlasts a takeover.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

impl PeerMessage for NetworkTableMsg {
    type Request = Box<NetworkRequest>;
    type Response = NetworkResponse;
    const SERVICE: Service = Service::NetworkMember;
    /// Limited only by the link.
    const BODY_BYTES_MAX: usize = usize::MAX;
    const TIMEOUT: Duration = RESPONSE_TIMEOUT;

    fn from_request(from: NodeId, request: Self::Request, reply: Reply<NetworkResponse>) -> Self {
        Self::PeerRequest { from: Peer::Member(from), request, reply }
    }
}

impl GroupService for Address<NetworkTableMsg> {
    type Request = Box<NetworkRequest>;
    type Response = NetworkResponse;

    async fn serve(
        &self,
        from: GroupName,
        cx: RequestContext,
        request: Box<NetworkRequest>,
    ) -> Result<NetworkResponse, String> {
        let make = |reply| NetworkTableMsg::PeerRequest { from: Peer::Group(from), request, reply };
        self.ask(&LINK, cx, make).await.map_err(|error| error.to_string())
    }
}
