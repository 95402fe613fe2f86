//! Counts and ranks all matches of a search. Only the merged pages tell replicas and objects in transfer
//! apart, so both go through them. Once half of the request's time is used, they end as incomplete.

use std::{collections::BTreeMap, mem, sync::Arc};

use crate::{DurabilityScope, SearchCall, ServiceCall, ServiceError, SpatialResult};
use nomad_core::{
    filter::{Order, Ranking, SortKey},
    group::RetrievalMode,
    model::time::MonotonicUs,
    spatial::{GroupState, PlacedObject, SPATIAL_PAGE_MAX, SpatialSearch},
};

/// The least size of a ranking's pages. Each raises the bar for the next, so small ones save reads.
const RANKED_PAGE_MIN: usize = 64;

/// The pages of a search, in the order of the ids.
struct Scan {
    search: SpatialSearch,
    consistency: (Option<RetrievalMode>, Option<bool>),
    end: MonotonicUs,
    is_complete: bool,
    /// The worst outcome of each group.
    groups: BTreeMap<Arc<str>, &'static str>,
}

impl Scan {
    fn new(
        call: &ServiceCall,
        mut search: SpatialSearch,
        limit: usize,
        consistency: (Option<RetrievalMode>, Option<bool>),
    ) -> Self {
        (search.query.from, search.query.limit) = (None, limit);
        Self {
            search,
            consistency,
            end: call.scan_end(),
            is_complete: true,
            groups: BTreeMap::new(),
        }
    }

    /// Returns the next page's items. With the last one, also the result of the whole scan, without items.
    async fn next(
        &mut self,
        call: &mut ServiceCall,
    ) -> Result<(Vec<(Arc<str>, PlacedObject)>, Option<SpatialResult>), ServiceError> {
        let (mode, partial) = self.consistency;
        let mut page = call.search().find(self.search.clone(), mode, partial).await?;
        self.is_complete &= page.is_complete;
        for (group, state) in mem::take(&mut page.groups) {
            let worst = self.groups.entry(group).or_insert(state);
            if state != GroupState::Responded.as_str() {
                *worst = state;
            }
        }
        let items = mem::take(&mut page.items);
        if page.next.is_some() && call.service.system.clock.monotonic() < self.end {
            self.search.query.after = page.next;
            // A node that serves the pages by itself never waits.
            tokio::task::yield_now().await;
            return Ok((items, None));
        }
        if !self.is_complete {
            call.scope = DurabilityScope::Local;
        }
        let (groups, is_complete) = (
            mem::take(&mut self.groups).into_iter().collect(),
            self.is_complete && page.next.is_none(),
        );
        Ok((items, Some(SpatialResult { is_complete, groups, ..page })))
    }
}

impl SearchCall<'_> {
    /// Counts the matches of a search, from its cursor on. The result has no items, and a cursor if the time
    /// has run out.
    ///
    /// # Errors
    /// As for [`find`](Self::find).
    pub async fn count(
        &mut self,
        search: SpatialSearch,
        mode: Option<RetrievalMode>,
        partial: Option<bool>,
    ) -> Result<(u64, SpatialResult), ServiceError> {
        let (mut scan, mut count) =
            (Scan::new(self.call, search, SPATIAL_PAGE_MAX, (mode, partial)), 0);
        loop {
            let (items, whole) = scan.next(self.call).await?;
            count += items.len() as u64;
            if let Some(whole) = whole {
                return Ok((count, whole));
            }
        }
    }

    /// Returns the first matches of a search in an order, and their keys. The result has no cursor.
    ///
    /// # Errors
    /// As for [`find`](Self::find).
    pub async fn rank(
        &mut self,
        search: SpatialSearch,
        order: Order,
        mode: Option<RetrievalMode>,
        partial: Option<bool>,
    ) -> Result<(Vec<SortKey>, SpatialResult), ServiceError> {
        let limit = search.query.limit.min(SPATIAL_PAGE_MAX + 1);
        let mut ranking = Ranking::new(search.criteria.filter.clone(), order, limit);
        let mut scan = Scan::new(self.call, search, limit.max(RANKED_PAGE_MIN), (mode, partial));
        loop {
            scan.search.criteria = ranking.criteria();
            let (items, whole) = scan.next(self.call).await?;
            let listed =
                items.into_iter().map(|item| (item.1.id.clone(), item.1.version, item)).collect();
            self.call
                .read_listed(listed, |object, (home, hit)| {
                    ranking.add(
                        &object.value,
                        (home, PlacedObject { version: object.version, ..hit }),
                    );
                })
                .await?;
            if let Some(whole) = whole {
                let (keys, items) = ranking.finish(whole.is_complete).items.into_iter().unzip();
                return Ok((keys, SpatialResult { items, next: None, ..whole }));
            }
        }
    }
}
