//! Raft messages from non-members and faulty members do no harm, while correct members that do not
//! know each other yet are still accepted.

use std::time::Duration;

use openraft::{Vote, impls::leader_id_adv::LeaderId};

use super::{
    cluster::{Cluster, id, ids, member_entry},
    incarnations::participant,
};
use crate::{
    network::RaftClient,
    records::{EntryRecord, Payload},
    rpc::{AppendEntriesRequest, Rpc, VoteRequest},
    types::RaftLogId,
    validation::TERM_JUMP_MAX,
};
use nomad_core::group::table::Applied;
use nomad_ports::Consensus as _;

fn log_id(caller: &RaftClient, term: u64, index: u64) -> RaftLogId {
    RaftLogId { leader_id: LeaderId { term, node_id: caller.me.raft_id() }, index }
}

/// Builds an append request as a leader of `term` would.
fn append(
    caller: &RaftClient,
    term: u64,
    prev: Option<RaftLogId>,
    entries: Vec<EntryRecord>,
    commit: Option<RaftLogId>,
) -> Rpc {
    let vote = Vote::new_committed(term, caller.me.raft_id());
    Rpc::Append(AppendEntriesRequest { vote, prev_log_id: prev, entries, leader_commit: commit })
}

impl Cluster {
    /// Asserts that `leader` still leads in `term` and that all members follow it.
    async fn assert_leader_unchanged(&self, leader: u8, term: u64) {
        let migration = self.state(leader).table.unwrap().settings.migration;
        assert_eq!(self.set(leader, !migration).await, Ok(Applied::Done));
        self.agree(leader).await;
        assert_eq!((self.state(leader).term, self.state(leader).leader), (term, Some(id(leader))));
    }
}

#[tokio::test(start_paused = true)]
async fn non_member_cannot_depose_leader() {
    let cluster = Cluster::formed(3, 0).await;
    let term = cluster.state(1).term;
    // The sender knows the group name, the members and their incarnations, but not the group token.
    let mut non_member = RaftClient { token: 0, ..cluster.context(3).caller.clone() };
    non_member.me = participant(9, 1);
    non_member.transport = cluster.network.join(id(9), "node-9:2").0;
    non_member.transport.maintain((1..=3).map(|n| (id(n), format!("node-{n}:2"))).collect());
    for token in [0, 1, u128::MAX] {
        non_member.token = token;
        for term in [term, term + 1, 1 << 56] {
            for rpc in [
                append(&non_member, term, None, Vec::new(), None),
                Rpc::Vote(VoteRequest {
                    vote: Vote::new(term, non_member.me.raft_id()),
                    last_log_id: Some(log_id(&non_member, term, 1 << 40)),
                }),
                Rpc::PreVote { last_log_id: None },
                Rpc::TransferLeader {
                    vote: Vote::new_committed(term, non_member.me.raft_id()),
                    target: 1,
                },
            ] {
                let refused = cluster.ask(&non_member, participant(1, 1), rpc).await.unwrap_err();
                assert!(refused.contains("is no member"), "{refused}");
            }
        }
    }
    assert_eq!(cluster.log(1).refused(), 3 * 3 * 4);
    cluster.assert_leader_unchanged(1, term).await;
}

#[tokio::test(start_paused = true)]
async fn faulty_member_cannot_inflate_term_or_undo_commits() {
    let mut cluster = Cluster::formed(4, 0).await;
    for round in 0..20 {
        cluster.set(1, round % 2 == 0).await.unwrap();
    }
    cluster.agree(1).await;
    let (term, applied) = (cluster.state(1).term, cluster.state(1).applied);
    let bad = cluster.context(4).caller.clone();
    cluster.log(4).0.stop().await;
    let blank = |id| EntryRecord { log_id: id, payload: Payload::Blank };
    let (first, later) = (log_id(&bad, term + 1, 0), log_id(&bad, term + 1, 3));
    for (rpc, reason) in [
        (append(&bad, term + TERM_JUMP_MAX + 1, None, Vec::new(), None), "too far ahead"),
        (
            Rpc::Vote(VoteRequest {
                vote: Vote::new(1 << 56, bad.me.raft_id()),
                last_log_id: Some(later),
            }),
            "too far ahead",
        ),
        // A different first entry; a previous entry that implies another history; a regressing
        // commit.
        (append(&bad, term + 1, None, vec![blank(first)], Some(first)), "contradicts"),
        (append(&bad, term + 1, Some(later), Vec::new(), None), "contradicts"),
        (append(&bad, term + 1, None, Vec::new(), Some(later)), "contradicts"),
    ] {
        for n in 1..=3 {
            let refused = cluster.ask(&bad, participant(n, 1), rpc.clone()).await.unwrap_err();
            assert!(refused.contains(reason), "{refused}");
        }
    }
    assert_eq!(cluster.log(2).refused(), 5);
    assert!(cluster.state(2).applied >= applied);
    cluster.kill(4).await;
    cluster.assert_leader_unchanged(1, term).await;
}

#[tokio::test(start_paused = true)]
async fn append_that_conflicts_commits_nothing() {
    let mut cluster = Cluster::formed(3, 0).await;
    cluster.agree(1).await;
    let (term, applied) = (cluster.state(3).term + 1, cluster.state(3).applied);
    let bad = cluster.context(2).caller.clone();
    cluster.log(2).0.stop().await;
    cluster.kill(1).await;
    let last = cluster.context(3).store.read(|persisted| persisted.last_log_id());
    let [next, unknown] = [1, 50].map(|ahead| log_id(&bad, term, applied + ahead));
    let entry = EntryRecord { log_id: next, payload: Payload::Blank };
    for (rpc, expected) in [
        (append(&bad, term, last, vec![entry], None), applied),
        (append(&bad, term, Some(unknown), Vec::new(), Some(unknown)), applied),
        (append(&bad, term, Some(next), Vec::new(), Some(next)), applied + 1),
    ] {
        cluster.ask(&bad, participant(3, 1), rpc).await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert_eq!(cluster.state(3).applied, expected);
    }
}

/// A returning member follows members admitted in its absence, even if no member that it knows is
/// left.
#[tokio::test(start_paused = true)]
async fn returning_member_accepts_unknown_leader() {
    let mut cluster = Cluster::formed(3, 0).await;
    cluster.kill(3).await;
    // Nodes 4 and 5 join with incarnations that node 3's table does not have.
    cluster.change(1, Vec::new(), vec![(4, 1), (5, 1)]).await;
    cluster.change(1, vec![member_entry(4, 2), member_entry(5, 2)], Vec::new()).await;
    for n in [4, 5] {
        cluster.start(n).await;
        let credentials = cluster.credentials();
        cluster.log(n).follow(super::cluster::GROUP.to_owned(), 2, credentials).await.unwrap();
    }
    cluster.log(1).change_membership(ids(1..=5), ids([])).await.unwrap();
    cluster.until(4, |s| s.voters == ids(1..=5)).await;
    cluster.until(5, |s| s.voters == ids(1..=5)).await;
    let term = cluster.state(1).term;
    cluster.kill(1).await;
    cluster.kill(2).await;
    cluster.start(3).await;
    assert_eq!(cluster.state(3).voters, ids(1..=3));
    let leader = cluster.new_leader([4, 5], term).await;
    tokio::time::timeout(Duration::from_secs(5), cluster.agree(leader)).await.unwrap();
    let back = cluster.until(3, |s| s.leader == Some(id(leader))).await;
    assert_eq!(back.voters, ids(1..=5));
}

#[tokio::test(start_paused = true)]
async fn former_member_is_refused_while_leader_is_active() {
    let mut cluster = Cluster::formed(3, 1).await;
    let gone = cluster.context(4).caller.clone();
    cluster.change(1, Vec::new(), vec![(4, 1)]).await;
    cluster.log(1).change_membership(ids(1..=3), ids([])).await.unwrap();
    for n in 1..=3 {
        cluster.until(n, |s| s.learners.is_empty()).await;
    }
    let term = cluster.state(1).term;
    let leads = append(&gone, term + 1, None, Vec::new(), None);
    for n in 1..=3 {
        let refused = cluster.ask(&gone, participant(n, 1), leads.clone()).await.unwrap_err();
        assert!(refused.contains("not a known member"), "{refused}");
    }
    cluster.kill(4).await;
    cluster.assert_leader_unchanged(1, term).await;
}
