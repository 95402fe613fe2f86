//! Programs of one client behind a load balancer: each step goes to the next member of a group, and nothing waits for
//! replication. Each object must end as its acknowledged writes give it, in their order.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use serde_json::json;
use tokio::time::sleep;

use super::{
    cluster::{Settings, Topology, simulate},
    interfaces::Interface,
    request::{
        Action, Condition, Content, Expiry, Id, Mode, Move, Object, Operation, Reply, Request,
        Response,
    },
    trigger::{Fence, Rule},
    writer::Writer,
};
use crate::{
    Machine, Random,
    fault_sim::{
        Summary,
        scenario::{heal, isolate},
    },
    until,
};
use nomad_core::world::Position;

const SEQUENCES: usize = 24;
/// The clocks are equal, and versions order writes that are more than a millisecond apart.
const STEP_GAP: Duration = Duration::from_millis(2);
/// A move of a missing object stays in its outbox for a minute.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(150);
const DELETE: Action = Action::Delete { condition: Condition::Any };

/// What the acknowledged writes of an object give.
#[derive(Debug, Default)]
struct Expected {
    object: Option<Object>,
    /// A move that was acknowledged after a delete, and the number of puts since.
    void_move: Option<VoidMove>,
    has_unknown_outcome: bool,
    steps: Vec<String>,
}

#[derive(Debug)]
struct VoidMove {
    to: Option<Position>,
    later_puts: usize,
}

impl Expected {
    fn apply(&mut self, action: &Action) {
        match action {
            Action::Put { content, position, .. } => {
                let position = position.or(self.object.take().and_then(|it| it.position));
                self.object = Some(Object { content: content.clone(), position });
                self.void_move.iter_mut().for_each(|it| it.later_puts += 1);
            }
            Action::Move(Move { to, is_upsert: false, .. }) if self.object.is_none() => {
                self.void_move = Some(VoidMove { to: *to, later_puts: 0 });
            }
            Action::Move(Move { to, .. }) => {
                let content = self.object.take().map_or(Content::EMPTY, |it| it.content);
                self.object = Some(Object { content, position: *to });
            }
            _ => self.object = None,
        }
    }

    /// A delete that arrives after two later puts retains a position that is newer than itself (rule 29).
    fn permits(&self, found: &Option<Object>) -> bool {
        let with_void_move = || {
            let moved = self.void_move.as_ref().filter(|it| it.later_puts >= 2)?;
            let object = self.object.clone().filter(|it| it.position.is_none())?;
            Some(Object { position: moved.to, ..object })
        };
        self.has_unknown_outcome
            || *found == self.object
            || found.is_some() && *found == with_void_move()
    }
}

struct Balancer {
    writer: Writer,
    members: Vec<Arc<Machine>>,
    turn: usize,
    serial: u64,
    /// Whether a member may be unreachable for the others.
    is_cut: bool,
    objects: BTreeMap<Id, Expected>,
}

impl Balancer {
    fn new(writer: Writer, members: Vec<Arc<Machine>>) -> Self {
        Self { writer, members, turn: 0, serial: 0, is_cut: false, objects: BTreeMap::new() }
    }

    fn position(&mut self) -> Position {
        self.serial += 1;
        Position { x: 0.25 + self.serial as f64 / 1_000.0 % 4.0, y: 0.5 + (self.serial % 3) as f64 }
    }

    fn put(&mut self, has_position: bool) -> Action {
        let position = has_position.then_some(self.position());
        let content = Content { value: json!({ "serial": self.serial }), expiry: Expiry::Never };
        Action::Put { content, position, condition: Condition::Any }
    }

    fn report(&mut self, is_upsert: bool, recorded_ms: Option<u64>) -> Action {
        Action::Move(Move { to: Some(self.position()), is_upsert, recorded_ms, ..Move::default() })
    }

    async fn create_trigger(&mut self) -> Result<(), String> {
        self.writer.write_fence(&Id("site:1".into()), Some(Fence::square(0.0, 1.0, 1.0))).await?;
        self.writer.create_trigger(Rule::default()).await
    }

    /// Sends a write to the next member.
    async fn send(&mut self, mode: Mode, id: &Id, action: Action) -> Result<(), String> {
        self.turn = (self.turn + 1) % self.members.len();
        self.writer.switch_to(&self.members[self.turn]);
        let operation = Operation::new(id.clone(), action.clone());
        let request = Request::new(Interface::Rest, mode, vec![operation]);
        let reply = match self.writer.send_unchecked(&request).await {
            Response::Replies(mut replies) => replies.remove(0).reply,
            Response::Refused { status, .. } => Reply::of(status),
        };
        let expected = self.objects.entry(id.clone()).or_default();
        expected.steps.push(format!(
            "{mode:?} {action:?} at member {} until {}: {reply:?}",
            self.turn,
            self.writer.now_ms()
        ));
        match reply.status {
            _ if reply.is_ignored => {}
            200..300 => expected.apply(&action),
            404 if expected.object.is_some() && mode == Mode::Fast && !self.is_cut => {
                return Err(format!("refused as missing: {id:?} after {:#?}", expected.steps));
            }
            404 | 503 => {}
            _ => expected.has_unknown_outcome = true,
        }
        sleep(STEP_GAP).await;
        Ok(())
    }

    /// Creates objects, and waits until all replicas have them.
    async fn park(&mut self, ids: &[Id], has_position: impl Fn() -> bool) -> Result<(), String> {
        for id in ids {
            let put = self.put(has_position());
            self.send(Mode::Safe, id, put).await?;
        }
        sleep(Duration::from_secs(1)).await;
        Ok(())
    }

    /// Cuts off the member that takes the next step.
    fn cut_next(&mut self) {
        let next = (self.turn + 1) % self.members.len();
        isolate(&self.writer.cluster.world, &self.members[next..=next]);
        self.is_cut = true;
    }

    async fn reconnect(&mut self) {
        heal(&self.writer.cluster.world);
        sleep(Duration::from_secs(5)).await;
        self.is_cut = false;
    }

    async fn check(&mut self) -> Result<(), String> {
        let is_empty = |it: &Arc<Machine>| it.read(|node| node.status().outbox.entries) == Some(0);
        let drained =
            || self.members.iter().all(is_empty).then_some(()).ok_or("stuck outbox".into());
        until(DRAIN_TIMEOUT, drained).await?;
        for (id, expected) in &self.objects {
            let get = Operation::new(id.clone(), Action::Get);
            let request = Request::new(Interface::Rest, Mode::Safe, vec![get]);
            let Response::Replies(mut replies) = self.writer.client.send(&request).await else {
                return Err(format!("{id:?} cannot be read"));
            };
            let found = replies.remove(0).reply.object;
            if !expected.permits(&found) {
                return Err(format!("wrong object: {id:?} is {found:?}\n{expected:#?}"));
            }
        }
        Ok(())
    }

    fn draw(&mut self, random: &Random) -> Action {
        match random.below(10) {
            0..3 => self.put(random.chance(0.4)),
            3..6 => DELETE,
            6..8 => self.report(false, None),
            _ => self.report(true, random.chance(0.3).then(|| self.writer.now_ms())),
        }
    }
}

fn ids(prefix: &str, count: usize) -> Vec<Id> {
    (0..count).map(|number| Id(format!("{prefix}:{number}"))).collect()
}

pub fn run_seed(seed: u64) -> Result<Summary, String> {
    let random = Random::new(!seed);
    let topology = match seed % 4 {
        0 => Topology::TwoGroups { home: 3, second: 1 },
        _ => Topology::Group,
    };
    let delay_ms = *random.pick(&[0.2, 1.0, 5.0]).unwrap();
    simulate(seed, Settings { delay_ms, ..Settings::of(topology) }, async |cluster| {
        let members = cluster.home_members();
        let mut client = Balancer::new(Writer::new(cluster), members);
        client.create_trigger().await?;
        let all = ids(if random.chance(0.3) { "van" } else { "item" }, SEQUENCES);
        client.park(&all[..SEQUENCES * 2 / 3], || random.chance(0.7)).await?;
        for id in &random.sample(all, SEQUENCES) {
            if random.chance(0.2) {
                let ahead = client.report(true, Some(client.writer.now_ms() + 1_800));
                client.send(Mode::Fast, &Id(format!("phone:{}", id.0)), ahead).await?;
            }
            let is_cut = random.chance(0.1);
            if is_cut {
                client.cut_next();
            }
            for step in 0..2 + random.below(if is_cut { 2 } else { 4 }) {
                let is_safe = random.chance(0.25) && !(is_cut && step == 0);
                let action = client.draw(&random);
                client.send(if is_safe { Mode::Safe } else { Mode::Fast }, id, action).await?;
            }
            if is_cut {
                client.reconnect().await;
            }
        }
        client.check().await?;
        let counts = [("step", client.serial)].into();
        Ok(Summary { digest: client.writer.cluster.world.network.digest(), counts })
    })
}

/// Runs a sequence on objects that exist, and checks them.
fn check_sequence(sequence: impl AsyncFn(&mut Balancer, &Id) -> Result<(), String>) {
    let settings = Settings { delay_ms: 5.0, ..Settings::of(Topology::Group) };
    let result = simulate(1, settings, async |cluster| {
        let members = cluster.home_members();
        let mut client = Balancer::new(Writer::new(cluster), members);
        let all = ids("item", 6);
        client.park(&all[..4], || true).await?;
        client.park(&all[4..], || false).await?;
        for id in &all {
            sequence(&mut client, id).await?;
        }
        client.check().await
    });
    result.unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn upsert_creates_an_object_whose_earlier_delete_arrives_later() {
    for mode in [Mode::Fast, Mode::Safe] {
        check_sequence(async |client, id| {
            client.cut_next();
            client.send(Mode::Fast, id, DELETE).await?;
            let upsert = client.report(true, None);
            client.send(mode, id, upsert).await?;
            client.reconnect().await;
            Ok(())
        });
    }
}

/// The upsert's round races with the merge of the first delete. `NOMAD_SOAK` sets the number of runs.
#[test]
fn delete_finds_an_upsert_that_has_overtaken_an_earlier_delete() {
    for seed in 0..crate::fault_sim::number("NOMAD_SOAK").unwrap_or(1) {
        let result = simulate(seed, Settings::of(Topology::Group), async |cluster| {
            let members = cluster.home_members();
            let mut client = Balancer::new(Writer::new(cluster), members);
            let all = ids("item", 200);
            client.park(&all, || false).await?;
            for (number, id) in all.iter().enumerate() {
                client.turn = number;
                for action in [DELETE, client.report(true, None), DELETE] {
                    client.send(Mode::Fast, id, action).await?;
                }
            }
            client.check().await
        });
        result.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}

#[test]
fn upsert_retains_the_value_of_an_earlier_put_that_arrives_later() {
    check_sequence(async |client, id| {
        let new = Id(format!("new:{}", id.0));
        client.cut_next();
        for action in [client.put(false), client.report(true, None)] {
            client.send(Mode::Fast, &new, action).await?;
        }
        client.reconnect().await;
        Ok(())
    });
}

#[test]
fn move_after_a_delete_does_not_position_the_next_object() {
    for is_cut in [false, true] {
        check_sequence(async |client, id| {
            if is_cut {
                client.cut_next();
            }
            for action in [DELETE, client.report(false, None), client.put(false)] {
                client.send(Mode::Fast, id, action).await?;
            }
            client.reconnect().await;
            Ok(())
        });
    }
}

#[test]
fn tombstone_outlasts_an_earlier_upsert_that_waits_with_a_later_move() {
    check_sequence(async |client, id| {
        client.cut_next();
        for action in [client.report(true, None), DELETE, DELETE, client.report(false, None)] {
            client.send(Mode::Fast, id, action).await?;
        }
        client.reconnect().await;
        Ok(())
    });
}

#[test]
fn move_and_delete_find_a_put_in_the_outbox_of_another_member() {
    check_sequence(async |client, id| {
        let new = Id(format!("new:{}", id.0));
        let actions =
            [client.put(false), client.report(false, None), DELETE, client.put(true), DELETE];
        for action in actions {
            client.send(Mode::Fast, &new, action).await?;
        }
        Ok(())
    });
}

#[test]
fn device_whose_clock_is_ahead_moves_no_clock_of_a_node() {
    for mode in [Mode::Fast, Mode::Safe] {
        check_sequence(async |client, id| {
            let other = Id(format!("other:{}", id.0));
            for ahead_ms in [1_790, 1_800] {
                let report = client.report(false, Some(client.writer.now_ms() + ahead_ms));
                client.send(mode, id, report).await?;
                client.turn += client.members.len() - 1;
            }
            for target in [id, &other, &other, id] {
                let put = client.put(target == id);
                client.send(Mode::Fast, target, put).await?;
            }
            sleep(Duration::from_secs(2)).await;
            Ok(())
        });
    }
}

#[test]
fn live_move_after_a_device_whose_clock_is_ahead_moves_no_clock_of_a_node() {
    for mode in [Mode::Fast, Mode::Safe] {
        check_sequence(async |client, id| {
            let other = Id(format!("other:{}", id.0));
            let report = client.report(false, Some(client.writer.now_ms() + 1_800));
            let steps = [
                (mode, id, report),
                (Mode::Live, id, client.report(false, None)),
                (Mode::Fast, id, client.put(false)),
                (Mode::Fast, &other, client.put(false)),
            ];
            for (mode, target, action) in steps {
                sleep(Duration::from_millis(100)).await;
                client.turn += client.members.len() - 1;
                client.send(mode, target, action).await?;
            }
            let put = client.put(false);
            client.send(Mode::Fast, &other, put).await?;
            sleep(Duration::from_secs(2)).await;
            Ok(())
        });
    }
}

/// Runs a sequence on subjects of a trigger, with several delays of the network and pauses before the last step.
fn check_races(sequence: impl AsyncFn(&mut Balancer, &Id, Duration) -> Result<(), String>) {
    for topology in [Topology::Group, Topology::TwoGroups { home: 3, second: 1 }] {
        for delay_ms in [1.0, 5.0] {
            let result =
                simulate(1, Settings { delay_ms, ..Settings::of(topology) }, async |cluster| {
                    let members = cluster.home_members();
                    let mut client = Balancer::new(Writer::new(cluster), members);
                    client.create_trigger().await?;
                    let all = ids("van", 24);
                    client.park(&all, || true).await?;
                    for (pause_ms, id) in (0..8).cycle().zip(&all) {
                        sequence(&mut client, id, Duration::from_millis(2 * pause_ms)).await?;
                    }
                    client.check().await
                });
            result.unwrap_or_else(|error| panic!("{topology:?}, {delay_ms} ms: {error}"));
        }
    }
}

/// The last delete runs as a round, after its member's own put.
#[test]
fn delete_that_falls_back_to_a_round_finds_an_upsert_in_the_outbox_of_another_member() {
    check_races(async |client, id, pause| {
        for action in [client.put(true), DELETE, client.report(true, None)] {
            client.send(Mode::Fast, id, action).await?;
        }
        sleep(pause).await;
        client.send(Mode::Fast, id, DELETE).await
    });
}

#[test]
fn report_with_a_time_follows_an_upsert_that_a_later_put_has_overtaken() {
    check_races(async |client, id, pause| {
        for action in [DELETE, client.report(true, None)] {
            client.send(Mode::Fast, id, action).await?;
        }
        let timed = client.report(true, Some(client.writer.now_ms()));
        client.send(Mode::Fast, id, timed).await?;
        sleep(pause).await;
        let put = client.put(false);
        client.send(Mode::Fast, id, put).await
    });
}

/// The last put is made while its member sees the new object without a position.
#[test]
fn put_does_not_remove_the_position_of_an_earlier_put_that_arrives_before_it() {
    check_races(async |client, id, pause| {
        for action in [DELETE, client.report(false, None), client.put(true), client.put(false)] {
            client.send(Mode::Fast, id, action).await?;
        }
        sleep(pause).await;
        let put = client.put(false);
        client.send(Mode::Fast, id, put).await
    });
}
