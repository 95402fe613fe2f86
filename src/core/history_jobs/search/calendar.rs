//! The hours in which a subject has segments, as a replica's index records them (history rule 13).

use super::{query::ACCURACY_DEFAULT_M, timeline::run_len};
use crate::history::{Fix, Hour};

/// A search's context lies in one or two calendars.
const HOURS: u64 = 256;
const WORD_HOURS: u64 = u64::BITS as u64;
const WORDS: usize = (HOURS / WORD_HOURS) as usize;

/// What the accurate fixes of an hour prove.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Evidence {
    /// There is no such fix, or the segment cannot be read.
    Nothing = 1,
    /// All of them may be outliers.
    Sparse = 2,
    /// They are more than a run of outliers has.
    Dense = 3,
}

/// A fixed span of hours. Each has the low and the high bit of its evidence in a pair of words, or 0 if it has no samples.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Calendar([[u64; 2]; WORDS]);

impl Evidence {
    pub(super) fn of(fixes: &[Fix]) -> Self {
        let times =
            || fixes.iter().filter(|it| it.accuracy <= ACCURACY_DEFAULT_M).map(|it| it.time);
        match run_len(times()) {
            0 => Self::Nothing,
            len if times().nth(len).is_some() => Self::Dense,
            _ => Self::Sparse,
        }
    }
}

/// Returns the index of an hour's words, and the position of its bits there.
fn place(hour: Hour) -> (usize, u64) {
    ((hour.0 % HOURS / WORD_HOURS) as usize, hour.0 % WORD_HOURS)
}

impl Calendar {
    pub const EMPTY: Self = Self([[0; 2]; WORDS]);
    /// For a calendar that cannot be read. Each hour may have samples.
    pub const UNKNOWN: Self = Self([[u64::MAX, 0]; WORDS]);

    /// Returns the first hour of the calendar that has this one.
    pub fn start(hour: Hour) -> Hour {
        Hour(hour.0 - hour.0 % HOURS)
    }

    /// Returns the first hours of the calendars from one hour to another.
    pub fn starts(first: Hour, last: Hour) -> impl Iterator<Item = Hour> {
        (Self::start(first).0..=last.0).step_by(HOURS as usize).map(Hour)
    }

    pub fn decode(bytes: &[u8]) -> Self {
        let mut calendar = Self::UNKNOWN;
        if bytes.len() == size_of::<Self>() {
            let words = calendar.0.as_flattened_mut().iter_mut().zip(bytes.as_chunks().0);
            words.for_each(|(word, bytes)| *word = u64::from_le_bytes(*bytes));
        }
        calendar
    }

    pub fn encode(&self) -> Vec<u8> {
        self.0.as_flattened().iter().flat_map(|word| word.to_le_bytes()).collect()
    }

    pub(super) fn get(&self, hour: Hour) -> Option<Evidence> {
        let (index, shift) = place(hour);
        match self.0.get(index)?.map(|word| word >> shift & 1) {
            [0, 0] => None,
            [_, 0] => Some(Evidence::Nothing),
            [0, _] => Some(Evidence::Sparse),
            _ => Some(Evidence::Dense),
        }
    }

    #[must_use]
    pub fn with(mut self, hour: Hour, evidence: Option<Evidence>) -> Self {
        let (index, shift) = place(hour);
        let bits = evidence.map_or(0, |it| it as u64);
        for (word, bit) in self.0.get_mut(index).into_iter().flatten().zip([bits & 1, bits >> 1]) {
            *word = *word & !(1 << shift) | bit << shift;
        }
        self
    }

    /// Returns the hours that have samples, as a bit for each from a first hour on. `start` is the calendar's first.
    pub(super) fn stored(&self, start: Hour) -> impl Iterator<Item = (Hour, u64)> {
        let firsts = (start.0..).step_by(WORD_HOURS as usize).map(Hour);
        firsts.zip(self.0).map(|(first, [low, high])| (first, low | high))
    }
}
