//! Reads GPX 1.0 and 1.1: the points of tracks are moves, and waypoints are objects.

use std::io::Read;

use serde_json::{Map, Value, json};

use super::{
    overlap::Overlaps,
    xml::{Attributes, Tag, Xml},
};
use crate::files::{
    FileError,
    args::ReadOptions,
    record::{Field, Findings, Parsed, spot},
};
use nomad_core::history::FIELDS_MAX;

const POINTS: [&str; 3] = ["trkpt", "wpt", "rtept"];
/// The elements of a waypoint that become fields of its value.
const WAYPOINT_FIELDS: [&str; 6] = ["name", "desc", "cmt", "sym", "type", "time"];
/// The elements that give a field, in GPX 1.0 and in the extensions of 1.1. Of those for one field, the first is preferred:
/// beside a `course`, a `bearing` may point to a waypoint, and OsmAnd's `heading` is that of the compass.
const MEASURES: [(&str, &str); 10] = [
    ("speed", "speed"),
    ("course", "heading"),
    ("cog", "heading"),
    ("bearing", "heading"),
    ("heading", "heading"),
    ("accuracy", "accuracy"),
    ("accuracy_horizontal", "accuracy"),
    ("horizontalAccuracy", "accuracy"),
    ("hAcc", "accuracy"),
    ("hdop", "accuracy"),
];
/// The programs whose `hdop` is the accuracy in metres. In other files it is a factor without a unit.
const HDOP_CREATORS: [&str; 2] = ["OsmAnd", "Locus"];

#[derive(Default)]
pub(in crate::files) struct GpxReader {
    track_name: String,
    overlaps: Overlaps,
}

#[derive(Default)]
struct Point {
    attributes: Attributes,
    height: Option<String>,
    texts: Map<String, Value>,
    /// The number in each element of `MEASURES`.
    measures: [Option<f64>; MEASURES.len()],
    /// The fields in nomad's own extension, up to one more than a sample can have.
    fields: Map<String, Value>,
    has_no_fix: bool,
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
                (Tag::End(_), None) if xml.name(0) == "trk" => self.overlaps.end_track()?,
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
                            let row = point.into_move(&self.track_name, options);
                            self.overlaps.add(line, &row, options)?;
                            return Ok(Some((line, row)));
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
        let mut is_nomad = false;
        while depth > 0
            && let Some(tag) = xml.next()?
        {
            let text = match tag {
                Tag::Start(attributes) => {
                    depth += 1;
                    is_nomad = attributes.is_nomad;
                    continue;
                }
                Tag::End(text) => text,
            };
            depth -= 1;
            match xml.name(0) {
                name if std::mem::take(&mut is_nomad) => point.add_field(name, text.trim()),
                "hdop" if !HDOP_CREATORS.iter().any(|it| xml.creator.starts_with(it)) => {}
                "ele" if depth == 1 => point.height = Some(text),
                "fix" if depth == 1 => point.has_no_fix = text.trim() == "none",
                name if depth == 1 && WAYPOINT_FIELDS.contains(&name) => {
                    drop(point.texts.insert(name.to_owned(), text.trim().into()))
                }
                name => point.add_measure(name, text.trim()),
            }
        }
        Ok(point)
    }

    fn add_field(&mut self, name: &str, text: &str) {
        let value = text.parse::<bool>().ok().map(Value::from).or(number(text).map(Value::from));
        if self.fields.len() <= FIELDS_MAX {
            self.fields.extend(value.map(|value| (name.to_owned(), value)));
        }
    }

    /// Apple's devices write a negative number for an unknown one.
    fn add_measure(&mut self, name: &str, text: &str) {
        let mut slots = MEASURES.iter().zip(&mut self.measures);
        if let Some((_, slot)) = slots.find(|((element, _), _)| element.eq_ignore_ascii_case(name))
        {
            *slot = number(text).filter(|it| *it >= 0.0).or(*slot);
        }
    }

    fn spot(&self) -> Result<nomad_core::model::position::Spot, String> {
        let [x, y] = [&self.attributes.lon, &self.attributes.lat]
            .map(|it| Field::plain(it.as_deref().unwrap_or_default()));
        spot(x, y, self.height.as_deref().map(Field::plain))?
            .ok_or_else(|| "the point lacks lon or lat".to_owned())
    }

    fn into_move(self, id: &str, options: &ReadOptions) -> Parsed {
        let time = super::time(self.texts.get("time").and_then(Value::as_str), options)?;
        let spot = self.spot()?;
        let mut fields = self.fields;
        if fields.len() > FIELDS_MAX {
            return Err(format!(
                "the point has more than {FIELDS_MAX} elements with the prefix nomad; remove some"
            ));
        }
        for ((_, field), number) in MEASURES.into_iter().zip(self.measures) {
            if let Some(number) = number {
                fields.entry(field).or_insert(number.into());
            }
        }
        if self.has_no_fix {
            fields.insert("valid".to_owned(), false.into());
        }
        Ok(super::point(id, time, spot, fields))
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

fn number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|it: &f64| it.is_finite())
}
