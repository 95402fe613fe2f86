//! A low-overhead `SpatialService` client: one HTTP/2 connection, one call at a time, frames
//! encoded directly. Servers and load share two cores, so the overhead of a full client would be
//! attributed to the server.

use anyhow::{Result, bail, ensure};
use nomad::proto::{
    models::Position,
    spatial::{NearbyRequest, SetPositionRequest},
};
use prost::Message;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::{Query, name};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The maximum flow-control window, so that responses never stall.
const WINDOW: u32 = (1 << 31) - 1;
/// The initial connection window of HTTP/2.
const FIRST_WINDOW: u32 = 65_535;
/// A `WINDOW_UPDATE` is sent after this many received bytes.
const GRANT: u32 = 1 << 20;
const HEAD_BYTES: usize = 9;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

/// The acknowledgement flag of `SETTINGS` and `PING`.
const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

pub struct GrpcClient {
    stream: TcpStream,
    next_id: u32,
    /// Pre-encoded headers of the two calls.
    nearby: Vec<u8>,
    set_position: Vec<u8>,
    out: Vec<u8>,
    input: Vec<u8>,
    message: Vec<u8>,
    /// Bytes received since the last `WINDOW_UPDATE`.
    received: u32,
}

impl GrpcClient {
    /// Connects to `host:port`.
    pub async fn connect(address: &str) -> Result<Self> {
        let mut stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let mut out = PREFACE.to_vec();
        // INITIAL_WINDOW_SIZE, for the streams.
        let window = [&[0, 4][..], &WINDOW.to_be_bytes()].concat();
        frame(&mut out, (SETTINGS, 0), 0, &window);
        frame(&mut out, (WINDOW_UPDATE, 0), 0, &(WINDOW - FIRST_WINDOW).to_be_bytes());
        stream.write_all(&out).await?;
        out.clear();
        let head = |method| headers(address, &format!("/nomad.spatial.v1.SpatialService/{method}"));
        let (nearby, set_position) = (head("Nearby"), head("SetPosition"));
        let (input, message) = (Vec::new(), Vec::new());
        Ok(Self { stream, next_id: 1, nearby, set_position, out, input, message, received: 0 })
    }

    /// Runs a query and returns the number of objects in the response.
    pub async fn ask(&mut self, query: Query) -> Result<usize> {
        match query {
            Query::Near { at: (x, y), radius, limit } => {
                // Nearest-neighbour queries need no radius; only Redis requires one.
                let radius = (limit == 0).then_some(radius);
                let limit = if limit == 0 { 1_000 } else { limit };
                let request = NearbyRequest { x, y, radius, limit, filter: None };
                self.call(true, &request).await?;
                let (items, is_complete) = count(&self.message)?;
                ensure!(is_complete, "the response is incomplete");
                Ok(items)
            }
            Query::Move(number, (x, y)) => {
                let position = Some(Position { x, y, z: None });
                let request =
                    SetPositionRequest { id: name(number), position, ..Default::default() };
                self.call(false, &request).await?;
                // Field 1, `result`, is true.
                ensure!(self.message.starts_with(&[8, 1]), "there is no {}", name(number));
                Ok(1)
            }
        }
    }

    /// Sends a request and leaves the response in `self.message`.
    async fn call(&mut self, is_nearby: bool, request: &impl Message) -> Result<()> {
        let id = self.next_id;
        self.next_id += 2;
        let head = if is_nearby { &self.nearby } else { &self.set_position };
        frame(&mut self.out, (HEADERS, END_HEADERS), id, head);
        // The gRPC message prefix: compression flag and length.
        let body = [&[0][..], &(request.encoded_len() as u32).to_be_bytes()].concat();
        let body = [body, request.encode_to_vec()].concat();
        frame(&mut self.out, (DATA, END_STREAM), id, &body);
        if self.received >= GRANT {
            frame(&mut self.out, (WINDOW_UPDATE, 0), 0, &self.received.to_be_bytes());
            self.received = 0;
        }
        self.stream.write_all(&self.out).await?;
        self.out.clear();
        self.message.clear();
        while !self.take_frames(id)? {
            ensure!(
                self.stream.read_buf(&mut self.input).await? > 0,
                "the node closed the connection"
            );
        }
        ensure!(self.message.len() >= 5, "the call failed: the response has no message");
        self.message.drain(..5);
        Ok(())
    }

    /// Consumes the buffered frames. Returns whether the response has ended.
    fn take_frames(&mut self, id: u32) -> Result<bool> {
        let (mut at, mut has_ended) = (0, false);
        while let Some((head, rest)) =
            self.input.get(at..).and_then(|input| input.split_first_chunk::<HEAD_BYTES>())
        {
            let [a, b, c, kind, flags, stream @ ..] = *head;
            let length = u32::from_be_bytes([0, a, b, c]);
            let Some(payload) = rest.get(..length as usize) else { break };
            at += HEAD_BYTES + length as usize;
            match kind {
                DATA => {
                    self.received += length;
                    self.message.extend_from_slice(payload);
                }
                SETTINGS | PING if flags & ACK == 0 => {
                    let payload = if kind == PING { payload } else { &[] };
                    frame(&mut self.out, (kind, ACK), 0, payload);
                }
                RESET | GO_AWAY => bail!("the node ended the call"),
                _ => {}
            }
            let is_of_call = u32::from_be_bytes(stream) == id && matches!(kind, DATA | HEADERS);
            has_ended |= is_of_call && flags & END_STREAM != 0;
        }
        self.input.drain(..at);
        Ok(has_ended)
    }
}

fn frame(out: &mut Vec<u8>, (kind, flags): (u8, u8), stream: u32, payload: &[u8]) {
    let [_, length @ ..] = (payload.len() as u32).to_be_bytes();
    out.extend_from_slice(&length);
    out.extend_from_slice(&[kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(payload);
}

/// Encodes a call's headers in HPACK (RFC 7541), without Huffman coding or a dynamic table.
fn headers(authority: &str, path: &str) -> Vec<u8> {
    // `:method: POST` and `:scheme: http` are in the static table.
    let mut head = vec![0x83, 0x86];
    let mut text = |before: &[u8], text: &str| {
        head.extend_from_slice(before);
        head.push(text.len() as u8);
        head.extend_from_slice(text.as_bytes());
    };
    // Indexed names with literal values: `:path`, `:authority`, `content-type`.
    text(&[4], path);
    text(&[1], authority);
    text(&[15, 16], "application/grpc");
    for (name, value) in [("te", "trailers"), ("nomad-mode", "fast")] {
        text(&[0], name);
        text(&[], value);
    }
    head
}

/// Returns the item count and the `complete` flag of an encoded `QueryResponse`.
fn count(mut message: &[u8]) -> Result<(usize, bool)> {
    let (mut items, mut is_complete) = (0, false);
    while !message.is_empty() {
        let tag = prost::encoding::decode_varint(&mut message)?;
        let value = prost::encoding::decode_varint(&mut message)?;
        match tag {
            // Field 1 is length-delimited; field 3 is a varint.
            10 => items += 1,
            24 => is_complete = value == 1,
            _ => {}
        }
        if tag & 7 == 2 {
            let rest = message.get(value as usize..);
            let Some(rest) = rest else { bail!("the response is truncated") };
            message = rest;
        }
    }
    Ok((items, is_complete))
}
