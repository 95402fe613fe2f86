//! Judges the groups' loads: whether they are even, and otherwise whether anything keeps a plan from being
//! made (balance rules 3 and 4).

use std::collections::BTreeMap;

use strum::IntoStaticStr;

use super::{BalanceMode, load::GroupLoad, plan::id_hash};
use crate::{
    model::{GroupName, object::ObjectId},
    network::{
        status::NetworkStatus,
        table::{EntryState, GroupInfo, NetworkTable},
    },
};

/// Maximum number of groups that are balanced. Planning takes time for each pair of them.
pub const BALANCED_GROUPS_MAX: usize = 1_024;
/// The multiple of its fair part from which a group has too much. Estimates are noisy, so it is below the
/// 1.3 that the manual promises.
pub(super) const UNEVEN_RATIO: f64 = 1.25;
/// What an object costs besides its value, so that empty ones count too.
pub(super) const OBJECT_OVERHEAD_BYTES: f64 = 256.0;
/// For the floor, this many bytes count as one object.
const FLOOR_BYTES_PER_OBJECT: u64 = 16 << 10;
/// Movable objects below this part of the floor are negligible, however many others there are.
const MOVABLE_PART_MIN: f64 = 0.05;
/// The least capacity that a full disk leaves a group, as a fraction.
const CAPACITY_MIN: f64 = 0.05;

/// The load of the fullest group below which nothing is planned. One of the two must be reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BalanceFloor {
    pub objects: u64,
    /// Per second.
    pub operations: u64,
}

/// Why there is, or is not, a new plan to be made.
#[derive(Debug, Clone, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum BalanceState {
    /// There is no network table.
    Standalone,
    Off,
    Paused,
    /// Fewer than two groups are unpinned hosts.
    TooFewGroups,
    TooManyGroups,
    Unreachable(GroupName),
    /// A group is importing or draining, or the directory is being rebuilt, or objects are being adopted.
    Changing,
    /// The group has not reported its load.
    Measuring(GroupName),
    BelowFloor,
    Even,
    /// A group has too much, or has no assignment yet.
    Uneven,
}

/// A balanced group's load in relation to the others.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Weights {
    /// Its fractions of all movable bytes and of all work. Those of a negligible total are 0.
    pub parts: [f64; 2],
    /// The fraction that its capacity entitles it to.
    pub fair: f64,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Assessment {
    pub state: BalanceState,
    /// Objects whose work cannot be divided, each with its group and its operations per second.
    pub hot: Vec<(GroupName, ObjectId, u64)>,
    /// Empty unless all balanced groups have reported.
    pub(super) weights: BTreeMap<GroupName, Weights>,
}

impl Weights {
    pub fn ratio(self) -> f64 {
        let [stored, work] = self.parts;
        stored.max(work) / self.fair
    }
}

/// Returns the groups among which the load is spread: the unpinned hosts in the root's world.
pub fn balanced_groups(table: &NetworkTable) -> impl Iterator<Item = (&GroupName, &GroupInfo)> {
    let world = table.entry(table.root()).and_then(|root| Some(root.info.as_ref()?.world));
    let hosts = table.live_groups().filter(|(group, _)| table.can_host(group));
    let hosts = hosts.filter_map(|(group, entry)| Some((group, entry.info.as_ref()?)));
    hosts.filter(move |(_, info)| !info.profile.is_pinned && Some(info.world) == world)
}

impl BalanceState {
    /// Returns the reason, if any, for which no plan is made whatever the loads are.
    pub fn obstacle(network: &NetworkStatus) -> Option<Self> {
        let Some(table) = &network.table else { return Some(Self::Standalone) };
        let (settings, count) = (table.header.balance, balanced_groups(table).count());
        let mut live = table.live_groups().map(|(_, entry)| entry);
        let is_changing = table.header.rebuild.is_some()
            || table.is_adopting()
            || live.any(|entry| entry.state != EntryState::Active || entry.is_draining());
        let unreachable = network.unreachable.keys().find(|group| table.is_live(group));
        let obstacles = [
            (settings.mode == BalanceMode::Off).then_some(Self::Off),
            settings.is_paused.then_some(Self::Paused),
            // A group that is importing cannot take objects yet.
            (count < 2 && !is_changing).then_some(Self::TooFewGroups),
            (count > BALANCED_GROUPS_MAX).then_some(Self::TooManyGroups),
            unreachable.cloned().map(Self::Unreachable),
            is_changing.then_some(Self::Changing),
        ];
        obstacles.into_iter().flatten().next()
    }

    /// Returns the state's name in the API.
    pub fn as_str(&self) -> &'static str {
        self.into()
    }
}

impl Assessment {
    pub fn new(
        network: &NetworkStatus,
        loads: &BTreeMap<GroupName, GroupLoad>,
        floor: BalanceFloor,
    ) -> Self {
        let groups = network.table.iter().flat_map(|table| balanced_groups(table));
        let reports = groups.map(|(group, info)| Ok((group, info, loads.get(group).ok_or(group)?)));
        let spreads_all =
            network.table.as_ref().is_some_and(|it| it.header.balance.mode == BalanceMode::All);
        let mut assessment = match reports.collect::<Result<Vec<_>, &GroupName>>() {
            Ok(reports) => Self::of_reports(&reports, floor, spreads_all),
            Err(group) => {
                let state = BalanceState::Measuring(group.clone());
                Self { state, hot: Vec::new(), weights: BTreeMap::new() }
            }
        };
        let is_unassigned = |group: &GroupName| {
            let entry = network.table.as_ref().and_then(|table| table.entry(group));
            entry.is_none_or(|entry| entry.assignment.is_none())
        };
        if assessment.state == BalanceState::Even && assessment.weights.keys().any(is_unassigned) {
            assessment.state = BalanceState::Uneven;
        }
        assessment.state = BalanceState::obstacle(network).unwrap_or(assessment.state);
        assessment
    }

    fn of_reports(
        reports: &[(&GroupName, &GroupInfo, &GroupLoad)],
        floor: BalanceFloor,
        spreads_all: bool,
    ) -> Self {
        let loads = || reports.iter().map(|(.., load)| *load);
        let count = reports.len().max(1) as f64;
        // With half of a group's fair part, it would unbalance any group.
        let hot_from = (loads().map(|it| it.operations as f64).sum::<f64>() / count / 2.0).max(1.0);
        let hot_of = |load: &GroupLoad| {
            let is_hot =
                |(_, rate): &(_, u64)| *rate as f64 >= hot_from && *rate >= floor.operations / 2;
            load.hottest.clone().filter(is_hot)
        };
        let amounts = |load: &GroupLoad| {
            let work = load.operations.saturating_sub(hot_of(load).map_or(0, |(_, rate)| rate));
            [load.bytes as f64 + load.objects as f64 * OBJECT_OVERHEAD_BYTES, work as f64]
        };
        let floor_parts = |load: &GroupLoad| {
            let (objects, [_, work]) =
                (load.objects.max(load.bytes / FLOOR_BYTES_PER_OBJECT), amounts(load));
            [objects as f64 / floor.objects.max(1) as f64, work / floor.operations.max(1) as f64]
        };
        let add = |[a, b]: [f64; 2], [c, d]: [f64; 2]| [a + c, b + d];
        let [stored_sum, work_sum] = loads().map(amounts).fold([0.0; 2], add);
        // Half of the floor leaves a gap, so that a load near the floor does not switch a plan on and off.
        let [has_stored, has_work] =
            loads().map(floor_parts).fold([0.0; 2], add).map(|it| it >= 0.5);
        let capacity = |info: &GroupInfo, load: &GroupLoad| {
            let members = f64::from(info.member_count) / f64::from(info.replication_factor.max(1));
            // A group is limited once its disk could not take twice the mean.
            let [stored, _] = amounts(load);
            let room =
                load.free_bytes.map(|free| (stored + free as f64) / (2.0 * stored_sum / count));
            members.max(1.0)
                * room.filter(|it| !it.is_nan()).map_or(1.0, |it| it.clamp(CAPACITY_MIN, 1.0))
        };
        let capacity_sum: f64 = reports.iter().map(|(_, info, load)| capacity(info, load)).sum();
        let movable_sum: f64 = loads().map(|load| load.movable_bytes(spreads_all)).sum();
        let has_stored = has_stored
            && movable_sum >= MOVABLE_PART_MIN * floor.objects as f64 * OBJECT_OVERHEAD_BYTES;
        let weights = reports.iter().map(|(group, info, load)| {
            let [_, work] = amounts(load);
            let fair = capacity(info, load) / capacity_sum;
            let movable = load.movable_bytes(spreads_all) / movable_sum.max(1.0);
            let part = |is_counted, part| if is_counted { part } else { 0.0 };
            let parts = [part(has_stored, movable), part(has_work, work / work_sum)];
            (GroupName::clone(group), Weights { parts, fair })
        });
        let weights: BTreeMap<_, _> = weights.collect();
        let state = match loads().flat_map(floor_parts).any(|part| part >= 1.0) {
            false => BalanceState::BelowFloor,
            true if weights.values().all(|it| it.ratio() < UNEVEN_RATIO) => BalanceState::Even,
            true => BalanceState::Uneven,
        };
        let hot = reports.iter().filter_map(|(group, _, load)| {
            hot_of(load).map(|(id, rate)| (GroupName::clone(group), id, rate))
        });
        Self { state, hot: hot.collect(), weights }
    }

    /// Returns a balanced group's load as a multiple of its fair part.
    pub fn ratio(&self, group: &str) -> Option<f64> {
        self.weights.get(group).map(|weights| weights.ratio())
    }

    pub(super) fn is_hot(&self, hash: u64) -> bool {
        self.hot.iter().any(|(_, id, _)| id_hash(id) == hash)
    }
}
