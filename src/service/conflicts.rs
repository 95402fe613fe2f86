//! The lost-and-found: retains the values that lose a conflict.
//!
//! A conflict arises when two groups have both changed an object before they merge, when an object
//! has two homes, when a group that was declared lost returns or had a transaction's primary, or when
//! a write is too old to be ordered. The loser is first stored for a week, and only then is the winner written. Losers are
//! hidden objects of the group, so they are replicated, expire by themselves, and are salvaged into
//! the next group.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, future::BoxFuture, stream};
use parking_lot::Mutex;
use tracing::warn;

use super::{
    HomePath, ServiceCall, ServiceError,
    homes::{failed_merge, merge_outcome, remote_home},
};
use nomad_actors::{
    homes::{ForkedObject, SaveForkLoser},
    outbox::{MergeSink, OutboxMsg, PendingMerge},
    rpc::codec,
    shared::{
        group_view::GroupView,
        local_read::{self, Fetched},
    },
};
use nomad_core::{
    access::Verb,
    group::RetrievalMode,
    home::group_message::{HomeError, ObjectOp},
    model::{
        change::{Change, Condition},
        object::{Object, ObjectId, Tier, Version},
        time::{Expiry, MonotonicUs, UnixMs},
    },
    outbox::MergeOutcome,
    read::{
        adoption_report::ReportItem,
        conflict::{Conflict, ConflictCause, ConflictKey, ConflictSide, RETENTION_SECS},
        listing::ListingQuery,
    },
    register::{
        GroupVersionVector, RegisterOutcome, SHARDS, SalvagedValue, Tombstone, Value, shard_of,
    },
    transaction::{LockedObject, TransactionId},
};
use nomad_ports::ObjectStore;
use nomad_runtime::{ActorSystem, Address, RequestContext};

/// The format version of conflict reports.
const VERSION: u8 = 2;
/// The number of salvage attempts for an object that keeps changing, before it waits for the
/// outbox's next retry.
const TRIES_MAX: usize = 4;
/// The limits of the lost-and-found on one node, including reports. Further conflicts are only
/// counted and logged.
const RETAINED_MAX: usize = 20_000;
const RETAINED_BYTES_MAX: u64 = 256 << 20;
/// The interval at which that usage is measured.
const USAGE_REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of conflicts logged individually per interval.
const LOGGED_MAX: u64 = 100;
/// The number of reports read concurrently.
const READ_CONCURRENCY: usize = 16;

/// Counts of the conflicts that this node has found since it started.
#[derive(Debug, Default)]
pub struct ConflictCounts {
    found: AtomicU64,
    dropped: AtomicU64,
    outdated: AtomicU64,
}

impl ConflictCounts {
    /// Returns the number of conflicts.
    pub fn found(&self) -> u64 {
        self.found.load(Relaxed)
    }

    /// Returns the number of fast writes that were too old to create their object.
    pub fn outdated(&self) -> u64 {
        self.outdated.load(Relaxed)
    }

    /// Returns the number of losers that were discarded because the lost-and-found was full.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
    }
}

/// The local size of the lost-and-found: the last measurement plus later additions.
#[derive(Debug, Default)]
struct Usage {
    measured_at: Option<MonotonicUs>,
    objects: usize,
    bytes: u64,
    logged: u64,
}

/// One side of a conflict: a group and its value.
type Side<'a> = (Arc<str>, &'a Value);

/// Merges outbox entries into their homes, and checks values from former groups for conflicts.
/// Cheap to clone.
#[derive(Clone)]
pub struct ConflictResolver {
    system: ActorSystem,
    store: Arc<dyn ObjectStore>,
    view: GroupView,
    homes: HomePath,
    outbox: Address<OutboxMsg>,
    counts: Arc<ConflictCounts>,
    usage: Arc<Mutex<Usage>>,
    /// For each shard, the last incarnation in which it was found to be current.
    current_shards: Arc<[AtomicU64; SHARDS as usize]>,
    from: Arc<str>,
}

impl MergeSink for ConflictResolver {
    fn merge(
        &self,
        cx: RequestContext,
        id: ObjectId,
        value: Value,
        ended: PendingMerge,
    ) -> BoxFuture<'static, ()> {
        let resolver = self.clone();
        // The rare paths are boxed, because each of their futures takes kilobytes.
        let merged = async move {
            if !resolver.is_shard_current(&id) {
                return MergeOutcome::NotReady;
            }
            match resolver.store.outbox_version_vector(&id) {
                Ok(version_vector) if let Some(id) = id.committed() => {
                    let value = value.renamed(id.clone());
                    Box::pin(resolver.salvage_commit(cx, &id, value, version_vector)).await
                }
                Ok(version_vector) if version_vector.is_empty() || id.is_hidden() => {
                    resolver.merge_write(cx, &id, value).await
                }
                Ok(version_vector) if version_vector.removed_upto().is_some() => {
                    // A later write of this node inherits the mark.
                    match value.version() <= version_vector.removed_upto() {
                        true => Box::pin(resolver.merge_if_present(cx, &id, value)).await,
                        false => Box::pin(resolver.merge_write(cx, &id, value)).await,
                    }
                }
                Ok(version_vector) => {
                    Box::pin(resolver.salvage(cx, &id, value, version_vector)).await
                }
                Err(_) => MergeOutcome::NoQuorum,
            }
        };
        merged.map(|end| ended.end(end)).boxed()
    }
}

impl ConflictResolver {
    /// Creates the resolver. `outbox` is set later, because the outbox actor is created with the
    /// resolver.
    pub fn new(
        system: ActorSystem,
        store: Arc<dyn ObjectStore>,
        view: GroupView,
        homes: HomePath,
        (outbox, counts): (Address<OutboxMsg>, Arc<ConflictCounts>),
    ) -> Self {
        let (usage, current_shards, from) = (Arc::default(), Arc::default(), "outbox".into());
        Self { system, store, view, homes, outbox, counts, usage, current_shards, from }
    }

    /// Returns whether an object's shard has cleared the node's former membership, and so has marked
    /// or salvaged its outbox entries.
    fn is_shard_current(&self, id: &ObjectId) -> bool {
        let (view, shard) = (self.view.load(), shard_of(id));
        let entry = view.group().and_then(|table| table.entries.get(&view.this.node));
        let Some((entry, known)) = entry.zip(self.current_shards.get(usize::from(shard))) else {
            return false;
        };
        if known.load(Relaxed) == entry.incarnation {
            return true;
        }
        let state = self.store.shard_state(shard);
        let is_current =
            state.is_ok_and(|it| it.is_none_or(|it| it.incarnation == entry.incarnation));
        if is_current {
            known.store(entry.incarnation, Relaxed);
        }
        is_current
    }

    async fn merge_write(&self, cx: RequestContext, id: &ObjectId, value: Value) -> MergeOutcome {
        match self.homes.merge(cx, id, value).await {
            Ok(end) => end,
            Err(value) => Box::pin(self.record_outdated(cx, id, &value)).await,
        }
    }

    /// Merges a write from before this node's removal, unless it would create its object: that may
    /// have been deleted, and its tombstone purged (rule 12). No purge can pass the write now, since
    /// this node's watermark counts again.
    async fn merge_if_present(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        value: Value,
    ) -> MergeOutcome {
        if value.object().is_none() {
            return self.merge_write(cx, id, value).await;
        }
        match self.homes.run(&self.from, cx, id, ObjectOp::Read).await {
            Ok((RegisterOutcome::Read(None), _)) => self.record_outdated(cx, id, &value).await,
            Ok((RegisterOutcome::Read(Some(_)) | RegisterOutcome::Unrecoverable, _)) => {
                self.merge_write(cx, id, value).await
            }
            Ok(_) => MergeOutcome::NoQuorum,
            Err(error) => failed_merge(&error),
        }
    }

    /// Merges a transaction's value from a former group, unless that is live and so has decided the
    /// transaction itself (transaction rule 14).
    async fn salvage_commit(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        value: Value,
        version_vector: GroupVersionVector,
    ) -> MergeOutcome {
        let Some(group) = version_vector.last().filter(|group| self.homes.is_live(group)) else {
            return self.salvage(cx, id, value, version_vector).await;
        };
        let (found, home) = match self.homes.run(&self.from, cx, id, ObjectOp::Read).await {
            // If the group was declared lost meanwhile, the read may have adopted an older copy.
            Ok((RegisterOutcome::Read(found), Some(provenance))) if self.homes.is_live(group) => {
                (found, provenance.home.unwrap_or_else(|| Arc::clone(group)))
            }
            Ok((RegisterOutcome::Read(_) | RegisterOutcome::Unrecoverable, _)) => {
                return self.salvage(cx, id, value, version_vector).await;
            }
            Ok((_, provenance)) => {
                return remote_home(provenance)
                    .map_or(MergeOutcome::NoQuorum, MergeOutcome::Stalled);
            }
            Err(error) => return failed_merge(&error),
        };
        let found = match found {
            Some(object) if Some(object.version) >= value.version() => return MergeOutcome::Done,
            Some(object) => Value::Live(object),
            None if value.live(self.system.clock.wall()).is_none() => return MergeOutcome::Done,
            None => Value::Tombstone(Tombstone { version: Version::default() }),
        };
        let sides = ((Arc::clone(group), &value), (home, &found));
        let recorded = self.record_conflict(cx, id, sides, ConflictCause::RolledBack).await;
        recorded.map_or(MergeOutcome::NoQuorum, |()| MergeOutcome::Done)
    }

    /// Merges a former group's value into the object's home. In a conflict, the loser is retained
    /// first.
    async fn salvage(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        value: Value,
        version_vector: GroupVersionVector,
    ) -> MergeOutcome {
        let from_lost_group = version_vector.last().is_some_and(|group| self.homes.is_lost(group));
        let mut salvaged =
            SalvagedValue { value, version_vector, recorded_conflict: None, from_lost_group };
        for _ in 0..TRIES_MAX {
            let operation = ObjectOp::Salvage(Box::new(salvaged.clone()));
            let (found, provenance) = match self.homes.run(&self.from, cx, id, operation).await {
                Ok((RegisterOutcome::Concurrent(found), provenance)) => (found, provenance),
                Ok((ended, provenance)) => return merge_outcome(ended, remote_home(provenance)),
                // Neither side has a value, so none is lost.
                Err(ServiceError::Home(HomeError::Outdated))
                    if salvaged.value.object().is_none() =>
                {
                    return MergeOutcome::Done;
                }
                Err(ServiceError::Home(HomeError::Outdated)) => {
                    return self.record_outdated(cx, id, &salvaged.value).await;
                }
                Err(error) => {
                    tracing::debug!(%id, %error, "salvage postponed: the request to the object's home failed");
                    return failed_merge(&error);
                }
            };
            let source_group = salvaged.version_vector.last().cloned().unwrap_or_default();
            let home =
                provenance.and_then(|provenance| provenance.home).unwrap_or_else(|| self.group());
            let (ours, theirs) = ((source_group, &salvaged.value), (home, &found));
            // A value from a lost group always loses against changes made since the loss.
            let is_newer = ours.1.version() > theirs.1.version() && !salvaged.from_lost_group;
            let (loser, winner) = if is_newer { (theirs, ours) } else { (ours, theirs) };
            let cause = if salvaged.from_lost_group {
                ConflictCause::Returned
            } else {
                ConflictCause::Merged
            };
            if let Err(reason) = self.record_conflict(cx, id, (loser, winner), cause).await {
                tracing::debug!(%id, reason, "salvage postponed: cannot record the conflict");
                return MergeOutcome::NoQuorum;
            }
            salvaged.recorded_conflict = found.version();
        }
        MergeOutcome::NoQuorum
    }

    /// Moves a write that is too old to be ordered to the lost-and-found, because the object may
    /// have been deleted since (home rule 17).
    async fn record_outdated(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        value: &Value,
    ) -> MergeOutcome {
        let here = self.group();
        let nothing = Value::Tombstone(Tombstone { version: Version::default() });
        let sides = ((Arc::clone(&here), value), (here, &nothing));
        match self.record_conflict(cx, id, sides, ConflictCause::Outdated).await {
            Ok(()) => MergeOutcome::Done,
            Err(reason) => {
                tracing::debug!(%id, reason, "cannot record an outdated write; will retry");
                MergeOutcome::NoQuorum
            }
        }
    }

    /// Retains an object of the legacy overlay tier whose id the group has too. Fails if the
    /// lost-and-found is full.
    pub(super) async fn retain_legacy(
        &self,
        cx: RequestContext,
        loser: Object,
        winner: Object,
    ) -> Result<(), String> {
        let (id, here) = (loser.id.clone(), self.group());
        let report = ConflictKey::new(&id, loser.version).report_id();
        let (loser, winner) = (Value::Live(loser), Value::Live(winner));
        let sides = (("the overlay tier".into(), &loser), (here, &winner));
        self.record_conflict(cx, &id, sides, ConflictCause::Forked).await?;
        match local_read::find(&*self.store, &report, self.system.clock.wall()) {
            Ok(Fetched::Nothing) => Err("the lost-and-found is full".into()),
            found => found.map(drop).map_err(|error| error.to_string()),
        }
    }

    /// Retains the value of a transaction that is rolled back because its primary's group is lost.
    /// Returns whether that is done.
    pub(super) async fn record_rolled_back(&self, id: &ObjectId, locked: &LockedObject) -> bool {
        let LockedObject { value, intent } = locked;
        let next = intent.applied_to(value);
        let sides = ((intent.transaction.group.clone(), &next), (self.group(), value));
        let TransactionId { primary, lock, group } = intent.transaction.clone();
        let item = ReportItem::RolledBack { id: id.clone(), primary, lock };
        let recorded = async {
            self.report_item(&group, &item, lock).await?;
            self.record_conflict(RequestContext::default(), id, sides, ConflictCause::RolledBack)
                .await
        };
        recorded
            .await
            .inspect_err(|reason| tracing::debug!(%id, reason, "cannot record a rollback"))
            .is_ok()
    }

    /// Returns the callback that retains the losing value of a fork (home rule 18).
    pub(super) fn fork_loser_sink(&self) -> SaveForkLoser {
        let resolver = self.clone();
        Arc::new(move |ForkedObject { id, value, winner, home }| {
            let resolver = resolver.clone();
            Box::pin(async move {
                let sides = ((resolver.group(), &value), (home, &winner));
                let recorded = resolver
                    .record_conflict(RequestContext::default(), &id, sides, ConflictCause::Forked)
                    .await;
                recorded
                    .inspect_err(
                        |reason| tracing::debug!(%id, reason, "cannot record the loser of a fork"),
                    )
                    .is_ok()
            })
        })
    }

    fn group(&self) -> Arc<str> {
        self.view.load().group().map_or("", |table| &*table.name).into()
    }

    /// Retains the loser and reports the conflict. Idempotent.
    async fn record_conflict(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        (loser, winner): (Side<'_>, Side<'_>),
        cause: ConflictCause,
    ) -> Result<(), String> {
        let value = loser.1;
        let sides = ConflictSide::from_value(loser.0, value)
            .zip(ConflictSide::from_value(winner.0, winner.1));
        let Some((loser, winner)) = sides else { return Ok(()) };
        let key = ConflictKey::new(id, loser.version);
        let metadata = key.report_id();
        let now = self.system.clock.wall();
        let known = local_read::find(&*self.store, &metadata, now);
        if known.map_err(|error| error.to_string())? != Fetched::Nothing {
            return Ok(());
        }
        let version = loser.version;
        let conflict = Conflict { id: id.clone(), found_at: now.secs(), loser, winner, cause };
        let is_retained = self.try_reserve(value.len_bytes()).await;
        if is_retained {
            if let Value::Live(object) = value {
                self.retain(cx, object.clone().renamed(key.value_id()), now).await?;
            }
            self.retain_record(cx, metadata, codec::encode(VERSION, &conflict)?, version).await?;
        }
        self.report(&conflict, &key, is_retained);
        Ok(())
    }

    /// Like [`retain`](Self::retain), for an encoded record.
    pub(super) async fn retain_record(
        &self,
        cx: RequestContext,
        id: ObjectId,
        value: Bytes,
        version: Version,
    ) -> Result<(), String> {
        let now = self.system.clock.wall();
        let object = Object::plain(id, value, version, now.secs());
        self.retain(cx, object, now).await
    }

    /// Stores an object for a week, through the outbox: durable locally at once, and replicated
    /// later.
    async fn retain(&self, cx: RequestContext, object: Object, now: UnixMs) -> Result<(), String> {
        let expires_at = Some(Expiry::after(now, RETENTION_SECS));
        let (id, value) =
            (object.id.clone(), Value::Live(Object { expires_at, ..object }.with_checksum()));
        let make = |reply| OutboxMsg::Salvage {
            id,
            value,
            version_vector: GroupVersionVector::default(),
            reply,
        };
        match self.outbox.ask(&self.from, cx, make).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Reserves capacity for a value and its report. Returns `false` if the lost-and-found is full.
    async fn try_reserve(&self, bytes: usize) -> bool {
        let now = self.system.clock.monotonic();
        let is_known =
            |at: MonotonicUs| Duration::from_micros(now.since(at)) < USAGE_REFRESH_INTERVAL;
        if !self.usage.lock().measured_at.is_some_and(is_known) {
            let (store, wall) = (Arc::clone(&self.store), self.system.clock.wall());
            let prefix = ObjectId::HIDDEN.to_owned();
            // The directory's entries sort before the lost-and-found.
            let after = Some(ObjectId::network_state_end().to_string());
            let query = ListingQuery { prefix, after, limit: RETAINED_MAX };
            let list = move || store.list(Tier::Group, &query, wall);
            let page = nomad_ports::spawn_blocking(list).await;
            let items = page.ok().and_then(Result::ok).unwrap_or_default().items;
            let bytes = items.iter().map(|item| item.size_bytes).sum();
            *self.usage.lock() =
                Usage { measured_at: Some(now), objects: items.len(), bytes, logged: 0 };
        }
        let mut usage = self.usage.lock();
        let has_capacity =
            usage.objects + 2 <= RETAINED_MAX && usage.bytes + bytes as u64 <= RETAINED_BYTES_MAX;
        if has_capacity {
            usage.objects += 2;
            usage.bytes += bytes as u64;
        }
        has_capacity
    }

    fn report(&self, conflict: &Conflict, key: &ConflictKey, is_retained: bool) {
        self.counts.found.fetch_add(1, Relaxed);
        self.counts
            .outdated
            .fetch_add(u64::from(conflict.cause == ConflictCause::Outdated), Relaxed);
        self.counts.dropped.fetch_add(u64::from(!is_retained), Relaxed);
        let mut usage = self.usage.lock();
        usage.logged += 1;
        if usage.logged > LOGGED_MAX {
            if usage.logged == LOGGED_MAX + 1 {
                warn!("too many conflicts to log individually; GET /nomad/v1/lost lists them");
            }
            return;
        }
        drop(usage);
        let Conflict { id, loser, winner, cause, .. } = conflict;
        let deleted =
            |side: &ConflictSide| if side.size_bytes.is_none() { " (deleted)" } else { "" };
        warn!(
            object = %id,
            stayed = format!("{}{} of {}", winner.version, deleted(winner), winner.group),
            lost = format!("{}{} of {}", loser.version, deleted(loser), loser.group),
            conflict = key.as_str(),
            is_kept = is_retained,
            "{}", cause.description()
        );
    }
}

/// A page of the group's conflicts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConflictPage {
    /// The conflicts with their keys, ordered by the loser's version.
    pub items: Vec<(ConflictKey, Conflict)>,
    /// The cursor of the next page; `None` on the last one.
    pub next: Option<ConflictKey>,
}

impl ServiceCall {
    /// Lists at most `limit` conflicts, starting after `after`.
    pub async fn conflicts(
        &mut self,
        after: Option<&ConflictKey>,
        limit: usize,
    ) -> Result<ConflictPage, ServiceError> {
        let Some(access) = self.restriction() else {
            return self.all_conflicts(after, limit).await;
        };
        access.check_any(Verb::Read)?;
        let _turn = self.begin_scan().await?;
        let limit = limit.min(self.service.limits.page_size);
        let (mut items, mut after) = (Vec::new(), after.cloned());
        loop {
            let page = self.all_conflicts(after.as_ref(), usize::MAX).await?;
            items.extend(page.items.into_iter().filter(|(_, it)| access.may_read(&it.id)));
            after = page.next;
            if items.len() > limit {
                items.truncate(limit);
                return Ok(ConflictPage { next: items.last().map(|(key, _)| key.clone()), items });
            }
            if after.is_none() {
                return Ok(ConflictPage { items, next: None });
            }
        }
    }

    async fn all_conflicts(
        &self,
        after: Option<&ConflictKey>,
        limit: usize,
    ) -> Result<ConflictPage, ServiceError> {
        let after = after.map(ConflictKey::report_id);
        let prefix = ConflictKey::prefix();
        let page = self
            .list_all(Tier::Group, &prefix, after.as_ref().map(ObjectId::as_str), limit)
            .await?;

        let metadata = stream::iter(page.items).map(|item| async move {
            let Some(key) = ConflictKey::from_report_id(&item.id) else { return Ok(None) };
            Ok::<_, ServiceError>(
                self.read_conflict(&item.id).await?.map(|conflict| (key, conflict)),
            )
        });
        let items: Vec<_> = metadata.buffered(READ_CONCURRENCY).try_collect().await?;
        let next = page.next.as_ref().and_then(ConflictKey::from_report_id);
        Ok(ConflictPage { items: items.into_iter().flatten().collect(), next })
    }

    /// Returns a conflict and its losing value. There is no value if the loser was a deletion.
    pub async fn conflict(
        &mut self,
        key: &ConflictKey,
    ) -> Result<Option<(Conflict, Option<Object>)>, ServiceError> {
        let Some(conflict) = self.readable_conflict(key).await? else { return Ok(None) };
        let mut value = self.peek(&key.value_id()).await?;
        self.hide_position(&mut value).await?;
        Ok(Some((conflict, value)))
    }

    /// Returns a conflict, unless the caller may not read its object.
    async fn readable_conflict(&self, key: &ConflictKey) -> Result<Option<Conflict>, ServiceError> {
        let conflict = self.read_conflict(&key.report_id()).await?;
        Ok(conflict.filter(|conflict| self.check(Verb::Read, &conflict.id).is_ok()))
    }

    /// Removes a conflict and its losing value. Returns `false` if it does not exist.
    pub async fn forget_conflict(&mut self, key: &ConflictKey) -> Result<bool, ServiceError> {
        if self.authorize(|access| access.check_all(Verb::Delete)).is_err() {
            let Some(conflict) = self.readable_conflict(key).await? else { return Ok(false) };
            self.check(Verb::Delete, &conflict.id)?;
        }
        // The report is deleted last, so that a failed removal can be retried.
        let mut is_deleted = false;
        for id in [key.value_id(), key.report_id()] {
            let delete = Change::Delete { condition: Condition::Any };
            let ended = self.change(self.cx, Tier::Group, &id, delete, None).await?;
            is_deleted = self.record_write(&id, ended).is_ok();
        }
        Ok(is_deleted)
    }

    async fn read_conflict(&self, id: &ObjectId) -> Result<Option<Conflict>, ServiceError> {
        let metadata = self.peek(id).await?;
        // A report written by a newer release is skipped.
        Ok(metadata.and_then(|object| codec::decode(VERSION, &object.value).ok()))
    }

    async fn peek(&self, id: &ObjectId) -> Result<Option<Object>, ServiceError> {
        Ok(self.read(id, RetrievalMode::Fast).await?.0)
    }
}

#[cfg(test)]
mod golden {
    use super::*;
    use nomad_doubles::golden::{all_versions, check_bytes, check_type};

    #[test]
    fn conflicts_match_and_decode() {
        check_type("conflict", VERSION, |conflict: Conflict| {
            codec::encode(VERSION, &conflict).unwrap()
        });
        for record in all_versions("conflict") {
            codec::decode::<Conflict>(VERSION, &record).unwrap();
        }
    }

    #[test]
    fn conflict_ids_match() {
        let id = ObjectId::parse("object").unwrap();
        let key = ConflictKey::new(&id, Version { time: 1, node: 2 });
        check_bytes("conflict-ids", VERSION, [key.report_id().as_str(), key.value_id().as_str()]);
    }
}
