//! A session on a WebSocket (RFC 6455): the handshake, the frames, pings, and the close.
//!
//! warp's own filter is not used: it serves the socket on a task that no limit or drain covers.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::{
    SinkExt as _, Stream, StreamExt as _,
    stream::{SplitSink, SplitStream},
};
use headers::{HeaderMapExt as _, SecWebsocketAccept, SecWebsocketKey};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use tokio::{
    io::AsyncWriteExt as _,
    time::{MissedTickBehavior, interval, timeout},
};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Error, Message,
        error::ProtocolError,
        protocol::{CloseFrame, Role, WebSocketConfig, frame::coding::CloseCode},
    },
};

use super::origin;
use crate::{
    access::bearer::SUBPROTOCOL_PREFIX,
    error::{ApiError, ErrorCode},
    rest::{
        parsing::json::shorten,
        request::{RestRequest, RestResult},
        response,
    },
    server::{
        session::{SessionContext, UpgradedSocket},
        timeouts::{SESSION_CLOSE_TIMEOUT, session_timeout},
    },
    watch::{self, MESSAGE_BYTES_MAX},
};

/// The size of one read. The library's default is 128 KiB per connection.
const READ_BYTES: usize = 4 << 10;

/// The size of a client's control frame without its payload.
const CONTROL_HEADER_BYTES: u64 = 6;

/// Maximum size of the reason in a close frame.
const REASON_BYTES_MAX: usize = 123;

/// The node pings this many times per [`session_timeout`], and then gives up on a silent client.
const PINGS_PER_TIMEOUT: u32 = 4;

/// Maximum pings from the client between two of the node's. Each one queues a pong.
const CLIENT_PINGS_MAX: u32 = 1_000;

type Socket = WebSocketStream<UpgradedSocket>;

/// What the reader has seen of the client, for the writer.
#[derive(Default)]
struct Peer {
    /// The node's pings since the client's last frame.
    pings_sent: AtomicU32,
    /// The client's pings since the node's last one.
    pings_received: AtomicU32,
}

/// The receiving half of a WebSocket.
pub struct Reader {
    frames: SplitStream<Socket>,
    context: SessionContext,
    peer: Arc<Peer>,
}

/// The sending half.
pub struct Writer {
    sink: SplitSink<Socket, Message>,
    peer: Arc<Peer>,
}

/// Returns the items of a header that is a list.
fn items<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> + use<'a> {
    let lists = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    lists.flat_map(|list| list.split(',')).map(str::trim)
}

pub fn is_requested(headers: &HeaderMap) -> bool {
    items(headers, &header::UPGRADE).any(|name| name.eq_ignore_ascii_case("websocket"))
}

pub fn ping_interval(request: &RestRequest) -> Duration {
    session_timeout(&request.backend().config.limits) / PINGS_PER_TIMEOUT
}

/// Validates the handshake, and returns the response that switches protocols.
pub fn handshake(request: &RestRequest, subprotocol: &'static str) -> RestResult {
    let headers = request.headers();
    // Browsers do not apply CORS to WebSockets, and a session can write.
    origin::check_writer(headers, &request.backend().config.rest)?;
    let version = request.header("sec-websocket-version")?.unwrap_or_default();
    if version != "13" {
        let detail = format!("Sec-WebSocket-Version is {:?}, but must be 13", shorten(version));
        return Err(ApiError::invalid("Sec-WebSocket-Version", detail));
    }
    let key = headers.typed_get::<SecWebsocketKey>().filter(|_| *request.method() == Method::GET);
    let key = key.ok_or_else(|| {
        let detail = "a WebSocket handshake is a GET with one Sec-WebSocket-Key";
        ApiError::invalid("Sec-WebSocket-Key", detail)
    })?;
    let subprotocols: Vec<_> = items(headers, &header::SEC_WEBSOCKET_PROTOCOL).collect();
    let chosen = [subprotocol, "nomad"].into_iter().find(|known| subprotocols.contains(known));
    if !subprotocols.is_empty() && chosen.is_none() {
        let hide_token =
            |it| if str::starts_with(it, SUBPROTOCOL_PREFIX) { "bearer.TOKEN" } else { it };
        let given = subprotocols.into_iter().map(hide_token).collect::<Vec<_>>().join(", ");
        let detail =
            format!("the subprotocol is {:?}; give {subprotocol} or none", shorten(&given));
        return Err(ApiError::invalid("Sec-WebSocket-Protocol", detail));
    }
    let mut response = response::empty(StatusCode::SWITCHING_PROTOCOLS);
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    headers.typed_insert(SecWebsocketAccept::from(key));
    if let Some(chosen) = chosen {
        headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(chosen));
    }
    Ok(response)
}

pub async fn open(socket: UpgradedSocket) -> (Reader, Writer) {
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BYTES)
        .write_buffer_size(0)
        .max_message_size(Some(MESSAGE_BYTES_MAX))
        .max_frame_size(Some(MESSAGE_BYTES_MAX));
    let (context, peer) = (socket.context().clone(), Arc::<Peer>::default());
    let (sink, frames) = Socket::from_raw_socket(socket, Role::Server, Some(config)).await.split();
    (Reader { frames, context, peer: Arc::clone(&peer) }, Writer { sink, peer })
}

impl Reader {
    /// Returns the next text or binary message.
    ///
    /// # Errors
    /// The close frame to send, unless the client has closed.
    pub async fn next(&mut self) -> Result<Message, Option<CloseFrame>> {
        let Self { frames, context, peer } = self;
        loop {
            let frame = frames.next().await.ok_or(None)?.map_err(|it| read_error_close(&it))?;
            peer.pings_sent.store(0, Relaxed);
            match frame {
                Message::Text(_) | Message::Binary(_) => return Ok(frame),
                Message::Close(_) => return Err(None),
                Message::Ping(_)
                    if peer.pings_received.fetch_add(1, Relaxed) >= CLIENT_PINGS_MAX =>
                {
                    let reason = "the client sends too many pings";
                    return Err(Some(close_frame(CloseCode::Policy, reason)));
                }
                control => context.on_control_frame(control.len() as u64 + CONTROL_HEADER_BYTES),
            }
        }
    }
}

impl Writer {
    /// Sends the messages and the pings. Returns the close frame for an error, unless the socket has failed.
    pub async fn send_all(
        &mut self,
        mut messages: impl Stream<Item = Result<Message, ApiError>> + Unpin,
        ping_interval: Duration,
    ) -> Option<CloseFrame> {
        let mut pings = interval(ping_interval.max(Duration::from_millis(1)));
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        pings.reset();
        loop {
            let message = tokio::select! {
                biased;
                _ = pings.tick() => {
                    self.peer.pings_received.store(0, Relaxed);
                    if self.peer.pings_sent.fetch_add(1, Relaxed) >= PINGS_PER_TIMEOUT {
                        let reason = "the client has not responded to pings; reconnect, and resume a watch from its last bookmark";
                        return Some(close_frame(CloseCode::Policy, reason));
                    }
                    Message::Ping(Default::default())
                }
                message = messages.next() => match message? {
                    Ok(message) => message,
                    Err(error) => return Some(error_close(&error)),
                },
            };
            self.sink.send(message).await.ok()?;
        }
    }

    pub async fn close(mut self, reader: Reader, close: Option<CloseFrame>) {
        // The flush sends the reply to the client's close frame. The connection's timeouts bound both.
        let _ = match close {
            Some(close) => self.sink.send(Message::Close(Some(close))).await,
            None => self.sink.flush().await,
        };
        let Ok(socket) = reader.frames.reunite(self.sink) else { return };
        // Closing a socket with unread input resets it, and the client could lose the close frame.
        let mut socket = socket.into_inner().into_inner();
        let _ = socket.shutdown().await;
        let _ =
            timeout(SESSION_CLOSE_TIMEOUT, tokio::io::copy(&mut socket, &mut tokio::io::sink()))
                .await;
    }
}

fn read_error_close(error: &Error) -> Option<CloseFrame> {
    match error {
        Error::Capacity(_) => Some(error_close(&watch::too_large_error())),
        Error::Io(error) => error.get_ref()?.downcast_ref().map(error_close),
        Error::Protocol(ProtocolError::ResetWithoutClosingHandshake) => None,
        Error::Utf8(_) => Some(close_frame(CloseCode::Invalid, "a text frame must be UTF-8")),
        error => Some(close_frame(CloseCode::Protocol, &error.to_string())),
    }
}

pub fn error_close(error: &ApiError) -> CloseFrame {
    let code = match error.code {
        ErrorCode::Unavailable => CloseCode::Away,
        ErrorCode::TooLarge => CloseCode::Size,
        ErrorCode::ResourceExhausted => CloseCode::Again,
        ErrorCode::Internal => CloseCode::Error,
        _ => CloseCode::Policy,
    };
    close_frame(code, &error.detail)
}

fn close_frame(code: CloseCode, reason: &str) -> CloseFrame {
    let reason = reason.get(..reason.floor_char_boundary(REASON_BYTES_MAX)).unwrap_or_default();
    CloseFrame { code, reason: reason.into() }
}
