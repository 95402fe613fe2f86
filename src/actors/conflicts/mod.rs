//! The lost-and-found: retains the values that lose a conflict.
//!
//! A conflict arises when two groups have both changed an object before they merge, when an object
//! has two homes, when a group that was declared lost returns or had a transaction's primary, or when
//! a write is too old to be ordered. The loser is first stored for a week, and only then is the winner written. Losers are
//! hidden objects of the group, so they are replicated, expire by themselves, and are salvaged into
//! the next group.

mod adoptions;
mod salvage;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use tracing::warn;

pub use self::adoptions::REPORT_FORMAT;
use self::{adoptions::AdoptionCounts, salvage::SalvageState};
use crate::{
    group_view::GroupView,
    home_path::HomePath,
    messages::outbox::OutboxMsg,
    rpc::codec,
    shared::local_read::{self, Fetched},
};
use nomad_core::{
    history::Segment,
    home::GroupName,
    model::{
        object::{Object, ObjectId, Tier, Version},
        time::{Expiry, MonotonicUs, UnixMs},
    },
    read::{
        adoption_report::ReportItem,
        conflict::{Conflict, ConflictCause, ConflictKey, ConflictSide, RETENTION_SECS},
        listing::ListingQuery,
    },
    register::{CarriedState, GroupVersionVector, Tombstone, Value},
    salvage::OutboxItem,
    transaction::{LockedObject, TransactionId},
    trigger::Tracking,
};
use nomad_ports::ObjectStore;
use nomad_runtime::{ActorSystem, Address, RequestContext};

/// The format version of conflict reports.
pub const CONFLICT_FORMAT: u8 = 2;
/// The limits of the lost-and-found on one node, including reports. Beyond them, a loser from the
/// outbox stays there. Other conflicts are only counted and logged.
const RETAINED_MAX: usize = 20_000;
const RETAINED_BYTES_MAX: u64 = 256 << 20;
/// The interval at which that usage is measured.
const USAGE_REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of conflicts logged individually per interval.
const LOGGED_MAX: u64 = 100;

/// The two sides of a resolved fork.
pub struct ForkedObject {
    pub id: ObjectId,
    /// The losing value.
    pub value: Value,
    /// Its events and pending positions.
    pub tracking: Tracking,
    /// The value that is retained.
    pub winner: Value,
    /// The group that has the winner.
    pub home: GroupName,
}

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
    adoptions: Arc<AdoptionCounts>,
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
        let (usage, salvage, adoptions) = Default::default();
        Self {
            system,
            store,
            view,
            homes,
            outbox,
            counts,
            usage,
            salvage,
            adoptions,
            from: "outbox".into(),
        }
    }

    /// Retains an object of the legacy overlay tier whose id the group has too. Fails if the
    /// lost-and-found is full.
    pub async fn retain_legacy(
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
    pub(crate) async fn record_rolled_back(&self, id: &ObjectId, locked: &LockedObject) -> bool {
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

    /// Retains the losing value of a fork (home rule 18). Its logs, or a segment, also go to the other home through the
    /// outbox. Returns whether that is durable.
    pub(crate) async fn record_fork_loser(&self, fork: ForkedObject) -> bool {
        let ForkedObject { id, value, tracking, winner, home } = fork;
        let cx = RequestContext::default();
        let version = value.version().unwrap_or_default();
        let mut version_vector = GroupVersionVector::default();
        version_vector.observe(&self.group(), version);
        let recorded = async {
            if value.object().and_then(Segment::of).is_some() && winner.object().is_some() {
                let (key, value, version_vector) =
                    (id.clone(), value.clone(), version_vector.clone());
                self.enqueue(cx, OutboxItem { key, value, version_vector, carried: None }).await?;
            }
            if tracking.has_backlog() {
                let carried =
                    Some(CarriedState { tracking, is_complete: true, ..CarriedState::default() });
                let value = Value::Tombstone(Tombstone { version });
                self.enqueue(cx, OutboxItem { key: id.of_logs(), value, version_vector, carried })
                    .await?;
            }
            if value.object().or(winner.object()).is_none() {
                return Ok(());
            }
            let sides = ((self.group(), &value), (home, &winner));
            self.record_conflict(cx, &id, sides, ConflictCause::Forked).await
        };
        recorded
            .await
            .inspect_err(|reason| tracing::debug!(%id, reason, "cannot record the loser of a fork"))
            .is_ok()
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
        self.retain_record(cx, metadata, codec::encode(CONFLICT_FORMAT, &conflict)?, version)
            .await?;
        self.report(&conflict, &key, true);
        Ok(None)
    }

    /// Like [`retain`](Self::retain), for an encoded record.
    async fn retain_record(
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
        let key = object.id.clone();
        let value = Value::Live(Object { expires_at, ..object }.with_checksum());
        let version_vector = GroupVersionVector::default();
        self.enqueue(cx, OutboxItem { key, value, version_vector, carried: None }).await
    }

    async fn enqueue(&self, cx: RequestContext, item: OutboxItem) -> Result<(), String> {
        let make = |reply| OutboxMsg::salvage(item, reply);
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

#[cfg(test)]
mod golden {
    use super::*;
    use nomad_doubles::golden::{all_versions, check_bytes, check_type};

    #[test]
    fn conflicts_match_and_decode() {
        check_type("conflict", CONFLICT_FORMAT, |conflict: Conflict| {
            codec::encode(CONFLICT_FORMAT, &conflict).unwrap()
        });
        for record in all_versions("conflict") {
            codec::decode::<Conflict>(CONFLICT_FORMAT, &record).unwrap();
        }
    }

    #[test]
    fn conflict_ids_match() {
        let id = ObjectId::parse("object").unwrap();
        let key = ConflictKey::new(&id, Version { time: 1, node: 2 });
        check_bytes(
            "conflict-ids",
            CONFLICT_FORMAT,
            [key.report_id().as_str(), key.value_id().as_str()],
        );
    }
}
