//! Adds the newest live position to an object that a quorum has returned. Replicas have live positions
//! only in memory, so no round sees them.

use std::time::Duration;

use tokio::time::timeout;

use super::{ReadPath, group_read::AbsenceQuorum};
use crate::{Provenance, Source};
use nomad_actors::shared::local_read::{self, Fetched};
use nomad_core::{group::RetrievalMode, model::object::Object};
use nomad_runtime::RequestContext;

/// The wait for a replica. Without its response, the object retains its committed position.
const REPLICA_TIMEOUT: Duration = Duration::from_millis(500);

impl ReadPath {
    /// A node that is no replica asks one only for an object that has a position.
    pub(crate) async fn add_live_position(
        &self,
        cx: RequestContext,
        object: &mut Object,
        provenance: Option<&Provenance>,
    ) {
        let (id, now) = (&object.id, self.system.clock.wall());
        let remote = provenance.filter(|it| it.source == Source::Home);
        let copy = if remote.is_none() && self.is_replica(id, &self.view.load()) {
            let live = self.store.live_index().get(id, now);
            live.and_then(|_| local_read::find_live(&*self.store, id, now).ok())
        } else if object.position.is_some() {
            let ask = async {
                match remote {
                    Some(it) => {
                        Some(self.homes.read_from_replica(cx, id, it.home.clone()).await?.0)
                    }
                    None => {
                        let (view, how) =
                            (self.view.load_full(), (RetrievalMode::Fast, AbsenceQuorum::One));
                        self.read_hedged(cx, id, &view, how).await.ok()
                    }
                }
            };
            Box::pin(timeout(REPLICA_TIMEOUT, ask)).await.ok().flatten()
        } else {
            None
        };
        if let Some(Fetched::Live(copy)) = copy {
            object.take_live_position(copy);
        }
    }
}
