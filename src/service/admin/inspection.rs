//! Passes an inspection of actors or traces to the nodes that it concerns: one member of each group asks the others.
//!
//! These requests have no trace of their own, so that looking at traces does not overwrite any.

use futures::{StreamExt as _, stream};
use nomad_core::{
    home::GroupName,
    model::wire::Feature,
    read::{
        group_read::{GroupReadRequest, GroupReadResponse},
        inspection::{Findings, Inspection},
    },
};

use super::group_reports::nearest;
use crate::{NodeService, group_requests::members::GROUP_TIMEOUT, reads::GROUPS_IN_FLIGHT_MAX};

impl NodeService {
    /// Returns the findings of a group, by default this node's.
    pub async fn inspect_group(
        &self,
        group: Option<GroupName>,
        inspection: &Inspection,
    ) -> Findings {
        let Some(group) = group.filter(|group| !self.view.load().is_member_of(group)) else {
            return self.group.inspect_members(inspection).await;
        };
        let is_askable = self.map.network().table.as_ref().is_some_and(|table| {
            table.is_live(&group) && table.header.wire_version.supports(Feature::Inspection)
        });
        let Some(remote) = self.writes.homes.remote().filter(|_| is_askable) else {
            return Findings::lacking(group.to_string());
        };
        let cx = self.group.untraced(GROUP_TIMEOUT.as_micros() as u64);
        let request = GroupReadRequest::Inspect(inspection.clone());
        match remote.locations.ask(cx, &group, &request).await {
            Ok(GroupReadResponse::Findings(findings)) => *findings,
            _ => Findings::lacking(group.to_string()),
        }
    }

    /// Returns the findings of this node's group and of the nearest others. The remaining groups count as missing.
    pub async fn inspect_network(&self, inspection: &Inspection) -> Findings {
        let (view, network) = (self.view.load_full(), self.map.network());
        let own = view.group().map(|own| GroupName::from(own.name.as_str()));
        let asked = own.as_ref().map(|own| nearest(&network, own, view.this.position));
        let asked = asked.unwrap_or_default();
        let live = network.table.iter().flat_map(|table| table.live_groups()).map(|it| it.0);
        let unasked = live.filter(|group| Some(*group) != own.as_ref() && !asked.contains(group));
        let missing = unasked.map(ToString::to_string).collect();
        let mut merged = Findings { missing, ..Findings::default() };

        let groups = Vec::from_iter(std::iter::once(None).chain(asked.into_iter().map(Some)));
        let ask = |group| self.inspect_group(group, inspection);
        let mut responses = stream::iter(groups).map(ask).buffer_unordered(GROUPS_IN_FLIGHT_MAX);
        while let Some(findings) = responses.next().await {
            merged.merge(inspection, findings);
        }
        merged.missing.sort();
        merged
    }
}
