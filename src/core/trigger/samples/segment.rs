//! One subject's samples of one hour. `history.md` describes the format.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use super::{HistorySpec, Sample, TimeRange, sample::thin};
use crate::model::{
    date_time::parse_unix_ms,
    object::Object,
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
    pub(crate) fn merge(&mut self, other: Self, spec: &HistorySpec) {
        self.add(other);
        thin(&mut self.samples, spec);
    }

    /// Returns the union of two objects, if both are segments (history rule 8). It has the version of `own`.
    pub(crate) fn unite(
        own: &Object,
        other: &Object,
        spec: Option<&HistorySpec>,
    ) -> Option<Object> {
        let (mut segment, added) = Self::of(own).zip(Self::of(other))?;
        segment.add(added);
        segment.join_closest_markers();
        match spec {
            Some(spec) => thin(&mut segment.samples, spec),
            // Reads and flushes thin it.
            None => {
                segment.samples.sort_by_cached_key(Sample::key);
                segment.samples.dedup();
            }
        }
        let expires_at = own.expires_at.zip(other.expires_at).map(|(own, other)| own.max(other));
        Some(Object { value: segment.encode(), expires_at, ..own.clone() }.with_checksum())
    }

    /// Returns `None` unless the object is a segment.
    pub fn of(object: &Object) -> Option<Self> {
        object.content_type.as_deref().filter(|it| *it == SEGMENT_MEDIA_TYPE)?;
        Self::decode(&object.value, Hour::split(object.id.as_str())?.1)
    }

    #[doc(hidden)]
    pub fn samples(&self) -> &[Sample] {
        &self.samples
    }

    /// Brings the markers within their limit. That erases the times between some, and undoes no erasure.
    fn join_closest_markers(&mut self) {
        while self.erased.len() > MARKERS_MAX {
            let between = self.erased.iter().zip(self.erased.iter().skip(1));
            let between =
                between.map(|(earlier, later)| TimeRange { from: earlier.to, to: later.from });
            let has_samples =
                |range: &TimeRange| self.samples.iter().any(|it| range.contains(it.time));
            let closest =
                between.min_by_key(|range| (has_samples(range), range.to.0 - range.from.0));
            self.add(Self { erased: Vec::from_iter(closest), samples: Vec::new() });
        }
    }

    /// Leaves the samples unsorted.
    fn add(&mut self, mut other: Self) {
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
