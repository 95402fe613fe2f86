//! RPC handlers that pass other nodes' requests to the `network_table` actor.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;

use super::NetworkTableMsg;
use crate::rpc::{
    group_client::GroupService,
    handler::{PeerMessage, RpcHandler},
};
use nomad_core::{
    home::GroupName,
    model::{node_id::NodeId, trace::TraceContext},
    network::message::{NetworkRequest, NetworkResponse, Peer},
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

    fn timeout(_: &Self::Request) -> Duration {
        RESPONSE_TIMEOUT
    }

    fn from_request(from: NodeId, request: Self::Request, reply: Reply<NetworkResponse>) -> Self {
        Self::PeerRequest { from: Peer::Member(from), request, reply }
    }
}

/// RPC handler for the requests of this group's members.
pub type MemberNetworkHandler = RpcHandler<NetworkTableMsg>;

/// RPC handler for other groups' requests.
pub struct GroupNetworkHandler {
    actor: Address<NetworkTableMsg>,
    from: Arc<str>,
}

impl GroupNetworkHandler {
    pub fn new(actor: Address<NetworkTableMsg>) -> Self {
        Self { actor, from: "link".into() }
    }
}

impl GroupService for GroupNetworkHandler {
    type Request = Box<NetworkRequest>;
    type Response = NetworkResponse;

    fn serve(
        &self,
        from: GroupName,
        trace: TraceContext,
        request: Box<NetworkRequest>,
    ) -> BoxFuture<'static, Result<NetworkResponse, String>> {
        let (actor, sender) = (self.actor.clone(), Arc::clone(&self.from));
        Box::pin(async move {
            let from = Peer::Group(from);
            let make = |reply| NetworkTableMsg::PeerRequest { from, request, reply };
            let asked = actor.ask(&sender, RequestContext { trace, deadline: None }, make).await;
            asked.map_err(|error| error.to_string())
        })
    }
}
