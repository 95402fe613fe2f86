//! The samples that wait in a subject's register (history rules 1 and 4).

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{HistorySpec, Hour, Sample, Segment};
use crate::model::{
    moves::ROUND_MOVES_MAX,
    object::{Version, plain_bytes},
    position::DETAIL_BYTES_MAX,
    time::UnixMs,
};

/// The length at which a list is flushed.
pub const FLUSH_LEN: usize = 32;
/// The length at which rounds decline positions.
const FULL_LEN: usize = 4 * ROUND_MOVES_MAX;
/// The length at which the positions that cannot be declined are dropped.
pub const PENDING_MAX: usize = 2 * FULL_LEN;
const SAMPLE_BYTES_MAX: usize = 36 + DETAIL_BYTES_MAX;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pending {
    /// The samples in postcard, in order of arrival. Each move copies and stores the list, which is cheap in this form.
    #[serde(with = "plain_bytes")]
    encoded: Bytes,
    len: u16,
    /// The time of the last sample.
    last: UnixMs,
    /// When the list was last empty, or last flushed.
    pub since: UnixMs,
    /// The number of the subject's positions that could not be recorded.
    pub dropped: u64,
}

fn encode(sample: &Sample) -> Vec<u8> {
    // Encoding cannot fail.
    postcard::to_extend(sample, Vec::with_capacity(SAMPLE_BYTES_MAX)).unwrap_or_default()
}

impl Pending {
    pub fn samples(&self) -> impl Iterator<Item = Sample> {
        let mut rest = &*self.encoded;
        std::iter::from_fn(move || {
            let (sample, after) = postcard::take_from_bytes(rest).ok()?;
            rest = after;
            Some(sample)
        })
    }

    pub fn len(&self) -> usize {
        self.len.into()
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn is_full(&self) -> bool {
        self.len() >= FULL_LEN
    }

    /// Returns whether the thinning may retain a sample beside the last one. Merges compare it with the others.
    pub fn wants(&self, sample: &Sample, spec: &HistorySpec) -> bool {
        self.is_empty()
            || match sample.time.cmp(&self.last) {
                Ordering::Less => true,
                Ordering::Equal => self.samples().last().as_ref() != Some(sample),
                Ordering::Greater => spec.interval_of(sample.time) > self.last,
            }
    }

    pub fn push(&mut self, sample: &Sample, now: UnixMs) {
        debug_assert!(self.len() < PENDING_MAX);
        if self.is_empty() {
            self.since = now;
        }
        self.encoded = [&*self.encoded, &encode(sample)].concat().into();
        self.len += 1;
        self.last = sample.time;
    }

    /// Returns the list with the samples of another. Those for which it has no room count as dropped.
    #[must_use]
    pub fn united(&self, other: &Self) -> Self {
        let keys = BTreeSet::from_iter(self.samples().map(|sample| sample.key()));
        let mut added =
            Vec::from_iter(other.samples().filter(|sample| !keys.contains(&sample.key())));
        let excess = added.split_off(added.len().min(PENDING_MAX.saturating_sub(self.len())));
        Self {
            encoded: self.encoded.iter().copied().chain(added.iter().flat_map(encode)).collect(),
            len: self.len + added.len() as u16,
            last: added.last().map_or(self.last, |sample| sample.time),
            since: if self.is_empty() && !added.is_empty() { other.since } else { self.since },
            dropped: self.dropped.max(other.dropped).saturating_add(excess.len() as u64),
        }
    }

    /// Returns the list without these samples; `None` if it has none of them.
    pub fn without(&self, keys: &[Version], now: UnixMs) -> Option<Self> {
        let keys = BTreeSet::from_iter(keys);
        let rest = Vec::from_iter(self.samples().filter(|it| !keys.contains(&it.key())));
        (rest.len() < self.len()).then(|| Self {
            encoded: rest.iter().flat_map(encode).collect(),
            len: rest.len() as u16,
            last: rest.last().map(|sample| sample.time).unwrap_or_default(),
            since: now,
            dropped: self.dropped,
        })
    }

    /// Returns the list without the samples of `base`, if it begins with those.
    pub fn after(&self, base: &Self) -> Option<Self> {
        let encoded = self.encoded.slice_ref(self.encoded.strip_prefix(&*base.encoded)?);
        Some(Self { encoded, len: self.len.checked_sub(base.len)?, ..*self })
    }

    /// The inverse of [`after`](Self::after).
    #[must_use]
    pub fn followed_by(&self, tail: &Self) -> Self {
        Self {
            encoded: [&*self.encoded, &*tail.encoded].concat().into(),
            len: self.len.saturating_add(tail.len),
            ..*tail
        }
    }

    /// The segments are not thinned yet.
    pub(crate) fn into_segments(self) -> BTreeMap<Hour, Segment> {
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
        self.len() <= PENDING_MAX
            && self.size_bytes() <= self.len() * SAMPLE_BYTES_MAX
            && self.samples().try_fold(0, |count, it| it.spot.is_valid().then_some(count + 1))
                == Some(self.len())
    }
}
