//! This node's map of the world: the groups' cells and extents, and their members' positions.
//!
//! Each node computes the cells from the advertisements that it has received. Two nodes may briefly
//! disagree, which is safe: only an object's home determines where it lives.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::join_all;
use parking_lot::Mutex;

use crate::{Densities, HomePath, ServiceCall};
use nomad_actors::shared::group_view::GroupView;
use nomad_core::{
    group::{advert::GroupAdvert, advert_cache::ReceivedAdvert, view::View},
    home::{GroupName, remote_groups::MemberPosition},
    model::time::MonotonicUs,
    world::{Cells, Extent, Site},
};
use nomad_ports::Clock;
use nomad_runtime::RequestContext;

/// The lifetime of the cached map.
const WORLD_TTL_US: u64 = 1_000_000;
/// The lifetime of cached member positions and object densities.
const POSITIONS_TTL_US: u64 = 2_000_000;
/// The time for which a group that failed to respond counts as silent.
const SILENCE_TTL_US: u64 = 5_000_000;
/// The timeout of a request for member positions.
const REQUEST_TIMEOUT_US: u64 = 1_000_000;

/// Returns the recently received advertisements of all groups.
pub type AdvertSource = Arc<dyn Fn() -> Vec<ReceivedAdvert> + Send + Sync>;

/// A cached value and the time at which it was computed.
type Timestamped<T> = (MonotonicUs, T);

/// Another group, as this node knows it.
#[derive(Debug, Clone)]
pub struct KnownGroup {
    /// Its latest advertisement.
    pub advert: GroupAdvert,
    /// The time at which that was last received.
    pub received_at: MonotonicUs,
    /// Whether the advertisement is still current. A silent group that has objects may return.
    pub is_advertised: bool,
    /// The area in which it may have objects: its advertised extent plus its cell, which receives
    /// new ones.
    pub extent: Extent,
}

/// A snapshot of the map.
#[derive(Debug, Default)]
pub struct KnownWorld {
    /// The cells of the advertised groups and of this node's own.
    pub cells: Arc<Cells>,
    /// The other groups.
    pub groups: BTreeMap<GroupName, KnownGroup>,
    /// The sites from which the cells were computed, and the extent of each cell.
    sites: Vec<Site>,
    touched: BTreeMap<String, Extent>,
}

/// A node's cached map of the world.
pub struct WorldMap {
    view: GroupView,
    advert_source: AdvertSource,
    clock: Arc<dyn Clock>,
    /// The time for which a silent group is remembered.
    retention_us: u64,
    known: Mutex<Timestamped<Arc<KnownWorld>>>,
    /// The member positions of other groups; `None` if a group did not respond. At most one entry
    /// per cell.
    positions: Mutex<BTreeMap<GroupName, Timestamped<Option<Vec<MemberPosition>>>>>,
    cached_densities: Mutex<Option<Timestamped<Arc<Densities>>>>,
    /// The groups that failed to respond to a spatial query, and when.
    silent: Mutex<BTreeMap<GroupName, MonotonicUs>>,
}

impl KnownWorld {
    /// Builds a new snapshot from the advertisements and the `last` snapshot.
    fn build(
        view: &View,
        received: Vec<ReceivedAdvert>,
        last: &Self,
        retain_from: MonotonicUs,
    ) -> Self {
        let own = view.group().map(|table| Site { group: table.name.clone(), at: table.site });
        let name = own.as_ref().map(|site| site.group.clone());
        let of_others = received.iter().map(|received| &received.advert);
        let of_others = of_others.filter(|advert| advert.world == view.world);
        let of_others =
            of_others.map(|advert| Site { group: advert.group.clone(), at: advert.site });
        // The local view of the own group comes first, because the first site of each name wins.
        let sites: Vec<_> = own.into_iter().chain(of_others).collect();
        let mut known = Self::default();
        if sites == last.sites {
            (known.cells, known.touched) = (Arc::clone(&last.cells), last.touched.clone());
        } else {
            known.cells = Arc::new(Cells::new(view.world, sites.iter().cloned()));
            let cells = known.cells.all().iter();
            known.touched =
                cells.map(|cell| (cell.site.group.clone(), cell.extent(view.world))).collect();
        }
        known.sites = sites;
        let silent = last.groups.iter().filter(|(_, group)| {
            // A group that never published was never federated, and leaves nothing behind.
            group.advert.is_published && group.received_at > retain_from
        });
        let silent = silent.map(|(group, silent)| {
            (Arc::clone(group), KnownGroup { is_advertised: false, ..silent.clone() })
        });
        let advertised = received.into_iter().map(|ReceivedAdvert { advert, received_at }| {
            let cell = known.touched.get(&advert.group).copied().unwrap_or_default();
            let reported = advert.extent.filter(|_| advert.world == view.world);
            let extent = reported.map_or(Extent::EVERYWHERE, |reported| reported.union(&cell));
            let group = GroupName::from(advert.group.as_str());
            (group, KnownGroup { advert, received_at, is_advertised: true, extent })
        });
        known.groups = silent.chain(advertised).collect();
        name.and_then(|own| known.groups.remove(own.as_str()));
        known
    }
}

impl WorldMap {
    /// Creates a map from the `received` advertisements. Silent groups are remembered for
    /// `retention_us`.
    pub fn new(
        view: GroupView,
        received: AdvertSource,
        clock: Arc<dyn Clock>,
        retention_us: u64,
    ) -> Self {
        let (known, positions, cached_densities, silent) = Default::default();
        Self {
            view,
            advert_source: received,
            clock,
            retention_us,
            known,
            positions,
            cached_densities,
            silent,
        }
    }

    /// Returns the current snapshot, which is rebuilt at most once a second.
    pub fn known(&self) -> Arc<KnownWorld> {
        let now = self.clock.monotonic();
        let mut last = self.known.lock();
        let (at, known) = &*last;
        if !known.sites.is_empty() && now.since(*at) < WORLD_TTL_US {
            return Arc::clone(known);
        }
        let retain_from = MonotonicUs(now.0.saturating_sub(self.retention_us));
        let known =
            KnownWorld::build(&self.view.load(), (self.advert_source)(), known, retain_from);
        let known = Arc::new(known);
        *last = (now, Arc::clone(&known));
        known
    }

    /// Returns whether a group recently failed to respond.
    pub(crate) fn was_silent(&self, group: &str) -> bool {
        let now = self.clock.monotonic();
        self.silent.lock().get(group).is_some_and(|at| now.since(*at) < SILENCE_TTL_US)
    }

    /// Records whether a group failed to respond.
    pub(crate) fn record_silence(&self, group: &GroupName, is_silent: bool) {
        let now = self.clock.monotonic();
        let mut silent = self.silent.lock();
        silent.retain(|other, at| now.since(*at) < SILENCE_TTL_US && other != group);
        if is_silent {
            silent.insert(Arc::clone(group), now);
        }
    }

    /// Returns the cached densities, unless they have expired.
    pub(crate) fn cached_densities(&self) -> Option<Arc<Densities>> {
        let now = self.clock.monotonic();
        let counted = self.cached_densities.lock();
        let counted = counted.as_ref().filter(|(at, _)| now.since(*at) < POSITIONS_TTL_US);
        counted.map(|(_, counted)| Arc::clone(counted))
    }

    pub(crate) fn cache_densities(&self, counted: &Arc<Densities>) {
        *self.cached_densities.lock() = Some((self.clock.monotonic(), Arc::clone(counted)));
    }

    /// Returns the cells of the known groups.
    pub fn cells(&self) -> Arc<Cells> {
        Arc::clone(&self.known().cells)
    }

    /// Evicts expired member positions, and returns those of `groups` that have none cached.
    fn stale_groups(&self, groups: &[GroupName]) -> Vec<GroupName> {
        let now = self.clock.monotonic();
        let mut positions = self.positions.lock();
        positions
            .retain(|group, (at, _)| now.since(*at) < POSITIONS_TTL_US && groups.contains(group));
        groups.iter().filter(|group| !positions.contains_key(*group)).cloned().collect()
    }

    /// Fetches the member positions of the groups that have none cached.
    async fn refresh_positions(&self, homes: &HomePath, cx: RequestContext, groups: &[GroupName]) {
        let limit = self.clock.monotonic().plus_us(REQUEST_TIMEOUT_US);
        let deadline = Some(cx.deadline.map_or(limit, |deadline| deadline.min(limit)));
        let cx = RequestContext { deadline, ..cx };
        let Some(client) = homes.group_client() else { return };
        let asked = self.stale_groups(groups).into_iter().map(async |group| {
            let positions = client.members(cx, &group).await.ok();
            (group, positions)
        });
        let results = join_all(asked).await;
        let now = self.clock.monotonic();
        self.positions
            .lock()
            .extend(results.into_iter().map(|(group, reported)| (group, (now, reported))));
    }
}

impl ServiceCall {
    /// Returns the member positions that other groups report, omitting groups that do not respond.
    pub async fn member_positions(
        &self,
        groups: &[GroupName],
    ) -> BTreeMap<GroupName, Vec<MemberPosition>> {
        let map = &self.service.map;
        map.refresh_positions(&self.service.writes.homes, self.cx, groups).await;
        let positions = map.positions.lock();
        let reported = positions.iter().filter(|(group, _)| groups.contains(group));
        reported
            .filter_map(|(group, (_, positions))| Some((Arc::clone(group), positions.clone()?)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nomad_actors::shared::group_view::ViewCell;
    use nomad_core::{
        group::view::Founder,
        model::{node_id::NodeId, time::UnixSecs},
        world::{Bounds, Position, World},
    };
    use nomad_doubles::ManualClock;

    const WORLD: World = World { width: 10.0, height: 10.0 };

    /// A node of group b, whose site is at 0, and the advertisements that it receives.
    struct Fixture {
        clock: Arc<ManualClock>,
        received: Arc<Mutex<Vec<GroupAdvert>>>,
        map: WorldMap,
    }

    impl Fixture {
        fn new() -> Self {
            let clock = Arc::new(ManualClock::default());
            let view = ViewCell::new(View::founded("group-b".into(), &Founder::example(7)));
            let received = Arc::new(Mutex::new(Vec::new()));
            let (known, time) = (Arc::clone(&received), clock.clone());
            let adverts = move || {
                let received = |advert: &GroupAdvert| ReceivedAdvert {
                    advert: advert.clone(),
                    received_at: time.monotonic(),
                };
                known.lock().iter().map(received).collect()
            };
            let map = WorldMap::new(view, Arc::new(adverts), clock.clone(), 60_000_000);
            Self { clock, received, map }
        }

        fn owner(&self, x: f64) -> String {
            self.map.cells().owner(Position { x, y: 0.0 }).unwrap().group.clone()
        }

        fn advance(&self, seconds: u64) -> Arc<KnownWorld> {
            self.clock.advance_ms(seconds * 1_000);
            self.map.known()
        }
    }

    fn advert() -> GroupAdvert {
        GroupAdvert {
            group: "group-a".into(),
            super_peer: NodeId::from_key([9; 32]),
            peer: "b:1".into(),
            site: Position { x: 10.0, y: 0.0 },
            members: 1,
            capacity: 5,
            permanent: true,
            since: UnixSecs(1),
            is_published: true,
            epoch: 1,
            seq: 1,
            world: WORLD,
            extent: Some(Extent::default()),
        }
    }

    #[test]
    fn cells_refresh_from_adverts_once_per_second() {
        let fixture = Fixture::new();
        assert_eq!(fixture.owner(9.0), "group-b");
        fixture.received.lock().push(advert());
        assert_eq!(fixture.owner(9.0), "group-b", "the cached map is still fresh");
        fixture.advance(1);
        assert_eq!((fixture.owner(9.0), fixture.owner(1.0)), ("group-a".into(), "group-b".into()));
    }

    #[test]
    fn group_extent_covers_cell_and_objects_or_everything() {
        let fixture = Fixture::new();
        let at = |x| {
            let point = Position { x, y: 0.1 };
            Extent::around(WORLD, &Bounds { min: point, max: point })
        };
        let extent = |known: &KnownWorld| known.groups["group-a"].extent;
        fixture.received.lock().push(advert());
        let cell = extent(&fixture.advance(1));
        assert!(cell.intersects(&at(9.0)) && !cell.intersects(&at(1.0)));
        fixture.received.lock()[0].extent = Some(at(1.0));
        assert!(extent(&fixture.advance(1)).intersects(&at(1.0)));
        fixture.received.lock()[0].extent = None;
        assert_eq!(extent(&fixture.advance(1)), Extent::EVERYWHERE);
        fixture.received.lock()[0] =
            GroupAdvert { world: World { width: 20.0, ..WORLD }, ..advert() };
        assert_eq!(
            extent(&fixture.advance(1)),
            Extent::EVERYWHERE,
            "coordinates of another world are not comparable"
        );
        assert_eq!(fixture.owner(9.0), "group-b");
    }

    #[test]
    fn silent_group_is_retained_for_a_while() {
        let fixture = Fixture::new();
        fixture.received.lock().push(advert());
        assert!(fixture.advance(1).groups["group-a"].is_advertised);
        fixture.received.lock().clear();
        let known = fixture.advance(50);
        assert!(!known.groups["group-a"].is_advertised && fixture.owner(9.0) == "group-b");
        assert!(fixture.advance(10).groups.is_empty());
        // A group that was never federated is forgotten at once.
        fixture.received.lock().push(GroupAdvert { is_published: false, ..advert() });
        fixture.advance(1);
        fixture.received.lock().clear();
        assert!(fixture.advance(1).groups.is_empty());
    }
}
