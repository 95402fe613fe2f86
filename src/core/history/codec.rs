//! The compact encoding of a sequence of samples. Each is stored as its differences from the previous one. `history.md`
//! describes the bytes.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::{
    FieldColumns, FieldValue, Fix, SampleFields, StoredSample,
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

/// Added to the number of a layout's fields if each has one of the kinds below.
const HAS_KINDS: u8 = 0x80;
const KIND_COLUMN: u8 = 0;
const KIND_UNRECORDABLE: u8 = 1;
const KIND_TEXT: u8 = 2;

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
        self.take_after(take(bytes)?, bytes)
    }

    fn put_value(&mut self, out: &mut Vec<u8>, value: &FieldValue) {
        match value {
            FieldValue::Number(number) => self.put(out, *number),
            FieldValue::Truth(truth) => put(out, if *truth { &TOKEN_TRUE } else { &TOKEN_FALSE }),
            FieldValue::Text(_) | FieldValue::Unrecordable => {}
        }
    }

    #[inline]
    fn take_value(&mut self, bytes: &mut &[u8]) -> Option<FieldValue> {
        match take(bytes)? {
            TOKEN_FALSE => Some(FieldValue::Truth(false)),
            TOKEN_TRUE => Some(FieldValue::Truth(true)),
            token => self.take_after(token, bytes).map(FieldValue::Number),
        }
    }

    /// Takes the rest of a number.
    #[inline]
    fn take_after(&mut self, token: u64, bytes: &mut &[u8]) -> Option<f64> {
        match token {
            TOKEN_FALSE | TOKEN_TRUE => return None,
            TOKEN_EXACT => return take(bytes).filter(|it: &f64| it.is_finite()),
            TOKEN_FIRST_SCALE..TOKEN_FIRST_DIFFERENCE => {
                *self = Self { decimals: (token - TOKEN_FIRST_SCALE) as usize, last: take(bytes)? };
            }
            _ => self.last = self.last.checked_add(unzigzag(token - TOKEN_FIRST_DIFFERENCE))?,
        }
        unscaled(self.last, self.decimals).filter(|_| self.last.unsigned_abs() < INTEGER_MAX as u64)
    }
}

/// A field of a layout.
#[derive(Debug)]
struct Slot {
    name: Arc<str>,
    /// The index of its column.
    index: usize,
    /// The value, if the layout has it in place of each sample. So a repeated text takes no space.
    constant: Option<FieldValue>,
}

impl Field {
    fn constant(&self) -> Option<&FieldValue> {
        Some(&self.value).filter(|it| matches!(it, FieldValue::Text(_) | FieldValue::Unrecordable))
    }
}

/// The parts that a sample has. The layout is stored only when it changes.
#[derive(Debug, Default)]
struct Layout {
    has_height: bool,
    has_detail: bool,
    generation: u32,
    /// In the order of the names.
    fields: Vec<Slot>,
    /// The names of all columns so far, in order of first use.
    names: Vec<Arc<str>>,
}

impl Layout {
    fn fits(&self, StoredSample { spot, fields, generation, .. }: &StoredSample) -> bool {
        self.has_height == spot.z.is_some()
            && self.has_detail != spot.detail.is_empty()
            && self.generation == *generation
            && self.fields.len() == fields.0.len()
            && self.fields.iter().zip(&fields.0).all(|(slot, field)| {
                slot.name == field.name && slot.constant.as_ref() == field.constant()
            })
    }

    /// Appends the layout of a sample, and returns it. The name of a new column follows its index.
    fn put_next(&self, out: &mut Vec<u8>, sample: &StoredSample) -> Self {
        let StoredSample { spot, fields, generation, .. } = sample;
        let (has_height, has_detail) = (spot.z.is_some(), !spot.detail.is_empty());
        let flags =
            u64::from(*generation) << 2 | u64::from(has_detail) << 1 | u64::from(has_height);
        let has_kinds = fields.0.iter().any(|field| field.constant().is_some());
        put(out, &(flags, fields.0.len() as u8 | if has_kinds { HAS_KINDS } else { 0 }));
        let mut names = self.names.clone();
        let put_field = |field: &Field| {
            let name = &field.name;
            let index = names.iter().position(|known| known == name).unwrap_or(names.len());
            put(out, &index);
            if index == names.len() {
                put(out, &**name);
                names.push(Arc::clone(name));
            }
            match field.constant() {
                Some(FieldValue::Text(text)) => put(out, &(KIND_TEXT, &**text)),
                Some(_) => put(out, &KIND_UNRECORDABLE),
                None if has_kinds => put(out, &KIND_COLUMN),
                None => {}
            }
            Slot { name: Arc::clone(name), index, constant: field.constant().cloned() }
        };
        let fields = fields.0.iter().map(put_field).collect();
        Self { has_height, has_detail, generation: *generation, fields, names }
    }

    /// Returns `None` unless the fields are in order and within the limits.
    fn take_next(&self, bytes: &mut &[u8]) -> Option<Self> {
        let (flags, count): (u64, u8) = take(bytes)?;
        let has_kinds = count & HAS_KINDS != 0;
        let count = count & !HAS_KINDS;
        let (mut names, mut fields) = (self.names.clone(), Vec::with_capacity(count.into()));
        for _ in 0..count {
            let index = take(bytes)?;
            if index == names.len() {
                names.push(take(bytes).filter(|name: &&str| is_name(name))?.into());
            }
            let constant = match if has_kinds { take(bytes)? } else { KIND_COLUMN } {
                KIND_COLUMN => None,
                KIND_UNRECORDABLE => Some(FieldValue::Unrecordable),
                KIND_TEXT => Some(FieldValue::of_text(take(bytes)?)?),
                _ => return None,
            };
            fields.push(Slot { name: Arc::clone(names.get(index)?), index, constant });
        }
        (fields.len() <= FIELDS_MAX && fields.is_sorted_by(|a, b| a.name < b.name)).then_some(
            Self {
                has_height: flags & 1 != 0,
                has_detail: flags & 2 != 0,
                generation: (flags >> 2).try_into().ok()?,
                fields,
                names,
            },
        )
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
        for (slot, field) in self.layout.fields.iter().zip(&fields.0) {
            if let Some(column) = self.columns.get_mut(slot.index) {
                column.put_value(out, &field.value);
            }
        }
    }

    /// Returns `None` at the end, and for bytes that are no valid sample.
    pub fn take(&mut self, bytes: &mut &[u8]) -> Option<StoredSample> {
        let mut fields = Vec::with_capacity(self.layout.fields.len());
        let add = |name: &Arc<str>, value: &FieldValue| {
            fields.push(Field { name: Arc::clone(name), value: value.clone() })
        };
        let BorrowedSample { time, at, z, detail } = self.take_parts(bytes, add)?;
        let spot = Spot { at, z, detail: compact_bytes::copy(detail) };
        let generation = self.layout.generation;
        Some(StoredSample { time, spot, fields: SampleFields(fields), generation })
    }

    /// Like [`take`](Self::take), without allocations. It adds the fields to `columns`.
    #[inline]
    pub fn take_fix(
        &mut self,
        bytes: &mut &[u8],
        mut columns: Option<&mut FieldColumns>,
    ) -> Option<Fix> {
        let mut fix = Fix::new(UnixMs::default(), Position::default());
        let BorrowedSample { time, at, .. } = self.take_parts(bytes, |name, value| {
            fix.add_field(name, value);
            if let Some(columns) = &mut columns {
                columns.add_field(name, value);
            }
        })?;
        if let Some(columns) = columns {
            columns.end_sample(time);
        }
        Some(Fix { time, at, ..fix })
    }

    #[inline]
    fn take_parts<'a>(
        &mut self,
        bytes: &mut &'a [u8],
        mut on_field: impl FnMut(&Arc<str>, &FieldValue),
    ) -> Option<BorrowedSample<'a>> {
        let head: u64 = take(bytes)?;
        let time = self.advance(self.step_ms.wrapping_add(unzigzag(head >> 1)));
        if head & 1 == 1 {
            self.set_layout(self.layout.take_next(bytes)?);
        }
        let at = Position { x: self.x.take_number(bytes)?, y: self.y.take_number(bytes)? };
        let z = if self.layout.has_height { Some(self.z.take_number(bytes)?) } else { None };
        let detail: &[u8] = if self.layout.has_detail { take(bytes)? } else { &[] };
        for Slot { name, index, constant } in &self.layout.fields {
            match constant {
                Some(value) => on_field(name, value),
                None => on_field(name, &self.columns.get_mut(*index)?.take_value(bytes)?),
            }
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
