//! The handle through which rounds and transfers reach the `publisher` actor.

use std::sync::Arc;

use crate::{group_view::GroupView, messages::publisher::PublisherMsg};
use nomad_core::{
    home::OwnershipState,
    model::object::ObjectId,
    register::{Publication, RegisterChange},
};
use nomad_runtime::{Address, RequestContext};

/// Handle through which the change feed notifies the publisher. If the group is standalone or there is no
/// publisher, a call costs only a check.
#[derive(Clone, Default)]
pub struct PublisherHandle(Option<(Address<PublisherMsg>, GroupView)>);

impl PublisherHandle {
    pub fn new(publisher: Address<PublisherMsg>, view: GroupView) -> Self {
        Self(Some((publisher, view)))
    }

    /// Returns the publisher if the object is to be published.
    fn publisher(&self, id: &ObjectId) -> Option<&Address<PublisherMsg>> {
        let (publisher, view) = self.0.as_ref()?;
        (view.load().is_federated() && !id.is_hidden()).then_some(publisher)
    }

    /// Reports the end of a round.
    pub(crate) fn round_ended(&self, from: &Arc<str>, change: &RegisterChange) {
        let Some(publisher) = self.publisher(&change.id) else { return };
        let Some(publication) = change.publication() else { return };
        let id = change.id.clone();
        let message = match publication {
            Publication::Immediate { committed } => PublisherMsg::Changed { id, committed },
            Publication::Report(versions) => PublisherMsg::Reported { id, versions },
            Publication::Delayed(versions) => PublisherMsg::Moved { id, versions },
        };
        publisher.tell(from, RequestContext::default(), message);
    }

    /// Ends the delay of the moves that wait.
    pub fn expedite(&self, from: &Arc<str>) {
        if let Some((publisher, _)) = &self.0 {
            publisher.tell(from, RequestContext::default(), PublisherMsg::Expedite);
        }
    }

    /// Publishes an object that has arrived. Returns whether its holders have the copy (home rule 4).
    pub(crate) async fn arrived(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: ObjectId,
        state: Box<OwnershipState>,
    ) -> bool {
        let Some(publisher) = self.publisher(&id) else { return false };
        let make = |reply| PublisherMsg::Arrived { id, state, reply };
        publisher.ask(from, cx, make).await.unwrap_or(false)
    }

    /// Publishes an object now. Returns whether its tombstone may be purged: its holders have
    /// responded, or none can have an older copy (home rule 9).
    pub async fn confirm(&self, from: &Arc<str>, cx: RequestContext, id: &ObjectId) -> bool {
        let Some(publisher) = self.publisher(id) else { return true };
        let make = |reply| PublisherMsg::Confirm { id: id.clone(), reply };
        publisher.ask(from, cx, make).await.unwrap_or(false)
    }
}
