//! The `revocations` actor: spreads revocations to all nodes of the network.
//!
//! The node that takes a revocation sends it to its group's members and to one member of every other
//! group, which passes it on. Anti-entropy repairs what that misses: each node compares its list
//! with a random member's, and each super-peer with a random group's.

mod peers;
mod store;
#[cfg(test)]
mod tests;

use std::time::Duration;

use strum::IntoStaticStr;
use tokio::sync::watch;

pub use self::{
    peers::{RevocationPeers, RevocationReceipt},
    store::RevocationStore,
};
use crate::rpc::{group_client::LINK, group_server::GroupService, handler::PeerMessage};
use nomad_core::{
    access::SUBJECT_BYTES_MAX,
    home::GroupName,
    model::node_id::NodeId,
    revocation::{RevocationError, RevocationRequest, RevocationResponse, Revoked},
};
use nomad_ports::peer_transport::Service;
use nomad_runtime::{
    ActorContext, Address, HandlerResult, Outcome, Reply, RequestContext, Worker, actor_message,
};

/// The timeout of a request to another node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of entries in a message. It exceeds the size of a bucket of the longest list.
const ENTRIES_MAX: usize = 1_024;

type PeerResponse = Result<RevocationResponse, String>;

#[derive(Debug, IntoStaticStr)]
pub enum RevocationsMsg {
    /// Ask: revokes the credentials that a name has been issued until now.
    Revoke { revoked: Revoked, reply: Reply<Result<RevocationReceipt, RevocationError>> },
    /// Ask: another node's request.
    PeerRequest { request: RevocationRequest, is_member: bool, reply: Reply<PeerResponse> },
}

actor_message!(RevocationsMsg, kind: Into::into);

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

#[derive(Clone)]
pub struct RevocationsArgs {
    pub peers: RevocationPeers,
    /// Whether the node checks credentials. If not, it only stores what it is sent.
    pub is_enabled: bool,
    /// Set once the list has been compared with those of other nodes.
    pub is_current: watch::Sender<bool>,
}

pub struct RevocationsActor {
    peers: RevocationPeers,
}

impl Worker for RevocationsActor {
    type Msg = RevocationsMsg;
    type Args = RevocationsArgs;

    fn start(args: &RevocationsArgs, cx: &ActorContext<'_, Self::Msg>) -> Result<Self, String> {
        let RevocationsArgs { peers, is_enabled, is_current } = args.clone();
        if is_enabled {
            cx.tasks.spawn(peers.clone().run_anti_entropy(is_current));
        } else {
            is_current.send_replace(true);
        }
        Ok(Self { peers })
    }

    fn handle(&mut self, cx: &ActorContext<'_, Self::Msg>, message: Self::Msg) -> HandlerResult {
        let peers = self.peers.clone();
        match message {
            RevocationsMsg::Revoke { revoked, reply } => {
                if let Err(error) = peers.store.current().check_new(&revoked) {
                    reply.send(Err(error));
                    return Ok(Outcome::Done("refused"));
                }
                let entry = (revoked, cx.system.clock.wall());
                let (spreader, entries) = (peers.clone(), vec![entry.clone()]);
                cx.tasks.spawn(async move { spreader.send_to_groups(entries).await });
                // A task of its own, so that a client that goes away does not interrupt it.
                cx.tasks.spawn(async move { reply.send(peers.store_in_group(entry).await) });
            }
            RevocationsMsg::PeerRequest { request, is_member, reply } => match request {
                RevocationRequest::Compare { digest } => {
                    let digests = peers.store.current().compare(digest);
                    reply.send(Ok(RevocationResponse::Digests(digests)));
                }
                RevocationRequest::Exchange { entries, bucket } => {
                    cx.tasks.spawn(async move {
                        let (new, stored) = peers.store.merge(entries).await;
                        let own = bucket.map(|bucket| peers.store.current().bucket(bucket));
                        let response = RevocationResponse::Stored(own.unwrap_or_default());
                        reply.send(stored.map(|()| response));
                        if !is_member {
                            peers.send_to_members(new).await;
                        }
                    });
                }
            },
        }
        Ok(Outcome::Done("started"))
    }
}

#[cfg(test)]
mod golden {
    use super::*;
    use crate::rpc::codec;
    use nomad_doubles::golden::check_type;

    #[test]
    fn messages_match() {
        check_type("revocation-request", codec::ENCODING, |request: RevocationRequest| {
            codec::encode(codec::ENCODING, &request).unwrap()
        });
        check_type("revocation-response", codec::ENCODING, |response: PeerResponse| {
            codec::encode(codec::ENCODING, &response).unwrap()
        });
    }
}
