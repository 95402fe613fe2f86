//! The part of a sample that searches use.

use super::{FieldValue, StoredSample};
use crate::model::{position::Position, time::UnixMs};

/// Below the first of these speeds, a receiver is still; from the second on, it moves. Both hold in m/s and in km/h.
const STILL_SPEED_MAX: f64 = 0.25;
const MOVING_SPEED_MIN: f64 = 1.0;

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Fix {
    pub time: UnixMs,
    pub at: Position,
    /// The radius of the position's uncertainty; 0 if the sample has none.
    pub accuracy: f64,
    pub motion: Motion,
}

/// What a device says about itself in the fields `speed` and `ignition`. Of two statements, the greater holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Motion {
    #[default]
    Unknown,
    Still,
    /// The ignition is off.
    Off,
    /// Also with the ignition off, as on a ferry.
    Moving,
}

impl Motion {
    pub fn is_still(self) -> bool {
        matches!(self, Self::Still | Self::Off)
    }
}

impl Fix {
    /// Returns a fix without fields.
    pub fn new(time: UnixMs, at: Position) -> Self {
        Self { time, at, accuracy: 0.0, motion: Motion::Unknown }
    }

    /// Takes one of the sample's fields.
    pub(super) fn add_field(&mut self, name: &str, value: &FieldValue) {
        use FieldValue::{Number, Truth};
        let motion = match (name, value) {
            ("accuracy", Number(accuracy)) => return self.accuracy = *accuracy,
            ("speed", Number(0.0..STILL_SPEED_MAX)) => Motion::Still,
            ("speed", Number(MOVING_SPEED_MIN..)) => Motion::Moving,
            ("ignition" | "attributes.ignition", Truth(false) | Number(0.0)) => Motion::Off,
            _ => return,
        };
        self.motion = self.motion.max(motion);
    }
}

impl From<&StoredSample> for Fix {
    fn from(sample: &StoredSample) -> Self {
        let mut fix = Self::new(sample.time, sample.spot.at);
        sample.fields.0.iter().for_each(|field| fix.add_field(&field.name, &field.value));
        fix
    }
}
