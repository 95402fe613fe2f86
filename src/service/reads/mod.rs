//! The read path: reads from the local store if possible, else from other replicas, and from a
//! quorum if the read must be linearizable.
//!
//! A local read runs on the caller's task and is traced as a step of `replica_reader`, because a
//! mailbox hop would cost more than the read. Only reads that must wait or are large go through the
//! mailbox. No read waits for the writer.
//!
//! Rare paths are boxed: a request's future is as large as its largest path, and is copied from
//! layer to layer.

pub(crate) mod group_list;
pub(crate) mod group_query;
mod group_read;
mod hedging;
mod live_position;
mod quantile;
mod quorum_list;
mod remote_read;
pub(crate) mod session;

use std::sync::Arc;

use nomad_actors::{
    group_view::GroupView,
    handles::{shard_router::QUORUM_TIMEOUT, shared_state::RepairStatusCell},
    messages::replica_reader::ReplicaReaderMsg,
    replica_reader::LocalRead,
    shared::{local_read, local_read::Fetched},
};
use nomad_core::{
    group::{RetrievalMode, table::GroupTable},
    model::{
        change::Written,
        object::{Object, ObjectId, Version},
    },
    read::listing::ListingQuery,
    register::{Value, error::ensure_serving},
};
use nomad_ports::{ObjectStore, PeerTransport, object_store::StoreError};
use nomad_runtime::{ActorSystem, Address, AskError, RequestContext};

use self::{group_read::AbsenceQuorum, hedging::Hedging, session::SharedSession};
use super::{HomePath, Provenance, ServiceError, Source};

/// The number of other groups that one request asks concurrently.
pub(crate) const GROUPS_IN_FLIGHT_MAX: usize = 64;

/// Reads, lists and queries the objects. Cheap to clone.
#[derive(Clone)]
pub struct ReadPath {
    pub(crate) actor: Address<ReplicaReaderMsg>,
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) system: ActorSystem,
    pub(crate) view: GroupView,
    /// Tells whether this node's replicas are up to date.
    pub(crate) repair: Arc<RepairStatusCell>,
    pub(crate) transport: Arc<dyn PeerTransport>,
    pub(crate) homes: HomePath,
    pub(crate) session: Arc<SharedSession>,
    hedging: Arc<Hedging>,
}

impl ReadPath {
    pub fn new(
        system: ActorSystem,
        actor: Address<ReplicaReaderMsg>,
        (store, repair): (Arc<dyn ObjectStore>, Arc<RepairStatusCell>),
        (view, transport, homes): (GroupView, Arc<dyn PeerTransport>, HomePath),
    ) -> Self {
        Self {
            actor,
            store,
            system,
            view,
            repair,
            transport,
            homes,
            session: Arc::default(),
            hedging: Arc::default(),
        }
    }

    /// Records a fast write of this node, for read-your-writes. `seen` is the previous version.
    pub(super) fn record_own_write(&self, id: &ObjectId, written: Written, seen: Option<Version>) {
        let view = self.view.load();
        let stays_here = !view.is_federated() && self.is_replica(id, &view);
        self.session.lock().on_queued(id, written, seen, stays_here);
    }

    /// Returns the number of hedged requests sent.
    pub fn hedges(&self) -> u64 {
        self.hedging.sent()
    }

    /// Reads an object, with its provenance if there are several groups.
    pub async fn get(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        mode: RetrievalMode,
    ) -> Result<(Option<Object>, Option<Provenance>), ServiceError> {
        // Do not start a request whose deadline has passed, just as the runtime drops late
        // messages.
        let now = self.system.clock.monotonic();
        if cx.deadline.is_some_and(|deadline| now >= deadline) {
            let actor = Arc::clone(self.actor.name());
            return Err(AskError::DeadlinePassed { actor }.into());
        }
        let (is_single_member, home) = {
            let view = self.view.load();
            // Without a group, the node would take itself for the only replica of every object.
            ensure_serving(&view)?;
            let may_be_remote = view.is_federated() && !id.is_hidden();
            let name = || view.group().map(|table| table.name.as_str().into());
            (view.is_single_member(), may_be_remote.then(name).flatten())
        };
        let is_local = is_single_member && home.is_none();
        if mode == RetrievalMode::Safe && (!is_local || self.is_locked(id)) {
            return Box::pin(self.read_safe(from, cx, id)).await;
        }
        let read = LocalRead { id, mode };
        let fetched = match read.read_inline(&self.system, &self.actor, &*self.store, (from, cx)) {
            Err(StoreError::Reopening) => {
                let id = id.clone();
                let make = |reply| ReplicaReaderMsg::Get { id, mode, reply };
                self.actor.ask(from, cx, make).await??
            }
            Err(StoreError::Damaged { .. }) => {
                return Box::pin(self.read_around_corruption(from, cx, id)).await;
            }
            response => response?,
        };
        let fetched = self.unless_awaiting_purge(id, fetched);
        let mut provenance = home.map(|home| Provenance::new(Some(home), Source::Local));
        let fetched = match fetched {
            Fetched::Nothing | Fetched::Away(_) if provenance.is_some() => {
                let found = Box::pin(self.read_remote(from, cx, id, mode)).await?;
                provenance = found.1;
                match found.0 {
                    Fetched::Live(object) => {
                        Fetched::Live(self.homes.location_cache.with_own_move(object))
                    }
                    found => found,
                }
            }
            Fetched::Nothing if !is_local => {
                let view = self.view.load_full();
                let found =
                    Box::pin(self.read_hedged(cx, id, &view, (mode, AbsenceQuorum::All))).await?;
                if let Some(version) = found.version().filter(|_| self.is_replica(id, &view)) {
                    self.session.lock().on_read_ahead(id, version);
                }
                found
            }
            fetched => fetched,
        };
        let missed =
            self.session.ask_about_writes(now, |it| it.missed_by(id, fetched.found(), now));
        if missed.commit
            && let Ok(found) = Box::pin(self.read_safe(from, cx, id)).await
        {
            return Ok(found);
        }
        if missed.write
            && let Some(found) =
                Box::pin(self.read_own_write(from, cx, id, fetched.version())).await
        {
            return Ok(found);
        }
        match fetched {
            Fetched::Live(object) => Ok((Some(object), provenance)),
            Fetched::Gone(_) | Fetched::Nothing | Fetched::Away(_) => {
                // The node may have left during the read.
                ensure_serving(&self.view.load())?;
                Ok((None, provenance))
            }
        }
    }

    /// Discards the result of a local read if this node is no longer a replica. No write reaches such a
    /// copy while it waits to be deleted (rule 3).
    fn unless_awaiting_purge(&self, id: &ObjectId, fetched: Fetched) -> Fetched {
        let view = self.view.load();
        let has_all =
            |table: &Arc<GroupTable>| table.count() <= table.configuration().replication_factor;
        let is_current = fetched == Fetched::Nothing
            || view.group().is_none_or(has_all)
            || self.is_replica(id, &view)
            || self.store.outbox_entry(id).is_ok_and(|queued| queued.is_some());
        if is_current { fetched } else { Fetched::Nothing }
    }

    /// Reads a value that shows this node's last write: the newer of the outbox's and a quorum's.
    /// Returns `None` if that is the version already `found`, or if no quorum responds in time.
    pub(crate) async fn read_own_write(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        found: Option<Version>,
    ) -> Option<(Option<Object>, Option<Provenance>)> {
        // The outbox comes first, because a write leaves it only once a quorum has it.
        let queued = self.store.outbox_entry(id).ok()?.unwrap_or_default();
        let read = tokio::time::timeout(QUORUM_TIMEOUT, self.read_safe(from, cx, id)).await;
        let Ok(Ok((chosen, provenance))) = read else {
            self.session.lock().on_unconfirmed(id);
            return None;
        };
        let newest = chosen.map_or(Value::Absent, Value::Live).merged(queued);
        match newest.live(self.system.clock.wall()) {
            Some(object) if Some(object.version) == found => None,
            Some(object) => {
                Some((Some(self.homes.location_cache.with_own_move(object.clone())), provenance))
            }
            None => Some((None, provenance)),
        }
    }

    /// Returns whether the local replica of an object has an intent.
    fn is_locked(&self, id: &ObjectId) -> bool {
        let query = ListingQuery { prefix: id.to_string(), after: None, limit: 1 };
        self.store.intents(&query).iter().any(|(locked, _)| locked == id)
    }

    /// Returns the newest value visible without a quorum: the local one, or else another replica's.
    ///
    /// Set `needs_value` if the write has a condition, which a cached object of another group does not decide.
    ///
    /// # Errors
    /// Fails if no possible replica responds.
    pub async fn read_for_write(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        needs_value: bool,
    ) -> Result<Value, ServiceError> {
        let fetched = local_read::find(&*self.store, id, self.system.clock.wall())?;
        let fetched = self.unless_awaiting_purge(id, fetched);
        let view = self.view.load_full();
        if view.is_federated() && !id.is_hidden() {
            if matches!(fetched, Fetched::Live(_) | Fetched::Gone(_)) {
                return Ok(fetched.into_value());
            }
            // Repeated writes to a remote object skip the lookup.
            if !needs_value && let Some(object) = self.homes.cached_remote_object(id) {
                return Ok(Value::Live(object));
            }
            let found = Box::pin(self.read_remote(from, cx, id, RetrievalMode::Fast)).await?;
            let (found, provenance) = found;
            let Fetched::Live(object) = found else { return Ok(found.into_value()) };
            let object = self.homes.location_cache.with_own_move(object);
            if let Some(home) = provenance.and_then(|provenance| provenance.home) {
                self.homes.remember(&object, &home);
            }
            return Ok(Value::Live(object));
        }
        if fetched != Fetched::Nothing {
            return Ok(fetched.into_value());
        }
        let is_replica = self.is_replica(id, &view);
        // This node has already returned a version that its own replica lacks.
        let lags = is_replica && self.session.lock().bound(id).is_some();
        if is_replica && !lags {
            return Ok(Value::Absent);
        }
        let enough = if lags { AbsenceQuorum::All } else { AbsenceQuorum::Majority };
        Ok(Box::pin(self.read_hedged(cx, id, &view, (RetrievalMode::Fast, enough)))
            .await?
            .into_value())
    }
}
