//! Reads GPX 1.0 and 1.1: the points of tracks are moves, and waypoints are objects.

use std::io::Read;

use serde_json::{Map, Value, json};

use super::xml::{Attributes, Tag, Xml};
use crate::files::{
    FileError,
    args::ReadOptions,
    record::{Field, Findings, Parsed, spot},
};

const POINTS: [&str; 3] = ["trkpt", "wpt", "rtept"];
/// The elements of a waypoint that become fields of its value.
const WAYPOINT_MEMBERS: [&str; 6] = ["name", "desc", "cmt", "sym", "type", "time"];

#[derive(Default)]
pub(in crate::files) struct GpxReader {
    track_name: String,
}

#[derive(Default)]
struct Point {
    attributes: Attributes,
    height: Option<String>,
    texts: Map<String, Value>,
    /// `speed` and `heading`.
    motion: Map<String, Value>,
}

impl GpxReader {
    pub fn next(
        &mut self,
        xml: &mut Xml<impl Read>,
        (options, findings): (&ReadOptions, &mut Findings),
    ) -> Result<Option<(u64, Parsed)>, FileError> {
        while let Some(tag) = xml.next()? {
            let (line, kind) = (xml.line(), POINTS.into_iter().find(|it| *it == xml.name(0)));
            match (tag, kind) {
                (Tag::Start(_), None) if xml.name(0) == "trk" => self.track_name.clear(),
                (Tag::End(name), None)
                    if [xml.name(1), xml.name(0)] == ["trk", "name"]
                        && options.object.is_none() =>
                {
                    name.trim().clone_into(&mut self.track_name);
                }
                (Tag::Start(attributes), Some(kind)) => {
                    let point = Point::read(xml, attributes)?;
                    match kind {
                        "trkpt" => {
                            super::check_name(&self.track_name, options)
                                .map_err(|it| FileError::at(line, it))?;
                            findings.name_track(&self.track_name);
                            return Ok(Some((line, point.into_move(&self.track_name, options))));
                        }
                        _ if options.recorded_at.is_some() => {
                            return Ok(Some((line, point.into_move("", options))));
                        }
                        "wpt" if options.object.is_none() => {
                            return Ok(Some((line, point.into_object((options, findings)))));
                        }
                        _ => findings.skip(
                            "waypoint or route point",
                            "; with --object and --recorded-at time, they are a track",
                        ),
                    }
                }
                _ => {}
            }
        }
        Ok(None)
    }
}

impl Point {
    /// Reads the rest of the element.
    fn read(xml: &mut Xml<impl Read>, attributes: Attributes) -> Result<Self, FileError> {
        let (mut point, mut depth) = (Self { attributes, ..Self::default() }, 1);
        while depth > 0
            && let Some(tag) = xml.next()?
        {
            let Tag::End(text) = tag else {
                depth += 1;
                continue;
            };
            depth -= 1;
            let number =
                || text.trim().parse::<f64>().ok().filter(|it| *it >= 0.0 && it.is_finite());
            match xml.name(0) {
                // GPX 1.1 has these two only in extensions.
                "speed" => point.motion.extend(number().map(|it| ("speed".to_owned(), it.into()))),
                "course" => {
                    point.motion.extend(number().map(|it| ("heading".to_owned(), it.into())))
                }
                _ if depth > 1 => {}
                "ele" => point.height = Some(text),
                name if WAYPOINT_MEMBERS.contains(&name) => {
                    drop(point.texts.insert(name.to_owned(), text.trim().into()))
                }
                _ => {}
            }
        }
        Ok(point)
    }

    fn spot(&self) -> Result<nomad_core::model::position::Spot, String> {
        let [x, y] = [&self.attributes.lon, &self.attributes.lat]
            .map(|it| Field::plain(it.as_deref().unwrap_or_default()));
        spot(x, y, self.height.as_deref().map(Field::plain))?
            .ok_or_else(|| "the point lacks lon or lat".to_owned())
    }

    fn into_move(self, id: &str, options: &ReadOptions) -> Parsed {
        let time = super::time(self.texts.get("time").and_then(Value::as_str), options)?;
        Ok(super::point(id, time, self.spot()?, self.motion))
    }

    fn into_object(self, context: (&ReadOptions, &mut Findings)) -> Parsed {
        let spot = self.spot()?;
        let coordinates = Vec::from_iter([spot.at.x, spot.at.y].into_iter().chain(spot.z));
        let geometry = json!({ "type": "Point", "coordinates": coordinates });
        super::feature(
            &json!({ "type": "Feature", "id": self.texts.get("name"), "geometry": geometry, "properties": self.texts }),
            context,
        )
    }
}
