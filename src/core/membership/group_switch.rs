//! Group switch: durably void the incarnation, delete the log, durably bind the next incarnation,
//! then join or found a group.
//!
//! Each step starts from durable state, so a node that crashes midway either resumes after its
//! restart or has no group.

use super::{
    Membership, MembershipEffect, MembershipHardState, MembershipStage,
    join::{JoinTarget, Joining},
    output::PendingRequest,
    timer::ActiveTime,
};
use crate::{
    group::{
        group_name,
        log_state::LogState,
        table::{GroupTable, MemberEntry},
        view::RoleState,
    },
    model::wire::CommonVersion,
    salvage::DepartureCause,
    state_machine::Ticket,
};

/// Destination of a group switch.
#[derive(Debug, Clone)]
pub(super) enum SwitchGoal {
    /// Search for a group, preferring the named one.
    Discover(Option<String>),
    /// Join this group.
    Join(JoinTarget),
    /// Found a new group.
    Found,
    /// Stay without a group, after an admin command.
    Idle,
}

/// A group switch in progress.
#[derive(Debug)]
pub(super) struct GroupSwitch {
    goal: SwitchGoal,
    /// The step in flight.
    waiting: Option<(Ticket, SwitchStep)>,
    next_at: ActiveTime,
    /// Whether the incarnation has been a member, in which case it cannot join again.
    is_used: bool,
    /// Whether the previous group was dissolved.
    dissolved: bool,
}

#[derive(Debug, Clone)]
enum SwitchStep {
    Persist(MembershipHardState),
    LeaveLog,
    FoundLog,
    /// The log is founded; its table arrives with the next log state.
    AwaitTable,
}

impl GroupSwitch {
    pub(super) fn state(&self) -> RoleState {
        match self.goal {
            SwitchGoal::Idle => RoleState::Leaving,
            SwitchGoal::Join(_) => RoleState::Joining,
            _ if self.dissolved => RoleState::Dissolved,
            _ => RoleState::Discovering,
        }
    }

    /// Returns whether the node can follow an invitation because it has no specific group to join.
    pub(super) fn accepts_invitation(&self) -> bool {
        matches!(self.goal, SwitchGoal::Discover(_) | SwitchGoal::Found | SwitchGoal::Idle)
    }

    /// Returns whether the incarnation is bound to a new group whose log is being created.
    fn is_founding(&self) -> bool {
        matches!(self.waiting, Some((_, SwitchStep::FoundLog | SwitchStep::AwaitTable)))
    }
}

impl Membership {
    pub(super) fn on_started(&mut self, log: LogState) {
        let is_member = log.table.as_ref().is_some_and(|table| self.is_member_in(table));
        let own_group = self.binding.group().cloned();
        // A node that has stopped while it founded its first group is still fresh.
        let first_group = group_name(&self.node(), 1);
        let is_fresh = self.binding.incarnation() == 1
            && log.table.is_none()
            && own_group.as_ref().is_none_or(|group| *group == first_group);
        if !is_fresh {
            self.joins.founding_mut().on_former_membership();
        }
        if is_member {
            self.binding.set_log(log);
            self.become_member();
        } else if own_group.is_some_and(|own_group| {
            own_group != group_name(&self.node(), self.binding.incarnation())
        }) && log.table.is_none()
        {
            // The node had asked to join and may have been admitted: retain the incarnation until
            // it chooses another group.
            self.start_discovery(None);
        } else {
            // The node has stopped before it had recorded what its log shows.
            let own = log.table.filter(|table| self.binding.is_for(&table.name));
            if own.is_some_and(|table| !table.entries.contains_key(&self.node())) {
                self.binding.record_departure(DepartureCause::Removed);
            }
            self.switch_group(SwitchGoal::Discover(None));
        }
    }

    /// Returns whether a newly founded group is only waiting for its table.
    pub(super) fn is_awaiting_table(&self) -> bool {
        matches!(
            &self.stage,
            MembershipStage::Switching(GroupSwitch {
                waiting: Some((_, SwitchStep::AwaitTable)),
                ..
            })
        )
    }

    /// Abandons the current group or search and switches to `goal`.
    pub(super) fn switch_group(&mut self, goal: SwitchGoal) {
        let goal = match goal {
            SwitchGoal::Join(target)
                if self.joins.is_banned_from(self.clock.now(), &target.group) =>
            {
                SwitchGoal::Discover(None)
            }
            goal => goal,
        };
        if let MembershipStage::Switching(switch) = &mut self.stage {
            // Let the step in flight finish first: the durable state must be known.
            switch.goal = goal;
            switch.waiting.take_if(|(_, step)| matches!(step, SwitchStep::AwaitTable));
            self.output.request_rerun();
            return;
        }
        let dissolved = self.table().is_some_and(|table| table.dissolved.is_some());
        self.step_down();
        let next_at = self.clock.now();
        let is_used = self.is_member();
        self.enter(MembershipStage::Switching(GroupSwitch {
            goal,
            waiting: None,
            next_at,
            is_used,
            dissolved,
        }));
    }

    /// Returns the entry with which this node joins or founds a group.
    pub(super) fn own_entry(&self) -> MemberEntry {
        MemberEntry {
            member: self.this.member().clone(),
            incarnation: self.binding.incarnation(),
            permanent: self.this.is_permanent(),
        }
    }

    /// Returns whether `incarnation` is current and bound to `group`, as a super-peer's `Confirm`
    /// asks.
    pub(super) fn is_bound_to(&self, group: &str, incarnation: u64) -> bool {
        let stays = match &self.stage {
            MembershipStage::Switching(switch) => switch.is_founding(),
            _ => true,
        };
        stays && self.binding.is_for(group) && self.binding.incarnation() == incarnation
    }

    pub(super) fn run_switch(&mut self) {
        let MembershipStage::Switching(switch) = &self.stage else { return };
        if switch.waiting.is_some() {
            return;
        }
        let (goal, next_at, is_used) = (switch.goal.clone(), switch.next_at, switch.is_used);
        if !self.clock.is_due(next_at) {
            return;
        }
        let own = group_name(&self.node(), self.binding.incarnation());
        match (self.binding.group(), goal) {
            (Some(own_group), SwitchGoal::Join(target))
                if *own_group == target.group && !is_used =>
            {
                let joining = Joining::new(target, self.clock.now());
                self.enter(MembershipStage::Joining(joining));
            }
            (Some(own_group), SwitchGoal::Found)
                if *own_group == own && !self.binding.has_log() =>
            {
                self.found(own)
            }
            (Some(_), _) => {
                let increment = u64::from(!self.config.faults().incarnation_is_reused);
                let incarnation = self.binding.incarnation().saturating_add(increment);
                let (since, before) = (self.clock.wall(), self.binding.hard_state().clone());
                self.persist(MembershipHardState { incarnation, group: None, since, ..before });
            }
            (None, _) if self.binding.has_log() => {
                let ticket = self.wait_for(SwitchStep::LeaveLog);
                self.output.emit(MembershipEffect::LeaveLog { ticket });
            }
            (None, SwitchGoal::Join(JoinTarget { group, .. })) => self.bind(group),
            (None, SwitchGoal::Found) => self.bind(own),
            (None, SwitchGoal::Discover(prefer)) => self.start_discovery(prefer),
            (None, SwitchGoal::Idle) => {
                self.enter(MembershipStage::Idle);
                self.finish_leave_request(Ok(()));
            }
        }
    }

    fn bind(&mut self, group: String) {
        let (since, before) = (self.clock.wall(), self.binding.hard_state().clone());
        let left = before.left.clone().filter(|left| *left != group);
        self.persist(MembershipHardState { group: Some(group), since, left, ..before });
    }

    fn persist(&mut self, hard_state: MembershipHardState) {
        let ticket = self.wait_for(SwitchStep::Persist(hard_state.clone()));
        self.output.emit(MembershipEffect::Persist { ticket, hard_state });
        if self.config.faults().incarnation_is_not_durable {
            self.on_switch_step(ticket, true);
        }
    }

    fn found(&mut self, name: String) {
        let is_federated = match self.config.forbids_split {
            true => self.joins.founding().knows_network() && !self.may_split_off(),
            false => self.knows_other_groups(),
        };
        let found = if is_federated { GroupTable::found_federated } else { GroupTable::found };
        let table = found(name, self.own_entry(), self.config.settings, self.config.capacity);
        let table = table.with_world(self.config.world).with_wire_version(CommonVersion::NEWEST);
        let table = table.with_founder_profile(&self.config.profile);
        let table = table.with_split_forbidden(self.config.forbids_split);
        self.binding.on_opening_log();
        let ticket = self.wait_for(SwitchStep::FoundLog);
        self.output.emit(MembershipEffect::FoundLog { ticket, table: Box::new(table) });
    }

    fn wait_for(&mut self, step: SwitchStep) -> Ticket {
        let ticket = self.output.ticket(PendingRequest::Switch);
        if let MembershipStage::Switching(switch) = &mut self.stage {
            switch.waiting = Some((ticket, step));
        }
        ticket
    }

    /// Handles the completion or failure of a step.
    pub(super) fn on_switch_step(&mut self, ticket: Ticket, done: bool) {
        self.output.complete(ticket);
        let MembershipStage::Switching(switch) = &mut self.stage else { return };
        let Some((_, step)) = switch.waiting.take_if(|(waiting, _)| *waiting == ticket) else {
            return;
        };
        self.output.request_rerun();
        match step {
            SwitchStep::Persist(hard_state) => {
                switch.is_used = false;
                self.binding.on_persisted(hard_state, self.config.faults());
            }
            SwitchStep::LeaveLog if done => {
                self.binding.on_log_deleted();
                self.detector.forget_group();
            }
            SwitchStep::FoundLog if done && matches!(switch.goal, SwitchGoal::Found) => {
                if self.binding.log().table.as_ref().is_some_and(|table| self.is_member_in(table)) {
                    self.become_member();
                } else if let MembershipStage::Switching(switch) = &mut self.stage {
                    switch.waiting = Some((ticket, SwitchStep::AwaitTable));
                }
            }
            SwitchStep::FoundLog if done => {}
            _ => {
                let next_at = self.clock.jittered(500_000);
                if let MembershipStage::Switching(switch) = &mut self.stage {
                    switch.next_at = next_at;
                }
            }
        }
    }
}
