//! A group's load and its part of the plan, as the list of groups, the world and the balance show them.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::{backend::Call, status::PositionStatus};
use nomad_core::{
    access::Access,
    balance::{Assessment, GroupLoad},
    home::GroupName,
    network::status::NetworkStatus,
};
use nomad_service::GroupReports;

/// A group's load, as one member estimates it from its own replicas. It is a few seconds old, and
/// more in a group with very many objects.
#[derive(Debug, Clone, Copy, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[cfg_attr(test, schema(as = GroupLoad))]
pub struct LoadStatus {
    /// The number of its objects.
    pub objects: u64,
    /// The total size of their values.
    pub bytes: u64,
    /// How many more bytes its disks have room for, with the reserve for compactions; null if that is unknown.
    #[serde(rename = "freeBytes")]
    pub free_bytes: Option<u64>,
    /// Writes and moves of existing objects, per second.
    pub operations: u64,
    /// The objects that are still to be transferred to another group.
    pub misplaced: u64,
    /// Its bytes or its operations, whichever is more, as a multiple of its fair part. Null for a
    /// group that is not balanced, or unless all balanced groups have reported.
    pub ratio: Option<f64>,
}

/// How a group gets its objects.
#[derive(Debug, Clone, Copy, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[cfg_attr(test, schema(as = GroupPlan))]
pub struct PlanStatus {
    /// The site of its cell.
    pub site: PositionStatus,
    /// The fraction of all ids that it takes. The other objects in its cell go to the next groups.
    pub share: f64,
    /// Whether balancing leaves it alone: its site follows its super-peer, and its share is 1.
    pub pinned: bool,
}

impl PlanStatus {
    /// Returns `None` for a group that the table does not describe.
    pub fn of(group: &str, network: &NetworkStatus) -> Option<Self> {
        let table = network.table.as_ref()?;
        let entry = table.entry(group).filter(|entry| entry.is_live())?;
        let info = entry.info.as_ref()?;
        let pinned = info.profile.is_pinned;
        let assignment = entry.assignment.filter(|_| !pinned);
        Some(Self {
            site: PositionStatus::of(assignment.and_then(|it| it.site).unwrap_or(info.site)),
            share: assignment.map_or(1.0, |it| it.share.fraction()),
            pinned,
        })
    }
}

impl LoadStatus {
    pub fn of(group: &str, load: &GroupLoad, assessment: &Assessment) -> Self {
        let &GroupLoad { objects, bytes, free_bytes, operations, misplaced, .. } = load;
        let ratio = assessment.ratio(group).map(|ratio| (ratio * 100.0).round() / 100.0);
        Self { objects, bytes, free_bytes, operations, misplaced, ratio }
    }

    /// Returns the loads of the groups that have reported; none if the caller may not read all objects.
    pub fn of_reports(call: &Call, known: &GroupReports) -> BTreeMap<GroupName, Self> {
        let is_allowed =
            call.access().is_none_or(|it| Access::sees_everything(it) || it.is_admin());
        let reports = known.reports.iter().filter(|_| is_allowed);
        let loads =
            reports.filter_map(|(group, it)| Some((group.clone(), it.details.load.clone()?)));
        let loads: BTreeMap<_, _> = loads.collect();
        let floor = call.backend().config.network.balance_floor();
        let assessment = Assessment::new(&known.network, &loads, floor);
        loads
            .iter()
            .map(|(group, load)| (group.clone(), Self::of(group, load, &assessment)))
            .collect()
    }
}

/// Returns a group's label, from its own report or else from the network table.
pub fn label_of(group: &str, known: &GroupReports) -> Option<String> {
    let listed =
        || known.network.table.as_ref()?.entry(group)?.info.as_ref()?.profile.label.clone();
    known.reports.get(group).and_then(|report| report.details.label.clone()).or_else(listed)
}
