//! Shows that the checks work, by giving the nodes other writes than the model.

use serde_json::json;

use super::{
    cluster::{Settings, Topology, simulate},
    drives,
    interfaces::Interface,
    request::{Action, Condition, Content, Expiry, Id, Mode, Move, Operation, Request},
    trigger::{Fence, Rule},
    writer::Writer,
};
use nomad_core::world::Position;
use nomad_ports::planted::{self, PlantedBug};

const INSIDE: Position = Position { x: 1.5, y: 1.5 };
const OUTSIDE: Position = Position { x: 3.5, y: 3.5 };

/// Returns the error of a run in which the nodes get `executed`, and the model gets `modelled` with their replies.
fn error_of(executed: Vec<Action>, modelled: Vec<Action>) -> String {
    let request = |actions: Vec<Action>| {
        let operation = |action| Operation::new(Id("van:1".to_owned()), action);
        Request::new(Interface::Pipeline, Mode::Safe, actions.into_iter().map(operation).collect())
    };
    let result = simulate(1, Settings::of(Topology::OneNode), async |cluster| {
        let mut writer = Writer::new(cluster);
        writer.write_fence(&Id("site:1".to_owned()), Some(Fence::square(1.0, 1.0, 1.0))).await?;
        writer.create_trigger(Rule::default()).await?;
        writer.send(&request(vec![put(Expiry::Never)])).await?;
        let response = writer.send_unchecked(&request(executed)).await;
        writer.model.check(&request(modelled), &response, writer.now_ms())?;
        writer.check_at_rest().await
    });
    result.expect_err("the difference is not noticed")
}

fn put(expiry: Expiry) -> Action {
    let content = Content { value: json!({}), expiry };
    Action::Put { content, position: Some(OUTSIDE), condition: Condition::Any }
}

fn moves(positions: &[Position]) -> Vec<Action> {
    positions.iter().map(|&at| Action::Move(Move { to: Some(at), ..Move::default() })).collect()
}

#[track_caller]
fn assert_starts_with(error: &str, start: &str) {
    assert!(error.starts_with(start), "{error}");
}

#[test]
fn increment_by_another_amount_is_caught() {
    let error = error_of(vec![Action::Increment(2)], vec![Action::Increment(1)]);
    assert_starts_with(&error, "wrong reply");
}

#[test]
fn lost_expiry_is_caught() {
    let error = error_of(vec![put(Expiry::Never)], vec![put(Expiry::At(2_000_000_000))]);
    assert_starts_with(&error, "wrong object");
}

#[test]
fn move_that_rewrites_the_value_is_caught() {
    assert_starts_with(&error_of(vec![put(Expiry::Never)], moves(&[OUTSIDE])), "wrong version");
}

#[test]
fn lost_visit_is_caught() {
    let error = error_of(moves(&[OUTSIDE, OUTSIDE]), moves(&[INSIDE, OUTSIDE]));
    assert_starts_with(&error, "missing event");
}

#[test]
fn invented_visit_is_caught() {
    let error = error_of(moves(&[INSIDE, OUTSIDE]), moves(&[OUTSIDE, OUTSIDE]));
    assert_starts_with(&error, "surplus event");
}

#[test]
fn lost_and_invented_positions_of_a_track_are_caught() {
    for (is_executed, symptom) in [(false, "lacks"), (true, "was never at")] {
        let result = simulate(1, Settings::of(Topology::OneNode), async |cluster| {
            let mut writer = Writer::new(cluster);
            writer.create_history_rule().await?;
            writer.pause(1_000).await;
            let request = |action| {
                Request::new(
                    Interface::Rest,
                    Mode::Safe,
                    vec![Operation::new(Id("van:1".to_owned()), action)],
                )
            };
            writer.send(&request(put(Expiry::Never))).await?;
            let now_ms = writer.now_ms();
            let late = request(Action::Move(Move {
                to: Some(INSIDE),
                recorded_ms: Some(now_ms - 5_000),
                ..Move::default()
            }));
            match is_executed {
                true => drop(writer.send_unchecked(&late).await),
                false => drop(writer.model.apply(&late, &late.operations[0], now_ms)),
            }
            writer.check_at_rest().await
        });
        assert_starts_with(&result.unwrap_err(), &format!("wrong track: van:1 {symptom}"));
    }
}

#[test]
fn search_without_the_pending_positions_is_caught() {
    if !planted::IS_AVAILABLE {
        return nomad_doubles::skip_test("a release build has no planted bugs");
    }
    planted::plant(Some(PlantedBug::SearchIgnoresPendingLists));
    // These seeds have one node.
    let result = (13..16).try_for_each(|seed| drives::run_seed(seed).map(drop));
    planted::plant(None);
    assert_starts_with(&result.unwrap_err(), "OneNode: wrong search");
}
