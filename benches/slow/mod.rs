//! The slow client: a child process of the bench that holds slow connections and reports their
//! number every second.

use std::{
    io::{self, Write as _, stdout},
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use clap::{Args, ValueEnum};
use http::Request;
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, TcpStream},
    sync::Semaphore,
    time::{MissedTickBehavior, interval},
};

const SECOND: Duration = Duration::from_secs(1);
/// Maximum number of concurrent connection attempts.
const OPENING_MAX: usize = 128;
/// Connections per source address; well below the ephemeral port range.
const PER_SOURCE_MAX: u32 = 4000;
/// Maximum number of calls on one HTTP/2 connection.
const CALLS_MAX: usize = 4096;
/// Key prefix of the large object that is requested but never read. The load generator appends a
/// number.
pub const LARGE: &str = "large";
/// A gRPC message that requests the large object: flag, length, the field `id`.
const GET_LARGE: &[u8] = b"\0\0\0\0\x12\x0a\x10large:k000000000";

/// The behaviour of a slow connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Style {
    /// Sends nothing.
    #[default]
    Silent,
    /// An HTTP/1.1 request that never ends, one byte a second.
    DripHttp,
    /// HTTP/2 that never completes a request, one byte a second.
    DripHttp2,
    /// A PUT whose body arrives at one byte a second.
    SlowBody,
    /// A request for a large object, whose response is never read.
    Unread,
    /// As many gRPC calls for a large object as the server accepts, with a zero flow-control
    /// window.
    ClosedWindow,
}

impl Style {
    /// The value for `--style`.
    pub fn name(self) -> &'static str {
        match self {
            Style::Silent => "silent",
            Style::DripHttp => "drip-http",
            Style::DripHttp2 => "drip-http2",
            Style::SlowBody => "slow-body",
            Style::Unread => "unread",
            Style::ClosedWindow => "closed-window",
        }
    }

    /// The bytes to send right after connecting.
    fn first(self) -> &'static [u8] {
        match self {
            Style::SlowBody => {
                b"PUT /nomad/v1/objects/slow HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000\r\n\r\n"
            }
            Style::Unread => b"GET /nomad/v1/objects/large:k000000000 HTTP/1.1\r\nHost: localhost\r\n\r\n",
            _ => b"",
        }
    }

    /// The byte to send `index` seconds after the connection was opened.
    fn byte(self, index: usize) -> Option<u8> {
        // The preface, an empty SETTINGS frame, and the head of a HEADERS frame of 16 KiB whose content never comes.
        const HTTP2: &[u8] =
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\x40\0\x01\x04\0\0\0\x01";
        const HTTP: &[u8] = b"GET /nomad/v1/objects/slow HTTP/1.1\r\nx-slow: ";
        match self {
            Style::Silent | Style::ClosedWindow => None,
            Style::SlowBody | Style::Unread => Some(b'x'),
            Style::DripHttp => Some(HTTP.get(index).copied().unwrap_or(b'x')),
            Style::DripHttp2 => Some(HTTP2.get(index).copied().unwrap_or(0)),
        }
    }
}

/// Hidden flags with which the bench re-executes itself as the slow client.
#[derive(Debug, Clone, Args)]
pub struct HoldArgs {
    /// Hold slow connections to this address instead of measuring.
    #[arg(long, hide = true)]
    pub hold: Option<SocketAddr>,
    /// The behaviour of the slow connections.
    #[arg(long, hide = true, value_enum, default_value_t)]
    pub style: Style,
}

/// The slow client's report, printed every second.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct ConnectionStats {
    /// Connections open now.
    pub open: u32,
    /// Connections that could not be opened, since the start.
    pub refused: u64,
    /// Connections that the server has closed, since the start.
    pub closed: u64,
}

#[derive(Default)]
struct Counts {
    open: AtomicU32,
    refused: AtomicU64,
    closed: AtomicU64,
}

/// Holds `count` connections to `address` until stdout is closed.
pub async fn hold(address: SocketAddr, style: Style, count: u32) -> Result<()> {
    ensure!(address.ip().is_loopback(), "{address} is not a loopback address");
    let (counts, opening) = (Arc::new(Counts::default()), Arc::new(Semaphore::new(OPENING_MAX)));
    for index in 0..count {
        let (counts, opening) = (Arc::clone(&counts), Arc::clone(&opening));
        tokio::spawn(hold_one(address, source(index), style, counts, opening));
    }
    let mut ticks = interval(SECOND);
    loop {
        ticks.tick().await;
        let held = ConnectionStats {
            open: counts.open.load(Relaxed),
            refused: counts.refused.load(Relaxed),
            closed: counts.closed.load(Relaxed),
        };
        let line = serde_json::to_string(&held)?;
        writeln!(stdout(), "{line}").context("cannot write the report to stdout")?;
    }
}

/// Returns the loopback source address of connection `index`, which differs from that of the normal
/// clients.
fn source(index: u32) -> Ipv4Addr {
    let host = u8::try_from(index / PER_SOURCE_MAX).map_or(u8::MAX, |host| host.saturating_add(2));
    Ipv4Addr::new(127, 0, 0, host)
}

async fn hold_one(
    address: SocketAddr,
    source: Ipv4Addr,
    style: Style,
    counts: Arc<Counts>,
    opening: Arc<Semaphore>,
) {
    loop {
        let opened = {
            let _permit = opening.acquire().await;
            open(address, source).await
        };
        match opened {
            Ok(stream) => {
                counts.open.fetch_add(1, Relaxed);
                match style {
                    Style::ClosedWindow => request_with_zero_window(stream).await,
                    _ => stay_connected(stream, style).await,
                }
                counts.open.fetch_sub(1, Relaxed);
                counts.closed.fetch_add(1, Relaxed);
            }
            Err(_) => {
                counts.refused.fetch_add(1, Relaxed);
            }
        }
        tokio::time::sleep(SECOND).await;
    }
}

async fn open(address: SocketAddr, source: Ipv4Addr) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::from((source, 0)))?;
    socket.connect(address).await
}

/// Stays connected until the server closes the connection.
async fn stay_connected(mut stream: TcpStream, style: Style) {
    let mut ticks = interval(SECOND);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut response = [0; 256];
    let mut sent = 0;
    if stream.write_all(style.first()).await.is_err() {
        return;
    }
    loop {
        tokio::select! {
            read = stream.read(&mut response), if style != Style::Unread => {
                if !matches!(read, Ok(1..)) {
                    return;
                }
            }
            _ = ticks.tick(), if style != Style::Silent => {
                let Some(byte) = style.byte(sent) else { return };
                if stream.write_all(&[byte]).await.is_err() {
                    return;
                }
                sent += 1;
            }
        }
    }
}

/// Starts as many calls as the server allows and reads no response, until the server closes the
/// connection.
async fn request_with_zero_window(stream: TcpStream) {
    let mut builder = h2::client::Builder::new();
    let opened = builder.initial_window_size(0).handshake::<_, Bytes>(stream).await;
    let Ok((send, connection)) = opened else { return };
    let requesting = async move {
        let mut responses = Vec::new();
        for _ in 0..CALLS_MAX {
            let request =
                Request::post("http://localhost/grpc.groupstorage.GroupStorageService/get")
                    .header("content-type", "application/grpc")
                    .header("te", "trailers")
                    .body(());
            let (Ok(mut ready), Ok(request)) = (send.clone().ready().await, request) else { break };
            let Ok((response, mut body)) = ready.send_request(request, false) else { break };
            if body.send_data(Bytes::from_static(GET_LARGE), true).is_err() {
                break;
            }
            responses.push(response);
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        _ = connection => {}
        () = requesting => {}
    }
}
