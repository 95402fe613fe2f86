//! Reads an object that this node lacks, in a network of several groups: first from the group's
//! other replicas and, if they are slow or lack it too, from the copies that its home has
//! published.

use std::sync::Arc;

use tokio::{pin, select, time::sleep};

use super::{ReadPath, group_read::AbsenceQuorum};
use crate::{Provenance, ServiceError, Source};
use nomad_actors::shared::local_read::Fetched;
use nomad_core::{group::RetrievalMode, model::object::ObjectId};
use nomad_runtime::RequestContext;

/// The result of a read, and its provenance.
type RemoteReadResult = Result<(Fetched, Option<Provenance>), ServiceError>;

impl ReadPath {
    /// Reads an object that this node lacks or knows only to have left: it may have returned while
    /// this node lags.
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
                    // Absence also needs the group's response.
                    published => in_group.await.map_or(published, Ok),
                },
            },
        }
    }

    /// Queries the other replicas. Returns `None` if they do not know the object or do not respond.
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

    /// Queries the holders of published copies, and the home itself if they are inconclusive.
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
