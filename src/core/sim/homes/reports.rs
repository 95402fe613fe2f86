//! Concurrent reports from one member, which share batches (home rule 22). The registers execute a report as an update
//! whose value is the patch.

use std::collections::BTreeSet;

use bytes::Bytes;
use rand::RngExt as _;

use super::{
    PlantedBugs, S, World,
    clients::{PendingRequest, content},
    objects,
    oracle::decode_token,
};
use crate::{
    home::{event::HomeOutcome, group_message::ObjectOp},
    model::{
        change::{Change, Condition},
        edit::{Edit, ValueEdit},
        moves::{Move, Moves},
        object::ObjectId,
    },
    register::{RegisterOp, RegisterOutcome},
    sim::linearizability::{Action, Condition as ModelCondition, Token},
};

/// The first report leaves by itself, and the others share a batch.
const REPORTS_PER_BURST: usize = 4;

/// Checks that each report is executed at most once, and never if it is refused.
#[derive(Default)]
pub struct ReportLog {
    executed: BTreeSet<Token>,
    refused: BTreeSet<Token>,
    pub partial_responses: u64,
}

impl ReportLog {
    fn on_executed(&mut self, token: Token) {
        assert!(self.executed.insert(token), "report {token} is executed twice");
        assert!(!self.refused.contains(&token), "report {token} is executed and refused");
    }

    pub fn on_complete(&mut self, token: Token, end: &HomeOutcome) {
        let is_executed = self.executed.contains(&token);
        match end.result {
            Ok(RegisterOutcome::Written { .. }) => {
                assert!(is_executed, "report {token} is acknowledged, but not executed");
            }
            Ok(RegisterOutcome::Unknown) => {}
            _ => {
                assert!(!is_executed, "report {token} is executed and refused");
                self.refused.insert(token);
            }
        }
    }
}

impl World {
    /// Creates a random world with bursts of reports, and with wrong hints.
    pub fn with_reports(seed: u64, bugs: PlantedBugs) -> Self {
        let mut world = Self::with_bursts(seed, bugs);
        world.plan.has_reports = true;
        world
    }

    pub fn report_burst(&mut self, member: usize) {
        let Some(group) = self.draw_group().filter(|n| self.groups[*n].is_federated) else {
            return;
        };
        let serving_member = self.serving_member.replace(member);
        for id in objects().iter().cycle().take(REPORTS_PER_BURST) {
            let token = self.oracle.token();
            let edit = Edit {
                value: ValueEdit::Patch(Bytes::copy_from_slice(&token.to_le_bytes())),
                expiry: None,
                condition: Condition::Present,
                max_bytes: u64::MAX,
            };
            let report = Move { edit: Some(Box::new(edit)), ..Move::default() };
            let action = Action::Write { token, condition: ModelCondition::Present };
            let index = self.oracle.on_invoke(id, group, action);
            let pending = PendingRequest::Report { id: id.clone(), index, token };
            self.begin(group, id.clone(), ObjectOp::Change(report.into()), pending);
        }
        self.serving_member = serving_member;
        self.cut_burst();
    }

    /// Some reports are slow, so that the responses to their batches return in parts.
    pub fn report_delay(&mut self, operation: &RegisterOp) -> u64 {
        let is_report = matches!(operation, RegisterOp::Change(Change::Moves(_)));
        if is_report && self.rng.random_ratio(1, 4) { self.rng.random_range(0..S) } else { 0 }
    }

    pub fn run_report(&mut self, n: usize, id: &ObjectId, moves: &Moves) -> RegisterOutcome {
        let token = decode_token(moves.list[0].patch().unwrap());
        let update = Change::Write { content: content(token), condition: Condition::Present };
        let outcome = self.run_register(n, id, &RegisterOp::Change(update), None);
        if matches!(outcome, RegisterOutcome::Written { .. }) {
            self.reports.on_executed(token);
        }
        outcome
    }
}
