//! What a column means, by its name.

use std::borrow::Cow;

use super::{args::ReadOptions, quoted};

/// The usual names of an id, the most preferred first.
const ID_NAMES: &[&str] = &["id", "_id", "uuid", "fid", "objectid"];
pub(super) const X_NAMES: &[&str] = &["x", "lon", "lng", "long", "longitude"];
pub(super) const Y_NAMES: &[&str] = &["y", "lat", "latitude"];
pub(super) const Z_NAMES: &[&str] = &["z", "alt", "altitude", "elevation"];

/// With `--object`, GDAL's name for the height in GPX counts too.
const TRACK_Z_NAMES: &[&str] = &["z", "alt", "altitude", "elevation", "ele"];
pub(super) const TIME_NAMES: &[&str] =
    &["time", "timestamp", "recordedAt", "datetime", "date_time", "when"];
/// The fields of a position in an exported track.
const EXPORTED_POINT: [&str; 6] = ["time", "x", "y", "z", "detail", "fields"];

const RESERVED_PREFIX: &str = "nomad:";
/// Precedes the name of a value's field that would otherwise have another meaning.
pub(super) const FIELD_PREFIX: &str = "nomad:value.";

pub(super) const VALUE: &str = "nomad:value";
pub(super) const BASE64: &str = "nomad:base64";
pub(super) const CONTENT_TYPE: &str = "nomad:contentType";
pub(super) const EXPIRES: &str = "nomad:expires";
pub(super) const DETAIL: &str = "nomad:detail";
pub(super) const POSITION_TIME: &str = "nomad:positionTime";
/// Repeats a position or a shape for other tools. GDAL reads a column that begins like this as the geometry.
pub(super) const WKT: &str = "_WKT_nomad";
pub(super) const RESERVED: [(&str, Role); 6] = [
    (VALUE, Role::Value),
    (BASE64, Role::Base64),
    (CONTENT_TYPE, Role::ContentType),
    (EXPIRES, Role::Expires),
    (DETAIL, Role::Detail),
    (POSITION_TIME, Role::PositionTime),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Id,
    X,
    Y,
    Z,
    Value,
    Base64,
    ContentType,
    Expires,
    Detail,
    PositionTime,
    RecordedAt,
    /// An object whose fields are fields of the JSON value.
    Fields,
    Ignored,
    /// A field of the JSON value.
    JsonField,
}

impl Role {
    /// The name in the value of a column that is a field.
    pub fn field_name(column: &str) -> &str {
        column.strip_prefix(FIELD_PREFIX).unwrap_or(column)
    }
}

/// The roles that a row's columns may have besides the reserved ones.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wanted {
    pub id: bool,
    pub position: bool,
    pub height: bool,
}

impl Wanted {
    pub fn of(options: &ReadOptions) -> Self {
        let height = !options.no_position && !options.no_height;
        let position = !options.no_position && options.position.is_none();
        Self { id: !options.number_rows, position, height }
    }
}

/// Returns the role of each column. Fails if a name is ambiguous.
pub(super) fn assign(
    names: &[&str],
    options: &ReadOptions,
    wanted: Wanted,
) -> Result<Vec<Role>, String> {
    let mut roles = names.iter().map(|name| reserved(name)).collect::<Result<Vec<_>, _>>()?;
    let is_exported_json =
        options.object.is_some() && names.iter().all(|name| EXPORTED_POINT.contains(name));
    let is_exported_csv = options.is_track()
        && names.contains(&"time")
        && names.windows(2).any(|pair| pair == ["z", "detail"]);
    for (name, role) in names.iter().zip(&mut roles) {
        match *name {
            "detail" if is_exported_json || is_exported_csv => *role = Role::Detail,
            "fields" if is_exported_json => *role = Role::Fields,
            _ => {}
        }
    }
    let z_names = if options.object.is_some() { TRACK_Z_NAMES } else { Z_NAMES };
    let mut searches = [
        (Role::Id, "--id", &options.id, ID_NAMES, wanted.id),
        (Role::X, "--x", &options.x, X_NAMES, wanted.position),
        (Role::Y, "--y", &options.y, Y_NAMES, wanted.position),
        (Role::Z, "--z", &options.z, z_names, wanted.height),
        (Role::RecordedAt, "--recorded-at", &options.recorded_at, TIME_NAMES, options.is_track()),
    ];
    // A column that a flag names is not available under its usual meaning.
    searches.sort_by_key(|(_, _, given, ..)| given.is_none());
    for (role, flag, given, usual, _) in searches.into_iter().filter(|search| search.4) {
        let rank = |name: &str| match given {
            Some(given) => is_named(name, given).then_some(usize::from(name != given)),
            // Nothing tells whether `x` or `lon` is meant.
            None if matches!(role, Role::X | Role::Y) => usual_rank(name, usual).map(|_| 0),
            None => usual_rank(name, usual),
        };
        let is_free = |held: Role| {
            held == Role::JsonField || held == Role::PositionTime && role == Role::RecordedAt
        };
        let free = names.iter().zip(&mut roles).filter(|(_, held)| is_free(**held));
        let mut found: Vec<_> =
            free.filter_map(|(name, slot)| Some((rank(name)?, *name, slot))).collect();
        found.sort_by_key(|(rank, ..)| *rank);
        // Of several columns with one name, the first counts.
        found.dedup_by_key(|(_, name, _)| *name);
        match found.as_mut_slice() {
            [(best, first, _), (next, second, _), ..] if best == next => {
                let (first, second) = (quoted(first), quoted(second));
                return Err(format!(
                    "{first} and {second} have the same meaning; choose with {flag}"
                ));
            }
            [(_, _, slot), ..] => **slot = role,
            [] => {}
        }
    }
    Ok(roles)
}

/// Whether a flag's value names the column.
pub(super) fn is_named(name: &str, given: &str) -> bool {
    name.trim().eq_ignore_ascii_case(given.trim())
}

/// Ignores case, and a unit as in `Lat (deg)`.
pub(super) fn usual_rank(name: &str, usual: &[&str]) -> Option<usize> {
    let name = name.split_once(" (").map_or(name, |(name, _)| name).trim();
    usual.iter().position(|usual| name.eq_ignore_ascii_case(usual))
}

fn reserved(name: &str) -> Result<Role, String> {
    if name == WKT {
        return Ok(Role::Ignored);
    }
    if !name.starts_with(RESERVED_PREFIX) || name.starts_with(FIELD_PREFIX) {
        return Ok(Role::JsonField);
    }
    let found = RESERVED.iter().find(|(reserved, _)| *reserved == name);
    found.map(|(_, role)| *role).ok_or_else(|| {
        format!("{} is none of {}", quoted(name), RESERVED.map(|(name, _)| name).join(", "))
    })
}

/// Returns the column for a value's field. `is_flat` if the row also has the id and coordinates as
/// columns.
pub(super) fn field_column(name: &str, is_flat: bool) -> Cow<'_, str> {
    let is_taken = |names: &&[&str]| usual_rank(name, names).is_some();
    // The column `id` is preferred to the other usual names of an id.
    let is_ambiguous = name.is_empty()
        || name.trim() != name
        || [&["id"], X_NAMES, Y_NAMES, Z_NAMES].iter().any(is_taken);
    match name.starts_with(RESERVED_PREFIX) || name == WKT || (is_flat && is_ambiguous) {
        true => format!("{FIELD_PREFIX}{name}").into(),
        false => name.into(),
    }
}
