//! Linearizability checker for the history of one object: the search of Wing and Gong (1993) with
//! Lowe's memoization (2017). An operation of unknown outcome may take effect at any time after it
//! began, or never.
//!
//! Each write has a unique token, so a value identifies its write. A condition on a version is
//! given as the token of the write that has that version.

use std::{
    collections::{BTreeMap, HashSet},
    fmt,
};

/// Identifies a write.
pub type Token = u64;

/// The precondition of a write or delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    Any,
    Absent,
    Present,
    /// The current value is from this write.
    Is(Token),
}

/// A client's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Read,
    Write {
        token: Token,
        condition: Condition,
    },
    Delete {
        condition: Condition,
    },
    /// Removes the object if it has expired; has no visible result.
    Expire,
}

/// The state that a refusal reveals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Seen {
    Unspecified,
    Nothing,
    Value(Token),
}

/// The result that a client observed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Read(Option<Token>),
    /// The operation took effect. `created` is `None` if the response does not tell.
    Done {
        created: Option<bool>,
    },
    Refused(Seen),
}

/// One operation. Times are from a clock that all clients share.
#[derive(Debug, Clone)]
pub struct Operation {
    pub action: Action,
    pub began: u64,
    /// `None` = its outcome is unknown.
    pub ended: Option<(u64, Outcome)>,
    /// The range of the deciding node's wall clock during the operation. A value that expires
    /// before the range is absent, one that expires after it is present, and within it either is
    /// allowed.
    pub wall: (u64, u64),
    /// For failure messages.
    pub client: usize,
}

/// All operations on one object.
#[derive(Debug, Clone, Default)]
pub struct History {
    pub operations: Vec<Operation>,
    /// The wall time from which each written value is absent.
    pub expiries: BTreeMap<Token, u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Linearizable,
    NotLinearizable,
    /// The search exceeded its limits.
    GaveUp,
}

/// The object's state: its last write, or `None` if it is absent.
type State = Option<Token>;

/// A node of the search. Operations with a known outcome are indexed by start time.
#[derive(Clone, PartialEq, Eq, Hash)]
struct SearchState {
    /// All known operations below this index are linearized.
    low: usize,
    /// Bit set of the linearized known operations, from `low` on.
    linearized: u128,
    /// Bit set of the linearized unknown operations.
    unknown: Vec<u64>,
    state: State,
}

impl History {
    /// Searches for a linearization in at most `steps_max` steps.
    pub fn check(&self, steps_max: usize) -> Verdict {
        let (mut known, unknown): (Vec<_>, Vec<_>) =
            self.operations.iter().partition(|operation| operation.ended.is_some());
        known.sort_by_key(|operation| operation.began);
        let unknown: Vec<_> =
            unknown.into_iter().filter(|operation| operation.action != Action::Read).collect();
        let first = SearchState {
            low: 0,
            linearized: 0,
            unknown: vec![0; unknown.len().div_ceil(64)],
            state: None,
        };
        let mut tried: HashSet<SearchState> = HashSet::new();
        let mut stack = vec![first];
        while let Some(point) = stack.pop() {
            if point.low == known.len() {
                return Verdict::Linearizable;
            }
            if tried.contains(&point) {
                continue;
            }
            if tried.len() >= steps_max {
                return Verdict::GaveUp;
            }
            if !self.expand(&point, &known, &unknown, &mut stack) {
                return Verdict::GaveUp;
            }
            tried.insert(point);
        }
        Verdict::NotLinearizable
    }

    /// Pushes the successors of `point`. False if more than 128 operations overlap.
    fn expand(
        &self,
        point: &SearchState,
        known: &[&Operation],
        unknown: &[&Operation],
        stack: &mut Vec<SearchState>,
    ) -> bool {
        let is_linearized = |n: usize| n < 128 && point.linearized >> n & 1 == 1;
        // An operation cannot precede one that had ended before it began.
        let mut limit = u64::MAX;
        let mut open = Vec::new();
        for (n, operation) in known[point.low..].iter().enumerate() {
            if operation.began > limit {
                break;
            }
            if !is_linearized(n) {
                limit = limit.min(operation.ended.unwrap().0);
                open.push(n);
            }
        }
        open.retain(|n| known[point.low + n].began <= limit);
        if open.last().is_some_and(|last| *last >= 128) {
            return false;
        }
        for (n, operation) in unknown.iter().enumerate() {
            if point.unknown[n / 64] >> (n % 64) & 1 == 1 || operation.began > limit {
                continue;
            }
            for state in self.successor_states(point.state, operation, None) {
                if state != point.state {
                    let mut next = SearchState { state, ..point.clone() };
                    // An expiry can apply again, to another expired value.
                    if operation.action != Action::Expire {
                        next.unknown[n / 64] |= 1 << (n % 64);
                    }
                    stack.push(next);
                }
            }
        }
        // Try the earliest to end first, by pushing it last.
        open.sort_by_key(|n| std::cmp::Reverse(known[point.low + n].ended.unwrap().0));
        for n in open {
            let operation = known[point.low + n];
            let observed = operation.ended.map(|(_, outcome)| outcome);
            for state in self.successor_states(point.state, operation, observed) {
                let mut next = SearchState { state, ..point.clone() };
                next.linearized |= 1 << n;
                while next.linearized & 1 == 1 {
                    next.linearized >>= 1;
                    next.low += 1;
                }
                stack.push(next);
            }
        }
        true
    }

    /// Returns the states that an operation may produce, given its observed outcome.
    fn successor_states(
        &self,
        state: State,
        operation: &Operation,
        observed: Option<Outcome>,
    ) -> Vec<State> {
        let mut states = Vec::with_capacity(1);
        let expiry = state.and_then(|token| self.expiries.get(&token)).copied();
        let may_exist = expiry.is_none_or(|at| operation.wall.0 < at);
        let may_be_gone = state.is_none() || expiry.is_some_and(|at| at <= operation.wall.1);
        for visible in [state.filter(|_| may_exist), None] {
            if visible.is_none() && !may_be_gone {
                continue;
            }
            let (next, outcome) = decide(operation.action, state, visible);
            let fits = observed.is_none_or(|observed| outcome.matches_observed(observed));
            if fits && !states.contains(&next) {
                states.push(next);
            }
        }
        states
    }
}

impl Outcome {
    /// Whether this outcome is consistent with `observed`.
    fn matches_observed(self, observed: Outcome) -> bool {
        match (self, observed) {
            (Self::Refused(_), Self::Refused(Seen::Unspecified))
            | (Self::Done { .. }, Self::Done { created: None }) => true,
            _ => self == observed,
        }
    }
}

/// Applies an action, and returns the new state and the outcome. `visible` is the state after
/// expiry.
fn decide(action: Action, state: State, visible: State) -> (State, Outcome) {
    let seen = visible.map_or(Seen::Nothing, Seen::Value);
    match action {
        Action::Read => (state, Outcome::Read(visible)),
        Action::Expire if visible.is_none() => (None, Outcome::Done { created: None }),
        Action::Expire => (state, Outcome::Done { created: None }),
        Action::Write { condition, .. } if !is_met(condition, visible) => {
            (state, Outcome::Refused(seen))
        }
        Action::Write { token, .. } => {
            (Some(token), Outcome::Done { created: Some(visible.is_none()) })
        }
        Action::Delete { condition } if visible.is_none() || !is_met(condition, visible) => {
            (state, Outcome::Refused(seen))
        }
        Action::Delete { .. } => (None, Outcome::Done { created: Some(false) }),
    }
}

fn is_met(condition: Condition, visible: State) -> bool {
    match condition {
        Condition::Any => true,
        Condition::Absent => visible.is_none(),
        Condition::Present => visible.is_some(),
        Condition::Is(token) => visible == Some(token),
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut operations: Vec<_> = self.operations.iter().collect();
        operations.sort_by_key(|operation| operation.began);
        for Operation { action, began, ended, client, .. } in operations {
            writeln!(f, "  n{client} {action:?} from {began}, {ended:?}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(action: Action, began: u64, ended: Option<(u64, Outcome)>) -> Operation {
        Operation { action, began, ended, wall: (began, began), client: 0 }
    }

    fn write(token: Token, began: u64, ended: Option<u64>) -> Operation {
        let observed = |at| (at, Outcome::Done { created: None });
        operation(Action::Write { token, condition: Condition::Any }, began, ended.map(observed))
    }

    fn read(began: u64, ended: u64, found: Option<Token>) -> Operation {
        operation(Action::Read, began, Some((ended, Outcome::Read(found))))
    }

    fn verdict(operations: Vec<Operation>) -> Verdict {
        History { operations, ..History::default() }.check(100_000)
    }

    #[test]
    fn read_sees_last_or_concurrent_write() {
        assert_eq!(verdict(vec![write(1, 0, Some(1)), read(2, 3, Some(1))]), Verdict::Linearizable);
        assert_eq!(verdict(vec![write(1, 0, Some(1)), read(2, 3, None)]), Verdict::NotLinearizable);
        for found in [None, Some(1)] {
            let running = vec![write(1, 0, Some(9)), read(2, 3, found)];
            assert_eq!(verdict(running), Verdict::Linearizable);
        }
        let back = vec![write(1, 0, Some(9)), read(2, 3, Some(1)), read(4, 5, None)];
        assert_eq!(verdict(back), Verdict::NotLinearizable);
    }

    #[test]
    fn unknown_write_applies_at_most_once() {
        let late = |last: Vec<Operation>| {
            let mut all = vec![write(1, 0, None), write(2, 1, Some(2)), read(3, 4, Some(2))];
            all.extend(last);
            verdict(all)
        };
        assert_eq!(late(vec![]), Verdict::Linearizable);
        assert_eq!(late(vec![read(5, 6, Some(1))]), Verdict::Linearizable);
        let twice = vec![read(5, 6, Some(1)), write(3, 7, Some(8)), read(9, 10, Some(1))];
        assert_eq!(late(twice), Verdict::NotLinearizable);
    }

    #[test]
    fn two_creates_cannot_both_succeed() {
        let create = |token, began| {
            let action = Action::Write { token, condition: Condition::Absent };
            operation(action, began, Some((began + 5, Outcome::Done { created: Some(true) })))
        };
        assert_eq!(verdict(vec![create(1, 0), create(2, 1)]), Verdict::NotLinearizable);
        let delete = operation(
            Action::Delete { condition: Condition::Is(1) },
            2,
            Some((4, Outcome::Done { created: None })),
        );
        assert_eq!(verdict(vec![create(1, 0), delete, create(2, 1)]), Verdict::Linearizable);
    }

    #[test]
    fn expiry_follows_reader_clock() {
        let mut history = History {
            operations: vec![write(1, 0, Some(1)), read(5, 6, None)],
            expiries: BTreeMap::from([(1, 10)]),
        };
        assert_eq!(history.check(1_000), Verdict::NotLinearizable);
        history.operations[1].wall = (9, 10);
        assert_eq!(history.check(1_000), Verdict::Linearizable);
        history.operations[1] = Operation { wall: (10, 11), ..read(5, 6, Some(1)) };
        assert_eq!(history.check(1_000), Verdict::NotLinearizable);
    }

    /// Real histories are long, so a linearized prefix must not be searched again.
    #[test]
    fn long_history_is_checked_in_few_steps() {
        let mut operations = Vec::new();
        for n in 0..3_000u64 {
            operations.push(write(n, n * 10, Some(n * 10 + 15)));
            operations.push(read(n * 10 + 16, n * 10 + 19, Some(n)));
        }
        assert_eq!(verdict(operations), Verdict::Linearizable);
    }
}
