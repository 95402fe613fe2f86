//! Holds back the Raft log of a node that may have lost state (rule 18).
//!
//! Until enough other voters acknowledge the node's boot, openraft is not started, so the node does
//! not vote, append or lead. The persisted group is still published, without a leader, so that
//! links to the members are opened.

use std::{collections::BTreeSet, sync::Arc};

use openraft::EntryPayload;
use tokio::sync::watch;

use super::{
    state_machine::TableStateMachine,
    store::{PersistedLog, StoreHandle},
    types::RaftMembership,
};
use nomad_core::{boot::acks_needed, group::log_state::LogState, model::node_id::NodeId};

/// Nodes that have acknowledged this node's boot; `None` if no acknowledgement is required.
pub type BootAcks = watch::Receiver<Option<Arc<BTreeSet<NodeId>>>>;

/// Returns whether the node has enough acknowledgements to take part in its persisted log.
pub fn is_eligible(persisted: &PersistedLog, node: NodeId, acknowledgers: &BootAcks) -> bool {
    let acknowledgers = acknowledgers.borrow();
    let (Some(acknowledgers), Some(membership)) =
        (acknowledgers.as_ref(), effective_membership(persisted))
    else {
        return true;
    };
    membership.get_joint_config().iter().all(|voters| {
        let others: Vec<_> = nodes(&membership, voters).filter(|other| *other != node).collect();
        let count = others.iter().filter(|other| acknowledgers.contains(other)).count();
        count >= acks_needed(voters.len(), others.len())
    })
}

/// Returns the latest Raft membership in the log or snapshot, committed or not.
fn effective_membership(persisted: &PersistedLog) -> Option<RaftMembership> {
    let of_entry = persisted.log.values().rev().find_map(|(entry, _)| match &entry.payload {
        EntryPayload::Membership(membership) => Some(membership.clone()),
        _ => None,
    });
    let of_snapshot = || persisted.snapshot.as_ref()?.meta.membership.clone().try_into().ok();
    of_entry.or_else(of_snapshot)
}

fn nodes<'a>(
    membership: &'a RaftMembership,
    numbers: impl IntoIterator<Item = &'a u64> + 'a,
) -> impl Iterator<Item = NodeId> + 'a {
    let participants = numbers.into_iter().filter_map(|number| membership.get_node(number));
    participants.map(|participant| participant.node)
}

/// Builds the state to publish for a held-back log. Fails if the snapshot is corrupt.
pub fn held_back_state(handle: StoreHandle) -> Result<LogState, String> {
    let term = handle.read(|persisted| persisted.vote.map_or(0, |vote| vote.leader_id.term));
    let state = TableStateMachine::new(handle, watch::Sender::default())?.replay_committed();
    let membership = state.membership.membership();
    let voters = membership.get_joint_config();
    Ok(LogState {
        table: state.table.clone(),
        applied: state.applied.map_or(0, |applied| applied.index),
        term,
        voters: nodes(membership, voters.iter().flatten()).collect(),
        stable_voters: nodes(membership, voters.first().into_iter().flatten()).collect(),
        ..LogState::default()
    })
}
