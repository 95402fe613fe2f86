//! The walkers that populate the demo's world. On Earth, some further ones are vehicles.

use std::{f64::consts::TAU, time::Duration};

use futures::{StreamExt as _, stream};
use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};

use super::{
    demo::{GROUPS, NODES, SITES},
    fleet::{self, VEHICLES},
    node::DevNode,
    region::Region,
};
use nomad_core::{
    model::{change::Condition, object::ObjectId, position::Spot},
    world::Geometry,
};
use nomad_node::WriteOptions;

pub(super) const WALKERS: usize = 300;
pub(super) const STEP_INTERVAL: Duration = Duration::from_millis(100);
/// The length of a step, as a fraction of the region's size.
const STEP_LENGTH: f64 = 0.0012;
/// The largest turn per step, in radians.
const TURN_MAX: f64 = 0.15;
/// The centre and the radius of the crowd, and the multiple of their speed at which walkers join it.
const CROWD_CENTRE: (f64, f64) = (0.38, 0.2);
const CROWD_RADIUS: f64 = 0.06;
const HURRY_FACTOR: f64 = 6.0;
/// The speed of a vehicle, as a multiple of a walker's.
const VEHICLE_FACTOR: f64 = 2.5;
const CREATES_IN_FLIGHT_MAX: usize = 32;

/// An object on a random walk. Its coordinates are fractions of the region's size.
struct Walker {
    id: ObjectId,
    x: f64,
    y: f64,
    heading: f64,
    /// For a vehicle, the site that it drives to.
    destination: Option<usize>,
}

impl Walker {
    fn new(number: usize, rng: &mut SmallRng) -> Option<Self> {
        let destination = number.checked_sub(WALKERS);
        let id =
            destination.map_or(format!("walker:{number}"), |number| format!("vehicle:{number}"));
        let id = ObjectId::parse(&id).ok()?;
        Some(Self {
            id,
            heading: rng.random_range(0.0..TAU),
            x: rng.random(),
            y: rng.random(),
            destination,
        })
    }

    /// Drives one step towards a site. From its centre, it goes on to another.
    fn drive(&mut self, site: usize, rng: &mut SmallRng) {
        let ((x, y), step) = (fleet::site_centre(site), VEHICLE_FACTOR * STEP_LENGTH);
        let distance = (x - self.x).hypot(y - self.y);
        if distance < step {
            self.destination = Some(rng.random_range(0..fleet::SITES));
        } else {
            self.x += (x - self.x) * step / distance;
            self.y += (y - self.y) * step / distance;
        }
    }

    /// Takes one step, towards the crowd if it is outside one, or turns round at the border.
    fn step(&mut self, has_crowd: bool, rng: &mut SmallRng) {
        let (dx, dy) = (CROWD_CENTRE.0 - self.x, CROWD_CENTRE.1 - self.y);
        let is_joining = has_crowd && dx.hypot(dy) > CROWD_RADIUS;
        let (heading, speed) =
            if is_joining { (dy.atan2(dx), HURRY_FACTOR) } else { (self.heading, 1.0) };
        self.heading = heading + rng.random_range(-TURN_MAX..TURN_MAX);
        let x = self.x + speed * STEP_LENGTH * self.heading.cos();
        let y = self.y + speed * STEP_LENGTH * self.heading.sin();
        if (0.0..=1.0).contains(&x) && (0.0..=1.0).contains(&y) {
            (self.x, self.y) = (x, y);
        } else {
            self.heading += TAU / 2.0;
        }
    }

    /// Returns the index of the super-peer whose site is nearest.
    fn nearest_site(&self, region: Region) -> usize {
        let at = region.at(self.x, self.y);
        let distance = |&(x, y): &(f64, f64)| region.geometry.distance(region.at(x, y), at);
        let distances = SITES.iter().map(distance).enumerate();
        distances.min_by(|a, b| a.1.total_cmp(&b.1)).map_or(0, |(index, _)| index)
    }

    /// Returns the node that takes this walker's moves, as a game would connect its players: the
    /// first ready one of the nearest group, else of any group.
    fn node(&self, region: Region, is_ready: &[bool; NODES]) -> Option<usize> {
        let mut candidates = (self.nearest_site(region)..NODES).step_by(GROUPS).chain(0..NODES);
        candidates.find(|index| is_ready.get(*index) == Some(&true))
    }

    fn spot(&self, region: Region) -> Spot {
        Spot::of(region.at(self.x, self.y))
    }
}

/// All walkers of the demo.
pub(super) struct Crowd {
    walkers: Vec<Walker>,
    region: Region,
    rng: SmallRng,
}

impl Crowd {
    pub(super) fn new(region: Region) -> Self {
        let mut rng = SmallRng::seed_from_u64(0);
        let count = WALKERS + if region.geometry == Geometry::Earth { VEHICLES } else { 0 };
        let walkers = (0..count).filter_map(|number| Walker::new(number, &mut rng)).collect();
        Self { walkers, region, rng }
    }

    /// Creates or replaces the walkers' objects, each at the nearest super-peer.
    ///
    /// # Errors
    /// Names the first walker that could not be written, and the reason.
    pub(super) async fn create(&self, nodes: &[&DevNode]) -> Result<(), String> {
        let puts = self.walkers.iter().map(async |walker| {
            let (spot, condition) = (Some(walker.spot(self.region)), Some(Condition::Any));
            let options = WriteOptions { spot, condition, ..WriteOptions::safe() };
            let (id, dev) = (walker.id.as_str(), nodes.get(walker.nearest_site(self.region))?);
            let put = dev.enter(dev.node.put(id, r#"{"gold":100}"#, options)).await;
            put.err().map(|error| format!("{id} was not created: {error}"))
        });
        let errors: Vec<_> =
            stream::iter(puts).buffer_unordered(CREATES_IN_FLIGHT_MAX).collect().await;
        errors.into_iter().flatten().next().map_or(Ok(()), Err)
    }

    /// Moves every walker by one step.
    pub(super) fn step(&mut self, has_crowd: bool) {
        for walker in &mut self.walkers {
            match walker.destination {
                Some(site) => walker.drive(site, &mut self.rng),
                None => walker.step(has_crowd, &mut self.rng),
            }
        }
    }

    /// Returns the positions of the walkers that use the node `index`.
    pub(super) fn moves(&self, index: usize, is_ready: &[bool; NODES]) -> Vec<(ObjectId, Spot)> {
        let own =
            self.walkers.iter().filter(|walker| walker.node(self.region, is_ready) == Some(index));
        own.map(|walker| (walker.id.clone(), walker.spot(self.region))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nomad_core::world::World;

    #[test]
    fn walkers_stay_inside_world_and_cross_cells() {
        let Crowd { mut walkers, mut rng, region } = Crowd::new(Region::of(World::EARTH));
        let mut crossings = 0;
        for _ in 0..2_000 {
            for walker in &mut walkers {
                let site = walker.nearest_site(region);
                walker.step(false, &mut rng);
                assert!((0.0..=1.0).contains(&walker.x) && (0.0..=1.0).contains(&walker.y));
                crossings += usize::from(walker.nearest_site(region) != site);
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
