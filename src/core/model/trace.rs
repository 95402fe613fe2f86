//! Trace context of a request, in the `traceparent` format of W3C Trace Context level 1.

use std::{fmt, str::FromStr};

use super::{hlc::Skew, time::UnixMs};
use const_hex::Buffer;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::model::hex;

/// Identifies one request across actors and nodes. Displayed as 32 hex digits; clients see it as
/// `Nomad-Request-Id`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct TraceId(pub u128);

/// Identifies one step of a request; 0 means none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct SpanId(pub u64);

/// The request that a message belongs to, and the span that sent it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TraceContext {
    pub trace: TraceId,
    /// The parent of new spans.
    pub span: SpanId,
    /// Whether the caller asked for the trace to be exported.
    pub sampled: bool,
    /// Set if the client supplied a request id.
    pub idempotency_key: Option<IdempotencyKey>,
    /// Whether the request came from a client, at any node, rather than from background work.
    pub is_client_request: bool,
}

/// Hash of a client's request id combined with a hash of the request's content. A retry has the
/// same key; a different request under the same id does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyDigest(u128);

/// The idempotency key of a request in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyKey {
    pub digest: KeyDigest,
    /// Set if the client says that an earlier attempt may have been executed.
    pub resend: Option<Resend>,
}

/// What shows that an idempotency record is older than a request's first attempt (rule 6).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resend {
    /// No correct clock showed an earlier time when that attempt was sent.
    pub not_before: UnixMs,
    /// The [`id_hash`](KeyDigest::id_hash) of a request that had succeeded by then.
    pub previous: Option<u64>,
}

impl Resend {
    /// How long a tombstone stays after a request that it records, by any correct clock (rule 6).
    pub const WINDOW_MS: u64 = 60_000;

    /// Returns whether a tombstone must stay for the resends of a request that was recorded at `at`.
    pub(crate) fn is_expected(at: UnixMs, now: UnixMs, skew: Skew) -> bool {
        now < skew.after(UnixMs(at.0.saturating_add(Self::WINDOW_MS)), 4)
    }

    /// Returns whether a tombstone with the record of the first attempt may have been purged, by a clock that is ahead.
    pub(crate) fn is_past_window(self, now: UnixMs, skew: Skew) -> bool {
        !Self::is_expected(self.not_before, skew.after(now, 2), skew)
    }

    /// Returns whether a key belongs to the previous request. That one, this one or both may be the
    /// first part of a batch.
    pub fn is_previous(self, key: KeyDigest) -> bool {
        let hash = key.id_hash();
        self.previous
            .is_some_and(|it| hash == it || hash == part_hash(it, 0) || it == part_hash(hash, 0))
    }
}

fn part_hash(id_hash: u64, index: usize) -> u64 {
    xxh3_64_with_seed(&(index as u64).to_be_bytes(), id_hash)
}

impl KeyDigest {
    /// Stands for no request.
    pub const NONE: Self = Self(0);

    /// Returns the digest of a report with this time and this hash of its position.
    pub(crate) fn of_report(at: UnixMs, hash: u64) -> Self {
        Self(u128::from(xxh3_64_with_seed(&at.0.to_be_bytes(), hash)) << 64)
    }

    /// Returns the half that all keys with the same request id share.
    pub fn id_hash(self) -> u64 {
        (self.0 >> 64) as u64
    }
}

impl IdempotencyKey {
    /// Derives the key from the request id and the parts of the request's content.
    pub fn new(request_id: TraceId, content: &[&[u8]]) -> Self {
        let content = content.iter().fold(0, |sum, part| xxh3_64_with_seed(part, sum));
        let id_hash = xxh3_64(&request_id.0.to_be_bytes());
        Self { digest: KeyDigest(u128::from(id_hash) << 64 | u128::from(content)), resend: None }
    }

    /// Derives the key for the part of the request at `index`.
    #[must_use]
    pub fn part(self, index: usize) -> Self {
        let of_part = |id_hash| part_hash(id_hash, index);
        let content = self.digest.0 as u64;
        Self {
            digest: KeyDigest(u128::from(of_part(self.id_hash())) << 64 | u128::from(content)),
            resend: self.resend.map(|it| Resend { previous: it.previous.map(of_part), ..it }),
        }
    }

    /// Returns the half that all keys with the same request id share.
    pub fn id_hash(self) -> u64 {
        self.digest.id_hash()
    }
}

impl TraceContext {
    /// Returns the context for the children of `span`.
    #[must_use]
    pub fn child(self, span: SpanId) -> Self {
        Self { span, ..self }
    }

    /// Parses a client's request id: 32 lower-case hex digits, not all 0.
    pub fn parse_request_id(text: &str) -> Option<Self> {
        let id = hex::parse(text, 32).filter(|&id| id != 0)?;
        let trace = TraceId(id);
        Some(Self {
            trace,
            idempotency_key: Some(IdempotencyKey::new(trace, &[])),
            ..Self::default()
        })
    }

    /// Parses a `traceparent` header; `None` unless it is a valid header of version 00.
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
    /// Returns the id as 32 hex digits.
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
