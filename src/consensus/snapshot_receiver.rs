//! Puts a snapshot together from its pieces. One at a time. Memory grows only with the pieces that have come, up to a limit.

use super::{
    rpc::{ChunkResponse, SnapshotChunk},
    state_machine,
    types::{Participant, SnapshotMeta},
};

/// A snapshot under way.
#[derive(Debug, Default)]
pub struct SnapshotReceiver {
    partial: Option<PartialSnapshot>,
}

#[derive(Debug)]
struct PartialSnapshot {
    from: Participant,
    meta: SnapshotMeta,
    total: u64,
    bytes: Vec<u8>,
}

/// What a piece has led to.
#[derive(Debug, PartialEq)]
pub enum ChunkOutcome {
    /// An answer.
    Respond(ChunkResponse),
    /// The whole snapshot, looked over.
    Complete(Vec<u8>),
}

impl SnapshotReceiver {
    /// Takes a piece that was already checked by itself.
    ///
    /// # Errors
    /// When the whole is no snapshot of a table.
    pub fn receive(
        &mut self,
        from: Participant,
        group: &str,
        chunk: &SnapshotChunk,
    ) -> Result<ChunkOutcome, String> {
        if chunk.offset == 0 {
            let (meta, total) = (chunk.meta.clone(), chunk.total);
            self.partial = Some(PartialSnapshot { from, meta, total, bytes: Vec::new() });
        }
        let fits = |partial: &PartialSnapshot| {
            partial.from == from
                && partial.meta == chunk.meta
                && partial.total == chunk.total
                && partial.bytes.len() as u64 == chunk.offset
        };
        let Some(mut partial) = self.partial.take().filter(fits) else {
            return Ok(ChunkOutcome::Respond(ChunkResponse::Restart));
        };
        partial.bytes.extend_from_slice(&chunk.data);
        if (partial.bytes.len() as u64) < partial.total {
            self.partial = Some(partial);
            return Ok(ChunkOutcome::Respond(ChunkResponse::More));
        }
        match state_machine::decode_table(&partial.bytes)? {
            Some(table) if table.name != group => {
                Err(format!("a snapshot of {:?} for {group:?}", table.name))
            }
            _ => Ok(ChunkOutcome::Complete(partial.bytes)),
        }
    }
}
