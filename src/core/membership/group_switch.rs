//! From one group to the next: void the claim durably, delete the log, bind the new claim durably; then ask or found.
//!
//! Each step begins from what is durable. So a node that stops in between goes on after its restart, or has no group.

use super::{
    ActiveTime, Membership, MembershipEffect, MembershipHardState, MembershipResponse,
    MembershipStage, PendingRequest, RequestId,
    join::{JoinTarget, Joining},
};
use crate::{
    group::{
        founded_name,
        log_state::LogState,
        table::{GroupTable, MemberEntry},
        view::RoleState,
    },
    model::node_id::NodeId,
    state_machine::Ticket,
};

/// Where a node goes.
#[derive(Debug, Clone)]
pub(super) enum SwitchGoal {
    /// To look for a group; this one first, if it is to be found.
    Discover(Option<String>),
    /// To this group.
    Join(JoinTarget),
    /// To a group of its own.
    Found,
    /// Nowhere, by order.
    Idle,
}

/// A move under way.
#[derive(Debug)]
pub(super) struct GroupSwitch {
    goal: SwitchGoal,
    /// What has to be done before the next step.
    waiting: Option<(Ticket, SwitchStep)>,
    next_at: ActiveTime,
    /// Whether the claim is one that a place was held under, which is not asked for again.
    is_used: bool,
    /// Whether the last group was dissolved.
    dissolved: bool,
}

#[derive(Debug, Clone)]
enum SwitchStep {
    Persist(MembershipHardState),
    LeaveLog,
    FoundLog,
    /// The log was founded; its table comes with the next state of the log.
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

    /// Tells whether the node may as well go where it is asked to: it only looks for a group, or rests without one.
    pub(super) fn accepts_invitation(&self) -> bool {
        matches!(self.goal, SwitchGoal::Discover(_) | SwitchGoal::Found | SwitchGoal::Idle)
    }

    /// Tells whether the claim is bound to the group that is being founded, and the log under way.
    fn is_founding(&self) -> bool {
        matches!(self.waiting, Some((_, SwitchStep::FoundLog | SwitchStep::AwaitTable)))
    }
}

/// Names the group that a node founds under a claim, so that no name is ever used again.
pub fn group_name(founder: &NodeId, incarnation: u64) -> String {
    let name = founded_name(founder);
    if incarnation > 1 { format!("{name}-{incarnation}") } else { name }
}

impl Membership {
    pub(super) fn on_started(&mut self, log: LogState) {
        let is_member = log.table.as_ref().is_some_and(|table| self.is_member_in(table));
        let own_group = self.hard_state.group.clone();
        if is_member {
            self.log = log;
            self.become_member();
        } else if own_group.is_some_and(|own_group| {
            own_group != group_name(&self.node(), self.hard_state.incarnation)
        }) && log.table.is_none()
        {
            // It had asked for a place and perhaps has it: the claim stays as it is, until another group is better.
            self.start_discovery(None);
        } else {
            self.switch_group(SwitchGoal::Discover(None));
        }
    }

    /// Tells whether a table has this node under its present claim.
    pub(super) fn is_member_in(&self, table: &GroupTable) -> bool {
        let entry = table.entries.get(&self.node());
        self.hard_state.group.as_deref() == Some(table.name.as_str())
            && entry.is_some_and(|entry| entry.incarnation == self.hard_state.incarnation)
            && table.dissolved.is_none()
    }

    /// Tells whether a group was founded and only its table is missing.
    pub(super) fn is_awaiting_table(&self) -> bool {
        matches!(
            &self.stage,
            MembershipStage::Switching(GroupSwitch {
                waiting: Some((_, SwitchStep::AwaitTable)),
                ..
            })
        )
    }

    /// Leaves the present group or search, and goes on to `goal`.
    pub(super) fn switch_group(&mut self, goal: SwitchGoal) {
        let goal = match goal {
            SwitchGoal::Join(target) if self.is_banned_from(&target.group) => {
                SwitchGoal::Discover(None)
            }
            goal => goal,
        };
        if let MembershipStage::Switching(switch) = &mut self.stage {
            // What is under way is finished first: what was made durable has to be known.
            switch.goal = goal;
            switch.waiting.take_if(|(_, step)| matches!(step, SwitchStep::AwaitTable));
            self.stage_changed = true;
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

    /// Returns the seat that this node asks for.
    pub(super) fn own_entry(&self) -> MemberEntry {
        let Self { this, hard_state, permanent, .. } = self;
        MemberEntry {
            member: this.clone(),
            incarnation: hard_state.incarnation,
            permanent: *permanent,
        }
    }

    /// Tells whether this node's place in a group is the one that this claim asked for: what a super-peer asks back.
    pub(super) fn is_bound_to(&self, group: &str, incarnation: u64) -> bool {
        let stays = match &self.stage {
            MembershipStage::Switching(switch) => switch.is_founding(),
            _ => true,
        };
        stays
            && self.hard_state.group.as_deref() == Some(group)
            && self.hard_state.incarnation == incarnation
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
        let own = group_name(&self.node(), self.hard_state.incarnation);
        match (&self.hard_state.group, goal) {
            (Some(own_group), SwitchGoal::Join(target))
                if *own_group == target.group && !is_used =>
            {
                let joining = Joining::new(target, self.clock.now());
                self.enter(MembershipStage::Joining(joining));
            }
            (Some(own_group), SwitchGoal::Found) if *own_group == own && !self.has_log => {
                self.found(own)
            }
            (Some(_), _) => {
                let increment = u64::from(!self.config.faults().incarnation_is_reused);
                let incarnation = self.hard_state.incarnation.saturating_add(increment);
                self.persist(MembershipHardState { incarnation, group: None, since: self.wall });
            }
            (None, _) if self.has_log => {
                let ticket = self.wait_for(SwitchStep::LeaveLog);
                self.out.push(MembershipEffect::LeaveLog { ticket });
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
        let incarnation = self.hard_state.incarnation;
        self.persist(MembershipHardState { incarnation, group: Some(group), since: self.wall });
    }

    fn persist(&mut self, hard_state: MembershipHardState) {
        let ticket = self.wait_for(SwitchStep::Persist(hard_state.clone()));
        self.out.push(MembershipEffect::Persist { ticket, hard_state });
        if self.config.faults().incarnation_is_not_durable {
            self.on_switch_step(ticket, true);
        }
    }

    fn found(&mut self, name: String) {
        let found =
            if self.knows_other_groups() { GroupTable::found_federated } else { GroupTable::found };
        let table = found(name, self.own_entry(), self.config.settings, self.config.capacity);
        let table = table.with_world(self.config.world);
        self.has_log = true;
        let ticket = self.wait_for(SwitchStep::FoundLog);
        self.out.push(MembershipEffect::FoundLog { ticket, table: Box::new(table) });
    }

    fn wait_for(&mut self, step: SwitchStep) -> Ticket {
        let ticket = self.ticket(PendingRequest::Switch);
        if let MembershipStage::Switching(switch) = &mut self.stage {
            switch.waiting = Some((ticket, step));
        }
        ticket
    }

    /// A step was done, or has failed.
    pub(super) fn on_switch_step(&mut self, ticket: Ticket, done: bool) {
        self.pending.remove(&ticket);
        let MembershipStage::Switching(switch) = &mut self.stage else { return };
        let Some((_, step)) = switch.waiting.take_if(|(waiting, _)| *waiting == ticket) else {
            return;
        };
        self.stage_changed = true;
        match step {
            SwitchStep::Persist(hard_state) => {
                switch.is_used = false;
                self.hard_state = hard_state;
            }
            SwitchStep::LeaveLog if done => {
                self.has_log = false;
                self.log = LogState::default();
                self.detector = std::mem::take(&mut self.detector).links_only();
            }
            SwitchStep::FoundLog if done && matches!(switch.goal, SwitchGoal::Found) => {
                if self.log.table.as_ref().is_some_and(|table| self.is_member_in(table)) {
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

    /// Answers the order to leave that this node is carrying out.
    pub(super) fn finish_leave_request(&mut self, result: Result<(), super::AdminError>) {
        if let Some(request_id) = self.leave_request.take() {
            self.complete_command(request_id, result);
        }
    }

    /// Answers a client's order, here or at the member that passed it on.
    pub(super) fn complete_command(
        &mut self,
        request_id: RequestId,
        result: Result<(), super::AdminError>,
    ) {
        if request_id == RequestId::OWN {
            self.on_own_command(result);
        } else if self.take_forwarded(request_id) {
            let applied = self.log.applied;
            self.reply(request_id, MembershipResponse::AdminResult { result, applied });
        } else {
            self.out.push(MembershipEffect::Done { request_id, result });
        }
    }
}
