//! The compact encoding of a sequence of samples. Each is stored as its differences from the previous one. `history.md`
//! describes the bytes.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::{
    FieldValue, Fix, SampleFields, StoredSample,
    fields::{FIELDS_MAX, Field, is_name},
};
use crate::model::{
    compact_bytes,
    position::{DETAIL_BYTES_MAX, Position, Spot},
    time::UnixMs,
};

/// The powers of ten by which a number may be scaled to an integer.
const SCALES: [f64; 8] = [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7];
/// Each integer up to this is an `f64`.
const INTEGER_MAX: f64 = (1u64 << f64::MANTISSA_DIGITS) as f64;

// The first number of a value says what follows.
const TOKEN_FALSE: u64 = 0;
const TOKEN_TRUE: u64 = 1;
const TOKEN_EXACT: u64 = 2;
const TOKEN_FIRST_SCALE: u64 = 3;
const TOKEN_FIRST_DIFFERENCE: u64 = TOKEN_FIRST_SCALE + SCALES.len() as u64;

#[inline]
pub(super) fn put<T: Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) {
    // Encoding cannot fail.
    let _ = postcard::to_extend(value, out);
}

#[inline]
pub(super) fn take<'a, T: Deserialize<'a>>(bytes: &mut &'a [u8]) -> Option<T> {
    let (value, rest) = postcard::take_from_bytes(bytes).ok()?;
    *bytes = rest;
    Some(value)
}

fn zigzag(number: i64) -> u64 {
    (number << 1 ^ number >> 63) as u64
}

fn unzigzag(number: u64) -> i64 {
    (number >> 1) as i64 ^ -((number & 1) as i64)
}

/// The values of one coordinate or field.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Column {
    decimals: usize,
    /// The last integer.
    last: i64,
}

fn unscaled(integer: i64, decimals: usize) -> Option<f64> {
    Some(integer as f64 / SCALES.get(decimals)?)
}

impl Column {
    pub fn put(&mut self, out: &mut Vec<u8>, number: f64) {
        let scaled = SCALES.iter().enumerate().skip(self.decimals).find_map(|(decimals, scale)| {
            let integer =
                Some((number * scale).round()).filter(|it| it.abs() < INTEGER_MAX)? as i64;
            (unscaled(integer, decimals)?.to_bits() == number.to_bits())
                .then_some(Self { decimals, last: integer })
        });
        let Some(next) = scaled else { return put(out, &(TOKEN_EXACT, number)) };
        if next.decimals == self.decimals {
            put(out, &(TOKEN_FIRST_DIFFERENCE + zigzag(next.last - self.last)));
        } else {
            put(out, &(TOKEN_FIRST_SCALE + next.decimals as u64, next.last));
        }
        *self = next;
    }

    #[inline]
    pub fn take_number(&mut self, bytes: &mut &[u8]) -> Option<f64> {
        match self.take_value(bytes)? {
            FieldValue::Number(number) => Some(number),
            FieldValue::Truth(_) => None,
        }
    }

    fn put_value(&mut self, out: &mut Vec<u8>, value: FieldValue) {
        match value {
            FieldValue::Number(number) => self.put(out, number),
            FieldValue::Truth(truth) => put(out, if truth { &TOKEN_TRUE } else { &TOKEN_FALSE }),
        }
    }

    #[inline]
    fn take_value(&mut self, bytes: &mut &[u8]) -> Option<FieldValue> {
        match take(bytes)? {
            TOKEN_FALSE => return Some(FieldValue::Truth(false)),
            TOKEN_TRUE => return Some(FieldValue::Truth(true)),
            TOKEN_EXACT => {
                return take(bytes).filter(|it: &f64| it.is_finite()).map(FieldValue::Number);
            }
            token @ TOKEN_FIRST_SCALE..TOKEN_FIRST_DIFFERENCE => {
                *self = Self { decimals: (token - TOKEN_FIRST_SCALE) as usize, last: take(bytes)? };
            }
            token => self.last = self.last.checked_add(unzigzag(token - TOKEN_FIRST_DIFFERENCE))?,
        }
        unscaled(self.last, self.decimals)
            .filter(|_| self.last.unsigned_abs() < INTEGER_MAX as u64)
            .map(FieldValue::Number)
    }
}

/// The parts that a sample has. The layout is stored only when it changes.
#[derive(Debug, Default)]
struct Layout {
    has_height: bool,
    has_detail: bool,
    generation: u32,
    /// Each field with the index of its column, in the order of the names.
    fields: Vec<(Arc<str>, usize)>,
    /// The names of all columns so far, in order of first use.
    names: Vec<Arc<str>>,
}

impl Layout {
    fn fits(&self, StoredSample { spot, fields, generation, .. }: &StoredSample) -> bool {
        self.has_height == spot.z.is_some()
            && self.has_detail != spot.detail.is_empty()
            && self.generation == *generation
            && self.fields.len() == fields.0.len()
            && self.fields.iter().zip(&fields.0).all(|((name, _), field)| *name == field.name)
    }

    /// Appends the layout of a sample, and returns it. The name of a new column follows its index.
    fn put_next(&self, out: &mut Vec<u8>, sample: &StoredSample) -> Self {
        let StoredSample { spot, fields, generation, .. } = sample;
        let (has_height, has_detail) = (spot.z.is_some(), !spot.detail.is_empty());
        let flags =
            u64::from(*generation) << 2 | u64::from(has_detail) << 1 | u64::from(has_height);
        put(out, &(flags, fields.0.len()));
        let mut names = self.names.clone();
        let put_field = |Field { name, .. }: &Field| {
            let index = names.iter().position(|known| known == name).unwrap_or(names.len());
            put(out, &index);
            if index == names.len() {
                put(out, &**name);
                names.push(Arc::clone(name));
            }
            (Arc::clone(name), index)
        };
        let fields = fields.0.iter().map(put_field).collect();
        Self { has_height, has_detail, generation: *generation, fields, names }
    }

    /// Returns `None` unless the fields are in order and within the limits.
    fn take_next(&self, bytes: &mut &[u8]) -> Option<Self> {
        let (flags, count): (u64, u8) = take(bytes)?;
        let (mut names, mut fields) = (self.names.clone(), Vec::with_capacity(count.into()));
        for _ in 0..count {
            let index = take(bytes)?;
            if index == names.len() {
                names.push(take(bytes).filter(|name: &&str| is_name(name))?.into());
            }
            fields.push((Arc::clone(names.get(index)?), index));
        }
        (fields.len() <= FIELDS_MAX && fields.is_sorted_by(|a, b| a.0 < b.0)).then_some(Self {
            has_height: flags & 1 != 0,
            has_detail: flags & 2 != 0,
            generation: (flags >> 2).try_into().ok()?,
            fields,
            names,
        })
    }
}

/// The state after some samples, which is the same whether they were encoded or decoded.
#[derive(Debug, Clone, Default)]
pub(super) struct SampleCodec {
    /// The time of the last sample, and the step that has led to it.
    time: Option<UnixMs>,
    step_ms: i64,
    layout: Arc<Layout>,
    pub x: Column,
    pub y: Column,
    z: Column,
    /// One for each of the layout's `names`.
    columns: SmallVec<Column, 4>,
}

impl SampleCodec {
    pub fn put(&mut self, out: &mut Vec<u8>, sample: &StoredSample) {
        let StoredSample { time, spot, fields, .. } = sample;
        let step_ms = time.0.wrapping_sub(self.time.unwrap_or_default().0) as i64;
        let is_changed = !self.layout.fits(sample);
        put(out, &(zigzag(step_ms.wrapping_sub(self.step_ms)) << 1 | u64::from(is_changed)));
        self.advance(step_ms);
        if is_changed {
            self.set_layout(self.layout.put_next(out, sample));
        }
        self.x.put(out, spot.at.x);
        self.y.put(out, spot.at.y);
        spot.z.into_iter().for_each(|z| self.z.put(out, z));
        if self.layout.has_detail {
            put(out, &*spot.detail);
        }
        for ((_, index), field) in self.layout.fields.iter().zip(&fields.0) {
            if let Some(column) = self.columns.get_mut(*index) {
                column.put_value(out, field.value);
            }
        }
    }

    /// Returns `None` at the end, and for bytes that are no valid sample.
    pub fn take(&mut self, bytes: &mut &[u8]) -> Option<StoredSample> {
        let mut fields = Vec::with_capacity(self.layout.fields.len());
        let add = |name: &Arc<str>, value| fields.push(Field { name: Arc::clone(name), value });
        let BorrowedSample { time, at, z, detail } = self.take_parts(bytes, add)?;
        let spot = Spot { at, z, detail: compact_bytes::copy(detail) };
        let generation = self.layout.generation;
        Some(StoredSample { time, spot, fields: SampleFields(fields), generation })
    }

    /// Like [`take`](Self::take), without allocations.
    #[inline]
    pub fn take_fix(&mut self, bytes: &mut &[u8]) -> Option<Fix> {
        let mut fix = Fix::new(UnixMs::default(), Position::default());
        let BorrowedSample { time, at, .. } =
            self.take_parts(bytes, |name, value| fix.add_field(name, value))?;
        Some(Fix { time, at, ..fix })
    }

    #[inline]
    fn take_parts<'a>(
        &mut self,
        bytes: &mut &'a [u8],
        mut on_field: impl FnMut(&Arc<str>, FieldValue),
    ) -> Option<BorrowedSample<'a>> {
        let head: u64 = take(bytes)?;
        let time = self.advance(self.step_ms.wrapping_add(unzigzag(head >> 1)));
        if head & 1 == 1 {
            self.set_layout(self.layout.take_next(bytes)?);
        }
        let at = Position { x: self.x.take_number(bytes)?, y: self.y.take_number(bytes)? };
        let z = if self.layout.has_height { Some(self.z.take_number(bytes)?) } else { None };
        let detail: &[u8] = if self.layout.has_detail { take(bytes)? } else { &[] };
        for (name, index) in &self.layout.fields {
            on_field(name, self.columns.get_mut(*index)?.take_value(bytes)?);
        }
        (detail.len() <= DETAIL_BYTES_MAX).then_some(BorrowedSample { time, at, z, detail })
    }

    fn set_layout(&mut self, layout: Layout) {
        self.columns.resize(layout.names.len(), Column::default());
        self.layout = Arc::new(layout);
    }

    fn advance(&mut self, step_ms: i64) -> UnixMs {
        // The first step, from 1970, does not predict the second.
        self.step_ms = self.time.map_or(0, |_| step_ms);
        let time = UnixMs(self.time.unwrap_or_default().0.wrapping_add_signed(step_ms));
        *self.time.insert(time)
    }
}

struct BorrowedSample<'a> {
    time: UnixMs,
    at: Position,
    z: Option<f64>,
    detail: &'a [u8],
}
