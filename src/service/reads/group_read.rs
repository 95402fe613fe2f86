//! Reads an object from its replicas: nearest first with hedging (`fast`), all at once
//! (`parallel`), or from a quorum (`safe`).

use std::time::Duration;

use futures::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use nomad_actors::{
    handles::shard_router::QUORUM_TIMEOUT,
    rpc::codec,
    shared::{
        local_read::{self, Fetched},
        store_job,
    },
};
use nomad_core::{
    group::{
        RetrievalMode,
        view::{Liveness, View},
    },
    home::{group_message::ObjectOp, remote_groups::ReplicaLocation},
    model::{
        node_id::NodeId,
        object::{Object, ObjectId, Version},
        time::MonotonicUs,
        trace::TraceContext,
        wire::Feature,
    },
    read::listing::{ListingRequest, ListingResponse},
    register::{Value, error::ReplicationError, placement::ReplicaSet},
};
use nomad_ports::{
    object_store::StoreJob,
    peer_transport::{LinkError, Service},
};
use nomad_runtime::RequestContext;
use tokio::time::{sleep, timeout};

use super::ReadPath;
use crate::{Provenance, ServiceError};

/// The time that a fast write waits for the members before it is refused, in each of two passes.
const MEMBERS_TIMEOUT_US: u64 = 250_000;

/// The number of replicas that must lack an object for it to count as absent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AbsenceQuorum {
    /// All that respond, because some may not have received a write yet.
    All,
    /// A majority, which intersects every write quorum.
    Majority,
    /// The first that responds, because the caller goes on to ask the object's home.
    One,
}

fn reachable_members(view: &View) -> Vec<NodeId> {
    let is_reachable = |node: &NodeId| {
        *node != view.this.node && view.observation(node).liveness == Liveness::Alive
    };
    view.members().map(|member| member.node).filter(is_reachable).collect()
}

impl ReadPath {
    /// Performs a quorum read.
    pub(crate) async fn read_safe(
        &self,
        from: &std::sync::Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
    ) -> Result<(Option<Object>, Option<Provenance>), ServiceError> {
        let (ended, provenance) = self.homes.run(from, cx, id, ObjectOp::Read).await?;
        Ok((ended.read()?, provenance))
    }

    /// Reads an object whose local copy is corrupt from any other replica. Only a quorum can
    /// establish that it is absent.
    pub(super) async fn read_around_corruption(
        &self,
        from: &std::sync::Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
    ) -> Result<(Option<Object>, Option<Provenance>), ServiceError> {
        let view = self.view.load_full();
        match self.read_hedged(cx, id, &view, (RetrievalMode::Fast, AbsenceQuorum::All)).await {
            Ok(Fetched::Live(object)) => Ok((Some(object), None)),
            _ => self.read_safe(from, cx, id).await,
        }
    }

    /// Queries the other replicas, nearest first. Moves on to the next when one lacks the object,
    /// fails, or exceeds the hedge delay. In mode `parallel` it asks all at once.
    pub(super) async fn read_hedged(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        view: &View,
        (mode, enough): (RetrievalMode, AbsenceQuorum),
    ) -> Result<Fetched, ServiceError> {
        let (others, is_replica) = self.other_replicas(id, view);
        let deadline = self.read_deadline();
        let asked = others.len();
        let replicas = asked + usize::from(is_replica);
        let enough = match enough {
            _ if mode == RetrievalMode::Parallel => replicas,
            AbsenceQuorum::All => replicas,
            AbsenceQuorum::Majority => replicas / 2 + 1,
            AbsenceQuorum::One => 1,
        };
        let mut waiting = others.into_iter();
        let at_once = if mode == RetrievalMode::Parallel { asked } else { 0 };
        let first =
            waiting.by_ref().take(at_once).map(|node| self.fetch(cx.trace, node, id, deadline));
        let mut asks: FuturesUnordered<_> = first.collect();
        let mut responded = usize::from(is_replica);
        let bound = self.session.lock().bound(id);
        let mut newest = Fetched::Nothing;
        loop {
            if responded > 0 && responded >= enough {
                return Ok(newest);
            }
            if asks.is_empty() {
                match waiting.next() {
                    Some(node) => asks.push(self.fetch(cx.trace, node, id, deadline)),
                    None if responded > 0 => return Ok(newest),
                    None => return Err(ReplicationError::NoReplica { asked }.into()),
                }
            }
            tokio::select! {
                Some(response) = asks.next() => match response {
                    Ok(Fetched::Nothing) => responded += 1,
                    Ok(found) if bound.is_none_or(|bound| bound.is_met_by(found.found())) => return Ok(found),
                    Ok(older) => {
                        responded += 1;
                        newest = newest.newer(older);
                    }
                    Err(_) => {}
                },
                () = sleep(self.hedging.replica_delay()), if waiting.len() > 0 => {
                    if let Some(node) = waiting.next() {
                        self.hedging.on_hedged();
                        asks.push(self.fetch(cx.trace, node, id, deadline));
                    }
                }
            }
        }
    }

    /// Merges into `current` what the reachable members have of an object, their outboxes included, until that `suffices`.
    /// The replicas are asked once more at the end, since a write may have left an outbox for them meanwhile.
    pub(crate) async fn read_members(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        mut current: Value,
        suffices: impl Fn(&Value) -> bool,
    ) -> Value {
        let view = self.view.load_full();
        let mut members = reachable_members(&view);
        let (mut replicas, _) = self.other_replicas(id, &view);
        while !members.is_empty() && !suffices(&current) {
            let deadline = self.system.clock.monotonic().plus_us(MEMBERS_TIMEOUT_US);
            let deadline = cx.deadline.map_or(deadline, |end| end.min(deadline));
            let ask = |node| async move { (node, self.fetch(cx.trace, node, id, deadline).await) };
            let mut asks = FuturesUnordered::from_iter(members.drain(..).map(ask));
            while let Some((node, response)) = asks.next().await {
                let Ok(found) = response else { continue };
                current = found.into_value().merged(current);
                if suffices(&current) {
                    return current;
                }
                members.extend(replicas.extract_if(.., |replica| *replica == node));
            }
        }
        let own = local_read::find(&*self.store, id, self.system.clock.wall());
        current.merged(
            own.map_or(Value::Absent, |own| self.unless_awaiting_purge(id, own).into_value()),
        )
    }

    /// Has the other reachable members replicate their fast writes of an object, which a round does not see (rule 29).
    /// Returns whether all have confirmed that; `None` if there is no such member.
    pub(crate) async fn flush_members(&self, cx: RequestContext, id: &ObjectId) -> Option<bool> {
        let view = self.view.load_full();
        let members = reachable_members(&view);
        let table = view.group().filter(|_| !members.is_empty())?;
        // The round that follows needs the rest of the time.
        let left_us = cx.deadline.map_or(u64::MAX, |end| end.since(self.system.clock.monotonic()));
        let limit = Duration::from_micros(MEMBERS_TIMEOUT_US.min(left_us / 2));
        if !table.wire_version().supports(Feature::MemberFlushes) {
            // An outbox also merges unasked.
            sleep(limit / 4).await;
            return Some(false);
        }
        let request = ListingRequest::Flush { group: table.name.clone(), id: id.clone() };
        let body = codec::encode(codec::ENCODING, &request).ok()?;
        let ask = |node| self.transport.ask(node, Service::Listing, cx.trace, body.clone(), limit);
        let responses = join_all(members.into_iter().map(ask)).await;
        let mut responses =
            responses.into_iter().map(|it| codec::decode(codec::ENCODING, &it.ok()?).ok());
        Some(responses.all(|it| matches!(it, Some(ListingResponse::Flushed(true)))))
    }

    /// Returns whether this node would have an object, and has none.
    pub(crate) fn lacks(&self, id: &ObjectId) -> bool {
        let now = self.system.clock.wall();
        self.store.live_index().known(id, now).is_none()
            && self.homes.remote_hint(id).is_none()
            && self.is_replica(id, &self.view.load())
            && matches!(self.store.get(id, now), Ok(None))
    }

    /// Waits until this node's replica, if it is one, shows a position that a round of this node has chosen. The other replicas
    /// may have formed the quorum.
    pub(crate) async fn await_position(&self, id: &ObjectId, version: Version) {
        let positions = self.store.live_index().positions(id, self.system.clock.wall());
        if positions.is_none_or(|it| it.stored.version < version)
            && self.is_replica(id, &self.view.load())
        {
            // The store ends its jobs in order.
            let barrier = store_job::submit(&*self.store, |done| StoreJob::Local(Vec::new(), done));
            let _ = timeout(Duration::from_micros(MEMBERS_TIMEOUT_US), barrier).await;
        }
    }

    /// Returns each replica of an object with its liveness and version.
    pub(crate) async fn replicas(&self, cx: RequestContext, id: &ObjectId) -> Vec<ReplicaLocation> {
        let view = self.view.load_full();
        let deadline = self.read_deadline();
        let (others, is_replica) = self.other_replicas(id, &view);
        let status = |node, version| {
            let liveness = view.observation(&node).liveness;
            ReplicaLocation { node, liveness, version }
        };
        let own = is_replica.then(|| {
            let found = local_read::find(&*self.store, id, self.system.clock.wall()).ok();
            status(view.this.node, found.and_then(|found| found.version()))
        });
        let asked = others.into_iter().map(async |node| {
            let found = self.fetch(cx.trace, node, id, deadline).await.ok();
            status(node, found.and_then(|found| found.version()))
        });
        own.into_iter().chain(join_all(asked).await).collect()
    }

    /// Returns the deadline of a read that starts now. It covers all the members that are queried
    /// in turn.
    fn read_deadline(&self) -> MonotonicUs {
        self.system.clock.monotonic().plus_us(QUORUM_TIMEOUT.as_micros() as u64)
    }

    /// Returns whether this node is a replica of an object.
    pub(super) fn is_replica(&self, id: &ObjectId, view: &View) -> bool {
        view.group().is_some_and(|table| {
            ReplicaSet::of(id, table.configuration()).index_of(view.this.node).is_some()
        })
    }

    /// Returns the other replicas, live and nearest first, and whether this node is a replica.
    fn other_replicas(&self, id: &ObjectId, view: &View) -> (Vec<NodeId>, bool) {
        let Some(table) = view.group() else { return (Vec::new(), false) };
        let set = ReplicaSet::of(id, table.configuration());
        let mut nodes: Vec<_> = set.nodes().map(|(_, node)| node).collect();
        let before = nodes.len();
        nodes.retain(|node| *node != view.this.node);
        let is_replica = nodes.len() < before;
        let readings = self.transport.link_stats();
        let distance = |node: &NodeId| {
            let link = readings.iter().find(|link| link.node == *node);
            let is_up = link.is_some_and(|link| link.up_since.is_some());
            let is_alive = view.observation(node).liveness == Liveness::Alive;
            let round_trip_us = link.and_then(|link| link.round_trip_us).unwrap_or(u64::MAX);
            (!is_up, !is_alive, round_trip_us)
        };
        nodes.sort_by_cached_key(distance);
        (nodes, is_replica)
    }

    async fn fetch(
        &self,
        trace: TraceContext,
        node: NodeId,
        id: &ObjectId,
        deadline: MonotonicUs,
    ) -> Result<Fetched, LinkError> {
        let start = self.system.clock.monotonic();
        let limit = Duration::from_micros(deadline.since(start));
        let body = bytes::Bytes::copy_from_slice(id.as_str().as_bytes());
        let response = self.transport.ask(node, Service::Replica, trace, body, limit).await?;
        self.hedging.on_replica_response(self.system.clock.monotonic().since(start));
        Fetched::decode(id, &response)
            .map_err(|reason| LinkError::Refused { to: node.to_string(), reason })
    }
}
