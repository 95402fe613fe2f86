//! The trace context of a request, as W3C Trace Context level 1 writes it in `traceparent`.

use std::{fmt, str::FromStr};

use const_hex::Buffer;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::model::hex;

/// Names one request across actors and nodes. Shown as 32 hex digits; clients know it as `Nomad-Request-Id`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct TraceId(pub u128);

/// Names one step of a request. 0 = none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct SpanId(pub u64);

/// Which request a message belongs to, and which step sent it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TraceContext {
    /// The request.
    pub trace: TraceId,
    /// The step that a new step is a child of.
    pub span: SpanId,
    /// Whether the caller has asked for the trace to be exported.
    pub sampled: bool,
    /// What the client calls the request, if it has given it a name.
    pub idempotency_key: Option<IdempotencyKey>,
    /// Whether a client has asked for it, at whichever node. All else is what the nodes do of themselves.
    pub is_client_request: bool,
}

/// What a client calls a request, with a sum over what that request asks for: the same again is the same request, and anything
/// else under its name is not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyKey(u128);

impl IdempotencyKey {
    /// Names a request that asks for all of this.
    pub fn new(request_id: TraceId, content: &[&[u8]]) -> Self {
        let content = content.iter().fold(0, |sum, part| xxh3_64_with_seed(part, sum));
        Self(u128::from(xxh3_64(&request_id.0.to_be_bytes())) << 64 | u128::from(content))
    }

    /// Names a part of the request, by its place.
    #[must_use]
    pub fn part(self, index: usize) -> Self {
        let id_hash = xxh3_64_with_seed(&(index as u64).to_be_bytes(), self.id_hash());
        Self(u128::from(id_hash) << 64 | u128::from(self.0 as u64))
    }

    /// Returns the part that all requests of this name share.
    pub fn id_hash(self) -> u64 {
        (self.0 >> 64) as u64
    }
}

impl TraceContext {
    /// Returns the context that the children of step `span` get.
    #[must_use]
    pub fn child(self, span: SpanId) -> Self {
        Self { span, ..self }
    }

    /// Reads the name that a client gives a request: 32 lower-case hex digits, not all 0. `None` when it is none.
    pub fn parse_request_id(text: &str) -> Option<Self> {
        let id = hex::parse(text, 32).filter(|&id| id != 0)?;
        let trace = TraceId(id);
        Some(Self {
            trace,
            idempotency_key: Some(IdempotencyKey::new(trace, &[])),
            ..Self::default()
        })
    }

    /// Reads a `traceparent` header. `None` when it is not one of version 00, or names no trace.
    pub fn parse(header: &str) -> Option<Self> {
        let mut parts = header.trim().split('-');
        let (version, trace, span, flags) =
            (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
        if version != "00" || parts.next().is_some() {
            return None;
        }
        let trace = hex::parse(trace, 32).filter(|&id| id != 0)?;
        let span = hex::parse(span, 16).filter(|&id| id != 0)?;
        let flags = hex::parse(flags, 2)?;
        Some(Self {
            trace: TraceId(trace),
            span: SpanId(span as u64),
            sampled: flags & 1 == 1,
            ..Self::default()
        })
    }
}

impl TraceId {
    /// Returns the 32 digits that it is shown as.
    pub fn digits(self) -> [u8; 32] {
        *Buffer::<16>::new().const_format(&self.0.to_be_bytes()).as_byte_array()
    }
}

impl fmt::Display for TraceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Buffer::<16>::new().format(&self.0.to_be_bytes()))
    }
}

impl FromStr for TraceId {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u128::from_str_radix(text, 16).map(Self)
    }
}

impl fmt::Display for SpanId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Buffer::<8>::new().format(&self.0.to_be_bytes()))
    }
}

impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{}-{}-{:02x}", self.trace, self.span, u8::from(self.sampled))
    }
}

/// Describes a message, an event, or a step that stands in for one, in a trace record.
pub trait Traceable {
    /// Returns the kind that `nomad trace` shows: the name of a variant.
    fn kind(&self) -> &'static str;

    /// Returns the object that it concerns.
    fn object(&self) -> Option<&super::object::ObjectId> {
        None
    }

    /// Returns the text for a capture: sizes and conditions, never the bytes of a value.
    fn detail(&self) -> String {
        self.kind().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idempotency_key_depends_on_id_and_content() {
        let (request_id, other) = (TraceId(1), TraceId(2));
        let first = IdempotencyKey::new(request_id, &[b"put", b"a"]);
        assert_eq!(first, IdempotencyKey::new(request_id, &[b"put", b"a"]));
        for content in [&[&b"put"[..], b"b"][..], &[b"puta"], &[b"put", b"a", b""]] {
            let another = IdempotencyKey::new(request_id, content);
            assert!(another != first && another.id_hash() == first.id_hash(), "{content:?}");
        }
        assert_ne!(IdempotencyKey::new(other, &[b"put", b"a"]).id_hash(), first.id_hash());
        assert_eq!(first.part(1), IdempotencyKey::new(request_id, &[b"put", b"a"]).part(1));
        assert!(first.part(0) != first && first.part(0).id_hash() != first.part(1).id_hash());
    }

    #[test]
    fn traceparent_round_trips_and_rejects_malformed() {
        let header = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let context = TraceContext::parse(header).unwrap();
        assert_eq!(context.to_string(), header);
        assert!(context.sampled);
        for broken in [
            "",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7",
            "01-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "00-00000000000000000000000000000000-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-0000000000000000-01",
            "00-4BF92F3577B34DA6A3CE929D0E0E4736-00f067aa0ba902b7-01",
            "00-+bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
        ] {
            assert_eq!(TraceContext::parse(broken), None, "{broken}");
        }
    }
}
