//! Wire formats of register messages. Appending a message variant needs no new version: members that do not know it drop it.
//!
//! ```text
//! one message  08 shard message
//! a batch      09 group entry...
//! ```

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use nomad_core::{
    model::{
        GroupName,
        trace::{SpanId, TraceContext, TraceId},
        wire::ENCODING,
    },
    register::{PaxosMessage, RegisterMessage, SHARDS, shard_of},
};

/// The first byte of a batch.
pub const BATCH_ENCODING: u8 = 9;
/// Maximum number of messages in a batch, and its maximum size.
const BATCH_LEN_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 64 << 10;
/// Maximum size of a value in a batch. A larger one is encoded once for all replicas.
const VALUE_BYTES_MAX: usize = 4 << 10;
/// Typical size of a message without its value. Preallocated, because growing the buffer would cost
/// more than the encoding itself.
const OVERHEAD_BYTES: usize = 256;

/// Encodes a message of a shard. Fails only if its type has a serialization bug.
pub fn encode(shard: u8, message: &RegisterMessage) -> Result<Bytes, String> {
    let mut bytes = Vec::with_capacity(OVERHEAD_BYTES + message.body.value_bytes());
    bytes.extend_from_slice(&[ENCODING, shard]);
    postcard::to_extend(message, &mut bytes).map_err(|error| error.to_string())?;
    Ok(bytes.into())
}

/// Decodes an untrusted message, and checks that its objects belong to the shard that it names.
pub fn decode(bytes: &[u8]) -> Result<(u8, RegisterMessage), String> {
    let (shard, rest) = match bytes {
        [ENCODING, shard, rest @ ..] if *shard < SHARDS => (*shard, rest),
        [ENCODING, shard, ..] => return Err(format!("there is no shard {shard}")),
        [version, ..] => {
            return Err(format!("unsupported encoding {version}; this node reads {ENCODING}"));
        }
        [] => return Err("the message is empty".into()),
    };
    let message: RegisterMessage = postcard::from_bytes(rest).map_err(|error| error.to_string())?;
    check_shard(&message.body, shard).map(|()| (shard, message))
}

fn check_shard(body: &PaxosMessage, shard: u8) -> Result<(), String> {
    let foreign = body.objects().find(|id| shard_of(id) != shard);
    foreign.map_or(Ok(()), |id| Err(format!("{id} does not belong to shard {shard}")))
}

/// A message in a batch, with the trace that a frame has for a single one.
#[derive(Debug, Serialize, Deserialize)]
pub struct BatchEntry<B> {
    trace: [u8; 16],
    span: [u8; 8],
    is_sampled: bool,
    is_client_request: bool,
    epoch: u64,
    body: B,
}

impl BatchEntry<PaxosMessage> {
    pub fn into_message(self, group: GroupName) -> (TraceContext, RegisterMessage) {
        let trace = TraceContext {
            trace: TraceId(u128::from_be_bytes(self.trace)),
            span: SpanId(u64::from_be_bytes(self.span)),
            sampled: self.is_sampled,
            idempotency_key: None,
            is_client_request: self.is_client_request,
        };
        (trace, RegisterMessage { group, epoch: self.epoch, body: self.body })
    }
}

/// Encodes messages of one group.
#[derive(Debug, Default)]
pub struct Batch {
    bytes: Vec<u8>,
    len: usize,
    group: Option<GroupName>,
    /// Where the last entry starts.
    last_at: usize,
}

impl Batch {
    /// Appends a message. Returns `false` if it does not fit, or belongs to another group.
    pub fn push(&mut self, trace: TraceContext, message: &RegisterMessage) -> bool {
        let RegisterMessage { group, epoch, body } = message;
        let entry = BatchEntry {
            trace: trace.trace.0.to_be_bytes(),
            span: trace.span.0.to_be_bytes(),
            is_sampled: trace.sampled,
            is_client_request: trace.is_client_request,
            epoch: *epoch,
            body,
        };
        body.value_bytes() <= VALUE_BYTES_MAX
            && self.append(group, |bytes| postcard::to_extend(&entry, bytes).is_ok())
    }

    /// Like [`push`](Self::push), for the last message of another batch.
    pub fn repeat(&mut self, other: &Self) -> bool {
        let entry = other.bytes.get(other.last_at..).unwrap_or_default();
        other.group.as_ref().is_some_and(|group| {
            self.append(group, |bytes| {
                bytes.extend_from_slice(entry);
                true
            })
        })
    }

    fn append(&mut self, group: &GroupName, write: impl FnOnce(&mut Vec<u8>) -> bool) -> bool {
        if self.group.as_ref().is_some_and(|own| own != group) || self.len == BATCH_LEN_MAX {
            return false;
        }
        let before = self.bytes.len();
        let has_head =
            self.len > 0 || postcard::to_extend(&(BATCH_ENCODING, group), &mut self.bytes).is_ok();
        let entry_at = self.bytes.len();
        if !has_head || !write(&mut self.bytes) || self.bytes.len() > BATCH_BYTES_MAX {
            self.bytes.truncate(before);
            self.bytes.shrink_to(BATCH_BYTES_MAX);
            return false;
        }
        self.group.get_or_insert_with(|| group.clone());
        (self.len, self.last_at) = (self.len + 1, entry_at);
        true
    }

    /// Returns the frame's body, unless it is empty, and starts a new one.
    pub fn take(&mut self) -> Option<Bytes> {
        self.group.take()?;
        let body = Bytes::copy_from_slice(&self.bytes);
        self.bytes.clear();
        self.len = 0;
        Some(body)
    }
}

/// Decodes an untrusted batch without its first byte, and passes on each message up to the first error.
pub fn decode_batch(
    bytes: &[u8],
    mut receive: impl FnMut(TraceContext, RegisterMessage),
) -> Result<(), String> {
    let (group, mut rest) =
        postcard::take_from_bytes::<&str>(bytes).map_err(|it| it.to_string())?;
    let group = GroupName::from(group);
    for _ in 0..BATCH_LEN_MAX {
        let entry: BatchEntry<PaxosMessage>;
        (entry, rest) = postcard::take_from_bytes(rest).map_err(|error| error.to_string())?;
        check_shard(&entry.body, shard_of(entry.body.object()))?;
        let (trace, message) = entry.into_message(group.clone());
        receive(trace, message);
        if rest.is_empty() {
            return Ok(());
        }
    }
    Err(format!("the batch has more than {BATCH_LEN_MAX} messages"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use nomad_core::{
        model::object::ObjectId,
        register::{Ballot, PaxosMessage},
    };

    #[test]
    fn decode_round_trips_and_rejects_corrupt_message() {
        let id = ObjectId::parse("a").unwrap();
        let shard = shard_of(&id);
        let body = PaxosMessage::Prepare {
            id,
            ballot: Ballot { epoch: 3, counter: 9, node: 7 },
            held: Ballot::NONE,
        };
        let message = RegisterMessage { group: "group-x".into(), epoch: 3, body };
        let bytes = encode(shard, &message).unwrap();
        assert_eq!(decode(&bytes), Ok((shard, message)));
        for cut in 0..bytes.len() {
            assert!(decode(&bytes[..cut]).is_err(), "{cut}");
        }
        let mut other = bytes.to_vec();
        other[1] = (shard + 1) % SHARDS;
        assert!(decode(&other).unwrap_err().contains("does not belong"));
        other[1] = SHARDS;
        assert!(decode(&other).unwrap_err().contains("no shard"));
    }

    fn query(group: &str, id: &str, number: u64) -> (TraceContext, RegisterMessage) {
        let body = PaxosMessage::Query { id: ObjectId::parse(id).unwrap(), query: number };
        let trace =
            TraceContext { trace: TraceId(number.into()), sampled: true, ..Default::default() };
        (trace, RegisterMessage { group: group.into(), epoch: number, body })
    }

    fn decode_all(bytes: &[u8]) -> (Vec<(TraceContext, RegisterMessage)>, Result<(), String>) {
        let mut messages = Vec::new();
        let result = decode_batch(bytes, |trace, message| messages.push((trace, message)));
        (messages, result)
    }

    #[test]
    fn batch_round_trips_up_to_its_limits() {
        let mut batch = Batch::default();
        for (id, count) in [("a".to_owned(), BATCH_LEN_MAX), ("a".repeat(1_000), 63)] {
            let messages = (0..).map(|number| query("group", &id, number));
            let sent: Vec<_> = messages.take_while(|(trace, it)| batch.push(*trace, it)).collect();
            let bytes = batch.take().unwrap();
            assert_eq!((bytes[0], sent.len(), batch.take()), (BATCH_ENCODING, count, None));
            assert_eq!(decode_all(&bytes[1..]), (sent, Ok(())));
        }
    }

    #[test]
    fn batch_has_one_group_and_a_truncated_or_long_one_is_an_error() {
        let (mut batch, (trace, message)) = (Batch::default(), query("g", "a", 1));
        assert!(batch.push(trace, &message) && !batch.push(trace, &query("other", "a", 1).1));
        let bytes = batch.take().unwrap();
        for cut in 1..bytes.len() {
            assert!(matches!(decode_all(&bytes[1..cut]), (none, Err(_)) if none.is_empty()));
        }
        let long = [&bytes[1..], &bytes[3..].repeat(BATCH_LEN_MAX)].concat();
        assert!(decode_all(&long).1.unwrap_err().contains("more than"));
    }
}
