//! What of other nodes' messages gets through to openraft, which believes whatever it is told.
//!
//! Who speaks has the group's word, and is one of its participants as far as this node knows. One that it does not know yet is heard
//! only while no leader is: a member whose table is old, or that has none yet, has to hear a new leader. A term grows by no more
//! than elections can make of it, and nothing contradicts what is committed here.

use openraft::raft::AppendEntriesRequest;

use super::{
    raft_consensus::{RaftContext, RaftReading},
    rpc::{Rpc, SnapshotChunk},
    types::{Participant, RaftLogId, RaftVote, Types},
};
use nomad_core::group::table::GroupTable;

/// How far the term of a message may be ahead of this node's. Each election adds one, so that years of them are in it. From the
/// greatest possible term no member gets to the end of all terms by itself: each step is a message, and an fsync.
pub const TERM_JUMP_MAX: u64 = 1 << 20;

impl RaftContext {
    /// Tells whether a node with the group's word may take part in the log now.
    pub fn accepts_sender(&self, reading: &RaftReading, from: Participant) -> bool {
        let number = from.raft_id();
        let is_member = |table: &GroupTable| {
            table
                .entries
                .get(&from.node)
                .is_some_and(|is_member| is_member.incarnation == from.incarnation)
        };
        let is_followed = reading.vote.committed && reading.vote.leader_id.node_id == number;
        is_followed
            || reading.membership.get_node(&number).is_some()
            || self.applied.borrow().table.as_deref().is_some_and(is_member)
            || !self.has_live_leader(reading)
    }

    /// Checks a message against this node's log, and leaves of it what follows from the message itself.
    ///
    /// # Errors
    /// Says what no member sends in good faith.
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
            // Openraft tells it of the later vote, and does nothing else.
            return Ok(());
        }
        let log = CommittedLog { committed: reading.committed, context: self };
        match rpc {
            Rpc::Append(append) => log.check_append(append),
            Rpc::Snapshot(chunk) => log.check_chunk(chunk),
            _ => Ok(()),
        }
    }

    /// Checks the table of a whole snapshot against the one that this node has. It covers more than is committed here.
    ///
    /// # Errors
    /// Says what contradicts it.
    pub fn check_table(&self, table: Option<&GroupTable>) -> Result<(), String> {
        let applied = self.applied.borrow();
        let (Some(ours), Some(theirs)) = (&applied.table, table) else { return Ok(()) };
        let differs = theirs.chain.iter().find(|theirs| {
            ours.chain.iter().any(|ours| ours.epoch == theirs.epoch && ours != *theirs)
        });
        match differs {
            Some(other) => Err(format!("its configuration {} is not this group's", other.epoch)),
            None if theirs.epoch() < ours.epoch() => Err(format!(
                "it ends with epoch {}, and {} is committed",
                theirs.epoch(),
                ours.epoch()
            )),
            None => Ok(()),
        }
    }
}

/// Looks whether elections can have led from one vote to another. A node without a vote believes the first one.
pub fn check_term(ours: &RaftVote, theirs: &RaftVote) -> Result<(), String> {
    let (ours, theirs) = (ours.leader_id.term, theirs.leader_id.term);
    if ours > 0 && theirs.saturating_sub(ours) > TERM_JUMP_MAX {
        return Err(format!("the term {theirs} is too far ahead of {ours}"));
    }
    Ok(())
}

/// This node's log, as far as it is committed.
struct CommittedLog<'a> {
    committed: Option<RaftLogId>,
    context: &'a RaftContext,
}

impl CommittedLog<'_> {
    /// Returns the id of an entry that is kept here.
    fn at(&self, index: u64) -> Option<RaftLogId> {
        self.context.store.read(|persisted| {
            let entry = persisted.log.get(&index).map(|(entry, _)| entry.log_id);
            entry.or(persisted.purged.filter(|purged| purged.index == index))
        })
    }

    /// Looks whether an entry can be one of a log that has in it what is committed here.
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

    fn check_append(&self, append: &mut AppendEntriesRequest<Types>) -> Result<(), String> {
        let ids = append.entries.iter().map(|entry| &entry.log_id);
        ids.chain(&append.prev_log_id).try_for_each(|id| self.check_id(id))?;
        let Some(commit) = append.leader_commit else { return Ok(()) };
        self.check_id(&commit)?;
        let connects = |prev: &RaftLogId| {
            let is_committed = self.committed.is_some_and(|ours| prev.index <= ours.index);
            is_committed || self.at(prev.index) == Some(*prev)
        };
        if !append.prev_log_id.as_ref().is_none_or(connects) {
            // Openraft says so, and commits nothing.
            return Ok(());
        }
        // What the message itself shows to be in both logs; the next one shows more.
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
        Err(format!("{commit} is said to be committed, and is no entry of this log"))
    }

    fn check_chunk(&self, chunk: &SnapshotChunk) -> Result<(), String> {
        chunk.meta.last_log_id.as_ref().map_or(Ok(()), |last| self.check_id(last))
    }
}
