//! The world as this node knows it: the groups' cells, in which parts of the world each group has objects, and who stands where.
//!
//! Each node divides the world by the offers that it has heard. Two nodes may see it differently for a moment, and nothing rests on it:
//! where an object lives, its home says.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::join_all;
use parking_lot::Mutex;

use crate::{Densities, HomePath, ServiceCall};
use nomad_actors::{Context, group_view::GroupView};
use nomad_core::{
    group::{directory::HeardOffer, offer::Offer, view::View},
    home::{GroupName, neighbour::MemberPlace},
    model::time::MonotonicUs,
    world::{Cells, Extent, Site},
};
use nomad_ports::Clock;

/// How long what was worked out last is good for.
const KNOWN_US: u64 = 1_000_000;
/// How long counts what a group has said of its members and its objects.
const PLACES_US: u64 = 2_000_000;
/// How long a group counts as silent that did not answer.
const SILENT_US: u64 = 5_000_000;
/// How long a group has to say it.
const LIMIT_US: u64 = 1_000_000;

/// Returns all groups that a node has heard of lately.
pub type HeardOffers = Arc<dyn Fn() -> Vec<HeardOffer> + Send + Sync>;

/// What was made, and when.
type Made<T> = (MonotonicUs, T);

/// Another group, as a node knows it.
#[derive(Debug, Clone)]
pub struct KnownGroup {
    /// What it has offered last.
    pub offer: Offer,
    /// When that was heard last.
    pub heard_at: MonotonicUs,
    /// Whether that still counts. A group that has objects, and is silent, may come back.
    pub is_offered: bool,
    /// In which parts of the world it may have objects: those that it names, and its own cell, to which new ones go.
    pub reach: Extent,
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
    heard: HeardOffers,
    clock: Arc<dyn Clock>,
    /// How long a silent group is remembered.
    keep_us: u64,
    known: Mutex<Made<Arc<KnownWorld>>>,
    /// What other groups have said of their members; `None` = none has answered. As many as there are cells.
    places: Mutex<BTreeMap<GroupName, Made<Option<Vec<MemberPlace>>>>>,
    /// How many objects stood where.
    counted: Mutex<Option<Made<Arc<Densities>>>>,
    /// The groups that did not answer a question about places, and when.
    silent: Mutex<BTreeMap<GroupName, MonotonicUs>>,
}

impl KnownWorld {
    /// Looks at the world anew. `last`: how it was.
    fn look(view: &View, heard: Vec<HeardOffer>, last: &Self, keep_from: MonotonicUs) -> Self {
        let own = view.group().map(|table| Site { group: table.name.clone(), at: table.site });
        let name = own.as_ref().map(|site| site.group.clone());
        let of_others = heard.iter().map(|heard| &heard.offer);
        let of_others = of_others.filter(|offer| offer.world == view.world);
        let of_others = of_others.map(|offer| Site { group: offer.group.clone(), at: offer.site });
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
            group.offer.is_published && group.heard_at > keep_from
        });
        let silent = silent.map(|(group, silent)| {
            (Arc::clone(group), KnownGroup { is_offered: false, ..silent.clone() })
        });
        let offered = heard.into_iter().map(|HeardOffer { offer, heard_at }| {
            let cell = known.touched.get(&offer.group).copied().unwrap_or_default();
            let said = offer.extent.filter(|_| offer.world == view.world);
            let reach = said.map_or(Extent::EVERYWHERE, |said| said.with(&cell));
            let group = GroupName::from(offer.group.as_str());
            (group, KnownGroup { offer, heard_at, is_offered: true, reach })
        });
        known.groups = silent.chain(offered).collect();
        name.and_then(|own| known.groups.remove(own.as_str()));
        known
    }
}

impl WorldMap {
    /// Makes the map of a node that hears of other groups so. It remembers silent ones for `keep_us`.
    pub fn new(view: GroupView, heard: HeardOffers, clock: Arc<dyn Clock>, keep_us: u64) -> Self {
        let (known, places, counted, silent) = Default::default();
        Self { view, heard, clock, keep_us, known, places, counted, silent }
    }

    /// Returns what this node knows of the world. It looks once a second at most.
    pub fn known(&self) -> Arc<KnownWorld> {
        let now = self.clock.monotonic();
        let mut last = self.known.lock();
        let (at, known) = &*last;
        if !known.sites.is_empty() && now.since(*at) < KNOWN_US {
            return Arc::clone(known);
        }
        let keep_from = MonotonicUs(now.0.saturating_sub(self.keep_us));
        let known = KnownWorld::look(&self.view.load(), (self.heard)(), known, keep_from);
        let known = Arc::new(known);
        *last = (now, Arc::clone(&known));
        known
    }

    /// Tells whether a group did not answer a moment ago.
    pub(super) fn was_silent(&self, group: &str) -> bool {
        let now = self.clock.monotonic();
        self.silent.lock().get(group).is_some_and(|at| now.since(*at) < SILENT_US)
    }

    /// Takes note of whether a group has answered.
    pub(super) fn note_silence(&self, group: &GroupName, is_silent: bool) {
        let now = self.clock.monotonic();
        let mut silent = self.silent.lock();
        silent.retain(|other, at| now.since(*at) < SILENT_US && other != group);
        if is_silent {
            silent.insert(Arc::clone(group), now);
        }
    }

    /// Returns how many objects stood where, if that was found out lately.
    pub(super) fn counted(&self) -> Option<Arc<Densities>> {
        let now = self.clock.monotonic();
        let counted = self.counted.lock();
        let counted = counted.as_ref().filter(|(at, _)| now.since(*at) < PLACES_US);
        counted.map(|(_, counted)| Arc::clone(counted))
    }

    /// Takes note of it.
    pub(super) fn note_counted(&self, counted: &Arc<Densities>) {
        *self.counted.lock() = Some((self.clock.monotonic(), Arc::clone(counted)));
    }

    /// Returns the cells of the groups that are known.
    pub fn cells(&self) -> Arc<Cells> {
        Arc::clone(&self.known().cells)
    }

    /// Returns the groups of which it is not known any more who stands where.
    fn unknown(&self, groups: &[GroupName]) -> Vec<GroupName> {
        let now = self.clock.monotonic();
        let mut places = self.places.lock();
        places.retain(|group, (at, _)| now.since(*at) < PLACES_US && groups.contains(group));
        groups.iter().filter(|group| !places.contains_key(*group)).cloned().collect()
    }

    /// Asks those groups who stands where that have not said so lately.
    async fn ask(&self, homes: &HomePath, cx: Context, groups: &[GroupName]) {
        let limit = self.clock.monotonic().plus_us(LIMIT_US);
        let deadline = Some(cx.deadline.map_or(limit, |deadline| deadline.min(limit)));
        let cx = Context { deadline, ..cx };
        let Some(asker) = homes.other_groups() else { return };
        let asked = self.unknown(groups).into_iter().map(async |group| {
            let places = asker.members(cx, &group).await.ok();
            (group, places)
        });
        let answered = join_all(asked).await;
        let now = self.clock.monotonic();
        self.places.lock().extend(answered.into_iter().map(|(group, said)| (group, (now, said))));
    }
}

impl ServiceCall {
    /// Returns where the members of other groups stand, as these say it; a group that does not answer is left out.
    pub async fn members_of(&self, groups: &[GroupName]) -> BTreeMap<GroupName, Vec<MemberPlace>> {
        let map = &self.service.map;
        map.ask(&self.service.writes.homes, self.cx, groups).await;
        let places = map.places.lock();
        let said = places.iter().filter(|(group, _)| groups.contains(group));
        said.filter_map(|(group, (_, places))| Some((Arc::clone(group), places.clone()?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nomad_actors::group_view::Published;
    use nomad_core::{
        group::view::Founder,
        model::{node_id::NodeId, time::UnixSecs},
        world::{Bounds, Position, World},
    };
    use nomad_doubles::ManualClock;

    const WORLD: World = World { width: 10.0, height: 10.0 };

    /// A node of group b, which stands at 0, and what it hears.
    struct Test {
        clock: Arc<ManualClock>,
        heard: Arc<Mutex<Vec<Offer>>>,
        map: WorldMap,
    }

    impl Test {
        fn new() -> Self {
            let clock = Arc::new(ManualClock::default());
            let view = Published::new(View::founded("group-b".into(), &Founder::example(7)));
            let heard = Arc::new(Mutex::new(Vec::new()));
            let (known, time) = (Arc::clone(&heard), clock.clone());
            let offers = move || {
                let heard =
                    |offer: &Offer| HeardOffer { offer: offer.clone(), heard_at: time.monotonic() };
                known.lock().iter().map(heard).collect()
            };
            let map = WorldMap::new(view, Arc::new(offers), clock.clone(), 60_000_000);
            Self { clock, heard, map }
        }

        fn owner(&self, x: f64) -> String {
            self.map.cells().owner(Position { x, y: 0.0 }).unwrap().group.clone()
        }

        fn later(&self, seconds: u64) -> Arc<KnownWorld> {
            self.clock.advance_ms(seconds * 1_000);
            self.map.known()
        }
    }

    fn offer() -> Offer {
        Offer {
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
    fn the_cells_follow_what_is_heard_once_a_second() {
        let test = Test::new();
        assert_eq!(test.owner(9.0), "group-b");
        test.heard.lock().push(offer());
        assert_eq!(test.owner(9.0), "group-b", "it has looked a moment ago");
        test.later(1);
        assert_eq!((test.owner(9.0), test.owner(1.0)), ("group-a".into(), "group-b".into()));
    }

    #[test]
    fn a_group_reaches_as_far_as_its_cell_and_its_objects_and_one_that_does_not_say_it_everywhere()
    {
        let test = Test::new();
        let at = |x| {
            let point = Position { x, y: 0.1 };
            Extent::around(WORLD, &Bounds { min: point, max: point })
        };
        let reach = |known: &KnownWorld| known.groups["group-a"].reach;
        test.heard.lock().push(offer());
        let cell = reach(&test.later(1));
        assert!(cell.meets(&at(9.0)) && !cell.meets(&at(1.0)));
        test.heard.lock()[0].extent = Some(at(1.0));
        assert!(reach(&test.later(1)).meets(&at(1.0)));
        test.heard.lock()[0].extent = None;
        assert_eq!(reach(&test.later(1)), Extent::EVERYWHERE);
        test.heard.lock()[0] = Offer { world: World { width: 20.0, ..WORLD }, ..offer() };
        assert_eq!(reach(&test.later(1)), Extent::EVERYWHERE, "its numbers mean something else");
        assert_eq!(test.owner(9.0), "group-b");
    }

    #[test]
    fn a_group_that_falls_silent_is_remembered_for_a_while() {
        let test = Test::new();
        test.heard.lock().push(offer());
        assert!(test.later(1).groups["group-a"].is_offered);
        test.heard.lock().clear();
        let known = test.later(50);
        assert!(!known.groups["group-a"].is_offered && test.owner(9.0) == "group-b");
        assert!(test.later(10).groups.is_empty());
        // One that was never beside others leaves nothing.
        test.heard.lock().push(Offer { is_published: false, ..offer() });
        test.later(1);
        test.heard.lock().clear();
        assert!(test.later(1).groups.is_empty());
    }
}
