//! Local callers' requests to the root: confirmation of the table (network rule 7), declaration
//! of losses (network rule 8), and commands of the balancer.

use std::{mem, sync::Arc};

use super::{
    Caller, Purpose, RESPONSE_TIMEOUT_US, Step,
    event::NetworkEffect,
    message::{NetworkRequest, NetworkResponse, Peer},
    takeover::TAKEOVER_TIMEOUT_US,
};
use crate::{
    home::GroupName,
    model::time::MonotonicUs,
    network::{command::NetworkCommand, status::NetworkError, table::NetworkTable},
    register::OpId,
    state_machine::NoResponse,
};

/// Maximum number of callers that wait for a confirmation.
const WAITING_MAX: usize = 16_384;
/// Attempts per confirmation while the root is busy or moving, and the delay between them.
const ATTEMPTS_MAX: u32 = 10;
const RETRY_US: u64 = 100_000;

#[derive(Debug, Default)]
pub(super) struct Client {
    /// Callers that arrived after the confirmation in flight began, and so need the next one.
    waiting: Vec<OpId>,
    in_flight: Vec<OpId>,
    attempts: u32,
    retry_at: MonotonicUs,
}

impl Step<'_> {
    pub(super) fn on_confirm(&mut self, op: OpId) {
        if self.node.client.waiting.len() >= WAITING_MAX {
            return self.out.push(NetworkEffect::Complete { op, result: Err(NetworkError::Busy) });
        }
        self.node.client.waiting.push(op);
    }

    pub(super) fn run_client(&mut self) {
        let Client { waiting, in_flight, retry_at, .. } = &self.node.client;
        if waiting.is_empty() || !in_flight.is_empty() || !self.is_due(*retry_at) {
            return;
        }
        self.node.client.in_flight = mem::take(&mut self.node.client.waiting);
        let Some(table) = self.table() else {
            self.finish_confirm(Err(NetworkError::NotJoined));
            self.is_due(self.node.client.retry_at);
            return;
        };
        let root = table.root().clone();
        let request = NetworkRequest::Commit { head: table.version(), command: None };
        self.ask(
            Peer::Group(root.clone()),
            request,
            RESPONSE_TIMEOUT_US,
            Purpose::Confirm { root },
        );
    }

    pub(super) fn on_confirmed(
        &mut self,
        root: &GroupName,
        response: Result<NetworkResponse, NoResponse>,
    ) {
        let unreachable = NetworkError::Unreachable { group: root.clone() };
        let mut result = self.receive_commit(root, response).unwrap_or(Err(unreachable));
        match &result {
            Ok(table) if !table.is_live(self.own()) => result = Err(NetworkError::NotJoined),
            Err(_) if self.table().is_some_and(|table| table.root() != root) => {
                result = Err(NetworkError::Busy);
            }
            _ => {}
        }
        self.finish_confirm(result);
    }

    fn finish_confirm(&mut self, result: Result<Arc<NetworkTable>, NetworkError>) {
        let client = &mut self.node.client;
        let is_transient = matches!(result, Err(NetworkError::Busy | NetworkError::NotJoined));
        if is_transient && client.attempts < ATTEMPTS_MAX {
            client.attempts += 1;
            client.retry_at = self.now.monotonic.plus_us(RETRY_US);
            return client.waiting.append(&mut client.in_flight);
        }
        client.attempts = 0;
        let complete = |op| NetworkEffect::Complete { op, result: result.clone() };
        self.out.extend(client.in_flight.drain(..).map(complete));
    }

    /// Takes in the root's response, and returns the table that it confirms. Returns `None` if
    /// there was no response.
    pub(super) fn receive_commit(
        &mut self,
        root: &GroupName,
        response: Result<NetworkResponse, NoResponse>,
    ) -> Option<Result<Arc<NetworkTable>, NetworkError>> {
        let Ok(NetworkResponse::Committed { head, update, result }) = response else {
            self.on_check(root.clone());
            return None;
        };
        self.receive_update(&Peer::Group(root.clone()), update);
        let table = self.table();
        if table.as_ref().map(|table| table.version()) != head {
            self.on_check(root.clone());
        }
        let table = table.filter(|table| head.is_some_and(|head| table.version().includes(head)));
        Some(result.and_then(|()| table.ok_or(NetworkError::Busy)))
    }

    pub(super) fn on_declare_lost(&mut self, op: OpId, groups: Vec<GroupName>) {
        let Some(table) = self.table() else {
            let result = Err(NetworkError::NotJoined);
            return self.out.push(NetworkEffect::Complete { op, result });
        };
        let (root, head, at) = (table.root().clone(), table.version(), self.now.wall);
        if groups.contains(&root) {
            return self.begin_takeover((Caller::Operator(op), head), (groups, at), true);
        }
        let command = Some(NetworkCommand::DeclareLost { groups, at });
        let (request, to) = (NetworkRequest::Commit { head, command }, Peer::Group(root.clone()));
        let timeout_us = TAKEOVER_TIMEOUT_US + RESPONSE_TIMEOUT_US;
        self.ask(to, request, timeout_us, Purpose::Declare { op, root });
    }

    pub(super) fn on_local_command(&mut self, op: OpId, command: NetworkCommand) {
        let table = self.table().ok_or(NetworkError::NotJoined);
        let Ok(table) = table else {
            return self.out.push(NetworkEffect::Complete { op, result: table });
        };
        let (root, head) = (table.root().clone(), table.version());
        let request = NetworkRequest::Commit { head, command: Some(command) };
        self.ask(
            Peer::Group(root.clone()),
            request,
            RESPONSE_TIMEOUT_US,
            Purpose::Declare { op, root },
        );
    }

    pub(super) fn on_declared(
        &mut self,
        op: OpId,
        root: &GroupName,
        response: Result<NetworkResponse, NoResponse>,
    ) {
        let error = match self.node.follower.is_unreachable(root) {
            true => NetworkError::Unreachable { group: root.clone() },
            false => NetworkError::OutcomeUnknown,
        };
        let result = self.receive_commit(root, response).unwrap_or(Err(error));
        self.out.push(NetworkEffect::Complete { op, result });
    }
}
