//! Divides a track, the adjacent timed reports of one object in a request, into rounds (trigger rule 8).

use crate::model::{
    edit::EDIT_BYTES_MAX,
    moves::{Move, ROUND_MOVES_MAX},
};

/// The moves of one round, and the caller's label of each.
#[derive(Debug, PartialEq, Eq)]
pub struct TrackRound<T> {
    pub labels: Vec<T>,
    pub moves: Vec<Move>,
}

/// Sorts a track by time, and divides it. Equal times keep their order.
///
/// A round is refused as a whole, so it has only moves that are refused for the same reasons.
pub fn track_rounds<T>(mut track: Vec<(T, Move)>) -> Vec<TrackRound<T>> {
    track.sort_by_key(|(_, moved)| moved.recorded_at());
    let kind = |it: &Move| [it.creates, it.edit.is_some(), it.patch_bytes().is_some()];
    let (mut rounds, mut patch_bytes) = (Vec::<TrackRound<T>>::new(), 0);
    for (label, moved) in track {
        let own_bytes = moved.patch_bytes().unwrap_or(0) as u64;
        patch_bytes += own_bytes;
        let has_room = |round: &&mut TrackRound<T>| {
            round.moves.len() < ROUND_MOVES_MAX
                && patch_bytes <= EDIT_BYTES_MAX
                && round.moves.last().map(kind) == Some(kind(&moved))
        };
        match rounds.last_mut().filter(has_room) {
            Some(round) => {
                round.labels.push(label);
                round.moves.push(moved);
            }
            None => {
                patch_bytes = own_bytes;
                rounds.push(TrackRound { labels: vec![label], moves: vec![moved] });
            }
        }
    }
    rounds
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{
        moves::Report,
        position::{Position, Spot},
        time::UnixMs,
    };

    fn timed(at: u64, creates: bool) -> Move {
        let report =
            Report { recorded_at: Some(UnixMs(at)), ..Report::now(Spot::of(Position::default())) };
        Move { report: Some(report), creates, ..Move::default() }
    }

    fn labels(track: impl IntoIterator<Item = Move>) -> Vec<Vec<usize>> {
        let rounds = track_rounds(track.into_iter().enumerate().collect());
        rounds.into_iter().map(|round| round.labels).collect()
    }

    #[test]
    fn track_is_sorted_by_time_and_equal_times_keep_their_order() {
        assert_eq!(labels([3, 1, 2, 1].map(|at| timed(at, false))), [[1, 3, 2, 0]]);
    }

    #[test]
    fn round_ends_at_its_limit_and_at_another_kind_of_move() {
        let long = labels((0..=ROUND_MOVES_MAX as u64).map(|at| timed(at, false)));
        assert_eq!(Vec::from_iter(long.iter().map(Vec::len)), [ROUND_MOVES_MAX, 1]);
        assert_eq!(labels([timed(1, true), timed(2, false), timed(3, false)]), [&[0][..], &[1, 2]]);
    }
}
