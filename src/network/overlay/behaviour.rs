//! The libp2p protocols of a node, tuned to be small, bounded and quiet when idle.
//!
//! All protocol names except those of identify and ping include the network name and a wire
//! version, so nodes of different networks share no protocol. Requests use the highest version that
//! both nodes speak. Gossip uses this node's newest: during an upgrade, announcements cross between
//! the releases by `advert_sync`.

#![expect(unreachable_code, reason = "`derive(NetworkBehaviour)` wraps `Infallible` events")]

use std::{convert::Infallible, error::Error, num::NonZeroUsize, time::Duration};

use libp2p::{
    StreamProtocol, Swarm, SwarmBuilder, allow_block_list,
    connection_limits::{self, ConnectionLimits},
    gossipsub::{
        self, IdentTopic, IdentityTransform, MessageAuthenticity, MessageId, ValidationMode,
        WhitelistSubscriptionFilter,
    },
    identify,
    identity::Keypair,
    kad, mdns, ping,
    request_response::{self, ProtocolSupport, cbor},
    swarm::{NetworkBehaviour, behaviour::toggle::Toggle},
    tcp, yamux,
};
use sha2::{Digest as _, Sha256};

use super::{OverlayOptions, authentication::Authenticator, codec::PacketCodec};
use nomad_core::{
    group::advert::OverlayResponse,
    model::wire::{ENCODING, WireVersions},
    overlay::{OverlayRequest, identity::identity},
};

/// Two nodes that dial each other at the same moment have two connections for a while.
const PER_PEER_MAX: u32 = 3;
/// Size limits of a discovery request and response. A response holds 64 adverts and 64 signatures
/// of up to 700 bytes each.
const REQUEST_BYTES_MAX: u64 = 1 << 10;
const RESPONSE_BYTES_MAX: u64 = 128 << 10;
/// Maximum size of a signed announcement.
const ANNOUNCEMENT_BYTES_MAX: usize = 2 << 10;
/// Gossipsub applies its general size limit to its whole receive buffer, and gives up on a stream
/// that exceeds it. The buffer holds an incomplete message plus one read of 8 KiB.
const GOSSIP_BUFFER_BYTES_MAX: usize = 64 << 10;
/// Timeout of a discovery request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of a holder request, which includes a disk write, and the limit on concurrent streams
/// per peer in both directions.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(15);
const HOLDER_STREAMS_MAX: usize = 256;
/// Gossipsub maintenance interval; announcements are forwarded immediately.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// Ping interval and timeout.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(15);
/// Connections are closed by count, not by age.
const IDLE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

type BuildError = Box<dyn Error + Send + Sync>;

/// Gossip that uses one topic and stores no messages of others.
pub type Gossip = gossipsub::Behaviour<IdentityTransform, WhitelistSubscriptionFilter>;

/// All protocols.
#[derive(NetworkBehaviour)]
pub struct Behaviour {
    pub limits: connection_limits::Behaviour,
    pub blocked: allow_block_list::Behaviour<allow_block_list::BlockedPeers>,
    pub identify: identify::Behaviour,
    pub kad: kad::Behaviour<kad::store::MemoryStore>,
    pub gossip: Gossip,
    pub ask: cbor::Behaviour<OverlayRequest, OverlayResponse>,
    /// Requests to the holders of objects.
    pub hold: request_response::Behaviour<PacketCodec>,
    /// Pulls of announcements.
    pub sync: request_response::Behaviour<PacketCodec>,
    /// Requests to close a connection.
    pub close: request_response::Behaviour<PacketCodec>,
    pub ping: ping::Behaviour,
    pub mdns: Toggle<mdns::tokio::Behaviour>,
}

/// The protocol names of one network.
#[derive(Debug, Clone)]
pub struct ProtocolNames {
    /// The identify protocol version: `nomad/<network>/<wire versions>`.
    pub identity: String,
    /// The gossip topic for announcements.
    pub topic: IdentTopic,
    network: String,
}

impl ProtocolNames {
    pub fn new(network: &str) -> Self {
        Self {
            identity: identity(network),
            topic: IdentTopic::new(format!("nomad/{network}/{ENCODING}/groups")),
            network: network.to_owned(),
        }
    }

    fn protocol(&self, part: &str, version: u32) -> Result<StreamProtocol, BuildError> {
        let name = format!("/nomad/{}/{part}/{version}", self.network);
        Ok(StreamProtocol::try_from_owned(name)?)
    }

    /// One name for each wire version, in order of preference.
    pub fn protocols(
        &self,
        part: &str,
    ) -> Result<Vec<(StreamProtocol, ProtocolSupport)>, BuildError> {
        let protocol = |version| Ok((self.protocol(part, version)?, ProtocolSupport::Full));
        WireVersions::SPOKEN.newest_first().map(protocol).collect()
    }
}

/// Builds a swarm that does not listen yet.
///
/// # Errors
/// If a protocol rejects its settings. Missing OS support (DNS, multicast) is only logged.
pub(super) fn swarm(
    options: &OverlayOptions,
    authenticator: &Authenticator,
    names: &ProtocolNames,
    with_mdns: Option<mdns::Config>,
) -> Result<Swarm<Behaviour>, BuildError> {
    let behaviour = behaviour(options, names, with_mdns)?;
    let base = || -> Result<_, Infallible> {
        let tcp = tcp::Config::default().nodelay(true);
        SwarmBuilder::with_existing_identity(options.keypair.clone()).with_tokio().with_tcp(
            tcp,
            |_: &Keypair| Ok::<_, Infallible>(authenticator.clone()),
            yamux::Config::default,
        )
    };
    let tuned = |config: libp2p::swarm::Config| {
        config
            .with_idle_connection_timeout(IDLE_TIMEOUT)
            .with_max_negotiating_inbound_streams(32)
            .with_per_connection_event_buffer_size(16)
    };
    // libp2p resolves names that peers advertise; the system resolver handles configured ones.
    match base()?.with_dns() {
        Ok(built) => Ok(built.with_behaviour(|_| behaviour)?.with_swarm_config(tuned).build()),
        Err(error) => {
            tracing::warn!(%error, "cannot read the DNS settings; nodes that advertise only a host name are unreachable");
            Ok(base()?.with_behaviour(|_| behaviour)?.with_swarm_config(tuned).build())
        }
    }
}

fn behaviour(
    options: &OverlayOptions,
    names: &ProtocolNames,
    with_mdns: Option<mdns::Config>,
) -> Result<Behaviour, BuildError> {
    let (keypair, max) = (&options.keypair, options.connections_max);
    let me = keypair.public().to_peer_id();
    // Reserve a quarter of the connections for outbound dials.
    let limits = ConnectionLimits::default()
        .with_max_established(Some(max))
        .with_max_established_incoming(Some(max - max / 4))
        .with_max_established_per_peer(Some(PER_PEER_MAX))
        .with_max_pending_incoming(Some(max / 4))
        .with_max_pending_outgoing(Some(max / 4));
    let identify = identify::Config::new(names.identity.clone(), keypair.public())
        .with_agent_version(format!("nomad/{}", env!("CARGO_PKG_VERSION")))
        .with_interval(Duration::from_secs(3600))
        .with_push_listen_addr_updates(true)
        .with_cache_size(0);
    let ask = cbor::codec::Codec::default()
        .set_request_size_maximum(REQUEST_BYTES_MAX)
        .set_response_size_maximum(RESPONSE_BYTES_MAX);
    let ask = request_response::Behaviour::with_codec(
        ask,
        names.protocols("groups")?,
        request_response::Config::default()
            .with_request_timeout(RESPONSE_TIMEOUT)
            .with_max_concurrent_streams(16),
    );
    let hold = request_response::Behaviour::with_codec(
        PacketCodec,
        names.protocols("holders")?,
        request_response::Config::default()
            .with_request_timeout(HOLDER_TIMEOUT)
            .with_max_concurrent_streams(HOLDER_STREAMS_MAX),
    );
    let packets = |protocols| {
        let config = request_response::Config::default()
            .with_request_timeout(RESPONSE_TIMEOUT)
            .with_max_concurrent_streams(16);
        request_response::Behaviour::with_codec(PacketCodec, protocols, config)
    };
    let mdns = with_mdns.and_then(|config| match mdns::Behaviour::new(config, me) {
        Ok(mdns) => Some(mdns),
        Err(error) => {
            tracing::warn!(%error, "mDNS is unavailable; using only the other discovery sources");
            None
        }
    });
    Ok(Behaviour {
        limits: connection_limits::Behaviour::new(limits),
        blocked: allow_block_list::Behaviour::default(),
        identify: identify::Behaviour::new(identify),
        // Its messages are libp2p's own, and all releases must share one routing table.
        kad: kad(me, names.protocol("kad", ENCODING.into())?),
        gossip: gossip(names)?,
        ask,
        hold,
        sync: packets(names.protocols("adverts")?),
        close: packets(names.protocols("close")?),
        ping: ping::Behaviour::new(
            ping::Config::new().with_interval(PING_INTERVAL).with_timeout(PING_TIMEOUT),
        ),
        mdns: mdns.into(),
    })
}

/// Kademlia as a routing table only: it stores no records or providers. The event loop refreshes
/// it.
fn kad(me: libp2p::PeerId, protocol: StreamProtocol) -> kad::Behaviour<kad::store::MemoryStore> {
    let mut config = kad::Config::new(protocol);
    config
        .set_kbucket_inserts(kad::BucketInserts::Manual)
        .set_periodic_bootstrap_interval(None)
        .set_query_timeout(Duration::from_secs(20))
        .set_record_filtering(kad::StoreInserts::FilterBoth)
        .set_replication_interval(None)
        .set_publication_interval(None)
        .set_provider_publication_interval(None)
        .set_caching(kad::Caching::Disabled);
    if let Some(size) = NonZeroUsize::new(20) {
        config.set_kbucket_size(size);
    }
    let nothing = kad::store::MemoryStoreConfig {
        max_records: 0,
        max_value_bytes: 0,
        max_providers_per_key: 0,
        max_provided_keys: 0,
    };
    let store = kad::store::MemoryStore::with_config(me, nothing);
    let mut kad = kad::Behaviour::with_config(me, store, config);
    // Without a public address, Kademlia would stay in client mode and never serve queries.
    kad.set_mode(Some(kad::Mode::Server));
    kad
}

pub fn message_id(message: &[u8]) -> MessageId {
    Sha256::digest(message).to_vec().into()
}

fn gossip(names: &ProtocolNames) -> Result<Gossip, BuildError> {
    let mut config = gossipsub::ConfigBuilder::default();
    config
        .protocol_id_prefix(format!("/nomad/{}/gossip/{ENCODING}", names.network))
        .max_transmit_size(GOSSIP_BUFFER_BYTES_MAX)
        .max_transmit_size_for_topic(ANNOUNCEMENT_BYTES_MAX, names.topic.hash())
        .heartbeat_interval(HEARTBEAT)
        .heartbeat_initial_delay(Duration::from_secs(1))
        .gossip_lazy(3)
        .gossip_factor(0.1)
        .duplicate_cache_time(Duration::from_secs(120))
        // An announcement is signed by itself. Gossipsub would verify its own signature on every
        // duplicate too.
        .validation_mode(ValidationMode::Anonymous)
        .validate_messages()
        .max_publish_messages(64)
        .max_control_messages_sent(256)
        .connection_handler_queue_len(256)
        .message_id_fn(|message| message_id(&message.data));
    let filter = WhitelistSubscriptionFilter([names.topic.hash()].into());
    let mut gossip = Gossip::new_with_subscription_filter(
        MessageAuthenticity::Anonymous,
        config.build()?,
        filter,
    )?;
    gossip.subscribe(&names.topic)?;
    Ok(gossip)
}
