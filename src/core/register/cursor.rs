//! The order in which scans visit the registers.

use serde::{Deserialize, Serialize};

use super::shard_of;
use crate::model::object::ObjectId;

/// A position in the order of all registers: by shard, then by id.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RegisterCursor {
    pub shard: u8,
    /// The last register visited; `None` = the start of the shard.
    pub after: Option<ObjectId>,
}

impl RegisterCursor {
    /// Returns the cursor at a register.
    pub fn of(id: &ObjectId) -> Self {
        Self { shard: shard_of(id), after: Some(id.clone()) }
    }
}
