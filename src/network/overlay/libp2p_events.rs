//! Translates libp2p's events into those of the swarm port.

use std::error::Error;

use libp2p::{
    Multiaddr, PeerId, TransportError, gossipsub, identify, kad, mdns, ping,
    request_response::{self, Message, OutboundFailure},
    swarm::{self, ConnectionId, DialError, ListenError},
};

use super::{
    addresses::{leading_ip, split_peer, to_node_id, to_texts, usable},
    authentication::{Refusal, RefusalReason},
    behaviour::BehaviourEvent,
    libp2p_swarm::{Libp2pSwarm, RequestProtocol},
};
use nomad_core::overlay::{DialFailure, OverlayEvent, identity, is_bucket_complete};
use nomad_ports::swarm::{RequestFailure, SwarmEvent, SwarmRequest, SwarmResponse};
use nomad_security::SecurityError;

const BUCKETS: u32 = 256;

impl Libp2pSwarm {
    fn report(&mut self, event: OverlayEvent) {
        self.events.push_back(SwarmEvent::Policy(event));
    }

    pub(super) fn on_event(&mut self, event: swarm::SwarmEvent<BehaviourEvent>) {
        use swarm::SwarmEvent as Event;
        match event {
            Event::Behaviour(event) => self.on_behaviour(event),
            Event::ConnectionEstablished { peer_id, connection_id, endpoint, .. } => {
                let bootstrap = self.dials.remove(&connection_id);
                self.remotes.entry(peer_id).or_insert(leading_ip(endpoint.get_remote_address()));
                match to_node_id(&peer_id) {
                    Some(node) => self.report(OverlayEvent::Connected { node, bootstrap }),
                    None => _ = self.swarm.disconnect_peer_id(peer_id),
                }
            }
            Event::ConnectionClosed { peer_id, num_established: 0, .. } => {
                self.remotes.remove(&peer_id);
                if let Some(node) = to_node_id(&peer_id) {
                    tracing::debug!(%node, "a node is not connected any more");
                    self.report(OverlayEvent::Closed { node });
                }
            }
            Event::OutgoingConnectionError { connection_id, peer_id, error } => {
                self.on_dial_failed(connection_id, peer_id, &error);
            }
            Event::IncomingConnectionError {
                send_back_addr,
                error: ListenError::Transport(error),
                ..
            } => match Refusal::find(&error) {
                Some(refusal) => self.on_refusal(refusal, &send_back_addr),
                None => self.authenticator.on_failure(),
            },
            Event::NewListenAddr { .. } | Event::ExpiredListenAddr { .. } => {
                self.update_bound();
                self.events.push_back(SwarmEvent::ListensChanged);
            }
            Event::ListenerClosed { reason, .. } => {
                let cause = reason.err().map_or_else(String::new, |error| format!(": {error}"));
                let reason = format!("the overlay's listener was closed{cause}");
                self.events.push_back(SwarmEvent::Ended { reason });
            }
            _ => {}
        }
    }

    fn on_behaviour(&mut self, event: BehaviourEvent) {
        use {RequestProtocol as Protocol, SwarmRequest as Request, SwarmResponse as Response};
        match event {
            BehaviourEvent::Identify(identify::Event::Received { peer_id, info, .. }) => {
                self.on_identified(peer_id, &info);
            }
            BehaviourEvent::Ping(ping::Event { peer, connection, result: Err(error) }) => {
                tracing::debug!(%peer, %error, "a silent connection is closed");
                self.swarm.close_connection(connection);
            }
            BehaviourEvent::Mdns(mdns::Event::Discovered(found)) => {
                for (peer, address) in found {
                    let address = split_peer(&address).0;
                    self.on_discovered(peer, &usable(leading_ip(&address), &[address]));
                }
            }
            BehaviourEvent::Gossip(gossipsub::Event::Message {
                propagation_source,
                message,
                ..
            }) => {
                let gossip = |from| SwarmEvent::Gossip { from, message: message.data };
                self.events.extend(to_node_id(&propagation_source).map(gossip));
            }
            BehaviourEvent::Gossip(gossipsub::Event::Subscribed { .. }) => {
                self.report(OverlayEvent::Subscribed);
            }
            BehaviourEvent::Ask(it) => {
                self.on_rpc(Protocol::Groups, it, Request::Groups, Response::Groups)
            }
            BehaviourEvent::Hold(it) => {
                self.on_rpc(Protocol::Holder, it, Request::Holder, Response::Holder)
            }
            BehaviourEvent::Sync(it) => {
                self.on_rpc(Protocol::Adverts, it, Request::Adverts, Response::Adverts);
            }
            BehaviourEvent::Close(it) => {
                self.on_rpc(Protocol::Close, it, |_| Request::Close, Response::Adverts);
            }
            BehaviourEvent::Kad(event) => self.on_kad(event),
            // Other events are irrelevant here.
            _ => {}
        }
    }

    pub(super) fn on_discovered(&mut self, peer: PeerId, addresses: &[Multiaddr]) {
        if let Some(node) = to_node_id(&peer) {
            self.report(OverlayEvent::Discovered { node, addresses: to_texts(addresses) });
        }
    }

    fn on_identified(&mut self, peer: PeerId, info: &identify::Info) {
        let (Some(node), Some(&remote)) = (to_node_id(&peer), self.remotes.get(&peer)) else {
            return;
        };
        match identity::check(&self.network, &info.protocol_version) {
            Ok(()) => {
                tracing::debug!(%node, "a node is connected");
                let addresses = to_texts(&usable(remote, &info.listen_addrs));
                self.report(OverlayEvent::Identified { node, addresses });
            }
            Err(reason) => {
                let from = remote.map(|ip| ip.to_string()).unwrap_or_default();
                self.report(OverlayEvent::Foreign { node, from, reason });
            }
        }
    }

    fn on_rpc<Q, A: Send + 'static>(
        &mut self,
        protocol: RequestProtocol,
        event: request_response::Event<Q, A>,
        to_request: fn(Q) -> SwarmRequest,
        to_response: fn(A) -> SwarmResponse,
    ) {
        use request_response::Event;
        let (peer, id, result) = match event {
            Event::Message { peer, message: Message::Request { request, channel, .. }, .. } => {
                let (request, responder) = (to_request(request), Box::new(channel));
                let event = |from| SwarmEvent::Request { from, request, responder };
                return self.events.extend(to_node_id(&peer).map(event));
            }
            Event::Message {
                peer, message: Message::Response { request_id, response }, ..
            } => (peer, request_id, Ok(to_response(response))),
            Event::OutboundFailure { peer, request_id, error, .. } => {
                let failure = match error {
                    OutboundFailure::DialFailure => RequestFailure::NotDialed,
                    OutboundFailure::ConnectionClosed => RequestFailure::Disconnected,
                    error => RequestFailure::Other(error.to_string()),
                };
                (peer, request_id, Err(failure))
            }
            _ => return,
        };
        if let Some((ticket, from)) = self.requests.remove(&(protocol, id)).zip(to_node_id(&peer)) {
            self.events.push_back(SwarmEvent::Response { ticket, from, result });
        }
    }

    fn on_kad(&mut self, event: kad::Event) {
        use kad::{Event, GetClosestPeersError, GetClosestPeersOk, QueryResult};
        match event {
            Event::RoutingUpdated { .. } => self.report(OverlayEvent::RoutesChanged),
            Event::OutboundQueryProgressed {
                id,
                result: QueryResult::Bootstrap(result),
                step,
                ..
            } => {
                if let Ok(progress) = result {
                    self.skip_complete_bucket(id, BUCKETS.saturating_sub(progress.num_remaining));
                }
                if step.last {
                    self.report(OverlayEvent::Bootstrapped);
                }
            }
            Event::OutboundQueryProgressed {
                id,
                result: QueryResult::GetClosestPeers(result),
                step,
                ..
            } if step.last => {
                let Some(ticket) = self.lookups.remove(&id) else { return };
                let (Ok(GetClosestPeersOk { peers, .. })
                | Err(GetClosestPeersError::Timeout { peers, .. })) = result;
                let nodes = peers.iter().filter_map(|found| to_node_id(&found.peer_id)).collect();
                // Kademlia forgets the addresses of the peers for which its buckets have no space.
                for kad::PeerInfo { peer_id, addrs } in peers {
                    addrs.into_iter().for_each(|it| self.swarm.add_peer_address(peer_id, it));
                }
                self.events.push_back(SwarmEvent::Found { ticket, nodes });
            }
            _ => {}
        }
    }

    /// Ends the next step of a bootstrap if its bucket is complete.
    fn skip_complete_bucket(&mut self, query: kad::QueryId, next: u32) {
        let kad = &mut self.swarm.behaviour_mut().kad;
        let (mut in_next, mut up_to_next) = (0, 0);
        for bucket in kad.kbuckets().filter(|bucket| bucket.range().0.ilog2() <= Some(next)) {
            up_to_next += bucket.num_entries();
            if bucket.range().0.ilog2() == Some(next) {
                in_next = bucket.num_entries();
            }
        }
        if let Some(mut query) =
            kad.query_mut(&query).filter(|_| is_bucket_complete(in_next, up_to_next))
        {
            query.finish();
        }
    }

    fn on_dial_failed(
        &mut self,
        connection: ConnectionId,
        peer: Option<PeerId>,
        error: &DialError,
    ) {
        tracing::debug!(?peer, %error, "a dial failed");
        let is_routed = peer.is_some_and(|peer| {
            let bucket = self.swarm.behaviour_mut().kad.kbucket(peer);
            bucket.is_some_and(|bucket| bucket.iter().any(|it| *it.node.key.preimage() == peer))
        });
        let text = |address| split_peer(address).0.to_string().into();
        let reason = root_cause(error);
        let failure = match error {
            DialError::Transport(_) => DialFailure::Unreachable { reason, is_routed },
            DialError::LocalPeerId { address } => DialFailure::Itself { address: text(address) },
            DialError::WrongPeerId { obtained, address } => {
                let (address, found) = (text(address), to_node_id(obtained));
                DialFailure::WrongNode { address, found, reason, is_routed }
            }
            _ => DialFailure::Denied { reason },
        };
        let (bootstrap, node) =
            (self.dials.remove(&connection), peer.as_ref().and_then(to_node_id));
        self.report(OverlayEvent::DialFailed { bootstrap, node, failure });
        // Last, because a lasting refusal ends the redials that the failure begins.
        if let DialError::Transport(tried) = error
            && let Some((address, refusal)) =
                tried.iter().find_map(|(address, error)| Some((address, Refusal::find(error)?)))
        {
            self.on_refusal(refusal, address);
        }
    }

    /// Logs and reports a handshake that failed for a missing or invalid certificate.
    fn on_refusal(&mut self, Refusal { peer, reason }: &Refusal, address: &Multiaddr) {
        let from = leading_ip(address).map_or_else(|| address.to_string(), |ip| ip.to_string());
        // The name in a certificate is the peer's choice, so it does not make a new line.
        let line = match reason {
            RefusalReason::Certificate(error) => format!("{:?}", std::mem::discriminant(error)),
            _ => reason.to_string(),
        };
        if let Some(count) = self.log_limiter.admit(self.clock.monotonic(), &line) {
            match reason {
                RefusalReason::ByPeer(reason) => {
                    tracing::warn!(node = %peer, from, reason, count, "a node refuses this one");
                }
                _ => tracing::warn!(node = %peer, from, %reason, count, "a node was refused"),
            }
        }
        let is_lasting = match reason {
            RefusalReason::NoCertificate => true,
            RefusalReason::Certificate(error) => matches!(error, SecurityError::Revoked { .. }),
            RefusalReason::ByPeer(_) => self.authenticator.is_open(),
        };
        if let Some(node) = to_node_id(peer) {
            self.report(OverlayEvent::HandshakeRefused { node, is_lasting });
        }
    }
}

/// The innermost cause of a dial error.
fn root_cause(error: &DialError) -> String {
    let DialError::Transport(tried) = error else { return error.to_string() };
    let Some((_, TransportError::Other(error))) = tried.last() else { return error.to_string() };
    let mut cause: &(dyn Error + 'static) = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    cause.to_string()
}
