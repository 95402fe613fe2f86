//! The messages of the `revocations` actor.

use std::time::Duration;

use super::replicated_set::SetMsg;
use crate::rpc::{group_client::LINK, group_server::GroupService, handler::PeerMessage};
use nomad_core::{
    access::SUBJECT_BYTES_MAX,
    home::GroupName,
    model::node_id::NodeId,
    revocation::{RevocationRequest, RevocationResponse, Revocations},
};
use nomad_ports::peer_transport::Service;
use nomad_runtime::{Address, Reply, RequestContext};

/// The timeout of a request to another node.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of entries in a message. It exceeds the size of a bucket of the longest list.
const ENTRIES_MAX: usize = 1_024;

pub(crate) type PeerResponse = Result<RevocationResponse, String>;

pub type RevocationsMsg = SetMsg<Revocations>;

impl PeerMessage for RevocationsMsg {
    type Request = RevocationRequest;
    type Response = PeerResponse;
    const SERVICE: Service = Service::Revocations;
    const BODY_BYTES_MAX: usize = ENTRIES_MAX * (SUBJECT_BYTES_MAX + 16);
    const TIMEOUT: Duration = REQUEST_TIMEOUT;

    fn from_request(_: NodeId, request: RevocationRequest, reply: Reply<PeerResponse>) -> Self {
        Self::PeerRequest { request, is_member: true, reply }
    }
}

impl GroupService for Address<RevocationsMsg> {
    type Request = RevocationRequest;
    type Response = RevocationResponse;

    async fn serve(
        &self,
        _: GroupName,
        cx: RequestContext,
        request: RevocationRequest,
    ) -> PeerResponse {
        let make = |reply| RevocationsMsg::PeerRequest { request, is_member: false, reply };
        self.ask(&LINK, cx, make).await.map_err(|error| error.to_string())?
    }
}
