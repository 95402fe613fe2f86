//! Filters, orders and shapes, for programs that embed a node.

use super::{Node, client_api::end};
use nomad_core::{
    filter::{Filter, Order, Top},
    model::object::ObjectMeta,
    read::listing::ListingPage,
    spatial::{PlacedObject, SpatialSearch, Target},
};
use nomad_service::{ListingScope, ReadOptions, ServiceCall, ServiceError, SpatialResult};

impl Node {
    /// Like [`find_spatial`](Self::find_spatial), with a filter or for shapes. A page ends when its budget of
    /// work is spent, so it may be short or empty although it has a `next`.
    ///
    /// # Errors
    /// As for [`find_spatial`](Self::find_spatial).
    pub async fn search(
        &self,
        search: SpatialSearch,
        options: ReadOptions,
    ) -> Result<SpatialResult, ServiceError> {
        let mut call = self.begin_search(&search, &options);
        let world = self.backend.service.view.load().world;
        let found = match search.query.from.map(|from| world.position(from.x, from.y)).transpose() {
            Ok(_) => call.search().find(search, options.mode, Some(options.allows_partial)).await,
            Err(error) => Err(error.into()),
        };
        end(call, found)
    }

    /// Returns the first matches of a search in an order, up to its limit. It examines the whole area.
    ///
    /// # Errors
    /// As for [`find_spatial`](Self::find_spatial).
    pub async fn search_top(
        &self,
        search: SpatialSearch,
        order: Order,
        options: ReadOptions,
    ) -> Result<Top<PlacedObject>, ServiceError> {
        let mut call = self.begin_search(&search, &options);
        let top = call
            .search()
            .rank(search, order, options.mode, Some(options.allows_partial))
            .await
            .map(|(keys, found)| {
                let hits = found.items.into_iter().map(|(_, hit)| hit);
                Top::new(keys.into_iter().zip(hits).collect(), found.is_complete)
            });
        end(call, top)
    }

    /// Like [`list`](Self::list), for the objects whose values match. A page may be short or
    /// empty although it has a `next`.
    ///
    /// # Errors
    /// As for [`list`](Self::list).
    pub async fn list_matching(
        &self,
        prefix: &str,
        filter: Filter,
        after: Option<&str>,
        limit: usize,
    ) -> Result<ListingPage, ServiceError> {
        let mut call = self.begin("list", None);
        let page = call.list_matching(&ListingScope::Network, (prefix, after), filter, limit).await;
        end(call, page)
    }

    /// Returns the first `limit` objects of a prefix in an order, as for a leaderboard. It examines all of them,
    /// in all groups.
    ///
    /// # Errors
    /// As for [`list`](Self::list).
    pub async fn list_top(
        &self,
        prefix: &str,
        filter: Option<Filter>,
        order: Order,
        limit: usize,
    ) -> Result<Top<ObjectMeta>, ServiceError> {
        let mut call = self.begin("list", None);
        let top = call.rank_listing(&ListingScope::Network, prefix, (filter, order), limit).await;
        end(call, top)
    }

    fn begin_search(&self, search: &SpatialSearch, options: &ReadOptions) -> ServiceCall {
        let kind = match (search.target, search.query.from) {
            (Target::Shapes, _) => "intersects",
            (_, Some(_)) => "nearby",
            (_, None) => "within",
        };
        self.begin(kind, options.timeout)
    }
}
