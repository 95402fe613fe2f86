//! The compact encoding of a sequence of samples. Each is stored as its differences from the previous one. `history.md`
//! describes the bytes.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{FieldValue, Fix, SampleFields, StoredSample, fields::Field, fix::ACCURACY_FIELD};
use crate::model::{
    position::{Position, Spot},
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

pub(super) fn put<T: Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) {
    // Encoding cannot fail.
    let _ = postcard::to_extend(value, out);
}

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

    fn take_value(&mut self, bytes: &mut &[u8]) -> Option<FieldValue> {
        match take(bytes)? {
            TOKEN_FALSE => return Some(FieldValue::Truth(false)),
            TOKEN_TRUE => return Some(FieldValue::Truth(true)),
            TOKEN_EXACT => return take(bytes).map(FieldValue::Number),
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
#[derive(Debug, Default, PartialEq, Eq)]
struct Layout {
    has_height: bool,
    has_detail: bool,
    generation: u32,
    /// Indexes into [`SampleCodec::fields`].
    fields: Vec<usize>,
}

#[derive(Debug)]
struct FieldColumn {
    name: Arc<str>,
    column: Column,
}

/// The state after some samples, which is the same whether they were encoded or decoded.
#[derive(Debug, Default)]
pub(super) struct SampleCodec {
    /// The time of the last sample, and the step that has led to it.
    time: Option<UnixMs>,
    step_ms: i64,
    layout: Layout,
    pub x: Column,
    pub y: Column,
    z: Column,
    /// In order of first use.
    fields: Vec<FieldColumn>,
}

impl SampleCodec {
    pub fn put(&mut self, out: &mut Vec<u8>, sample: &StoredSample) {
        let StoredSample { time, spot, fields, generation } = sample;
        let known = self.fields.len();
        let layout = Layout {
            has_height: spot.z.is_some(),
            has_detail: !spot.detail.is_empty(),
            generation: *generation,
            fields: fields.as_slice().iter().map(|field| self.index_of(&field.name)).collect(),
        };
        let step_ms = time.0.wrapping_sub(self.time.unwrap_or_default().0) as i64;
        let is_changed = layout != self.layout;
        put(out, &(zigzag(step_ms.wrapping_sub(self.step_ms)) << 1 | u64::from(is_changed)));
        self.advance(step_ms);
        if is_changed {
            self.layout = layout;
            self.put_layout(out, known);
        }
        self.x.put(out, spot.at.x);
        self.y.put(out, spot.at.y);
        spot.z.into_iter().for_each(|z| self.z.put(out, z));
        if self.layout.has_detail {
            put(out, &*spot.detail);
        }
        for (index, field) in self.layout.fields.iter().zip(fields.as_slice()) {
            if let Some(FieldColumn { column, .. }) = self.fields.get_mut(*index) {
                column.put_value(out, field.value);
            }
        }
    }

    /// Returns `None` at the end, and for bytes that are no valid sample.
    pub fn take(&mut self, bytes: &mut &[u8]) -> Option<StoredSample> {
        let Fix { time, at, .. } = self.take_time_and_position(bytes)?;
        let mut spot = Spot::of(at);
        if self.layout.has_height {
            spot.z = Some(self.z.take_number(bytes)?);
        }
        if self.layout.has_detail {
            spot.detail = Bytes::copy_from_slice(take(bytes)?);
        }
        let fields = self.layout.fields.iter().map(|index| {
            let FieldColumn { name, column } = self.fields.get_mut(*index)?;
            Some(Field { name: Arc::clone(name), value: column.take_value(bytes)? })
        });
        let fields = SampleFields::new(fields.collect::<Option<_>>()?)?;
        let generation = self.layout.generation;
        spot.is_valid().then_some(StoredSample { time, spot, fields, generation })
    }

    /// Like [`take`](Self::take), without allocations, and without checking what a fix lacks.
    pub fn take_fix(&mut self, bytes: &mut &[u8]) -> Option<Fix> {
        let mut fix = self.take_time_and_position(bytes)?;
        if self.layout.has_height {
            self.z.take_number(bytes)?;
        }
        if self.layout.has_detail {
            take::<&[u8]>(bytes)?;
        }
        for index in &self.layout.fields {
            let FieldColumn { name, column } = self.fields.get_mut(*index)?;
            if let FieldValue::Number(number) = column.take_value(bytes)?
                && **name == *ACCURACY_FIELD
            {
                fix.accuracy = number;
            }
        }
        (fix.at.x.is_finite() && fix.at.y.is_finite()).then_some(fix)
    }

    fn take_time_and_position(&mut self, bytes: &mut &[u8]) -> Option<Fix> {
        let head: u64 = take(bytes)?;
        let time = self.advance(self.step_ms.wrapping_add(unzigzag(head >> 1)));
        if head & 1 == 1 {
            self.layout = self.take_layout(bytes)?;
        }
        let at = Position { x: self.x.take_number(bytes)?, y: self.y.take_number(bytes)? };
        Some(Fix { time, at, accuracy: 0.0 })
    }

    fn advance(&mut self, step_ms: i64) -> UnixMs {
        // The first step, from 1970, does not predict the second.
        self.step_ms = self.time.map_or(0, |_| step_ms);
        let time = UnixMs(self.time.unwrap_or_default().0.wrapping_add_signed(step_ms));
        *self.time.insert(time)
    }

    fn index_of(&mut self, name: &Arc<str>) -> usize {
        self.fields.iter().position(|known| known.name == *name).unwrap_or_else(|| {
            self.fields.push(FieldColumn { name: Arc::clone(name), column: Column::default() });
            self.fields.len() - 1
        })
    }

    /// The fields from the index `known` on are new, so their names follow their indexes.
    fn put_layout(&self, out: &mut Vec<u8>, known: usize) {
        let Layout { has_height, has_detail, generation, fields } = &self.layout;
        let flags =
            u64::from(*generation) << 2 | u64::from(*has_detail) << 1 | u64::from(*has_height);
        put(out, &(flags, fields.len()));
        for index in fields {
            put(out, index);
            if let Some(field) = self.fields.get(*index).filter(|_| *index >= known) {
                put(out, &*field.name);
            }
        }
    }

    fn take_layout(&mut self, bytes: &mut &[u8]) -> Option<Layout> {
        let (flags, count): (u64, u8) = take(bytes)?;
        let fields = (0..count).map(|_| {
            let index = take(bytes)?;
            if index == self.fields.len() {
                let name = take::<&str>(bytes)?.into();
                self.fields.push(FieldColumn { name, column: Column::default() });
            }
            Some(index)
        });
        Some(Layout {
            has_height: flags & 1 != 0,
            has_detail: flags & 2 != 0,
            generation: (flags >> 2).try_into().ok()?,
            fields: fields.collect::<Option<_>>()?,
        })
    }
}
