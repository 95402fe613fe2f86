//! Raft RPC messages and their stateless validation. Layout: version byte, group, sender, receiver,
//! message.

use std::collections::BTreeSet;

use openraft::raft::VoteResponse;
use serde::{Deserialize, Serialize};

use super::{
    codec::{self, WIRE},
    records::{EntryRecord, MembershipRecord, MetaRecord, Payload},
    types::{Participant, RaftLogId, RaftRecord, RaftVote, Types},
    validation,
};
use nomad_core::model::node_id::NodeId;

/// Maximum message size in bytes.
pub const MESSAGE_MAX: usize = 4 << 20;
/// Snapshot bytes per message.
pub const CHUNK_BYTES: usize = 256 << 10;
/// Maximum snapshot size in bytes.
pub const SNAPSHOT_MAX: u64 = 64 << 20;
/// Maximum nodes in a Raft membership.
const NODES_MAX: usize = 10_000;
const GROUP_NAME_MAX: usize = 256;
/// Upper bound on terms and indices. No group reaches it, and larger values could overflow.
const NUMBER_MAX: u64 = 1 << 56;

/// A Raft request from one participant to another.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RaftRequest {
    pub group: String,
    pub from_incarnation: u64,
    /// The group token, by which members recognize each other; 0 if the group has none.
    pub token: u128,
    /// Raft id of the receiver.
    pub to: u64,
    pub rpc: Rpc,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Rpc {
    /// Log entries from the leader; a heartbeat if there are none.
    Append(AppendEntriesRequest),
    Vote(VoteRequest),
    PreVote {
        last_log_id: Option<RaftLogId>,
    },
    Snapshot(SnapshotChunk),
    /// The leader is pausing its heartbeats so that `target` is elected.
    TransferLeader {
        vote: RaftVote,
        target: u64,
    },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AppendEntriesRequest {
    pub vote: RaftVote,
    pub prev_log_id: Option<RaftLogId>,
    pub entries: Vec<EntryRecord>,
    pub leader_commit: Option<RaftLogId>,
}

/// Openraft's request, without the field for its own leadership transfer, which is not used.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct VoteRequest {
    pub vote: RaftVote,
    pub last_log_id: Option<RaftLogId>,
}

/// Openraft's result of an append, without what the leader knows from its request.
#[derive(Debug, Serialize, Deserialize)]
pub enum AppendEntriesResponse {
    Success,
    /// Never sent, and refused.
    PartialSuccess(Option<RaftLogId>),
    /// The receiver's log lacks the previous entry.
    Conflict,
    HigherVote(RaftVote),
}

/// One chunk of a snapshot. Chunks are sent in order; the last one ends at `total`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SnapshotChunk {
    pub vote: RaftVote,
    pub meta: MetaRecord,
    pub total: u64,
    pub offset: u64,
    pub data: Vec<u8>,
}

/// Response to the [`Rpc`] variant of the same name.
#[derive(Debug, Serialize, Deserialize)]
pub enum RaftResponse {
    Append(AppendEntriesResponse),
    Vote(VoteResponse<Types>),
    PreVote(bool),
    Snapshot(ChunkResponse),
    TransferLeader,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChunkResponse {
    /// Accepted; send the next chunk.
    More,
    /// That was the last chunk. The snapshot is installed unless the returned vote is higher.
    Installed(RaftVote),
    /// Earlier chunks are missing; restart the transfer.
    Restart,
}

/// Decodes a request. Rejects anything that its sender may not send or that would break openraft.
pub fn decode_request(from: NodeId, bytes: &[u8]) -> Result<RaftRequest, String> {
    if bytes.len() > MESSAGE_MAX {
        return Err(format!("a message of {} bytes is longer than {MESSAGE_MAX}", bytes.len()));
    }
    let request: RaftRequest = codec::decode(WIRE, bytes)?;
    if request.group.len() > GROUP_NAME_MAX {
        return Err(format!("a group name of {} bytes is too long", request.group.len()));
    }
    let from = Participant { node: from, incarnation: request.from_incarnation };
    match &request.rpc {
        Rpc::Append(append) => check_append(&from, append)?,
        Rpc::Vote(VoteRequest { vote, last_log_id }) => {
            check_sender(&from, vote)?;
            if vote.committed {
                return Err("a vote request must not carry a committed vote".into());
            }
            check_log_id(last_log_id.as_ref())?;
        }
        Rpc::PreVote { last_log_id } => check_log_id(last_log_id.as_ref())?,
        Rpc::Snapshot(chunk) => check_chunk(&from, chunk)?,
        Rpc::TransferLeader { vote, .. } => check_leader(&from, vote)?,
    }
    Ok(request)
}

/// Checks that the vote belongs to the sender, as authenticated by the link, in the incarnation it
/// states.
fn check_sender(from: &Participant, vote: &RaftVote) -> Result<(), String> {
    let (term, named) = (vote.leader_id.term, vote.leader_id.node_id);
    if named != from.raft_id() {
        let Participant { node, incarnation } = from;
        return Err(format!(
            "{node} uses Raft id {named}, not its own in incarnation {incarnation}"
        ));
    }
    check_number("term", term)
}

fn check_number(what: &str, number: u64) -> Result<(), String> {
    if number > NUMBER_MAX { Err(format!("the {what} {number} is out of range")) } else { Ok(()) }
}

fn check_log_id(log_id: Option<&RaftLogId>) -> Result<(), String> {
    let Some(log_id) = log_id else { return Ok(()) };
    check_number("term", log_id.leader_id.term)?;
    check_number("index", log_id.index)
}

fn check_append(from: &Participant, append: &AppendEntriesRequest) -> Result<(), String> {
    let AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } = append;
    check_leader(from, vote)?;
    check_log_id(prev_log_id.as_ref())?;
    check_log_id(leader_commit.as_ref())?;
    let mut prev = *prev_log_id;
    for EntryRecord { log_id, payload } in entries {
        check_log_id(Some(log_id))?;
        let next = prev.map_or(0, |prev| prev.index + 1);
        if log_id.index != next || Some(log_id.leader_id) < prev.map(|prev| prev.leader_id) {
            return Err(format!("entry {log_id} does not follow its predecessor"));
        }
        match payload {
            Payload::Blank | Payload::Normal(RaftRecord::Command(_) | RaftRecord::Found(_)) => {}
            Payload::Membership(membership) => check_membership(membership)?,
        }
        prev = Some(*log_id);
    }
    if prev.is_some_and(|last| last.leader_id > vote.leader_id) {
        return Err("an entry has a later term than its leader".into());
    }
    Ok(())
}

fn check_leader(from: &Participant, vote: &RaftVote) -> Result<(), String> {
    check_sender(from, vote)?;
    if vote.committed { Ok(()) } else { Err(format!("{} was not elected", from.node)) }
}

/// Checks that every voter has a node entry and that every Raft id matches its participant.
fn check_membership(MembershipRecord { configs, nodes }: &MembershipRecord) -> Result<(), String> {
    let is_made = (1..=2).contains(&configs.len()) && !configs.iter().any(BTreeSet::is_empty);
    let are_named = configs.iter().flatten().all(|voter| nodes.contains_key(voter));
    let are_right = nodes.iter().all(|(number, named)| named.raft_id() == *number);
    let are_few = nodes.len() <= NODES_MAX;
    if is_made && are_named && are_right && are_few {
        Ok(())
    } else {
        Err("invalid membership: no voters, too many nodes, or mismatched Raft ids".into())
    }
}

fn check_chunk(from: &Participant, chunk: &SnapshotChunk) -> Result<(), String> {
    let SnapshotChunk { vote, meta, total, offset, data } = chunk;
    check_leader(from, vote)?;
    check_log_id(meta.last_log_id.as_ref())?;
    check_log_id(meta.membership_log_id.as_ref())?;
    check_membership(&meta.membership)?;
    if meta.last_log_id.is_none() || meta.membership_log_id > meta.last_log_id {
        return Err("the snapshot covers no entry".into());
    }
    if meta.last_log_id.is_some_and(|last| last.leader_id > vote.leader_id) {
        return Err("the snapshot has a later term than its leader".into());
    }
    let end = offset.checked_add(data.len() as u64);
    let fits = end.is_some_and(|end| end <= *total) && *total <= SNAPSHOT_MAX;
    if !fits || data.is_empty() || data.len() > CHUNK_BYTES || meta.snapshot_id.len() > 256 {
        return Err(format!("invalid chunk of {} bytes at {offset} of {total}", data.len()));
    }
    Ok(())
}

/// Decodes the response to a request that `me` sent under `vote`. Rejects anything that would break
/// openraft.
pub fn decode_response(me: u64, vote: &RaftVote, bytes: &[u8]) -> Result<RaftResponse, String> {
    if bytes.len() > MESSAGE_MAX {
        return Err(format!("a response of {} bytes is longer than {MESSAGE_MAX}", bytes.len()));
    }
    let reply: RaftResponse = codec::decode(WIRE, bytes)?;
    let higher = match &reply {
        RaftResponse::Append(AppendEntriesResponse::PartialSuccess(_)) => {
            return Err("unexpected partial append".into());
        }
        RaftResponse::Append(AppendEntriesResponse::HigherVote(higher)) if higher <= vote => {
            return Err(format!("the vote {higher} is not higher than {vote}"));
        }
        RaftResponse::Append(AppendEntriesResponse::HigherVote(higher)) => Some(higher),
        RaftResponse::Vote(VoteResponse { vote, last_log_id, .. }) => {
            check_log_id(last_log_id.as_ref())?;
            Some(vote)
        }
        RaftResponse::Snapshot(ChunkResponse::Installed(vote)) => Some(vote),
        RaftResponse::Append(_)
        | RaftResponse::PreVote(_)
        | RaftResponse::Snapshot(_)
        | RaftResponse::TransferLeader => None,
    };
    if let Some(higher) = higher {
        validation::check_term(vote, higher)?;
        if higher.leader_id.node_id == me && higher.leader_id.term > vote.leader_id.term {
            return Err(format!("the vote {higher} was never requested"));
        }
    }
    Ok(reply)
}
