//! The event loop's side of holder access: Kademlia lookups, holder requests, and the set of known
//! peers.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use tokio::{sync::oneshot, task::JoinSet};

use super::{
    event_loop::{PendingRequest, SwarmLoop},
    holder_service::HolderCall,
};
use nomad_core::{
    home::{
        holder_message::HolderRequest,
        known_peers::{KnownPeers, LOOKUP_NODES, Neighborhood},
    },
    model::{node_id::NodeId, object::ObjectId},
    overlay::OverlayEvent,
    state_machine::Ticket,
};
use nomad_ports::swarm::{RequestFailure, Responder, SwarmRequest, SwarmResponse};

/// Limits on outbound requests and on lookups in flight.
const OUTBOUND_MAX: usize = 128;
const LOOKUPS_MAX: usize = 32;
/// Maximum number of inbound requests in flight.
const INBOUND_MAX: usize = 512;

/// The holder requests and lookups in flight.
#[derive(Default)]
pub(super) struct HolderRpcState {
    outbound: usize,
    lookups: BTreeMap<Ticket, (ObjectId, oneshot::Sender<()>)>,
    pub served: JoinSet<(Responder, Vec<u8>)>,
}

impl SwarmLoop {
    /// Starts queued calls, up to the in-flight limits.
    pub(super) fn take_calls(&mut self) {
        while self.holder_state.outbound < OUTBOUND_MAX
            && self.holder_state.lookups.len() < LOOKUPS_MAX
        {
            match self.shared.holders.next_call() {
                Some(HolderCall::Find(id, reply)) => {
                    let ticket = self.last_ticket.issue();
                    self.swarm.find_closest(ticket, id.as_str().as_bytes().to_vec(), LOOKUP_NODES);
                    self.holder_state.lookups.insert(ticket, (id, reply));
                }
                Some(HolderCall::Ask(node, packet, reply)) => {
                    let traffic = &self.shared.holders.traffic;
                    traffic.asked.fetch_add(1, Relaxed);
                    traffic.bytes_out.fetch_add(packet.len() as u64, Relaxed);
                    self.holder_state.outbound += 1;
                    self.request(node, SwarmRequest::Holder(packet), PendingRequest::Holder(reply));
                }
                None => return,
            }
        }
    }

    pub(super) fn probe(&mut self, node: NodeId) {
        // Encoding cannot fail: the request has no fields.
        let ping = postcard::to_vec(&HolderRequest::Ping).unwrap_or_default();
        self.request(node, SwarmRequest::Holder(ping), PendingRequest::Probe);
    }

    /// `reply` is `None` for a probe.
    pub(super) fn on_holder_response(
        &mut self,
        reply: Option<oneshot::Sender<Result<Vec<u8>, String>>>,
        node: NodeId,
        result: Result<SwarmResponse, RequestFailure>,
    ) {
        let result = match result {
            Ok(SwarmResponse::Holder(packet)) => {
                self.shared.holders.traffic.bytes_in.fetch_add(packet.len() as u64, Relaxed);
                self.step(OverlayEvent::HolderMessage { node, is_response: true });
                Ok(packet)
            }
            Ok(_) => Err("the response belongs to another protocol".to_owned()),
            Err(failure) => {
                if failure == RequestFailure::NotDialed {
                    self.step(OverlayEvent::HolderUnreachable { node });
                }
                Err(failure.to_string())
            }
        };
        if let Some(reply) = reply {
            let _ = reply.send(result);
            self.holder_state.outbound -= 1;
            self.take_calls();
        }
    }

    pub(super) fn on_holder_request(
        &mut self,
        from: NodeId,
        packet: Vec<u8>,
        responder: Responder,
    ) {
        self.step(OverlayEvent::HolderMessage { node: from, is_response: false });
        if !self.policy.serves(from) || self.holder_state.served.len() >= INBOUND_MAX {
            return;
        }
        self.shared.holders.traffic.bytes_in.fetch_add(packet.len() as u64, Relaxed);
        let shared = Arc::clone(&self.shared);
        let served = async move { (responder, shared.serve_packet(from, packet).await) };
        self.holder_state.served.spawn(served);
    }

    pub(super) fn on_served(&mut self, (responder, response): (Responder, Vec<u8>)) {
        self.shared.holders.traffic.bytes_out.fetch_add(response.len() as u64, Relaxed);
        self.swarm.respond(responder, SwarmResponse::Holder(response));
    }

    pub(super) fn on_found(&mut self, ticket: Ticket, nodes: Vec<NodeId>) {
        let Some((id, reply)) = self.holder_state.lookups.remove(&ticket) else { return };
        if let Some(neighborhood) = Neighborhood::new(&id, nodes) {
            self.shared.holders.cache_lookup(self.shared.clock.monotonic(), neighborhood);
        }
        let _ = reply.send(());
        self.take_calls();
    }

    pub(super) fn publish_known_peers(&mut self) {
        let known_peers = KnownPeers::new(self.shared.node, self.swarm.routes());
        let holders = &self.shared.holders;
        holders.known_peers.send_if_modified(|known| {
            let is_new = **known != known_peers;
            if is_new {
                *known = Arc::new(known_peers);
            }
            is_new
        });
        holders.is_bootstrapped.send_if_modified(|known| !std::mem::replace(known, true));
    }
}
