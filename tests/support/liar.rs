//! A Byzantine holder: an overlay node that lies about objects. It implements the protocols itself,
//! with its own key, so that it can send what the product cannot. Other nodes treat it as an
//! ordinary holder.

#![expect(unreachable_code, reason = "`derive(NetworkBehaviour)` wraps `Infallible` events")]

use std::{collections::BTreeMap, io, time::Duration};

use futures::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, StreamExt as _};
use libp2p::{
    Multiaddr, PeerId, StreamProtocol, Swarm, SwarmBuilder, identify,
    identity::{Keypair, ed25519},
    kad, noise, ping,
    request_response::{self, Message, ProtocolSupport},
    swarm::{NetworkBehaviour, SwarmEvent},
    tcp, yamux,
};
use tokio::{sync::mpsc, task::JoinHandle};

use nomad_core::{
    group::{
        credentials::{GroupCredentials, certificate_payload},
        group_name,
    },
    home::{
        HomeEpoch,
        holder::LocationRecord,
        holder_message::{
            CopyOutcome, HolderRequest, HolderResponse, HomeClaim, PublishedObject, PublishedValue,
            Signed,
        },
        signed_batch::SignedBatch,
    },
    model::{
        node_id::NodeId,
        object::{Object, ObjectId, Version},
        time::{UnixMs, UnixSecs},
        wire::{ENCODING, WIRE_VERSION},
    },
};
use nomad_ports::{Clock as _, SystemClock};

/// The value of every forged object.
pub const LIE: &str = "a lie";
const DAY_MS: u64 = 24 * 3_600_000;
/// Exceeds the message size limit.
const TOO_LONG: usize = 2 << 20;

/// A kind of lie.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lie {
    /// Acknowledges every copy and stores none.
    GrantsAll,
    /// Refuses every copy and knows no object.
    DeniesAll,
    /// Reports a made-up group as the home, with another value.
    Invents,
    /// Returns the published record with another value.
    Alters,
    /// Returns the first published record as the newest.
    Stale,
    /// Returns a later version in the real home's name, without a valid signature.
    Forges,
    /// Like `Invents`, dated a day ahead.
    Postdates,
    /// Sends undecodable responses.
    Malformed,
    /// Sends oversized responses.
    Oversized,
}

impl Lie {
    /// All lies, with their names.
    pub const ALL: [(&str, Self); 9] = [
        ("grants-all", Self::GrantsAll),
        ("denies-all", Self::DeniesAll),
        ("invents", Self::Invents),
        ("alters", Self::Alters),
        ("outdates", Self::Stale),
        ("forges", Self::Forges),
        ("foresees", Self::Postdates),
        ("stammers", Self::Malformed),
        ("rambles", Self::Oversized),
    ];
}

/// The lying node. Stops when dropped.
pub struct ByzantineHolder {
    pub id: NodeId,
    lies: mpsc::Sender<Lie>,
    task: JoinHandle<()>,
}

impl ByzantineHolder {
    /// Starts a node that dials the overlay addresses in `known`.
    pub fn start(network: &str, known: &[String]) -> Self {
        let key = ed25519::Keypair::generate();
        let id = NodeId::from_key(key.public().to_bytes());
        let mut swarm = swarm(network, key.clone().into());
        swarm.listen_on("/ip4/127.0.0.1/tcp/0".parse().unwrap()).unwrap();
        let addresses: Vec<Multiaddr> = known.iter().map(|known| multiaddr(known)).collect();
        let (lies, mut next) = mpsc::channel(1);
        let mut state = LiarState::new(&key, id);
        let task = tokio::spawn(async move {
            let mut is_listening = false;
            loop {
                tokio::select! {
                    Some(lie) = next.recv() => {
                        state.lie = Some(lie);
                        for peer in swarm.connected_peers().copied().collect::<Vec<_>>() {
                            for packet in state.attacks() {
                                swarm.behaviour_mut().hold.send_request(&peer, packet);
                            }
                        }
                    }
                    event = swarm.select_next_some() => match event {
                        // Dial only now, so that peers learn the listen address.
                        SwarmEvent::NewListenAddr { .. } if !is_listening => {
                            is_listening = true;
                            addresses.iter().for_each(|known| swarm.dial(known.clone()).unwrap());
                        }
                        SwarmEvent::Behaviour(LiarBehaviourEvent::Identify(
                            identify::Event::Received { peer_id, info, .. },
                        )) => learn(&mut swarm, peer_id, info.listen_addrs),
                        SwarmEvent::Behaviour(LiarBehaviourEvent::Hold(
                            request_response::Event::Message {
                                message: Message::Request { request, channel, .. }, ..
                            },
                        )) => {
                            let response = state.respond(&request);
                            let _ = swarm.behaviour_mut().hold.send_response(channel, response);
                        }
                        _ => {}
                    },
                }
            }
        });
        Self { id, lies, task }
    }

    /// Switches to `lie`, and sends every peer one set of invalid requests: malformed, oversized,
    /// unsigned, postdated and outdated.
    pub async fn set_lie(&self, lie: Lie) {
        self.lies.send(lie).await.unwrap();
    }
}

impl Drop for ByzantineHolder {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Parses a multiaddr or `host:port`.
fn multiaddr(address: &str) -> Multiaddr {
    match address.rsplit_once(':') {
        Some((host, port)) => format!("/ip4/{host}/tcp/{port}").parse().unwrap(),
        None => address.parse().unwrap(),
    }
}

fn learn(swarm: &mut Swarm<LiarBehaviour>, peer: PeerId, addresses: Vec<Multiaddr>) {
    for address in addresses {
        swarm.behaviour_mut().kad.add_address(&peer, address);
    }
}

struct LiarState {
    /// The credentials of the made-up group.
    credentials: GroupCredentials,
    /// `None` while it is still honest.
    lie: Option<Lie>,
    /// What an honest holder would have.
    pages: BTreeMap<ObjectId, LocationRecord>,
    /// The first published record of each object.
    first: BTreeMap<ObjectId, LocationRecord>,
}

impl LiarState {
    fn new(key: &ed25519::Keypair, founder: NodeId) -> Self {
        let group = ed25519::Keypair::generate();
        let text = certificate_payload(&group_name(&founder, 1), &group.public().to_bytes());
        let secret = group.secret().as_ref().try_into().unwrap();
        let credentials =
            GroupCredentials { founder, incarnation: 1, secret, signature: key.sign(&text) };
        Self { credentials, lie: None, pages: BTreeMap::new(), first: BTreeMap::new() }
    }

    fn respond(&mut self, packet: &[u8]) -> Vec<u8> {
        match self.lie {
            Some(Lie::Malformed) => return vec![0xff; 99],
            Some(Lie::Oversized) => return vec![0; TOO_LONG],
            _ => {}
        }
        let response = match postcard::from_bytes(packet).unwrap() {
            HolderRequest::Publish(batch) => {
                let records = batch.open().unwrap().into_iter();
                HolderResponse::Stored(records.map(|record| self.store(record)).collect())
            }
            HolderRequest::Lookup { id, .. } => HolderResponse::Known {
                record: self.lookup(&id).record,
                withheld: None,
                group: None,
            },
            HolderRequest::Ping => HolderResponse::Pong { group: None },
            _ => HolderResponse::unavailable("this node serves only small copies"),
        };
        postcard::to_vec(&response).unwrap()
    }

    fn store(&mut self, record: Signed<PublishedObject>) -> CopyOutcome {
        let (id, now) = (record.payload.id.clone(), SystemClock::new().wall());
        let (truth, next) = self.pages.entry(id.clone()).or_default().publish(now, record);
        match (self.lie, next) {
            (Some(Lie::GrantsAll), _) => return CopyOutcome::Stored,
            (Some(Lie::DeniesAll), _) => return CopyOutcome::Unavailable,
            (_, None) => {}
            (_, Some(next)) => {
                self.first.entry(id.clone()).or_insert_with(|| next.clone());
                self.pages.insert(id.clone(), next);
            }
        }
        match self.lie {
            Some(Lie::Invents | Lie::Postdates | Lie::Alters | Lie::Forges) => {
                self.lookup(&id).record.map_or(truth, CopyOutcome::Rival)
            }
            _ => truth,
        }
    }

    fn lookup(&self, id: &ObjectId) -> LocationRecord {
        let (page, now) =
            (self.pages.get(id).cloned().unwrap_or_default(), SystemClock::new().wall());
        let invented = |at| {
            let record = Signed::new(self.invented(id, at), &self.credentials).map(Box::new);
            LocationRecord { claims: Vec::new(), record }
        };
        match self.lie {
            Some(Lie::DeniesAll) => LocationRecord::default(),
            Some(Lie::Invents) => invented(now),
            Some(Lie::Postdates) => invented(UnixMs(now.0 + DAY_MS)),
            Some(Lie::Alters) => altered(page),
            Some(Lie::Forges) => forged(page),
            Some(Lie::Stale) => self.first.get(id).cloned().unwrap_or_default(),
            _ => page,
        }
    }

    /// Returns a copy by which the made-up group has been the object's home since `at`.
    fn invented(&self, id: &ObjectId, at: UnixMs) -> PublishedObject {
        let version = Version { time: at.0 << 16, node: self.credentials.founder.tag() };
        let claim = HomeClaim { epoch: HomeEpoch(version), group: self.credentials.group().into() };
        let copy = PublishedValue::Whole(object(id, version));
        PublishedObject { tracking: Default::default(), id: id.clone(), claim, version, copy, at }
    }

    /// Returns requests that every holder must reject.
    fn attacks(&self) -> Vec<Vec<u8>> {
        let id = ObjectId::parse("nobody's").unwrap();
        let now = SystemClock::new().wall();
        let batch = |at| SignedBatch::new(vec![self.invented(&id, at)], &self.credentials).unwrap();
        let publish = |batch| postcard::to_vec(&HolderRequest::Publish(Box::new(batch))).unwrap();
        let mut unsigned = batch(now);
        unsigned.signature[0] ^= 1;
        vec![
            vec![0xff; 99],
            vec![0; TOO_LONG],
            publish(unsigned),
            publish(batch(UnixMs(now.0 + DAY_MS))),
            publish(batch(UnixMs(now.0 - DAY_MS - DAY_MS / 24))),
        ]
    }
}

fn object(id: &ObjectId, version: Version) -> Object {
    let object = Object {
        id: id.clone(),
        value: LIE.into(),
        creation_time: UnixSecs(1),
        expires_at: None,
        last_modified: UnixSecs(1),
        version,
        content_type: None,
        checksum: None,
        position: None,
    };
    object.with_checksum()
}

/// Replaces the value, leaving the version and signature unchanged.
fn altered(mut page: LocationRecord) -> LocationRecord {
    if let Some(record) = &mut page.record {
        record.payload.copy =
            PublishedValue::Whole(object(&record.payload.id, record.payload.version));
    }
    page
}

/// Forges a later version in the home's name.
fn forged(mut page: LocationRecord) -> LocationRecord {
    if let Some(record) = &mut page.record {
        record.payload.version.time += 1;
    }
    altered(page)
}

/// The protocols that a holder must speak.
#[derive(NetworkBehaviour)]
struct LiarBehaviour {
    identify: identify::Behaviour,
    /// Without it, peers consider the connection dead.
    ping: ping::Behaviour,
    kad: kad::Behaviour<kad::store::MemoryStore>,
    hold: request_response::Behaviour<RawCodec>,
}

fn swarm(network: &str, key: Keypair) -> Swarm<LiarBehaviour> {
    let me = key.public().to_peer_id();
    let protocol = |part: &str, version: u8| {
        StreamProtocol::try_from_owned(format!("/nomad/{network}/{part}/{version}")).unwrap()
    };
    let identify = identify::Config::new(format!("nomad/{network}/{WIRE_VERSION}"), key.public());
    let store = kad::store::MemoryStore::new(me);
    let mut kad =
        kad::Behaviour::with_config(me, store, kad::Config::new(protocol("kad", ENCODING)));
    kad.set_mode(Some(kad::Mode::Server));
    let hold = request_response::Behaviour::with_codec(
        RawCodec,
        [(protocol("holders", WIRE_VERSION), ProtocolSupport::Full)],
        request_response::Config::default(),
    );
    let identify = identify::Behaviour::new(identify);
    let behaviour = LiarBehaviour { identify, ping: ping::Behaviour::default(), kad, hold };
    let transport = SwarmBuilder::with_existing_identity(key).with_tokio().with_tcp(
        tcp::Config::default(),
        noise::Config::new,
        yamux::Config::default,
    );
    let swarm = transport.unwrap().with_behaviour(|_| behaviour).unwrap();
    let idle = Duration::from_secs(3_600);
    swarm.with_swarm_config(|config| config.with_idle_connection_timeout(idle)).build()
}

/// Length-prefixed messages without a size limit.
#[derive(Clone, Copy)]
struct RawCodec;

impl request_response::Codec for RawCodec {
    type Protocol = StreamProtocol;
    type Request = Vec<u8>;
    type Response = Vec<u8>;

    async fn read_request<T: AsyncRead + Unpin + Send>(
        &mut self,
        _: &StreamProtocol,
        io: &mut T,
    ) -> io::Result<Vec<u8>> {
        let mut len = [0; 4];
        io.read_exact(&mut len).await?;
        let mut packet = vec![0; u32::from_be_bytes(len) as usize];
        io.read_exact(&mut packet).await?;
        Ok(packet)
    }

    async fn read_response<T: AsyncRead + Unpin + Send>(
        &mut self,
        protocol: &StreamProtocol,
        io: &mut T,
    ) -> io::Result<Vec<u8>> {
        self.read_request(protocol, io).await
    }

    async fn write_request<T: AsyncWrite + Unpin + Send>(
        &mut self,
        _: &StreamProtocol,
        io: &mut T,
        packet: Vec<u8>,
    ) -> io::Result<()> {
        io.write_all(&(packet.len() as u32).to_be_bytes()).await?;
        io.write_all(&packet).await
    }

    async fn write_response<T: AsyncWrite + Unpin + Send>(
        &mut self,
        protocol: &StreamProtocol,
        io: &mut T,
        packet: Vec<u8>,
    ) -> io::Result<()> {
        self.write_request(protocol, io, packet).await
    }
}
