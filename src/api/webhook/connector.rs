//! Connects to the receiver of a webhook.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::{
    client::legacy::connect::{Connected, Connection},
    rt::TokioIo,
};
use tokio::{
    net::{TcpStream, lookup_host},
    sync::OnceCell,
    time::timeout,
};
use tokio_util::either::Either;

use super::address;
use crate::server::body::BoxError;
use nomad_ports::spawn_blocking;
use nomad_security::client::{ClientTls, TlsStream};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time after which a host's next address is tried too (RFC 8305, section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Returns the first connection that succeeds, or else the last error.
async fn race<T, F: Future<Output = io::Result<T>>>(
    addresses: Vec<SocketAddr>,
    connect: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let (mut addresses, mut attempts) = (addresses.into_iter(), FuturesUnordered::new());
    let mut last_error = io::Error::other("the host has no address");
    loop {
        attempts.extend(addresses.next().map(&connect));
        match timeout(ATTEMPT_DELAY, attempts.next()).await {
            Ok(Some(Ok(stream))) => return Ok(stream),
            Ok(Some(Err(error))) => last_error = error,
            Ok(None) => return Err(last_error),
            Err(_) => {}
        }
    }
}

/// Connects over TCP or TLS. It loads the system's authorities at the first use.
#[derive(Clone, Default)]
pub(super) struct Connector {
    tls: Arc<OnceCell<ClientTls>>,
    /// Each connection begins at another address, so that one which accepts and never responds does not get all.
    count: Arc<AtomicUsize>,
}

impl Connector {
    async fn connect(self, uri: Uri) -> Result<Stream, BoxError> {
        let (host, port) = address(&uri).ok_or("the URL has no host")?;
        let mut addresses =
            Vec::from_iter(lookup_host((host.trim_matches(['[', ']']), port)).await?);
        let first = self.count.fetch_add(1, Relaxed).checked_rem(addresses.len());
        addresses.rotate_left(first.unwrap_or_default());
        let stream = race(addresses, TcpStream::connect).await?;
        stream.set_nodelay(true)?;
        if uri.scheme_str() == Some("http") {
            return Ok(Stream(TokioIo::new(Either::Left(stream))));
        }
        let load = async || {
            let loaded = spawn_blocking(|| ClientTls::load(None, None)).await?;
            loaded.map_err(|_| {
                BoxError::from(
                    "this node trusts no authority; name a file of them in SSL_CERT_FILE",
                )
            })
        };
        let stream =
            self.tls.get_or_try_init(load).await?.connect(host, stream, &[b"http/1.1"]).await?;
        Ok(Stream(TokioIo::new(Either::Right(stream))))
    }
}

impl tower_service::Service<Uri> for Connector {
    type Response = Stream;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Stream, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        // The client lets an attempt continue after its request has ended.
        timeout(CONNECT_TIMEOUT, self.clone().connect(uri)).map(|result| result?).boxed()
    }
}

pub(super) struct Stream(TokioIo<Either<TcpStream, TlsStream<TcpStream>>>);

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl Write for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn silent_or_refusing_address_is_passed_over() {
        let connect = async |address: SocketAddr| match address.port() {
            1 => std::future::pending().await,
            2 => Err(io::Error::other("refused")),
            port => Ok(port),
        };
        let at = |ports: &[u16]| {
            ports.iter().map(|it| SocketAddr::from(([127, 0, 0, 1], *it))).collect()
        };
        assert_eq!(race(at(&[1, 2, 1, 3, 4]), connect).await.unwrap(), 3);
        assert_eq!(race(at(&[2, 2]), connect).await.unwrap_err().to_string(), "refused");
    }
}
