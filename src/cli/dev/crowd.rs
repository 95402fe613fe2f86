//! The walkers that populate the demo's world. On Earth, they stay around cities, and vehicles drive between those.

use std::{f64::consts::TAU, time::Duration};

use futures::{StreamExt as _, stream};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::{
    demo::{GROUPS, NODES, SITES},
    fleet::{CITIES, VEHICLES, Vehicle},
    node::DevNode,
    region::Region,
};
use nomad_core::{
    model::{change::Condition, object::ObjectId, position::Spot},
    world::{Geometry, Position},
};
use nomad_node::WriteOptions;

pub(super) const WALKERS: usize = 300;
pub(super) const STEP_INTERVAL: Duration = Duration::from_millis(100);
/// The length of a step, as a fraction of the region's size.
const STEP_LENGTH: f64 = 0.0012;
/// The largest turn per step, in radians.
const TURN_MAX: f64 = 0.15;
/// The centre and the radius of the crowd, and the multiple of their speed at which walkers join it.
const CROWD_CENTRE: Position = Position { x: 0.38, y: 0.2 };
const CROWD_RADIUS: f64 = 0.06;
const HURRY_FACTOR: f64 = 6.0;
/// The radius around its city that a walker keeps to, and the multiple of its speed there.
const CITY_RADIUS: f64 = 0.02;
const CITY_FACTOR: f64 = 0.1;
const CREATES_IN_FLIGHT_MAX: usize = 32;

/// An object on a random walk. Its coordinates are fractions of the region's size.
struct Walker {
    id: ObjectId,
    x: f64,
    y: f64,
    heading: f64,
    city: Option<Position>,
}

impl Walker {
    fn new(number: usize, region: Region, rng: &mut SmallRng) -> Option<Self> {
        let id = ObjectId::parse(&format!("walker:{number}")).ok()?;
        let city = CITIES.get(number % CITIES.len()).filter(|_| region.geometry == Geometry::Earth);
        let city = city.map(|city| region.fractions(city.at));
        let mut walker = Self {
            id,
            heading: rng.random_range(0.0..TAU),
            x: rng.random(),
            y: rng.random(),
            city,
        };
        if let Some(city) = city {
            walker.x = city.x + (2.0 * walker.x - 1.0) * CITY_RADIUS;
            walker.y = city.y + (2.0 * walker.y - 1.0) * CITY_RADIUS;
        }
        Some(walker)
    }

    /// Takes one step, towards the crowd or its city if it is outside that, or turns round at the border.
    fn step(&mut self, has_crowd: bool, rng: &mut SmallRng) {
        let goal = if has_crowd { Some(CROWD_CENTRE) } else { self.city };
        let radius = if has_crowd { CROWD_RADIUS } else { CITY_RADIUS };
        let (dx, dy) = goal.map_or((0.0, 0.0), |goal| (goal.x - self.x, goal.y - self.y));
        let heading = if dx.hypot(dy) > radius { dy.atan2(dx) } else { self.heading };
        let usual = if self.city.is_some() { CITY_FACTOR } else { 1.0 };
        let speed = if dx.hypot(dy) > CROWD_RADIUS { HURRY_FACTOR } else { usual };
        self.heading = heading + rng.random_range(-TURN_MAX..TURN_MAX);
        let x = self.x + speed * STEP_LENGTH * self.heading.cos();
        let y = self.y + speed * STEP_LENGTH * self.heading.sin();
        if (0.0..=1.0).contains(&x) && (0.0..=1.0).contains(&y) {
            (self.x, self.y) = (x, y);
        } else {
            self.heading += TAU / 2.0;
        }
    }

    fn position(&self, region: Region) -> Position {
        region.at(self.x, self.y)
    }
}

/// Returns the index of the super-peer whose site is nearest.
fn nearest_site(region: Region, at: Position) -> usize {
    let distance = |&(x, y): &(f64, f64)| region.geometry.distance(region.at(x, y), at);
    let distances = SITES.iter().map(distance).enumerate();
    distances.min_by(|a, b| a.1.total_cmp(&b.1)).map_or(0, |(index, _)| index)
}

/// Returns the node that takes the moves at a position, as a game would connect its players: the
/// first ready one of the nearest group, else of any group.
fn node_at(region: Region, at: Position, is_ready: &[bool; NODES]) -> Option<usize> {
    let mut candidates = (nearest_site(region, at)..NODES).step_by(GROUPS).chain(0..NODES);
    candidates.find(|index| is_ready.get(*index) == Some(&true))
}

/// All moving objects of the demo.
pub(super) struct Crowd {
    walkers: Vec<Walker>,
    pub vehicles: Vec<Vehicle>,
    region: Region,
    rng: SmallRng,
}

impl Crowd {
    pub(super) fn new(region: Region) -> Self {
        let mut rng = SmallRng::seed_from_u64(0);
        let walkers =
            (0..WALKERS).filter_map(|number| Walker::new(number, region, &mut rng)).collect();
        let count = if region.geometry == Geometry::Earth { VEHICLES } else { 0 };
        let vehicles = (0..count).filter_map(|number| Vehicle::new(number, &mut rng)).collect();
        Self { walkers, vehicles, region, rng }
    }

    /// Creates or replaces the walkers' objects, each at the nearest super-peer.
    ///
    /// # Errors
    /// Names the first walker that could not be written, and the reason.
    pub(super) async fn create(&self, nodes: &[&DevNode]) -> Result<(), String> {
        let puts = self.walkers.iter().map(async |walker| {
            let at = walker.position(self.region);
            let (spot, condition) = (Some(Spot::of(at)), Some(Condition::Any));
            let options = WriteOptions { spot, condition, ..WriteOptions::safe() };
            let (id, dev) = (walker.id.as_str(), nodes.get(nearest_site(self.region, at))?);
            let put = dev.enter(dev.node.put(id, r#"{"gold":100}"#, options)).await;
            put.err().map(|error| format!("{id} was not created: {error}"))
        });
        let errors: Vec<_> =
            stream::iter(puts).buffer_unordered(CREATES_IN_FLIGHT_MAX).collect().await;
        errors.into_iter().flatten().next().map_or(Ok(()), Err)
    }

    /// Moves every object by one step.
    pub(super) fn step(&mut self, has_crowd: bool) {
        self.walkers.iter_mut().for_each(|walker| walker.step(has_crowd, &mut self.rng));
        self.vehicles.iter_mut().for_each(|vehicle| vehicle.drive(&mut self.rng));
    }

    /// Returns whether a device at this position reports to the node `index`.
    pub(super) fn reports_to(&self, at: Position, index: usize, is_ready: &[bool; NODES]) -> bool {
        node_at(self.region, at, is_ready) == Some(index)
    }

    /// Returns the positions of the walkers that report to the node `index`.
    pub(super) fn moves(&self, index: usize, is_ready: &[bool; NODES]) -> Vec<(ObjectId, Spot)> {
        let walkers = self.walkers.iter().map(|walker| (&walker.id, walker.position(self.region)));
        let own = walkers.filter(|(_, at)| self.reports_to(*at, index, is_ready));
        own.map(|(id, at)| (id.clone(), Spot::of(at))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nomad_core::world::World;

    #[test]
    fn walkers_stay_inside_world_and_cross_cells() {
        let Crowd { mut walkers, mut rng, region, .. } =
            Crowd::new(Region::of(World::plane(1.0, 1.0)));
        let mut crossings = 0;
        for _ in 0..2_000 {
            for walker in &mut walkers {
                let site = nearest_site(region, walker.position(region));
                walker.step(false, &mut rng);
                assert!((0.0..=1.0).contains(&walker.x) && (0.0..=1.0).contains(&walker.y));
                crossings += usize::from(nearest_site(region, walker.position(region)) != site);
            }
        }
        assert!(crossings > WALKERS / 2, "{crossings}");
    }

    #[test]
    fn every_walker_uses_one_ready_node() {
        let crowd = Crowd::new(Region::of(World::plane(1.0, 1.0)));
        let users = |killed: &[usize]| {
            let is_ready = std::array::from_fn(|index| !killed.contains(&index));
            let counts: Vec<_> = (0..NODES).map(|it| crowd.moves(it, &is_ready).len()).collect();
            assert_eq!(counts.iter().sum::<usize>(), WALKERS);
            (0..NODES).filter(|index| counts[*index] > 0).collect::<Vec<_>>()
        };
        assert_eq!(users(&[]), [0, 1, 2]);
        assert_eq!(users(&[0]), [1, 2, 3], "another member of its group");
        assert_eq!(users(&[0, 3, 6]), [1, 2], "another group");
    }
}
