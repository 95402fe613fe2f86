//! The `Recover` and `ConfirmRestart` commands, by which an operator ends the wait for members that will not
//! return (rules 18 and 32).
//!
//! A recovery first surveys all members. The survivor that leads a majority then proposes it. If there is none, the
//! survivor that has applied the most entries commits it alone.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    group::table::{GroupTable, TableCommand},
    membership::{
        AdminCommand, AdminError, AskResult, LogDescription, MajorityState, Membership,
        MembershipEffect, MembershipRequest, MembershipResponse, RecoveryEntries, RequestId,
        event::AdminResult, output::PendingRequest,
    },
    model::node_id::NodeId,
};

/// The lead of a recovery's term over the survivors' terms. The lost members may have held further elections.
const TERM_LEAD: u64 = 1_000;

/// The survey of a recovery in progress.
#[derive(Debug)]
pub(in crate::membership) struct Survey {
    request_id: RequestId,
    lost: BTreeSet<NodeId>,
    descriptions: BTreeMap<NodeId, LogDescription>,
}

impl Membership {
    pub(super) fn admin_confirm_restart(&mut self) -> AdminResult {
        let table = self.table().filter(|_| self.is_member()).ok_or(AdminError::NoGroup)?;
        let is_away = |node: &NodeId| *node != self.node() && !self.detector.is_linked(*node);
        let away = table.entries.keys().copied().filter(is_away).collect();
        self.output.emit(MembershipEffect::WaiveBootAcks(away));
        Ok(Some(()))
    }

    pub(super) fn admin_recover(
        &mut self,
        request_id: RequestId,
        lost: BTreeSet<NodeId>,
    ) -> AdminResult {
        let table = self.table().filter(|_| self.is_member()).ok_or(AdminError::NoGroup)?.clone();
        if !table.forbids_split() {
            return Err(AdminError::SplitAllowed);
        }
        if let Some(stranger) = lost.iter().find(|node| !table.entries.contains_key(node)) {
            return Err(AdminError::NotAMember(*stranger));
        }
        let is_recovering = |it: &PendingRequest| matches!(it, PendingRequest::RecoverLog { .. });
        if self.admin.survey.is_some() || self.output.awaits_any(is_recovering) {
            return Err(AdminError::Busy);
        }
        self.admin.survey = Some(Survey { request_id, lost, descriptions: BTreeMap::new() });
        let this = self.node();
        for node in table.entries.keys().copied().filter(|node| *node != this) {
            let (group, incarnation) = (table.name.clone(), self.binding.incarnation());
            let request = MembershipRequest::Describe { group, incarnation };
            self.output.ask(node, PendingRequest::Survey { node }, request);
        }
        self.finish_survey();
        Ok(None)
    }

    pub(in crate::membership) fn on_surveyed(&mut self, node: NodeId, response: AskResult) {
        if let (Some(survey), Ok(MembershipResponse::Described(it))) =
            (&mut self.admin.survey, response)
        {
            survey.descriptions.insert(node, *it);
        }
        self.finish_survey();
    }

    fn finish_survey(&mut self) {
        if self.output.awaits_any(|it| matches!(it, PendingRequest::Survey { .. })) {
            return;
        }
        let Some(survey) = self.admin.survey.take() else { return };
        let request_id = survey.request_id;
        if let Err(error) = self.recover(survey) {
            self.complete_command(request_id, Err(error));
        }
    }

    fn recover(
        &mut self,
        Survey { request_id, lost, mut descriptions }: Survey,
    ) -> Result<(), AdminError> {
        let table = self.table().ok_or(AdminError::NoGroup)?.clone();
        let (this, incarnation) = (self.node(), self.binding.incarnation());
        let own = self.describe_log(this, &table.name, incarnation).ok_or(AdminError::NoGroup)?;
        descriptions.insert(this, own);
        check_survivors(&table, &lost, &descriptions)?;
        let rank = |(node, it): &(&NodeId, &LogDescription)| {
            let applied = (!self.config.faults().recovers_from_any_log).then_some(it.applied);
            (it.majority == MajorityState::Led, applied, **node == this)
        };
        let (&author, newest) = descriptions.iter().max_by_key(rank).ok_or(AdminError::NoGroup)?;
        let is_led = newest.majority == MajorityState::Led;
        // An election could commit entries that the author lacks.
        let has_lost = |it: &LogDescription| it.majority == MajorityState::Lost;
        let leader_of = |it: &LogDescription| descriptions.get(&it.leader?);
        if !is_led
            && !descriptions.values().all(|it| has_lost(it) || leader_of(it).is_some_and(has_lost))
        {
            return Err(AdminError::NotLeader { leader: None });
        }
        if author != this {
            return match self.admin.forwarded.contains(&request_id) {
                true => Err(AdminError::Busy),
                false => self.forward_to(author, request_id, AdminCommand::Recover(lost)),
            };
        }
        let survivors = descriptions.keys().copied().collect();
        let command = TableCommand::Recover { survivors, by: this, epoch: table.epoch() };
        if is_led {
            self.output.propose(PendingRequest::Write { request_id }, command);
            return Ok(());
        }
        let term =
            descriptions.values().map(|it| it.term).max().unwrap_or(0).saturating_add(TERM_LEAD);
        let learners =
            table.entries.iter().filter(|(node, _)| **node != this && !lost.contains(node));
        let learners = learners.map(|(node, entry)| (*node, entry.incarnation)).collect();
        let ticket = self.output.ticket(PendingRequest::RecoverLog { request_id });
        let entries = Box::new(RecoveryEntries { term, learners, command });
        self.output.emit(MembershipEffect::RecoverLog { ticket, entries });
        Ok(())
    }
}

/// Checks that exactly the members that are not named as lost have responded.
fn check_survivors(
    table: &GroupTable,
    lost: &BTreeSet<NodeId>,
    descriptions: &BTreeMap<NodeId, LogDescription>,
) -> Result<(), AdminError> {
    table.entries.keys().try_for_each(|node| {
        match (lost.contains(node), descriptions.contains_key(node)) {
            (true, true) => Err(AdminError::NotLost(*node)),
            (false, false) => Err(AdminError::NoSurvivor(*node)),
            _ => Ok(()),
        }
    })
}
