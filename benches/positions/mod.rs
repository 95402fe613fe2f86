//! The questions of the spatial bench, and the objects that they are about: points spread evenly over the world, the same ones in
//! every system.

pub mod bare;
pub mod grpc;
pub mod load;
pub mod redis;

use std::f64::consts::PI;

use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};

/// The sides of the world: those that a node has without a configuration. For Redis they are degrees, beside the equator.
pub const SIDE: f64 = 10.0;
/// How far from the border questions are asked, so that there is an answer all around.
const BORDER_MARGIN: f64 = 0.5;

/// The name of an object.
pub fn name(number: u64) -> String {
    format!("bench:{number:07}")
}

/// Where an object stands at first.
pub fn initial_position(number: u64) -> (f64, f64) {
    let mut rng = SmallRng::seed_from_u64(number);
    (rng.random_range(0.0..SIDE), rng.random_range(0.0..SIDE))
}

/// What is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The ten nearest objects.
    Nearest,
    /// All objects within a radius that has a hundred on average, the nearest first.
    Radius,
    /// An object goes somewhere else.
    Move,
}

/// One question.
#[derive(Debug, Clone, Copy)]
pub enum Query {
    /// The objects near a point, nearest first.
    Near {
        /// The point.
        at: (f64, f64),
        /// How far they may be.
        radius: f64,
        /// The most of them; 0 = all.
        limit: u32,
    },
    /// An object goes to this place.
    Move(u64, (f64, f64)),
}

impl Kind {
    /// Makes one about so many objects.
    pub fn query(self, objects: u64, rng: &mut SmallRng) -> Query {
        // The radius that has so many objects on average.
        let with = |hits: f64| (hits * SIDE * SIDE / objects as f64 / PI).sqrt();
        let mut at =
            |rim: f64| (rng.random_range(rim..SIDE - rim), rng.random_range(rim..SIDE - rim));
        match self {
            // Redis has to be told how far to look: that one of a million times there are fewer than ten.
            Self::Nearest => Query::Near { at: at(BORDER_MARGIN), radius: with(30.0), limit: 10 },
            Self::Radius => Query::Near { at: at(BORDER_MARGIN), radius: with(100.0), limit: 0 },
            Self::Move => {
                let to = at(0.0);
                Query::Move(rng.random_range(0..objects), to)
            }
        }
    }
}
