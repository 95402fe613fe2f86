//! The members of other groups, as those groups report them, for display.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream};
use nomad_core::{
    group::advert::CAPACITY_MAX,
    home::GroupName,
    network::{status::NetworkStatus, table::EntryState},
    read::group_read::{GroupReadRequest, GroupReadResponse, GroupReport},
    world::Position,
};

use crate::{AdminCall, reads::GROUPS_IN_FLIGHT_MAX, world_map::ReportOutcome};

/// The number of other groups, nearest first, that are asked. It is half the default of
/// `limits.groupLinks`, so that a map that polls does not displace the links in use.
const REPORTED_GROUPS_MAX: usize = 128;
/// The lifetime of a cached report, or of a failure to get one.
const REPORT_TTL_US: u64 = 2_000_000;
/// The timeout of a request for a report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The network, with the members of the groups that responded.
#[derive(Debug, Default)]
pub struct GroupReports {
    /// The node's snapshot, in which the groups that just failed to respond count as unreachable.
    pub network: NetworkStatus,
    /// The reports, including that of the node's own group.
    pub reports: BTreeMap<GroupName, Arc<GroupReport>>,
    /// About how many objects each importing group has registered.
    pub imported: BTreeMap<GroupName, u64>,
}

impl AdminCall<'_> {
    /// Asks the nearest live groups for their members, except those known to be unreachable.
    pub async fn group_reports(&self) -> GroupReports {
        let (map, view) = (&self.call.service.map, self.call.service.view.load_full());
        let own: Option<GroupName> = view.group().map(|own| own.name.as_str().into());
        let mut network = NetworkStatus::clone(&map.network());
        // A node without a group cannot ask.
        let asked = own.as_ref().map(|own| nearest(&network, own, view.this.position));
        let outcomes = stream::iter(asked.unwrap_or_default())
            .map(async |group| {
                let outcome = self.report_of(&group).await;
                (group, outcome)
            })
            .buffer_unordered(GROUPS_IN_FLIGHT_MAX);
        let outcomes: Vec<_> = outcomes.collect().await;
        let now = self.call.service.system.clock.monotonic();
        map.reports.lock().retain(|_, (at, _)| now.since(*at) < REPORT_TTL_US);
        let mut reports: BTreeMap<_, _> = own
            .zip(self.call.service.group.load.report().await.map(Arc::new))
            .into_iter()
            .collect();
        for (group, outcome) in outcomes {
            match outcome {
                Ok(report) => drop(reports.insert(group, report)),
                Err(since) => drop(network.unreachable.insert(group, since)),
            }
        }
        let table = network.table.as_ref();
        let is_importing = |group: &&GroupName| {
            table
                .and_then(|it| it.entry(group))
                .is_some_and(|it| matches!(it.state, EntryState::Importing { .. }))
        };
        let importing = Vec::from_iter(reports.keys().filter(is_importing).cloned());
        let imported = stream::iter(importing)
            .map(|group| self.imported_by(group))
            .buffer_unordered(GROUPS_IN_FLIGHT_MAX);
        let imported = imported.filter_map(std::future::ready).collect().await;
        GroupReports { network, reports, imported }
    }

    async fn imported_by(&self, group: GroupName) -> Option<(GroupName, u64)> {
        if self.call.service.view.load().is_member_of(&group) {
            return Some((group, self.call.service.group.load.imported()));
        }
        match self
            .call
            .read_group(
                self.call.context_within(REPORT_TIMEOUT),
                &group,
                &GroupReadRequest::Imported,
            )
            .await?
        {
            GroupReadResponse::Imported(count) => Some((group, count)),
            _ => None,
        }
    }

    async fn report_of(&self, group: &GroupName) -> ReportOutcome {
        let (cache, clock) = (&self.call.service.map.reports, &self.call.service.system.clock);
        let cached = cache.lock().get(group).cloned();
        if let Some((at, outcome)) = cached
            && clock.monotonic().since(at) < REPORT_TTL_US
        {
            return outcome;
        }
        let (asked_at, cx) = (clock.wall(), self.call.context_within(REPORT_TIMEOUT));
        let outcome = match self.call.read_group(cx, group, &GroupReadRequest::Details).await {
            Some(GroupReadResponse::Details(report, details)) => {
                Ok(GroupReport { details: *details, ..report })
            }
            _ => Err(asked_at),
        };
        let outcome = outcome.map(|mut report| {
            report.members.truncate(CAPACITY_MAX as usize);
            Arc::new(report)
        });
        cache.lock().insert(Arc::clone(group), (clock.monotonic(), outcome.clone()));
        outcome
    }
}

/// Returns the groups to ask.
pub(super) fn nearest(network: &NetworkStatus, own: &GroupName, to: Position) -> Vec<GroupName> {
    let live = network.table.iter().flat_map(|table| table.live_groups());
    let others =
        live.filter(|(group, _)| *group != own && !network.unreachable.contains_key(*group));
    let mut others: Vec<_> = others
        .map(|(group, entry)| {
            (
                entry
                    .info
                    .as_ref()
                    .map_or(0.0, |info| info.world.geometry.distance_squared(to, info.site)),
                group,
            )
        })
        .collect();
    others.sort_by(|(a, _), (b, _)| a.total_cmp(b));
    others.into_iter().take(REPORTED_GROUPS_MAX).map(|(_, group)| Arc::clone(group)).collect()
}
