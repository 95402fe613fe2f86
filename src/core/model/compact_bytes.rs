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

fn inline<const N: usize>(source: &[u8]) -> Option<Bytes> {
    (source.len() <= N).then(|| {
        let mut bytes = [0; N];
        bytes.split_at_mut(source.len()).0.copy_from_slice(source);
        Bytes::from_owner(Inline { len: source.len(), bytes })
    })
}

/// Copies bytes that will be cloned.
pub fn copy(source: &[u8]) -> Bytes {
    if source.is_empty() {
        return Bytes::new();
    }
    // With a reference count and a length, each size fills a size class of the allocator.
    inline::<48>(source)
        .or_else(|| inline::<112>(source))
        .or_else(|| inline::<176>(source))
        .or_else(|| inline::<304>(source))
        .unwrap_or_else(|| Bytes::copy_from_slice(source))
}

#[cfg(test)]
mod tests {
    #[test]
    fn copy_equals_its_source_at_every_size() {
        for len in 0..400 {
            let source: Vec<_> = (0..len).map(|index| (index % 251 + 1) as u8).collect();
            assert_eq!(super::copy(&source), source);
        }
    }
}
