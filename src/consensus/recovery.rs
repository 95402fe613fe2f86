//! Continues a log whose majority is lost for good (rule 32). Openraft has no such operation, so the entries are
//! written to the store while it is stopped.

use std::collections::{BTreeMap, BTreeSet};

use openraft::{CommittedLeaderId, EntryPayload};

use super::{
    store::{KEY_COMMITTED, KEY_VOTE, StoreHandle},
    types::{Participant, RaftEntry, RaftLogId, RaftMembership, RaftRecord, RaftVote},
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
        let id = Participant { node, incarnation }.raft_id();
        let vote = RaftVote::new(term, id);
        if persisted.vote.is_some_and(|cast| cast.leader_id.term >= term) {
            return Err("the group has held an election meanwhile".to_owned());
        }
        let nodes = learners.into_iter().chain([(node, incarnation)]);
        let nodes = nodes.map(|(node, incarnation)| Participant { node, incarnation });
        let nodes = BTreeMap::from_iter(nodes.map(|it| (it.raft_id(), it)));
        let payloads = [
            EntryPayload::Membership(RaftMembership::new(vec![BTreeSet::from([id])], nodes)),
            EntryPayload::Normal(RaftRecord::Command(command)),
        ];
        for (index, payload) in (last.index + 1..).zip(payloads) {
            let entry = RaftEntry {
                log_id: RaftLogId::new(CommittedLeaderId::new(term, id), index),
                payload,
            };
            let len = changes.entry(&entry)?;
            persisted.log.insert(index, (entry, len));
        }
        (persisted.vote, persisted.committed) = (Some(vote), persisted.last_log_id());
        changes.put(KEY_VOTE, &vote)?;
        changes.put(KEY_COMMITTED, &persisted.committed)
    });
    written.await
}
