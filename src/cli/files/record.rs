//! An object as files hold it, and its assembly from the fields of a row.

use std::{borrow::Cow, collections::BTreeMap, time::UNIX_EPOCH};

use base64::{Engine as _, engine::general_purpose::STANDARD};

use super::{
    args::ReadOptions,
    cell::{self, DecimalMark},
    json_record::{JsonFields, compact, json_string},
    point, quoted,
    roles::{Role, is_named, usual_rank},
    times::{self, Instants},
};
use nomad_core::{
    model::{object::parse_content_type, position::Spot, time::UnixMs},
    world::Position,
};

pub(super) const JSON: &str = "application/json";
pub(super) const GEOJSON: &str = "application/geo+json";
const HEIGHT: &str = "the height";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Record {
    pub id: String,
    pub value: Vec<u8>,
    pub content_type: Option<String>,
    /// Unix seconds.
    pub expires: Option<u64>,
    pub spot: Option<Spot>,
    /// With a time, the record is a move, and its value a patch.
    pub recorded_at: Option<UnixMs>,
    /// The later meaning of a local time that occurs twice. The order of the rows decides between that and `recorded_at`.
    pub repeated_time: Option<UnixMs>,
    /// The time of an exported position. An import ignores it.
    pub position_time: Option<UnixMs>,
}

/// A record, or why the row is bad.
pub(super) type Parsed = Result<Record, String>;

/// How R, pandas, spreadsheets and databases write that a number is missing.
const MISSING: [&str; 9] = ["", "na", "n/a", "#n/a", "<na>", "nan", "null", "none", "\\n"];
/// The fields in which mongoexport wraps ids and numbers.
const WRAPPERS: [&str; 6] =
    ["$oid", "$uuid", "$numberInt", "$numberLong", "$numberDouble", "$numberDecimal"];

/// What the rows so far have shown about the input.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// The quoted names of the first fields that gave a position.
    pub point_columns: Option<String>,
    /// Why the first row with a doubtful position got none.
    pub doubt: Option<String>,
    /// The columns that flags name, and that no row has had.
    pub unseen_columns: Vec<String>,
    /// The points of the last row, if that was a whole track. They count in its place.
    pub track: Option<Vec<Parsed>>,
    /// The quoted name of the first track whose object is named after it.
    pub track_name: Option<String>,
    pub has_several_devices: bool,
    /// The first column whose name suggests times.
    pub time_column: Option<String>,
    /// Whether the first row of JSON was examined for Traccar's columns.
    pub has_first_row: bool,
    /// Whether the speeds count as knots because the columns are Traccar's.
    pub is_traccar: bool,
    /// The number of parts of the input that are no rows, by their noun and what follows that in a warning.
    pub skipped: BTreeMap<(&'static str, &'static str), u64>,
}

impl Findings {
    pub fn skip(&mut self, noun: &'static str, rest: &'static str) {
        *self.skipped.entry((noun, rest)).or_default() += 1;
    }

    pub fn name_track(&mut self, name: &str) {
        if self.track_name.is_none() && !name.is_empty() {
            self.track_name = Some(quoted(name));
        }
    }
}

/// The content of a column in one row.
#[derive(Debug, Clone, Copy)]
pub(super) struct Field<'a> {
    /// A cell that is not empty, or valid JSON.
    pub raw: &'a str,
    pub is_json: bool,
    /// Whether a field is text, even if it looks like a number.
    pub is_text: bool,
    pub mark: DecimalMark,
}

impl<'a> Field<'a> {
    pub fn plain(raw: &'a str) -> Self {
        Self { raw, is_json: false, is_text: false, mark: DecimalMark::Point }
    }

    pub fn json(raw: &'a str) -> Self {
        Self { is_json: true, ..Self::plain(raw) }
    }

    fn json_field(self) -> Cow<'a, str> {
        let Self { raw, is_json, is_text, mark } = self;
        match (is_json, is_text) {
            (false, false) => cell::to_json(raw, mark),
            (false, true) => json_string(cell::to_text(raw)).into(),
            (true, true) if !raw.starts_with('"') && raw != "null" => {
                json_string(&compact(raw)).into()
            }
            (true, _) => compact(raw),
        }
    }

    /// The text of a cell, or of a JSON string or number.
    pub fn text(self, name: &str) -> Result<Cow<'a, str>, String> {
        let Self { raw, is_json, .. } = self;
        if !is_json || raw.starts_with(|c: char| c == '-' || c.is_ascii_digit()) {
            return Ok(cell::to_text(raw).into());
        }
        let json_fields =
            raw.starts_with('{').then(|| JsonFields::parse(raw, "").unwrap_or_default());
        let json = match json_fields.as_ref().map(|json_fields| json_fields.0.as_slice()) {
            Some([(wrapper, json)]) if WRAPPERS.contains(&wrapper.as_str()) => json,
            _ => raw,
        };
        let refuse = |_| format!("{name} is {}, but must be a string or a number", quoted(raw));
        serde_json::from_str::<String>(json).map(Cow::from).map_err(refuse)
    }

    pub fn is_missing(self) -> bool {
        let is_marker = |text: &str| MISSING.iter().any(|it| text.trim().eq_ignore_ascii_case(it));
        self.raw == "null" || self.text("").is_ok_and(|text| is_marker(&text))
    }

    /// `None` if the field says that the number is missing.
    pub fn coordinate(self, name: &str) -> Result<Option<f64>, String> {
        if self.is_missing() {
            return Ok(None);
        }
        let text = self.text(name)?;
        let parse = |mark| {
            let number: f64 = cell::with_point(text.trim(), mark)?.parse().ok()?;
            number.is_finite().then_some(number)
        };
        let is_json_number = self.is_json && !self.raw.starts_with('"');
        let mark = if is_json_number { DecimalMark::Point } else { self.mark };
        parse(mark).map(Some).ok_or_else(|| {
            let hint = match (parse(DecimalMark::Comma), parse(DecimalMark::Point)) {
                (Some(_), _) => "; if that is a decimal comma, give --decimal comma",
                (_, Some(_)) => {
                    " with a decimal comma, as in the first rows; --decimal names the mark"
                }
                _ if name == HEIGHT => "; with --no-height it stays in the value",
                _ => "",
            };
            format!("{name} is {}, which is not a number{hint}", quoted(&text))
        })
    }

    fn base64(self, name: &str) -> Result<Vec<u8>, String> {
        let bytes = STANDARD.decode(self.text(name)?.as_bytes());
        bytes.map_err(|error| format!("{name} is not base64: {error}"))
    }

    fn time(self, name: &str, options: &ReadOptions) -> Result<Instants, String> {
        let text = self.text(name)?;
        let parse = |text: &str| times::instants(text, options.time_zone.as_ref());
        let number = cell::with_point(text.trim(), self.mark).and_then(|it| parse(&it).ok());
        number
            .map_or_else(|| parse(text.trim()), Ok)
            .map_err(|reason| format!("{name} is {}, but {reason}", quoted(&text)))
    }

    fn seconds(self, name: &str) -> Result<u64, String> {
        let text = self.text(name)?;
        let refuse = |_| format!("{name} is {}, but must be a Unix time in seconds", quoted(&text));
        text.parse().map_err(refuse)
    }
}

/// Returns the position with these coordinates; `None` if x or y is marked as missing.
pub(super) fn spot(
    x: Field<'_>,
    y: Field<'_>,
    z: Option<Field<'_>>,
) -> Result<Option<Spot>, String> {
    let Some((x, y)) = x.coordinate("x")?.zip(y.coordinate("y")?) else { return Ok(None) };
    let z = z.map(|z| z.coordinate(HEIGHT)).transpose()?.flatten();
    Ok(Some(Spot { z, ..Spot::of(Position { x, y }) }))
}

/// A field with its column's name and role.
pub(super) type NamedField<'a> = (&'a str, Role, Field<'a>);

/// Where the position is if a row's fields have no x and y.
pub(super) enum OtherPosition<'a> {
    /// In the geometry of a Feature, or nowhere.
    Given(Option<Spot>),
    /// Perhaps in the fields.
    JsonFields(&'a ReadOptions, &'a mut Findings),
}

/// Returns a row's position, without a height if that is in a column of its own.
fn position(fields: &[NamedField<'_>], other: OtherPosition<'_>) -> Result<Option<Spot>, String> {
    let field =
        |wanted| fields.iter().find(|(_, role, _)| *role == wanted).map(|(.., field)| *field);
    match (field(Role::X), field(Role::Y), other) {
        (Some(x), Some(y), _) => spot(x, y, None),
        (Some(only), None, _) | (None, Some(only), _) if !only.is_missing() => {
            let missing = if field(Role::X).is_none() { "x" } else { "y" };
            Err(format!("{missing} is missing; give both coordinates or neither"))
        }
        (.., OtherPosition::Given(spot)) => Ok(spot),
        (.., OtherPosition::JsonFields(options, _)) if options.no_guess => Ok(None),
        (.., OtherPosition::JsonFields(options, findings)) => {
            let json_fields = fields.iter().filter(|(_, role, _)| *role == Role::JsonField);
            let json_fields: Vec<_> = json_fields.map(|(name, _, field)| (*name, *field)).collect();
            let (spot, columns) = match point::find(&json_fields, options) {
                // The row is valid without a position, and nobody has asked for one.
                Err(doubt) if options.position.is_none() => {
                    findings.doubt.get_or_insert(doubt);
                    return Ok(None);
                }
                found => found?.unzip(),
            };
            findings.point_columns = findings.point_columns.take().or(columns);
            Ok(spot)
        }
    }
}

/// If the time of a track is in two columns, such as `Date` and `Time`, returns its text and removes the second column.
fn take_split_time(fields: &mut Vec<NamedField<'_>>) -> Option<String> {
    let (name, _, own) = *fields.iter().find(|(_, role, _)| *role == Role::RecordedAt)?;
    let own = own.text(name).ok()?;
    let name = name.to_ascii_lowercase();
    let is_date = name.contains("date") && !name.contains("time");
    let (own_word, other_word) = if is_date { ("date", "time") } else { ("time", "date") };
    let counterpart = name.replace(own_word, other_word);
    let (index, text) = fields.iter().enumerate().find_map(|(index, (other, role, field))| {
        let is_other = is_named(other, &counterpart) || usual_rank(other, &[other_word]).is_some();
        let other = (*role == Role::JsonField && is_other).then(|| field.text(other))?.ok()?;
        let text = if is_date { times::joined(&own, &other) } else { times::joined(&other, &own) };
        Some((index, text?))
    })?;
    fields.remove(index);
    Some(text)
}

impl Record {
    /// Assembles a record. The id is empty if no field has it.
    pub fn of<'a>(
        fields: impl Iterator<Item = NamedField<'a>>,
        other: OtherPosition<'_>,
        options: &ReadOptions,
    ) -> Parsed {
        let is_set = |(_, role, field): &NamedField<'_>| {
            *role == Role::JsonField || !(field.is_json && field.raw == "null")
        };
        let mut fields: Vec<_> = fields.filter(is_set).collect();
        let split_time = take_split_time(&mut fields);
        let mut record = Self { spot: position(&fields, other)?, ..Self::default() };
        let has_height =
            options.has_separate_height() || fields.iter().any(|(_, role, _)| *role == Role::X);
        let (mut json_fields, mut detail, mut value, mut content_type) =
            (String::new(), None, None, None);
        for (name, role, field) in fields {
            match role {
                Role::Id => record.id = field.text("the id")?.into_owned(),
                Role::X | Role::Y | Role::Ignored => {}
                Role::Z if has_height && let Some(spot) = &mut record.spot => {
                    spot.z = field.coordinate(HEIGHT)?;
                }
                Role::Z if has_height && field.is_missing() => {}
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
                Role::RecordedAt => {
                    let time = match &split_time {
                        Some(text) => Field::plain(text).time(name, options)?,
                        None => field.time(name, options)?,
                    };
                    record.recorded_at = Some(time.first);
                    record.repeated_time = time.second;
                }
                Role::PositionTime => {
                    record.position_time = field.time(name, options).ok().map(|it| it.first)
                }
                Role::Detail => detail = Some(field.base64(name)?),
                Role::JsonField | Role::Z => {
                    add_field(&mut json_fields, Role::field_name(name), field)
                }
                Role::Fields => {
                    let JsonFields(fields) = JsonFields::parse(field.raw, name)?;
                    fields.iter().for_each(|(name, json)| {
                        add_field(&mut json_fields, name, Field::json(json))
                    });
                }
            }
        }
        if let Some(detail) = detail {
            let spot = record.spot.as_mut().ok_or("nomad:detail needs a position")?;
            spot.detail = detail.into();
            spot.check().map_err(|error| error.to_string())?;
        }
        if record.recorded_at.is_some() && (value.is_some() || content_type.is_some()) {
            return Err("a row with a time patches the value, so it cannot have a whole value or a content type".to_owned());
        }
        record.content_type = match content_type {
            Some(given) => given.as_deref().map(str::to_owned),
            None => value.is_none().then(|| JSON.to_owned()),
        };
        record.value = match (value, json_fields.is_empty()) {
            (Some(value), true) => value,
            (Some(_), false) => {
                let reason = "the row has both a whole value (nomad:value or nomad:base64) and \
                              columns of a value; remove one of them";
                return Err(reason.to_owned());
            }
            (None, true) => b"{}".to_vec(),
            (None, false) => (json_fields + "}").into_bytes(),
        };
        Ok(record)
    }
}

/// Appends to the text of an object, which lacks its closing brace.
fn add_field(json_fields: &mut String, name: &str, field: Field<'_>) {
    json_fields.push(if json_fields.is_empty() { '{' } else { ',' });
    json_fields.push_str(&json_string(name));
    json_fields.push(':');
    json_fields.push_str(&field.json_field());
}

#[expect(clippy::disallowed_methods, reason = "a client has no node's clock")]
pub(super) fn has_expired(expires: Option<u64>) -> bool {
    let now = || std::time::SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    expires.is_some_and(|at| at <= now().as_secs())
}
