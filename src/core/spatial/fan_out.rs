//! A question about places that goes to several groups: whom it goes to, the nearest first, and one page of what they say.
//!
//! What groups say is not trusted: a page that does not fit its question counts as no answer. An object that is on its way from one group
//! to another counts once.

use std::{cmp::Reverse, collections::VecDeque, sync::Arc};

use strum::IntoStaticStr;

use super::{PartialSpatialPage, PlacedObject, Rank, SpatialQuery};
use crate::{
    home::GroupName,
    world::{Extent, World},
};

/// The most groups that one question goes to. Of more, the answer says that it has not everything.
pub const FAN_OUT_MAX: usize = 64;
/// How many groups are asked who is near when those where the point is do not have enough. Then twice as many each time.
const FIRST_BATCH: usize = 4;

/// How a group has answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum GroupState {
    /// It has.
    #[strum(serialize = "answered")]
    Responded,
    /// It has, but too few of its members have taken part.
    Partial,
    /// It has taken the question, and has not answered in time.
    Timeout,
    /// None of its members is reached.
    Unreachable,
    /// The same, and it offers itself no more.
    Lost,
}

impl GroupState {
    /// Returns the word in the contract.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// One question to several groups.
#[derive(Debug)]
pub struct SpatialFanOut {
    query: SpatialQuery,
    /// Who is still to be asked, and the square of how far its objects are at least. The nearest first.
    waiting: VecDeque<(f64, GroupName)>,
    /// How many come next, besides those that may have something where the point is.
    batch: usize,
    /// Whether there are more than can be asked.
    exceeds_fan_out: bool,
    /// Up to where everything is known that the groups have; `None` = to the end.
    until: Option<Rank>,
    /// In their order, each once.
    found: Vec<(GroupName, PlacedObject)>,
    groups: Vec<(GroupName, GroupState)>,
}

/// What was found in all groups.
#[derive(Debug, Clone, PartialEq)]
pub struct FanOutResult {
    /// The objects in their order, each with the group in which it lives.
    pub items: Vec<(GroupName, PlacedObject)>,
    /// Behind which one the next page begins; `None` on the last one.
    pub next: Option<Rank>,
    /// Whether everything that was asked for could be found.
    pub is_complete: bool,
    /// The groups that were asked, and how they have answered.
    pub groups: Vec<(GroupName, GroupState)>,
}

impl SpatialFanOut {
    /// Begins a question. `extents`: in which parts of the world each group has objects. `queries_all`: whether all are asked wherever they
    /// have them, as for an answer that has every write.
    pub fn new(
        query: SpatialQuery,
        world: World,
        extents: impl IntoIterator<Item = (GroupName, Extent)>,
        queries_all: bool,
    ) -> Self {
        let wanted = query.area.as_ref().map(|area| Extent::around(world, &area.bounds()));
        let touches = |extent: &Extent| wanted.is_none_or(|wanted| extent.intersects(&wanted));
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
        let (found, groups) = Default::default();
        let waiting = waiting.into();
        Self { query, waiting, batch: 0, exceeds_fan_out: false, until: None, found, groups }
    }

    /// Returns who is to be asked next, at the same time: first those who are asked whatever others say, and then, as long as that is
    /// not enough, who comes next. From the second time on, nobody = it is over.
    pub fn next_groups(&mut self) -> Vec<GroupName> {
        let known = self.known_distance_squared();
        let mut next = Vec::new();
        while let Some((square, group)) = self.waiting.pop_front() {
            // At equal distance the lower id comes first, whoever has it.
            if square > known || next.len() >= self.batch && square > 0.0 {
                self.waiting.push_front((square, group));
                break;
            }
            if self.groups.len() + next.len() >= FAN_OUT_MAX {
                self.exceeds_fan_out = true;
                self.waiting.clear();
                break;
            }
            next.push(group);
        }
        self.batch = FIRST_BATCH.max(self.batch * 2);
        next
    }

    /// Returns the square of the distance up to which enough is known, if nobody who was not asked has something nearer.
    fn known_distance_squared(&self) -> f64 {
        let until = self.until.as_ref().map_or(f64::INFINITY, Rank::square);
        let last = self.found.get(self.query.limit.saturating_sub(1));
        last.map_or(until, |(_, last)| until.min(self.query.rank(last).square()))
    }

    /// Takes what a group says. The first one is the own group, which is trusted to name no object twice.
    pub fn on_response(
        &mut self,
        group: GroupName,
        response: Result<PartialSpatialPage, GroupState>,
    ) {
        let PartialSpatialPage { page, is_complete } = match response {
            Ok(partial) if self.is_valid(&partial) => partial,
            Ok(_) => return self.groups.push((group, GroupState::Unreachable)),
            Err(state) => return self.groups.push((group, state)),
        };
        let Self { query, found, groups, .. } = self;
        let may_have_twice = !groups.is_empty() && !page.items.is_empty();
        found.extend(page.items.into_iter().map(|item| (Arc::clone(&group), item)));
        if may_have_twice {
            let stamp = |item: &PlacedObject| Reverse((item.moved, item.version));
            found.sort_by(|(_, a), (_, b)| (&a.id, stamp(a)).cmp(&(&b.id, stamp(b))));
            found.dedup_by(|(_, a), (_, b)| a.id == b.id);
        }
        found.sort_unstable_by(|(_, a), (_, b)| query.order(a).cmp(&query.order(b)));
        self.until = [self.until.take(), page.next].into_iter().flatten().min();
        let state = if is_complete { GroupState::Responded } else { GroupState::Partial };
        self.groups.push((group, state));
    }

    /// With less than this a client would go on paging for ever.
    fn is_valid(&self, PartialSpatialPage { page, .. }: &PartialSpatialPage) -> bool {
        let is_behind = |rank: &Rank| self.query.after.as_ref().is_none_or(|after| rank > after);
        page.items.len() <= self.query.limit
            && page.items.iter().all(|item| self.query.is_after_cursor(item))
            && page.next.as_ref().is_none_or(is_behind)
    }

    /// Tells whether there are more groups than can be asked.
    pub fn exceeds_fan_out(&self) -> bool {
        self.exceeds_fan_out
    }

    /// Returns the groups that have not told all that was wanted of them.
    pub fn incomplete_groups(&self) -> impl Iterator<Item = &GroupName> {
        let incomplete_groups =
            self.groups.iter().filter(|(_, state)| *state != GroupState::Responded);
        incomplete_groups.map(|(group, _)| group)
    }

    /// Returns one page.
    pub fn finish(self) -> FanOutResult {
        let is_complete = !self.exceeds_fan_out && self.incomplete_groups().next().is_none();
        let Self { query, waiting, until: mut next, found: mut items, groups, .. } = self;
        if let Some(until) = &next {
            items.retain(|(_, item)| !query.is_after(item, until));
        }
        // Who was not asked may have more, behind all of this.
        if items.len() > query.limit || (!waiting.is_empty() && next.is_none()) {
            items.truncate(query.limit);
            next = items.last().map(|(_, last)| query.rank(last));
        }
        FanOutResult { items, next, is_complete, groups }
    }
}

#[cfg(test)]
mod tests {
    use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};

    use super::*;
    use crate::{
        model::{
            object::{ObjectId, Version},
            time::UnixMs,
        },
        spatial::{PositionIndex, SpatialPage},
        world::{Area, Bounds, Cells, Circle, Position, Shape, Site},
    };

    const NOW: UnixMs = UnixMs(1_000_000);
    const WORLD: World = World { width: 64.0, height: 64.0 };

    /// What others have got wrong.
    #[derive(Debug, Clone, Copy, PartialEq)]
    enum PlantedBug {
        None,
        /// Only the groups of the cells that the area touches are asked: what has not settled yet is missed.
        PrunesByCell,
        /// Groups cut their pages before they leave out what is not wanted.
        LimitsBeforeFilter,
        /// Of equally near objects those of one group come first.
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

    /// On a coarse grid, so that many objects are equally near.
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

    /// A group: what it has, and in which parts of the world that may be.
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
                // As if nothing of another group could come in between.
                page.next = None;
            }
            PartialSpatialPage { page, is_complete: true }
        }
    }

    /// Asks a question, page by page. Returns the ids, and how many groups were asked for the first page.
    fn ask(groups: &[Group], mut query: SpatialQuery, bug: PlantedBug) -> (Vec<ObjectId>, usize) {
        let (mut found, mut first) = (Vec::new(), None);
        loop {
            let extents = groups.iter().map(|group| (group.name.clone(), group.extent));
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

    /// Runs seeds, and returns how many of the answers were wrong and how many groups were left out.
    fn run(seeds: u64, bug: PlantedBug) -> (usize, usize) {
        let (mut wrong, mut skipped) = (0, 0);
        for seed in 0..seeds {
            let mut rng = SmallRng::seed_from_u64(seed);
            // Many groups take long.
            let count = rng.random_range(1..=if seed % 20 == 0 { 64 } else { 6 });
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
                    let extent = cell.extent(WORLD).union(&stood);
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

    /// Goal: at rest a complete answer is exact, whoever is asked. Method: random cells of 1 to 64 groups, of which some have objects that
    /// stand elsewhere, against a sorted list.
    #[test]
    fn fan_out_query_matches_brute_force() {
        let (_, skipped) = run(5_000, PlantedBug::None);
        assert!(skipped > 3_000, "only {skipped} groups were not asked");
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
            PartialSpatialPage { page: SpatialPage { items, next: None }, is_complete: true }
        };
        let [a, b, c] = names;
        search.on_response(a, Ok(page(1)));
        assert_eq!(search.incomplete_groups().count(), 0);
        search.on_response(b, Err(GroupState::Lost));
        search.on_response(c, Ok(page(3)));
        assert_eq!(
            search.incomplete_groups().map(|group| &**group).collect::<Vec<_>>(),
            ["b", "c"]
        );
        let found = search.finish();
        let states: Vec<_> = found.groups.iter().map(|(_, state)| state.as_str()).collect();
        assert_eq!((states, found.items.len()), (vec!["answered", "lost", "unreachable"], 1));
        assert!(!found.is_complete);
    }
}
