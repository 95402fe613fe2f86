//! An object as files hold it, and its assembly from the fields of a row.

use std::{borrow::Cow, time::UNIX_EPOCH};

use base64::{Engine as _, engine::general_purpose::STANDARD};

use super::{
    cell::{self, DecimalMark},
    json_record::{compact, json_string},
    quoted,
    roles::Role,
};
use nomad_core::{
    model::{object::parse_content_type, position::Spot},
    world::Position,
};

pub(super) const JSON: &str = "application/json";
pub(super) const GEOJSON: &str = "application/geo+json";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Record {
    pub id: String,
    pub value: Vec<u8>,
    pub content_type: Option<String>,
    /// Unix seconds.
    pub expires: Option<u64>,
    pub spot: Option<Spot>,
}

/// A record, or why the row is bad.
pub(super) type Parsed = Result<Record, String>;

/// The content of a column in one row.
#[derive(Debug, Clone, Copy)]
pub(super) enum Field<'a> {
    /// A cell that is not empty.
    Cell(&'a str, DecimalMark),
    /// The same in a column that `--text` names.
    TextCell(&'a str),
    /// Valid JSON.
    Json(&'a str),
}

impl<'a> Field<'a> {
    fn json(self) -> Cow<'a, str> {
        match self {
            Self::Cell(text, mark) => cell::to_json(text, mark),
            Self::TextCell(text) => json_string(cell::to_text(text)).into(),
            Self::Json(json) => compact(json),
        }
    }

    /// The text of a cell, or of a JSON string or number.
    pub fn text(self, name: &str) -> Result<Cow<'a, str>, String> {
        match self {
            Self::Cell(text, _) | Self::TextCell(text) => Ok(cell::to_text(text).into()),
            Self::Json(json) if json.starts_with(|c: char| c == '-' || c.is_ascii_digit()) => {
                Ok(json.into())
            }
            Self::Json(json) => serde_json::from_str::<String>(json).map(Cow::from).map_err(|_| {
                format!("{name} is {}, but must be a string or a number", quoted(json))
            }),
        }
    }

    pub fn coordinate(self, name: &str) -> Result<f64, String> {
        let text = self.text(name)?;
        let mark = if let Self::Cell(_, mark) = self { mark } else { DecimalMark::Point };
        let parse = |mark| {
            let number: f64 = cell::with_point(text.trim(), mark)?.parse().ok()?;
            number.is_finite().then_some(number)
        };
        parse(mark).ok_or_else(|| {
            let hint = match self {
                Self::Cell(..) if parse(DecimalMark::Comma).is_some() => {
                    "; if that is a decimal comma, give --decimal comma"
                }
                _ if parse(DecimalMark::Point).is_some() => {
                    " with a decimal comma, as in the first rows; --decimal names the mark"
                }
                _ => "",
            };
            format!("{name} is {}, which is not a number{hint}", quoted(&text))
        })
    }

    fn base64(self, name: &str) -> Result<Vec<u8>, String> {
        let bytes = STANDARD.decode(self.text(name)?.as_bytes());
        bytes.map_err(|error| format!("{name} is not base64: {error}"))
    }

    fn seconds(self, name: &str) -> Result<u64, String> {
        let text = self.text(name)?;
        let refuse = |_| format!("{name} is {}, but must be a Unix time in seconds", quoted(&text));
        text.parse().map_err(refuse)
    }
}

impl Record {
    /// Assembles a record from fields with their column's name and role. `point` is a Feature's.
    /// The id is empty if no field has it.
    pub fn of<'a>(
        fields: impl Iterator<Item = (&'a str, Role, Field<'a>)> + Clone,
        point: Option<Spot>,
    ) -> Parsed {
        let fields = fields.filter(|(_, role, field)| {
            *role == Role::Member || !matches!(field, Field::Json("null"))
        });
        let is_positioned = fields.clone().any(|(_, role, _)| role == Role::X);
        let (mut record, mut members) = (Self::default(), String::new());
        let (mut x, mut y, mut z, mut detail, mut value, mut content_type) =
            (None, None, None, None, None, None);
        for (name, role, field) in fields {
            match role {
                Role::Id => record.id = field.text("the id")?.into_owned(),
                Role::X => x = Some(field.coordinate("x")?),
                Role::Y => y = Some(field.coordinate("y")?),
                Role::Z if is_positioned => z = Some(field.coordinate("the height")?),
                Role::Value | Role::Base64 if value.is_some() => {
                    return Err("the row has both nomad:value and nomad:base64".to_owned());
                }
                Role::Value => value = Some(field.text(name)?.into_owned().into_bytes()),
                Role::Base64 => value = Some(field.base64(name)?),
                Role::ContentType => {
                    let parsed = parse_content_type(&field.text(name)?);
                    content_type = Some(parsed.map_err(|error| error.to_string())?);
                }
                Role::Expires => record.expires = Some(field.seconds(name)?).filter(|at| *at > 0),
                Role::Detail => detail = Some(field.base64(name)?),
                Role::Member | Role::Z => {
                    members.push(if members.is_empty() { '{' } else { ',' });
                    members.push_str(&json_string(Role::member_name(name)));
                    members.push(':');
                    members.push_str(&field.json());
                }
            }
        }
        record.spot = match (x, y) {
            (Some(x), Some(y)) => Some(Spot { z, ..Spot::of(Position { x, y }) }),
            (None, None) => point,
            _ => {
                let missing = if x.is_none() { "x" } else { "y" };
                return Err(format!("{missing} is missing; give both coordinates or neither"));
            }
        };
        if let Some(detail) = detail {
            let spot = record.spot.as_mut().ok_or("nomad:detail needs a position")?;
            spot.detail = detail.into();
            spot.check().map_err(|error| error.to_string())?;
        }
        record.content_type = match content_type {
            Some(given) => given.as_deref().map(str::to_owned),
            None => value.is_none().then(|| JSON.to_owned()),
        };
        record.value = match (value, members.is_empty()) {
            (Some(value), true) => value,
            (Some(_), false) => {
                let reason = "the row has both a whole value (nomad:value or nomad:base64) and \
                              columns of a value; remove one of them";
                return Err(reason.to_owned());
            }
            (None, true) => b"{}".to_vec(),
            (None, false) => (members + "}").into_bytes(),
        };
        Ok(record)
    }
}

#[expect(clippy::disallowed_methods, reason = "a client has no node's clock")]
pub(super) fn has_expired(expires: Option<u64>) -> bool {
    let now = || std::time::SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    expires.is_some_and(|at| at <= now().as_secs())
}
