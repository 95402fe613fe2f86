//! The way to objects wherever they live. The register of the node's own group is asked first: an object that lives here costs
//! nothing more. Where it says that the object lives elsewhere, or where there is none, its home is found and does what is wanted. An
//! object that was found elsewhere last is asked for there at once.
//!
//! A group that knows of no other one never comes further than its own register.

mod adopt;
mod far_objects;
mod location;
mod records;

use std::sync::{Arc, OnceLock};

use futures::FutureExt as _;

pub use self::{
    adopt::{GroupLoss, LossRefusal},
    location::{HolderPlace, HolderWord, Location, LocationDoor},
};

use self::far_objects::FarObjects;
use super::{ServiceError, Source, Whence};
use nomad_actors::{
    Address, Context, group_view::GroupView, homes::HomesMsg, losses::LossDesk,
    neighbours::GroupAsker, replica_writer::Writers, settler::MoveHome,
};
use nomad_core::{
    group::replication::NotDone,
    home::{
        GroupName, Tenure,
        request::{HomeOrder, HomeRefusal},
    },
    model::{
        change::{Change, WriteRefusal},
        object::{Object, ObjectId},
        position::ObjectPosition,
    },
    outbox::{self, MergeEnd},
    register::{RegisterOutcome, Value},
};
use nomad_ports::Holders;

/// What is beyond the node's own group.
pub struct Beyond {
    /// Who finds the homes of objects.
    pub homes: Address<HomesMsg>,
    /// The nodes that know where objects live.
    pub holders: Arc<dyn Holders>,
    /// The way to other groups, for whoever only looks.
    pub groups: GroupAsker,
    /// The same for questions about places.
    pub places: GroupAsker,
    /// The same for questions about who keeps an object.
    pub locations: GroupAsker,
    /// The way to declare one of them lost.
    pub losses: LossDesk,
}

/// The way to the homes of objects. Cheap to clone.
#[derive(Clone)]
pub struct HomePath {
    writers: Writers,
    view: GroupView,
    /// Set once, when the node has its network.
    beyond: Arc<OnceLock<Beyond>>,
    /// What is known of objects that are not kept here.
    pub(super) far: FarObjects,
}

/// What has come of an order, and where.
pub type HomeEnded = (RegisterOutcome, Option<Whence>);

impl HomePath {
    /// Makes the way. What is beyond the group may be set later.
    pub fn new(writers: Writers, view: GroupView, beyond: Arc<OnceLock<Beyond>>) -> Self {
        let far = FarObjects::new(writers.clock());
        Self { writers, view, beyond, far }
    }

    /// Returns the way to other groups, once the node has its network.
    pub(crate) fn other_groups(&self) -> Option<&GroupAsker> {
        self.beyond.get().map(|beyond| &beyond.groups)
    }

    /// Returns the way to what other groups say of places, once the node has its network.
    pub(crate) fn other_places(&self) -> Option<&GroupAsker> {
        self.beyond.get().map(|beyond| &beyond.places)
    }

    /// Returns how an object is taken to another group, for the settler.
    pub(super) fn mover(&self) -> MoveHome {
        let path = self.clone();
        Arc::new(move |id: ObjectId, to: GroupName| {
            let path = path.clone();
            let moved = async move {
                let order = HomeOrder::Move { to };
                match path.run(&"settler".into(), Context::default(), &id, order).await {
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
    fn open_group(&self, id: &ObjectId) -> Option<GroupName> {
        let view = self.view.load();
        let table = view.group().filter(|table| table.configuration().is_open())?;
        (!id.is_hidden()).then(|| table.name.as_str().into())
    }

    /// Has an object's home carry an order out.
    ///
    /// # Errors
    /// When it is not done, or not known to be.
    pub async fn run(
        &self,
        from: &Arc<str>,
        cx: Context,
        id: &ObjectId,
        order: HomeOrder,
    ) -> Result<HomeEnded, ServiceError> {
        let open = self.open_group(id).map(|group| (group, order.clone()));
        let is_beyond = open.as_ref().is_some_and(|(group, _)| self.far.is_beyond(id, group));
        let Some(here) = order.for_register().filter(|_| !is_beyond) else {
            return Box::pin(self.run_beyond(from, cx, id, order, None)).await;
        };
        let ended = self.writers.run(from, cx, id, here).await?;
        match (ended, open) {
            (RegisterOutcome::Elsewhere(tenure), Some((_, order))) => {
                Box::pin(self.run_beyond(from, cx, id, order, Some(tenure))).await
            }
            (RegisterOutcome::NoQuorum { .. }, Some((group, _)))
                if !self.view.load().has_majority =>
            {
                Err(NotDone::NoMajority { group }.into())
            }
            (ended, Some((group, _))) => {
                let whence = Whence::of(Some(group), Source::Group);
                Ok((ended, Some(whence)))
            }
            (ended, None) => Ok((ended, None)),
        }
    }

    /// Has the home carry an order out which is not this group, or not yet. `tenure`: what the register here has said, if it was asked.
    async fn run_beyond(
        &self,
        from: &Arc<str>,
        cx: Context,
        id: &ObjectId,
        order: HomeOrder,
        tenure: Option<Box<Tenure>>,
    ) -> Result<HomeEnded, ServiceError> {
        let Some(beyond) = self.beyond.get() else { return Err(HomeRefusal::NotReady.into()) };
        let leaves_it = match &order {
            HomeOrder::Change(change) => !change.is_delete(),
            HomeOrder::Merge(value) => value.object().is_some(),
            HomeOrder::Carry(_) | HomeOrder::Read | HomeOrder::Move { .. } => true,
        };
        let make = |reply| HomesMsg::Begin { id: id.clone(), order, tenure, reply };
        let end = beyond.homes.ask(from, cx, make).await?;
        let here = self.open_group(id);
        match (&end.home, &end.ended) {
            (Some(home), Ok(ended)) if leaves_it && !is_missing(ended) => {
                self.far.lives_in(id, Arc::clone(home));
            }
            _ => self.far.forget(id),
        }
        let source = if end.home == here { Source::Group } else { Source::Home };
        let whence = Whence { home: end.home, source, adopted: end.adopted };
        Ok((end.ended?, Some(whence)))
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
        cx: Context,
        id: &ObjectId,
        value: Value,
    ) -> Result<MergeEnd, Value> {
        let (moved, kept) =
            (outbox::as_move(id, &value), self.open_group(id).map(|_| value.clone()));
        let (id, order) = match &moved {
            Some((object, change)) => (object, HomeOrder::Change(change.clone())),
            None => (id, HomeOrder::Merge(value)),
        };
        match (self.run(&"outbox".into(), cx, id, order).await, kept) {
            (Ok((ended, whence)), kept) => {
                let end = MergeEnd::from(ended);
                if !matches!(end, MergeEnd::Done) {
                    return Ok(end);
                }
                let beyond = whence.filter(|whence| whence.source == Source::Home);
                let home = beyond.and_then(|whence| whence.home);
                if let Some((id, Change::Move { spot, version: Some(version) })) = moved {
                    self.far.moved(&id, ObjectPosition::new(&id, spot, version));
                } else if let (Some(Value::Live(object)), Some(home)) = (kept, home) {
                    self.far.see(&object, home);
                }
                Ok(end)
            }
            (Err(ServiceError::Home(HomeRefusal::Outdated)), Some(value)) => Err(value),
            (Err(error), _) => {
                tracing::debug!(%id, %error, "a fast write waits for the object's home");
                Ok(MergeEnd::NoQuorum)
            }
        }
    }

    /// Returns an object of another group, without its value, if it was there a moment ago.
    pub(super) fn there_beyond(&self, id: &ObjectId) -> Option<Object> {
        let own = self.open_group(id)?;
        self.far.there(id).filter(|_| self.far.is_beyond(id, &own))
    }

    /// Tells whether a group has ended (home rule 19).
    pub(super) fn has_ended(&self, group: &str) -> bool {
        let Some(beyond) = self.beyond.get() else { return false };
        beyond.losses.book.watch().borrow().has_ended(group)
    }

    /// Tells whether a group was declared lost.
    pub(super) fn is_lost(&self, group: &str) -> bool {
        let Some(beyond) = self.beyond.get() else { return false };
        beyond.losses.book.watch().borrow().since(group).is_some()
    }
}
