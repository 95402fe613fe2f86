//! Parses the JSON form of `WatchRequest`. Unknown fields are refused, and coordinates are
//! required.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use serde::{Deserialize, Deserializer, de::Error as _};
use serde_json::value::RawValue;

use crate::{
    error::ApiError,
    rest::{parsing::json::shorten, spatial::parameters::FilterQuery},
};
use nomad_core::{model::truncate::truncate, watch::ObjectEventKind};
use nomad_proto::{
    models::Position,
    spatial::{self as proto, WatchRequest, area::Shape, event::Kind, watch_request::Request},
};

/// Maximum length of the parser's message, which quotes the client's text.
const ERROR_CHARS_MAX: usize = 400;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Message {
    start: Option<Box<Start>>,
    update: Option<Update>,
    cancel: Option<Cancel>,
    positions: Option<Positions>,
    token: Option<String>,
    hold: Option<Hold>,
    release: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Hold {
    id: String,
    grace_ms: Option<u32>,
    #[serde(default)]
    number: u32,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Start {
    watch: u32,
    ids: Option<Vec<String>>,
    filter: FilterQuery,
    area: Option<Area>,
    token: Option<String>,
    snapshot: Option<bool>,
    max_hz: f64,
    margin: f64,
    dwell_ms: u32,
    kinds: Vec<String>,
    rings: Vec<Ring>,
    versions: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Ring {
    radius: f64,
    hz: f64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
enum Area {
    Box {
        #[serde(alias = "minLon")]
        min_x: f64,
        #[serde(alias = "minLat")]
        min_y: f64,
        #[serde(alias = "maxLon")]
        max_x: f64,
        #[serde(alias = "maxLat")]
        max_y: f64,
    },
    Circle {
        #[serde(alias = "lon")]
        x: f64,
        #[serde(alias = "lat")]
        y: f64,
        radius: f64,
    },
    Polygon {
        corners: Vec<Corner>,
    },
    Around {
        object_id: String,
        radius: f64,
    },
    Geojson(Box<RawValue>),
    Geofence(String),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Corner {
    #[serde(alias = "lon")]
    x: f64,
    #[serde(alias = "lat")]
    y: f64,
    /// Ignored.
    #[serde(rename = "z")]
    _height: Option<f64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Update {
    #[serde(default)]
    watch: u32,
    area: Area,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Cancel {
    #[serde(default)]
    watch: u32,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Positions {
    seq: u64,
    moves: Vec<Move>,
    upsert: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Move {
    id: String,
    position: Point,
    #[serde(default, deserialize_with = "base64_bytes")]
    detail: Bytes,
    #[serde(default, rename = "recordedAt")]
    recorded_at: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Point {
    #[serde(alias = "lon")]
    x: f64,
    #[serde(alias = "lat")]
    y: f64,
    z: Option<f64>,
}

fn base64_bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    let text = Option::<String>::deserialize(deserializer)?.unwrap_or_default();
    STANDARD.decode(&text).map(Bytes::from).map_err(|error| {
        let (shown, form) = (shorten(&text), "the standard alphabet with its padding");
        D::Error::custom(format_args!("{shown:?} is not base64 in {form}: {error}"))
    })
}

/// Parses a text frame.
pub fn parse(text: &str) -> Result<WatchRequest, ApiError> {
    let message = serde_json::from_str(text).map_err(|error| explain(text, &error))?;
    let Message { start, update, cancel, positions, token, hold, release } = message;
    let given = [
        start.is_some(),
        update.is_some(),
        cancel.is_some(),
        positions.is_some(),
        token.is_some(),
        hold.is_some(),
        release.is_some(),
    ];
    if given.into_iter().filter(|is_given| *is_given).count() != 1 {
        let detail = "the message must have exactly one of start, update, cancel, positions, token, hold and release";
        return Err(ApiError::invalid("request", detail));
    }
    let request = if let Some(Positions { seq, moves, upsert }) = positions {
        let moves = moves.into_iter().map(Move::into_proto).collect();
        Request::Positions(proto::PositionBatch { seq, moves, token: String::new(), upsert })
    } else if let Some(start) = start {
        Request::Start(start.into_proto()?)
    } else if let Some(Update { watch, area }) = update {
        Request::Update(proto::Update { watch, area: Some(area.into_proto()) })
    } else if let Some(Cancel { watch }) = cancel {
        Request::Cancel(proto::Cancel { watch })
    } else if let Some(Hold { id, grace_ms, number }) = hold {
        Request::Hold(proto::Hold { id, grace_ms, number })
    } else {
        return Ok(WatchRequest {
            request: token.map(Request::Token).or(release.map(Request::Release)),
        });
    };
    Ok(WatchRequest { request: Some(request) })
}

/// Parses the text again to find the path of the error. Tracking it would slow down valid messages.
fn explain(text: &str, error: &serde_json::Error) -> ApiError {
    let mut deserializer = serde_json::Deserializer::from_str(text);
    let tracked = serde_path_to_error::deserialize::<_, Message>(&mut deserializer).err();
    let path = tracked.map(|error| error.path().to_string()).filter(|path| path.len() > 1);
    let (path, reason) = (path.as_deref().unwrap_or("the message"), error.to_string());
    let detail = format!("{} is invalid: {}", shorten(path), truncate(&reason, ERROR_CHARS_MAX));
    ApiError::invalid("request", detail)
}

/// Returns the number of the watch that an invalid message is about, or 0.
pub fn watch_number(text: &str) -> u32 {
    #[derive(Deserialize)]
    struct Numbered {
        watch: u32,
    }
    #[derive(Deserialize)]
    struct AnyRequest {
        #[serde(alias = "update", alias = "cancel")]
        start: Numbered,
    }
    serde_json::from_str::<AnyRequest>(text).map_or(0, |request| request.start.watch)
}

/// Parses the name of a kind of object event into its protobuf number.
pub fn kind(name: &str) -> Result<i32, ApiError> {
    let known = name.parse::<ObjectEventKind>().ok();
    let kind = known.and_then(|_| Kind::from_str_name(&name.to_ascii_uppercase()));
    kind.map(i32::from).ok_or_else(|| {
        let detail = format!(
            "kinds has {:?}; choose from put, move, delete, expire, enter, exit and inside",
            shorten(name)
        );
        ApiError::invalid("kinds", detail)
    })
}

impl Start {
    fn into_proto(self) -> Result<proto::Start, ApiError> {
        // In protobuf, an empty list is the same as none, and would watch everything.
        if self.ids.as_ref().is_some_and(Vec::is_empty) {
            return Err(ApiError::invalid("ids", "ids is empty; give at least one id, or omit it"));
        }
        let ring = |Ring { radius, hz }| proto::Ring { radius, hz };
        Ok(proto::Start {
            ids: self.ids.unwrap_or_default(),
            filter: Some(self.filter.into_proto()),
            area: self.area.map(Area::into_proto),
            token: self.token.unwrap_or_default(),
            snapshot: self.snapshot,
            max_hz: self.max_hz,
            margin: self.margin,
            dwell_ms: self.dwell_ms,
            kinds: self.kinds.iter().map(|name| kind(name)).collect::<Result<_, _>>()?,
            rings: self.rings.into_iter().map(ring).collect(),
            watch: self.watch,
            versions: self.versions,
        })
    }
}

impl Area {
    fn into_proto(self) -> proto::Area {
        let shape = match self {
            Self::Box { min_x, min_y, max_x, max_y } => {
                Shape::Box(proto::Box { min_x, min_y, max_x, max_y })
            }
            Self::Circle { x, y, radius } => Shape::Circle(proto::Circle { x, y, radius }),
            Self::Polygon { corners } => {
                let corners = corners.into_iter().map(|Corner { x, y, .. }| proto::Corner { x, y });
                Shape::Polygon(proto::Polygon { corners: corners.collect() })
            }
            Self::Around { object_id, radius } => {
                Shape::Around(proto::Around { object_id, radius })
            }
            Self::Geojson(text) => Shape::Geojson(Box::<str>::from(text).into()),
            Self::Geofence(id) => Shape::Geofence(id),
        };
        proto::Area { shape: Some(shape) }
    }
}

impl Move {
    fn into_proto(self) -> proto::Move {
        let Self { id, position: Point { x, y, z }, detail, recorded_at } = self;
        proto::Move { id, position: Some(Position { x, y, z }), detail, recorded_at }
    }
}
