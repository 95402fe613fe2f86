//! Checks a move against a speed limit, by the generic cell rate algorithm with the move's travel time as its cost.

use super::{Geometry, Position};
use crate::model::{
    change::WriteRefusal,
    position::Spot,
    speed::{NANOS_PER_MS, SAVED_MS_MAX, SpeedLimit, Waypoint},
    time::UnixMs,
};

impl SpeedLimit {
    /// `speed` is a distance per second, above 0.
    pub fn new(speed: f64, geometry: Geometry) -> Self {
        Self { speed_bits: speed.to_bits(), is_on_earth: geometry == Geometry::Earth }
    }

    /// Returns [`Waypoint::reached_at_ns`] of the new position, unless that is in the future.
    pub fn check(self, from: &Waypoint, to: Position, now: UnixMs) -> Result<u64, WriteRefusal> {
        let geometry = if self.is_on_earth { Geometry::Earth } else { Geometry::Plane };
        let travel_secs = geometry.distance(from.spot.at, to) / f64::from_bits(self.speed_bits);
        // Rounded up, so that many small steps gain nothing.
        let travel_ns = (travel_secs * 1e9).ceil() as u64;
        let now_ns = now.0.saturating_mul(NANOS_PER_MS);
        let start_ns = from.reached_at_ns.max(now_ns.saturating_sub(SAVED_MS_MAX * NANOS_PER_MS));
        if travel_ns > now_ns.saturating_sub(start_ns) {
            let position = Box::new(Spot { z: from.spot.z, ..Spot::of(from.spot.at) });
            return Err(WriteRefusal::TooFar { position });
        }
        Ok(start_ns + travel_ns)
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;
    use crate::model::object::Version;

    const START_MS: u64 = 1_800_000_000_000;
    const SPEED: f64 = 5.0;

    fn resting() -> Waypoint {
        Waypoint::new(Spot::of(Position::default()), Version::default())
    }

    /// Returns whether the step is allowed, and then takes it.
    fn step(at: &mut Waypoint, length: f64, elapsed_ms: u64) -> bool {
        let to = Position { x: at.spot.at.x + length, y: 0.0 };
        let checked =
            SpeedLimit::new(SPEED, Geometry::Plane).check(at, to, UnixMs(START_MS + elapsed_ms));
        let Ok(reached_at_ns) = checked else { return false };
        *at = Waypoint { spot: Spot::of(to), reached_at_ns, version: at.version };
        true
    }

    #[test]
    fn no_sequence_of_steps_exceeds_the_limit_in_any_interval() {
        for seed in 0..200 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let (mut at, mut elapsed_ms, mut least_lead) = (resting(), 0, 0.0_f64);
            for _ in 0..500 {
                elapsed_ms += if rng.random_bool(0.01) { 10_000 } else { rng.random_range(0..30) };
                let allowed = SPEED * elapsed_ms as f64 / 1e3;
                least_lead = least_lead.min(at.spot.at.x - allowed);
                step(&mut at, 10_f64.powf(rng.random_range(-4.0..2.0)), elapsed_ms);
                assert!(at.spot.at.x - allowed - least_lead <= 2.0 * SPEED + 1e-6, "seed {seed}");
            }
            assert!(at.spot.at.x > 2.0 * SPEED, "seed {seed}");
        }
    }

    #[test]
    fn walk_at_the_limit_passes_if_interval_and_jitter_fit_into_the_saved_time() {
        for seed in 0..200 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let (mut at, mut arrival_ms) = (resting(), 0);
            for sent_ms in (0..500).map(|count| count * 100) {
                arrival_ms = arrival_ms.max(sent_ms + rng.random_range(0..1_900));
                assert!(step(&mut at, SPEED / 10.0, arrival_ms), "seed {seed} at {sent_ms}");
            }
        }
    }

    #[test]
    fn limit_on_earth_is_in_metres_and_crosses_the_antimeridian() {
        let from = Waypoint { spot: Spot::of(Position { x: 179.9999, y: 0.0 }), ..resting() };
        let to = Position { x: -179.9999, y: 0.0 };
        let passes = |speed| {
            SpeedLimit::new(speed, Geometry::Earth).check(&from, to, UnixMs(START_MS)).is_ok()
        };
        assert_eq!([11.0, 11.2].map(passes), [false, true]);
    }
}
