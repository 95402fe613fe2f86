//! `nomad nearby`, `nomad within` and `nomad intersects`: spatial queries.

pub(super) mod args;

use std::collections::BTreeSet;

use http::{HeaderMap, HeaderValue};
use serde::Deserialize;
use serde_json::{Value, json};

use self::args::{AreaArgs, IntersectsArgs, NearbyArgs, SpatialArgs, SpatialOutput, WithinArgs};
use super::{
    client::{ApiClient, CliRequest},
    error::CliError,
    objects::{MODE, pretty},
};
use crate::{
    args::area_file,
    output::format::{one_line, pluralize, print_status},
};
use nomad_client::wire::{Base64, Hit, HitPage, Point};
use nomad_core::world::Geometry;

/// The default of `limits.pageSize`.
const PAGE_SIZE_MAX: usize = 1_000;
const INCOMPLETE: &str = "some members or groups did not respond: the result may be incomplete";

#[derive(Debug, Deserialize)]
struct FoundPage {
    #[serde(alias = "features")]
    items: Vec<Value>,
    next: Option<String>,
    complete: bool,
    #[serde(default)]
    warnings: Vec<String>,
}

/// Lists or counts the objects near a point.
pub(super) async fn nearby(client: &ApiClient, args: &NearbyArgs) -> Result<Vec<u8>, CliError> {
    let from = args.lon_lat.or_point(args.from);
    let request = CliRequest::get("/nomad/v1/nearby", "run the nearby query").query([
        ("x", from.map(|from| from.x.to_string())),
        ("y", from.map(|from| from.y.to_string())),
        ("around", args.around.clone()),
        ("radius", args.radius.map(|radius| radius.to_string())),
    ]);
    run(client, &args.spatial, request).await
}

/// Lists or counts the objects in an area.
pub(super) async fn within(client: &ApiClient, args: &WithinArgs) -> Result<Vec<u8>, CliError> {
    let request = in_area("/nomad/v1/within", "run the within query", &args.area)?;
    run(client, &args.spatial, request).await
}

/// Lists or counts the shapes that contain a point or meet an area.
pub(super) async fn intersects(
    client: &ApiClient,
    args: &IntersectsArgs,
) -> Result<Vec<u8>, CliError> {
    let at = args.lon_lat.or_point(args.at);
    let request = in_area("/nomad/v1/intersects", "run the intersects query", &args.area)?.query([
        ("x", at.map(|at| at.x.to_string())),
        ("y", at.map(|at| at.y.to_string())),
        ("radius", args.radius.map(|radius| radius.to_string())),
        ("antimeridian", args.cut_antimeridian.then(|| "cut".to_owned())),
    ]);
    run(client, &args.spatial, request).await
}

pub(super) fn in_area(path: &str, action: &str, area: &AreaArgs) -> Result<CliRequest, CliError> {
    match (&area.polygon, &area.geojson) {
        (Some(file), _) => area_file::post_polygon(path, action, file),
        (None, Some(file)) => area_file::post_geojson(path, action, file, area.long_sides),
        (None, None) => Ok(CliRequest::get(path, action)
            .query([("bbox", area.bbox.clone()), ("geofence", area.geofence.clone())])),
    }
}

async fn run(
    client: &ApiClient,
    args: &SpatialArgs,
    request: CliRequest,
) -> Result<Vec<u8>, CliError> {
    let mut request = args.add_to(request);
    if let Some(mode) = args.mode {
        request = request.header(MODE, HeaderValue::from_static(mode.as_str()));
    }
    match args.count {
        true => count(client, args.output, &request).await,
        false => list(client, args, &request).await,
    }
}

/// Adds up the counts of all pages.
async fn count(
    client: &ApiClient,
    output: SpatialOutput,
    request: &CliRequest,
) -> Result<Vec<u8>, CliError> {
    let (mut cursor, mut count) = (None, 0);
    let (mut is_complete, mut warnings) = (true, BTreeSet::new());
    loop {
        let request = request.clone().query([("count", Some("true".into())), ("cursor", cursor)]);
        let page: HitPage = client.send(request).await?.json()?;
        count += page.count.ok_or_else(|| client.unexpected("the response has no count"))?;
        warnings.extend(page.warnings);
        // A page with a cursor is never complete by itself.
        is_complete &= match page.next {
            Some(_) => page.groups.iter().all(|group| group.state == "answered"),
            None => page.complete,
        };
        cursor = page.next;
        if cursor.is_none() {
            break;
        }
    }
    warnings.iter().for_each(|warning| print_status(&one_line(warning)));
    if !is_complete {
        print_status(INCOMPLETE);
    }
    Ok(match output {
        SpatialOutput::Text => format!("{count}\n").into_bytes(),
        SpatialOutput::Json => pretty(&json!({ "count": count, "complete": is_complete })),
        SpatialOutput::Geojson => pretty(&json!({
            "type": "FeatureCollection", "features": [], "count": count, "complete": is_complete,
        })),
    })
}

/// Fetches pages until the limit is reached, and says so if there are more objects.
async fn list(
    client: &ApiClient,
    args: &SpatialArgs,
    request: &CliRequest,
) -> Result<Vec<u8>, CliError> {
    let (mut cursor, mut shown) = (None::<String>, Vec::new());
    let (limit, mut page_size) = (args.limit as usize, PAGE_SIZE_MAX);
    // An order has a single page.
    let is_ordered = args.order.text.is_some();
    let (mut is_complete, mut warnings) = (true, BTreeSet::new());
    loop {
        // Only one more object proves that there are more.
        let wanted = if is_ordered { limit } else { (limit + 1 - shown.len()).min(page_size) };
        let request = request.clone().query([
            ("limit", Some(wanted.to_string())),
            ("cursor", cursor.clone()),
            ("format", (args.output == SpatialOutput::Geojson).then(|| "geojson".to_owned())),
        ]);
        let response = match client.send(request).await {
            // The node's `limits.pageSize` is smaller.
            Err(CliError::Refused { refused, .. })
                if refused.field.as_deref() == Some("limit") && wanted > 1 && !is_ordered =>
            {
                page_size = wanted / 2;
                continue;
            }
            response => response?,
        };
        let (page, geometry): (FoundPage, _) = (response.json()?, geometry_of(&response.headers));
        warnings.extend(page.warnings);
        is_complete &= page.complete;
        for item in page.items {
            shown.push(match args.output {
                SpatialOutput::Text => {
                    let item = Hit::deserialize(item);
                    Value::String(line(&item.map_err(|error| client.unexpected(error))?, geometry))
                }
                SpatialOutput::Json | SpatialOutput::Geojson => item,
            });
        }
        cursor = page.next;
        if cursor.is_none() || shown.len() > limit {
            break;
        }
    }
    warnings.iter().for_each(|warning| print_status(&one_line(warning)));
    if shown.len() > limit {
        shown.truncate(limit);
        print_status(&format!("there are more than these {limit} objects; --limit N shows more"));
    }
    if !is_complete {
        print_status(if is_ordered { crate::args::filter::INCOMPLETE_ORDER } else { INCOMPLETE });
    }
    Ok(match args.output {
        SpatialOutput::Json => pretty(&Value::Array(shown)),
        SpatialOutput::Geojson => feature_collection(&shown),
        SpatialOutput::Text => {
            let lines = shown.iter().filter_map(Value::as_str);
            lines.flat_map(|line| [line, "\n"]).collect::<String>().into_bytes()
        }
    })
}

/// Writes one feature per line, and the type first: some tools detect the format from the start.
fn feature_collection(features: &[Value]) -> Vec<u8> {
    let lines: Vec<_> = features.iter().map(|feature| format!("\n{feature}")).collect();
    format!("{{\"type\":\"FeatureCollection\",\"features\":[{}\n]}}\n", lines.join(","))
        .into_bytes()
}

fn line(Hit { id, position, distance, value, sort_key, .. }: &Hit, geometry: Geometry) -> String {
    let distance = distance.map(|distance| distance_text(distance, geometry));
    let position = point_text(position);
    let key = sort_key.as_ref().map(|key| one_line(&key.to_string()));
    let parts = [Some(format!("{id}  {position}")), distance, key, value.as_ref().map(value_text)];
    parts.into_iter().flatten().collect::<Vec<_>>().join("  ")
}

pub(super) fn point_text(Point { x, y, z }: &Point) -> String {
    z.map_or_else(|| format!("{x},{y}"), |z| format!("{x},{y},{z}"))
}

/// Returns the kind of world that a response names.
pub(super) fn geometry_of(headers: &HeaderMap) -> Geometry {
    headers.get("nomad-world").and_then(|kind| kind.to_str().ok()?.parse().ok()).unwrap_or_default()
}

/// Rounds a distance to four digits, and on Earth gives it a unit.
pub(super) fn distance_text(distance: f64, geometry: Geometry) -> String {
    let rounded = |number: f64| format!("{number:.3e}").parse().unwrap_or(number);
    match geometry {
        Geometry::Plane => format!("{} away", rounded(distance)),
        Geometry::Earth if distance < 1_000.0 => {
            format!("{} m away", (distance * 10.0).round() / 10.0)
        }
        Geometry::Earth => format!("{} km away", rounded(distance / 1_000.0)),
    }
}

/// Quotes and escapes a value that is text, and gives the size of any other.
pub(super) fn value_text(Base64(bytes): &Base64) -> String {
    match str::from_utf8(bytes) {
        Ok(text) => format!("{text:?}"),
        Err(_) => format!("({})", pluralize(bytes.len() as u64, "byte")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distance_has_four_digits_and_on_earth_a_unit() {
        for (distance, geometry, expected) in [
            (0.1 + 0.2, Geometry::Plane, "0.3 away"),
            (2_f64.sqrt(), Geometry::Plane, "1.414 away"),
            (22.239_016, Geometry::Earth, "22.2 m away"),
            (343_556.06, Geometry::Earth, "343.6 km away"),
        ] {
            assert_eq!(distance_text(distance, geometry), expected);
        }
    }
}
