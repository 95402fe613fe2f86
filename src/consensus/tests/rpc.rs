//! Validation of Raft RPCs: sender checks and robustness against malformed input.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use openraft::{Vote, impls::leader_id_adv::LeaderId, raft::VoteResponse};
use proptest::prelude::*;

use super::cluster::{id, table_of};
use crate::{
    RaftConsensus, RaftOptions,
    codec::{self, WIRE},
    records::{EntryRecord, MembershipRecord, MetaRecord, Payload},
    rpc::{
        self, AppendEntriesRequest, AppendEntriesResponse, ChunkResponse, RaftRequest,
        RaftResponse, Rpc, SNAPSHOT_MAX, SnapshotChunk, VoteRequest,
    },
    snapshot_receiver::{ChunkOutcome, SnapshotReceiver},
    state_machine,
    types::{Participant, RaftLogId, RaftVote, raft_id},
};
use nomad_core::model::trace::TraceContext;
use nomad_doubles::MemoryNetwork;
use nomad_ports::{Consensus as _, PeerHandler};

/// Raft id of node `n` in its first incarnation.
fn number(n: u8) -> u64 {
    raft_id(id(n), 1)
}

/// Encodes a request between two nodes in their first incarnations.
fn request(group: &str, to: u8, rpc: Rpc) -> Vec<u8> {
    let request =
        RaftRequest { group: group.to_owned(), from_incarnation: 1, token: 0, to: number(to), rpc };
    codec::encode(WIRE, &request).unwrap()
}

fn log_id(term: u64, index: u64) -> RaftLogId {
    RaftLogId { leader_id: LeaderId { term, node_id: number(1) }, index }
}

fn elected(term: u64, n: u8) -> RaftVote {
    Vote::new_committed(term, number(n))
}

fn members(configs: &[&[u8]], named: &[(u64, u8)]) -> MembershipRecord {
    let nodes = named.iter().map(|&(tag, n)| (tag, Participant { node: id(n), incarnation: 1 }));
    let configs = configs.iter().map(|config| config.iter().map(|n| number(*n)).collect());
    MembershipRecord { configs: configs.collect(), nodes: nodes.collect() }
}

fn append(vote: RaftVote, prev: Option<RaftLogId>, entries: Vec<EntryRecord>) -> Rpc {
    Rpc::Append(AppendEntriesRequest { vote, prev_log_id: prev, entries, leader_commit: None })
}

fn blank(term: u64, index: u64) -> EntryRecord {
    EntryRecord { log_id: log_id(term, index), payload: Payload::Blank }
}

fn append_membership(membership: MembershipRecord) -> Rpc {
    let payload = Payload::Membership(membership);
    append(elected(1, 1), None, vec![EntryRecord { log_id: log_id(1, 0), payload }])
}

fn chunk(offset: u64, total: u64, data: Vec<u8>) -> SnapshotChunk {
    let membership = members(&[&[1]], &[(number(1), 1)]);
    let meta = MetaRecord {
        last_log_id: Some(log_id(1, 9)),
        membership_log_id: Some(log_id(1, 0)),
        membership,
        snapshot_id: "nine".into(),
    };
    SnapshotChunk { vote: elected(1, 1), meta, total, offset, data }
}

fn read(rpc: Rpc) -> Result<RaftRequest, String> {
    rpc::decode_request(id(1), &request("group-a", 2, rpc))
}

#[test]
fn valid_requests_decode() {
    let right = [(number(1), 1), (number(2), 2)];
    for rpc in [
        append(elected(1, 1), None, Vec::new()),
        append(elected(2, 1), Some(log_id(1, 4)), vec![blank(1, 5), blank(2, 6)]),
        append_membership(members(&[&[1], &[1, 2]], &right)),
        Rpc::Vote(VoteRequest { vote: Vote::new(3, number(1)), last_log_id: Some(log_id(1, 4)) }),
        Rpc::PreVote { last_log_id: None },
        Rpc::Snapshot(chunk(0, 5, vec![1, 2])),
        Rpc::TransferLeader { vote: elected(1, 1), target: number(2) },
    ] {
        let text = format!("{rpc:?}");
        assert_eq!(read(rpc).map(|request| request.group), Ok("group-a".to_owned()), "{text}");
    }
}

#[test]
fn invalid_requests_are_rejected() {
    let out_of_range = RaftLogId { index: u64::MAX, ..log_id(1, 0) };
    let late = MetaRecord { last_log_id: Some(log_id(5, 9)), ..chunk(0, 1, vec![1]).meta };
    let empty = MetaRecord { last_log_id: None, ..chunk(0, 1, vec![1]).meta };
    for (rpc, reason) in [
        (append(elected(1, 2), None, Vec::new()), "not its own"),
        (append(Vote::new(1, number(1)), None, Vec::new()), "was not elected"),
        (append(elected(u64::MAX, 1), None, Vec::new()), "out of range"),
        (append(elected(1, 1), Some(out_of_range), vec![blank(1, 0)]), "out of range"),
        (append(elected(1, 1), None, vec![blank(1, 1)]), "does not follow"),
        (append(elected(2, 1), Some(log_id(2, 4)), vec![blank(1, 5)]), "does not follow"),
        (append(elected(1, 1), Some(log_id(1, 4)), vec![blank(2, 5)]), "later term"),
        (append_membership(members(&[], &[])), "invalid membership"),
        (append_membership(members(&[&[]], &[])), "invalid membership"),
        (append_membership(members(&[&[1]], &[])), "invalid membership"),
        (append_membership(members(&[&[1]], &[(number(1), 2)])), "invalid membership"),
        (append_membership(MembershipRecord::default()), "invalid membership"),
        (
            Rpc::Vote(VoteRequest { vote: Vote::new(3, number(2)), last_log_id: None }),
            "not its own",
        ),
        (Rpc::Vote(VoteRequest { vote: elected(3, 1), last_log_id: None }), "committed vote"),
        (Rpc::PreVote { last_log_id: Some(out_of_range) }, "out of range"),
        (Rpc::TransferLeader { vote: elected(1, 2), target: number(2) }, "not its own"),
        (
            Rpc::TransferLeader { vote: Vote::new(1, number(1)), target: number(2) },
            "was not elected",
        ),
        (Rpc::Snapshot(chunk(4, 5, vec![1, 2])), "chunk of 2 bytes"),
        (Rpc::Snapshot(chunk(u64::MAX, 5, vec![1])), "chunk of 1 bytes"),
        (Rpc::Snapshot(chunk(0, SNAPSHOT_MAX + 1, vec![1])), "chunk of 1 bytes"),
        (Rpc::Snapshot(chunk(0, 5, Vec::new())), "chunk of 0 bytes"),
        (Rpc::Snapshot(SnapshotChunk { meta: late, ..chunk(0, 1, vec![1]) }), "later term"),
        (Rpc::Snapshot(SnapshotChunk { meta: empty, ..chunk(0, 1, vec![1]) }), "covers no entry"),
    ] {
        let text = format!("{rpc:?}");
        let error = read(rpc).unwrap_err();
        assert!(error.contains(reason), "{text}: {error}");
    }
}

#[test]
fn invalid_responses_are_rejected() {
    let (me, mine) = (number(1), elected(3, 1));
    let read = |reply: RaftResponse| {
        rpc::decode_response(me, &mine, &codec::encode(WIRE, &reply).unwrap())
    };
    read(RaftResponse::Append(AppendEntriesResponse::HigherVote(elected(4, 2)))).unwrap();
    for reply in [
        RaftResponse::Append(AppendEntriesResponse::PartialSuccess(None)),
        RaftResponse::Append(AppendEntriesResponse::HigherVote(elected(2, 2))),
        RaftResponse::Append(AppendEntriesResponse::HigherVote(elected(4, 1))),
        RaftResponse::Append(AppendEntriesResponse::HigherVote(elected(u64::MAX, 2))),
        RaftResponse::Vote(VoteResponse::new(elected(9, 1), None, false)),
        RaftResponse::Snapshot(ChunkResponse::Installed(elected(u64::MAX, 2))),
    ] {
        let text = format!("{reply:?}");
        assert!(read(reply).is_err(), "{text}");
    }
}

#[test]
fn snapshot_is_reassembled_in_order_and_validated() {
    let whole = state_machine::encode_table(Some(&table_of("group-a", 1))).unwrap();
    let total = whole.len() as u64;
    let (first, second) = whole.split_at(10);
    let mut incoming = SnapshotReceiver::default();
    let mut take = |from, group, offset, data: &[u8]| {
        incoming.receive(
            Participant { node: id(from), incarnation: 1 },
            group,
            &chunk(offset, total, data.to_vec()),
        )
    };
    let again = Ok(ChunkOutcome::Respond(ChunkResponse::Restart));
    assert_eq!(take(1, "group-a", 10, second), again, "the first chunk is missing");
    assert_eq!(take(1, "group-a", 0, first), Ok(ChunkOutcome::Respond(ChunkResponse::More)));
    assert_eq!(take(2, "group-a", 10, second), again, "another sender");
    assert_eq!(take(1, "group-a", 10, second), again, "the transfer must restart");
    assert_eq!(take(1, "group-a", 0, first), Ok(ChunkOutcome::Respond(ChunkResponse::More)));
    assert_eq!(take(1, "group-a", 10, second), Ok(ChunkOutcome::Complete(whole.clone())));
    take(1, "group-b", 0, first).unwrap();
    take(1, "group-b", 10, second).unwrap_err();
    let mut damaged = second.to_vec();
    damaged.iter_mut().for_each(|byte| *byte = 0xff);
    take(1, "group-a", 0, first).unwrap();
    take(1, "group-a", 10, &damaged).unwrap_err();
}

proptest! {
    #[test]
    fn arbitrary_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
        let _ = rpc::decode_request(id(1), &bytes);
        let _ = rpc::decode_request(id(1), &[&[WIRE], &bytes[..]].concat());
        let _ = rpc::decode_response(1, &elected(1, 1), &[&[WIRE], &bytes[..]].concat());
        let _ = state_machine::decode_table(&[&[codec::DISK], &bytes[..]].concat());
    }

    #[test]
    fn flipped_bit_does_not_panic(at in 0usize..400, bit in 0u8..8) {
        let right = [(number(1), 1), (number(2), 2)];
        let membership = members(&[&[1], &[1, 2]], &right);
        for rpc in [append_membership(membership), Rpc::Snapshot(chunk(0, 40, vec![7; 20]))] {
            let mut bytes = request("group-a", 2, rpc);
            let at = at % bytes.len();
            bytes[at] ^= 1 << bit;
            let _ = rpc::decode_request(id(1), &bytes);
        }
    }
}

async fn send_request(
    handler: &Arc<dyn PeerHandler>,
    from: u8,
    group: &str,
    rpc: Rpc,
) -> Result<RaftResponse, String> {
    let body = Bytes::from(request(group, 2, rpc));
    let response = handler.handle_request(id(from), TraceContext::default(), body).await?;
    codec::decode(WIRE, &response)
}

#[tokio::test(start_paused = true)]
async fn handler_serves_only_own_group() {
    let dir = tempfile::tempdir().unwrap();
    let (links, _events) = MemoryNetwork::new().join(id(2), "node-2:2");
    let log = RaftConsensus::open(RaftOptions::new(dir.path(), id(2)), links).await.unwrap();
    let handler = log.handler();
    let heartbeat = || append(elected(1, 1), None, Vec::new());
    let refused = send_request(&handler, 1, "group-a", heartbeat()).await.unwrap_err();
    assert!(refused.contains("has no log for the group \"group-a\""), "{refused}");
    log.follow("group-a".into(), 1, None).await.unwrap();
    send_request(&handler, 1, "group-b", heartbeat()).await.unwrap_err();
    send_request(&handler, 3, "group-a", heartbeat()).await.unwrap_err();
    let itself = append(elected(1, 2), None, Vec::new());
    send_request(&handler, 2, "group-a", itself).await.unwrap_err();
    let response = send_request(&handler, 1, "group-a", heartbeat()).await.unwrap();
    assert!(
        matches!(response, RaftResponse::Append(AppendEntriesResponse::Success)),
        "{response:?}"
    );
    // The leader is known before the membership is.
    let mut state = log.watch();
    state.wait_for(|state| state.leader == Some(id(1))).await.unwrap();
    // Within the leader's lease, no other node gets a vote or a pre-vote.
    let pre_vote = Rpc::PreVote { last_log_id: Some(log_id(9, 9)) };
    let refused = send_request(&handler, 3, "group-a", pre_vote.clone()).await.unwrap_err();
    assert!(refused.contains("not a known member"), "{refused}");
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(matches!(
        send_request(&handler, 3, "group-a", pre_vote).await,
        Ok(RaftResponse::PreVote(true))
    ));
    drop(log);
    let gone = send_request(&handler, 1, "group-a", heartbeat()).await.unwrap_err();
    assert!(gone.contains("has no log"), "{gone}");
}
