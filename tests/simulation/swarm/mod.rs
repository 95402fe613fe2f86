//! A model of libp2p's mechanisms, behind the swarm port. The sizes are those of libp2p's protocols
//! on Noise and Yamux.

mod connections;
mod gossip;
mod lookups;
mod requests;
mod routing_table;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::{
    StreamExt as _,
    channel::mpsc::{self, UnboundedReceiver},
    future::{BoxFuture, ready},
};

use self::{
    connections::Connection,
    gossip::Gossip,
    lookups::Lookup,
    requests::{Message, Outbound},
    routing_table::{Contact, RoutingTable, key_of},
};
use crate::{
    Random,
    network::{Category, Delivery, Endpoint, HostId, Inbox, Network, Payload, Port, ProcessId},
};
use nomad_core::{
    model::node_id::NodeId,
    overlay::{OverlayAddress, OverlayEvent, SwarmCommand},
    state_machine::Ticket,
};
use nomad_ports::swarm::{
    GossipVerdict, Responder, Swarm, SwarmEvent, SwarmFactory, SwarmRequest, SwarmResponse,
};

/// The headers of a Noise message and a Yamux frame.
const FRAMING_BYTES: usize = 18 + 12;

pub enum Packet {
    /// Ends the dialer's handshake.
    Hello(NodeId),
    /// Ends the listener's.
    Welcome(NodeId),
    IdentifyRequest,
    Identify,
    Ping,
    Pong,
    Request(u64, Message),
    /// `None` if the request was dropped.
    Response(u64, Option<Message>),
    Gossip(gossip::Control),
}

pub enum Timer {
    Hello(Endpoint),
    Ping(Endpoint),
    /// The protocol of a request's stream is negotiated.
    Negotiated(u64),
    RequestTimeout(u64),
    LookupTimeout(u64),
    /// A contact has waited long enough for a place in this bucket.
    Pending(usize),
    Bootstrap,
    Heartbeat,
}

#[derive(Clone)]
pub struct ModelFactory {
    pub network: Network,
    pub random: Random,
    pub process: ProcessId,
    pub node: NodeId,
    pub connections_max: usize,
}

struct ModelSwarm {
    own: ModelFactory,
    inbox: Inbox,
    deliveries: UnboundedReceiver<Delivery>,
    events: VecDeque<SwarmEvent>,
    connections: BTreeMap<Endpoint, Connection>,
    /// The established connections.
    peers: BTreeMap<NodeId, Vec<Endpoint>>,
    dialing: BTreeSet<NodeId>,
    blocked: BTreeSet<NodeId>,
    /// The contacts that recent lookups have found, oldest first.
    found: VecDeque<Contact>,
    requests: BTreeMap<u64, Outbound>,
    lookups: BTreeMap<u64, Lookup>,
    last_id: u64,
    table: RoutingTable,
    is_bootstrap_due: bool,
    gossip: Gossip,
}

impl SwarmFactory for ModelFactory {
    fn open(&self) -> BoxFuture<'static, Result<Box<dyn Swarm>, String>> {
        let (inbox, deliveries) = mpsc::unbounded();
        self.network.listen(self.process, Port::Overlay, inbox.clone());
        self.network.set_timer(gossip::FIRST_HEARTBEAT_MS, &inbox, Timer::Heartbeat);
        Box::pin(ready(Ok(Box::new(ModelSwarm {
            own: self.clone(),
            inbox,
            deliveries,
            events: VecDeque::new(),
            connections: BTreeMap::new(),
            peers: BTreeMap::new(),
            dialing: BTreeSet::new(),
            blocked: BTreeSet::new(),
            found: VecDeque::new(),
            requests: BTreeMap::new(),
            lookups: BTreeMap::new(),
            last_id: 0,
            table: RoutingTable::new(key_of(&self.node.peer_id_bytes())),
            is_bootstrap_due: false,
            gossip: Gossip::default(),
        }) as _)))
    }
}

fn address_of(host: HostId) -> OverlayAddress {
    format!("/ip4/{}/tcp/4001", host.ip()).into()
}

fn host_of(addresses: &[OverlayAddress]) -> Option<HostId> {
    HostId::of_address(addresses.first()?.split('/').nth(2)?)
}

impl ModelSwarm {
    fn report(&mut self, event: OverlayEvent) {
        self.events.push_back(SwarmEvent::Policy(event));
    }

    fn after(&self, ms: u64, timer: Timer) {
        self.own.network.set_timer(ms, &self.inbox, timer);
    }

    fn send(&self, end: Endpoint, packet: Packet, category: Category, bytes: usize) {
        self.own.network.send(
            end,
            Payload::Swarm(Box::new(packet)),
            category,
            bytes + FRAMING_BYTES,
        );
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn on_delivery(&mut self, delivery: Delivery) {
        match delivery {
            Delivery::Accepted(end, host) => self.on_accepted(end, host),
            Delivery::Connected(end) => self.on_connected(end),
            Delivery::Closed(end, error) => {
                self.on_closed(end, error.unwrap_or("connection closed"))
            }
            Delivery::Data(end, Payload::Swarm(packet)) => self.on_packet(end, *packet),
            Delivery::Data(..) => unreachable!("only swarms connect to a swarm"),
            Delivery::Timer(Timer::Hello(end)) => self.send_hello(end),
            Delivery::Timer(Timer::Ping(end)) => self.ping(end),
            Delivery::Timer(Timer::Negotiated(id)) => self.send_request(id),
            Delivery::Timer(Timer::RequestTimeout(id)) => self.time_out(id),
            Delivery::Timer(Timer::LookupTimeout(id)) => self.end_lookup(id),
            Delivery::Timer(Timer::Pending(bucket)) => self.apply_pending(bucket),
            Delivery::Timer(Timer::Bootstrap) => self.bootstrap_if_idle(),
            Delivery::Timer(Timer::Heartbeat) => self.heartbeat(),
        }
    }

    fn on_packet(&mut self, end: Endpoint, packet: Packet) {
        let Some(connection) = self.connections.get(&end) else { return };
        match (packet, connection.established()) {
            (Packet::Hello(node), _) => self.on_hello(end, node),
            (Packet::Welcome(node), _) => self.on_welcome(end, node),
            (_, None) | (Packet::Pong, _) => {}
            (Packet::IdentifyRequest, _) => self.send_identity(end),
            (Packet::Identify, Some((node, host))) => {
                self.report(OverlayEvent::Identified { node, addresses: vec![address_of(host)] });
            }
            (Packet::Ping, _) => {
                self.send(end, Packet::Pong, Category::OverlayPing, connections::PING_BYTES)
            }
            (Packet::Request(id, message), Some((node, _))) => {
                self.on_request(end, node, id, message)
            }
            (Packet::Response(id, message), _) => self.on_response(id, message),
            (Packet::Gossip(control), Some((node, _))) => self.on_gossip(node, control),
        }
    }
}

impl Drop for ModelSwarm {
    fn drop(&mut self) {
        self.connections.keys().for_each(|end| self.own.network.close(*end));
    }
}

impl Swarm for ModelSwarm {
    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<SwarmEvent> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Poll::Ready(event);
            }
            let delivery = std::task::ready!(self.deliveries.poll_next_unpin(cx));
            self.on_delivery(delivery.expect("the swarm holds a sender"));
        }
    }

    fn execute(&mut self, command: SwarmCommand) {
        match command {
            SwarmCommand::Resolve { index, text } => {
                let found = HostId::of_address(&text).map(|host| (address_of(host), None));
                self.report(OverlayEvent::Resolved { index, result: Ok(Vec::from_iter(found)) });
            }
            SwarmCommand::Dial { node, addresses, bootstrap } => {
                self.dial(node, host_of(&addresses), bootstrap);
            }
            SwarmCommand::Disconnect(node) => self.disconnect(node),
            SwarmCommand::Block(node) => {
                self.blocked.insert(node);
                self.disconnect(node);
            }
            SwarmCommand::Unblock(node) => _ = self.blocked.remove(&node),
            SwarmCommand::AddRoute(node, addresses) => {
                host_of(&addresses)
                    .into_iter()
                    .for_each(|host| self.add_route(Contact::new(node, host)));
            }
            SwarmCommand::RemoveRoute(node) => self.table.remove(node),
            SwarmCommand::Bootstrap => self.bootstrap(),
        }
    }

    fn request(&mut self, ticket: Ticket, to: NodeId, request: SwarmRequest) {
        self.start_request(requests::Origin::Port(ticket), to, None, Message::Request(request));
    }

    fn respond(&mut self, responder: Responder, response: SwarmResponse) {
        responder.downcast::<requests::Inbound>().unwrap().respond(Message::Response(response));
    }

    fn find_closest(&mut self, ticket: Ticket, key: Vec<u8>, count: usize) {
        self.start_lookup(key_of(&key), count, lookups::Purpose::Port(ticket));
    }

    fn publish(&mut self, message: Vec<u8>) -> bool {
        self.flood(Bytes::from(message))
    }

    fn validate(&mut self, from: NodeId, message: &[u8], verdict: GossipVerdict) {
        if verdict == GossipVerdict::Forward {
            self.forward(from, Bytes::copy_from_slice(message));
        }
    }

    fn mesh(&self) -> BTreeSet<NodeId> {
        self.gossip.mesh.clone()
    }

    fn routes(&mut self) -> Vec<NodeId> {
        self.table.contacts().map(|contact| contact.node).collect()
    }

    fn listens(&self) -> Vec<OverlayAddress> {
        vec![address_of(self.own.process.host)]
    }

    fn is_multicast(&self) -> bool {
        false
    }
}
