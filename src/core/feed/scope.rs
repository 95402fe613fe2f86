//! Scopes, the units of a subscription, and an index that finds the scopes of an object.

use std::collections::BTreeMap;

use rstar::{AABB, RTree, RTreeObject};
use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};

use crate::{
    model::object::ObjectId,
    world::{Bounds, Position},
};

/// Identifies a scope of one subscriber. Never reused.
pub type ScopeId = u64;

/// A set of objects that a node follows on behalf of its clients.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Scope {
    pub range: ScopeRange,
    /// Whether changes include values.
    pub with_values: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ScopeRange {
    Id(ObjectId),
    Prefix(String),
    /// The objects with a prefix in a rectangle.
    Region(Rectangle, String),
}

/// A rectangle that can be a key: the bit patterns of its minimum and maximum coordinates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rectangle([u64; 4]);

impl From<Bounds> for Rectangle {
    fn from(Bounds { min, max }: Bounds) -> Self {
        Self([min.x, min.y, max.x, max.y].map(f64::to_bits))
    }
}

impl Rectangle {
    pub fn bounds(self) -> Bounds {
        let [min_x, min_y, max_x, max_y] = self.0.map(f64::from_bits);
        Bounds { min: Position { x: min_x, y: min_y }, max: Position { x: max_x, y: max_y } }
    }
}

impl Scope {
    /// Checks a scope from another node. The R-tree panics on numbers that are not finite, and
    /// multiplies side lengths.
    pub fn is_valid(&self) -> bool {
        let is_short = |prefix: &String| prefix.len() <= ObjectId::BYTES_MAX;
        match &self.range {
            ScopeRange::Id(_) => true,
            ScopeRange::Prefix(prefix) => is_short(prefix),
            ScopeRange::Region(Rectangle(numbers), prefix) => {
                is_short(prefix) && numbers.iter().all(|bits| f64::from_bits(*bits).abs() < 1e100)
            }
        }
    }
}

/// A scope that an object belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScopeMatch {
    pub scope: ScopeId,
    pub with_values: bool,
}

/// Finds the scopes that contain an object, at a cost that grows with their number and hardly with
/// the number of others.
#[derive(Debug, Default)]
pub struct ScopeIndex {
    scopes: FxHashMap<ScopeId, Scope>,
    ids: BTreeMap<ObjectId, Vec<ScopeMatch>>,
    prefixes: PrefixMap<Vec<ScopeMatch>>,
    regions: RTree<Region>,
    /// For each prefix of a region, the number of its regions without and with values.
    region_prefixes: PrefixMap<[usize; 2]>,
}

#[derive(Debug, PartialEq)]
struct Region {
    envelope: AABB<[f64; 2]>,
    prefix: String,
    found: ScopeMatch,
}

impl Region {
    fn new(rectangle: Rectangle, prefix: &str, found: ScopeMatch) -> Self {
        let Bounds { min, max } = rectangle.bounds();
        let envelope = AABB::from_corners([min.x, min.y], [max.x, max.y]);
        Self { envelope, prefix: prefix.to_owned(), found }
    }
}

impl RTreeObject for Region {
    type Envelope = AABB<[f64; 2]>;

    fn envelope(&self) -> Self::Envelope {
        self.envelope
    }
}

impl ScopeIndex {
    /// Returns whether an object is in a scope at some position.
    pub(super) fn may_match(&self, id: &ObjectId) -> bool {
        self.region_prefixes.matching(id).next().is_some()
            || self.prefixes.matching(id).next().is_some()
            || self.ids.contains_key(id)
    }

    pub fn len(&self) -> usize {
        self.scopes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.scopes.is_empty()
    }

    pub fn get(&self, id: ScopeId) -> Option<&Scope> {
        self.scopes.get(&id)
    }

    /// Adds a [valid](Scope::is_valid) scope, or replaces the one with this id.
    pub fn insert(&mut self, id: ScopeId, scope: Scope) {
        self.remove(id);
        let found = ScopeMatch { scope: id, with_values: scope.with_values };
        match &scope.range {
            ScopeRange::Id(object) => self.ids.entry(object.clone()).or_default().push(found),
            ScopeRange::Prefix(prefix) => self.prefixes.update(prefix, |all| all.push(found)),
            ScopeRange::Region(rectangle, prefix) => {
                self.regions.insert(Region::new(*rectangle, prefix, found));
                self.region_prefixes.update(prefix, |counts| *count(counts, found) += 1);
            }
        }
        self.scopes.insert(id, scope);
    }

    pub fn remove(&mut self, id: ScopeId) -> Option<Scope> {
        let scope = self.scopes.remove(&id)?;
        let found = ScopeMatch { scope: id, with_values: scope.with_values };
        let remove = |all: &mut Vec<ScopeMatch>| all.retain(|other| *other != found);
        match &scope.range {
            ScopeRange::Id(object) => {
                self.ids.get_mut(object).map(remove);
                if self.ids.get(object).is_some_and(Vec::is_empty) {
                    self.ids.remove(object);
                }
            }
            ScopeRange::Prefix(prefix) => self.prefixes.update(prefix, remove),
            ScopeRange::Region(rectangle, prefix) => {
                self.regions.remove(&Region::new(*rectangle, prefix, found));
                self.region_prefixes.update(prefix, |counts| *count(counts, found) -= 1);
            }
        }
        Some(scope)
    }

    /// Returns the scopes on exactly this id.
    pub fn of_id(&self, id: &ObjectId) -> impl Iterator<Item = ScopeMatch> {
        self.ids.get(id).into_iter().flatten().copied()
    }

    /// Returns the scopes of an object that is at any of `positions`, some perhaps repeatedly.
    pub fn of_object<'a>(
        &'a self,
        id: &'a ObjectId,
        positions: &'a [Option<Position>],
    ) -> impl Iterator<Item = ScopeMatch> + 'a {
        let regions = positions.iter().flatten().flat_map(|at| {
            self.regions.locate_in_envelope_intersecting(AABB::from_point([at.x, at.y]))
        });
        let regions = regions.filter(|region| id.as_str().starts_with(&region.prefix));
        let prefixes = self.prefixes.matching(id).flatten().copied();
        self.of_id(id).chain(prefixes).chain(regions.map(|region| region.found))
    }

    /// Returns `Some` if a region may contain an object whose position is unknown: `true` if one of
    /// them wants values.
    pub fn any_region(&self, id: &ObjectId) -> Option<bool> {
        self.region_prefixes.matching(id).map(|[_, with_values]| *with_values > 0).max()
    }
}

fn count([without, with]: &mut [usize; 2], found: ScopeMatch) -> &mut usize {
    if found.with_values { with } else { without }
}

/// A map from prefixes. A lookup takes one search for each length that is in use.
#[derive(Debug, Default)]
struct PrefixMap<V>(BTreeMap<usize, BTreeMap<String, V>>);

impl<V: Default + PartialEq> PrefixMap<V> {
    /// Changes a prefix's value. The default value stands for an absent one.
    fn update(&mut self, prefix: &str, change: impl FnOnce(&mut V)) {
        let of_length = self.0.entry(prefix.len()).or_default();
        let value = of_length.entry(prefix.to_owned()).or_default();
        change(value);
        if *value == V::default() {
            of_length.remove(prefix);
        }
        if of_length.is_empty() {
            self.0.remove(&prefix.len());
        }
    }

    fn matching<'a>(&'a self, id: &'a ObjectId) -> impl Iterator<Item = &'a V> {
        let id = id.as_str();
        let shorter = self.0.iter().take_while(move |(len, _)| **len <= id.len());
        shorter.filter_map(|(len, of_length)| of_length.get(id.get(..*len)?))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;

    fn text(rng: &mut SmallRng, len_min: usize) -> String {
        let len = rng.random_range(len_min..4);
        (0..len).map(|_| ['a', 'é'][rng.random_range(0..2)]).collect()
    }

    fn point(rng: &mut SmallRng) -> Position {
        Position { x: f64::from(rng.random_range(0..6)), y: f64::from(rng.random_range(0..6)) }
    }

    #[test]
    fn index_finds_the_same_scopes_as_a_scan() {
        for seed in 0..50 {
            let rng = &mut SmallRng::seed_from_u64(seed);
            let (mut index, mut all) = (ScopeIndex::default(), BTreeMap::new());
            for _ in 0..200 {
                let key = rng.random_range(0..40);
                let bounds = Bounds::around([point(rng), point(rng)]).unwrap();
                let range = match rng.random_range(0..4) {
                    0 => ScopeRange::Id(text(rng, 1).parse().unwrap()),
                    1 => ScopeRange::Prefix(text(rng, 0)),
                    2 => ScopeRange::Region(bounds.into(), text(rng, 0)),
                    _ => {
                        assert_eq!(index.remove(key), all.remove(&key));
                        continue;
                    }
                };
                let scope = Scope { range, with_values: rng.random() };
                index.insert(key, scope.clone());
                all.insert(key, scope);

                let (id, at): (ObjectId, _) = (text(rng, 1).parse().unwrap(), point(rng));
                let contains = |scope: &Scope| match &scope.range {
                    ScopeRange::Id(other) => *other == id,
                    ScopeRange::Prefix(prefix) => id.as_str().starts_with(prefix),
                    ScopeRange::Region(rectangle, prefix) => {
                        id.as_str().starts_with(prefix) && rectangle.bounds().contains(at)
                    }
                };
                let expected = all.iter().filter(|(_, scope)| contains(scope)).map(|(key, _)| *key);
                let found: BTreeSet<_> =
                    index.of_object(&id, &[Some(at)]).map(|found| found.scope).collect();
                assert_eq!(found, expected.collect(), "NOMAD_SEED={seed}");
                let regions = all.values().filter(|scope| {
                    matches!(&scope.range, ScopeRange::Region(_, prefix) if id.as_str().starts_with(prefix))
                });
                assert_eq!(index.any_region(&id), regions.map(|scope| scope.with_values).max());
            }
        }
    }
}
