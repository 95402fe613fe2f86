//! Queries and data set of the spatial bench: points distributed uniformly over the world,
//! identical in every system.

pub mod bare;
pub mod costs;
pub mod earth;
pub mod fill;
pub mod geosearch;
pub mod grpc;
pub mod http2;
pub mod load;
pub mod postgis;
pub mod redis;
pub mod searches;

use std::f64::consts::PI;

use nomad_core::world::EARTH_RADIUS_M;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

/// Side length of a node's default world. Redis and a node on Earth read it as degrees, next to
/// the equator.
pub const SIDE: f64 = 10.0;
/// Minimum distance of a query from the border, so that it has objects on all sides.
const BORDER_MARGIN: f64 = 0.5;
pub const ZONE_PREFIX: &str = "zone:";

/// Returns the id of an object.
pub fn name(number: u64) -> String {
    format!("bench:{number:07}")
}

/// Returns an object's position before any move.
pub fn initial_position(number: u64) -> (f64, f64) {
    let mut rng = SmallRng::seed_from_u64(number);
    (rng.random_range(0.0..SIDE), rng.random_range(0.0..SIDE))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The ten nearest objects.
    Nearest,
    /// All objects within a radius that holds a hundred on average, nearest first.
    Radius,
    /// A change of one object's position.
    Move,
    /// The ten nearest of the objects that match a filter, which is true of this percentage.
    Matching(u8),
    /// The shapes that contain a point.
    Containing,
    /// Likewise, of those with [`ZONE_PREFIX`].
    Zones,
}

#[derive(Debug, Clone, Copy)]
pub enum Query {
    /// The objects near a point, nearest first.
    Near {
        at: (f64, f64),
        /// Maximum distance.
        radius: f64,
        /// Maximum number of results; 0 = unlimited.
        limit: u32,
    },
    /// Moves the object with this number to this position.
    Move(u64, (f64, f64)),
    /// The ten nearest to a point whose `grade` is below a number.
    Matching((f64, f64), u8),
    /// The shapes that contain a point.
    Containing((f64, f64)),
    /// Likewise, of those with [`ZONE_PREFIX`].
    Zones((f64, f64)),
}

impl Query {
    /// Converts the radius from degrees to metres.
    pub fn on_earth(mut self) -> Self {
        if let Self::Near { radius, .. } = &mut self {
            *radius = radius.to_radians() * EARTH_RADIUS_M;
        }
        self
    }
}

impl Kind {
    /// Returns a random query for a data set of `objects` points.
    pub fn query(self, objects: u64, rng: &mut SmallRng) -> Query {
        // The radius that holds `hits` objects on average.
        let with = |hits: f64| (hits * SIDE * SIDE / objects as f64 / PI).sqrt();
        let mut at =
            |rim: f64| (rng.random_range(rim..SIDE - rim), rng.random_range(rim..SIDE - rim));
        match self {
            // Redis requires a radius. This one holds fewer than ten objects about once in a
            // million queries.
            Self::Nearest => Query::Near { at: at(BORDER_MARGIN), radius: with(30.0), limit: 10 },
            Self::Radius => Query::Near { at: at(BORDER_MARGIN), radius: with(100.0), limit: 0 },
            Self::Matching(percent) => Query::Matching(at(BORDER_MARGIN), percent),
            Self::Containing => Query::Containing(at(BORDER_MARGIN)),
            Self::Zones => Query::Zones(at(BORDER_MARGIN)),
            Self::Move => {
                let to = at(0.0);
                Query::Move(rng.random_range(0..objects), to)
            }
        }
    }
}
