//! The world as this node knows it: the groups' cells, in which parts of the world each group has objects, and who stands where.
//!
//! Each node divides the world by the offers that it has heard. Two nodes may see it differently for a moment, and nothing rests on it:
//! where an object lives, its home says.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::join_all;
use parking_lot::Mutex;

use crate::{Densities, HomePath, ServiceCall};
use nomad_actors::shared::group_view::GroupView;
use nomad_core::{
    group::{advert::GroupAdvert, directory::ReceivedAdvert, view::View},
    home::{GroupName, remote_groups::MemberPosition},
    model::time::MonotonicUs,
    world::{Cells, Extent, Site},
};
use nomad_ports::Clock;
use nomad_runtime::RequestContext;

/// How long what was worked out last is good for.
const WORLD_TTL_US: u64 = 1_000_000;
/// How long counts what a group has said of its members and its objects.
const POSITIONS_TTL_US: u64 = 2_000_000;
/// How long a group counts as silent that did not answer.
const SILENCE_TTL_US: u64 = 5_000_000;
/// How long a group has to say it.
const REQUEST_TIMEOUT_US: u64 = 1_000_000;

/// Returns all groups that a node has heard of lately.
pub type AdvertSource = Arc<dyn Fn() -> Vec<ReceivedAdvert> + Send + Sync>;

/// What was made, and when.
type Timestamped<T> = (MonotonicUs, T);

/// Another group, as a node knows it.
#[derive(Debug, Clone)]
pub struct KnownGroup {
    /// What it has offered last.
    pub advert: GroupAdvert,
    /// When that was heard last.
    pub received_at: MonotonicUs,
    /// Whether that still counts. A group that has objects, and is silent, may come back.
    pub is_advertised: bool,
    /// In which parts of the world it may have objects: those that it names, and its own cell, to which new ones go.
    pub extent: Extent,
}

/// The world at one moment.
#[derive(Debug, Default)]
pub struct KnownWorld {
    /// The cells of the groups that offer themselves, and of this node's own.
    pub cells: Arc<Cells>,
    /// The other groups.
    pub groups: BTreeMap<GroupName, KnownGroup>,
    /// What the cells were made of, and which parts of the world they touch.
    sites: Vec<Site>,
    touched: BTreeMap<String, Extent>,
}

/// The map of a node.
pub struct WorldMap {
    view: GroupView,
    advert_source: AdvertSource,
    clock: Arc<dyn Clock>,
    /// How long a silent group is remembered.
    retention_us: u64,
    known: Mutex<Timestamped<Arc<KnownWorld>>>,
    /// What other groups have said of their members; `None` = none has answered. As many as there are cells.
    positions: Mutex<BTreeMap<GroupName, Timestamped<Option<Vec<MemberPosition>>>>>,
    /// How many objects stood where.
    cached_densities: Mutex<Option<Timestamped<Arc<Densities>>>>,
    /// The groups that did not answer a question about places, and when.
    silent: Mutex<BTreeMap<GroupName, MonotonicUs>>,
}

impl KnownWorld {
    /// Looks at the world anew. `last`: how it was.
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
        // Of its own group this node knows best: the first of a name counts.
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
            // What has published nothing has never been beside others, and goes without leaving anything.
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
    /// Makes the map of a node that hears of other groups so. It remembers silent ones for `retention_us`.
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

    /// Returns what this node knows of the world. It looks once a second at most.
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

    /// Tells whether a group did not answer a moment ago.
    pub(crate) fn was_silent(&self, group: &str) -> bool {
        let now = self.clock.monotonic();
        self.silent.lock().get(group).is_some_and(|at| now.since(*at) < SILENCE_TTL_US)
    }

    /// Takes note of whether a group has answered.
    pub(crate) fn record_silence(&self, group: &GroupName, is_silent: bool) {
        let now = self.clock.monotonic();
        let mut silent = self.silent.lock();
        silent.retain(|other, at| now.since(*at) < SILENCE_TTL_US && other != group);
        if is_silent {
            silent.insert(Arc::clone(group), now);
        }
    }

    /// Returns how many objects stood where, if that was found out lately.
    pub(crate) fn cached_densities(&self) -> Option<Arc<Densities>> {
        let now = self.clock.monotonic();
        let counted = self.cached_densities.lock();
        let counted = counted.as_ref().filter(|(at, _)| now.since(*at) < POSITIONS_TTL_US);
        counted.map(|(_, counted)| Arc::clone(counted))
    }

    /// Takes note of it.
    pub(crate) fn cache_densities(&self, counted: &Arc<Densities>) {
        *self.cached_densities.lock() = Some((self.clock.monotonic(), Arc::clone(counted)));
    }

    /// Returns the cells of the groups that are known.
    pub fn cells(&self) -> Arc<Cells> {
        Arc::clone(&self.known().cells)
    }

    /// Returns the groups of which it is not known any more who stands where.
    fn stale_groups(&self, groups: &[GroupName]) -> Vec<GroupName> {
        let now = self.clock.monotonic();
        let mut positions = self.positions.lock();
        positions
            .retain(|group, (at, _)| now.since(*at) < POSITIONS_TTL_US && groups.contains(group));
        groups.iter().filter(|group| !positions.contains_key(*group)).cloned().collect()
    }

    /// Asks those groups who stands where that have not said so lately.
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
    /// Returns where the members of other groups stand, as these say it; a group that does not answer is left out.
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

    /// A node of group b, which stands at 0, and what it hears.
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
        assert_eq!(fixture.owner(9.0), "group-b", "it has looked a moment ago");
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
            "its numbers mean something else"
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
        // One that was never beside others leaves nothing.
        fixture.received.lock().push(GroupAdvert { is_published: false, ..advert() });
        fixture.advance(1);
        fixture.received.lock().clear();
        assert!(fixture.advance(1).groups.is_empty());
    }
}
