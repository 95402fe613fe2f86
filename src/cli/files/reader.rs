//! Recognizes the format of an input, and runs its reader.

use std::io::Read;

use jiff::tz::TimeZone;

use super::{
    FileError, InputFormat,
    args::ReadOptions,
    csv_reader::CsvReader,
    json_reader::{JsonReader, is_blank},
    quoted,
    record::{Findings, Parsed},
    text::Text,
    tracks::{
        OBJECT_ADVICE,
        google::{self, GoogleReader},
        gpx::GpxReader,
        kml::KmlReader,
        listing,
        xml::{self, Xml},
    },
};

/// The lines of an indented JSON document that show whether it is Google's.
const GOOGLE_LINES: usize = 40;
/// How the header of an exported track begins.
const TRACK_HEADERS: [&str; 2] = ["id,time,lon,lat,z,detail", "id,time,x,y,z,detail"];

pub(super) enum Reader<R> {
    Empty(Text<R>),
    Csv(Text<R>, Box<CsvReader>),
    Json(Text<R>, JsonReader),
    Google(Text<R>, Box<GoogleReader>),
    Listing(Text<R>),
    Gpx(Xml<R>, Box<GpxReader>),
    Kml(Xml<R>, Box<KmlReader>),
}

impl<R: Read> Reader<R> {
    /// The header of an exported track, or of Traccar's, adds to the options.
    pub fn open(
        from: R,
        options: &mut ReadOptions,
        findings: &mut Findings,
    ) -> Result<Self, FileError> {
        use InputFormat::{Csv, Geojson, Geojsonl, Google, Gpx, Kml, Ndjson, Tsv};
        let mut text = Text::new(from, options.encoding);
        // A leading tab may be a separator.
        let first = text.skip(|byte| is_blank(byte) && byte != b'\t')?;
        // Whatever the flags say, the lines of XML are no rows.
        if first == Some(b'<') && xml::is_xml(text.peek(1)?) {
            return Self::open_xml(text, options);
        }
        let reader = match (options.format, first) {
            (None, Some(_)) if !options.columns.is_empty() => {
                return Self::open_csv(text, options, findings);
            }
            (Some(Ndjson | Geojsonl), None) => return Ok(Self::Empty(text)),
            (_, None) => return Err(FileError::at(text.line(), "the input is empty")),
            (Some(Gpx | Kml), _) => return Self::open_xml(text, options),
            (Some(Google), _) => Self::Google(text, Box::default()),
            (None, Some(b'{' | b'[')) if is_google(&mut text)? => {
                Self::Google(text, Box::default())
            }
            (Some(Geojson), _) | (Some(Ndjson) | None, Some(b'[')) => {
                return Ok(Self::Json(text, JsonReader::Values));
            }
            (Some(Ndjson | Geojsonl), _) => return Ok(Self::Json(text, JsonReader::Lines)),
            (None, Some(b'{')) => {
                let reader = JsonReader::detect(text.peek(1)?);
                return Ok(Self::Json(text, reader));
            }
            (None, _) if listing::is_listing(text.peek(1)?) => Self::Listing(text),
            (Some(Csv | Tsv) | None, _) => return Self::open_csv(text, options, findings),
        };
        match options.object {
            Some(_) => Ok(reader),
            None => Err(FileError::at(
                1,
                format!("the input is a track without a name; {OBJECT_ADVICE}"),
            )),
        }
    }

    fn open_csv(
        mut text: Text<R>,
        options: &mut ReadOptions,
        findings: &mut Findings,
    ) -> Result<Self, FileError> {
        let header = text.peek(1)?;
        if TRACK_HEADERS.iter().any(|it| header.starts_with(it.as_bytes()))
            && !(options.no_position || options.circles || options.number_rows || options.last_wins)
            && options.columns.is_empty()
        {
            options.recorded_at.get_or_insert_with(|| "time".to_owned());
        }
        let reader = CsvReader::open(&mut text, options, findings)?;
        Ok(Self::Csv(text, Box::new(reader)))
    }

    fn open_xml(text: Text<R>, options: &mut ReadOptions) -> Result<Self, FileError> {
        let xml = Xml::open(text)?;
        match xml.name(0) {
            "gpx" => {
                // The times of GPX are in UTC by definition.
                options.time_zone.get_or_insert(TimeZone::UTC);
                Ok(Self::Gpx(xml, Box::default()))
            }
            "kml" | "Document" | "Folder" => Ok(Self::Kml(xml, Box::default())),
            "" => Err(FileError::at(xml.line(), "the input has no element of XML")),
            root => Err(FileError::at(
                xml.line(),
                format!(
                    "the input is XML with the root {}, but only gpx and kml can be imported",
                    quoted(root)
                ),
            )),
        }
    }

    /// Returns the next row with its first line. If that is a whole track, its points are in the findings instead.
    pub fn next(
        &mut self,
        options: &mut ReadOptions,
        findings: &mut Findings,
    ) -> Result<Option<(u64, Parsed)>, FileError> {
        match self {
            Self::Empty(_) => Ok(None),
            Self::Csv(text, reader) => reader.next(text, (&*options, findings)),
            Self::Json(text, reader) => reader.next(text, options, findings),
            Self::Listing(text) => listing::next(text, options),
            Self::Gpx(xml, reader) => reader.next(xml, (&*options, findings)),
            Self::Kml(xml, reader) => reader.next(xml, (&*options, findings)),
            Self::Google(text, reader) => reader.next(text, (&*options, findings)),
        }
    }

    /// Returns whether the rows have columns that the flags can name.
    pub fn is_table(&self) -> bool {
        matches!(self, Self::Csv(..) | Self::Json(..))
    }

    pub fn warnings(&self, options: &ReadOptions) -> Vec<String> {
        let (text, format) = match self {
            Self::Csv(text, reader) => {
                return text.warning().into_iter().chain(reader.warnings()).collect();
            }
            Self::Empty(text) | Self::Json(text, _) | Self::Google(text, _) => (text, "JSON"),
            Self::Listing(text) => (text, "a track"),
            Self::Gpx(xml, _) | Self::Kml(xml, _) => (xml.text(), "XML"),
        };
        let has_csv_flags = options.separator.is_some()
            || options.quoting.is_some()
            || options.header.is_some()
            || !options.columns.is_empty();
        let unused = has_csv_flags
            .then(|| format!("the input is {format}, so the flags for CSV have no effect"));
        text.warning().into_iter().chain(unused).collect()
    }
}

/// A whole row on the first line decides without a wait for more, which a slow pipe would delay.
fn is_google(text: &mut Text<impl Read>) -> Result<bool, FileError> {
    let is_indented =
        text.peek(1)?.trim_ascii_end().last().is_some_and(|last| b"[{".contains(last));
    Ok(google::is_google(text.peek(if is_indented { GOOGLE_LINES } else { 1 })?))
}
