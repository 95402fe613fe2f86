//! One subject's samples of one hour.

use std::fmt;

use bytes::Bytes;
use time::OffsetDateTime;

use super::{
    HistorySpec, StoredSample, TimeRange,
    markers::{MARKERS_MAX, Marker, closest_join, normalized},
    sample::thin,
    spec::INTERVALS_MS,
};
use crate::model::{
    change::{Change, Condition, Content, SegmentMerge, WriteRefusal},
    date_time::parse_unix_ms,
    object::{Object, ObjectId},
    time::{Expiry, UnixMs},
};

pub const SEGMENT_MEDIA_TYPE: &str = "application/vnd.nomad.history";
pub(crate) const HOUR_MS: u64 = 3_600_000;
/// A slash and ten digits.
pub(crate) const HOUR_SUFFIX_BYTES: usize = 11;

/// Hours since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hour(pub u64);

impl Hour {
    pub fn of(time: UnixMs) -> Self {
        Self(time.0 / HOUR_MS)
    }

    pub fn all_of(range: TimeRange) -> impl DoubleEndedIterator<Item = Self> {
        (Self::of(range.from).0..=Self::of(range.to).0).map(Self)
    }

    pub fn range(self) -> TimeRange {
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
        let (year, month, day) = start.to_calendar_date();
        let parts = [u8::from(month), day, start.hour()];
        let digits = parts.into_iter().fold(i64::from(year), |sum, it| 100 * sum + i64::from(it));
        write!(f, "{digits:010}")
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Segment {
    /// In order, and without overlaps.
    pub(crate) erased: Vec<Marker>,
    /// In order of time.
    pub(crate) samples: Vec<StoredSample>,
}

impl Segment {
    /// Adds another segment's samples and markers. Repeating that changes nothing.
    pub(crate) fn merge(&mut self, other: Self, spec: &HistorySpec) {
        self.add(other);
        thin(&mut self.samples, spec);
    }

    /// Returns the write that a merge amounts to (history rule 2). It is refused unless both sides are segments.
    pub(crate) fn resolve_merge(
        id: &ObjectId,
        stored: Option<&Object>,
        merge: &SegmentMerge,
    ) -> Result<Change, WriteRefusal> {
        let merged = || {
            let (_, hour) = Hour::split(id.as_str())
                .filter(|_| INTERVALS_MS.contains(&merge.min_interval_ms))?;
            let added = Self::decode(&merge.samples, hour).filter(|it| it.erased.is_empty())?;
            let mut segment =
                stored.map_or(Some(Self::default()), |it| Self::decode(&it.value, hour))?;
            segment.merge(
                added,
                &HistorySpec { min_interval_ms: merge.min_interval_ms, ..HistorySpec::new("", 0) },
            );
            Some(segment)
        };
        let segment = merged().ok_or(WriteRefusal::Unmatched { exists: stored.is_some() })?;
        let content = Self::content(segment.encode(), stored, merge.expires_at);
        Ok(Change::Write { content, condition: Condition::Any })
    }

    /// Returns an encoded segment with its metadata, to replace the `stored` one.
    pub(crate) fn content(value: Bytes, stored: Option<&Object>, expiry: Expiry) -> Content {
        // The retention may be lengthened again, so a shorter one must not end the stored samples (history rule 2).
        let expires_at =
            stored.map_or(Some(expiry), |object| object.expires_at.map(|at| at.max(expiry)));
        Content { expires_at, content_type: Some(SEGMENT_MEDIA_TYPE.into()), ..Content::of(value) }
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
                segment.samples.sort_by(StoredSample::order);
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
    pub fn samples(&self) -> &[StoredSample] {
        &self.samples
    }

    /// Returns the latest generation of the samples and markers.
    pub(crate) fn generation(&self) -> u32 {
        let of_markers = self.erased.iter().map(|marker| marker.generation);
        self.samples.iter().map(|it| it.generation).chain(of_markers).max().unwrap_or_default()
    }

    /// Brings the markers within their limit. That erases the times between some, and undoes no erasure.
    fn join_closest_markers(&mut self) {
        while self.erased.len() > MARKERS_MAX {
            let erased = Vec::from_iter(closest_join(&self.erased, &self.samples));
            self.add(Self { erased, samples: Vec::new() });
        }
    }

    /// Leaves the samples unsorted.
    fn add(&mut self, mut other: Self) {
        self.erased.append(&mut other.erased);
        self.erased = normalized(&self.erased);
        self.samples.append(&mut other.samples);
        self.samples.retain(|sample| !self.erased.iter().any(|marker| marker.erases(sample)));
    }
}
