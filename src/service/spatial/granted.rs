//! Restricts a search to what its caller may read. The restriction comes before the limit.

use std::{collections::BTreeMap, sync::Arc};

use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::{DurabilityScope, SearchCall, ServiceError, SpatialResult, reads::group_query::hit_of};
use nomad_core::{
    access::{Access, IdRange, Verb},
    group::RetrievalMode,
    model::object::ObjectId,
    spatial::{SPATIAL_PAGE_MAX, SpatialQuery, SpatialSearch, Target, merge_pages},
    world::Area,
};

/// The number of a caller's ranges that are queried concurrently.
const QUERIES_MAX: usize = 8;

impl SearchCall<'_> {
    /// Queries each granted range, and merges the pages.
    pub(super) async fn find_readable(
        &self,
        access: &Access,
        search: &SpatialSearch,
        options: (Option<RetrievalMode>, Option<bool>),
    ) -> Result<(SpatialResult, DurabilityScope), ServiceError> {
        let query = &search.query;
        access.check_prefix(Verb::Read, &query.prefix)?;
        let mut ranges = access.ids(Verb::Read).with_prefix(&query.prefix);
        // A bound hides positions. A shape is a value.
        let is_bounded = access.bound().is_some() && search.target != Target::Shapes;
        let bound = if is_bounded { self.call.bound_area(access).await? } else { None };
        if is_bounded && bound.is_none() {
            ranges.clear();
        }
        let parts = stream::iter(ranges)
            .map(|range| self.find_in_range(range, search, bound.as_ref(), options));
        let parts: Vec<_> = parts.buffer_unordered(QUERIES_MAX).try_collect().await?;
        let is_quorum = !parts.is_empty() && parts.iter().all(|it| it.1 == DurabilityScope::Quorum);
        let scope = if is_quorum { DurabilityScope::Quorum } else { DurabilityScope::Local };
        let mut whole = merge(query, parts.into_iter().map(|(part, _)| part));
        for (home, hit) in whole.items.iter_mut().filter(|_| !is_bounded) {
            if !access.may_locate(&hit.id) {
                *home = Arc::default();
            }
        }
        Ok((whole, scope))
    }

    async fn find_in_range(
        &self,
        range: IdRange,
        search: &SpatialSearch,
        bound: Option<&Area>,
        (mode, partial): (Option<RetrievalMode>, Option<bool>),
    ) -> Result<(SpatialResult, DurabilityScope), ServiceError> {
        let (query, now) = (search.query_of_hits(), self.call.service.system.clock.wall());
        let query = &query;
        if !range.is_prefix {
            let Ok(id) = ObjectId::parse(&range.text) else {
                return Ok((merge(query, []), DurabilityScope::Local));
            };
            let (object, home, scope) =
                self.call.read_current(&id, Some(self.call.query_mode(mode))).await?;
            let hit = hit_of(search, object).await?.filter(|hit| {
                query.wants(hit, now)
                    && search.accepts_hit(hit)
                    && bound.is_none_or(|bound| bound.contains(hit.at))
                    && query.after.as_ref().is_none_or(|after| query.rank(hit) > *after)
            });
            let items = hit.map(|hit| (home, hit)).into_iter().collect();
            return Ok((SpatialResult { items, ..merge(query, []) }, scope));
        }
        // A query has one area. With a bound, the caller's own is applied to the results.
        let area = bound.or(search.query.area.as_ref()).cloned();
        let limit =
            if area == search.query.area { query.limit } else { query.limit.max(SPATIAL_PAGE_MAX) };
        let mut inner =
            search.with_query(SpatialQuery { prefix: range.text, area, limit, ..query.clone() });
        let mut whole = merge(query, []);
        loop {
            let (mut page, scope) = self.find_anywhere(&inner, mode, partial).await?;
            let is_budget_spent = !search.is_plain() && page.items.len() < limit;
            page.items.retain(|(_, hit)| query.wants(hit, now));
            whole.next = None;
            whole = merge(query, [whole, page]);
            if whole.items.len() >= query.limit || whole.next.is_none() || is_budget_spent {
                return Ok((whole, scope));
            }
            inner.query.after.clone_from(&whole.next);
        }
    }
}

/// Merges pages of a query into one. It ends where the first of them does, or at the limit.
fn merge(query: &SpatialQuery, pages: impl IntoIterator<Item = SpatialResult>) -> SpatialResult {
    let (mut items, mut groups, mut cursors) = (Vec::new(), BTreeMap::new(), Vec::new());
    let (mut is_complete, mut directory_age_ms) = (true, 0);
    for page in pages {
        items.extend(page.items);
        cursors.extend(page.next);
        // The outcomes of an incomplete page say why it is.
        for (group, outcome) in page.groups {
            let known = groups.entry(group).or_insert(outcome);
            if !page.is_complete {
                *known = outcome;
            }
        }
        is_complete &= page.is_complete;
        directory_age_ms = directory_age_ms.max(page.directory_age_ms);
    }
    let next = merge_pages(&mut items, cursors, query.limit, |(_, hit)| query.rank(hit));
    let groups = groups.into_iter().collect();
    SpatialResult { items, next, is_complete, groups, directory_age_ms }
}
