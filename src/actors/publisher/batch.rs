//! Executes a batch: reads its objects for publication or, in a draining group, transfers them.

use std::{collections::BTreeSet, sync::Arc};

use futures::future::join_all;

use super::{
    PublisherArgs,
    refresh::Refreshed,
    requests::{Publication, Sender},
};
use nomad_core::{
    group::{credentials::GroupCredentials, table::GroupIncarnation},
    home::{
        GroupName, HomeEpoch, Ownership, OwnershipChange, OwnershipPhase, OwnershipState,
        holder::is_retained,
        holder_message::HomeClaim,
        publisher::{
            DrainTask, OverlayMode, PublishBatch, PublishCause, PublishResult, PublishTask,
            build_record,
        },
        refresh::CopyName,
    },
    model::{hlc, object::ObjectId, trace::TraceContext},
    register::{Register, RegisterOp, RegisterOutcome},
};
use nomad_ports::{Clock, LocationStore, spawn_blocking};

/// Objects read at once.
const READS_MAX: usize = 16;
/// Timeout of the quorum read of an object.
const READ_TIMEOUT_US: u64 = 2_000_000;
/// Timeout of a transfer to another group.
const TRANSFER_TIMEOUT_US: u64 = 30_000_000;

pub(super) type Results = Vec<(ObjectId, PublishResult)>;

/// What this node's store has of an object.
#[derive(Default)]
struct LocalState {
    /// The replica, if it is known to be decided.
    committed: Option<OwnershipState>,
    /// Whether the replica has a later change, whose author publishes it in time (home rule 23).
    is_superseded: bool,
    /// The home of the copy that this node stores as a holder.
    other_home: Option<HomeClaim>,
}

/// The key of this node's group, with the membership whose objects it may sign.
struct Signer {
    credentials: Arc<GroupCredentials>,
    membership: GroupIncarnation,
}

impl PublisherArgs {
    pub(super) fn membership(&self) -> Option<GroupIncarnation> {
        let view = self.own.view.load();
        view.group()?.incarnation_of(&view.this.node)
    }

    /// Must precede the reads of what is to be signed.
    fn signer(&self) -> Option<Signer> {
        let membership = self.membership()?;
        let credentials = self.own.log.borrow().credentials.clone()?;
        (credentials.group() == membership.group).then_some(Signer { credentials, membership })
    }

    /// Must follow those reads. A read that has outlasted the membership has the next group's object. A copy of that under
    /// the former group's name would look like a second home, to which the real one yields (home rule 18).
    fn is_current(&self, signer: &Signer) -> bool {
        self.membership().as_ref() == Some(&signer.membership)
    }

    /// Publishes a batch. Returns a result for each task, and the bytes sent.
    pub(super) async fn publish(
        &self,
        clock: &dyn Clock,
        mut batch: PublishBatch,
    ) -> (Results, u64) {
        let all = |result| (batch.tasks.iter().map(|task| (task.id.clone(), result)).collect(), 0);
        let successor = self.own.view.load().group().and_then(|table| table.draining_into.clone());
        if let Some(successor) = successor.map(GroupName::from) {
            let transfers = batch.tasks.iter().map(async |PublishTask { id, .. }| {
                let is_done = self.transfer_out(clock, id, &successor).await;
                (id.clone(), if is_done { PublishResult::Done } else { PublishResult::Failed })
            });
            return (join_all(transfers).await, 0);
        }
        if self.outsiders().count() == 0 {
            return all(PublishResult::NoHolders);
        }
        let Some(signer) = self.signer() else { return all(PublishResult::Failed) };
        let credentials = &*signer.credentials;
        let sender = Sender { clock, credentials, is_urgent: false };
        let Refreshed { mut results, mut partial, bytes } =
            self.refresh(sender, &batch.tasks).await;
        let refreshed = BTreeSet::from_iter(results.iter().map(|(id, _)| id));
        batch.tasks.retain(|task| !refreshed.contains(&task.id));
        let (mut publications, unsent) = self.read(clock, credentials.group().into(), batch).await;
        if !self.is_current(&signer) {
            results.extend(publications.drain(..).map(|it| (it.record.id, PublishResult::Failed)));
        }
        for Publication { record, up_to_date, .. } in &mut publications {
            // The object may have changed since its refresh.
            let is_same = |name: &CopyName| CopyName::of(record).as_ref() == Some(name);
            let refresh = partial.remove(&record.id).filter(|it| is_same(&it.name));
            up_to_date.extend(refresh.into_iter().flat_map(|it| it.up_to_date));
        }
        let (sent, sent_bytes) = self.send(sender, publications).await;
        results.extend(unsent.into_iter().chain(sent));
        (results, bytes + sent_bytes)
    }

    /// Publishes one object now. Returns the bytes sent, and whether its tombstone may be purged.
    pub(super) async fn confirm(&self, clock: &dyn Clock, id: ObjectId) -> (u64, bool) {
        let tasks = vec![PublishTask { id: id.clone(), cause: PublishCause::Unknown }];
        let batch = PublishBatch { tasks, bytes_max: usize::MAX, is_large: false };
        let (results, bytes) = self.publish(clock, batch).await;
        // A large value is no tombstone, and a group that is alone has no holders to wait for.
        if !matches!(results[..], [(_, PublishResult::Failed | PublishResult::Deferred)])
            && self.supersede_former_copies(clock, &id).await
        {
            return (bytes, true);
        }
        let store = Arc::clone(&self.store);
        let version = spawn_blocking(move || store.register(&id).ok()??.value.version()).await;
        let aging_time = self.tables.aging_time(clock.wall());
        let have_copies_expired = |version| !is_retained(aging_time, hlc::to_wall(version));
        (bytes, version.ok().flatten().is_some_and(have_copies_expired))
    }

    /// If a deleted object has had another home, members may hold its copies from then, and its holders
    /// may be that home's nodes. Returns whether the members know of the delete, or need not.
    async fn supersede_former_copies(&self, clock: &dyn Clock, id: &ObjectId) -> bool {
        let signer = self.signer();
        let Some(state) = self.read_quorum(clock, id).await else { return false };
        if state.version_vector.is_empty() || self.mode == OverlayMode::Off {
            return true;
        }
        let Some(signer) = signer.filter(|signer| self.is_current(signer)) else { return false };
        let credentials = &*signer.credentials;
        let record = build_record(id, credentials.group().into(), state, clock.wall(), self.mode);
        self.supersede(Sender { clock, credentials, is_urgent: false }, record.as_slice()).await
    }

    /// Reads objects until the batch is full. Returns those to send, and the results of the others.
    async fn read(
        &self,
        clock: &dyn Clock,
        group: GroupName,
        PublishBatch { tasks, bytes_max, is_large }: PublishBatch,
    ) -> (Vec<Publication>, Results) {
        let value_bytes_max = if is_large { u64::MAX } else { self.inline_bytes };
        let (mut publications, mut results, mut bytes) = (Vec::new(), Results::new(), 0);
        let mut has_failed = false;
        for step in tasks.chunks(READS_MAX) {
            // Without a quorum, every further step would wait for its timeout.
            if bytes >= bytes_max || has_failed {
                results.extend(step.iter().map(|task| (task.id.clone(), PublishResult::Deferred)));
                continue;
            }
            let (store, local) = (Arc::clone(&self.store), step.to_vec());
            let read_step = move || local.iter().map(|task| read_local(&*store, task)).collect();
            let mut local: Vec<_> = spawn_blocking(read_step).await.unwrap_or_default();
            local.resize_with(step.len(), LocalState::default);
            let reads = step
                .iter()
                .zip(local)
                .map(|(task, local)| self.prepare(clock, &group, task, local));
            let reads = join_all(reads).await;
            has_failed = reads.iter().all(|read| matches!(read, Err(PublishResult::Failed)));
            for (task, read) in step.iter().zip(reads) {
                match read {
                    Ok(read) if read.record.value_bytes() as u64 > value_bytes_max => {
                        results.push((task.id.clone(), PublishResult::Large));
                    }
                    Ok(read) => {
                        bytes += read.record.size_bytes();
                        publications.push(read);
                    }
                    Err(result) => results.push((task.id.clone(), result)),
                }
            }
        }
        (publications, results)
    }

    /// Builds an object's publication, or returns the result if there is nothing to send.
    async fn prepare(
        &self,
        clock: &dyn Clock,
        group: &GroupName,
        PublishTask { id, cause }: &PublishTask,
        LocalState { committed, is_superseded, other_home }: LocalState,
    ) -> Result<Publication, PublishResult> {
        if is_superseded {
            return Err(PublishResult::Superseded);
        }
        let state = match committed {
            Some(state) => state,
            None => self.read_quorum(clock, id).await.ok_or(PublishResult::Failed)?,
        };
        if matches!(state.ownership.phase, OwnershipPhase::Sealed { .. }) {
            // No group publishes an object during its transfer, and it may stay here after all.
            return Err(PublishResult::Failed);
        }
        let record = build_record(id, Arc::clone(group), state, clock.wall(), self.mode);
        let is_sent = |record: &_| self.status.sent_arrivals.take(clock.monotonic(), record);
        let record = record.filter(|it| {
            !matches!(cause, PublishCause::Unknown | PublishCause::Sweep) || !is_sent(it)
        });
        let up_to_date = match cause {
            PublishCause::Handoff(before) => before.holders(id),
            _ => Vec::new(),
        };
        Ok(Publication { record: record.ok_or(PublishResult::Done)?, up_to_date, other_home })
    }

    async fn read_quorum(&self, clock: &dyn Clock, id: &ObjectId) -> Option<OwnershipState> {
        // A no-op ownership change: it returns the true state, even of an object that clients
        // cannot read here.
        let query = RegisterOp::ChangeOwnership(OwnershipChange::Refuse { epoch: HomeEpoch::NONE });
        let deadline = clock.monotonic().plus_us(READ_TIMEOUT_US);
        match self.registers.run(id.clone(), query, TraceContext::default(), deadline).await {
            RegisterOutcome::Ownership(state) => Some(*state),
            _ => None,
        }
    }

    /// Transfers an object out of a draining group (home rule 19). Returns whether it needs no
    /// further work.
    async fn transfer_out(&self, clock: &dyn Clock, id: &ObjectId, successor: &GroupName) -> bool {
        let Some(state) = self.read_quorum(clock, id).await else { return false };
        let task = DrainTask::from_state(&state);
        if task.needs_transfer {
            let deadline = clock.monotonic().plus_us(TRANSFER_TIMEOUT_US);
            let (to, trace) = (Arc::clone(successor), TraceContext::default());
            if !self.registers.transfer(id.clone(), to, trace, deadline).await {
                return false;
            }
        }
        if task.has_receipts {
            self.registers.resume_transfers(vec![id.clone()]);
        }
        !task.has_receipts
    }
}

/// Reads the local store. What is unreadable here is left to the quorum read.
fn read_local(store: &dyn LocationStore, PublishTask { id, cause }: &PublishTask) -> LocalState {
    let decided = match cause {
        PublishCause::Committed(version) => Some((version, None)),
        PublishCause::Moved([version, moved])
        | PublishCause::Reported { versions: [version, moved], .. } => {
            Some((version, Some(*moved)))
        }
        PublishCause::Unknown | PublishCause::Sweep | PublishCause::Handoff(_) => None,
    };
    let register = decided.and_then(|_| store.register(id).ok()?);
    let stored = register.as_ref().and_then(|register| register.value.version());
    if stored.is_some_and(|stored| cause.is_superseded_by(stored)) {
        return LocalState { is_superseded: true, ..LocalState::default() };
    }
    let committed = || {
        let (version, moved) = decided?;
        let Register { value, lineage, .. } = register?;
        let ownership = lineage.ownership().cloned().unwrap_or_else(|| Ownership::implicit(&value));
        let position = value.object().and_then(|object| object.position.as_ref());
        let is_decided = value.is_readable()
            && value.version() == Some(*version)
            && (moved.is_none() || moved == position.map(|position| position.version));
        (is_decided && ownership.is_home(&value))
            .then(|| OwnershipState::of(value, ownership, &lineage))
    };
    let other_home = || Some(store.location_record(id).ok()??.record?.payload.claim);
    LocalState { committed: committed(), is_superseded: false, other_home: other_home() }
}
