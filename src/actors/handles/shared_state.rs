//! State that one actor provides, and that others read without a message.

use std::sync::Arc;

use nomad_core::{balance::HomeSelector, membership::MembershipHardState, repair::RepairStatus};
use nomad_runtime::StatusCell;

/// Returns the rule that gives each object a group, as this node knows it.
pub type SelectorProvider = Arc<dyn Fn() -> Arc<HomeSelector> + Send + Sync>;

/// The membership's hard state, for its departures. They are set before the node joins its next group.
pub type HardStateCell = StatusCell<MembershipHardState>;

/// Repair status and counters since the node started.
pub type RepairStatusCell = StatusCell<RepairStatus>;
