//! Voter selection: an odd number of members, at most `group.voters`, preferring live and caught-up
//! ones, and then other zones.
//!
//! The one even case is a leadership transfer in a group of two, during which both vote.
//!
//! The count depends on the table's size, not on how many members are alive. If every failure
//! removed a voter, one node would end up deciding by itself, and the others could not proceed
//! without it when they return.

use std::collections::BTreeSet;

use crate::{
    group::{layout::Layout, table::GroupTable},
    model::node_id::NodeId,
};

/// Inputs to the selection of voters and learners.
pub(super) struct VoterSelection<'a> {
    pub table: &'a GroupTable,
    /// Always remains a voter.
    pub leader: NodeId,
    /// The current voters.
    pub voters: &'a BTreeSet<NodeId>,
    /// Members that lag by at most a few entries.
    pub caught_up: &'a BTreeSet<NodeId>,
    /// The next leader, if any; also becomes a voter.
    pub transfer_target: Option<NodeId>,
    pub voters_max: u32,
    /// Whether the count must be odd; `false` only as a planted bug.
    pub odd: bool,
}

/// Returns the largest odd number that exceeds neither `members` nor `voters_max`, at least 1.
pub fn voter_count(members: u32, voters_max: u32) -> u32 {
    let limit = members.min(voters_max).max(1);
    limit - (limit + 1) % 2
}

/// Like [`voter_count`], but fewer if only then no zone has a majority of the voters.
pub(super) fn zoned_voter_count(layout: Layout<'_>, voters_max: u32) -> u32 {
    let most = voter_count(layout.members.len() as u32, voters_max);
    let can_spread =
        |count: &u32| layout.capacity(*count as usize / 2, |_| true) >= *count as usize;
    (3..=most).rev().step_by(2).find(can_spread).unwrap_or(most)
}

impl VoterSelection<'_> {
    /// Returns the voters and the learners.
    pub(super) fn select(
        &self,
        is_alive: impl Fn(NodeId) -> bool,
    ) -> (BTreeSet<NodeId>, BTreeSet<NodeId>) {
        let layout @ Layout { members, .. } = self.table.configuration().layout();
        let all_nodes = || self.table.entries.keys().copied();
        let count = members.len() as u32;
        let target = if self.odd {
            zoned_voter_count(layout, self.voters_max)
        } else {
            count.min(self.voters_max)
        };
        let is_target = |node: &NodeId| Some(*node) == self.transfer_target;
        let mut ranked: Vec<_> = members
            .iter()
            .filter(|node| **node != self.leader)
            .filter_map(|node| {
                let votes = self.voters.contains(node);
                let fits = is_alive(*node) && (votes || self.caught_up.contains(node));
                let permanent = self.table.entries.get(node).is_some_and(|entry| entry.permanent);
                // A dead voter stays until a live member can replace it.
                let is_transfer_target = fits && self.transfer_target == Some(*node);
                (fits || votes).then_some((!is_transfer_target, !fits, !permanent, !votes, *node))
            })
            .collect();
        ranked.sort_unstable();
        let mut voters: Vec<NodeId> = vec![self.leader];
        // The second candidate of any zone follows the first of every zone, and so on.
        let mut turn = layout.zone_counter();
        turn(&self.leader);
        let turns = ranked
            .into_iter()
            .map(|(first, second, .., node)| ((first, second, turn(&node)), node));
        let mut turns: Vec<_> = turns.collect();
        turns.sort_by_key(|(order, _)| *order);
        let ranked: Vec<_> = turns.into_iter().map(|(_, node)| node).collect();
        voters.extend(ranked.iter().take(target as usize - 1));
        if target == 1 {
            voters.extend(ranked.first().filter(|node| is_target(node)));
        } else if self.odd && voters.len().is_multiple_of(2) {
            voters.pop();
        }
        let voters: BTreeSet<_> = voters.into_iter().collect();
        let learners = all_nodes().filter(|node| !voters.contains(node)).collect();
        (voters, learners)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixtures::node,
        group::{
            Member,
            table::{MemberEntry, TableCommand},
            view::Founder,
        },
        world::Position,
    };

    fn entry(n: u8) -> MemberEntry {
        let (rest, peer, storage) = Default::default();
        let member = Member { node: node(n), rest, peer, storage, position: Position::default() };
        MemberEntry { member, incarnation: 1, permanent: n == 9 }
    }

    fn table(nodes: &[u8]) -> GroupTable {
        let settings = Founder::example(1).settings;
        let mut table = GroupTable::found("g".into(), entry(1), settings, 10);
        let add = nodes.iter().map(|n| entry(*n)).collect();
        table.apply(&TableCommand::Change { add, remove: Vec::new() });
        table.apply(&TableCommand::Acknowledge { node: node(1), epoch: 2 });
        table
    }

    fn nodes(numbers: &[u8]) -> BTreeSet<NodeId> {
        numbers.iter().map(|n| node(*n)).collect()
    }

    /// Selects the voters for node 1 and `others`, given the current `voters` and the `dead`
    /// members.
    fn voters(
        others: &[u8],
        voters: &[u8],
        dead: &[u8],
        transfer_target: Option<u8>,
    ) -> BTreeSet<NodeId> {
        let table = table(others);
        let caught_up = table.entries.keys().copied().collect();
        let selection = VoterSelection {
            table: &table,
            leader: node(1),
            voters: &nodes(voters),
            caught_up: &caught_up,
            transfer_target: transfer_target.map(node),
            voters_max: 5,
            odd: true,
        };
        let dead = nodes(dead);
        let (voters, learners) = selection.select(|node| !dead.contains(&node));
        assert!(voters.is_disjoint(&learners));
        assert_eq!(voters.len() + learners.len(), table.entries.len());
        voters
    }

    #[test]
    fn voter_count_is_odd_and_bounded() {
        let counts: Vec<_> = (1..=9).map(|members| voter_count(members, 5)).collect();
        assert_eq!(counts, [1, 1, 3, 3, 5, 5, 5, 5, 5]);
        assert_eq!((voter_count(9, 4), voter_count(9, 1), voter_count(0, 5)), (3, 1, 1));
    }

    #[test]
    fn dead_voter_is_replaced_only_by_live_learner() {
        assert_eq!(voters(&[2, 3, 4], &[1, 2, 3], &[2], None), nodes(&[1, 3, 4]));
        assert_eq!(voters(&[2, 3], &[1, 2, 3], &[2], None), nodes(&[1, 2, 3]));
        assert_eq!(voters(&[2, 3, 4, 5], &[1, 2, 3, 4, 5], &[2, 3], None), nodes(&[1, 2, 3, 4, 5]));
    }

    #[test]
    fn permanent_super_peer_is_preferred_as_voter() {
        assert_eq!(voters(&[2, 3, 9], &[1, 2, 3], &[], None), nodes(&[1, 2, 9]));
    }

    #[test]
    fn transfer_target_votes_in_group_of_two() {
        assert_eq!(voters(&[2], &[1], &[], None), nodes(&[1]));
        assert_eq!(voters(&[2], &[1], &[], Some(2)), nodes(&[1, 2]));
        assert_eq!(voters(&[2], &[1], &[2], Some(2)), nodes(&[1]));
        assert_eq!(voters(&[2, 3, 4], &[1, 2, 3], &[], Some(4)), nodes(&[1, 2, 4]));
    }
}
