//! Merges the spatial pages of a group's members into one. An object's newest position wins over
//! the copies of lagging members.
//!
//! Members are not trusted: a page that does not match the query is ignored.

use std::collections::{BTreeMap, BTreeSet};

use super::{PlacedObject, Positions, Rank, SpatialPage, SpatialQuery};
use crate::{
    group::table::Configuration,
    model::hlc::is_live,
    model::{node_id::NodeId, object::ObjectId, time::UnixMs},
    register::ReplicaSet,
};

/// Returns whether the responders intersect every write quorum, so that one of them has each
/// object's newest state.
pub fn covers_all_writes(configuration: &Configuration, responded: &BTreeSet<NodeId>) -> bool {
    if configuration.is_forced() {
        return configuration.participants().is_subset(responded);
    }
    !configuration.layouts().any(|layout| layout.loses_majority(|node| !responded.contains(node)))
}

/// Merges several members' pages into one.
#[derive(Debug)]
pub struct SpatialMerge {
    query: SpatialQuery,
    now: UnixMs,
    positions: Positions,
    /// The rank up to which the result is complete; `None` means to the end.
    until: Option<Rank>,
    found: BTreeMap<ObjectId, Vec<(NodeId, PlacedObject)>>,
    responded: BTreeSet<NodeId>,
    rows: BTreeMap<Rank, PlacedObject>,
}

impl SpatialMerge {
    pub fn new(query: SpatialQuery, now: UnixMs) -> Self {
        let (found, responded, rows) = Default::default();
        Self { query, now, positions: Positions::Persisted, until: None, found, responded, rows }
    }

    /// Sets the positions that the members report. Live ones differ between replicas as a matter of
    /// course, and the newest counts.
    #[must_use]
    pub fn of_positions(self, positions: Positions) -> Self {
        Self { positions, ..self }
    }

    /// Adds a member's page. Returns `false` and ignores the page if it does not match the query.
    pub fn add_page(&mut self, from: NodeId, page: SpatialPage) -> bool {
        let ranks: Vec<_> = page.items.iter().map(|item| self.query.rank(item)).collect();
        let is_behind = |rank: &Rank| self.query.after.as_ref().is_none_or(|after| rank > after);
        let is_valid = page.items.len() <= self.query.limit
            && ranks.is_sorted_by(|one, next| one < next)
            && ranks.iter().chain(&page.next).all(is_behind)
            && page.next.as_ref().is_none_or(|next| ranks.last() <= Some(next));
        if !is_valid {
            return false;
        }
        self.responded.insert(from);
        for item in page.items {
            self.found.entry(item.id.clone()).or_default().push((from, item));
        }
        self.until = [self.until.take(), page.next].into_iter().flatten().min();
        true
    }

    /// Returns the members whose pages were accepted.
    pub fn responded(&self) -> &BTreeSet<NodeId> {
        &self.responded
    }

    /// Finishes collecting pages. Returns the newest copy of each object on which the replicas
    /// disagree; the caller must read its current position. Copies on non-replicas are ignored.
    pub fn find_disputed(&mut self, configuration: &Configuration) -> Vec<PlacedObject> {
        let mut disputed = Vec::new();
        let is_after_end = |item: &PlacedObject| {
            self.until.as_ref().is_some_and(|until| self.query.rank(item) > *until)
        };
        let found = std::mem::take(&mut self.found);
        // Drop objects whose copies all rank after the end: a member with a nearer copy would have
        // listed it.
        let found: Vec<_> = found
            .into_iter()
            .filter(|(_, copies)| copies.iter().any(|(_, copy)| !is_after_end(copy)))
            .collect();
        for (id, mut copies) in found {
            let set = ReplicaSet::of(&id, configuration);
            copies.retain(|(node, _)| set.index_of(*node).is_some());
            let stamp = |item: &PlacedObject| (item.version, item.moved);
            let asked = set.nodes().filter(|(_, node)| self.responded.contains(node)).count();
            copies.sort_by_key(|(_, copy)| stamp(copy));
            let (oldest, count) = (copies.first().map(|(_, copy)| stamp(copy)), copies.len());
            let Some((_, newest)) = copies.pop() else { continue };
            let is_moving = self.positions != Positions::Persisted
                && is_live(newest.moved)
                && oldest.is_some_and(|(version, _)| version == newest.version);
            let is_one = count == asked && (is_moving || oldest == Some(stamp(&newest)));
            if is_one {
                self.insert_row(newest);
            } else {
                disputed.push(newest);
            }
        }
        disputed
    }

    /// Takes a locked object out of the merge, and returns a member's copy of it, if there is one.
    /// The caller must read it (transaction rule 8).
    pub fn take(&mut self, id: &ObjectId) -> Option<PlacedObject> {
        self.found.remove(id)?.into_iter().map(|(_, copy)| copy).max_by_key(|copy| copy.version)
    }

    /// Adds the current position of a disputed object; `None` if it does not exist or has no
    /// position.
    pub fn resolve(&mut self, item: Option<PlacedObject>) {
        item.into_iter().for_each(|item| self.insert_row(item));
    }

    fn insert_row(&mut self, item: PlacedObject) {
        let rank = self.query.rank(&item);
        let is_behind = self.query.after.as_ref().is_none_or(|after| rank > *after);
        if is_behind && self.query.wants(&item, self.now) {
            self.rows.insert(rank, item);
        }
    }

    /// Returns the merged page. It may be short even if more objects follow.
    pub fn page(self) -> SpatialPage {
        let Self { query, mut until, mut rows, .. } = self;
        if let Some(until) = &until {
            rows.retain(|rank, _| rank <= until);
        }
        if rows.len() > query.limit {
            until = rows.keys().nth(query.limit.saturating_sub(1)).cloned();
        }
        SpatialPage { items: rows.into_values().take(query.limit).collect(), next: until }
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;
    use crate::{
        group::view::Founder,
        model::object::Version,
        register::replicas,
        spatial::PositionIndex,
        world::{Area, Bounds, Circle, Position, Shape},
    };

    /// Uses few distinct positions, so that many distances tie.
    fn random_position(rng: &mut SmallRng) -> Position {
        let mut side = || f64::from(rng.random_range(0..=16));
        Position { x: side(), y: side() }
    }

    fn draw_query(rng: &mut SmallRng) -> SpatialQuery {
        let from = random_position(rng);
        let radius = f64::from(rng.random_range(0..12));
        let shape = match rng.random_range(0..4) {
            0 => None,
            1 => Some(Shape::Circle(Circle { centre: from, radius })),
            2 => Some(Shape::Polygon(vec![
                Position { x: 1.0, y: 1.0 },
                Position { x: 15.0, y: 3.0 },
                Position { x: 6.0, y: 14.0 },
            ])),
            _ => Bounds::around([from, random_position(rng)]).map(Shape::Box),
        };
        SpatialQuery {
            from: rng.random_bool(0.6).then_some(from),
            area: shape.map(|shape| Area::new(shape).unwrap()),
            prefix: if rng.random_bool(0.3) { "o1".into() } else { String::new() },
            heights: (rng.random_bool(0.2).then_some(3.0), None),
            after: None,
            limit: rng.random_range(1..12),
        }
    }

    /// Goal: paging through any query yields each matching object once, in order. Method: random
    /// moving objects on members of which some lag, compared with a sorted list.
    #[test]
    fn merged_pages_match_brute_force() {
        let now = UnixMs(1_000_000);
        for seed in 0..3_000 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let count = rng.random_range(1..=5);
            let members: BTreeSet<_> =
                (1..=count).map(|key| Founder::example(key).this.node).collect();
            let configuration = Configuration::stable(1, members.clone(), 3);
            let mut indexes: BTreeMap<_, _> =
                members.iter().map(|node| (*node, PositionIndex::default())).collect();
            let mut truth = BTreeMap::new();
            for time in 1..rng.random_range(2..200) {
                let id = ObjectId::parse(&format!("o{}", rng.random_range(0..40))).unwrap();
                let version = Version { time, node: 1 };
                let item = PlacedObject {
                    id: id.clone(),
                    at: random_position(&mut rng),
                    z: rng.random_bool(0.5).then(|| f64::from(rng.random_range(0..6))),
                    moved: version,
                    version: Version::default(),
                    expires_at: None,
                };
                let is_gone = rng.random_bool(0.15);
                let set = replicas(&id, &members, 3);
                // A quorum has the write; one replica may have missed it.
                let misses = set.len() == 3 && rng.random_bool(0.2);
                for node in set.iter().skip(usize::from(misses)) {
                    let index = indexes.get_mut(node).unwrap();
                    if is_gone { index.remove(&id) } else { index.put(item.clone()) }
                }
                if is_gone {
                    truth.remove(&id)
                } else {
                    truth.insert(id, item)
                };
            }
            let mut query = draw_query(&mut rng);
            let mut wanted: Vec<_> =
                truth.values().filter(|item| query.wants(item, now)).cloned().collect();
            wanted.sort_by_key(|item| query.rank(item));
            let mut found = Vec::new();
            loop {
                let mut merge = SpatialMerge::new(query.clone(), now);
                for (node, index) in &indexes {
                    assert!(merge.add_page(*node, index.page(&query, now)), "NOMAD_SEED={seed}");
                }
                for newest in merge.find_disputed(&configuration) {
                    merge.resolve(truth.get(&newest.id).cloned());
                }
                let page = merge.page();
                assert!(page.items.len() <= query.limit, "NOMAD_SEED={seed}");
                found.extend(page.items);
                query.after = page.next;
                if query.after.is_none() {
                    break;
                }
            }
            assert_eq!(found, wanted, "NOMAD_SEED={seed}: {query:?}");
        }
    }
}
