//! The files of `--polygon` and `--geojson`.

use std::{fs::File, io::Read as _, path::Path};

use clap::ValueEnum;
use http::Method;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::{client::CliRequest, error::CliError, output::format::one_line};
use nomad_core::model::byte_order_mark;

const POLYGON_BYTES_MAX: u64 = 1 << 20;
/// Enough for 100,000 vertices with one indented number per line. The spaces are not sent.
const GEOJSON_BYTES_MAX: u64 = 32 << 20;

/// The value of the GeoJSON field `longSides`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LongSides {
    /// Through the longitudes between its ends, as in RFC 7946
    Direct,
    /// Across the antimeridian, as in uncut outlines of Fiji or Russia
    Across,
}

#[derive(Deserialize)]
struct Corner(f64, f64, #[serde(default)] Option<f64>);

/// Reads the corners of a polygon from a JSON file.
pub(crate) fn read_polygon(file: &Path) -> Result<Vec<[f64; 2]>, CliError> {
    let advice = "write [[x,y],..]; for GeoJSON, give --geojson instead";
    let corners: Vec<Corner> = read(file, POLYGON_BYTES_MAX, advice)?;
    Ok(corners.into_iter().map(|Corner(x, y, _height)| [x, y]).collect())
}

/// Returns a POST of the corners in a file.
pub(crate) fn post_polygon(path: &str, action: &str, file: &Path) -> Result<CliRequest, CliError> {
    Ok(post(path, action, &json!({ "polygon": read_polygon(file)? })))
}

/// Returns a POST of the GeoJSON in a file. The node validates the shape.
pub(crate) fn post_geojson(
    path: &str,
    action: &str,
    file: &Path,
    sides: Option<LongSides>,
) -> Result<CliRequest, CliError> {
    let advice = "give one GeoJSON geometry, Feature or FeatureCollection";
    let mut shape: serde_json::Map<String, Value> = read(file, GEOJSON_BYTES_MAX, advice)?;
    shape.extend(sides.map(|sides| ("longSides".to_owned(), json!(sides))));
    Ok(post(path, action, &Value::from_iter([("geojson", shape)])))
}

fn post(path: &str, action: &str, area: &Value) -> CliRequest {
    CliRequest::new(Method::POST, path, action).json(area.to_string())
}

fn read<T: DeserializeOwned>(file: &Path, bytes_max: u64, advice: &str) -> Result<T, CliError> {
    let parse = || {
        let mut bytes = Vec::new();
        let read = File::open(file).and_then(|it| it.take(bytes_max + 1).read_to_end(&mut bytes));
        if read.map_err(|error| error.to_string())? as u64 > bytes_max {
            return Err(format!("it has more than {bytes_max} bytes"));
        }
        let text = byte_order_mark::strip(&bytes).map_err(|error| error.to_string())?;
        serde_json::from_slice(text).map_err(|error| format!("{error}; {advice}"))
    };
    let name = || one_line(&file.display().to_string());
    parse().map_err(|reason| CliError::BadPolygon { file: name(), reason })
}
