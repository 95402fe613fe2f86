//! The flags `--where`, `--if` and `--order-by`. They are parsed here too, so that an error can point at its column.

use std::str::FromStr;

use clap::Args;

use super::point::PointArg;
use crate::output::format::one_line;
use nomad_core::filter::{Filter, FilterError, Order};

pub(crate) const INCOMPLETE_ORDER: &str =
    "not all objects were examined, so better ones may be missing; narrow the prefix or the area";

#[derive(Debug, Args)]
pub(crate) struct WhereArgs {
    /// Only objects whose JSON value meets this condition, such as "state = 'free' AND load.kg > 100"
    #[arg(id = "where", long, value_name = "CONDITION", allow_hyphen_values = true, value_parser = checked::<Filter>)]
    text: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct IfArgs {
    /// Only if the object's JSON value meets this condition, such as "state = 'free'"; otherwise the exit code is 3
    #[arg(id = "if", long, value_name = "CONDITION", allow_hyphen_values = true, value_parser = checked::<Filter>)]
    pub text: Option<String>,
    /// Only if the object is within --distance of this point or other object; otherwise the exit code is 3
    #[arg(long, value_name = "X,Y|ID", allow_hyphen_values = true, requires = "distance")]
    near: Option<String>,
    /// The greatest distance for --near; on Earth, in metres
    #[arg(long, requires = "near")]
    distance: Option<f64>,
}

#[derive(Debug, Args)]
pub(crate) struct OrderArgs {
    /// Only the first objects by a field of their JSON value: score, or 'score DESC'; examines all
    #[arg(id = "order_by", long = "order-by", value_name = "FIELD", allow_hyphen_values = true, value_parser = checked::<Order>)]
    pub text: Option<String>,
}

impl WhereArgs {
    pub fn parameter(&self) -> (&'static str, Option<String>) {
        ("where", self.text.clone())
    }

    pub fn filter(&self) -> Option<Filter> {
        self.text.as_ref()?.parse().ok()
    }
}

impl IfArgs {
    pub fn parameters(&self) -> [(&'static str, Option<String>); 3] {
        let is_point = self.near.as_ref().is_some_and(|text| text.parse::<PointArg>().is_ok());
        [
            ("if", self.text.clone()),
            (if is_point { "nearPoint" } else { "near" }, self.near.clone()),
            ("nearDistance", self.distance.map(|distance| distance.to_string())),
        ]
    }
}

impl OrderArgs {
    pub fn parameter(&self) -> (&'static str, Option<String>) {
        ("orderBy", self.text.clone())
    }
}

pub(crate) fn checked<T: FromStr<Err = FilterError>>(text: &str) -> Result<String, String> {
    let Err(error) = text.parse::<T>() else { return Ok(text.to_owned()) };
    let skipped = error.column.saturating_sub(40);
    let part = |skip, take| one_line(&String::from_iter(text.chars().skip(skip).take(take)));
    let (before, after) = (part(skipped, error.column - 1 - skipped), part(error.column - 1, 40));
    Err(format!("{error}\n\n  {before}{after}\n  {:indent$}^", "", indent = before.chars().count()))
}
