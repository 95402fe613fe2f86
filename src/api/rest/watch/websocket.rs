//! A session on a WebSocket (RFC 6455): the handshake, the frames, pings, and the close.
//!
//! warp's own filter is not used: it serves the socket on a task that no limit or drain covers.

use std::{
    sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    time::Duration,
};

use futures::{
    SinkExt as _, StreamExt as _,
    stream::{SplitSink, SplitStream},
};
use headers::{HeaderMapExt as _, SecWebsocketAccept, SecWebsocketKey};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use prost::Message as _;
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

use super::{json_request, json_response};
use crate::{
    access::bearer::SUBPROTOCOL_PREFIX,
    error::{ApiError, ErrorCode},
    rest::{
        json::shorten,
        origin,
        request::{RestRequest, RestResult},
        response,
    },
    server::{
        session::{SessionContext, UpgradedSocket},
        timeouts::{SESSION_CLOSE_TIMEOUT, session_timeout},
    },
    watch::{self, MESSAGE_BYTES_MAX, RequestHandler, Responses},
};
use nomad_proto::spatial::{Start, WatchRequest};
use nomad_service::Frontend;

const SUBPROTOCOL: &str = "nomad.watch.v1";

/// Its names, in the order of preference.
const SUBPROTOCOLS: [&str; 2] = [SUBPROTOCOL, "nomad"];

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
    /// Whether the client has sent a binary frame.
    is_binary: AtomicBool,
    /// The node's pings since the client's last frame.
    pings_sent: AtomicU32,
    /// The client's pings since the node's last one.
    pings_received: AtomicU32,
}

/// Returns the items of a header that is a list.
fn items<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> + use<'a> {
    let lists = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    lists.flat_map(|list| list.split(',')).map(str::trim)
}

pub fn is_requested(headers: &HeaderMap) -> bool {
    items(headers, &header::UPGRADE).any(|name| name.eq_ignore_ascii_case("websocket"))
}

/// Validates the handshake, starts the watch of the URL if there is one, and switches protocols.
pub async fn accept(
    request: &RestRequest,
    context: Option<SessionContext>,
    start: Option<Start>,
) -> RestResult {
    let backend = request.backend();
    // Browsers do not apply CORS to WebSockets, and a session can write.
    origin::check_writer(request.headers(), &backend.config.rest.cors.origins)?;
    let response = handshake(request)?;
    let context = SessionContext::require(context)?;
    let (handler, responses) =
        watch::open(backend, Frontend::Rest, context.clone(), request.caller())?;
    if let Some(start) = start {
        handler.start(start).await?;
    }
    let ping_interval = session_timeout(&backend.config.limits) / PINGS_PER_TIMEOUT;
    context.upgrade(move |socket| serve(socket, handler, responses, ping_interval))?;
    Ok(response)
}

fn handshake(request: &RestRequest) -> RestResult {
    let headers = request.headers();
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
    let chosen = SUBPROTOCOLS.into_iter().find(|known| subprotocols.contains(known));
    if !subprotocols.is_empty() && chosen.is_none() {
        let hide_token =
            |it| if str::starts_with(it, SUBPROTOCOL_PREFIX) { "bearer.TOKEN" } else { it };
        let given = subprotocols.into_iter().map(hide_token).collect::<Vec<_>>().join(", ");
        let detail =
            format!("the subprotocol is {:?}; give {SUBPROTOCOL} or none", shorten(&given));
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

async fn serve(
    socket: UpgradedSocket,
    handler: RequestHandler,
    responses: Responses,
    ping_interval: Duration,
) {
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BYTES)
        .write_buffer_size(0)
        .max_message_size(Some(MESSAGE_BYTES_MAX))
        .max_frame_size(Some(MESSAGE_BYTES_MAX));
    let socket = Socket::from_raw_socket(socket, Role::Server, Some(config)).await;
    let ((mut sink, mut frames), peer) = (socket.split(), Peer::default());
    // The writer precedes the reader: a client that never pauses would use up the task's budget.
    let close = tokio::select! {
        biased;
        error = handler.lease_ended() => Some(error_close(&error)),
        close = write(&mut sink, responses, &peer, ping_interval) => close,
        close = read(&mut frames, &handler, &peer) => close,
    };
    // The flush sends the reply to the client's close frame. The connection's timeouts bound both.
    let _ = match close {
        Some(close) => sink.send(Message::Close(Some(close))).await,
        None => sink.flush().await,
    };
    let Ok(socket) = frames.reunite(sink) else { return };
    // Closing a socket with unread input resets it, and the client could lose the close frame.
    let mut socket = socket.into_inner().into_inner();
    let _ = socket.shutdown().await;
    let _ =
        timeout(SESSION_CLOSE_TIMEOUT, tokio::io::copy(&mut socket, &mut tokio::io::sink())).await;
}

/// Handles the client's frames. Returns the close frame to send, unless the client has closed.
async fn read(
    frames: &mut SplitStream<Socket>,
    handler: &RequestHandler,
    peer: &Peer,
) -> Option<CloseFrame> {
    loop {
        let frame = match frames.next().await? {
            Ok(frame) => frame,
            Err(error) => return read_error_close(&error),
        };
        peer.pings_sent.store(0, Relaxed);
        let request = match frame {
            Message::Text(text) => json_request::parse(&text)
                .map_err(|error| (json_request::watch_number(&text), error)),
            Message::Binary(bytes) => {
                peer.is_binary.store(true, Relaxed);
                WatchRequest::decode(bytes).map_err(|error| {
                    let detail = format!("a binary frame must be a protobuf WatchRequest: {error}");
                    (0, ApiError::invalid("request", detail))
                })
            }
            Message::Close(_) => return None,
            Message::Ping(_) if peer.pings_received.fetch_add(1, Relaxed) >= CLIENT_PINGS_MAX => {
                return Some(close_frame(CloseCode::Policy, "the client sends too many pings"));
            }
            control => {
                handler.context().on_control_frame(control.len() as u64 + CONTROL_HEADER_BYTES);
                continue;
            }
        };
        handler.context().on_message();
        match request {
            Ok(request) => handler.handle(request).await,
            Err((watch, error)) => handler.refuse(watch, error).await,
        }
    }
}

/// Sends the responses and the pings. Returns the close frame to send, unless the socket has failed.
async fn write(
    sink: &mut SplitSink<Socket, Message>,
    mut responses: Responses,
    peer: &Peer,
    ping_interval: Duration,
) -> Option<CloseFrame> {
    let mut pings = interval(ping_interval.max(Duration::from_millis(1)));
    pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
    pings.reset();
    loop {
        let message = tokio::select! {
            biased;
            _ = pings.tick() => {
                peer.pings_received.store(0, Relaxed);
                if peer.pings_sent.fetch_add(1, Relaxed) >= PINGS_PER_TIMEOUT {
                    let reason = "the client has not responded to pings; resume from the last bookmark";
                    return Some(close_frame(CloseCode::Policy, reason));
                }
                Message::Ping(Default::default())
            }
            response = responses.next() => match response? {
                Ok(response) if peer.is_binary.load(Relaxed) => {
                    Message::binary(response.into_proto().encode_to_vec())
                }
                Ok(response) => Message::text(json_response::encode(&response)),
                Err(error) => return Some(error_close(&error)),
            },
        };
        sink.send(message).await.ok()?;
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

fn error_close(error: &ApiError) -> CloseFrame {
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
