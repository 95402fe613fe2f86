//! RPC handlers that pass other nodes' requests to the `network_table` actor.

use std::time::Duration;

use super::NetworkTableMsg;
use crate::rpc::{
    group_client::{GroupService, LINK},
    handler::PeerMessage,
};
use nomad_core::{
    home::GroupName,
    model::node_id::NodeId,
    network_node::message::{NetworkRequest, NetworkResponse, Peer},
};
use nomad_ports::peer_transport::Service;
use nomad_runtime::{Address, Reply, RequestContext};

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
