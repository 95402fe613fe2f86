//! Holds a log back whose node may have forgotten something: until enough of the other voters have taken note of the node's
//! start (rule 18), it does not vote, append or lead, and openraft does not even see it. Its group is shown as it was kept,
//! without a leader, so that there are links to the members.

use std::{collections::BTreeSet, sync::Arc};

use openraft::EntryPayload;
use tokio::sync::watch;

use super::{
    state_machine::TableStateMachine,
    store::{PersistedLog, StoreHandle},
    types::RaftMembership,
};
use nomad_core::{boot::acks_needed, group::log_state::LogState, model::node_id::NodeId};

/// Who has taken note of this node's start; `None` = nobody has to.
pub type BootAcks = watch::Receiver<Option<Arc<BTreeSet<NodeId>>>>;

/// Tells whether a node may take part in the log that it has kept.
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

/// Returns who votes by the last entry about it, committed or not.
fn effective_membership(persisted: &PersistedLog) -> Option<RaftMembership> {
    let of_entry = persisted.log.values().rev().find_map(|(entry, _)| match &entry.payload {
        EntryPayload::Membership(membership) => Some(membership.clone()),
        _ => None,
    });
    let of_snapshot =
        || Some(persisted.snapshot.as_ref()?.meta.last_membership.membership().clone());
    of_entry.or_else(of_snapshot)
}

fn nodes<'a>(
    membership: &'a RaftMembership,
    numbers: impl IntoIterator<Item = &'a u64> + 'a,
) -> impl Iterator<Item = NodeId> + 'a {
    let participants = numbers.into_iter().filter_map(|number| membership.get_node(number));
    participants.map(|participant| participant.node)
}

/// Returns the state of a log that is held back.
///
/// # Errors
/// When it does not read back.
pub fn held_back_state(handle: StoreHandle) -> Result<LogState, String> {
    let term = handle.read(|persisted| persisted.vote.map_or(0, |vote| vote.leader_id.term));
    let held_back_state =
        TableStateMachine::new(handle, watch::Sender::default())?.replay_committed();
    let membership = held_back_state.membership.membership();
    let voters = membership.get_joint_config();
    Ok(LogState {
        table: held_back_state.table.clone(),
        applied: held_back_state.applied.map_or(0, |applied| applied.index),
        term,
        voters: nodes(membership, voters.iter().flatten()).collect(),
        stable_voters: nodes(membership, voters.first().into_iter().flatten()).collect(),
        ..LogState::default()
    })
}
