//! The handle through which rounds and transfers reach the `publisher` actor.

use std::sync::Arc;

use crate::{group_view::GroupView, messages::publisher::PublisherMsg};
use nomad_core::{
    home::OwnershipState,
    model::object::{ObjectId, Version},
    register::{ChangeKind, RegisterChange},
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

    /// Reports that this node has, or may have, changed an object. `committed` is the version that
    /// the round has decided, if that is known.
    pub(crate) fn changed(&self, from: &Arc<str>, id: &ObjectId, committed: Option<Version>) {
        if let Some(publisher) = self.publisher(id) {
            let changed = PublisherMsg::Changed { id: id.clone(), committed };
            publisher.tell(from, RequestContext::default(), changed);
        }
    }

    /// Reports the end of a round.
    pub(crate) fn round_ended(&self, from: &Arc<str>, change: &RegisterChange) {
        let Some(publisher) = self.publisher(&change.id) else { return };
        let message = if let Some(versions) = change.as_report() {
            PublisherMsg::Reported { id: change.id.clone(), versions }
        } else if change.kind > ChangeKind::Move {
            return self.changed(from, &change.id, change.committed);
        } else if let Some((committed, version)) = change.as_move() {
            PublisherMsg::Moved { id: change.id.clone(), committed, version }
        } else {
            return;
        };
        publisher.tell(from, RequestContext::default(), message);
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
