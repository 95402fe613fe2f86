//! Chunks: holder messages that are too long for one packet travel in parts (home rule 15).
//!
//! The requester drives both directions, one chunk per round trip. The holder buffers the message
//! in memory and acts on it only when it is whole, so a large copy replaces the previous one
//! atomically and an interrupted transfer leaves nothing on disk.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::holder_message::{HolderResponse, StatementError};
use crate::model::{node_id::NodeId, time::MonotonicUs};

/// Size of every chunk but the last. Shorter messages are sent whole.
pub const CHUNK_BYTES: usize = 256 << 10;
/// Maximum size of a message: the highest `node.storage.maxObjectBytes`, plus an envelope.
const MESSAGE_BYTES_MAX: u64 = 66 << 20;
/// Maximum total size of the messages that a node buffers.
const BUFFERED_BYTES_MAX: u64 = 2 * MESSAGE_BYTES_MAX;
/// Time after which an idle transfer is dropped.
const IDLE_US: u64 = 10_000_000;

/// A part of an encoded message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chunk {
    /// Chosen by the sender of the message.
    pub transfer: u64,
    pub offset: u64,
    /// Size of the whole message.
    pub total_bytes: u64,
    #[serde(with = "crate::model::object::plain_bytes")]
    pub bytes: Bytes,
}

impl Chunk {
    /// Returns the chunk of `message` that starts at `offset`; `None` at or after its end.
    pub fn of(transfer: u64, message: &Bytes, offset: u64) -> Option<Self> {
        let start = usize::try_from(offset).ok().filter(|start| *start < message.len())?;
        let bytes = message.slice(start..message.len().min(start + CHUNK_BYTES));
        Some(Self { transfer, offset, total_bytes: message.len() as u64, bytes })
    }

    /// Returns the offset of the next chunk.
    pub fn end(&self) -> u64 {
        self.offset.saturating_add(self.bytes.len() as u64)
    }
}

/// A message that is being reassembled.
#[derive(Debug)]
pub struct Assembly {
    total_bytes: u64,
    bytes: Vec<u8>,
}

impl Assembly {
    /// Expects a message of this size.
    pub fn new(total_bytes: u64) -> Result<Self, StatementError> {
        match total_bytes {
            size if size <= CHUNK_BYTES as u64 => Err(StatementError::Malformed),
            size if size > MESSAGE_BYTES_MAX => Err(StatementError::Oversized),
            _ => Ok(Self { total_bytes, bytes: Vec::new() }),
        }
    }

    /// Appends the next chunk. Returns the message once it is whole.
    pub fn push(&mut self, chunk: &Chunk) -> Result<Option<Vec<u8>>, StatementError> {
        let received = self.bytes.len() as u64;
        let end = self.total_bytes.min(received + CHUNK_BYTES as u64);
        if (chunk.offset, chunk.end(), chunk.total_bytes) != (received, end, self.total_bytes) {
            return Err(StatementError::Malformed);
        }
        self.bytes.extend_from_slice(&chunk.bytes);
        Ok((end == self.total_bytes).then(|| std::mem::take(&mut self.bytes)))
    }
}

/// A holder's transfers in progress, each with the time of its last chunk. Errors are the response
/// to send.
#[derive(Debug, Default)]
pub struct ChunkBuffers {
    requests: BTreeMap<(NodeId, u64), (MonotonicUs, Assembly)>,
    responses: BTreeMap<(NodeId, u64), (MonotonicUs, Bytes)>,
    last_transfer: u64,
}

impl ChunkBuffers {
    /// Adds a chunk of a node's request. Returns the request once it is whole.
    pub fn receive(
        &mut self,
        now: MonotonicUs,
        from: NodeId,
        chunk: &Chunk,
    ) -> Result<Option<Vec<u8>>, HolderResponse> {
        let key = (from, chunk.transfer);
        let mut assembly = match self.requests.remove(&key) {
            _ if chunk.offset == 0 => {
                let assembly = Assembly::new(chunk.total_bytes).map_err(HolderResponse::refused)?;
                self.ensure_capacity(chunk.total_bytes)?;
                assembly
            }
            Some((_, assembly)) => assembly,
            None => return Err(expired()),
        };
        let whole = assembly.push(chunk).map_err(HolderResponse::refused)?;
        if whole.is_none() {
            self.requests.insert(key, (now, assembly));
        }
        Ok(whole)
    }

    /// Buffers a long response to a node, and returns its first chunk.
    pub fn send(&mut self, now: MonotonicUs, to: NodeId, message: Bytes) -> HolderResponse {
        if let Err(refusal) = self.ensure_capacity(message.len() as u64) {
            return refusal;
        }
        self.last_transfer += 1;
        self.responses.insert((to, self.last_transfer), (now, message));
        self.next_chunk(now, to, self.last_transfer, 0)
    }

    /// Returns a chunk of a buffered response, and drops the response after its last one.
    pub fn next_chunk(
        &mut self,
        now: MonotonicUs,
        to: NodeId,
        transfer: u64,
        offset: u64,
    ) -> HolderResponse {
        let Some((_, message)) = self.responses.remove(&(to, transfer)) else { return expired() };
        let Some(chunk) = Chunk::of(transfer, &message, offset) else {
            return HolderResponse::refused(StatementError::Malformed);
        };
        if chunk.end() < chunk.total_bytes {
            self.responses.insert((to, transfer), (now, message));
        }
        HolderResponse::Chunk(chunk)
    }

    /// Drops the transfers that their requesters have abandoned.
    pub fn expire(&mut self, now: MonotonicUs) {
        self.requests.retain(|_, (at, _)| now.since(*at) < IDLE_US);
        self.responses.retain(|_, (at, _)| now.since(*at) < IDLE_US);
    }

    fn ensure_capacity(&self, more_bytes: u64) -> Result<(), HolderResponse> {
        let requests = self.requests.values().map(|(_, assembly)| assembly.total_bytes);
        let responses = self.responses.values().map(|(_, message)| message.len() as u64);
        let buffered: u64 = requests.chain(responses).sum();
        if buffered + more_bytes <= BUFFERED_BYTES_MAX {
            return Ok(());
        }
        let reason = format!("this node is transferring {buffered} bytes; try again in a moment");
        Err(HolderResponse::unavailable(reason))
    }
}

fn expired() -> HolderResponse {
    HolderResponse::unavailable("the transfer was idle for too long; start it again")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::node;

    const NOW: MonotonicUs = MonotonicUs(1);

    fn message(len: usize) -> Bytes {
        (0..len).map(|at| (at % 251) as u8).collect()
    }

    fn chunks(message: &Bytes) -> Vec<Chunk> {
        let next = |chunk: &Chunk| Chunk::of(7, message, chunk.end());
        std::iter::successors(Chunk::of(7, message, 0), next).collect()
    }

    #[test]
    fn long_message_round_trips_in_both_directions() {
        for len in [CHUNK_BYTES + 1, 2 * CHUNK_BYTES, 3 * CHUNK_BYTES - 1] {
            let (message, mut buffers) = (message(len), ChunkBuffers::default());
            let received = chunks(&message).into_iter();
            let received =
                received.filter_map(|chunk| buffers.receive(NOW, node(1), &chunk).unwrap());
            assert!(received.eq([message.to_vec()]), "{len}");

            let mut assembly = Assembly::new(len as u64).unwrap();
            let mut response = buffers.send(NOW, node(1), message.clone());
            let whole = loop {
                let HolderResponse::Chunk(chunk) = response else { panic!("{response:?}") };
                if let Some(whole) = assembly.push(&chunk).unwrap() {
                    break whole;
                }
                assert_eq!(buffers.next_chunk(NOW, node(2), chunk.transfer, 0), expired());
                response = buffers.next_chunk(NOW, node(1), chunk.transfer, chunk.end());
            };
            assert!(
                whole == message && buffers.requests.is_empty() && buffers.responses.is_empty()
            );
        }
    }

    #[test]
    fn skipped_short_or_oversized_chunk_is_rejected() {
        let (chunks, mut buffers) = (chunks(&message(3 * CHUNK_BYTES)), ChunkBuffers::default());
        let mut receive = |chunk: &Chunk| buffers.receive(NOW, node(1), chunk);
        let malformed = Err(HolderResponse::refused(StatementError::Malformed));
        assert_eq!((receive(&chunks[0]), &receive(&chunks[2])), (Ok(None), &malformed));
        assert_eq!(receive(&Chunk { bytes: message(9), ..chunks[0].clone() }), malformed);
        let oversized = Chunk { total_bytes: MESSAGE_BYTES_MAX + 1, ..chunks[0].clone() };
        assert_eq!(receive(&oversized), Err(HolderResponse::refused(StatementError::Oversized)));
    }

    #[test]
    fn buffers_are_bounded_and_idle_transfers_expire() {
        let (chunks, mut buffers) = (chunks(&message(3 * CHUNK_BYTES)), ChunkBuffers::default());
        let largest = Chunk { total_bytes: MESSAGE_BYTES_MAX, ..chunks[0].clone() };
        let accepted = [1, 2, 3].map(|n| buffers.receive(NOW, node(n), &largest).is_ok());
        assert_eq!(accepted, [true, true, false]);
        buffers.expire(NOW.plus_us(IDLE_US));
        assert_eq!(buffers.receive(NOW, node(1), &chunks[1]), Err(expired()));
        assert_eq!(buffers.receive(NOW, node(3), &largest), Ok(None));
    }
}
