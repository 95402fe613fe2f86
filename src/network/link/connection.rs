//! Outbound connections, one per dialed link, and dead-peer detection.
//!
//! TCP keep-alive probes after two seconds of silence, and the kernel closes the connection after
//! 3.5 seconds without an acknowledgement. This costs the process nothing and works on both sides,
//! because accepted sockets inherit the listener's setting. In addition, HTTP/2 pings from the
//! dialing side detect a stopped process on a running machine.

use std::{
    future::Future,
    io,
    os::fd::AsFd,
    task::{Context, Poll},
    time::Duration,
};

use futures::{StreamExt as _, future::BoxFuture, stream::BoxStream};
use http::{Request, Response, Uri};
use hyper::{body::Incoming, client::conn::http2};
use hyper_util::rt::{TokioIo, TokioTimer};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;

use super::{options::LinkOptions, send_stream::SendStream};
use nomad_ports::{SharedTask, TaskSpawner};
use nomad_proto::link::{Frames, link_client::LinkClient};

/// TCP keep-alive: idle time before the first probe, probe interval, and user timeout.
const PROBE_AFTER: Duration = Duration::from_secs(2);
const PROBE_EVERY: Duration = Duration::from_secs(1);
#[cfg(target_os = "linux")]
const USER_TIMEOUT: Duration = Duration::from_millis(3_500);

/// HTTP/2 flow-control window of a link.
const WINDOW_BYTES: u32 = 4 << 20;

/// Enables TCP keep-alive, so that the kernel detects a dead peer within about four seconds. Works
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

/// Adapts hyper's sender to the service interface of tonic's clients.
struct Sender(http2::SendRequest<Body>);

impl tower_service::Service<Request<Body>> for Sender {
    type Response = Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, Result<Self::Response, hyper::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), hyper::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}

/// Opens a stream to the peer listener at `address`. The error is human-readable.
pub(super) async fn open(
    address: &str,
    outgoing: SendStream,
    options: &LinkOptions,
) -> Result<(LinkConnection, BoxStream<'static, Result<Frames, String>>), String> {
    let origin = format!("http://{address}");
    let origin = Uri::try_from(origin).map_err(|error| format!("it is not host:port: {error}"))?;
    let connecting = tokio::time::timeout(options.connect_timeout, TcpStream::connect(address));
    let stream = match connecting.await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return Err(error.to_string()),
        Err(_) => return Err(format!("no connection within {:?}", options.connect_timeout)),
    };
    stream
        .set_nodelay(true)
        .and_then(|()| enable_keep_alive(&stream))
        .map_err(|e| e.to_string())?;
    let task = SharedTask::default();
    let tasks = ConnectionExecutor(task.spawner());
    let connection = AbortOnDropHandle::new(tokio::spawn(task.run(std::future::pending())));
    let (sender, driver) = http2::Builder::new(tasks.clone())
        .timer(TokioTimer::new())
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .keep_alive_interval(options.keep_alive_interval)
        .keep_alive_timeout(options.keep_alive_timeout)
        .keep_alive_while_idle(true)
        .handshake(TokioIo::new(stream))
        .await
        .map_err(|error| root_cause(&error))?;
    tasks.0.spawn(async move {
        // The stream reports how the connection ended.
        let _ = driver.await;
    });
    let mut client = LinkClient::with_origin(Sender(sender), origin)
        .max_decoding_message_size(options.message_bytes_max())
        .max_encoding_message_size(usize::MAX);
    let response = client.open(outgoing).await.map_err(|status| status_message(&status))?;
    let messages = response.into_inner().map(|m| m.map_err(|status| status_message(&status)));
    Ok((connection, messages.boxed()))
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
    use tokio::net::TcpListener;

    use super::*;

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
