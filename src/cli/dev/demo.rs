//! `nomad dev --demo`: the layout of its three groups, and the walkers that populate its world.

use std::{f64::consts::TAU, time::Duration};

use futures::{StreamExt as _, future::join_all, stream};
use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};

use nomad_config::Position;
use nomad_core::model::{change::Condition, position::Spot};
use nomad_node::{Node, WriteOptions};

/// The groups' sites, as fractions of the world's width and height.
const SITES: [(f64, f64); 3] = [(0.25, 0.28), (0.75, 0.28), (0.5, 0.75)];
pub(super) const GROUPS: usize = SITES.len();
pub(super) const GROUP_SIZE: usize = 3;
pub(super) const WALKERS: usize = 300;
/// The preferred ports of the first node. The other nodes follow.
pub(super) const FIRST_REST_PORT: u16 = 8080;
pub(super) const FIRST_STORAGE_PORT: u16 = 5001;
pub(super) const STEP_INTERVAL: Duration = Duration::from_secs(1);
/// The length of a step, as a fraction of the world's size.
const STEP_LENGTH: f64 = 0.008;
/// The largest turn per step, in radians.
const TURN_MAX: f64 = 0.4;
const CREATES_IN_FLIGHT_MAX: usize = 32;

/// Returns a node's position in a world that reaches to `corner`. The first [`GROUPS`] nodes are at
/// the sites, and the others beside them in turn.
pub(super) fn node_position(index: usize, corner: Position) -> Position {
    let (x, y) = SITES.get(index % GROUPS).copied().unwrap_or_default();
    let (dx, dy) = match index / GROUPS {
        0 => (0.0, 0.0),
        1 => (-0.08, 0.06),
        _ => (0.08, 0.06),
    };
    Position { x: (x + dx) * corner.x, y: (y + dy) * corner.y }
}

/// An object on a random walk. Its coordinates are fractions of the world's size.
struct Walker {
    id: String,
    x: f64,
    y: f64,
    heading: f64,
}

impl Walker {
    fn new(number: usize, rng: &mut SmallRng) -> Self {
        let (id, heading) = (format!("walker:{number}"), rng.random_range(0.0..TAU));
        Self { id, x: rng.random(), y: rng.random(), heading }
    }

    /// Takes one step, or turns round at the border.
    fn step(&mut self, rng: &mut SmallRng) {
        self.heading += rng.random_range(-TURN_MAX..TURN_MAX);
        let x = self.x + STEP_LENGTH * self.heading.cos();
        let y = self.y + STEP_LENGTH * self.heading.sin();
        if (0.0..=1.0).contains(&x) && (0.0..=1.0).contains(&y) {
            (self.x, self.y) = (x, y);
        } else {
            self.heading += TAU / 2.0;
        }
    }

    /// Returns the index of the super-peer whose site is nearest.
    fn nearest_site(&self) -> usize {
        let distances = SITES.iter().map(|(x, y)| (x - self.x).hypot(y - self.y)).enumerate();
        distances.min_by(|a, b| a.1.total_cmp(&b.1)).map_or(0, |(index, _)| index)
    }

    fn spot(&self, corner: Position) -> Option<Spot> {
        Some(Spot::of(Position { x: self.x * corner.x, y: self.y * corner.y }))
    }
}

/// All walkers of the demo.
pub(super) struct Crowd {
    walkers: Vec<Walker>,
    corner: Position,
    rng: SmallRng,
}

impl Crowd {
    /// Places the walkers in a world that reaches to `corner`.
    pub(super) fn new(corner: Position) -> Self {
        let mut rng = SmallRng::seed_from_u64(0);
        let walkers = (0..WALKERS).map(|number| Walker::new(number, &mut rng)).collect();
        Self { walkers, corner, rng }
    }

    /// Creates or replaces the walkers' objects.
    ///
    /// # Errors
    /// Names the first walker that could not be written, and the reason.
    pub(super) async fn create(&self, nodes: &[Node]) -> Result<(), String> {
        let puts = self.with_nodes(nodes).map(async |(walker, node)| {
            let (spot, condition) = (walker.spot(self.corner), Some(Condition::Any));
            let options = WriteOptions { spot, condition, ..WriteOptions::safe() };
            let put = node.put(&walker.id, r#"{"gold":100}"#, options).await;
            put.err().map(|error| format!("{} was not created: {error}", walker.id))
        });
        let errors: Vec<_> =
            stream::iter(puts).buffer_unordered(CREATES_IN_FLIGHT_MAX).collect().await;
        errors.into_iter().flatten().next().map_or(Ok(()), Err)
    }

    /// Moves every walker by one step.
    pub(super) async fn step(&mut self, nodes: &[Node]) {
        for walker in &mut self.walkers {
            walker.step(&mut self.rng);
        }
        // The next step supersedes a failed move, and a walker that the user deletes stays so.
        join_all(self.with_nodes(nodes).map(|(walker, node)| {
            node.move_to(&walker.id, walker.spot(self.corner), WriteOptions::fast())
        }))
        .await;
    }

    /// Pairs each walker with the nearest super-peer, as a game would connect its players.
    fn with_nodes<'a>(&'a self, nodes: &'a [Node]) -> impl Iterator<Item = (&'a Walker, &'a Node)> {
        self.walkers.iter().filter_map(|walker| Some((walker, nodes.get(walker.nearest_site())?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn walkers_stay_inside_world_and_cross_cells() {
        let Crowd { mut walkers, mut rng, .. } = Crowd::new(Position { x: 1.0, y: 1.0 });
        let mut crossings = 0;
        for _ in 0..200 {
            for walker in &mut walkers {
                let site = walker.nearest_site();
                walker.step(&mut rng);
                assert!((0.0..=1.0).contains(&walker.x) && (0.0..=1.0).contains(&walker.y));
                crossings += usize::from(walker.nearest_site() != site);
            }
        }
        assert!(crossings > WALKERS / 2, "{crossings}");
    }
}
