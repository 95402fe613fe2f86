//! Applies a caller's grants: checks its operations, and restricts listings and queries to what it
//! may read.
//!
//! The restriction comes before the limit, and no cursor names an object that the caller may not read.

use std::{sync::Arc, time::Duration};

use tokio::sync::MutexGuard;

use crate::{DurabilityScope, ServiceCall, ServiceError, options::ListingScope};
use nomad_core::{
    access::{Access, Denied, IdRange, Verb},
    group::RetrievalMode,
    model::object::{Object, ObjectId},
    read::listing::ListingPage,
    register::error::ReplicationError,
    world::{Area, Circle, Position, Shape},
};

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

    /// Returns the circle of the caller's bound; `None` if its centre has no position.
    pub(super) async fn bound_area(&self, access: &Access) -> Result<Option<Area>, ServiceError> {
        let Some(bound) = access.bound() else { return Ok(None) };
        let centre = self.read_current(&bound.centre, Some(RetrievalMode::Fast)).await?.0;
        let centre = centre.as_ref().and_then(position_of);
        let circle = centre.map(|centre| Circle { centre, radius: bound.radius });
        let geometry = self.service.view.load().world.geometry;
        Ok(circle.and_then(|circle| Area::with_geometry(geometry, Shape::Circle(circle)).ok()))
    }

    /// Reads an object with its newest known position. Returns it with its home.
    pub(super) async fn read_current(
        &self,
        id: &ObjectId,
        mode: Option<RetrievalMode>,
    ) -> Result<(Option<Object>, Arc<str>, DurabilityScope), ServiceError> {
        let (found, scope) = self.fetch_current(id, mode).await?;
        let (object, provenance) = self.with_current_position(id, found).await?;
        let own = || self.service.view.load().group().map_or("", |table| &*table.name).into();
        Ok((object, provenance.and_then(|it| it.home).unwrap_or_else(own), scope))
    }
}
