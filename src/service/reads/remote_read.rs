//! Reads what this node has nothing of, in a network of several groups: from the other replicas of its group, and when these are slow or
//! have nothing either, from the copies that the object's home has published.

use std::sync::Arc;

use tokio::{pin, select, time::sleep};

use super::{ReadPath, group_read::AbsenceQuorum};
use crate::{Provenance, ServiceError, Source};
use nomad_actors::shared::local_read::Fetched;
use nomad_core::{group::RetrievalMode, model::object::ObjectId};
use nomad_runtime::RequestContext;

/// What was found, and where.
type RemoteReadResult = Result<(Fetched, Option<Provenance>), ServiceError>;

impl ReadPath {
    /// Looks for an object of which this node has nothing, or knows only that it has gone: it may be back, and this node behind.
    pub(super) async fn read_remote(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        mode: RetrievalMode,
    ) -> RemoteReadResult {
        let in_group = self.read_in_group(cx, id, mode);
        let remote = self.read_from_overlay(from, cx, id);
        pin!(in_group, remote);
        let hedge = self.hedge.delay();
        let in_time = select! {
            biased;
            found = &mut in_group => Some(found),
            () = sleep(hedge) => None,
        };
        match in_time {
            Some(Some(found)) => Ok(found),
            Some(None) => remote.await,
            None => select! {
                local = &mut in_group => match local {
                    Some(found) => Ok(found),
                    None => remote.await,
                },
                published = &mut remote => match published {
                    Ok((found @ Fetched::Live(_), provenance)) => Ok((found, provenance)),
                    // That there is nothing is for the group to say too.
                    published => in_group.await.map_or(published, Ok),
                },
            },
        }
    }

    /// Asks the other replicas. `None` = they know nothing of it, or do not answer.
    async fn read_in_group(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        mode: RetrievalMode,
    ) -> Option<(Fetched, Option<Provenance>)> {
        let view = self.view.load_full();
        if view.is_single_member() {
            return None;
        }
        let found = if mode == RetrievalMode::Parallel {
            self.read_parallel(cx, id, &view).await
        } else {
            self.read_hedged(cx, id, &view, AbsenceQuorum::All).await
        };
        let found = found.ok().filter(|found| found.version().is_some())?;
        let home = view.group().map(|table| table.name.as_str().into());
        Some((found, Some(Provenance::new(home, Source::Group))))
    }

    /// Asks those who keep copies for its home, and the home itself where they cannot tell.
    async fn read_from_overlay(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
    ) -> RemoteReadResult {
        let bound = self.session.bound(id);
        let is_new_enough = |found: &Fetched| bound.is_none_or(|bound| bound.is_met_by(found));
        let now = self.system.clock.wall();
        self.homes.read_published(from, cx, id, now, is_new_enough).await
    }
}
