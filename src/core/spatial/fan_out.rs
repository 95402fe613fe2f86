//! Fan-out of a spatial query: selects the groups to query, nearest first, and merges their pages
//! into one.
//!
//! Groups are not trusted: a page that does not match the query counts as no response. An object in
//! transfer between two groups appears once: see also [`SpatialFanOut::groups_to_repeat`].

use std::{cmp::Reverse, collections::VecDeque, sync::Arc};

use strum::IntoStaticStr;

use super::{PartialSpatialPage, PlacedObject, Rank, SpatialQuery};
use crate::{
    home::GroupName,
    world::{Area, Extent, World},
};

/// Number of groups queried next if those covering the query point do not have enough objects. It
/// doubles with each batch.
const FIRST_BATCH: usize = 4;

/// The outcome of querying one group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum GroupState {
    /// The group responded completely.
    #[strum(serialize = "answered")]
    Responded,
    /// The group responded, but too few of its members took part.
    Partial,
    /// The group received the query but did not respond in time.
    Timeout,
    /// No member of the group is reachable.
    Unreachable,
}

impl GroupState {
    /// Returns the state's name in the API.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// State of one spatial query across several groups.
#[derive(Debug)]
pub struct SpatialFanOut {
    query: SpatialQuery,
    /// Groups not queried yet, nearest first, each with the minimum squared distance of its
    /// objects.
    waiting: VecDeque<(f64, GroupName)>,
    /// Size of the next batch. Groups whose extent covers the query point are queried regardless.
    batch: usize,
    /// The rank up to which the responses are complete; `None` means to the end.
    until: Option<Rank>,
    /// Sorted by rank, without duplicates; at most two pages, however many groups respond.
    found: Vec<(GroupName, PlacedObject)>,
    groups: Vec<(GroupName, GroupState)>,
    /// The [`departure_age_ms`](PartialSpatialPage::departure_age_ms) of each response.
    departures: Vec<(GroupName, u64)>,
}

/// The merged result of a fan-out.
#[derive(Debug, Clone, PartialEq)]
pub struct FanOutResult {
    /// The objects in rank order, each with its home.
    pub items: Vec<(GroupName, PlacedObject)>,
    /// The cursor for the next page; `None` on the last one.
    pub next: Option<Rank>,
    /// Whether all relevant groups were queried and responded completely.
    pub is_complete: bool,
    /// The queried groups and their outcomes.
    pub groups: Vec<(GroupName, GroupState)>,
}

impl SpatialFanOut {
    /// Starts a query. `extents` tells where each group has objects. `queries_all` disables pruning
    /// by extent, as needed for a result that reflects every write.
    pub fn new(
        query: SpatialQuery,
        world: World,
        extents: impl IntoIterator<Item = (GroupName, Extent)>,
        queries_all: bool,
    ) -> Self {
        let wanted = query.area.as_ref().map(Area::rectangles);
        let touches = |extent: &Extent| wanted.as_ref().is_none_or(|it| extent.touches(world, it));
        let min_distance =
            |extent: &Extent| query.from.map_or(0.0, |from| extent.distance_squared(world, from));
        let extents = extents.into_iter();
        let mut waiting: Vec<_> = match queries_all {
            true => extents.map(|(group, _)| (0.0, group)).collect(),
            false => {
                let asked = extents.filter(|(_, extent)| touches(extent));
                let asked = asked.map(|(group, extent)| (min_distance(&extent), group));
                asked.filter(|(square, _)| square.is_finite()).collect()
            }
        };
        waiting.sort_by(|(a, _), (b, _)| a.total_cmp(b));
        let (found, groups, departures) = Default::default();
        let waiting = waiting.into();
        Self { query, waiting, batch: 0, until: None, found, groups, departures }
    }

    /// Returns the next batch of groups to query concurrently: first those needed in any case, then
    /// the next nearest while the page is not full. From the second call on, an empty batch means
    /// that the fan-out is done.
    pub fn next_groups(&mut self) -> Vec<GroupName> {
        let known = self.known_distance_squared();
        let mut next = Vec::new();
        while let Some((square, group)) = self.waiting.pop_front() {
            // A group at exactly the known distance is still queried, since it may have a lower id.
            if square > known || next.len() >= self.batch && square > 0.0 {
                self.waiting.push_front((square, group));
                break;
            }
            next.push(group);
        }
        self.batch = FIRST_BATCH.max(self.batch * 2);
        next
    }

    /// Returns the squared distance at which the page ends so far. Only groups with objects at most
    /// that far away can change it.
    fn known_distance_squared(&self) -> f64 {
        let until = self.until.as_ref().map_or(f64::INFINITY, Rank::square);
        let last = self.found.get(self.query.limit.saturating_sub(1));
        last.map_or(until, |(_, last)| until.min(self.query.rank(last).square()))
    }

    /// Adds a group's response. The first must be that of the local group, which is trusted to list
    /// no object twice.
    pub fn on_response(
        &mut self,
        group: GroupName,
        response: Result<PartialSpatialPage, GroupState>,
    ) {
        let PartialSpatialPage { page, is_complete, departure_age_ms } = match response {
            Ok(partial) if self.is_valid(&partial) => partial,
            Ok(_) => return self.record(group, GroupState::Unreachable),
            Err(state) => return self.record(group, state),
        };
        let Self { query, found, groups, .. } = self;
        let may_have_twice = !groups.is_empty() && !page.items.is_empty();
        found.extend(page.items.into_iter().map(|item| (Arc::clone(&group), item)));
        if may_have_twice {
            let stamp = |item: &PlacedObject| Reverse((item.moved, item.version));
            found.sort_by(|(_, a), (_, b)| (&a.id, stamp(a)).cmp(&(&b.id, stamp(b))));
            found.dedup_by(|(_, a), (_, b)| a.id == b.id);
        }
        if !found.iter().map(|(_, item)| query.order(item)).is_sorted() {
            found.sort_by_cached_key(|(_, item)| query.rank(item));
        }
        // Twice the limit leaves a full page even if later responses move some objects off it.
        let cut = (found.len() > query.limit.saturating_mul(2)).then(|| {
            found.truncate(query.limit * 2);
            found.last().map(|(_, last)| query.rank(last))
        });
        self.until = [self.until.take(), page.next, cut.flatten()].into_iter().flatten().min();
        let state = if is_complete { GroupState::Responded } else { GroupState::Partial };
        self.departures.push((Arc::clone(&group), departure_age_ms));
        self.record(group, state);
    }

    fn record(&mut self, group: GroupName, state: GroupState) {
        match self.groups.iter_mut().find(|(known, _)| *known == group) {
            Some((_, known)) => *known = state,
            None => self.groups.push((group, state)),
        }
    }

    /// Returns the groups to query once more, after all have responded within `elapsed_ms`. An object
    /// that has left one group in that time may have reached another one after that had responded. It
    /// is there now, because a transfer installs an object before it removes it (home rule 4).
    pub fn groups_to_repeat(&self, elapsed_ms: u64) -> Vec<GroupName> {
        let sources = || self.departures.iter().filter(|(_, age_ms)| *age_ms <= elapsed_ms);
        let is_target = |(group, state): &&(GroupName, GroupState)| {
            *state == GroupState::Responded && sources().any(|(source, _)| source != group)
        };
        self.groups.iter().filter(is_target).map(|(group, _)| Arc::clone(group)).collect()
    }

    /// Checks the limit and the cursor. Without this check, a client could page forever.
    fn is_valid(&self, PartialSpatialPage { page, .. }: &PartialSpatialPage) -> bool {
        let is_behind = |rank: &Rank| self.query.after.as_ref().is_none_or(|after| rank > after);
        page.items.len() <= self.query.limit
            && page.items.iter().all(|item| self.query.is_after_cursor(item))
            && page.next.as_ref().is_none_or(is_behind)
    }

    /// Returns the queried groups that did not respond completely.
    pub fn incomplete_groups(&self) -> impl Iterator<Item = &GroupName> {
        let incomplete_groups =
            self.groups.iter().filter(|(_, state)| *state != GroupState::Responded);
        incomplete_groups.map(|(group, _)| group)
    }

    /// Returns the merged page.
    pub fn finish(self) -> FanOutResult {
        let is_complete = self.incomplete_groups().next().is_none();
        let Self { query, waiting, until: mut next, found: mut items, groups, .. } = self;
        if let Some(until) = &next {
            items.retain(|(_, item)| !query.is_after(item, until));
        }
        // Groups that were not queried may have more objects after this page.
        if items.len() > query.limit || (!waiting.is_empty() && next.is_none()) {
            items.truncate(query.limit);
            next = items.last().map(|(_, last)| query.rank(last));
        }
        FanOutResult { items, next, is_complete, groups }
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;
    use crate::{
        model::{
            GROUPS_MAX,
            object::{ObjectId, Version},
            time::UnixMs,
        },
        spatial::{PositionIndex, SpatialPage},
        world::{Area, Bounds, Cells, Circle, Position, Shape, Site},
    };

    const NOW: UnixMs = UnixMs(1_000_000);
    const WORLD: World = World::plane(64.0, 64.0);

    /// Bugs that the brute-force comparison must detect.
    #[derive(Debug, Clone, Copy, PartialEq)]
    enum PlantedBug {
        None,
        /// Only groups whose cells touch the area are queried, which misses objects that have not
        /// settled yet.
        PrunesByCell,
        /// Groups apply the limit before the filter.
        LimitsBeforeFilter,
        /// Ties in distance are broken by group instead of by id.
        TiesByGroup,
    }

    fn test_item(id: usize, at: Position) -> PlacedObject {
        PlacedObject {
            id: ObjectId::parse(&format!("{}{id}", if id.is_multiple_of(3) { "a" } else { "b" }))
                .unwrap(),
            at,
            z: None,
            moved: Version { time: 1, node: 1 },
            version: Version::default(),
            expires_at: None,
        }
    }

    /// Uses a coarse grid, so that many distances tie.
    fn random_position(rng: &mut SmallRng) -> Position {
        let mut side = || f64::from(rng.random_range(0..=32)) * 2.0;
        Position { x: side(), y: side() }
    }

    fn draw_query(rng: &mut SmallRng) -> SpatialQuery {
        let from = random_position(rng);
        let radius = f64::from(rng.random_range(0..40));
        let shape = match rng.random_range(0..4) {
            0 | 1 => None,
            2 => Some(Shape::Circle(Circle { centre: from, radius })),
            _ => Bounds::around([from, random_position(rng)]).map(Shape::Box),
        };
        SpatialQuery {
            from: rng.random_bool(0.7).then_some(from),
            area: shape.map(|shape| Area::new(shape).unwrap()),
            prefix: if rng.random_bool(0.4) { "a".into() } else { String::new() },
            heights: (None, None),
            after: None,
            limit: rng.random_range(1..12),
        }
    }

    /// A group's objects and extent.
    struct Group {
        name: GroupName,
        index: PositionIndex,
        extent: Extent,
    }

    impl Group {
        fn respond(&self, query: &SpatialQuery, bug: PlantedBug) -> PartialSpatialPage {
            let mut page = match bug {
                PlantedBug::LimitsBeforeFilter => {
                    let all = SpatialQuery { prefix: String::new(), ..query.clone() };
                    let mut page = self.index.page(&all, NOW);
                    page.items.retain(|item| query.wants(item, NOW));
                    SpatialPage { next: None, ..page }
                }
                _ => self.index.page(query, NOW),
            };
            if bug == PlantedBug::TiesByGroup && page.items.len() == query.limit {
                // As if no object of another group could rank in between.
                page.next = None;
            }
            PartialSpatialPage { page, is_complete: true, departure_age_ms: u64::MAX }
        }
    }

    /// Runs a query page by page. Returns the ids, and the number of groups queried for the first
    /// page.
    fn ask(groups: &[Group], mut query: SpatialQuery, bug: PlantedBug) -> (Vec<ObjectId>, usize) {
        let (mut found, mut first) = (Vec::new(), None);
        loop {
            let extents = groups.iter().map(|group| (group.name.clone(), group.extent.clone()));
            let mut search = SpatialFanOut::new(query.clone(), WORLD, extents, false);
            let mut is_first = true;
            loop {
                let next = search.next_groups();
                if next.is_empty() && !std::mem::replace(&mut is_first, false) {
                    break;
                }
                for name in next {
                    let group = groups.iter().find(|group| group.name == name).unwrap();
                    search.on_response(name, Ok(group.respond(&query, bug)));
                }
            }
            let page = search.finish();
            assert!(page.is_complete && page.items.len() <= query.limit);
            first.get_or_insert(page.groups.len());
            found.extend(page.items.into_iter().map(|(_, item)| item.id));
            query.after = page.next;
            if query.after.is_none() || found.len() > 1_000 {
                return (found, first.unwrap_or_default());
            }
        }
    }

    /// Runs `seeds` seeds. Returns the numbers of wrong results and of pruned groups.
    fn run(seeds: u64, bug: PlantedBug) -> (usize, usize) {
        let (mut wrong, mut skipped) = (0, 0);
        for seed in 0..seeds {
            let mut rng = SmallRng::seed_from_u64(seed);
            // Runs with many groups are slow, so they are rare.
            let count = rng.random_range(1..=if seed % 20 == 0 { 72 } else { 6 });
            let site = |n| Site { group: format!("g{n}"), at: random_position(&mut rng) };
            let cells = Cells::new(WORLD, (0..count).map(site));
            let objects: Vec<_> = (0..rng.random_range(0..200))
                .map(|n| test_item(n, random_position(&mut rng)))
                .collect();
            let mut held = vec![Vec::new(); cells.all().len()];
            for object in &objects {
                let owner = cells.owner(object.at).map(|owner| &owner.group);
                let at = cells.all().iter().position(|cell| Some(&cell.site.group) == owner);
                // Some have not settled yet.
                let strays = rng.random_bool(0.1).then(|| rng.random_range(0..held.len()));
                held[strays.or(at).unwrap()].push(object.clone());
            }
            let groups: Vec<_> = cells
                .all()
                .iter()
                .zip(held)
                .map(|(cell, held)| {
                    let index = PositionIndex::load(held);
                    let stood = match bug {
                        PlantedBug::PrunesByCell => Extent::default(),
                        _ => index.extent(WORLD),
                    };
                    let extent = cells.extents()[&cell.site.group].clone().union(&stood);
                    Group { name: cell.site.group.as_str().into(), index, extent }
                })
                .collect();
            let query = draw_query(&mut rng);
            let mut wanted: Vec<_> = objects.iter().filter(|item| query.wants(item, NOW)).collect();
            wanted.sort_by_key(|item| query.rank(item));
            let wanted: Vec<_> = wanted.into_iter().map(|item| item.id.clone()).collect();
            let (found, asked) = ask(&groups, query.clone(), bug);
            skipped += groups.len() - asked;
            wrong += usize::from(found != wanted);
            assert!(bug != PlantedBug::None || found == wanted, "NOMAD_SEED={seed}: {query:?}");
        }
        (wrong, skipped)
    }

    /// Goal: at rest, a complete result is exact despite pruning. Method: random cells of 1 to 72
    /// groups, some with misplaced objects, compared with a sorted list.
    #[test]
    fn fan_out_query_matches_brute_force() {
        let seeds = crate::sim::seeds::seed_count(5_000);
        let (_, skipped) = run(seeds, PlantedBug::None);
        assert!(skipped as u64 > seeds * 3 / 5, "only {skipped} groups were pruned");
    }

    #[test]
    fn detects_planted_fan_out_bugs() {
        for bug in
            [PlantedBug::PrunesByCell, PlantedBug::LimitsBeforeFilter, PlantedBug::TiesByGroup]
        {
            assert!(run(300, bug).0 > 0, "{bug:?}");
        }
    }

    #[test]
    fn safe_query_over_largest_network_is_complete() {
        let names = (0..GROUPS_MAX).map(|n| (GroupName::from(format!("g{n}")), Extent::default()));
        let query = SpatialQuery::near(Position::default(), 3);
        let mut search = SpatialFanOut::new(query, WORLD, names, true);
        for (n, name) in search.next_groups().into_iter().enumerate().rev() {
            let items = vec![test_item(n, Position { x: n as f64 / 100.0, y: 0.0 })];
            let page = SpatialPage { items, next: None };
            search.on_response(
                name,
                Ok(PartialSpatialPage { page, is_complete: true, departure_age_ms: u64::MAX }),
            );
        }
        assert!(search.next_groups().is_empty());
        let found = search.finish();
        let ids: Vec<_> = found.items.iter().map(|(_, item)| item.id.as_str()).collect();
        assert_eq!((ids, found.groups.len()), (vec!["a0", "b1", "b2"], GROUPS_MAX));
        assert!(found.is_complete && found.next.is_some());
    }

    #[test]
    fn failed_groups_are_reported_and_invalid_pages_ignored() {
        let query = SpatialQuery {
            from: None,
            area: None,
            prefix: String::new(),
            heights: (None, None),
            after: None,
            limit: 2,
        };
        let names = ["a", "b", "c"].map(GroupName::from);
        let all = names.clone().map(|name| (name, Extent::default()));
        let mut search = SpatialFanOut::new(query, WORLD, all, true);
        assert_eq!(search.next_groups(), names);
        let page = |count| {
            let items = (0..count).map(|n| test_item(n, Position::default())).collect();
            PartialSpatialPage {
                page: SpatialPage { items, next: None },
                is_complete: true,
                departure_age_ms: u64::MAX,
            }
        };
        let [a, b, c] = names;
        search.on_response(a, Ok(page(1)));
        assert_eq!(search.incomplete_groups().count(), 0);
        search.on_response(b, Err(GroupState::Timeout));
        search.on_response(c, Ok(page(3)));
        assert_eq!(
            search.incomplete_groups().map(|group| &**group).collect::<Vec<_>>(),
            ["b", "c"]
        );
        let found = search.finish();
        let states: Vec<_> = found.groups.iter().map(|(_, state)| state.as_str()).collect();
        assert_eq!((states, found.items.len()), (vec!["answered", "timeout", "unreachable"], 1));
        assert!(!found.is_complete);
    }

    #[test]
    fn object_that_is_transferred_during_the_query_is_found_once() {
        let [target, source] = ["a", "b"].map(GroupName::from);
        let query = SpatialQuery::near(Position::default(), 10);
        let mut search =
            SpatialFanOut::new(query, WORLD, [(source.clone(), Extent::default())], true);
        search.next_groups();
        let page = |count, departure_age_ms| {
            let items = (0..count).map(|n| test_item(n, Position::default())).collect();
            let page = SpatialPage { items, next: None };
            Ok(PartialSpatialPage { page, is_complete: true, departure_age_ms })
        };
        search.on_response(target.clone(), page(1, u64::MAX));
        search.on_response(source, page(0, 30));
        assert_eq!([29, 30].map(|ms| search.groups_to_repeat(ms)), [vec![], vec![target.clone()]]);
        search.on_response(target, page(2, u64::MAX));
        let found = search.finish();
        assert_eq!((found.items.len(), found.groups.len(), found.is_complete), (2, 2, true));
    }
}
