//! The version of all messages between nodes, and its negotiation.
//!
//! A release that adds a message or a record raises [`WIRE_VERSION`] and still speaks the version
//! before, so that a network can be upgraded node by node. Each addition is a [`Feature`], which is used
//! only once the group table, or the network table, records that all nodes concerned speak its version
//! (network rule 14).

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The newest wire version that this release speaks.
pub const WIRE_VERSION: u8 = 11;

/// The oldest one. It is also the first byte of every message, since later versions only add variants.
pub const ENCODING: u8 = 8;

/// The first negotiated version. Releases before it speak only their own.
pub const FIRST_NEGOTIATED: u32 = 8;

/// An inclusive range of wire versions. As text it is `8` or `8-9`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WireVersions {
    pub min: u32,
    pub max: u32,
}

/// Two nodes have no wire version in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("it speaks wire version {theirs}, this node version {ours}; {}", self.remedy())]
pub struct WireMismatch {
    theirs: WireVersions,
    ours: WireVersions,
}

/// The wire version that all nodes of a group or a network speak, according to its table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CommonVersion(pub u8);

impl CommonVersion {
    /// That of a table which records none.
    pub const OLDEST: Self = Self(ENCODING);
    pub const NEWEST: Self = Self(WIRE_VERSION);

    pub fn supports(self, feature: Feature) -> bool {
        self >= feature.since()
    }
}

/// Messages and records that nodes of an older wire version cannot read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    AdoptionReports,
    Balancing,
    /// A group asks to be listed in a way that shows its upgrade, and says whether it is empty.
    Enlisting,
    /// Filters, orders and searches for shapes.
    Filters,
    /// Small objects are stored as one record.
    InlineRecords,
    /// The zones and labels of members and groups.
    Profiles,
    /// A fast query asks only as many members as it needs.
    QueryCovers,
    RecordedMoves,
    RegisterBatches,
    /// The idempotency records of resent requests and of adoptions.
    ResendRecords,
    /// A transfer carries the object's version vector.
    TransferHistory,
    Triggers,
    /// A group names the shape that it cannot compare with a search's area.
    ComplexityRefusals,
    /// A group tells a former member which forced changes have excluded it.
    Exclusions,
    /// One round applies several moves, each with its edit, and records the reports that have the same time.
    Moves,
    /// A group that asks to be listed states its wire version.
    VersionedEnlisting,
    /// A rule records that it is ready and has options for its webhook, a report names the subjects that the webhook
    /// refuses, and a consumer releases events.
    TriggerDelivery,
    /// An object is restored with its events and the time of its position.
    Restores,
    /// A filter has functions.
    FilterFunctions,
    /// A group reports the progress of its import.
    ImportProgress,
    /// Several requests to another group share a message.
    RequestBatches,
    /// A search leaves out the positions before a time.
    RecentPositions,
    /// A trigger reports silent subjects, and may have no fences.
    Silence,
    /// A round checks moves against a speed limit, and records the allowance.
    SpeedLimits,
    /// History rules, and the pending lists in registers.
    History,
    /// A node reports its health and its counters.
    NodeSummaries,
    /// Only a delete ends a rule. A rule records its name's last deletion, and the rules that are united with it.
    RuleLineage,
    /// A salvaged value carries its tracking and its idempotency records.
    CarriedState,
    /// A register logs the order of its writes, and a merge names the writes that it has replaced.
    WriteLogs,
    /// A round reports a full pending list as an outcome of its own.
    HistoryRefusals,
    /// A member can be asked which members it reaches.
    Reachability,
    /// A store records the prefixes that its indexes skip. An older release would write under them without a check.
    UnindexedPrefixes,
    /// Segments and pending lists have format 2, a history rule has fields, and a round merges samples into a segment.
    CompactHistory,
    /// A sweep refreshes the published copies that have not changed, without their values.
    CopyRefreshes,
    /// A node compacts its store on request.
    RequestedCompactions,
    /// The count of a group's objects says how many of them are segments.
    SegmentCounts,
    /// A round applies heartbeats, and records the time of the last one.
    Heartbeats,
    /// A patch replaces one member whole.
    ReplacingPatches,
    /// A node names the reports of devices that it has not stored.
    ReportProblems,
    /// A group's table records that the group must not split, and its recovery from a lost majority.
    SplitPrevention,
    /// An operation has a filter as its condition.
    ValueConditions,
    /// A trigger pairs fences with subjects, alerts on values, or has fields in its events.
    FleetTriggers,
    /// A store indexes its segments by hour and place, and a replica names the candidates of a search in the history.
    SegmentIndex,
    /// A proposal for an existing object is sent as its differences from the last value.
    ValueDeltas,
    /// A proposer tells a replica that its value is chosen.
    ChosenNotices,
    /// Safe moves to another group share a message, and their responses may return in parts.
    ReportBatches,
}

impl Feature {
    /// Returns the wire version that added the feature. A released number never changes.
    pub const fn since(self) -> CommonVersion {
        CommonVersion(match self {
            Self::AdoptionReports
            | Self::Balancing
            | Self::Enlisting
            | Self::Filters
            | Self::InlineRecords
            | Self::Profiles
            | Self::QueryCovers
            | Self::RecordedMoves
            | Self::RegisterBatches
            | Self::ResendRecords
            | Self::TransferHistory
            | Self::Triggers => 9,
            Self::ComplexityRefusals
            | Self::Exclusions
            | Self::FilterFunctions
            | Self::History
            | Self::ImportProgress
            | Self::Moves
            | Self::NodeSummaries
            | Self::RecentPositions
            | Self::RequestBatches
            | Self::Restores
            | Self::Silence
            | Self::SpeedLimits
            | Self::TriggerDelivery
            | Self::VersionedEnlisting => 10,
            Self::CarriedState
            | Self::ChosenNotices
            | Self::CompactHistory
            | Self::CopyRefreshes
            | Self::FleetTriggers
            | Self::Heartbeats
            | Self::HistoryRefusals
            | Self::Reachability
            | Self::ReplacingPatches
            | Self::ReportBatches
            | Self::ReportProblems
            | Self::RequestedCompactions
            | Self::RuleLineage
            | Self::SegmentCounts
            | Self::SegmentIndex
            | Self::SplitPrevention
            | Self::UnindexedPrefixes
            | Self::ValueConditions
            | Self::ValueDeltas
            | Self::WriteLogs => 11,
        })
    }
}

impl Default for CommonVersion {
    fn default() -> Self {
        Self::OLDEST
    }
}

/// The way out when the other node's release predates negotiation.
pub const STOP_ALL_REMEDY: &str =
    "these releases cannot run together: stop all, start all on the new release";

impl WireMismatch {
    fn remedy(&self) -> &'static str {
        if self.theirs.max < FIRST_NEGOTIATED {
            STOP_ALL_REMEDY
        } else {
            "upgrade one release at a time, or stop all, start all on the new release"
        }
    }
}

impl WireVersions {
    /// The versions that this release speaks.
    pub const SPOKEN: Self = Self { min: ENCODING as u32, max: WIRE_VERSION as u32 };

    /// Returns the highest version in both ranges.
    pub fn negotiate(self, theirs: Self) -> Result<u32, WireMismatch> {
        let highest = self.max.min(theirs.max);
        let is_common = highest >= self.min.max(theirs.min);
        is_common.then_some(highest).ok_or(WireMismatch { theirs, ours: self })
    }

    pub fn newest_first(self) -> impl Iterator<Item = u32> {
        (self.min..=self.max).rev()
    }
}

impl fmt::Display for WireVersions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { min, max } = self;
        if min == max { write!(f, "{max}") } else { write!(f, "{min}-{max}") }
    }
}

impl FromStr for WireVersions {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (min, max) = text.split_once('-').unwrap_or((text, text));
        Ok(Self { min: min.parse()?, max: max.parse()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn negotiate(ours: &str, theirs: &str) -> Result<u32, String> {
        let (ours, theirs): (WireVersions, _) = (ours.parse().unwrap(), theirs.parse().unwrap());
        ours.negotiate(theirs).map_err(|error| error.to_string())
    }

    #[test]
    fn highest_common_version_is_chosen_by_both_sides() {
        for (a, b, common) in [("8", "8", 8), ("8", "8-9", 8), ("8-10", "9-11", 10)] {
            assert_eq!((negotiate(a, b), negotiate(b, a)), (Ok(common), Ok(common)));
        }
        assert!(negotiate("8", "9-8").is_err(), "the range is empty");
    }

    #[test]
    fn mismatch_names_both_versions_and_the_remedy() {
        let old = negotiate("8", "5").unwrap_err();
        assert!(old.contains("version 5") && old.contains("version 8"), "{old}");
        assert!(old.contains("stop all, start all") && !old.contains("at a time"), "{old}");
        let distant = negotiate("8", "9-10").unwrap_err();
        assert!(distant.contains("9-10") && distant.contains("one release at a time"), "{distant}");
    }
}
