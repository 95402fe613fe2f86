//! Applies a caller's grants: checks its operations, and restricts listings and queries to what it
//! may read.
//!
//! The restriction comes before the limit, and no cursor names an object that the caller may not read.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{StreamExt as _, TryStreamExt as _, stream};

use tokio::sync::MutexGuard;

use crate::{
    DurabilityScope, ListingScope, ServiceCall, ServiceError, SpatialResult,
    spatial::group_query::hit_of,
};
use nomad_core::{
    access::{Access, Denied, IdRange, Verb},
    group::RetrievalMode,
    model::object::{Object, ObjectId, Tier},
    read::listing::ListingPage,
    register::error::ReplicationError,
    spatial::{SPATIAL_PAGE_MAX, SpatialQuery, SpatialSearch, Target, merge_pages},
    world::{Area, Circle, Position, Shape},
};

/// The number of a caller's ranges that are queried concurrently.
const QUERIES_MAX: usize = 8;
/// The longest wait for another caller's scan.
const SCAN_WAIT: Duration = Duration::from_secs(1);

fn position_of(object: &Object) -> Option<Position> {
    Some(object.position.as_ref()?.spot.as_ref()?.at)
}

impl ServiceCall {
    /// Restricts the call to a caller's grants. Without this, it may do everything.
    pub fn set_access(&mut self, access: Arc<Access>) {
        self.access = Some(access);
    }

    pub(super) fn authorize(
        &self,
        check: impl FnOnce(&Access) -> Result<(), Denied>,
    ) -> Result<(), ServiceError> {
        Ok(self.access.as_deref().map_or(Ok(()), check)?)
    }

    pub(super) fn check(&self, verb: Verb, id: &ObjectId) -> Result<(), ServiceError> {
        let Some(access) = &self.access else { return Ok(()) };
        access.check(verb, id)?;
        let Some(catalog) = self.service.writes.catalog.read() else { return Ok(()) };
        match catalog.segment_prefix(id.as_str()) {
            Some(_) => Ok(access.check_segment(verb)?),
            None if catalog.may_be_segment(id.as_str()) => {
                access.check_segment(verb).map_err(|_| ReplicationError::NotReady.into())
            }
            None => Ok(()),
        }
    }

    /// Returns whether an entry about an object belongs in the caller's results.
    pub(super) fn may_read(&self, id: &ObjectId) -> Result<bool, ServiceError> {
        if self.access.as_ref().is_some_and(|access| !access.may_read(id)) {
            return Ok(false);
        }
        match self.check(Verb::Read, id) {
            Err(ServiceError::Denied(_)) => Ok(false),
            checked => checked.map(|()| true),
        }
    }

    /// Like [`restriction`](Self::restriction), for results that may have segments of history.
    pub(super) fn listing_restriction(&self) -> Option<Arc<Access>> {
        let may_have_segments = || {
            self.service
                .writes
                .catalog
                .read()
                .is_some_and(|it| it.lacks_rules() || !it.segment_prefixes().is_empty())
        };
        self.access
            .as_ref()
            .filter(|it| !it.sees_everything() || !it.may_read_segments() && may_have_segments())
            .cloned()
    }

    /// Returns the caller's grants, unless it may see everything.
    pub(super) fn restriction(&self) -> Option<Arc<Access>> {
        self.access.as_ref().filter(|access| !access.sees_everything()).cloned()
    }

    /// Waits for the turn to scan a whole table for a few readable entries. A node runs one such scan
    /// at a time.
    pub(super) async fn begin_scan(&self) -> Result<MutexGuard<'_, ()>, ServiceError> {
        let turn = tokio::time::timeout(SCAN_WAIT, self.service.filtered_scan.lock()).await;
        Ok(turn.map_err(|_| ReplicationError::Busy)?)
    }

    /// Omits an object's home from the response if the caller has a bound, since homes follow positions.
    pub(super) fn hide_home(&mut self, id: &ObjectId) {
        if !self.may_locate(id) {
            self.provenance = None;
        }
    }

    pub(super) fn may_locate(&self, id: &ObjectId) -> bool {
        self.access.as_ref().is_none_or(|access| access.may_locate(id))
    }

    /// Removes a position that lies outside the caller's bound.
    pub(super) async fn hide_position(
        &self,
        object: &mut Option<Object>,
    ) -> Result<(), ServiceError> {
        let (Some(access), Some(object)) = (&self.access, object) else { return Ok(()) };
        if let Some(at) = position_of(object).filter(|_| !access.may_locate(&object.id))
            && !Box::pin(self.bound_area(access)).await?.is_some_and(|it| it.contains(at))
        {
            object.position = None;
        }
        Ok(())
    }

    /// Returns the circle of the caller's bound; `None` if its centre has no position.
    async fn bound_area(&self, access: &Access) -> Result<Option<Area>, ServiceError> {
        let Some(bound) = access.bound() else { return Ok(None) };
        let centre = self.read_current(&bound.centre, Some(RetrievalMode::Fast)).await?.0;
        let centre = centre.as_ref().and_then(position_of);
        let circle = centre.map(|centre| Circle { centre, radius: bound.radius });
        let geometry = self.service.view.load().world.geometry;
        Ok(circle.and_then(|circle| Area::with_geometry(geometry, Shape::Circle(circle)).ok()))
    }

    /// Lists the granted ranges one after another.
    pub(super) async fn list_readable(
        &self,
        access: &Access,
        scope: &ListingScope,
        (prefix, after): (&str, Option<&str>),
        limit: usize,
    ) -> Result<ListingPage, ServiceError> {
        access.check_prefix(Verb::Read, prefix)?;
        let limit = limit.min(self.service.limits.page_size);
        let mut whole = ListingPage::default();
        for IdRange { text, is_prefix } in access.ids(Verb::Read).with_prefix(prefix) {
            let is_past = |after: &str| *after >= *text && !(is_prefix && after.starts_with(&text));
            if after.is_some_and(is_past) {
                continue;
            }
            if whole.items.len() >= limit {
                whole.next = whole.items.last().map(|item| item.id.clone());
                break;
            }
            // An id sorts first among those that start with it.
            let left = if is_prefix { limit - whole.items.len() } else { 1 };
            let page = match access.may_read_segments() && !self.omits_history {
                true => self.list_prefix(scope, &text, after, left).await?,
                false => self.list_without_segments(scope, &text, after, left).await?,
            };
            whole.items.extend(
                page.items.into_iter().filter(|item| is_prefix || item.id.as_str() == text),
            );
            whole.next = page.next.filter(|_| is_prefix);
            if whole.next.is_some() {
                break;
            }
        }
        Ok(whole)
    }

    /// Lists a prefix, and continues after each prefix of segments that it meets (history rule 7).
    pub(super) async fn list_without_segments(
        &self,
        scope: &ListingScope,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<ListingPage, ServiceError> {
        let mut after = after.map(str::to_owned);
        let mut whole = ListingPage::default();
        loop {
            let mut page = self
                .list_prefix(scope, prefix, after.as_deref(), limit - whole.items.len())
                .await?;
            let met = self.service.writes.catalog.with(|catalog| {
                let mut ids =
                    page.items.iter().map(|item| &item.id).chain(&page.next).map(ObjectId::as_str);
                if ids.clone().any(|id| catalog.may_be_segment(id)) {
                    return Err(ReplicationError::NotReady);
                }
                Ok(ids.find_map(|id| Some((catalog.segment_prefix(id)?.to_owned(), id.to_owned()))))
            })?;
            page.items.retain(|item| {
                met.as_ref().is_none_or(|(segments, _)| item.id.as_str() < segments.as_str())
            });
            whole.items.append(&mut page.items);
            let Some((segments, first)) = met else {
                return Ok(ListingPage { next: page.next, ..whole });
            };
            if whole.items.len() >= limit {
                return Ok(ListingPage {
                    next: whole.items.last().map(|item| item.id.clone()),
                    ..whole
                });
            }
            after = Some(format!("{segments}{}", char::MAX).max(first));
        }
    }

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
        let bound = if is_bounded { self.bound_area(access).await? } else { None };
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
        let (query, now) = (search.query_of_hits(), self.service.system.clock.wall());
        let query = &query;
        if !range.is_prefix {
            let Ok(id) = ObjectId::parse(&range.text) else {
                return Ok((merge(query, []), DurabilityScope::Local));
            };
            let (object, home, scope) = self.read_current(&id, mode).await?;
            let hit = hit_of(search, object).await?.filter(|hit| {
                query.wants(hit, now)
                    && search.is_recent(hit)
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

    /// Reads an object with its newest known position. Returns it with its home.
    async fn read_current(
        &self,
        id: &ObjectId,
        mode: Option<RetrievalMode>,
    ) -> Result<(Option<Object>, Arc<str>, DurabilityScope), ServiceError> {
        let (found, scope) = self.fetch(Tier::Group, id, mode).await?;
        let (object, provenance) = self.with_current_position(id, found).await?;
        let own = || self.service.view.load().group().map_or("", |table| &*table.name).into();
        Ok((object, provenance.and_then(|it| it.home).unwrap_or_else(own), scope))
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
