//! One subject's samples of one hour. `history.md` describes the format.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use super::{HistorySpec, Sample, TimeRange, sample::thin};
use crate::model::{
    date_time::parse_unix_ms,
    position::{DETAIL_BYTES_MAX, Spot},
    time::UnixMs,
};

pub const SEGMENT_MEDIA_TYPE: &str = "application/vnd.nomad.history";
const FORMAT: u8 = 1;
pub(crate) const HOUR_MS: u64 = 3_600_000;
/// A slash and ten digits.
pub(crate) const HOUR_SUFFIX_BYTES: usize = 11;
/// Maximum number of separate erased ranges.
pub(crate) const MARKERS_MAX: usize = 64;

/// Returns an upper bound on the size of a segment.
pub(crate) fn size_bytes_max(min_interval_ms: u64) -> u64 {
    HOUR_MS.div_ceil(min_interval_ms) * (30 + DETAIL_BYTES_MAX as u64)
        + 14 * (1 + MARKERS_MAX as u64)
}

/// Hours since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hour(u64);

impl Hour {
    pub fn of(time: UnixMs) -> Self {
        Self(time.0 / HOUR_MS)
    }

    pub(crate) fn all_of(range: TimeRange) -> impl DoubleEndedIterator<Item = Self> {
        (Self::of(range.from).0..=Self::of(range.to).0).map(Self)
    }

    pub(crate) fn range(self) -> TimeRange {
        let from = self.0 * HOUR_MS;
        TimeRange { from: UnixMs(from), to: UnixMs(from.saturating_add(HOUR_MS - 1)) }
    }

    /// Splits the hour off an id that ends like a segment's.
    pub fn split(id: &str) -> Option<(&str, Self)> {
        let (rest, suffix) = id.split_at_checked(id.len().checked_sub(HOUR_SUFFIX_BYTES)?)?;
        let digits = suffix.strip_prefix('/')?;
        let [year, month, day, hour] = [0..4, 4..6, 6..8, 8..10].map(|part| digits.get(part));
        let start = parse_unix_ms(&format!("{}-{}-{}T{}:00:00Z", year?, month?, day?, hour?))?;
        Some((rest, Self::of(start)))
    }
}

impl fmt::Display for Hour {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let start = OffsetDateTime::from_unix_timestamp(self.0 as i64 * 3_600)
            .unwrap_or(OffsetDateTime::UNIX_EPOCH);
        write!(
            f,
            "{:04}{:02}{:02}{:02}",
            start.year(),
            u8::from(start.month()),
            start.day(),
            start.hour()
        )
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Segment {
    /// The markers of erasures: in order, and neither overlapping nor adjacent.
    pub(crate) erased: Vec<TimeRange>,
    /// In order of time.
    pub(crate) samples: Vec<Sample>,
}

#[derive(Serialize, Deserialize)]
struct EncodedSegment<S> {
    format: u8,
    erased: Vec<TimeRange>,
    samples: Vec<EncodedSample<S>>,
}

#[derive(Serialize, Deserialize)]
struct EncodedSample<S> {
    after_ms: u64,
    spot: S,
}

impl Segment {
    /// Adds another segment's samples and markers. Repeating that changes nothing.
    pub(crate) fn merge(&mut self, mut other: Self, spec: &HistorySpec) {
        self.erased.append(&mut other.erased);
        self.erased.sort_unstable();
        self.erased.dedup_by(|later, earlier| {
            let is_joined = later.from.0 <= earlier.to.0.saturating_add(1);
            if is_joined {
                earlier.to = earlier.to.max(later.to);
            }
            is_joined
        });
        self.samples.append(&mut other.samples);
        self.samples.retain(|sample| !self.erased.iter().any(|range| range.contains(sample.time)));
        thin(&mut self.samples, spec);
    }

    pub fn encode(&self) -> Bytes {
        let samples = self.samples.iter().scan(0, |previous, Sample { time, spot }| {
            Some(EncodedSample { after_ms: time.0 - std::mem::replace(previous, time.0), spot })
        });
        let encoded = EncodedSegment {
            format: FORMAT,
            erased: self.erased.clone(),
            samples: samples.collect(),
        };
        // Encoding cannot fail.
        postcard::to_allocvec(&encoded).unwrap_or_default().into()
    }

    /// Returns `None` unless the value is a segment of this hour.
    pub fn decode(value: &[u8], hour: Hour) -> Option<Self> {
        let (EncodedSegment::<Spot> { format: FORMAT, erased, samples }, []) =
            postcard::take_from_bytes(value).ok()?
        else {
            return None;
        };
        let mut time = UnixMs(0);
        let samples =
            Vec::from_iter(samples.into_iter().map(|EncodedSample { after_ms, spot }| {
                time.0 = time.0.saturating_add(after_ms);
                Sample { time, spot }
            }));
        let is_valid = erased.len() <= MARKERS_MAX
            && erased.iter().all(|range| range.within(hour.range()) == Some(*range))
            && samples
                .iter()
                .all(|sample| hour.range().contains(sample.time) && sample.spot.is_valid());
        is_valid.then_some(Self { erased, samples })
    }
}
