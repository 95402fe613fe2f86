//! The swarm port on libp2p.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    num::NonZeroUsize,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture};
use libp2p::{
    Multiaddr, PeerId,
    gossipsub::MessageAcceptance,
    kad, mdns,
    request_response::{OutboundRequestId, ResponseChannel},
    swarm::{
        self, ConnectionId,
        dial_opts::{DialOpts, PeerCondition},
    },
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    OverlayOptions,
    addresses::{
        from_hostname, from_socket, leading_ip, parse_all, resolve, to_node_id, to_peer_id,
        to_texts,
    },
    authentication::Authenticator,
    behaviour::{self, Behaviour, ProtocolNames},
    mdns::{DiscoveredPeer, InterfaceMdns, MulticastPlan},
};
use nomad_core::{
    group::advert::OverlayResponse,
    model::{log_limiter::LogLimiter, node_id::NodeId},
    overlay::{OverlayAddress, OverlayEvent, SwarmCommand},
    state_machine::Ticket,
};
use nomad_ports::{
    Clock,
    swarm::{
        GossipVerdict, RequestFailure, Responder, Swarm, SwarmEvent, SwarmFactory, SwarmRequest,
        SwarmResponse,
    },
};

/// Timeout for the first listen address.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(5);

/// Builds swarms that listen on one port.
pub(super) struct Libp2pFactory {
    pub options: OverlayOptions,
    pub port: u16,
}

impl SwarmFactory for Libp2pFactory {
    fn open(&self) -> BoxFuture<'static, Result<Box<dyn Swarm>, String>> {
        let (options, port) = (self.options.clone(), self.port);
        Box::pin(async move { Ok(Box::new(Libp2pSwarm::open(&options, port).await?) as _) })
    }
}

/// Each request protocol numbers its requests by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum RequestProtocol {
    Groups,
    Holder,
    Adverts,
    Close,
}

pub(super) struct Libp2pSwarm {
    pub swarm: libp2p::Swarm<Behaviour>,
    names: ProtocolNames,
    pub network: String,
    pub authenticator: Authenticator,
    pub clock: Arc<dyn Clock>,
    /// Rate-limits log lines that unknown peers can trigger.
    pub log_limiter: LogLimiter,
    /// Events that are yet to be returned. The swarm is polled only while there are none.
    pub events: VecDeque<SwarmEvent>,
    /// The IP address of each connected peer.
    pub remotes: HashMap<PeerId, Option<IpAddr>>,
    /// Pending bootstrap dials, with the index of their bootstrap address.
    pub dials: HashMap<ConnectionId, usize>,
    pub requests: HashMap<(RequestProtocol, OutboundRequestId), Ticket>,
    pub lookups: HashMap<kad::QueryId, Ticket>,
    resolving: JoinSet<OverlayEvent>,
    /// The bound addresses: IPv6 first, loopback last.
    bound: watch::Sender<Vec<Multiaddr>>,
    discovered: mpsc::Receiver<DiscoveredPeer>,
    /// Started by the first poll.
    multicast: Option<InterfaceMdns>,
    multicast_task: Option<AbortOnDropHandle<()>>,
}

impl Libp2pSwarm {
    /// Builds a swarm and waits until it listens.
    async fn open(options: &OverlayOptions, port: u16) -> Result<Self, String> {
        let names = ProtocolNames::new(&options.network);
        let plan = MulticastPlan::from_options(options);
        let everywhere = plan.everywhere.map(|enable_ipv6| mdns::Config {
            ttl: Duration::from_secs(120),
            query_interval: Duration::from_secs(60),
            enable_ipv6,
        });
        let authenticator = Authenticator::new(&options.keypair, options.security.clone())
            .map_err(|error| error.to_string())?;
        let swarm = behaviour::swarm(options, &authenticator, &names, everywhere);
        let mut swarm = swarm.map_err(|error| error.to_string())?;
        if let Some(hostname) = &options.hostname {
            match from_hostname(hostname, port) {
                Some(address) => swarm.add_external_address(address),
                None => tracing::warn!(hostname, "the overlay's host name is invalid"),
            }
        }
        let (on_discovered, discovered) = mpsc::channel(64);
        let (bound, listens) = watch::channel(Vec::new());
        let me = *swarm.local_peer_id();
        let mut this = Self {
            swarm,
            names,
            network: options.network.clone(),
            authenticator,
            clock: Arc::clone(&options.clock),
            log_limiter: LogLimiter::default(),
            events: VecDeque::new(),
            remotes: HashMap::new(),
            dials: HashMap::new(),
            requests: HashMap::new(),
            lookups: HashMap::new(),
            resolving: JoinSet::new(),
            bound,
            discovered,
            multicast: plan.on.map(|ip| InterfaceMdns {
                ip,
                me,
                listens,
                discovered: on_discovered,
            }),
            multicast_task: None,
        };
        this.listen(SocketAddr::new(options.listen, port)).await?;
        // libp2p's IPv6 sockets accept only IPv6, unlike the node's other listeners.
        if options.listen.is_ipv6()
            && options.listen.is_unspecified()
            && let Err(error) = this.listen((Ipv4Addr::UNSPECIFIED, port).into()).await
        {
            tracing::warn!(%error, "the overlay accepts only IPv6 connections");
        }
        Ok(this)
    }

    async fn listen(&mut self, at: SocketAddr) -> Result<(), String> {
        let listener = self.swarm.listen_on(from_socket(at)).map_err(|error| match error {
            // Its own text is empty.
            libp2p::TransportError::Other(cause) => format!("cannot listen on {at}: {cause}"),
            error => error.to_string(),
        })?;
        let listening = async {
            loop {
                match self.swarm.select_next_some().await {
                    swarm::SwarmEvent::NewListenAddr { listener_id, .. }
                        if listener_id == listener =>
                    {
                        return Ok(());
                    }
                    swarm::SwarmEvent::ListenerClosed { reason: Err(error), .. }
                    | swarm::SwarmEvent::ListenerError { error, .. } => {
                        return Err(error.to_string());
                    }
                    _ => {}
                }
            }
        };
        tokio::time::timeout(LISTEN_TIMEOUT, listening)
            .await
            .map_err(|_| format!("{at} has no address to listen on"))??;
        // With 0.0.0.0 there is one address per interface; the others follow immediately.
        while let Some(Some(_)) = self.swarm.next().now_or_never() {}
        self.update_bound();
        Ok(())
    }

    pub fn update_bound(&mut self) {
        let mut bound: Vec<_> = self.swarm.listeners().cloned().collect();
        bound.sort_by_key(|address| {
            let is_here = leading_ip(address).is_some_and(|ip| ip.is_loopback());
            (is_here, leading_ip(address).is_some_and(|ip| ip.is_ipv4()), address.to_string())
        });
        self.bound.send_replace(bound);
    }

    fn dial(
        &mut self,
        peer: Option<PeerId>,
        mut addresses: Vec<Multiaddr>,
        bootstrap: Option<usize>,
    ) {
        // A pending dial may be to the node's former address, so a bootstrap address does not yield to it.
        let condition = match bootstrap {
            Some(_) => PeerCondition::Disconnected,
            None => PeerCondition::DisconnectedAndNotDialing,
        };
        let to = |peer| DialOpts::peer_id(peer).condition(condition);
        let options = match peer {
            Some(peer) if addresses.is_empty() => to(peer).build(),
            Some(peer) => to(peer).addresses(addresses).allocate_new_port().build(),
            None => {
                let Some(address) = addresses.pop() else { return };
                DialOpts::unknown_peer_id().address(address).allocate_new_port().build()
            }
        };
        let connection = options.connection_id();
        match self.swarm.dial(options) {
            Ok(()) => self.dials.extend(bootstrap.map(|index| (connection, index))),
            Err(error) => tracing::debug!(?peer, %error, "a node was not dialed"),
        }
    }

    /// Returns `None` if the command names a node that has no peer id.
    fn try_execute(&mut self, command: SwarmCommand) -> Option<()> {
        let behaviour = self.swarm.behaviour_mut();
        match command {
            SwarmCommand::Resolve { index, text } => {
                let resolved =
                    async move { OverlayEvent::Resolved { index, result: resolve(&text).await } };
                self.resolving.spawn(resolved);
            }
            SwarmCommand::Dial { node, addresses, bootstrap } => {
                self.dial(node.and_then(to_peer_id), parse_all(&addresses), bootstrap);
            }
            // Fails only if the peer is already disconnected.
            SwarmCommand::Disconnect(node) => {
                self.swarm.disconnect_peer_id(to_peer_id(node)?).ok()?
            }
            SwarmCommand::Block(node) => _ = behaviour.blocked.block_peer(to_peer_id(node)?),
            SwarmCommand::Unblock(node) => _ = behaviour.blocked.unblock_peer(to_peer_id(node)?),
            SwarmCommand::AddRoute(node, addresses) => {
                for address in parse_all(&addresses) {
                    behaviour.kad.add_address(&to_peer_id(node)?, address);
                }
            }
            SwarmCommand::RemoveRoute(node) => _ = behaviour.kad.remove_peer(&to_peer_id(node)?),
            // Fails only if no peer is known.
            SwarmCommand::Bootstrap => _ = behaviour.kad.bootstrap(),
        }
        Some(())
    }
}

impl Swarm for Libp2pSwarm {
    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<SwarmEvent> {
        if let Some(multicast) = self.multicast.take() {
            self.multicast_task =
                Some(AbortOnDropHandle::new(tokio::spawn(multicast.run_forever())));
        }
        loop {
            if let Some(event) = self.events.pop_front() {
                return Poll::Ready(event);
            }
            if let Poll::Ready(Some(resolved)) = self.resolving.poll_join_next(cx) {
                self.events.extend(resolved.ok().map(SwarmEvent::Policy));
            } else if let Poll::Ready(Some(event)) = self.swarm.poll_next_unpin(cx) {
                self.on_event(event);
                if self.events.is_empty() {
                    // Lets the event loop do its other work under a flood of irrelevant events.
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
            } else if let Poll::Ready(Some((peer, addresses))) = self.discovered.poll_recv(cx) {
                self.on_discovered(peer, &addresses);
            } else {
                return Poll::Pending;
            }
        }
    }

    fn execute(&mut self, command: SwarmCommand) {
        self.try_execute(command);
    }

    fn request(&mut self, ticket: Ticket, to: NodeId, request: SwarmRequest) {
        let Some(peer) = to_peer_id(to) else {
            let result = Err(RequestFailure::NotDialed);
            return self.events.push_back(SwarmEvent::Response { ticket, from: to, result });
        };
        let Behaviour { ask, hold, sync, close, .. } = self.swarm.behaviour_mut();
        let id = match request {
            SwarmRequest::Groups(it) => (RequestProtocol::Groups, ask.send_request(&peer, it)),
            SwarmRequest::Holder(it) => (RequestProtocol::Holder, hold.send_request(&peer, it)),
            SwarmRequest::Adverts(it) => (RequestProtocol::Adverts, sync.send_request(&peer, it)),
            SwarmRequest::Close => (RequestProtocol::Close, close.send_request(&peer, Vec::new())),
        };
        self.requests.insert(id, ticket);
    }

    fn respond(&mut self, responder: Responder, response: SwarmResponse) {
        let Behaviour { ask, hold, sync, .. } = self.swarm.behaviour_mut();
        let (behaviour, packet) = match response {
            SwarmResponse::Holder(packet) => (hold, packet),
            SwarmResponse::Adverts(packet) => (sync, packet),
            SwarmResponse::Groups(response) => {
                if let Ok(channel) = responder.downcast::<ResponseChannel<OverlayResponse>>() {
                    let _ = ask.send_response(*channel, response);
                }
                return;
            }
        };
        if let Ok(channel) = responder.downcast::<ResponseChannel<Vec<u8>>>() {
            let _ = behaviour.send_response(*channel, packet);
        }
    }

    fn find_closest(&mut self, ticket: Ticket, key: Vec<u8>, count: usize) {
        let count = NonZeroUsize::new(count).unwrap_or(NonZeroUsize::MIN);
        let query = self.swarm.behaviour_mut().kad.get_n_closest_peers(key, count);
        self.lookups.insert(query, ticket);
    }

    fn publish(&mut self, message: Vec<u8>) -> bool {
        let sent = self.swarm.behaviour_mut().gossip.publish(self.names.topic.hash(), message);
        sent.inspect_err(|error| tracing::debug!(%error, "an announcement reached no peer")).is_ok()
    }

    fn validate(&mut self, from: NodeId, message: &[u8], verdict: GossipVerdict) {
        let Some(from) = to_peer_id(from) else { return };
        let acceptance = match verdict {
            GossipVerdict::Forward => MessageAcceptance::Accept,
            GossipVerdict::Ignore => MessageAcceptance::Ignore,
            GossipVerdict::Reject => MessageAcceptance::Reject,
        };
        let id = behaviour::message_id(message);
        self.swarm.behaviour_mut().gossip.report_message_validation_result(&id, &from, acceptance);
    }

    fn mesh(&self) -> BTreeSet<NodeId> {
        self.swarm.behaviour().gossip.all_mesh_peers().filter_map(to_node_id).collect()
    }

    fn routes(&mut self) -> Vec<NodeId> {
        let mut nodes = Vec::new();
        for bucket in self.swarm.behaviour_mut().kad.kbuckets() {
            nodes.extend(bucket.iter().filter_map(|entry| to_node_id(entry.node.key.preimage())));
        }
        nodes
    }

    fn listens(&self) -> Vec<OverlayAddress> {
        to_texts(self.swarm.external_addresses().chain(&*self.bound.borrow()))
    }

    fn is_multicast(&self) -> bool {
        self.multicast.is_some()
            || self.multicast_task.is_some()
            || self.swarm.behaviour().mdns.is_enabled()
    }
}
