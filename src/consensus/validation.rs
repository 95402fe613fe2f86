//! Validates peer messages against local state, because openraft trusts its input.
//!
//! A sender must have the group token and be a known participant. Unknown senders are accepted only
//! while there is no live leader, since a member with a stale or missing table must be able to
//! follow a new one. A term may grow only as far as elections could explain, and nothing may
//! contradict locally committed entries.

use super::{
    raft_consensus::{RaftContext, RaftReading},
    rpc::{AppendEntriesRequest, Rpc, SnapshotChunk},
    types::{Participant, RaftLogId, RaftVote},
};
use nomad_core::group::table::GroupTable;

/// Maximum lead of a message's term over the local term; enough for years of elections. A faulty
/// member cannot exhaust the term space either, since each jump costs a message and an fsync.
pub const TERM_JUMP_MAX: u64 = 1 << 20;

impl RaftContext {
    /// Returns whether to accept a sender that has the group token.
    pub fn accepts_sender(&self, reading: &RaftReading, from: Participant) -> bool {
        let number = from.raft_id();
        let is_member = |table: &GroupTable| {
            table.entries.get(&from.node).is_some_and(|entry| entry.incarnation == from.incarnation)
        };
        // Its log may have other committed entries (rule 32).
        let is_lost =
            |table: &GroupTable| table.recovery().lost.get(&from.node) == Some(&from.incarnation);
        if self.applied.borrow().table.as_deref().is_some_and(is_lost) {
            return false;
        }
        let is_followed = reading.vote.committed && reading.vote.leader_id.node_id == number;
        is_followed
            || reading.membership.get_node(&number).is_some()
            || self.applied.borrow().table.as_deref().is_some_and(is_member)
            || !self.has_live_leader(reading)
    }

    /// Validates a message against the local log, and clamps its commit index to what the message
    /// itself proves.
    ///
    /// # Errors
    /// The message is one that no correct member sends.
    pub fn check(&self, reading: &RaftReading, rpc: &mut Rpc) -> Result<(), String> {
        let vote = match rpc {
            Rpc::Append(append) => Some(append.vote),
            Rpc::Vote(request) => Some(request.vote),
            Rpc::Snapshot(chunk) => Some(chunk.vote),
            Rpc::TransferLeader { .. } | Rpc::PreVote { .. } => None,
        };
        let Some(vote) = vote else { return Ok(()) };
        check_term(&reading.vote, &vote)?;
        if vote < reading.vote {
            // Openraft responds with its higher vote, but would note the commit id.
            if let Rpc::Append(append) = rpc {
                append.leader_commit = None;
            }
            return Ok(());
        }
        let log = CommittedLog { committed: reading.committed, context: self };
        match rpc {
            Rpc::Append(append) => log.check_append(append),
            Rpc::Snapshot(chunk) => log.check_chunk(chunk),
            _ => Ok(()),
        }
    }

    /// Validates the table of a complete snapshot against the local one. The snapshot must extend
    /// past the local commit index.
    pub fn check_table(&self, table: Option<&GroupTable>) -> Result<(), String> {
        let applied = self.applied.borrow();
        let (Some(ours), Some(theirs)) = (&applied.table, table) else { return Ok(()) };
        let differs = theirs.chain.iter().find(|theirs| {
            ours.chain.iter().any(|ours| ours.epoch == theirs.epoch && ours != *theirs)
        });
        match differs {
            Some(other) => Err(format!(
                "the snapshot's configuration {} differs from this group's",
                other.epoch
            )),
            None if theirs.epoch() < ours.epoch() => Err(format!(
                "the snapshot ends at epoch {}, but {} is committed",
                theirs.epoch(),
                ours.epoch()
            )),
            None => Ok(()),
        }
    }
}

/// Checks that elections could have led from our term to theirs. A node in term 0 accepts any term.
pub fn check_term(ours: &RaftVote, theirs: &RaftVote) -> Result<(), String> {
    let (ours, theirs) = (ours.leader_id.term, theirs.leader_id.term);
    if ours > 0 && theirs.saturating_sub(ours) > TERM_JUMP_MAX {
        return Err(format!("the term {theirs} is too far ahead of {ours}"));
    }
    Ok(())
}

/// The committed prefix of the local log.
struct CommittedLog<'a> {
    committed: Option<RaftLogId>,
    context: &'a RaftContext,
}

impl CommittedLog<'_> {
    /// Returns the log id at `index`, if it is known locally.
    fn at(&self, index: u64) -> Option<RaftLogId> {
        self.context.store.read(|persisted| {
            let entry = persisted.log.get(&index).map(|(entry, _)| entry.log_id);
            entry.or(persisted.purged.filter(|purged| purged.index == index))
        })
    }

    /// Checks that `id` can belong to a log that contains the locally committed entries.
    fn check_id(&self, id: &RaftLogId) -> Result<(), String> {
        let Some(committed) = self.committed else { return Ok(()) };
        let fits = if id.index <= committed.index {
            *id <= committed && self.at(id.index).is_none_or(|ours| ours == *id)
        } else {
            id.leader_id >= committed.leader_id
        };
        if fits {
            Ok(())
        } else {
            Err(format!("the entry {id} contradicts {committed}, which is committed"))
        }
    }

    fn check_append(&self, append: &mut AppendEntriesRequest) -> Result<(), String> {
        let ids = append.entries.iter().map(|entry| &entry.log_id);
        ids.chain(&append.prev_log_id).try_for_each(|id| self.check_id(id))?;
        let Some(commit) = append.leader_commit else { return Ok(()) };
        self.check_id(&commit)?;
        let connects = |prev: &RaftLogId| {
            let is_committed = self.committed.is_some_and(|ours| prev.index <= ours.index);
            is_committed || self.at(prev.index) == Some(*prev)
        };
        if !append.prev_log_id.as_ref().is_none_or(connects) {
            // Openraft reports the conflict, but would apply the commit id to later entries.
            append.leader_commit = None;
            return Ok(());
        }
        // Commit only what this message proves to be in both logs; later messages advance it.
        let last = append.entries.last().map(|entry| entry.log_id).or(append.prev_log_id);
        let is_after_last = last.is_none_or(|last| commit.index >= last.index);
        if is_after_last {
            append.leader_commit = last;
            return Ok(());
        }
        let sent = append.entries.iter().find(|entry| entry.log_id.index == commit.index);
        let there = sent.map(|entry| entry.log_id).or_else(|| self.at(commit.index));
        if there.is_none_or(|there| there == commit) {
            return Ok(());
        }
        Err(format!("the leader's commit id {commit} is not in this log"))
    }

    fn check_chunk(&self, chunk: &SnapshotChunk) -> Result<(), String> {
        chunk.meta.last_log_id.as_ref().map_or(Ok(()), |last| self.check_id(last))
    }
}
