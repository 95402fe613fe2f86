//! What operators configure about members and groups: names, zones, labels and pinning.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use super::advert::is_group_name;

/// Maximum number of zones that an advert names.
pub const ADVERTISED_ZONES_MAX: usize = 8;

/// The name of a failure domain.
pub type Zone = Arc<str>;

/// A node's settings that its group must know.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberProfile {
    /// `node.name`.
    pub name: Option<String>,
    /// `node.zone`.
    pub zone: Option<Zone>,
    /// `node.group.name`.
    pub label: Option<String>,
    /// `node.group.pinned`; `None` leaves it to the group's site.
    pub pinned: Option<bool>,
}

/// What a node needs to know of a group before it joins.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupProfile {
    pub label: Option<String>,
    /// The number of members in each of its largest zones.
    pub zones: BTreeMap<Zone, u32>,
}

impl MemberProfile {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Checks a profile that another node has sent.
    pub fn is_valid(&self) -> bool {
        let Self { name, zone, label, .. } = self;
        [name.as_deref(), zone.as_deref(), label.as_deref()]
            .into_iter()
            .flatten()
            .all(is_group_name)
    }
}

impl GroupProfile {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Checks a profile that another node has sent.
    pub fn is_valid(&self) -> bool {
        self.zones.len() <= ADVERTISED_ZONES_MAX
            && self.label.as_deref().is_none_or(is_group_name)
            && self.zones.keys().all(|zone| is_group_name(zone))
    }

    /// Returns the number of members in a zone; 0 for a node without one.
    pub fn members_in(&self, zone: Option<&Zone>) -> u32 {
        zone.and_then(|zone| self.zones.get(zone)).copied().unwrap_or(0)
    }
}
