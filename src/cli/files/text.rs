//! Decodes a stream of bytes to UTF-8, and counts its lines.

use std::io::{self, Read};

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use quick_xml::events::Event;

use super::{FileError, ROW_BYTES_MAX};

const CHUNK_BYTES: usize = 64 * 1024;
/// The size at which `peek` stops reading ahead.
const PEEK_BYTES_MAX: usize = 1024 * 1024;
/// The bytes by which text that is not UTF-8 is judged.
const SAMPLE_BYTES: usize = 64 * 1024;
/// The length of the longest signature.
const SIGNATURE_BYTES: usize = 4;

/// The bytes in which the declaration of an XML document must end.
const DECLARATION_BYTES_MAX: usize = 200;
const DECLARATION_START: &[u8] = b"<?xm";

pub(super) const ZIP_ADVICE: &str =
    "the input is a workbook or a zip archive; save the sheet as CSV, or unpack the file";

/// Files that are taken for text by accident, and what to do with them.
const SIGNATURES: [(&[u8], &str); 5] = [
    (b"\x28\xb5\x2f\xfd", "the input is compressed with Zstandard; pipe it through zstdcat"),
    (b"\xfd7zX", "the input is compressed with xz; pipe it through xzcat"),
    (b"PK\x03\x04", ZIP_ADVICE),
    (b"\xd0\xcf\x11\xe0", "the input is an Excel workbook; save the sheet as CSV"),
    (b"\xff\xfe\0\0", "the input is encoded as UTF-32; save it as UTF-8"),
];

pub(super) struct Text<R> {
    from: R,
    has_started: bool,
    has_ended: bool,
    /// Bytes that are read but not decoded.
    raw: Vec<u8>,
    /// `None` while all bytes so far are ASCII.
    decoder: Option<Decoder>,
    /// Has seen the ASCII bytes so far.
    detector: EncodingDetector,
    /// Whether Windows-1252 is assumed.
    is_guessed: bool,
    decoded: Vec<u8>,
    consumed_bytes: usize,
    /// What follows `decoded`. It is reported once all before it is consumed, so its line is known.
    failure: Option<String>,
    line: u64,
    is_after_cr: bool,
}

impl<R: Read> Text<R> {
    /// A byte order mark overrides `encoding`.
    pub fn new(from: R, encoding: Option<&'static Encoding>) -> Self {
        Self {
            from,
            has_started: false,
            has_ended: false,
            raw: Vec::new(),
            decoder: encoding.map(Encoding::new_decoder_without_bom_handling),
            detector: EncodingDetector::new(Iso2022JpDetection::Deny),
            is_guessed: false,
            decoded: Vec::new(),
            consumed_bytes: 0,
            failure: None,
            line: 1,
            is_after_cr: false,
        }
    }

    /// The line of the next byte. CR, LF and CRLF each end a line.
    pub fn line(&self) -> u64 {
        self.line
    }

    pub fn warning(&self) -> Option<String> {
        let text = "the input is not UTF-8 and was read as Windows-1252; --encoding names another";
        self.is_guessed.then(|| text.to_owned())
    }

    /// Returns the next bytes without consuming them; none at the end.
    pub fn fill(&mut self) -> Result<&[u8], FileError> {
        while self.pending().is_empty() && self.advance() {}
        match &self.failure {
            Some(reason) if self.pending().is_empty() => Err(FileError::at(self.line, reason)),
            _ => Ok(self.pending()),
        }
    }

    /// Like `fill`, but returns the next `lines` lines, as far as they exist and fit the limit.
    pub fn peek(&mut self, lines: usize) -> Result<&[u8], FileError> {
        let end = |bytes: &[u8]| {
            let ends = bytes.iter().enumerate().filter(|(_, byte)| is_line_end(**byte));
            ends.map(|(at, _)| at + 1).nth(lines.saturating_sub(1))
        };
        while end(self.pending()).is_none() && self.pending().len() < PEEK_BYTES_MAX {
            if !self.advance() {
                break;
            }
        }
        let bytes = self.fill()?;
        Ok(end(bytes).and_then(|end| bytes.get(..end)).unwrap_or(bytes))
    }

    /// The error that ends what `peek` can return, if any.
    pub fn failure_ahead(&mut self) -> Option<FileError> {
        self.failure.as_ref()?;
        self.consume(self.pending().len());
        self.fill().err()
    }

    pub fn consume(&mut self, count: usize) {
        let start = self.consumed_bytes;
        self.consumed_bytes += count;
        for &byte in self.decoded.get(start..self.consumed_bytes).unwrap_or_default() {
            self.line += u64::from(byte == b'\r' || (byte == b'\n' && !self.is_after_cr));
            self.is_after_cr = byte == b'\r';
        }
    }

    /// Consumes bytes while `skips` holds, and returns the next one.
    pub fn skip(&mut self, skips: impl Fn(u8) -> bool) -> Result<Option<u8>, FileError> {
        loop {
            match self.fill()?.first().copied() {
                Some(byte) if skips(byte) => self.consume(1),
                next => return Ok(next),
            }
        }
    }

    /// Moves bytes to `into` while `takes` holds. Returns false if the input has ended first.
    /// `cause` is the likely reason for exceeding the size of a row.
    pub fn take_while(
        &mut self,
        into: &mut Vec<u8>,
        cause: &str,
        mut takes: impl FnMut(u8) -> bool,
    ) -> Result<bool, FileError> {
        let line = self.line;
        loop {
            let bytes = self.fill()?;
            let (end, is_empty) = (bytes.iter().position(|byte| !takes(*byte)), bytes.is_empty());
            let count = end.unwrap_or(bytes.len());
            if into.len() + count > ROW_BYTES_MAX {
                let reason = format!("the row has more than {ROW_BYTES_MAX} bytes; {cause}");
                return Err(FileError::at(line, reason));
            }
            into.extend_from_slice(bytes.get(..count).unwrap_or_default());
            self.consume(count);
            if end.is_some() || is_empty {
                return Ok(end.is_some());
            }
        }
    }

    fn pending(&self) -> &[u8] {
        self.decoded.get(self.consumed_bytes..).unwrap_or_default()
    }

    /// Reads and decodes a chunk. Returns false if there can be no more.
    fn advance(&mut self) -> bool {
        if self.has_ended || self.failure.is_some() {
            return false;
        }
        self.decoded.drain(..std::mem::take(&mut self.consumed_bytes));
        self.failure = self.read().and_then(|()| self.decode()).err();
        true
    }

    fn read(&mut self) -> Result<(), String> {
        let start = self.raw.len();
        self.raw.resize(start + CHUNK_BYTES, 0);
        let count = loop {
            match self.from.read(self.raw.get_mut(start..).unwrap_or_default()) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => break read.map_err(|error| format!("cannot read the input: {error}"))?,
            }
        };
        self.raw.truncate(start + count);
        self.has_ended = count == 0;
        Ok(())
    }

    fn decode(&mut self) -> Result<(), String> {
        if !self.has_started {
            let lacks_declaration = self.raw.starts_with(DECLARATION_START)
                && !self.raw.contains(&b'>')
                && self.raw.len() < DECLARATION_BYTES_MAX;
            if (self.raw.len() < SIGNATURE_BYTES || lacks_declaration) && !self.has_ended {
                return Ok(());
            }
            self.start()?;
        }
        if self.decoder.is_none() {
            let ascii = self.raw.drain(..Encoding::ascii_valid_up_to(&self.raw));
            self.detector.feed(ascii.as_slice(), false);
            self.decoded.extend(ascii);
            let Some(encoding) = self.guess()? else { return Ok(()) };
            self.decoder = Some(encoding.new_decoder_without_bom_handling());
            self.is_guessed = encoding != UTF_8;
        }
        let Some(decoder) = &mut self.decoder else { return Ok(()) };
        let start = self.decoded.len();
        let size_bytes = decoder.max_utf8_buffer_length_without_replacement(self.raw.len());
        self.decoded.resize(start + size_bytes.unwrap_or_default(), 0);
        let into = self.decoded.get_mut(start..).unwrap_or_default();
        let (result, _, written) =
            decoder.decode_to_utf8_without_replacement(&self.raw, into, self.has_ended);
        self.decoded.truncate(start + written);
        self.raw.clear();
        let name = decoder.encoding().name();
        (result == DecoderResult::InputEmpty).then_some(()).ok_or_else(|| {
            format!("the text is not valid {name}; name its encoding with --encoding")
        })
    }

    /// Returns the encoding of `raw`, which begins outside ASCII; `None` if that takes more bytes.
    fn guess(&mut self) -> Result<Option<&'static Encoding>, String> {
        if Encoding::utf8_valid_up_to(&self.raw) > 0 {
            return Ok(Some(UTF_8));
        }
        if self.raw.is_empty() || self.raw.len() < SAMPLE_BYTES && !self.has_ended {
            return Ok(None);
        }
        self.detector.feed(self.raw.get(..SAMPLE_BYTES).unwrap_or(&self.raw), false);
        // With a Western domain, the detector names another encoding only on strong evidence.
        match self.detector.guess(Some(b"fr"), Utf8Detection::Deny) {
            encoding if encoding == WINDOWS_1252 => Ok(Some(encoding)),
            encoding => Err(format!(
                "the text is not valid UTF-8 and looks like {}; name its encoding with --encoding",
                encoding.name()
            )),
        }
    }

    /// Examines the first bytes.
    fn start(&mut self) -> Result<(), String> {
        self.has_started = true;
        if let Some((_, reason)) = SIGNATURES.iter().find(|(bytes, _)| self.raw.starts_with(bytes))
        {
            return Err((*reason).to_owned());
        }
        let (encoding, mark_bytes) = match (Encoding::for_bom(&self.raw), self.raw.as_slice()) {
            (Some(marked), _) => marked,
            (None, [1..=255, 0, ..]) if self.decoder.is_none() => (UTF_16LE, 0),
            (None, [0, 1..=255, ..]) if self.decoder.is_none() => (UTF_16BE, 0),
            (None, start) => match declared_encoding(start).filter(|_| self.decoder.is_none()) {
                Some(declared) => (declared, 0),
                None => return Ok(()),
            },
        };
        self.raw.drain(..mark_bytes);
        self.decoder = Some(encoding.new_decoder_without_bom_handling());
        Ok(())
    }
}

/// Returns the legacy encoding that an XML document declares. A declaration of Unicode is often wrong, so the content decides then.
fn declared_encoding(start: &[u8]) -> Option<&'static Encoding> {
    let Event::Decl(declaration) = quick_xml::Reader::from_reader(start).read_event().ok()? else {
        return None;
    };
    let encoding = Encoding::for_label_no_replacement(declaration.encoding()?.ok()?.as_bytes())?;
    (encoding.output_encoding() != UTF_8).then_some(encoding)
}

pub(super) fn is_line_end(byte: u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}
