//! The read and write options for programs that embed a node.

use std::{sync::Arc, time::Duration};

use nomad_core::{
    group::{RetrievalMode, StorageMode},
    home::GroupName,
    model::{change::Condition, near::Near, position::Spot, time::Expiry},
};

/// Options for a write. The default uses the node's mode and the method's own condition, with no
/// expiry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WriteOptions {
    /// The storage mode, which sets when the write is acknowledged. `None` uses the node's setting,
    /// which is `safe` by default.
    pub mode: Option<StorageMode>,
    /// The precondition. `None` uses the method's default.
    pub condition: Option<Condition>,
    /// A condition on the object's position, for a put, an edit or a delete. It makes the write safe.
    pub near: Option<Near>,
    /// The time at which the object expires. `None` means never.
    pub expires_at: Option<Expiry>,
    /// The media type of the value.
    pub content_type: Option<Arc<str>>,
    /// The object's position. `None` leaves the position of an existing object unchanged.
    pub spot: Option<Spot>,
    /// The timeout. `limits.requestTimeout` is both the default and the maximum.
    pub timeout: Option<Duration>,
}

impl WriteOptions {
    /// Returns options for a write that is acknowledged once this node has it on disk.
    pub fn fast() -> Self {
        Self { mode: Some(StorageMode::Fast), ..Self::default() }
    }

    /// Returns options for a write that is acknowledged once a quorum of the object's replicas has
    /// it on disk.
    pub fn safe() -> Self {
        Self { mode: Some(StorageMode::Safe), ..Self::default() }
    }

    /// Sets the precondition of the write.
    #[must_use]
    pub fn when(self, condition: Condition) -> Self {
        Self { condition: Some(condition), ..self }
    }
}

/// Options for a read. The default uses the node's mode.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReadOptions {
    /// The retrieval mode, which sets the replicas to read. `None` uses the node's setting.
    pub mode: Option<RetrievalMode>,
    /// Whether a query by position may return an incomplete result, instead of failing.
    pub allows_partial: bool,
    /// The timeout. `limits.requestTimeout` is both the default and the maximum.
    pub timeout: Option<Duration>,
}

impl ReadOptions {
    /// Returns options for a read from this node, or else from the nearest replica that responds.
    pub fn fast() -> Self {
        Self { mode: Some(RetrievalMode::Fast), ..Self::default() }
    }

    /// Returns options for a linearizable quorum read.
    pub fn safe() -> Self {
        Self { mode: Some(RetrievalMode::Safe), ..Self::default() }
    }

    /// Returns options for a read that queries all replicas at once.
    pub fn parallel() -> Self {
        Self { mode: Some(RetrievalMode::Parallel), ..Self::default() }
    }
}

/// The objects that a listing covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListingScope {
    /// Those whose home is the node's own group.
    OwnGroup,
    /// Those whose home is this group.
    Group(GroupName),
    /// Those of all groups. Each that exists throughout the listing appears exactly once.
    Network,
}
