//! The result of a spatial query, as a page of items or as GeoJSON (RFC 7946).

mod writer;

use std::{borrow::Cow, sync::Arc};

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::antimeridian::cut_geometry;
use crate::{
    rest::objects::object_json::{AsText, Base64, PointJson},
    spatial::{SpatialHit, SpatialHits},
};
use nomad_core::{
    filter::SortKey,
    model::{byte_order_mark, object::Version},
};

pub const GEOJSON: &str = "application/geo+json";

/// A page of spatial query results.
#[derive(Debug)]
#[cfg_attr(test, derive(Serialize, utoipa::ToSchema))]
#[cfg_attr(test, serde(rename_all = "camelCase"))]
pub struct PlacePage<'a> {
    /// The objects: nearest first for `nearby`, else by id, unless `orderBy` is given.
    items: Vec<PlaceItem<'a>>,
    /// The `cursor` of the next page; null on the last page.
    next: Option<String>,
    /// Whether all matching objects could be found. A complete result is exact while nothing moves.
    complete: bool,
    /// With `count=true`: the number of objects. If `next` is set, the node ran out of time; continue
    /// with that cursor and add up the counts.
    #[cfg_attr(test, serde(skip_serializing_if = "Option::is_none"))]
    count: Option<u64>,
    /// The groups that were queried because they may have objects in the area.
    groups: Vec<AskedGroup<'a>>,
    /// Age in milliseconds of the oldest group advertisement, whose extent a fast query uses to
    /// skip groups; 0 if there is none.
    directory_age_ms: u64,
    /// Probable errors in the query, such as an area outside the world.
    #[cfg_attr(test, serde(skip_serializing_if = "Vec::is_empty"))]
    warnings: Vec<String>,
}

/// An object and its position.
#[derive(Debug)]
#[cfg_attr(test, derive(Serialize, utoipa::ToSchema))]
#[cfg_attr(test, serde(rename_all = "camelCase"))]
pub struct PlaceItem<'a> {
    /// The object's id.
    id: &'a str,
    /// The version of its value.
    #[cfg_attr(test, schema(value_type = String))]
    version: AsText<Version>,
    /// Its position. For `intersects`, the centre of the shape's bounding box.
    position: PointJson,
    /// The version of its last move.
    #[cfg_attr(test, schema(value_type = String))]
    position_version: AsText<Version>,
    /// When the position was recorded, or else when a node took it, in Unix milliseconds; absent for a shape.
    #[cfg_attr(test, serde(skip_serializing_if = "Option::is_none"))]
    position_time: Option<u64>,
    /// Whether a live move has set the position. It may then be in memory only, and is exempt from linearizability.
    #[cfg_attr(test, serde(skip_serializing_if = "std::ops::Not::not"))]
    #[cfg_attr(test, schema(required = false))]
    position_live: bool,
    /// Its distance from the query point; on Earth, in metres.
    #[cfg_attr(test, serde(skip_serializing_if = "Option::is_none"))]
    distance: Option<f64>,
    /// Its home group.
    #[cfg_attr(test, schema(value_type = String))]
    home: &'a str,
    /// Its value in standard base64, if values were requested and the object still exists.
    #[cfg_attr(test, serde(skip_serializing_if = "Option::is_none"))]
    #[cfg_attr(test, schema(value_type = Option<String>, format = Byte))]
    value: Option<Base64<'a>>,
    /// With `orderBy`: the number or text by which the object is sorted.
    #[cfg_attr(test, serde(skip_serializing_if = "Option::is_none"))]
    #[cfg_attr(test, schema(value_type = Option<Value>))]
    sort_key: Option<Box<RawValue>>,
}

/// A group that was queried.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AskedGroup<'a> {
    /// The group's name.
    name: &'a str,
    /// `answered`, `partial` (too few of its fields responded), `timeout` or `unreachable`.
    state: &'static str,
}

/// A page of spatial query results as GeoJSON. All fields but `type` and `features` are those of a
/// `PlacePage`.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct FeatureCollection<'a> {
    /// `FeatureCollection`.
    r#type: &'static str,
    /// The objects: nearest first for `nearby`, else by id, unless `orderBy` is given.
    features: Vec<Feature<'a>>,
    /// The `cursor` of the next page; null on the last page.
    next: Option<String>,
    /// The next page, as in OGC API Features; absent on the last page.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    links: Vec<Link>,
    /// Whether all matching objects could be found.
    complete: bool,
    /// With `count=true`: the number of objects.
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<u64>,
    /// The groups that were queried.
    groups: Vec<AskedGroup<'a>>,
    /// Age in milliseconds of the oldest group advertisement.
    directory_age_ms: u64,
    /// Probable errors in the query.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

/// A link to another page. That of a POST takes the same body again.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Link {
    /// `next`.
    rel: &'static str,
    /// `application/geo+json`.
    r#type: &'static str,
    /// The page's URL.
    href: String,
}

/// An object as a GeoJSON Feature.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Feature<'a> {
    /// `Feature`.
    r#type: &'static str,
    /// The object's id.
    id: &'a str,
    /// Its position. For `intersects`, the shape's geometry instead, of any type.
    #[cfg_attr(test, schema(value_type = PointGeometry))]
    geometry: FeatureGeometry<'a>,
    /// Its other attributes.
    properties: FeatureProperties<'a>,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum FeatureGeometry<'a> {
    Point(PointGeometry),
    Stored(Cow<'a, RawValue>),
    Collection { r#type: &'static str, geometries: Vec<Cow<'a, RawValue>> },
}

/// The parts of a stored shape.
#[derive(Deserialize)]
struct StoredShape<'a> {
    r#type: &'a str,
    #[serde(borrow)]
    geometry: Option<&'a RawValue>,
    #[serde(borrow)]
    properties: Option<&'a RawValue>,
    #[serde(borrow)]
    features: Option<Vec<StoredShape<'a>>>,
    #[serde(borrow, rename = "longSides")]
    long_sides: Option<&'a RawValue>,
}

/// Gives a geometry the `longSides` of the Feature or collection that it is taken out of, unless it has its own.
fn with_long_sides<'a>(geometry: &'a RawValue, outer: Option<&RawValue>) -> Cow<'a, RawValue> {
    let extended = outer.and_then(|outer| {
        let mut json_fields: IndexMap<String, &RawValue> =
            serde_json::from_str(geometry.get()).ok()?;
        json_fields.entry("longSides".into()).or_insert(outer);
        serde_json::value::to_raw_value(&json_fields).ok()
    });
    extended.map_or(Cow::Borrowed(geometry), Cow::Owned)
}

impl<'a> FeatureGeometry<'a> {
    /// Also returns the properties of a Feature.
    fn of_shape(value: &'a [u8]) -> Option<(Self, Option<&'a RawValue>)> {
        let whole: &RawValue = serde_json::from_slice(byte_order_mark::strip(value).ok()?).ok()?;
        let StoredShape { r#type, geometry, properties, features, long_sides } =
            serde_json::from_str(whole.get()).ok()?;
        Some(match r#type {
            "Feature" => (Self::Stored(with_long_sides(geometry?, long_sides)), properties),
            "FeatureCollection" => {
                let geometries = features?
                    .into_iter()
                    .filter_map(|it| {
                        Some(with_long_sides(it.geometry?, it.long_sides.or(long_sides)))
                    })
                    .collect();
                (Self::Collection { r#type: "GeometryCollection", geometries }, None)
            }
            _ => (Self::Stored(Cow::Borrowed(whole)), None),
        })
    }
}

/// A GeoJSON Point.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct PointGeometry {
    /// `Point`.
    r#type: &'static str,
    /// x, y and, if the object has one, the height.
    #[cfg_attr(test, schema(min_items = 2, max_items = 3))]
    coordinates: Vec<f64>,
}

/// The fields of a `PlaceItem`, but for its position. With `value=true`, the fields of a value that is
/// a JSON object follow; one that has the name of another property gets the prefix `value.`. For `intersects`,
/// the properties of the stored Feature always follow. A field `sortKey` or `positionTime` replaces that property.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct FeatureProperties<'a> {
    /// The object's id again, for tools that show only properties.
    id: &'a str,
    /// The version of its value.
    #[cfg_attr(test, schema(value_type = String))]
    version: AsText<Version>,
    /// The version of its last move.
    #[cfg_attr(test, schema(value_type = String))]
    position_version: AsText<Version>,
    /// When the position was recorded, or else when a node took it, in Unix milliseconds; absent for a shape.
    #[serde(skip_serializing_if = "Option::is_none")]
    position_time: Option<u64>,
    /// Whether a live move has set the position. It may then be in memory only, and is exempt from linearizability.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, schema(required = false))]
    position_live: bool,
    /// Its distance from the query point; on Earth, in metres.
    #[serde(skip_serializing_if = "Option::is_none")]
    distance: Option<f64>,
    /// Its home group.
    home: &'a str,
    /// Its value in standard base64, if values were requested and the object still exists.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>, format = Byte))]
    value: Option<Base64<'a>>,
    /// With `orderBy`: the number or text by which the object is sorted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<Value>))]
    sort_key: Option<Box<RawValue>>,
    #[serde(flatten)]
    #[cfg_attr(test, schema(ignore))]
    json_fields: IndexMap<String, &'a RawValue>,
}

/// Returns a key with its exact text.
pub fn sort_key(key: &SortKey) -> Option<Box<RawValue>> {
    RawValue::from_string(key.as_json().to_owned()).ok()
}

/// Returns the size of the values that the features of these hits parse.
pub fn value_bytes<'a>(hits: impl IntoIterator<Item = &'a SpatialHit>) -> usize {
    hits.into_iter().filter_map(|hit| hit.value.as_ref()).map(|value| value.len()).sum()
}

impl<'a> PlaceItem<'a> {
    pub fn of(hit: &'a SpatialHit) -> Self {
        let SpatialHit { object, position_time, distance, home, value, sort_key: key } = hit;
        PlaceItem {
            id: object.id.as_str(),
            version: AsText(object.version),
            position: PointJson { x: object.at.x, y: object.at.y, z: object.z },
            position_version: AsText(object.moved),
            position_time: position_time.map(|time| time.0),
            position_live: object.has_live_position(),
            distance: *distance,
            home,
            value: value.as_deref().map(Base64),
            sort_key: key.as_ref().and_then(sort_key),
        }
    }
}

impl<'a> PlacePage<'a> {
    pub fn of(found: &'a SpatialHits) -> Self {
        let group = |(name, state): &'a (Arc<str>, &'static str)| AskedGroup { name, state };
        Self {
            items: found.items.iter().map(PlaceItem::of).collect(),
            next: found.next.clone(),
            complete: found.is_complete,
            count: found.count,
            groups: found.groups.iter().map(group).collect(),
            directory_age_ms: found.directory_age_ms,
            warnings: found.warnings.clone(),
        }
    }
}

impl<'a> FeatureCollection<'a> {
    pub fn of(
        page: PlacePage<'a>,
        feature: impl Fn(PlaceItem<'a>) -> Feature<'a>,
        next_url: Option<String>,
    ) -> Self {
        let PlacePage { items, next, complete, count, groups, directory_age_ms, warnings } = page;
        let (r#type, features) = ("FeatureCollection", items.into_iter().map(feature).collect());
        let link = |href| Link { rel: "next", r#type: GEOJSON, href };
        let links = Vec::from_iter(next_url.map(link));
        Self { r#type, features, next, links, complete, count, groups, directory_age_ms, warnings }
    }
}

impl<'a> Feature<'a> {
    /// Returns the Feature of a shape whose value was read. It includes that only if `with_value`.
    pub fn of_shape(item: PlaceItem<'a>, with_value: bool) -> Self {
        let value = item.value.as_ref().map(|Base64(value)| *value);
        let mut feature = Self::of_position(PlaceItem { value: None, ..item });
        if let Some((value, (geometry, properties))) =
            value.zip(value.and_then(FeatureGeometry::of_shape))
        {
            feature.properties.json_fields =
                properties.map(|it| json_fields(it.get().as_bytes())).unwrap_or_default();
            feature
                .properties
                .sort_key
                .take_if(|_| feature.properties.json_fields.contains_key("sortKey"));
            (feature.geometry, feature.properties.value) =
                (geometry, with_value.then_some(Base64(value)));
        }
        feature
    }

    /// Cuts its shape at the antimeridian, if `is_requested`.
    pub fn cut_if(mut self, is_requested: bool) -> Self {
        let geometries = match &mut self.geometry {
            FeatureGeometry::Stored(geometry) if is_requested => std::slice::from_mut(geometry),
            FeatureGeometry::Collection { geometries, .. } if is_requested => geometries,
            _ => return self,
        };
        for geometry in geometries {
            if let Some(cut) = cut_geometry(geometry.get())
                .and_then(|it| serde_json::value::to_raw_value(&it).ok())
            {
                *geometry = Cow::Owned(cut);
            }
        }
        self
    }

    /// Removes the value in base64. Its fields stay.
    pub fn without_value(mut self) -> Self {
        self.properties.value = None;
        self
    }

    pub fn of_position(item: PlaceItem<'a>) -> Self {
        let PlaceItem {
            id,
            version,
            position,
            position_version,
            position_time,
            position_live,
            distance,
            home,
            value,
            sort_key,
        } = item;
        let coordinates = [position.x, position.y].into_iter().chain(position.z).collect();
        let json_fields: IndexMap<_, _> =
            value.as_ref().map(|Base64(value)| json_fields(value)).unwrap_or_default();
        let sort_key = sort_key.filter(|_| !json_fields.contains_key("sortKey"));
        let position_time = position_time.filter(|_| !json_fields.contains_key("positionTime"));
        Self {
            r#type: "Feature",
            id,
            geometry: FeatureGeometry::Point(PointGeometry { r#type: "Point", coordinates }),
            properties: FeatureProperties {
                id,
                version,
                position_version,
                position_time,
                position_live,
                distance,
                home,
                value,
                sort_key,
                json_fields,
            },
        }
    }
}

/// Returns the fields of a value that is a JSON object, under their names as properties.
fn json_fields(value: &[u8]) -> IndexMap<String, &RawValue> {
    let json_fields: IndexMap<String, _> = serde_json::from_slice(value).unwrap_or_default();
    let rename = |name: String| if is_reserved(&name) { format!("value.{name}") } else { name };
    json_fields.into_iter().map(|(name, json)| (rename(name), json)).collect()
}

/// Returns whether a field of a value needs another name as a property.
pub fn is_reserved(name: &str) -> bool {
    const TAKEN: [&str; 7] =
        ["id", "version", "positionVersion", "positionLive", "distance", "home", "value"];
    TAKEN.contains(&name) || name.starts_with("value.")
}
