//! Finds tracks that would become one object although they overlap in time, as those of two devices do.

use std::collections::BTreeMap;

use crate::files::{FileError, args::ReadOptions, ids::id_hash, record::Parsed};
use nomad_core::{model::time::UnixMs, world::Position};

/// A longer pause ends a span. Another track may then lie in the pause, and a stray time covers nothing.
const PAUSE_MS_MAX: u64 = 6 * 3_600_000;
/// Consecutive recordings of one device may share a few points.
const OVERLAP_MS_MAX: u64 = 60_000;
/// The number of spans that are remembered, in about 15 MB.
const SPANS_MAX: usize = 100_000;

#[derive(Clone, Copy, PartialEq)]
struct End {
    time_ms: u64,
    at: Position,
}

/// A part of a track without a long pause.
#[derive(Clone, Copy)]
struct Span {
    track: u64,
    object_hash: u64,
    /// The line on which it begins.
    line: u64,
    earliest: End,
    latest: End,
}

#[derive(Default)]
pub(super) struct Overlaps {
    /// The number of the present track.
    track: u64,
    present: Option<Span>,
    /// The earlier spans, by object and earliest time.
    spans: BTreeMap<(u64, u64), Span>,
}

impl Overlaps {
    /// Takes the next point of the present track.
    pub fn add(
        &mut self,
        line: u64,
        point: &Parsed,
        options: &ReadOptions,
    ) -> Result<(), FileError> {
        let Some(record) = point.as_ref().ok().filter(|_| !options.one_track) else {
            return Ok(());
        };
        let Some((time, spot)) = record.recorded_at.zip(record.spot.as_ref()) else {
            return Ok(());
        };
        let end = End { time_ms: time.0, at: spot.at };
        if let Some(span) = &mut self.present
            && span.earliest.time_ms.saturating_sub(end.time_ms) <= PAUSE_MS_MAX
            && end.time_ms.saturating_sub(span.latest.time_ms) <= PAUSE_MS_MAX
        {
            if end.time_ms < span.earliest.time_ms {
                span.earliest = end;
            } else if end.time_ms > span.latest.time_ms {
                span.latest = end;
            }
            return Ok(());
        }
        self.end_span()?;
        let object_hash = id_hash(&record.id);
        self.present =
            Some(Span { track: self.track, object_hash, line, earliest: end, latest: end });
        Ok(())
    }

    pub fn end_track(&mut self) -> Result<(), FileError> {
        self.track += 1;
        self.end_span()
    }

    fn end_span(&mut self) -> Result<(), FileError> {
        let Some(span) = self.present.take() else { return Ok(()) };
        let key = |time_ms| (span.object_hash, time_ms);
        // The spans of different tracks are disjoint, so only the last that begins in time can overlap.
        let mut earlier =
            self.spans.range(key(0)..key(span.latest.time_ms.saturating_sub(OVERLAP_MS_MAX)));
        if let Some((_, other)) = earlier.next_back().filter(|(_, other)| other.conflicts(&span)) {
            let time = UnixMs(other.earliest.time_ms.max(span.earliest.time_ms));
            return Err(FileError::Ambiguous(format!(
                "the tracks on lines {} and {} overlap from {time}, so they are probably of two devices. For a track of each, \
                 give them different names and leave out --object; --object with --one-track joins them",
                other.line, span.line
            )));
        }
        let is_long = span.latest.time_ms - span.earliest.time_ms > OVERLAP_MS_MAX;
        if is_long && self.spans.len() < SPANS_MAX {
            self.spans.insert(key(span.earliest.time_ms), span);
        }
        Ok(())
    }
}

impl Span {
    /// `next` ends after this span has begun. A file may have the same recording twice.
    fn conflicts(&self, next: &Self) -> bool {
        let is_copy = self.earliest == next.earliest && self.latest == next.latest;
        self.track != next.track
            && self.latest.time_ms.saturating_sub(next.earliest.time_ms) > OVERLAP_MS_MAX
            && !is_copy
    }
}
