//! Finds a position in the fields of a row that has no columns for its coordinates. The fields stay
//! in the value.

use super::{
    args::ReadOptions,
    json_record::{self, JsonFields},
    quoted,
    record::{Field, spot},
    roles::{self, X_NAMES, Y_NAMES, Z_NAMES},
};
use nomad_core::model::position::Spot;

/// The last words of columns in which `[1,2]` or `{"x":1,"y":2}` is a position.
const POINT_WORDS: [&str; 8] =
    ["location", "loc", "position", "pos", "coordinates", "coords", "point", "geometry"];
/// The words in names such as `stop_lon`, `latitude_deg` or `decimalLatitude`.
const X_WORDS: [&str; 3] = ["lon", "lng", "longitude"];
const Y_WORDS: [&str; 2] = ["lat", "latitude"];

/// A position, and the names of its columns.
pub(super) type Found = (Spot, String);

/// Returns the position in the column that `--position` names, or else in the only one that has any.
pub(super) fn find(
    json_fields: &[(&str, Field<'_>)],
    options: &ReadOptions,
) -> Result<Option<Found>, String> {
    if let Some(given) = &options.position {
        let json_field = json_fields.iter().find(|(name, _)| roles::is_named(name, given));
        let Some((name, field)) = json_field.filter(|(_, field)| !field.is_missing()) else {
            return Ok(None);
        };
        let spot = parse(*field, true).unwrap_or_else(|| {
            Err(format!(
                r#"{} is {}, but must be POINT (x y), [x,y], a GeoJSON Point or {{"lon":..,"lat":..}}"#,
                quoted(name),
                quoted(field.raw)
            ))
        })?;
        return Ok(spot.map(|spot| (spot, quoted(name))));
    }
    let mut found = Vec::from_iter(pair(json_fields)?);
    for (name, field) in json_fields {
        let may_be_bare = field.raw.starts_with(['{', '['])
            && words(name).last().is_some_and(|word| POINT_WORDS.contains(&word.as_str()));
        if let Some(Ok(Some(spot))) = parse(*field, may_be_bare) {
            found.push((spot, quoted(name)));
        }
    }
    found.dedup_by_key(|(spot, _)| spot.at);
    match found.as_slice() {
        [(_, first), (_, second), ..] => Err(ambiguity(first, second)),
        _ => Ok(found.pop()),
    }
}

fn ambiguity(first: &str, second: &str) -> String {
    format!(
        "the position may be in {first} or in {second}; choose with --x and --y or --position, or \
         give --no-guess"
    )
}

/// Splits a name at punctuation and at capitals, into lower case.
fn words(name: &str) -> Vec<String> {
    let (mut text, mut is_after_lower) = (String::new(), false);
    for c in name.chars() {
        text.extend((is_after_lower && c.is_ascii_uppercase()).then_some(' '));
        text.push(if c.is_ascii_alphabetic() { c.to_ascii_lowercase() } else { ' ' });
        is_after_lower = c.is_ascii_lowercase();
    }
    text.split_whitespace().map(str::to_owned).collect()
}

/// Returns the position in two columns whose names have the words for longitude and latitude.
fn pair(json_fields: &[(&str, Field<'_>)]) -> Result<Option<Found>, String> {
    let named = |usual: &[&str]| {
        let has_word = |name: &str| {
            name.contains(['l', 'L']) && words(name).iter().any(|it| usual.contains(&it.as_str()))
        };
        let is_number = |field: Field<'_>| matches!(field.coordinate(""), Ok(Some(_)));
        Vec::from_iter(
            json_fields.iter().filter(|(name, field)| has_word(name) && is_number(*field)),
        )
    };
    match (named(&X_WORDS).as_slice(), named(&Y_WORDS).as_slice()) {
        ([(x_name, x)], [(y_name, y)]) if x_name != y_name => {
            let names = format!("{} and {}", quoted(x_name), quoted(y_name));
            Ok(spot(*x, *y, None)?.map(|spot| (spot, names)))
        }
        ([(first, _), (second, _), ..], [_, ..]) | ([_], [(first, _), (second, _), ..]) => {
            Err(ambiguity(&quoted(first), &quoted(second)))
        }
        _ => Ok(None),
    }
}

/// Parses a field; `None` if it is no point. With `may_be_bare`, any pair of numbers is one.
fn parse(field: Field<'_>, may_be_bare: bool) -> Option<Result<Option<Spot>, String>> {
    let raw = field.raw;
    if raw.starts_with('[') {
        return may_be_bare.then(|| json_record::coordinates(raw));
    }
    if !raw.starts_with('{') {
        return wkt(raw.trim_matches('"'));
    }
    let json_fields = JsonFields::parse(raw, "").ok()?;
    if json_fields.kind() == "Point" {
        return json_fields.get("coordinates").map(json_record::coordinates);
    }
    let json_field = |usual: &[&str]| {
        let is_usual = |name: &str| roles::usual_rank(name, usual).is_some();
        let found = json_fields
            .0
            .iter()
            .find(|(name, _)| is_usual(name) && (may_be_bare || name.len() > 1));
        found.map(|(_, json)| Field::json(json))
    };
    Some(spot(json_field(X_NAMES)?, json_field(Y_NAMES)?, json_field(Z_NAMES)))
}

/// Parses a point in well-known text, such as `POINT Z (1 2 3)` or `SRID=4326;POINT(1 2)`.
fn wkt(text: &str) -> Option<Result<Option<Spot>, String>> {
    let text = text.strip_prefix("SRID=").and_then(|it| it.split_once(';')).map_or(text, |it| it.1);
    let (_, rest) =
        text.split_at_checked(5).filter(|(kind, _)| kind.eq_ignore_ascii_case("POINT"))?;
    if rest.trim_end().ends_with("EMPTY") {
        return Some(Ok(None));
    }
    let (dimensions, numbers) = rest.trim_end().strip_suffix(')')?.split_once('(')?;
    let has_height = match dimensions.trim().to_ascii_uppercase().as_str() {
        "" | "Z" | "ZM" => true,
        "M" => false,
        _ => return None,
    };
    let mut numbers = numbers.split_whitespace().map(Field::plain);
    Some(spot(numbers.next()?, numbers.next()?, numbers.next().filter(|_| has_height)))
}
