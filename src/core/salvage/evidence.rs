//! What a former member finds out about its former group and about an object's home.

use crate::{
    group::exclusion::Exclusion,
    history::Segment,
    model::{object::Version, time::UnixMs},
    network::table::NetworkTable,
    register::Value,
};

/// The input of a decision, beside the copy. `None` = not found out yet.
#[derive(Debug, Clone, Default)]
pub struct Evidence {
    pub group: Option<GroupState>,
    /// The result of a safe read.
    pub home: Option<HomeValue>,
    /// Whether that read has returned a segment of a history.
    pub is_home_segment: bool,
    /// Whether another object of the copy's transaction has the value that the commit gave it.
    pub is_commit_witnessed: Option<bool>,
    /// Whether the node has been in its present group for [`PATIENCE_US`](super::PATIENCE_US).
    pub is_overdue: bool,
    pub now: UnixMs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HomeValue {
    Absent,
    Present(Version),
    Unrecoverable,
}

/// The state of a former group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupState {
    Live(Exclusion),
    /// It is listed and does not respond, is about to be listed, or the table cannot be confirmed.
    Unreachable,
    /// It is live, but cannot name its forced changes. The table counts them.
    Undisclosed {
        may_have_forced: bool,
    },
    /// It has transferred its objects to other groups.
    Ended {
        may_have_forced: bool,
    },
    Lost,
    /// It is in no network with this node, and does not respond.
    Unlisted,
}

impl Evidence {
    pub fn set_home(&mut self, value: &Value) {
        self.home = Some(HomeValue::of(value));
        self.is_home_segment = is_segment(value);
    }

    /// Returns whether the events and positions of a copy that is discarded are still merged (trigger rule 15). A discard
    /// without a read of the home means that no forced change can have dropped them.
    pub fn needs_logs_of_discarded_copy(&self) -> bool {
        self.home.is_some()
    }
}

pub(super) fn is_segment(value: &Value) -> bool {
    value.object().and_then(Segment::of).is_some()
}

impl HomeValue {
    pub fn of(value: &Value) -> Self {
        match value {
            Value::Live(object) => Self::Present(object.version),
            Value::Absent | Value::Tombstone(_) => Self::Absent,
            Value::Unrecoverable(_) | Value::Damaged(_) => Self::Unrecoverable,
        }
    }
}

impl GroupState {
    /// Returns the state from the node's own table, which may be stale; `None` if the table must be
    /// confirmed. The end of a group is final, and a standalone group has nobody to ask.
    pub fn from_stored(
        table: Option<&NetworkTable>,
        group: &str,
        is_federated: bool,
    ) -> Option<Self> {
        let is_listed = table.is_some_and(|table| table.is_live(group));
        let without_network = if is_listed { Self::Unreachable } else { Self::Unlisted };
        let gone = table.and_then(|table| Self::if_gone(table, group));
        gone.or((!is_federated).then_some(without_network))
    }

    fn if_gone(table: &NetworkTable, group: &str) -> Option<Self> {
        let lost = table.lost_at(group).map(|_| Self::Lost);
        let may_have_forced = has_forced(table, group);
        lost.or(table.has_ended(group).then_some(Self::Ended { may_have_forced }))
    }

    /// Returns the state from a confirmed table (network rule 7), and from the group's response if
    /// it has given one.
    pub fn from_confirmed(table: &NetworkTable, group: &str, response: Option<Exclusion>) -> Self {
        Self::if_gone(table, group).unwrap_or(match (table.is_live(group), response) {
            (true, Some(Exclusion::Unknown)) => {
                Self::Undisclosed { may_have_forced: has_forced(table, group) }
            }
            (true, Some(exclusion)) => Self::Live(exclusion),
            (true, None) | (false, Some(_)) => Self::Unreachable,
            (false, None) => Self::Unlisted,
        })
    }
}

fn has_forced(table: &NetworkTable, group: &str) -> bool {
    table.entry(group).and_then(|entry| entry.info.as_ref()).is_some_and(|info| info.forced > 0)
}
