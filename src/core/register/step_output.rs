//! What a step has produced so far, which is nothing between steps, and the state of its random numbers.

use std::collections::VecDeque;

use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};

use super::{PaxosMessage, RegisterEffect};

#[derive(Debug, Default)]
pub(super) struct StepOutput {
    effects: Vec<RegisterEffect>,
    /// The local acceptor's responses to this node's own rounds, which are handled within the step.
    local_responses: VecDeque<PaxosMessage>,
    /// The step's random seed, or the last number drawn from it.
    entropy: u64,
}

impl StepOutput {
    /// Borrows the caller's buffer for the step's effects.
    pub fn begin(&mut self, entropy: u64, effects: &mut Vec<RegisterEffect>) {
        debug_assert!(self.effects.is_empty(), "effects arise only in a step");
        self.entropy = entropy;
        std::mem::swap(&mut self.effects, effects);
    }

    pub fn end(&mut self, effects: &mut Vec<RegisterEffect>) {
        debug_assert!(self.local_responses.is_empty(), "a step handles all its local responses");
        std::mem::swap(&mut self.effects, effects);
    }

    pub fn effects(&self) -> &[RegisterEffect] {
        &self.effects
    }

    pub fn emit(&mut self, effect: RegisterEffect) {
        self.effects.push(effect);
    }

    pub fn emit_all(&mut self, effects: impl IntoIterator<Item = RegisterEffect>) {
        self.effects.extend(effects);
    }

    pub fn respond_locally(&mut self, response: PaxosMessage) {
        debug_assert!(response.request_bytes().is_none(), "a local request is served at once");
        self.local_responses.push_back(response);
    }

    pub fn pop_local_response(&mut self) -> Option<PaxosMessage> {
        self.local_responses.pop_front()
    }

    /// Returns a random number derived from the step's entropy.
    pub fn next_random(&mut self) -> u64 {
        // Few steps draw, and then only once or twice, so the generator is created on demand.
        self.entropy = SmallRng::seed_from_u64(self.entropy).next_u64();
        self.entropy
    }
}
