//! Listings with a filter or an order. A page is listed as usual, and the replicas then test the listed
//! versions, so that no value leaves its node unless it enters a ranking.

use std::sync::Arc;

use futures::{StreamExt as _, stream};

use super::PAGE_TIMEOUT;
use crate::{
    ReadPath, ServiceCall, ServiceError, options::ListingScope, reads::GROUPS_IN_FLIGHT_MAX,
};
use nomad_actors::messages::replica_reader::ReplicaReaderMsg;
use nomad_core::{
    filter::{Criteria, Filter, Order, Ranking, Top},
    group::RetrievalMode,
    model::object::{Object, ObjectId, ObjectMeta, Version},
    read::{
        group_read::{GroupReadRequest, GroupReadResponse},
        listing::{Evaluation, LISTED_MAX, ListingPage, ListingRequest, ListingResponse, covers},
    },
    register::error::{ReplicationError, ensure_member},
};
use nomad_runtime::RequestContext;

/// Maximum number of listed pages for one page of matches.
const PAGES_MAX: usize = 16;
/// A listed page ends once its tests would read this many bytes.
const TESTED_BYTES_MAX: u64 = 64 << 20;
/// The number of values that are read concurrently.
const READS_MAX: usize = 32;
/// Other tasks run after the test of a value of this size.
const YIELD_BYTES: usize = 16 << 10;

/// The verdicts on some objects, which several nodes contribute.
struct Verdicts<'a> {
    evaluation: &'a Evaluation,
    known: Vec<Option<bool>>,
}

impl Verdicts<'_> {
    /// Returns the request for the verdicts that are missing, with their indices; `None` if there are none.
    fn missing(&self) -> Option<(Vec<usize>, Evaluation)> {
        let objects = self.evaluation.objects.iter().zip(&self.known).enumerate();
        let missing = objects.filter(|(_, (_, verdict))| verdict.is_none());
        let (indices, objects): (Vec<_>, _) =
            missing.map(|(index, (object, _))| (index, object.clone())).unzip();
        (!indices.is_empty())
            .then(|| (indices, Evaluation { criteria: self.evaluation.criteria.clone(), objects }))
    }

    fn add(&mut self, indices: &[usize], verdicts: Vec<Option<bool>>) {
        for (index, verdict) in indices.iter().zip(verdicts) {
            self.known.get_mut(*index).into_iter().for_each(|known| *known = known.or(verdict));
        }
    }
}

impl ReadPath {
    /// Tests the versions that this group has.
    pub(crate) async fn evaluate(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        evaluation: &Evaluation,
    ) -> Result<Vec<Option<bool>>, ServiceError> {
        let view = self.view.load_full();
        let table = view.group().ok_or(ReplicationError::NotReady)?;
        let make =
            |reply| ReplicaReaderMsg::Evaluate { evaluation: evaluation.clone().into(), reply };
        let mut verdicts = Verdicts { evaluation, known: self.actor.ask(from, cx, make).await?? };
        if !covers(table.configuration(), &[view.this.node].into())
            && let Some((indices, evaluation)) = verdicts.missing()
        {
            let take = |_, response| {
                let ListingResponse::Verdicts(found) = response else { return false };
                verdicts.add(&indices, found);
                true
            };
            let request = ListingRequest::Evaluate { group: table.name.clone(), evaluation };
            self.ask_members(cx, (&view, table), &request, take).await;
        }
        Ok(verdicts.known)
    }
}

impl ServiceCall {
    /// Like [`list`](Self::list), for the objects whose values match. The page ends with a cursor when its
    /// budget is spent, even if it is empty.
    ///
    /// # Errors
    /// Also fails if a listed object cannot be tested.
    pub async fn list_matching(
        &mut self,
        scope: &ListingScope,
        (prefix, after): (&str, Option<&str>),
        filter: Filter,
        limit: usize,
    ) -> Result<ListingPage, ServiceError> {
        let (criteria, end) = (Criteria::from(Some(filter)), self.scan_end());
        let (limit, mut whole) = (limit.min(self.service.limits.page_size), ListingPage::default());
        for _ in 0..PAGES_MAX {
            let after = whole.next.as_ref().map(ObjectId::as_str).or(after);
            let page = self.next_matches(scope, (prefix, after), &criteria).await?;
            whole.items.extend(page.items);
            whole.next = page.next;
            if whole.items.len() > limit {
                whole.items.truncate(limit);
                whole.next = whole.items.last().map(|last| last.id.clone());
            }
            if whole.next.is_none()
                || whole.items.len() == limit
                || end <= self.service.system.clock.monotonic()
            {
                break;
            }
        }
        Ok(whole)
    }

    /// Counts the matching objects. Once half of the request's time is used, it ends with the cursor for the rest.
    ///
    /// # Errors
    /// As for [`list_matching`](Self::list_matching).
    pub async fn count_listing(
        &mut self,
        scope: &ListingScope,
        (prefix, after): (&str, Option<&str>),
        filter: Option<Filter>,
    ) -> Result<(u64, Option<ObjectId>), ServiceError> {
        let (criteria, end) = (Criteria::from(filter), self.scan_end());
        let (mut count, mut next) = (0, None::<ObjectId>);
        loop {
            let after = next.as_ref().map(ObjectId::as_str).or(after);
            let page = match criteria.is_empty() {
                true => self.list(scope, prefix, after, LISTED_MAX).await?,
                false => self.next_matches(scope, (prefix, after), &criteria).await?,
            };
            (count, next) = (count + page.items.len() as u64, page.next);
            if next.is_none() || end <= self.service.system.clock.monotonic() {
                return Ok((count, next));
            }
        }
    }

    /// Returns the first matching objects in an order. Once half of the request's time is used, it ends as
    /// incomplete.
    ///
    /// # Errors
    /// As for [`list_matching`](Self::list_matching).
    pub async fn rank_listing(
        &mut self,
        scope: &ListingScope,
        prefix: &str,
        (filter, order): (Option<Filter>, Order),
        limit: usize,
    ) -> Result<Top<ObjectMeta>, ServiceError> {
        let mut ranking = Ranking::new(filter, order, limit.min(self.service.limits.page_size));
        let (end, mut after) = (self.scan_end(), None::<ObjectId>);
        loop {
            let range = (prefix, after.as_ref().map(ObjectId::as_str));
            let page = self.next_matches(scope, range, &ranking.criteria()).await?;
            let listed = page.items.into_iter().map(|item| (item.id, item.version, ())).collect();
            self.read_listed(listed, |object, ()| ranking.add(&object.value, object.meta()))
                .await?;
            after = page.next;
            if after.is_none() || end <= self.service.system.clock.monotonic() {
                return Ok(ranking.finish(after.is_none()));
            }
        }
    }

    /// Returns the matches of one listed page.
    async fn next_matches(
        &mut self,
        scope: &ListingScope,
        (prefix, after): (&str, Option<&str>),
        criteria: &Criteria,
    ) -> Result<ListingPage, ServiceError> {
        let ListingPage { mut items, mut next } =
            self.list(scope, prefix, after, LISTED_MAX).await?;
        let mut bytes = 0;
        let last = items.iter().position(|item| {
            bytes += item.size_bytes * (1 + criteria.passes() as u64);
            bytes >= TESTED_BYTES_MAX
        });
        if let Some(last) = last.filter(|last| last + 1 < items.len()) {
            items.truncate(last + 1);
            next = items.last().map(|last| last.id.clone());
        }
        let objects = items.iter().map(|item| (item.id.clone(), item.version)).collect();
        let verdicts =
            self.evaluate(scope, &Evaluation { criteria: criteria.clone(), objects }).await?;
        let (mut matches, mut changed) = (Vec::new(), Vec::new());
        for (item, verdict) in items.into_iter().zip(verdicts) {
            match verdict {
                Some(is_match) => matches.extend(is_match.then_some(item)),
                None => changed.push((item.id, item.version, ())),
            }
        }
        self.read_listed(changed, |object, ()| {
            matches.extend(criteria.accepts(&object.value).then(|| object.meta()))
        })
        .await?;
        matches.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(ListingPage { items: matches, next })
    }

    /// Asks the node's own group, and for the rest the other groups of the scope.
    async fn evaluate(
        &self,
        scope: &ListingScope,
        evaluation: &Evaluation,
    ) -> Result<Vec<Option<bool>>, ServiceError> {
        let known = self.service.reads.evaluate(self.from, self.cx, evaluation).await?;
        let mut verdicts = Verdicts { evaluation, known };
        let Some((indices, missing)) = verdicts.missing() else { return Ok(verdicts.known) };
        let mut groups: Vec<_> = self.service.map.known().groups.keys().cloned().collect();
        groups.retain(|group| match scope {
            ListingScope::OwnGroup => false,
            ListingScope::Group(listed) => listed == group,
            ListingScope::Network => true,
        });
        let (request, cx) =
            (&GroupReadRequest::Evaluate(missing), self.context_within(PAGE_TIMEOUT));
        let responses =
            stream::iter(groups).map(async |group| self.read_group(cx, &group, request).await);
        let mut responses = responses.buffer_unordered(GROUPS_IN_FLIGHT_MAX);
        while let Some(response) = responses.next().await {
            if let Some(GroupReadResponse::Verdicts(found)) = response {
                verdicts.add(&indices, found);
            }
        }
        Ok(verdicts.known)
    }

    /// Reads objects that were found at a version, and passes those that still exist to `take`, in order and
    /// never older. The caller must have checked the grants. Fails if the node leaves its group meanwhile,
    /// because an object that is not found may then exist.
    pub(crate) async fn read_listed<T>(
        &self,
        listed: Vec<(ObjectId, Version, T)>,
        mut take: impl FnMut(Object, T),
    ) -> Result<(), ServiceError> {
        let view = self.service.view.load_full();
        let (wanted, items): (Vec<_>, Vec<_>) =
            listed.into_iter().map(|(id, version, item)| ((id, version), item)).unzip();
        let reads = stream::iter(wanted).map(async |(id, version)| {
            match self.read(&id, RetrievalMode::Fast).await {
                Ok((Some(object), _)) if object.version >= version => Ok(Some(object)),
                _ => self.read(&id, RetrievalMode::Safe).await.map(|(object, _)| object),
            }
        });
        let mut reads = reads.buffered(READS_MAX);
        for item in items {
            if let Some(object) = reads.next().await.transpose()?.flatten() {
                let is_large = object.value.len() >= YIELD_BYTES;
                take(object, item);
                if is_large {
                    tokio::task::yield_now().await;
                }
            }
        }
        let group = view.group().map_or("", |table| &*table.name);
        Ok(ensure_member(&self.service.view.load(), group)?)
    }
}
