//! Messages between a subscriber and a feed. Variant order is part of the encoding.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Scope, ScopeId, WatchedObject};
use crate::{
    home::remote_groups::Contact,
    model::{
        node_id::NodeId,
        object::{ObjectId, Version},
        position::Spot,
    },
};

/// Maximum number of scopes that one request adds, removes or names.
pub const REQUEST_SCOPES_MAX: usize = 2_048;

/// A point in one node's feed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedCursor {
    /// Random; changes whenever the feed may have missed a change.
    pub incarnation: u64,
    /// The number of the next change.
    pub seq: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, strum::IntoStaticStr)]
pub enum FeedRequest {
    /// Asks for the group's members.
    Members,
    /// Changes the scopes of a session. A session ends when it is not used for a while.
    Subscribe {
        /// Chosen at random by the subscriber.
        session: u64,
        /// Whether the request opens the session.
        is_new: bool,
        added: Vec<(ScopeId, Scope)>,
        removed: Vec<ScopeId>,
    },
    /// Asks for the session's changes from `seq` on. The response waits for up to a second until
    /// there is one, or the group's epoch differs from `epoch`.
    Poll { session: u64, seq: u64, epoch: u64 },
    /// Asks which objects of these scopes have changed since a cursor.
    History { since: FeedCursor, scopes: Vec<Scope> },
    /// Asks to which members the node has no link. Needs [`Feature::FeedLinks`](crate::model::wire::Feature::FeedLinks).
    Links,
}

/// A node's links to the other members of its group (watch rule 17).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberLinks {
    pub unlinked: Vec<NodeId>,
    /// The number of links that the node has ever had. It shows a link that came and went between two requests.
    pub opened: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FeedResponse {
    Members {
        epoch: u64,
        members: Vec<Contact>,
    },
    /// The scopes apply to all changes from `head` on.
    Subscribed {
        head: FeedCursor,
    },
    Changes(FeedBatch),
    /// `None` if the feed cannot name all of them.
    History(Option<Vec<ObjectId>>),
    /// The session has ended, and must be opened again.
    UnknownSession,
    /// The node has no group, is at its limit of sessions or scopes, or the request is invalid.
    Refused,
    Links(MemberLinks),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FeedBatch {
    pub items: Vec<FeedItem>,
    /// The `seq` of the next poll.
    pub next: u64,
    /// Whether the buffer has dropped changes that the subscriber has not seen.
    pub has_gap: bool,
    /// The group's epoch at this node.
    pub epoch: u64,
    /// Whether the node has had rounds with an unknown outcome for a while.
    pub is_in_doubt: bool,
}

/// A change of one object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FeedItem {
    /// A chosen value.
    Object(Arc<WatchedObject>),
    /// A chosen tombstone. That of an expired object has the object's version.
    Gone { id: ObjectId, version: Version },
    /// The group is not the object's home, or no longer.
    Left { id: ObjectId },
    /// A live move. The node that reports it also persists it.
    Live { id: ObjectId, spot: Spot, version: Version },
}

impl FeedItem {
    pub fn id(&self) -> &ObjectId {
        match self {
            Self::Object(object) => &object.id,
            Self::Gone { id, .. } | Self::Left { id } | Self::Live { id, .. } => id,
        }
    }

    /// Returns the position that the item reports.
    pub fn spot(&self) -> Option<&Spot> {
        match self {
            Self::Object(object) => object.spot.as_ref(),
            Self::Live { spot, .. } => Some(spot),
            Self::Gone { .. } | Self::Left { .. } => None,
        }
    }

    /// Checks an item from another node.
    pub fn is_valid(&self) -> bool {
        !self.id().is_hidden() && self.spot().is_none_or(Spot::is_valid)
    }

    pub(super) fn size_bytes(&self) -> usize {
        let object = match self {
            Self::Object(object) => 256 + object.value.as_ref().map_or(0, |value| value.len()),
            _ => 0,
        };
        128 + self.id().as_str().len() + object
    }
}
