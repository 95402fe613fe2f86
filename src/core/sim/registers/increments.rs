//! Concurrent increments of one object, with lost, repeated and reordered messages and restarts.

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::{MS, S, scenario::Scenario};
use crate::{
    model::{
        change::{Change, Condition},
        edit::{Edit, Increment, ValueEdit},
        trace::{IdempotencyKey, TraceId},
    },
    register::{OpId, RegisterEvent, RegisterFaults, RegisterOp, RegisterOutcome},
};

const NODES: usize = 3;
const CLIENTS: usize = 24;

fn submit(scenario: &mut Scenario, node: usize, by: i64, key: Option<usize>) -> (usize, OpId) {
    scenario.trace.idempotency_key = key.map(|key| IdempotencyKey::new(TraceId(key as u128), &[]));
    let edit = Edit::new(ValueEdit::Increment(Increment::by(by)), None, Condition::Any);
    let operation = RegisterOp::Change(Change::Edit(Box::new(edit)));
    (node, scenario.submit_with_timeout(node, operation, 2 * S))
}

/// Each client adds 1. With a key it retries at any node until it has a result; without, it gives
/// up. Returns whether no increment was lost or repeated.
fn counts_once(seed: u64, has_keys: bool, faults: RegisterFaults) -> bool {
    let rng = &mut SmallRng::seed_from_u64(seed);
    let mut scenario = Scenario::new(NODES, &[0, 1, 2], faults);
    let mut waiting: Vec<_> = (0..CLIENTS).collect();
    let (mut running, mut results, mut unknown) = (Vec::new(), Vec::new(), 0);
    // The last client adds nothing, and so reads the total.
    let mut reader = None;
    let total = loop {
        assert!(scenario.now < 600 * S, "seed {seed} makes no progress");
        if rng.random_bool(0.2)
            && let Some(client) = waiting.pop()
        {
            let node = rng.random_range(0..NODES);
            running.push((client, submit(&mut scenario, node, 1, has_keys.then_some(client))));
        }
        for _ in 0..scenario.net.len().min(3) {
            let index = rng.random_range(0..scenario.net.len());
            let (from, to, message) = scenario.net.remove(index).unwrap();
            match rng.random_range(0..10) {
                0 => continue,
                1 => scenario.net.push_back((from, to, message.clone())),
                _ => {}
            }
            scenario.receive(from, to, message);
        }
        let restarted = rng.random_bool(0.004).then(|| rng.random_range(0..NODES));
        restarted.into_iter().for_each(|node| scenario.restart(node));
        scenario.now += 2 * MS;
        (0..NODES).for_each(|node| scenario.step(node, RegisterEvent::Tick));
        running.retain(|(client, op)| {
            match scenario.ended.get(op) {
                Some(RegisterOutcome::Incremented { number, .. }) => results.push(*number),
                None if restarted != Some(op.0) => return true,
                _ if has_keys => waiting.push(*client),
                None | Some(RegisterOutcome::Unknown) => unknown += 1,
                Some(_) => {}
            }
            false
        });
        if waiting.is_empty() && running.is_empty() {
            match reader.map(|op: (usize, OpId)| (scenario.ended.get(&op), restarted == Some(op.0)))
            {
                Some((Some(RegisterOutcome::Incremented { number, .. }), _)) => break *number,
                Some((None, false)) => {}
                _ => reader = Some(submit(&mut scenario, 0, 0, None)),
            }
        }
    };
    results.sort_unstable();
    let count = results.len() as i64;
    results.is_sorted_by(|a, b| a < b)
        && results.iter().all(|result| (1..=total).contains(result))
        && (count..=count + unknown).contains(&total)
}

#[test]
fn increments_count_once() {
    for seed in 0..1_000 {
        assert!(counts_once(seed, seed % 2 == 0, RegisterFaults::default()), "seed {seed}");
    }
}

#[test]
fn detects_repeated_increment() {
    let faults = RegisterFaults { evaluate_again: true, ..Default::default() };
    assert!((0..200).any(|seed| !counts_once(seed, false, faults)));
}
