//! Copies of small byte strings that take one allocation. [`Bytes::copy_from_slice`] takes a second one when the copy is
//! first cloned.

use bytes::Bytes;

struct Inline<const N: usize> {
    len: usize,
    bytes: [u8; N],
}

impl<const N: usize> AsRef<[u8]> for Inline<N> {
    fn as_ref(&self) -> &[u8] {
        self.bytes.get(..self.len).unwrap_or_default()
    }
}

fn inline<const N: usize>(parts: &[&[u8]], len: usize) -> Bytes {
    let mut bytes = [0; N];
    parts.iter().fold(&mut bytes[..], |rest, part| {
        let (own, rest) = rest.split_at_mut(part.len());
        own.copy_from_slice(part);
        rest
    });
    Bytes::from_owner(Inline { len, bytes })
}

/// Copies bytes that will be cloned.
pub fn copy(source: &[u8]) -> Bytes {
    join(&[source])
}

/// Like [`copy`], for consecutive parts.
pub fn join(parts: &[&[u8]]) -> Bytes {
    // With a reference count and a length, each size fills a size class of the allocator.
    match parts.iter().map(|part| part.len()).sum() {
        0 => Bytes::new(),
        len @ ..=48 => inline::<48>(parts, len),
        len @ ..=112 => inline::<112>(parts, len),
        len @ ..=176 => inline::<176>(parts, len),
        len @ ..=304 => inline::<304>(parts, len),
        _ => parts.concat().into(),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn copy_equals_its_source_at_every_size() {
        for len in 0..400 {
            let source: Vec<_> = (0..len).map(|index| (index % 251 + 1) as u8).collect();
            assert_eq!(super::copy(&source), source);
            assert_eq!(super::join(&<[_; 2]>::from(source.split_at(len / 3))), source);
        }
    }
}
