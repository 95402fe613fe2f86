//! In-memory links between the nodes of one process, for tests, including those under paused time.
//!
//! Every message is encoded and decoded in transit. Links can be cut, healed and delayed; a node
//! can be killed and rejoin. A link is up while both nodes are present, one of them maintains it,
//! and it is not cut.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tracing::warn;

use nomad_core::model::{
    node_id::NodeId,
    trace::{SpanId, TraceContext, TraceId},
};
use nomad_ports::{
    PeerHandler, PeerTransport,
    peer_transport::{LinkError, LinkEvent, Service},
};

/// Capacity of a node's link event queue; further events are dropped.
const EVENTS_MAX: usize = 4_096;

/// An encoded message in transit.
#[derive(Serialize, Deserialize)]
struct Frame {
    from: NodeId,
    service: u32,
    trace: (u128, u64, bool),
    body: Vec<u8>,
}

/// Traffic from one node to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Sent {
    /// Number of messages, including responses.
    pub messages: u64,
    /// Total size of their bodies.
    pub bytes: u64,
}

struct Endpoint {
    address: String,
    /// Distinguishes a node's successive joins. Messages in flight from an earlier one are lost.
    generation: u64,
    maintained: BTreeSet<NodeId>,
    handlers: BTreeMap<Service, Arc<dyn PeerHandler>>,
    events: mpsc::Sender<LinkEvent>,
}

#[derive(Default)]
struct NetworkState {
    endpoints: BTreeMap<NodeId, Endpoint>,
    cut: BTreeSet<(NodeId, NodeId)>,
    delays: BTreeMap<(NodeId, NodeId), Duration>,
    sent: BTreeMap<(NodeId, NodeId), Sent>,
    /// Number of `ask_address` requests in flight, per link.
    transient_links: BTreeMap<(NodeId, NodeId), u32>,
    /// The links that are up, each with its generation.
    up: BTreeMap<(NodeId, NodeId), u64>,
    next_generation: u64,
}

/// An in-process network.
#[derive(Clone, Default)]
pub struct MemoryNetwork(Arc<Mutex<NetworkState>>);

impl std::fmt::Debug for MemoryNetwork {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MemoryNetwork")
    }
}

fn pair(a: NodeId, b: NodeId) -> (NodeId, NodeId) {
    (a.min(b), a.max(b))
}

impl NetworkState {
    /// Opens and closes links to match the desired state, and notifies both ends.
    fn sync_links(&mut self, reason: &str) {
        let mut wanted: BTreeSet<_> = self.transient_links.keys().copied().collect();
        wanted.retain(|(a, b)| self.endpoints.contains_key(a) && self.endpoints.contains_key(b));
        for (&node, endpoint) in &self.endpoints {
            let there =
                endpoint.maintained.iter().filter(|other| self.endpoints.contains_key(other));
            wanted.extend(there.filter(|other| **other != node).map(|&other| pair(node, other)));
        }
        wanted.retain(|link| !self.cut.contains(link));
        let broken: Vec<_> =
            self.up.keys().filter(|link| !wanted.contains(link)).copied().collect();
        for (a, b) in broken {
            self.up.remove(&(a, b));
            self.emit(a, LinkEvent::Down { node: b, reason: reason.to_owned() });
            self.emit(b, LinkEvent::Down { node: a, reason: reason.to_owned() });
        }
        for (a, b) in wanted {
            if !self.up.contains_key(&(a, b)) {
                self.next_generation += 1;
                self.up.insert((a, b), self.next_generation);
                self.emit(a, LinkEvent::Up(b));
                self.emit(b, LinkEvent::Up(a));
            }
        }
    }

    fn emit(&self, node: NodeId, event: LinkEvent) {
        let Some(endpoint) = self.endpoints.get(&node) else { return };
        if let Err(error) = endpoint.events.try_send(event) {
            warn!(%node, %error, "a link event is lost");
        }
    }

    fn count(&mut self, from: NodeId, to: NodeId, bytes: usize) {
        let sent = self.sent.entry((from, to)).or_default();
        sent.messages += 1;
        sent.bytes += bytes as u64;
    }

    fn delay(&self, a: NodeId, b: NodeId) -> Duration {
        self.delays.get(&pair(a, b)).copied().unwrap_or_default()
    }
}

impl MemoryNetwork {
    /// Makes an empty network.
    pub fn new() -> Self {
        Self::default()
    }

    fn lock(&self) -> MutexGuard<'_, NetworkState> {
        self.0.lock()
    }

    /// Adds a node, replacing any earlier instance. Returns its transport and its link events.
    pub fn join(
        &self,
        node: NodeId,
        address: &str,
    ) -> (Arc<MemoryLinks>, mpsc::Receiver<LinkEvent>) {
        let (events, receiver) = mpsc::channel(EVENTS_MAX);
        let mut net = self.lock();
        net.next_generation += 1;
        let generation = net.next_generation;
        let endpoint = Endpoint {
            address: address.to_owned(),
            generation,
            maintained: BTreeSet::new(),
            handlers: BTreeMap::new(),
            events,
        };
        net.endpoints.remove(&node);
        net.sync_links("the node went away");
        net.endpoints.insert(node, endpoint);
        net.sync_links("");
        (Arc::new(MemoryLinks { network: self.clone(), node, generation }), receiver)
    }

    /// Removes a node as if its process had been killed.
    pub fn kill(&self, node: NodeId) {
        let mut net = self.lock();
        net.endpoints.remove(&node);
        net.sync_links("the node went away");
    }

    /// Cuts the link between two nodes.
    pub fn cut(&self, a: NodeId, b: NodeId) {
        let mut net = self.lock();
        net.cut.insert(pair(a, b));
        net.sync_links("the link was cut");
    }

    /// Heals the link between two nodes.
    pub fn heal(&self, a: NodeId, b: NodeId) {
        let mut net = self.lock();
        net.cut.remove(&pair(a, b));
        net.sync_links("");
    }

    /// Cuts all links between nodes of different sides.
    pub fn partition(&self, sides: &[&[NodeId]]) {
        let mut net = self.lock();
        for (at, side) in sides.iter().enumerate() {
            let others = sides.iter().skip(at + 1).flat_map(|other| other.iter());
            for &other in others {
                net.cut.extend(side.iter().map(|&node| pair(node, other)));
            }
        }
        net.sync_links("the network was cut");
    }

    /// Heals all links.
    pub fn heal_all(&self) {
        let mut net = self.lock();
        net.cut.clear();
        net.sync_links("");
    }

    /// Sets the one-way latency between two nodes.
    pub fn delay(&self, a: NodeId, b: NodeId, delay: Duration) {
        self.lock().delays.insert(pair(a, b), delay);
    }

    /// Returns and resets the traffic counters from one node to another.
    pub fn take_sent(&self, from: NodeId, to: NodeId) -> Sent {
        self.lock().sent.remove(&(from, to)).unwrap_or_default()
    }
}

/// The links of one node.
#[derive(Debug)]
pub struct MemoryLinks {
    network: MemoryNetwork,
    node: NodeId,
    generation: u64,
}

impl MemoryLinks {
    /// Registers the handler of a service.
    pub fn serve(&self, service: Service, handler: Arc<dyn PeerHandler>) {
        let mut net = self.network.lock();
        if let Some(endpoint) = net
            .endpoints
            .get_mut(&self.node)
            .filter(|endpoint| endpoint.generation == self.generation)
        {
            endpoint.handlers.insert(service, handler);
        }
    }

    fn connection(&self, to: NodeId) -> Result<Connection, LinkError> {
        let net = self.network.lock();
        let is_current = net
            .endpoints
            .get(&self.node)
            .is_some_and(|endpoint| endpoint.generation == self.generation);
        match net.up.get(&pair(self.node, to)) {
            Some(&link_generation) if is_current => Ok(Connection {
                network: self.network.clone(),
                from: self.node,
                to,
                link_generation,
            }),
            _ => {
                let reason = "no link is up".to_owned();
                Err(LinkError::Unreachable { to: to.to_string(), reason })
            }
        }
    }

    fn frame(&self, service: Service, trace: TraceContext, body: &Bytes) -> Vec<u8> {
        let trace = (trace.trace.0, trace.span.0, trace.sampled);
        let frame = Frame { from: self.node, service: service as u32, trace, body: body.to_vec() };
        postcard::to_vec(&frame).unwrap_or_default()
    }
}

/// The generation of a link on which a message was sent.
#[derive(Clone)]
struct Connection {
    network: MemoryNetwork,
    from: NodeId,
    to: NodeId,
    link_generation: u64,
}

impl Connection {
    fn broken(&self) -> LinkError {
        LinkError::Broken { to: self.to.to_string() }
    }

    /// Simulates the transit of `bytes`; fails if the link broke meanwhile.
    async fn transmit(&self, from: NodeId, to: NodeId, bytes: usize) -> Result<(), LinkError> {
        let delay = {
            let mut net = self.network.lock();
            net.count(from, to, bytes);
            net.delay(from, to)
        };
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        let is_up = self.network.lock().up.get(&pair(from, to)) == Some(&self.link_generation);
        if is_up { Ok(()) } else { Err(self.broken()) }
    }

    fn decode(&self, frame: &[u8]) -> Result<(Arc<dyn PeerHandler>, Frame), LinkError> {
        let refused = |reason: &str| LinkError::Refused {
            to: self.to.to_string(),
            reason: reason.to_owned(),
        };
        let frame: Frame =
            postcard::from_bytes(frame).map_err(|error| refused(&error.to_string()))?;
        let net = self.network.lock();
        let handlers = net.endpoints.get(&self.to).map(|endpoint| &endpoint.handlers);
        let service = Service::from_repr(frame.service);
        let handler = service.and_then(|service| handlers?.get(&service).cloned());
        handler.map(|handler| (handler, frame)).ok_or_else(|| refused("it does not serve that"))
    }

    async fn ask(self, frame: Vec<u8>, body_len: usize) -> Result<Bytes, LinkError> {
        self.transmit(self.from, self.to, body_len).await?;
        let (handler, frame) = self.decode(&frame)?;
        // The handler runs to completion even if the caller stops waiting.
        let (from, trace, body) = (frame.from, frame.trace(), frame.body.into());
        let response =
            tokio::spawn(async move { handler.handle_request(from, trace, body).await }).await;
        let response = response.map_err(|_| self.broken())?;
        let len = response.as_ref().map_or_else(String::len, Bytes::len);
        self.transmit(self.to, self.from, len).await?;
        response.map_err(|reason| LinkError::Refused { to: self.to.to_string(), reason })
    }
}

/// Holds a link open for one `ask_address` request.
struct TransientLink {
    network: MemoryNetwork,
    link: (NodeId, NodeId),
}

impl TransientLink {
    fn new(network: &MemoryNetwork, a: NodeId, b: NodeId) -> Self {
        let link = pair(a, b);
        let mut net = network.lock();
        *net.transient_links.entry(link).or_default() += 1;
        net.sync_links("");
        Self { network: network.clone(), link }
    }
}

impl Drop for TransientLink {
    fn drop(&mut self) {
        let mut net = self.network.lock();
        let left =
            net.transient_links.get(&self.link).map_or(0, |transient_links| transient_links - 1);
        match left {
            0 => net.transient_links.remove(&self.link),
            _ => net.transient_links.insert(self.link, left),
        };
        net.sync_links("it was idle");
    }
}

impl Frame {
    fn trace(&self) -> TraceContext {
        let (trace, span, sampled) = self.trace;
        let (trace, span) = (TraceId(trace), SpanId(span));
        TraceContext { trace, span, sampled, ..TraceContext::default() }
    }
}

impl PeerTransport for MemoryLinks {
    fn maintain(&self, peers: BTreeMap<NodeId, String>) {
        let mut net = self.network.lock();
        if let Some(endpoint) = net
            .endpoints
            .get_mut(&self.node)
            .filter(|endpoint| endpoint.generation == self.generation)
        {
            endpoint.maintained = peers.into_keys().collect();
        }
        net.sync_links("the link is no longer maintained");
    }

    fn ask(
        &self,
        to: NodeId,
        service: Service,
        trace: TraceContext,
        body: Bytes,
        limit: Duration,
    ) -> BoxFuture<'static, Result<Bytes, LinkError>> {
        let (connection, frame) = (self.connection(to), self.frame(service, trace, &body));
        Box::pin(async move {
            let result = tokio::time::timeout(limit, connection?.ask(frame, body.len())).await;
            result.unwrap_or_else(|_| Err(LinkError::TimedOut { to: to.to_string(), limit }))
        })
    }

    fn is_connected(&self, node: NodeId) -> bool {
        self.connection(node).is_ok()
    }

    fn tell(
        &self,
        to: NodeId,
        service: Service,
        trace: TraceContext,
        body: Bytes,
    ) -> Result<(), LinkError> {
        let (connection, frame) = (self.connection(to)?, self.frame(service, trace, &body));
        tokio::spawn(async move {
            if connection.transmit(connection.from, connection.to, body.len()).await.is_ok()
                && let Ok((handler, frame)) = connection.decode(&frame)
            {
                handler.handle_notification(frame.from, frame.trace(), frame.body.into());
            }
        });
        Ok(())
    }

    fn ask_address(
        &self,
        address: String,
        service: Service,
        trace: TraceContext,
        body: Bytes,
        limit: Duration,
    ) -> BoxFuture<'static, Result<(NodeId, Bytes), LinkError>> {
        let (network, node, generation) = (self.network.clone(), self.node, self.generation);
        let frame = self.frame(service, trace, &body);
        Box::pin(async move {
            let unreachable = |reason: &str| {
                Err(LinkError::Unreachable { to: address.clone(), reason: reason.to_owned() })
            };
            let found = {
                let net = network.lock();
                let is_current = net
                    .endpoints
                    .get(&node)
                    .is_some_and(|endpoint| endpoint.generation == generation);
                let endpoint = net
                    .endpoints
                    .iter()
                    .find(|(_, endpoint)| is_current && endpoint.address == address);
                endpoint.map(|(&to, _)| to)
            };
            let Some(to) = found else { return unreachable("no node at this address") };
            let transient = TransientLink::new(&network, node, to);
            let link_generation = network.lock().up.get(&transient.link).copied();
            let Some(link_generation) = link_generation else {
                return unreachable("the link is cut");
            };
            let connection =
                Connection { network: network.clone(), from: node, to, link_generation };
            let result = tokio::time::timeout(limit, connection.ask(frame, body.len())).await;
            drop(transient);
            match result {
                Ok(response) => response.map(|response| (to, response)),
                Err(_) => Err(LinkError::TimedOut { to: address, limit }),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Echo;

    impl PeerHandler for Echo {
        fn handle_request(
            &self,
            from: NodeId,
            _: TraceContext,
            body: Bytes,
        ) -> BoxFuture<'static, Result<Bytes, String>> {
            Box::pin(async move {
                match body.as_ref() {
                    b"no" => Err("it does not want to".into()),
                    b"late" => std::future::pending().await,
                    _ => Ok([from.key().as_slice(), &body].concat().into()),
                }
            })
        }

        fn handle_notification(&self, _: NodeId, _: TraceContext, _: Bytes) {}
    }

    const SECOND: Duration = Duration::from_secs(1);

    fn id(n: u8) -> NodeId {
        NodeId::from_key([n; 32])
    }

    fn two() -> (MemoryNetwork, [Arc<MemoryLinks>; 2], [mpsc::Receiver<LinkEvent>; 2]) {
        let network = MemoryNetwork::new();
        let (one, one_events) = network.join(id(1), "one:1");
        let (two, two_events) = network.join(id(2), "two:2");
        two.serve(Service::Log, Arc::new(Echo));
        (network, [one, two], [one_events, two_events])
    }

    async fn ask(links: &MemoryLinks, to: u8, body: &'static [u8]) -> Result<Bytes, LinkError> {
        let (trace, body) = (TraceContext::default(), Bytes::from_static(body));
        links.ask(id(to), Service::Log, trace, body, SECOND).await
    }

    #[tokio::test(start_paused = true)]
    async fn maintained_link_serves_requests_until_cut() {
        let (network, [one, _two], [mut events, mut others]) = two();
        assert!(matches!(ask(&one, 2, b"x").await, Err(LinkError::Unreachable { .. })));
        one.maintain([(id(2), "two:2".to_owned())].into());
        assert_eq!(events.recv().await, Some(LinkEvent::Up(id(2))));
        assert_eq!(others.recv().await, Some(LinkEvent::Up(id(1))));
        let response = ask(&one, 2, b"x").await.unwrap();
        assert_eq!(response, [id(1).key().as_slice(), b"x"].concat());
        assert_eq!(network.take_sent(id(1), id(2)), Sent { messages: 1, bytes: 1 });
        assert!(matches!(ask(&one, 2, b"no").await, Err(LinkError::Refused { .. })));
        assert!(matches!(ask(&one, 2, b"late").await, Err(LinkError::TimedOut { .. })));
        network.cut(id(1), id(2));
        assert!(matches!(events.recv().await, Some(LinkEvent::Down { node, .. }) if node == id(2)));
        assert!(matches!(ask(&one, 2, b"x").await, Err(LinkError::Unreachable { .. })));
        network.heal(id(1), id(2));
        ask(&one, 2, b"x").await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn in_flight_request_fails_when_link_is_cut() {
        let (network, [one, _two], _events) = two();
        one.maintain([(id(2), "two:2".to_owned())].into());
        network.delay(id(1), id(2), SECOND / 4);
        let result = tokio::spawn(async move { ask(&one, 2, b"x").await });
        tokio::task::yield_now().await;
        network.partition(&[&[id(1)], &[id(2)]]);
        network.heal_all();
        assert!(matches!(result.await.unwrap(), Err(LinkError::Broken { .. })));
    }

    #[tokio::test(start_paused = true)]
    async fn restarted_node_is_a_new_endpoint() {
        let (network, [one, two], _events) = two();
        one.maintain([(id(2), "two:2".to_owned())].into());
        network.kill(id(2));
        assert!(matches!(ask(&one, 2, b"x").await, Err(LinkError::Unreachable { .. })));
        let (again, _events) = network.join(id(2), "two:2");
        two.serve(Service::Log, Arc::new(Echo));
        assert!(matches!(ask(&one, 2, b"x").await, Err(LinkError::Refused { .. })));
        again.serve(Service::Log, Arc::new(Echo));
        ask(&one, 2, b"x").await.unwrap();
        assert!(matches!(ask(&two, 1, b"x").await, Err(LinkError::Unreachable { .. })));
    }

    #[tokio::test(start_paused = true)]
    async fn request_by_address_uses_transient_link() {
        let (_network, [one, _two], [mut events, _]) = two();
        let body = Bytes::from_static(b"x");
        let result = one.ask_address(
            "two:2".into(),
            Service::Log,
            TraceContext::default(),
            body.clone(),
            SECOND,
        );
        let (who, _) = result.await.unwrap();
        assert_eq!(who, id(2));
        assert_eq!(events.recv().await, Some(LinkEvent::Up(id(2))));
        assert!(matches!(events.recv().await, Some(LinkEvent::Down { .. })));
        let trace = TraceContext::default();
        let unreachable =
            one.ask_address("three:3".into(), Service::Log, trace, body, SECOND).await;
        assert!(matches!(unreachable, Err(LinkError::Unreachable { .. })));
    }
}
