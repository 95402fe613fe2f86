//! Home epochs: fencing tokens that order the successive homes of an object.

use serde::{Deserialize, Serialize};

use super::object::Version;

/// Identifies one period in which a group is an object's home; the higher epoch is the later home.
///
/// Issued by a hybrid logical clock, so never twice. Versions come from the same clock: an object's
/// next home epoch lies above its version.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct HomeEpoch(pub Version);

impl HomeEpoch {
    /// Below all other epochs: no home.
    pub const NONE: Self = Self(Version { time: 0, node: 0 });
    /// Above all other epochs. A group with this floor (home rule 9) cannot become a home any more
    /// (home rule 19).
    pub const LAST: Self = Self(Version { time: u64::MAX, node: u64::MAX });
    /// The epoch of every object created in a standalone group, which needs no claim. Two groups
    /// that were both standalone may both have an object at this epoch; every other epoch is
    /// unique.
    pub const FIRST: Self = Self(Version { time: 1, node: 0 });
}
