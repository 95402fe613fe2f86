//! Computes sites and shares by applying the selection rule to sampled objects, and decides whether they are
//! worth the transfers (balance rules 3 and 4).

use std::{collections::BTreeMap, sync::Arc};

use super::{
    Assignment, BalanceMode, Share,
    assessment::{
        Assessment, BalanceState, OBJECT_OVERHEAD_BYTES, UNEVEN_RATIO, Weights, balanced_groups,
    },
    load::{GroupLoad, SAMPLES_MAX, SampledObject},
    plan::{Plan, PlannedGroup},
    sites::SiteSearch,
};
use crate::{model::GroupName, network::table::NetworkTable};

/// The multiple of its fair part that a plan allows a group. The slack keeps cells whole.
const CAP: f64 = 1.15;
/// The most times that the shares are lowered.
const ITERATIONS_MAX: usize = 100;
/// What a plan must gain to replace another: in the fullest group's ratio, or in the part of the load that
/// is outside the group of its cell.
const RATIO_GAIN_MIN: f64 = 0.05;
const SPILL_GAIN_MIN: f64 = 0.1;

/// What a plan is made from. That takes up to seconds, so it runs outside the state machine.
#[derive(Debug, Clone, PartialEq)]
pub struct PlanInput {
    pub table: Arc<NetworkTable>,
    /// With samples, for all balanced groups.
    pub loads: BTreeMap<GroupName, GroupLoad>,
    pub assessment: Assessment,
    /// `spatial.margin`.
    pub margin: f64,
}

struct Sample {
    object: SampledObject,
    home: GroupName,
    /// The fractions of all movable bytes and of all work that it stands for.
    parts: [f64; 2],
}

/// The loads once all transfers of a plan are done.
struct Forecast {
    /// The highest multiple of a fair part.
    ratio: f64,
    /// The part of the load that the group of its cell does not take.
    spilled: f64,
}

struct Planner<'a> {
    input: &'a PlanInput,
    samples: Vec<Sample>,
}

impl PlanInput {
    /// Returns the assignments of a new plan; `None` if the current one is to stay.
    pub fn plan(&self) -> Option<Vec<(GroupName, Assignment)>> {
        let planner = Planner { input: self, samples: self.samples() };
        let assignment = |group: &GroupName| self.table.entry(group)?.assignment;
        let current: Vec<_> = self.assessment.weights.keys().map(assignment).collect();
        // A group that has a position and has opted in starts from there.
        let sites = balanced_groups(&self.table).zip(&current).map(|((_, info), it)| {
            it.and_then(|it| it.site)
                .or(Some(info.site).filter(|site| *site != info.world.centre()))
        });
        let mut sites: Vec<_> = sites.collect();
        let is_above_floor = self.assessment.state != BalanceState::BelowFloor;
        let points =
            planner.samples.iter().filter_map(|it| Some((it.object.position?, it.weight())));
        let caps = self.assessment.weights.values().map(|it| CAP * it.fair).collect();
        let search = SiteSearch::new(self.table.geometry()?, &points.collect::<Vec<_>>(), caps);
        search.into_iter().for_each(|search| search.complete(&mut sites));
        let unshared: Vec<_> =
            sites.iter().map(|site| Some(Assignment { site: *site, share: Share::FULL })).collect();
        let (before, mut plan) = (self.to_plan(&current), self.to_plan(&unshared));
        planner.lower_shares(&mut plan);
        let (old, new) = (planner.forecast(&before), planner.forecast(&plan));
        let lacks_site = current
            .iter()
            .zip(&sites)
            .any(|(it, site)| it.is_none_or(|it| it.site.is_none() && site.is_some()));
        let is_no_worse = new.ratio <= old.ratio.max(UNEVEN_RATIO);
        let has_full_share = before.groups.iter().any(|group| group.share >= Share::FULL);
        let is_idle =
            planner.samples.is_empty() && before.groups.iter().any(|it| it.share < Share::FULL);
        let is_better = is_above_floor && lacks_site && is_no_worse
            || is_above_floor
                && old.ratio >= UNEVEN_RATIO
                && new.ratio <= old.ratio - RATIO_GAIN_MIN
            || new.spilled <= old.spilled - SPILL_GAIN_MIN && new.ratio < UNEVEN_RATIO
            || !has_full_share && !before.groups.is_empty()
            || is_idle;
        let assignments = plan.groups.into_iter().zip(sites);
        is_better.then(|| {
            assignments.map(|(it, site)| (it.name, Assignment { site, share: it.share })).collect()
        })
    }

    /// Builds a plan from an assignment, or none, for each balanced group.
    fn to_plan(&self, assignments: &[Option<Assignment>]) -> Plan {
        let groups =
            balanced_groups(&self.table).zip(assignments).filter_map(|((name, info), it)| {
                let Assignment { site, share } = (*it)?;
                Some(PlannedGroup::new(name.clone(), site.unwrap_or(info.site), share))
            });
        Plan {
            geometry: self.table.geometry().unwrap_or_default(),
            spreads_all: self.table.header.balance.mode == BalanceMode::All,
            groups: groups.collect(),
        }
    }

    /// Weighs each group's samples so that they add up to its parts of the load.
    fn samples(&self) -> Vec<Sample> {
        let mut samples = Vec::new();
        for (group, Weights { parts: [stored, work], .. }) in &self.assessment.weights {
            let Some((load, info)) =
                self.loads.get(group).zip(self.table.entry(group).and_then(|it| it.info.as_ref()))
            else {
                continue;
            };
            let is_valid =
                |it: &&SampledObject| it.position.is_none_or(|at| info.world.bounds().contains(at));
            let mut add = |objects: Vec<&SampledObject>,
                           weight: fn(&SampledObject) -> f64,
                           parts: [f64; 2]| {
                let sum: f64 = objects.iter().map(|it| weight(it)).sum();
                samples.extend(objects.into_iter().map(|object| Sample {
                    object: *object,
                    home: group.clone(),
                    parts: parts.map(|part| part * weight(object) / sum),
                }));
            };
            let is_movable = |it: &&SampledObject| {
                it.position.is_some() || self.table.header.balance.mode == BalanceMode::All
            };
            let size = |it: &SampledObject| it.size_bytes as f64 + OBJECT_OVERHEAD_BYTES;
            add(
                load.stored.iter().take(SAMPLES_MAX).filter(is_valid).filter(is_movable).collect(),
                size,
                [*stored, 0.0],
            );
            let active = load.active.iter().take(SAMPLES_MAX).filter(is_valid);
            add(
                active.filter(|it| !self.assessment.is_hot(it.hash)).collect(),
                |_| 1.0,
                [0.0, *work],
            );
        }
        samples.retain(|sample| sample.weight() > 0.0);
        samples
    }
}

impl Sample {
    fn weight(&self) -> f64 {
        self.parts.iter().sum()
    }
}

impl Planner<'_> {
    /// Returns the index of the planned group that would get a sample without a margin; `None` if it stays
    /// in another one.
    fn target(plan: &Plan, Sample { object, home, .. }: &Sample) -> Option<usize> {
        let home = plan.index_of(home)?;
        match object.is_pinned && object.position.is_none() {
            true => Some(home),
            false => plan.target(object.hash, object.position, Some(home)),
        }
    }

    fn targets(&self, plan: &Plan) -> Vec<Option<usize>> {
        self.samples.iter().map(|sample| Self::target(plan, sample)).collect()
    }

    /// Returns each balanced group's multiple of its fair part, given the samples' `targets`.
    fn ratios(&self, plan: &Plan, targets: &[Option<usize>]) -> Vec<f64> {
        let mut planned = vec![[0.0; 2]; plan.groups.len()];
        for (sample, target) in self.samples.iter().zip(targets) {
            let (object, home) =
                ((sample.object.hash, sample.object.position), plan.index_of(&sample.home));
            let place = plan.with_margin(object, (home, *target), self.input.margin);
            let sums = place.and_then(|place| planned.get_mut(place)).into_iter().flatten();
            sums.zip(sample.parts).for_each(|(sum, part)| *sum += part);
        }
        let ratio = |(group, weights): (&GroupName, &Weights)| {
            let parts = plan.index_of(group).and_then(|index| planned.get(index).copied());
            Weights { parts: parts.unwrap_or(weights.parts), ..*weights }.ratio()
        };
        self.input.assessment.weights.iter().map(ratio).collect()
    }

    fn forecast(&self, plan: &Plan) -> Forecast {
        let is_spilled = |Sample { object, .. }: &&Sample| {
            let owner = object
                .position
                .and_then(|at| plan.groups.get(plan.nearest(at, object.hash, |_| true)?));
            owner.is_some_and(|owner| !owner.takes(object.hash))
        };
        let all: f64 = self.samples.iter().map(Sample::weight).sum();
        let spilled: f64 = self.samples.iter().filter(is_spilled).map(Sample::weight).sum();
        let ratio = self.ratios(plan, &self.targets(plan)).into_iter().fold(0.0, f64::max);
        Forecast { ratio, spilled: spilled / all.max(f64::MIN_POSITIVE) }
    }

    /// Finds the largest shares that keep every group at the cap, or else those that come closest. The
    /// plan has all balanced groups, with full shares.
    fn lower_shares(&self, plan: &mut Plan) {
        let mut targets = self.targets(plan);
        let mut best = (f64::INFINITY, Vec::new());
        for _ in 0..ITERATIONS_MAX {
            let ratios = self.ratios(plan, &targets);
            // Load that cannot move keeps one group above the cap, so the excess of all groups counts.
            let excess: f64 = ratios.iter().map(|ratio| (ratio - CAP).max(0.0).powi(2)).sum();
            if excess < best.0 {
                best = (excess, plan.groups.clone());
            }
            if ratios.iter().all(|ratio| *ratio < CAP * 1.01) {
                break;
            }
            let full = plan
                .groups
                .iter()
                .zip(&ratios)
                .enumerate()
                .filter(|(_, (it, _))| it.share >= Share::FULL);
            let lightest =
                full.min_by(|(_, (_, a)), (_, (_, b))| a.total_cmp(b)).map(|(index, _)| index);
            for (index, (group, ratio)) in plan.groups.iter_mut().zip(&ratios).enumerate() {
                if Some(index) != lightest && *ratio > CAP {
                    group.share = group.share.scaled(CAP / ratio);
                }
            }
            // Shares only fall, so a target changes only when it stops taking the sample.
            for (sample, target) in self.samples.iter().zip(&mut targets) {
                if plan.group(*target).is_some_and(|group| !group.takes(sample.object.hash)) {
                    *target = Self::target(plan, sample);
                }
            }
        }
        plan.groups = best.1;
    }
}
