//! The lost-and-found: values that cannot stay because another one does. Two groups had both changed an object when one went over to the
//! other; a group that was declared lost has come back; a write is so old that nobody can place it. What has lost is kept for a week first,
//! then the winner is written. The group keeps it as objects of its own: so it has replicas, expires by itself, and comes along
//! into the next group.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use tracing::warn;

use super::{HomePath, ServiceCall, ServiceError};
use nomad_actors::{
    Address, Context, Kit, codec,
    group_view::GroupView,
    homes::{ForkedObject, KeepForked},
    local_read::{self, Fetched},
    outbox::{Drain, OutboxMsg, PendingMerge},
};
use nomad_core::{
    conflict::{Conflict, ConflictKey, ConflictSide, KEPT_SECS, LossCause},
    group::RetrievalMode,
    home::request::{HomeOrder, HomeRefusal},
    listing::ListingQuery,
    model::{
        change::{Change, Condition},
        object::{Object, ObjectId, Tier, Version},
        time::{Expiry, MonotonicUs, UnixMs},
    },
    outbox::MergeEnd,
    register::{Ancestry, Carried, RegisterOutcome, Tombstone, Value},
};
use nomad_ports::ObjectStore;

/// The version of the encoding of what is told of a conflict.
const VERSION: u8 = 2;
/// How often an object that goes on changing here is tried before it waits for its next turn.
const TRIES_MAX: usize = 4;
/// The most that is kept at a node, with what is told of it; what comes then is counted and logged alone.
const KEPT_MAX: usize = 20_000;
const KEPT_BYTES_MAX: u64 = 256 << 20;
/// How often it is looked how much that is.
const LOOK: Duration = Duration::from_secs(60);
/// The most conflicts that are logged one by one in that time.
const LOGGED_MAX: u64 = 100;
/// How many are read at a time.
const AT_A_TIME: usize = 16;

/// How many conflicts this node has found since it started.
#[derive(Debug, Default)]
pub struct ConflictCounts {
    found: AtomicU64,
    dropped: AtomicU64,
}

impl ConflictCounts {
    /// Returns how many objects both groups had changed.
    pub fn found(&self) -> u64 {
        self.found.load(Relaxed)
    }

    /// Returns of how many of them the value that has lost is not kept: there were too many.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
    }
}

/// What is kept at this node, as it was looked up last, with what came since.
#[derive(Debug, Default)]
struct Kept {
    looked_at: Option<MonotonicUs>,
    objects: usize,
    bytes: u64,
    logged: u64,
}

/// A group, and what it has of an object.
type Side<'a> = (Arc<str>, &'a Value);

/// The way of the outbox to the homes. What comes from an earlier group is looked at on the way. Cheap to clone.
#[derive(Clone)]
pub struct CarryingDrain {
    kit: Kit,
    store: Arc<dyn ObjectStore>,
    view: GroupView,
    homes: HomePath,
    outbox: Arc<OnceLock<Address<OutboxMsg>>>,
    counts: Arc<ConflictCounts>,
    kept: Arc<Mutex<Kept>>,
    from: Arc<str>,
}

impl Drain for CarryingDrain {
    fn merge(&self, cx: Context, id: ObjectId, value: Value, ended: PendingMerge) {
        let drain = self.clone();
        // The rare ways are boxed: each of their futures is some kilobytes.
        let merged = async move {
            match drain.store.outbox_ancestry(&id) {
                Ok(ancestry) if ancestry.is_empty() || id.is_hidden() => {
                    match drain.homes.merge(cx, &id, value).await {
                        Ok(end) => end,
                        Err(value) => Box::pin(drain.outdated(cx, &id, &value)).await,
                    }
                }
                Ok(ancestry) => {
                    let returns = ancestry.last().is_some_and(|group| drain.homes.is_lost(group));
                    let carried = Carried { value, ancestry, noted: None, returns };
                    Box::pin(drain.carry(cx, &id, carried)).await
                }
                Err(_) => MergeEnd::NoQuorum,
            }
        };
        tokio::spawn(merged.map(|end| ended.end(end)));
    }
}

impl CarryingDrain {
    /// Makes the way. The outbox may be set later: it is made with this.
    pub fn new(
        kit: Kit,
        store: Arc<dyn ObjectStore>,
        view: GroupView,
        homes: HomePath,
        (outbox, counts): (Arc<OnceLock<Address<OutboxMsg>>>, Arc<ConflictCounts>),
    ) -> Self {
        let (kept, from) = (Arc::default(), "outbox".into());
        Self { kit, store, view, homes, outbox, counts, kept, from }
    }

    /// Lets the object's home take the value in. Where something is lost by that, it is kept first.
    async fn carry(&self, cx: Context, id: &ObjectId, mut carried: Carried) -> MergeEnd {
        for _ in 0..TRIES_MAX {
            let order = HomeOrder::Carry(Box::new(carried.clone()));
            let (found, whence) = match self.homes.run(&self.from, cx, id, order).await {
                Ok((RegisterOutcome::Parted(found), whence)) => (found, whence),
                Ok((ended, _)) => return ended.into(),
                Err(ServiceError::Home(HomeRefusal::Outdated)) => {
                    return self.outdated(cx, id, &carried.value).await;
                }
                Err(error) => {
                    tracing::debug!(%id, %error, "what an earlier group had waits for the object's home");
                    return MergeEnd::NoQuorum;
                }
            };
            let there = carried.ancestry.last().cloned().unwrap_or_default();
            let home = whence.and_then(|whence| whence.home).unwrap_or_else(|| self.group());
            let (ours, theirs) = ((there, &carried.value), (home, &found));
            // What others have made of it since their group was lost stays.
            let is_newer = ours.1.version() > theirs.1.version() && !carried.returns;
            let (lost, stayed) = if is_newer { (theirs, ours) } else { (ours, theirs) };
            let cause = if carried.returns { LossCause::Returned } else { LossCause::Merged };
            if let Err(reason) = self.note(cx, id, (lost, stayed), cause).await {
                tracing::debug!(%id, reason, "what two groups have both changed waits");
                return MergeEnd::NoQuorum;
            }
            carried.noted = found.version();
        }
        MergeEnd::NoQuorum
    }

    /// Keeps a write beside its object that nobody can place any more: it may have been deleted since (home rule 17).
    async fn outdated(&self, cx: Context, id: &ObjectId, value: &Value) -> MergeEnd {
        let here = self.group();
        let nothing = Value::Tombstone(Tombstone { version: Version::default() });
        let sides = ((Arc::clone(&here), value), (here, &nothing));
        match self.note(cx, id, sides, LossCause::Outdated).await {
            Ok(()) => MergeEnd::Done,
            Err(reason) => {
                tracing::debug!(%id, reason, "a write that is too old waits");
                MergeEnd::NoQuorum
            }
        }
    }

    /// Returns how what has to go of an object with two homes is kept (home rule 18).
    pub(super) fn keeper(&self) -> KeepForked {
        let drain = self.clone();
        Arc::new(move |ForkedObject { id, value, stays, home }| {
            let drain = drain.clone();
            Box::pin(async move {
                let sides = ((drain.group(), &value), (home, &stays));
                let noted = drain.note(Context::default(), &id, sides, LossCause::Forked).await;
                noted
                    .inspect_err(
                        |reason| tracing::debug!(%id, reason, "a home that has to end waits"),
                    )
                    .is_ok()
            })
        })
    }

    fn group(&self) -> Arc<str> {
        self.view.load().group().map_or("", |table| &*table.name).into()
    }

    /// Keeps what loses of the two, and tells of it. Done twice it does what it does once.
    async fn note(
        &self,
        cx: Context,
        id: &ObjectId,
        (lost, stayed): (Side<'_>, Side<'_>),
        cause: LossCause,
    ) -> Result<(), String> {
        let value = lost.1;
        let sides = ConflictSide::of(lost.0, value).zip(ConflictSide::of(stayed.0, stayed.1));
        let Some((lost, stayed)) = sides else { return Ok(()) };
        let key = ConflictKey::of(id, lost.version);
        let told = key.told();
        let now = self.kit.clock.wall();
        let known = local_read::find(&*self.store, &told, now);
        if known.map_err(|error| error.to_string())? != Fetched::Nothing {
            return Ok(());
        }
        let version = lost.version;
        let conflict = Conflict { id: id.clone(), found_at: now.secs(), lost, stayed, cause };
        let is_kept = self.has_room(value.len_bytes()).await;
        if is_kept {
            if let Value::Live(object) = value {
                self.keep(cx, object.clone().renamed(key.value()), now).await?;
            }
            let text = codec::encode(VERSION, &conflict)?;
            let told = Object {
                id: told,
                value: text,
                creation_time: now.secs(),
                expires_at: None,
                last_modified: now.secs(),
                version,
                content_type: None,
                checksum: None,
                position: None,
            };
            self.keep(cx, told, now).await?;
        }
        self.tell(&conflict, &key, is_kept);
        Ok(())
    }

    /// Keeps an object for a week: on this disk now, at its replicas soon.
    async fn keep(&self, cx: Context, object: Object, now: UnixMs) -> Result<(), String> {
        let Some(outbox) = self.outbox.get() else { return Err("there is no outbox yet".into()) };
        let expires_at = Some(Expiry::after(now, KEPT_SECS));
        let (id, value) =
            (object.id.clone(), Value::Live(Object { expires_at, ..object }.sealed()));
        let make = |reply| OutboxMsg::Carry { id, value, ancestry: Ancestry::default(), reply };
        match outbox.ask(&self.from, cx, make).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Tells whether more may be kept, and counts it.
    async fn has_room(&self, bytes: usize) -> bool {
        let now = self.kit.clock.monotonic();
        let is_known = |at: MonotonicUs| Duration::from_micros(now.since(at)) < LOOK;
        if !self.kept.lock().looked_at.is_some_and(is_known) {
            let (store, wall) = (Arc::clone(&self.store), self.kit.clock.wall());
            let prefix = ObjectId::HIDDEN.to_owned();
            let wanted = ListingQuery { prefix, after: None, limit: KEPT_MAX };
            let look = move || store.list(Tier::Group, &wanted, wall);
            let page = tokio::task::spawn_blocking(look).await;
            let items = page.ok().and_then(Result::ok).unwrap_or_default().items;
            let bytes = items.iter().map(|item| item.size_bytes).sum();
            *self.kept.lock() =
                Kept { looked_at: Some(now), objects: items.len(), bytes, logged: 0 };
        }
        let mut kept = self.kept.lock();
        let has_room = kept.objects + 2 <= KEPT_MAX && kept.bytes + bytes as u64 <= KEPT_BYTES_MAX;
        if has_room {
            kept.objects += 2;
            kept.bytes += bytes as u64;
        }
        has_room
    }

    fn tell(&self, conflict: &Conflict, key: &ConflictKey, is_kept: bool) {
        self.counts.found.fetch_add(1, Relaxed);
        self.counts.dropped.fetch_add(u64::from(!is_kept), Relaxed);
        let mut kept = self.kept.lock();
        kept.logged += 1;
        if kept.logged > LOGGED_MAX {
            if kept.logged == LOGGED_MAX + 1 {
                warn!("more has come into the lost-and-found; GET /nomad/v1/lost lists all");
            }
            return;
        }
        drop(kept);
        let Conflict { id, lost, stayed, cause, .. } = conflict;
        let deleted =
            |side: &ConflictSide| if side.size_bytes.is_none() { " (deleted)" } else { "" };
        warn!(
            object = %id,
            stayed = format!("{}{} of {}", stayed.version, deleted(stayed), stayed.group),
            lost = format!("{}{} of {}", lost.version, deleted(lost), lost.group),
            conflict = key.as_str(),
            is_kept,
            "{}", cause.text()
        );
    }
}

/// A part of the conflicts that the group keeps.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConflictPage {
    /// The conflicts with their names, in the order of the versions that have lost.
    pub items: Vec<(ConflictKey, Conflict)>,
    /// Behind which one the next part begins; `None` = there are no more.
    pub next: Option<ConflictKey>,
}

impl ServiceCall {
    /// Lists the objects that both of two groups had changed when they became one, at most `limit` behind `after`.
    ///
    /// # Errors
    /// As a listing of objects.
    pub async fn conflicts(
        &mut self,
        after: Option<&ConflictKey>,
        limit: usize,
    ) -> Result<ConflictPage, ServiceError> {
        let after = after.map(ConflictKey::told);
        let prefix = ConflictKey::prefix();
        let page = self
            .list_all(Tier::Group, &prefix, after.as_ref().map(ObjectId::as_str), limit)
            .await?;
        let this = &*self;
        let told = stream::iter(page.items).map(|item| async move {
            let Some(key) = ConflictKey::read(&item.id) else { return Ok(None) };
            Ok::<_, ServiceError>(this.told(&item.id).await?.map(|conflict| (key, conflict)))
        });
        let items: Vec<_> = told.buffered(AT_A_TIME).try_collect().await?;
        let next = page.next.as_ref().and_then(ConflictKey::read);
        Ok(ConflictPage { items: items.into_iter().flatten().collect(), next })
    }

    /// Returns a conflict, and the value that has lost; no value if that was a deletion.
    ///
    /// # Errors
    /// As a read.
    pub async fn conflict(
        &mut self,
        key: &ConflictKey,
    ) -> Result<Option<(Conflict, Option<Object>)>, ServiceError> {
        let Some(conflict) = self.told(&key.told()).await? else { return Ok(None) };
        Ok(Some((conflict, self.peek(&key.value()).await?)))
    }

    /// Removes a conflict, and the value that has lost. `false` = there is none.
    ///
    /// # Errors
    /// As a deletion.
    pub async fn forget_conflict(&mut self, key: &ConflictKey) -> Result<bool, ServiceError> {
        let delete = || Change::Delete { condition: Condition::Any };
        // What is told of it goes last: until then it can be tried again.
        let _ = self.write(Tier::Group, &key.value(), delete(), None).await?;
        Ok(self.write(Tier::Group, &key.told(), delete(), None).await?.is_ok())
    }

    async fn told(&self, id: &ObjectId) -> Result<Option<Conflict>, ServiceError> {
        let told = self.peek(id).await?;
        // One that a later version of this program has written is passed over.
        Ok(told.and_then(|object| codec::decode(VERSION, &object.value).ok()))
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
        let key = ConflictKey::of(&id, Version { time: 1, node: 2 });
        check_bytes("conflict-ids", VERSION, [key.told().as_str(), key.value().as_str()]);
    }
}
