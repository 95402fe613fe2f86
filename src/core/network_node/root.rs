//! Commits changes of the table, on any member of the root group.
//!
//! The table is a register of that group. A member reads it, applies all waiting commands, and
//! writes it on the condition that it is unchanged. A group that has just become the root continues
//! from the table that made it so.

use std::{mem, sync::Arc};

use super::{
    Caller, Purpose, Step,
    message::{NetworkResponse, Peer},
    update::{SignedTable, table_id},
};
use crate::{
    home::GroupName,
    model::{
        change::{Change, Condition, Content},
        time::UnixMs,
    },
    network::{
        TableVersion,
        command::{NetworkCommand, TableDraft},
        status::NetworkError,
        table::NetworkTable,
    },
    register::{RegisterOp, RegisterOutcome},
};

/// Maximum number of waiting requests.
const QUEUE_MAX: usize = 16_384;
/// Maximum number of attempts of a request, if other members commit meanwhile.
const ATTEMPTS_MAX: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct Root {
    queue: Vec<RootRequest>,
    /// The requests whose read or write is in flight.
    batch: Vec<RootRequest>,
    /// The table being written.
    writing: Option<Arc<SignedTable>>,
}

#[derive(Debug)]
pub(super) struct RootRequest {
    caller: Caller,
    /// The version of the caller's table.
    head: TableVersion,
    work: RootWork,
    attempts: u32,
    result: Result<(), NetworkError>,
}

#[derive(Debug)]
pub(super) enum RootWork {
    Confirm,
    Command(GroupName, NetworkCommand),
    /// All other groups have promised this term.
    TakeOver {
        term: u64,
        lost: Vec<GroupName>,
        at: UnixMs,
    },
}

impl Step<'_> {
    pub(super) fn on_commit(
        &mut self,
        caller: Caller,
        from: GroupName,
        head: TableVersion,
        command: Option<NetworkCommand>,
    ) {
        let is_absorb = matches!(command, Some(NetworkCommand::Absorb(_)));
        let table = self.table().filter(|table| {
            table.root() == self.own() && (table.network() == head.network || is_absorb)
        });
        let Some(table) = table else {
            return self.respond_commit((caller, head), Err(NetworkError::Busy));
        };
        // This root has promised a later term, or a forced change may have rolled its table back.
        let promised = self.facts().floor.map_or(0, |floor| floor.term);
        let needs_term = promised > table.version().term || self.has_forced_change(&table);
        let (caller, now) = ((caller, head), self.now.wall);
        match command {
            Some(NetworkCommand::DeclareLost { groups, .. }) => {
                self.begin_takeover(caller, (groups, now), needs_term);
            }
            Some(NetworkCommand::Renew { term }) if term > table.version().term => {
                self.begin_takeover(caller, (Vec::new(), now), true);
            }
            Some(_) if self.has_forced_change(&table) => {
                self.begin_takeover((Caller::Nobody, head), (Vec::new(), now), true);
                self.respond_commit(caller, Err(NetworkError::Busy));
            }
            Some(command) => self.submit(caller, RootWork::Command(from, command)),
            None => self.submit(caller, RootWork::Confirm),
        }
    }

    fn has_forced_change(&self, table: &NetworkTable) -> bool {
        let info = table.entry(self.own()).and_then(|entry| entry.info.as_ref());
        info.is_some_and(|info| info.forced < self.facts().info.forced)
    }

    pub(super) fn submit(&mut self, (caller, head): (Caller, TableVersion), work: RootWork) {
        if self.node.root.queue.len() >= QUEUE_MAX {
            return self.respond_commit((caller, head), Err(NetworkError::Busy));
        }
        self.node.root.queue.push(RootRequest { caller, head, work, attempts: 0, result: Ok(()) });
    }

    pub(super) fn respond_commit(
        &mut self,
        (caller, head): (Caller, TableVersion),
        result: Result<(), NetworkError>,
    ) {
        let sync = self.state_for(&Peer::Member(self.node.options.node), Some(head));
        let response = NetworkResponse::Committed { head: sync.head, update: sync.update, result };
        self.respond(caller, response);
    }

    pub(super) fn run_root(&mut self) {
        let root = &mut self.node.root;
        if root.queue.is_empty() || !root.batch.is_empty() {
            return;
        }
        root.batch = mem::take(&mut root.queue);
        match self.table() {
            Some(table) => self.execute(table_id(table.network()), RegisterOp::Read, Purpose::Root),
            None => self.finish_batch(Some(&NetworkError::Busy)),
        }
    }

    pub(super) fn on_root_executed(&mut self, outcome: RegisterOutcome) {
        match (outcome, self.node.root.writing.take()) {
            (RegisterOutcome::Read(None), None) => self.commit(None, Condition::Absent),
            (RegisterOutcome::Read(Some(object)), None) => {
                let stored = SignedTable::decode(&object.value);
                self.commit(stored, Condition::Version(object.version));
            }
            // Only a takeover, which starts from the other groups' tables, may replace it.
            (RegisterOutcome::Unrecoverable, None) => self.commit(None, Condition::Any),
            (RegisterOutcome::Written { .. }, Some(signed)) => {
                self.accept(signed, true);
                self.broadcast();
                self.finish_batch(None);
            }
            (RegisterOutcome::Refused(_), Some(_)) => {
                for mut request in mem::take(&mut self.node.root.batch) {
                    request.attempts += 1;
                    if request.attempts < ATTEMPTS_MAX {
                        self.node.root.queue.push(request);
                    } else {
                        self.respond_commit(
                            (request.caller, request.head),
                            Err(NetworkError::Busy),
                        );
                    }
                }
            }
            (RegisterOutcome::Unknown, Some(_)) => {
                self.finish_batch(Some(&NetworkError::OutcomeUnknown));
            }
            (RegisterOutcome::NoQuorum { .. }, _) => {
                self.finish_batch(Some(&NetworkError::Unreachable { group: self.own().clone() }));
            }
            _ => self.finish_batch(Some(&NetworkError::Busy)),
        }
    }

    /// Applies the batch to the newer of the `stored` table and this node's.
    fn commit(&mut self, stored: Option<SignedTable>, condition: Condition) {
        let is_readable = stored.is_some() || condition == Condition::Absent;
        let network = stored.as_ref().map(|stored| stored.table.network());
        if stored.is_some_and(|stored| self.accept(Arc::new(stored), true)) {
            // Its writer may have stopped before the broadcast.
            self.broadcast();
        }
        let table = self.table().filter(|table| network.is_none_or(|it| it == table.network()));
        let Some(table) = table else { return self.finish_batch(Some(&NetworkError::Busy)) };
        let (facts, own) = (self.facts(), self.own().clone());
        let faults = self.node.options.faults();
        let is_root = is_readable
            && *table.root() == own
            && facts.floor.is_some_and(|floor| table.version().includes(floor))
            && !self.has_forced_change(&table);
        let mut draft = TableDraft::new(&table, faults);
        let mut may_write = false;
        for request in &mut self.node.root.batch {
            request.result = match &request.work {
                RootWork::TakeOver { term, lost, at }
                    if *term > table.version().term && !table.is_gone(&own) =>
                {
                    let root = (&own, &facts.info, facts.epoch);
                    let result = draft.take_over(root, *term, (lost, *at));
                    if let Err(error) = result {
                        return self.finish_batch(Some(&error));
                    }
                    may_write = true;
                    Ok(())
                }
                RootWork::Command(from, command) if is_root => {
                    may_write = true;
                    draft.apply(from, command)
                }
                RootWork::Confirm if is_root => Ok(()),
                _ => Err(NetworkError::Busy),
            };
        }
        let Some(next) = may_write.then(|| draft.finish()).flatten() else {
            return self.finish_batch(None);
        };
        let Some(signed) = self.sign(next) else {
            return self.finish_batch(Some(&NetworkError::Busy));
        };
        self.write_table(&signed, condition, Purpose::Root);
        self.node.root.writing = Some(signed);
    }

    pub(super) fn sign(&self, table: NetworkTable) -> Option<Arc<SignedTable>> {
        let signature = self.env.sign(table.digest(self.own().clone()))?;
        Some(Arc::new(SignedTable { table: Arc::new(table), signature }))
    }

    pub(super) fn write_table(&mut self, table: &SignedTable, condition: Condition, by: Purpose) {
        let value = table.encode();
        let content = Content::of(value);
        let write = RegisterOp::Change(Change::Write { content, condition });
        self.execute(table_id(table.table.network()), write, by);
    }

    /// Responds to the batch, with `error` if it has failed as a whole.
    fn finish_batch(&mut self, error: Option<&NetworkError>) {
        for RootRequest { caller, head, result, .. } in mem::take(&mut self.node.root.batch) {
            self.respond_commit((caller, head), error.cloned().map_or(result, Err));
        }
    }
}
