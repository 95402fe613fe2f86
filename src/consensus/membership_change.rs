//! Stepwise Raft membership change: add new nodes as learners, replace the voters, remove departed
//! nodes. The log stays available after each step.

use std::collections::{BTreeMap, BTreeSet};

use openraft::ChangeMembers;

use super::{
    raft_consensus::RaftContext,
    types::{Participant, RaftMembership},
};
use nomad_core::{group::table::GroupTable, model::node_id::NodeId};
use nomad_ports::consensus::ConsensusError;

/// Four steps (add, joint, uniform, remove), doubled to finish a change that an earlier call left
/// incomplete.
const STEPS_MAX: usize = 8;

type VoterChange = ChangeMembers<u64, Participant>;

impl RaftContext {
    /// Changes the Raft membership to these voters and learners. Empty `voters` leaves the voters
    /// unchanged.
    pub async fn change_membership(
        &self,
        voters: &BTreeSet<NodeId>,
        learners: &BTreeSet<NodeId>,
    ) -> Result<(), ConsensusError> {
        let _one_at_a_time = self.membership_lock.lock().await;
        for _ in 0..STEPS_MAX {
            let table = self.applied.borrow().table.clone();
            let reading = self.read_state().await.ok_or_else(|| self.stopped_error())?;
            if !reading.leads {
                return Err(ConsensusError::NotLeader { leader: self.leader() });
            }
            let target =
                TargetMembership::new(table.as_deref(), &reading.membership, voters, learners)?;
            let Some(change) = target.next_step(&reading.membership) else { return Ok(()) };
            self.write(|| self.raft.change_membership(change.clone(), true)).await?;
        }
        Err(ConsensusError::Unknown)
    }
}

/// The desired participants, by Raft id.
#[derive(Debug)]
struct TargetMembership {
    voters: BTreeMap<u64, Participant>,
    learners: BTreeMap<u64, Participant>,
}

impl TargetMembership {
    /// Resolves each node's incarnation from the group table. For a node not in the table, a
    /// current voter retains its incarnation and a learner is dropped.
    fn new(
        table: Option<&GroupTable>,
        membership: &RaftMembership,
        voters: &BTreeSet<NodeId>,
        learners: &BTreeSet<NodeId>,
    ) -> Result<Self, ConsensusError> {
        let from_table = |node: NodeId| {
            let incarnation = table?.entries.get(&node)?.incarnation;
            Some(Participant { node, incarnation })
        };
        let voting = |node: NodeId| {
            let voters = membership.voter_ids();
            voters.filter_map(|voter| membership.get_node(&voter).copied()).find(|p| p.node == node)
        };
        let numbered = |participant: Participant| (participant.raft_id(), participant);
        let target_voters = voters.iter().map(|&node| {
            let participants = from_table(node).or_else(|| voting(node));
            participants.map(numbered).ok_or(ConsensusError::NotAMember { node })
        });
        let target_learners = learners.iter().filter_map(|&node| from_table(node).map(numbered));
        Ok(Self {
            voters: target_voters.collect::<Result<_, _>>()?,
            learners: target_learners.collect(),
        })
    }

    /// Returns the next change toward the target, or `None` once it is reached.
    fn next_step(&self, membership: &RaftMembership) -> Option<VoterChange> {
        let Self { voters, learners } = self;
        let missing: BTreeMap<_, _> = voters
            .iter()
            .chain(learners)
            .filter(|(number, _)| membership.get_node(number).is_none())
            .map(|(number, participant)| (*number, *participant))
            .collect();
        if !missing.is_empty() {
            return Some(VoterChange::AddNodes(missing));
        }
        let voters: BTreeSet<_> = voters.keys().copied().collect();
        if !voters.is_empty() && *membership.get_joint_config() != [voters.clone()] {
            // Openraft would add a third set to a joint configuration, which every receiver refuses.
            let next = match membership.get_joint_config().as_slice() {
                [old, new] if *old != voters => new.clone(),
                _ => voters,
            };
            return Some(VoterChange::ReplaceAllVoters(next));
        }
        let is_gone = |number: &u64| {
            let votes = membership.voter_ids().any(|voter| voter == *number);
            !votes && !learners.contains_key(number)
        };
        let numbers = membership.nodes().map(|(number, _)| *number);
        let gone: BTreeSet<_> = numbers.filter(is_gone).collect();
        (!gone.is_empty()).then_some(VoterChange::RemoveNodes(gone))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::cluster::{id, table_of};

    type Participants = BTreeMap<u64, Participant>;

    fn participants(range: std::ops::Range<u8>, incarnation: u64) -> Participants {
        let all = range.map(|n| Participant { node: id(n), incarnation });
        all.map(|participant| (participant.raft_id(), participant)).collect()
    }

    fn numbers(participants: &Participants) -> BTreeSet<u64> {
        participants.keys().copied().collect()
    }

    fn membership(configs: &[&Participants], all: &Participants) -> RaftMembership {
        RaftMembership::new(configs.iter().copied().map(numbers).collect(), all.clone()).unwrap()
    }

    #[test]
    fn adds_learners_then_changes_voters_then_removes() {
        let (old, new, all) = (participants(1..4, 1), participants(2..5, 1), participants(1..5, 1));
        let target = TargetMembership { voters: new.clone(), learners: Participants::new() };
        let step = target.next_step(&membership(&[&old], &old)).unwrap();
        assert_eq!(step, VoterChange::AddNodes(participants(4..5, 1)));
        let step = target.next_step(&membership(&[&old], &all)).unwrap();
        assert_eq!(step, VoterChange::ReplaceAllVoters(numbers(&new)));
        assert_eq!(target.next_step(&membership(&[&old, &new], &all)), Some(step));
        let changed = membership(&[&new], &all);
        let step = target.next_step(&changed).unwrap();
        assert_eq!(step, VoterChange::RemoveNodes(numbers(&participants(1..2, 1))));
        let target = TargetMembership { learners: participants(1..2, 1), ..target };
        assert_eq!(target.next_step(&changed), None);
    }

    #[test]
    fn joint_configuration_ends_before_a_change_to_other_voters() {
        let (old, new, all) = (participants(1..4, 1), participants(3..6, 1), participants(1..8, 1));
        let other = participants(5..8, 1);
        let joint = membership(&[&old, &new], &all);
        for (wanted, next) in [(&old, &old), (&new, &new), (&other, &new)] {
            let target = TargetMembership { voters: wanted.clone(), learners: Participants::new() };
            assert_eq!(
                target.next_step(&joint),
                Some(VoterChange::ReplaceAllVoters(numbers(next)))
            );
        }
    }

    #[test]
    fn new_incarnation_replaces_old_participant() {
        let old = participants(1..4, 1);
        let mut new = participants(1..3, 1);
        new.extend(participants(3..4, 2));
        let target = TargetMembership { voters: new.clone(), learners: Participants::new() };
        let step = target.next_step(&membership(&[&old], &old)).unwrap();
        assert_eq!(step, VoterChange::AddNodes(participants(3..4, 2)));
        let mut all = old.clone();
        all.extend(participants(3..4, 2));
        let step = target.next_step(&membership(&[&old], &all)).unwrap();
        assert_eq!(step, VoterChange::ReplaceAllVoters(numbers(&new)));
        let step = target.next_step(&membership(&[&new], &all)).unwrap();
        assert_eq!(step, VoterChange::RemoveNodes(numbers(&participants(3..4, 1))));
    }

    #[test]
    fn non_member_votes_only_if_already_voter() {
        let (table, old) = (table_of("group-a", 1), participants(1..3, 1));
        let (voters, learners) = (BTreeSet::from([id(1), id(2)]), BTreeSet::from([id(3)]));
        let membership = membership(&[&old], &old);
        let target = TargetMembership::new(Some(&table), &membership, &voters, &learners).unwrap();
        assert_eq!((target.voters, target.learners), (old, Participants::new()));
        let refused =
            TargetMembership::new(Some(&table), &membership, &learners, &voters).unwrap_err();
        assert_eq!(refused, ConsensusError::NotAMember { node: id(3) });
    }
}
