//! Types and ranges of configuration values. Values from the file, the environment and flags are
//! parsed strictly, without rounding or coercion, into one normalized form.
//!
//! A string is parsed as the type of its key, so `"5"` is valid for a number: environment variables
//! hold only strings.

use std::{ops::RangeInclusive, time::Duration};

use config::ValueKind;

use super::{
    secret::redact,
    syntax::Syntax,
    unit::{self, UnitError, format_duration, format_size},
};

/// The type and range of one key's value.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum ValueType {
    /// `true` or `false`.
    Bool,
    /// A non-negative integer.
    Count {
        /// The minimum.
        min: u64,
        /// The maximum.
        max: u64,
    },
    /// A finite number.
    Real {
        /// The lower bound.
        min: f64,
        /// Whether `min` itself is excluded.
        min_exclusive: bool,
        /// The maximum.
        max: f64,
    },
    /// A duration.
    Duration {
        /// The minimum.
        min: Duration,
        /// The maximum.
        max: Duration,
    },
    /// A duration, or `never`.
    DurationOrNever {
        /// The minimum.
        min: Duration,
        /// The maximum.
        max: Duration,
    },
    /// A number of bytes.
    Size {
        /// The minimum.
        min: u64,
        /// The maximum.
        max: u64,
    },
    /// One of a fixed set of strings.
    Choice(&'static [&'static str]),
    /// A string with the given syntax.
    Text(Syntax),
    /// Up to [`LIST_ITEMS_MAX`] strings with the given syntax.
    List(Syntax),
}

/// Maximum items of a list.
pub const LIST_ITEMS_MAX: usize = 64;

/// The reason why a value is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    /// The value is outside the range, or of another type.
    #[error("not allowed")]
    NotAllowed,
    /// The string is not a valid duration, size or durability.
    #[error(transparent)]
    Unit(#[from] UnitError),
    /// A number or boolean where a string is required.
    #[error("put a text that looks like a number or like true/false in quotes")]
    Unquoted,
    /// An item of a list is invalid.
    #[error("item {position}, {item:?}, is not one")]
    Item {
        /// The item's 1-based position.
        position: usize,
        /// The item as written.
        item: String,
    },
    /// The list is too long.
    #[error("{count} items are too many")]
    TooMany {
        /// The number of items.
        count: usize,
    },
}

impl ValueType {
    /// Parses a value, checks its range and normalizes it.
    pub(super) fn read(self, value: &ValueKind) -> Result<ValueKind, ValueError> {
        match self {
            Self::Bool => read_bool(value).map(ValueKind::Boolean),
            Self::Count { min, max } => {
                within(read_count(value).ok_or(ValueError::NotAllowed)?, min..=max)
                    .map(ValueKind::U64)
            }
            Self::Real { min, min_exclusive, max } => {
                let number = within(read_real(value)?, min..=max)?;
                let excluded = min_exclusive && number <= min;
                if excluded { Err(ValueError::NotAllowed) } else { Ok(ValueKind::Float(number)) }
            }
            Self::Duration { min, max } => {
                let duration = within(read_duration(value)?, min..=max)?;
                Ok(ValueKind::String(format_duration(duration)))
            }
            Self::DurationOrNever { min, max } => {
                read_choice(value, &["never"]).or_else(|_| Self::Duration { min, max }.read(value))
            }
            Self::Size { min, max } => within(read_size(value)?, min..=max).map(ValueKind::U64),
            Self::Choice(choices) => read_choice(value, choices),
            Self::Text(form) => read_text(value, form),
            Self::List(form) => read_list(value, form),
        }
    }

    /// Describes the allowed values, as a phrase that follows "write".
    pub fn allowed(self) -> String {
        match self {
            Self::Bool => "true or false".to_owned(),
            Self::Count { min, max } => format!("a whole number from {min} to {max}"),
            Self::Real { min, min_exclusive: false, max } => {
                format!("a number from {min} to {max}")
            }
            Self::Real { min, min_exclusive: true, max } => {
                format!("a number above {min} and up to {max}")
            }
            Self::Duration { min, max } => {
                format!("a duration from {} to {}", format_bound(min), format_bound(max))
            }
            Self::DurationOrNever { min, max } => {
                format!("{}, or never", Self::Duration { min, max }.allowed())
            }
            Self::Size { min, max } => {
                format!("a size from {} to {}", format_size(min), format_size(max))
            }
            Self::Choice(choices) => choices.join(" or "),
            Self::Text(form) => form.allowed().to_owned(),
            Self::List(form) => {
                format!("a list of at most {LIST_ITEMS_MAX}, each {}", form.allowed())
            }
        }
    }
}

/// Formats a bound in days or hours where possible: 2592000 seconds is hard to read.
fn format_bound(duration: Duration) -> String {
    const HOUR: u64 = 3600;
    match duration.as_secs() {
        0 => format_duration(duration),
        secs if secs.is_multiple_of(24 * HOUR) => format!("{}d", secs / (24 * HOUR)),
        secs if secs.is_multiple_of(HOUR) => format!("{}h", secs / HOUR),
        _ => format_duration(duration),
    }
}

fn within<T: PartialOrd>(value: T, range: RangeInclusive<T>) -> Result<T, ValueError> {
    if range.contains(&value) { Ok(value) } else { Err(ValueError::NotAllowed) }
}

fn read_bool(value: &ValueKind) -> Result<bool, ValueError> {
    match value {
        ValueKind::Boolean(on) => Ok(*on),
        ValueKind::String(text) if text.trim().eq_ignore_ascii_case("true") => Ok(true),
        ValueKind::String(text) if text.trim().eq_ignore_ascii_case("false") => Ok(false),
        _ => Err(ValueError::NotAllowed),
    }
}

/// Also accepts integral floats, because templating tools turn 1000000 into 1e+06.
fn read_count(value: &ValueKind) -> Option<u64> {
    const EXACT: f64 = 9_007_199_254_740_992.0; // 2^53
    match value {
        ValueKind::I64(number) => u64::try_from(*number).ok(),
        ValueKind::U64(number) => Some(*number),
        ValueKind::Float(number) if number.fract() == 0.0 && (0.0..=EXACT).contains(number) =>
        {
            #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "checked")]
            Some(*number as u64)
        }
        ValueKind::String(text) => {
            let text = text.trim();
            text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok())?
        }
        _ => None,
    }
}

fn read_real(value: &ValueKind) -> Result<f64, ValueError> {
    match value {
        #[expect(clippy::cast_precision_loss, reason = "no key needs more than 53 bits")]
        ValueKind::I64(number) => Ok(*number as f64),
        #[expect(clippy::cast_precision_loss, reason = "no key needs more than 53 bits")]
        ValueKind::U64(number) => Ok(*number as f64),
        ValueKind::Float(number) => Ok(*number),
        ValueKind::String(text) => text.trim().parse().map_err(|_| ValueError::NotAllowed),
        _ => Err(ValueError::NotAllowed),
    }
}

fn read_duration(value: &ValueKind) -> Result<Duration, ValueError> {
    match value {
        ValueKind::String(text) => Ok(unit::parse_duration(text)?),
        ValueKind::I64(_) | ValueKind::U64(_) | ValueKind::Float(_) => {
            Err(UnitError::BareNumber.into())
        }
        _ => Err(ValueError::NotAllowed),
    }
}

fn read_size(value: &ValueKind) -> Result<u64, ValueError> {
    match value {
        ValueKind::String(text) => Ok(unit::parse_size(text)?),
        _ => read_count(value).ok_or(ValueError::NotAllowed),
    }
}

fn read_choice(value: &ValueKind, choices: &[&str]) -> Result<ValueKind, ValueError> {
    let text = match value {
        ValueKind::String(text) => text.as_str(),
        // YAML reads these two choices as booleans.
        ValueKind::Boolean(true) => "true",
        ValueKind::Boolean(false) => "false",
        _ => return Err(ValueError::NotAllowed),
    };
    let choice = choices.iter().find(|choice| choice.eq_ignore_ascii_case(text.trim()));
    choice.map(|choice| ValueKind::from(*choice)).ok_or(ValueError::NotAllowed)
}

fn read_text(value: &ValueKind, form: Syntax) -> Result<ValueKind, ValueError> {
    match value {
        ValueKind::String(text) if form.matches(text) => Ok(ValueKind::String(text.clone())),
        ValueKind::String(text) if form == Syntax::Durability => {
            Err(unit::parse_durability(text).err().map_or(ValueError::NotAllowed, ValueError::from))
        }
        ValueKind::I64(_) | ValueKind::U64(_) | ValueKind::Float(_) | ValueKind::Boolean(_) => {
            Err(ValueError::Unquoted)
        }
        _ => Err(ValueError::NotAllowed),
    }
}

/// Parses a sequence or a comma-separated string. An empty string is an empty list.
fn read_list(value: &ValueKind, form: Syntax) -> Result<ValueKind, ValueError> {
    let items: Vec<String> = match value {
        ValueKind::Array(items) => items.iter().map(|item| item.kind.to_string()).collect(),
        ValueKind::String(text) if text.trim().is_empty() => Vec::new(),
        ValueKind::String(text) if form == Syntax::Role => split_roles(text),
        ValueKind::String(text) => text.split(',').map(|item| item.trim().to_owned()).collect(),
        _ => return Err(ValueError::NotAllowed),
    };
    if items.len() > LIST_ITEMS_MAX {
        return Err(ValueError::TooMany { count: items.len() });
    }
    match items.iter().position(|item| !form.matches(item)) {
        Some(index) => Err(ValueError::Item {
            position: index + 1,
            item: items.get(index).map_or("", |item| redact(item)).to_owned(),
        }),
        None => Ok(ValueKind::from(items)),
    }
}

/// Splits at the commas that precede `NAME=`. The others belong to a grant: `read,write:item:*`.
fn split_roles(text: &str) -> Vec<String> {
    let mut roles: Vec<String> = Vec::new();
    for part in text.split(',') {
        let is_new = part.split_once('=').is_some_and(|(name, _)| !name.contains(':'));
        match roles.last_mut() {
            Some(role) if !is_new => *role = format!("{role},{}", part.trim_end()),
            _ => roles.push(part.trim().to_owned()),
        }
    }
    roles
}

#[cfg(test)]
mod tests {
    use super::*;

    const COUNT: ValueType = ValueType::Count { min: 1, max: 1_000_000 };

    fn text(text: &str) -> ValueKind {
        ValueKind::from(text)
    }

    #[test]
    fn numbers_are_read_without_rounding() {
        for value in [ValueKind::I64(5), ValueKind::U64(5), ValueKind::Float(5.0), text(" 5 ")] {
            assert_eq!(COUNT.read(&value), Ok(ValueKind::U64(5)), "{value:?}");
        }
        assert_eq!(COUNT.read(&ValueKind::Float(1e6)), Ok(ValueKind::U64(1_000_000)));
        let refused = [
            ValueKind::Float(5.5),
            ValueKind::Float(f64::NAN),
            ValueKind::I64(-5),
            ValueKind::I64(0),
            ValueKind::U64(u64::MAX),
            ValueKind::Boolean(true),
            text("5.0"),
            text("+5"),
            text("0x5"),
            text(""),
            text("five"),
            ValueKind::Nil,
        ];
        for value in refused {
            assert_eq!(COUNT.read(&value), Err(ValueError::NotAllowed), "{value:?}");
        }
    }

    #[test]
    fn reals_are_finite_and_in_range() {
        let side = ValueType::Real { min: 0.0, min_exclusive: true, max: 1e9 };
        let ratio = ValueType::Real { min: 0.0, min_exclusive: false, max: 1.0 };
        assert_eq!(side.read(&text("100.0")), Ok(ValueKind::Float(100.0)));
        assert_eq!(side.read(&ValueKind::I64(7)), Ok(ValueKind::Float(7.0)));
        assert_eq!(ratio.read(&ValueKind::I64(0)), Ok(ValueKind::Float(0.0)));
        for refused in ["0", "-1", "NaN", "inf", "1e300", "", "ten"] {
            assert_eq!(side.read(&text(refused)), Err(ValueError::NotAllowed), "{refused}");
        }
    }

    #[test]
    fn bool_accepts_only_true_or_false() {
        assert_eq!(ValueType::Bool.read(&text("TRUE")), Ok(ValueKind::Boolean(true)));
        assert_eq!(ValueType::Bool.read(&ValueKind::Boolean(false)), Ok(ValueKind::Boolean(false)));
        for value in [text("yes"), text("1"), text(""), ValueKind::I64(1)] {
            assert_eq!(ValueType::Bool.read(&value), Err(ValueError::NotAllowed), "{value:?}");
        }
    }

    #[test]
    fn duration_without_unit_is_refused() {
        let kind =
            ValueType::Duration { min: Duration::from_millis(10), max: Duration::from_secs(60) };
        assert_eq!(kind.read(&text("1m")), Ok(text("60s")));
        for value in [ValueKind::I64(20), text("20"), ValueKind::Float(0.5)] {
            assert_eq!(kind.read(&value), Err(UnitError::BareNumber.into()), "{value:?}");
        }
        for value in [text("0s"), text("61s"), text("1ms"), ValueKind::Boolean(true)] {
            assert_eq!(kind.read(&value), Err(ValueError::NotAllowed), "{value:?}");
        }
        assert_eq!(kind.allowed(), "a duration from 10ms to 60s");
    }

    #[test]
    fn list_accepts_sequence_or_comma_separated_text() {
        let kind = ValueType::List(Syntax::Host);
        let both = ValueKind::from(vec!["a", "b:1"]);
        assert_eq!(kind.read(&both), Ok(both.clone()));
        assert_eq!(kind.read(&text("a, b:1")), Ok(both));
        assert_eq!(kind.read(&text("")), Ok(ValueKind::from(Vec::<String>::new())));
        let trailing = Err(ValueError::Item { position: 2, item: String::new() });
        assert_eq!(kind.read(&text("a,")), trailing);
        let many = vec!["a"; LIST_ITEMS_MAX + 1];
        assert_eq!(kind.read(&ValueKind::from(many)), Err(ValueError::TooMany { count: 65 }));
        assert_eq!(kind.read(&ValueKind::I64(5)), Err(ValueError::NotAllowed));
    }

    #[test]
    fn text_refuses_unquoted_numbers() {
        let kind = ValueType::Text(Syntax::Name);
        assert_eq!(kind.read(&text("5")), Ok(text("5")));
        assert_eq!(kind.read(&ValueKind::I64(5)), Err(ValueError::Unquoted));
        let durability = ValueType::Text(Syntax::Durability);
        assert_eq!(durability.read(&text("interval:5")), Err(UnitError::BareNumber.into()));
        assert_eq!(durability.read(&text("interval:5m")), Err(ValueError::NotAllowed));
    }
}
