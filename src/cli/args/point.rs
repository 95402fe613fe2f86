//! Points in arguments: `X,Y`, or `--lon` and `--lat`.

use std::str::FromStr;

use clap::Args;

use crate::error::CliError;
use nomad_core::{model::position::Spot, world::Position};

/// An `X,Y` argument.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct PointArg(pub Position);

impl FromStr for PointArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let point = text.split_once(',').and_then(|(x, y)| finite(x).ok().zip(finite(y).ok()));
        let (x, y) =
            point.ok_or("it must be two numbers with a comma between them, such as 2.5,4")?;
        Ok(Self(Position { x, y }))
    }
}

fn finite(text: &str) -> Result<f64, &'static str> {
    let number = text.trim().parse::<f64>().ok().filter(|number| number.is_finite());
    number.ok_or("it must be a number, such as -0.12")
}

/// The alternative to a command's `X,Y`, which has the id `point`.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct LonLatArgs {
    /// The longitude, or x; with --lat, instead of X,Y
    #[arg(long, value_parser = finite, allow_hyphen_values = true, requires = "lat", conflicts_with = "point")]
    lon: Option<f64>,
    /// The latitude, or y
    #[arg(long, value_parser = finite, allow_hyphen_values = true, requires = "lon", conflicts_with = "point")]
    lat: Option<f64>,
}

impl LonLatArgs {
    /// Returns the point of the flags, or else `given`.
    pub(crate) fn or_point(self, given: Option<PointArg>) -> Option<Position> {
        self.lon.zip(self.lat).map(|(x, y)| Position { x, y }).or(given.map(|point| point.0))
    }

    /// Like [`or_point`](Self::or_point), for an argument that may have a height.
    pub(crate) fn or_spot(self, given: Option<&Spot>) -> Option<Spot> {
        self.or_point(None).map(Spot::of).or_else(|| given.cloned())
    }

    /// Like [`or_spot`](Self::or_spot), where the parser has required one of the two.
    pub(crate) fn required_spot(self, given: Option<&Spot>) -> Result<Spot, CliError> {
        let reason = "give X,Y, or --lon and --lat".to_owned();
        self.or_spot(given).ok_or(CliError::InvalidRequest { what: "the position", reason })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn point_parses_two_finite_numbers() {
        assert_eq!("-2.5, 4".parse(), Ok(PointArg(Position { x: -2.5, y: 4.0 })));
        for wrong in ["", "1", "1,", "a,b", "1,2,3", "nan,1", "1,inf"] {
            assert!(wrong.parse::<PointArg>().is_err(), "{wrong}");
        }
    }
}
