//! RPC handler for peers' messages to an actor. Its input is untrusted.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Serialize, de::DeserializeOwned};

use super::codec::{self, ENCODING};
use nomad_core::model::{node_id::NodeId, trace::TraceContext};
use nomad_ports::{PeerHandler, PeerTransport, peer_transport::Service};
use nomad_runtime::{ActorMessage, ActorSystem, Address, Reply, RequestContext};

/// The message enum of an actor that other nodes send requests to.
pub trait PeerMessage: ActorMessage + Sized {
    type Request: DeserializeOwned + Send + 'static;
    type Response: Serialize + Send + 'static;
    /// The service under which the actor is addressed on a link.
    const SERVICE: Service;
    /// Maximum size of a received message.
    const BODY_BYTES_MAX: usize;
    /// How long to wait for the response.
    const TIMEOUT: Duration;

    /// Returns the timeout of one request.
    fn timeout(_: &Self::Request) -> Duration {
        Self::TIMEOUT
    }

    /// Wraps a request from the authenticated node `from`.
    fn from_request(from: NodeId, request: Self::Request, reply: Reply<Self::Response>) -> Self;
}

/// Decodes peers' messages, passes them to an actor, and encodes its responses.
pub struct RpcHandler<M: PeerMessage> {
    system: ActorSystem,
    actor: Address<M>,
    from: Arc<str>,
}

impl<M: PeerMessage> RpcHandler<M> {
    pub fn new(system: ActorSystem, actor: Address<M>) -> Self {
        Self { system, actor, from: "link".into() }
    }
}

/// Sends a request to the same actor on another node.
pub(crate) fn ask<M: PeerMessage>(
    transport: &Arc<dyn PeerTransport>,
    to: NodeId,
    trace: TraceContext,
    request: &M::Request,
    timeout: Duration,
) -> BoxFuture<'static, Result<M::Response, String>>
where
    M::Request: Serialize,
    M::Response: DeserializeOwned,
{
    let (transport, body) = (Arc::clone(transport), codec::encode(ENCODING, request));
    Box::pin(async move {
        let asked = transport.ask(to, M::SERVICE, trace, body?, timeout).await;
        codec::decode(ENCODING, &asked.map_err(|error| error.to_string())?)
    })
}

/// Decodes a peer's message after checking its size.
pub(crate) fn decode<M: PeerMessage, T: DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    if body.len() > M::BODY_BYTES_MAX {
        let (len, max) = (body.len(), M::BODY_BYTES_MAX);
        return Err(format!("the message has {len} bytes; the limit is {max}"));
    }
    codec::decode(ENCODING, body)
}

impl<M: PeerMessage> PeerHandler for RpcHandler<M> {
    fn handle_request(
        &self,
        from: NodeId,
        trace: TraceContext,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        let request = decode::<M, M::Request>(&body);
        let now = self.system.clock.monotonic();
        let (actor, name) = (self.actor.clone(), Arc::clone(&self.from));
        Box::pin(async move {
            let request = request?;
            let deadline = now.plus_us(M::timeout(&request).as_micros() as u64);
            let cx = RequestContext { trace, deadline: Some(deadline) };
            let response =
                actor.ask(&name, cx, |reply| M::from_request(from, request, reply)).await;
            codec::encode(ENCODING, &response.map_err(|error| error.to_string())?)
        })
    }

    fn handle_notification(&self, _: NodeId, _: TraceContext, _: Bytes) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::membership::MembershipMsg;
    use nomad_core::membership::MembershipRequest;

    #[test]
    fn decode_round_trips_and_rejects_corrupt_message() {
        let decode = decode::<MembershipMsg, MembershipRequest>;
        let request = MembershipRequest::Confirm { group: "group-x".into(), incarnation: 3 };
        let bytes = codec::encode(ENCODING, &request).unwrap();
        assert_eq!(decode(&bytes), Ok(request));
        assert!(decode(&[]).is_err());
        assert!(decode(&[99, 0]).unwrap_err().contains("encoding 99"));
        for cut in 1..bytes.len() {
            assert!(decode(&bytes[..cut]).is_err(), "{cut}");
        }
    }
}
