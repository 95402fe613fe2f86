//! Reads the stores of all members page by page, and sends the result to the directory (network
//! rules 4, 5, 9 and 10).
//!
//! Invariant: a job is complete only if no replica moved between members while it ran.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    mem,
};

use super::{
    Completion, Purpose, RESPONSE_TIMEOUT_US, Step,
    agent::Agent,
    message::{NetworkRequest, NetworkResponse, Peer},
    scan::{ScanCursor, ScanItem, ScanKind, ScanPage, ScanRequest},
};
use crate::{
    group::layout::Layout,
    home::{
        GroupName,
        directory::{BATCH_MAX, DirectoryOp, DirectoryRequest, DirectoryResponse, Homes, entry_id},
        group_message::{GroupRequest, GroupResponse},
        holder_message::HomeClaim,
    },
    model::node_id::NodeId,
    model::{
        change::{Change, Condition},
        object::ObjectId,
        time::{MonotonicUs, UnixMs},
    },
    network::{
        NetworkId, TableVersion,
        command::FormerState,
        slot::{SLOTS, SlotRange, slot_of},
        table::{ENTRIES_MAX, Handover, NetworkTable},
    },
    register::{RegisterOp, RegisterOutcome},
};

/// Maximum number of a job's concurrent requests about entries.
const IN_FLIGHT_MAX: usize = 32;
/// Timeout of the resolution of one fork.
const FORK_TIMEOUT_US: u64 = 10_000_000;

/// The search for expired entries reads all old ones, so it runs only once in this much aging time.
const EXPIRY_INTERVAL_MS: u64 = 24 * 3_600_000;

/// Jobs of different lanes run concurrently.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    Former,
    Report,
    Handover,
    Cleanup,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Goal {
    FormerGroups,
    /// Find out whether any member has an object. One member can show that; only all can show the opposite.
    Emptiness,
    Import(TableVersion),
    Rebuild(TableVersion),
    /// Every member has had the objects of this many lost groups adopted.
    Adoption(u32),
    Handover(Handover),
    /// Delete the entries of these slots, all entries of the networks that were absorbed, and the expired ones.
    Cleanup {
        slots: Vec<SlotRange>,
        absorbed: BTreeSet<NetworkId>,
        aging_time: Option<UnixMs>,
    },
}

#[derive(Debug, Default)]
pub(super) struct ScanJobs {
    jobs: BTreeMap<Lane, ScanJob>,
    pub former: BTreeMap<GroupName, FormerState>,
    /// The result of [`Goal::Emptiness`], once that is reached.
    pub is_empty: bool,
    /// Hashes of the entries that the target of the handover in progress has.
    copied: (TableVersion, BTreeSet<u64>),
}

#[derive(Debug)]
struct ScanJob {
    goal: Goal,
    /// The table's version at the start.
    version: TableVersion,
    layout_epoch: u64,
    /// The scans that remain. The last one is in progress.
    kinds: Vec<ScanKind>,
    after: Option<ScanCursor>,
    /// The members' pages at the cursor; `None` for a member that failed.
    pages: Vec<(NodeId, Option<ScanPage>)>,
    /// Whether a member has failed to send a page of this pass, in a scan for [`Goal::Emptiness`].
    has_gap: bool,
    /// Work from the last pages that is not done yet.
    tasks: Vec<Task>,
    in_flight: usize,
    failures: u32,
    retry_at: MonotonicUs,
}

#[derive(Debug)]
pub(super) enum Task {
    Send(Vec<(ObjectId, Homes)>),
    ResolveFork(ObjectId, HomeClaim),
    Delete(ObjectId, Condition),
}

/// The request of a job that awaits a completion.
#[derive(Debug)]
pub(super) struct ScanStep {
    lane: Lane,
    request: StepRequest,
}

#[derive(Debug)]
enum StepRequest {
    Page(NodeId),
    Task(GroupName, Task),
}

impl Goal {
    /// Returns the cleanup of the entries that a group no longer needs.
    pub fn cleanup(table: &NetworkTable, group: &str, now: UnixMs) -> Self {
        let owned = table.entry(group).into_iter().flat_map(|entry| &entry.slots);
        let incoming = table.incoming(group).map(|handover| handover.range);
        let needed: BTreeSet<_> = owned.map(|slots| slots.range).chain(incoming).collect();
        let starts = [0].into_iter().chain(needed.iter().map(|range| range.end));
        let ends = needed.iter().map(|range| range.start).chain([SLOTS]);
        let gaps = starts.zip(ends).map(|(start, end)| SlotRange { start, end });
        let slots = gaps.filter(|gap| gap.count() > 0).collect();
        let aging_time = (table.header.liveness_watermark)
            .map(|_| UnixMs(table.aging_time(now).0 / EXPIRY_INTERVAL_MS * EXPIRY_INTERVAL_MS));
        Self::Cleanup { slots, absorbed: table.header.absorbed.clone(), aging_time }
    }

    fn kinds(&self, table: Option<&NetworkTable>) -> Vec<ScanKind> {
        let Some(table) = table.filter(|_| *self != Self::FormerGroups) else {
            return vec![ScanKind::FormerGroups];
        };
        let entries = |network, slots| ScanKind::Entries { network, slots };
        let lost = table.groups().keys().filter(|group| table.lost_at(group).is_some());
        let homes = |slots| vec![ScanKind::Homes { slots, lost: lost.cloned().collect() }];
        match self {
            Self::FormerGroups | Self::Emptiness | Self::Import(_) => homes(vec![SlotRange::ALL]),
            Self::Rebuild(_) => {
                let owned = table.live_groups().flat_map(|(_, entry)| &entry.slots);
                homes(owned.filter(|slots| slots.is_rebuilding).map(|slots| slots.range).collect())
            }
            Self::Adoption(lost) => vec![ScanKind::Adoption { lost: *lost }],
            Self::Handover(handover) => vec![entries(table.network(), vec![handover.range])],
            Self::Cleanup { slots, absorbed, aging_time } => {
                let network = table.network();
                let expired =
                    aging_time.map(|aging_time| ScanKind::ExpiredEntries { network, aging_time });
                let former = absorbed.iter().map(|network| entries(*network, vec![SlotRange::ALL]));
                let own = (!slots.is_empty()).then(|| entries(network, slots.clone()));
                expired.into_iter().chain(former).chain(own).collect()
            }
        }
    }
}

impl Step<'_> {
    /// Works towards a lane's goal, abandoning any other. Returns whether it is reached.
    pub(super) fn run_scan(&mut self, agent: &mut Agent, lane: Lane, goal: Option<Goal>) -> bool {
        let (facts, table) = (self.facts(), self.table());
        let previous = agent.scans.jobs.remove(&lane);
        let had_job = previous.is_some();
        let job = previous.filter(|job| {
            Some(&job.goal) == goal.as_ref()
                && (job.is_done() || job.layout_epoch == facts.layout_epoch)
        });
        if had_job && job.is_none() {
            let is_stale = |it: &Purpose| matches!(it, Purpose::Scan(step) if step.lane == lane);
            self.node.pending.retain(|_, purpose| !is_stale(purpose));
        }
        let Some(goal) = goal else { return false };
        let mut job = job.unwrap_or_else(|| ScanJob {
            kinds: goal.kinds(table.as_deref()),
            goal,
            version: table.as_ref().map(|table| table.version()).unwrap_or_default(),
            layout_epoch: facts.layout_epoch,
            after: None,
            pages: Vec::new(),
            has_gap: false,
            tasks: Vec::new(),
            in_flight: 0,
            failures: 0,
            retry_at: MonotonicUs(0),
        });
        if job.in_flight == 0 && !job.pages.is_empty() {
            self.merge_pages(&mut agent.scans, &mut job, table.as_deref());
        }
        if job.in_flight == 0 && !job.is_done() && self.is_due(job.retry_at) {
            match (&table, job.kinds.last()) {
                (Some(table), _) if !job.tasks.is_empty() => {
                    self.start_tasks(lane, &mut job, table)
                }
                (_, Some(kind)) if facts.is_stable => {
                    let (kind, after) = (kind.clone(), job.after.clone());
                    let request =
                        NetworkRequest::Scan(ScanRequest { epoch: facts.epoch, kind, after });
                    for member in &facts.info.members {
                        let purpose =
                            Purpose::Scan(ScanStep { lane, request: StepRequest::Page(*member) });
                        self.ask(
                            Peer::Member(*member),
                            request.clone(),
                            RESPONSE_TIMEOUT_US,
                            purpose,
                        );
                        job.in_flight += 1;
                    }
                }
                _ => {}
            }
        }
        let is_done = job.is_done();
        agent.scans.jobs.insert(lane, job);
        is_done
    }

    /// Turns the members' pages into tasks, and advances to the end of the shortest page.
    fn merge_pages(&self, scans: &mut ScanJobs, job: &mut ScanJob, table: Option<&NetworkTable>) {
        let members: BTreeSet<_> = job.pages.iter().map(|(member, _)| *member).collect();
        let failed = job.pages.iter().filter(|(_, page)| page.is_none());
        let failed: BTreeSet<_> = failed.map(|(member, _)| *member).collect();
        let pages: Vec<_> = mem::take(&mut job.pages).into_iter().map(|(_, page)| page).collect();
        let missing = failed.len();
        if job.goal == Goal::Emptiness {
            job.has_gap |= missing > 0;
            let mut items = pages.iter().flatten().flat_map(|page| &page.items);
            let has_claim = items.any(|item| !item.entry.homes.claims.is_empty());
            scans.is_empty = !has_claim || self.node.options.faults().skips_import;
            job.after = pages.iter().flatten().filter_map(|page| page.next.clone()).min();
            if !scans.is_empty || job.after.is_none() && !job.has_gap {
                job.kinds.clear();
            } else if job.after.is_none() {
                // The group stays unlisted. As an importing one it would have to answer every create, and
                // as an active one it would not report a create that only the silent member has accepted.
                job.has_gap = false;
                self.retry_later(job);
            }
            return;
        }
        let info = &self.facts().info;
        let layout = Layout {
            members: &members,
            replication_factor: info.replication_factor,
            zones: &info.profile.zones,
        };
        // A granted claim is on a majority of its replicas, but a single one can revive a create.
        let needs_all = matches!(job.goal, Goal::Import(_) | Goal::Rebuild(_) | Goal::Adoption(_));
        if needs_all && missing > 0 || layout.loses_majority(|member| failed.contains(member)) {
            return self.retry_later(job);
        }
        job.failures = 0;
        let pages: Vec<_> = pages.into_iter().flatten().collect();
        job.after = pages.iter().filter_map(|page| page.next.clone()).min();
        let kind = if job.after.is_none() { job.kinds.pop() } else { job.kinds.last().cloned() };
        let (mut found, mut stale) = (BTreeMap::<ObjectId, Homes>::new(), BTreeMap::new());
        for ScanPage { items, former, .. } in pages {
            for (group, state) in former.into_iter().take(ENTRIES_MAX) {
                let known = scans.former.entry(group).or_insert(state);
                *known = if *known == FormerState::Named { state } else { *known };
            }
            for ScanItem { id, entry, version } in items {
                let owner = || table.and_then(|table| table.owner(slot_of(&id)));
                match (&job.goal, &kind) {
                    (
                        Goal::Cleanup { .. },
                        Some(
                            ScanKind::Entries { network, .. }
                            | ScanKind::ExpiredEntries { network, .. },
                        ),
                    ) => {
                        // A later generation belongs to a handover that began after this job.
                        if *network != job.version.network || entry.generation <= job.version {
                            let newest = stale.entry(entry_id(*network, &id)).or_insert(version);
                            *newest = version.max(*newest);
                        }
                    }
                    (Goal::Handover(_), _)
                        if owner().is_none_or(|it| it.slots.generation != entry.generation) => {}
                    _ => found.entry(id).or_default().merge(entry.homes),
                }
            }
        }
        if let Goal::Handover(handover) = &job.goal {
            let (generation, copied) = &mut scans.copied;
            if mem::replace(generation, handover.generation) != handover.generation {
                copied.clear();
            }
            found.retain(|id, homes| !copied.contains(&fingerprint(id, homes)));
        }
        let delete = |(id, version)| Task::Delete(id, Condition::Version(version));
        job.tasks.extend(stale.into_iter().map(delete));
        job.tasks.extend((!found.is_empty()).then(|| Task::Send(found.into_iter().collect())));
    }

    fn retry_later(&self, job: &mut ScanJob) {
        job.retry_at = self.backoff(job.failures);
        job.failures = job.failures.saturating_add(1);
    }

    fn start_tasks(&mut self, lane: Lane, job: &mut ScanJob, table: &NetworkTable) {
        let own = self.own().clone();
        while job.in_flight < IN_FLIGHT_MAX
            && let Some(task) = job.tasks.pop()
        {
            job.in_flight += 1;
            let purpose = |to: &GroupName, task| {
                Purpose::Scan(ScanStep { lane, request: StepRequest::Task(to.clone(), task) })
            };
            match task {
                Task::Delete(id, condition) => {
                    let delete = RegisterOp::Change(Change::Delete { condition });
                    self.execute(id.clone(), delete, purpose(&own, Task::Delete(id, condition)));
                }
                Task::ResolveFork(id, rival) => {
                    let request =
                        GroupRequest::ResolveFork { id: id.clone(), rival: rival.clone() };
                    let purpose = purpose(&own, Task::ResolveFork(id, rival));
                    self.ask_homes(own.clone(), request, FORK_TIMEOUT_US, purpose);
                }
                Task::Send(entries) => {
                    let (to, batch, rest) = job.next_batch(table, entries);
                    job.tasks.extend((!rest.is_empty()).then_some(Task::Send(rest)));
                    let op = match &job.goal {
                        Goal::Handover(Handover { generation, .. }) => {
                            DirectoryOp::Copy { generation: *generation, entries: batch.clone() }
                        }
                        _ => DirectoryOp::Record(batch.clone()),
                    };
                    let request =
                        GroupRequest::Directory(DirectoryRequest { floor: job.version, op });
                    let purpose = purpose(&to, Task::Send(batch));
                    self.ask_homes(to, request, 2 * RESPONSE_TIMEOUT_US, purpose);
                }
            }
        }
    }

    pub(super) fn on_scan_input(&mut self, step: ScanStep, completion: Completion) {
        let Some(mut agent) = self.node.agent.take() else { return };
        let ScanJobs { jobs, copied, .. } = &mut agent.scans;
        if let Some(job) = jobs.get_mut(&step.lane) {
            job.in_flight -= 1;
            match (step.request, completion) {
                (
                    StepRequest::Page(member),
                    Completion::Network(Ok(NetworkResponse::Scanned(page))),
                ) => job.pages.push((member, page)),
                (StepRequest::Page(member), _) => job.pages.push((member, None)),
                (StepRequest::Task(to, task), completion) => {
                    self.on_task_done((job, copied), &to, task, completion)
                }
            }
        }
        self.node.agent = Some(agent);
    }

    fn on_task_done(
        &mut self,
        (job, copied): (&mut ScanJob, &mut (TableVersion, BTreeSet<u64>)),
        to: &GroupName,
        task: Task,
        completion: Completion,
    ) {
        let response = match completion {
            Completion::Homes(Ok(response)) => Some(response),
            // An entry that is not deleted now only takes up space until the next cleanup.
            Completion::Register(_) => return,
            _ => None,
        };
        match (task, response) {
            (
                Task::Send(sent),
                Some(GroupResponse::Directory(DirectoryResponse::Recorded { rivals })),
            ) => {
                if matches!(job.goal, Goal::Handover(_)) {
                    copied.1.extend(sent.iter().map(|(id, homes)| fingerprint(id, homes)));
                    return;
                }
                let (own, table) = (self.own(), self.table());
                let is_own = |id: &ObjectId| {
                    let mut claims =
                        sent.iter().filter(|it| it.0 == *id).flat_map(|it| &it.1.claims);
                    claims.any(|claim| claim.group == *own)
                };
                let is_live =
                    |group: &GroupName| table.as_ref().is_some_and(|it| it.is_live(group));
                let forks = rivals.into_iter().filter(|(id, rival)| {
                    rival.group != *own && is_live(&rival.group) && is_own(id)
                });
                // A rebuild must not wait for them: resolving one may need the directory.
                if matches!(job.goal, Goal::Import(_)) {
                    job.tasks.extend(forks.map(|(id, rival)| Task::ResolveFork(id, rival)));
                }
            }
            (Task::ResolveFork(..), Some(GroupResponse::Executed(outcome)))
                if matches!(*outcome, RegisterOutcome::Done | RegisterOutcome::NotHome(_)) => {}
            (Task::ResolveFork(_, rival), _)
                if self.table().is_some_and(|it| it.is_gone(&rival.group)) => {}
            (task, _) => {
                self.on_check(to.clone());
                job.tasks.push(task);
                if job.retry_at <= self.now.monotonic {
                    self.retry_later(job);
                }
            }
        }
    }
}

impl ScanJob {
    fn is_done(&self) -> bool {
        self.kinds.is_empty() && self.tasks.is_empty() && self.in_flight == 0
    }

    /// Takes the next batch for one group from `entries`. Returns that group, the batch and the
    /// remaining entries.
    #[expect(clippy::type_complexity, reason = "a triple that is unpacked at once")]
    fn next_batch(
        &self,
        table: &NetworkTable,
        entries: Vec<(ObjectId, Homes)>,
    ) -> (GroupName, Vec<(ObjectId, Homes)>, Vec<(ObjectId, Homes)>) {
        let recipient = |id: &ObjectId| match &self.goal {
            Goal::Handover(handover) => &handover.target,
            _ => table.owner(slot_of(id)).map_or(table.root(), |owner| owner.group),
        };
        let to = entries.first().map_or(table.root(), |(id, _)| recipient(id)).clone();
        let (mut batch, mut rest): (Vec<_>, Vec<_>) =
            entries.into_iter().partition(|(id, _)| *recipient(id) == to);
        rest.extend(batch.drain(BATCH_MAX.min(batch.len())..));
        (to, batch, rest)
    }
}

fn fingerprint(id: &ObjectId, homes: &Homes) -> u64 {
    let mut hasher = DefaultHasher::new();
    (id, homes).hash(&mut hasher);
    hasher.finish()
}
