//! `nomad nearby` and `nomad within`: spatial queries.

use std::{collections::BTreeSet, fmt, fs, io::Read as _, path::Path};

use http::{HeaderValue, Method, header};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    args::{NearbyArgs, Output, SpatialArgs, WithinArgs},
    client::{ApiClient, CliRequest},
    error::CliError,
    format::{one_line, print_status},
    objects::{MODE, pretty},
};
use nomad_core::model::byte_order_mark;

/// Maximum size of a polygon file.
const AREA_BYTES_MAX: u64 = 1 << 20;
/// The default of `limits.pageSize`.
const PAGE_SIZE_MAX: usize = 1_000;

#[derive(Debug, Deserialize)]
struct FoundPage {
    items: Vec<FoundItem>,
    next: Option<String>,
    complete: bool,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct FoundItem {
    id: String,
    position: FoundPoint,
    distance: Option<f64>,
}

#[derive(Debug, Deserialize)]
pub(super) struct FoundPoint {
    x: f64,
    y: f64,
    z: Option<f64>,
}

impl fmt::Display for FoundPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{},{}", self.x, self.y)?;
        self.z.map_or(Ok(()), |z| write!(f, ",{z}"))
    }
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
        let body = json!({ "polygon": read_polygon(file)? }).to_string();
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

/// Reads the corners of a polygon from a JSON file.
pub(super) fn read_polygon(file: &Path) -> Result<Vec<[f64; 2]>, CliError> {
    let name = || one_line(&file.display().to_string());
    read_corners(file).map_err(|reason| CliError::BadPolygon { file: name(), reason })
}

fn read_corners(file: &Path) -> Result<Vec<[f64; 2]>, String> {
    let mut bytes = Vec::new();
    let read =
        fs::File::open(file).and_then(|it| it.take(AREA_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| error.to_string())? as u64 > AREA_BYTES_MAX {
        return Err(format!("it has more than {AREA_BYTES_MAX} bytes"));
    }
    let text = byte_order_mark::strip(&bytes).map_err(|error| error.to_string())?;
    serde_json::from_slice(text).map_err(|error| format!("{error}; write [[x,y],..]"))
}

/// Fetches pages until the limit is reached, and says so if there are more objects.
async fn fetch_all(
    client: &ApiClient,
    args: &SpatialArgs,
    request: impl Fn() -> CliRequest,
) -> Result<Vec<u8>, CliError> {
    let (mut cursor, mut shown) = (None::<String>, Vec::new());
    let (limit, mut page_size) = (args.limit as usize, PAGE_SIZE_MAX);
    let (mut is_complete, mut warnings) = (true, BTreeSet::new());
    loop {
        // Only one more object proves that there are more.
        let wanted = (limit + 1 - shown.len()).min(page_size);
        let mut request = request().query([
            ("limit", Some(wanted.to_string())),
            ("prefix", args.prefix.clone()),
            ("cursor", cursor.clone()),
        ]);
        if let Some(mode) = args.mode {
            request = request.header(MODE, HeaderValue::from_static(mode.as_str()));
        }
        let response = match client.send(request).await {
            // The node's `limits.pageSize` is smaller.
            Err(CliError::Refused { refused, .. })
                if refused.field.as_deref() == Some("limit") && wanted > 1 =>
            {
                page_size = wanted / 2;
                continue;
            }
            response => response?,
        };
        let page: FoundPage = response.json()?;
        warnings.extend(page.warnings);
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

fn line(FoundItem { id, position, distance }: &FoundItem) -> String {
    let distance_text = distance.map_or_else(String::new, |distance| format!("  {distance} away"));
    format!("{id}  {position}{distance_text}")
}
