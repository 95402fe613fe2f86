//! Finds an object's home and holders, and pins an object after a manual transfer.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;

use super::{HomePath, HomePathError, RemoteGroups};
use nomad_core::{
    home::{
        GroupName, HomeEpoch, Ownership, OwnershipChange, OwnershipPhase, OwnershipState,
        group_message::{GroupRequest, GroupResponse, HomeError, ObjectOp},
        holder_message::{HOLDERS, HolderRequest, HolderResponse, HomeClaim, PublishedObject},
        overlay_read::WAVE_NODES,
        remote_groups::ReplicaLocation,
    },
    model::{
        node_id::NodeId,
        object::{ObjectId, Version},
        time::{Expiry, UnixMs},
    },
    register::{RegisterOp, RegisterOutcome, Value, error::ReplicationError},
    transaction::IntentSummary,
};
use nomad_runtime::RequestContext;

/// The timeout of a request to a holder.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of transfers that are followed while looking for the home.
const HOPS_MAX: usize = 8;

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
    /// Set while a transaction has the object locked.
    pub intent: Option<IntentSummary>,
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

impl HomePath {
    /// Checks that the target group is reachable, so that no transfer to a missing group starts.
    pub async fn check_target(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        to: &GroupName,
    ) -> Result<(), HomeError> {
        let (Some(own), Some(remote)) = (self.federated_group(id), self.remote()) else {
            return Err(HomeError::NoSuchGroup { group: Arc::clone(to) });
        };
        if own == *to {
            return Ok(());
        }
        let request = GroupRequest::QueryOwnership { id: id.clone(), refuse: HomeEpoch::NONE };
        let response = remote.groups.ask::<_, GroupResponse>(cx, to, &request).await;
        let is_listed = || remote.network.status().table.as_ref().is_some_and(|it| it.is_live(to));
        response.map(|_| ()).map_err(|_| match is_listed() {
            true => HomeError::GroupUnreachable { group: Arc::clone(to) },
            false => HomeError::NoSuchGroup { group: Arc::clone(to) },
        })
    }

    /// Pins an object to its home.
    pub async fn pin(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        home: &GroupName,
    ) -> Result<(), HomePathError> {
        let Some(remote) = self.remote() else { return Ok(()) };
        let is_done = if self.view.load().is_member_of(home) {
            let outcome = self
                .router
                .run(from, cx, id, RegisterOp::ChangeOwnership(OwnershipChange::Pin))
                .await;
            matches!(outcome, Ok(RegisterOutcome::Ownership(_)))
        } else {
            let response = remote.groups.ask(cx, home, &GroupRequest::Pin { id: id.clone() }).await;
            matches!(response, Ok(GroupResponse::Ownership(_)))
        };
        // The transfer has taken effect, so this is no refusal.
        is_done.then_some(()).ok_or_else(|| ReplicationError::Unknown.into())
    }

    /// Returns the location of an object, without its replicas.
    pub async fn locate(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        now: UnixMs,
    ) -> Result<Location, HomePathError> {
        let state = self.local_ownership(from, cx, id).await?;
        let mut location = Location {
            version: state.value.version(),
            expires_at: state.value.object().and_then(|object| object.expires_at),
            ..Location::default()
        };
        let own: GroupName =
            self.view.load().group().map_or("", |table| table.name.as_str()).into();
        let remote = self.remote().filter(|_| self.federated_group(id).is_some());
        if let Some(remote) = remote {
            location.holders = holders(remote, id, now).await;
        }
        if state.ownership.is_home(&state.value) {
            if let (RegisterOutcome::Locked(locked), _) =
                self.run_once(from, cx, id, &ObjectOp::Read).await?
            {
                location.intent = Some(locked.intent.summary());
            }
            if matches!(state.value, Value::Live(_)) {
                location.home = Some(HomeClaim { epoch: state.ownership.epoch, group: own });
            }
            return Ok(location);
        }
        let Some(remote) = remote else { return Ok(location) };
        // A read would wait for the transfer.
        if let OwnershipPhase::Sealed { to, .. } = state.ownership.phase {
            location.in_transfer = Some((own, to));
            return Ok(location);
        }
        let (mut ended, provenance) = self.run_once(from, cx, id, &ObjectOp::Read).await?;
        if let RegisterOutcome::Locked(locked) = &ended {
            location.intent = Some(locked.intent.summary());
            ended = RegisterOutcome::Read(locked.value.object().cloned());
        }
        let Some(object) = ended.read()? else { return Ok(location) };
        (location.version, location.expires_at) = (Some(object.version), object.expires_at);
        let mut group = provenance.and_then(|known| known.home).ok_or(HomeError::TimedOut)?;
        // The read does not return the home's epoch, and the object may have left since.
        for _ in 0..HOPS_MAX {
            let ownership = match group == own {
                true => self.local_ownership(from, cx, id).await?.ownership,
                false => remote_ownership(remote, cx, &group, id).await?,
            };
            match ownership.phase {
                OwnershipPhase::Open => {
                    location.home = Some(HomeClaim { epoch: ownership.epoch, group });
                    return Ok(location);
                }
                OwnershipPhase::Sealed { to, .. } => {
                    location.in_transfer = Some((group, to));
                    return Ok(location);
                }
                OwnershipPhase::Transferred { to, .. } => group = to,
            }
        }
        Err(HomeError::TimedOut.into())
    }

    /// Returns the state of the object's register in this group.
    async fn local_ownership(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
    ) -> Result<Box<OwnershipState>, HomePathError> {
        // A no-op change.
        let query = RegisterOp::ChangeOwnership(OwnershipChange::Refuse { epoch: HomeEpoch::NONE });
        match self.router.run(from, cx, id, query).await? {
            RegisterOutcome::Ownership(state) => Ok(state),
            other => Err(other.done().err().unwrap_or(ReplicationError::Unknown).into()),
        }
    }
}

/// Returns the ownership in the object's register in another group.
async fn remote_ownership(
    remote: &RemoteGroups,
    cx: RequestContext,
    group: &GroupName,
    id: &ObjectId,
) -> Result<Ownership, HomeError> {
    let request = GroupRequest::QueryOwnership { id: id.clone(), refuse: HomeEpoch::NONE };
    match remote.groups.ask(cx, group, &request).await {
        Ok(GroupResponse::Ownership(status)) => Ok(status.ownership),
        _ => Err(HomeError::GroupUnreachable { group: Arc::clone(group) }),
    }
}

/// Queries the nodes closest to an object. Returns its holders, and other nodes that have a copy.
async fn holders(remote: &RemoteGroups, id: &ObjectId, now: UnixMs) -> Vec<HolderStatus> {
    let nodes = remote.holders.closest(id).await.nodes;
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
