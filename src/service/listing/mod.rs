//! Listings of one group or of the whole network.

mod filtered;
mod network;

use std::time::Duration;

use crate::{
    ListingError, ServiceCall, ServiceError,
    options::ListingScope,
    reads::group_list::{skip_hidden, visible},
};
use nomad_core::{
    home::{GroupName, group_message::HomeError},
    read::{
        group_read::{GroupReadRequest, GroupReadResponse},
        listing::{ListingPage, ListingQuery},
    },
    register::error,
};

/// The timeout of a request for another group's page. The group may wait for a slow member.
pub(crate) const PAGE_TIMEOUT: Duration = Duration::from_secs(3);

impl ServiceCall {
    /// Makes this call's listings seek past the segments of history.
    pub fn omit_history(&mut self) {
        self.omits_history = true;
    }

    /// Lists at most `limit` objects in id order, capped at `limits.pageSize`.
    ///
    /// # Errors
    /// Fails if the page could be incomplete: too few members respond, or a group does not.
    pub async fn list(
        &mut self,
        scope: &ListingScope,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<ListingPage, ServiceError> {
        match self.listing_restriction() {
            Some(access) => {
                Box::pin(self.list_readable(&access, scope, (prefix, after), limit)).await
            }
            None if self.omits_history => {
                let limit = limit.min(self.service.limits.page_size);
                Box::pin(self.list_without_segments(scope, prefix, after, limit)).await
            }
            None => self.list_prefix(scope, prefix, after, limit).await,
        }
    }

    pub(crate) async fn list_prefix(
        &self,
        scope: &ListingScope,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<ListingPage, ServiceError> {
        let limit = limit.min(self.service.limits.page_size);
        let query = ListingQuery { prefix: prefix.into(), after: after.map(Into::into), limit };
        self.service.in_one_group(self.cx, || self.list_once(scope, query.clone())).await
    }

    async fn list_once(
        &self,
        scope: &ListingScope,
        query: ListingQuery,
    ) -> Result<ListingPage, ServiceError> {
        let (own, is_federated): (GroupName, _) = {
            let view = self.service.view.load();
            error::ensure_serving(&view)?;
            (view.group().map_or("", |table| &*table.name).into(), view.is_federated())
        };
        match scope {
            ListingScope::Network if is_federated => {
                Box::pin(self.list_network(&own, visible(query))).await
            }
            ListingScope::Group(group) if *group != own => {
                Box::pin(self.list_other_group(group, visible(query))).await
            }
            _ => self.service.reads.list(self.from, self.cx, skip_hidden(query)).await,
        }
    }

    /// Returns the number of live groups that a listing of `scope` leaves out.
    pub fn groups_outside(&self, scope: &ListingScope) -> u32 {
        match scope {
            ListingScope::Network => 0,
            _ => self.service.map.known().groups.len() as u32,
        }
    }

    async fn list_other_group(
        &self,
        group: &GroupName,
        query: ListingQuery,
    ) -> Result<ListingPage, ServiceError> {
        if !self.service.map.known().groups.contains_key(group) {
            return Err(HomeError::NoSuchGroup { group: group.clone() }.into());
        }
        let request = GroupReadRequest::List(query.clone());
        match self.read_group(self.context_within(PAGE_TIMEOUT), group, &request).await {
            Some(GroupReadResponse::Page(page)) if query.is_valid_page(&page) => Ok(page),
            _ => Err(ListingError::Unreachable { groups: vec![group.clone()] }.into()),
        }
    }
}
