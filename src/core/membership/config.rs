//! Inputs of the membership state machine: its configuration and its persisted state.

use serde::{Deserialize, Serialize};

use crate::{
    group::{Settings, profile::MemberProfile},
    model::time::{UnixMs, UnixSecs},
    salvage::{Departure, DepartureCause, is_merge_recent},
    world::World,
};

/// Durable membership state. Persisted before use; see
/// [`MembershipEffect::Persist`](super::MembershipEffect).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipHardState {
    /// The current incarnation. All lower ones are permanently void.
    #[serde(rename = "claim")]
    pub incarnation: u64,
    /// The only group that the current incarnation may be used for.
    #[serde(rename = "home")]
    pub group: Option<String>,
    /// Wall-clock time of the last change; 0 in files written by earlier versions.
    #[serde(default)]
    pub since: UnixSecs,
    /// Set only by release 0.3.0: the last group that has confirmed this node's leave, until the node asks
    /// to join it again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left: Option<String>,
    /// How the last memberships have ended, oldest first (rule 28).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub departures: Vec<Departure>,
}

impl MembershipHardState {
    /// Returns how a membership has ended, if that is known.
    pub fn departure(&self, group: &str, incarnation: u64) -> Option<DepartureCause> {
        let recorded = self.departures.iter().find(|it| it.incarnation == incarnation);
        let has_left = self.left.as_deref() == Some(group);
        recorded.map(|it| it.cause).or(has_left.then_some(DepartureCause::HandedOff))
    }

    /// Returns whether members of the node's dissolved group may still arrive with their copies.
    pub fn is_merging(&self, now: UnixMs) -> bool {
        let is_recent =
            |cause| matches!(cause, DepartureCause::Dissolved(at) if is_merge_recent(at, now));
        self.departures.iter().any(|departure| is_recent(departure.cause))
    }
}

impl Default for MembershipHardState {
    /// The state of a node that has never run.
    fn default() -> Self {
        Self { incarnation: 1, group: None, since: UnixSecs(0), left: None, departures: Vec::new() }
    }
}

/// Membership configuration. Durations are in microseconds.
#[derive(Debug, Clone)]
pub struct MembershipConfig {
    /// `node.maxPeers`: capacity of a group that this node founds.
    pub capacity: u32,
    /// `group.voters`: maximum number of voters.
    pub voters: u32,
    /// Initial settings of a group that this node founds.
    pub settings: Settings,
    pub profile: MemberProfile,
    /// `node.group.voronoiGrouping`: join the nearest group instead of the first.
    pub voronoi_grouping: bool,
    /// Whether the node's position is random. If its group has stored another one, that stays.
    pub has_random_position: bool,
    /// Whether any discovery source is configured. Without one, the node founds a group at once.
    pub has_sources: bool,
    /// `bootstrap.discoveryWindow`.
    pub discovery_window_us: u64,
    /// Discovery time of a permanent super-peer when no node responds at all; at most the discovery
    /// window.
    pub silence_us: u64,
    /// `bootstrap.provisionalPollInterval`.
    pub provisional_poll_us: u64,
    /// `bootstrap.electionTimeout`: maximum duration of an election or a leadership transfer.
    pub election_timeout_us: u64,
    /// Leader lease: the time voters wait after the link to the leader breaks.
    pub leader_lease_us: u64,
    /// `schedule.healthCheck`.
    pub health_check_us: u64,
    /// `group.removeAfter`.
    pub remove_after_us: u64,
    /// `group.quorumLossGrace`; 0 means unlimited. Where a split is forbidden, it is only the length of a lease.
    pub quorum_loss_grace_us: u64,
    /// Whether `group.quorumLossGrace` is `never` (rule 31).
    pub forbids_split: bool,
    /// `bootstrap.requireInit`.
    pub requires_init: bool,
    /// Time without a quorum response after which the leader reports that it has no majority.
    pub quorum_silent_us: u64,
    /// Time without a link after which a voter is replaced.
    pub suspect_after_us: u64,
    /// Time for which a member removed by an admin command avoids that group, unless it is invited
    /// or restarted.
    /// The removed node enforces this itself; the group would accept it.
    pub rejoin_ban_us: u64,
    pub world: World,
    /// `group.migrationCooldown`.
    pub migration_cooldown_us: u64,
    /// Window in which joins are batched into one change.
    pub gather_us: u64,
    /// Planted bugs.
    #[cfg(test)]
    pub faults: MembershipFaults,
}

/// Planted bugs that the simulation must catch. Only tests can enable them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MembershipFaults {
    /// A node joins another group without advancing its incarnation.
    pub incarnation_is_reused: bool,
    /// A node uses an incarnation before it is durable.
    pub incarnation_is_not_durable: bool,
    /// A super-peer adds a node without confirming its incarnation.
    pub no_confirm: bool,
    /// Two groups may each dissolve into the other.
    pub merge_without_ranking: bool,
    /// Members' rescans are acknowledged on their behalf.
    pub acknowledge_for_others: bool,
    /// The leader removes members that it cannot reach, even if other members reach them.
    pub remove_without_reports: bool,
    /// A node reports its incarnation as void before that is durable.
    pub void_at_once: bool,
    /// A long-silent member is forced out even if it may still hold a lease.
    pub force_out_lease_holders: bool,
    /// A member marked unreachable gets a lease.
    pub lease_despite_mark: bool,
    /// The number of voters may be even.
    pub even_voters: bool,
    /// A member goes by its own `group.quorumLossGrace`, although the table forbids a split.
    pub ignores_forbidden_split: bool,
    /// A former member that forbids a split founds a group when it reaches none.
    pub founds_without_init: bool,
    /// A recovery continues the log of the member that has received the command, instead of the longest committed one.
    pub recovers_from_any_log: bool,
}

impl MembershipConfig {
    /// Returns the planted bugs; always none outside tests.
    pub(super) fn faults(&self) -> MembershipFaults {
        #[cfg(test)]
        return self.faults;
        #[cfg(not(test))]
        return MembershipFaults::default();
    }

    /// Creates a configuration with the default timing.
    pub fn new(capacity: u32, settings: Settings) -> Self {
        const S: u64 = 1_000_000;
        Self {
            capacity,
            voters: 5,
            settings,
            profile: MemberProfile::default(),
            voronoi_grouping: false,
            has_random_position: false,
            has_sources: true,
            discovery_window_us: 5 * S,
            silence_us: 2 * S,
            provisional_poll_us: 30 * S,
            election_timeout_us: 10 * S,
            leader_lease_us: 1_500_000,
            health_check_us: 20 * S,
            remove_after_us: 300 * S,
            quorum_loss_grace_us: 300 * S,
            forbids_split: false,
            requires_init: false,
            quorum_silent_us: 3 * S,
            suspect_after_us: 5 * S,
            rejoin_ban_us: 600 * S,
            world: World::plane(10.0, 10.0),
            migration_cooldown_us: 60 * S,
            gather_us: 100_000,
            #[cfg(test)]
            faults: MembershipFaults::default(),
        }
    }
}
