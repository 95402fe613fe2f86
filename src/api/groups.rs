//! The state of each group of the network, as the status, the world and the list of groups show it.

use serde::Serialize;

use nomad_core::{
    group::view::View,
    network::{slot::SLOTS, status::NetworkStatus},
};

/// The state of a group that the network table does not list, or not yet.
const UNLISTED: &str = "unlisted";

/// A group's state in the network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct NetworkGroup {
    /// The group's name.
    pub name: String,
    /// `importing` (it is joining the network), `active`, `draining` (it is transferring its objects
    /// in order to end), `ended`, `lost`, or `unlisted` (not in the network table yet).
    pub state: &'static str,
    /// The number of directory slots that it owns, of 16,384.
    pub slots: u32,
    /// Number of members.
    pub member_count: u32,
    /// False if it does not respond, has ended or is lost.
    pub reachable: bool,
    /// Since when it has not responded to this node, in Unix milliseconds; null if it responds, has
    /// ended or is lost.
    pub unreachable_since: Option<u64>,
}

impl NetworkGroup {
    /// Lists the node's own group, then the table's other groups by name, except those that have
    /// ended.
    pub fn all(view: &View, network: &NetworkStatus) -> Vec<Self> {
        let own = view.group().map(|own| own.name.as_str());
        let listed = network.table.iter().flat_map(|table| {
            table.groups().keys().map(|group| &**group).filter(|group| !table.has_ended(group))
        });
        let names = own.into_iter().chain(listed.filter(|group| Some(*group) != own));
        names.map(|name| Self::of(name, view, network)).collect()
    }

    /// Describes one group, whether the table lists it or not.
    pub fn of(name: &str, view: &View, network: &NetworkStatus) -> Self {
        let own = view.group().filter(|own| own.name == name);
        let entry = network.table.as_ref().and_then(|table| table.entry(name));
        let (state, slots) = match entry {
            Some(entry) => (entry.state_name(), entry.slot_count()),
            None if own.is_some() && !view.is_federated() => ("active", SLOTS.into()),
            None => (UNLISTED, 0),
        };
        let listed_count = entry.and_then(|entry| Some(entry.info.as_ref()?.member_count));
        let is_live = entry.is_none_or(|entry| entry.is_live());
        let unreachable_since = network.unreachable.get(name).filter(|_| is_live).map(|at| at.0);
        Self {
            name: name.to_owned(),
            state,
            slots,
            member_count: own.map(|own| own.count()).or(listed_count).unwrap_or(0),
            reachable: is_live && unreachable_since.is_none(),
            unreachable_since,
        }
    }
}
