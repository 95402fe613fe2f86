//! Limit on YAML alias expansion: a few nested aliases could exhaust memory ("billion laughs").

use std::{cell::Cell, fmt};

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// Maximum values after alias expansion. There are fewer than a hundred keys.
const VALUES_MAX: usize = 10_000;

/// Counts the values with aliases expanded, stopping at the limit.
///
/// # Errors
/// There are too many values, or the YAML is invalid.
pub(super) fn check(yaml: &str) -> Result<(), String> {
    if !yaml.contains('*') {
        return Ok(());
    }
    let left = Cell::new(VALUES_MAX);
    let counted = ValueCounter(&left).deserialize(serde_yaml_ng::Deserializer::from_str(yaml));
    counted.map_err(|error| error.to_string())
}

/// Counts values against a budget without storing them.
struct ValueCounter<'a>(&'a Cell<usize>);

impl ValueCounter<'_> {
    fn count<E: Error>(&self) -> Result<(), E> {
        let left = self.0.get().checked_sub(1).ok_or_else(|| {
            E::custom(format!(
                "its aliases expand to more than {VALUES_MAX} values; use fewer aliases"
            ))
        })?;
        self.0.set(left);
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for ValueCounter<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<(), D::Error> {
        value.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueCounter<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<(), E> {
        self.count()
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<(), E> {
        self.count()
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<(), E> {
        self.count()
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<(), E> {
        self.count()
    }

    fn visit_str<E: Error>(self, _: &str) -> Result<(), E> {
        self.count()
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        self.count()
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        self.count()?;
        while items.next_element_seed(ValueCounter(self.0))?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        self.count()?;
        while entries.next_key_seed(ValueCounter(self.0))?.is_some() {
            entries.next_value_seed(ValueCounter(self.0))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aliases_are_allowed_but_expansion_is_bounded() {
        assert_eq!(check("a: &a 5\nb: [*a, *a]\n"), Ok(()));
        let mut bomb = "a0: &a0 [x, x]\n".to_owned();
        for n in 1..64 {
            bomb += &format!("a{n}: &a{n} [*a{0}, *a{0}]\n", n - 1);
        }
        assert!(check(&bomb).unwrap_err().contains("10000 values"));
        let wide = format!("a: &a [{}]\nb: [{}]\n", "x, ".repeat(5_000), "*a, ".repeat(5_000));
        assert!(check(&wide).unwrap_err().contains("10000 values"));
    }
}
