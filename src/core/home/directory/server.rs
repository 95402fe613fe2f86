//! Serves directory requests from the registers of this node's group (network rules 2, 4 and 6).
//!
//! Any member serves, by its own copy of the table. An entry is read and then replaced on the
//! condition that it is unchanged.
//!
//! Invariant: a response counts only if the table by which it was served is not below the group's
//! table floor *after* its last round. A round that ends later than the floor's rise has made this
//! node install the new floor, so every earlier one is seen by the scan that follows the rise.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    DirectoryEntry, DirectoryOp, DirectoryRequest, DirectoryResponse, EntryOp, Homes,
    entry::Verdict, entry_id,
};
use crate::{
    home::{GroupName, HomeFaults, holder_message::HomeClaim},
    model::{
        change::{Change, Condition},
        object::ObjectId,
        time::UnixMs,
    },
    network::{NetworkFaults, TableVersion, slot::slot_of, table::NetworkTable},
    register::{RegisterOp, RegisterOutcome},
    state_machine::Ticket,
};

/// Maximum number of entries being read or written.
const JOBS_MAX: usize = 16_384;
/// Maximum number of times that an entry is read again after another member changed it.
const RETRIES_MAX: u32 = 8;

/// The state of this node and its group that a step reads.
pub struct DirectoryContext<'a> {
    pub now: UnixMs,
    pub group: &'a GroupName,
    pub table: Option<&'a Arc<NetworkTable>>,
    pub floor: Option<TableVersion>,
    /// Number of the group's forced membership changes.
    pub forced: u64,
    pub tickets: &'a mut Ticket,
    pub faults: (HomeFaults, NetworkFaults),
}

#[derive(Debug)]
pub enum DirectoryEffect<C> {
    /// Run a register operation, and pass its outcome to [`DirectoryServer::on_executed`].
    Execute {
        ticket: Ticket,
        id: ObjectId,
        operation: RegisterOp,
    },
    Respond {
        caller: C,
        response: DirectoryResponse,
    },
}

/// The directory requests in flight on one node. `C` identifies a caller.
#[derive(Debug)]
pub struct DirectoryServer<C> {
    requests: BTreeMap<Ticket, Request<C>>,
    /// By the ticket of their register operation.
    jobs: BTreeMap<Ticket, Job>,
}

#[derive(Debug)]
struct Request<C> {
    caller: C,
    /// The table at its start. Its importing groups may have recorded an entry after it was read.
    table: Arc<NetworkTable>,
    jobs_left: usize,
    rivals: Vec<(ObjectId, HomeClaim)>,
}

/// The work on one entry.
#[derive(Debug)]
struct Job {
    request: Ticket,
    id: ObjectId,
    generation: TableVersion,
    work: Work,
    /// The response, once the write in flight has succeeded.
    response: Option<DirectoryResponse>,
    retries: u32,
}

#[derive(Debug)]
enum Work {
    Entry(EntryOp),
    Merge(Homes),
}

impl<C> Default for DirectoryServer<C> {
    fn default() -> Self {
        Self { requests: BTreeMap::new(), jobs: BTreeMap::new() }
    }
}

impl DirectoryContext<'_> {
    /// Returns whether the group may still act on a table.
    fn admits(&self, table: &NetworkTable) -> bool {
        let info = table.entry(self.group).and_then(|entry| entry.info.as_ref());
        self.floor.is_some_and(|floor| {
            table.version().includes(floor) || self.faults.1.reporter_keeps_serving
        }) && info.is_some_and(|info| info.forced >= self.forced)
    }

    fn not_serving(&self) -> DirectoryResponse {
        DirectoryResponse::NotServing { table: self.table.map(|table| table.version()) }
    }

    /// Splits a request into its entries, each with its slot's generation. Returns `None` unless
    /// the table lets this group serve them all.
    fn split(
        &self,
        table: &NetworkTable,
        op: DirectoryOp,
    ) -> Option<Vec<(ObjectId, TableVersion, Work)>> {
        let stands_in = self.faults.1.owner_by_reachability;
        let owned = |id: &ObjectId| {
            table.owner(slot_of(id)).filter(|owner| owner.group == self.group || stands_in)
        };
        match op {
            DirectoryOp::Entry(id, op) => {
                let generation = owned(&id).filter(|owner| owner.is_serving())?.slots.generation;
                Some(vec![(id, generation, Work::Entry(op))])
            }
            DirectoryOp::Record(entries) => (entries.into_iter())
                .map(|(id, homes)| {
                    let owner =
                        owned(&id).filter(|it| it.is_serving() || it.slots.is_rebuilding)?;
                    Some((id, owner.slots.generation, Work::Merge(homes)))
                })
                .collect(),
            DirectoryOp::Copy { generation, entries } => (entries.into_iter())
                .map(|(id, homes)| {
                    let handover = table.owner(slot_of(&id))?.handover?;
                    (handover.target == *self.group && handover.generation == generation)
                        .then_some((id, generation, Work::Merge(homes)))
                })
                .collect(),
        }
    }
}

impl<C> DirectoryServer<C> {
    /// Starts serving a validated request.
    pub fn begin(
        &mut self,
        cx: &mut DirectoryContext<'_>,
        caller: C,
        request: DirectoryRequest,
    ) -> Vec<DirectoryEffect<C>> {
        let table = cx.table.filter(|it| it.version().includes(request.floor) && cx.admits(it));
        let entries = table.and_then(|table| cx.split(table, request.op));
        let Some((table, entries)) = table.cloned().zip(entries) else {
            return vec![DirectoryEffect::Respond { caller, response: cx.not_serving() }];
        };
        if entries.is_empty() || self.jobs.len() + entries.len() > JOBS_MAX {
            let response = DirectoryResponse::Unavailable;
            return vec![DirectoryEffect::Respond { caller, response }];
        }
        let (request, jobs_left) = (cx.tickets.issue(), entries.len());
        self.requests.insert(request, Request { caller, table, jobs_left, rivals: Vec::new() });
        let start = |(id, generation, work)| {
            let job = Job { request, id, generation, work, response: None, retries: 0 };
            self.start(cx, job)
        };
        entries.into_iter().filter_map(start).collect()
    }

    /// Returns whether a register operation is one of this server's.
    pub fn has_job(&self, ticket: Ticket) -> bool {
        self.jobs.contains_key(&ticket)
    }

    pub fn on_executed(
        &mut self,
        cx: &mut DirectoryContext<'_>,
        ticket: Ticket,
        outcome: RegisterOutcome,
    ) -> Option<DirectoryEffect<C>> {
        let mut job = self.jobs.remove(&ticket)?;
        match (outcome, job.response.take()) {
            (RegisterOutcome::Written { .. }, Some(response)) => self.finish(cx, &job, response),
            (RegisterOutcome::Refused(_), _) if job.retries < RETRIES_MAX => {
                job.retries += 1;
                self.execute(cx, job, RegisterOp::Read)
            }
            (RegisterOutcome::Read(None), _) => {
                self.decide(cx, job, DirectoryEntry::default(), Condition::Absent)
            }
            (RegisterOutcome::Read(Some(object)), _) => match DirectoryEntry::decode(&object.value)
            {
                Some(entry) => self.decide(cx, job, entry, Condition::Version(object.version)),
                None => self.finish(cx, &job, DirectoryResponse::Unavailable),
            },
            // A forced change has lost the entry; the rebuild that follows replaces it.
            (RegisterOutcome::Unrecoverable, _) if matches!(job.work, Work::Merge(_)) => {
                self.decide(cx, job, DirectoryEntry::default(), Condition::Any)
            }
            _ => self.finish(cx, &job, DirectoryResponse::Unavailable),
        }
    }

    /// Starts a job. One that probably finds no entry writes at once, which saves the read.
    fn start(&mut self, cx: &mut DirectoryContext<'_>, job: Job) -> Option<DirectoryEffect<C>> {
        let has_implied = !self.requests.get(&job.request)?.table.importing().is_empty();
        let is_new = match &job.work {
            Work::Entry(EntryOp::Claim { base, resolved, deleted, .. }) => {
                base.is_none() && resolved.is_empty() && deleted.is_none() && !has_implied
            }
            Work::Entry(_) => false,
            Work::Merge(homes) => !homes.claims.is_empty(),
        };
        match is_new {
            true => self.decide(cx, job, DirectoryEntry::default(), Condition::Absent),
            false => self.execute(cx, job, RegisterOp::Read),
        }
    }

    /// Applies a job to the stored entry, which `condition` identifies.
    fn decide(
        &mut self,
        cx: &mut DirectoryContext<'_>,
        mut job: Job,
        stored: DirectoryEntry,
        condition: Condition,
    ) -> Option<DirectoryEffect<C>> {
        if stored.generation > job.generation {
            return self.finish(cx, &job, cx.not_serving());
        }
        let table = &self.requests.get(&job.request)?.table;
        let importing = if cx.faults.1.ignores_importing { &[] } else { table.importing() };
        let before =
            if stored.generation == job.generation { stored.homes } else { Homes::default() };
        let mut homes = before.clone();
        let response = match &job.work {
            Work::Entry(op) => match homes.apply(cx.now, op, importing, cx.faults.0) {
                Verdict::Granted => DirectoryResponse::Granted { table: table.version() },
                Verdict::Report => DirectoryResponse::Known(homes.clone().with_implied(importing)),
                Verdict::Done => DirectoryResponse::Done,
            },
            Work::Merge(reported) => {
                homes.merge(reported.clone());
                let is_rival = |claim: &&HomeClaim| !reported.claims.contains(claim);
                let rivals = homes.claims.iter().filter(is_rival);
                let rivals = rivals.map(|claim| (job.id.clone(), claim.clone())).collect();
                DirectoryResponse::Recorded { rivals }
            }
        };
        let change = DirectoryEntry { generation: job.generation, homes: homes.clone() }
            .to_change(table.aging_time(cx.now), condition);
        let is_void = matches!(change, Change::Delete { .. }) && before.is_empty();
        if homes == before || is_void {
            return self.finish(cx, &job, response);
        }
        job.response = Some(response);
        self.execute(cx, job, RegisterOp::Change(change))
    }

    fn execute(
        &mut self,
        cx: &mut DirectoryContext<'_>,
        job: Job,
        operation: RegisterOp,
    ) -> Option<DirectoryEffect<C>> {
        let (ticket, id) = (cx.tickets.issue(), entry_id(job.generation.network, &job.id));
        self.jobs.insert(ticket, job);
        Some(DirectoryEffect::Execute { ticket, id, operation })
    }

    /// Ends a job, and its request if the job was the last one or has failed.
    fn finish(
        &mut self,
        cx: &DirectoryContext<'_>,
        job: &Job,
        mut response: DirectoryResponse,
    ) -> Option<DirectoryEffect<C>> {
        let request = self.requests.get_mut(&job.request)?;
        request.jobs_left -= 1;
        if let DirectoryResponse::Recorded { rivals } = &mut response {
            request.rivals.append(rivals);
            if request.jobs_left > 0 {
                return None;
            }
            *rivals = std::mem::take(&mut request.rivals);
        }
        let Request { caller, table, .. } = self.requests.remove(&job.request)?;
        let response = if cx.admits(&table) { response } else { cx.not_serving() };
        Some(DirectoryEffect::Respond { caller, response })
    }
}
