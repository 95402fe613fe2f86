//! This node's map of the world: the groups' cells and extents.
//!
//! The groups and their sites come from the node's copy of the network table, and the extents from
//! advertisements. Two nodes may briefly disagree, which is safe: only an object's home determines
//! where it lives.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;

use crate::geofence_cache::GeofenceCache;
use nomad_actors::group_view::GroupView;
use nomad_core::{
    balance::HomeSelector,
    group::{advert_cache::ReceivedAdvert, view::View},
    home::GroupName,
    model::{
        time::{MonotonicUs, UnixMs},
        wire::Feature,
    },
    network::{status::NetworkStatus, table::NetworkTable},
    read::group_read::GroupReport,
    spatial::Density,
    world::{Cells, Extent, Site},
};
use nomad_ports::Clock;

/// The lifetime of the cached map while the table does not change.
const WORLD_TTL_US: u64 = 1_000_000;
/// The lifetime of cached object densities.
const DENSITIES_TTL_US: u64 = 2_000_000;
/// The time for which a group that failed to respond counts as silent.
const SILENCE_TTL_US: u64 = 5_000_000;
/// The time after a start in which a stored table may not have been compared with any other.
const STORED_TABLE_STALE_US: u64 = 15_000_000;

/// Returns the recently received advertisements of all groups.
pub type AdvertSource = Arc<dyn Fn() -> Vec<ReceivedAdvert> + Send + Sync>;
/// Returns the node's snapshot of its network.
pub type NetworkSource = Arc<dyn Fn() -> Arc<NetworkStatus> + Send + Sync>;

/// A cached value and the time at which it was computed.
type Timestamped<T> = (MonotonicUs, T);

/// Object counts by position, for each group.
pub type Densities = BTreeMap<GroupName, Density>;

/// A group's report, or the time of the request that failed.
pub(crate) type ReportOutcome = Result<Arc<GroupReport>, UnixMs>;

/// The recent outcome for each group, and when it was received.
pub(crate) type ReportCache = Mutex<BTreeMap<GroupName, (MonotonicUs, ReportOutcome)>>;

/// Where another group has shapes.
#[derive(Default)]
pub(crate) struct KnownExtent {
    /// When the group is asked next.
    pub refresh_at: MonotonicUs,
    /// The extent, and when it was requested.
    pub extent: Option<(Extent, MonotonicUs)>,
}

pub(crate) type ShapeExtents = Mutex<BTreeMap<GroupName, KnownExtent>>;

/// Another live group, as this node knows it.
#[derive(Debug, Clone)]
pub struct KnownGroup {
    /// Its latest advertisement. A missing or old one does not mean that the group is down.
    pub advert: Option<ReceivedAdvert>,
    /// The area in which it may have objects: its advertised extent plus the area in which it gets
    /// new ones. While it is unreachable, its last advertised extent counts.
    pub extent: Extent,
    last_advertised: Option<Extent>,
}

/// A snapshot of the map.
#[derive(Debug, Default)]
pub struct KnownWorld {
    /// The table from which it was built.
    pub table: Option<Arc<NetworkTable>>,
    /// The cells of the groups that may receive objects. Without a table, the node's own group has
    /// the whole world.
    pub cells: Arc<Cells>,
    /// The rule that gives each object a group.
    pub selector: Arc<HomeSelector>,
    /// The extents of `cells`, if objects can spill out of them.
    pub(crate) unspilled: Arc<BTreeMap<String, Extent>>,
    /// The other live groups.
    pub groups: BTreeMap<GroupName, KnownGroup>,
    /// The area in which the node's own group may have objects, if it has advertised one.
    pub own_extent: Option<Extent>,
    /// The node's group when it was built.
    own: Option<String>,
    /// The area in which each group gets new objects.
    touched: Arc<BTreeMap<String, Extent>>,
}

/// A node's cached map of the world.
pub struct WorldMap {
    view: GroupView,
    network_source: NetworkSource,
    advert_source: AdvertSource,
    clock: Arc<dyn Clock>,
    known: Mutex<Timestamped<Arc<KnownWorld>>>,
    cached_densities: Mutex<Option<Timestamped<Arc<Densities>>>>,
    /// The groups that failed to respond to a spatial query, and when.
    silent: Mutex<BTreeMap<GroupName, MonotonicUs>>,
    /// Set while the table is the unconfirmed one of the last run.
    stale_until: Mutex<Option<MonotonicUs>>,
    pub(crate) reports: ReportCache,
    pub(crate) shape_extents: ShapeExtents,
    pub(crate) geofences: GeofenceCache,
}

impl KnownWorld {
    /// Builds a snapshot. It shares the cells with the `last` one if no site or share has changed.
    fn build(
        view: &View,
        network: &NetworkStatus,
        received: Vec<ReceivedAdvert>,
        last: &Self,
    ) -> Self {
        let table = network.table.clone();
        let selector = match &table {
            Some(table) => HomeSelector::new(table, view.world, &last.selector),
            None => {
                let own = view.group().map(|own| Site { group: own.name.clone(), at: own.site });
                Cells::new(view.world, own).into()
            }
        };
        let (selector, cells, touched, unspilled) = if selector == *last.selector {
            let Self { selector, cells, touched, unspilled, .. } = last;
            (Arc::clone(selector), Arc::clone(cells), Arc::clone(touched), Arc::clone(unspilled))
        } else {
            let (cells, touched) = (selector.planned_cells(), Arc::new(selector.extents()));
            let unspilled = if selector.has_spills() { cells.extents() } else { BTreeMap::new() };
            (Arc::new(selector), cells, touched, Arc::new(unspilled))
        };
        let own = view.group().map(|own| own.name.clone());
        let mut adverts: BTreeMap<_, _> = received
            .into_iter()
            .map(|received| (received.advert.group.clone(), received))
            .collect();
        let live = table.iter().flat_map(|table| table.live_groups());
        let others = live.filter(|(group, _)| own.as_deref() != Some(&***group));
        let advertised = |received: &ReceivedAdvert| {
            received.advert.extent.clone().filter(|_| received.advert.world == view.world)
        };
        let with_cell = |group: &str, extent: &Extent| {
            touched.get(group).cloned().unwrap_or_default().union(extent)
        };
        let own_extent =
            own.as_ref().and_then(|own| Some(with_cell(own, &advertised(adverts.get(own)?)?)));
        let groups = others.map(|(group, _)| {
            let advert = adverts.remove(&**group);
            let last_advertised = match &advert {
                Some(advert) => advertised(advert),
                None => last.groups.get(group).and_then(|known| known.last_advertised.clone()),
            };
            let is_current = advert.is_some() || network.unreachable.contains_key(group);
            let extent = last_advertised.as_ref().filter(|_| is_current);
            let extent = extent.map_or_else(Extent::everywhere, |it| with_cell(group, it));
            (Arc::clone(group), KnownGroup { advert, extent, last_advertised })
        });
        let groups = groups.collect();
        Self { table, cells, groups, own_extent, own, selector, unspilled, touched }
    }
}

impl WorldMap {
    pub fn new(
        view: GroupView,
        network_source: NetworkSource,
        advert_source: AdvertSource,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let (known, cached_densities, silent, reports, shape_extents, geofences) =
            Default::default();
        let stale_until = clock.monotonic().plus_us(STORED_TABLE_STALE_US);
        Self {
            stale_until: Mutex::new(network_source().table.is_some().then_some(stale_until)),
            view,
            network_source,
            advert_source,
            clock,
            known,
            cached_densities,
            silent,
            reports,
            shape_extents,
            geofences,
        }
    }

    /// Returns the node's snapshot of its network. It is empty in a standalone group, even if the
    /// node has a table from an earlier group.
    pub fn network(&self) -> Arc<NetworkStatus> {
        let view = self.view.load();
        let is_standalone = view.group().is_some() && !view.is_federated();
        if is_standalone { Arc::default() } else { (self.network_source)() }
    }

    /// Returns whether all nodes have a feature; `None` until this node has the network's table.
    pub(crate) fn support_of(&self, feature: Feature) -> Option<bool> {
        let of_network = self.network().table.as_ref().map(|it| it.header.wire_version);
        let view = self.view.load();
        let of_group = view.group().map(|table| table.wire_version());
        let mut versions = of_network.into_iter().chain(of_group);
        (of_network.is_some() || !view.is_federated())
            .then(|| versions.all(|it| it.supports(feature)))
    }

    /// Returns whether the table may lack groups that have joined while this node was down.
    pub(crate) fn needs_confirmation(&self) -> bool {
        self.stale_until.lock().is_some_and(|until| self.clock.monotonic() < until)
    }

    pub(crate) fn record_confirmation(&self) {
        *self.stale_until.lock() = None;
    }

    /// Returns the current snapshot. It follows the table at once, and the advertisements within a
    /// second.
    pub fn known(&self) -> Arc<KnownWorld> {
        let (now, view, network) = (self.clock.monotonic(), self.view.load(), self.network());
        let version = |table: &Option<Arc<NetworkTable>>| table.as_ref().map(|it| it.version());
        let mut last = self.known.lock();
        let (at, known) = &*last;
        if now.since(*at) < WORLD_TTL_US
            && version(&known.table) == version(&network.table)
            && known.own.as_ref() == view.group().map(|own| &own.name)
        {
            return Arc::clone(known);
        }
        let known = KnownWorld::build(&view, &network, (self.advert_source)(), known);
        let known = Arc::new(known);
        *last = (now, Arc::clone(&known));
        known
    }

    /// Returns the cells of the groups that may receive objects.
    pub fn cells(&self) -> Arc<Cells> {
        Arc::clone(&self.known().cells)
    }

    /// Returns the age of the oldest advertisement of another group; 0 if there is none.
    pub(crate) fn oldest_advert_age_ms(&self) -> u64 {
        let known = self.known();
        let adverts = known.groups.values().filter_map(|group| group.advert.as_ref());
        let oldest = adverts.map(|advert| advert.received_at).min();
        oldest.map_or(0, |at| self.clock.monotonic().since(at) / 1_000)
    }

    /// Returns whether a group is known to be unreachable, or recently failed to respond.
    pub(crate) fn is_silent(&self, group: &str) -> bool {
        let now = self.clock.monotonic();
        let has_failed =
            self.silent.lock().get(group).is_some_and(|at| now.since(*at) < SILENCE_TTL_US);
        has_failed || self.network().unreachable.contains_key(group)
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
        let counted = counted.as_ref().filter(|(at, _)| now.since(*at) < DENSITIES_TTL_US);
        counted.map(|(_, counted)| Arc::clone(counted))
    }

    pub(crate) fn cache_densities(&self, counted: &Arc<Densities>) {
        *self.cached_densities.lock() = Some((self.clock.monotonic(), Arc::clone(counted)));
    }
}

#[cfg(test)]
mod tests {
    use nomad_actors::group_view::ViewCell;
    use nomad_core::{
        group::{advert::GroupAdvert, table::TableCommand, view::Founder},
        home::HomeEpoch,
        model::{node_id::NodeId, time::UnixMs},
        network::table::{EntryState, GroupInfo},
        world::{Bounds, Position, World},
    };
    use nomad_doubles::{ManualClock, group_info, network_table};

    use super::*;

    const WORLD: World = World::plane(10.0, 10.0);

    /// A node of group b, whose site is at 0, and what it learns of group a.
    struct Fixture {
        clock: Arc<ManualClock>,
        network: Arc<Mutex<NetworkStatus>>,
        received: Arc<Mutex<Vec<GroupAdvert>>>,
        map: WorldMap,
    }

    impl Fixture {
        fn new(is_federated: bool) -> Self {
            let clock = Arc::new(ManualClock::default());
            let mut view = View::founded("group-b".into(), &Founder::example(7));
            if is_federated {
                let federate = TableCommand::Federate { floor: HomeEpoch::FIRST };
                Arc::make_mut(view.table.as_mut().unwrap()).apply(&federate);
            }
            let received = Arc::new(Mutex::new(Vec::new()));
            let (known, time) = (Arc::clone(&received), clock.clone());
            let adverts = move || {
                let received = |advert: &GroupAdvert| ReceivedAdvert {
                    advert: advert.clone(),
                    received_at: time.monotonic(),
                };
                known.lock().iter().map(received).collect()
            };
            let network = Arc::new(Mutex::new(NetworkStatus::default()));
            let status = Arc::clone(&network);
            let status = Arc::new(move || Arc::new(status.lock().clone()));
            let map = WorldMap::new(ViewCell::new(view), status, Arc::new(adverts), clock.clone());
            Self { clock, network, received, map }
        }

        /// Installs the next table, which lists group a like this.
        fn list(&self, state: EntryState, info: GroupInfo) {
            let table = &mut self.network.lock().table;
            let number = table.as_ref().map_or(1, |table| table.version().number + 1);
            let groups =
                [("group-b", EntryState::Active, group_info(0.0)), ("group-a", state, info)];
            *table = Some(Arc::new(network_table(number, &groups)));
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
            site: Position { x: 10.0, y: 0.0 },
            permanent: true,
            is_published: true,
            world: WORLD,
            extent: Some(Extent::default()),
            ..GroupAdvert::example("group-a".into(), NodeId::from_key([9; 32]), "b:1".into())
        }
    }

    #[test]
    fn cells_follow_table_and_not_adverts() {
        let fixture = Fixture::new(true);
        fixture.received.lock().push(advert());
        assert!(fixture.advance(1).groups.is_empty() && fixture.owner(9.0) == "group-b");
        fixture.list(EntryState::Active, group_info(10.0));
        assert_eq!((fixture.owner(9.0), fixture.owner(1.0)), ("group-a".into(), "group-b".into()));
    }

    #[test]
    fn standalone_group_ignores_old_table() {
        let fixture = Fixture::new(false);
        fixture.list(EntryState::Active, group_info(10.0));
        assert!(fixture.advance(1).groups.is_empty() && fixture.owner(9.0) == "group-b");
    }

    #[test]
    fn group_that_cannot_host_is_queried_but_has_no_cell() {
        let fixture = Fixture::new(true);
        let info = group_info(10.0);
        for info in [
            GroupInfo { member_count: 1, ..info.clone() },
            GroupInfo { is_draining: true, ..info.clone() },
            GroupInfo { world: World { width: 20.0, ..WORLD }, ..info },
        ] {
            fixture.list(EntryState::Active, info);
            assert_eq!(fixture.owner(9.0), "group-b");
            assert!(fixture.map.known().groups.contains_key("group-a"));
        }
    }

    #[test]
    fn group_extent_covers_cell_and_objects_or_everything() {
        let fixture = Fixture::new(true);
        fixture.list(EntryState::Active, group_info(10.0));
        let at = |x| {
            let point = Position { x, y: 0.1 };
            Bounds { min: point, max: point }
        };
        let extent = || fixture.advance(1).groups["group-a"].extent.clone();
        assert_eq!(extent(), Extent::everywhere(), "there is no advertisement");
        fixture.received.lock().push(advert());
        assert!(extent().touches(WORLD, &[at(9.0)]) && !extent().touches(WORLD, &[at(1.0)]));
        fixture.received.lock()[0].extent = Some(Extent::around(WORLD, &at(1.0)));
        assert!(extent().touches(WORLD, &[at(1.0)]));
        fixture.received.lock()[0].extent = None;
        assert_eq!(extent(), Extent::everywhere());
        fixture.received.lock()[0] =
            GroupAdvert { world: World { width: 20.0, ..WORLD }, ..advert() };
        assert_eq!(
            extent(),
            Extent::everywhere(),
            "coordinates of another world are not comparable"
        );
    }

    #[test]
    fn silent_group_stays_until_it_is_declared_lost() {
        let fixture = Fixture::new(true);
        fixture.list(EntryState::Active, group_info(10.0));
        fixture.network.lock().unreachable.insert("group-a".into(), UnixMs(1));
        assert!(fixture.advance(86_400).groups.contains_key("group-a"));
        assert!(fixture.map.is_silent("group-a") && fixture.owner(9.0) == "group-a");
        fixture.list(EntryState::Lost { at: UnixMs(2) }, group_info(10.0));
        assert!(fixture.map.known().groups.is_empty() && fixture.owner(9.0) == "group-b");
    }
}
