//! The state machine of the `balancer` actor: on the root's super-peer, it collects the groups' loads and
//! has a new plan computed and committed when one is due (balance rule 4).
//!
//! All its state is timing, so a new super-peer only delays a plan.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    Assignment, Share,
    assessment::{Assessment, BalanceFloor, BalanceState, balanced_groups},
    load::{GroupLoad, SAMPLES_MAX},
    planner::PlanInput,
};
use crate::{
    model::{GroupName, time::MonotonicUs, trace::Traceable},
    network::{command::NetworkCommand, status::NetworkStatus, table::NetworkTable},
    state_machine::{Now, StateMachine},
};

/// The loads are collected this many times within `after_us`.
const POLLS: u64 = 3;
/// The least pause for each group that is asked, so that the root's work is the same at any size.
const PAUSE_PER_GROUP_US: u64 = 50_000;
/// Shares below 1 are reviewed at this multiple of `after_us`.
const REVIEW_FACTOR: u64 = 4;
/// The samples of each kind that all groups send together.
const ALL_SAMPLES_MAX: usize = 65_536;

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct BalancerOptions {
    /// How long the load must be uneven among the same groups.
    pub after_us: u64,
    pub floor: BalanceFloor,
    /// `spatial.margin`.
    pub margin: f64,
}

#[derive(Debug, Clone, PartialEq, strum::IntoStaticStr)]
pub enum BalancerEvent {
    Tick,
    /// Completion of [`BalancerEffect::Collect`], with the groups that have reported.
    Collected(BTreeMap<GroupName, GroupLoad>),
    /// Completion of [`BalancerEffect::Plan`].
    Planned(Option<Vec<(GroupName, Assignment)>>),
    /// Completion of [`BalancerEffect::Commit`], whether it has succeeded or not.
    Committed,
}

impl Traceable for BalancerEvent {
    fn kind(&self) -> &'static str {
        self.into()
    }
}

#[derive(Debug, Clone, PartialEq)]
pub enum BalancerEffect {
    /// Ask groups for their loads, with this many samples of each kind.
    Collect { groups: Vec<GroupName>, samples: usize },
    /// Run [`PlanInput::plan`].
    Plan(Box<PlanInput>),
    /// Change the network table.
    Commit(NetworkCommand),
}

/// State outside the balancer that a step may read.
#[derive(Debug)]
pub struct BalancerEnv {
    pub network: Arc<NetworkStatus>,
    /// The group of which this node is the super-peer.
    pub led_group: Option<GroupName>,
}

#[derive(Debug)]
pub struct Balancer {
    options: BalancerOptions,
    /// When to collect next; `None` while an effect is in flight.
    poll_at: Option<MonotonicUs>,
    /// Since when the load has been uneven among these groups.
    uneven: Option<(MonotonicUs, Vec<GroupName>)>,
    review_at: MonotonicUs,
    /// Whether the collection in flight is for a plan.
    is_sampling: bool,
}

impl StateMachine for Balancer {
    type Event = BalancerEvent;
    type Effect = BalancerEffect;
    type Env<'a> = BalancerEnv;

    fn step(&mut self, now: Now, event: BalancerEvent, env: &BalancerEnv) -> Vec<BalancerEffect> {
        let now = now.monotonic;
        if event == BalancerEvent::Tick && self.poll_at.is_none_or(|at| now < at) {
            return Vec::new();
        }
        let table = env.network.table.as_ref().filter(|table| {
            env.led_group.as_ref() == Some(table.root())
                && BalanceState::obstacle(&env.network).is_none()
        });
        let effect = table.and_then(|table| match event {
            BalancerEvent::Tick => Some(self.collect(table, false)),
            BalancerEvent::Collected(loads) => self.on_collected(now, &env.network, table, loads),
            BalancerEvent::Planned(plan) => {
                plan.map(NetworkCommand::Assign).map(BalancerEffect::Commit)
            }
            BalancerEvent::Committed => None,
        });
        self.uneven.take_if(|_| table.is_none());
        let groups = table.map_or(0, |table| balanced_groups(table).count()) as u64;
        let pause_us = (self.options.after_us / POLLS).max(groups * PAUSE_PER_GROUP_US);
        self.poll_at = effect.is_none().then(|| now.plus_us(pause_us));
        effect.into_iter().collect()
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        self.poll_at
    }
}

impl Balancer {
    pub fn new(options: BalancerOptions) -> Self {
        let start = MonotonicUs::default();
        Self { options, poll_at: Some(start), uneven: None, review_at: start, is_sampling: false }
    }

    fn collect(&mut self, table: &NetworkTable, is_sampling: bool) -> BalancerEffect {
        let groups: Vec<_> = balanced_groups(table).map(|(group, _)| group.clone()).collect();
        let samples = (ALL_SAMPLES_MAX / groups.len().max(1)).min(SAMPLES_MAX);
        self.is_sampling = is_sampling;
        BalancerEffect::Collect { groups, samples: if is_sampling { samples } else { 0 } }
    }

    fn on_collected(
        &mut self,
        now: MonotonicUs,
        network: &NetworkStatus,
        table: &Arc<NetworkTable>,
        loads: BTreeMap<GroupName, GroupLoad>,
    ) -> Option<BalancerEffect> {
        let assessment = Assessment::new(network, &loads, self.options.floor);
        if matches!(assessment.state, BalanceState::Measuring(_)) {
            return None;
        }
        if self.is_sampling {
            (self.uneven, self.review_at) =
                (None, now.plus_us(REVIEW_FACTOR * self.options.after_us));
            let (table, margin) = (Arc::clone(table), self.options.margin);
            return Some(BalancerEffect::Plan(Box::new(PlanInput {
                table,
                loads,
                assessment,
                margin,
            })));
        }
        let groups: Vec<_> = loads.into_keys().collect();
        let since =
            self.uneven.take().filter(|(_, before)| *before == groups).map_or(now, |it| it.0);
        self.uneven = (assessment.state == BalanceState::Uneven).then_some((since, groups));
        let is_partial = |it: Assignment| it.share < Share::FULL || it.site.is_none();
        let is_due = match self.uneven {
            Some(_) => now.since(since) >= self.options.after_us,
            None => {
                now >= self.review_at
                    && table.live_groups().any(|(_, it)| it.assignment.is_some_and(is_partial))
            }
        };
        is_due.then(|| self.collect(table, true))
    }
}
