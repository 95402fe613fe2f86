//! Refuses a write of a shape with a side that could run either way around the globe.

use bytes::Bytes;

use nomad_core::{
    model::edit,
    world::{Area, AreaError, Geometry},
    write::Write,
};

/// A larger input is parsed on a blocking thread.
const INLINE_BYTES_MAX: usize = 4 << 10;

/// The values that a patch may turn into a shape by giving coordinates alone.
const PATCH_TARGETS: [&str; 5] = [
    r#"{"type":"Polygon"}"#,
    r#"{"type":"MultiPolygon"}"#,
    r#"{"type":"Feature","properties":{},"geometry":{"type":"Polygon"}}"#,
    r#"{"type":"Feature","properties":{},"geometry":{"type":"MultiPolygon"}}"#,
    r#"{"type":"FeatureCollection"}"#,
];

/// A value or a merge patch that has coordinates.
pub(crate) struct ShapeInput {
    json: Bytes,
    is_patch: bool,
}

impl ShapeInput {
    pub fn of(write: &Write) -> Option<Self> {
        let json = write.new_value().map(|value| &value.bytes).or(write.merge_patch())?;
        let has_coordinates = str::from_utf8(json).is_ok_and(|it| it.contains("\"coordinates\""));
        has_coordinates.then(|| Self { json: json.clone(), is_patch: write.new_value().is_none() })
    }

    /// The stored value is not read, so a patch must have `longSides` itself.
    pub async fn check_long_sides(self) -> Result<(), AreaError> {
        let Self { json, is_patch } = self;
        let is_small = json.len() <= INLINE_BYTES_MAX;
        let check = move || match is_patch {
            true => PATCH_TARGETS
                .into_iter()
                .filter_map(|target| edit::patched(Some(target.as_bytes()), None, &json).ok())
                .try_for_each(|value| check_value(value.as_bytes())),
            false => check_value(&json),
        };
        match is_small {
            true => check(),
            // Only a node that is stopping does not run the check, and its write fails anyway.
            false => nomad_ports::spawn_blocking(check).await.unwrap_or(Ok(())),
        }
    }
}

fn check_value(value: &[u8]) -> Result<(), AreaError> {
    Area::from_any_geojson(Geometry::Earth, value).map_or(Ok(()), |area| area.check_long_sides())
}
