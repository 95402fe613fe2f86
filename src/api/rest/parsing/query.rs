//! A URL's query, or a form. It is split once, since a handler asks for many more parameters than a request has.

use std::{borrow::Cow, ops::Range, sync::OnceLock};

use percent_encoding::percent_decode;

/// Returns the ranges of each parameter's name and value.
fn split(form: &[u8]) -> impl Iterator<Item = [Range<usize>; 2]> {
    let mut next = 0;
    let pairs = form.split(|byte| *byte == b'&').map(move |pair| {
        let (start, end) = (next, next + pair.len());
        next = end + 1;
        let name_end = pair.iter().position(|byte| *byte == b'=').map_or(end, |at| start + at);
        [start..name_end, end.min(name_end + 1)..end]
    });
    pairs.filter(|[name, value]| name.start < value.end)
}

/// Returns a form's parameters. Invalid escapes stay as they are, and invalid UTF-8 is replaced.
pub fn decoded_pairs(form: &[u8]) -> impl Iterator<Item = [Cow<'_, str>; 2]> {
    let plain = str::from_utf8(form).ok().filter(|text| !text.contains('%') && !text.contains('+'));
    let decode = move |range: Range<usize>| match plain {
        Some(text) => Cow::Borrowed(text.get(range).unwrap_or_default()),
        None => {
            let bytes = form.get(range).unwrap_or_default().iter();
            let spaced = Vec::from_iter(bytes.map(|&it| if it == b'+' { b' ' } else { it }));
            percent_decode(&spaced).decode_utf8_lossy().into_owned().into()
        }
    };
    split(form).map(move |[name, value]| [decode(name), decode(value)])
}

/// A query as it was sent.
#[derive(Debug, Default)]
pub struct Query {
    text: String,
    /// A tracker reads its query as a form instead.
    pairs: OnceLock<Vec<[Range<usize>; 2]>>,
}

impl Query {
    pub fn new(text: String) -> Self {
        Self { text, pairs: OnceLock::new() }
    }

    fn ranges(&self) -> &[[Range<usize>; 2]] {
        if self.text.is_empty() {
            return &[];
        }
        self.pairs.get_or_init(|| split(self.text.as_bytes()).collect())
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        let part = |range: &Range<usize>| self.text.get(range.clone()).unwrap_or_default();
        self.ranges().iter().map(move |[name, value]| (part(name), part(value)))
    }

    /// Returns the values of a parameter, still encoded.
    pub fn values<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        let is_named = move |[own, _]: &&[Range<usize>; 2]| {
            own.len() == name.len()
                && self.text.as_bytes().get(own.clone()) == Some(name.as_bytes())
        };
        self.ranges().iter().filter(is_named).filter_map(|[_, value]| self.text.get(value.clone()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn pairs_are_those_of_the_url_standard(form in "[ab&=+%2C9é]{0,12}|[ab&=é]{0,12}") {
            let expected = form_urlencoded::parse(form.as_bytes()).map(<[_; 2]>::from);
            prop_assert_eq!(Vec::from_iter(decoded_pairs(form.as_bytes())), Vec::from_iter(expected));
        }
    }
}
