//! Tests the linearizability checker with histories whose verdict is known.

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use crate::{
    entry::{
        Entry, NEVER,
        Operation::{self, *},
        Response::{self, *},
        State, check, first_violation,
    },
    linearizability::Verdict,
    support::{
        objects::WriteOutcome::{self, *},
        seed,
    },
};

trait IntoResponse {
    fn response(self) -> Response;
}

impl IntoResponse for Response {
    fn response(self) -> Response {
        self
    }
}

impl IntoResponse for WriteOutcome {
    fn response(self) -> Response {
        Ended(self)
    }
}

fn completed(
    operation: Operation,
    response: impl IntoResponse,
    called_at: u64,
    returned_at: u64,
) -> Entry {
    Entry::completed(operation, response.response(), called_at, returned_at)
}

#[track_caller]
fn assert_linearizable(history: &[Entry]) {
    assert_eq!(check(history), Verdict::Linearizable);
}

/// Asserts that the history is not linearizable, and that the checker names this operation.
#[track_caller]
fn assert_violation(history: &[Entry], named: &str) {
    assert_eq!(check(history), Verdict::NotLinearizable, "{history:?}");
    let first_violation = first_violation(history).expect("no operation is named").to_string();
    assert!(first_violation.contains(named), "expected {named}, got {first_violation}");
}

#[test]
fn sequential_history_is_linearizable() {
    assert_linearizable(&[]);
    assert_linearizable(&[
        completed(Read, Found(None), 0, 1),
        completed(Replace(1), Missing, 2, 3),
        completed(Create(2), Created, 4, 5),
        completed(Create(3), Exists, 6, 7),
        completed(Upsert(4), Replaced, 8, 9),
        completed(Swap(2, 5), VersionMismatch, 10, 11),
        completed(Swap(4, 6), Replaced, 12, 13),
        completed(Read, Found(Some(6)), 14, 15),
        completed(DeleteIf(4), Unmet, 16, 17),
        completed(DeleteIf(6), Removed, 18, 19),
        completed(Delete, Missing, 20, 21),
        completed(Swap(6, 7), Unmet, 22, 23),
        completed(Upsert(8), Created, 24, 25),
        completed(Delete, Removed, 26, 27),
        completed(Read, Found(None), 28, 29),
    ]);
}

#[test]
fn lost_write_is_detected() {
    assert_violation(
        &[completed(Create(1), Created, 0, 1), completed(Read, Found(None), 2, 3)],
        "Found(None)",
    );
    assert_violation(
        &[
            completed(Create(1), Created, 0, 1),
            completed(Upsert(2), Replaced, 2, 3),
            completed(Read, Found(Some(1)), 4, 5),
        ],
        "Found(Some(1))",
    );
    // A later write can reveal the loss too.
    assert_violation(
        &[completed(Create(1), Created, 0, 1), completed(Upsert(2), Created, 2, 3)],
        "Upsert(2)",
    );
    assert_violation(
        &[completed(Create(1), Created, 0, 1), completed(Delete, Missing, 2, 3)],
        "Delete",
    );
}

#[test]
fn stale_read_is_detected() {
    // Both reads overlap the write, but a read that starts after another has ended must not see an
    // older value.
    let write = completed(Upsert(2), Replaced, 10, 100);
    let first = completed(Create(1), Created, 0, 1);
    let new = completed(Read, Found(Some(2)), 20, 30);
    let old = |called_at, returned_at| completed(Read, Found(Some(1)), called_at, returned_at);
    assert_linearizable(&[first.clone(), write.clone(), new.clone(), old(15, 25)]);
    assert_violation(&[first, write, new, old(40, 50)], "Found(Some(1))");
}

#[test]
fn double_create_is_detected() {
    let both = [completed(Create(1), Created, 0, 10), completed(Create(2), Created, 5, 15)];
    assert_violation(&both, "Create");
    // A delete between them makes it legal.
    assert_linearizable(&[both[0].clone(), both[1].clone(), completed(Delete, Removed, 6, 12)]);
}

#[test]
fn two_swaps_of_one_version_are_detected() {
    let create = completed(Create(1), Created, 0, 1);
    let swaps = [completed(Swap(1, 2), Replaced, 2, 10), completed(Swap(1, 3), Replaced, 3, 9)];
    assert_violation(&[create, swaps[0].clone(), swaps[1].clone()], "Swap");
}

#[test]
fn resurrection_is_detected() {
    assert_violation(
        &[
            completed(Create(1), Created, 0, 1),
            completed(Delete, Removed, 2, 3),
            completed(Read, Found(None), 4, 5),
            completed(Read, Found(Some(1)), 6, 7),
        ],
        "Found(Some(1))",
    );
}

#[test]
fn unjustified_refusal_is_detected() {
    assert_violation(&[completed(Create(1), Exists, 0, 1)], "Exists");
    assert_violation(
        &[completed(Create(1), Created, 0, 1), completed(Swap(1, 2), Unmet, 2, 3)],
        "Unmet",
    );
}

#[test]
fn unknown_outcome_applies_late_or_never() {
    let lost = Entry::unknown(Create(1), 5);
    assert_linearizable(&[lost.clone(), completed(Read, Found(None), 6, 7)]);
    assert_linearizable(&[
        lost.clone(),
        completed(Read, Found(None), 6, 7),
        completed(Read, Found(Some(1)), 900, 901),
    ]);
    // It applies at most once, and not before it was invoked.
    let found = completed(Read, Found(Some(1)), 6, 7);
    let gone = completed(Delete, Removed, 8, 9);
    let again = completed(Read, Found(Some(1)), 10, 11);
    assert_linearizable(&[lost.clone(), found.clone(), gone.clone()]);
    assert_violation(&[lost.clone(), found, gone, again], "Found(Some(1))");
    assert_violation(&[lost, completed(Read, Found(Some(1)), 1, 2)], "Found(Some(1))");
    // A delete with an unknown outcome explains an absence.
    assert_linearizable(&[
        completed(Create(1), Created, 0, 1),
        Entry::unknown(Delete, 2),
        completed(Read, Found(Some(1)), 3, 4),
        completed(Create(2), Created, 50, 60),
    ]);
}

/// The state and the response after one operation on a single copy.
fn apply(state: State, operation: Operation) -> (State, Response) {
    let (state, outcome) = match (operation, state) {
        (Read, state) => return (state, Found(state)),
        (Create(value) | Upsert(value), None) => (Some(value), Created),
        (Create(_), state) => (state, Exists),
        (Upsert(value) | Replace(value), Some(_)) => (Some(value), Replaced),
        (Swap(from, to), Some(held)) if from == held => (Some(to), Replaced),
        (Delete, Some(_)) => (None, Removed),
        (DeleteIf(from), Some(held)) if from == held => (None, Removed),
        (_, None) => (None, Missing),
        (_, state) => (state, VersionMismatch),
    };
    (state, Ended(outcome))
}

/// Generates a history of `count` operations by five clients on a single copy. Each takes effect
/// between its call and its return; some outcomes are unknown.
fn history(rng: &mut SmallRng, count: u64) -> Vec<Entry> {
    let mut free = [0_u64; 5];
    let mut planned: Vec<(u64, u64, u64)> = Vec::new();
    for _ in 0..count {
        let client = rng.random_range(0..free.len());
        let called_at = free[client] + rng.random_range(1..20);
        let at = called_at + rng.random_range(1..30);
        let returned_at = at + rng.random_range(1..30);
        planned.push((at, called_at, returned_at));
        free[client] = returned_at;
    }
    planned.sort_unstable();
    let (mut state, mut entries, mut last) = (None, Vec::new(), 0);
    for (number, (_, called_at, returned_at)) in (1..).zip(planned) {
        let known = state.unwrap_or(last);
        let operation = match rng.random_range(0..8) {
            0 => Create(number),
            1 => Upsert(number),
            2 => Replace(number),
            3 => Swap(known, number),
            4 => Delete,
            5 => DeleteIf(known),
            _ => Read,
        };
        if rng.random_ratio(1, 25) {
            // Either the request or the response is lost.
            if rng.random() {
                state = apply(state, operation).0;
            }
            entries.push(Entry::unknown(operation, called_at));
            continue;
        }
        let (after, response) = apply(state, operation);
        (state, last) = (after, state.unwrap_or(last));
        entries.push(completed(operation, response, called_at, returned_at));
    }
    entries
}

/// A history of a real single copy is always accepted, at any length.
#[test]
fn single_copy_history_is_linearizable() {
    let mut rng = SmallRng::seed_from_u64(seed());
    for length in [3, 10, 40, 150, 400] {
        for _ in 0..40 {
            let history = history(&mut rng, length);
            let verdict = check(&history);
            assert_eq!(verdict, Verdict::Linearizable, "{history:?}");
        }
    }
}

/// Whether a response matches the expected one. Some refusals are indistinguishable.
fn fits(response: Response, expected: Response) -> bool {
    let refusal = |response| matches!(response, Ended(Exists | Missing | VersionMismatch | Unmet));
    let is_unspecified = |response| matches!(response, Ended(Exists | VersionMismatch | Unmet));
    response == expected || (is_unspecified(response) && refusal(expected))
}

/// Checks linearizability by trying every order.
fn brute_force(left: &[Entry], state: State) -> bool {
    if left.iter().all(|entry| entry.returned_at == NEVER) {
        return true;
    }
    let first_return = left.iter().map(|entry| entry.returned_at).min().unwrap_or(NEVER);
    (0..left.len()).any(|at| {
        let entry = &left[at];
        let (after, happened) = apply(state, entry.operation);
        let fits = entry.response.is_none_or(|response| fits(response, happened));
        let rest = || [&left[..at], &left[at + 1..]].concat();
        entry.called_at <= first_return && fits && brute_force(&rest(), after)
    })
}

/// The checker agrees with brute force on short histories with one altered response.
#[test]
fn checker_agrees_with_brute_force() {
    let mut rng = SmallRng::seed_from_u64(seed() ^ 1);
    let (mut good, mut bad) = (0, 0);
    for _ in 0..4_000 {
        let mut history = history(&mut rng, 7);
        let changed = rng.random_range(0..history.len());
        let Entry { response, operation, .. } = &mut history[changed];
        let removes = matches!(operation, Delete | DeleteIf(_));
        if let Some(response) = response {
            *response = match *response {
                Found(_) => Found(rng.random::<bool>().then(|| rng.random_range(1..8))),
                Ended(Created) => Ended(Replaced),
                Ended(Removed) => Ended(Missing),
                Ended(_) if removes => Ended(Removed),
                Ended(Exists | VersionMismatch) => Ended(Created),
                Ended(_) => Ended(Replaced),
            };
        }
        let expected = brute_force(&history, None);
        let verdict = check(&history);
        assert_eq!(verdict == Verdict::Linearizable, expected, "{verdict:?}\n{history:?}");
        if expected { good += 1 } else { bad += 1 }
    }
    assert!(good > 200 && bad > 200, "too few cases: {good} linearizable, {bad} not");
}
