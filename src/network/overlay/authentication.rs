//! The security handshake of the overlay: Noise, then an exchange of node certificates.
//!
//! Noise proves the peer ids. Under [`CERTIFIED`] each side then sends a proof, which is its
//! certificate's signature of both ids, and then its verdict on the other's proof. Until both have
//! accepted, the swarm does not know of the connection. The connection fails once the peer's
//! certificate is no longer valid.
//!
//! An open node sends an empty proof and accepts any. It speaks [`CERTIFIED`] only to learn why it
//! is refused, and only after a handshake has failed: a choice of protocols costs a round trip.

use std::{
    error::Error,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll},
};

use futures::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, FutureExt as _, future::BoxFuture,
};
use libp2p::{
    PeerId,
    core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade, UpgradeInfo},
    identity::Keypair,
    noise,
};
use thiserror::Error;

use nomad_core::model::truncate::truncate;
use nomad_security::{
    CertificateDer, Channel, NodeSecurity, PROOF_BYTES_MAX, SecurityError, SecurityMode,
};

const NOISE: &str = "/noise";
const CERTIFIED: &str = "/nomad/certified-noise/1";

/// Domain separator of proofs.
const DOMAIN: &[u8] = b"nomad overlay handshake, version 1\0";

/// Maximum length of a verdict, which is empty or the reason for a refusal.
const VERDICT_CHARS_MAX: usize = 400;

/// A handshake that ended because one side does not accept the other.
#[derive(Debug, Error)]
#[error("{reason}")]
pub(super) struct Refusal {
    /// Proved by Noise.
    pub peer: PeerId,
    pub reason: RefusalReason,
}

#[derive(Debug, Error)]
pub(super) enum RefusalReason {
    #[error(
        "security.mode enforced requires a node certificate, and an open node has none; set \
         security.networkKey, or security.certificate"
    )]
    NoCertificate,
    #[error("{0}")]
    Certificate(SecurityError),
    #[error("it refuses this node: {0}")]
    ByPeer(String),
}

impl Refusal {
    /// Finds a refusal among the causes of a transport error.
    pub fn find<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a Self> {
        std::iter::successors(Some(error), |&error| error.source())
            .find_map(|error| error.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref())
    }
}

/// The upgrade that authenticates a TCP connection.
#[derive(Clone)]
pub(super) struct Authenticator {
    me: PeerId,
    noise: noise::Config,
    security: Option<Arc<NodeSecurity>>,
    has_failed: Arc<AtomicBool>,
}

impl Authenticator {
    pub fn new(key: &Keypair, security: Option<Arc<NodeSecurity>>) -> Result<Self, noise::Error> {
        let (me, noise) = (key.public().to_peer_id(), noise::Config::new(key)?);
        Ok(Self { me, noise, security, has_failed: Arc::default() })
    }

    pub fn is_open(&self) -> bool {
        self.security.is_none()
    }

    /// Records a failed handshake, which may have been with a node that requires a certificate.
    pub fn on_failure(&self) {
        self.has_failed.store(true, Relaxed);
    }

    async fn finish<T: AsyncRead + AsyncWrite + Unpin>(
        self,
        protocol: &'static str,
        noise: BoxFuture<'static, Result<(PeerId, T), noise::Error>>,
    ) -> io::Result<(PeerId, AuthenticatedStream<T>)> {
        let (peer, mut stream) =
            noise.await.inspect_err(|_| self.on_failure()).map_err(io::Error::other)?;
        let chain = match protocol {
            CERTIFIED => self.exchange(peer, &mut stream).await?,
            _ => None,
        };
        let invalidation = match (self.security, chain) {
            (Some(security), Some(chain)) => {
                Some(async move { security.wait_until_invalid(&chain).await }.boxed())
            }
            (Some(security), None) => {
                security.count_plain(Channel::Overlay);
                None
            }
            (None, _) => None,
        };
        Ok((peer, AuthenticatedStream { stream, invalidation }))
    }

    /// Exchanges proofs and verdicts. Returns the peer's certificates, if they were checked.
    async fn exchange<T: AsyncRead + AsyncWrite + Unpin>(
        &self,
        peer: PeerId,
        stream: &mut T,
    ) -> io::Result<Option<Vec<CertificateDer<'static>>>> {
        let own = self.security.as_ref().map(|security| security.prove(&statement(self.me, peer)));
        write_message(stream, &own.unwrap_or_default()).await?;
        let checked = self.check(peer, &read_message(stream).await?);
        let verdict = checked.as_ref().err().map(ToString::to_string).unwrap_or_default();
        let theirs = async {
            write_message(stream, truncate(&verdict, VERDICT_CHARS_MAX).as_bytes()).await?;
            read_message(stream).await
        };
        let theirs = theirs.await;
        let refusal = |reason| io::Error::other(Refusal { peer, reason });
        let chain = checked.map_err(refusal)?;
        match theirs? {
            accepted if accepted.is_empty() => Ok(chain),
            reason => {
                let reason = String::from_utf8_lossy(&reason).replace(char::is_control, " ");
                Err(refusal(RefusalReason::ByPeer(truncate(&reason, VERDICT_CHARS_MAX).into())))
            }
        }
    }

    fn check(
        &self,
        peer: PeerId,
        proof: &[u8],
    ) -> Result<Option<Vec<CertificateDer<'static>>>, RefusalReason> {
        let Some(security) = &self.security else { return Ok(None) };
        let checked = match (proof, security.mode()) {
            ([], SecurityMode::Permissive) => Ok(None),
            ([], _) => Err(RefusalReason::NoCertificate),
            _ => match security.verify_proof(&statement(peer, self.me), proof) {
                Ok((_, chain)) => Ok(Some(chain)),
                Err(error) => Err(RefusalReason::Certificate(error)),
            },
        };
        checked.inspect_err(|_| security.count_refused(Channel::Overlay))
    }
}

/// The bytes that `prover` signs. Peer ids encode their own length.
fn statement(prover: PeerId, verifier: PeerId) -> Vec<u8> {
    [DOMAIN, &prover.to_bytes(), &verifier.to_bytes()].concat()
}

async fn write_message(stream: &mut (impl AsyncWrite + Unpin), message: &[u8]) -> io::Result<()> {
    let len = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&len.to_be_bytes(), message].concat()).await?;
    stream.flush().await
}

async fn read_message(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut len = [0; 2];
    stream.read_exact(&mut len).await?;
    let len = usize::from(u16::from_be_bytes(len));
    if len > PROOF_BYTES_MAX {
        let text = format!("a handshake message has {len} bytes; the limit is {PROOF_BYTES_MAX}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    let mut message = vec![0; len];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

impl UpgradeInfo for Authenticator {
    type Info = &'static str;
    type InfoIter = Vec<&'static str>;

    fn protocol_info(&self) -> Self::InfoIter {
        match self.security.as_ref().map(|security| security.mode()) {
            None if self.has_failed.load(Relaxed) => vec![NOISE, CERTIFIED],
            None => vec![NOISE],
            Some(SecurityMode::Permissive) => vec![CERTIFIED, NOISE],
            Some(_) => vec![CERTIFIED],
        }
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> InboundConnectionUpgrade<T>
    for Authenticator
{
    type Output = (PeerId, AuthenticatedStream<noise::Output<T>>);
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Output>>;

    fn upgrade_inbound(self, socket: T, protocol: &'static str) -> Self::Future {
        let noise = self.noise.clone().upgrade_inbound(socket, NOISE);
        self.finish(protocol, noise).boxed()
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> OutboundConnectionUpgrade<T>
    for Authenticator
{
    type Output = (PeerId, AuthenticatedStream<noise::Output<T>>);
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Output>>;

    fn upgrade_outbound(self, socket: T, protocol: &'static str) -> Self::Future {
        let noise = self.noise.clone().upgrade_outbound(socket, NOISE);
        self.finish(protocol, noise).boxed()
    }
}

/// A stream whose reads fail once the peer's certificate is no longer valid. The multiplexer always
/// has a read pending, so that closes the connection.
pub(super) struct AuthenticatedStream<T> {
    stream: T,
    invalidation: Option<BoxFuture<'static, SecurityError>>,
}

impl<T: AsyncRead + Unpin> AsyncRead for AuthenticatedStream<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        if let Some(invalidation) = &mut self.invalidation
            && let Poll::Ready(error) = invalidation.poll_unpin(cx)
        {
            // A future completes only once, and later reads must fail too.
            let again = SecurityError::invalid("the connection", &error);
            *invalidation = futures::future::ready(again).boxed();
            return Poll::Ready(Err(io::Error::other(error)));
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for AuthenticatedStream<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_security::new_security;

    #[test]
    fn proof_is_valid_only_between_its_two_peers() {
        for mode in [SecurityMode::Permissive, SecurityMode::Enforced] {
            let (security, key) = (new_security(mode), Keypair::generate_ed25519());
            let verifier = Authenticator::new(&key, Some(Arc::clone(&security))).unwrap();
            let (me, peer, third) = (verifier.me, PeerId::random(), PeerId::random());
            let prove = |prover, verifier| security.prove(&statement(prover, verifier));
            assert!(verifier.check(peer, &prove(peer, me)).unwrap().is_some());
            let cut = prove(peer, me)[..100].to_vec();
            for proof in [prove(third, me), prove(peer, third), prove(me, peer), cut, vec![7; 900]]
            {
                assert!(matches!(verifier.check(peer, &proof), Err(RefusalReason::Certificate(_))));
            }
            assert_eq!(security.stats().refused.overlay, 5);
            assert_eq!(verifier.check(peer, &[]).is_ok(), mode == SecurityMode::Permissive);
        }
    }

    #[tokio::test]
    async fn oversized_message_is_refused_before_it_is_read() {
        let mut message = Vec::new();
        write_message(&mut message, &vec![0; PROOF_BYTES_MAX + 1]).await.unwrap();
        let error = read_message(&mut &message[..2]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
    }
}
