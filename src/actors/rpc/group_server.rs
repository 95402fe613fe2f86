//! RPC server for requests from members of other groups.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};

use super::group_client::LocalGroup;
use crate::rpc::codec::{self, ENCODING};
use nomad_core::{
    home::{
        GroupName,
        holder_message::Signed,
        remote_groups::{MembershipProof, NeighbourRequest, NeighbourResponse, RemoteMembers},
    },
    model::{node_id::NodeId, trace::TraceContext},
};
use nomad_ports::PeerHandler;
use nomad_runtime::RequestContext;

/// The sender of another node's request, as traces name it.
pub static LINK: LazyLock<Arc<str>> = LazyLock::new(|| "link".into());

/// A service that this group provides to other groups.
pub trait GroupService: Send + Sync + 'static {
    type Request: DeserializeOwned + Send + 'static;
    type Response: Serialize + Send + 'static;

    /// Whether requests only read the group's objects. If the node leaves the group during such a
    /// request, the result may lack objects. It is discarded, and the caller asks another member.
    const IS_READ_ONLY: bool = false;

    /// Executes a request. The future is dropped if the caller stops waiting. The error is for
    /// humans and does not tell whether the request took effect.
    fn serve(
        &self,
        from: GroupName,
        cx: RequestContext,
        request: Self::Request,
    ) -> impl Future<Output = Result<Self::Response, String>> + Send;
}

/// Authenticates members of other groups and passes their requests to a [`GroupService`].
pub struct GroupRpcHandler<S> {
    own: LocalGroup,
    service: Arc<S>,
    authenticated: Mutex<RemoteMembers>,
}

impl<S: GroupService> GroupRpcHandler<S> {
    pub fn new(own: LocalGroup, service: S) -> Self {
        Self { own, service: Arc::new(service), authenticated: Mutex::default() }
    }

    /// Verifies the caller's membership proof and responds with this node's.
    fn handshake(
        &self,
        from: NodeId,
        proof: &Signed<MembershipProof>,
    ) -> NeighbourResponse<S::Response> {
        if proof.payload.node != from || !proof.verify() {
            return NeighbourResponse::UnknownCaller;
        }
        self.authenticated.lock().add_verified(from, Arc::clone(&proof.payload.group));
        let own = self.own.membership_proof().map(Box::new);
        own.map_or(NeighbourResponse::NotMember, NeighbourResponse::Member)
    }
}

impl<S: GroupService> PeerHandler for GroupRpcHandler<S> {
    fn handle_request(
        &self,
        from: NodeId,
        trace: TraceContext,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        let response = match codec::decode::<NeighbourRequest<S::Request>>(ENCODING, &body) {
            Err(reason) => return futures::future::ready(Err(reason)).boxed(),
            Ok(request) if !self.own.view.load().is_member_of(request.group()) => {
                NeighbourResponse::NotMember
            }
            Ok(NeighbourRequest::Introduce { proof, .. }) => self.handshake(from, &proof),
            Ok(NeighbourRequest::Request { group: own_group, from: group, request }) => {
                if self.authenticated.lock().is_member(&from, &group) {
                    let (service, cx) =
                        (Arc::clone(&self.service), RequestContext { trace, deadline: None });
                    let served = async move { service.serve(group, cx, request).await };
                    let view = S::IS_READ_ONLY.then(|| self.own.view.clone());
                    let response = served.map(move |result| {
                        let has_left = view.is_some_and(|it| !it.load().is_member_of(&own_group));
                        let response = match has_left {
                            true => NeighbourResponse::NotMember,
                            false => NeighbourResponse::Response(result?),
                        };
                        codec::encode(ENCODING, &response)
                    });
                    return response.boxed();
                }
                NeighbourResponse::UnknownCaller
            }
        };
        futures::future::ready(codec::encode(ENCODING, &response)).boxed()
    }

    fn handle_notification(&self, _: NodeId, _: TraceContext, _: Bytes) {}
}
