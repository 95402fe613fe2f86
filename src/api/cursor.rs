//! The cursor of a spatial query: the query's fingerprint, the rank of the last object and, for a
//! query around an object, the point that the first page used.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use sha2::{Digest as _, Sha256};

use crate::error::ApiError;
use nomad_core::{
    model::{object::ObjectId, truncate::truncate},
    spatial::{Rank, SpatialSearch},
    world::Position,
};

#[derive(Debug)]
pub struct Cursor {
    pub fingerprint: u64,
    pub origin: Option<Position>,
    pub after: Rank,
}

/// Identifies a query, and the object that it is around.
pub fn fingerprint(search: &SpatialSearch, around: Option<&ObjectId>) -> u64 {
    let digest = around.map(|id| Sha256::digest(id.as_str()));
    let of_id = digest.and_then(|digest| digest.first_chunk().copied());
    search.fingerprint() ^ of_id.map_or(0, u64::from_be_bytes)
}

/// Returns the error for the cursor of another query.
pub fn foreign(text: &str) -> ApiError {
    let text = truncate(text, 80);
    let detail = format!(
        "cursor is {text:?}, which was not issued for this query; use it with its original query \
         and an unchanged area, or omit it"
    );
    ApiError::invalid("cursor", detail)
}

impl Cursor {
    pub fn encode(&self) -> String {
        let origin = self.origin.into_iter().flat_map(|at| [at.x, at.y]);
        let floats = [self.after.square()].into_iter().chain(origin).map(f64::to_bits);
        let numbers =
            Vec::from_iter([self.fingerprint].into_iter().chain(floats).map(u64::to_be_bytes));
        URL_SAFE_NO_PAD.encode([numbers.as_flattened(), self.after.id.as_str().as_bytes()].concat())
    }

    /// Decodes a cursor; `None` if the text is empty.
    pub fn decode(text: &str, has_origin: bool) -> Result<Option<Self>, ApiError> {
        let read = || {
            let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
            let mut rest = bytes.as_slice();
            let mut number = || {
                let (number, tail) = rest.split_first_chunk()?;
                rest = tail;
                Some(u64::from_be_bytes(*number))
            };
            let fingerprint = number()?;
            let mut float = || number().map(f64::from_bits).filter(|it| !it.is_nan());
            let square = float().filter(|square| *square >= 0.0)?;
            let origin =
                if has_origin { Some(Position { x: float()?, y: float()? }) } else { None };
            let after = Rank::new(square, ObjectId::parse_bytes(rest).ok()?);
            Some(Self { fingerprint, origin, after })
        };
        (!text.is_empty()).then(|| read().ok_or_else(|| foreign(text))).transpose()
    }
}
