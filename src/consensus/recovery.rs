//! Continues a log whose majority is lost for good (rule 32). Openraft has no such operation, so the entries are
//! written to the store while it is stopped.

use openraft::EntryPayload;

use super::{
    store::{KEY_COMMITTED, KEY_VOTE, StoreHandle},
    types::{Participant, RaftEntry, RaftRecord, RaftVote, log_id, sole_voter},
};
use nomad_core::{membership::RecoveryEntries, model::node_id::NodeId};

/// Appends and commits the entries, in one batch.
pub async fn write(
    handle: StoreHandle,
    node: NodeId,
    entries: RecoveryEntries,
) -> Result<(), String> {
    let RecoveryEntries { term, learners, command } = entries;
    let written = handle.write(|persisted, changes| {
        let incarnation = persisted.binding.as_ref().ok_or("this node has no log")?.incarnation;
        let last = persisted.last_log_id().ok_or("this node's log is empty")?;
        let me = Participant { node, incarnation };
        let id = me.raft_id();
        let vote = RaftVote::new(term, id);
        if persisted.vote.is_some_and(|cast| cast.leader_id.term >= term) {
            return Err("the group has held an election meanwhile".to_owned());
        }
        let learners =
            learners.into_iter().map(|(node, incarnation)| Participant { node, incarnation });
        let payloads = [
            EntryPayload::Membership(sole_voter(me, learners)),
            EntryPayload::Normal(RaftRecord::Command(command)),
        ];
        for (index, payload) in (last.index + 1..).zip(payloads) {
            let entry = RaftEntry { log_id: log_id(term, id, index), payload };
            let len = changes.entry(&entry)?;
            persisted.log.insert(index, (entry, len));
        }
        (persisted.vote, persisted.committed) = (Some(vote), persisted.last_log_id());
        changes.put(KEY_VOTE, &vote)?;
        changes.put(KEY_COMMITTED, &persisted.committed)
    });
    written.await
}
