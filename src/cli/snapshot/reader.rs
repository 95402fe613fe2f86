//! Parses one or more concatenated snapshots, plain or in gzip, and checks that each is complete.

use std::io::{self, BufRead, BufReader, Read as _};

use flate2::bufread::MultiGzDecoder;

use super::{
    DeletedSubject, FORMAT_IN_CHAIN, GZIP_MAGIC, SavedHistoryRule, SavedObject, SavedRevocation,
    SavedSegment, SavedTrigger, SnapshotLine,
};
use crate::{error::CliError, network::world::WorldJson};
use nomad_core::model::byte_order_mark;

/// Maximum line length: the largest object in base64, plus its metadata.
pub(super) const LINE_BYTES_MAX: u64 = 96 * 1024 * 1024;

pub(super) enum SnapshotItem {
    /// The header of one snapshot.
    Start {
        world: Option<WorldJson>,
        limited_to: Option<String>,
        omitted: Vec<String>,
        has_revocations: bool,
    },
    Object(SavedObject),
    Trigger(SavedTrigger),
    Deleted(DeletedSubject),
    History(SavedHistoryRule),
    Segment(SavedSegment),
    Revocations(Vec<SavedRevocation>),
    /// The end of one snapshot.
    End,
}

pub(super) struct SnapshotReader<'a> {
    from: Box<dyn BufRead + 'a>,
    /// What an input error is about.
    name: &'static str,
    line: u64,
    /// The number of objects so far; `None` outside a snapshot.
    objects: Option<u64>,
    has_snapshot: bool,
    is_in_chain: bool,
}

impl<'a> SnapshotReader<'a> {
    pub fn new(mut from: impl BufRead + 'a) -> Self {
        // An error here recurs at the first line.
        let is_gzip = from.fill_buf().is_ok_and(|bytes| bytes.first() == Some(&GZIP_MAGIC));
        let (from, name): (Box<dyn BufRead>, _) = match is_gzip {
            true => (Box::new(BufReader::new(MultiGzDecoder::new(from))), "the gzip data"),
            false => (Box::new(from), "standard input"),
        };
        Self { from, name, line: 0, objects: None, has_snapshot: false, is_in_chain: false }
    }

    /// Reads the objects of a snapshot in a chain.
    pub fn in_chain(from: impl BufRead + 'a) -> Self {
        Self { is_in_chain: true, ..Self::new(from) }
    }

    /// Returns the next item; `None` at the end of the input.
    pub fn next(&mut self) -> Result<Option<SnapshotItem>, CliError> {
        let reason = match (self.read()?, self.objects) {
            (None, None) if self.has_snapshot => return Ok(None),
            (None, _) => "it is truncated: the last line is missing".to_owned(),
            (Some(SnapshotLine::Snapshot { format: FORMAT_IN_CHAIN, .. }), None)
                if !self.is_in_chain =>
            {
                "it is a part of a chain; give the chain's directory to --chain".to_owned()
            }
            (
                Some(SnapshotLine::Snapshot {
                    format: 1..=FORMAT_IN_CHAIN,
                    world,
                    limited_to,
                    omitted,
                    has_revocations,
                    ..
                }),
                None,
            ) => {
                (self.objects, self.has_snapshot) = (Some(0), true);
                return Ok(Some(SnapshotItem::Start {
                    world,
                    limited_to,
                    omitted,
                    has_revocations,
                }));
            }
            (Some(SnapshotLine::Snapshot { format, .. }), None) => {
                format!("its format is {format}, this version reads up to {FORMAT_IN_CHAIN}")
            }
            (Some(_), None) => "the header line is missing".to_owned(),
            (Some(SnapshotLine::Object(object)), Some(count)) => {
                self.objects = Some(count + 1);
                return Ok(Some(SnapshotItem::Object(object)));
            }
            (Some(SnapshotLine::Trigger(trigger)), Some(_)) => {
                return Ok(Some(SnapshotItem::Trigger(trigger)));
            }
            (Some(SnapshotLine::Deleted(subject)), Some(_)) => {
                return Ok(Some(SnapshotItem::Deleted(subject)));
            }
            (Some(SnapshotLine::History(rule)), Some(_)) => {
                return Ok(Some(SnapshotItem::History(rule)));
            }
            (Some(SnapshotLine::Segment(segment)), Some(_)) => {
                return Ok(Some(SnapshotItem::Segment(segment)));
            }
            (Some(SnapshotLine::Revocations(saved)), Some(_)) => {
                return Ok(Some(SnapshotItem::Revocations(saved)));
            }
            (Some(SnapshotLine::End { objects }), Some(count)) if objects == count => {
                self.objects = None;
                return Ok(Some(SnapshotItem::End));
            }
            (Some(_), Some(count)) => {
                format!("after {count} objects there should be more")
            }
        };
        Err(self.refuse(reason))
    }

    /// Parses the next line that is not blank.
    fn read(&mut self) -> Result<Option<SnapshotLine>, CliError> {
        loop {
            self.line += 1;
            let mut line = Vec::new();
            let read = (&mut self.from).take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
            let failed = |error: io::Error| self.refuse(format!("{}: {error}", self.name));
            match read.map_err(failed)? as u64 {
                0 => return Ok(None),
                LINE_BYTES_MAX => {
                    return Err(self.refuse(format!("the line has {LINE_BYTES_MAX} bytes or more")));
                }
                _ => {}
            }
            let text = byte_order_mark::strip(&line).map_err(|it| self.refuse(it.to_string()))?;
            if !text.trim_ascii().is_empty() {
                return serde_json::from_slice(text)
                    .map(Some)
                    .map_err(|it| self.refuse(it.to_string()));
            }
        }
    }

    fn refuse(&self, reason: String) -> CliError {
        CliError::BadSnapshot { line: self.line, reason }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WHOLE: &str = r#"{"snapshot":{"format":1,"group":"group-x","at":7}}
{"object":{"id":"a","version":"v","value":"aGk=","expires":9}}
{"end":{"objects":1}}
"#;

    fn ids(text: &str) -> Result<Vec<String>, String> {
        let mut lines = SnapshotReader::new(text.as_bytes());
        let mut ids = Vec::new();
        while let Some(item) = lines.next().map_err(|error| error.to_string())? {
            if let SnapshotItem::Object(object) = item {
                ids.push(object.id);
            }
        }
        Ok(ids)
    }

    #[test]
    fn invalid_snapshot_reports_line_number() {
        assert_eq!(ids(WHOLE).unwrap(), ["a"]);
        let (cut, _) = WHOLE.rsplit_once("{\"end").unwrap();
        for (text, line) in [
            ("", "line 1"),
            (cut, "line 3"),
            (&*WHOLE.replace("\"format\":1", "\"format\":4"), "line 1"),
            (&*WHOLE.replace("\"objects\":1", "\"objects\":2"), "line 3"),
            (&*WHOLE.replace("\"value\"", "\"valu"), "line 2"),
        ] {
            let error = ids(text).unwrap_err();
            assert!(error.contains(line), "{error}");
        }
    }
}
