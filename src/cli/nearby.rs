//! `nomad nearby` and `nomad within`: spatial queries.

use std::{fs, io::Read as _};

use http::{HeaderValue, Method, header};
use serde::Deserialize;
use serde_json::Value;

use super::{
    args::{NearbyArgs, Output, SpatialArgs, WithinArgs},
    client::{ApiClient, CliRequest},
    error::CliError,
    format::print_status,
    objects::{MODE, pretty},
};

/// Maximum size of a polygon file.
const AREA_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, Deserialize)]
struct FoundPage {
    items: Vec<FoundItem>,
    next: Option<String>,
    complete: bool,
}

#[derive(Debug, Deserialize)]
struct FoundItem {
    id: String,
    position: FoundPoint,
    distance: Option<f64>,
}

#[derive(Debug, Deserialize)]
struct FoundPoint {
    x: f64,
    y: f64,
    z: Option<f64>,
}

/// Lists the objects near a point.
pub(super) async fn nearby(client: &ApiClient, args: &NearbyArgs) -> Result<Vec<u8>, CliError> {
    let make_request = || {
        CliRequest::get("/nomad/v1/nearby", "run the nearby query").query([
            ("x", Some(args.from.x.to_string())),
            ("y", Some(args.from.y.to_string())),
            ("radius", args.radius.map(|radius| radius.to_string())),
        ])
    };
    fetch_all(client, &args.spatial, make_request).await
}

/// Lists the objects in an area.
pub(super) async fn within(client: &ApiClient, args: &WithinArgs) -> Result<Vec<u8>, CliError> {
    let what = "run the within query";
    if let Some(file) = &args.polygon {
        let from = file.display().to_string();
        let read = |source| CliError::Input { from: from.clone(), source };
        let mut text = String::new();
        let opened = fs::File::open(file).map_err(read)?;
        opened.take(AREA_BYTES_MAX).read_to_string(&mut text).map_err(read)?;
        let body = format!("{{\"polygon\":{}}}", text.trim());
        let make_request = || {
            CliRequest::new(Method::POST, "/nomad/v1/within", what)
                .body(body.clone())
                .header(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))
        };
        return fetch_all(client, &args.spatial, make_request).await;
    }
    let make_request =
        || CliRequest::get("/nomad/v1/within", what).query([("bbox", args.bbox.clone())]);
    fetch_all(client, &args.spatial, make_request).await
}

/// Fetches pages until the limit is reached.
async fn fetch_all(
    client: &ApiClient,
    args: &SpatialArgs,
    request: impl Fn() -> CliRequest,
) -> Result<Vec<u8>, CliError> {
    let (mut cursor, mut shown) = (None::<String>, Vec::new());
    let (mut remaining, mut is_complete) = (args.limit, true);
    loop {
        let mut request = request().query([
            ("limit", Some(remaining.min(1_000).to_string())),
            ("prefix", args.prefix.clone()),
            ("cursor", cursor.take()),
        ]);
        if let Some(mode) = args.mode {
            request = request.header(MODE, HeaderValue::from_static(mode.as_str()));
        }
        let response = client.send(request).await?;
        let page: FoundPage = response.json()?;
        remaining = remaining.saturating_sub(page.items.len() as u32);
        is_complete &= page.complete;
        match args.output {
            Output::Json => {
                let mut items: Value = response.json()?;
                if let Some(Value::Array(items)) = items.get_mut("items").map(Value::take) {
                    shown.extend(items);
                }
            }
            Output::Text => shown.extend(page.items.iter().map(|item| Value::String(line(item)))),
        }
        cursor = page.next;
        if cursor.is_none() || remaining == 0 {
            break;
        }
    }
    if !is_complete {
        print_status("some members or groups did not respond: the result may be incomplete");
    }
    Ok(match args.output {
        Output::Json => pretty(&Value::Array(shown)),
        Output::Text => {
            let lines = shown.iter().filter_map(Value::as_str);
            lines.flat_map(|line| [line, "\n"]).collect::<String>().into_bytes()
        }
    })
}

fn line(FoundItem { id, position: FoundPoint { x, y, z }, distance }: &FoundItem) -> String {
    let height = z.map_or_else(String::new, |z| format!(",{z}"));
    let distance_text =
        distance.map_or_else(String::new, |distance| format!("  {distance:.6} away"));
    format!("{id}  {x},{y}{height}{distance_text}")
}
