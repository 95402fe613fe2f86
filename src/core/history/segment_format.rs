//! The bytes of a segment. `history.md` describes both formats.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    FieldColumns, Fix, Hour, Sample, Segment, StoredSample, TimeRange,
    codec::{SampleCodec, put, take},
    fields::NAME_BYTES_MAX,
    markers::{MARKERS_MAX, Marker},
    segment::HOUR_MS,
};
use crate::model::{
    position::{DETAIL_BYTES_MAX, Spot},
    time::UnixMs,
};

/// A format of segments and of pending lists.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SampleFormat {
    /// Only read, since releases up to 0.5.0 have written it. It has no fields and no generations.
    #[default]
    Plain = 1,
    Compact = 2,
}

impl SampleFormat {
    /// Returns the format of a valid segment.
    pub(super) fn of(value: &[u8]) -> Self {
        if value.first() == Some(&(Self::Compact as u8)) { Self::Compact } else { Self::Plain }
    }
}

/// Returns an upper bound on the size of a segment whose rule has this many fields.
pub(crate) fn size_bytes_max(min_interval_ms: u64, fields: usize) -> u64 {
    let fields = fields as u64;
    // The extra byte of a long step in time fits into what the markers leave.
    HOUR_MS.div_ceil(min_interval_ms) * (30 + DETAIL_BYTES_MAX as u64 + 13 * fields)
        + fields * (1 + NAME_BYTES_MAX as u64)
        + 14 * (1 + MARKERS_MAX as u64)
}

#[derive(Serialize, Deserialize)]
struct PlainSegment<S> {
    erased: Vec<TimeRange>,
    samples: Vec<PlainSample<S>>,
}

#[derive(Serialize, Deserialize)]
struct PlainSample<S> {
    after_ms: u64,
    spot: S,
}

#[derive(Serialize, Deserialize)]
struct CompactMarker {
    from: UnixMs,
    length_ms: u64,
    generation: u32,
}

/// The least and the greatest value of a coordinate.
type Bounds = [f64; 2];

/// What precedes the samples in the compact format.
struct CompactHead {
    count: usize,
    bounding_box: Option<[Bounds; 2]>,
    markers: Vec<CompactMarker>,
    /// The state for the first sample.
    codec: SampleCodec,
}

impl CompactHead {
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        let mut codec = SampleCodec::default();
        let count: usize = take(bytes)?;
        let mut bounding_box = None;
        if count > 0 {
            let x = [codec.x.take_number(bytes)?, codec.x.take_number(bytes)?];
            bounding_box = Some([x, [codec.y.take_number(bytes)?, codec.y.take_number(bytes)?]]);
        }
        Some(Self { count, bounding_box, markers: take(bytes)?, codec })
    }
}

impl Segment {
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(32 + 12 * self.samples.len());
        out.push(SampleFormat::Compact as u8);
        self.put_compact(&mut out);
        out.into()
    }

    /// Returns `None` if the plain format has no room for all that the segment contains.
    #[cfg(test)]
    pub(crate) fn encode_plain(&self) -> Option<Bytes> {
        let is_plain = self.erased.iter().all(|marker| marker.generation == 0)
            && self.samples.iter().all(|it| it.generation == 0 && it.fields.is_empty());
        let mut out = vec![SampleFormat::Plain as u8];
        self.put_plain(&mut out);
        is_plain.then(|| out.into())
    }

    /// Returns `None` unless the value is a segment of this hour.
    pub fn decode(value: &[u8], hour: Hour) -> Option<Self> {
        let (format, mut bytes) = value.split_first()?;
        let segment = match SampleFormat::of(value) {
            SampleFormat::Plain if *format != SampleFormat::Plain as u8 => None,
            SampleFormat::Plain => Self::take_plain(&mut bytes),
            SampleFormat::Compact => Self::take_compact(&mut bytes),
        }?;
        let Self { erased, samples } = &segment;
        let is_valid = bytes.is_empty()
            && erased.len() <= MARKERS_MAX
            && erased.iter().all(|it| it.range.within(hour.range()) == Some(it.range))
            && samples.iter().all(|it| hour.range().contains(it.time) && it.spot.is_valid());
        is_valid.then_some(segment)
    }

    /// Like [`decode`](Self::decode), for only the fixes and the `columns`. That takes a fraction of the time.
    pub fn decode_fixes(
        value: &[u8],
        hour: Hour,
        mut columns: Option<&mut FieldColumns>,
    ) -> Option<Vec<Fix>> {
        if SampleFormat::of(value) == SampleFormat::Plain {
            return Some(Self::decode(value, hour)?.fixes(columns));
        }
        let bytes = &mut value.get(1..)?;
        let CompactHead { count, mut codec, .. } = CompactHead::take(bytes)?;
        let mut fixes = Vec::with_capacity(count.min(bytes.len()));
        if let Some(columns) = &mut columns {
            columns.reserve(fixes.capacity());
        }
        for _ in 0..count {
            fixes.push(
                codec
                    .take_fix(bytes, columns.as_deref_mut())
                    .filter(|fix| hour.range().contains(fix.time))?,
            );
        }
        (bytes.is_empty() && fixes.is_sorted_by_key(|fix| fix.time)).then_some(fixes)
    }

    /// Returns the fixes, and replaces the `columns`.
    pub(crate) fn fixes(&self, columns: Option<&mut FieldColumns>) -> Vec<Fix> {
        if let Some(columns) = columns {
            *columns = FieldColumns::of(&self.samples);
        }
        self.samples.iter().map(Fix::from).collect()
    }

    #[cfg(test)]
    fn put_plain(&self, out: &mut Vec<u8>) {
        let samples = self.samples.iter().scan(0, |previous, StoredSample { time, spot, .. }| {
            Some(PlainSample { after_ms: time.0 - std::mem::replace(previous, time.0), spot })
        });
        let erased = self.erased.iter().map(|marker| marker.range).collect();
        put(out, &PlainSegment { erased, samples: samples.collect() });
    }

    fn take_plain(bytes: &mut &[u8]) -> Option<Self> {
        let PlainSegment::<Spot> { erased, samples } = take(bytes)?;
        let samples =
            samples.into_iter().scan(UnixMs(0), |time, PlainSample { after_ms, spot }| {
                time.0 = time.0.saturating_add(after_ms);
                Some(Sample { time: *time, spot }.into())
            });
        Some(Self {
            erased: erased.into_iter().map(Marker::from).collect(),
            samples: samples.collect(),
        })
    }

    fn put_compact(&self, out: &mut Vec<u8>) {
        let mut codec = SampleCodec::default();
        put(out, &self.samples.len());
        if let Some([x, y]) = self.bounding_box() {
            x.into_iter().for_each(|bound| codec.x.put(out, bound));
            y.into_iter().for_each(|bound| codec.y.put(out, bound));
        }
        let markers = self.erased.iter().map(|&Marker { range, generation }| CompactMarker {
            from: range.from,
            length_ms: range.to.0 - range.from.0,
            generation,
        });
        put(out, &Vec::from_iter(markers));
        self.samples.iter().for_each(|sample| codec.put(out, sample));
    }

    fn take_compact(bytes: &mut &[u8]) -> Option<Self> {
        let CompactHead { count, bounding_box, markers, mut codec } = CompactHead::take(bytes)?;
        let erased =
            markers.into_iter().map(|CompactMarker { from, length_ms, generation }| Marker {
                range: TimeRange { from, to: UnixMs(from.0.saturating_add(length_ms)) },
                generation,
            });
        let mut samples = Vec::with_capacity(count.min(bytes.len()));
        for _ in 0..count {
            samples.push(codec.take(bytes)?);
        }
        let segment = Self { erased: erased.collect(), samples };
        (segment.samples.is_sorted_by_key(|it| it.time) && segment.bounding_box() == bounding_box)
            .then_some(segment)
    }

    /// Returns the bounds of `x` and of `y`.
    fn bounding_box(&self) -> Option<[Bounds; 2]> {
        let bounds = |coordinate: fn(&StoredSample) -> f64| {
            let all = || self.samples.iter().map(coordinate);
            Some([all().min_by(f64::total_cmp)?, all().max_by(f64::total_cmp)?])
        };
        Some([bounds(|it| it.spot.at.x)?, bounds(|it| it.spot.at.y)?])
    }
}

#[cfg(test)]
mod tests;
