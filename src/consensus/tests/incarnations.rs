//! Nodes that leave the Raft log and rejoin with a new incarnation.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use openraft::Vote;

use super::cluster::{Cluster, GROUP, id, ids, member_entry};
use crate::{
    network::RaftClient,
    raft_consensus::RaftContext,
    rpc::{RaftResponse, Rpc, VoteRequest},
    types::Participant,
};
use nomad_core::group::table::{Applied, MemberEntry, TableCommand};
use nomad_ports::{Consensus as _, consensus::ConsensusError};

pub fn participant(n: u8, incarnation: u64) -> Participant {
    Participant { node: id(n), incarnation }
}

impl Cluster {
    pub fn context(&self, n: u8) -> Arc<RaftContext> {
        Arc::clone(&self.log(n).0.running().unwrap().context)
    }

    /// Sends an RPC addressed to the given, possibly stale, incarnation.
    pub async fn ask(
        &self,
        caller: &RaftClient,
        to: Participant,
        rpc: Rpc,
    ) -> Result<RaftResponse, String> {
        let vote = Vote::new(50, caller.me.raft_id());
        let response = caller.ask(to, &vote, rpc, Duration::from_secs(1)).await;
        response.map_err(|error| error.to_string())
    }

    /// Commits a member change on the leader and acknowledges every rescan.
    pub async fn change(&self, leader: u8, add: Vec<MemberEntry>, remove: Vec<(u8, u64)>) {
        let remove = remove.into_iter().map(|(n, incarnation)| (id(n), incarnation)).collect();
        let propose = |command| self.log(leader).propose(command);
        assert_eq!(propose(TableCommand::Change { add, remove }).await, Ok(Applied::Done));
        let table = self.state(leader).table.unwrap();
        for node in table.configuration().participants() {
            propose(TableCommand::Acknowledge { node, epoch: table.epoch() }).await.unwrap();
        }
        assert!(!self.state(leader).table.unwrap().configuration().is_joint());
    }
}

#[tokio::test(start_paused = true)]
async fn rejoined_voter_does_not_vote_as_old_incarnation() {
    let cluster = Cluster::formed(3, 2).await;
    // Node 2 misses the demotion and removal of node 3.
    cluster.network.partition(&[&[id(2)], &[id(1), id(3), id(4), id(5)]]);
    cluster.log(1).change_membership(ids([1, 4, 5]), ids([2])).await.unwrap();
    cluster.change(1, Vec::new(), vec![(3, 1)]).await;
    cluster.log(3).leave().await.unwrap();
    cluster.log(3).follow(GROUP.to_owned(), 2, cluster.credentials()).await.unwrap();
    let term = cluster.state(1).term;
    cluster.network.partition(&[&[id(3)], &[id(1), id(4), id(5)]]);
    cluster.network.heal(id(2), id(3));
    assert_eq!(cluster.state(2).voters, ids(1..=3), "node 2 still has the old voters");
    let pre_vote = Rpc::PreVote { last_log_id: None };
    let response = cluster.ask(&cluster.context(2).caller, participant(3, 2), pre_vote).await;
    assert!(
        matches!(response, Ok(RaftResponse::PreVote(true))),
        "the nodes can communicate: {response:?}"
    );
    cluster.log(2).campaign();
    tokio::time::sleep(Duration::from_secs(30)).await;
    // Node 2 would lead if it got two of the three old votes.
    assert_eq!(cluster.context(3).store.read(|persisted| persisted.vote), None);
    assert_ne!(cluster.state(2).leader, Some(id(2)));
    assert_eq!((cluster.state(3).term, cluster.state(3).leader), (0, None));
    assert_eq!(cluster.set(1, true).await, Ok(Applied::Done));
    assert_eq!((cluster.state(1).term, cluster.state(1).leader), (term, Some(id(1))));
    cluster.network.heal_all();
    // Node 3 rejoins as a learner, then becomes a voter again.
    cluster.change(1, vec![member_entry(3, 2)], Vec::new()).await;
    cluster.log(1).change_membership(ids([1, 4, 5]), ids([2, 3])).await.unwrap();
    cluster.until(1, |s| s.caught_up == ids(1..=5)).await;
    cluster.log(1).change_membership(ids(1..=3), ids(4..=5)).await.unwrap();
    for n in 1..=5 {
        cluster.until(n, |s| s.voters == ids(1..=3) && s.learners == ids(4..=5)).await;
    }
    cluster.agree(1).await;
    // Without node 1 two voters remain, so any leader has node 3's vote.
    cluster.network.partition(&[&[id(1)], &[id(2), id(3), id(4), id(5)]]);
    let leader = cluster.new_leader([2, 3], term).await;
    assert_eq!(cluster.set(leader, false).await, Ok(Applied::Done));
    cluster.until(3, |s| s.table.as_ref().is_some_and(|t| !t.settings.migration)).await;
}

#[tokio::test(start_paused = true)]
async fn messages_with_wrong_incarnation_are_refused() {
    let cluster = Cluster::formed(3, 1).await;
    cluster.log(4).leave().await.unwrap();
    cluster.log(4).follow(GROUP.to_owned(), 2, cluster.credentials()).await.unwrap();
    let context = cluster.context(1);
    let pre_vote = || Rpc::PreVote { last_log_id: None };
    let refused = cluster.ask(&context.caller, participant(4, 1), pre_vote()).await.unwrap_err();
    assert!(refused.contains("this node has incarnation 2"), "{refused}");
    let response = cluster.ask(&context.caller, participant(4, 2), pre_vote()).await.unwrap();
    assert!(
        matches!(response, RaftResponse::PreVote(true)),
        "the current incarnation grants the pre-vote"
    );
    let vote = Rpc::Vote(VoteRequest {
        vote: Vote::new(50, context.caller.me.raft_id()),
        last_log_id: None,
    });
    let refused = cluster.ask(&context.caller, participant(4, 1), vote.clone()).await.unwrap_err();
    assert!(refused.contains("this node has incarnation 2"), "{refused}");
    let mut other = context.caller.clone();
    other.me.incarnation = 7;
    let refused = cluster.ask(&other, participant(4, 2), vote).await.unwrap_err();
    assert!(refused.contains("not its own in incarnation 7"), "{refused}");
    assert_eq!(cluster.context(4).store.read(|persisted| persisted.vote), None);
    // The leader cannot reach the node either until the Raft membership is updated.
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(cluster.state(4).table, None);
}

#[tokio::test(start_paused = true)]
async fn new_incarnation_is_absent_until_membership_changes() {
    let cluster = Cluster::formed(3, 1).await;
    cluster.log(4).leave().await.unwrap();
    cluster.change(1, Vec::new(), vec![(4, 1)]).await;
    cluster.until(1, |s| s.learners == ids([4])).await;
    cluster.change(1, vec![member_entry(4, 2)], Vec::new()).await;
    cluster.until(1, |s| s.learners.is_empty() && s.caught_up == ids(1..=3)).await;
    cluster.log(4).follow(GROUP.to_owned(), 2, cluster.credentials()).await.unwrap();
    cluster.log(1).change_membership(ids(1..=3), ids([4])).await.unwrap();
    cluster.until(1, |s| s.learners == ids([4]) && s.caught_up == ids(1..=4)).await;
    let numbers = cluster.context(1).read_state().await.unwrap().membership;
    let numbers: BTreeSet<_> = numbers.nodes().map(|(number, _)| *number).collect();
    let named = [(1, 1), (2, 1), (3, 1), (4, 2)]
        .map(|(n, incarnation)| participant(n, incarnation).raft_id());
    assert_eq!(numbers, named.into());
    cluster.until(4, |s| s.table == cluster.state(1).table).await;
    // A node that is not in the table cannot become a voter.
    let refused = cluster.log(1).change_membership(ids([1, 2, 9]), ids([3])).await;
    assert_eq!(refused, Err(ConsensusError::NotAMember { node: id(9) }));
    cluster.until(1, |s| s.voters == ids(1..=3) && s.learners == ids([4])).await;
}

#[tokio::test(start_paused = true)]
async fn following_with_same_incarnation_preserves_state() {
    let mut cluster = Cluster::formed(3, 0).await;
    assert_eq!(cluster.set(1, true).await, Ok(Applied::Done));
    cluster.agree(1).await;
    let persisted = cluster.context(3).store.read(Clone::clone);
    cluster.log(3).0.stop().await;
    cluster.log(3).follow(GROUP.to_owned(), 1, cluster.credentials()).await.unwrap();
    let again = cluster.context(3).store.read(Clone::clone);
    assert_eq!((again.binding, again.vote), (persisted.binding, persisted.vote));
    assert!(again.log.len() >= persisted.log.len());
    cluster.kill(3).await;
    cluster.start(3).await;
    assert_eq!(cluster.context(3).caller.me, participant(3, 1));
    cluster.agree(1).await;
}
