//! Splits a move into the changes that nodes without [`Change::Moves`] know (network rule 14). This is the
//! only case in which a move takes several rounds.

use bytes::Bytes;

use crate::model::{
    change::{Change, Condition, Content, Written},
    moves::Move,
};

/// The changes of one move, in the order in which they are tried.
#[derive(Debug, PartialEq, Eq)]
pub struct SplitMove {
    pub position: Change,
    /// Replaces `position` if the object is absent. It includes the expiry.
    pub creation: Option<Change>,
    /// Follows `position`, unless that is late.
    pub edit: Option<Change>,
}

/// Splits a move that has no patch.
pub fn split(moved: &Move) -> SplitMove {
    let (spot, version) = (moved.spot().cloned(), moved.given_version());
    let expires_at = moved.edit.as_ref().and_then(|edit| edit.expiry.flatten());
    // These nodes cannot tell whether a delete has followed an acknowledged move, so that creates nothing.
    let created_at = spot.clone().filter(|_| moved.creates && moved.accepted.is_none());
    let creation = created_at.map(|spot| match version {
        Some(moved) => Change::CreateAt { spot, moved, expires_at },
        None => {
            let content = Content { expires_at, spot: Some(spot), ..Content::of(Bytes::new()) };
            Change::Write { content, condition: Condition::Absent }
        }
    });
    let edit = moved.edit.clone().map(Change::Edit);
    SplitMove { position: Change::Move { spot, version }, creation, edit }
}

/// Returns the result of an acknowledged move that needs no round, because the `previous` result has shown a
/// newer position. A long list whose deadline has passed thus continues in its next attempt.
pub fn known_result(moved: &Move, previous: Option<Written>) -> Option<Written> {
    let Some(Written::Late(held)) = previous else { return None };
    (moved.accepted.is_some() && moved.given_version()? < held).then_some(Written::Late(held))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::object::Version;

    #[test]
    fn only_acknowledged_moves_before_the_stored_position_are_skipped() {
        let version = |time| Version { time, node: 1 };
        let (moved, late) = (|time| Move::accepted(None, version(time)), Written::Late(version(5)));
        assert_eq!(known_result(&moved(4), Some(late)), Some(late));
        assert_eq!(known_result(&moved(6), Some(late)), None);
        assert_eq!(known_result(&moved(4), None), None);
        assert_eq!(known_result(&Move::default(), Some(late)), None);
    }
}
