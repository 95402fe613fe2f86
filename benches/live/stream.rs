//! A bidirectional stream of protobuf messages to a node, over a WebSocket or gRPC.

use anyhow::{Context as _, Result, bail, ensure};
use clap::ValueEnum;
use prost::{Message, encoding::decode_varint};
use serde::Serialize;

use super::socket::Socket;
use crate::{
    peers::{expect_prefix, nodes::Node},
    positions::http2::{
        self, DATA, END_HEADERS, END_STREAM, Frame, GRANT, HEADERS, WINDOW_UPDATE, frame,
    },
};

/// The id of a connection's only HTTP/2 stream.
const CALL: u32 = 1;
/// The default of `SETTINGS_MAX_FRAME_SIZE`.
const FRAME_BYTES_MAX: usize = 16_384;

/// The first byte of an unfragmented WebSocket frame (RFC 6455).
const BINARY: u8 = 0x82;
const PING: u8 = 0x89;
const PONG: u8 = 0x8a;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Transport {
    /// A WebSocket with protobuf frames.
    #[default]
    Websocket,
    Grpc,
}

impl Transport {
    /// Returns the listener at which a node serves watches.
    pub fn address(self, node: &Node) -> &str {
        match self {
            Self::Websocket => &node.rest,
            Self::Grpc => &node.storage,
        }
    }

    /// Appends a message to `out`.
    pub fn encode(self, out: &mut Vec<u8>, message: &impl Message) {
        match self {
            Self::Websocket => websocket_frame(out, BINARY, &message.encode_to_vec()),
            Self::Grpc => {
                for part in http2::prefixed(message).chunks(FRAME_BYTES_MAX) {
                    frame(out, (DATA, 0), CALL, part);
                }
            }
        }
    }
}

/// It ignores the node's flow-control window of 1 MiB, so a caller has less than half of that in
/// flight.
pub struct MessageStream {
    pub socket: Socket,
    transport: Transport,
    /// The bytes of incomplete gRPC messages.
    data: Vec<u8>,
    /// Bytes received since the last `WINDOW_UPDATE`.
    received: u32,
    has_response_head: bool,
}

impl MessageStream {
    /// Opens a stream of `WatchRequest` and `WatchResponse`.
    pub async fn watch(socket: Socket, address: &str, transport: Transport) -> Result<Self> {
        match transport {
            Transport::Websocket => Self::upgrade(socket, address).await,
            Transport::Grpc => Self::call(socket, address, "Watch").await,
        }
    }

    /// Starts a streaming call of `SpatialService`.
    pub async fn call(mut socket: Socket, address: &str, method: &str) -> Result<Self> {
        socket.output = http2::preface();
        let headers = http2::headers(address, method, &[]);
        frame(&mut socket.output, (HEADERS, END_HEADERS), CALL, &headers);
        let mut stream = Self::new(socket, Transport::Grpc);
        while !stream.has_response_head {
            stream.socket.flush().await?;
            stream.socket.read().await?;
            stream.receive(|_| bail!("a response before any request"))?;
        }
        Ok(stream)
    }

    async fn upgrade(mut socket: Socket, address: &str) -> Result<Self> {
        let request = format!(
            "GET /nomad/v1/watch HTTP/1.1\r\nHost: {address}\r\nConnection: Upgrade\r\n\
             Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
             Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
             Sec-WebSocket-Protocol: nomad.watch.v1\r\n\r\n"
        );
        socket.output = request.into_bytes();
        socket.flush().await?;
        loop {
            socket.read().await?;
            if let Some(at) = socket.input.windows(4).position(|bytes| bytes == b"\r\n\r\n") {
                expect_prefix(&String::from_utf8_lossy(&socket.input), "HTTP/1.1 101")?;
                socket.input.drain(..at + 4);
                return Ok(Self::new(socket, Transport::Websocket));
            }
        }
    }

    fn new(socket: Socket, transport: Transport) -> Self {
        Self { socket, transport, data: Vec::new(), received: 0, has_response_head: false }
    }

    /// Appends a message to the socket's output.
    pub fn queue(&mut self, message: &impl Message) {
        self.transport.encode(&mut self.socket.output, message);
    }

    /// Consumes the complete messages in the socket's input. May append to its output.
    pub fn receive(&mut self, on_message: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
        match self.transport {
            Transport::Websocket => self.receive_websocket(on_message),
            Transport::Grpc => self.receive_grpc(on_message),
        }
    }

    fn receive_websocket(&mut self, mut on_message: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
        let mut rest = self.socket.input.as_slice();
        while let Some((first, payload)) = next_websocket_frame(&mut rest) {
            match first {
                BINARY => on_message(payload)?,
                PING => websocket_frame(&mut self.socket.output, PONG, payload),
                _ => bail!("the frame {first:#x}: {}", String::from_utf8_lossy(payload)),
            }
        }
        self.socket.consume_until(rest.len());
        Ok(())
    }

    fn receive_grpc(&mut self, mut on_message: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
        let (mut rest, out) = (self.socket.input.as_slice(), &mut self.socket.output);
        while let Some(Frame { kind, flags, payload, .. }) = http2::next_frame(&mut rest) {
            match kind {
                DATA => {
                    self.received += payload.len() as u32;
                    self.data.extend_from_slice(payload);
                }
                HEADERS => {
                    ensure!(flags & END_STREAM == 0, "the node ended the call");
                    self.has_response_head = true;
                }
                _ => http2::handle_control(out, (kind, flags), payload)?,
            }
        }
        if self.received >= GRANT {
            let grant = std::mem::take(&mut self.received).to_be_bytes();
            for stream in [0, CALL] {
                frame(out, (WINDOW_UPDATE, 0), stream, &grant);
            }
        }
        self.socket.consume_until(rest.len());
        let mut rest = self.data.as_slice();
        while let Some((&[_, length @ ..], body)) = rest.split_first_chunk::<5>()
            && let Some((message, next)) =
                body.split_at_checked(u32::from_be_bytes(length) as usize)
        {
            on_message(message)?;
            rest = next;
        }
        self.data.drain(..self.data.len() - rest.len());
        Ok(())
    }
}

/// Appends a frame of less than 64 KiB. Its masking key is zero, which leaves the payload as it is.
fn websocket_frame(out: &mut Vec<u8>, first: u8, payload: &[u8]) {
    const MASKED: u8 = 0x80;
    match payload.len() {
        length @ ..126 => out.extend([first, MASKED | length as u8]),
        length => out.extend([first, MASKED | 126, (length >> 8) as u8, length as u8]),
    }
    out.extend([0; 4]);
    out.extend_from_slice(payload);
}

/// Takes the first frame from `input`, if it is complete. Returns its first byte and its payload.
fn next_websocket_frame<'a>(input: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let (&[first, length], rest) = input.split_first_chunk()?;
    let (length, rest) = match length {
        126 => rest.split_first_chunk().map(|(it, rest)| (u16::from_be_bytes(*it).into(), rest))?,
        127 => rest.split_first_chunk().map(|(it, rest)| (u64::from_be_bytes(*it), rest))?,
        _ => (length.into(), rest),
    };
    let (payload, rest) = rest.split_at_checked(length as usize)?;
    *input = rest;
    Some((first, payload))
}

/// The value of a protobuf field. Only varints are decoded.
pub enum Field<'a> {
    Varint(u64),
    Bytes(&'a [u8]),
}

/// Takes the first field from an encoded message, and returns its number and value.
pub fn next_field<'a>(message: &mut &'a [u8]) -> Result<Option<(u64, Field<'a>)>> {
    if message.is_empty() {
        return Ok(None);
    }
    let key = decode_varint(message)?;
    let length = match key & 7 {
        0 => return Ok(Some((key >> 3, Field::Varint(decode_varint(message)?)))),
        1 => 8,
        2 => decode_varint(message)? as usize,
        other => bail!("the wire type {other}"),
    };
    let (bytes, rest) = message.split_at_checked(length).context("a truncated message")?;
    *message = rest;
    Ok(Some((key >> 3, Field::Bytes(bytes))))
}
