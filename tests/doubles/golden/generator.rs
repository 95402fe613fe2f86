//! A serde `Deserializer` that invents its input, so that no sample is written by hand.
//!
//! Values come from a counter and variants are chosen by index: no name but an expiry's and `Tagged` affects a
//! sample. Any change to the values or to the traversal invalidates every golden file.

use std::{
    any::type_name,
    collections::{BTreeSet, VecDeque},
};

use serde::de::{
    self, Deserialize as _, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, MapAccess,
    SeqAccess, VariantAccess, Visitor,
    value::{Error, SeqDeserializer, U32Deserializer},
};

/// The fields of a struct or the variants of an enum, in declaration order.
pub type Names = &'static [&'static str];

/// Explores a type breadth first. A sample is a list of choices, one for each enum or option met.
#[derive(Default)]
pub struct Generator {
    /// The leading choices of samples still to generate. All later choices are 0.
    pending: VecDeque<Vec<u32>>,
    /// Enums and options whose alternatives have been queued.
    explored: BTreeSet<&'static str>,
    names: BTreeSet<Names>,
    /// The choices that the current sample has yet to make, and those it has made.
    planned: VecDeque<u32>,
    chosen: Vec<u32>,
    counter: u32,
    collection_len: usize,
    float_scale: f64,
    text_suffix: &'static str,
    /// Whether the sample has reached an enum without variants, which stands for a value that is refused, or a variant
    /// `Tagged`, whose bytes cannot be invented. Each tag has a test beside its encoding.
    may_be_refused: bool,
}

impl Generator {
    pub fn samples<T: DeserializeOwned>(&mut self) -> Vec<T> {
        let mut samples = Vec::new();
        self.pending.push_back(Vec::new());
        while let Some(choices) = self.pending.pop_front() {
            // A polygon is valid only with three corners, a position on Earth with small numbers, and a
            // filter with a condition.
            let others = [(3, 1.0, ""), (3, 1.0 / 128.0, ""), (3, 1.0 / 128.0, " IS NULL")];
            let first = self.sample(&choices, (2, 1.0, ""));
            match others
                .into_iter()
                .fold(first, |last, form| last.or_else(|_| self.sample(&choices, form)))
            {
                Ok(sample) => samples.push(sample),
                Err(_) if self.may_be_refused => {}
                Err(error) => panic!("{} rejects sample {choices:?}: {error}", type_name::<T>()),
            }
        }
        samples
    }

    /// Returns the names of every struct and enum met so far.
    pub fn names(&self) -> &BTreeSet<Names> {
        &self.names
    }

    fn sample<T: DeserializeOwned>(
        &mut self,
        choices: &[u32],
        form: (usize, f64, &'static str),
    ) -> Result<T, Error> {
        self.planned = choices.iter().copied().collect();
        self.chosen.clear();
        self.counter = 0;
        self.may_be_refused = false;
        (self.collection_len, self.float_scale, self.text_suffix) = form;
        T::deserialize(self)
    }

    /// Picks one of `count` alternatives. The first time a type is met, the others are queued.
    fn choose(&mut self, type_name: &'static str, count: usize) -> u32 {
        if self.explored.insert(type_name) {
            for other in 1..count as u32 {
                self.pending.push_back([self.chosen.as_slice(), &[other]].concat());
            }
        }
        let choice = self.planned.pop_front().unwrap_or(0);
        self.chosen.push(choice);
        choice
    }

    fn count(&mut self) -> u32 {
        self.counter += 1;
        self.counter
    }
}

macro_rules! scalars {
    ($($method:ident => $visit:ident($n:ident => $value:expr);)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            let $n = self.count();
            visitor.$visit($value)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Generator {
    type Error = Error;

    // Each integer is too large for the next smaller type, since a varint does not show its width.
    scalars! {
        deserialize_bool => visit_bool(n => n % 2 == 1);
        deserialize_u8 => visit_u8(n => (n % 251) as u8);
        deserialize_u16 => visit_u16(n => 256 + (n % 700) as u16);
        deserialize_u32 => visit_u32(n => (1 << 16) + n);
        deserialize_u64 => visit_u64(n => (1 << 32) + u64::from(n));
        deserialize_u128 => visit_u128(n => (1 << 64) + u128::from(n));
        deserialize_i64 => visit_i64(n => -(1 << 32) - i64::from(n));
        deserialize_str => visit_str(n => &format!("s{n}"));
        deserialize_bytes => visit_bytes(n => &n.to_be_bytes());
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i128 f32 char byte_buf unit_struct tuple_struct identifier ignored_any
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let n = self.count();
        visitor.visit_string(format!("s{n}{}", self.text_suffix))
    }

    /// Floats grow as squares, so that a box is not inverted and a polygon is convex.
    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let n = self.count();
        visitor.visit_f64((f64::from(n * n) + 0.5) * self.float_scale)
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(de::Error::custom(format!("add a rule for {}", type_name::<V::Value>())))
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.choose(type_name::<V::Value>(), 2) {
            0 => visitor.visit_some(self),
            _ => visitor.visit_none(),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(Elements { left: self.collection_len, generator: self })
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(Elements { left: self.collection_len, generator: self })
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(Elements { left: len, generator: self })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.names.insert(fields);
        if fields == ["secs", "ms"] {
            // The high bits of an expiry's second number are a hold, which would hide the formats without one.
            let numbers = [u64::deserialize(&mut *self)?, u16::deserialize(&mut *self)?.into()];
            return SeqDeserializer::new(numbers.into_iter()).deserialize_any(visitor);
        }
        self.deserialize_tuple(fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.names.insert(variants);
        let index = self.choose(type_name::<V::Value>(), variants.len());
        self.may_be_refused |= variants.get(index as usize).is_none_or(|name| *name == "Tagged");
        visitor.visit_enum(Variant { index, generator: self })
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

struct Elements<'a> {
    left: usize,
    generator: &'a mut Generator,
}

impl<'de> SeqAccess<'de> for Elements<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        seed.deserialize(&mut *self.generator).map(Some)
    }
}

impl<'de> MapAccess<'de> for Elements<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.generator)
    }
}

struct Variant<'a> {
    index: u32,
    generator: &'a mut Generator,
}

impl<'de> EnumAccess<'de> for Variant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(U32Deserializer::<Error>::new(self.index))?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.generator)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        self.generator.deserialize_tuple(len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value, Error> {
        self.generator.deserialize_struct("", fields, visitor)
    }
}
