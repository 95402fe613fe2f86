//! What a device says about its fix, and whether the fix is usable. The trackers' endpoints and `nomad import` share these rules.

use crate::world::{Geometry, Position};

/// In metres a second.
pub const KILOMETRE_PER_HOUR: f64 = 1_000.0 / 3_600.0;
/// In metres a second.
pub const KNOT: f64 = 1.852 * KILOMETRE_PER_HOUR;

/// The spellings of a unit, with its size in the stored unit.
type Units = &'static [(&'static [&'static str], f64)];

const SPEED_UNITS: Units = &[
    (&["mps", "ms"], 1.0),
    (&["kmh", "kph"], KILOMETRE_PER_HOUR),
    (&["kn", "kt", "kts", "knots"], KNOT),
    (&["mph"], 1.609_344 * KILOMETRE_PER_HOUR),
];
const LENGTH_UNITS: Units =
    &[(&["m", "meters", "metres"], 1.0), (&["km"], 1e3), (&["ft", "feet"], 0.3048)];
const ANGLE_UNITS: Units = &[(&["deg", "degrees"], 1.0)];

/// The names of each measure, in lower case and without punctuation.
const ALIASES: [(Measure, &[&str], Units); 5] = [
    (Measure::Accuracy, &["accuracy", "acc", "hacc", "horizontalaccuracy"], LENGTH_UNITS),
    (Measure::Heading, &["heading", "bearing", "course", "cog"], ANGLE_UNITS),
    (Measure::Speed, &["speed"], SPEED_UNITS),
    (Measure::Ignition, &["ignition"], &[]),
    (Measure::Valid, &["valid"], &[]),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Measure {
    Accuracy,
    Heading,
    Speed,
    Ignition,
    Valid,
}

impl Measure {
    /// The name of its field in a value.
    pub fn name(self) -> &'static str {
        match self {
            Self::Accuracy => "accuracy",
            Self::Heading => "heading",
            Self::Speed => "speed",
            Self::Ignition => "ignition",
            Self::Valid => "valid",
        }
    }

    /// Returns what a name such as `hAcc` or `Speed (km/h)` measures, and the size of the unit that it states.
    pub fn of(name: &str) -> Option<(Self, Option<f64>)> {
        // A report may have a million other names, of which few begin like an alias.
        let first = letters(name).next().filter(char::is_ascii_lowercase)?;
        ALIASES.iter().find_map(|(measure, aliases, units)| {
            let mut similar = aliases.iter().filter(|alias| alias.starts_with(first));
            Some((*measure, similar.find_map(|alias| unit_after(name, alias, units))?))
        })
    }
}

/// Returns a name in lower case and without punctuation.
fn letters(name: &str) -> impl Iterator<Item = char> + Clone {
    let is_letter =
        |letter: &char| !matches!(letter, ' ' | '_' | '-' | '/' | '(' | ')' | '[' | ']' | '°');
    name.chars().filter(is_letter).map(|letter| letter.to_ascii_lowercase())
}

/// Returns `None` unless the name is `alias`, alone or with one of the units.
fn unit_after(name: &str, alias: &str, units: Units) -> Option<Option<f64>> {
    let mut rest = letters(name);
    if !rest.by_ref().take(alias.len()).eq(alias.chars()) {
        return None;
    }
    if rest.clone().next().is_none() {
        return Some(None);
    }
    let is_stated = |spelling: &&str| rest.clone().eq(spelling.chars());
    units.iter().find(|(spellings, _)| spellings.iter().any(is_stated)).map(|(_, size)| Some(*size))
}

/// Returns the metres a second of a unit such as `kmh`.
pub fn speed_unit(name: &str) -> Option<f64> {
    unit_after(name, "", SPEED_UNITS).flatten()
}

/// Returns the metres of the unit in a name such as `Radius (km)`, if that is `alias` alone or with a unit of length.
pub fn length_unit(name: &str, alias: &str) -> Option<f64> {
    unit_after(name, alias, LENGTH_UNITS).map(|unit| unit.unwrap_or(1.0))
}

pub fn truth(text: &str) -> Option<bool> {
    let is_among = |words: [&str; 4]| words.iter().any(|word| text.eq_ignore_ascii_case(word));
    let is_true = is_among(["true", "1", "on", "yes"]);
    (is_true || is_among(["false", "0", "off", "no"])).then_some(is_true)
}

/// Devices send -1 for what they do not know. Two decimals hide the conversion of units.
pub fn known(number: Option<f64>) -> Option<f64> {
    number
        .filter(|it| *it >= 0.0)
        .map(|it| (it * 100.0).round() / 100.0)
        .filter(|it| it.is_finite())
}

/// The measures of one fix.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Readings {
    pub accuracy_m: Option<f64>,
    pub heading_degrees: Option<f64>,
    speed: Option<f64>,
    speed_unit: Option<f64>,
    pub ignition: Option<bool>,
    pub is_invalid: bool,
}

impl Readings {
    /// Ignores a field that is no measure or cannot be read. Of several fields with one meaning, the last counts.
    pub fn add(&mut self, name: &str, text: &str) {
        if let Some((measure, unit)) = Measure::of(name) {
            self.add_measure(measure, unit, text);
        }
    }

    /// Like [`add`](Self::add), for a name whose meaning is known.
    pub fn add_measure(&mut self, measure: Measure, unit: Option<f64>, text: &str) {
        let text = text.trim();
        let number = || text.parse().ok().filter(|number: &f64| number.is_finite());
        match measure {
            Measure::Accuracy => {
                self.accuracy_m = number().map(|it| it * unit.unwrap_or(1.0)).or(self.accuracy_m);
            }
            Measure::Heading => self.heading_degrees = number().or(self.heading_degrees),
            Measure::Speed => {
                if let Some(speed) = number() {
                    self.speed = Some(speed);
                    self.speed_unit = unit;
                }
            }
            Measure::Ignition => self.ignition = truth(text).or(self.ignition),
            Measure::Valid => self.is_invalid = truth(text).map_or(self.is_invalid, |it| !it),
        }
    }

    /// `default_unit` applies unless the field's name has stated a unit.
    pub fn speed_mps(&self, default_unit: f64) -> Option<f64> {
        self.speed.map(|speed| speed * self.speed_unit.unwrap_or(default_unit))
    }
}

/// Why a position is not usable.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Defect {
    Invalid,
    ZeroPosition,
    Inaccurate { accuracy_m: f64, max_m: u64 },
}

/// What the position of a fix is checked against.
#[derive(Debug, Clone, Copy)]
pub struct FixCheck {
    pub geometry: Geometry,
    /// 0 for no limit.
    pub max_accuracy_m: u64,
}

impl FixCheck {
    pub fn defect(self, at: Position, is_invalid: bool, accuracy_m: Option<f64>) -> Option<Defect> {
        let max_m = self.max_accuracy_m;
        match accuracy_m {
            _ if is_invalid => Some(Defect::Invalid),
            _ if self.geometry == Geometry::Earth && at == Position::default() => {
                Some(Defect::ZeroPosition)
            }
            Some(accuracy_m) if max_m > 0 && accuracy_m > max_m as f64 => {
                Some(Defect::Inaccurate { accuracy_m, max_m })
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_matched_in_any_case_and_with_their_unit() {
        for (name, expected) in [
            ("Accuracy", Some((Measure::Accuracy, None))),
            ("hAcc", Some((Measure::Accuracy, None))),
            ("horizontal_accuracy", Some((Measure::Accuracy, None))),
            ("ACC (ft)", Some((Measure::Accuracy, Some(0.3048)))),
            ("Bearing (°)", Some((Measure::Heading, None))),
            ("Speed(km/h)", Some((Measure::Speed, Some(KILOMETRE_PER_HOUR)))),
            ("speed_kn", Some((Measure::Speed, Some(KNOT)))),
            ("accuracy (%)", None),
            ("account", None),
            ("speed_limit", None),
            ("validFrom", None),
            ("ac", None),
            ("", None),
        ] {
            assert_eq!(Measure::of(name), expected, "{name}");
        }
        assert_eq!([speed_unit("kmh"), speed_unit("")], [Some(KILOMETRE_PER_HOUR), None]);
    }
}
