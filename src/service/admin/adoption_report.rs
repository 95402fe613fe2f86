//! Collects the report on a lost group's objects from all groups (network rule 13).

use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::de::DeserializeOwned;

use crate::{
    AdminCall, ListingError, LossRefusal, ReadPath, ServiceError, reads::GROUPS_IN_FLIGHT_MAX,
};
use nomad_actors::{conflicts::REPORT_FORMAT, rpc::codec};
use nomad_core::{
    group::RetrievalMode,
    home::GroupName,
    model::{object::ObjectId, time::UnixMs},
    read::{
        adoption_report::{AdoptionReport, ITEMS_MAX, count_prefix, item_prefix},
        group_read::{GroupReadRequest, GroupReadResponse},
        listing::ListingQuery,
    },
};
use nomad_runtime::RequestContext;

/// Limits on a group's counts, of which each process writes one, and on the intents that are examined.
const COUNTS_MAX: usize = 4_096;
const INTENTS_MAX: usize = 10_000;
/// The number of records that are read concurrently.
const READS_MAX: usize = 32;

impl ReadPath {
    /// Returns a page of this group's part of the report on a lost group.
    pub(crate) async fn adoption_report(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        lost: &str,
        after: Option<String>,
    ) -> Result<AdoptionReport, ServiceError> {
        let all = ListingQuery { prefix: String::new(), after: None, limit: INTENTS_MAX };
        let is_running = self.store.intents(&all).iter().any(|(id, _)| {
            let register = self.store.register(id).ok().flatten();
            register.is_some_and(|it| {
                it.lineage.intent().is_some_and(|it| *it.transaction.group == *lost)
            })
        });
        let (counts, _) =
            self.read_records::<u64>(from, cx, count_prefix(lost), (None, COUNTS_MAX)).await?;
        let (items, next) =
            self.read_records(from, cx, item_prefix(lost), (after, ITEMS_MAX)).await?;
        let adopted = counts.iter().fold(0, |sum: u64, (_, count)| sum.saturating_add(*count));
        Ok(AdoptionReport { adopted, items, next, is_running })
    }

    /// Reads a page of the hidden objects under a prefix. Returns them by key, and the next cursor.
    async fn read_records<T: DeserializeOwned>(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        prefix: ObjectId,
        (after, limit): (Option<String>, usize),
    ) -> Result<(Vec<(String, T)>, Option<String>), ServiceError> {
        let key = |id: &ObjectId| id.as_str().trim_start_matches(prefix.as_str()).to_owned();
        let after = after.map(|after| format!("{}{after}", prefix.as_str()));
        let query = ListingQuery { prefix: prefix.as_str().to_owned(), after, limit };
        let page = self.list(from, cx, query).await?;
        let reads = stream::iter(page.items).map(async |item| {
            let (object, _) = self.get(from, cx, &item.id, RetrievalMode::Safe).await?;
            let record = object.and_then(|object| codec::decode(REPORT_FORMAT, &object.value).ok());
            Ok::<_, ServiceError>(record.map(|record| (key(&item.id), record)))
        });
        let records: Vec<_> = reads.buffered(READS_MAX).try_collect().await?;
        Ok((records.into_iter().flatten().collect(), page.next.as_ref().map(key)))
    }
}

impl AdminCall<'_> {
    /// Returns when a group was declared lost, and a page of the report on its objects. Its records are
    /// retained for a week.
    ///
    /// # Errors
    /// Fails if the group is not lost, or if a live group does not respond.
    pub async fn adoption_report(
        &mut self,
        lost: &GroupName,
        after: Option<String>,
    ) -> Result<(UnixMs, AdoptionReport), ServiceError> {
        let not_lost = || LossRefusal::NotLost { group: Arc::clone(lost) };
        let view = self.call.service.view.load_full();
        let own = &view.group().filter(|_| view.is_federated()).ok_or_else(not_lost)?.name;
        let table = self.call.confirm_table(own).await?;
        let since = table.lost_at(lost).ok_or_else(not_lost)?;
        let request = GroupReadRequest::Adoption { lost: Arc::clone(lost), after };
        let (call, request) = (&*self.call, &request);
        let groups: Vec<_> = table.live_groups().map(|(group, _)| group.clone()).collect();
        let parts = stream::iter(groups).map(async |group| {
            let response = match *group == **own {
                true => {
                    Some(call.service.group.execute(call.from, call.cx, request.clone()).await?)
                }
                false => call.read_group(call.cx, &group, request).await,
            };
            match response {
                Some(GroupReadResponse::Adoption(part)) => Ok::<_, ServiceError>(part),
                _ => Err(ListingError::Unreachable { groups: vec![group] }.into()),
            }
        });
        let mut parts = parts.buffer_unordered(GROUPS_IN_FLIGHT_MAX);
        let mut report = AdoptionReport { is_running: table.is_adopting(), ..Default::default() };
        while let Some(part) = parts.try_next().await? {
            report.merge(part);
        }
        Ok((since, report))
    }
}
