//! Chooses sites among sampled positions, so that the cells alone leave as little as possible to spill.

use crate::world::{Geometry, Origin, Position};

/// The most positions that are tried for one site, and the distances that a search may compute for that.
const CANDIDATES_MAX: usize = 64;
const DISTANCES_MAX: usize = 200_000_000;
/// Sites that are added together are each chosen again this often, unless they are more than `REFINED_MAX`.
const REFINEMENTS: usize = 3;
const REFINED_MAX: usize = 8;
/// The part of the load that must stop spilling for an existing site to move.
const MOVE_GAIN_MIN: f64 = 0.1;

/// A weighted point, and the site nearest to it so far.
#[derive(Clone, Copy)]
struct Point {
    at: Position,
    weight: f64,
    owner: Option<usize>,
    distance: f64,
}

pub(super) struct SiteSearch {
    geometry: Geometry,
    /// Their weights add up to 1.
    points: Vec<Point>,
    /// The load that each group may have.
    caps: Vec<f64>,
}

impl SiteSearch {
    /// Returns `None` if the points have no weight.
    pub fn new(geometry: Geometry, points: &[(Position, f64)], caps: Vec<f64>) -> Option<Self> {
        let sum =
            Some(points.iter().map(|(_, weight)| weight).sum::<f64>()).filter(|sum| *sum > 0.0)?;
        let point = |&(at, weight): &(Position, f64)| Point {
            at,
            weight: weight / sum,
            owner: None,
            distance: f64::INFINITY,
        };
        Some(Self { geometry, points: points.iter().map(point).collect(), caps })
    }

    /// Fills in the missing sites. If none is missing, it moves the least useful one if that is worth it.
    pub fn complete(mut self, sites: &mut [Option<Position>]) {
        let missing = sites.iter().enumerate().filter(|(_, site)| site.is_none());
        let missing: Vec<_> = missing.map(|(group, _)| group).collect();
        self.assign(sites);
        if missing.is_empty() {
            return self.move_lightest(sites);
        }
        let passes = if (2..=REFINED_MAX).contains(&missing.len()) { REFINEMENTS } else { 0 };
        let count = DISTANCES_MAX / (self.points.len() * missing.len() * (passes + 1));
        for pass in 0..=passes {
            for group in &missing {
                self.choose(sites, *group, self.candidates(count, pass + group));
            }
        }
    }

    fn move_lightest(&mut self, sites: &mut [Option<Position>]) {
        let (before, mut moved) = (self.loads(None), sites.to_vec());
        let lightest = before.iter().enumerate().min_by(|(_, a), (_, b)| a.total_cmp(b));
        let Some((group, _)) = lightest.filter(|_| self.excess(&before) >= MOVE_GAIN_MIN) else {
            return;
        };
        self.choose(&mut moved, group, self.candidates(CANDIDATES_MAX, 0));
        if self.excess(&before) - self.excess(&self.loads(None)) >= MOVE_GAIN_MIN {
            sites.copy_from_slice(&moved);
        }
    }

    /// Returns positions at equal intervals of weight. Each `round` has other ones.
    fn candidates(&self, count: usize, round: usize) -> Vec<Position> {
        let step = 1.0 / count.clamp(1, CANDIDATES_MAX) as f64;
        let mut until_next = step * (0.5 + round as f64 * std::f64::consts::GOLDEN_RATIO).fract();
        let picked = self.points.iter().filter(|point| {
            until_next -= point.weight;
            let is_picked = until_next < 0.0;
            until_next = until_next.rem_euclid(step);
            is_picked
        });
        picked.map(|point| point.at).collect()
    }

    /// Gives a group the best of the candidates and of its current site.
    fn choose(&mut self, sites: &mut [Option<Position>], group: usize, candidates: Vec<Position>) {
        let current = sites.get_mut(group).and_then(Option::take);
        if current.is_some() {
            self.assign(sites);
        }
        let cost = |site: Position| {
            let loads = self.loads(Some((group, site)));
            // Of sites that leave equal excess, the one that evens the loads out wins.
            let squares: f64 =
                loads.iter().zip(&self.caps).map(|(load, cap)| load * load / cap).sum();
            (self.excess(&loads) + 0.1 * squares, site)
        };
        let best =
            current.into_iter().chain(candidates).map(cost).min_by(|a, b| a.0.total_cmp(&b.0));
        if let Some(((_, site), slot)) = best.zip(sites.get_mut(group)) {
            *slot = Some(site);
            self.add(group, site);
        }
    }

    fn assign(&mut self, sites: &[Option<Position>]) {
        self.points
            .iter_mut()
            .for_each(|point| (point.owner, point.distance) = (None, f64::INFINITY));
        for (group, site) in sites.iter().enumerate() {
            site.iter().for_each(|site| self.add(group, *site));
        }
    }

    fn add(&mut self, group: usize, site: Position) {
        let origin = Origin::new(self.geometry, site);
        for point in &mut self.points {
            let distance = origin.distance_squared(point.at);
            if distance < point.distance {
                (point.owner, point.distance) = (Some(group), distance);
            }
        }
    }

    /// Returns the weight in each cell, with one more site if that is given.
    fn loads(&self, added: Option<(usize, Position)>) -> Vec<f64> {
        let added = added.map(|(group, site)| (group, Origin::new(self.geometry, site)));
        let mut loads = vec![0.0; self.caps.len()];
        for point in &self.points {
            let taken =
                added.as_ref().filter(|(_, site)| site.distance_squared(point.at) < point.distance);
            let owner = taken.map(|(group, _)| *group).or(point.owner);
            owner
                .and_then(|owner| loads.get_mut(owner))
                .into_iter()
                .for_each(|it| *it += point.weight);
        }
        loads
    }

    fn excess(&self, loads: &[f64]) -> f64 {
        loads.iter().zip(&self.caps).map(|(load, cap)| (load - cap).max(0.0)).sum()
    }
}
