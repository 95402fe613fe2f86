//! Counts the matches of a spatial query. Only the merged pages tell replicas and objects in transfer
//! apart, so it goes through them.

use std::collections::BTreeMap;

use crate::{DurabilityScope, ServiceCall, ServiceError, SpatialResult};
use nomad_core::{
    group::RetrievalMode,
    spatial::{GroupState, SPATIAL_PAGE_MAX, SpatialQuery},
};

impl ServiceCall {
    /// Counts the objects in a query's area that pass its filters, from its cursor on. The result has
    /// no items. Once half of the request's time is used, it ends as incomplete, with a cursor.
    ///
    /// # Errors
    /// As for [`find_spatial`](Self::find_spatial).
    pub async fn count_spatial(
        &mut self,
        query: SpatialQuery,
        mode: Option<RetrievalMode>,
        partial: Option<bool>,
    ) -> Result<(u64, SpatialResult), ServiceError> {
        let mut query = SpatialQuery { from: None, limit: SPATIAL_PAGE_MAX, ..query };
        let start = self.service.system.clock.monotonic();
        let end = self.cx.deadline.map(|deadline| start.plus_us(deadline.since(start) / 2));
        let (mut count, mut is_complete, mut groups) = (0, true, BTreeMap::new());
        loop {
            let page = self.find_spatial(query.clone(), mode, partial).await?;
            count += page.items.len() as u64;
            is_complete &= page.is_complete;
            for (group, state) in page.groups {
                let worst = groups.entry(group).or_insert(state);
                if state != GroupState::Responded.as_str() {
                    *worst = state;
                }
            }
            let is_late = end.is_some_and(|end| end <= self.service.system.clock.monotonic());
            if page.next.is_none() || is_late {
                if !is_complete {
                    self.scope = DurabilityScope::Local;
                }
                let (items, groups) = (Vec::new(), groups.into_iter().collect());
                is_complete &= page.next.is_none();
                return Ok((count, SpatialResult { items, is_complete, groups, ..page }));
            }
            query.after = page.next;
            // A node that serves the pages by itself never waits.
            tokio::task::yield_now().await;
        }
    }
}
