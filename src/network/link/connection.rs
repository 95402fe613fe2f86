//! Outbound connections, one per dialed link, and dead-peer detection.
//!
//! The kernel closes a connection 3.5 seconds after a message or a heartbeat that is not acknowledged.
//! TCP keep-alive covers a connection without heartbeats. Both work on both sides, because accepted sockets
//! inherit the listener's settings. In addition, HTTP/2 pings from the dialing side detect a stopped
//! process on a running machine.

use std::{future::Future, io, os::fd::AsFd, time::Duration};

use futures::{StreamExt as _, stream::BoxStream};
use http::Uri;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioIo, TokioTimer};
use socket2::{SockRef, TcpKeepalive};
use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;

use super::{heartbeat::INTERVAL_MAX, options::LinkOptions, send_stream::SendStream};
use crate::dialer::{GrpcSender, PeerStream};
use nomad_ports::{SharedTask, TaskSpawner};
use nomad_proto::link::{Frames, link_client::LinkClient};

/// TCP keep-alive: idle time before the first probe, probe interval, and user timeout.
const PROBE_AFTER: Duration = INTERVAL_MAX.saturating_add(Duration::from_secs(2));
const PROBE_EVERY: Duration = Duration::from_secs(1);
#[cfg(target_os = "linux")]
const USER_TIMEOUT: Duration = Duration::from_millis(3_500);

/// HTTP/2 flow-control window of a link.
const WINDOW_BYTES: u32 = 4 << 20;

/// Enables the user timeout and TCP keep-alive, so that the kernel detects a dead peer. Works
/// on streams and on listeners, whose streams inherit it.
pub fn enable_keep_alive(socket: &impl AsFd) -> io::Result<()> {
    let socket = SockRef::from(socket);
    let probes = TcpKeepalive::new().with_time(PROBE_AFTER).with_interval(PROBE_EVERY);
    socket.set_tcp_keepalive(&probes.with_retries(2))?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(USER_TIMEOUT))?;
    Ok(())
}

/// Runs a connection and the body of its only request on one task.
#[derive(Clone)]
struct ConnectionExecutor(TaskSpawner);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for ConnectionExecutor {
    fn execute(&self, task: F) {
        self.0.spawn(task);
    }
}

/// An open connection. Dropping it closes it at once.
pub(super) type LinkConnection = AbortOnDropHandle<()>;

/// Returns the origin of requests to the peer listener at `address`.
pub(super) fn origin(address: &str) -> Result<Uri, String> {
    Uri::try_from(format!("http://{address}"))
        .map_err(|error| format!("it is not host:port: {error}"))
}

/// A connection to a peer listener on which no link is open yet.
pub(super) struct Connected {
    connection: LinkConnection,
    sender: GrpcSender,
    /// Why the connection has failed. An open stream reports that itself, but a request that was
    /// not sent does not.
    failure: oneshot::Receiver<String>,
}

impl Connected {
    /// Starts HTTP/2. The error is human-readable.
    pub(super) async fn start(stream: PeerStream, options: &LinkOptions) -> Result<Self, String> {
        let task = SharedTask::default();
        let tasks = ConnectionExecutor(task.spawner());
        let connection = AbortOnDropHandle::new(tokio::spawn(task.run(std::future::pending())));
        let (sender, driver) = http2::Builder::new(tasks.clone())
            .timer(TokioTimer::new())
            .initial_stream_window_size(WINDOW_BYTES)
            // h2 allows unread small frames half of this, and the one stream's window must fill first.
            .initial_connection_window_size(32 * WINDOW_BYTES)
            .keep_alive_interval(options.keep_alive_interval)
            .keep_alive_timeout(options.keep_alive_timeout)
            .keep_alive_while_idle(true)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(|error| root_cause(&error))?;
        let (failed, failure) = oneshot::channel();
        tasks.0.spawn(async move {
            if let Err(error) = driver.await {
                let _ = failed.send(root_cause(&error));
            }
        });
        Ok(Self { connection, sender: GrpcSender(sender), failure })
    }

    /// Opens the link's stream. The error is human-readable.
    pub(super) async fn open(
        self,
        origin: Uri,
        outgoing: SendStream,
        options: &LinkOptions,
    ) -> Result<(LinkConnection, BoxStream<'static, Result<Frames, String>>), String> {
        let Self { connection, sender, failure } = self;
        let mut client = LinkClient::with_origin(sender, origin)
            .max_decoding_message_size(options.message_bytes_max())
            .max_encoding_message_size(usize::MAX);
        let response = match client.open(outgoing).await {
            Ok(response) => response,
            // The peer has responded with this status.
            Err(status) if std::error::Error::source(&status).is_none() => {
                return Err(status_message(&status));
            }
            Err(status) => {
                // Without a sender, the driver of a healthy connection ends too.
                drop(client);
                return Err(failure.await.unwrap_or_else(|_| status_message(&status)));
            }
        };
        let messages = response.into_inner().map(|m| m.map_err(|status| status_message(&status)));
        Ok((connection, messages.boxed()))
    }
}

/// The error message of a broken stream.
pub(super) fn status_message(status: &tonic::Status) -> String {
    match std::error::Error::source(status) {
        Some(source) => root_cause(source),
        None => super::handshake::sanitize(status.message()),
    }
}

/// The innermost cause, which is the informative one.
fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::AsyncWriteExt as _,
        net::{TcpListener, TcpStream},
    };

    use super::*;

    /// SETTINGS, then GOAWAY with INADEQUATE_SECURITY and a reason.
    const REFUSAL: &[u8] = b"\0\0\0\x04\0\0\0\0\0\0\0\x0f\x07\0\0\0\0\0\0\0\0\0\0\0\0\x0cuse TLS";

    #[tokio::test]
    async fn refusal_has_its_reason_whether_it_precedes_the_request_or_follows_it() {
        let options = LinkOptions::new("test", 1_024);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        for head_start in (0..20).chain([usize::MAX]) {
            let (near, remote) = tokio::join!(TcpStream::connect(address), listener.accept());
            let mut remote = remote.unwrap().0;
            remote.write_all(REFUSAL).await.unwrap();
            remote.shutdown().await.unwrap();
            let connected =
                Connected::start(PeerStream::Left(near.unwrap()), &options).await.unwrap();
            for _ in (0..head_start).take_while(|_| !connected.sender.0.is_closed()) {
                tokio::task::yield_now().await;
            }
            let (_handshake, outgoing) = SendStream::new();
            let opened =
                connected.open(origin(&address.to_string()).unwrap(), outgoing, &options).await;
            let error = opened.err().unwrap();
            assert!(error.contains("use TLS"), "after {head_start} turns: {error}");
        }
    }

    #[tokio::test]
    async fn accepted_streams_inherit_keep_alive() {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        enable_keep_alive(&socket).unwrap();
        let address = socket.local_addr().unwrap();
        let (near, remote) = tokio::join!(TcpStream::connect(address), socket.accept());
        let (near, (remote, _)) = (near.unwrap(), remote.unwrap());
        let remote = SockRef::from(&remote);
        assert!(remote.keepalive().unwrap());
        assert_eq!(remote.tcp_keepalive_time().unwrap(), PROBE_AFTER);
        assert_eq!(remote.tcp_keepalive_interval().unwrap(), PROBE_EVERY);
        assert_eq!(remote.tcp_user_timeout().unwrap(), Some(USER_TIMEOUT));
        assert!(!SockRef::from(&near).keepalive().unwrap());
    }
}
