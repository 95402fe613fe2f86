//! The lost-and-found: retains the values that lose a conflict.
//!
//! A conflict arises when two groups have both changed an object before they merge, when an object
//! has two homes, when a group that was declared lost returns or had a transaction's primary, or when
//! a write is too old to be ordered. The loser is first stored for a week, and only then is the winner written. Losers are
//! hidden objects of the group, so they are replicated, expire by themselves, and are salvaged into
//! the next group.

mod salvage;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use tracing::warn;

use self::salvage::SalvageState;
use super::{HomePath, ServiceCall, ServiceError};
use nomad_actors::{
    homes::{ForkedObject, SaveForkLoser},
    outbox::OutboxMsg,
    rpc::codec,
    shared::{
        group_view::GroupView,
        local_read::{self, Fetched},
    },
};
use nomad_core::{
    access::Verb,
    group::RetrievalMode,
    model::{
        change::{Change, Condition},
        object::{Object, ObjectId, Tier, Version},
        time::{Expiry, MonotonicUs, UnixMs},
    },
    read::{
        adoption_report::ReportItem,
        conflict::{Conflict, ConflictCause, ConflictKey, ConflictSide, RETENTION_SECS},
        listing::ListingQuery,
    },
    register::{GroupVersionVector, Value},
    transaction::{LockedObject, TransactionId},
};
use nomad_ports::ObjectStore;
use nomad_runtime::{ActorSystem, Address, RequestContext};

/// The format version of conflict reports.
const VERSION: u8 = 2;
/// The limits of the lost-and-found on one node, including reports. Beyond them, a loser from the
/// outbox stays there. Other conflicts are only counted and logged.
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
    salvage: Arc<SalvageState>,
    from: Arc<str>,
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
        let (usage, salvage, from) = (Arc::default(), Arc::default(), "outbox".into());
        Self { system, store, view, homes, outbox, counts, usage, salvage, from }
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

    /// Retains the loser if there is space, and reports the conflict. Idempotent.
    async fn record_conflict(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        sides: (Side<'_>, Side<'_>),
        cause: ConflictCause,
    ) -> Result<(), String> {
        if let Some(conflict) = self.try_record(cx, id, sides, cause).await? {
            self.report(&conflict, &ConflictKey::new(id, conflict.loser.version), false);
        }
        Ok(())
    }

    /// Retains the loser and reports the conflict. If the lost-and-found is full, it does neither, and
    /// returns the conflict.
    async fn try_record(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        (loser, winner): (Side<'_>, Side<'_>),
        cause: ConflictCause,
    ) -> Result<Option<Conflict>, String> {
        let value = loser.1;
        let sides = ConflictSide::from_value(loser.0, value)
            .zip(ConflictSide::from_value(winner.0, winner.1));
        let Some((loser, winner)) = sides else { return Ok(None) };
        let key = ConflictKey::new(id, loser.version);
        let metadata = key.report_id();
        let now = self.system.clock.wall();
        let known = local_read::find(&*self.store, &metadata, now);
        if known.map_err(|error| error.to_string())? != Fetched::Nothing {
            return Ok(None);
        }
        let version = loser.version;
        let conflict = Conflict { id: id.clone(), found_at: now.secs(), loser, winner, cause };
        if !self.try_reserve(value.len_bytes()).await {
            return Ok(Some(conflict));
        }
        if let Value::Live(object) = value {
            self.retain(cx, object.clone().renamed(key.value_id()), now).await?;
        }
        self.retain_record(cx, metadata, codec::encode(VERSION, &conflict)?, version).await?;
        self.report(&conflict, &key, true);
        Ok(None)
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
