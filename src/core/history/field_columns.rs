//! The fields of an hour's samples by name, and their summary over a range of time (history rule 18).

use std::{collections::BTreeMap, sync::Arc};

use super::{FieldValue, StoredSample, TimeRange};
use crate::model::time::UnixMs;

#[derive(Debug, Default)]
pub struct FieldColumns {
    /// Those of all samples, in order.
    times: Vec<UnixMs>,
    columns: Vec<Column>,
}

#[derive(Debug)]
struct Column {
    name: Arc<str>,
    /// Each with the index of its sample, in order.
    values: Vec<(usize, FieldValue)>,
    has_truth: bool,
}

/// What a field has been during a trip, a stop or a gap.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FieldSummary {
    /// The value at the start, or else the first one afterwards.
    pub first: FieldValue,
    /// The last value up to the end.
    pub last: FieldValue,
    /// How long it has been true. A value holds until the next position, unless that is a gap's time or more later.
    pub true_ms: u64,
    /// How long it has been false.
    pub false_ms: u64,
}

/// By name.
pub type FieldSummaries = BTreeMap<Arc<str>, FieldSummary>;

impl FieldSummary {
    /// Adds the summary of a later time to those of all fields.
    pub(crate) fn append_to(self, summaries: &mut FieldSummaries, name: &Arc<str>) {
        let Some(earlier) = summaries.get_mut(name) else {
            return drop(summaries.insert(Arc::clone(name), self));
        };
        earlier.last = self.last;
        earlier.true_ms += self.true_ms;
        earlier.false_ms += self.false_ms;
    }
}

impl FieldColumns {
    pub(crate) fn of(samples: &[StoredSample]) -> Self {
        let mut columns = Self::default();
        for sample in samples {
            sample.fields.0.iter().for_each(|field| columns.add_field(&field.name, &field.value));
            columns.end_sample(sample.time);
        }
        columns
    }

    /// Makes room for this many samples.
    pub(super) fn reserve(&mut self, len: usize) {
        self.times.reserve_exact(len);
    }

    /// Takes a field of the next sample.
    #[inline]
    pub(super) fn add_field(&mut self, name: &Arc<str>, value: &FieldValue) {
        if matches!(value, FieldValue::Unrecordable) {
            return;
        }
        let is_named = |it: &&mut Column| Arc::ptr_eq(&it.name, name) || it.name == *name;
        let entry = (self.times.len(), value.clone());
        let has_truth = matches!(value, FieldValue::Truth(_));
        match self.columns.iter_mut().find(is_named) {
            Some(column) => {
                column.has_truth |= has_truth;
                column.values.push(entry);
            }
            None => {
                let mut values = Vec::with_capacity(self.times.capacity() - self.times.len());
                values.push(entry);
                self.columns.push(Column { name: Arc::clone(name), values, has_truth });
            }
        }
    }

    #[inline]
    pub(super) fn end_sample(&mut self, time: UnixMs) {
        self.times.push(time);
    }

    pub(crate) fn has_fields(&self) -> bool {
        !self.columns.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.times.len()
    }

    /// Adds a range to the summaries of the time before it. `hours` are successive, not empty, and have a sample on each
    /// side of the range.
    pub(crate) fn summarize(
        hours: &[Arc<Self>],
        range: TimeRange,
        gap_ms: u64,
        summaries: &mut FieldSummaries,
    ) {
        let count_up_to =
            |time| hours.partition_point(|it| it.times.first().is_some_and(|it| *it <= time));
        let first = count_up_to(range.from).saturating_sub(1);
        for (index, hour) in hours.iter().enumerate().take(count_up_to(range.to)).skip(first) {
            let start = hour.times.partition_point(|it| *it <= range.from).saturating_sub(1);
            let end = hour.times.partition_point(|it| *it <= range.to);
            let held_ms = |sample: usize| {
                let from = *hour.times.get(sample)?;
                let to =
                    *hour.times.get(sample + 1).or_else(|| hours.get(index + 1)?.times.first())?;
                let held =
                    TimeRange { from, to }.within(range).filter(|_| to.0 - from.0 < gap_ms)?;
                Some(held.to.0 - held.from.0)
            };
            for Column { name, values, has_truth } in &hour.columns {
                let [start, end] =
                    [start, end].map(|it| values.partition_point(|(at, _)| *at < it));
                let values = values.get(start..end).unwrap_or_default();
                let Some(((_, first), (_, last))) = values.first().zip(values.last()) else {
                    continue;
                };
                let ms_of = |truth| {
                    let equal = values
                        .iter()
                        .filter(|(_, it)| matches!(it, FieldValue::Truth(it) if *it == truth));
                    if *has_truth {
                        equal.filter_map(|(sample, _)| held_ms(*sample)).sum()
                    } else {
                        0
                    }
                };
                let summary = FieldSummary {
                    first: first.clone(),
                    last: last.clone(),
                    true_ms: ms_of(true),
                    false_ms: ms_of(false),
                };
                summary.append_to(summaries, name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        history::{Sample, SampleFields},
        model::position::{Position, Spot},
    };

    #[test]
    fn value_holds_until_the_next_sample_but_no_truth_value_through_a_long_silence() {
        let names = ["on".to_owned(), "km".to_owned()].into();
        let hour = |samples: &[(u64, &str)]| {
            let sample = |(time, json): &(u64, &str)| StoredSample {
                fields: SampleFields::of_json(json.as_bytes(), &names),
                ..Sample { time: UnixMs(*time), spot: Spot::of(Position::default()) }.into()
            };
            Arc::new(FieldColumns::of(&Vec::from_iter(samples.iter().map(sample))))
        };
        let hours = [
            hour(&[(0, r#"{"on":true,"km":1}"#), (10, "{}"), (20, r#"{"on":false,"km":2}"#)]),
            hour(&[(50, r#"{"on":true,"km":3}"#), (150, r#"{"on":true,"km":4}"#), (160, "{}")]),
        ];
        for (from, to, expected) in [
            (0, 160, "km 1 4 0 0, on true true 20 30"),
            (5, 30, "km 1 2 0 0, on true false 5 10"),
            (10, 19, ""),
            (15, 50, "km 2 3 0 0, on false true 0 30"),
            (60, 70, "km 3 3 0 0, on true true 0 0"),
        ] {
            let mut summaries = FieldSummaries::new();
            let range = TimeRange { from: UnixMs(from), to: UnixMs(to) };
            FieldColumns::summarize(&hours, range, 100, &mut summaries);
            let shown = summaries.iter().map(|(name, it)| {
                format!("{name} {} {} {} {}", it.first, it.last, it.true_ms, it.false_ms)
            });
            assert_eq!(Vec::from_iter(shown).join(", "), expected, "{range:?}");
        }
    }
}
