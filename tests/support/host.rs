//! The network namespace of a process or socket. A socket belongs to the namespace in which it was
//! created, so a temporary thread enters the namespace, creates the socket and returns it.

use std::{
    io,
    net::{SocketAddr, TcpStream as StdTcpStream},
    path::PathBuf,
    pin::Pin,
    process::Command,
    sync::Arc,
    task::{Context, Poll},
    thread,
    time::Duration,
};

use http::Uri;
use hyper_util::rt::TokioIo;
use nomad_client::transport::ClientStream;
use nomad_security::client::ClientTls;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::{net::TcpStream, sync::oneshot};
use tower_service::Service;

use super::secure::Credentials;

/// How long a connection may take to open.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// A network namespace; the machine's own by default.
#[derive(Debug, Clone, Default)]
pub struct NetNamespace {
    namespace: Option<String>,
}

impl NetNamespace {
    /// The namespace of this name, as `ip netns` knows it.
    pub fn namespace(name: &str) -> Self {
        Self { namespace: Some(name.to_owned()) }
    }

    /// Returns a command that runs `program` in this namespace. The child process is the program
    /// itself, not a wrapper.
    pub fn command(&self, program: &str) -> Command {
        let Some(namespace) = &self.namespace else { return Command::new(program) };
        let mut command = Command::new("ip");
        command.args(["netns", "exec", namespace, program]);
        command
    }

    /// Runs `work` on a thread in this namespace.
    pub fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> oneshot::Receiver<io::Result<T>> {
        let (done, result) = oneshot::channel();
        let namespace = self.namespace.clone();
        thread::spawn(move || {
            let _ = done.send(enter(namespace).and_then(|()| work()));
        });
        result
    }

    /// Connects from here to `address`.
    pub async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        if self.namespace.is_none() {
            return TcpStream::connect(address).await;
        }
        let connected = self.run(move || {
            let stream = StdTcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
            stream.set_nonblocking(true)?;
            Ok(stream)
        });
        TcpStream::from_std(connected.await.map_err(io::Error::other)??)
    }
}

/// Moves the calling thread into a namespace permanently.
fn enter(namespace: Option<String>) -> io::Result<()> {
    let Some(name) = namespace else { return Ok(()) };
    let file = std::fs::File::open(PathBuf::from("/run/netns").join(name))?;
    move_into_link_name_space(std::os::fd::AsFd::as_fd(&file), Some(LinkNameSpaceType::Network))?;
    Ok(())
}

/// The ALPN names of the HTTP versions.
pub const HTTP_1: &[u8] = b"http/1.1";
pub const HTTP_2: &[u8] = b"h2";

/// Opens the connections of the HTTP and gRPC clients in a namespace, with or without TLS.
#[derive(Clone)]
pub struct Connector {
    netns: NetNamespace,
    tls: Option<Arc<ClientTls>>,
    protocol: &'static [u8],
}

impl Connector {
    pub fn new(netns: &NetNamespace, credentials: &Credentials, protocol: &'static [u8]) -> Self {
        Self { netns: netns.clone(), tls: credentials.tls.clone(), protocol }
    }

    /// Connects to `address` (host:port), and completes the handshake if there is one.
    pub async fn connect(&self, address: &str) -> io::Result<ClientStream> {
        let address: SocketAddr = address.parse().map_err(io::Error::other)?;
        let stream = self.netns.connect(address).await?;
        stream.set_nodelay(true)?;
        let Some(tls) = &self.tls else { return Ok(stream.into()) };
        Ok(tls.connect(&address.ip().to_string(), stream, &[self.protocol]).await?.into())
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<ClientStream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        let authority = uri.authority().map(ToString::to_string).unwrap_or_default();
        Box::pin(async move { connector.connect(&authority).await.map(TokioIo::new) })
    }
}
