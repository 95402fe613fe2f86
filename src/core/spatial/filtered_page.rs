//! Fills a page from an index whose candidates must each be tested, within a budget of work.
//!
//! The index is locked only while it lists candidates, never during a test. If they do not fill the page, it
//! lists more of them from the start, so that the page shows the positions of one moment.

use super::{PlacedObject, SpatialPage, SpatialQuery};

/// The number of candidates that are announced to their source at once.
pub const PREFETCHED_MAX: usize = 32;

/// How much a page may cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effort {
    /// About a millisecond, on a thread that serves other requests too. There is no page if that is not enough.
    Brief,
    /// The page ends with a cursor when the budget is spent.
    Full,
}

impl Effort {
    /// Returns the maximum number of candidates, and of units of work. Testing a small, cached value is one unit.
    fn budget(self) -> (usize, usize) {
        match self {
            Self::Brief => (2_048, 4_096),
            Self::Full => (4_096, 160_000),
        }
    }
}

pub trait CandidateSource {
    /// Lists the first candidates of a query; `None` while the index is loading.
    fn candidates(&mut self, query: &SpatialQuery) -> Option<SpatialPage>;

    /// Announces the candidates that are tested next.
    fn prefetch(&self, _candidates: &[PlacedObject]) {}

    /// Tests a candidate. Returns the work that this took, and the hit if it matches, which is newer than the
    /// candidate if the object has changed. May skip the test if its work exceeds `work_max`.
    fn test(&mut self, candidate: &PlacedObject, work_max: usize) -> (usize, Option<PlacedObject>);
}

/// Returns the next page of a query; `None` if the index is loading, or a brief effort is not enough.
pub fn filtered_page(
    query: &SpatialQuery,
    effort: Effort,
    source: &mut impl CandidateSource,
) -> Option<SpatialPage> {
    let (candidates_max, mut work_left) = effort.budget();
    let mut listed =
        SpatialQuery { limit: candidates_max.min(2 * query.limit + 8), ..query.clone() };
    // The candidates of the last round, and their hits. The next round usually begins with the same.
    let (mut tested, mut hits) = (Vec::new(), Vec::new());
    loop {
        let SpatialPage { items: candidates, mut next } = source.candidates(&listed)?;
        let known = candidates.iter().zip(&tested).take_while(|(new, old)| new == old).count();
        hits.retain(|(index, _)| *index < known);
        for (index, candidate) in candidates.iter().enumerate().skip(known) {
            if (index - known) % PREFETCHED_MAX == 0 {
                source
                    .prefetch(candidates.get(index..candidates.len().min(index + PREFETCHED_MAX))?);
            }
            let work_max = if effort == Effort::Brief { work_left } else { usize::MAX };
            let (work, hit) = source.test(candidate, work_max);
            work_left = work_left.saturating_sub(work);
            hits.extend(hit.filter(|hit| query.is_after_cursor(hit)).map(|hit| (index, hit)));
            if work > work_max {
                return None;
            }
            if hits.len() >= query.limit || work_left == 0 {
                next =
                    (next.is_some() || index + 1 < candidates.len()).then(|| query.rank(candidate));
                break;
            }
        }
        tested = candidates;
        let is_spent = work_left == 0 || listed.limit == candidates_max;
        if next.is_none() || hits.len() >= query.limit || is_spent && effort == Effort::Full {
            let mut items: Vec<_> = hits.into_iter().map(|(_, hit)| hit).collect();
            items.retain(|hit| next.as_ref().is_none_or(|end| !query.is_after(hit, end)));
            items.sort_by_cached_key(|hit| query.rank(hit));
            return Some(SpatialPage { items, next });
        }
        if is_spent {
            return None;
        }
        // A third more than the rate of the matches so far would need.
        let needed = listed.limit * query.limit * 8 / (6 * hits.len() + 3);
        listed.limit = needed.max(listed.limit * 3 / 2).min(candidates_max);
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;
    use crate::{
        model::{object::Version, time::UnixMs},
        spatial::PositionIndex,
        world::{Area, Geometry, Position, Shape, World},
    };

    /// An object matches if its version is below a bound.
    struct Source<'a> {
        index: &'a PositionIndex,
        bound: u64,
        work: usize,
        tests: usize,
    }

    impl CandidateSource for Source<'_> {
        fn candidates(&mut self, query: &SpatialQuery) -> Option<SpatialPage> {
            Some(self.index.page(query, UnixMs(0)))
        }

        fn test(&mut self, candidate: &PlacedObject, _: usize) -> (usize, Option<PlacedObject>) {
            self.tests += 1;
            (self.work, (candidate.version.time < self.bound).then(|| candidate.clone()))
        }
    }

    #[test]
    fn pages_have_each_match_once_and_stay_within_the_budget() {
        let rng = &mut SmallRng::seed_from_u64(1);
        let objects: Vec<_> = (0..10_000)
            .map(|number| {
                let at = Position {
                    x: rng.random_range(-180..180).into(),
                    y: rng.random_range(-90..=90).into(),
                };
                let version = Version { time: rng.random_range(0..1_000), node: 0 };
                let id = format!("o{number}").parse().unwrap();
                PlacedObject { id, at, z: None, moved: version, version, expires_at: None }
            })
            .collect();
        let index = PositionIndex::load(objects.clone());
        for (bound, work, limit) in
            [(0, 1, 10), (1, 1, 3), (20, 1, 10), (20, 500, 100), (500, 1, 1_000)]
        {
            let near = SpatialQuery::near(Position { x: 170.0, y: 60.0 }, limit);
            let within =
                SpatialQuery::within(Area::new(Shape::Box(World::EARTH.bounds())).unwrap(), limit);
            for mut query in [near.clone(), near.in_geometry(Geometry::Earth).unwrap(), within] {
                let mut expected: Vec<_> =
                    objects.iter().filter(|it| it.version.time < bound).cloned().collect();
                expected.sort_by_cached_key(|it| query.rank(it));
                let mut found = Vec::new();
                loop {
                    let mut source = Source { index: &index, bound, work, tests: 0 };
                    let page = filtered_page(&query, Effort::Full, &mut source).unwrap();
                    assert!(page.items.len() <= limit && source.tests <= 8_192.min(160_000 / work));
                    let brief = filtered_page(&query, Effort::Brief, &mut source);
                    assert!(brief.is_none_or(|brief| brief == page));
                    found.extend(page.items);
                    let Some(next) = page.next else { break };
                    assert!(query.after.replace(next) < query.after);
                }
                assert_eq!(found, expected, "{query:?}");
            }
        }
    }
}
