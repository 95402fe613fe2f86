//! Diagnostics of an object's location (home, replicas and holders), and manual transfers.

use std::{sync::Arc, time::Duration};

use futures::{
    FutureExt as _,
    future::{BoxFuture, join_all},
};

use super::{HomePath, RemoteGroups};
use crate::{ReadPath, ServiceCall, ServiceError};
use nomad_actors::rpc::group_client::GroupService;
use nomad_core::{
    group::Settings,
    home::{
        GroupName, HomeEpoch, Ownership, OwnershipChange, OwnershipPhase,
        group_message::{GroupRequest, GroupResponse, HomeError, ObjectOp},
        holder_message::{HOLDERS, HolderRequest, HolderResponse, HomeClaim, PublishedObject},
        overlay_read::WAVE_NODES,
        remote_groups::ReplicaLocation,
    },
    model::{
        node_id::NodeId,
        object::{ObjectId, Version},
        time::{Expiry, UnixMs},
        trace::TraceContext,
    },
    register::{
        RegisterOp, RegisterOutcome, Value,
        error::{self, ReplicationError},
    },
};
use nomad_runtime::RequestContext;

/// The timeout of a request to a holder.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of groups that are asked whether they are the home.
const GROUPS_MAX: usize = 8;

/// The home, replicas and holders of an object.
#[derive(Debug, Default)]
pub struct Location {
    /// The home and its epoch; `None` if the object does not exist or is in transfer.
    pub home: Option<HomeClaim>,
    /// The source and target groups of a transfer in progress.
    pub in_transfer: Option<(GroupName, GroupName)>,
    /// The newest known version.
    pub version: Option<Version>,
    pub expires_at: Option<Expiry>,
    /// The object's replicas, as its home reports them.
    pub replicas: Vec<ReplicaLocation>,
    /// The object's DHT holders; empty in a standalone group.
    pub holders: Vec<HolderStatus>,
}

/// One DHT holder of an object.
#[derive(Debug)]
pub struct HolderStatus {
    pub node: NodeId,
    /// `None` if the holder gave no valid response.
    pub known: Option<HolderReport>,
}

/// A holder's location record of an object.
#[derive(Debug)]
pub struct HolderReport {
    /// The claims to be the home, highest epoch first.
    pub entries: Vec<HomeClaim>,
    /// The home's latest publication, without the value.
    pub record: Option<PublishedObject>,
}

impl ServiceCall {
    /// Looks up an object's home, replicas and holders. Fails if this node's group does not
    /// respond.
    pub async fn locate(&mut self, id: &ObjectId) -> Result<Location, ServiceError> {
        self.set_object(id);
        let view = self.service.view.load_full();
        error::ensure_serving(&view)?;
        let (from, cx) = (Arc::clone(self.from), self.cx);
        let now = self.service.system.clock.wall();
        let mut location = self.service.writes.homes.locate(&from, cx, id, now).await?;
        let Some(home) = location.home.as_ref().map(|home| &home.group) else {
            return Ok(location);
        };
        location.replicas = match view.group().is_some_and(|table| *table.name == **home) {
            true => self.service.reads.replicas(cx, id).await,
            false => self.service.writes.homes.replicas(cx, home, id).await,
        };
        Ok(location)
    }

    /// Transfers an object to the group `to`, and waits until that is its home.
    ///
    /// # Errors
    /// Fails if the object does not exist, or if the transfer is not known to have completed.
    pub async fn move_home(&mut self, id: &ObjectId, to: GroupName) -> Result<(), ServiceError> {
        self.set_object(id);
        error::ensure_serving(&self.service.view.load())?;
        let homes = &self.service.writes.homes;
        homes.check_target(self.cx, id, &to).await?;
        let operation = ObjectOp::Transfer { to };
        let (ended, provenance) = homes.run(self.from, self.cx, id, operation).await?;
        self.provenance = provenance;
        match ended {
            RegisterOutcome::Refused(refusal) => Err(refusal.into()),
            ended => Ok(ended.done()?),
        }
    }
}

/// RPC handler for other groups' requests for the replicas of an object.
pub struct LocationRpcHandler {
    reads: ReadPath,
}

impl LocationRpcHandler {
    pub fn new(reads: ReadPath) -> Self {
        Self { reads }
    }
}

impl GroupService for LocationRpcHandler {
    type Request = ObjectId;
    type Response = Vec<ReplicaLocation>;

    fn serve(
        &self,
        _: GroupName,
        trace: TraceContext,
        id: ObjectId,
    ) -> BoxFuture<'static, Result<Vec<ReplicaLocation>, String>> {
        let reads = self.reads.clone();
        async move {
            if id.is_hidden() {
                return Err("the object is internal to its group".to_owned());
            }
            Ok(reads.replicas(RequestContext { trace, deadline: None }, &id).await)
        }
        .boxed()
    }
}

impl HomePath {
    /// Asks an object's home for its replicas. Empty if the home does not respond.
    async fn replicas(
        &self,
        cx: RequestContext,
        home: &GroupName,
        id: &ObjectId,
    ) -> Vec<ReplicaLocation> {
        let Some(remote) = self.remote.get() else { return Vec::new() };
        let response = remote.locations.ask::<_, Vec<ReplicaLocation>>(cx, home, id).await;
        let mut replicas = response.unwrap_or_default();
        // The response is untrusted: cap it at the largest possible replica set.
        replicas.truncate(Settings::REPLICATION_FACTOR_MAX as usize);
        replicas
    }

    /// Checks that the target group is reachable, so that no transfer to a missing group starts.
    async fn check_target(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        to: &GroupName,
    ) -> Result<(), HomeError> {
        let (Some(own), Some(remote)) = (self.federated_group(id), self.remote.get()) else {
            return Err(HomeError::NoSuchGroup { group: Arc::clone(to) });
        };
        if own == *to {
            return Ok(());
        }
        let request = GroupRequest::QueryOwnership { id: id.clone(), refuse: HomeEpoch::NONE };
        let response = remote.groups.ask::<_, GroupResponse>(cx, to, &request).await;
        response.map(|_| ()).map_err(|_| match remote.groups.has_contacts(to) {
            true => HomeError::GroupUnreachable { group: Arc::clone(to) },
            false => HomeError::NoSuchGroup { group: Arc::clone(to) },
        })
    }

    async fn locate(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        now: UnixMs,
    ) -> Result<Location, ServiceError> {
        // A no-op change, which returns the register's ownership state.
        let query = RegisterOp::ChangeOwnership(OwnershipChange::Refuse { epoch: HomeEpoch::NONE });
        let state = match self.router.run(from, cx, id, query).await? {
            RegisterOutcome::Ownership(state) => state,
            other => return Err(other.done().err().unwrap_or(ReplicationError::Unknown).into()),
        };
        let mut location = Location {
            version: state.value.version(),
            expires_at: state.value.object().and_then(|object| object.expires_at),
            ..Location::default()
        };
        let own: GroupName =
            self.view.load().group().map_or("", |table| table.name.as_str()).into();
        if let (Some(_), Some(remote)) = (self.federated_group(id), self.remote.get()) {
            location.holders = holders(remote, id, now).await;
        }
        if state.ownership.is_home(&state.value) {
            if matches!(state.value, Value::Live(_)) {
                location.home = Some(HomeClaim { epoch: state.ownership.epoch, group: own });
            }
            return Ok(location);
        }
        self.probe_candidates(cx, id, (&own, &state.ownership), &mut location).await;
        Ok(location)
    }

    /// Queries the groups that may be the home, highest epoch first.
    async fn probe_candidates(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        (own, ownership): (&GroupName, &Ownership),
        location: &mut Location,
    ) {
        let Some(remote) = self.remote.get() else { return };
        let reports = location.holders.iter().filter_map(|holder| holder.known.as_ref());
        let entries = reports.flat_map(|report| {
            report.entries.iter().chain(report.record.as_ref().map(|record| &record.claim))
        });
        let mut candidates: Vec<HomeClaim> = entries.cloned().collect();
        candidates.extend(next_home(ownership));
        record_transfer(own, ownership, location);
        candidates.sort_unstable_by(|a, b| b.cmp(a));
        candidates.dedup_by(|a, b| a.group == b.group);
        let others = candidates.into_iter().filter(|entry| entry.group != *own);
        for HomeClaim { group, .. } in others.take(GROUPS_MAX) {
            let request = GroupRequest::QueryOwnership { id: id.clone(), refuse: HomeEpoch::NONE };
            let response = remote.groups.ask::<_, GroupResponse>(cx, &group, &request).await;
            let Ok(GroupResponse::Ownership(state)) = response else { continue };
            record_transfer(&group, &state.ownership, location);
            if state.is_home {
                location.home = Some(HomeClaim { epoch: state.ownership.epoch, group });
                break;
            }
        }
        let reports = location.holders.iter().filter_map(|holder| holder.known.as_ref());
        let records = reports.filter_map(|report| report.record.as_ref());
        location.version = records.map(|record| record.version).max().or(location.version);
    }
}

/// Returns the target of a completed or ongoing transfer.
fn next_home(ownership: &Ownership) -> Option<HomeClaim> {
    match &ownership.phase {
        OwnershipPhase::Open => None,
        OwnershipPhase::Sealed { to, next, .. } | OwnershipPhase::Transferred { to, next } => {
            Some(HomeClaim { epoch: *next, group: Arc::clone(to) })
        }
    }
}

fn record_transfer(group: &GroupName, ownership: &Ownership, location: &mut Location) {
    if let OwnershipPhase::Sealed { to, .. } = &ownership.phase {
        location.in_transfer = Some((Arc::clone(group), Arc::clone(to)));
    }
}

/// Queries the nodes closest to an object. Returns its holders, and other nodes that have a copy.
async fn holders(remote: &RemoteGroups, id: &ObjectId, now: UnixMs) -> Vec<HolderStatus> {
    let nodes = remote.holders.closest(id).await;
    let asked = nodes.into_iter().take(WAVE_NODES).map(async |node| {
        let request = HolderRequest::Lookup { id: id.clone(), with_value: true };
        let response = remote.holders.ask(node, request, HOLDER_TIMEOUT).await;
        let Ok(HolderResponse::Known { record, group, .. }) = response else {
            return (HolderStatus { node, known: None }, None);
        };
        let fault = record.as_ref().and_then(|record| record.check(id, now).err());
        fault.iter().for_each(|fault| remote.holders.report_invalid(node, *fault));
        let record = record.map(|record| record.payload);
        let entries = record.iter().map(|record| record.claim.clone()).collect();
        (
            HolderStatus {
                node,
                known: fault.is_none().then_some(HolderReport { entries, record }),
            },
            group,
        )
    });
    let mut nodes = join_all(asked).await;
    let claim = |status: &HolderStatus| status.known.as_ref()?.entries.first().cloned();
    let home = nodes.iter().filter_map(|(status, _)| claim(status)).max().map(|claim| claim.group);
    nodes.retain(|(_, group)| home.is_none() || *group != home);
    let ranked = nodes.into_iter().map(|(status, _)| status).enumerate();
    ranked
        .filter(|(rank, status)| *rank < HOLDERS || claim(status).is_some())
        .map(|(_, it)| it)
        .collect()
}
