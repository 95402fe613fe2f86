//! The unsent moves of a position stream.

use std::collections::VecDeque;

use hashlink::LinkedHashMap;
use serde::Serialize;

use crate::{Position, wire::Base64};

/// A move as it is sent.
#[derive(Debug, Serialize)]
pub(crate) struct QueuedMove {
    pub id: String,
    pub position: Position,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<Base64>,
    #[serde(rename = "recordedAt", skip_serializing_if = "Option::is_none")]
    pub recorded_at_ms: Option<u64>,
}

fn are_untimed(one: &QueuedMove, other: &QueuedMove) -> bool {
    one.recorded_at_ms.is_none() && other.recorded_at_ms.is_none()
}

/// Retains each object's moves in order. Of adjacent ones without a time, only the last stays.
///
/// An object's moves are taken together, since a node applies adjacent reports in one round.
#[derive(Debug, Default)]
pub(crate) struct MoveQueue {
    /// No track is empty.
    tracks: LinkedHashMap<String, VecDeque<QueuedMove>>,
    count: usize,
}

impl MoveQueue {
    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Whether adding the move would replace another.
    pub fn replaces(&self, new: &QueuedMove) -> bool {
        self.tracks.get(&new.id).and_then(VecDeque::back).is_some_and(|last| are_untimed(last, new))
    }

    pub fn add(&mut self, new: QueuedMove) {
        let Some(track) = self.tracks.get_mut(&new.id) else { return self.start_track(new) };
        match track.back_mut() {
            Some(last) if are_untimed(last, &new) => *last = new,
            _ => {
                track.push_back(new);
                self.count += 1;
            }
        }
    }

    pub fn take(&mut self, count_max: usize) -> Vec<QueuedMove> {
        let mut moves = Vec::new();
        while moves.len() < count_max
            && let Some((id, mut track)) = self.tracks.pop_front()
        {
            let count = track.len().min(count_max - moves.len());
            moves.extend(track.drain(..count));
            // The rest goes last, so that a long track does not delay the other objects.
            if !track.is_empty() {
                self.tracks.insert(id, track);
            }
        }
        self.count -= moves.len();
        moves
    }

    /// Queues taken moves again, each before the newer ones of its object.
    pub fn put_back(&mut self, moves: Vec<QueuedMove>) {
        for old in moves.into_iter().rev() {
            match self.tracks.get_mut(&old.id) {
                None => self.start_track(old),
                Some(track) if track.front().is_some_and(|next| are_untimed(&old, next)) => {}
                Some(track) => {
                    track.push_front(old);
                    self.count += 1;
                }
            }
        }
    }

    fn start_track(&mut self, first: QueuedMove) {
        self.tracks.insert(first.id.clone(), VecDeque::from([first]));
        self.count += 1;
    }
}
