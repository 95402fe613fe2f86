//! Requests, each on a stream of its own. The node is dialed first if necessary.

use super::{
    FRAMING_BYTES, ModelSwarm, Packet, Timer,
    routing_table::{Contact, Key},
};
use crate::network::{Category, Endpoint, HostId, Network, Payload};
use nomad_core::{model::node_id::NodeId, state_machine::Ticket};
use nomad_ports::swarm::{RequestFailure, SwarmEvent, SwarmRequest, SwarmResponse};

/// What each side sends to open, negotiate and close a stream, with the headers of those packets.
const STREAM_BYTES: usize = 400;
/// A peer id and an address in a Kademlia message.
const CONTACT_BYTES: usize = 95;

pub enum Message {
    Request(SwarmRequest),
    Response(SwarmResponse),
    FindNode(Key),
    Nodes(Vec<Contact>),
}

impl Message {
    fn size(&self) -> (Category, usize) {
        fn cbor(value: &impl serde::Serialize) -> usize {
            cbor4ii::serde::to_vec(Vec::new(), value).unwrap().len()
        }
        use {SwarmRequest as Request, SwarmResponse as Response};
        let (category, bytes) =
            match self {
                Self::Request(Request::Groups(request)) => (Category::Discovery, cbor(request)),
                Self::Response(Response::Groups(response)) => (Category::Discovery, cbor(response)),
                Self::Request(Request::Adverts(packet))
                | Self::Response(Response::Adverts(packet)) => (Category::Discovery, packet.len()),
                Self::Request(Request::Holder(packet))
                | Self::Response(Response::Holder(packet)) => (Category::Holders, packet.len()),
                Self::Request(Request::Close) => (Category::OverlaySetup, 0),
                Self::FindNode(_) => (Category::Kademlia, 40),
                Self::Nodes(contacts) => (Category::Kademlia, contacts.len() * CONTACT_BYTES),
            };
        (category, STREAM_BYTES + bytes)
    }

    fn timeout_ms(&self) -> u64 {
        match self {
            Self::Request(SwarmRequest::Holder(_)) => 15_000,
            Self::FindNode(_) => 10_000,
            _ => 5_000,
        }
    }
}

#[derive(Clone, Copy)]
pub enum Origin {
    Port(Ticket),
    Lookup(u64, Key),
}

pub struct Outbound {
    origin: Origin,
    to: NodeId,
    /// `None` once it is sent.
    message: Option<Message>,
    /// `None` while the node is being dialed.
    end: Option<Endpoint>,
}

/// An inbound request. Dropping it resets its stream.
pub struct Inbound {
    network: Network,
    end: Endpoint,
    id: u64,
    category: Category,
    response: Option<Message>,
}

impl Inbound {
    pub fn respond(mut self, response: Message) {
        self.response = Some(response);
    }
}

impl Drop for Inbound {
    fn drop(&mut self) {
        let bytes = self.response.as_ref().map_or(0, |response| response.size().1) + FRAMING_BYTES;
        let packet = Packet::Response(self.id, self.response.take());
        self.network.send(self.end, Payload::Swarm(Box::new(packet)), self.category, bytes);
    }
}

impl ModelSwarm {
    pub(super) fn start_request(
        &mut self,
        origin: Origin,
        to: NodeId,
        host: Option<HostId>,
        message: Message,
    ) {
        let id = self.next_id();
        self.requests.insert(id, Outbound { origin, to, message: Some(message), end: None });
        if self.peers.contains_key(&to) {
            self.open_stream(id);
        } else if !self.dial(Some(to), host, None) {
            self.complete(id, Err(RequestFailure::NotDialed));
        }
    }

    fn requests_on(&self, node: NodeId, end: Option<Endpoint>) -> Vec<u64> {
        let requests = self.requests.iter().filter(|(_, it)| it.end == end && it.to == node);
        requests.map(|(id, _)| *id).collect()
    }

    /// Continues the requests that wait for a connection to the node.
    pub(super) fn open_streams(&mut self, node: NodeId) {
        self.requests_on(node, None).into_iter().for_each(|id| self.open_stream(id));
    }

    fn open_stream(&mut self, id: u64) {
        let request = self.requests.get_mut(&id).unwrap();
        let end = *request.end.insert(self.peers[&request.to][0]);
        let timeout_ms = request.message.as_ref().unwrap().timeout_ms();
        self.after(self.round_trip_ms(end), Timer::Negotiated(id));
        self.after(timeout_ms, Timer::RequestTimeout(id));
    }

    pub(super) fn send_request(&mut self, id: u64) {
        let Some(request) = self.requests.get_mut(&id) else { return };
        let (end, message) = (request.end.unwrap(), request.message.take().unwrap());
        let (category, bytes) = message.size();
        self.send(end, Packet::Request(id, message), category, bytes);
    }

    /// Fails the requests on a connection, or with `None` those that wait for one.
    pub(super) fn fail_requests(&mut self, node: NodeId, end: Option<Endpoint>) {
        let failure =
            if end.is_some() { RequestFailure::Disconnected } else { RequestFailure::NotDialed };
        for id in self.requests_on(node, end) {
            self.complete(id, Err(failure.clone()));
        }
    }

    pub(super) fn time_out(&mut self, id: u64) {
        if self.requests.contains_key(&id) {
            self.complete(id, Err(RequestFailure::Other("timeout".to_owned())));
        }
    }

    pub(super) fn on_request(&mut self, end: Endpoint, from: NodeId, id: u64, message: Message) {
        let (network, category) = (self.own.network.clone(), message.size().0);
        let inbound = Inbound { network, end, id, category, response: None };
        match message {
            Message::FindNode(key) => {
                inbound.respond(Message::Nodes(self.table.closest(key, from)))
            }
            Message::Request(request) => {
                self.events.push_back(SwarmEvent::Request {
                    from,
                    request,
                    responder: Box::new(inbound),
                });
            }
            Message::Response(_) | Message::Nodes(_) => unreachable!("a response is not a request"),
        }
    }

    pub(super) fn on_response(&mut self, id: u64, message: Option<Message>) {
        self.complete(
            id,
            message.ok_or_else(|| RequestFailure::Other("the stream was reset".to_owned())),
        );
    }

    fn complete(&mut self, id: u64, result: Result<Message, RequestFailure>) {
        let Some(Outbound { origin, to: from, .. }) = self.requests.remove(&id) else { return };
        let (ticket, result) = match (origin, result) {
            (Origin::Lookup(lookup, key), Ok(Message::Nodes(contacts))) => {
                return self.on_nodes(lookup, key, Some(contacts));
            }
            (Origin::Lookup(lookup, key), _) => return self.on_nodes(lookup, key, None),
            (Origin::Port(ticket), Ok(Message::Response(response))) => (ticket, Ok(response)),
            (Origin::Port(ticket), Err(failure)) => (ticket, Err(failure)),
            (Origin::Port(_), Ok(_)) => unreachable!("the port's requests get its responses"),
        };
        self.events.push_back(SwarmEvent::Response { ticket, from, result });
    }
}
