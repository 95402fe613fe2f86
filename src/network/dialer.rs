//! Connections to the peer listener of another node: plain in open mode, else mutual TLS 1.3.
//!
//! A permissive node falls back to plain only for a listener that sends the first byte. That of an
//! open node does, with its HTTP/2 settings; one that also takes TLS must wait for the client's. So
//! a plain connection always leads to a process without TLS, and ends with the restart that turns
//! TLS on.

use std::{
    io,
    task::{Context, Poll},
    time::Duration,
};

use futures::future::BoxFuture;
use http::{Request, Response};
use hyper::{body::Incoming, client::conn::http2};
use thiserror::Error;
use tokio::{io::AsyncBufReadExt as _, net::TcpStream};
use tokio_util::either::Either;
use tonic::body::Body;

use crate::link::enable_keep_alive;
use nomad_security::{
    CertificateDer, NodeSecurity, SecurityMode, explain_tls_failure, node_server_name,
    rustls::{self, InvalidMessage},
    tokio_rustls::{TlsConnector, client::TlsStream},
};

pub(crate) type PeerStream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

#[derive(Debug, Error)]
pub(crate) enum DialError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("no connection within {0:?}")]
    TimedOut(Duration),
    #[error(
        "it does not speak TLS, which security.mode enforced requires; give it the network key or \
         a node certificate"
    )]
    NoTls,
    /// One of the nodes does not accept the other's certificate.
    #[error("{0}")]
    Tls(String),
}

impl DialError {
    /// Whether the failure needs an operator, not just another attempt.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self, Self::NoTls | Self::Tls(_))
    }

    fn from_tls(error: io::Error) -> Self {
        match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => Self::NoTls,
            _ => explain_tls_failure(&error).map_or(Self::Io(error), Self::Tls),
        }
    }
}

/// Connects to `address`. `timeout` limits each step but TLS; the caller limits the whole.
pub(crate) async fn dial(
    address: &str,
    timeout: Duration,
    security: Option<&NodeSecurity>,
) -> Result<PeerStream, DialError> {
    let stream = connect(address, timeout).await?;
    let Some(security) = security else { return Ok(Either::Left(stream)) };
    match start_tls(stream, security).await.map_err(DialError::from_tls) {
        Ok(stream) => Ok(Either::Right(stream)),
        // The reset with which an open node ends the attempt may overtake its settings.
        Err(DialError::NoTls | DialError::Io(_)) if security.mode() == SecurityMode::Permissive => {
            let stream = connect(address, timeout).await?;
            let first = tokio::time::timeout(timeout, stream.peek(&mut [0])).await;
            if first.map_err(|_| DialError::TimedOut(timeout))?? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
            Ok(Either::Left(stream))
        }
        Err(error) => Err(error),
    }
}

/// Returns the certificates of the other node; `None` for a plain connection.
pub(crate) fn peer_chain(stream: &PeerStream) -> Option<Vec<CertificateDer<'static>>> {
    match stream {
        Either::Left(_) => None,
        Either::Right(stream) => Some(stream.get_ref().1.peer_certificates()?.to_vec()),
    }
}

async fn connect(address: &str, timeout: Duration) -> Result<TcpStream, DialError> {
    let connecting = tokio::time::timeout(timeout, TcpStream::connect(address));
    let stream = connecting.await.map_err(|_| DialError::TimedOut(timeout))??;
    stream.set_nodelay(true)?;
    enable_keep_alive(&stream)?;
    Ok(stream)
}

async fn start_tls(
    stream: TcpStream,
    security: &NodeSecurity,
) -> io::Result<Box<TlsStream<TcpStream>>> {
    let connector = TlsConnector::from(security.peer_client_config());
    let mut stream = Box::new(connector.connect(node_server_name(), stream).await?);
    // In TLS 1.3 the server checks the client's certificate after the client has finished. Its
    // verdict is an alert, or its HTTP/2 settings.
    stream.fill_buf().await?;
    Ok(stream)
}

/// Adapts hyper's sender to the service interface of tonic's clients.
pub(crate) struct GrpcSender(pub http2::SendRequest<Body>);

impl tower_service::Service<Request<Body>> for GrpcSender {
    type Response = Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, Result<Self::Response, hyper::Error>>;

    /// A closed connection fails the call instead. tonic reduces an error from here to a text, which
    /// looks like the response of a server.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), hyper::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}

#[cfg(test)]
mod tests {
    use tokio::{io::AsyncWriteExt as _, net::TcpListener};

    use super::*;
    use crate::test_security::new_security;

    /// An empty HTTP/2 SETTINGS frame.
    const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];

    /// Dials a listener that sends `first` on each connection, and ends only the first one.
    async fn dial_listener(
        mode: SecurityMode,
        first: &[u8],
        timeout: Duration,
    ) -> Result<PeerStream, DialError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, security) = (listener.local_addr().unwrap().to_string(), new_security(mode));
        let serve = async {
            let mut open = Vec::new();
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                stream.write_all(first).await.unwrap();
                if open.is_empty() {
                    stream.shutdown().await.unwrap();
                }
                open.push(stream);
            }
        };
        tokio::select! {
            dialed = dial(&address, timeout, Some(&security)) => dialed,
            () = serve => unreachable!(),
        }
    }

    #[tokio::test]
    async fn only_permissive_node_falls_back_to_listener_without_tls() {
        let timeout = Duration::from_secs(20);
        let permissive = dial_listener(SecurityMode::Permissive, SETTINGS, timeout).await;
        assert!(matches!(permissive, Ok(Either::Left(_))));
        let enforced = dial_listener(SecurityMode::Enforced, SETTINGS, timeout).await;
        assert!(matches!(enforced, Err(DialError::NoTls)));
    }

    #[tokio::test]
    async fn broken_handshake_with_secure_listener_is_no_reason_to_fall_back() {
        let dialed = dial_listener(SecurityMode::Permissive, &[], Duration::from_millis(100)).await;
        assert!(matches!(dialed, Err(DialError::TimedOut(_))));
    }
}
