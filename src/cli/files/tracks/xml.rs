//! The elements of an XML document, one by one and within limits. Only the predefined entities are resolved.

use std::io::{self, BufRead, Read};

use quick_xml::{
    Reader, XmlVersion,
    escape::resolve_xml_entity,
    events::{BytesRef, BytesStart, Event},
};

use crate::files::{FileError, quoted, text::Text};

/// Maximum size of a tag, a comment, or an element's text. The coordinates of the largest polygon take less than half.
const PART_BYTES_MAX: usize = 16 << 20;
const DEPTH_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 256;

/// Returns whether a text begins like a document.
pub(in crate::files) fn is_xml(start: &[u8]) -> bool {
    ["<?xml", "<!", "<gpx", "<kml"]
        .iter()
        .any(|it| start.trim_ascii_start().starts_with(it.as_bytes()))
}

/// The attributes that GPX and KML need.
#[derive(Default)]
pub(super) struct Attributes {
    pub lon: Option<String>,
    pub lat: Option<String>,
    pub id: Option<String>,
    pub name: Option<String>,
    pub creator: Option<String>,
    /// Whether the element's name has the prefix `nomad`.
    pub is_nomad: bool,
}

pub(super) enum Tag {
    Start(Attributes),
    /// With the text since the previous tag.
    End(String),
}

/// Gives the parser a limited number of bytes for each part, which it would otherwise buffer whole.
struct Source<R> {
    text: Text<R>,
    left_bytes: usize,
    failure: Option<FileError>,
}

pub(in crate::files) struct Xml<R> {
    reader: Reader<Source<R>>,
    buffer: Vec<u8>,
    /// The names of the open elements, without their prefixes. The element of the last tag is the last.
    path: Vec<String>,
    has_ended_element: bool,
    /// The program that has written the document, or the empty text.
    pub(super) creator: String,
}

impl<R: Read> Read for Source<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(into)?;
        self.consume(count);
        Ok(count)
    }
}

impl<R: Read> BufRead for Source<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        let line = self.text.line();
        let filled = match self.left_bytes {
            0 => Err(FileError::at(
                line,
                format!("a tag or a text has more than {PART_BYTES_MAX} bytes"),
            )),
            _ => self.text.fill(),
        };
        filled.map_err(|failure| {
            self.failure = Some(failure);
            io::ErrorKind::Other.into()
        })
    }

    fn consume(&mut self, count: usize) {
        self.left_bytes = self.left_bytes.saturating_sub(count);
        self.text.consume(count);
    }
}

impl<R: Read> Xml<R> {
    /// Reads up to the start of the root element.
    pub fn open(text: Text<R>) -> Result<Self, FileError> {
        let mut reader = Reader::from_reader(Source { text, left_bytes: 0, failure: None });
        reader.config_mut().expand_empty_elements = true;
        // Apps write names such as `Park & Ride` without an escape.
        reader.config_mut().allow_dangling_amp = true;
        let mut xml = Self {
            reader,
            buffer: Vec::new(),
            path: Vec::new(),
            has_ended_element: false,
            creator: String::new(),
        };
        if let Some(Tag::Start(root)) = xml.next()? {
            xml.creator = root.creator.unwrap_or_default();
        }
        Ok(xml)
    }

    pub fn text(&self) -> &Text<R> {
        &self.reader.get_ref().text
    }

    pub fn line(&self) -> u64 {
        self.text().line()
    }

    /// Returns the name of the last tag's element, or with `levels` that of an ancestor.
    pub fn name(&self, levels: usize) -> &str {
        self.path.iter().nth_back(levels).map_or("", String::as_str)
    }

    pub(super) fn is_within(&self, name: &str) -> bool {
        self.path.iter().any(|open| open == name)
    }

    pub(super) fn next(&mut self) -> Result<Option<Tag>, FileError> {
        if std::mem::take(&mut self.has_ended_element) {
            self.path.pop();
        }
        self.reader.get_mut().left_bytes = PART_BYTES_MAX;
        let mut content = String::new();
        loop {
            self.buffer.clear();
            let event = self.reader.read_event_into(&mut self.buffer);
            let source = self.reader.get_mut();
            let line = source.text.line();
            let invalid = |reason: String| FileError::at(line, reason);
            let malformed = |error| invalid(format!("invalid XML: {}", quoted_error(&error)));
            match event
                .map_err(|error| source.failure.take().unwrap_or_else(|| malformed(error)))?
            {
                Event::Start(_) if self.path.len() == DEPTH_MAX => {
                    return Err(invalid(format!(
                        "the elements are nested more than {DEPTH_MAX} deep"
                    )));
                }
                Event::Start(start) if start.name().as_ref().len() > NAME_BYTES_MAX => {
                    return Err(invalid(format!(
                        "the name of an element has more than {NAME_BYTES_MAX} bytes"
                    )));
                }
                Event::Start(start) => {
                    self.path.push(start.local_name().as_ref().to_owned());
                    return attributes(&start).map(|it| Some(Tag::Start(it))).map_err(malformed);
                }
                Event::End(_) => {
                    self.has_ended_element = true;
                    return Ok(Some(Tag::End(content)));
                }
                Event::Text(text) => content.push_str(&text.xml10_content()),
                Event::CData(text) => content.push_str(&text.xml10_content()),
                Event::GeneralRef(reference) => {
                    content.push_str(&resolve(&reference).map_err(invalid)?)
                }
                Event::Eof if self.path.is_empty() => return Ok(None),
                Event::Eof => {
                    return Err(invalid(format!(
                        "the input ends within the element {}; it is truncated",
                        quoted(self.name(0))
                    )));
                }
                _ => {}
            }
        }
    }
}

/// The parser's messages quote the input.
fn quoted_error(error: &quick_xml::Error) -> String {
    crate::output::format::one_line(&nomad_core::model::truncate::truncate(&error.to_string(), 200))
}

fn attributes(start: &BytesStart<'_>) -> Result<Attributes, quick_xml::Error> {
    let is_nomad = start.name().as_ref().starts_with("nomad:");
    let mut found = Attributes { is_nomad, ..Attributes::default() };
    // The check for repeated names is not needed, and its time could grow with the square of their number.
    for attribute in start.attributes().with_checks(false) {
        let attribute = attribute?;
        let slot = match attribute.key.as_ref() {
            "lon" => &mut found.lon,
            "lat" => &mut found.lat,
            "id" => &mut found.id,
            "name" => &mut found.name,
            "creator" => &mut found.creator,
            _ => continue,
        };
        *slot = Some(attribute.normalized_value(XmlVersion::Implicit1_0)?.into_owned());
    }
    Ok(found)
}

fn resolve(reference: &BytesRef<'_>) -> Result<String, String> {
    let character = reference.resolve_char_ref().ok().flatten().map(String::from);
    character.or_else(|| resolve_xml_entity(reference).map(str::to_owned)).ok_or_else(|| {
        format!(
            "the entity {} is not predefined, and no others are resolved; write its text instead",
            quoted(reference)
        )
    })
}
