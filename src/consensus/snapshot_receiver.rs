//! Reassembles one snapshot at a time from its chunks. Memory grows only with the chunks received,
//! up to a limit.

use super::{
    records::MetaRecord,
    rpc::{ChunkResponse, SnapshotChunk},
    state_machine,
    types::Participant,
};

#[derive(Debug, Default)]
pub struct SnapshotReceiver {
    partial: Option<PartialSnapshot>,
}

#[derive(Debug)]
struct PartialSnapshot {
    from: Participant,
    meta: MetaRecord,
    total: u64,
    bytes: Vec<u8>,
}

#[derive(Debug, PartialEq)]
pub enum ChunkOutcome {
    /// The snapshot is incomplete; send this response.
    Respond(ChunkResponse),
    /// The complete, validated snapshot.
    Complete(Vec<u8>),
}

impl SnapshotReceiver {
    /// Appends an already validated chunk. Fails if the complete snapshot is not a table of
    /// `group`.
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
                Err(format!("the snapshot is of group {:?}, expected {group:?}", table.name))
            }
            _ => Ok(ChunkOutcome::Complete(partial.bytes)),
        }
    }
}
