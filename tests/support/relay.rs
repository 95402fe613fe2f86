//! A TCP proxy that corrupts some of the traffic to and from a node.

use std::{
    net::Ipv4Addr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    task::{JoinHandle, JoinSet},
};

/// A byte replacement and the number of matches so far.
#[derive(Clone)]
struct Corruption {
    from: &'static [u8],
    to: &'static [u8],
    seen: Arc<AtomicU64>,
}

/// Forwards connections to a node. Stops when dropped.
pub struct CorruptingProxy {
    seen: Arc<AtomicU64>,
    run: JoinHandle<()>,
}

impl CorruptingProxy {
    /// The proxy's listen address; it uses the node's port.
    pub const HOST: &str = "127.0.0.2";

    /// Starts a proxy for the node's listener on `port`. Every second occurrence of `from` is
    /// replaced by `to`, which has the same length. Occurrences split across reads are not changed.
    pub async fn start(port: u16, from: &'static [u8], to: &'static [u8]) -> Self {
        assert_eq!(from.len(), to.len(), "a replacement must not invalidate length prefixes");
        let listener = TcpListener::bind((Self::HOST, port)).await.unwrap();
        let seen = Arc::new(AtomicU64::new(0));
        let change = Corruption { from, to, seen: Arc::clone(&seen) };
        let run = tokio::spawn(async move {
            // The forwarding tasks end with the proxy.
            let mut tasks = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                let Ok(server) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await else {
                    continue;
                };
                let ((client_in, client_out), (server_in, server_out)) =
                    (client.into_split(), server.into_split());
                tasks.spawn(change.clone().forward(client_in, server_out));
                tasks.spawn(change.clone().forward(server_in, client_out));
            }
        });
        Self { seen, run }
    }

    /// Returns the number of replacements made.
    pub fn changed(&self) -> u64 {
        self.seen.load(Ordering::Relaxed).div_ceil(2)
    }
}

impl Drop for CorruptingProxy {
    fn drop(&mut self) {
        self.run.abort();
    }
}

impl Corruption {
    async fn forward(self, mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
        let mut chunk = vec![0; 64 << 10];
        while let Ok(len @ 1..) = from.read(&mut chunk).await {
            let mut at = 0;
            while at + self.from.len() <= len {
                let found = &mut chunk[at..at + self.from.len()];
                if found != self.from {
                    at += 1;
                    continue;
                }
                if self.seen.fetch_add(1, Ordering::Relaxed).is_multiple_of(2) {
                    found.copy_from_slice(self.to);
                }
                at += self.from.len();
            }
            if to.write_all(&chunk[..len]).await.is_err() {
                return;
            }
        }
    }
}
