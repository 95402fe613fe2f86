//! The moves of one object in one request.

/// The outcome of a move.
pub trait MoveOutcome: Clone {
    /// Returns whether the move has failed in a way after which a client repeats it.
    fn is_transient_failure(&self) -> bool;
}

/// Once a move has failed transiently, the object's later moves get the same outcome. Otherwise they would overtake its
/// repetition.
#[derive(Debug)]
pub struct MoveSequence<T> {
    failure: Option<T>,
}

impl<T> Default for MoveSequence<T> {
    fn default() -> Self {
        Self { failure: None }
    }
}

impl<T: MoveOutcome> MoveSequence<T> {
    /// Returns the outcome of the next move, if that must not run.
    pub fn failure(&self) -> Option<T> {
        self.failure.clone()
    }

    pub fn record(&mut self, outcome: &T) {
        if self.failure.is_none() && outcome.is_transient_failure() {
            self.failure = Some(outcome.clone());
        }
    }
}
