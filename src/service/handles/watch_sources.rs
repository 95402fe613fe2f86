//! Executes the watcher's requests, in this group or in another.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};

use crate::{Provenance, ReadPath, Storage, WorldMap, WritePath, group_requests::GroupRequests};
use nomad_actors::{
    handles::change_feed::{ChangeFeed, ask_member},
    messages::feed::FEED_TIMEOUT,
    watcher::WatchSources,
};
use nomad_core::{
    feed::{FeedRequest, FeedResponse, ScopeRange},
    home::{GroupName, remote_groups::Contact},
    model::{
        hlc,
        object::{Object, ObjectId, Version},
        position::Spot,
        time::UnixMs,
        wire::Feature,
    },
    order::Dependency,
    read::{
        group_read::{GroupReadRequest, GroupReadResponse},
        listing::{LISTED_MAX, ListingQuery},
    },
    spatial::{GroupSpatialRequest, GroupSpatialResponse, Rank, SPATIAL_PAGE_MAX, SpatialQuery},
    watch::{FoundObject, ScopePage, Topology},
    world::{Area, Bounds, Extent, Position, Shape},
};
use nomad_runtime::RequestContext;

/// The timeout of a query or a read.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Cheap to clone.
#[derive(Clone)]
pub(super) struct GroupSources(Arc<Paths>);

struct Paths {
    reads: ReadPath,
    writes: WritePath,
    group: GroupRequests,
    feed: ChangeFeed,
    map: Arc<WorldMap>,
    from: Arc<str>,
    /// See [`FeedOptions::moving_ms`](nomad_core::feed::FeedOptions::moving_ms). `None` if only values matter, so that
    /// a listing can confirm an object without a read.
    moving_ms: Option<u64>,
}

impl GroupSources {
    pub fn new(storage: &Storage, map: Arc<WorldMap>, moving_ms: Option<u64>) -> Self {
        let (reads, writes) = (storage.reads.clone(), storage.writes.clone());
        Self(Arc::new(Paths {
            reads,
            writes,
            group: storage.group.clone(),
            feed: storage.feed.clone(),
            map,
            from: "watcher".into(),
            moving_ms,
        }))
    }
}

impl WatchSources for GroupSources {
    fn topology(&self) -> Topology {
        let (view, known) = (self.0.reads.view.load(), self.0.map.known());
        let others =
            known.groups.iter().map(|(group, known)| (Arc::clone(group), known.extent.clone()));
        let mut groups: BTreeMap<_, _> = others.collect();
        let own = self.0.own_group();
        let is_listed =
            |own: &GroupName| known.table.as_ref().is_some_and(|table| table.is_live(own));
        let is_complete = own.as_ref().is_some_and(|own| !view.is_federated() || is_listed(own));
        groups.extend(
            own.map(|own| (own, known.own_extent.clone().unwrap_or_else(Extent::everywhere))),
        );
        let is_adopting = known.table.as_ref().is_some_and(|table| table.is_adopting());
        let unspilled = Arc::clone(&known.unspilled);
        Topology { world: view.world, groups, unspilled, is_complete, is_adopting }
    }

    fn ask(
        &self,
        group: GroupName,
        member: Option<Contact>,
        request: FeedRequest,
    ) -> BoxFuture<'static, Option<FeedResponse>> {
        let paths = Arc::clone(&self.0);
        async move { paths.ask(&group, member, request).await }.boxed()
    }

    fn query(
        &self,
        group: GroupName,
        range: ScopeRange,
        after: Option<ObjectId>,
    ) -> BoxFuture<'static, Option<ScopePage>> {
        let paths = Arc::clone(&self.0);
        let page = async move {
            match range {
                ScopeRange::Region(area, prefix) => {
                    paths.within(&group, area.bounds(), prefix, after).await
                }
                ScopeRange::Prefix(prefix) => paths.list(&group, prefix, after).await,
                ScopeRange::Id(id) => Some(ScopePage { objects: vec![(id, None)], next: None }),
            }
        };
        page.boxed()
    }

    fn read(&self, id: ObjectId) -> BoxFuture<'static, Option<FoundObject>> {
        let paths = Arc::clone(&self.0);
        let found = async move {
            let read = paths.reads.read_safe(&paths.from, paths.context(READ_TIMEOUT), &id).await;
            let (object, provenance) = read.ok()?;
            let live = paths.live_position(object.as_ref(), provenance.as_ref()).await;
            let home = provenance.map_or_else(|| paths.own_group(), |provenance| provenance.home);
            Some(FoundObject { object, live, home })
        };
        found.boxed()
    }

    fn load_geofence(&self, id: ObjectId) -> BoxFuture<'static, Option<Result<Area, String>>> {
        let (paths, read) = (Arc::clone(&self.0), self.read(id.clone()));
        let loaded = async move {
            // A fence that this node has just written in mode fast counts. Without a quorum, the read fails anyway.
            let cx = paths.context(READ_TIMEOUT);
            let _ =
                paths.writes.earlier.replicate(&paths.from, cx, &id, Dependency::Preferred).await;
            let (object, geometry) = (read.await?.object, paths.reads.view.load().world.geometry);
            let area = paths.map.geofences.area(geometry, &id, object).await;
            Some(area.map_err(|error| error.to_string()))
        };
        loaded.boxed()
    }
}

impl Paths {
    fn own_group(&self) -> Option<GroupName> {
        self.reads.view.load().group().map(|table| table.name.as_str().into())
    }

    fn is_own(&self, group: &str) -> bool {
        self.reads.view.load().is_member_of(group)
    }

    /// Reads from this node's `group`. Fails if the node leaves it meanwhile, because the result may
    /// then lack objects.
    async fn read_own<T, E>(
        &self,
        group: &str,
        read: impl Future<Output = Result<T, E>>,
    ) -> Option<T> {
        read.await.ok().filter(|_| self.is_own(group))
    }

    fn context(&self, timeout: Duration) -> RequestContext {
        let deadline = Some(self.reads.deadline_after_us(timeout.as_micros() as u64));
        RequestContext { deadline, ..self.reads.system.new_context() }
    }

    /// Returns the newest position of an object that may be moving. The first of its live moves was persisted at once.
    async fn live_position(
        &self,
        object: Option<&Object>,
        provenance: Option<&Provenance>,
    ) -> Option<(Spot, Version)> {
        let (object, moving_ms) = object.zip(self.moving_ms)?;
        let since = UnixMs(self.reads.system.clock.wall().0.saturating_sub(moving_ms));
        object.position.as_ref().filter(|it| hlc::is_live_since(it.version, since))?;
        let mut copy = object.clone();
        self.reads.add_live_position(self.context(READ_TIMEOUT), &mut copy, provenance).await;
        copy.position.and_then(|it| Some((it.spot?, it.version)))
    }

    async fn ask(
        &self,
        group: &GroupName,
        member: Option<Contact>,
        request: FeedRequest,
    ) -> Option<FeedResponse> {
        if request == FeedRequest::Links && self.map.support_of(Feature::FeedLinks) != Some(true) {
            return None;
        }
        let (cx, this) = (self.context(FEED_TIMEOUT), self.reads.view.load().this.node);
        match (self.is_own(group), member) {
            (true, Some(member)) if member.node != this => {
                ask_member(&self.reads.transport, member.node, cx.trace, &request).await.ok()
            }
            (true, _) => self.feed.ask(&self.from, cx, request).await.ok(),
            (false, Some(member)) => {
                self.writes.homes.remote()?.feeds.ask_member(cx, group, member, &request).await.ok()
            }
            (false, None) => {
                let remote = self.writes.homes.remote()?;
                let response = remote.feeds.ask(cx, group, &request).await;
                response.inspect_err(|_| remote.network.report_unreachable(group)).ok()
            }
        }
    }

    async fn within(
        &self,
        group: &GroupName,
        bounds: Bounds,
        prefix: String,
        after: Option<ObjectId>,
    ) -> Option<ScopePage> {
        // A scope is a range of coordinates, also on Earth. It may reach further than an area may.
        let Bounds { min, max } = self.reads.view.load().world.bounds();
        let clamp = |Position { x, y }| Position {
            x: x.clamp(min.x - 1.0, max.x + 1.0),
            y: y.clamp(min.y - 1.0, max.y + 1.0),
        };
        let area = Area::new(Shape::Box(Bounds { min: clamp(bounds.min), max: clamp(bounds.max) }))
            .ok()?;
        let after = after.map(|id| Rank::new(0.0, id));
        let query = SpatialQuery { prefix, after, ..SpatialQuery::within(area, SPATIAL_PAGE_MAX) };
        let cx = self.context(READ_TIMEOUT);
        let page = if self.is_own(group) {
            let read = self.reads.query_spatial(
                &self.from,
                cx,
                query.into(),
                nomad_core::spatial::Positions::Persisted,
            );
            let found = self.read_own(group, read).await?;
            found.missing.is_none().then_some(found.page)?
        } else {
            let request = GroupSpatialRequest::Find { query, is_safe: true };
            match self.writes.homes.remote()?.spatial.ask(cx, group, &request).await.ok()? {
                GroupSpatialResponse::Found(found) if found.is_complete => found.page,
                _ => return None,
            }
        };
        let objects = page.items.into_iter().map(|hit| (hit.id, Some((hit.version, hit.moved))));
        Some(ScopePage { objects: objects.collect(), next: page.next.map(|rank| rank.id) })
    }

    async fn list(
        &self,
        group: &GroupName,
        prefix: String,
        after: Option<ObjectId>,
    ) -> Option<ScopePage> {
        let query =
            ListingQuery { prefix, after: after.map(|id| id.to_string()), limit: LISTED_MAX };
        let (cx, request) =
            (self.context(READ_TIMEOUT), GroupReadRequest::Objects { query, until: None });
        let response = match self.is_own(group) {
            true => self.read_own(group, self.group.execute(&self.from, cx, request)).await?,
            false => self.writes.homes.remote()?.locations.ask(cx, group, &request).await.ok()?,
        };
        let GroupReadResponse::Quorum(page) = response else { return None };
        let versions = |version| self.moving_ms.is_none().then_some((version, Default::default()));
        let found = page.found.into_iter().map(|meta| (meta.id, versions(meta.version)));
        let objects = found.chain(page.unresolved.into_iter().map(|id| (id, None))).collect();
        Some(ScopePage { objects, next: page.next })
    }
}
