//! Clients and load of the realtime bench. They share the cores with the servers, so they encode
//! frames directly and decode only the fields that they need.

pub mod bystanders;
pub mod crowd;
pub mod flood;
pub mod node_player;
pub mod redis_player;
pub mod report;
pub mod socket;
pub mod stream;

use std::f64::consts::PI;

use crate::positions::{SIDE, initial_position};

pub type Point = (f64, f64);

/// Side length of the square in which objects move. The rest of the world stays empty.
pub const FIELD: f64 = 9.0;
/// The mean number of other players that a player sees.
pub const NEIGHBOURS: f64 = 30.0;
/// Moves per second and player.
pub const MOVE_HZ: f64 = 10.0;

/// Returns an object's position before any move.
pub fn start_position(number: u64) -> Point {
    let (x, y) = initial_position(number);
    (x * FIELD / SIDE, y * FIELD / SIDE)
}

/// Returns the radius in which a player has [`NEIGHBOURS`] on average, also near the border.
pub fn view_radius(players: u64) -> f64 {
    // The probability that two random points in the unit square are within `r` of each other.
    let share = |r: f64| PI * r * r - 8.0 / 3.0 * r.powi(3) + r.powi(4) / 2.0;
    let mut radii = (1..1_000).map(|step| f64::from(step) / 1_000.0);
    radii.find(|r| share(*r) * (players - 1) as f64 >= NEIGHBOURS).unwrap_or(1.0) * FIELD
}
