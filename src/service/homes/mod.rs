//! The way to objects wherever they live. The register of the node's own group is asked first: an object that lives here costs
//! nothing more. Where it says that the object lives elsewhere, or where there is none, its home is found and does what is wanted. An
//! object that was found elsewhere last is asked for there at once.
//!
//! A group that knows of no other one never comes further than its own register.

mod adopt;
mod location;
mod location_cache;
mod overlay_read;

use std::sync::{Arc, OnceLock};

use futures::FutureExt as _;

pub use self::{
    adopt::{GroupLoss, LossRefusal},
    location::{HolderReport, HolderStatus, Location, LocationRpcHandler},
};

use self::location_cache::LocationCache;
use super::{Provenance, ServiceError, Source};
use nomad_actors::{
    homes::HomesMsg, losses::LostGroupHandle, replica_writer::ShardRouter,
    rpc::group_client::GroupClient, settler::TransferFn, shared::group_view::GroupView,
};
use nomad_core::{
    home::{
        GroupName, Ownership,
        group_message::{HomeError, ObjectOp},
    },
    model::{
        change::{Change, WriteRefusal},
        object::{Object, ObjectId},
        position::ObjectPosition,
    },
    outbox::{self, MergeOutcome},
    register::{RegisterOutcome, Value, error::ReplicationError},
};
use nomad_ports::Holders;
use nomad_runtime::{Address, RequestContext};

/// What is beyond the node's own group.
pub struct RemoteGroups {
    /// Who finds the homes of objects.
    pub homes: Address<HomesMsg>,
    /// The nodes that know where objects live.
    pub holders: Arc<dyn Holders>,
    /// The way to other groups, for whoever only looks.
    pub groups: GroupClient,
    /// The same for questions about places.
    pub spatial: GroupClient,
    /// The same for questions about who keeps an object.
    pub locations: GroupClient,
    /// The way to declare one of them lost.
    pub lost_groups: LostGroupHandle,
}

/// The way to the homes of objects. Cheap to clone.
#[derive(Clone)]
pub struct HomePath {
    router: ShardRouter,
    view: GroupView,
    /// Set once, when the node has its network.
    remote: Arc<OnceLock<RemoteGroups>>,
    /// What is known of objects that are not kept here.
    pub(super) location_cache: LocationCache,
}

/// What has come of an order, and where.
pub type HomeOutcome = (RegisterOutcome, Option<Provenance>);

impl HomePath {
    /// Makes the way. What is beyond the group may be set later.
    pub fn new(router: ShardRouter, view: GroupView, remote: Arc<OnceLock<RemoteGroups>>) -> Self {
        let location_cache = LocationCache::new(router.clock());
        Self { router, view, remote, location_cache }
    }

    /// Returns the way to other groups, once the node has its network.
    pub(crate) fn group_client(&self) -> Option<&GroupClient> {
        self.remote.get().map(|remote| &remote.groups)
    }

    /// Returns the way to what other groups say of places, once the node has its network.
    pub(crate) fn spatial_client(&self) -> Option<&GroupClient> {
        self.remote.get().map(|remote| &remote.spatial)
    }

    /// Returns how an object is taken to another group, for the settler.
    pub(super) fn transfer_fn(&self) -> TransferFn {
        let path = self.clone();
        Arc::new(move |id: ObjectId, to: GroupName| {
            let path = path.clone();
            let moved = async move {
                let operation = ObjectOp::Transfer { to };
                match path.run(&"settler".into(), RequestContext::default(), &id, operation).await {
                    Ok((RegisterOutcome::Refused(_), _)) => false,
                    Ok((ended, _)) => ended.done().is_ok(),
                    Err(error) => {
                        tracing::debug!(%id, %error, "an object stays where it lives");
                        false
                    }
                }
            };
            moved.boxed()
        })
    }

    /// Returns the name of the node's group, if there are others and the object may live in one of them.
    fn federated_group(&self, id: &ObjectId) -> Option<GroupName> {
        let view = self.view.load();
        let table = view.group().filter(|table| table.configuration().is_federated())?;
        (!id.is_hidden()).then(|| table.name.as_str().into())
    }

    /// Has an object's home carry an order out.
    ///
    /// # Errors
    /// When it is not done, or not known to be.
    pub async fn run(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        operation: ObjectOp,
    ) -> Result<HomeOutcome, ServiceError> {
        let federated = self.federated_group(id).map(|group| (group, operation.clone()));
        let is_remote =
            federated.as_ref().is_some_and(|(group, _)| self.location_cache.is_remote(id, group));
        let Some(here) = operation.to_register_op().filter(|_| !is_remote) else {
            return Box::pin(self.run_remote(from, cx, id, operation, None)).await;
        };
        let ended = self.router.run(from, cx, id, here).await?;
        match (ended, federated) {
            (RegisterOutcome::NotHome(ownership), Some((_, operation))) => {
                Box::pin(self.run_remote(from, cx, id, operation, Some(ownership))).await
            }
            (RegisterOutcome::NoQuorum { .. }, Some((group, _)))
                if !self.view.load().has_majority =>
            {
                Err(ReplicationError::NoMajority { group }.into())
            }
            (ended, Some((group, _))) => {
                let provenance = Provenance::new(Some(group), Source::Group);
                Ok((ended, Some(provenance)))
            }
            (ended, None) => Ok((ended, None)),
        }
    }

    /// Has the home carry an order out which is not this group, or not yet. `ownership`: what the register here has said, if it was asked.
    async fn run_remote(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        operation: ObjectOp,
        ownership: Option<Box<Ownership>>,
    ) -> Result<HomeOutcome, ServiceError> {
        let Some(remote) = self.remote.get() else { return Err(HomeError::NotReady.into()) };
        let object_remains = match &operation {
            ObjectOp::Change(change) => !change.is_delete(),
            ObjectOp::Merge(value) => value.object().is_some(),
            ObjectOp::Salvage(_) | ObjectOp::Read | ObjectOp::Transfer { .. } => true,
        };
        let make = |reply| HomesMsg::Begin { id: id.clone(), operation, ownership, reply };
        let end = remote.homes.ask(from, cx, make).await?;
        let here = self.federated_group(id);
        match (&end.home, &end.result) {
            (Some(home), Ok(ended)) if object_remains && !is_missing(ended) => {
                self.location_cache.set_home(id, Arc::clone(home));
            }
            _ => self.location_cache.forget(id),
        }
        let source = if end.home == here { Source::Group } else { Source::Home };
        let provenance = Provenance { home: end.home, source, adopted: end.adopted };
        Ok((end.result?, Some(provenance)))
    }
}

/// Tells whether an order has ended in that there is no such object.
fn is_missing(ended: &RegisterOutcome) -> bool {
    matches!(ended, RegisterOutcome::Read(None) | RegisterOutcome::Refused(WriteRefusal::Missing))
}

impl HomePath {
    /// Lets the home of an object keep the newer value, wherever it is (home rule 17). Returns the value if it is so old that nobody can
    /// tell any more whether the object was deleted since.
    pub(super) async fn merge(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        value: Value,
    ) -> Result<MergeOutcome, Value> {
        let (moved, retained) =
            (outbox::as_move(id, &value), self.federated_group(id).map(|_| value.clone()));
        let (id, operation) = match &moved {
            Some((object, change)) => (object, ObjectOp::Change(change.clone())),
            None => (id, ObjectOp::Merge(value)),
        };
        match (self.run(&"outbox".into(), cx, id, operation).await, retained) {
            (Ok((ended, provenance)), retained) => {
                let end = MergeOutcome::from(ended);
                if !matches!(end, MergeOutcome::Done) {
                    return Ok(end);
                }
                let remote = provenance.filter(|provenance| provenance.source == Source::Home);
                let home = remote.and_then(|provenance| provenance.home);
                if let Some((id, Change::Move { spot, version: Some(version) })) = moved {
                    self.location_cache
                        .update_position(&id, ObjectPosition::new(&id, spot, version));
                } else if let (Some(Value::Live(object)), Some(home)) = (retained, home) {
                    self.location_cache.insert(&object, home);
                }
                Ok(end)
            }
            (Err(ServiceError::Home(HomeError::Outdated)), Some(value)) => Err(value),
            (Err(error), _) => {
                tracing::debug!(%id, %error, "a fast write waits for the object's home");
                Ok(MergeOutcome::NoQuorum)
            }
        }
    }

    /// Returns an object of another group, without its value, if it was there a moment ago.
    pub(super) fn cached_remote_object(&self, id: &ObjectId) -> Option<Object> {
        let own = self.federated_group(id)?;
        self.location_cache.recent(id).filter(|_| self.location_cache.is_remote(id, &own))
    }

    /// Tells whether a group has ended (home rule 19).
    pub(super) fn has_ended(&self, group: &str) -> bool {
        let Some(remote) = self.remote.get() else { return false };
        remote.lost_groups.store.watch().borrow().has_ended(group)
    }

    /// Tells whether a group was declared lost.
    pub(super) fn is_lost(&self, group: &str) -> bool {
        let Some(remote) = self.remote.get() else { return false };
        remote.lost_groups.store.watch().borrow().lost_at(group).is_some()
    }
}
