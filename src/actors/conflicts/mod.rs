//! The lost-and-found: retains the values that lose a conflict.
//!
//! A conflict arises when two groups have both changed an object before they merge, when an object
//! has two homes, when a group that was declared lost returns or had a transaction's primary, or when
//! a write is too old to be ordered. The loser is first stored, and only then is the winner written. Losers are
//! hidden objects of the group, so they are replicated, and are salvaged into the next group. Only an operator removes them.

mod adoptions;
mod forgetting;
mod salvage;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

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
        object::{Object, ObjectId},
        time::{MonotonicUs, UnixMs},
    },
    read::{
        adoption_report::ReportItem,
        conflict::{Conflict, ConflictCause, ConflictKey, ConflictSide},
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
/// The limit of the count of waiting values.
pub const COUNTED_MAX: usize = 1_000;
/// The maximum number of conflicts logged individually per interval.
const LOGGED_MAX: u64 = 100;
const LOG_INTERVAL_US: u64 = 60_000_000;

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
    outdated: AtomicU64,
    waiting: AtomicU64,
}

impl ConflictCounts {
    /// Returns the number of conflicts.
    pub fn found(&self) -> u64 {
        self.found.load(Relaxed)
    }

    /// Returns the number of entries of the lost-and-found in this node's store, as last counted.
    pub fn waiting(&self) -> u64 {
        self.waiting.load(Relaxed)
    }

    /// Counts those entries, up to [`COUNTED_MAX`]. May block.
    pub fn count_waiting(&self, store: &dyn ObjectStore, now: UnixMs) {
        let query = ListingQuery { prefix: ConflictKey::prefix(), after: None, limit: COUNTED_MAX };
        if let Ok(page) = store.list(&query, now) {
            self.waiting.store(page.items.len() as u64, Relaxed);
        }
    }

    /// Returns the number of fast writes that were too old to create their object.
    pub fn outdated(&self) -> u64 {
        self.outdated.load(Relaxed)
    }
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
    /// The start of an interval, and the conflicts in it.
    logged: Arc<Mutex<(MonotonicUs, u64)>>,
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
        let (logged, salvage, adoptions) = Default::default();
        Self {
            system,
            store,
            view,
            homes,
            outbox,
            counts,
            logged,
            salvage,
            adoptions,
            from: "outbox".into(),
        }
    }

    /// Retains an object of the legacy overlay tier whose id the group has too.
    pub async fn retain_legacy(
        &self,
        cx: RequestContext,
        loser: Object,
        winner: Object,
    ) -> Result<(), String> {
        let (id, here) = (loser.id.clone(), self.group());
        let (loser, winner) = (Value::Live(loser), Value::Live(winner));
        let sides = (("the overlay tier".into(), &loser), (here, &winner));
        self.record_conflict(cx, &id, sides, ConflictCause::Forked).await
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

    /// Retains the loser, and reports the conflict. Idempotent.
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
        if let Value::Live(object) = value {
            let object = Object { expires_at: None, ..object.clone().renamed(key.value_id()) };
            self.retain(cx, object).await?;
        }
        let report = codec::encode(CONFLICT_FORMAT, &conflict)?;
        self.retain(cx, Object::plain(metadata, report, version, now.secs())).await?;
        self.report(&conflict, &key);
        Ok(())
    }

    /// Stores an object through the outbox: durable locally at once, and replicated later.
    async fn retain(&self, cx: RequestContext, object: Object) -> Result<(), String> {
        let key = object.id.clone();
        let value = Value::Live(object.with_checksum());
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

    fn report(&self, conflict: &Conflict, key: &ConflictKey) {
        self.counts.found.fetch_add(1, Relaxed);
        self.counts
            .outdated
            .fetch_add(u64::from(conflict.cause == ConflictCause::Outdated), Relaxed);
        let now = self.system.clock.monotonic();
        let count = {
            let mut logged = self.logged.lock();
            if now.since(logged.0) >= LOG_INTERVAL_US {
                *logged = (now, 0);
            }
            logged.1 += 1;
            logged.1
        };
        if count == LOGGED_MAX + 1 {
            warn!("too many conflicts to log individually; GET /nomad/v1/lost lists them");
        }
        if count > LOGGED_MAX {
            return;
        }
        let Conflict { id, loser, winner, cause, .. } = conflict;
        let deleted =
            |side: &ConflictSide| if side.size_bytes.is_none() { " (deleted)" } else { "" };
        warn!(
            object = %id,
            stayed = format!("{}{} of {}", winner.version, deleted(winner), winner.group),
            lost = format!("{}{} of {}", loser.version, deleted(loser), loser.group),
            conflict = key.as_str(),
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
        let key = ConflictKey::new(&id, nomad_core::model::object::Version { time: 1, node: 2 });
        check_bytes(
            "conflict-ids",
            CONFLICT_FORMAT,
            [key.report_id().as_str(), key.value_id().as_str()],
        );
    }
}
