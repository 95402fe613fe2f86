//! Reads what this node has nothing of, in a network of several groups: from the other replicas of its group, and when these are slow or
//! have nothing either, from the copies that the object's home has published.

use std::sync::Arc;

use tokio::{pin, select, time::sleep};

use super::{ReadPath, group_read::AbsenceQuorum};
use crate::{ServiceError, Source, Whence};
use nomad_actors::{Context, local_read::Fetched};
use nomad_core::{group::RetrievalMode, model::object::ObjectId};

/// What was found, and where.
type FarFound = Result<(Fetched, Option<Whence>), ServiceError>;

impl ReadPath {
    /// Looks for an object of which this node has nothing, or knows only that it has gone: it may be back, and this node behind.
    pub(super) async fn find_beyond(
        &self,
        from: &Arc<str>,
        cx: Context,
        id: &ObjectId,
        mode: RetrievalMode,
    ) -> FarFound {
        let near = self.find_in_group(cx, id, mode);
        let far = self.find_far(from, cx, id);
        pin!(near, far);
        let hedge = self.hedge.pause();
        let in_time = select! {
            biased;
            found = &mut near => Some(found),
            () = sleep(hedge) => None,
        };
        match in_time {
            Some(Some(found)) => Ok(found),
            Some(None) => far.await,
            None => select! {
                near = &mut near => match near {
                    Some(found) => Ok(found),
                    None => far.await,
                },
                far = &mut far => match far {
                    Ok((found @ Fetched::Live(_), whence)) => Ok((found, whence)),
                    // That there is nothing is for the group to say too.
                    far => near.await.map_or(far, Ok),
                },
            },
        }
    }

    /// Asks the other replicas. `None` = they know nothing of it, or do not answer.
    async fn find_in_group(
        &self,
        cx: Context,
        id: &ObjectId,
        mode: RetrievalMode,
    ) -> Option<(Fetched, Option<Whence>)> {
        let view = self.view.load_full();
        if view.is_alone() {
            return None;
        }
        let found = if mode == RetrievalMode::Parallel {
            self.read_parallel(cx, id, &view).await
        } else {
            self.read_near(cx, id, &view, AbsenceQuorum::All).await
        };
        let found = found.ok().filter(|found| found.version().is_some())?;
        let home = view.group().map(|table| table.name.as_str().into());
        Some((found, Some(Whence::of(home, Source::Group))))
    }

    /// Asks those who keep copies for its home, and the home itself where they cannot tell.
    async fn find_far(&self, from: &Arc<str>, cx: Context, id: &ObjectId) -> FarFound {
        let least = self.bounds.bound(id);
        let is_new_enough = |found: &Fetched| least.is_none_or(|least| least.is_met_by(found));
        let now = self.kit.clock.wall();
        self.homes.look(from, cx, id, now, is_new_enough).await
    }
}
