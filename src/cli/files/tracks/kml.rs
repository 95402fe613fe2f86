//! Reads KML. A Placemark is a row like a GeoJSON Feature, and each point of a Track is a move.

use std::{
    collections::{BTreeMap, VecDeque},
    io::Read,
};

use serde::Serialize;
use serde_json::{
    Map, Value, json,
    value::{RawValue, to_raw_value},
};

use super::{
    inreach::{self, Devices},
    overlap::Overlaps,
    xml::{Tag, Xml},
};
use crate::files::{
    FileError,
    args::ReadOptions,
    cell::{self, DecimalMark},
    csv_records::COLUMNS_MAX,
    quoted,
    record::{Field, Findings, Parsed, spot},
    roles,
};
use nomad_core::{model::time::UnixMs, world::VERTICES_MAX};

/// A Track has all its times before its coordinates, so they wait in memory, with 16 bytes each.
const TRACK_POINTS_MAX: usize = 4_000_000;
const PROPERTY_BYTES_MAX: usize = 16 << 20;

#[derive(Default)]
pub(in crate::files) struct KmlReader {
    placemark: Placemark,
    /// The times of the Track's further points; `None` if invalid.
    times: VecDeque<Option<UnixMs>>,
    /// Why the last of those is invalid.
    time_fault: String,
    overlaps: Overlaps,
    /// Whether a Placemark has been a report of an inReach.
    is_inreach: bool,
    devices: Devices,
}

#[derive(Default)]
struct Placemark {
    line: u64,
    id: Option<String>,
    name: String,
    /// As text, since the tree of a large value takes a hundred times its size.
    properties: BTreeMap<String, Box<RawValue>>,
    property_bytes: usize,
    /// That of the present Data or SimpleData.
    property_name: String,
    geometries: Vec<Value>,
    /// Those of the present Polygon.
    rings: VecDeque<Value>,
    vertices: usize,
    has_track: bool,
    fault: Option<String>,
}

#[derive(Serialize)]
struct Feature {
    r#type: &'static str,
    id: Option<String>,
    geometry: Value,
    properties: BTreeMap<String, Box<RawValue>>,
}

impl KmlReader {
    pub fn next(
        &mut self,
        xml: &mut Xml<impl Read>,
        (options, findings): (&ReadOptions, &mut Findings),
    ) -> Result<Option<(u64, Parsed)>, FileError> {
        while let Some(tag) = xml.next()? {
            let line = xml.line();
            match (tag, xml.name(0)) {
                (Tag::Start(attributes), "Placemark") => {
                    self.placemark = Placemark { line, id: attributes.id, ..Placemark::default() }
                }
                (Tag::Start(_), "NetworkLink") => findings.skip(
                    "NetworkLink",
                    "; import the file that each names, unless the KMZ has it",
                ),
                _ if !xml.is_within("Placemark") => {}
                (Tag::Start(attributes), "Data" | "SimpleData") => {
                    self.placemark.property_name = attributes.name.unwrap_or_default()
                }
                (Tag::Start(_), _) => {}
                (Tag::End(text), "when") if xml.name(1) == "Track" => {
                    self.add_time(&text, options).map_err(|it| FileError::at(line, it))?
                }
                (Tag::End(text), "coord") if text.trim().is_empty() => {
                    self.times.pop_front();
                    self.placemark.has_track = true;
                    findings.skip("point", " without coordinates");
                }
                (Tag::End(text), "coord") => {
                    let name = if options.object.is_some() { "" } else { &self.placemark.name };
                    super::check_name(name, options).map_err(|it| FileError::at(line, it))?;
                    findings.name_track(name);
                    let name = name.to_owned();
                    self.placemark.has_track = true;
                    let row = self.track_point(&name, &text);
                    self.overlaps.add(line, &row, options)?;
                    return Ok(Some((line, row)));
                }
                (Tag::End(_), "Track") => self.times.clear(),
                (Tag::End(_), "Placemark") => {
                    self.overlaps.end_track()?;
                    let line = self.placemark.line;
                    if let Some(row) = self.end_placemark((options, findings))? {
                        return Ok(Some((line, row)));
                    }
                }
                (Tag::End(text), _) => self.placemark.add(xml, text.trim()),
            }
        }
        Ok(None)
    }

    /// Returns the Placemark's row, if it is one.
    fn end_placemark(
        &mut self,
        (options, findings): (&ReadOptions, &mut Findings),
    ) -> Result<Option<Parsed>, FileError> {
        let placemark = std::mem::take(&mut self.placemark);
        if placemark.has_track {
            return Ok(None);
        }
        let is_report = inreach::is_report(&placemark.properties)
            && placemark.fault.is_none()
            && !options.no_position;
        self.is_inreach |= is_report;
        if let Some(point) = placemark.only("Point").filter(|_| is_report) {
            let row = inreach::report(&placemark.properties, point, options);
            if let Ok(record) = &row {
                self.devices.add(placemark.line, &record.id, (options, findings))?;
            }
            return Ok(Some(row));
        }
        // A line repeats the reports of each device.
        let is_unused = is_report || options.is_track() || placemark.only("LineString").is_some();
        if self.is_inreach && is_unused && placemark.fault.is_none() {
            findings.skip("Placemark", " without a report of a position");
            return Ok(None);
        }
        if options.is_track() && !placemark.may_be_move(options) {
            findings.skip("Placemark", " without a point and a time");
            return Ok(None);
        }
        Ok(Some(placemark.into_row((options, findings))))
    }

    fn add_time(&mut self, text: &str, options: &ReadOptions) -> Result<(), String> {
        if self.times.len() == TRACK_POINTS_MAX {
            return Err(format!(
                "the Track has more than {TRACK_POINTS_MAX} points; split it, or convert it to GPX"
            ));
        }
        self.times.push_back(
            super::time(Some(text), options).map_err(|fault| self.time_fault = fault).ok(),
        );
        Ok(())
    }

    fn track_point(&mut self, id: &str, text: &str) -> Parsed {
        let time = self
            .times
            .pop_front()
            .ok_or("the Track has fewer times than points")?
            .ok_or_else(|| self.time_fault.clone())?;
        let mut numbers =
            text.split([' ', ',', '\t', '\n']).filter(|it| !it.is_empty()).map(Field::plain);
        let [x, y] = [numbers.next(), numbers.next()].map(|it| it.unwrap_or(Field::plain("")));
        let spot = spot(x, y, numbers.next())?.ok_or("the point has no coordinates")?;
        Ok(super::point(id, time, spot, Map::new()))
    }
}

impl Placemark {
    /// Takes the end of an element within the Placemark.
    fn add(&mut self, xml: &Xml<impl Read>, text: &str) {
        match [xml.name(1), xml.name(0)] {
            _ if self.fault.is_some() => {}
            ["Placemark", "name"] => {
                text.clone_into(&mut self.name);
                self.add_property("name".to_owned(), text, None);
            }
            ["Placemark", "description"] => self.add_property("description".to_owned(), text, None),
            ["TimeStamp", "when"] | ["TimeSpan", "begin"] => {
                self.add_property("time".to_owned(), text, None)
            }
            ["Data", "value"] | [_, "SimpleData"] => {
                let value =
                    RawValue::from_string(cell::to_json(text, DecimalMark::Point).into()).ok();
                let name = std::mem::take(&mut self.property_name);
                self.add_property(name, text, value);
            }
            [kind @ ("Point" | "LineString" | "LinearRing"), "coordinates"] => match self
                .positions(text)
            {
                Err(fault) => self.fault = Some(fault),
                Ok(mut line) if kind == "Point" => {
                    self.add_geometry(kind, line.pop().unwrap_or(json!([])))
                }
                Ok(ring) if xml.name(2) == "outerBoundaryIs" => self.rings.push_front(ring.into()),
                Ok(ring) if xml.name(2) == "innerBoundaryIs" => self.rings.push_back(ring.into()),
                Ok(ring) if kind == "LinearRing" => self.add_geometry("Polygon", json!([ring])),
                Ok(line) => self.add_geometry(kind, line.into()),
            },
            [_, "Polygon"] if !self.rings.is_empty() => {
                let rings = std::mem::take(&mut self.rings);
                self.add_geometry("Polygon", rings.into_iter().collect());
            }
            _ => {}
        }
    }

    /// Without `json`, the property is the text.
    fn add_property(&mut self, name: String, text: &str, json: Option<Box<RawValue>>) {
        self.property_bytes += name.len() + text.len();
        if self.property_bytes > PROPERTY_BYTES_MAX || self.properties.len() == COLUMNS_MAX {
            self.fault = Some(format!(
                "the Placemark has more than {COLUMNS_MAX} properties, or {PROPERTY_BYTES_MAX} bytes in them"
            ));
        } else if !text.is_empty() {
            self.properties.extend(json.or_else(|| to_raw_value(text).ok()).map(|it| (name, it)));
        }
    }

    fn add_geometry(&mut self, kind: &str, coordinates: Value) {
        self.geometries.push(json!({ "type": kind, "coordinates": coordinates }));
    }

    /// Reads `x,y,z x,y,z`. Some programs write a space after each comma.
    fn positions(&mut self, text: &str) -> Result<Vec<Value>, String> {
        let text = text.replace(", ", ",");
        // Each ring repeats its first vertex, and an empty list counts too.
        let limit = 2 * VERTICES_MAX;
        self.vertices += 1 + text.split_whitespace().count();
        if self.vertices > limit {
            return Err(format!(
                "the Placemark has more than {VERTICES_MAX} vertices; simplify it"
            ));
        }
        let position = |tuple: &str| {
            let numbers = tuple
                .trim_end_matches(',')
                .splitn(4, ',')
                .map(|it| it.parse::<f64>().ok().filter(|number| number.is_finite()));
            let numbers =
                numbers.collect::<Option<Vec<_>>>().filter(|it| (2..=3).contains(&it.len()));
            numbers.map(Value::from).ok_or_else(|| format!("the coordinates have {}, but must be longitude,latitude with an optional height", quoted(tuple)))
        };
        text.split_whitespace().map(position).collect()
    }

    fn may_be_move(&self, options: &ReadOptions) -> bool {
        let is_time = |name: &String| match &options.recorded_at {
            Some(given) => roles::is_named(name, given),
            None => roles::usual_rank(name, roles::TIME_NAMES).is_some(),
        };
        self.fault.is_some() || self.only("Point").is_some() && self.properties.keys().any(is_time)
    }

    /// Returns the coordinates of the only geometry, if that has this type.
    fn only(&self, kind: &str) -> Option<&Value> {
        match &*self.geometries {
            [only] if only.get("type").and_then(Value::as_str) == Some(kind) => {
                only.get("coordinates")
            }
            _ => None,
        }
    }

    fn into_row(mut self, context: (&ReadOptions, &mut Findings)) -> Parsed {
        self.fault.map_or(Ok(()), Err)?;
        let geometry = match self.geometries.len() {
            0 | 1 => self.geometries.pop().unwrap_or_default(),
            _ => json!({ "type": "GeometryCollection", "geometries": self.geometries }),
        };
        let has_id_property = self.properties.keys().any(|name| roles::is_named(name, "id"));
        let id = Some(self.name)
            .filter(|name| !name.is_empty())
            .or(self.id)
            .filter(|_| !has_id_property && context.0.object.is_none());
        let feature = Feature { r#type: "Feature", id, geometry, properties: self.properties };
        super::feature(&feature, context)
    }
}
