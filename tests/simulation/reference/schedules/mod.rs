//! Directed schedules for the sequences that random programs seldom reach.

mod absence;
mod order;
mod overtaking;
mod tracks;

use serde_json::{Value, json};

use super::{
    cluster::{SECOND_SITE, Settings, Topology, simulate},
    interfaces::Interface,
    request::{Action, Condition, Content, Expiry, Id, Mode, Move, Operation, Request, Response},
    trigger::{Fence, Rule},
    writer::Writer,
};
use crate::network::ALL_SIDES;
use nomad_core::world::Position;

const VAN: &str = "van:1";
const INSIDE: Position = Position { x: 1.5, y: 1.5 };
const OUTSIDE: Position = Position { x: 3.5, y: 3.5 };
const DELETE: Action = Action::Delete { condition: Condition::Any };
const TWO_GROUPS: Topology = Topology::TwoGroups { home: 3, second: 3 };

/// Runs a schedule with a trigger and a fence around [`INSIDE`].
fn check(settings: Settings, schedule: impl AsyncFnOnce(&mut Writer) -> Result<(), String>) {
    run(1, settings, schedule).unwrap_or_else(|error| panic!("{error}"));
}

/// Like [`check`], with a seed, and returns the failure.
fn run(
    seed: u64,
    settings: Settings,
    schedule: impl AsyncFnOnce(&mut Writer) -> Result<(), String>,
) -> Result<(), String> {
    simulate(seed, settings, async |cluster| {
        let mut writer = Writer::new(cluster);
        writer.write_fence(&id("site:1"), Some(Fence::square(1.0, 1.0, 1.0))).await?;
        writer.create_trigger(Rule { has_filter: true, ..Rule::default() }).await?;
        let result = match schedule(&mut writer).await {
            Ok(()) => writer.check_at_rest().await,
            failed => failed,
        };
        writer.log.iter().for_each(|step| println!("{step:.600}"));
        result
    })
}

fn id(name: &str) -> Id {
    Id(name.to_owned())
}

/// Returns distinct positions, all on the same side of the fence as `base`.
fn near(base: Position, number: u64) -> Position {
    Position { x: base.x + number as f64 / 50_000.0, ..base }
}

fn operation(name: &str, action: Action) -> Operation {
    Operation::new(id(name), action)
}

/// The value meets the trigger's filter.
fn put(at: Position) -> Action {
    let content = Content { value: json!({ "state": "on" }), expiry: Expiry::Never };
    Action::Put { content, position: Some(at), condition: Condition::Any }
}

/// Returns a put without a position. Only the state `on` meets the trigger's filter.
fn put_state(state: &str) -> Action {
    let content = Content { value: json!({ "state": state }), expiry: Expiry::Never };
    Action::Put { content, position: None, condition: Condition::Any }
}

fn move_to(at: Position) -> Action {
    Action::Move(Move { to: Some(at), ..Move::default() })
}

fn report(at: Position, recorded_ms: u64) -> Action {
    Action::Move(Move { to: Some(at), recorded_ms: Some(recorded_ms), ..Move::default() })
}

fn track(mode: Mode, reports: impl IntoIterator<Item = Action>) -> Request {
    let operations = reports.into_iter().map(|report| operation(VAN, report)).collect();
    Request::new(Interface::RestPositions, mode, operations)
}

fn transaction(operations: Vec<Operation>) -> Request {
    Request::new(Interface::RestTransaction, Mode::Safe, operations)
}

impl Writer {
    async fn write(&mut self, mode: Mode, name: &str, action: Action) -> Result<(), String> {
        self.send(&Request::new(Interface::Rest, mode, vec![operation(name, action)])).await?;
        Ok(())
    }

    /// Creates a subject outside the fence.
    async fn park(&mut self, name: &str) -> Result<(), String> {
        self.write(Mode::Safe, name, put(OUTSIDE)).await?;
        self.rest().await
    }

    async fn visit_ten_times(&mut self) -> Result<(), String> {
        for visit in 0..10 {
            self.write(Mode::Live, VAN, move_to(near(INSIDE, visit))).await?;
            self.write(Mode::Live, VAN, move_to(near(OUTSIDE, visit))).await?;
        }
        Ok(())
    }

    /// A transaction may get 503 while earlier moves cannot be replicated, but not for long.
    async fn move_in_transaction(&mut self) -> Result<(), String> {
        let request = transaction(vec![operation(VAN, put(near(OUTSIDE, 100)))]);
        let deadline_ms = self.now_ms() + 15_000;
        loop {
            let sent_ms = self.now_ms();
            match self.send_unchecked(&request).await {
                Response::Refused { status: 503, .. } if sent_ms < deadline_ms => {
                    self.pause(100).await;
                }
                response => return self.model.check(&request, &response, sent_ms),
            }
        }
    }

    /// Returns the number of rounds that all nodes together have begun to accept.
    async fn count_rounds(&self) -> Result<u64, String> {
        let mut rounds = 0;
        for machine in self.cluster.world.machines() {
            let client = self.cluster.connect(&machine);
            let metrics = client.call("GET", "/metrics", &Value::Null).await?;
            let metrics = String::from_utf8_lossy(&metrics);
            for name in ["nomad_rounds_accepts_total ", "nomad_rounds_combined_total "] {
                let count =
                    metrics.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok());
                rounds += count.ok_or_else(|| format!("there is no metric {name}"))?;
            }
        }
        Ok(rounds)
    }
}
