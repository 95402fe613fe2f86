//! The part of HTTP/2 (RFC 9113) that a low-overhead gRPC client needs.

use anyhow::{Result, bail};
use prost::Message;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The maximum flow-control window, so that responses never stall.
const WINDOW: u32 = (1 << 31) - 1;
/// The initial connection window of HTTP/2.
const FIRST_WINDOW: u32 = 65_535;
/// A `WINDOW_UPDATE` is sent after this many received bytes.
pub const GRANT: u32 = 1 << 20;
const HEAD_BYTES: usize = 9;

pub const DATA: u8 = 0;
pub const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;
pub const WINDOW_UPDATE: u8 = 8;

/// The acknowledgement flag of `SETTINGS` and `PING`.
const ACK: u8 = 1;
pub const END_STREAM: u8 = 1;
pub const END_HEADERS: u8 = 4;

pub struct Frame<'a> {
    pub kind: u8,
    pub flags: u8,
    pub stream: u32,
    pub payload: &'a [u8],
}

/// Returns the first bytes of a connection.
pub fn preface() -> Vec<u8> {
    let mut out = PREFACE.to_vec();
    // INITIAL_WINDOW_SIZE, for the streams.
    let window = [&[0, 4][..], &WINDOW.to_be_bytes()].concat();
    frame(&mut out, (SETTINGS, 0), 0, &window);
    frame(&mut out, (WINDOW_UPDATE, 0), 0, &(WINDOW - FIRST_WINDOW).to_be_bytes());
    out
}

/// Appends a frame to `out`.
pub fn frame(out: &mut Vec<u8>, (kind, flags): (u8, u8), stream: u32, payload: &[u8]) {
    let [_, length @ ..] = (payload.len() as u32).to_be_bytes();
    out.extend_from_slice(&length);
    out.extend_from_slice(&[kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(payload);
}

/// Takes the first frame from `input`, if it is complete.
pub fn next_frame<'a>(input: &mut &'a [u8]) -> Option<Frame<'a>> {
    let (&[a, b, c, kind, flags, stream @ ..], rest) = input.split_first_chunk::<HEAD_BYTES>()?;
    let (payload, rest) = rest.split_at_checked(u32::from_be_bytes([0, a, b, c]) as usize)?;
    *input = rest;
    Some(Frame { kind, flags, stream: u32::from_be_bytes(stream), payload })
}

/// Appends the acknowledgement that a frame needs, if any. Fails if the frame aborts the call.
pub fn handle_control(out: &mut Vec<u8>, (kind, flags): (u8, u8), payload: &[u8]) -> Result<()> {
    match kind {
        SETTINGS if flags & ACK == 0 => frame(out, (kind, ACK), 0, &[]),
        PING if flags & ACK == 0 => frame(out, (kind, ACK), 0, payload),
        RESET | GO_AWAY => bail!("the node ended the call"),
        _ => {}
    }
    Ok(())
}

/// Encodes a message with the prefix of gRPC: compression flag and length.
pub fn prefixed(message: &impl Message) -> Vec<u8> {
    [&[0][..], &(message.encoded_len() as u32).to_be_bytes(), &message.encode_to_vec()].concat()
}

/// Encodes the headers of a call of `SpatialService` in HPACK (RFC 7541), without Huffman coding or
/// a dynamic table.
pub fn headers(authority: &str, method: &str, metadata: &[(&str, &str)]) -> Vec<u8> {
    // `:method: POST` and `:scheme: http` are in the static table.
    let mut head = vec![0x83, 0x86];
    let mut text = |before: &[u8], text: &str| {
        head.extend_from_slice(before);
        head.push(text.len() as u8);
        head.extend_from_slice(text.as_bytes());
    };
    // Indexed names with literal values: `:path`, `:authority`, `content-type`.
    text(&[4], &format!("/nomad.spatial.v1.SpatialService/{method}"));
    text(&[1], authority);
    text(&[15, 16], "application/grpc");
    for (name, value) in [("te", "trailers")].iter().chain(metadata) {
        text(&[0], name);
        text(&[], value);
    }
    head
}
