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
pub const WIRE_VERSION: u8 = 12;

/// The oldest one: that of the previous release.
const OLDEST_SPOKEN: u8 = 11;

/// The first byte of every message. It has stayed the same since wire version 8, because later versions only add or retire variants.
pub const ENCODING: u8 = 8;

/// The content of a variant that no supported release sends. It cannot be built or decoded, and retains the variant's position,
/// by which postcard numbers the later ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Retired {}

/// An inclusive range of wire versions. As text it is `11` or `11-12`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WireVersions {
    pub min: u32,
    pub max: u32,
}

/// Two nodes have no wire version in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("it speaks wire version {theirs}, this node version {ours}; {UPGRADE_REMEDY}")]
pub struct WireMismatch {
    theirs: WireVersions,
    ours: WireVersions,
}

/// The wire version that all nodes of a group or a network speak, according to its table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CommonVersion(pub u8);

impl CommonVersion {
    /// That of a table which records none. Its nodes nonetheless have all that the previous release has.
    pub const OLDEST: Self = Self(ENCODING);
    /// That of the previous release. No node that can be reached speaks less.
    pub const PREVIOUS: Self = Self(OLDEST_SPOKEN);
    pub const NEWEST: Self = Self(WIRE_VERSION);

    pub fn supports(self, feature: Feature) -> bool {
        match feature {
            Feature::MemberFlushes
            | Feature::LiveInSafeQueries
            | Feature::CancelledDrains
            | Feature::LivenessWatermark
            | Feature::Forgetting
            | Feature::Calendars
            | Feature::TaggedOptions
            | Feature::RestrictedEvents
            | Feature::FeedLinks
            | Feature::Guards
            | Feature::Inspection => self >= Self(12),
        }
    }
}

/// Messages and records that nodes of the previous release cannot read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// A member replicates an object's entries in its outbox on request.
    MemberFlushes,
    /// A member serves a safe query with live positions.
    LiveInSafeQueries,
    /// A group table's command that cancels a drain.
    CancelledDrains,
    /// The network table's liveness watermark, and the scan for the deletes that it has passed.
    LivenessWatermark,
    /// A node drops what it has of a forgotten object.
    Forgetting,
    /// A node reports its actors and traces to another node.
    Inspection,
    /// A replica names the candidates of a search in the history by its calendars.
    Calendars,
    /// A rule's options with tags, and what those bring: events of the kind `report`, and texts in the history.
    TaggedOptions,
    /// A node serves the events of only some subjects.
    RestrictedEvents,
    /// Holds, the condition `near`, increments that stop at a bound, and moves in transactions.
    Guards,
    /// A feed names the members to which its node has no link.
    FeedLinks,
}

impl Default for CommonVersion {
    fn default() -> Self {
        Self::OLDEST
    }
}

/// The way out when two nodes have no wire version in common.
pub const UPGRADE_REMEDY: &str = "these releases cannot run together: upgrade one release at a time, or stop all, start all on the new release";

impl WireVersions {
    /// The versions that this release speaks.
    pub const SPOKEN: Self = Self { min: OLDEST_SPOKEN as u32, max: WIRE_VERSION as u32 };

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
        let old = negotiate(&WireVersions::SPOKEN.to_string(), "8-10").unwrap_err();
        assert!(old.contains("version 8-10") && old.contains("version 11-12"), "{old}");
        assert!(old.contains("stop all, start all") && old.contains("at a time"), "{old}");
    }
}
