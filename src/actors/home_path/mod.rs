//! Routes operations to an object's home, in whichever group that is.
//!
//! The register in the node's own group is tried first, so a local object costs nothing extra. If
//! that register points elsewhere or does not exist, the home is looked up and executes the
//! operation. An object last found in another group skips the local attempt.
//!
//! A standalone group only ever uses its own registers.

mod jobs;
mod location;
mod location_cache;
mod merge;
mod overlay_read;
mod provenance;

use std::{borrow::Borrow, sync::Arc};

use thiserror::Error;

use self::location_cache::LocationCache;
pub(crate) use self::merge::{Outdated, failed_merge, merge_outcome, remote_home};
pub use self::{
    jobs::JobFailure,
    location::{HolderReport, HolderStatus, Location},
    overlay_read::{Fallback, RemoteRead},
    provenance::{Provenance, Source},
};
use crate::{
    group_view::GroupView,
    handles::{network::NetworkHandle, shard_router::ShardRouter, shared_state::SelectorProvider},
    messages::{homes::HomesMsg, transactions::TransactionsMsg},
    rpc::group_client::GroupClient,
};
use nomad_core::{
    home::{
        GroupName, Ownership,
        group_message::{HomeError, ObjectOp},
    },
    model::{
        change::{Change, WriteRefusal, Written},
        object::{Object, ObjectId},
        position::ObjectPosition,
    },
    network::{slot::slot_of, status::NetworkStatus},
    register::{RegisterOp, RegisterOutcome, Value, error::ReplicationError},
    transaction::{Priority, StepError, TransactionEnv, WaitOutcome},
};
use nomad_ports::Holders;
use nomad_runtime::{Address, AskError, RequestContext};

/// The longest wait for intents of an operation without a deadline.
const INTENT_WAIT_US: u64 = 5_000_000;
/// The longest wait of moves for the primary of a transaction that may have committed.
const PRIMARY_WAIT_US: u64 = 1_000_000;

/// Handles to everything outside the node's own group.
pub struct RemoteGroups {
    /// The actor that looks up the homes of objects.
    pub homes: Address<HomesMsg>,
    /// The client for DHT holders.
    pub holders: Arc<dyn Holders>,
    /// The client for read-only requests to other groups.
    pub groups: GroupClient,
    /// The client for spatial queries.
    pub spatial: GroupClient,
    /// The client for other groups' replicas, members and listings.
    pub locations: GroupClient,
    /// The client for the feeds of other groups' members.
    pub feeds: GroupClient,
    /// The client for live moves.
    pub live_moves: GroupClient,
    /// The network table.
    pub network: NetworkHandle,
    /// The rule that gives each object a group.
    pub selector: SelectorProvider,
    /// The most memory for the homes of other groups' objects.
    pub hint_bytes_max: u64,
}

/// Executes operations at the homes of objects. Cheap to clone.
#[derive(Clone)]
pub struct HomePath {
    router: ShardRouter,
    view: GroupView,
    /// `None` without the network actors, as in the tests of the edges.
    remote: Option<Arc<RemoteGroups>>,
    pub location_cache: LocationCache,
    /// The actor that deals with intents.
    pub transactions: Address<TransactionsMsg>,
}

/// The reason why an operation has no outcome.
#[derive(Debug, Clone, PartialEq, Error)]
pub enum HomePathError {
    #[error(transparent)]
    Replication(#[from] ReplicationError),
    #[error(transparent)]
    Home(#[from] HomeError),
    #[error(transparent)]
    Ask(#[from] AskError),
}

impl From<StepError> for HomePathError {
    fn from(error: StepError) -> Self {
        match error {
            StepError::Replication(error) => error.into(),
            StepError::Home(error) => error.into(),
        }
    }
}

/// The outcome of an operation, and its provenance.
pub type HomeOutcome = (RegisterOutcome, Option<Provenance>);

impl HomePath {
    pub fn new(
        router: ShardRouter,
        view: GroupView,
        remote: Option<Arc<RemoteGroups>>,
        transactions: Address<TransactionsMsg>,
    ) -> Self {
        let hint_bytes_max = remote.as_ref().map_or(0, |remote| remote.hint_bytes_max);
        let location_cache = LocationCache::new(router.clock(), hint_bytes_max);
        Self { router, view, remote, location_cache, transactions }
    }

    /// Returns the handles to other groups.
    pub fn remote(&self) -> Option<&RemoteGroups> {
        self.remote.as_deref()
    }

    /// Transfers an object to another group, for the settler. Returns whether that has succeeded.
    pub(crate) async fn transfer(&self, id: &ObjectId, to: GroupName) -> bool {
        let operation = ObjectOp::Transfer { to };
        match self.run(&"settler".into(), RequestContext::default(), id, operation).await {
            Ok((RegisterOutcome::Refused(_), _)) => false,
            Ok((ended, _)) => ended.done().is_ok(),
            Err(error) => {
                tracing::debug!(%id, %error, "transfer failed: the object stays in its group");
                false
            }
        }
    }

    /// Returns the name of the node's group, if it is federated and the object may live in another
    /// group.
    fn federated_group(&self, id: &ObjectId) -> Option<GroupName> {
        let view = self.view.load();
        let table = view.group().filter(|table| table.configuration().is_federated())?;
        (!id.is_hidden()).then(|| table.name.as_str().into())
    }

    /// Executes an operation at the object's home, and waits for a transaction that has locked it.
    /// After an error, the outcome may be unknown.
    pub async fn run(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        operation: impl Borrow<ObjectOp>,
    ) -> Result<HomeOutcome, HomePathError> {
        let operation = operation.borrow();
        let outcome = match self.run_once(from, cx, id, operation).await? {
            locked @ (RegisterOutcome::Blocked | RegisterOutcome::Locked(_), _) => {
                Box::pin(self.run_locked(from, cx, (id, operation.clone()), locked)).await?
            }
            outcome => outcome,
        };
        if outcome.1.is_some() {
            self.update_cache(id, operation, &outcome.0);
        }
        Ok(outcome)
    }

    /// Keeps the cached object as new as this node's writes.
    fn update_cache(&self, id: &ObjectId, operation: &ObjectOp, outcome: &RegisterOutcome) {
        let last_move = match (operation, outcome) {
            (ObjectOp::Change(change), _) if change.has_heartbeat() => None,
            (ObjectOp::Change(Change::Moves(moves)), RegisterOutcome::Moved(applied)) => {
                moves.list.last().zip(applied.results.last()).filter(|_| applied.value.is_none())
            }
            (ObjectOp::Change(_), _) if outcome.may_have_changed() || is_missing(outcome) => None,
            (ObjectOp::Merge(Value::Tombstone(_)), _) => None,
            _ => return,
        };
        match last_move {
            Some((moved, Written::Stored { version, .. })) => {
                let position = ObjectPosition::new(id, moved.spot().cloned(), *version);
                self.location_cache.update_position(id, position);
            }
            _ => self.location_cache.forget_object(id),
        }
    }

    /// Continues an operation that has met an intent.
    async fn run_locked(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        (id, mut operation): (&ObjectId, ObjectOp),
        mut outcome: HomeOutcome,
    ) -> Result<HomeOutcome, HomePathError> {
        let clock = self.router.clock();
        let (since, priority) =
            (clock.monotonic(), Priority { started_at: clock.wall(), tiebreak: 0 });
        let cx =
            RequestContext { deadline: cx.deadline.or(Some(since.plus_us(INTENT_WAIT_US))), ..cx };
        loop {
            let (read, provenance) = match outcome {
                (RegisterOutcome::Blocked, provenance) => (None, provenance),
                (RegisterOutcome::Locked(locked), provenance) => (Some(locked), provenance),
                outcome => return Ok(outcome),
            };
            let wait = |cx, read| {
                let make =
                    |reply| TransactionsMsg::Wait { id: id.clone(), read, priority, since, reply };
                self.transactions.ask(from, cx, make)
            };
            if let (ObjectOp::Change(Change::Moves(moves)), Some(locked)) = (&mut operation, &read)
            {
                // Moves wait only for a transaction that is known to have committed (trigger rule 9).
                let (lock, until) =
                    (locked.intent.lock, clock.monotonic().plus_us(PRIMARY_WAIT_US));
                let brief = RequestContext { deadline: cx.deadline.min(Some(until)), ..cx };
                match wait(brief, read).await {
                    Ok(WaitOutcome::Read(Some(object))) if object.version == lock => {
                        outcome = (RegisterOutcome::Blocked, provenance);
                        continue;
                    }
                    Ok(WaitOutcome::Retry) => {}
                    _ => moves.passed_lock = Some(lock),
                }
                outcome = self.run_once(from, cx, id, &operation).await?;
                continue;
            }
            outcome = match wait(cx, read).await.map_err(|_| ReplicationError::Locked)? {
                WaitOutcome::Retry => self.run_once(from, cx, id, &operation).await?,
                WaitOutcome::Read(object) => (RegisterOutcome::Read(object), provenance),
                WaitOutcome::Failed(error) => return Err(error.into()),
            };
        }
    }

    /// Like [`run`](Self::run), but reports an intent instead of waiting for it.
    pub(crate) async fn run_once(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        operation: &ObjectOp,
    ) -> Result<HomeOutcome, HomePathError> {
        let federated = self.federated_group(id);
        // Without a majority, the local round fails with the more helpful error.
        let claims_first = operation.is_create_only() && self.view.load().has_majority;
        let skips_local = federated.is_some() && (claims_first || self.remote_hint(id).is_some());
        let Some(here) = operation.to_register_op().filter(|_| !skips_local) else {
            return Box::pin(self.run_remote(from, cx, id, operation.clone(), None)).await;
        };
        match (self.router.run(from, cx, id, here).await?, federated) {
            (RegisterOutcome::NotHome(ownership), Some(_)) => {
                Box::pin(self.run_remote(from, cx, id, operation.clone(), Some(ownership))).await
            }
            (ended, Some(group)) => Ok((ended, Some(Provenance::new(Some(group), Source::Group)))),
            (ended, None) => Ok((ended, None)),
        }
    }

    /// Executes an operation through the `homes` actor, for an object whose home is not, or not
    /// yet, this group. `ownership` is the local register's response, if it was queried.
    async fn run_remote(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        operation: ObjectOp,
        ownership: Option<Box<Ownership>>,
    ) -> Result<HomeOutcome, HomePathError> {
        let Some(remote) = self.remote() else { return Err(HomeError::NotReady.into()) };
        let object_remains = match &operation {
            ObjectOp::Change(change) => !change.is_delete(),
            ObjectOp::Merge(value) | ObjectOp::MergeAfter(value, _) => value.object().is_some(),
            ObjectOp::Salvage(_)
            | ObjectOp::Read
            | ObjectOp::Transfer { .. }
            | ObjectOp::Transaction(_)
            | ObjectOp::Trigger(_) => true,
        };
        let is_for_client = matches!(operation, ObjectOp::Read | ObjectOp::Change(_));
        let hint = self.remote_hint(id);
        let make = |reply| {
            let (id, hint) = (id.clone(), hint.clone());
            HomesMsg::Begin { id, operation, ownership, hint, reply }
        };
        let mut end = remote.homes.ask(from, cx, make).await?;
        if is_for_client && matches!(end.result, Err(HomeError::TimedOut)) {
            end.result =
                Err(timeout_cause(&remote.network.status(), id, end.home.clone().or(hint)));
        }
        let here = self.federated_group(id);
        // A failure keeps the hint. Otherwise an overload would cause lookups, which add to it.
        if end.result.is_ok() {
            self.location_cache.set_home(id, end.home.as_ref().filter(|_| end.home != here));
        }
        let exists = object_remains && end.result.as_ref().is_ok_and(|ended| !is_missing(ended));
        if !exists || end.home.is_none() {
            self.location_cache.forget_object(id);
        }
        // The client must learn which group lacks the majority.
        if let Some(group) = end.home.clone().filter(|_| is_for_client && end.home != here)
            && matches!(end.result, Ok(RegisterOutcome::NoQuorum { responded, needed }) if responded < needed)
        {
            return Err(HomeError::GroupUnreachable { group }.into());
        }
        let source = if end.home == here { Source::Group } else { Source::Home };
        let provenance = Provenance { home: end.home, source, adopted: end.adopted };
        Ok((end.result?, Some(provenance)))
    }
}

/// Names the group that a request has waited for, if that is known to be down. A short timeout ends a request before
/// it finds that out by itself.
fn timeout_cause(network: &NetworkStatus, id: &ObjectId, home: Option<GroupName>) -> HomeError {
    let is_down = |group: &GroupName| network.unreachable.contains_key(group);
    let owner =
        network.table.as_ref().and_then(|table| Some(table.owner(slot_of(id))?.group.clone()));
    match (home.filter(is_down), owner.filter(is_down)) {
        (Some(group), _) => HomeError::GroupUnreachable { group },
        (None, Some(group)) => HomeError::DirectoryUnreachable { group },
        (None, None) => HomeError::TimedOut,
    }
}

/// Returns whether the outcome says that the object does not exist.
fn is_missing(ended: &RegisterOutcome) -> bool {
    matches!(ended, RegisterOutcome::Read(None) | RegisterOutcome::Refused(WriteRefusal::Missing))
}

impl HomePath {
    /// Returns the group that a merge of the object is likely to need, if that does not respond: its
    /// cached home or, for an object that was not found, the owner of its directory slot or a group that is
    /// importing.
    pub fn unreachable_home(&self, id: &ObjectId, seen: &Value) -> Option<GroupName> {
        let status = self.remote()?.network.status();
        if status.unreachable.is_empty() || id.is_hidden() {
            return None;
        }
        let table = status.table.as_ref().filter(|_| *seen == Value::Absent);
        let is_down = |group: &GroupName| status.unreachable.contains_key(group);
        if let Some(home) = self.location_cache.home(id) {
            return Some(home).filter(is_down);
        }
        let owner = table?.owner(slot_of(id)).map(|owner| owner.group);
        owner.into_iter().chain(table?.importing()).find(|group| is_down(group)).cloned()
    }

    /// Returns whether a quorum of this group says that it is not the object's home.
    pub async fn is_elsewhere(&self, from: &Arc<str>, cx: RequestContext, id: &ObjectId) -> bool {
        self.federated_group(id).is_some()
            && matches!(
                self.router.run(from, cx, id, RegisterOp::Read).await,
                Ok(RegisterOutcome::NotHome(_))
            )
    }

    /// Returns a remote object without its value, if it was recently known to exist.
    pub fn cached_remote_object(&self, id: &ObjectId) -> Option<Object> {
        self.location_cache.recent(id).filter(|_| self.remote_hint(id).is_some())
    }

    /// Returns the other group in which the object was last found. The node may have joined that group since.
    pub fn remote_hint(&self, id: &ObjectId) -> Option<GroupName> {
        let (home, view) = (self.location_cache.home(id)?, self.view.load());
        (view.is_federated() && !id.is_hidden() && !view.is_member_of(&home)).then_some(home)
    }

    /// Records that an object exists in a group.
    pub fn remember(&self, object: &Object, home: &GroupName) {
        let is_remote = !self.view.load().is_member_of(home);
        self.location_cache.set_home(&object.id, is_remote.then_some(home));
        self.location_cache.insert(object);
    }
}

impl TransactionEnv for HomePath {
    fn is_lost(&self, group: &GroupName) -> bool {
        let Some(remote) = self.remote() else { return false };
        remote.network.status().table.as_ref().is_some_and(|table| table.lost_at(group).is_some())
    }
}
