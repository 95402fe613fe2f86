//! Starts the connections of a secure node: tells TLS from plain by the first byte, runs the
//! handshake, and logs and counts refusals.
//!
//! `limits.headerTimeout` covers the handshake. What a plain or anonymous client may do is decided
//! for each request, from its [`Transport`].

use std::{io, net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use tracing::warn;

use super::{
    browser_certificates::{Agent, BrowserCertificates},
    handshake_limit::HandshakeSlots,
    timeouts::TimeoutWatcher,
    transport::{LimitedSocket, Stream, Transport},
};
use nomad_core::model::log_limiter::LogLimiter;
use nomad_ports::Clock;
use nomad_security::{
    CHAIN_BYTES_MAX, CertificateDer, Channel, NodeSecurity, SecurityMode, explain_tls_failure,
    rustls::server::Acceptor, tokio_rustls,
};

/// The first byte of a TLS handshake record. No HTTP request starts with it.
const TLS_HANDSHAKE: u8 = 0x16;

/// Maximum bytes read during a handshake: a chain, the other messages, and a first record of data.
const HANDSHAKE_BYTES_MAX: usize = CHAIN_BYTES_MAX + (32 << 10);

/// How long, and how much of its input, a refused connection is still read. Closing it with unread
/// input would reset it before the other end has read the reason.
const LINGER: Duration = Duration::from_secs(1);
const LINGER_BYTES_MAX: usize = 128 << 10;

const PLAIN_REFUSED: &str = "the peer listener requires TLS with a node certificate, because \
                             security.mode is enforced; set security.networkKey on the other node";

/// The paths of probes, which need no TLS in any mode.
const PROBE_PREFIXES: [&str; 3] = ["/healthz", "/readyz", "/grpc.health.v1.Health/"];

/// Accepts the connections of the client listeners, or those of the peer listener.
pub struct TlsAcceptor {
    security: Arc<NodeSecurity>,
    channel: Channel,
    handshakes: HandshakeSlots,
    browsers: BrowserCertificates,
    /// By reason, so that one kind of refusal cannot hide the others.
    log: Mutex<LogLimiter>,
    clock: Arc<dyn Clock>,
}

impl std::fmt::Debug for TlsAcceptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "TlsAcceptor({})", self.channel.as_str())
    }
}

impl TlsAcceptor {
    /// Returns the acceptor of the REST and storage listeners.
    pub fn for_clients(security: &Arc<NodeSecurity>, clock: &Arc<dyn Clock>) -> Arc<Self> {
        Self::new(security, Channel::Client, clock)
    }

    /// Returns the acceptor of the peer listener.
    pub fn for_nodes(security: &Arc<NodeSecurity>, clock: &Arc<dyn Clock>) -> Arc<Self> {
        Self::new(security, Channel::Link, clock)
    }

    fn new(security: &Arc<NodeSecurity>, channel: Channel, clock: &Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self {
            security: Arc::clone(security),
            channel,
            handshakes: HandshakeSlots::default(),
            browsers: BrowserCertificates::default(),
            log: Mutex::default(),
            clock: Arc::clone(clock),
        })
    }

    /// Returns the stream that requests arrive on; `None` if the connection has ended or is refused.
    pub(super) async fn accept(
        &self,
        socket: TcpStream,
        address: IpAddr,
        watch: &mut TimeoutWatcher<'_>,
    ) -> Option<(Stream, Transport)> {
        let mut first = [0];
        tokio::select! {
            biased;
            peeked = socket.peek(&mut first) => peeked.ok().filter(|len| *len > 0)?,
            _ = watch.next() => return None,
        };
        let (refused, last) = if first == [TLS_HANDSHAKE] {
            // Boxed when it starts, so that a waiting connection has no memory for the TLS state.
            let handshake = async { Box::pin(self.handshake(socket, address)).await };
            let result = tokio::select! {
                biased;
                result = self.handshakes.run(address, handshake) => result,
                _ = watch.next() => None,
            };
            if result.is_none() {
                self.refuse(address, "it has not finished its handshake in time");
            }
            match result? {
                Ok(accepted) => return Some(accepted),
                Err(socket) => (socket?, Vec::new()),
            }
        } else if self.channel == Channel::Link && self.security.mode() == SecurityMode::Enforced {
            self.refuse(address, PLAIN_REFUSED);
            (socket, go_away(PLAIN_REFUSED))
        } else {
            let transport = Transport { is_tls: false, chain: None, peer: None, address };
            return Some((Stream::Left(socket), transport));
        };
        tokio::select! {
            _ = tokio::time::timeout(LINGER, linger(refused, &last)) => None,
            _ = watch.next() => None,
        }
    }

    /// Runs the handshake. If it fails, returns the socket if the other end has an alert to read.
    async fn handshake(
        &self,
        socket: TcpStream,
        address: IpAddr,
    ) -> Result<(Stream, Transport), Option<TcpStream>> {
        let refuse = |error: io::Error, socket: Option<LimitedSocket>| {
            let reason = explain_tls_failure(&error).unwrap_or_else(|| match error.kind() {
                io::ErrorKind::InvalidData => error.to_string(),
                _ => "it has closed the connection during the handshake".to_owned(),
            });
            self.refuse(address, &reason);
            socket.map(|socket| socket.socket)
        };
        let socket = LimitedSocket { socket, remaining_bytes: Some(HANDSHAKE_BYTES_MAX) };
        let mut acceptor = tokio_rustls::LazyConfigAcceptor::new(Acceptor::default(), socket);
        let start = (&mut acceptor).await.map_err(|error| refuse(error, acceptor.take_io()))?;
        let agent = Agent::of(&start.client_hello());
        let config = match self.channel {
            Channel::Client if self.browsers.may_ask(agent, address) => {
                self.security.client_server_config()
            }
            Channel::Client => self.security.anonymous_server_config(),
            _ => self.security.peer_server_config(),
        };
        let accepted = start.into_stream(config).into_fallible().await;
        let mut stream = accepted.map_err(|(error, socket)| refuse(error, Some(socket)))?;
        let (socket, session) = stream.get_mut();
        socket.remaining_bytes = None;
        acknowledge_now(&socket.socket);
        let chain = session.peer_certificates().map(Arc::<[CertificateDer<'static>]>::from);
        // Against the current authorities: the handshake used those of its start.
        let peer = chain.as_ref().map(|chain| self.security.verify(chain)).transpose();
        let peer = peer.map_err(|error| {
            self.refuse(address, &error.to_string());
            None
        })?;
        if peer.is_some() {
            self.browsers.on_certificate(agent, address);
        }
        Ok((Stream::Right(Box::new(stream)), Transport { is_tls: true, chain, peer, address }))
    }

    /// Completes when a connection of the peer listener must end because of its certificate.
    pub(super) async fn wait_until_invalid(&self, transport: &Transport) {
        let (Channel::Link, Some(chain)) = (self.channel, &transport.chain) else {
            return std::future::pending().await;
        };
        let error = self.security.wait_until_invalid(chain).await;
        self.report("a connection was closed", transport.address, &error.to_string());
    }

    /// Counts a plain connection that requests `path`, unless that is a probe. Returns whether it
    /// did.
    pub(super) fn count_plain(&self, path: &str) -> bool {
        let is_counted = !PROBE_PREFIXES.iter().any(|prefix| path.starts_with(prefix));
        if is_counted {
            self.security.count_plain(self.channel);
        }
        is_counted
    }

    fn refuse(&self, address: IpAddr, reason: &str) {
        self.report("a connection was refused", address, reason);
    }

    fn report(&self, message: &str, from: IpAddr, reason: &str) {
        self.security.count_refused(self.channel);
        // Names in quotes and numbers are the other end's choice, so they do not make a new kind.
        let kind: String = reason.chars().take_while(|c| !"\"({0123456789".contains(*c)).collect();
        let ending = reason.rsplit_once('"').map_or("", |(_, ending)| ending);
        let line = format!("{message} {kind} {}", ending.replace(char::is_numeric, ""));
        if let Some(count) = self.log.lock().admit(self.clock.monotonic(), &line) {
            warn!(channel = self.channel.as_str(), %from, reason, count, "{message}");
        }
    }
}

/// Acknowledges the last message of a handshake, to which there is no response. A client with
/// Nagle's algorithm would otherwise hold its first request back for 40 ms.
#[cfg_attr(
    not(target_os = "linux"),
    expect(unused_variables, reason = "only Linux has the option")
)]
fn acknowledge_now(socket: &TcpStream) {
    #[cfg(target_os = "linux")]
    let _ = socket2::SockRef::from(socket).set_tcp_quickack(true);
}

/// Returns the HTTP/2 frames that end a connection with `reason`: SETTINGS, then GOAWAY with
/// INADEQUATE_SECURITY (RFC 9113, sections 6.8 and 7).
fn go_away(reason: &str) -> Vec<u8> {
    const SETTINGS: [u8; 9] = [0, 0, 0, 0x4, 0, 0, 0, 0, 0];
    const GOAWAY: [u8; 6] = [0x7, 0, 0, 0, 0, 0];
    const LAST_STREAM_AND_CODE: [u8; 8] = [0, 0, 0, 0, 0, 0, 0, 0xc];
    let [_, length @ ..] = ((LAST_STREAM_AND_CODE.len() + reason.len()) as u32).to_be_bytes();
    [SETTINGS.as_slice(), &length, &GOAWAY, &LAST_STREAM_AND_CODE, reason.as_bytes()].concat()
}

/// Writes `last`, then discards input until the other end closes.
async fn linger(mut socket: TcpStream, last: &[u8]) -> io::Result<()> {
    socket.write_all(last).await?;
    socket.shutdown().await?;
    let (mut discarded, mut total) = ([0; 512], 0);
    while total < LINGER_BYTES_MAX {
        match socket.read(&mut discarded).await? {
            0 => break,
            len => total += len,
        }
    }
    Ok(())
}
