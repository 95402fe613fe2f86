//! Merges the outbox's entries into their homes. For a value from a former membership, it gathers the
//! evidence that `core::salvage` asks for, and executes the decision (rule 28).

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;

use super::{ConflictResolver, Side};
use crate::{
    handles::merges::{MergeSink, PendingMerge},
    home_path::{HomePathError, Outdated, failed_merge, merge_outcome, remote_home},
};
use nomad_core::{
    group::exclusion::Exclusion,
    home::{
        GroupName,
        group_message::{HomeError, ObjectOp},
    },
    model::{
        hlc,
        object::{ObjectId, Version},
        time::MonotonicUs,
    },
    outbox::{MergeOutcome, as_moves},
    read::{
        conflict::ConflictCause,
        group_read::{GroupReadRequest, GroupReadResponse},
    },
    register::{
        CarriedState, GroupVersionVector, RegisterOutcome, ReplacedWrites, SHARDS, SalvagedValue,
        Tombstone, Value, shard_of,
    },
    salvage::{
        CopyStatus, Decision, Evidence, Fact, FormerCopy, GroupState, IncludedVersions, Origin,
        PATIENCE_US, QueuedCopy, decide,
    },
    transaction::TransactionEnv as _,
};
use nomad_runtime::RequestContext;

/// The number of salvage attempts for an object that keeps changing, before it waits for the
/// outbox's next retry.
const TRIES_MAX: usize = 4;
/// Timeout for confirming the table, and for the former group's response.
const ASK_TIMEOUT_US: u64 = 3_000_000;
/// How long the state of a former group serves further copies.
const GROUP_STATE_TTL_US: u64 = 5_000_000;

/// What the merges of one node share.
#[derive(Default)]
pub(super) struct SalvageState {
    /// For each shard, the last incarnation in which it was found to be current.
    current_shards: [AtomicU64; SHARDS as usize],
    joined: Mutex<Joined>,
    /// Locked during a request, so that concurrent merges share it.
    groups: tokio::sync::Mutex<Vec<KnownGroup>>,
}

/// When the first shard was found to be current in an incarnation.
#[derive(Default)]
struct Joined {
    incarnation: u64,
    at: MonotonicUs,
}

struct KnownGroup {
    origin: Origin,
    state: GroupState,
    expires_at: MonotonicUs,
}

/// The result of a safe read.
struct Found {
    /// [`Value::Absent`] if the object does not exist.
    value: Value,
    home: GroupName,
}

/// The time after which a fork's loser has yielded, or its resolution has been abandoned.
const YIELD_WAIT_MS: u64 = 60_000;

/// A decision that needs no further evidence.
enum Verdict {
    Merge(IncludedVersions),
    /// The value is in the lost-and-found, or the home has it.
    MergeLogs,
    End(MergeOutcome),
}

impl MergeSink for ConflictResolver {
    fn merge(
        &self,
        cx: RequestContext,
        id: ObjectId,
        value: Value,
        replaced: ReplacedWrites,
        ended: PendingMerge,
    ) -> BoxFuture<'static, ()> {
        let resolver = self.clone();
        let merged = async move {
            if !resolver.is_shard_current(&id) {
                return MergeOutcome::NotReady;
            }
            match resolver.store.outbox_version_vector(&id) {
                Ok(stored) if stored.is_empty() => {
                    resolver.merge_write(cx, &id, value, replaced, true).await
                }
                // The rare path is boxed, because its future takes kilobytes.
                Ok(stored) => Box::pin(resolver.merge_former(cx, &id, value, stored)).await,
                Err(_) => MergeOutcome::NoQuorum,
            }
        };
        merged.map(|end| ended.end(end)).boxed()
    }
}

impl ConflictResolver {
    /// Returns whether an object's shard has cleared the node's former membership, and so has marked
    /// or salvaged its outbox entries.
    fn is_shard_current(&self, id: &ObjectId) -> bool {
        let (view, shard) = (self.view.load(), shard_of(id));
        let entry = view.group().and_then(|table| table.entries.get(&view.this.node));
        let Some((entry, known)) = entry.zip(self.salvage.current_shards.get(usize::from(shard)))
        else {
            return false;
        };
        if known.load(Relaxed) == entry.incarnation {
            return true;
        }
        let state = self.store.shard_state(shard);
        let is_current =
            state.is_ok_and(|it| it.is_none_or(|it| it.incarnation == entry.incarnation));
        if is_current {
            let mut joined = self.salvage.joined.lock();
            if joined.incarnation != entry.incarnation {
                *joined =
                    Joined { incarnation: entry.incarnation, at: self.system.clock.monotonic() };
            }
            known.store(entry.incarnation, Relaxed);
        }
        is_current
    }

    /// Merges a fast write. `may_create` applies to moves.
    async fn merge_write(
        &self,
        cx: RequestContext,
        key: &ObjectId,
        value: Value,
        replaced: ReplacedWrites,
        may_create: bool,
    ) -> MergeOutcome {
        let merged = match as_moves(key, &value) {
            Some((id, moves)) => self.homes.merge_moves(cx, &id, moves, may_create).await,
            None => self.homes.merge_value(cx, key, value, replaced).await,
        };
        match merged {
            Ok(end) => end,
            Err(Outdated(value)) => {
                let id = key.moved().unwrap_or_else(|| key.clone());
                Box::pin(self.record_outdated(cx, &id, &value)).await
            }
        }
    }

    /// Merges an entry that dates from a former membership.
    async fn merge_former(
        &self,
        cx: RequestContext,
        key: &ObjectId,
        value: Value,
        stored: GroupVersionVector,
    ) -> MergeOutcome {
        let node = self.view.load().this.node;
        let Ok(carried) = self.store.outbox_carried(key) else { return MergeOutcome::NoQuorum };
        if let Some(id) = key.logged() {
            let queued_at = hlc::to_wall(value.version().unwrap_or_default());
            let may_yield = self.system.clock.wall().0 < queued_at.0 + YIELD_WAIT_MS;
            return self.merge_logs(cx, &id, carried, may_yield).await;
        }
        let replaced = ReplacedWrites::unknown(value.version().unwrap_or_default());
        if let Some(queued) = QueuedCopy::parse(node, &self.group(), key, &value, &stored) {
            let included = match self.settle(cx, queued.as_copy(), Some(&queued.origin)).await {
                Verdict::Merge(included) => included,
                Verdict::MergeLogs => return self.merge_logs(cx, &queued.id, carried, false).await,
                Verdict::End(end) => return end,
            };
            let QueuedCopy { id, value, origin, .. } = queued;
            let version_vector = origin.included(included, &value, &stored);
            let from_lost_group = included == IncludedVersions::Lost;
            let salvaged = SalvagedValue {
                value,
                version_vector,
                recorded_conflict: None,
                from_lost_group,
                carried,
            };
            return self.merge_salvaged(cx, &id, salvaged).await;
        }
        if key.is_hidden() {
            let may_create = !stored.is_from_removed_member(&value);
            return self.merge_write(cx, key, value, ReplacedWrites::default(), may_create).await;
        }
        if stored.is_from_removed_member(&value) {
            let status = CopyStatus::RemovedWrite;
            let copy = FormerCopy { id: key, value: &value, status, commit: None };
            match self.settle(cx, copy, None).await {
                Verdict::Merge(_) => {}
                Verdict::MergeLogs => return self.merge_logs(cx, key, carried, false).await,
                Verdict::End(end) => return end,
            }
        }
        let version_vector = stored.without_removal();
        let Some(group) = version_vector.last() else {
            return self.merge_write(cx, key, value, replaced, true).await;
        };
        let from_lost_group = self.homes.is_lost(group);
        let salvaged = SalvagedValue {
            value,
            version_vector,
            recorded_conflict: None,
            from_lost_group,
            carried,
        };
        self.merge_salvaged(cx, key, salvaged).await
    }

    /// Gathers evidence until the copy is decided, and executes any decision but a merge.
    async fn settle(
        &self,
        cx: RequestContext,
        copy: FormerCopy<'_>,
        origin: Option<&Origin>,
    ) -> Verdict {
        let member_us = self.system.clock.monotonic().since(self.salvage.joined.lock().at);
        let (now, is_overdue) = (self.system.clock.wall(), member_us >= PATIENCE_US);
        let mut evidence = Evidence { is_overdue, now, ..Evidence::default() };
        let source = origin.map_or_else(|| self.group(), |origin| Arc::clone(&origin.group));
        let mut found = Found { value: Value::Absent, home: self.group() };
        // Each fact is needed at most once.
        loop {
            match decide(copy, &evidence) {
                Decision::Discard if evidence.needs_logs_of_discarded_copy() => {
                    return Verdict::MergeLogs;
                }
                Decision::Discard => return Verdict::End(MergeOutcome::Done),
                Decision::Merge(included) => return Verdict::Merge(included),
                Decision::Wait if evidence.group == Some(GroupState::Unreachable) => {
                    return Verdict::End(MergeOutcome::Stalled(source));
                }
                Decision::Wait => return Verdict::End(MergeOutcome::NoQuorum),
                Decision::Report(cause) => {
                    let winner =
                        if found.value == Value::Absent { no_value() } else { found.value };
                    let sides = ((source, copy.value), (found.home, &winner));
                    return match self.record_loser(cx, copy.id, sides, cause).await {
                        MergeOutcome::Done => Verdict::MergeLogs,
                        end => Verdict::End(end),
                    };
                }
                Decision::Need(Fact::Group) => {
                    evidence.group = Some(match origin {
                        Some(origin) => self.group_state(cx, origin).await,
                        None => GroupState::Unlisted,
                    });
                }
                Decision::Need(Fact::Home) => match self.read_home(cx, copy.id).await {
                    Ok(read) => {
                        evidence.set_home(&read.value);
                        found = read;
                    }
                    Err(end) => return Verdict::End(end),
                },
                Decision::Need(Fact::Witnesses) => match self.is_witnessed(cx, copy).await {
                    Ok(is_witnessed) => evidence.is_commit_witnessed = Some(is_witnessed),
                    Err(end) => return Verdict::End(end),
                },
            }
        }
    }

    async fn read_home(&self, cx: RequestContext, id: &ObjectId) -> Result<Found, MergeOutcome> {
        let read = self.homes.run(&self.from, cx, id, ObjectOp::Read).await;
        let (outcome, provenance) = read.map_err(|error| failed_merge(&error))?;
        let value = match outcome {
            RegisterOutcome::Read(object) => object.map_or(Value::Absent, Value::Live),
            RegisterOutcome::Unrecoverable => Value::Unrecoverable(Version::default()),
            _ => {
                let remote = remote_home(provenance);
                return Err(remote.map_or(MergeOutcome::NoQuorum, MergeOutcome::Stalled));
            }
        };
        let home = provenance.and_then(|it| it.home).unwrap_or_else(|| self.group());
        Ok(Found { value, home })
    }

    async fn is_witnessed(
        &self,
        cx: RequestContext,
        copy: FormerCopy<'_>,
    ) -> Result<bool, MergeOutcome> {
        for witness in copy.commit.map(|commit| &commit.witnesses[..]).unwrap_or_default() {
            if witness.confirms(&self.read_home(cx, &witness.id).await?.value) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn group_state(&self, cx: RequestContext, origin: &Origin) -> GroupState {
        let view = self.view.load_full();
        if let Some(table) = view.group().filter(|table| *table.name == *origin.group) {
            return GroupState::Live(Exclusion::find(table, origin.node, origin.epoch));
        }
        let Some(remote) = self.homes.remote() else { return GroupState::Unlisted };
        let table = remote.network.status().table.clone();
        if let Some(state) =
            GroupState::from_stored(table.as_deref(), &origin.group, view.is_federated())
        {
            return state;
        }
        let (clock, mut groups) = (&self.system.clock, self.salvage.groups.lock().await);
        groups.retain(|known| clock.monotonic() < known.expires_at);
        if let Some(known) = groups.iter().find(|known| known.origin.is_same_membership(origin)) {
            return known.state.clone();
        }
        let state = self.ask_group(cx, origin).await.unwrap_or(GroupState::Unreachable);
        let expires_at = clock.monotonic().plus_us(GROUP_STATE_TTL_US);
        groups.push(KnownGroup { origin: origin.clone(), state: state.clone(), expires_at });
        state
    }

    /// Returns `None` if the network table cannot be confirmed.
    async fn ask_group(&self, cx: RequestContext, origin: &Origin) -> Option<GroupState> {
        let (remote, Origin { group, node, epoch, .. }) = (self.homes.remote()?, origin);
        let deadline = || Some(self.system.clock.monotonic().plus_us(ASK_TIMEOUT_US));
        let table =
            remote.network.confirm(RequestContext { deadline: deadline(), ..cx }).await.ok()?;
        let request = GroupReadRequest::Exclusion { node: *node, epoch: *epoch };
        let cx = RequestContext { deadline: deadline(), ..cx };
        let response = remote.locations.ask(cx, group, &request).await.ok();
        let exclusion = response.map(|response| match response {
            GroupReadResponse::Exclusion(exclusion) => exclusion,
            _ => Exclusion::Unknown,
        });
        Some(GroupState::from_confirmed(&table, group, exclusion))
    }

    /// Merges a former group's value into the object's home. In a conflict, the loser is retained
    /// first.
    async fn merge_salvaged(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        mut salvaged: SalvagedValue,
    ) -> MergeOutcome {
        for _ in 0..TRIES_MAX {
            let operation = ObjectOp::Salvage(Box::new(salvaged.clone()));
            let (found, provenance) = match self.homes.run(&self.from, cx, id, operation).await {
                Ok((RegisterOutcome::Concurrent(found), provenance)) => (found, provenance),
                Ok((ended, provenance)) => return merge_outcome(ended, remote_home(provenance)),
                // Neither side has a value, so none is lost.
                Err(HomePathError::Home(HomeError::Outdated))
                    if salvaged.value.object().is_none() =>
                {
                    return MergeOutcome::Done;
                }
                Err(HomePathError::Home(HomeError::Outdated)) => {
                    return match self.record_outdated(cx, id, &salvaged.value).await {
                        MergeOutcome::Done => {
                            self.merge_logs(cx, id, salvaged.carried, false).await
                        }
                        end => end,
                    };
                }
                Err(error) => {
                    tracing::debug!(%id, %error, "salvage postponed: the request to the object's home failed");
                    return failed_merge(&error);
                }
            };
            let source = salvaged.version_vector.last().cloned().unwrap_or_default();
            let home = provenance.and_then(|it| it.home).unwrap_or_else(|| self.group());
            let (ours, theirs) = ((source, &salvaged.value), (home, &found));
            // A value from a lost group always loses against changes made since the loss.
            let end = if salvaged.from_lost_group {
                self.record_loser(cx, id, (ours, theirs), ConflictCause::Returned).await
            } else if salvaged.value.version() > found.version() {
                let recorded = self.record_conflict(cx, id, (theirs, ours), ConflictCause::Merged);
                recorded.await.map_or(MergeOutcome::NoQuorum, |()| MergeOutcome::Done)
            } else {
                self.record_loser(cx, id, (ours, theirs), ConflictCause::Merged).await
            };
            if end != MergeOutcome::Done {
                return end;
            }
            salvaged.recorded_conflict = found.version();
        }
        MergeOutcome::NoQuorum
    }

    /// Delivers the events and positions of a value that is not merged (trigger rule 15). While this group `may_yield` in
    /// a fork, its own register does not count as the home.
    async fn merge_logs(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        carried: Option<CarriedState>,
        may_yield: bool,
    ) -> MergeOutcome {
        let Some(logs) = carried.and_then(SalvagedValue::of_logs) else {
            return MergeOutcome::Done;
        };
        match self.homes.run(&self.from, cx, id, ObjectOp::Salvage(Box::new(logs))).await {
            Ok((_, provenance)) if may_yield && remote_home(provenance.clone()).is_none() => {
                MergeOutcome::NoQuorum
            }
            Ok((ended, provenance)) => merge_outcome(ended, remote_home(provenance)),
            Err(error) => failed_merge(&error),
        }
    }

    /// Moves a write that is too old to be ordered to the lost-and-found, because the object may
    /// have been deleted since (home rule 17).
    async fn record_outdated(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        value: &Value,
    ) -> MergeOutcome {
        let (here, nothing) = (self.group(), no_value());
        let sides = ((Arc::clone(&here), value), (here, &nothing));
        self.record_loser(cx, id, sides, ConflictCause::Outdated).await
    }

    /// Moves an entry's value to the lost-and-found.
    async fn record_loser(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        sides: (Side<'_>, Side<'_>),
        cause: ConflictCause,
    ) -> MergeOutcome {
        match self.record_conflict(cx, id, sides, cause).await {
            Ok(()) => MergeOutcome::Done,
            Err(reason) => {
                tracing::debug!(%id, reason, "salvage postponed: cannot record the conflict");
                MergeOutcome::NoQuorum
            }
        }
    }
}

/// Returns the winning side of a conflict in which the object stays absent.
fn no_value() -> Value {
    Value::Tombstone(Tombstone { version: Version::default() })
}
