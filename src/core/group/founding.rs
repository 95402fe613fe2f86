//! What fresh nodes tell each other about who founds the network, and why a node waits (rule 33).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::model::node_id::NodeId;

/// Maximum number of bootstrap nodes that a node announces. A request of the overlay has at most 1 KiB.
pub const CONTACTS_MAX: usize = 4;

/// A fresh node's precedence as the founder of a network. A lower rank goes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FounderRank {
    /// An operator has run `nomad init` against the node.
    Permitted,
    /// One of its bootstrap addresses is silent, and may belong to a network. So it founds none, and stops the others.
    Unsure,
    /// It is one of its own bootstrap addresses, or has none.
    Seed,
    Other,
    /// It has `bootstrap.requireInit`, and so founds no network.
    Waiting,
}

/// A node that could found the network. The lowest one does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Candidate {
    pub rank: FounderRank,
    /// Whether it was started as a peer, and not as a super-peer.
    pub is_peer: bool,
    pub node: NodeId,
}

/// A fresh node's part in the choice of the founder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidacy {
    pub rank: FounderRank,
    /// Whether the node founds the network unless its next search finds an objection.
    pub is_claiming: bool,
    /// The lowest candidate of the node's last search, if that is another node.
    pub nominee: Option<Candidate>,
    /// Up to [`CONTACTS_MAX`] of the nodes at its bootstrap addresses. A founder needs their answers too.
    pub contacts: Vec<NodeId>,
}

/// What a node has found at its bootstrap addresses, other than itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BootstrapNodes {
    /// The connected nodes, each with the address as it is configured.
    pub connected: BTreeMap<NodeId, String>,
    /// The addresses that are not resolved, or lead to a node that is not connected.
    pub silent: Vec<String>,
    /// Whether all addresses are resolved, and all are those of other nodes.
    pub are_all_foreign: bool,
}

impl BootstrapNodes {
    /// Returns the addresses for which one of `answered` is missing.
    pub fn unanswered(&self, answered: &BTreeSet<NodeId>) -> Vec<String> {
        let connected = self.connected.iter().filter(|(node, _)| !answered.contains(node));
        let addresses = connected.map(|(_, address)| address).chain(&self.silent);
        Vec::from_iter(BTreeSet::from_iter(addresses).into_iter().cloned())
    }

    /// Returns the rank of a node that has these addresses, and would otherwise have `rank`.
    pub fn rank(&self, rank: FounderRank) -> FounderRank {
        match rank {
            FounderRank::Permitted => rank,
            _ if !self.silent.is_empty() => FounderRank::Unsure,
            FounderRank::Seed if self.are_all_foreign => FounderRank::Other,
            rank => rank,
        }
    }
}

/// The reason why a node that has reached no group founds no network.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum FoundingWait {
    #[error("to start a new network, run `nomad init` against one node")]
    Init,
    #[error(
        "waiting for an answer from {}, which may belong to a network; if there is none yet, `nomad init` starts one",
        .0.join(", ")
    )]
    Addresses(Vec<String>),
    #[error(
        "waiting for the node {0}, whose bootstrap addresses may belong to a network; if there is none yet, `nomad init` starts one"
    )]
    UnsureNode(NodeId),
    #[error("waiting for the node {0} to start the network; `nomad init` overrides that")]
    Founder(NodeId),
    #[error(
        "waiting for other nodes that may belong to a network; if there is none, `nomad init` starts one"
    )]
    OtherNodes,
    #[error(
        "this data directory has belonged to a network, so the node waits for one of its groups; `nomad init` starts a \
         new network instead"
    )]
    FormerMember,
    #[error(
        "waiting for the network that this node has reached before; if that is gone for good, \
         `nomad init` starts a new one"
    )]
    ReachedNetwork,
}
