//! The samples that wait in a subject's register (history rules 1 and 4).

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    Fix, HistorySpec, Hour, Sample, SampleFormat, Segment, StoredSample,
    codec::{SampleCodec, take},
};
use crate::model::{
    compact_bytes,
    moves::ROUND_MOVES_MAX,
    object::{Version, plain_bytes},
    time::UnixMs,
};

/// The length at which a list is flushed.
pub const FLUSH_LEN: usize = 32;
/// The age at which the proposer of a round flushes a list. That is before the timer of any replica.
const FLUSH_AGE_MS: u64 = 270_000;
/// The length at which rounds decline positions.
const FULL_LEN: usize = 4 * ROUND_MOVES_MAX;
/// The length at which the positions that cannot be declined are dropped.
pub const PENDING_MAX: usize = 2 * FULL_LEN;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pending {
    /// The samples in order of arrival. Each move copies and stores the list, which is cheap in this form.
    #[serde(with = "plain_bytes")]
    encoded: Bytes,
    len: u16,
    /// The time of the last sample.
    last: UnixMs,
    /// When the list was last empty, or last flushed.
    pub since: UnixMs,
    /// The number of the subject's positions that could not be recorded.
    pub dropped: u64,
    /// The tracking's encoding tells the format. A tail has that of its base.
    #[serde(skip)]
    pub(crate) format: SampleFormat,
    #[serde(skip)]
    end: End,
}

/// The codec after a list's last sample, if it is known. It saves decoding the list in order to append to it.
#[derive(Clone, Default)]
struct End(Option<Arc<SampleCodec>>);

// It follows from the list's bytes, so it has no part in a comparison.
impl PartialEq for End {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for End {}

impl fmt::Debug for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

/// Decodes a list's samples. Its codec then encodes further ones.
struct Reader<'a> {
    rest: &'a [u8],
    format: SampleFormat,
    codec: SampleCodec,
}

impl Iterator for Reader<'_> {
    type Item = StoredSample;

    fn next(&mut self) -> Option<StoredSample> {
        match self.format {
            SampleFormat::Plain => take::<Sample>(&mut self.rest).map(Into::into),
            SampleFormat::Compact => self.codec.take(&mut self.rest),
        }
    }
}

impl Reader<'_> {
    fn next_fix(&mut self) -> Option<Fix> {
        match self.format {
            SampleFormat::Plain => self.next().as_ref().map(Fix::from),
            SampleFormat::Compact => self.codec.take_fix(&mut self.rest, None),
        }
    }

    /// Returns the codec after the remaining bytes; `None` unless those are `count` valid samples.
    fn finish(mut self, count: usize) -> Option<SampleCodec> {
        let is_valid = (0..count).all(|_| match self.format {
            SampleFormat::Plain => self.next().is_some_and(|it| it.spot.is_valid()),
            SampleFormat::Compact => self.next_fix().is_some(),
        });
        (is_valid && self.rest.is_empty()).then_some(self.codec)
    }
}

impl Pending {
    fn reader(&self) -> Reader<'_> {
        Reader { rest: &self.encoded, format: self.format, codec: SampleCodec::default() }
    }

    pub fn samples(&self) -> impl Iterator<Item = StoredSample> {
        self.reader()
    }

    /// Like [`samples`](Self::samples), in a fraction of the time.
    pub fn fixes(&self) -> impl Iterator<Item = Fix> {
        let mut reader = self.reader();
        std::iter::from_fn(move || reader.next_fix())
    }

    /// Returns `None` if the list is invalid.
    fn end_codec(&self) -> Option<SampleCodec> {
        self.end.0.as_deref().cloned().or_else(|| self.reader().finish(self.len()))
    }

    fn append(&mut self, samples: &[StoredSample]) {
        if self.format == SampleFormat::Plain {
            *self = self.with_samples(&Vec::from_iter(self.samples()));
        }
        let (mut tail, mut codec) = (Vec::with_capacity(64), self.end_codec().unwrap_or_default());
        samples.iter().for_each(|sample| codec.put(&mut tail, sample));
        self.encoded = compact_bytes::join(&[&self.encoded, &tail]);
        self.end = End(Some(Arc::new(codec)));
        self.len += samples.len() as u16;
        self.last = samples.last().map_or(self.last, |sample| sample.time);
    }

    /// Returns a list with these samples instead.
    fn with_samples(&self, samples: &[StoredSample]) -> Self {
        let format = SampleFormat::Compact;
        let mut list = Self { since: self.since, dropped: self.dropped, format, ..Self::default() };
        list.append(samples);
        list
    }

    /// Returns the list as a release up to 0.4.0 has stored it, without the fields.
    #[cfg(test)]
    pub(crate) fn in_plain_format(&self) -> Self {
        let mut out = Vec::new();
        self.samples().for_each(|it| super::codec::put(&mut out, &(it.time, &it.spot)));
        Self { encoded: out.into(), format: SampleFormat::Plain, end: End::default(), ..*self }
    }

    pub fn len(&self) -> usize {
        self.len.into()
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns whether the node that has just written the list should flush it.
    pub fn is_due(&self, now: UnixMs) -> bool {
        self.len() >= FLUSH_LEN
            || !self.is_empty() && now.0.saturating_sub(self.since.0) >= FLUSH_AGE_MS
    }

    pub fn is_full(&self) -> bool {
        self.len() >= FULL_LEN
    }

    /// Returns whether the thinning may retain a sample beside the last one. Merges compare it with the others.
    pub fn wants(&self, sample: &StoredSample, spec: &HistorySpec) -> bool {
        self.is_empty()
            || match sample.time.cmp(&self.last) {
                Ordering::Less => true,
                Ordering::Equal => self.samples().last().as_ref() != Some(sample),
                Ordering::Greater => spec.interval_of(sample.time) > self.last,
            }
    }

    pub fn push(&mut self, sample: &StoredSample, now: UnixMs) {
        debug_assert!(self.len() < PENDING_MAX);
        if self.is_empty() {
            self.since = now;
        }
        self.append(std::slice::from_ref(sample));
    }

    /// Returns the list with the samples of another. Those for which it has no room count as dropped.
    #[must_use]
    pub fn united(&self, other: &Self) -> Self {
        let keys = BTreeSet::from_iter(self.samples().map(|sample| sample.key()));
        let mut added =
            Vec::from_iter(other.samples().filter(|sample| !keys.contains(&sample.key())));
        let excess = added.split_off(added.len().min(PENDING_MAX.saturating_sub(self.len())));
        let mut union = Self {
            since: if self.is_empty() && !added.is_empty() { other.since } else { self.since },
            dropped: self.dropped.max(other.dropped).saturating_add(excess.len() as u64),
            ..self.clone()
        };
        union.append(&added);
        union
    }

    /// Returns the list without these samples; `None` if it has none of them.
    pub fn without(&self, keys: &[Version], now: UnixMs) -> Option<Self> {
        let mut keys = keys.to_vec();
        keys.sort_unstable();
        let rest =
            Vec::from_iter(self.samples().filter(|it| keys.binary_search(&it.key()).is_err()));
        (rest.len() < self.len()).then(|| Self { since: now, ..self.with_samples(&rest) })
    }

    /// Returns the list without the samples of `base`, if it begins with those.
    pub fn after(&self, base: &Self) -> Option<Self> {
        let tail = self.encoded.strip_prefix(&*base.encoded).filter(|_| self.format == base.format);
        let encoded = self.encoded.slice_ref(tail?);
        Some(Self { encoded, len: self.len.checked_sub(base.len)?, end: End::default(), ..*self })
    }

    /// The inverse of [`after`](Self::after). Returns `None` unless the result is valid.
    pub fn followed_by(&self, tail: &Self) -> Option<Self> {
        let Self { format, .. } = *self;
        let reader = Reader { rest: &tail.encoded, format, codec: self.end_codec()? };
        Some(Self {
            len: self.len.checked_add(tail.len).filter(|len| usize::from(*len) <= PENDING_MAX)?,
            end: End(Some(Arc::new(reader.finish(tail.len())?))),
            encoded: compact_bytes::join(&[&self.encoded, &tail.encoded]),
            format,
            ..*tail
        })
    }

    /// The segments are not thinned yet.
    pub fn into_segments(self) -> BTreeMap<Hour, Segment> {
        let mut segments = BTreeMap::<_, Segment>::new();
        for sample in self.samples() {
            segments.entry(Hour::of(sample.time)).or_default().samples.push(sample);
        }
        segments.values_mut().for_each(|segment| segment.samples.sort_by_key(|it| it.time));
        segments
    }

    pub fn size_bytes(&self) -> usize {
        self.encoded.len()
    }

    /// Checks a list from another node.
    pub fn is_valid(&self) -> bool {
        self.len() <= PENDING_MAX && self.reader().finish(self.len()).is_some()
    }
}
